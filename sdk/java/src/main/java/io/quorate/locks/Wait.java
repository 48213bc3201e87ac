package io.quorate.locks;

import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.locks.LockSupport;
import java.util.function.BooleanSupplier;
import org.apache.zookeeper.KeeperException;

/**
 * All waits of one acquisition, on the caller's thread. An interrupt or a cancellation ends each of them immediately.
 *
 * <p>The limit applies while the servers answer and another contender is ahead. Otherwise, they get at least a session timeout.
 */
final class Wait {
    static final long FOREVER = Long.MAX_VALUE;
    /** A closed handle can drop a response or a watch without any event. */
    static final long POLL_NS = 1_000_000_000;

    final long limitNs;
    /** Another contender is known to be ahead. */
    boolean isBlocked;

    private final Session session;
    private final String path;
    private final Thread caller = Thread.currentThread();
    private final long start = System.nanoTime();
    /** An additional condition for waiting, which is polled, or null. */
    private final BooleanSupplier mayContinue;
    private volatile boolean isCancelled;
    private boolean hasReportedOutage;

    /** The time is up, or the acquisition was cancelled. */
    static final class Over extends Exception {
        private static final long serialVersionUID = 1;

        /** The limit has passed behind another contender, as opposed to in an outage. */
        final boolean isTaken;

        Over(boolean isTaken) {
            super(null, null, false, false);
            this.isTaken = isTaken;
        }
    }

    Wait(Session session, String path, long limitNs) {
        this(session, path, limitNs, null);
    }

    private Wait(Session session, String path, long limitNs, BooleanSupplier mayContinue) {
        this.session = session;
        this.path = path;
        this.limitNs = limitNs;
        this.mayContinue = mayContinue;
    }

    static Wait asLongAs(Session session, String path, BooleanSupplier condition) {
        return new Wait(session, path, FOREVER, condition);
    }

    void wake() {
        LockSupport.unpark(caller);
    }

    void cancel() {
        isCancelled = true;
        wake();
    }

    /** Returns the remaining time, or throws if there is none. */
    long check() throws InterruptedException, Over {
        if (Thread.interrupted()) {
            throw new InterruptedException();
        }
        boolean isTaken = isBlocked && session.isConnected() && !session.isSilent();
        long remainingNs = (isTaken ? limitNs : Math.max(limitNs, session.timeoutNs())) - (System.nanoTime() - start);
        if (isCancelled || remainingNs <= 0 || mayContinue != null && !mayContinue.getAsBoolean()) {
            throw new Over(isTaken);
        }
        if (!hasReportedOutage && System.nanoTime() - start >= session.linkTimeoutNs()) {
            hasReportedOutage = session.reportOutage(path);
        }
        // Nothing wakes this thread when the condition changes, or when the servers answer again.
        boolean mustPoll = mayContinue != null || isBlocked && !isTaken && limitNs != FOREVER;
        return mustPoll ? Math.min(remainingNs, Session.RETRY_NS) : remainingNs;
    }

    /** Returns false if the condition is still false after {@code atMostNs}. Call {@link #wake} after making it true. */
    boolean until(BooleanSupplier condition, long atMostNs) throws InterruptedException, Over {
        long begun = System.nanoTime();
        while (!condition.getAsBoolean()) {
            long parkNs = Math.min(check(), atMostNs - (System.nanoTime() - begun));
            if (parkNs <= 0) {
                return false;
            }
            LockSupport.parkNanos(this, parkNs);
        }
        return true;
    }

    /** Waits for a response, and therefore for all earlier ones, without checking its outcome. */
    void settle(CompletableFuture<?> response) throws Exception {
        if (!response.isDone()) {
            response.whenComplete((value, error) -> wake());
            if (!until(response::isDone, session.timeoutNs())) {
                throw new KeeperException.OperationTimeoutException();
            }
        }
    }

    <T> T get(CompletableFuture<T> response) throws Exception {
        settle(response);
        try {
            return response.join();
        } catch (CompletionException error) {
            throw error.getCause() instanceof Exception cause ? cause : error;
        }
    }
}
