package io.quorate.locks;

import io.quorate.locks.JobStatus.State;
import java.time.Duration;
import java.time.Instant;
import java.util.concurrent.CompletableFuture;
import java.util.function.BooleanSupplier;

/** One turn at a job's lock: chooses a period, records its start, runs the work, and records the result before the release. */
final class Attempt {
    /** Decides under the lock. */
    interface Choice {
        /** Returns the period to run, or null. {@code last} is null if the job has never run. */
        Period of(JobStatus last) throws Exception;
    }

    final Acquisition acquisition;

    private final Target lock;
    private final Session session;
    private final JobRecord record;
    private JobStatus begun;
    private long beganNs;
    private boolean isDone;
    private Exception unrecorded;

    Attempt(Target job, Target lock, Session session, long limitNs) {
        this.lock = lock;
        this.session = session;
        record = new JobRecord(job, session);
        acquisition = new Acquisition(lock, session, limitNs, true);
    }

    boolean hasBegun() {
        return begun != null;
    }

    /** Returns true if the work has failed, and the servers have not rejected the record of that. */
    boolean hasFailed() {
        return hasBegun() && unrecorded == null && acquisition.tenure.hasFailed();
    }

    /**
     * Returns true if this attempt has completed a period.
     *
     * @param isPatient whether finished work should still wait for the end of an outage, so that it is not repeated
     */
    boolean run(Calls calls, Choice choice, JobWork work, BooleanSupplier isPatient) throws Exception {
        acquisition.beforeRelease(() -> finish(isPatient));
        try {
            if (!calls.run(acquisition, held -> begin(held, choice, work))) {
                Tenure.LOG.warn("not running the job: another host has held {} for the whole interval", lock.path);
            }
        } catch (LockException.Lost error) {
            // The fenced write proves that the lock was lost only afterwards.
            if (!isDone) {
                throw error;
            }
        }
        if (unrecorded != null) {
            throw unrecorded;
        }
        return isDone;
    }

    private void begin(Lease held, Choice choice, JobWork work) throws Exception {
        // The stop signal interrupts this wait.
        Wait wait = new Wait(session, lock.path, Wait.FOREVER);
        JobStatus last = record.read(wait, true);
        Period period = choice.of(last);
        if (period != null) {
            if (last != null && last.state() != State.DONE && Period.compare(period.name, last.period()) > 0) {
                Tenure.LOG.error("abandoning the period {} under {} after {} attempts, because a later one is due",
                        last.period(), lock.path, last.attempt());
            }
            JobStatus status = JobStatus.begin(last, period, lock.identity, held.token(), Instant.now());
            record.write(wait, acquisition.holder(), status, false);
            begun = status;
            beganNs = System.nanoTime();
            held.check();
            JobRun run = new JobRun(acquisition.tenure, status);
            work.run(run);
            run.refuseIfSignalled();
        }
    }

    /**
     * Starts the write of the result, which continues through any outage, and waits for it while the caller may.
     * The write succeeds only if no other host has taken over, so finished work also counts after the lease has ended.
     * A run that has ended early and is lost writes nothing, and counts like a crash.
     */
    private CompletableFuture<?> finish(BooleanSupplier isPatient) {
        Tenure tenure = acquisition.tenure;
        Throwable failure = tenure.failure();
        if (begun == null || failure != null && tenure.loss != null) {
            return CompletableFuture.completedFuture(null);
        }
        State outcome = failure == null ? State.DONE : tenure.hasFailed() ? State.FAILED : State.STOPPED;
        CompletableFuture<Void> written =
                write(begun.end(outcome, String.valueOf(failure), Duration.ofNanos(System.nanoTime() - beganNs)));
        boolean isInterrupted = Thread.interrupted();
        try {
            while (true) {
                boolean mayOutlastLease = outcome == State.DONE && !isInterrupted;
                // The work may have used up the interrupt of an enclosing lock, which would overrun during this wait.
                BooleanSupplier mayWait = () -> tenure.releaseLimitNs() > 0
                        || mayOutlastLease && !tenure.isEnclosingUnconfirmed() && isPatient.getAsBoolean();
                try {
                    Wait wait = Wait.asLongAs(session, lock.path, mayWait);
                    written.whenComplete((none, error) -> wait.wake());
                    wait.until(written::isDone, Wait.FOREVER);
                    wait.get(written);
                    isDone = outcome == State.DONE;
                    break;
                } catch (InterruptedException error) {
                    isInterrupted = true;
                }
            }
        } catch (Wait.Over over) {
            unrecorded = failure != null ? null : new LockException.Unavailable("the period " + begun.period() + " under "
                    + lock.path + " has finished, but no server has recorded that yet, so it may run again; "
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

    private CompletableFuture<Void> write(JobStatus ended) {
        CompletableFuture<Void> written = new CompletableFuture<>();
        Session.THREADS.execute(() -> {
            try {
                record.write(new Wait(session, lock.path, Wait.FOREVER), acquisition.holder(), ended, true);
                written.complete(null);
            } catch (Exception | Error error) {
                written.completeExceptionally(error);
            }
        });
        return written;
    }
}
