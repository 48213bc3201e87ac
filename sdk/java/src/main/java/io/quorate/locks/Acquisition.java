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
    /** The corresponding limit after the program has interrupted the caller. */
    private static final long INTERRUPTED_NS = 250_000_000;

    final Tenure tenure;

    private final Target target;
    private final Session session;
    private final Wait wait;

    Acquisition(Target target, long limitNs) {
        this.target = target;
        session = Session.of(target.client);
        wait = new Wait(session, limitNs);
        tenure = new Tenure(target, session, wait::cancel);
    }

    /** Returns false if the lock was not acquired within the limit. */
    boolean run(Work work) throws Exception {
        refuseDeadlock();
        Contender contender = new Contender(target, session, wait);
        HolderWatch watch = null;
        boolean isInterrupted = false;
        try {
            tenure.enter();
            Place place = contender.acquire();
            watch = new HolderWatch(place, tenure);
            tenure.run(place.token, place.stat.getEphemeralOwner(), work);
            isInterrupted = tenure.wasInterrupted();
        } catch (Wait.Over over) {
            tenure.refuseIfStopped();
            reportUnavailable();
            return false;
        } catch (InterruptedException error) {
            isInterrupted = true;
            throw error;
        } finally {
            tenure.end();
            if (watch != null) {
                watch.close();
            }
            release(contender, isInterrupted);
        }
        tenure.conclude();
        return true;
    }

    private void refuseDeadlock() {
        if (Transport.isEventThread(session)) {
            throw new IllegalStateException("cannot acquire " + target.path + " on the client's event thread, which must "
                    + "deliver the responses: run this listener or watcher on an executor");
        }
        if (wait.limitNs == Wait.FOREVER && tenure.isReentrant()) {
            throw new IllegalStateException("cannot acquire " + target.path + " inside its own work, because the lock is not "
                    + "reentrant: pass the Lease to the inner code instead");
        }
    }

    /** Programs rely on a timed wait returning false during an outage, so only a single try throws. */
    private void reportUnavailable() throws KeeperException {
        if (wait.isBlocked) {
            return;
        }
        String message = target.path + ": no server completed the attempt within the session timeout; check " + session.servers();
        if (wait.limitNs == 0) {
            throw KeeperException.create(Code.CONNECTIONLOSS, message);
        }
        Tenure.LOG.warn("cannot acquire {}", message);
    }

    private void release(Contender contender, boolean isInterrupted) {
        CompletableFuture<String> left = contender.leave(tenure.cause, tenure.reason, tenure.loss != null);
        long limitNs = tenure.hasStarted() ? tenure.releaseLimitNs() : session.isConnected() ? WITHDRAWAL_NS : 0;
        await(left, isInterrupted ? Math.min(limitNs, INTERRUPTED_NS) : limitNs);
        if (tenure.hasStarted()) {
            tenure.noteRelease(left.isDone(), left.getNow(null));
        }
    }

    /** An interrupt shortens this wait, and stays set. */
    private static void await(CompletableFuture<String> left, long limitNs) {
        try {
            left.get(limitNs, NANOSECONDS);
        } catch (InterruptedException error) {
            left.copy().completeOnTimeout(null, Math.min(limitNs, INTERRUPTED_NS), NANOSECONDS).join();
            Thread.currentThread().interrupt();
        } catch (ExecutionException | TimeoutException error) {
            Tenure.LOG.trace("the release continues in the background", error);
        }
    }
}
