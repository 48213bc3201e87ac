package io.quorate.locks;

import static java.util.concurrent.CompletableFuture.completedFuture;

import java.util.concurrent.CompletableFuture;
import java.util.stream.Stream;
import org.apache.zookeeper.KeeperException.BadVersionException;
import org.apache.zookeeper.KeeperException.NoAuthException;
import org.apache.zookeeper.KeeperException.NoNodeException;
import org.apache.zookeeper.Op;
import org.apache.zookeeper.ZooKeeper;

/** Deletes a contender's znodes, however long a connection takes, and grants the lock to its successor in the same write. */
final class Release extends BackgroundTask {
    private static final long PAUSE_MAX_NS = 10_000_000_000L;
    private static final String UNRECORDED = "the holder's znode is gone, and no release is recorded";

    private final CompletableFuture<String> done = new CompletableFuture<>();
    private final String cause;
    private final String reason;
    private boolean mayRecord;
    private boolean isGone;
    /** The contender or its companion is missing, so they cannot be deleted together. */
    private boolean isSplit;
    private long pauseNs = Session.RETRY_NS;

    private Release(Place place, String cause, String reason, boolean isLost) {
        super(place);
        this.cause = cause;
        this.reason = reason;
        // A lost holder's record stays, for the lock delay.
        mayRecord = !isLost;
    }

    /** Yields null, or the reason why a holder may have lost the lock before its release. */
    static CompletableFuture<String> start(Place place, String cause, String reason, boolean isLost) {
        if (place.names().findAny().isEmpty() && !place.isUnsure) {
            return completedFuture(null);
        }
        Release release = new Release(place, cause, reason, isLost);
        place.session.leaving.add(place.mark);
        place.session.monitor.add(release);
        release.scheduleIn(0);
        release.startIfDue();
        return release.done;
    }

    @Override
    CompletableFuture<?> attempt(ZooKeeper handle) {
        if (place.session.isClosed()) {
            finish("the client was closed before the release");
            return done;
        }
        if (isGone) {
            // Only the record can tell whether an earlier attempt, whose response was lost, has deleted the znode.
            return place.readRecord(handle, null).thenAccept(seen -> finish(seen.hasRelease(place.token) ? null : UNRECORDED));
        }
        if (place.isUnsure) {
            return place.listAfterCreate(handle).thenCompose(children -> {
                place.adopt(children);
                return attempt(handle);
            });
        }
        if (!place.companion.isEmpty() && (isSplit || place.name.isEmpty())) {
            return Requests.deleteIfExists(handle, place.target.child(place.companion)).thenCompose(none -> {
                place.companion = "";
                return attempt(handle);
            });
        }
        if (place.name.isEmpty()) {
            return completedFuture(null);
        }
        if (!mayRecord) {
            return Requests.multi(handle, deleteAnd());
        }
        if (place.predecessor != null) {
            // While its predecessor exists, a waiter cannot have been granted the lock.
            return Requests.multi(handle, deleteAnd(Op.check(place.target.child(place.predecessor), -1)));
        }
        CompletableFuture<String> identity = place.successor != null ? place.successorIdentity : completedFuture("");
        return place.takeRecord(handle).thenCompose(seen -> identity.thenCompose(it -> Requests.multi(handle, plan(seen, it))));
    }

    private Op[] deleteAnd(Op... others) {
        Stream<Op> deletes = place.names().map(name -> Op.delete(place.target.child(name), -1));
        return Stream.concat(deletes, Stream.of(others)).toArray(Op[]::new);
    }

    private Op[] plan(LockRecord seen, String nextIdentity) {
        if (place.token == 0 && !seen.holder().equals(place.name)) {
            // A grant that arrived just before a plain delete would look like a lost holder.
            return deleteAnd(Op.check(place.target.path, seen.version));
        }
        long token = place.token != 0 ? place.token : seen.token();
        // A grant would hide an unusual cause from the history, and start a lock delay if the successor has crashed.
        if (nextIdentity.isEmpty() || !cause.equals(Tenure.RELEASED) || seen.hasLockDelay()) {
            return deleteAnd(place.write(place.granted(seen).released(token, cause, reason)));
        }
        LockRecord next = place.granted(seen).handedOver(token, place.successor, nextIdentity, place.session.timeoutNs());
        return deleteAnd(place.write(next), Op.check(place.target.child(place.successor), -1));
    }

    @Override
    void conclude(Throwable error) {
        if (error == null) {
            if (place.successor != null) {
                place.session.contendedUntil.put(place.target.key, Clock.now() + Monitor.BRIEF_NS);
            }
            finish(isSplit ? "the holder's companion znode was deleted" : null);
        } else if (Requests.isTransient(error)) {
            scheduleIn(Session.RETRY_NS);
        } else if (error instanceof NoNodeException && !hasNeighbour() && !place.companion.isEmpty()) {
            isSplit = true;
            // A holder has either lost the lock, or released it in an attempt whose response was lost.
            mayRecord &= place.token == 0;
            scheduleIn(0);
        } else if (isGone || error instanceof NoNodeException && place.token == 0 && !hasNeighbour()) {
            finish(UNRECORDED);
        } else if (error instanceof BadVersionException || fallBack(error)) {
            scheduleIn(0);
        } else {
            Tenure.LOG.warn("cannot delete a contender of {}: {}", place.target.path, error.toString());
            if (error instanceof NoAuthException) {
                finish(null);
            } else {
                pauseNs = Math.min(2 * pauseNs, PAUSE_MAX_NS);
                scheduleIn(pauseNs);
            }
        }
    }

    private boolean hasNeighbour() {
        return place.predecessor != null || place.successor != null;
    }

    /** Chooses a simpler request after a rejection. Returns false if there is none. */
    private boolean fallBack(Throwable error) {
        if (hasNeighbour()) {
            place.predecessor = null;
            place.successor = null;
            place.record = null;
        } else if (error instanceof NoNodeException) {
            isGone = true;
        } else if (mayRecord) {
            mayRecord = false;
        } else {
            return false;
        }
        return true;
    }

    private void finish(String loss) {
        place.session.leaving.remove(place.mark);
        place.session.monitor.remove(this);
        done.complete(loss);
    }
}
