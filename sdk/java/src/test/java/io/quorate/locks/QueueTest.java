package io.quorate.locks;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertNotEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;
import static org.junit.jupiter.api.Assertions.fail;

import io.quorate.locks.testing.QuorateExtension;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.atomic.AtomicLong;
import java.util.stream.Collectors;
import org.apache.curator.framework.CuratorFramework;
import org.apache.zookeeper.KeeperException;
import org.junit.jupiter.api.Test;

/** Crowds, handovers and tries. */
class QueueTest extends ServerTestBase {
    @Test
    void aCrowdHasFewZnodesAndEachGrantHasItsOwnToken() throws Exception {
        String gate = occupy("/lock");
        AtomicLong last = new AtomicLong();
        List<CompletableFuture<Integer>> crowd = new ArrayList<>();
        for (int waiter = 0; waiter < 40; waiter++) {
            crowd.add(spawn(() -> new DistributedLock(client, "/lock").call(held -> {
                assertTrue(last.getAndSet(held.token()) < held.token());
                int znodes = contenders(client, "/lock").size();
                assertEquals(held.token(), last.get());
                return znodes;
            })));
        }
        awaitContenders("/lock", 1 + LocalQueues.ADMITTED_MAX);
        assertFalse(lock.tryRun(Duration.ZERO, held -> fail()));
        assertFalse(lock.tryRun(Duration.ofMillis(5), held -> fail()));
        client.delete().forPath(gate);
        crowd.forEach(waiter -> assertTrue(waiter.join() <= 1 + LocalQueues.ADMITTED_MAX));
    }

    @Test
    void aReleaseGrantsTheLockToItsSuccessor() throws Exception {
        String gate = occupy("/lock");
        List<CompletableFuture<Boolean>> waiters = new ArrayList<>();
        for (String identity : List.of("a", "b", "c", "b")) {
            waiters.add(spawn(() -> new DistributedLock(client, "/lock", Options.DEFAULT.withIdentity(identity)).call(held -> {
                assertEquals(identity, record("/lock").identity());
                return held.token() == client.checkExists().forPath("/lock").getPzxid();
            })));
            awaitContenders("/lock", 1 + waiters.size());
        }
        client.delete().forPath(gate);
        assertEquals(List.of(false, true, true, true), waiters.stream().map(it -> it.join()).collect(Collectors.toList()));
    }

    @Test
    void aSuccessorThatHasLeftGetsNoGrant() throws Exception {
        String gate = occupy("/lock");
        DistributedLock next = new DistributedLock(client, "/lock");
        CompletableFuture<Long> first = spawn(() -> lock.call(held -> {
            next.close();
            awaitContenders("/lock", 1);
            return held.token();
        }));
        awaitContenders("/lock", 2);
        CompletableFuture<Long> second = spawn(() -> next.call(Lease::token));
        awaitContenders("/lock", 3);
        client.delete().forPath(gate);
        long token = first.join();
        assertInstanceOf(LockException.Stopped.class, failureOf(second));
        assertTrue(record("/lock").hasRelease(token));
        assertEquals("", record("/lock").holder());
    }

    @Test
    void aWaiterThatGivesUpReleasesAGrantThatItHasNotSeen() throws Exception {
        String gate = occupy("/lock");
        QuorateExtension.Link link = quorate.link();
        DistributedLock next = new DistributedLock(start(builder(link.connect())), "/lock");
        CompletableFuture<Long> first = spawn(() -> lock.call(Lease::token));
        awaitContenders("/lock", 2);
        spawn(() -> next.call(Lease::token));
        awaitContenders("/lock", 3);
        link.freeze();
        client.delete().forPath(gate);
        first.join();
        assertNotEquals("", record("/lock").holder());
        next.close();
        link.heal();
        awaitContenders("/lock", 0);
        assertEquals("", record("/lock").holder());
    }

    @Test
    void aFreeLockIsGrantedWhateverTheLimit() throws Exception {
        assertEquals(Optional.of("value"), lock.tryCall(Duration.ofNanos(1), held -> "value"));
        CountDownLatch refused = new CountDownLatch(19);
        List<CompletableFuture<Void>> tries = new ArrayList<>();
        for (int count = 0; count < 20; count++) {
            tries.add(spawn(() -> lock.tryRun(Duration.ZERO, held -> refused.await())).thenAccept(isGranted -> {
                assertEquals(isGranted, refused.getCount() == 0);
                refused.countDown();
            }));
        }
        tries.forEach(CompletableFuture::join);
    }

    @Test
    void aTryOutlastsALostConnection() throws Exception {
        QuorateExtension.Link link = quorate.link();
        CuratorFramework remote = start(builder(link.connect()));
        DistributedLock far = new DistributedLock(remote, "/lock");
        far.run(held -> { });
        link.cut();
        await(() -> !remote.getZookeeperClient().isConnected());
        CompletableFuture<Boolean> attempt = spawn(() -> far.tryRun(Duration.ZERO, held -> { }));
        assertThrows(KeeperException.class, () -> remote.getZookeeperClient().getZooKeeper().exists("/", false));
        link.heal();
        assertTrue(attempt.join());
    }
}
