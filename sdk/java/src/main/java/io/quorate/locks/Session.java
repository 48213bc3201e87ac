package io.quorate.locks;

import static java.util.concurrent.TimeUnit.NANOSECONDS;

import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Executor;
import java.util.concurrent.Executors;
import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeoutException;
import org.apache.curator.CuratorZookeeperClient;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.imps.CuratorFrameworkState;
import org.apache.zookeeper.KeeperException;
import org.apache.zookeeper.Op;
import org.apache.zookeeper.ZooKeeper;
import org.apache.zookeeper.data.Stat;

/** One heartbeat for each client, which establishes how long its session is certain to live. It ends with the client. */
final class Session {
    // Parts of the session timeout, counted from the last confirmation. Work starts only if the next one is due before STOP.
    // After a gap in the heartbeats, that takes a quarter on ZooKeeper.
    static final double START = 3.0 / 8;
    static final double STEADY_START = 5.0 / 8;
    static final double STOP = 2.0 / 3;
    static final double END = 11.0 / 12;
    static final long RETRY_NS = 100_000_000;
    static final Executor THREADS = Executors.newCachedThreadPool(task -> {
        Thread thread = new Thread(task, "quorate-locks");
        thread.setDaemon(true);
        return thread;
    });

    private static final Map<CuratorZookeeperClient, Session> SESSIONS = new ConcurrentHashMap<>();

    private final CuratorFramework client;
    private final Evidence evidence = new Evidence(Clock.processStart());
    private final Semaphore hurry = new Semaphore(0);
    /** The handle of the session in {@code evidence}. Curator replaces its handle for each new session. */
    private ZooKeeper confirmed;
    /** Heartbeats that were answered since the last failure. */
    private volatile long streak;

    private Session(CuratorFramework client) {
        this.client = client;
    }

    static Session of(CuratorFramework client) {
        if (client.getState() != CuratorFrameworkState.STARTED) {
            throw new IllegalStateException("cannot use a lock: the Curator client is not started");
        }
        return SESSIONS.computeIfAbsent(client.getZookeeperClient(), key -> {
            Session session = new Session(client);
            THREADS.execute(session::beat);
            return session;
        });
    }

    /** Returns the current handle. Its requests bypass Curator's retries, which would hide an unknown outcome. */
    ZooKeeper handle() throws KeeperException {
        try {
            ZooKeeper handle = client.getZookeeperClient().getZooKeeper();
            if (handle != null) {
                return handle;
            }
        } catch (Exception error) {
            Tenure.LOG.debug("Curator has no connection", error);
        }
        throw new KeeperException.ConnectionLossException();
    }

    boolean isClosed() {
        return client.getState() == CuratorFrameworkState.STOPPED;
    }

    boolean isConnected() {
        return client.getZookeeperClient().isConnected();
    }

    boolean isSteady() {
        return streak > 3;
    }

    synchronized long timeoutNs() {
        return evidence.timeoutNs;
    }

    /** Returns true if the session {@code id}, which was confirmed once, is known to have ended. */
    synchronized boolean hasEnded(long id) {
        return isClosed() || id != evidence.id || !confirmed.getState().isAlive();
    }

    /** Returns the part of its timeout that has passed since the session {@code id} was confirmed. */
    synchronized double age(long id) {
        if (id == 0 || id != evidence.id) {
            return Double.POSITIVE_INFINITY;
        }
        long negotiatedNs = confirmed.getSessionTimeout() * 1_000_000L;
        long timeoutNs = negotiatedNs > 0 ? Math.min(negotiatedNs, evidence.timeoutNs) : evidence.timeoutNs;
        return (double) (Clock.now() - evidence.at) / timeoutNs;
    }

    /** Returns true if work may start in the session {@code id}. Otherwise, waits briefly for a heartbeat. */
    synchronized boolean confirm(long id) throws InterruptedException {
        if (age(id) >= (isSteady() ? STEADY_START : START)) {
            if (id != evidence.id) {
                hurry.release();
            }
            NANOSECONDS.timedWait(this, RETRY_NS);
        }
        return age(id) < (isSteady() ? STEADY_START : START);
    }

    /** Completes a future from a callback of ZooKeeper's client. */
    static <T> void complete(CompletableFuture<T> response, int code, String path, T value) {
        if (code == 0) {
            response.complete(value);
        } else {
            KeeperException.Code known = KeeperException.Code.get(code);
            response.completeExceptionally(KeeperException.create(known == null ? KeeperException.Code.APIERROR : known, path));
        }
    }

    /** Returns a response. A handle that is being closed can drop a request, so the wait has a limit. */
    <T> T await(CompletableFuture<T> response) throws KeeperException, InterruptedException {
        try {
            return response.get(timeoutNs(), NANOSECONDS);
        } catch (ExecutionException error) {
            throw (KeeperException) error.getCause();
        } catch (TimeoutException error) {
            throw new KeeperException.OperationTimeoutException();
        }
    }

    void sync(ZooKeeper handle) throws KeeperException, InterruptedException {
        CompletableFuture<Void> response = new CompletableFuture<>();
        handle.sync("/", (code, path, context) -> complete(response, code, path, null), null);
        await(response);
    }

    private void beat() {
        while (!isClosed()) {
            try {
                long pauseNs = RETRY_NS;
                try {
                    pauseNs = sendHeartbeat();
                } catch (KeeperException | RuntimeException error) {
                    streak = 0;
                    Tenure.LOG.debug("a heartbeat has failed: {}", error.toString());
                }
                hurry.drainPermits();
                hurry.tryAcquire(pauseNs, NANOSECONDS);
            } catch (InterruptedException error) {
                Tenure.LOG.debug("the heartbeat was interrupted, and continues");
            }
        }
        SESSIONS.remove(client.getZookeeperClient());
    }

    /** Returns the time until the next one. */
    private long sendHeartbeat() throws KeeperException, InterruptedException {
        ZooKeeper handle = handle();
        boolean isQuorate;
        try {
            // Only Quorate has this virtual znode. A chroot hides it, which is safe.
            Stat stat = new Stat();
            handle.getData("/zookeeper/ensemble", false, stat);
            isQuorate = stat.getCzxid() == 0;
        } catch (KeeperException.NoNodeException | KeeperException.NoAuthException error) {
            isQuorate = false;
        }
        long sent = Clock.now();
        if (isQuorate) {
            sync(handle);
        } else {
            try {
                // A deposed ZooKeeper leader still answers a sync. A transaction needs a quorum, even if its check fails.
                handle.multi(List.of(Op.check("/", -1)));
            } catch (KeeperException.NoNodeException | KeeperException.NoAuthException error) {
                Tenure.LOG.trace("the heartbeat's check has failed", error);
            }
        }
        long answered = Clock.now();
        long negotiatedNs = handle.getSessionTimeout() * 1_000_000L;
        if (negotiatedNs <= 0) {
            return RETRY_NS;
        }
        synchronized (this) {
            streak = handle == confirmed ? streak + 1 : 1;
            evidence.add(handle.getSessionId(), negotiatedNs, sent, answered, isQuorate);
            confirmed = handle;
            notifyAll();
            return evidence.timeoutNs / (isQuorate ? 6 : 12);
        }
    }
}
