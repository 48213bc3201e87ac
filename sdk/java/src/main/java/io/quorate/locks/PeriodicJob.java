package io.quorate.locks;

import static java.util.concurrent.TimeUnit.MILLISECONDS;

import java.time.Duration;
import java.time.ZoneId;
import java.util.ArrayList;
import java.util.Objects;
import java.util.Optional;
import org.apache.curator.framework.CuratorFramework;

/**
 * A job that runs once per period, on one of several processes. Its znode holds the latest run, the child {@code periods} the
 * outcome of each period, and the child {@code lock} is a {@link DistributedLock}. The other libraries and
 * {@code quorate lock --every} can share it. Threads can share this object.
 *
 * <p>The {@code with} methods return a changed copy. Closing a job also closes its copies and its original.
 */
public final class PeriodicJob implements AutoCloseable {
    private static final int ATTEMPTS = 10;
    private static final int NAME_CHARACTERS_MAX = 256;
    private static final Duration RETRY_DELAY = Duration.ofSeconds(30);

    private final Target target;
    private final Target lock;
    private final Calls calls;
    private final boolean catchesUp;
    /** Null unless the program names one. */
    private final String zone;
    private final long offsetSeconds;

    /** Uses the job at {@code path} in the client's namespace, which is created when it is first used. */
    public PeriodicJob(CuratorFramework client, String path) {
        this(client, path, Options.DEFAULT);
    }

    /** Uses the job at {@code path}, with these options for its lock. */
    public PeriodicJob(CuratorFramework client, String path, Options options) {
        this(new Target(client, path, JobStatus.RECIPE, options), new Target(client, path + "/lock", Layout.LOCK, options),
                new Calls(), false, null, 0);
    }

    private PeriodicJob(Target target, Target lock, Calls calls, boolean catchesUp, String zone, long offsetSeconds) {
        this.target = target;
        this.lock = lock;
        this.calls = calls;
        this.catchesUp = catchesUp;
        this.zone = zone;
        this.offsetSeconds = offsetSeconds;
    }

    /** Returns a job whose calls first run the missed and unfinished periods, oldest first. See {@link JobRun#period}. */
    public PeriodicJob withCatchUp() {
        return new PeriodicJob(target, lock, calls, true, zone, offsetSeconds);
    }

    /** Returns a job that counts days and months in {@code named}, and not in the zone of the process that created it. */
    public PeriodicJob withZone(ZoneId named) {
        return new PeriodicJob(target, lock, calls, catchesUp, JdkZones.nameOf(named), offsetSeconds);
    }

    /**
     * Returns a job whose periods begin later by {@code offset}, which is whole seconds and shorter than the interval.
     * With an offset, days and months are counted in UTC, unless the job names a zone.
     */
    public PeriodicJob withOffset(Duration offset) {
        if (offset.isNegative() || offset.getNano() != 0) {
            throw new IllegalArgumentException(offset + " is not a valid offset: use whole seconds, at least 0");
        }
        return new PeriodicJob(target, lock, calls, catchesUp, zone, offset.getSeconds());
    }

    /**
     * Makes one attempt at the period that contains the current time, unless that is done. Call it from a scheduler on every
     * host. The call waits for another host's attempt for up to one interval, and retries one that fails or crashes. It does
     * not wait if this process's earlier calls show that another will come within the period.
     * Periods are counted from 1970, and named after their start: {@code 2026-12-22} or {@code 2026-12-22T14:05:00Z}.
     *
     * @return true if this call has completed a period
     * @throws LockException.NotAcquired if the period is not done, and could not begin here within the interval
     * @throws LockException.UnknownPeriod if the record cannot tell whether the period is done
     * @throws LockException.ClockSkew if this host's clock and the servers' disagree about the period
     * @throws LockException.Unavailable if an outage outlasts both the interval and the session timeout
     * @throws LockException.Stopped if the stop signal has ended the work, or the job is closed
     * @throws Exception whatever else the work throws, after it has been recorded; when catching up, the first such exception
     */
    public boolean runOnce(Duration interval, JobWork work) throws Exception {
        return call(schedule(interval), null, null, work).runOnce();
    }

    /** Like {@link #runOnce(Duration, JobWork)}, for a number of months, named like {@code 2026-12}, or else of days. */
    public boolean runOnce(java.time.Period interval, JobWork work) throws Exception {
        return call(schedule(interval), null, null, work).runOnce();
    }

