package io.quorate.locks;

import static java.nio.charset.StandardCharsets.UTF_8;

import com.google.gson.JsonObject;
import io.quorate.locks.Requests.Reply;
import java.util.ArrayList;
import java.util.List;
import java.util.Objects;
import java.util.concurrent.CompletableFuture;
import java.util.function.Predicate;
import org.apache.zookeeper.CreateMode;
import org.apache.zookeeper.KeeperException;
import org.apache.zookeeper.KeeperException.BadVersionException;
import org.apache.zookeeper.KeeperException.NoAuthException;
import org.apache.zookeeper.KeeperException.NoNodeException;
import org.apache.zookeeper.KeeperException.NodeExistsException;
import org.apache.zookeeper.Op;
import org.apache.zookeeper.ZooDefs;
import org.apache.zookeeper.ZooKeeper;
import org.apache.zookeeper.data.ACL;
import org.apache.zookeeper.data.Stat;

/** Reads and writes a job's two znodes. Reads are repeated through an outage, until the {@link Wait} is over. */
final class JobStore {
    private static final int MISSING = -1;

    private final Target target;
    private final String historyPath;
    private final Session session;
    private final Wait wait;

    /** A {@code record} to change, and what the znodes held when it was read. */
    record Snapshot(JobRecord record, JsonObject history, int historyVersion, JobStatus latest) {
        boolean isChanged() {
            return record.history != null && !record.history.toJson().equals(history);
        }
    }

    private interface Request<T> {
        T send(ZooKeeper handle) throws Exception;
    }

    JobStore(Target target, Session session, Wait wait) {
        this.target = target;
        this.session = session;
        this.wait = wait;
        historyPath = target.child("periods");
    }

    /** Returns the history or null, with one request. It may be out of date. */
    History peek() throws Exception {
        return retry(handle -> parse(orNull(Requests.get(handle, historyPath, null))));
    }

    /** Returns the latest run, or null. */
    JobStatus latest() throws Exception {
        sync();
        return retry(handle -> orNull(Requests.get(handle, target.path, null)) instanceof Reply<byte[]> read
                ? JobStatus.parse(target.path, read.value()) : null);
    }

    /** Returns both znodes at one point in time, with every write that has completed. */
    Snapshot read() throws Exception {
        return retry(handle -> {
            while (true) {
                CompletableFuture<Void> synced = Requests.sync(handle);
                CompletableFuture<Stat> before = Requests.stat(handle, historyPath);
                CompletableFuture<Reply<byte[]>> reading = Requests.get(handle, target.path, null);
                Reply<byte[]> periods = orNull(Requests.get(handle, historyPath, null));
                Reply<byte[]> job = orNull(reading);
                wait.get(synced);
                if (Objects.equals(wait.get(before), periods == null ? null : periods.stat())) {
                    JobStatus latest = job == null ? null : JobStatus.parse(target.path, job.value());
                    History history = parse(periods);
                    return new Snapshot(new JobRecord(history, latest, versionOf(job)), history == null ? null : history.toJson(),
                            versionOf(periods), latest);
                }
            }
        });
    }

    /** Creates a missing job, and refuses a path on which a lock has contenders. */
    void prepare() throws Exception {
        retry(handle -> {
            Reply<List<String>> children;
            while ((children = orNull(Requests.list(handle, target.path))) == null) {
                Directory directory = new Directory(target, session, wait);
                directory.awaitCreation(handle, target.path, directory.create(handle));
            }
            for (Layout.Child child : Layout.queue(target.path, children.value(), JobStatus.RECIPE, false)) {
                if (child.isKnown || child.naming != null) {
                    throw Layout.incompatible(target.path, "is used by a lock (its child " + child.name + "), not by a job");
                }
            }
            return null;
        });
    }

    /** Returns null if the znode is missing. */
    Stat stat(String node) throws Exception {
        return retry(handle -> wait.get(Requests.stat(handle, node)));
    }

    void sync() throws Exception {
        retry(handle -> wait.get(Requests.sync(handle)));
    }

    /**
     * Stores a changed record in one transaction, provided that the znode {@code holder} exists, unless that is null.
     * Returns false after a conflict or a lost response. The caller then reads again, and repeats its step.
     */
    boolean commit(Snapshot read, String holder) throws Exception {
        if (!read.isChanged()) {
            return true;
        }
        JobRecord record = read.record;
        if (record.version == MISSING) {
            return false;
        }
        byte[] history = record.history.toJson().toString().getBytes(UTF_8);
        List<Op> writes = new ArrayList<>();
        writes.add(record.latest == read.latest ? Op.check(target.path, record.version)
                : Op.setData(target.path, record.latest.encode(), record.version));
        try {
            ZooKeeper handle = session.handle();
            writes.add(read.historyVersion == MISSING ? Op.create(historyPath, history, acl(handle), CreateMode.PERSISTENT)
                    : Op.setData(historyPath, history, read.historyVersion));
            if (holder != null) {
                writes.add(Op.check(holder, -1));
            }
            wait.get(Requests.multi(handle, writes.toArray(Op[]::new)));
            return true;
        } catch (BadVersionException | NoNodeException | NodeExistsException conflict) {
            return false;
        } catch (NoAuthException error) {
            throw KeeperException.create(error.code(), target.path + ": log in with the READ, WRITE and CREATE permissions");
        } catch (KeeperException error) {
            pause(error);
            return false;
        }
    }

    /**
     * The history gets the job's own ACL, so that a job which an operator has protected stays protected. Without the ADMIN
     * permission its digests are masked, and this client's login takes their place, unless the client may be writing without one.
     */
    private List<ACL> acl(ZooKeeper handle) throws Exception {
        try {
            List<ACL> acl = wait.get(Requests.acl(handle, target.path));
            Predicate<ACL> isMasked = it -> it.getId().getScheme().equals("digest") && it.getId().getId().endsWith(":x");
            Predicate<ACL> needsNoLogin = it -> List.of("world", "ip").contains(it.getId().getScheme())
                    && (it.getPerms() & ZooDefs.Perms.WRITE) != 0;
            if (acl.stream().noneMatch(isMasked) || acl.stream().noneMatch(needsNoLogin)) {
                return acl.stream().map(it -> isMasked.test(it) ? new ACL(it.getPerms(), ZooDefs.Ids.AUTH_IDS) : it).toList();
            }
        } catch (NoAuthException error) {
            Tenure.LOG.debug("cannot read the ACL of {}", target.path, error);
        }
        return target.acl(historyPath);
    }

    private History parse(Reply<byte[]> read) throws LockException {
        History history = read == null ? null : History.parse(read.value());
        if (read != null && history == null) {
            throw new LockException.IncompatiblePath(historyPath + " is not a job's history in a format that this release "
                    + "knows: upgrade this host, or choose another path");
        }
        return history;
    }

    private static int versionOf(Reply<?> read) {
        return read == null ? MISSING : read.stat().getVersion();
    }

    private <T> T orNull(CompletableFuture<T> response) throws Exception {
        try {
            return wait.get(response);
        } catch (NoNodeException missing) {
            return null;
        }
    }

    private <T> T retry(Request<T> request) throws Exception {
        while (true) {
            try {
                wait.check();
                return request.send(session.handle());
            } catch (KeeperException error) {
                pause(error);
            }
        }
    }

    private void pause(KeeperException error) throws Exception {
        if (session.isClosed()) {
            throw new IllegalStateException("cannot use the job " + target.path + ": the Curator client is closed", error);
        }
        if (!Requests.isTransient(error)) {
            throw error;
        }
        wait.until(() -> false, Session.RETRY_NS);
    }
}
