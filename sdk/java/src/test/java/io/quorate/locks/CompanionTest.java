package io.quorate.locks;

import static java.nio.charset.StandardCharsets.UTF_8;
import static java.util.concurrent.TimeUnit.SECONDS;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.quorate.locks.testing.QuorateExtension;
import java.time.Duration;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.atomic.AtomicBoolean;
import org.apache.zookeeper.AsyncCallback.MultiCallback;
import org.apache.zookeeper.CreateMode;
import org.apache.zookeeper.KeeperException.Code;
import org.apache.zookeeper.Op;
import org.apache.zookeeper.ZooDefs.OpCode;
import org.apache.zookeeper.ZooKeeper;
import org.apache.zookeeper.data.Stat;
import org.junit.jupiter.api.Test;

/** The two znodes of a contender with the default names. */
class CompanionTest extends ServerTestBase {
    private String companion(String path) throws Exception {
        return path + "/" + client.getChildren().forPath(path).stream().filter(it -> it.contains("kazoo")).findAny().get();
    }

    private String znode(boolean isCompanion) throws Exception {
        return isCompanion ? companion("/lock") : firstContender("/lock");
    }

    /** Returns a lock whose first transaction that begins with {@code type} is applied, but reported as a connection loss. */
    @SuppressWarnings("try")
    private DistributedLock losingResponse(int type, Callable<?> meanwhile) {
        AtomicBoolean hasLost = new AtomicBoolean();
        return new DistributedLock(start(builder(quorate.connect())
                .zookeeperFactory((servers, timeoutMs, watcher, isReadOnly) -> new ZooKeeper(servers, timeoutMs, watcher) {
                    @Override
                    public void multi(Iterable<Op> operations, MultiCallback callback, Object context) {
                        super.multi(operations, (code, path, tag, results) -> {
                            boolean isLost = code == 0 && operations.iterator().next().getType() == type
                                    && !hasLost.getAndSet(true);
                            if (isLost) {
                                spawn(meanwhile).join();
                            }
                            callback.processResult(isLost ? Code.CONNECTIONLOSS.intValue() : code, path, tag, results);
                        }, context);
                    }
                })), "/lock");
    }

    private void assertPair(String path) throws Exception {
        // The rest of an earlier pair is deleted in the background.
        await(() -> client.getChildren().forPath(path).size() == 2);
        Stat own = new Stat();
        Stat other = new Stat();
        String node = firstContender(path);
        String mark = node.substring(0, path.length() + 1 + Layout.MARK_LENGTH);
        long number = Long.parseLong(node.substring(node.length() - 10));
        assertEquals(String.format("%skazoo-__lock__%010d", mark, number + 1), companion(path));
        assertEquals(new String(client.getData().storingStatIn(own).forPath(node), UTF_8),
                new String(client.getData().storingStatIn(other).forPath(companion(path)), UTF_8));
        assertEquals(own.getCzxid(), other.getCzxid());
        assertEquals(own.getEphemeralOwner(), other.getEphemeralOwner());
    }

    @Test
    void oneTransactionCreatesBothAndOneDeletesThem() throws Exception {
        lock.run(held -> assertPair("/lock"));
        new Election(client, "/leader").run(term -> assertPair("/leader"));
        for (String path : List.of("/lock", "/leader")) {
            Stat stat = client.checkExists().forPath(path);
            assertEquals(0, stat.getNumChildren());
            assertEquals(stat.getMzxid(), stat.getPzxid());
        }
    }

    @Test
    void aHolderThatLosesEitherIsStoppedAndDeletesTheOther() {
        for (boolean isCompanion : List.of(false, true)) {
            assertThrows(LockException.Lost.class, () -> lock.run(held -> {
                client.delete().inBackground().forPath(znode(isCompanion));
                Thread.sleep(Long.MAX_VALUE);
            }));
            awaitContenders("/lock", 0);
        }
    }

    @Test
    void aReleaseRevealsTheLossOfEither() {
        QuorateExtension.Link link = quorate.link();
        DistributedLock far = new DistributedLock(start(builder(link.connect())), "/lock");
        for (boolean isCompanion : List.of(false, true)) {
            assertThrows(LockException.Lost.class, () -> far.run(held -> {
                link.freeze();
                client.delete().forPath(znode(isCompanion));
                CompletableFuture.delayedExecutor(1, SECONDS).execute(link::heal);
            }));
            awaitContenders("/lock", 0);
        }
    }

    @Test
    void aWaiterThatLosesEitherJoinsAgain() throws Exception {
        for (boolean isCompanion : List.of(false, true)) {
            String gate = occupy("/lock");
            CompletableFuture<Boolean> waiter = spawn(() -> lock.tryRun(Duration.ofHours(1), held -> assertPair("/lock")));
            awaitContenders("/lock", 2);
            client.delete().forPath(isCompanion ? companion("/lock") : "/lock/" + contenders(client, "/lock").get(1));
            client.delete().forPath(gate);
            assertTrue(waiter.join());
        }
    }

    @Test
    void aLostResponseLeavesNoOrphan() throws Exception {
        losingResponse(OpCode.create, () -> null).run(held -> assertPair("/lock"));
        losingResponse(OpCode.create, () -> client.delete().forPath(znode(false))).run(held -> assertPair("/lock"));
        losingResponse(OpCode.create, () -> client.delete().forPath(znode(true))).run(held -> assertPair("/lock"));
        losingResponse(OpCode.delete, () -> lock.call(Lease::token)).run(held -> assertPair("/lock"));
        assertEquals(List.of(), client.getChildren().forPath("/lock"));
    }

    @Test
    void aCompanionAloneIsNeitherAHolderNorALeader() throws Exception {
        client.create().creatingParentsIfNeeded().withMode(CreateMode.EPHEMERAL_SEQUENTIAL)
                .forPath("/lock/_c_" + "a".repeat(32) + "-kazoo-__lock__");
        assertEquals(Optional.empty(), new Election(client, "/lock").leader());
        assertTrue(lock.tryRun(Duration.ZERO, Lease::check));
    }
}
