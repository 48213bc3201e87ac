package io.quorate.locks;

import io.quorate.locks.LockException.IncompatiblePath;
import io.quorate.locks.Requests.Reply;
import java.net.InetAddress;
import java.net.UnknownHostException;
import java.util.List;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.imps.CuratorFrameworkState;
import org.apache.curator.utils.PathUtils;
import org.apache.curator.utils.ZKPaths;
import org.apache.zookeeper.data.ACL;
import org.apache.zookeeper.proto.CreateRequest;

/** A lock, election or job, and the options with which this process contends for it. */
final class Target {
    final CuratorFramework client;
    /** Includes the client's namespace. */
    final String path;
    final String recipe;
    /** Identifies the recipe and path in the session's caches. */
    final String key;
    final Naming naming;
    final boolean hasLatchKey;
    final String identity;
    final String identityTag;
    final Options options;

    Target(CuratorFramework client, String path, String recipe, Options options) {
        if (PathUtils.validatePath(path).equals("/")) {
            throw new IllegalArgumentException("/ is not a valid lock path: use a path such as /locks/report");
        }
        if (options.deletesWhenIdle && !recipe.equals(Layout.LOCK)) {
            throw new IllegalArgumentException("withDeleteWhenIdle applies only to locks: omit it for " + path);
        }
        String namespace = client.getNamespace();
        this.client = client;
        this.path = namespace.isEmpty() ? path : ZKPaths.makePath(namespace, path);
        this.recipe = recipe;
        this.options = options;
        key = recipe + this.path;
        naming = options.naming;
        hasLatchKey = naming == Naming.DEFAULT && recipe.equals(Layout.ELECTION);
        identity = options.identity.isEmpty() ? Host.IDENTITY : options.identity;
        identityTag = Layout.tagOfIdentity(identity);
        if (client.getState() == CuratorFrameworkState.STARTED) {
            // Starts the heartbeat early, because the first confirmation takes time on ZooKeeper.
            Session.of(client);
        }
    }

    String child(String name) {
        return path + "/" + name;
    }

    LockRecord parse(Reply<byte[]> read) throws IncompatiblePath {
        return LockRecord.parse(path, recipe, read.value(), read.stat().getVersion(), read.stat().getMzxid());
    }

    /** Returns what the client's ACL provider gives a znode. Curator exposes that only in an operation, which is not sent. */
    List<ACL> acl(String node) throws Exception {
        return ((CreateRequest) client.usingNamespace(null).transactionOp().create().forPath(node).get().toRequestRecord())
                .getAcl();
    }

    private static final class Host {
        static final String IDENTITY = name() + ":" + ProcessHandle.current().pid();

        private static String name() {
            try {
                return InetAddress.getLocalHost().getHostName();
            } catch (UnknownHostException error) {
                return System.getenv().getOrDefault("HOSTNAME", "localhost");
            }
        }
    }
}
