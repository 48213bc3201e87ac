package io.quorate.locks;

import static java.util.concurrent.TimeUnit.NANOSECONDS;

import java.util.Collections;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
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
    /** Leaves a long session time to reconnect after an outage of half its timeout. */
    private static final long HEARTBEAT_MAX_NS = 2_000_000_000;
    private static final String ENSEMBLE = "/zookeeper/ensemble";
    private static final int CACHED_MAX = 1024;
    private static final int WARNINGS_MAX = 64;
    private static final int DIAGNOSIS_MS = 1000;

    /** This is a {@link JobSession}. */
    final boolean isForJobs;
    final Monitor monitor = new Monitor(this);
    final Failover failover = new Failover(this);
    final LocalQueues queues = new LocalQueues();
    /** The marks of the znodes that this client is deleting. */
    final Set<String> leaving = ConcurrentHashMap.newKeySet();
    /** Paths that belong to their recipe, each with its nested locks that are named like a semaphore's holders. */
    final Map<String, Set<String>> checkedPaths = cache();
    /** For each path, a time shortly after the last release that had a successor. */
    final Map<String, Long> contendedUntil = cache();
    /** Other contenders' identities, by the tag in their names. */
    final Map<String, String> identities = cache();

    private final Set<String> warnedPaths = ConcurrentHashMap.newKeySet();
    private final CuratorFramework client;
    private final Evidence evidence = new Evidence(Clock.processStart());
    private final Semaphore hurry = new Semaphore(0);
    /** The handle of the session in {@code evidence}. Curator replaces its handle for each new session. */
    private ZooKeeper confirmed;
    /** Heartbeats that were answered since the last failure. */
    private volatile long streak;
    private volatile boolean isHeartbeatPending;
    private volatile long answeredAt = Clock.now();
    private volatile ZooKeeper lastHandle;
    private volatile CompletableFuture<Thread> eventThread;

    private Session(CuratorFramework client, boolean isForJobs) {
        this.client = client;
        this.isForJobs = isForJobs;
    }

    static Session of(CuratorFramework client) {
        return of(client, false);
    }

    static Session of(CuratorFramework client, boolean isForJobs) {
        if (client.getState() != CuratorFrameworkState.STARTED) {
            throw new IllegalStateException("cannot use a lock: the Curator client is not started");
        }
        return SESSIONS.computeIfAbsent(client.getZookeeperClient(), key -> {
            Session session = new Session(client, isForJobs);
            THREADS.execute(session::beat);
            THREADS.execute(session.monitor);
            return session;
        });
    }

    /** Returns the current handle. Its requests bypass Curator's retries, which would hide an unknown outcome. */
    ZooKeeper handle() throws KeeperException {
        try {
            ZooKeeper handle = client.getZookeeperClient().getZooKeeper();
            if (handle != null) {
                if (handle != lastHandle) {
                    eventThread = Requests.eventThread(handle);
                    lastHandle = handle;
                }
                return handle;
            }
        } catch (Exception error) {
            Tenure.LOG.debug("Curator has no connection", error);
        }
        throw new KeeperException.ConnectionLossException();
    }

    /** Returns the last result of {@link #handle}, which can block while Curator replaces a session. */
    ZooKeeper lastHandle() {
        return lastHandle;
    }

    /** Returns true on the thread that delivers this client's responses. */
    boolean isEventThread() {
        Thread current = Thread.currentThread();
        if (!current.getClass().getName().endsWith("ClientCnxn$EventThread")) {
            return false;
        }
        try {
            handle();
        } catch (KeeperException error) {
            return false;
        }
        // The event thread cannot identify itself while it is in this call.
        return eventThread.copy().completeOnTimeout(current, Wait.POLL_NS, NANOSECONDS).join() == current;
    }

    String servers() {
        String servers = client.getZookeeperClient().getCurrentConnectionString();
        return servers != null ? servers : "";
    }

    boolean hasSameServers(Session other) {
        return this == other || !servers().isEmpty() && servers().equals(other.servers());
    }

    boolean isLeaving(String name) {
        return name.length() > Layout.MARK_LENGTH && leaving.contains(name.substring(0, Layout.MARK_LENGTH));
    }

    /** Returns true once per path, and for a limited number of paths. */
    boolean shouldWarn(String path) {
        return warnedPaths.size() < WARNINGS_MAX && warnedPaths.add(path);
    }

    /** Returns true from the sending of a heartbeat until one succeeds. */
    boolean isHeartbeatPending() {
        return isHeartbeatPending;
    }

    void wakeHeartbeat() {
        hurry.release();
    }

    boolean isClosed() {
        return client.getState() == CuratorFrameworkState.STOPPED;
    }

    boolean isConnected() {
        return client.getZookeeperClient().isConnected();
    }

    /** Returns true if no heartbeat has been answered for half the timeout, in which at least three are due. */
    boolean isSilent() {
        return Clock.now() - answeredAt >= timeoutNs() / 2;
    }

    LockException unavailable(String what) {
        return new LockException.Unavailable(what + ": the ensemble has not answered in time; check " + servers());
    }

    /** Logs why a call is waiting, if no server has responded for a timeout. Returns true if so. */
    boolean reportOutage(String path) {
        long silentNs = Clock.now() - answeredAt;
        if (silentNs < linkTimeoutNs()) {
            return false;
        }
        THREADS.execute(() -> {
            String cause = lastHandle instanceof Handle own && own.servers().last() != null ? " (" + Probe.explain(
                    own.servers().last(), own.getClientConfig(), DIAGNOSIS_MS, new CompletableFuture<>()).text() + ")" : "";
            Tenure.LOG.warn("still waiting for {}: no server of {} has responded for {} s{}", path, servers(),
                    NANOSECONDS.toSeconds(silentNs), cause);
        });
        return true;
    }

    /** Returns the timeout by which silence is judged. A job session must reconnect as quickly as an ordinary one. */
    long linkTimeoutNs() {
        return isForJobs ? Math.min(timeoutNs(), Quorate.SESSION_TIMEOUT_MS * 1_000_000L) : timeoutNs();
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

    /** Returns a map that evicts its least recently used entry. */
    static <V> Map<String, V> cache() {
        return Collections.synchronizedMap(new LinkedHashMap<>(16, 0.75f, true) {
            private static final long serialVersionUID = 1;

            @Override
            protected boolean removeEldestEntry(Map.Entry<String, V> eldest) {
                return size() > CACHED_MAX;
            }
        });
    }

    /** A handle that is being closed can drop a request, so the wait has a limit. */
    private void sync(ZooKeeper handle) throws KeeperException, InterruptedException {
        try {
            Requests.sync(handle).get(timeoutNs(), NANOSECONDS);
        } catch (ExecutionException error) {
            throw (KeeperException) error.getCause();
        } catch (TimeoutException error) {
            throw new KeeperException.OperationTimeoutException();
        }
    }

    private void beat() {
        while (!isClosed()) {
            try {
                long pauseNs = RETRY_NS;
                try {
                    isHeartbeatPending = true;
                    pauseNs = sendHeartbeat();
                    isHeartbeatPending = false;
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
            // Only Quorate has this virtual znode. The chroot of a program's own client hides it, which is safe.
            Stat stat = new Stat();
            if (handle instanceof Handle own) {
                stat = own.statOutsideChroot(ENSEMBLE);
            } else {
                handle.getData(ENSEMBLE, false, stat);
            }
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
        answeredAt = answered;
        long negotiatedNs = handle.getSessionTimeout() * 1_000_000L;
        if (negotiatedNs <= 0) {
            return RETRY_NS;
        }
        synchronized (this) {
            streak = handle == confirmed ? streak + 1 : 1;
            if (handle instanceof Handle own) {
                evidence.openedAfter = own.createdAt;
            }
            evidence.add(handle.getSessionId(), negotiatedNs, sent, answered, isQuorate);
            confirmed = handle;
            notifyAll();
            return isQuorate ? Math.min(evidence.timeoutNs / 6, HEARTBEAT_MAX_NS) : evidence.timeoutNs / 12;
        }
    }
}
