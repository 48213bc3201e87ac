package io.quorate.locks;

import static java.nio.charset.StandardCharsets.UTF_8;
import static java.util.concurrent.CompletableFuture.completedFuture;

import io.quorate.locks.Layout.Child;
import io.quorate.locks.LockException.IncompatiblePath;
import io.quorate.locks.Requests.Reply;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import org.apache.curator.utils.ZKPaths;
import org.apache.zookeeper.CreateMode;
import org.apache.zookeeper.KeeperException;
import org.apache.zookeeper.KeeperException.BadVersionException;
import org.apache.zookeeper.KeeperException.Code;
import org.apache.zookeeper.KeeperException.NoAuthException;
import org.apache.zookeeper.KeeperException.NoNodeException;
import org.apache.zookeeper.Op;
import org.apache.zookeeper.OpResult;
import org.apache.zookeeper.Watcher;
import org.apache.zookeeper.ZooKeeper;
import org.apache.zookeeper.data.ACL;
import org.apache.zookeeper.data.Stat;

/** Queues for a lock and takes it, on the caller's thread. Requests are asynchronous, so every wait can be abandoned. */
final class Contender {
    private final Target target;
    private final Session session;
    private final String path;
    private final Wait wait;
    private final Directory directory;
    private final LocalQueues.Ticket ticket;
    private Place place;
    /** Reads that a watch has already sent, or null. */
    private Reads sent;
    /** The create of the lock's znode that preceded the contender's, or null. */
    private CompletableFuture<?> creation;

    /** The queue and the record, in one round trip. */
    private static final class Reads {
        final CompletableFuture<Reply<List<String>>> children;
        /** Null if it was not read. */
        final CompletableFuture<Reply<byte[]>> record;

        Reads(ZooKeeper handle, String path, boolean readsRecord) {
            children = Requests.list(handle, path);
            record = readsRecord ? Requests.get(handle, path, null) : null;
        }
    }

    /** The caller must call {@link #leave} in the end. */
    Contender(Target target, Session session, Wait wait) {
        this.target = target;
        this.session = session;
        this.wait = wait;
        path = target.path;
        directory = new Directory(target, session, wait);
        place = new Place(target, session);
        ticket = new LocalQueues.Ticket(path, wait::wake);
        session.queues.enter(ticket);
        session.failover.arm(target.options, 1);
    }

    /** Returns the place once it holds the lock. */
    Place acquire() throws Exception {
        while (true) {
            wait.check();
            if (session.isClosed()) {
                throw new IllegalStateException("cannot acquire " + path + ": the Curator client is closed");
            }
            try {
                if (!ticket.isAdmitted) {
                    awaitAdmission();
                } else if (advance(session.handle())) {
                    session.queues.leave(ticket);
                    return place;
                }
            } catch (BadVersionException error) {
                continue;
            } catch (NoNodeException error) {
                // The lock's znode or ours was deleted.
                withdraw();
                directory.forget();
            } catch (NoAuthException error) {
                throw KeeperException.create(Code.NOAUTH, path + ": log in with the READ, WRITE, CREATE and DELETE permissions");
            } catch (IncompatiblePath error) {
                directory.forget();
                throw error;
            } catch (KeeperException error) {
                if (!Requests.isTransient(error)) {
                    throw error;
                }
                wait.until(() -> false, Session.RETRY_NS);
            }
        }
    }

    /** Deletes the znode in the background. See {@link Release#start}. */
    CompletableFuture<String> leave(String cause, String reason, boolean isLost) {
        return Release.start(place, cause, reason, isLost).whenComplete((loss, error) -> {
            session.queues.leave(ticket);
            session.failover.arm(target.options, -1);
        });
    }

    /** A full local queue does not prove that the lock is taken, because its first waiters may still be connecting. */
    private void awaitAdmission() throws Exception {
        wait.isBlocked = wait.limitNs == Wait.FOREVER || session.queues.isContended(ticket);
        wait.until(() -> ticket.isAdmitted, wait.isBlocked ? Wait.FOREVER : Session.RETRY_NS);
    }

