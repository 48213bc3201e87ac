package io.quorate.locks.shedlock;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.time.Instant;
import java.time.format.DateTimeFormatterBuilder;
import java.time.format.DateTimeParseException;
import java.util.Arrays;
import net.javacrumbs.shedlock.core.ClockProvider;
import net.javacrumbs.shedlock.support.LockException;
import org.apache.curator.framework.CuratorFramework;
import org.apache.zookeeper.KeeperException.BadVersionException;
import org.apache.zookeeper.KeeperException.NoNodeException;
import org.apache.zookeeper.KeeperException.NodeExistsException;
import org.apache.zookeeper.data.Stat;

/**
 * The persistent time until which no other run of a job may start. It outlives sessions and processes.
 * ShedLock's ZooKeeper provider uses the same znode and format, so the two exclude each other.
 */
final class Reservation {
    private final CuratorFramework client;
    private final String path;
    private int version;
    /** The end of this run's reservation. While a write is unconfirmed, it is the earlier of the two possible times. */
    private volatile Instant certainUntil = Instant.EPOCH;

    Reservation(CuratorFramework client, String path) {
        this.client = client;
        this.path = path;
    }

    /** Reads the reservation that {@link #change} may replace. Apart from a job's first use, it writes nothing. */
    boolean isInForce() throws Exception {
        Stat stat = new Stat();
        try {
            // The read is answered after the sync, so it cannot miss an earlier unlock.
            client.sync().forPath(path);
            Instant until = decode(client.getData().storingStatIn(stat).forPath(path));
            version = stat.getVersion();
            return until.isAfter(ClockProvider.now());
        } catch (NoNodeException missing) {
            try {
                client.create().creatingParentsIfNeeded().forPath(path, encode(Instant.EPOCH));
            } catch (NodeExistsException error) {
                Job.LOG.trace("{} was created concurrently", path);
            }
            return isInForce();
        }
    }

    /** Returns false if another run has replaced the reservation, even one that has ended since. */
    boolean change(Instant until) throws Exception {
        byte[] data = encode(until);
        if (until.isBefore(certainUntil)) {
            certainUntil = until;
        }
        try {
            client.setData().withVersion(version).forPath(path, data);
        } catch (BadVersionException error) {
            // Curator repeats a write whose response was lost.
            Stat stat = new Stat();
            if (!Arrays.equals(data, client.getData().storingStatIn(stat).forPath(path)) || stat.getVersion() != version + 1) {
                return false;
            }
        }
        version++;
        certainUntil = until;
        return true;
    }

    /** Returns true while this run's reservation keeps other runs from starting. It sends no request. */
    boolean isProtecting() {
        return certainUntil.isAfter(ClockProvider.now());
    }

    /** ShedLock's provider writes three decimals, so nine tell our write from its write of the same time. */
    private static byte[] encode(Instant time) {
        return new DateTimeFormatterBuilder().appendInstant(9).toFormatter().format(time).getBytes(UTF_8);
    }

    private Instant decode(byte[] data) {
        try {
            return Instant.parse(data == null ? "" : new String(data, UTF_8));
        } catch (DateTimeParseException error) {
            throw new LockException(path + " does not hold a ShedLock time: delete it if no program needs it", error);
        }
    }
}
