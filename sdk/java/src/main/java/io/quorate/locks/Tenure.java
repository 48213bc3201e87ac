package io.quorate.locks;

import static java.util.concurrent.TimeUnit.NANOSECONDS;

import java.io.InterruptedIOException;
import java.nio.channels.ClosedByInterruptException;
import java.util.Arrays;
import java.util.HashMap;
import java.util.Map;
import java.util.Objects;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.Phaser;
import java.util.concurrent.Semaphore;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.stream.Stream;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/** The state of one acquisition, shared by the work and its contender: the stop signal, the loss and the result. */
final class Tenure implements Lease {
    static final Logger LOG = LoggerFactory.getLogger("io.quorate.locks");
    static final String UNCONFIRMED = "unconfirmed";
    static final String SHUT_DOWN = "shut_down";

    /** The code with which {@code quorate lock} reports a lost lock. */
    private static final int EXIT_CODE = 123;
    /** The innermost lock under which this thread works. */
    private static final ThreadLocal<Tenure> CURRENT = new ThreadLocal<>();
    /** Nested locks interrupt their thread only once, because a second interrupt would abort its clean-up. */
    private static final ThreadLocal<AtomicBoolean> IS_TOLD = ThreadLocal.withInitial(AtomicBoolean::new);

    final Target target;
    final Session session;
    final CountDownLatch ended = new CountDownLatch(1);
    /** Wakes the contender. */
    final Semaphore wake = new Semaphore(0);
    /** The contender's znode is deleted. */
    final CompletableFuture<Void> left = new CompletableFuture<>();
    volatile String cause;
    volatile String reason;
    volatile String loss;

    /** The lock is granted, or the attempt is over. */
    private final CountDownLatch decided = new CountDownLatch(1);
    private final Map<Thread, AtomicBoolean> workers = new HashMap<>();
    /** Terminates when the work and its tasks have ended. */
    private final Phaser parts = new Phaser(1);
    private final Tenure enclosing = CURRENT.get();
    private volatile long token;
    private volatile boolean isSignalled;
    private volatile boolean isOverdue;
    private long owner;
    private long lostAt;
    private Throwable failure;
    private boolean hasSignalledFailure;

    Tenure(Target target) {
        this.target = target;
        session = Session.of(target.client);
    }

    /** The body of every entry point. Returns false if the lock was not acquired within the limit. */
    boolean run(long limitNs, Work work) throws Exception {
        boolean isGranted = false;
        Session.THREADS.execute(new Contender(this, limitNs == 0));
        try {
            // A try waits for no other contender, but it needs the servers' responses.
            isGranted = decided.await(limitNs == 0 ? 2 * session.timeoutNs() : limitNs, NANOSECONDS) && begin();
        } finally {
            if (!isGranted) {
                awaitRelease(end());
            }
        }
        if (!isGranted) {
            return false;
        }
        perform(work);
        awaitTasks();
        awaitRelease(end());
        boolean isUnwinding = false;
        try {
            conclude();
        } catch (InterruptedException error) {
            isUnwinding = true;
            throw error;
        } finally {
            // The interrupt that this work has used up may also have been that of an enclosing lock.
            if (!isUnwinding && isEnclosingStopping()) {
                Thread.currentThread().interrupt();
            }
        }
        return true;
    }

    private boolean isEnclosingStopping() {
        return enclosing != null && enclosing.isWorker() && (enclosing.isStopping() || enclosing.isEnclosingStopping());
    }

    private synchronized boolean begin() throws Exception {
        rethrow(failure);
        check();
        if (isSignalled) {
            throw stopError(null);
        }
        return token != 0;
    }

    /** Called by the contender, with a token, an error, or neither if a try has found the lock taken. */
    synchronized void decide(long grantedToken, long grantedOwner, Throwable error) {
        token = grantedToken;
        owner = grantedOwner;
        failure = error;
        decided.countDown();
    }

    /** Runs one part of the work on this thread. */
    private void perform(Work work) {
        Tenure outer = CURRENT.get();
        CURRENT.set(this);
        synchronized (this) {
            IS_TOLD.get().set(isSignalled);
            workers.put(Thread.currentThread(), IS_TOLD.get());
            if (isSignalled) {
                Thread.currentThread().interrupt();
            }
        }
        Throwable error = null;
        try {
            work.run(this);
        } catch (Throwable thrown) {
            error = thrown;
        }
        CURRENT.set(outer);
        finish(error);
        parts.arriveAndDeregister();
    }

    private synchronized void finish(Throwable error) {
        workers.remove(Thread.currentThread());
        if (isSignalled) {
            Thread.interrupted();
        }
        boolean isForEnclosing = isEnclosingStopping();
        IS_TOLD.get().set(isForEnclosing);
        if (error == null || failure != null) {
            return;
        }
        check();
        failure = isSignalled && isInterrupt(error) && !isForEnclosing ? stopError(error) : error;
        hasSignalledFailure = !isSignalled;
        stop(isInterrupt(error) ? SHUT_DOWN : "failed", "the work threw " + error.getClass().getSimpleName());
    }

    private static boolean isInterrupt(Throwable error) {
        return Stream.iterate(error, Objects::nonNull, Throwable::getCause).limit(16)
                .anyMatch(it -> it instanceof InterruptedException || it instanceof ClosedByInterruptException
                        || it.getClass() == InterruptedIOException.class);
    }

