import io.quorate.locks.DistributedLock;
import io.quorate.locks.Options;
import io.quorate.locks.PeriodicJob;
import io.quorate.locks.Work;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardOpenOption;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.concurrent.Callable;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.recipes.locks.InterProcessMutex;

/** The Java driver's jobs: acquisitions with empty work, on any path. sdk/README.md describes them. */
record Jobs(CuratorFramework client, boolean isPlain, String identity, String witness) {
    private interface Lock {
        void run(Runnable action) throws Exception;
    }

    /** Returns the event that reports the job's outcome. */
    String run(String[] words) {
        int number = Integer.parseInt(words[2]);
        try {
            return "job " + words[0] + " ok " + switch (words[0]) {
                case "take" -> take(words[1], number);
                case "cycle" -> cycle(words[1], number);
                case "crowd" -> crowd(words[1], number);
                case "period" -> period(words[1], number);
                default -> throw new IllegalArgumentException("unknown job");
            };
        } catch (Exception error) {
            error.printStackTrace();
            return "job " + words[0] + " failed " + error;
        }
    }

    private Lock lock(String path, int waitMs) {
        if (isPlain) {
            InterProcessMutex mutex = new InterProcessMutex(client, path);
            return action -> {
                if (waitMs < 0) {
                    mutex.acquire();
                } else if (!mutex.acquire(waitMs, TimeUnit.MILLISECONDS)) {
                    throw new TimeoutException("not acquired");
                }
                action.run();
                mutex.release();
            };
        }
        DistributedLock lock = new DistributedLock(client, path, Options.DEFAULT);
        return action -> {
            Work work = held -> action.run();
            if (waitMs < 0) {
                lock.run(work);
            } else if (!lock.tryRun(Duration.ofMillis(waitMs), work)) {
                throw new TimeoutException("not acquired");
            }
        };
    }

    private String take(String path, int waitMs) throws Exception {
        lock(path, waitMs).run(() -> { });
        return "";
    }

    private String period(String path, int seconds) throws Exception {
        PeriodicJob job = new PeriodicJob(client, path, Options.DEFAULT.withIdentity(identity));
        return job.runOnce(Duration.ofSeconds(seconds), run -> Files.writeString(Path.of(witness + ".periods"),
                identity + " " + run.period() + "\n", StandardOpenOption.CREATE, StandardOpenOption.APPEND)) ? "ran" : "skipped";
    }

    private String cycle(String path, int durationMs) throws Exception {
        Lock lock = lock(path, -1);
        List<Long> waits = new ArrayList<>();
        for (long end = System.nanoTime() + durationMs * 1_000_000L; System.nanoTime() < end;) {
            long begun = System.nanoTime();
            lock.run(() -> waits.add(System.nanoTime() - begun));
        }
        Collections.sort(waits);
        return waits.size() + " " + waits.get(waits.size() / 2) / 1000;
    }

    private static long cpuNanos() {
        return ProcessHandle.current().info().totalCpuDuration().orElseThrow().toNanos();
    }

    private String crowd(String path, int count) throws Exception {
        long begun = System.nanoTime();
        long cpu = cpuNanos();
        CountDownLatch gate = new CountDownLatch(count);
        Callable<String> waiter = () -> {
            gate.countDown();
            gate.await();
            return take(path, -1);
        };
        ExecutorService pool = Executors.newFixedThreadPool(count);
        try {
            for (Future<String> result : pool.invokeAll(Collections.nCopies(count, waiter))) {
                result.get();
            }
        } finally {
            pool.shutdown();
        }
        return (System.nanoTime() - begun) / 1000 + " " + (cpuNanos() - cpu) / 1000;
    }
}
