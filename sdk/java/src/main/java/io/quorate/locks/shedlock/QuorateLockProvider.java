package io.quorate.locks.shedlock;

import static java.nio.charset.StandardCharsets.UTF_8;
import static java.util.concurrent.TimeUnit.SECONDS;

import io.quorate.locks.DistributedLock;
import io.quorate.locks.Lease;
import io.quorate.locks.Options;
import java.net.URLEncoder;
import java.time.Duration;
import java.time.Instant;
import java.util.Deque;
import java.util.HashMap;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ConcurrentLinkedDeque;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.atomic.AtomicBoolean;
import net.javacrumbs.shedlock.core.ClockProvider;
import net.javacrumbs.shedlock.core.ExtensibleLockProvider;
import net.javacrumbs.shedlock.core.LockConfiguration;
import net.javacrumbs.shedlock.core.SimpleLock;
import net.javacrumbs.shedlock.support.LockException;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.utils.PathUtils;
import org.apache.curator.utils.ZKPaths;

/**
 * A ShedLock provider whose jobs get a stop signal and a fencing token. A run needs both a lock, which lasts as long as the job
 * and its session, and a reservation in time, as with ShedLock's own providers.
 */
public final class QuorateLockProvider implements ExtensibleLockProvider, AutoCloseable {
    /** Spring's default timeout for a shutdown phase. */
    private static final int CLOSE_SECONDS = 30;
    /** The running jobs of all providers, latest first. */
    private static final Deque<Job> RUNNING = new ConcurrentLinkedDeque<>();

    private final CuratorFramework client;
    private final String path;
    private final Options options;
    private final boolean allowsEarlyTakeover;
    /** Each future completes when its job has been unlocked. */
    private final Map<Job, CompletableFuture<Void>> jobs = new ConcurrentHashMap<>();
    private volatile boolean isClosed;
    private volatile boolean isStopped;

    /** Uses {@code /shedlock}, like ShedLock's ZooKeeper provider. */
    public QuorateLockProvider(CuratorFramework client) {
        this(client, "/shedlock", Options.DEFAULT);
    }

    /** Keeps reservations under {@code path}, and locks under {@code path + "-holders"}. */
    public QuorateLockProvider(CuratorFramework client, String path, Options options) {
        this(client, PathUtils.validatePath(path), options, false);
    }

    private QuorateLockProvider(CuratorFramework client, String path, Options options, boolean allowsEarlyTakeover) {
        this.client = client;
        this.path = path;
        this.options = options;
        this.allowsEarlyTakeover = allowsEarlyTakeover;
        // Starts the heartbeat. On ZooKeeper, the first run would otherwise spend its lockAtMostFor waiting for that.
        new DistributedLock(client, path + "-holders", options).close();
    }

    /**
     * Returns a provider whose lost jobs can be replaced when their session ends, before {@code lockAtMostFor}.
     * Use it only if every job obeys the stop signal, and no instance uses another provider.
     */
    public QuorateLockProvider withEarlyTakeover() {
        return new QuorateLockProvider(client, path, options, true);
    }

    /** Returns the lease of the innermost job on this thread. Throws {@link IllegalStateException} if there is none. */
    public static Lease currentLease() {
        return RUNNING.stream().filter(Job::isOwnThread).findFirst().orElseThrow(() -> new IllegalStateException(
                "this thread has no lease: call currentLease in a @SchedulerLock method that uses QuorateLockProvider"));
    }

    @Override
    public Optional<SimpleLock> lock(LockConfiguration configuration) {
        String name = configuration.getName();
        Reservation reservation = new Reservation(client, ZKPaths.makePath(path, name));
        DistributedLock lock = new DistributedLock(client, path + "-holders/" + URLEncoder.encode(name, UTF_8), options);
        Job job = new Job(name, lock, reservation);
        jobs.put(job, new CompletableFuture<>());
        boolean isStarted = false;
        try {
            if (isClosed || reservation.isInForce() || !job.acquire()) {
                return Optional.empty();
            }
            if (reservation.change(reservedUntil(configuration))) {
                if (!isClosed && !job.isStopping()) {
                    job.begin();
                    limit(job, configuration);
                    RUNNING.addFirst(job);
                    isStarted = true;
                    return Optional.of(new Held(configuration, job, reservation));
                }
                Job.LOG.warn("skipping the job {}, which was signalled to stop before its start", name);
                reservation.change(Instant.EPOCH);
            }
            job.release();
            job.released.get();
            return Optional.empty();
        } catch (Exception error) {
            throw failure("cannot lock the job " + name, error instanceof ExecutionException ? error.getCause() : error);
        } finally {
            if (!isStarted) {
                job.release();
                jobs.remove(job).complete(null);
            }
        }
    }

