package io.quorate.locks;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;
import static org.junit.jupiter.api.Assertions.fail;

import io.quorate.locks.LockException.IncompatiblePath;
import io.quorate.locks.testing.QuorateExtension;
import java.time.Duration;
import java.util.List;
import java.util.UUID;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.atomic.AtomicReference;
import org.apache.curator.framework.CuratorFramework;
import org.apache.zookeeper.AsyncCallback.Children2Callback;
import org.apache.zookeeper.AsyncCallback.Create2Callback;
import org.apache.zookeeper.AsyncCallback.DataCallback;
import org.apache.zookeeper.AsyncCallback.MultiCallback;
import org.apache.zookeeper.CreateMode;
import org.apache.zookeeper.KeeperException.NoAuthException;
import org.apache.zookeeper.Op;
import org.apache.zookeeper.Watcher;
import org.apache.zookeeper.ZooDefs.Ids;
import org.apache.zookeeper.ZooKeeper;
import org.apache.zookeeper.data.ACL;
import org.junit.jupiter.api.Test;

/** The requests and round trips of an acquisition. */
class RequestsTest extends ServerTestBase {
    private static final Options IDLE = Options.DEFAULT.withDeleteWhenIdle();

    private final List<String> sent = new CopyOnWriteArrayList<>();
    private volatile Runnable beforeList = () -> { };

    @SuppressWarnings("try")
    private CuratorFramework observed(String connect) {
        return start(builder(connect).zookeeperFactory((hosts, timeout, own, isReadOnly) -> new ZooKeeper(hosts, timeout, own) {
            @Override
            public void create(String path, byte[] data, List<ACL> acl, CreateMode mode, Create2Callback to, Object tag) {
                sent.add("create");
                super.create(path, data, acl, mode, to, tag);
            }

            @Override
            public void multi(Iterable<Op> operations, MultiCallback to, Object tag) {
                if (operations.iterator().hasNext()) {
                    sent.add("multi");
                }
                super.multi(operations, to, tag);
            }

            @Override
            public void getChildren(String path, Watcher watcher, Children2Callback to, Object tag) {
                beforeList.run();
                sent.add("list");
                super.getChildren(path, watcher, to, tag);
            }

            @Override
            public void getData(String path, Watcher watcher, DataCallback to, Object tag) {
                sent.add(watcher == null ? "get" : "watch");
                super.getData(path, watcher, to, tag);
            }
        }));
    }

    /** Repeats an attempt, because a slow machine adds the requests of long work. */
    private void assertSentAtBest(String expected, Callable<?> attempt) throws Exception {
        for (int left = 20; left > 0 && !String.join(" ", sent).equals(expected); left--) {
            sent.clear();
            attempt.call();
        }
        assertEquals(expected, String.join(" ", sent));
    }

    private String queueSuccessor() throws Exception {
        String node = "/lock/" + Layout.mark(Layout.tagOfIdentity("next"), UUID.randomUUID()) + "lock-";
        return client.create().creatingParentsIfNeeded().withMode(CreateMode.EPHEMERAL_SEQUENTIAL)
                .forPath(node, "next".getBytes(UTF_8));
    }

    @Test
    void aLockPerOrderTakesTwoRoundTrips() throws Exception {
        QuorateExtension.Link link = quorate.link();
        CuratorFramework observed = observed(link.connect());
        new DistributedLock(observed, "/orders/first", IDLE).run(Lease::check);
        assertSentAtBest("create multi list get multi", () -> {
            link.freeze();
            CompletableFuture<Long> order =
                    spawn(() -> new DistributedLock(observed, "/orders/" + UUID.randomUUID(), IDLE).call(Lease::token));
            await(() -> sent.size() >= 4);
            link.heal();
            return order.join();
        });
    }

    @Test
    void aShortLivedPathMayExistAlready() throws Exception {
        occupy("/lock");
        client.create().forPath("/free", new byte[0]);
        client.create().forPath("/data", "precious".getBytes(UTF_8));
        client.setACL().withACL(Ids.READ_ACL_UNSAFE).forPath("/");
        new DistributedLock(client, "/free", IDLE).run(Lease::check);
        assertThrows(NoAuthException.class, () -> new DistributedLock(client, "/missing", IDLE).run(held -> fail()));
        assertThrows(IncompatiblePath.class, () -> new DistributedLock(client, "/data", IDLE).run(held -> fail()));
        await(() -> client.getChildren().forPath("/data").isEmpty());
        assertEquals("precious", new String(client.getData().forPath("/data"), UTF_8));
        assertFalse(new DistributedLock(observed(quorate.connect()), "/lock", IDLE).tryRun(Duration.ZERO, held -> fail()));
        assertEquals(List.of("list", "get", "list", "get"), sent);
    }

    @Test
    void aHandoverTakesSixRequests() throws Exception {
        client.create().forPath("/lock", new byte[0]);
        CuratorFramework observed = observed(quorate.connect());
        DistributedLock busy = new DistributedLock(observed, "/lock");
        AtomicReference<String> holder = new AtomicReference<>(queueSuccessor());
        assertSentAtBest("multi list watch list get multi", () -> {
            CompletableFuture<Long> waiter = spawn(() -> busy.call(Lease::token));
            await(() -> sent.contains("watch"));
            String previous = holder.getAndSet(queueSuccessor());
            byte[] grant = ("{\"recipe\":\"lock\",\"node\":\"" + contenders(client, "/lock").get(1) + "\"}").getBytes(UTF_8);
            client.getZookeeperClient().getZooKeeper().multi(List.of(Op.delete(previous, -1), Op.setData("/lock", grant, -1)));
            waiter.join();
            // The release counts as recent, however slow the machine is.
            Session.of(observed).contendedUntil.replaceAll((path, until) -> Long.MAX_VALUE);
            return null;
        });
        assertEquals(holder.get(), "/lock/" + record("/lock").holder());
        // A contender that has expected to wait reads the record after all.
        client.delete().forPath(holder.get());
        busy.run(Lease::check);
    }

    @Test
    void aHolderThatWritesItsOwnGrantFindsALateSuccessor() throws Exception {
        client.create().forPath("/lock", new byte[0]);
        beforeList = () -> {
            if (sent.stream().filter("multi"::equals).count() == 2) {
                spawn(this::queueSuccessor).join();
            }
        };
        new DistributedLock(observed(quorate.connect()), "/lock").run(Lease::check);
        assertTrue(firstContender("/lock").endsWith("/" + record("/lock").holder()));
    }
}
