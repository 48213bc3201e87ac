package io.quorate.locks;

import io.quorate.locks.Layout.Child;
import io.quorate.locks.Requests.Reply;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import org.apache.zookeeper.CreateMode;
import org.apache.zookeeper.KeeperException.NoNodeException;
import org.apache.zookeeper.KeeperException.NodeExistsException;
import org.apache.zookeeper.ZooKeeper;
import org.apache.zookeeper.data.Stat;

/** The lock's own znode during one acquisition: creates it, and checks that its data and children belong to this recipe. */
final class Directory {
    private static final int READS_IN_FLIGHT_MAX = 64;

    private final Target target;
    private final Session session;
    private final Wait wait;
    private long latchKey;

    Directory(Target target, Session session, Wait wait) {
        this.target = target;
        this.session = session;
        this.wait = wait;
    }

    boolean isChecked() {
        return session.checkedPaths.containsKey(target.key);
    }

    /** Returns the key for a new candidate's name, from the last call of {@link #isTaken}. */
    long latchKey() {
        return latchKey;
    }

    void forget() {
        session.checkedPaths.remove(target.key);
    }

    /** Returns true if the lock has a contender. It only reads, so a wrong path stays untouched. */
    boolean isTaken(ZooKeeper handle) throws Exception {
        latchKey = 0;
        CompletableFuture<Reply<List<String>>> listing = Requests.list(handle, target.path);
        LockRecord record = target.parse(wait.get(Requests.get(handle, target.path, null)));
        List<Child> queue = queue(handle, wait.get(listing).value(), record);
        latchKey = Layout.highestLatchKey(queue);
        return hasContender(queue);
    }

    /** Ignores znodes that this client is already deleting. */
    boolean hasContender(List<Child> children) {
        return children.stream().anyMatch(child -> child.isKnown && !session.isLeaving(child.name));
    }

    /** {@code record} may be null only if the path {@link #isChecked}. */
    List<Child> queue(ZooKeeper handle, List<String> names, LockRecord record) throws Exception {
        List<Child> queue = Layout.queue(target.path, names, target.recipe, record == null || record.exists());
        refuseSemaphore(handle, names);
        for (Child child : queue) {
            if (target.naming.mayBeIgnoredBy(child) && session.shouldWarn(target.path)) {
                Tenure.LOG.warn("the contender {} may not wait for this client, so {} can have two holders: "
                        + "remove the naming option, to use the default names", child.name, target.path);
            }
        }
        return queue;
    }

    /** A holder of kazoo's semaphore is named like a nested lock with a hash as its name, but is ephemeral. */
    private void refuseSemaphore(ZooKeeper handle, List<String> names) throws Exception {
        Set<String> known = session.checkedPaths.getOrDefault(target.key, Set.of());
        Set<String> nested = new HashSet<>();
        List<String> unknown = new ArrayList<>();
        for (String name : names) {
            if (Layout.isBareMark(name) && nested.add(name) && !known.contains(name)) {
                unknown.add(name);
            }
        }
        for (int from = 0; from < unknown.size(); from += READS_IN_FLIGHT_MAX) {
            Map<String, CompletableFuture<Stat>> reads = new HashMap<>();
            unknown.subList(from, Math.min(unknown.size(), from + READS_IN_FLIGHT_MAX))
                    .forEach(name -> reads.put(name, Requests.stat(handle, target.child(name))));
            for (String name : reads.keySet()) {
                Stat stat = wait.get(reads.get(name));
                if (stat != null && Layout.isSession(stat.getEphemeralOwner())) {
                    throw Layout.usedBySemaphore(target.path, name);
                }
            }
        }
        session.checkedPaths.put(target.key, nested);
    }

    /** Sends the create. The caller must add a child immediately, because servers keep a container that never had one. */
    CompletableFuture<?> create(ZooKeeper handle) throws Exception {
        byte[] record = LockRecord.parse(target.path, target.recipe, null, 0, 0).encode();
        return Requests.create(handle, target.path, record, target.acl(target.path),
                target.options.deletesWhenIdle ? CreateMode.CONTAINER : CreateMode.PERSISTENT);
    }

    /** Returns true if {@code node} exists after its creation. Otherwise, creates the missing parents. */
    boolean awaitCreation(ZooKeeper handle, String node, CompletableFuture<?> creation) throws Exception {
        try {
            wait.get(creation);
            return true;
        } catch (NodeExistsException error) {
            return true;
        } catch (NoNodeException error) {
            String parent = node.substring(0, node.lastIndexOf('/'));
            if (parent.isEmpty()) {
                throw missingChroot();
            }
            boolean exists = false;
            while (!exists) {
                exists = awaitCreation(handle, parent,
                        Requests.create(handle, parent, new byte[0], target.acl(parent), CreateMode.PERSISTENT));
            }
            return false;
        }
    }

    LockException missingChroot() {
        return new LockException("cannot create " + target.path + ": create the client's chroot first", new NoNodeException("/"));
    }
}
