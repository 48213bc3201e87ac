package io.quorate.locks;

import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import org.apache.curator.framework.CuratorFramework;

/** One candidate in a leader election. */
public final class Election implements AutoCloseable {
    private final Target target;
    private final Calls calls = new Calls();
    private volatile CompletableFuture<Void> returned = CompletableFuture.completedFuture(null);
    private volatile Tenure term;
    private volatile boolean hasFailed;

    /** Uses the election at {@code path} in the client's namespace, which is created when it is first used. */
    public Election(CuratorFramework client, String path) {
        this(client, path, Options.DEFAULT);
    }

    /** Uses the election at {@code path} with these options. */
    public Election(CuratorFramework client, String path, Options options) {
        target = new Target(client, path, Layout.ELECTION, options);
    }

    /**
     * Runs {@code work} on this thread for each term, until {@link #close}, or until it ends without a stop signal.
     *
     * @throws LockException.Lost if the last term may have overlapped with another leader's. An earlier loss is logged.
     */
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
            while (isAgain && !calls.isClosed()) {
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
        Acquisition acquisition = new Acquisition(target, Wait.FOREVER, false);
        Tenure tenure = acquisition.tenure;
        term = tenure;
        try {
            return calls.run(acquisition, work) && tenure.wasStopped();
        } catch (Exception error) {
            boolean isClosed = calls.isClosed();
            boolean mayOverlap = error instanceof LockException.Lost && tenure.hasStarted();
            if (mayOverlap) {
                // Also logged if it is thrown, because the JVM may exit as soon as close returns.
                Tenure.LOG.error("the work at {} may have overlapped with another holder's", target.path, error);
            }
            if (!tenure.wasStopped() || isClosed && (mayOverlap || !(error instanceof LockException.Stopped))) {
                throw error;
            }
            if (!isClosed && !mayOverlap) {
                Tenure.LOG.warn("the term at {} has ended", target.path, error);
            }
            return true;
        }
    }

    /** Returns the current leader without campaigning. Use it for routing or display: it may be out of date. */
    public Optional<Leader> leader() throws Exception {
        return Leader.read(target);
    }

    /** The liveness probe: false while work outlives its lease, and after {@link #run} has thrown. */
    public boolean isLive() {
        Tenure tenure = term;
        return !hasFailed && (tenure == null || !tenure.isOverdue());
    }

    /** Signals the work to stop, and waits until {@link #run} has resigned, unless the work itself closes or exits. */
    @Override
    public void close() {
        calls.close();
        Calls.await(term, returned);
    }
}
