package io.quorate.locks;

import io.quorate.locks.Decision.Delay;
import io.quorate.locks.Decision.Refusal;
import io.quorate.locks.Entry.State;
import io.quorate.locks.JobRecord.Runner;
import java.util.ArrayList;
import java.util.Comparator;
import java.util.List;

/** Chooses among a call's own period and earlier ones that are unfinished. No I/O and no clock. */
final class Choice {
    /** A period may begin this long before the servers' time reaches it. */
    private static final long SKEW_MS = 5 * 60_000;
    /** A clock that is set to the wrong zone is off by less than this. Beyond it the date is wrong, and a call does not wait. */
    private static final long WRONG_DATE_MS = 15 * 3_600_000;
    /** A call this close to the end of a period, and within its last fifth, is an early call for the next one. */
    private static final long EARLY_MS = 2000;
    /** The pause after a period's second lost attempt, and the limit up to which it doubles. */
    private static final long PAUSE_FIRST_MS = 30_000;
    private static final long PAUSE_MAX_MS = 3_600_000;
    /** After this many failures, a call stops catching up and only runs its own period. */
    private static final int FAILURES_MAX = 10;

    /** The period that the call requests. */
    final Period own;
    /** The period to run, if {@link #choose} has returned null. */
    Period chosen;

    private final History history;
    private final Call call;
    private final Offsets zone;
    private final long nowMs;
    private final List<Notice> notices;

    Choice(History history, Call call, Offsets zone, long nowMs, List<Notice> notices) {
        this.history = history;
        this.call = call;
        this.zone = zone;
        this.nowMs = nowMs;
        this.notices = notices;
        own = call.name() != null ? namedPeriod(call.name()) : scheduledPeriod(call.every());
    }

    private Period namedPeriod(String name) {
        if (call.every() != null && call.every().named(name) instanceof Period period) {
            return period;
        }
        if (history.find(Period.named(name), zone) instanceof History.Found found) {
            return found.period();
        }
        return history.frontier(null, zone) instanceof Period frontier && frontier.every().named(name) instanceof Period period
                ? period : Period.named(name);
    }

    private Period scheduledPeriod(Schedule every) {
        Period current = every.period(every.indexAt(call.atMs() / 1000, zone));
        long earlyMs = Math.min(EARLY_MS, 200 * current.length(zone));
        // A job whose last run began at the very end of its period is scheduled for that time, such as 23:59:59.
        // A run that began long after its period shows nothing.
        Entry last = history.last(it -> it.beganMs != 0 && it.every() != null && latenessMs(it) < 60_000);
        boolean runsLate = last != null && latenessMs(last) >= -earlyMs;
        boolean isEarly = !call.isLoop() && !runsLate && 1000 * current.end(zone) - call.atMs() <= earlyMs;
        return isEarly ? every.period(current.index() + 1) : current;
    }

    private long latenessMs(Entry entry) {
        return entry.beganMs - 1000 * entry.first.end(zone);
    }

    /** Returns the decision, or null if there is a {@link #chosen} period. {@code runner} is null without the lock. */
    Decision choose(Runner runner) {
        if (runner != null && history.attempt(runner.token()) instanceof Entry begun) {
            chosen = begun.first;
            return null;
        }
        boolean isRecorded = history.find(own, zone) != null;
        boolean isOpen = isOpen(ownEntry());
        if (runner == null) {
            long earlyMs = 1000 * own.start(zone) - nowMs;
            if (isOpen && call.name() == null && earlyMs >= 1 && earlyMs <= EARLY_MS) {
                return new Decision.Wait(earlyMs, Delay.EARLY);
            }
            return !isOpen && earlier().isEmpty() ? new Decision.Done() : new Decision.NeedsLock();
        }
        if (isOpen && check(isRecorded, runner.serversMs()) instanceof Decision objection) {
            return objection;
        }
        if (isOpen && !isRecorded) {
            history.recordGap(own, zone, nowMs, notices);
        }
        // Recording the gap may have given the period an entry.
        Entry ownEntry = ownEntry();
        List<Entry> queue = queue(isOpen ? ownEntry : null, runner);
        for (Entry next : queue) {
            if (pauseMs(next, runner) == 0) {
                if (!call.catchesUp() && next == ownEntry && ownEntry.beganMs == 0) {
                    started().forEach(it -> notices.add(it.notice(Notice.Kind.ABANDONED)));
                }
                if (next == ownEntry && ownEntry.beganMs == 0) {
                    history.reportServedBefore(own, zone, notices);
                }
                chosen = next.first;
                return null;
            }
        }
        if (!queue.isEmpty() && (call.isLoop() || isOpen)) {
            return new Decision.Wait(queue.stream().mapToLong(it -> pauseMs(it, runner)).min().orElseThrow(), Delay.PAUSE);
        }
        queue.forEach(it -> notices.add(it.notice(Notice.Kind.POSTPONED)));
        return new Decision.Done();
    }

