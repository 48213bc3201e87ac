package io.quorate.locks;

import static java.util.concurrent.TimeUnit.MILLISECONDS;
import static java.util.concurrent.TimeUnit.NANOSECONDS;

import java.io.IOException;
import java.net.InetSocketAddress;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.TimeoutException;
import java.util.function.BiConsumer;
import java.util.function.Supplier;
import org.apache.curator.framework.AuthInfo;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.framework.imps.CuratorFrameworkState;
import org.apache.curator.utils.ZookeeperFactory;
import org.apache.zookeeper.KeeperException;
import org.apache.zookeeper.Watcher.Event.KeeperState;
import org.apache.zookeeper.ZooKeeper;
import org.apache.zookeeper.client.ConnectStringParser;
import org.apache.zookeeper.client.ZKClientConfig;

/** Starts one client for {@link Quorate}, and opens each of its sessions. */
final class Connector {
    /** How long startup waits for the closing of a dead process's session, which then continues in the background. */
    private static final long TAKEOVER_MS = 1000;
    private static final long DIAGNOSIS_DELAY_MS = 1000;

    private final CuratorFrameworkFactory.Builder curator;
    private final String servers;
    private final int timeoutMs;
    private final ZKClientConfig config;
    private final Tls tls;
    private final List<AuthInfo> identities;
    private final CompletableFuture<Void> ended = new CompletableFuture<>();
    private TicketFile ticketFile;
    private TicketFile jobTicketFile;
    /** Null if the program has chosen the session timeout. */
    private JobSession jobSession;
    private volatile boolean hasLoginFailed;
    private volatile Probe.Diagnosis cause = new Probe.Diagnosis("no response", false);

    Connector(CuratorFrameworkFactory.Builder curator, Map<String, String> variables) throws IOException {
        this.curator = curator;
        servers = curator.getEnsembleProvider().getConnectionString();
        timeoutMs = curator.getSessionTimeoutMs();
        ZKClientConfig settings = curator.getZkClientConfig() != null ? curator.getZkClientConfig() : new ZKClientConfig();
        try {
            if (new ConnectStringParser(servers).getServerAddresses().isEmpty()) {
                throw new IllegalArgumentException("it names no server");
            }
        } catch (IllegalArgumentException error) {
            throw new IllegalArgumentException("\"" + servers + "\" is not a valid connect string (" + error.getMessage()
                    + "): use HOST:PORT,HOST:PORT", error);
        }
        tls = new Tls(variables);
        tls.configure(settings);
        Login login = new Login(variables.get("QUORATE_AUTH"));
        login.configure(settings);
        config = Login.permittingPasswords(settings);
        identities = new ArrayList<>(login.identities);
        if (curator.getAuthInfos() != null) {
            identities.addAll(curator.getAuthInfos());
        }
    }

    /** {@code ticketPath} may be null. */
    CuratorFramework connect(Path ticketPath, boolean hasJobSession) throws IOException, InterruptedException, LockException {
        long deadline = System.nanoTime() + MILLISECONDS.toNanos(timeoutMs);
        // With a configuration of its own, Curator would bypass the factory.
        CuratorFramework client = curator.authorization(identities).zkClientConfig(null)
                .zookeeperFactory(factory(() -> ticketFile, this::shareLogin)).build();
        CompletableFuture<Void> takeover = CompletableFuture.completedFuture(null);
        if (ticketPath != null) {
            ticketFile = TicketFile.claim(ticketPath, client);
            jobTicketFile = ticketFile.forJobs();
            takeover = CompletableFuture.allOf(takeOver(ticketFile, client), takeOver(jobTicketFile, client));
        }
        if (hasJobSession) {
            jobSession = new JobSession(client, factory(() -> jobTicketFile, (scheme, secret) -> { }));
        }
        boolean isStarted = false;
        try {
            client.start();
            diagnoseLater(new Servers(servers, tls));
            if (awaitSession(client, deadline)) {
                takeover.completeOnTimeout(null, TAKEOVER_MS, MILLISECONDS).join();
            }
            isStarted = true;
            return client;
        } finally {
            ended.complete(null);
            if (!isStarted) {
                abandon(client);
            }
        }
    }

