package io.quorate.locks;

import static java.util.concurrent.TimeUnit.SECONDS;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertSame;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertThrowsExactly;
import static org.junit.jupiter.api.Assertions.assertTrue;
import static org.junit.jupiter.api.Assertions.fail;

import io.quorate.locks.testing.QuorateExtension;
import java.io.IOException;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.net.Socket;
import java.net.SocketException;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.FutureTask;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicInteger;
import org.apache.curator.framework.CuratorFramework;
import org.apache.zookeeper.KeeperException;
import org.junit.jupiter.api.Test;

/** The stop signal in blocking calls, at shutdown and in nested locks. */
class StopTest extends ServerTestBase {
    @Test
    void checkThrowsInsteadOfTheInterrupt() {
        assertThrowsExactly(LockException.Stopped.class, () -> lock.run(held -> {
            held.check();
            revoke("/lock");
            await(held::isStopping);
            try {
                held.check();
            } finally {
                assertFalse(Thread.interrupted());
            }
        }));
    }

    @Test
    void aSocketThatTheSignalClosesOnAVirtualThreadCountsAsAStop() throws Exception {
        try (var silent = new ServerSocket(0, 1, InetAddress.getLoopbackAddress());
                var socket = new Socket(silent.getInetAddress(), silent.getLocalPort())) {
            var holder = new FutureTask<>(() -> assertThrowsExactly(LockException.Stopped.class, () -> lock.run(held -> {
                revoke("/lock");
                socket.getInputStream().read();
            })));
            Thread.startVirtualThread(holder);
            assertInstanceOf(SocketException.class, holder.get().getCause());
        }
    }

    @Test
    void stopActionsRunConcurrentlyAndUnderTheLock() {
        IOException cancelled = new IOException();
        AtomicInteger contenders = new AtomicInteger();
        AtomicBoolean hasRemovedActionRun = new AtomicBoolean();
        assertSame(cancelled, assertThrowsExactly(LockException.Stopped.class, () -> lock.run(held -> {
            CompletableFuture<Void> late = new CompletableFuture<>();
            held.onStop(() -> hasRemovedActionRun.set(true)).close();
            held.onStop(() -> {
                late.get(60, SECONDS);
                new DistributedLock(client, "/other").run(other -> { });
                contenders.set(contenders(client, "/lock").size());
            });
            revoke("/lock");
            sleepUntilInterrupted();
            held.onStop(() -> late.complete(null));
            throw cancelled;
        })).getCause());
        assertEquals(1, contenders.get());
        assertFalse(hasRemovedActionRun.get());
    }

    @Test
    void closingALockWaitsForTheCleanUpAndRefusesOtherCalls() throws Exception {
        CountDownLatch started = new CountDownLatch(1);
        CompletableFuture<Integer> holder = spawn(() -> lock.call(held -> {
            started.countDown();
            sleepUntilInterrupted();
            lock.close();
            awaitContenders("/lock", 1);
            return 7;
        }));
        started.await();
        CompletableFuture<Long> waiter = spawn(() -> lock.call(Lease::token));
        awaitContenders("/lock", 2);
        lock.close();
        assertEquals(List.of(), client.getChildren().forPath("/lock"));
        assertEquals(7, holder.join());
        assertInstanceOf(LockException.Stopped.class, failureOf(waiter));
        assertThrows(LockException.Stopped.class, () -> lock.tryRun(Duration.ZERO, held -> fail()));
    }

    @Test
    void aClosedElectionReportsALoss() {
        Election nesting = new Election(client, "/nesting");
        assertThrows(LockException.Lost.class, () -> nesting.run(term -> lock.run(held -> {
            nesting.close();
            deleteHolder("/lock");
            Thread.sleep(Long.MAX_VALUE);
        })));
        Election election = new Election(client, "/election");
        assertThrows(LockException.Lost.class, () -> election.run(term -> {
            election.close();
            sleepUntilInterrupted();
            client.close();
        }));
    }

