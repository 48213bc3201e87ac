package io.quorate.locks;

import static java.util.concurrent.TimeUnit.NANOSECONDS;

import io.quorate.locks.JobRecord.Outcome;
import io.quorate.locks.JobRecord.Runner;
import io.quorate.locks.JobRecord.Verdict;
import io.quorate.locks.JobStatus.State;
import io.quorate.locks.JobStore.Snapshot;
import java.util.LinkedHashSet;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.function.BiFunction;
import java.util.function.BooleanSupplier;
import org.apache.zookeeper.data.Stat;

/** One turn at a job's lock: decides, records the start of any run, runs the work, and records the result before the release. */
final class Attempt {
    final Tenure tenure;
    /** The decision under the lock. It is null if the lock stayed taken. */
    Verdict verdict;

    private final Target job;
    private final Target lock;
    private final Session session;
    private final Acquisition acquisition;
    /** The run whose start was sent to the servers, or null. */
    private Decision.Run begun;
    /** The servers' time minus {@link Clock#now}, in milliseconds. */
    private long serversOffsetMs;
    private long beganNs;
    private boolean hasWorked;
    private boolean isDone;
    private Exception unrecorded;

    Attempt(Target job, Target lock, Session session, long limitNs) {
        this.job = job;
        this.lock = lock;
        this.session = session;
        acquisition = new Acquisition(lock, session, limitNs, true);
        tenure = acquisition.tenure;
    }

    /** Returns true if the work was started. */
    boolean hasWorked() {
        return hasWorked;
    }

    /** Returns true if the work has failed, and the servers have not rejected the record of that. */
    boolean hasFailed() {
        return hasWorked && unrecorded == null && tenure.hasFailed();
    }

    /** Returns this holder with the servers' present time, once it has the lock. */
    Runner runner() {
        return new Runner(lock.identity, tenure.token(), JobRecord.clampMs(serversOffsetMs + NANOSECONDS.toMillis(Clock.now())));
    }

    /**
     * Returns normally if there was nothing to run, or if the period is recorded as done.
     *
     * @param isPatient whether finished work should still wait for the end of an outage, so that it is not repeated
     */
    void run(Calls calls, BiFunction<JobRecord, Runner, Verdict> decide, JobWork work, BooleanSupplier isPatient)
            throws Exception {
        acquisition.beforeRelease(() -> finish(isPatient));
        try {
            calls.run(acquisition, held -> {
                if (begin(decide) instanceof Decision.Run run) {
                    tenure.runAsJob(lease -> {
                        lease.check();
                        hasWorked = true;
                        beganNs = System.nanoTime();
                        work.run(new JobRun(tenure, run));
                    });
                }
            });
        } catch (LockException.Lost error) {
            // The record proves that no other attempt had begun.
            if (!isDone) {
                throw error;
            }
        }
        if (unrecorded != null) {
            throw unrecorded;
        }
    }

    /** The stop signal interrupts these waits. */
    private Decision begin(BiFunction<JobRecord, Runner, Verdict> decide) throws Exception {
        Session first = Session.of(job.client);
        if (first != session) {
            // The work reads through the program's own session, whose server may lag.
            new JobStore(job, first, new Wait(first, job.path, Wait.FOREVER)).sync();
        }
        JobStore store = new JobStore(job, session, new Wait(session, job.path, Wait.FOREVER));
        Place holder = acquisition.place();
        // A commit whose response is lost may have stored these.
        Set<Notice> notices = new LinkedHashSet<>();
        Snapshot read;
        do {
            read = store.read();
            Stat own = store.stat(holder.node());
            if (own == null) {
                tenure.lose("the holder's znode was deleted");
                tenure.check();
            }
            serversOffsetMs = own.getCtime() - NANOSECONDS.toMillis(holder.sentAt);
            verdict = decide.apply(read.record(), runner());
            notices.addAll(verdict.notices());
            begun = verdict.decision() instanceof Decision.Run run ? run : null;
        } while (!store.commit(read, holder.node()));
        notices.forEach(it -> it.log(job.path));
        return verdict.decision();
    }

    /** Returns null for a run that the loss of a lock has ended. The next holder counts that like a crash. */
    private Outcome outcome() {
        if (tenure.failure() == null) {
            return new Outcome(State.DONE, null);
        }
        if (hasWorked && tenure.hasFailed()) {
            return new Outcome(State.FAILED, tenure.failure().toString());
        }
        boolean isLost = tenure.loss != null || Tenure.UNCONFIRMED.equals(tenure.cause) || tenure.isEnclosingUnconfirmed();
        return isLost && hasWorked ? null : new Outcome(State.STOPPED, null);
    }

    /** Starts the write of the result, which continues through any outage, and waits for it while the caller may. */
    private CompletableFuture<?> finish(BooleanSupplier isPatient) {
        Outcome outcome = begun == null ? null : outcome();
        if (outcome == null) {
            return CompletableFuture.completedFuture(null);
        }
        Throwable failure = tenure.failure();
        CompletableFuture<Void> written = write(outcome, hasWorked ? NANOSECONDS.toMillis(System.nanoTime() - beganNs) : 0);
        boolean isInterrupted = Thread.interrupted();
        try {
            while (true) {
                boolean mayOutlastLease = failure == null && !isInterrupted;
                // The work may have used up the interrupt of an enclosing lock, which would overrun during this wait.
                BooleanSupplier mayWait = () -> !tenure.isEnclosingUnconfirmed()
                        && (tenure.releaseLimitNs() > 0 || mayOutlastLease && isPatient.getAsBoolean());
                try {
                    Wait wait = Wait.asLongAs(session, job.path, mayWait);
                    written.whenComplete((none, error) -> wait.wake());
                    wait.until(written::isDone, Wait.FOREVER);
                    wait.get(written);
                    isDone = failure == null;
                    break;
                } catch (InterruptedException error) {
                    isInterrupted = true;
                }
            }
        } catch (Wait.Over over) {
            unrecorded = failure != null ? null : new LockException.Unavailable("the period " + begun.period() + " of "
                    + job.path + " has finished, but no server has recorded that yet, so it may run again; "
                    + "retrying in the background: check " + session.servers());
        } catch (Exception error) {
            unrecorded = error;
            if (failure != null) {
                failure.addSuppressed(error);
            }
        } finally {
            if (isInterrupted) {
                Thread.currentThread().interrupt();
            }
        }
        return written;
    }

    /** The write depends on the record and not on the holder's znode, so a later session can make it. */
    private CompletableFuture<Void> write(Outcome outcome, long tookMs) {
        Runner runner = runner();
        CompletableFuture<Void> written = new CompletableFuture<>();
        Session.THREADS.execute(() -> {
            try {
                JobStore store = new JobStore(job, session, new Wait(session, job.path, Wait.FOREVER));
                Snapshot read;
                do {
                    read = store.read();
                    if (!read.record().finish(begun.period(), runner, outcome, tookMs) && hasWorked) {
                        throw new LockException.Lost("cannot record the period " + begun.period() + " of " + job.path
                                + ": its lock was lost, and another attempt has begun", null);
                    }
                } while (!store.commit(read, null));
                written.complete(null);
            } catch (Exception | Error error) {
                Tenure.LOG.warn("the result of the period {} of {} is not recorded: {}", begun.period(), job.path, "" + error);
                written.completeExceptionally(error);
            }
        });
        return written;
    }
}
