package io.quorate.locks;

import static java.util.concurrent.TimeUnit.MILLISECONDS;
import static java.util.concurrent.TimeUnit.NANOSECONDS;

import io.quorate.locks.Decision.Delay;
import io.quorate.locks.JobRecord.Runner;
import io.quorate.locks.JobRecord.Verdict;
import io.quorate.locks.JobStore.Snapshot;
import java.time.Instant;
import java.util.Map;
import java.util.function.BooleanSupplier;
import org.apache.zookeeper.KeeperException;

/** One call of a {@link PeriodicJob}, which carries out the decisions of {@link JobRecord}. */
final class JobCall {
    /** How often a sleeping call polls the record and the wall clock, which may have been adjusted. */
    private static final long POLL_MS = 60_000;
    /** Shorter periods keep the client's own session, so that a crash does not cost several of them. */
    private static final long LONG_SECONDS = 60;
    /** By servers and path, because a program may create an object for each call. */
    private static final Map<String, Cadence> CADENCES = Session.cache();

    private final Target job;
    private final Target lock;
    private final Session session;
    private final Calls calls;
    private final Call call;
    private final JobWork work;
    private final long limitNs;
    private final long start = System.nanoTime();
    private Cadence cadence = new Cadence();
    /** The latest turn at the lock, or null if the current step has not needed one. */
    private Attempt attempt;
    private boolean hasRun;
    private boolean hasRunOwn;
    private Exception firstFailure;
    /** The period whose wait for the servers' clock has been logged. */
    private String earlyPeriod;

    JobCall(Target job, Target lock, Session session, Calls calls, Call call, JobWork work) {
        this.job = job;
        this.lock = lock;
        this.session = session;
        this.calls = calls;
        this.call = call;
        this.work = work;
        Schedule every = call.every();
        limitNs = every == null || call.isLoop() ? Wait.FOREVER
                : MILLISECONDS.toNanos(1000 * every.shortest() * Math.max(1, every.months()));
    }

    /** Returns true if this call has completed a period. */
    boolean runOnce() throws Exception {
        if (call.every() != null) {
            cadence = CADENCES.computeIfAbsent(session.servers() + " " + job.path, key -> new Cadence());
        }
        cadence.onCall(NANOSECONDS.toMillis(Clock.now()));
        try {
            boolean isOver = false;
            while (!isOver) {
                isOver = stepOnce();
            }
        } catch (Exception error) {
            if (firstFailure == null) {
                firstFailure = error;
            } else if (error instanceof InterruptedException) {
                error.addSuppressed(firstFailure);
                firstFailure = error;
            } else if (error != firstFailure) {
                firstFailure.addSuppressed(error);
            }
        }
        cadence.onReturn(NANOSECONDS.toMillis(Clock.now()), firstFailure == null);
        if (firstFailure != null) {
            throw firstFailure;
        }
        return hasRun;
    }