    @Test
    void noInnerWorkStartsAfterTheOuterLockIsLost() throws Exception {
        occupy("/taken");
        assertThrows(LockException.Lost.class, () -> lock.run(outer -> {
            revoke("/lock");
            sleepUntilInterrupted();
            spawn(() -> {
                awaitContenders("/taken", 2);
                deleteHolder("/lock");
                return null;
            });
            for (String path : List.of("/taken", "/free")) {
                assertThrows(LockException.Lost.class, () -> new DistributedLock(client, path).run(inner -> fail()));
            }
        }));
    }

    @Test
    void aCleanUpCanTakeALockAndIsNotInterruptedAgain() throws Exception {
        lock.run(outer -> {
            revoke("/lock");
            sleepUntilInterrupted();
            new DistributedLock(client, "/inner").run(Lease::check);
            assertFalse(Thread.interrupted());
        });
    }

    @Test
    void anOuterStopReachesInnerActionsAndEndsAnInnerElection() {
        assertThrowsExactly(LockException.Stopped.class, () -> lock.run(outer -> new Election(client, "/inner").run(term -> {
            AtomicBoolean isCancelled = new AtomicBoolean();
            term.onStop(() -> isCancelled.set(true));
            revoke("/lock");
            await(isCancelled::get);
            term.check();
            fail();
        })));
    }

    @Test
    void anOuterStopIsReportedAsAStopByAnInnerTask() throws Exception {
        DistributedLock nested = new DistributedLock(client, "/inner");
        lock.run(outer -> {
            assertThrowsExactly(LockException.Stopped.class, () -> nested.run(inner -> {
                inner.fork(task -> Thread.sleep(Long.MAX_VALUE));
                revoke("/lock");
            }));
            assertTrue(Thread.interrupted());
        });
    }

    @Test
    void anInterruptDoesNotHideALossThatASlowReleaseReveals() {
        QuorateExtension.Link link = quorate.link();
        DistributedLock slow = new DistributedLock(start(builder(link.connect())), "/lock");
        assertThrows(LockException.Lost.class, () -> slow.run(held -> {
            link.freeze();
            deleteHolder("/lock");
            CompletableFuture.delayedExecutor(1, SECONDS).execute(link::heal);
            Thread.currentThread().interrupt();
        }));
        Thread.interrupted();
    }

    @Test
    void aLeaderThatWaitsForALockCanBeClosed() throws Exception {
        occupy("/lock");
        Election election = new Election(client, "/election");
        spawn(() -> {
            awaitContenders("/lock", 2);
            election.close();
            return null;
        });
        election.run(term -> lock.run(held -> fail()));
        awaitContenders("/lock", 1);
    }

    @Test
    void onlyAnEndlessReentrantWaitThrows() throws Exception {
        DistributedLock same = new DistributedLock(start(builder(quorate.connect())), "/lock");
        DistributedLock unrelated = new DistributedLock(client.usingNamespace("other"), "/lock");
        lock.run(held -> {
            assertThrows(IllegalStateException.class, () -> lock.run(inner -> fail()));
            held.fork(task -> assertThrows(IllegalStateException.class, () -> same.run(inner -> fail())));
            assertFalse(lock.tryRun(Duration.ZERO, inner -> fail()));
            assertFalse(lock.tryRun(Duration.ofMillis(5), inner -> fail()));
            unrelated.run(Lease::check);
        });
    }

    @Test
    void onlyTheClientsOwnEventThreadIsRefused() throws Exception {
        assertInstanceOf(IllegalStateException.class,
                assertThrows(ExecutionException.class, () -> onEventThread(client, () -> lock.call(Lease::token))).getCause());
        assertFalse(onEventThread(client, () -> lock.tryRun(Duration.ofMillis(5), held -> fail())));
        assertInstanceOf(KeeperException.OperationTimeoutException.class, assertThrows(ExecutionException.class,
                () -> onEventThread(client, () -> lock.tryRun(Duration.ZERO, held -> fail()))).getCause());
        assertTrue(onEventThread(start(builder(quorate.connect())), () -> lock.call(Lease::token)) > 0);
    }

    private static <T> T onEventThread(CuratorFramework owner, Callable<T> call) throws Exception {
        FutureTask<T> task = new FutureTask<>(call);
        owner.checkExists().inBackground((same, event) -> task.run()).forPath("/");
        return task.get();
    }
}
