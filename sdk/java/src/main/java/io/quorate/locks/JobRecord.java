package io.quorate.locks;

import io.quorate.locks.Decision.Delay;
import io.quorate.locks.Entry.State;
import java.util.ArrayList;
import java.util.List;

/**
 * A job's history and latest run, and the job contract as changes to them. Times are Unix milliseconds. No I/O and no clock.
 * With {@link Choice} and {@link History}, this repeats recipes/src/job/rules, whose vectors are in sdk/jobs-v1.json.
 */
final class JobRecord {
    /** Null until a host of release 0.7 or later has used the job. */
    History history;
    /** Null if the job has never run, or if its znode was not read. */
    JobStatus latest;
    /** The version of the job's znode. */
    final int version;

    /** The holder of the job's lock, and the servers' time. */
    record Runner(String identity, long token, long serversMs) { }

    /** How an attempt has ended. Only a failure has an {@code error}. An attempt that has lost its lock records nothing. */
    record Outcome(JobStatus.State state, String error) { }

    /** A decision, the name of the call's own period, and the time until that ends. Notices are logged after the commit. */
    record Verdict(Decision decision, String period, long leftMs, List<Notice> notices) { }

    JobRecord(History history, JobStatus latest, int version) {
        this.history = history;
        this.latest = latest;
        this.version = version;
    }

    /** Limits a time to those that a record may contain. */
    static long clampMs(long ms) {
        return Math.clamp(ms, 0, 1000 * Schedule.LAST_SECOND);
    }

    /** A lone surrogate needs no care, because encoding the record replaces it. */
    static String truncated(String text, int characters) {
        return text.substring(0, text.offsetByCodePoints(0, Math.min(characters, text.codePointCount(0, text.length()))));
    }

    /**
     * Decides the next step of {@code call}, and changes the record accordingly. The caller stores a change before it acts.
     * {@code runner} is null without the lock. The only change is then to adopt a run that an old host has ended.
     */
    Verdict decide(Call call, long nowMs, Runner runner, Zones zones) {
        History draft = historyFor(call, runner, zones);
        if (draft == null) {
            return new Verdict(new Decision.Refuse(Decision.Refusal.UNKNOWN_ZONE), "", 0, List.of());
        }
        Offsets zone = draft.offsets == null ? Offsets.UTC : draft.offsets;
        List<Notice> notices = new ArrayList<>();
        if (call.every() != null) {
            draft.entries.forEach(it -> it.schedule(call.every(), zone));
        }
        boolean hasNews = latest != null && draft.adopt(latest, version, call.every(), zone, nowMs, notices)
                && (runner != null || latest.state() != JobStatus.State.RUNNING);
        hasNews |= runner != null && markLost(draft, runner);
        Choice choice = new Choice(draft, call, zone, nowMs, notices);
        long leftMs = call.name() != null ? 0 : Math.max(0, 1000 * choice.own.end(zone) - nowMs);
        Decision decision = choice.choose(runner);
        boolean isKept = switch (decision) {
            case null -> true;
            case Decision.Wait wait -> wait.why() == Delay.PAUSE;
            default -> decision instanceof Decision.Done && hasNews;
        };
        if (isKept) {
            history = draft;
        } else {
            notices.removeIf(it -> it.kind() != Notice.Kind.POSTPONED);
        }
        if (decision == null) {
            if (call.isZoned()) {
                renew(call, nowMs, zones);
            }
            decision = run(choice.chosen, zone, runner, nowMs);
        } else if (call.isLoop() && decision instanceof Decision.Wait(long ms, Delay why)) {
            decision = new Decision.Wait(Math.min(ms, Math.max(leftMs, 1)), why);
        }
        if (isKept) {
            history.compact(zone, notices);
        }
        return new Verdict(decision, choice.own.name(), leftMs, notices);
    }