    /** Returns true once the call is over. */
    private boolean stepOnce() throws Exception {
        Verdict verdict;
        try {
            verdict = step();
        } catch (Exception error) {
            boolean hasWorked = attempt != null && attempt.hasWorked();
            if (hasWorked && attempt.hasFailed() && call.catchesUp() && attempt.verdict.decision() instanceof Decision.Run run) {
                Tenure.LOG.warn("the period {} of the job {} has failed: {}", run.period(), job.path, error.toString());
                call.failed().add(run.period());
                firstFailure = firstFailure == null ? error : firstFailure;
                return false;
            }
            if (!hasWorked && error instanceof LockException.Stopped && (hasRunOwn || mayRepeat(error))) {
                return hasRunOwn;
            }
            throw error;
        }
        boolean mayLeave = cadence.expectsAnother(verdict.leftMs());
        switch (verdict.decision()) {
            case Decision.Done _ -> { }
            case Decision.NeedsLock _ -> {
                if (!mayLeave && !hasRunOwn) {
                    throw new LockException.NotAcquired("cannot run the period " + verdict.period() + " of " + job.path
                            + ": another host has held its lock for the whole interval; see `quorate who " + lock.path + "`");
                }
            }
            case Decision.Run run -> {
                hasRun = true;
                hasRunOwn |= run.period().equals(verdict.period());
                boolean isSignalled = attempt.tenure.isSignalled();
                if (call.catchesUp() && isSignalled && !hasRunOwn) {
                    throw new LockException.Stopped("stopped the job " + job.path + " after the period " + run.period() + ": "
                            + attempt.tenure.reason, null);
                }
                return !call.catchesUp() || isSignalled;
            }
            case Decision.Wait(long ms, Delay why) -> {
                if (why != Delay.EARLY && mayLeave) {
                    return true;
                }
                if (why != Delay.EARLY && MILLISECONDS.toNanos(ms) > remainingNs()) {
                    throw why == Delay.CLOCK ? clockSkew(verdict, "has not begun") : new LockException.NotAcquired("cannot run "
                            + "the period " + verdict.period() + " of " + job.path + ": its attempts keep crashing or losing "
                            + "their lock, so the next may begin only in " + ms + " ms");
                }
                sleep(ms);
                return false;
            }
            case Decision.Refuse refuse -> throw refusal(verdict, refuse.why());
        }
        return true;
    }

    /** Runs periods until the job is closed. */
    void loop() throws Exception {
        while (!calls.isClosed()) {
            try {
                Verdict verdict = step();
                switch (verdict.decision()) {
                    case Decision.Run _, Decision.NeedsLock _ -> { }
                    case Decision.Done _ -> sleep(verdict.leftMs());
                    case Decision.Wait wait -> sleep(wait.ms());
                    case Decision.Refuse(Decision.Refusal why) -> {
                        if (why == Decision.Refusal.UNKNOWN_ZONE) {
                            throw refusal(verdict, why);
                        }
                        Tenure.LOG.warn(refusal(verdict, why).getMessage());
                        sleep(verdict.leftMs());
                    }
                }
            } catch (Exception error) {
                if (calls.isClosed() && error instanceof LockException.Stopped && !(error instanceof LockException.Lost)) {
                    return;
                }
                if (!(attempt != null && attempt.hasFailed()) && !mayRepeat(error)) {
                    throw error;
                }
                Tenure.LOG.warn("a run of the job {} has not finished, and will be retried", job.path, error);
            }
        }
    }

    /** Decides, with the lock if necessary, and runs at most one period. {@code NeedsLock} means that the lock stayed taken. */
    private Verdict step() throws Exception {
        attempt = null;
        Verdict verdict = peek();
        if (!(verdict.decision() instanceof Decision.NeedsLock)) {
            return verdict;
        }
        boolean isLong = call.every() == null || call.every().shortest() >= LONG_SECONDS;
        attempt = new Attempt(job, lock, isLong ? JobSession.of(job.client) : session,
                cadence.expectsAnother(verdict.leftMs()) ? 0 : remainingNs());
        attempt.run(calls, this::decide, work, this::isPatient);
        if (attempt.verdict == null) {
            return verdict;
        }
        if (attempt.verdict.decision() instanceof Decision.Wait(_, Delay why) && why == Delay.CLOCK
                && !attempt.verdict.period().equals(earlyPeriod)) {
            earlyPeriod = attempt.verdict.period();
            Tenure.LOG.warn(clockSkew(attempt.verdict, "has not begun").getMessage());
        }
        return attempt.verdict;
    }

