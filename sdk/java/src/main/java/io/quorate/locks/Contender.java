package io.quorate.locks;

import static java.nio.charset.StandardCharsets.UTF_8;
import static java.util.concurrent.TimeUnit.NANOSECONDS;
import static java.util.concurrent.TimeUnit.SECONDS;

import io.quorate.locks.Layout.Child;
import io.quorate.locks.LockException.IncompatiblePath;
import java.util.EnumSet;
import java.util.List;
import java.util.Set;
import java.util.UUID;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Semaphore;
import java.util.concurrent.locks.LockSupport;
import org.apache.curator.utils.ZKPaths;
import org.apache.zookeeper.CreateMode;
import org.apache.zookeeper.KeeperException;
import org.apache.zookeeper.KeeperException.BadVersionException;
import org.apache.zookeeper.KeeperException.Code;
import org.apache.zookeeper.KeeperException.NoNodeException;
import org.apache.zookeeper.Op;
import org.apache.zookeeper.OpResult;
import org.apache.zookeeper.Watcher;
import org.apache.zookeeper.ZooKeeper;
import org.apache.zookeeper.data.ACL;
import org.apache.zookeeper.data.Stat;

/**
 * One contender's requests, on a thread of its own: queue, take the lock, watch it, and release it.
 *
 * <p>Callers wait only for the tenure's events, so their time limits hold whatever the network does. Curator silently starts
 * new sessions, so each write of the record is conditional on the contender's znode, and the lease is that of its owner.
 */
final class Contender implements Runnable {
    private static final Set<Code> TRANSIENT = EnumSet.of(Code.CONNECTIONLOSS, Code.SESSIONEXPIRED, Code.SESSIONMOVED,
            Code.OPERATIONTIMEOUT, Code.REQUESTTIMEOUT, Code.NOTREADONLY);
    /** Clients before ZooKeeper 3.7 have no constant for it. */
    private static final int THROTTLED = -127;
    /** Work that ends within this time needs no watch, and its release is the only write of the record. */
    private static final long BRIEF_NS = 10_000_000;

    private final Tenure tenure;
    private final Target target;
    private final Session session;
    private final String path;
    private final String prefix;
    private final boolean isTry;
    private final Watcher watch;
    private String name = "";
    private Stat own;
    /** A create was sent, and its outcome is unknown. */
    private boolean isUnsure;
    /** A try has found another contender. */
    private boolean isTaken;
    private long token;
    private LockRecord record;

    private static final class Reply<T> {
        final T value;
        final Stat stat;

        Reply(T value, Stat stat) {
            this.value = value;
            this.stat = stat;
        }
    }

    Contender(Tenure tenure, boolean isTry) {
        this.tenure = tenure;
        this.isTry = isTry;
        target = tenure.target;
        session = tenure.session;
        path = target.path;
        prefix = "_c_" + UUID.randomUUID().toString().replace("-", "") + "-" + target.pattern;
        // A watch can outlive the contender, so it refers only to the semaphore.
        Semaphore wake = tenure.wake;
        watch = event -> wake.release();
    }

    @Override
    public void run() {
        try {
            boolean isGranted = acquire();
            tenure.decide(isGranted ? token : 0, isGranted ? own.getEphemeralOwner() : 0, null);
            if (isGranted) {
                hold();
            }
        } catch (Exception | Error error) {
            if (tenure.token() != 0) {
                tenure.stop(Tenure.UNCONFIRMED, "cannot watch the lock: " + error);
            } else {
                tenure.decide(0, 0, error);
            }
        }
        while (!tenure.isEnded()) {
            tenure.wake.acquireUninterruptibly();
        }
        leave();
        tenure.left.complete(null);
    }

    private static boolean isTransient(Exception error) {
        Code code = error instanceof KeeperException ? ((KeeperException) error).code() : null;
        return code != null && (TRANSIENT.contains(code) || code.intValue() == THROTTLED);
    }

    private String node() {
        return path + "/" + name;
    }