    /** Takes the next step towards the lock. Returns true once it is granted. */
    private boolean advance(ZooKeeper handle) throws Exception {
        if (place.isUnsure) {
            place.adopt(wait.get(place.listAfterCreate(handle)));
        }
        CompletableFuture<List<OpResult>> created = null;
        if (place.names().findAny().isEmpty()) {
            created = join(handle);
            if (created == null) {
                return false;
            }
        }
        Reads reads = sent != null ? sent : new Reads(handle, path, created == null || !isContended());
        sent = null;
        wait.settle(reads.record != null ? reads.record : reads.children);
        if (created != null) {
            accept(handle, created);
        }
        Reply<List<String>> listed = wait.get(reads.children);
        LockRecord seen = reads.record != null ? target.parse(wait.get(reads.record)) : null;
        place.record = seen;
        if (!place.isIntact(listed.value()) || owner(handle) != handle.getSessionId()) {
            withdraw();
            return false;
        }
        List<Child> queue = directory.queue(handle, listed.value(), seen);
        int position = 0;
        while (!queue.get(position).name.equals(place.name)) {
            position++;
        }
        Child own = queue.get(position);
        List<Child> ahead = queue.subList(0, position);
        if (own.isNegative) {
            throw new IncompatiblePath("the sequence numbers of " + path + " have overflowed: delete it while it is idle");
        }
        if (target.hasLatchKey && !Layout.isInLatchOrder(own, ahead)) {
            withdraw();
            return false;
        }
        if (waitBehind(handle, ahead)) {
            return false;
        }
        wait.isBlocked = false;
        if (seen == null) {
            place.record = wait.get(place.readRecord(handle, null));
        }
        identifySuccessor(handle, queue);
        return take(handle, listed.stat(), position + 1 == queue.size(), created != null);
    }

    /** Returns true if a new contender will probably have to wait, and so needs no record yet. */
    private boolean isContended() {
        boolean followsRelease = Clock.now() < session.contendedUntil.getOrDefault(target.key, Long.MIN_VALUE);
        return directory.isChecked() && (followsRelease || session.queues.isContended(ticket));
    }

    /** Znodes that were found after a lost response may belong to an earlier session. */
    private long owner(ZooKeeper handle) throws Exception {
        if (place.owner == 0) {
            place.owner = wait.get(Requests.get(handle, place.node(), null)).stat().getEphemeralOwner();
        }
        return place.owner;
    }

    /** Sends the create, or returns null if that must wait. A try on a taken lock writes nothing. */
    private CompletableFuture<List<OpResult>> join(ZooKeeper handle) throws Exception {
        // A short-lived path is expected to be missing, so only a try reads it first.
        boolean isChecked = directory.isChecked();
        boolean mustList = wait.limitNs == 0 || target.hasLatchKey || !isChecked && !target.options.deletesWhenIdle;
        boolean isMissing = !mustList && !isChecked;
        try {
            if (mustList && directory.isTaken(handle) && wait.limitNs != Wait.FOREVER) {
                // This server may not have applied the last release yet.
                wait.get(Requests.sync(handle));
                wait.isBlocked = directory.isTaken(handle);
                wait.check();
            }
        } catch (NoNodeException error) {
            isMissing = true;
        }
        if (!session.confirm(handle.getSessionId())) {
            // A confirmation can take a quarter of the timeout, which must not delay this error.
            if (isMissing && wait.get(Requests.stat(handle, "/")) == null) {
                throw directory.missingChroot();
            }
            return null;
        }
        Op[] creates = creates(handle.getSessionId());
        creation = isMissing ? directory.create(handle) : null;
        place.isUnsure = true;
        place.sentAt = Clock.now();
        return Requests.multi(handle, creates);
    }

    /** Returns the operations that create the contender and then any companion. */
    private Op[] creates(long sessionId) throws Exception {
        String key = target.hasLatchKey ? Layout.latchPrefix(directory.latchKey()) : "";
        String node = target.child(place.mark + key + target.naming.pattern(sessionId));
        byte[] data = target.identity.getBytes(UTF_8);
        List<ACL> acl = target.acl(node);
        List<Op> creates = new ArrayList<>();
        creates.add(Op.create(node, data, acl, CreateMode.EPHEMERAL_SEQUENTIAL));
        if (target.naming == Naming.DEFAULT) {
            creates.add(Op.create(target.child(place.mark + Layout.COMPANION), data, acl, CreateMode.EPHEMERAL_SEQUENTIAL));
        }
        return creates.toArray(new Op[0]);
    }

    private void accept(ZooKeeper handle, CompletableFuture<List<OpResult>> created) throws Exception {
        try {
            place.adopt(wait.get(created).stream().map(it -> ZKPaths.getNodeFromPath(((OpResult.CreateResult) it).getPath()))
                    .toList());
            // A handle has only one session.
            place.owner = handle.getSessionId();
        } catch (NoNodeException | NoAuthException error) {
            place.isUnsure = false;
            if (creation != null && error instanceof NoNodeException) {
                directory.awaitCreation(handle, path, creation);
            }
            throw error;
        }
    }

