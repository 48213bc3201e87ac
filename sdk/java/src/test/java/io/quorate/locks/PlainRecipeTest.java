package io.quorate.locks;

import static java.util.concurrent.TimeUnit.SECONDS;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;
import static org.junit.jupiter.api.Assertions.fail;

import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.atomic.AtomicInteger;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.recipes.leader.LeaderLatch;
import org.apache.curator.framework.recipes.leader.LeaderSelector;
import org.apache.curator.framework.recipes.leader.LeaderSelectorListenerAdapter;
import org.apache.curator.framework.recipes.locks.InterProcessMutex;
import org.apache.zookeeper.AsyncCallback.MultiCallback;
import org.apache.zookeeper.Op;
import org.apache.zookeeper.ZooDefs.OpCode;
import org.apache.zookeeper.ZooKeeper;
import org.junit.jupiter.api.Test;

/** The default names beside Curator's own recipes. The conformance suite adds kazoo and go-zookeeper. */
class PlainRecipeTest extends ServerTestBase {
    private Election candidate(CuratorFramework own, String identity) {
        return new Election(own, "/leader", Options.DEFAULT.withIdentity(identity));
    }

    /** The future completes when the candidate leads, which it does until it is closed. */
    private static CompletableFuture<Void> campaign(Election election) {
        CompletableFuture<Void> leading = new CompletableFuture<>();
        spawn(() -> {
            election.run(term -> {
                leading.complete(null);
                Thread.sleep(Long.MAX_VALUE);
            });
            return null;
        });
        return leading.orTimeout(100, SECONDS);
    }

    @Test
    void aLockAndAnInterProcessMutexExcludeEachOther() throws Exception {
        InterProcessMutex plain = new InterProcessMutex(client, "/lock");
        lock.run(held -> assertFalse(plain.acquire(0, SECONDS)));
        assertTrue(plain.acquire(0, SECONDS));
        assertFalse(lock.tryRun(Duration.ofMillis(5), held -> fail()));
        plain.release();
        lock.run(Lease::check);
    }

    @Test
    void anElectionAndALeaderSelectorExcludeEachOther() throws Exception {
        Election first = candidate(client, "first");
        campaign(first).join();
        assertFalse(new InterProcessMutex(client, "/leader").acquire(0, SECONDS));
        CountDownLatch selected = new CountDownLatch(1);
        Election last = candidate(client, "last");
        CompletableFuture<Void> leading;
        try (LeaderSelector selector = new LeaderSelector(client, "/leader", new LeaderSelectorListenerAdapter() {
            @Override
            public void takeLeadership(CuratorFramework same) throws InterruptedException {
                selected.countDown();
                Thread.sleep(Long.MAX_VALUE);
            }
        })) {
            selector.setId("selector");
            selector.start();
            awaitContenders("/leader", 2);
            leading = campaign(last);
            awaitContenders("/leader", 3);
            assertEquals("first", selector.getLeader().getId());
            assertFalse(selector.hasLeadership());
            first.close();
            selected.await();
            assertEquals("selector", selector.getLeader().getId());
            assertEquals("selector", last.leader().orElseThrow().identity());
            assertFalse(leading.isDone());
        }
        leading.join();
        last.close();
    }

    @Test
    void candidatesAndLatchesAgreeOnEveryLeader() throws Exception {
        List<AutoCloseable> queue = new ArrayList<>();
        List<Callable<Boolean>> isLeader = new ArrayList<>();
        for (boolean isLatch : List.of(false, true, false, false, true, true, false)) {
            String identity = Integer.toString(queue.size());
            if (isLatch) {
                LeaderLatch latch = new LeaderLatch(client, "/leader", identity);
                latch.start();
                queue.add(latch);
                isLeader.add(latch::hasLeadership);
            } else {
                Election election = candidate(client, identity);
                queue.add(election);
                isLeader.add(campaign(election)::isDone);
            }
            awaitContenders("/leader", queue.size());
        }
        LeaderLatch observer = new LeaderLatch(client, "/leader");
        for (int turn = 0; turn < queue.size(); turn++) {
            await(isLeader.get(turn));
            assertEquals(Integer.toString(turn), observer.getLeader().getId());
            assertEquals(Integer.toString(turn), candidate(client, "observer").leader().orElseThrow().identity());
            for (Callable<Boolean> later : isLeader.subList(turn + 1, queue.size())) {
                assertFalse(later.call());
            }
            queue.get(turn).close();
        }
        awaitContenders("/leader", 0);
    }

    @Test
    @SuppressWarnings("try")
    void aCandidateJoinsAgainIfALatchOvertakesItsList() throws Exception {
        client.create().forPath("/leader", new byte[0]);
        client.delete().forPath(occupy("/leader"));
        LeaderLatch latch = new LeaderLatch(client, "/leader", "latch");
        AtomicInteger joins = new AtomicInteger();
        Election election = candidate(start(builder(quorate.connect())
                .zookeeperFactory((servers, timeoutMs, watcher, isReadOnly) -> new ZooKeeper(servers, timeoutMs, watcher) {
                    @Override
                    public void multi(Iterable<Op> operations, MultiCallback callback, Object context) {
                        var each = operations.iterator();
                        if (each.hasNext() && each.next().getType() == OpCode.create && joins.incrementAndGet() == 1) {
                            spawn(() -> {
                                latch.start();
                                return latch.await(100, SECONDS);
                            }).join();
                        }
                        super.multi(operations, callback, context);
                    }
                })), "candidate");
        CompletableFuture<Void> leading = campaign(election);
        await(() -> joins.get() == 2);
        awaitContenders("/leader", 2);
        assertEquals("latch", latch.getLeader().getId());
        assertFalse(leading.isDone());
        latch.close();
        leading.join();
        election.close();
    }
}
