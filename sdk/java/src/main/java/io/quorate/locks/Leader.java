package io.quorate.locks;

import io.quorate.locks.Layout.Child;
import io.quorate.locks.Requests.Reply;
import java.util.List;
import java.util.Optional;
import java.util.OptionalLong;
import org.apache.curator.framework.CuratorFramework;
import org.apache.zookeeper.KeeperException.NoNodeException;
import org.apache.zookeeper.data.Stat;

/** The leader of an election, as one server saw it. It may already have been replaced. */
public final class Leader {
    private final String identity;
    private final OptionalLong token;

    private Leader(String identity, OptionalLong token) {
        this.identity = identity;
        this.token = token;
    }

    /** Returns the leader's identity, which is empty if it has published none. */
    public String identity() {
        return identity;
    }

    /** Returns the term's fencing token, unless the leader uses a plain recipe or has not recorded its term yet. */
    public OptionalLong token() {
        return token;
    }

    @Override
    public String toString() {
        return identity;
    }

    static Optional<Leader> read(Target target) throws Exception {
        CuratorFramework client = target.client.usingNamespace(null);
        List<String> names;
        LockRecord record;
        Stat stat = new Stat();
        try {
            names = client.getChildren().forPath(target.path);
            record = target.parse(new Reply<>(client.getData().storingStatIn(stat).forPath(target.path), stat));
        } catch (NoNodeException error) {
            return Optional.empty();
        }
        for (Child child : Layout.queue(target.path, names, record)) {
            if (record.holder().equals(child.name)) {
                return Optional.of(new Leader(record.identity(), OptionalLong.of(record.token())));
            }
            try {
                byte[] data = client.getData().storingStatIn(stat).forPath(target.child(child.name));
                if (child.isKnown || Layout.isSession(stat.getEphemeralOwner())) {
                    return Optional.of(new Leader(Layout.identity(data), OptionalLong.empty()));
                }
            } catch (NoNodeException resigned) {
                continue;
            }
        }
        return Optional.empty();
    }
}