    /** Returns the entries to run, in order. {@code open} is the call's own, or null if that need not run. */
    private List<Entry> queue(Entry open, Runner runner) {
        List<Entry> queue = new ArrayList<>();
        List<Entry> rest = new ArrayList<>();
        for (Entry entry : earlier()) {
            if (clockWaitMs(entry.first, runner.serversMs()) <= 0) {
                // A period that keeps failing goes after the call's own. So does one that never ends, when catching up.
                boolean neverEnds = call.catchesUp() && Math.max(entry.lost, entry.stopped) >= 2;
                (entry.attempt < call.attempts() && !neverEnds ? queue : rest).add(entry);
            }
        }
        rest.sort(Comparator.comparingLong(it -> it.attempt + it.stopped));
        if (open != null && (call.catchesUp() || queue.isEmpty())) {
            queue.add(open);
        }
        if (call.catchesUp() || queue.isEmpty()) {
            queue.addAll(rest);
        }
        return queue;
    }

    /** Returns a copy of the entry that the call's own period has, or would get. */
    private Entry ownEntry() {
        if (!(history.find(own, zone) instanceof History.Found(Entry entry, Period period))) {
            return new Entry(own, 0, zone);
        }
        Entry alone = new Entry(new Json(entry.toJson()));
        alone.first = period;
        alone.more = 0;
        return alone;
    }

    /** Returns true if the call still has to run its own period. */
    private boolean isOpen(Entry entry) {
        return !entry.isDone() && !call.failed().contains(entry.name());
    }

    /** Returns null if the call's own period may begin. */
    private Decision check(boolean isRecorded, long serversMs) {
        boolean isNamed = call.name() != null;
        boolean hasLater = history.last(it -> it.hasLengthOf(own.every()) && Names.compare(it.name(), own.name()) > 0) != null;
        // What was forgotten under another schedule does not concern this schedule's newest period.
        boolean isComparable = isNamed || hasLater || own.every().named(history.forgotten) != null;
        if (!isRecorded && isComparable && Names.compare(own.name(), history.forgotten) <= 0) {
            return new Decision.Refuse(Refusal.UNKNOWN_PERIOD);
        }
        boolean isOver = hasLater && serversMs > 1000 * own.end(zone) + SKEW_MS;
        if (isOver && !isNamed && !(call.catchesUp() && isRecorded)) {
            return new Decision.Refuse(Refusal.BEHIND);
        }
        long waitMs = clockWaitMs(own, serversMs);
        if (waitMs <= 0) {
            return null;
        }
        return Math.max(call.atMs(), 1000 * own.start(zone)) - serversMs > WRONG_DATE_MS ? new Decision.Refuse(Refusal.AHEAD)
                : new Decision.Wait(waitMs, Delay.CLOCK);
    }

    /** Returns how long {@code period} must wait for the servers' time. */
    private long clockWaitMs(Period period, long serversMs) {
        return period.every() == null ? 0 : 1000 * period.start(zone) - SKEW_MS - serversMs;
    }

    /** Returns the latest period that was started, if it is unfinished and earlier than the call's own. */
    private List<Entry> started() {
        Entry last = history.last(it -> it.state != State.MISSED && isKnown(it));
        return last != null && isEarlier(last, ownEntry()) ? List.of(last) : List.of();
    }

    /** Returns the earlier entries that the call should finish, oldest first. */
    private List<Entry> earlier() {
        if (!call.catchesUp()) {
            return call.isLoop() ? started() : List.of();
        }
        Entry ownEntry = ownEntry();
        return call.failed().size() >= FAILURES_MAX ? List.of()
                : history.entries.stream().filter(it -> isEarlier(it, ownEntry) && !call.failed().contains(it.name())).toList();
    }

    /** The work of a scheduled call does not expect the names of another calendar. */
    private boolean isKnown(Entry entry) {
        return entry.every() != null || call.every() == null;
    }

    /** After a change of zone, a period of another schedule that is done may have come to serve {@code entry}. */
    private boolean isEarlier(Entry entry, Entry than) {
        return !entry.isDone() && isKnown(entry) && Names.compare(entry.name(), than.name()) < 0
                && !(history.find(entry.first, zone) instanceof History.Found found && found.entry().isDone());
    }

    /** Returns the time until the entry's next attempt may begin. */
    private long pauseMs(Entry entry, Runner runner) {
        long pauseMs = 0;
        if (entry.state == State.FAILED) {
            // The host that has failed gives the others a head start.
            pauseMs = call.retryAfterMs() + (entry.identity.equals(runner.identity()) ? Math.min(call.retryAfterMs(), 1000) : 0);
        } else if (entry.state == State.LOST && entry.lost >= 2) {
            long halfMs = entry.every() == null ? PAUSE_MAX_MS : 500 * entry.first.length(zone);
            pauseMs = Math.min(PAUSE_FIRST_MS << Math.min(entry.lost - 2, 7), Math.min(halfMs, PAUSE_MAX_MS));
        }
        // A pause that seems to begin in the future was stamped by a wrong clock.
        long elapsedMs = runner.serversMs() - entry.endedMs;
        return elapsedMs < -SKEW_MS ? 0 : Math.clamp(pauseMs - elapsedMs, 0, Math.max(pauseMs, 0));
    }
}