    /** Returns a copy of the history with the zone that applies to the call, or null if this host lacks a table that it needs. */
    private History historyFor(Call call, Runner runner, Zones zones) {
        History draft = history != null ? history.copy() : new History();
        if (history == null && latest != null) {
            draft.zone = latest.zone();
        } else if (history == null) {
            draft.sinceMs = runner == null ? 0 : runner.serversMs;
            if (call.every() != null && call.every().offset() != 0) {
                draft.zone = Zones.UTC_NAMES.getFirst();
            } else if (call.zone() == null) {
                Zones.Zone own = zones.own();
                draft.zone = own.name();
                draft.offsets = own.offsets();
            }
        }
        boolean isRenamed = call.zone() != null && !call.zone().equals(draft.zone);
        if (isRenamed || draft.offsets == null && call.isZoned()) {
            draft.zone = isRenamed ? call.zone() : draft.zone;
            draft.offsets = zones.lookUp(draft.zone);
            return draft.offsets == null ? null : draft;
        }
        return draft;
    }

    /** The lock's holder knows that any other attempt has lost the lock. Returns true if there was one. */
    private static boolean markLost(History draft, Runner runner) {
        List<Entry> lost = draft.entries.stream().filter(it -> it.state == State.RUNNING && it.token != runner.token).toList();
        for (Entry entry : lost) {
            entry.state = State.LOST;
            entry.lost = Entry.count(entry.lost + 1);
            entry.endedMs = runner.serversMs;
        }
        return !lost.isEmpty();
    }

    /** Adopts this host's table. One that disagrees about the present is not trusted, unless the program names the zone. */
    private void renew(Call call, long nowMs, Zones zones) {
        if (zones.lookUp(history.zone) instanceof Offsets own
                && (call.zone() != null || own.at(nowMs / 1000) == history.offsets.at(nowMs / 1000))) {
            history.offsets = own;
        }
    }

    /** Begins an attempt, unless the runner has begun it already and the response was lost. */
    private Decision run(Period period, Offsets zone, Runner runner, long nowMs) {
        if (history.attempt(runner.token) == null) {
            begin(history.entry(period, zone), runner, nowMs);
        }
        return new Decision.Run(period.name(), history.attempt(runner.token).attempt);
    }

    /** The latest run never moves to an earlier period, which old hosts would take as a reason to repeat the later one. */
    private void begin(Entry entry, Runner runner, long nowMs) {
        entry.state = State.RUNNING;
        entry.attempt = Entry.count(entry.attempt + 1);
        entry.identity = runner.identity;
        entry.token = runner.token;
        entry.beganMs = nowMs;
        entry.tookMs = 0;
        entry.endedMs = 0;
        int order = latest == null ? 1 : Names.compare(entry.name(), latest.period());
        if (order > 0 || order == 0 && latest.state() != JobStatus.State.DONE) {
            latest = JobStatus.begin(latest, entry, history.zone);
            history.see(latest, version + 1);
        }
    }

    /**
     * Records how the runner's attempt at {@code period} has ended. This needs no lock, and is safe to repeat.
     * Returns false, and changes nothing, if another attempt at that period has begun.
     */
    boolean finish(String period, Runner runner, Outcome outcome, long tookMs) {
        if (history == null) {
            return false;
        }
        Entry entry = history.last(it -> it.token == runner.token && it.name().equals(period));
        if (entry == null) {
            // The response to this write may have been lost, and the entry merged since.
            return outcome.state == JobStatus.State.DONE
                    && history.find(Period.named(period), Offsets.UTC) instanceof History.Found(Entry merged, _)
                    && merged.isDone() && merged.token == 0;
        }
        if (entry.state != State.RUNNING && entry.state != State.LOST) {
            return true;
        }
        if (latest != null && (history.seen == null || history.seen.token() != latest.token())
                && Names.compare(latest.period(), period) == 0) {
            return false;
        }
        entry.lost = Entry.count(entry.lost - (entry.state == State.LOST ? 1 : 0));
        entry.tookMs = clampMs(tookMs);
        entry.endedMs = clampMs(runner.serversMs);
        entry.state = State.valueOf(outcome.state.name());
        switch (outcome.state) {
            case DONE -> entry.complete();
            case STOPPED -> {
                entry.attempt = Entry.count(entry.attempt - 1);
                entry.stopped = Entry.count(entry.stopped + 1);
            }
            default -> entry.error = truncated(outcome.error, Entry.ERROR_CHARACTERS_MAX);
        }
        if (latest != null && latest.token() == runner.token) {
            latest = latest.end(entry, outcome);
            history.see(latest, version + 1);
        }
        return true;
    }
}
