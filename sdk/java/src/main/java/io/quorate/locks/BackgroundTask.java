package io.quorate.locks;

import static java.util.concurrent.CompletableFuture.completedFuture;

import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import org.apache.zookeeper.KeeperException;
import org.apache.zookeeper.ZooKeeper;

/** Asynchronous requests that are repeated without a thread: the monitor starts each attempt when it is due, one at a time. */
abstract class BackgroundTask {
    final Place place;

    private long dueAt = Long.MAX_VALUE;
    private CompletableFuture<Void> running;
    private ZooKeeper used;

    BackgroundTask(Place place) {
        this.place = place;
    }

    /** Sends the requests. It must not block. */
    abstract CompletableFuture<?> attempt(ZooKeeper handle);

    /** Receives the error of an attempt, or null. */
    abstract void conclude(Throwable error);

    final synchronized void scheduleIn(long delayNs) {
        dueAt = Math.min(dueAt, Clock.now() + delayNs);
    }

    /** Called by the monitor at each tick. */
    void poll() {
        CompletableFuture<Void> dropped;
        synchronized (this) {
            // A handle that is being closed can drop a request.
            dropped = running != null && !used.getState().isAlive() ? running : null;
        }
        if (dropped != null) {
            dropped.completeExceptionally(new KeeperException.SessionExpiredException());
        }
        startIfDue();
    }

    final void startIfDue() {
        CompletableFuture<Void> outcome;
        ZooKeeper handle = place.session.lastHandle();
        synchronized (this) {
            if (running != null || dueAt == Long.MAX_VALUE || Clock.now() < dueAt) {
                return;
            }
            dueAt = Long.MAX_VALUE;
            outcome = new CompletableFuture<>();
            running = outcome;
            used = handle;
        }
        outcome.whenComplete((none, error) -> {
            conclude(error instanceof CompletionException ? error.getCause() : error);
            synchronized (this) {
                running = null;
            }
            startIfDue();
        });
        completedFuture(handle).thenCompose(this::attempt)
                .handle((value, error) -> error == null ? outcome.complete(null) : outcome.completeExceptionally(error));
    }
}
