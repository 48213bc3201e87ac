package io.quorate.locks;

import static java.nio.charset.StandardCharsets.UTF_8;
import static java.time.ZoneOffset.UTC;
import static org.junit.jupiter.api.Assertions.assertArrayEquals;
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
import java.time.Instant;
import java.time.LocalDate;
import java.time.YearMonth;
import java.time.ZoneId;
import java.time.ZoneOffset;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CopyOnWriteArrayList;
import org.apache.curator.framework.CuratorFramework;
import org.apache.zookeeper.ZooDefs;
import org.apache.zookeeper.data.ACL;
import org.junit.jupiter.api.Test;

/** Periodic jobs on a server. */
class JobTest extends ServerTestBase {
    /** No test is likely to span the end of such a period. */
    private static final Duration LONG = Duration.ofDays(1000);

    private PeriodicJob job() {
        return new PeriodicJob(client, "/jobs/a");
    }

    private JobStatus status() throws Exception {
        return job().status().orElseThrow();
    }

    /** Writes the record of a host of release 0.6. */
    private void writeOldRun(String period, String state, String more) throws Exception {
        client.create().orSetData().creatingParentsIfNeeded().forPath("/jobs/a", ("{'recipe':'periodic-job','period':'" + period
                + "','state':'" + state + "','attempt':1,'identity':'old','token':7,'began':'2020-01-01T00:00:00.000Z'" + more
                + "}").replace('\'', '"').getBytes(UTF_8));
    }

    /** Returns the name of a period of {@link #LONG}, counted from the current one. */
    private static String period(int distance) {
        return LocalDate.ofEpochDay((LocalDate.now(UTC).toEpochDay() / LONG.toDays() + distance) * LONG.toDays()).toString();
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
        assertFalse(job().runOnce("W09", run -> fail()));
        assertTrue(job().runOnce("W8", JobRun::check));
        assertEquals(Optional.of("W9"), status().lastDone());
    }

    @Test
    void aDonePeriodNeedsOnlyTheHistory() throws Exception {
        assertTrue(job().runOnce(LONG, JobRun::check));
        occupy("/jobs/a/lock");
        client.setACL().withACL(List.of(new ACL(ZooDefs.Perms.ADMIN, ZooDefs.Ids.ANYONE_ID_UNSAFE))).forPath("/jobs/a");
        assertFalse(job().runOnce(LONG, run -> fail()));
    }

    @Test
    void aMissedPeriodRunsByNameAndOneBeforeAnOldHostsRunIsUnknown() throws Exception {
        writeOldRun(period(-3), "done", "");
        assertTrue(job().runOnce(LONG, run -> assertEquals(period(0), run.period())));
        assertTrue(job().runOnce(period(-2), JobRun::check));
        assertEquals(period(0), status().period());
        assertFalse(job().runOnce(period(-2), run -> fail()));
        assertFalse(job().runOnce(period(-3), run -> fail()));
        assertThrows(LockException.UnknownPeriod.class, () -> job().runOnce(period(-4), run -> fail()));
    }

    @Test
    void catchingUpRunsOldestFirstAndContinuesAfterAFailure() throws Exception {
        writeOldRun(period(-3), "done", "");
        PeriodicJob job = job().withCatchUp();
        List<String> runs = new ArrayList<>();
        JobWork work = run -> {
            runs.add(run.period());
            if (runs.size() == 1) {
                throw new IOException("no route \ud800");
            }
        };
        assertThrows(IOException.class, () -> job.runOnce(LONG, work));
        assertTrue(job.runOnce(LONG, work));
        assertFalse(job.runOnce(LONG, work));
        assertEquals(List.of(period(-2), period(-1), period(0), period(-2)), runs);
    }

    @Test
    void closingEndsTheCatchingUpAfterTheCurrentPeriod() throws Exception {
        writeOldRun(period(-2), "done", "");
        PeriodicJob original = job();
        assertThrows(LockException.Stopped.class, () -> original.withCatchUp().runOnce(LONG, run -> original.close()));
        assertEquals(Optional.of(period(-1)), status().lastDone());
        PeriodicJob next = job().withCatchUp();
        assertTrue(next.runOnce(LONG, run -> next.close()));
    }

