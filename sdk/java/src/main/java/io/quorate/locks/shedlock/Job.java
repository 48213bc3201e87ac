package io.quorate.locks.shedlock;

import io.quorate.locks.DistributedLock;
import io.quorate.locks.Lease;
import io.quorate.locks.LockException.Stopped;
import io.quorate.locks.Work;
import io.quorate.locks.internal.Reservable;
import java.time.Duration;
import java.time.Instant;
import java.util.Arrays;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import net.javacrumbs.shedlock.core.ClockProvider;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/**
 * One run of a job. ShedLock locks and unlocks in separate calls, so a keeper thread holds the lock in between,
 * and its stop signal is forwarded to the job's thread.
 */
final class Job implements Lease {
    static final Logger LOG = LoggerFactory.getLogger("io.quorate.locks");

    /** Completes after the release, with the lock's error or null. */
    final CompletableFuture<Throwable> released = new CompletableFuture<>();

    private final Thread thread = Thread.currentThread();
    private final String name;
    private final DistributedLock lock;
    private final Reservation reservation;
    /** Completes with null if the lock is taken. */
    private final CompletableFuture<Lease> granted = new CompletableFuture<>();
    private volatile boolean hasBegun;
    private Instant stopAt;
    private boolean isRunning;
    private boolean isInterrupted;
    private boolean isOver;

    Job(String name, DistributedLock lock, Reservation reservation) {
        this.name = name;
        this.lock = lock;
        this.reservation = reservation;
    }

    /** Tries once. The caller must call {@link #release} in any case. */
    boolean acquire() throws InterruptedException, ExecutionException {
        Thread keeper = new Thread(() -> {
            try {
                // ShedLock returns the job's own result, which an exception from the unlock would replace.
                lock.tryCall(Duration.ZERO, held -> {
                    keep(held);
                    return true;
                });
                granted.complete(null);
                released.complete(null);
            } catch (Exception | Error error) {
                granted.completeExceptionally(error);
                released.complete(error);
            }
        }, "quorate-shedlock");
        keeper.setDaemon(true);
        keeper.start();
        return granted.get() != null;
    }

    private synchronized void keep(Lease held) {
        ((Reservable) held).deferExitWhile(() -> !hasBegun || reservation.isProtecting());
        granted.complete(held);
        while (!isOver) {
            Instant now = ClockProvider.now();
            if (stopAt != null && !now.isBefore(stopAt)) {
                LOG.warn("signalling the job {} to stop, because of lockAtMostFor or a call of stop", name);
                stopAt = null;
                lock.close();
            }
            try {
                // The wall clock can jump, so it is read every second.
                wait(stopAt == null ? 0 : Math.min(1000, Duration.between(now, stopAt).toMillis() + 1));
            } catch (InterruptedException signal) {
                LOG.debug("the job {} keeps its lock until it has ended", name);
            }
        }
    }

    /** Starts forwarding the stop signal. */
    synchronized void begin() {
        hasBegun = true;
        isRunning = true;
        onStop(this::interruptOnce);
    }

    synchronized void stopAt(Instant time) {
        stopAt = time;
        notifyAll();
    }

    private synchronized void interruptOnce() {
        if (isRunning && !isInterrupted) {
            isInterrupted = true;
            thread.interrupt();
        }
    }

    /** Stops forwarding the signal. */
    synchronized void end() {
        isRunning = false;
        stopAt = null;
    }

    synchronized boolean wasInterrupted() {
        return isInterrupted;
    }

    /** Returns true if the job can be expected to finish: it has not been signalled, and has not called System.exit. */
    synchronized boolean isWorking() {
        return isRunning && !isInterrupted && Arrays.stream(thread.getStackTrace())
                .noneMatch(it -> it.getClassName().equals("java.lang.Runtime") && it.getMethodName().equals("exit"));
    }

    boolean hasInterruptedCaller() {
        return isOwnThread() && wasInterrupted();
    }

    synchronized void release() {
        isOver = true;
        notifyAll();
    }

    boolean isOwnThread() {
        return Thread.currentThread() == thread;
    }

    @Override
    public long token() {
        return granted.join().token();
    }

    @Override
    public boolean isStopping() {
        return granted.join().isStopping();
    }

    @Override
    public void check() throws Stopped {
        try {
            granted.join().check();
        } catch (Stopped error) {
            if (isOwnThread()) {
                interruptOnce();
                Thread.interrupted();
            }
            throw error;
        }
    }

    @Override
    public void fork(Work task) {
        granted.join().fork(task);
    }

    @Override
    public Registration onStop(StopAction action) {
        return granted.join().onStop(action);
    }
}