    private boolean acquire() throws Exception {
        while (true) {
            tenure.wake.drainPermits();
            if (tenure.isEnded() || isTaken) {
                return false;
            }
            if (session.isClosed()) {
                throw new IllegalStateException("cannot acquire " + path + ": the Curator client is closed");
            }
            try {
                if (advance(session.handle())) {
                    return true;
                }
            } catch (BadVersionException error) {
                continue;
            } catch (NoNodeException error) {
                // The lock's znode or ours was deleted.
                name = "";
                target.isChecked = false;
            } catch (KeeperException.NoAuthException error) {
                throw KeeperException.create(Code.NOAUTH, path + ": log in with the READ, WRITE, CREATE and DELETE permissions");
            } catch (KeeperException error) {
                if (isTry || !isTransient(error)) {
                    throw error;
                }
                NANOSECONDS.sleep(Session.RETRY_NS);
            }
        }
    }

    /** Takes the next step towards the lock. Returns true once it is granted. */
    private boolean advance(ZooKeeper handle) throws Exception {
        find(handle);
        CompletableFuture<Reply<String>> created = new CompletableFuture<>();
        if (name.isEmpty()) {
            if (isTry || !target.isChecked) {
                inspect(handle);
            }
            if (isTaken) {
                // This server may not have applied the last release yet.
                session.sync(handle);
                inspect(handle);
            }
            if (isTaken || !session.confirm(handle.getSessionId())) {
                return false;
            }
            List<ACL> acl = target.acl(path + "/" + prefix);
            isUnsure = true;
            own = null;
            token = 0;
            handle.create(path + "/" + prefix, target.identity.getBytes(UTF_8), acl, CreateMode.EPHEMERAL_SEQUENTIAL,
                    (code, at, context, node, stat) -> Session.complete(created, code, at, new Reply<>(node, stat)), null);
        }
        CompletableFuture<Reply<List<String>>> listing = list(handle);
        CompletableFuture<Reply<byte[]>> reading = get(handle, path, null);
        if (isUnsure) {
            own = session.await(created).stat;
            name = ZKPaths.getNodeFromPath(created.join().value);
            isUnsure = false;
        }
        Reply<List<String>> listed = session.await(listing);
        LockRecord seen = parse(reading);
        own = own != null ? own : session.await(get(handle, node(), null)).stat;
        if (!listed.value.contains(name) || own.getEphemeralOwner() != handle.getSessionId()) {
            return withdraw(handle);
        }
        if (name.startsWith(prefix + "-")) {
            throw new IncompatiblePath("the sequence numbers of " + path + " have overflowed: delete it while it is idle");
        }
        if (waitBehind(handle, Layout.queue(path, listed.value, seen))) {
            return false;
        }
        if (!session.confirm(own.getEphemeralOwner())) {
            // If even steady heartbeats are too slow, keeping the place would block all other contenders.
            return session.isSteady() && withdraw(handle);
        }
        if (seen.holder().equals(name)) {
            // The previous holder has written our grant, or the response to our own write was lost.
            token = seen.token();
        } else if (listed.stat.getPzxid() == own.getCzxid() && listed.stat.getMzxid() == seen.mzxid
                && seen.admits(own.getCzxid())) {
            // No child has come or gone since ours, so no other grant can have a higher token.
            token = own.getCzxid();
        } else {
            seen = write(granted(seen, 0), false);
            token = seen.mzxid;
        }
        record = seen;
        return session.confirm(own.getEphemeralOwner());
    }

    private boolean withdraw(ZooKeeper handle) throws Exception {
        handle.delete(node(), -1);
        name = "";
        return false;
    }

    /** Looks for the znode of a create whose response was lost. The sync is answered after that create. */
    private void find(ZooKeeper handle) throws Exception {
        if (isUnsure) {
            session.sync(handle);
            try {
                name = session.await(list(handle)).value.stream().filter(it -> it.startsWith(prefix)).findAny().orElse("");
            } catch (NoNodeException error) {
                name = "";
            }
            isUnsure = false;
        }
    }