    /**
     * Like {@link #runOnce(Duration, JobWork)}, for a named period, which may be an earlier one. It waits without a limit.
     * Names are ordered as text, with embedded numbers compared by value, as in {@code 2026-W9} and {@code 2026-W10}.
     */
    public boolean runOnce(String period, JobWork work) throws Exception {
        if (period.isEmpty() || period.codePointCount(0, period.length()) > NAME_CHARACTERS_MAX) {
            throw new IllegalArgumentException("a period's name needs 1 to " + NAME_CHARACTERS_MAX + " characters: "
                    + "use a name such as 2026-12-22");
        }
        return call(null, period, null, work).runOnce();
    }

    /**
     * Runs {@code work} for each period, here or in another process, until {@link #close}. An exception of the work is logged
     * and recorded, and the period is retried after 30 s. After 10 attempts, a later period that is due goes first.
     */
    public void run(Duration interval, JobWork work) throws Exception {
        run(interval, RETRY_DELAY, work);
    }

    /** Like {@link #run(Duration, JobWork)}, with another delay between a failure and the next attempt. */
    public void run(Duration interval, Duration retryAfter, JobWork work) throws Exception {
        call(schedule(interval), null, Objects.requireNonNull(retryAfter), work).loop();
    }

    /** Like {@link #run(Duration, JobWork)}, for a number of months or else of days. */
    public void run(java.time.Period interval, JobWork work) throws Exception {
        run(interval, RETRY_DELAY, work);
    }

    /** Like {@link #run(Duration, Duration, JobWork)}, for a number of months or else of days. */
    public void run(java.time.Period interval, Duration retryAfter, JobWork work) throws Exception {
        call(schedule(interval), null, Objects.requireNonNull(retryAfter), work).loop();
    }

    /** Returns the latest run, unless the job has never run. It throws {@link LockException.Unavailable} in an outage. */
    public Optional<JobStatus> status() throws Exception {
        Session session = session();
        try {
            return Optional.ofNullable(new JobStore(target, session, new Wait(session, target.path, 0)).latest());
        } catch (Wait.Over over) {
            throw session.unavailable("cannot read the job " + target.path);
        }
    }

    /**
     * Signals this object's work to stop, and waits for its release, unless the work itself closes or exits.
     * The work is interrupted only while it sleeps or waits for a signal, or if it has a stop action. Busy work may finish.
     * {@link #run} returns, and waiting and later calls of {@code runOnce} throw {@link LockException.Stopped}.
     */
    @Override
    public void close() {
        calls.close();
    }

    private Schedule schedule(Duration interval) {
        return schedule(interval, interval.getNano() == 0 ? interval.getSeconds() : 0, 0);
    }

    private Schedule schedule(java.time.Period interval) {
        return schedule(interval, interval.getDays() * Schedule.DAY, interval.toTotalMonths());
    }

    private Schedule schedule(Object interval, long seconds, long months) {
        if (!Schedule.of(seconds, months, 0, false).isValid()) {
            throw new IllegalArgumentException(interval + " is not a valid interval: use either whole seconds or whole months, "
                    + "from 1 second to 500 years");
        }
        Schedule every = Schedule.of(seconds, months, offsetSeconds, zone != null);
        if (!every.isValid()) {
            throw new IllegalArgumentException("the offset of " + offsetSeconds + " s does not fit into the interval " + interval
                    + ": use less than " + every.shortest() + " s");
        }
        if (zone != null && !every.isZoned()) {
            throw new IllegalArgumentException("a zone applies only to whole days and months: omit withZone for " + interval);
        }
        return every;
    }

    /** Only a loop has a retry delay. */
    private JobCall call(Schedule every, String name, Duration retryAfter, JobWork work) {
        boolean isLoop = retryAfter != null;
        if (isLoop && retryAfter.isNegative()) {
            throw new IllegalArgumentException("the retry delay " + retryAfter + " is negative: pass zero or more");
        }
        Call call = new Call(every, JobRecord.clampMs(System.currentTimeMillis()), name, zone, isLoop, catchesUp, ATTEMPTS,
                isLoop ? JobRecord.clampMs(MILLISECONDS.convert(retryAfter)) : 0, new ArrayList<>());
        return new JobCall(target, lock, session(), calls, call, work);
    }

    private Session session() {
        Session session = Session.of(target.client);
        if (session.isEventThread()) {
            throw new IllegalStateException("cannot use the job " + target.path + " on the client's event thread, which must "
                    + "deliver the responses: run this listener or watcher on an executor");
        }
        return session;
    }
}
