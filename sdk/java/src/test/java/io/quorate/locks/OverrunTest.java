package io.quorate.locks;

import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.quorate.locks.testing.QuorateExtension;
import org.apache.curator.framework.CuratorFramework;
import org.junit.jupiter.api.Test;

/** The halt after an overrun, and the situations in which it must not happen. */
class OverrunTest extends ServerTestBase {
    /** Takes the servers and the name of a behaviour. */
    static final class Program {
        public static void main(String[] arguments) throws Exception {
            CuratorFramework client = Jvm.connect(arguments[0]);
            Election election = new Election(client, "/leader");
            switch (arguments[1]) {
                case "ignore":
                    new DistributedLock(client, "/lock").run(held -> Jvm.ignoreSignal());
                    break;
                case "obey":
                    assertThrows(LockException.Lost.class,
                            () -> new DistributedLock(client, "/lock").run(held -> cleanUpFor(Jvm.TIMEOUT_MS / 16)));
                    break;
                case "clean up":
                    DistributedLock lock = new DistributedLock(client, "/lock");
                    assertThrows(LockException.Lost.class, () -> lock.run(held -> {
                        lock.close();
                        Thread.interrupted();
                        System.out.println("started");
                        System.in.read();
                        Thread.sleep(Jvm.TIMEOUT_MS / 16);
                    }));
                    break;
                case "shut down slowly":
                    Runtime.getRuntime().addShutdownHook(new Thread(election::close));
                    election.run(term -> cleanUpFor(Jvm.TIMEOUT_MS / 3));
                    break;
                default:
                    Runtime.getRuntime().addShutdownHook(new Thread(() -> {
                        client.close();
                        await(() -> !election.isLive());
                    }));
                    election.run(term -> {
                        System.out.println("started");
                        System.exit(3);
                    });
            }
        }

        private static void cleanUpFor(long durationMs) throws InterruptedException {
            System.out.println("started");
            sleepUntilInterrupted();
            Thread.sleep(durationMs);
        }
    }

    @Test
    void workThatIgnoresTheSignalEndsTheProcess() throws Exception {
        QuorateExtension.Link link = quorate.link();
        try (Jvm holder = new Jvm(Program.class, link.connect(), "ignore")) {
            link.freeze();
            assertTrue(holder.assertExit(123).contains("/lock"));
        }
    }

    @Test
    void theGraceBeginsAfterAPause() throws Exception {
        assertSurvivesPause("obey");
    }

    @Test
    void aPauseDuringTheCleanUpDoesNotUseUpTheGrace() throws Exception {
        assertSurvivesPause("clean up");
    }

    private void assertSurvivesPause(String behaviour) throws Exception {
        try (Jvm holder = new Jvm(Program.class, quorate.connect(), behaviour)) {
            holder.signal("STOP");
            lock.run(Lease::check);
            holder.closeInput();
            holder.signal("CONT");
            holder.assertExit(0);
        }
    }

    @Test
    void aCleanUpUnderTheLockMayOutlastTheGrace() throws Exception {
        try (Jvm leader = new Jvm(Program.class, quorate.connect(), "shut down slowly")) {
            leader.signal("TERM");
            leader.assertExit(143);
            awaitContenders("/leader", 0);
        }
    }

    @Test
    void workThatHasCalledExitKeepsItsExitCode() throws Exception {
        try (Jvm leader = new Jvm(Program.class, quorate.connect(), "exit")) {
            leader.assertExit(3);
        }
    }

    @Test
    void withoutTheExitAnOverrunIsOnlyReported() throws Exception {
        CuratorFramework own = start(builder(quorate.connect()).sessionTimeoutMs(Jvm.TIMEOUT_MS));
        Election election = new Election(own, "/leader", Options.DEFAULT.withExitOnOverrun().withExitOnOverrun(false));
        assertThrows(LockException.Lost.class, () -> election.run(term -> {
            deleteHolder("/leader");
            await(() -> !election.isLive());
            election.close();
        }));
    }

    @Test
    void workThatATestLeavesBehindDoesNotEndTheTestRunner() throws Exception {
        CuratorFramework own = start(builder(quorate.connect()).sessionTimeoutMs(Jvm.TIMEOUT_MS));
        Election election = new Election(own, "/leader");
        assertThrows(LockException.Lost.class, () -> election.run(term -> {
            spawn(() -> {
                quorate.afterEach(null);
                own.close();
                return null;
            });
            await(() -> !election.isLive());
            election.close();
        }));
    }

    @Test
    void aRollingRestartOfTheServersSendsNoSignal() throws Exception {
        QuorateExtension ensemble = new QuorateExtension();
        ensemble.beforeEach(null);
        try {
            new DistributedLock(start(builder(ensemble.connect())), "/lock").run(held -> {
                for (int restarts = 0; restarts < 3; restarts++) {
                    ensemble.restart(ensemble.killLeader());
                }
                held.check();
            });
        } finally {
            ensemble.afterEach(null);
        }
    }
}
