package io.quorate.locks;

import static java.nio.charset.StandardCharsets.ISO_8859_1;

import java.io.FileInputStream;
import java.io.IOException;

/** Monotonic nanoseconds that include system suspension on Linux, unlike {@link System#nanoTime}. */
final class Clock {
    static final long NEVER = Long.MIN_VALUE / 2;

    private static final long ORIGIN = System.nanoTime();
    private static final long UPTIME_AT_ORIGIN = uptime();
    /** Both /proc files count in hundredths of a second. */
    private static final long TICK_NS = 10_000_000;
    private static long wallOffsetMs;
    private static long suspendedNs;

    private Clock() { }

    static synchronized long now() {
        long running = System.nanoTime() - ORIGIN;
        long offsetMs = System.currentTimeMillis() - running / 1_000_000;
        // A jump of the wall clock is only the hint to read the uptime, which tells a suspension from a correction.
        if (Math.abs(offsetMs - wallOffsetMs) > 50 && UPTIME_AT_ORIGIN > 0) {
            wallOffsetMs = offsetMs;
            suspendedNs = Math.max(suspendedNs, uptime() - UPTIME_AT_ORIGIN - (System.nanoTime() - ORIGIN));
        }
        return running + suspendedNs;
    }

    static long processStart() {
        try {
            String stat = read("/proc/self/stat");
            long start = Long.parseLong(stat.substring(stat.lastIndexOf(')') + 2).split(" ")[19]) * TICK_NS;
            // A container's /proc/uptime may count from its own start.
            return start < UPTIME_AT_ORIGIN ? start - UPTIME_AT_ORIGIN - TICK_NS : NEVER;
        } catch (IOException | RuntimeException error) {
            return NEVER;
        }
    }

    private static long uptime() {
        try {
            return (long) (Double.parseDouble(read("/proc/uptime").split(" ")[0]) * 1e9);
        } catch (IOException | RuntimeException error) {
            return 0;
        }
    }

    /** Unlike a channel, a stream also works on an interrupted thread. */
    private static String read(String path) throws IOException {
        try (FileInputStream file = new FileInputStream(path)) {
            return new String(file.readAllBytes(), ISO_8859_1);
        }
    }
}
