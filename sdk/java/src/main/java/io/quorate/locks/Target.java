package io.quorate.locks;

import java.net.InetAddress;
import java.net.UnknownHostException;
import java.util.List;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.imps.CuratorFrameworkState;
import org.apache.curator.utils.PathUtils;
import org.apache.curator.utils.ZKPaths;
import org.apache.zookeeper.data.ACL;
import org.apache.zookeeper.proto.CreateRequest;

/** A lock or election, and the options with which this process contends for it. */
final class Target {
    final CuratorFramework client;
    /** Includes the client's namespace. */
    final String path;
    final String recipe;
    final String pattern;
    final String identity;
    final boolean mustExit;
    /** The path is known to exist and to belong to this recipe. */
    volatile boolean isChecked;

    Target(CuratorFramework client, String path, String recipe, Options options) {
        if (PathUtils.validatePath(path).equals("/")) {
            throw new IllegalArgumentException("/ is not a valid lock path: use a path such as /locks/report");
        }
        String namespace = client.getNamespace();
        this.client = client;
        this.path = namespace.isEmpty() ? path : ZKPaths.makePath(namespace, path);
        this.recipe = recipe;
        pattern = options.hasKazooNames ? "__lock__" : recipe.equals(Layout.LOCK) ? "lock-" : "latch-";
        identity = options.identity.isEmpty() ? Host.IDENTITY : options.identity;
        mustExit = options.mustExit;
        if (client.getState() == CuratorFrameworkState.STARTED) {
            // Starts the heartbeat early, because the first confirmation takes time on ZooKeeper.
            Session.of(client);
        }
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
