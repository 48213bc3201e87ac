package io.quorate.locks;

import static java.nio.charset.StandardCharsets.UTF_8;
import static java.util.concurrent.TimeUnit.SECONDS;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNotEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.quorate.locks.testing.QuorateExtension;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.attribute.PosixFilePermissions;
import java.time.Duration;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import org.apache.curator.framework.CuratorFramework;
import org.apache.zookeeper.ZooDefs;
import org.apache.zookeeper.ZooKeeper;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/** The client from {@link Quorate}, and its ticket file. */
class ConnectTest extends ServerTestBase {
    @TempDir
    Path directory;

    /** Holds a lock, or with a third argument a job, with a ticket file, in a session that outlasts the test's waits. */
    public static void main(String[] arguments) throws Exception {
        ProcessHandle.current().parent().orElseThrow().onExit().thenRun(() -> Runtime.getRuntime().halt(1));
        Quorate.Builder builder = new Quorate.Builder(Map.of()).servers(arguments[0]).ticketFile(Path.of(arguments[1]));
        if (arguments.length > 2) {
            new PeriodicJob(builder.connect(), "/job").runOnce("a", run -> Jvm.ignoreSignal());
        }
        CuratorFramework own = builder.curator(curator -> curator.sessionTimeoutMs(40_000)).connect();
        new DistributedLock(own, "/lock").run(held -> Jvm.ignoreSignal());
    }

    private Quorate.Builder configured() {
        return new Quorate.Builder(Map.of("QUORATE_SERVER", quorate.connect(), "QUORATE_CA", ""));
    }

    private static long sessionOf(CuratorFramework own) throws Exception {
        return own.getZookeeperClient().getZooKeeper().getSessionId();
    }

    private long ownerOf(String path) throws Exception {
        return client.checkExists().forPath(firstContender(path)).getEphemeralOwner();
    }

    @Test
    void theClientKeepsItsNamesAndRenewsItsSessionAndTicket() throws Exception {
        Path ticket = Files.writeString(directory.resolve("ticket"), "damaged");
        String named = quorate.connect().replace("127.0.0.1", "localhost");
        try (CuratorFramework own = configured().servers(named).ticketFile(ticket).connect()) {
            long first = sessionOf(own);
            assertEquals(10_000, own.getZookeeperClient().getZooKeeper().getSessionTimeout());
            assertEquals(first, Ticket.parse(Files.readString(ticket)).orElseThrow().session);
            assertEquals("rw-------", PosixFilePermissions.toString(Files.getPosixFilePermissions(ticket)));
            assertThrows(LockException.class, configured().ticketFile(ticket)::connect);
            quorate.expire(first);
            await(() -> sessionOf(own) != first);
            new DistributedLock(own, "/lock")
                    .run(held -> assertEquals(sessionOf(own), Ticket.parse(Files.readString(ticket)).orElseThrow().session));
            assertEquals(named, own.getZookeeperClient().getCurrentConnectionString());
        }
        configured().ticketFile(ticket).connect().close();
    }

    @Test
    void onlyADeadOwnersSessionIsClosed() throws Exception {
        Path ticket = directory.resolve("ticket");
        try (Jvm owner = new Jvm(ConnectTest.class, quorate.connect(), ticket.toString())) {
            await(() -> !record("/lock").holder().isEmpty());
            owner.signal("STOP");
            assertTrue(assertThrows(LockException.class, configured().ticketFile(ticket)::connect).getMessage()
                    .contains("still running"));
            assertEquals(1, contenders(client, "/lock").size());
            owner.signal("KILL");
            owner.assertExit(137);
        }
        configured().ticketFile(ticket).connect().close();
        awaitContenders("/lock", 0);
        assertTrue(new String(client.getData().forPath("/lock"), UTF_8).contains("\"cause\":\"killed\""));
    }

    @Test
    void aTicketWhoseWriterMayHoldAnFlockIsLeftAlone() throws Exception {
        occupy("/lock");
        String line = new Ticket(sessionOf(client), client.getZookeeperClient().getZooKeeper().getSessionPasswd()).encode();
        Path ticket = Files.writeString(directory.resolve("ticket"), line.replace("fcntl:", ""));
        configured().ticketFile(ticket).connect().close();
        assertEquals(1, contenders(client, "/lock").size());
        assertNotEquals(line, Files.readString(ticket));
    }

    @Test
    void aTicketWhoseLockFileWasDeletedIsLeftAlone() throws Exception {
        String line = new Ticket(1, new byte[16]).encode();
        TicketFile file = TicketFile.claim(Files.writeString(directory.resolve("ticket"), line), client);
        assertTrue(Ticket.parse(line).isPresent() && file.read().isEmpty());
    }