    private void awaitTasks() {
        try {
            parts.awaitAdvanceInterruptibly(0);
        } catch (InterruptedException error) {
            stop(SHUT_DOWN, "the holder's thread was interrupted");
            parts.awaitAdvance(0);
            Thread.currentThread().interrupt();
        }
    }

    @Override
    public void fork(Work task) {
        if (parts.register() < 0) {
            throw new IllegalStateException("cannot fork a task: the work under " + target.path + " has ended");
        }
        try {
            new Thread(() -> perform(task), "quorate-task").start();
        } catch (RuntimeException | Error error) {
            parts.arriveAndDeregister();
            throw error;
        }
    }

    @Override
    public long token() {
        return token;
    }

    @Override
    public boolean isStopping() {
        check();
        return cause != null;
    }

    boolean isEnded() {
        return ended.getCount() == 0;
    }

    boolean isOverdue() {
        return isOverdue && !isEnded();
    }

    synchronized boolean isWorker() {
        return workers.containsKey(Thread.currentThread());
    }

    /** Returns true if the work has called {@code System.exit}, which waits for the shutdown hooks and never returns. */
    synchronized boolean isExiting() {
        return workers.keySet().stream().flatMap(worker -> Arrays.stream(worker.getStackTrace()))
                .anyMatch(frame -> frame.getClassName().equals("java.lang.Runtime") && frame.getMethodName().equals("exit"));
    }

    /** Returns true if something other than the work's own failure has sent the stop signal. */
    synchronized boolean wasStopped() {
        return isSignalled && !hasSignalledFailure || loss != null;
    }

    /** Sends the stop signal, or ends the wait for the lock. The first reason counts. */
    synchronized void stop(String newCause, String newReason) {
        if (cause == null) {
            reason = newReason;
            cause = newCause;
            isSignalled = true;
            workers.forEach((worker, isTold) -> {
                if (!isTold.getAndSet(true)) {
                    worker.interrupt();
                }
            });
            decided.countDown();
        }
    }

    synchronized void lose(String why) {
        if (loss == null) {
            loss = why;
            lostAt = Clock.now();
        }
        stop(UNCONFIRMED, why);
    }

    /** Applies the lease's deadlines. */
    synchronized void check() {
        if (isEnded() || token == 0) {
            return;
        }
        double age = session.age(owner);
        if (session.hasEnded(owner)) {
            lose("the session has ended");
        } else if (age >= Session.END) {
            lose("the session was not confirmed within its timeout");
            lostAt = Math.min(lostAt, Clock.now() - (long) ((Math.min(age, 2) - Session.END) * session.timeoutNs()));
        } else if (age >= Session.STOP) {
            stop(UNCONFIRMED, "the session was not confirmed within two thirds of its timeout");
        }
    }

    /** Applies the deadlines until the work ends, and reports an overrun. It never waits for the network. */
    void supervise() {
        while (!isOverdue) {
            try {
                if (ended.await(Math.min(session.timeoutNs() / 100, 100_000_000), NANOSECONDS)) {
                    return;
                }
            } catch (InterruptedException error) {
                LOG.debug("the supervisor of {} was interrupted, and continues", target.path);
            }
            synchronized (this) {
                check();
                isOverdue = loss != null && Clock.now() - lostAt >= session.timeoutNs() / 24 && !isEnded();
            }
        }
        String message = "the work under " + target.path + " is still running after its lease has ended: " + loss;
        if (target.mustExit) {
            try {
                // Standard error may be a full pipe.
                CompletableFuture.runAsync(() -> System.err.println(message.concat("; exiting")), Session.THREADS)
                        .orTimeout(session.timeoutNs() / 100, NANOSECONDS).join();
            } finally {
                Runtime.getRuntime().halt(EXIT_CODE);
            }
        }
        LOG.error(message);
    }

    private LockException stopError(Throwable error) {
        return loss != null
                ? new LockException.Lost("lost " + target.path + ": " + loss, error)
                : new LockException.Stopped("stopped the work under " + target.path + ": " + reason, error);
    }

    /** Records that the work has ended, which starts the release. Returns how long to wait for that. */
    private synchronized long end() {
        check();
        if (cause == null) {
            reason = "released by the holder";
            cause = "released";
        }
        ended.countDown();
        wake.release();
        if (loss != null || failure != null && cause.equals(UNCONFIRMED)) {
            return 0;
        }
        if (token == 0) {
            return session.isConnected() ? 1_000_000_000 : 0;
        }
        return (long) (Math.max(0, Session.END - session.age(owner)) * session.timeoutNs());
    }

    /** An interrupt does not end this wait, and stays set. */
    private void awaitRelease(long limitNs) {
        if (limitNs > 0) {
            left.copy().completeOnTimeout(null, limitNs, NANOSECONDS).join();
        }
    }

    /** Decides the result: throws if the work has failed, or if the lock may have been lost before the work ended. */
    private synchronized void conclude() throws Exception {
        if (!left.isDone() && failure == null && loss == null) {
            if (session.hasEnded(owner) && session.age(owner) < 1) {
                lose("the session was ended before the release");
            } else {
                LOG.warn("cannot reach a server to release {}; retrying in the background", target.path);
            }
        }
        if (loss != null && !(failure instanceof Error || failure instanceof LockException.Lost)) {
            throw stopError(failure);
        }
        rethrow(failure);
    }

    private static void rethrow(Throwable error) throws Exception {
        if (error instanceof Error) {
            throw (Error) error;
        }
        if (error != null) {
            throw error instanceof Exception ? (Exception) error : new LockException("the work has failed", error);
        }
    }
}
