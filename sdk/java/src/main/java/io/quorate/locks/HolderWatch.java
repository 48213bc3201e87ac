package io.quorate.locks;

import static java.nio.charset.StandardCharsets.UTF_8;
import static java.util.concurrent.CompletableFuture.completedFuture;

import java.util.concurrent.CompletableFuture;
import java.util.concurrent.atomic.AtomicReference;
import org.apache.zookeeper.KeeperException.BadVersionException;
import org.apache.zookeeper.KeeperException.NoNodeException;
import org.apache.zookeeper.Watcher;
import org.apache.zookeeper.ZooKeeper;

/** Watches a held lock for a revocation or a deletion, records a grant that needed no write, and applies the deadlines. */
final class HolderWatch extends BackgroundTask {
    private final Tenure tenure;
    /** A watch can outlive the tenure, so it refers to this task only until {@link #close}. */
    private final AtomicReference<HolderWatch> open = new AtomicReference<>(this);
    private final Watcher watcher = watcherFor(open);
    private boolean isRecording;
    private boolean isRecorded;

    HolderWatch(Place place, Tenure tenure) {
        super(place);
        this.tenure = tenure;
        // Work that ends within this time needs no watch, and its release is the only write of the record.
        scheduleIn(Monitor.BRIEF_NS);
        place.session.monitor.add(this);
    }

    private static Watcher watcherFor(AtomicReference<HolderWatch> open) {
        return event -> {
            HolderWatch watch = open.get();
            if (watch != null) {
                watch.scheduleIn(0);
                watch.startIfDue();
            }
        };
    }

    void close() {
        open.set(null);
        place.session.monitor.remove(this);
    }

    @Override
    void poll() {
        tenure.supervise();
        super.poll();
    }

    @Override
    CompletableFuture<?> attempt(ZooKeeper handle) {
        isRecording = false;
        if (!tenure.isHeld()) {
            return completedFuture(null);
        }
        // Without the companion, kazoo would take the lock, so its deletion is a loss too.
        CompletableFuture<?> companion = place.companion.isEmpty() ? completedFuture(null)
                : Requests.get(handle, place.target.child(place.companion), watcher);
        return Requests.get(handle, place.node(), watcher).thenCombine(companion, (own, other) -> own).thenCompose(own -> {
            obey(own.value() == null ? "" : new String(own.value(), UTF_8));
            if (place.target.recipe.equals(Layout.ELECTION)) {
                return place.readRecord(handle, watcher).thenAccept(seen -> {
                    place.record = seen;
                    obey(seen.request());
                });
            }
            isRecording = !isRecorded && tenure.isHeld();
            return isRecording ? record(handle) : completedFuture(null);
        });
    }

    private CompletableFuture<Void> record(ZooKeeper handle) {
        return place.takeRecord(handle).thenCompose(seen -> place.recordGrant(handle, seen)).thenAccept(written -> {
            place.record = written;
            isRecorded = true;
        });
    }

    private void obey(String request) {
        String reason = Layout.revocation(request);
        if (reason != null) {
            tenure.stop("requested", reason);
        }
    }

    @Override
    void conclude(Throwable error) {
        if (error == null) {
            return;
        }
        tenure.applyDeadlines();
        if (error instanceof BadVersionException) {
            scheduleIn(0);
        } else if (error instanceof NoNodeException) {
            tenure.lose("the holder's znode was deleted");
        } else if (Requests.isTransient(error)) {
            scheduleIn(Session.RETRY_NS);
        } else if (isRecording) {
            isRecorded = true;
            Tenure.LOG.warn("cannot record the holder of {}: {}", place.target.path, error.toString());
        } else {
            tenure.stop(Tenure.UNCONFIRMED, "cannot watch the lock: " + error);
        }
    }
}
