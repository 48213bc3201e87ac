package io.quorate.locks;

import static java.nio.charset.StandardCharsets.UTF_8;
import static java.util.concurrent.TimeUnit.MILLISECONDS;

import java.io.IOException;
import java.net.InetSocketAddress;
import java.net.Proxy;
import java.net.Socket;
import java.security.GeneralSecurityException;
import java.util.Collections;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.atomic.AtomicReference;
import java.util.concurrent.locks.LockSupport;
import javax.net.ssl.SSLException;
import javax.net.ssl.SSLParameters;
import javax.net.ssl.SSLSocket;
import org.apache.zookeeper.client.ConnectStringParser;
import org.apache.zookeeper.client.ZKClientConfig;
import org.apache.zookeeper.common.ClientX509Util;
import org.apache.zookeeper.common.X509Exception;

/** One round of concurrent {@code srvr} commands, on new connections to the current server and the other listed ones. */
final class Probe {
    /** Each address takes a thread. A larger list is sampled. */
    private static final int OTHERS_MAX = 16;
    /**
     * The probes of a lone address, which may be a balancer. A round after an odd number of moves has one more, so that
     * a round robin cannot return the client to the silent server twice in a row.
     */
    private static final int BALANCED_PROBES = 3;
    private static final int REPLY_BYTES = 4096;

    final InetSocketAddress current;

    private final ZKClientConfig config;
    private final int timeoutMs;
    private final CompletableFuture<Void> closed = new CompletableFuture<>();
    private final AtomicInteger others = new AtomicInteger();
    private final AtomicReference<InetSocketAddress> other = new AtomicReference<>();
    private volatile boolean hasCurrentAnswered;

    private enum Outcome { SERVING, NO_BETTER, CLOSED, UNAVAILABLE }

    /** Why a server grants no session. A rejection of either side's certificate will not end without a change. */
    record Diagnosis(String text, boolean isRejection) { }

    Probe(InetSocketAddress current, ZKClientConfig config, long timeoutNs) {
        this.current = current;
        this.config = config;
        timeoutMs = (int) (timeoutNs / 1_000_000);
    }

    void start(String connectString, int moves) {
        List<InetSocketAddress> listed = new ConnectStringParser(connectString).getServerAddresses();
        Collections.shuffle(listed);
        CompletableFuture<?>[] lookups = listed.stream().limit(OTHERS_MAX)
                .map(server -> CompletableFuture.runAsync(() -> resolve(server), Session.THREADS))
                .toArray(CompletableFuture<?>[]::new);
        CompletableFuture.allOf(lookups).thenRun(() -> {
            for (int count = 0; count < BALANCED_PROBES + moves % 2 && others.get() == 0; count++) {
                Session.THREADS.execute(this::askBalancer);
            }
        });
    }

    /** Describes the response of one server, or the reason for its absence, for an error message. */
    static Diagnosis explain(InetSocketAddress address, ZKClientConfig config, int timeoutMs, CompletableFuture<Void> closed) {
        Socket socket = new Socket(Proxy.NO_PROXY);
        closed.thenRun(() -> discard(socket));
        try {
            String reply = send(socket, address, config, timeoutMs, true);
            String text = reply.isEmpty() ? "the server has closed the connection: it may require TLS, or have too many clients"
                    : hasNoQuorum(reply) ? "the server has no quorum" : "the server responds, but has granted no session";
            return new Diagnosis(address + ": " + text, false);
        } catch (IOException | X509Exception error) {
            return new Diagnosis(address + ": " + error, isRejection(error));
        } finally {
            discard(socket);
        }
    }

    /** A handshake that merely ends does not count, because a load balancer without servers causes that too. */
    private static boolean isRejection(Exception error) {
        return error instanceof X509Exception || error instanceof SSLException
                && (error.getCause() instanceof GeneralSecurityException || String.valueOf(error).contains("fatal alert"));
    }

    Silence.Answers answers() {
        return hasCurrentAnswered ? Silence.Answers.CURRENT : other() != null ? Silence.Answers.OTHER : Silence.Answers.NONE;
    }

    /** Returns the first other server that has answered, or null. */
    InetSocketAddress other() {
        return other.get();
    }

    void close() {
        closed.complete(null);
    }

    private void resolve(InetSocketAddress server) {
        for (InetSocketAddress address : Addresses.SYSTEM.resolve(List.of(server))) {
            int count = address.equals(current) ? 0 : others.incrementAndGet();
            if (count == 1) {
                Session.THREADS.execute(this::askCurrent);
            }
            if (count > 0 && count <= OTHERS_MAX) {
                Session.THREADS.execute(() -> askOther(address));
            }
        }
    }

    /** A server that closes the probe, for example because of maxClientCnxns, is not silent. */
    private void askCurrent() {
        hasCurrentAnswered = ask(current) != Outcome.UNAVAILABLE;
    }

    /** A new connection would gain nothing if the server has no peers, or if every commit is slow. */
    private void askBalancer() {
        Outcome outcome = ask(current);
        if (outcome == Outcome.NO_BETTER) {
            hasCurrentAnswered = true;
        } else if (outcome == Outcome.SERVING) {
            other.set(current);
        }
    }

    /** Repeats the command, because a server does not serve during an election. */
    private void askOther(InetSocketAddress address) {
        for (int attempt = 0; attempt < 4 && !closed.isDone() && other() == null; attempt++) {
            Outcome outcome = ask(address);
            if (outcome == Outcome.SERVING || outcome == Outcome.NO_BETTER) {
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
            String reply = send(socket, address, config, timeoutMs, false);
            if (reply.isEmpty()) {
                return Outcome.CLOSED;
            }
            if (hasNoQuorum(reply)) {
                return Outcome.UNAVAILABLE;
            }
            return reply.contains("Mode: standalone") || reply.contains("Writes: slow") ? Outcome.NO_BETTER : Outcome.SERVING;
        } catch (IOException | X509Exception error) {
            Tenure.LOG.debug("the probe of {} has failed: {}", address, error.toString());
            return socket.isConnected() ? Outcome.CLOSED : Outcome.UNAVAILABLE;
        } finally {
            discard(socket);
        }
    }

    private static boolean hasNoQuorum(String reply) {
        return reply.contains("not currently serving") || reply.contains("Mode: read-only") || reply.contains("Leader: unknown");
    }

    private static String send(Socket socket, InetSocketAddress address, ZKClientConfig config, int timeoutMs,
            boolean checksName) throws IOException, X509Exception {
        socket.connect(address, timeoutMs);
        socket.setSoTimeout(timeoutMs);
        Socket stream = config.getBoolean(ZKClientConfig.SECURE_CLIENT) ? secure(socket, address, config, checksName) : socket;
        stream.getOutputStream().write("srvr".getBytes(UTF_8));
        return new String(stream.getInputStream().readNBytes(REPLY_BYTES), UTF_8);
    }

    private static Socket secure(Socket socket, InetSocketAddress address, ZKClientConfig config, boolean checksName)
            throws IOException, X509Exception {
        try (ClientX509Util tls = new ClientX509Util()) {
            SSLSocket stream = (SSLSocket) tls.createSSLContext(config).getSocketFactory()
                    .createSocket(socket, address.getHostString(), address.getPort(), true);
            if (checksName) {
                SSLParameters parameters = stream.getSSLParameters();
                parameters.setEndpointIdentificationAlgorithm("HTTPS");
                stream.setSSLParameters(parameters);
            }
            return stream;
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
