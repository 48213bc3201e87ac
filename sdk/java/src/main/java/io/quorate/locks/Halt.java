package io.quorate.locks;

import static java.nio.charset.StandardCharsets.UTF_8;
import static java.util.concurrent.TimeUnit.NANOSECONDS;

import java.io.FileDescriptor;
import java.io.FileOutputStream;
import java.io.PrintStream;
import java.util.concurrent.CompletableFuture;

/** Ends the process after an overrun. Shutdown hooks do not run, because the work would continue meanwhile. */
final class Halt {
    /** The code with which {@code quorate lock} reports a lost lock. */
    private static final int EXIT_CODE = 123;

    private Halt() { }

    /** Standard error may be a full pipe, so the report gets at most {@code limitNs}. */
    static void withReport(String reason, long limitNs) {
        try {
            // System.err may be locked by the work, or redirected to a buffer that the halt would discard.
            PrintStream stderr = new PrintStream(new FileOutputStream(FileDescriptor.err), true, UTF_8);
            String report = reason.concat("; exiting. Make the work obey its stop signal, "
                    + "or set withExitOnOverrun(false) if its store checks fencing tokens\n");
            CompletableFuture.runAsync(() -> stderr.print(report), Session.THREADS).orTimeout(limitNs, NANOSECONDS).join();
        } finally {
            Runtime.getRuntime().halt(EXIT_CODE);
        }
    }
}
