package io.quorate.locks;

import static java.util.concurrent.CompletableFuture.completedFuture;
import static java.util.concurrent.CompletableFuture.failedFuture;

import io.quorate.locks.LockException.IncompatiblePath;
import io.quorate.locks.Requests.Reply;
import java.util.List;
import java.util.UUID;
import java.util.concurrent.CompletableFuture;
import java.util.stream.Stream;
import org.apache.zookeeper.Op;
import org.apache.zookeeper.OpResult;
import org.apache.zookeeper.Watcher;
import org.apache.zookeeper.ZooKeeper;
import org.apache.zookeeper.data.Stat;

/**
 * One contender in a lock's queue, and what is known about it. It passes to the holder's watch and then to the release.
 *
 * <p>Curator silently starts new sessions, so each write of the record is conditional on this znode.
 */
final class Place {
    final Target target;
    final Session session;
    /** The start of the name, by which the znode is found after a lost response. */
    final String mark;
    /** Empty until the znode is known to exist. */
    String name = "";
    /** Empty unless the contender is known to have a companion. */
    String companion = "";
    /** The session that owns the znodes, or 0 if that is unknown. */
    long owner;
    /** A create was sent, and its outcome is unknown. */
    boolean isUnsure;
    /** When the create was sent, by {@link Clock#now}. */
    long sentAt;
    long token;
    /** The neighbours in the queue, or null. Either may have left since. */
    String predecessor;
    String successor;
    /** Yields an empty string if the successor must write its own grant. */
    CompletableFuture<String> successorIdentity;
    volatile LockRecord record;

    Place(Target target, Session session) {
        this.target = target;
        this.session = session;
        mark = Layout.mark(target.identityTag, UUID.randomUUID());
    }

    String node() {
        return target.child(name);
    }

    /** Returns the names of the znodes that are known to have been created. */
    Stream<String> names() {
        return Stream.of(name, companion).filter(it -> !it.isEmpty());
    }

    /** Settles the outcome of the create: the place consists of those {@code children} that have its mark. */
    void adopt(List<String> children) {
        for (String child : children) {
            if (child.startsWith(mark) && Layout.isCompanion(child)) {
                companion = child;
            } else if (child.startsWith(mark)) {
                name = child;
            }
        }
        isUnsure = false;
    }

    /** Yields the children that reveal the outcome of a create whose response was lost. The sync is answered after it. */
    CompletableFuture<List<String>> listAfterCreate(ZooKeeper handle) {
        return Requests.sync(handle).thenCompose(synced -> Requests.list(handle, target.path)).thenApply(Reply::value);
    }

    /** Returns true if {@code children} has the contender and, if it needs one, its companion. */
    boolean isIntact(List<String> children) {
        return children.contains(name) && (target.naming != Naming.DEFAULT || children.contains(companion));
    }

    CompletableFuture<LockRecord> readRecord(ZooKeeper handle, Watcher watcher) {
        return Requests.get(handle, target.path, watcher).thenCompose(read -> {
            try {
                return completedFuture(target.parse(read));
            } catch (IncompatiblePath error) {
                return failedFuture(error);
            }
        });
    }

    /** Yields the last known record only once, so that a failed write is followed by a read. */
    CompletableFuture<LockRecord> takeRecord(ZooKeeper handle) {
        LockRecord known = record;
        record = null;
        return known != null ? completedFuture(known) : readRecord(handle, null);
    }

    LockRecord granted(LockRecord seen) {
        return seen.holder().equals(name) ? seen : seen.granted(name, target.identity, session.timeoutNs(), token);
    }

    /** Makes the record name this znode as the holder, unless it already does. */
    CompletableFuture<LockRecord> recordGrant(ZooKeeper handle, LockRecord seen) {
        LockRecord changed = granted(seen);
        if (changed == seen) {
            return completedFuture(seen);
        }
        return Requests.multi(handle, Op.check(node(), -1), write(changed)).thenApply(results -> {
            Stat written = ((OpResult.SetDataResult) results.get(1)).getStat();
            return changed.written(written.getVersion(), written.getMzxid());
        });
    }

    Op write(LockRecord changed) {
        return Op.setData(target.path, changed.encode(), changed.version);
    }
}
