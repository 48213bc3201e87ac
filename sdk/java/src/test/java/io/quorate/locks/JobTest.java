package io.quorate.locks;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;
import static org.junit.jupiter.api.Assertions.fail;

import io.quorate.locks.JobStatus.State;
import io.quorate.locks.testing.QuorateExtension;
import java.io.IOException;
import java.time.Duration;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.locks.LockSupport;
import org.apache.curator.framework.CuratorFramework;
import org.apache.zookeeper.CreateMode;
import org.apache.zookeeper.Op;
import org.apache.zookeeper.ZooDefs;
import org.junit.jupiter.api.Test;

/** Periodic jobs on a server. */
class JobTest extends ServerTestBase {
    private PeriodicJob job() {
        return new PeriodicJob(client, "/jobs/a");
    }

    private JobStatus status() throws Exception {
        return job().status().orElseThrow();
    }

    @Test
    void aWaiterRetriesAFailureAndADonePeriodIsSkipped() throws Exception {
        assertEquals(Optional.empty(), job().status());
        CompletableFuture<Void> begun = new CompletableFuture<>();
        CompletableFuture<Boolean> first = spawn(() -> job().runOnce("W9", run -> {
            begun.complete(null);
            run.fork(task -> {
                awaitContenders("/jobs/a/lock", 3);
                throw new IOException("no route");
            });
        }));
        begun.join();
        JobWork retry = run -> {
            assertEquals(2, run.attempt());
            assertEquals(Optional.of("java.io.IOException: no route"), status().error());
        };
        CompletableFuture<Boolean> second = spawn(() -> job().runOnce("W9", retry));
        assertTrue(job().runOnce("W9", retry) != second.join());
        assertInstanceOf(IOException.class, failureOf(first));
        assertFalse(job().runOnce("W8", run -> fail()));
        assertEquals(Optional.of("W9"), status().lastDone());
    }

    @Test
    void anIntervalSkipsTheNextPeriodAndRefusesALaterOne() throws Exception {
        Duration century = Duration.ofDays(36500);
        client.create().creatingParentsIfNeeded().forPath("/jobs/a", ("{'recipe':'periodic-job','period':'2069-12-07','state':"
                + "'done','attempt':1,'identity':'a','token':7,'began':'2069-12-07T00:00:00.000Z','zone':'UTC0'}")
                .replace('\'', '"').getBytes(UTF_8));
        assertFalse(job().runOnce(century, run -> fail()));
        assertTrue(job().runOnce("2069-12-08", JobRun::check));
        Exception error = assertThrows(LockException.IncompatiblePath.class, () -> job().runOnce(century, run -> fail()));
        assertTrue(error.getMessage().contains("interval has changed"), error.getMessage());
    }

    @Test
    void anIntervalLimitsTheWaitForAnotherHost() throws Exception {
        job().runOnce("1", JobRun::check);
        occupy("/jobs/a/lock");
        assertFalse(job().runOnce(Duration.ofSeconds(1), run -> fail()));
    }

    @Test
    void aStoppedOrLostRunIsNotDone() throws Exception {
        assertThrows(LockException.Stopped.class, () -> job().runOnce("1", run -> {
            revoke("/jobs/a/lock");
            await(run::isStopping);
        }));
        assertEquals(List.of(State.STOPPED, 0), List.of(status().state(), status().attempt()));
        assertThrows(LockException.Lost.class, () -> job().runOnce("1", run -> deleteHolder("/jobs/a/lock")));
        assertEquals(List.of(State.RUNNING, 1), List.of(status().state(), status().attempt()));
    }

    @Test
    void workOrATaskThatReturnsAfterItsInterruptIsRetried() throws Exception {
        Work polling = held -> {
            revoke("/jobs/a/lock");
            while (!Thread.currentThread().isInterrupted()) {
                LockSupport.park();
            }
        };
        for (JobWork work : List.<JobWork>of(polling::run, run -> run.fork(polling))) {
            assertThrows(LockException.Stopped.class, () -> job().runOnce("1", work));
            assertEquals(State.STOPPED, status().state());
        }
        assertTrue(job().runOnce("1", JobRun::check));
    }

    @Test
    void theLoopFinishesACrashedPeriodFirstAndKeepsUnknownFields() throws Exception {
        client.create().creatingParentsIfNeeded().forPath("/jobs/a", ("{'recipe':'periodic-job','period':'2020-01-01','state':"
                + "'running','attempt':1,'identity':'a','token':7,'began':'2020-01-01T00:00:00.000Z','later':9007199254740993}")
                .replace('\'', '"').getBytes(UTF_8));
        List<String> runs = new CopyOnWriteArrayList<>();
        PeriodicJob job = job();
        CompletableFuture<Object> loop = spawn(() -> {
            job.run(Duration.ofSeconds(1), run -> runs.add(run.period() + "#" + run.attempt()));
            return null;
        });
        await(() -> runs.size() >= 3);
        job.close();
        loop.join();
        assertEquals("2020-01-01#2", runs.get(0));
        assertTrue(runs.get(1).endsWith("Z#1") && runs.get(1).compareTo(runs.get(2)) < 0, runs.toString());
        assertTrue(status().toString().contains("\"later\":9007199254740993"));
        assertThrows(LockException.Stopped.class, () -> job.runOnce("9999", run -> fail()));
    }