    @Test
    void theSecondLostAttemptBeginsAPause() throws Exception {
        for (int lost = 0; lost < 2; lost++) {
            assertThrows(LockException.Lost.class, () -> job().runOnce(LONG, run -> {
                deleteHolder("/jobs/a/lock");
                Thread.sleep(Long.MAX_VALUE);
            }));
        }
        PeriodicJob job = job();
        CompletableFuture<Boolean> waiter = spawn(() -> job.runOnce(period(0), run -> fail()));
        await(() -> new String(client.getData().forPath("/jobs/a/periods"), UTF_8).contains("\"lost\":2"));
        awaitContenders("/jobs/a/lock", 0);
        job.close();
        assertInstanceOf(LockException.Stopped.class, failureOf(waiter));
    }

    @Test
    void anIntervalLimitsTheWaitForAnotherHost() throws Exception {
        job().runOnce("1", JobRun::check);
        occupy("/jobs/a/lock");
        assertThrows(LockException.NotAcquired.class, () -> job().runOnce(Duration.ofSeconds(1), run -> fail()));
    }

    @Test
    void aSchedulerThatCallsOftenDoesNotWaitForAnotherHost() throws Exception {
        for (int call = 0; call < 2; call++) {
            job().runOnce(LONG, JobRun::check);
            Thread.sleep(60);
        }
        client.delete().deletingChildrenIfNeeded().forPath("/jobs/a");
        String other = occupy("/jobs/a/lock");
        assertFalse(job().runOnce(LONG, run -> fail()));
        client.delete().forPath(other);
        assertTrue(job().runOnce(LONG, JobRun::check));
    }

    @Test
    void aJobKeepsItsZoneAndAHostWithoutItUsesTheTable() throws Exception {
        ZoneId zone = ZoneId.of("Pacific/Kiritimati");
        java.time.Period month = java.time.Period.ofMonths(1);
        assertTrue(job().withZone(zone).runOnce(month, run -> assertEquals(YearMonth.now(zone).toString(), run.period())));
        assertEquals(zone.getId(), status().zone());
        String history = new String(client.getData().forPath("/jobs/a/periods"), UTF_8);
        client.setData().forPath("/jobs/a/periods", history.replace("Pacific/", "Unknown/").getBytes(UTF_8));
        assertFalse(job().runOnce(month, run -> fail()));
        assertTrue(job().runOnce(Duration.ofDays(1), run -> assertEquals(LocalDate.now(zone).toString(), run.period())));
    }

    @Test
    void anOldJobInAnUnknownZoneIsRefused() throws Exception {
        writeOldRun("2020-01-01", "done", ",'zone':'EET-2EEST,M3.5.0/3,M10.5.0/4'");
        assertThrows(LockException.IncompatiblePath.class, () -> job().runOnce(LONG, run -> fail()));
        assertTrue(job().withZone(ZoneOffset.ofHours(2)).runOnce(LONG, JobRun::check));
    }

    @Test
    void aChangedOffsetRepeatsNothingAndAShorterIntervalAppliesImmediately() throws Exception {
        assertTrue(job().runOnce(LONG, JobRun::check));
        assertFalse(job().withOffset(Duration.ofSeconds(1)).runOnce(LONG, run -> fail()));
        assertTrue(job().withOffset(Duration.ofMinutes(5)).runOnce(Duration.ofHours(1),
                run -> assertEquals(300, Instant.parse(run.period()).getEpochSecond() % 3600)));
    }

    @Test
    void aPeriodInTheServersFutureIsRefusedAndLeavesNoTrace() throws Exception {
        assertTrue(job().runOnce(LONG, JobRun::check));
        byte[] before = client.getData().forPath("/jobs/a/periods");
        assertThrows(LockException.ClockSkew.class, () -> job().runOnce(period(2), run -> fail()));
        assertArrayEquals(before, client.getData().forPath("/jobs/a/periods"));
    }

    @Test
    void theHistoryGetsTheAclOfItsJob() throws Exception {
        List<ACL> acl = List.of(new ACL(ZooDefs.Perms.ALL & ~ZooDefs.Perms.DELETE, ZooDefs.Ids.ANYONE_ID_UNSAFE));
        client.create().withACL(acl).forPath("/job", new byte[0]);
        assertTrue(new PeriodicJob(client, "/job").runOnce("1", JobRun::check));
        assertEquals(acl, client.getACL().forPath("/job/periods"));

        client.getZookeeperClient().getZooKeeper().addAuthInfo("digest", "bob:secret".getBytes(UTF_8));
        client.create().withACL(List.of(new ACL(ZooDefs.Perms.ALL & ~ZooDefs.Perms.ADMIN, ZooDefs.Ids.AUTH_IDS)))
                .forPath("/masked", new byte[0]);
        assertTrue(new PeriodicJob(client, "/masked").runOnce("1", JobRun::check));
        assertEquals(client.getACL().forPath("/masked"), client.getACL().forPath("/masked/periods"));
    }

