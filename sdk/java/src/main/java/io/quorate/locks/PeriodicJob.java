package io.quorate.locks;

import static java.util.concurrent.TimeUnit.NANOSECONDS;

import java.time.Duration;
import java.time.Instant;
import java.util.Optional;
import org.apache.curator.framework.CuratorFramework;
import org.apache.zookeeper.KeeperException.BadVersionException;

/**
 * A job that runs once per period, on one of several processes. Its znode holds the latest result, and the child {@code lock} is
 * a {@link DistributedLock}. The other libraries and {@code quorate lock --every} can share it. Threads can share this object.
 */
public final class PeriodicJob implements AutoCloseable {
    private static final int ATTEMPTS = 10;
    private static final Duration RETRY_DELAY = Duration.ofSeconds(30);
    /** How often an idle loop polls the record and the wall clock, which may have been adjusted. */
    private static final long POLL_NS = 60_000_000_000L;

    private final Target target;
    private final Target lock;
    private final Calls calls = new Calls();

    /** Uses the job at {@code path} in the client's namespace, which is created when it is first used. */
    public PeriodicJob(CuratorFramework client, String path) {
        this(client, path, Options.DEFAULT);
    }

    /** Uses the job at {@code path}, with these options for its lock. */
    public PeriodicJob(CuratorFramework client, String path, Options options) {
        target = new Target(client, path, JobStatus.RECIPE, options);
        lock = new Target(client, path + "/lock", Layout.LOCK, options);
    }

    /**
     * Makes one attempt at the period that contains the current time, unless that is done or a later one has begun. Call it from
     * a scheduler on every host. The call waits for another host's attempt for up to one interval, and retries one that
     * fails or crashes.
     * Periods are counted from 1970 in UTC, and named after their start: {@code 2026-12-22} or {@code 2026-12-22T14:05:00Z}.
     *
     * @return true if this call did the work
     * @throws LockException.Unavailable if an outage outlasts both the interval and the session timeout
     * @throws LockException.IncompatiblePath if the record is more than one interval in the future
     * @throws LockException.Stopped if the stop signal came before the work returned, or the job is closed
     * @throws Exception whatever else the work throws, after it has been recorded
     */
    public boolean runOnce(Duration interval, JobWork work) throws Exception {
        long seconds = Period.seconds(interval);
        Instant time = Instant.now();
        return runOnce(last -> {
            // Skewed clocks explain the next period, but not a later one.
            if (last != null && Period.compare(last.period(), periodAt(Instant.now().plus(interval), seconds, last).name) > 0) {
                throw new LockException.IncompatiblePath("cannot run " + target.path + ": " + last.identity() + " has begun the "
                        + "future period " + last.period() + ": check the clocks and whether the interval has changed, "
                        + "and reset the job with `quorate set " + target.path + " ''`");
            }
            return periodAt(time, seconds, last);
        }, NANOSECONDS.convert(interval), work);
    }

    /**
     * Like {@link #runOnce(Duration, JobWork)}, for a named period, and waits without a limit. Names are ordered as text,
     * with embedded numbers compared by value, as in {@code 2026-W9} and {@code 2026-W10}.
     */
    public boolean runOnce(String period, JobWork work) throws Exception {
        if (period.isEmpty()) {
            throw new IllegalArgumentException("the period's name is empty: use a name such as 2026-12-22");
        }
        return runOnce(last -> new Period(period, null, null), Wait.FOREVER, work);
    }

    private boolean runOnce(Attempt.Choice due, long limitNs, JobWork work) throws Exception {
        Session session = session();
        JobRecord record = new JobRecord(target, session);
        long start = System.nanoTime();
        long outageNs = Math.max(limitNs, session.timeoutNs());
        Attempt.Choice uncovered = last -> {
            Period period = due.of(last);
            return last != null && last.covers(period.name) ? null : period;
        };
        if (uncovered.of(read(session, record, outageNs)) == null) {
            return false;
        }
        while (true) {
            long remainingNs = limitNs == Wait.FOREVER ? limitNs : Math.max(0, limitNs - (System.nanoTime() - start));
            Attempt attempt = new Attempt(target, lock, limitNs >= POLL_NS ? JobSession.of(target.client) : session, remainingNs);
            try {
                return attempt.run(calls, uncovered, work, () -> !calls.isClosed() && System.nanoTime() - start < outageNs);
            } catch (LockException.Stopped | BadVersionException error) {
                if (attempt.hasBegun() || !mayRepeat(attempt, error)) {
                    throw error;
                }
            }
        }
    }

    /**
     * Runs {@code work} for each period, here or in another process, until {@link #close}. An exception of the work is logged
     * and recorded, and the period is retried after 30 s. After 10 attempts, a later period that is due replaces it.
     * Of the periods that no process has started, only the latest runs.
     */
    public void run(Duration interval, JobWork work) throws Exception {
        run(interval, RETRY_DELAY, work);
    }

