package io.quorate.locks;

import static java.util.concurrent.TimeUnit.NANOSECONDS;

import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.TimeoutException;
import java.util.function.Supplier;
import org.apache.zookeeper.KeeperException;
import org.apache.zookeeper.KeeperException.Code;

/** One call of an entry point, from the wait for the lock to the result. */
final class Acquisition {
    /** How long a waiter that gives up waits for the deletion of its znode, which then continues in the background. */
    private static final long WITHDRAWAL_NS = 1_000_000_000;
    private static final CompletableFuture<?> NO_STEP = CompletableFuture.completedFuture(null);

    final Tenure tenure;

    private final Target target;
    private final Session session;
    private final Wait wait;
    private final boolean mustComplete;
    private Supplier<CompletableFuture<?>> beforeRelease = () -> NO_STEP;
    private Place place;

    /** If {@code mustComplete}, work that returns after it has seen the stop signal counts as stopped. */
    Acquisition(Target target, long limitNs, boolean mustComplete) {
        this(target, Session.of(target.client), limitNs, mustComplete);
    }

    /** Holds the lock in {@code session}, which may be the client's {@link JobSession}. */
    Acquisition(Target target, Session session, long limitNs, boolean mustComplete) {
        this.target = target;
        this.mustComplete = mustComplete;
        this.session = session;
        wait = new Wait(session, target.path, limitNs);
        tenure = new Tenure(target, session, wait::cancel);
    }

    /** Sets a step that starts after the work and its tasks have ended. The znode stays until its future is complete. */
    void beforeRelease(Supplier<CompletableFuture<?>> step) {
        beforeRelease = step;
    }

    /** Returns the holder's place, once the work has started. */
    Place place() {
        return place;
    }

    /** Returns false if the lock stayed taken until the limit. */
    boolean run(Work work) throws Exception {
        if (session.isEventThread()) {
            refuseEventThread();
            return false;
        }
        if (wait.limitNs == Wait.FOREVER && tenure.isReentrant()) {
            throw new IllegalStateException("cannot acquire " + target.path + " inside its own work, because the lock is not "
                    + "reentrant: pass the Lease to the inner code instead");
        }
        Contender contender = new Contender(target, session, wait);
        HolderWatch watch = null;
        CompletableFuture<?> lastStep = NO_STEP;
        try {
            tenure.enter();
            place = contender.acquire();
            watch = new HolderWatch(place, tenure);
            tenure.run(place.token, place.owner, work);
            if (mustComplete) {
                tenure.requireCompletion();
            }
            tenure.end();
            lastStep = beforeRelease.get();
        } catch (Wait.Over over) {
            tenure.refuseIfStopped();
            if (!over.isTaken) {
                throw session.unavailable("cannot acquire " + target.path);
            }
            return false;
        } finally {
            tenure.end();
            if (watch != null) {
                watch.close();
            }
            release(contender, lastStep);
        }
        tenure.conclude();
        return true;
    }

    /** A timed wait only logs this, because programs rely on its returning false. */
    private void refuseEventThread() throws KeeperException {
        String message = target.path + ": this is the client's event thread, which must deliver the responses; "
                + "run this listener or watcher on an executor";
        if (wait.limitNs == Wait.FOREVER) {
            throw new IllegalStateException("cannot acquire " + message);
        }
        if (wait.limitNs == 0) {
            throw KeeperException.create(Code.OPERATIONTIMEOUT, message);
        }
        Tenure.LOG.warn("cannot acquire {}", message);
    }

    /** An interrupt does not end this wait: the response can reveal a loss, and an interrupted program may exit next. */
    private void release(Contender contender, CompletableFuture<?> lastStep) {
        CompletableFuture<String> left = lastStep.exceptionally(error -> null)
                .thenCompose(none -> contender.leave(tenure.cause, tenure.reason, tenure.loss != null));
        long withdrawalNs = session.isConnected() && !tenure.isEnclosingUnconfirmed() ? WITHDRAWAL_NS : 0;
        long limitNs = tenure.hasStarted() ? tenure.releaseLimitNs() : withdrawalNs;
        long deadline = System.nanoTime() + limitNs;
        try {
            left.get(limitNs, NANOSECONDS);
        } catch (InterruptedException error) {
            left.copy().completeOnTimeout(null, deadline - System.nanoTime(), NANOSECONDS).join();
            Thread.currentThread().interrupt();
        } catch (ExecutionException | TimeoutException error) {
            Tenure.LOG.trace("the release continues in the background", error);
        }
        if (tenure.hasStarted()) {
            tenure.noteRelease(left.isDone(), left.getNow(null));
        }
    }
}
