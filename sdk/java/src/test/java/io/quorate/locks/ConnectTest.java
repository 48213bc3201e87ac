package io.quorate.locks;

import static java.nio.charset.StandardCharsets.UTF_8;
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
import java.util.Map;
import org.apache.curator.framework.CuratorFramework;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/** The client from {@link Quorate}, and its ticket file. */
class ConnectTest extends ServerTestBase {
    @TempDir
    Path directory;

    /** Holds a lock with a ticket file, in a session that outlasts the test's waits. */
    public static void main(String[] arguments) throws Exception {
        ProcessHandle.current().parent().orElseThrow().onExit().thenRun(() -> Runtime.getRuntime().halt(1));
        CuratorFramework own = new Quorate.Builder(Map.of()).servers(arguments[0]).ticketFile(Path.of(arguments[1]))
                .curator(curator -> curator.sessionTimeoutMs(40_000)).connect();
        new DistributedLock(own, "/lock").run(held -> Jvm.ignoreSignal());
    }

    private Quorate.Builder configured() {
        return new Quorate.Builder(Map.of("QUORATE_SERVER", quorate.connect(), "QUORATE_CA", ""));
    }

    private static long sessionOf(CuratorFramework own) throws Exception {
        return own.getZookeeperClient().getZooKeeper().getSessionId();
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
    void anUnreachableEnsembleIsNamedWithItsCause() {
        QuorateExtension.Link link = quorate.link();
        link.cut();
        String message = assertThrows(LockException.Unavailable.class,
                configured().servers(link.connect()).curator(curator -> curator.sessionTimeoutMs(2000))::connect).getMessage();
        assertTrue(message.contains(link.connect()) && !message.contains("no response"), message);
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