    /** Closes the session of the file's previous owner, as soon as a server responds. */
    private CompletableFuture<Void> takeOver(TicketFile file, CuratorFramework client) {
        Ticket old = file.read().orElse(null);
        if (old == null) {
            file.discardPrevious();
            return CompletableFuture.completedFuture(null);
        }
        Takeover takeover = new Takeover(old, servers, timeoutMs, tls, config, identities);
        return CompletableFuture.runAsync(() -> {
            while (client.getState() != CuratorFrameworkState.STOPPED) {
                if (takeover.attempt()) {
                    file.discardPrevious();
                    return;
                }
            }
        }, Session.THREADS);
    }

    private void shareLogin(String scheme, byte[] secret) {
        if (jobSession != null) {
            jobSession.addAuthInfo(scheme, secret);
        }
    }

    /** Closing waits for the current connection attempt, unless the thread is interrupted. */
    private static void abandon(CuratorFramework client) {
        boolean wasInterrupted = Thread.interrupted();
        Thread.currentThread().interrupt();
        client.close();
        if (!wasInterrupted) {
            Thread.interrupted();
        }
    }

    /** Returns false in an outage. A response also proves that the server has accepted the login. */
    private boolean awaitSession(CuratorFramework client, long deadline) throws InterruptedException, LockException {
        while (!hasLoginFailed && System.nanoTime() - deadline < 0) {
            try {
                Requests.stat(client.getZookeeperClient().getZooKeeper(), "/").get(deadline - System.nanoTime(), NANOSECONDS);
                if (!hasLoginFailed) {
                    return true;
                }
            } catch (ExecutionException error) {
                KeeperException.Code code = ((KeeperException) error.getCause()).code();
                if (code == KeeperException.Code.NOAUTH && !hasLoginFailed) {
                    return true;
                }
                hasLoginFailed |= !Requests.isTransient(error.getCause());
                MILLISECONDS.sleep(10);
            } catch (TimeoutException error) {
                break;
            } catch (InterruptedException error) {
                throw error;
            } catch (Exception error) {
                throw new LockException("cannot start a client for " + servers + ": " + error, error);
            }
        }
        if (hasLoginFailed) {
            throw new LockException("cannot log in to " + servers + ": check QUORATE_AUTH or the JAAS configuration",
                    new KeeperException.AuthFailedException());
        }
        Probe.Diagnosis found = cause;
        String failure = "cannot connect to " + servers + " within " + timeoutMs + " ms (" + found.text() + ")";
        if (found.isRejection()) {
            throw new LockException.Unavailable(failure + ": check QUORATE_CA, QUORATE_CERT and QUORATE_SERVER_NAME");
        }
        Tenure.LOG.warn("{}; still trying in the background: check that the servers are running, and the variables "
                + "QUORATE_SERVER and QUORATE_CA", failure);
        return false;
    }

    /** ZooKeeper's client only logs why it cannot connect, so a slow start is accompanied by probes. */
    private void diagnoseLater(Servers probed) {
        CompletableFuture.delayedExecutor(DIAGNOSIS_DELAY_MS, MILLISECONDS, Session.THREADS).execute(() -> {
            if (!ended.isDone() && !cause.isRejection()) {
                InetSocketAddress address = probed.next(0);
                diagnoseLater(probed);
                note(Probe.explain(address, config, timeoutMs, ended));
            }
        });
    }

    /** A rejected certificate outweighs another server that is down. */
    private synchronized void note(Probe.Diagnosis found) {
        if (!cause.isRejection()) {
            cause = found;
        }
    }

    /** Opens the successive sessions of one Curator client. {@code file} yields null if there is no ticket file. */
    private ZookeeperFactory factory(Supplier<TicketFile> file, BiConsumer<String, byte[]> onLogin) {
        return (connectString, sessionMs, watcher, canBeReadOnly) -> {
            CompletableFuture<ZooKeeper> handle = new CompletableFuture<>();
            handle.complete(new Handle(connectString, sessionMs, event -> {
                if (event.getState() == KeeperState.AuthFailed) {
                    hasLoginFailed = true;
                }
                // Responses follow this event on the same thread, so the ticket is stored before the session holds a lock.
                if (file.get() != null && event.getState() == KeeperState.SyncConnected) {
                    file.get().write(handle.join());
                }
                watcher.process(event);
            }, canBeReadOnly, tls, config, onLogin));
            return handle.join();
        };
    }
}
