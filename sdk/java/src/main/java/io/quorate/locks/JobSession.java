package io.quorate.locks;

import static java.util.concurrent.TimeUnit.MILLISECONDS;

import java.nio.ByteBuffer;
import java.util.LinkedHashSet;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import org.apache.curator.CuratorZookeeperClient;
import org.apache.curator.ensemble.fixed.FixedEnsembleProvider;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.framework.api.CuratorEventType;
import org.apache.curator.utils.ZookeeperFactory;
import org.apache.zookeeper.Watcher;
import org.apache.zookeeper.ZooKeeper;

/** The second session of a client from {@link Quorate}. It holds the locks of jobs, and outlasts an outage of 20 s. */
final class JobSession {
    static final int TIMEOUT_MS = 40_000;

    /** How long closing the client waits for a silent server to close this session. */
    private static final long CLOSE_MS = 2000;
    private static final Map<CuratorZookeeperClient, JobSession> OWNERS = new ConcurrentHashMap<>();

    private final CuratorFramework first;
    private final ZookeeperFactory factory;
    private final Set<Credential> credentials = new LinkedHashSet<>();
    /** Null until a job needs it. */
    private CuratorFramework second;
    private ZooKeeper handle;
    private boolean isClosed;

    private record Credential(String scheme, ByteBuffer secret) { }

    /** Offers a second session to the jobs of {@code first}, until that client is closed. */
    JobSession(CuratorFramework first, ZookeeperFactory factory) {
        this.first = first;
        this.factory = factory;
        OWNERS.put(first.getZookeeperClient(), this);
        first.getCuratorListenable().addListener((client, event) -> {
            if (event.getType() == CuratorEventType.CLOSING) {
                close();
            }
        });
    }

    /** Returns the session for the lock of a long job. That is the client's own, if the program has chosen its timeout. */
    static Session of(CuratorFramework client) {
        JobSession own = OWNERS.get(client.getZookeeperClient());
        CuratorFramework opened = own == null ? null : own.open();
        return opened == null ? Session.of(client) : Session.of(opened, true);
    }

    /** Repeats a login of the first session. */
    void addAuthInfo(String scheme, byte[] secret) {
        synchronized (credentials) {
            if (credentials.add(new Credential(scheme, ByteBuffer.wrap(secret.clone()))) && handle != null) {
                handle.addAuthInfo(scheme, secret);
            }
        }
    }

    /** Paths and ACLs come from the first client, so this one needs no namespace or ACL provider. */
    private synchronized CuratorFramework open() {
        if (second == null && !isClosed) {
            CuratorZookeeperClient connection = first.getZookeeperClient();
            second = CuratorFrameworkFactory.builder().ensembleTracker(false).ensembleProvider(new FixedEnsembleProvider("-") {
                @Override
                public String getConnectionString() {
                    return connection.getCurrentConnectionString();
                }
            }).sessionTimeoutMs(TIMEOUT_MS).retryPolicy(connection.getRetryPolicy()).zookeeperFactory(this::newHandle).build();
            second.start();
        }
        return second;
    }

    private ZooKeeper newHandle(String servers, int timeoutMs, Watcher watcher, boolean canBeReadOnly) throws Exception {
        ZooKeeper opened = factory.newZooKeeper(servers, timeoutMs, watcher, canBeReadOnly);
        synchronized (credentials) {
            credentials.forEach(it -> opened.addAuthInfo(it.scheme, it.secret.array()));
            handle = opened;
        }
        return opened;
    }

    private synchronized void close() {
        isClosed = true;
        OWNERS.remove(first.getZookeeperClient());
        if (second != null) {
            long limitMs = second.getZookeeperClient().isConnected() ? CLOSE_MS : 0;
            CompletableFuture.runAsync(second::close, Session.THREADS).completeOnTimeout(null, limitMs, MILLISECONDS).join();
        }
    }
}
