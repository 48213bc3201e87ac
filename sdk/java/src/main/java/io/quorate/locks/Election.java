package io.quorate.locks;

import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import org.apache.curator.framework.CuratorFramework;

/** One candidate in a leader election. */
public final class Election implements AutoCloseable {
    private final Target target;
    private CompletableFuture<Void> returned = CompletableFuture.completedFuture(null);
    private volatile Tenure term;
    private volatile boolean isClosed;
    private volatile boolean hasFailed;

    /** Uses the election at {@code path} in the client's namespace, which is created when it is first used. */
    public Election(CuratorFramework client, String path) {
        this(client, path, Options.DEFAULT);
    }

    /** Uses the election at {@code path} with these options. */
    public Election(CuratorFramework client, String path, Options options) {
        target = new Target(client, path, Layout.ELECTION, options);
    }

    /** Runs {@code work} on this thread for each term, until {@link #close}, or until it ends without a stop signal. */
    public void run(Work work) throws Exception {
        CompletableFuture<Void> own = new CompletableFuture<>();
        synchronized (this) {
            if (!returned.isDone()) {
                throw new IllegalStateException("this candidate is already running for " + target.path + ": create another");
            }
            returned = own;
        }
        hasFailed = false;
        try {
            boolean isAgain = true;
            while (isAgain && !isClosed) {
                isAgain = serve(work);
            }
        } catch (Exception | Error error) {
            hasFailed = true;
            throw error;
        } finally {
            own.complete(null);
        }
    }

    /** Returns true if a stop signal has ended the term. */
    private boolean serve(Work work) throws Exception {
        Tenure tenure = new Tenure(target);
        term = tenure;
        try {
            return !isClosed && tenure.run(Long.MAX_VALUE, work) && tenure.wasStopped();
        } catch (Exception error) {
            if (!tenure.wasStopped() || isClosed && !(error instanceof LockException.Stopped)) {
                throw error;
            }
            if (!isClosed) {
                Tenure.LOG.warn("the term at {} has ended", target.path, error);
            }
            return true;
        }
    }

    /** The liveness probe: false while work outlives its lease, and after {@link #run} has thrown. */
    public boolean isLive() {
        Tenure tenure = term;
        return !hasFailed && (tenure == null || !tenure.isOverdue());
    }

    /** Signals the work to stop, and waits until {@link #run} has resigned, unless the work itself closes or exits. */
    @Override
    public void close() {
        CompletableFuture<Void> running;
        synchronized (this) {
            isClosed = true;
            running = returned;
        }
        Tenure tenure = term;
        if (tenure != null) {
            tenure.stop(Tenure.SHUT_DOWN, "the process is shutting down");
        }
        while (!running.isDone() && (tenure == null || !tenure.isWorker() && !tenure.isExiting())) {
            running.copy().completeOnTimeout(null, Session.RETRY_NS, TimeUnit.NANOSECONDS).join();
        }
    }
}