    /** Reads before it writes, so that a wrong path stays untouched and a try on a taken lock writes nothing. */
    private void inspect(ZooKeeper handle) throws Exception {
        CompletableFuture<Reply<List<String>>> listing = list(handle);
        CompletableFuture<Reply<byte[]>> reading = get(handle, path, null);
        isTaken = false;
        try {
            List<Child> queue = Layout.queue(path, session.await(listing).value, parse(reading));
            isTaken = isTry && queue.stream().anyMatch(child -> child.isKnown);
        } catch (NoNodeException error) {
            if (!create(handle, path, LockRecord.parse(path, target.recipe, null, 0, 0).encode())) {
                inspect(handle);
            }
        }
        target.isChecked = true;
    }

    /** Creates a persistent znode and its missing parents. Returns false if it exists. */
    private boolean create(ZooKeeper handle, String node, byte[] data) throws Exception {
        try {
            handle.create(node, data, target.acl(node), CreateMode.PERSISTENT);
            return true;
        } catch (KeeperException.NodeExistsException error) {
            return false;
        } catch (NoNodeException error) {
            if (node.lastIndexOf('/') == 0) {
                throw new LockException("cannot create " + path + ": create the client's chroot first", error);
            }
            create(handle, node.substring(0, node.lastIndexOf('/')), new byte[0]);
            return create(handle, node, data);
        }
    }

    /** Waits for a change of the nearest contender ahead. Returns false if there is none. */
    private boolean waitBehind(ZooKeeper handle, List<Child> queue) throws Exception {
        int place = (int) queue.stream().takeWhile(child -> !child.name.equals(name)).count();
        for (int at = place - 1; at >= 0; at--) {
            String ahead = path + "/" + queue.get(at).name;
            Stat stat;
            try {
                stat = session.await(get(handle, ahead, watch)).stat;
            } catch (NoNodeException error) {
                return true;
            }
            if (queue.get(at).isKnown || stat.getEphemeralOwner() != 0) {
                isTaken = isTry;
                boolean isAwake = isTaken;
                while (!isAwake) {
                    isAwake = tenure.wake.tryAcquire(1, SECONDS) || !handle.getState().isAlive();
                }
                if (isTaken || tenure.isEnded()) {
                    handle.removeWatches(ahead, watch, Watcher.WatcherType.Data, true, (code, node, context) -> { }, null);
                }
                return true;
            }
        }
        return false;
    }

    private void hold() throws Exception {
        if (tenure.ended.await(BRIEF_NS, NANOSECONDS)) {
            return;
        }
        Session.THREADS.execute(tenure::supervise);
        boolean isRecorded = false;
        while (true) {
            tenure.wake.drainPermits();
            if (tenure.isEnded() || tenure.loss != null) {
                return;
            }
            try {
                byte[] data = session.await(get(session.handle(), node(), watch)).value;
                String reason = Layout.revocation(data == null ? "" : new String(data, UTF_8));
                if (target.recipe.equals(Layout.ELECTION)) {
                    record = parse(get(session.handle(), path, watch));
                    reason = reason != null ? reason : Layout.revocation(record.request());
                }
                if (reason != null) {
                    tenure.stop("requested", reason);
                }
                isRecorded = isRecorded || recordGrant();
                tenure.wake.acquire();
            } catch (BadVersionException error) {
                continue;
            } catch (NoNodeException error) {
                tenure.check();
                tenure.lose("the holder's znode was deleted");
            } catch (KeeperException error) {
                if (!isTransient(error)) {
                    throw error;
                }
                tenure.check();
                NANOSECONDS.sleep(Session.RETRY_NS);
            }
        }
    }

    private boolean recordGrant() throws Exception {
        try {
            LockRecord seen = takeRecord();
            record = seen.holder().equals(name) ? seen : write(granted(seen, token), false);
        } catch (KeeperException | IncompatiblePath error) {
            if (isTransient(error) || error instanceof BadVersionException || error instanceof NoNodeException) {
                throw error;
            }
            Tenure.LOG.warn("cannot record the holder of {}: {}", path, error.toString());
        }
        return true;
    }