    @Test
    void theLoopRetriesAFailureAfterItsDelay() throws Exception {
        PeriodicJob job = job();
        List<Long> times = new CopyOnWriteArrayList<>();
        job.run(Duration.ofDays(1), Duration.ofMillis(500), run -> {
            times.add(System.nanoTime());
            if (run.attempt() == 1) {
                throw new IOException("no route");
            }
            job.close();
        });
        long delayMs = (times.get(1) - times.get(0)) / 1_000_000;
        assertTrue(delayMs > 450 && delayMs < 29_000, delayMs + " ms");
        assertThrows(IllegalArgumentException.class, () -> job.run(Duration.ofDays(1), Duration.ofMillis(-1), run -> fail()));
    }

    @Test
    void foreignDataAndInvalidPeriodsAreRefused() throws Exception {
        lock.run(Lease::check);
        client.create().forPath("/other", "{}".getBytes(UTF_8));
        for (String path : List.of("/lock", "/other")) {
            assertThrows(LockException.IncompatiblePath.class, () -> new PeriodicJob(client, path).runOnce("1", run -> fail()));
        }
        assertThrows(IllegalArgumentException.class, () -> job().runOnce("", run -> fail()));
        assertThrows(IllegalArgumentException.class, () -> job().runOnce(Duration.ofMillis(1500), run -> fail()));
    }

    @Test
    void finishedWorkDoesNotWaitThroughAnOutageInsideALock() throws Exception {
        QuorateExtension.Link link = quorate.link();
        CuratorFramework own = start(builder(link.connect()).sessionTimeoutMs(4000));
        Options tolerant = Options.DEFAULT.withExitOnOverrun(false);
        assertThrows(LockException.class, () -> new DistributedLock(own, "/outer", tolerant)
                .run(held -> new PeriodicJob(own, "/jobs/a", tolerant).runOnce("1", run -> link.cut())));
        link.heal();
    }

    @Test
    void workThatFinishesBeforeItsStopSignalIsRecordedAfterItsLeaseIfItsZnodeSurvives() throws Exception {
        QuorateExtension.Link link = quorate.link();
        CuratorFramework own = start(builder(link.connect()).sessionTimeoutMs(4000));
        PeriodicJob job = new PeriodicJob(own, "/jobs/a", Options.DEFAULT.withExitOnOverrun(false));
        assertThrows(LockException.Unavailable.class, () -> job.runOnce(Duration.ofSeconds(1), run -> spawn(() -> {
            link.cut();
            // A persistent znode stands for a session that the servers keep through their own outage.
            String holder = firstContender("/jobs/a/lock");
            client.getZookeeperClient().getZooKeeper().multi(List.of(Op.delete(holder, -1),
                    Op.create(holder, new byte[0], ZooDefs.Ids.OPEN_ACL_UNSAFE, CreateMode.PERSISTENT)));
            return null;
        }).join()));
        await(() -> client.getChildren().forPath("/jobs/a/lock").size() == 1);
        link.heal();
        awaitContenders("/jobs/a/lock", 0);
        assertEquals(State.DONE, status().state());
    }

    @Test
    void anOutageDelaysANamedPeriodAndEndsTheOtherWaits() throws Exception {
        QuorateExtension.Link link = quorate.link();
        CuratorFramework own = start(builder(link.connect()).sessionTimeoutMs(4000));
        PeriodicJob job = new PeriodicJob(own, "/jobs/a");
        CompletableFuture<Boolean> recorded = spawn(() -> job.runOnce("1", run -> link.cut()));
        await(() -> job().status().isPresent() && !own.getZookeeperClient().isConnected());
        link.heal();
        assertTrue(recorded.join());
        occupy("/taken");
        CompletableFuture<Boolean> waiter =
                spawn(() -> new DistributedLock(own, "/taken").tryRun(Duration.ofSeconds(4), held -> fail()));
        awaitContenders("/taken", 2);
        link.cut();
        CompletableFuture<Boolean> named = spawn(() -> job.runOnce("2", JobRun::check));
        CompletableFuture<Object> status = spawn(job::status);
        assertThrows(LockException.Unavailable.class, () -> job.runOnce(Duration.ofSeconds(1), run -> fail()));
        assertInstanceOf(LockException.Unavailable.class, failureOf(waiter));
        assertInstanceOf(LockException.Unavailable.class, failureOf(status));
        link.heal();
        assertTrue(named.join());
    }
}
