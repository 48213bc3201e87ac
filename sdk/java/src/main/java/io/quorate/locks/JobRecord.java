package io.quorate.locks;

import io.quorate.locks.Requests.Reply;
import java.util.Arrays;
import java.util.concurrent.CompletableFuture;
import org.apache.zookeeper.KeeperException;
import org.apache.zookeeper.KeeperException.BadVersionException;
import org.apache.zookeeper.KeeperException.NoNodeException;
import org.apache.zookeeper.Op;
import org.apache.zookeeper.OpResult;
import org.apache.zookeeper.ZooKeeper;

/** Reads and writes a job's znode. Requests are repeated through an outage, until their {@link Wait} is over. */
final class JobRecord {
    private final Target target;
    private final Session session;
    private int version;

    JobRecord(Target target, Session session) {
        this.target = target;
        this.session = session;
    }

    /** Returns null if the job has never run. The sync makes the result include every earlier run. */
    JobStatus read(Wait wait, boolean mayCreate) throws Exception {
        while (true) {
            try {
                ZooKeeper handle = session.handle();
                CompletableFuture<Void> synced = Requests.sync(handle);
                try {
                    Reply<byte[]> read = wait.get(Requests.get(handle, target.path, null));
                    wait.get(synced);
                    version = read.stat().getVersion();
                    return JobStatus.parse(target.path, read.value());
                } catch (NoNodeException missing) {
                    if (!mayCreate) {
                        return null;
                    }
                    Directory directory = new Directory(target, session, wait);
                    directory.awaitCreation(handle, target.path, directory.create(handle));
                }
            } catch (KeeperException error) {
                pause(wait, error);
            }
        }
    }

    /**
     * Replaces the record that was last read or written, provided that the holder's znode exists.
     *
     * @throws BadVersionException if another program has changed the record, unless {@code overwrites}
     */
    void write(Wait wait, String holder, JobStatus status, boolean overwrites) throws Exception {
        byte[] data = status.encode();
        boolean isUnsure = false;
        while (true) {
            try {
                ZooKeeper handle = session.handle();
                try {
                    OpResult written = wait.get(Requests.multi(handle, Op.check(holder, -1),
                            Op.setData(target.path, data, version))).get(1);
                    version = ((OpResult.SetDataResult) written).getStat().getVersion();
                    return;
                } catch (BadVersionException | NoNodeException error) {
                    // An earlier try, whose response was lost, may have been applied.
                    boolean isFenced = error instanceof NoNodeException;
                    Reply<byte[]> found = isFenced && !isUnsure ? null : wait.get(Requests.get(handle, target.path, null));
                    boolean isApplied = found != null && Arrays.equals(found.value(), data);
                    if (!isApplied && isFenced) {
                        throw new LockException.Lost("cannot record the run of " + target.path + ": its lock is lost", error);
                    }
                    if (!isApplied && !overwrites) {
                        throw error;
                    }
                    version = found.stat().getVersion();
                    if (isApplied) {
                        return;
                    }
                }
            } catch (KeeperException error) {
                isUnsure = true;
                pause(wait, error);
            }
        }
    }

    private void pause(Wait wait, KeeperException error) throws Exception {
        if (session.isClosed()) {
            throw new IllegalStateException("cannot use the job " + target.path + ": the Curator client is closed", error);
        }
        if (!Requests.isTransient(error)) {
            throw error;
        }
        wait.until(() -> false, Session.RETRY_NS);
    }
}
