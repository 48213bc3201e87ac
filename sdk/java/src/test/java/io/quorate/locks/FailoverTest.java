package io.quorate.locks;

import static java.nio.charset.StandardCharsets.UTF_8;
import static java.util.concurrent.TimeUnit.SECONDS;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;
import static org.junit.jupiter.api.Assertions.fail;

import io.quorate.locks.testing.QuorateExtension;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.net.ServerSocket;
import java.net.Socket;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.atomic.AtomicBoolean;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.state.ConnectionState;
import org.apache.zookeeper.ZooKeeper;
import org.apache.zookeeper.client.ZKClientConfig;
import org.junit.jupiter.api.Test;

/** Silent servers, with real sockets. Two links to one server stand for two servers. */
class FailoverTest extends ServerTestBase {
    private static final int TIMEOUT_MS = 18_000;

    /** The cases run concurrently, because each takes a large part of a session timeout. */
    @Test
    void aHolderLeavesASilentServerUnlessThatIsDisabled() {
        CompletableFuture<Boolean> nio = spawn(() -> survives("/nio", "NIO", Options.DEFAULT));
        CompletableFuture<Boolean> netty = spawn(() -> survives("/netty", "Netty", Options.DEFAULT));
        CompletableFuture<Boolean> disabled = spawn(() -> survives("/off", "NIO", Options.DEFAULT.withLeaveSilentServer(false)));
        CompletableFuture<Boolean> connected = spawn(() -> survives("/connected", null, Options.DEFAULT));
        CompletableFuture<Long> handshake = spawn(this::acquireAfterASilentHandshake);
        CompletableFuture<Boolean> crowded = spawn(this::tryBehindDisconnectedWaiters);
        CompletableFuture<Object> nested = spawn(this::releaseAnInnerLockInAPartition);
        QuorateExtension.Link cut = quorate.link();
        cut.cut();
        DistributedLock unreachable = new DistributedLock(start(builder(cut.connect())), "/lock");
        CompletableFuture<Boolean> timed = spawn(() -> unreachable.tryRun(Duration.ofMillis(1), held -> fail()));
        assertThrows(LockException.Unavailable.class, () -> unreachable.tryRun(Duration.ZERO, held -> fail()));
        assertEquals(List.of(true, true, false), List.of(nio.join(), netty.join(), disabled.join()));
        assertEquals(LockException.Unavailable.class, failureOf(timed).getClass());
        assertTrue(connected.join());
        assertTrue(handshake.join() > 0);
        assertEquals(LockException.Unavailable.class, failureOf(crowded).getClass());
        assertEquals(LockException.Stopped.class, failureOf(nested).getClass());
    }

    private Object releaseAnInnerLockInAPartition() throws Exception {
        QuorateExtension.Link link = quorate.link();
        CuratorFramework own = start(builder(link.connect()).sessionTimeoutMs(TIMEOUT_MS));
        return new DistributedLock(own, "/outer").call(outer -> {
            new DistributedLock(own, "/inner").run(inner -> link.cut());
            Thread.sleep(Long.MAX_VALUE);
            return null;
        });
    }

    private boolean tryBehindDisconnectedWaiters() throws Exception {
        QuorateExtension.Link link = quorate.link();
        CuratorFramework own = start(builder(link.connect()).sessionTimeoutMs(TIMEOUT_MS));
        DistributedLock crowded = new DistributedLock(own, "/crowded");
        occupy("/crowded");
        for (int waiters = 1; waiters <= LocalQueues.ADMITTED_MAX; waiters++) {
            spawn(() -> crowded.call(Lease::token));
            awaitContenders("/crowded", 1 + waiters);
        }
        link.cut();
        await(() -> !own.getZookeeperClient().isConnected());
        return crowded.tryRun(Duration.ZERO, held -> fail());
    }