    /** Deletes the znode, however long a connection takes. A lost holder's record stays, for the lock delay. */
    private void leave() {
        boolean mayRecord = token != 0 && tenure.loss == null;
        long pauseNs = Session.RETRY_NS;
        while (!name.isEmpty() || isUnsure) {
            try {
                if (session.isClosed()) {
                    loseIfHeld("the client was closed before the release");
                    return;
                }
                find(session.handle());
                if (!name.isEmpty()) {
                    delete(mayRecord);
                }
                return;
            } catch (BadVersionException error) {
                continue;
            } catch (Exception error) {
                if (isTransient(error)) {
                    LockSupport.parkNanos(Session.RETRY_NS);
                } else if (mayRecord) {
                    mayRecord = false;
                } else {
                    Tenure.LOG.warn("cannot delete a contender of {}: {}", path, error.toString());
                    if (error instanceof KeeperException.NoAuthException) {
                        return;
                    }
                    pauseNs = Math.min(2 * pauseNs, SECONDS.toNanos(10));
                    LockSupport.parkNanos(pauseNs);
                }
            }
        }
    }

    private void delete(boolean mayRecord) throws Exception {
        try {
            if (!mayRecord) {
                session.handle().delete(node(), -1);
                return;
            }
            LockRecord seen = takeRecord();
            seen = seen.holder().equals(name) ? seen : granted(seen, token);
            write(seen.released(token, tenure.cause, tenure.reason), true);
        } catch (NoNodeException error) {
            // Only the record can tell whether an earlier attempt, whose response was lost, has deleted the znode.
            if (!hasReleased()) {
                loseIfHeld("the holder's znode is gone, and no release is recorded");
            }
        }
    }

    private boolean hasReleased() throws Exception {
        try {
            return parse(get(session.handle(), path, null)).hasRelease(token);
        } catch (NoNodeException | KeeperException.NoAuthException | IncompatiblePath error) {
            return false;
        }
    }

    private void loseIfHeld(String reason) {
        if (tenure.token() != 0) {
            tenure.lose(reason);
        }
    }

    private LockRecord granted(LockRecord seen, long grantedToken) {
        return seen.granted(name, target.identity, session.timeoutNs(), grantedToken);
    }

    /** Returns the last known record only once, so that a failed write is followed by a read. */
    private LockRecord takeRecord() throws Exception {
        LockRecord known = record;
        record = null;
        return known != null ? known : parse(get(session.handle(), path, null));
    }

    private LockRecord write(LockRecord changed, boolean isRelease) throws Exception {
        Op first = isRelease ? Op.delete(node(), -1) : Op.check(node(), -1);
        List<OpResult> results = session.handle().multi(List.of(first, Op.setData(path, changed.encode(), changed.version)));
        Stat stat = ((OpResult.SetDataResult) results.get(1)).getStat();
        return changed.written(stat.getVersion(), stat.getMzxid());
    }

    private CompletableFuture<Reply<List<String>>> list(ZooKeeper handle) {
        CompletableFuture<Reply<List<String>>> response = new CompletableFuture<>();
        handle.getChildren(path, null,
                (code, at, context, names, stat) -> Session.complete(response, code, at, new Reply<>(names, stat)), null);
        return response;
    }

    private static CompletableFuture<Reply<byte[]>> get(ZooKeeper handle, String node, Watcher watcher) {
        CompletableFuture<Reply<byte[]>> response = new CompletableFuture<>();
        handle.getData(node, watcher,
                (code, at, context, data, stat) -> Session.complete(response, code, at, new Reply<>(data, stat)), null);
        return response;
    }

    private LockRecord parse(CompletableFuture<Reply<byte[]>> reading) throws Exception {
        Reply<byte[]> read = session.await(reading);
        return LockRecord.parse(path, target.recipe, read.value, read.stat.getVersion(), read.stat.getMzxid());
    }
}