    /** Decides without the lock. A period that is done costs one read. */
    private Verdict peek() throws Exception {
        JobStore store = new JobStore(job, session, Wait.asLongAs(session, job.path, isPatientFromNow()));
        try {
            History history = store.peek();
            Verdict verdict = history == null ? null : decide(new JobRecord(history, null, 0), null);
            if (verdict != null && verdict.decision() instanceof Decision.Done) {
                return verdict;
            }
            Snapshot read = store.read();
            verdict = decide(read.record(), null);
            if (verdict.decision() instanceof Decision.Done) {
                adopt(store, read, verdict);
            } else {
                store.prepare();
            }
            return verdict;
        } catch (Wait.Over over) {
            throw calls.isClosed() ? closed() : session.unavailable("cannot read the job " + job.path);
        }
    }

    /** Stores an old host's run in the history, which only saves later calls a read. */
    private void adopt(JobStore store, Snapshot read, Verdict verdict) throws Exception {
        try {
            if (store.commit(read, null)) {
                verdict.notices().forEach(it -> it.log(job.path));
            }
        } catch (KeeperException | Wait.Over error) {
            Tenure.LOG.debug("cannot update the history of {}", job.path, error);
        }
    }

    private Verdict decide(JobRecord record, Runner runner) {
        long nowMs = JobRecord.clampMs(System.currentTimeMillis());
        return record.decide(call.isLoop() ? call.at(nowMs) : call, nowMs, runner, new JdkZones(Instant.ofEpochMilli(nowMs)));
    }

    private long remainingNs() {
        return limitNs == Wait.FOREVER ? limitNs : Math.max(0, limitNs - (System.nanoTime() - start));
    }

    /** Returns a condition for waiting through an outage: until the call's limit, but for at least a session timeout. */
    private BooleanSupplier isPatientFromNow() {
        long from = System.nanoTime();
        return () -> isPatient() || !calls.isClosed() && System.nanoTime() - from < session.timeoutNs();
    }

    private boolean isPatient() {
        return !calls.isClosed() && remainingNs() > 0;
    }

    /** Returns true if a stop signal or the loss of the lock has ended the attempt, and the call may continue. */
    private boolean mayRepeat(Exception error) {
        return attempt != null && !calls.isClosed()
                && (attempt.tenure.wasStopped() || error instanceof LockException.Lost && attempt.tenure.hasStarted());
    }

    /** Ends early if the job or its client is closed, which the next step reports. */
    private void sleep(long ms) throws InterruptedException {
        try {
            Wait.asLongAs(session, job.path, () -> !calls.isClosed() && !session.isClosed())
                    .until(() -> false, MILLISECONDS.toNanos(Math.clamp(ms, 1, POLL_MS)));
        } catch (Wait.Over over) {
            Tenure.LOG.trace("the job {} or its client is closed", job.path);
        }
    }

    private LockException closed() {
        return new LockException.Stopped("the job " + job.path + " is closed", null);
    }

    private LockException refusal(Verdict verdict, Decision.Refusal why) {
        return switch (why) {
            case AHEAD -> clockSkew(verdict, "is far in the future");
            case BEHIND -> clockSkew(verdict, "is over, and a later one has begun");
            case UNKNOWN_PERIOD -> new LockException.UnknownPeriod("cannot tell whether the period " + verdict.period() + " of "
                    + job.path + " is done, because the job's history does not reach back to it: check the period's name, and if "
                    + "it really did not run, use `quorate lock " + job.path + " --every INTERVAL --period " + verdict.period()
                    + " --force -- COMMAND`");
            case UNKNOWN_ZONE -> new LockException.IncompatiblePath("the job " + job.path + " counts days in a time zone that "
                    + "Java does not know, which `quorate get " + job.path + "` shows: update the JDK, name a zone with "
                    + "withZone, or run the job once with `quorate lock --every`, which stores the zone's offsets");
        };
    }

    private LockException clockSkew(Verdict verdict, String state) {
        return new LockException.ClockSkew("by the servers' time, the period " + verdict.period() + " of " + job.path + " "
                + state + ": this host's clock shows " + Instant.ofEpochMilli(System.currentTimeMillis()) + ", and the servers' "
                + Instant.ofEpochMilli(attempt.runner().serversMs()) + "; correct the wrong clock");
    }
}