    /** The handle knows only the silent address, so it can reach the server only by being steered. */
    private long acquireAfterASilentHandshake() throws Exception {
        QuorateExtension.Link silent = quorate.link();
        silent.freeze();
        CuratorFramework own = start(builder(silent.connect() + "," + quorate.connect())
                .zookeeperFactory((all, timeoutMs, watcher, isReadOnly) -> new ZooKeeper(silent.connect(), timeoutMs, watcher)));
        return new DistributedLock(own, "/handshake").call(Lease::token);
    }

    /** Without a {@code socket}, the client comes from {@link Quorate}. */
    private boolean survives(String path, String socket, Options options) throws Exception {
        QuorateExtension.Link first = quorate.link();
        QuorateExtension.Link second = quorate.link();
        second.cut();
        ZKClientConfig config = new ZKClientConfig();
        config.setProperty(ZKClientConfig.ZOOKEEPER_CLIENT_CNXN_SOCKET, "org.apache.zookeeper.ClientCnxnSocket" + socket);
        String servers = first.connect() + "," + second.connect();
        CuratorFramework own = socket != null ? start(builder(servers).sessionTimeoutMs(TIMEOUT_MS).zkClientConfig(config))
                : closeLater(new Quorate.Builder(Map.of()).servers(servers)
                        .curator(curator -> curator.sessionTimeoutMs(TIMEOUT_MS)).connect());
        return new DistributedLock(own, path, options).call(held -> {
            AtomicBoolean hasMoved = new AtomicBoolean();
            own.getConnectionStateListenable().addListener((same, state) -> hasMoved.set(state == ConnectionState.RECONNECTED));
            second.heal();
            first.freeze();
            await(() -> hasMoved.get() || held.isStopping());
            first.heal();
            return !held.isStopping();
        });
    }

    @Test
    void oneAddressGetsAFourthProbeAfterAMove() throws Exception {
        try (ServerSocket balancer = new ServerSocket(0, 4, InetAddress.getByName("127.0.0.1"))) {
            Probe probe = new Probe((InetSocketAddress) balancer.getLocalSocketAddress(), new ZKClientConfig(),
                    SECONDS.toNanos(600));
            probe.start("127.0.0.1:" + balancer.getLocalPort(), 1);
            balancer.setSoTimeout(60_000);
            for (int count = 0; count < 4; count++) {
                balancer.accept().close();
            }
            probe.close();
        }
    }

    @Test
    void slowWritesPreventAMoveThroughOneAddress() throws Exception {
        try (ServerSocket balancer = new ServerSocket(0, 4, InetAddress.getByName("127.0.0.1"))) {
            Probe probe = new Probe((InetSocketAddress) balancer.getLocalSocketAddress(), new ZKClientConfig(),
                    SECONDS.toNanos(600));
            probe.start("127.0.0.1:" + balancer.getLocalPort(), 0);
            try (Socket accepted = balancer.accept()) {
                accepted.getInputStream().readNBytes(4);
                accepted.getOutputStream().write("Mode: follower\nWrites: slow\n".getBytes(UTF_8));
            }
            await(() -> probe.answers() != Silence.Answers.NONE);
            assertEquals(Silence.Answers.CURRENT, probe.answers());
            probe.close();
        }
    }

    @Test
    void aServerThatAnswersOrClosesAProbeIsNotSilent() throws Exception {
        for (String reply : List.of("", "srvr is not executed because it is not in the whitelist.")) {
            try (ServerSocket current = new ServerSocket(0, 1, InetAddress.getLoopbackAddress())) {
                Probe probe = new Probe((InetSocketAddress) current.getLocalSocketAddress(), new ZKClientConfig(),
                        SECONDS.toNanos(600));
                probe.start(quorate.connect(), 0);
                try (Socket accepted = current.accept()) {
                    accepted.getInputStream().readNBytes(4);
                    await(() -> probe.answers() == Silence.Answers.OTHER);
                    accepted.getOutputStream().write(reply.getBytes(UTF_8));
                }
                await(() -> probe.answers() == Silence.Answers.CURRENT);
                probe.close();
            }
        }
    }
}