    /**
     * Lets the running jobs finish, so that the client is closed only after them. Later runs are skipped.
     * A job is still signalled at its {@code lockAtMostFor}, and is awaited for up to 30 seconds after any signal.
     */
    @Override
    public void close() {
        isClosed = true;
        Map<Job, CompletableFuture<Void>> others = new HashMap<>(jobs);
        others.keySet().removeIf(Job::isOwnThread);
        CompletableFuture<Void> unlocked = CompletableFuture.allOf(others.values().toArray(CompletableFuture<?>[]::new));
        int secondsLeft = CLOSE_SECONDS;
        while (secondsLeft > 0 && !unlocked.isDone()) {
            unlocked.copy().completeOnTimeout(null, 1, SECONDS).join();
            secondsLeft = others.keySet().stream().anyMatch(Job::isWorking) ? CLOSE_SECONDS : secondsLeft - 1;
        }
    }

    /** Like {@link #close}, but first signals the running jobs to stop. */
    public void stop() {
        isClosed = true;
        isStopped = true;
        jobs.keySet().forEach(job -> job.stopAt(Instant.EPOCH));
        close();
    }

    private void limit(Job job, LockConfiguration configuration) {
        job.stopAt(configuration.getLockAtMostUntil());
        if (isStopped) {
            job.stopAt(Instant.EPOCH);
        }
    }

    private Instant reservedUntil(LockConfiguration configuration) {
        return allowsEarlyTakeover ? configuration.getLockAtLeastUntil() : configuration.getLockAtMostUntil();
    }

    private static LockException failure(String what, Throwable error) {
        if (error instanceof InterruptedException) {
            Thread.currentThread().interrupt();
        }
        return new LockException(what + ": " + error, error);
    }

    /** Unlike ShedLock's base class, this can be unlocked after a failed extension: the lock would never expire otherwise. */
    private final class Held implements SimpleLock {
        private final AtomicBoolean isValid = new AtomicBoolean(true);
        private final LockConfiguration lockConfiguration;
        private final Job job;
        private final Reservation reservation;

        Held(LockConfiguration configuration, Job job, Reservation reservation) {
            lockConfiguration = configuration;
            this.job = job;
            this.reservation = reservation;
        }

        private void requireValid(boolean wasValid) {
            if (!wasValid) {
                throw new IllegalStateException("cannot use a lock of " + lockConfiguration.getName()
                        + " after unlock or extend: use the lock that extend has returned");
            }
        }

        /** The reservation is shortened last, because it must also cover the job's forked tasks. */
        @Override
        public void unlock() {
            requireValid(isValid.getAndSet(false));
            RUNNING.remove(job);
            job.end();
            job.release();
            Throwable error = job.released.join();
            // The thread will run other jobs, so this job's signal is cleared, unless an enclosing job shares it.
            boolean keepsInterrupt = Thread.interrupted()
                    && (!job.hasInterruptedCaller() || RUNNING.stream().anyMatch(Job::hasInterruptedCaller));
            // The signal may only have ended the job's wait for its executor. A shutdown does that with any provider.
            boolean mayStillRun = job.wasInterrupted() && (!isStopped || error != null);
            try {
                if (!allowsEarlyTakeover && !mayStillRun) {
                    reservation.change(lockConfiguration.getLockAtLeastUntil());
                }
            } catch (Exception unwritten) {
                error = error != null ? error : unwritten;
            } finally {
                jobs.remove(job).complete(null);
                if (keepsInterrupt) {
                    Thread.currentThread().interrupt();
                }
            }
            if (error != null) {
                throw failure("the job " + lockConfiguration.getName() + " was not unlocked cleanly", error);
            }
        }

        @Override
        public Optional<SimpleLock> extend(Duration atMost, Duration atLeast) {
            requireValid(isValid.get());
            LockConfiguration extended = new LockConfiguration(ClockProvider.now(), lockConfiguration.getName(), atMost, atLeast);
            try {
                // A job that ignores the stop signal depends on its reservation, so the signal does not prevent this.
                boolean isProtected = lockConfiguration.getLockAtMostUntil().isAfter(ClockProvider.now())
                        && !(allowsEarlyTakeover && job.isStopping());
                if (isProtected && reservation.change(reservedUntil(extended))) {
                    limit(job, extended);
                    isValid.set(false);
                    return Optional.of(new Held(extended, job, reservation));
                }
                return Optional.empty();
            } catch (Exception error) {
                throw failure("cannot extend the lock of the job " + extended.getName(), error);
            }
        }
    }
}