    @Test
    void aClientStartsDuringAnOutageAndTakesOverAfterIt() throws Exception {
        Path ticket = directory.resolve("ticket");
        try (Jvm owner = new Jvm(ConnectTest.class, quorate.connect(), ticket.toString())) {
            owner.signal("KILL");
            owner.assertExit(137);
        }
        QuorateExtension.Link link = quorate.link();
        link.cut();
        CuratorFramework own = closeLater(configured().servers(link.connect()).ticketFile(ticket)
                .curator(curator -> curator.sessionTimeoutMs(1000)).connect());
        CompletableFuture<Boolean> waiter = spawn(() -> new DistributedLock(own, "/lock").call(held -> true));
        link.heal();
        // The dead owner's session would last for 40 s.
        assertTrue(waiter.get(25, SECONDS));
    }

    @Test
    void aLongJobGetsASecondSessionThatSharesLaterLoginsAndEndsWithTheClient() throws Exception {
        Path ticket = directory.resolve("ticket");
        client.create().forPath("/root", new byte[0]);
        CuratorFramework own = closeLater(configured().servers(quorate.connect() + "/root").ticketFile(ticket)
                .curator(curator -> curator.namespace("billing")).connect());
        PeriodicJob job = new PeriodicJob(own, "/job");
        String path = "/root/billing/job/lock";
        job.runOnce(Duration.ofSeconds(59), run -> assertEquals(sessionOf(own), ownerOf(path)));
        assertFalse(Files.exists(Path.of(ticket + ".job")));
        JobWork inSecondSession = run -> {
            assertNotEquals(sessionOf(own), ownerOf(path));
            assertEquals(ownerOf(path), Ticket.parse(Files.readString(Path.of(ticket + ".job"))).orElseThrow().session);
            new DistributedLock(own, "/inner").run(held -> assertEquals(sessionOf(own), ownerOf("/root/billing/inner")));
        };
        assertTrue(job.runOnce("a", inSecondSession));
        own.getZookeeperClient().getZooKeeper().addAuthInfo("digest", "ann:secret".getBytes(UTF_8));
        own.setACL().withACL(ZooDefs.Ids.CREATOR_ALL_ACL).forPath("/job");
        assertTrue(job.runOnce("b", inSecondSession));
        Session second = JobSession.of(own);
        ZooKeeper expired = second.handle();
        assertEquals(40_000, expired.getSessionTimeout());
        quorate.expire(expired.getSessionId());
        assertTrue(job.runOnce("c", inSecondSession));
        ZooKeeper last = second.handle();
        own.close();
        await(() -> !last.getState().isAlive());
    }

    @Test
    void anExplicitTimeoutAlsoAppliesToJobs() throws Exception {
        CuratorFramework own = closeLater(configured().curator(curator -> curator.sessionTimeoutMs(10_000)).connect());
        assertTrue(new PeriodicJob(own, "/job").runOnce("a", run -> assertEquals(sessionOf(own), ownerOf("/job/lock"))));
    }

    @Test
    void aDeadOwnersJobSessionIsClosedToo() throws Exception {
        Path ticket = directory.resolve("ticket");
        try (Jvm owner = new Jvm(ConnectTest.class, quorate.connect(), ticket.toString(), "job")) {
            owner.signal("KILL");
            owner.assertExit(137);
        }
        CuratorFramework own = closeLater(configured().ticketFile(ticket).connect());
        assertTrue(spawn(() -> new PeriodicJob(own, "/job").runOnce("a", run -> assertEquals(2, run.attempt())))
                .get(25, SECONDS));
    }

    @Test
    void theJobTicketOfAnOwnerThatMayBeRunningIsNotLeftForTheNextStart() throws Exception {
        Path ticket = directory.resolve("ticket");
        Path copied = Files.writeString(Path.of(ticket + ".job"), new Ticket(1, new byte[16]).encode());
        configured().ticketFile(ticket).connect().close();
        assertFalse(Files.exists(copied));
    }

    @Test
    void aDigestLoginComesFromAFile() throws Exception {
        Path file = Files.writeString(directory.resolve("login"), "# billing\ndigest:ann:se:cret\n");
        Quorate.Builder builder = new Quorate.Builder(Map.of("QUORATE_AUTH", "@" + file)).servers(quorate.connect());
        try (CuratorFramework own = builder.connect()) {
            assertTrue(own.getZookeeperClient().getZooKeeper().whoAmI().stream().anyMatch(it -> it.getUser().equals("ann")));
        }
    }

    @Test
    void aSettingThatCannotBeHonouredIsAnError() {
        var settings = Map.of("QUORATE_CERT", "client.pem", "QUORATE_SERVER_NAME", "q", "QUORATE_AUTH", "scram:ann:secret");
        settings.forEach((name, value) -> {
            Quorate.Builder builder = new Quorate.Builder(Map.of(name, value)).servers(quorate.connect());
            String message = assertThrows(IllegalArgumentException.class, builder::connect).getMessage();
            assertTrue(message.contains(name));
            assertFalse(message.contains("secret"));
        });
        assertThrows(IllegalArgumentException.class, new Quorate.Builder(Map.of("QUORATE_CONTEXT", "production"))::connect);
        String missing = directory.resolve("missing.pem").toString();
        Quorate.Builder builder = new Quorate.Builder(Map.of("QUORATE_CA", missing)).servers(quorate.connect());
        assertTrue(assertThrows(IOException.class, builder::connect).getMessage().contains(missing));
    }
}