    /** Like {@link #run(Duration, JobWork)}, with another delay between a failure and the next attempt. */
    public void run(Duration interval, Duration retryAfter, JobWork work) throws Exception {
        if (retryAfter.isNegative()) {
            throw new IllegalArgumentException("the retry delay " + retryAfter + " is negative: pass zero or more");
        }
        long seconds = Period.seconds(interval);
        Session session = session();
        JobRecord record = new JobRecord(target, session);
        while (!calls.isClosed()) {
            Attempt attempt = new Attempt(target, lock, session, Wait.FOREVER);
            try {
                JobStatus last = read(session, record, Wait.FOREVER);
                Period due = periodAt(Instant.now(), seconds, last);
                if (JobStatus.next(last, due, ATTEMPTS) != null) {
                    attempt.run(calls, latest -> chooseNext(seconds, retryAfter, latest), work, () -> !calls.isClosed());
                } else {
                    idle(session, due, last);
                }
            } catch (Exception error) {
                if (calls.isClosed() && error instanceof LockException.Stopped && !(error instanceof LockException.Lost)) {
                    return;
                }
                if (!attempt.hasFailed() && !mayRepeat(attempt, error)) {
                    throw error;
                }
                Tenure.LOG.warn("a run of the job {} has not finished, and will be retried", target.path, error);
            }
        }
    }

    /** Returns true if a stop signal or a concurrent change has ended the attempt, and the caller may continue. */
    private boolean mayRepeat(Attempt attempt, Exception error) {
        boolean isContended = !attempt.hasBegun() && error instanceof BadVersionException;
        boolean isFenced = error instanceof LockException.Lost && attempt.acquisition.tenure.hasStarted();
        return !calls.isClosed() && (isContended || isFenced || attempt.acquisition.tenure.wasStopped());
    }

    /** The retry delay passes under the lock, so that it applies to all processes. */
    private Period chooseNext(long seconds, Duration retryAfter, JobStatus last) throws Exception {
        if (last != null) {
            NANOSECONDS.sleep(NANOSECONDS.convert(last.retryIn(retryAfter, Instant.now())));
        }
        return JobStatus.next(last, periodAt(Instant.now(), seconds, last), ATTEMPTS);
    }

    private void idle(Session session, Period due, JobStatus last) throws InterruptedException {
        if (Period.compare(due.name, last.period()) < 0) {
            Tenure.LOG.warn("{} has run the period {} of {}, which is in the future: check the clocks and whether the "
                    + "interval has changed", last.identity(), last.period(), target.path);
        }
        long pauseNs = Math.min(POLL_NS, NANOSECONDS.convert(Duration.between(Instant.now(), due.end)));
        try {
            Wait.asLongAs(session, lock.path, () -> !calls.isClosed() && !session.isClosed()).until(() -> false, pauseNs);
        } catch (Wait.Over over) {
            Tenure.LOG.trace("the job {} or its client is closed", target.path);
        }
    }

    /** Returns the latest run, unless the job has never run. It throws {@link LockException.Unavailable} in an outage. */
    public Optional<JobStatus> status() throws Exception {
        Session session = session();
        try {
            return Optional.ofNullable(new JobRecord(target, session).read(new Wait(session, lock.path, 0), false));
        } catch (Wait.Over over) {
            throw session.unavailable("cannot read the job " + target.path);
        }
    }

    /**
     * Signals this object's work to stop, and waits for its release, unless the work itself closes or exits.
     * {@link #run} returns, and waiting and later calls of {@code runOnce} throw {@link LockException.Stopped}.
     */
    @Override
    public void close() {
        calls.close();
    }

    private Session session() {
        Session session = Session.of(target.client);
        if (session.isEventThread()) {
            throw new IllegalStateException("cannot use the job " + target.path + " on the client's event thread, which must "
                    + "deliver the responses: run this listener or watcher on an executor");
        }
        return session;
    }

    private Period periodAt(Instant time, long seconds, JobStatus last) throws LockException {
        return Period.at(time, seconds, last == null ? null : last.zone(), target.path);
    }

    private JobStatus read(Session session, JobRecord record, long limitNs) throws Exception {
        long start = System.nanoTime();
        Wait wait = Wait.asLongAs(session, lock.path, () -> !calls.isClosed() && System.nanoTime() - start < limitNs);
        try {
            wait.check();
            return record.read(wait, true);
        } catch (Wait.Over over) {
            throw calls.isClosed() ? new LockException.Stopped("the job " + target.path + " is closed", null)
                    : session.unavailable("cannot read the job " + target.path);
        }
    }
}