    @Test
    void theLoopFinishesACrashedPeriodFirstAndKeepsUnknownFields() throws Exception {
        writeOldRun("2020-01-01T00:00:00Z", "running", ",'later':9007199254740993");
        List<String> runs = new CopyOnWriteArrayList<>();
        PeriodicJob job = job();
        CompletableFuture<Object> loop = spawn(() -> {
            job.run(Duration.ofSeconds(1), run -> runs.add(run.period() + "#" + run.attempt()));
            return null;
        });
        await(() -> runs.size() >= 3);
        job.close();
        loop.join();
        assertEquals("2020-01-01T00:00:00Z#2", runs.get(0));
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
        client.create().creatingParentsIfNeeded().forPath("/later/periods", "{\"version\":2}".getBytes(UTF_8));
        occupy("/plain");
        for (String path : List.of("/lock", "/other", "/later", "/plain")) {
            assertThrows(LockException.IncompatiblePath.class, () -> new PeriodicJob(client, path).runOnce("1", run -> fail()));
        }
        assertThrows(IllegalArgumentException.class, () -> job().runOnce("", run -> fail()));
        assertThrows(IllegalArgumentException.class, () -> job().runOnce(Duration.ofMillis(1500), run -> fail()));
        assertThrows(IllegalArgumentException.class, () -> job().runOnce("a".repeat(257), run -> fail()));
        assertThrows(IllegalArgumentException.class, () -> job().runOnce(java.time.Period.of(0, 1, 1), run -> fail()));
        assertThrows(IllegalArgumentException.class, () -> job().withOffset(LONG).runOnce(LONG, run -> fail()));
        assertThrows(IllegalArgumentException.class, () -> job().withZone(UTC).runOnce(Duration.ofHours(1), run -> fail()));
        assertEquals(1, client.getChildren().forPath("/plain").size());
    }

    @Test
    void finishedWorkWaitsThroughAnOutageOnlyUntilTheSignalOfAnEnclosingLock() throws Exception {
        QuorateExtension.Link link = quorate.link();
        CuratorFramework own = closeLater(new Quorate.Builder(Map.of()).servers(link.connect()).connect());
        CompletableFuture<Boolean> wasHeld = new CompletableFuture<>();
        spawn(() -> new DistributedLock(own, "/outer", Options.DEFAULT.withExitOnOverrun(false)).call(held -> {
            assertThrows(LockException.Unavailable.class, () -> new PeriodicJob(own, "/jobs/a").runOnce("1", run -> link.cut()));
            return wasHeld.complete(((Tenure) held).isHeld());
        })).whenComplete((none, error) -> wasHeld.complete(false));
        assertTrue(wasHeld.join());
        link.heal();
        await(() -> status().state() == State.DONE);
    }

    @Test
    void aNewSessionRecordsWorkThatFinishedDuringAnOutage() throws Exception {
        QuorateExtension.Link link = quorate.link();
        CuratorFramework own = start(builder(link.connect()).sessionTimeoutMs(4000));
        CompletableFuture<Long> owner = new CompletableFuture<>();
        CompletableFuture<Boolean> call = spawn(() -> new PeriodicJob(own, "/jobs/a").runOnce("1", run -> {
            link.cut();
            owner.complete(own.getZookeeperClient().getZooKeeper().getSessionId());
        }));
        quorate.expire(owner.join());
        link.heal();
        assertTrue(call.join());
        assertEquals(State.DONE, status().state());
    }

    @Test
    void aResultIsRejectedOnceAnotherAttemptHasBegun() throws Exception {
        QuorateExtension.Link link = quorate.link();
        CuratorFramework own = start(builder(link.connect()));
        CompletableFuture<Void> finished = new CompletableFuture<>();
        CompletableFuture<Boolean> call = spawn(() -> new PeriodicJob(own, "/jobs/a").runOnce("1", run -> {
            link.cut();
            finished.complete(null);
        }));
        finished.join();
        quorate.expire(own.getZookeeperClient().getZooKeeper().getSessionId());
        assertTrue(job().runOnce("1", run -> {
            link.heal();
            assertInstanceOf(LockException.Lost.class, failureOf(call));
            assertEquals(State.RUNNING, status().state());
        }));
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