    /**
     * Takes the lock as the first in the queue, by the layout's rules for a grant.
     *
     * @param isAlone the list shows no other contender
     * @param isNew the list was sent with the create
     */
    private boolean take(ZooKeeper handle, Stat listed, boolean isAlone, boolean isNew) throws Exception {
        LockRecord seen = place.record;
        if (!session.confirm(handle.getSessionId())) {
            // If even steady heartbeats are too slow, keeping the place would block all other contenders.
            if (session.isSteady()) {
                withdraw();
            }
            return false;
        }
        if (isAlone && isNew && listed.getMzxid() == seen.mzxid && seen.admits(listed.getPzxid())) {
            // A multi returns no czxid. Every earlier holder had left by this zxid, and every later one joins after it.
            place.token = listed.getPzxid();
        } else {
            place.token = 0;
            CompletableFuture<LockRecord> written = place.recordGrant(handle, seen);
            if (isAlone && target.recipe.equals(Layout.LOCK) && !seen.holder().equals(place.name)) {
                lookForSuccessor(handle);
            }
            place.record = wait.get(written);
            place.token = place.record.token();
        }
        return session.confirm(handle.getSessionId());
    }

    /** Shares the round trip of a grant's write. The previous holder has often queued again, and can be saved that write. */
    private void lookForSuccessor(ZooKeeper handle) throws Exception {
        try {
            identifySuccessor(handle, Layout.queue(path, wait.get(Requests.list(handle, path)).value(), target.recipe, true));
        } catch (KeeperException | IncompatiblePath error) {
            Tenure.LOG.trace("any successor will write its own grant", error);
        }
    }

    /** Gives up the place, in order to queue again. */
    private void withdraw() {
        Release.start(place, Tenure.RELEASED, "the contender has left the queue", false);
        place = new Place(target, session);
    }

    /** Waits for a change of the nearest contender ahead. Returns false if there is none. */
    private boolean waitBehind(ZooKeeper handle, List<Child> ahead) throws Exception {
        for (int at = ahead.size() - 1; at >= 0; at--) {
            Child child = ahead.get(at);
            Stat stat = child.isKnown ? null : wait.get(Requests.stat(handle, target.child(child.name)));
            if (!child.isKnown && stat == null) {
                // It may have held the lock since the list was read, which invalidates that list for a grant.
                return true;
            }
            if (child.isKnown || Layout.isSession(stat.getEphemeralOwner())) {
                place.predecessor = child.name;
                wait.isBlocked = !session.isLeaving(child.name) || directory.hasContender(ahead);
                wait.check();
                watch(handle, target.child(child.name));
                return true;
            }
        }
        place.predecessor = null;
        return false;
    }

    private void watch(ZooKeeper handle, String node) throws Exception {
        // Reading from the event thread saves a thread switch in each handover.
        CompletableFuture<Void> changed = new CompletableFuture<>();
        CompletableFuture<Reads> reads = changed.thenApply(none -> new Reads(handle, path, true));
        reads.thenCompose(it -> it.record).whenComplete((read, error) -> wait.wake());
        // The client restores a watch after a reconnection, so only the end of the session matters.
        Watcher watcher = event -> {
            if (event.getType() != Watcher.Event.EventType.None || !handle.getState().isAlive()) {
                changed.complete(null);
            }
        };
        Requests.get(handle, node, watcher).whenComplete((read, error) -> {
            if (error instanceof NoNodeException) {
                changed.complete(null);
            } else if (error != null) {
                changed.completeExceptionally(error);
            }
        });
        ticket.isBlocked = wait.isBlocked;
        try {
            while (!wait.until(reads::isDone, Wait.POLL_NS)) {
                if (!handle.getState().isAlive()) {
                    return;
                }
            }
            sent = wait.get(reads);
        } finally {
            ticket.isBlocked = false;
            if (changed.cancel(false)) {
                handle.removeWatches(node, watcher, Watcher.WatcherType.Data, true, (code, at, context) -> { }, null);
            }
        }
    }

    /** Prepares the grant that the release writes for the next contender. The work does not wait for this. */
    private void identifySuccessor(ZooKeeper handle, List<Child> queue) {
        Child next = Layout.behind(queue, place.name);
        if (next == null || !target.recipe.equals(Layout.LOCK) || !next.acceptsGrant()) {
            return;
        }
        String known = session.identities.get(Layout.tagOfName(next.name));
        place.successor = next.name;
        place.successorIdentity = known != null ? completedFuture(known)
                : Requests.get(handle, target.child(next.name), null).handle((read, error) -> {
                    String identity = error != null ? "" : Layout.identity(read.value());
                    session.identities.put(Layout.tagOfIdentity(identity), identity);
                    return identity;
                });
    }
}
