package io.quorate.locks;

import static java.nio.charset.StandardCharsets.UTF_8;
import static java.util.concurrent.TimeUnit.SECONDS;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;
import static org.junit.jupiter.api.Assertions.fail;

import io.quorate.locks.LockException.IncompatiblePath;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.OptionalLong;
import java.util.concurrent.ConcurrentHashMap;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.recipes.locks.InterProcessMutex;
import org.apache.zookeeper.AsyncCallback.Create2Callback;
import org.apache.zookeeper.CreateMode;
import org.apache.zookeeper.ZooKeeper;
import org.apache.zookeeper.data.ACL;
import org.apache.zookeeper.data.Stat;
import org.junit.jupiter.api.Test;

/** Paths that other recipes and data share. */
class PathTest extends ServerTestBase {
    @Test
    void aLeaderSelectorsMutexWaitsForALeaderWithItsNames() throws Exception {
        Election election = new Election(client, "/leader", Options.DEFAULT.withLeaderSelectorNames().withIdentity("new"));
        InterProcessMutex plain = new InterProcessMutex(client, "/leader");
        assertEquals(Optional.empty(), election.leader());
        election.run(term -> {
            assertEquals(1, client.getChildren().forPath("/leader").size());
            assertFalse(plain.acquire(0, SECONDS));
            Leader leader = election.leader().orElseThrow();
            assertEquals("new", leader.identity());
            assertEquals(OptionalLong.of(term.token()), leader.token());
        });
        assertEquals(Optional.empty(), election.leader());
        plain.acquire();
        assertEquals(OptionalLong.empty(), election.leader().orElseThrow().token());
    }

    @Test
    void javaRecipeNamesExcludeOtherNames() throws Exception {
        new DistributedLock(client, "/lock", Options.DEFAULT.withJavaRecipeNames()).run(held -> {
            long session = client.getZookeeperClient().getZooKeeper().getSessionId();
            assertTrue(firstContender("/lock").contains("-x-" + session + "-0"));
            assertFalse(lock.tryRun(Duration.ZERO, inner -> fail()));
        });
    }

    @Test
    void unknownDataStaysUntilItIsCleared() throws Exception {
        client.create().forPath("/lock");
        Stat before = client.checkExists().forPath("/lock");
        assertTrue(assertThrows(IncompatiblePath.class, () -> lock.run(held -> fail())).getMessage().contains("set /lock ''"));
        assertEquals(before, client.checkExists().forPath("/lock"));
        client.setData().forPath("/lock", new byte[0]);
        lock.run(Lease::check);
    }

    @Test
    void aShellPassesThePathOfAnAdvisedCommandUnchanged() throws Exception {
        String path = "/a b 'c' \"$HOME\";*";
        client.create().forPath(path);
        String message = assertThrows(IncompatiblePath.class, () -> new DistributedLock(client, path).run(held -> fail()))
                .getMessage();
        Process shell = new ProcessBuilder("sh", "-c", "quorate() { printf '<%s>' \"$@\"; }; " + message.split("`")[1]).start();
        assertEquals("<set><" + path + "><>", new String(shell.getInputStream().readAllBytes(), UTF_8));
    }

    @Test
    void aChildNamedLikeAHashIsASemaphoresHolderOnlyIfItIsEphemeral() throws Exception {
        new DistributedLock(client, "/lock/" + "0".repeat(32)).run(Lease::check);
        new DistributedLock(client, "/lock/" + "a".repeat(32), Options.DEFAULT.withDeleteWhenIdle())
                .run(nested -> lock.run(Lease::check));
        client.create().withMode(CreateMode.EPHEMERAL).forPath("/lock/" + "b".repeat(32));
        assertThrows(IncompatiblePath.class, () -> lock.run(held -> fail()));
    }

    /** Servers look for empty containers only once a minute, so the test observes the request, and deletes the znode itself. */
    @Test
    @SuppressWarnings("try")
    void deleteWhenIdleCreatesAContainerWhoseTokensKeepIncreasing() throws Exception {
        Map<String, CreateMode> modes = new ConcurrentHashMap<>();
        CuratorFramework observed = start(builder(quorate.connect())
                .zookeeperFactory((servers, timeoutMs, watcher, isReadOnly) -> new ZooKeeper(servers, timeoutMs, watcher) {
                    @Override
                    public void create(String path, byte[] data, List<ACL> acl, CreateMode mode, Create2Callback to, Object tag) {
                        modes.put(path, mode);
                        super.create(path, data, acl, mode, to, tag);
                    }
                }));
        Options options = Options.DEFAULT.withDeleteWhenIdle();
        DistributedLock order = new DistributedLock(observed, "/shop/orders/7", options);
        long first = order.call(Lease::token);
        assertEquals(CreateMode.CONTAINER, modes.get("/shop/orders/7"));
        client.delete().forPath("/shop/orders/7");
        assertTrue(order.call(Lease::token) > first);
        assertThrows(IllegalArgumentException.class, options::withKazooNames);
        assertThrows(IllegalArgumentException.class, () -> new Election(client, "/election", options));
    }

    @Test
    void aLockCanPrecedeItsClientsStartAndReportsAMissingChroot() {
        try (CuratorFramework rooted = builder(quorate.connect() + "/missing").build()) {
            DistributedLock early = new DistributedLock(rooted, "/a/b");
            rooted.start();
            assertTrue(assertThrows(LockException.class, () -> early.run(held -> fail())).getMessage().contains("chroot"));
        }
    }
}
