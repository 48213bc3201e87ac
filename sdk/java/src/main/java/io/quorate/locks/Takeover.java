package io.quorate.locks;

import static java.util.concurrent.TimeUnit.MILLISECONDS;

import io.quorate.locks.LockException.IncompatiblePath;
import java.io.IOException;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import org.apache.curator.framework.AuthInfo;
import org.apache.curator.utils.ZKPaths;
import org.apache.zookeeper.KeeperException;
import org.apache.zookeeper.Op;
import org.apache.zookeeper.Watcher.Event.KeeperState;
import org.apache.zookeeper.ZooKeeper;
import org.apache.zookeeper.client.ZKClientConfig;
import org.apache.zookeeper.data.Stat;

/** Resumes the session of a process that has exited, and closes it. After any failure, the session expires as usual. */
final class Takeover {
    /** How long recording the cause may delay the release of the locks. */
    private static final long REPORT_MS = 1000;
    private static final long POLL_MS = 5;

    private final Ticket ticket;
    private final String servers;
    private final int timeoutMs;
    private final Tls tls;
    private final ZKClientConfig config;
    private final List<AuthInfo> identities;

    Takeover(Ticket ticket, String servers, int timeoutMs, Tls tls, ZKClientConfig config, List<AuthInfo> identities) {
        this.ticket = ticket;
        // The session may hold locks outside the chroot.
        this.servers = servers.split("/", 2)[0];
        this.timeoutMs = timeoutMs;
        this.tls = tls;
        this.config = config;
        this.identities = identities;
    }

    /** Returns false if no server has responded within the timeout. */
    boolean attempt() {
        CompletableFuture<Boolean> resumed = new CompletableFuture<>();
        try {
            ZooKeeper handle = new ZooKeeper(servers, timeoutMs, event -> {
                if (event.getState() != KeeperState.Disconnected) {
                    resumed.complete(event.getState() == KeeperState.SyncConnected);
                }
            }, ticket.session, ticket.password, false, new Servers(servers, tls), config);
            identities.forEach(identity -> handle.addAuthInfo(identity.getScheme(), identity.getAuth()));
            Boolean isResumed = resumed.completeOnTimeout(null, timeoutMs, MILLISECONDS).join();
            if (Boolean.TRUE.equals(isResumed)) {
                Tenure.LOG.info("closing the session 0x{}, whose process has exited", Long.toHexString(ticket.session));
                CompletableFuture.runAsync(() -> reportKilled(handle), Session.THREADS).exceptionally(error -> null)
                        .completeOnTimeout(null, REPORT_MS, MILLISECONDS).join();
            }
            close(handle);
            return isResumed != null;
        } catch (IOException | InterruptedException | RuntimeException error) {
            Tenure.LOG.warn("cannot close the session 0x{}, so it has to expire", Long.toHexString(ticket.session), error);
            return true;
        }
    }

    /** Returns when the server has responded. The client's own method then sleeps for 100 ms, which would delay startup. */
    private static void close(ZooKeeper handle) throws InterruptedException {
        Session.THREADS.execute(() -> {
            try {
                handle.close();
            } catch (InterruptedException error) {
                Tenure.LOG.debug("closing the previous session was interrupted");
            }
        });
        while (handle.getState().isAlive()) {
            MILLISECONDS.sleep(POLL_MS);
        }
    }

    /** Only the history of the locks depends on this. */
    private static void reportKilled(ZooKeeper handle) {
        try {
            for (String node : handle.getEphemerals()) {
                ZKPaths.PathAndNode parts = ZKPaths.getPathAndNode(node);
                if (Layout.hasMark(parts.getNode()) && !Layout.isCompanion(parts.getNode())) {
                    markKilled(handle, parts.getPath(), parts.getNode());
                }
            }
        } catch (KeeperException | InterruptedException error) {
            Tenure.LOG.debug("cannot record that a holder was killed", error);
        }
    }

    private static void markKilled(ZooKeeper handle, String path, String name) throws KeeperException, InterruptedException {
        Stat stat = new Stat();
        byte[] data = handle.getData(path, false, stat);
        for (String recipe : List.of(Layout.LOCK, Layout.ELECTION)) {
            try {
                LockRecord record = LockRecord.parse(path, recipe, data, stat.getVersion(), stat.getMzxid());
                if (record.holder().equals(name)) {
                    handle.multi(List.of(Op.check(path + "/" + name, -1),
                            Op.setData(path, record.killed().encode(), record.version)));
                }
            } catch (IncompatiblePath | KeeperException.NoAuthException error) {
                Tenure.LOG.trace("not recording a cause in {} as a {}", path, recipe, error);
            }
        }
    }
}
