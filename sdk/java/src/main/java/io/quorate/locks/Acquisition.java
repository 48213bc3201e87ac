package io.quorate.locks;

import static java.util.concurrent.TimeUnit.NANOSECONDS;

import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.TimeoutException;
import org.apache.zookeeper.KeeperException;
import org.apache.zookeeper.KeeperException.Code;

/** One call of an entry point, from the wait for the lock to the result. */
final class Acquisition {
    /** How long a waiter that gives up waits for the deletion of its znode, which then continues in the background. */
    private static final long WITHDRAWAL_NS = 1_000_000_000;

    final Tenure tenure;

    private final Target target;
    private final Session session;
    private final Wait wait;
    private final boolean mustComplete;

    /** If {@code mustComplete}, work that returns after it has seen the stop signal counts as stopped. */
    Acquisition(Target target, long limitNs, boolean mustComplete) {
        this.target = target;
        this.mustComplete = mustComplete;
        session = Session.of(target.client);
        wait = new Wait(session, limitNs);
        tenure = new Tenure(target, session, wait::cancel);
    }

    /** Returns false if the lock was not acquired within the limit. */
    boolean run(Work work) throws Exception {
        if (Transport.isEventThread(session)) {
            refuse(Code.OPERATIONTIMEOUT, "this is the client's event thread, which must deliver the responses; "
                    + "run this listener or watcher on an executor");
            return false;
        }
        if (wait.limitNs == Wait.FOREVER && tenure.isReentrant()) {
            throw new IllegalStateException("cannot acquire " + target.path + " inside its own work, because the lock is not "
                    + "reentrant: pass the Lease to the inner code instead");
        }
        Contender contender = new Contender(target, session, wait);
        HolderWatch watch = null;
        try {
            tenure.enter();
            Place place = contender.acquire();
            watch = new HolderWatch(place, tenure);
            tenure.run(place.token, place.owner, work);
            if (mustComplete) {
                tenure.requireCompletion();
            }
        } catch (Wait.Over over) {
            tenure.refuseIfStopped();
            if (!wait.isBlocked) {
                refuse(Code.CONNECTIONLOSS,
                        "no server completed the attempt within the session timeout; check " + session.servers());
            }
            return false;
        } finally {
            tenure.end();
            if (watch != null) {
                watch.close();
            }
            release(contender);
        }
        tenure.conclude();
        return true;
    }

    /** Reports an obstacle other than a holder. A timed wait only logs it, because programs rely on its returning false. */
    private void refuse(Code code, String reason) throws KeeperException {
        String message = target.path + ": " + reason;
        if (wait.limitNs == Wait.FOREVER) {
            throw new IllegalStateException("cannot acquire " + message);
        }
        if (wait.limitNs == 0) {
            throw KeeperException.create(code, message);
        }
        Tenure.LOG.warn("cannot acquire {}", message);
    }

    /** An interrupt does not end this wait: the response can reveal a loss, and an interrupted program may exit next. */
    private void release(Contender contender) {
        CompletableFuture<String> left = contender.leave(tenure.cause, tenure.reason, tenure.loss != null);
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
