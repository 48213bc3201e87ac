package io.quorate.locks;

import static java.nio.charset.StandardCharsets.UTF_8;
import static java.util.concurrent.TimeUnit.MILLISECONDS;

import java.io.IOException;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.net.Proxy;
import java.net.Socket;
import java.net.UnknownHostException;
import java.util.Collections;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.atomic.AtomicReference;
import java.util.concurrent.locks.LockSupport;
import org.apache.zookeeper.client.ConnectStringParser;
import org.apache.zookeeper.client.ZKClientConfig;
import org.apache.zookeeper.common.ClientX509Util;
import org.apache.zookeeper.common.X509Exception;

/** One round of concurrent {@code srvr} commands, on new connections to the current server and the other listed ones. */
final class Probe {
    /** Each address takes a thread. A larger list is sampled. */
    private static final int OTHERS_MAX = 16;
    private static final int REPLY_BYTES = 4096;

    final InetSocketAddress current;

    private final ZKClientConfig config;
    private final int timeoutMs;
    private final CompletableFuture<Void> closed = new CompletableFuture<>();
    private final AtomicInteger others = new AtomicInteger();
    private final AtomicReference<InetSocketAddress> other = new AtomicReference<>();
    private volatile boolean isCurrentSilent;

    private enum Outcome { SERVING, CLOSED, UNAVAILABLE }

    Probe(InetSocketAddress current, ZKClientConfig config, long timeoutNs) {
        this.current = current;
        this.config = config;
        timeoutMs = (int) (timeoutNs / 1_000_000);
    }

    void start(String connectString) {
        List<InetSocketAddress> listed = new ConnectStringParser(connectString).getServerAddresses();
        Collections.shuffle(listed);
        listed.stream().limit(OTHERS_MAX).forEach(server -> Session.THREADS.execute(() -> resolve(server)));
    }

    Silence.Answers answers() {
        if (other() == null) {
            return Silence.Answers.NONE;
        }
        return isCurrentSilent ? Silence.Answers.ONLY_OTHER : Silence.Answers.CURRENT;
    }

    /** Returns the first other server that has answered, or null. */
    InetSocketAddress other() {
        return other.get();
    }

    void close() {
        closed.complete(null);
    }

    private void resolve(InetSocketAddress server) {
        try {
            for (InetAddress host : InetAddress.getAllByName(server.getHostString())) {
                InetSocketAddress address = new InetSocketAddress(host, server.getPort());
                int count = address.equals(current) ? 0 : others.incrementAndGet();
                if (count == 1) {
                    Session.THREADS.execute(this::askCurrent);
                }
                if (count > 0 && count <= OTHERS_MAX) {
                    Session.THREADS.execute(() -> askOther(address));
                }
            }
        } catch (UnknownHostException error) {
            Tenure.LOG.debug("cannot resolve {}", server, error);
        }
    }

    /** A server that closes the probe, for example because of maxClientCnxns, is not silent. */
    private void askCurrent() {
        isCurrentSilent = true;
        isCurrentSilent = ask(current) == Outcome.UNAVAILABLE;
    }

    /** Repeats the command, because a server does not serve during an election. */
    private void askOther(InetSocketAddress address) {
        for (int attempt = 0; attempt < 4 && !closed.isDone() && other() == null; attempt++) {
            if (ask(address) == Outcome.SERVING) {
                other.compareAndSet(null, address);
            } else {
                LockSupport.parkNanos(MILLISECONDS.toNanos(timeoutMs) / 32);
            }
        }
    }

    private Outcome ask(InetSocketAddress address) {
        Socket socket = new Socket(Proxy.NO_PROXY);
        closed.thenRun(() -> discard(socket));
        try {
            socket.connect(address, timeoutMs);
            socket.setSoTimeout(timeoutMs);
            Socket stream = config.getBoolean(ZKClientConfig.SECURE_CLIENT) ? secure(socket, address) : socket;
            stream.getOutputStream().write("srvr".getBytes(UTF_8));
            String reply = new String(stream.getInputStream().readNBytes(REPLY_BYTES), UTF_8);
            if (reply.isEmpty()) {
                return Outcome.CLOSED;
            }
            boolean hasNoQuorum = reply.contains("not currently serving") || reply.contains("Mode: read-only")
                    || reply.contains("Leader: unknown");
            return hasNoQuorum ? Outcome.UNAVAILABLE : Outcome.SERVING;
        } catch (IOException | X509Exception error) {
            Tenure.LOG.debug("the probe of {} has failed: {}", address, error.toString());
            return socket.isConnected() ? Outcome.CLOSED : Outcome.UNAVAILABLE;
        } finally {
            discard(socket);
        }
    }

    private Socket secure(Socket socket, InetSocketAddress address) throws IOException, X509Exception {
        try (ClientX509Util tls = new ClientX509Util()) {
            return tls.createSSLContext(config).getSocketFactory()
                    .createSocket(socket, address.getHostString(), address.getPort(), true);
        }
    }

    private static void discard(Socket socket) {
        try {
            socket.close();
        } catch (IOException error) {
            Tenure.LOG.trace("cannot close a probe", error);
        }
    }
}
