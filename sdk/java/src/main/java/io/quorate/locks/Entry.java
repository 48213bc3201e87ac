package io.quorate.locks;

import com.google.gson.JsonElement;
import com.google.gson.JsonObject;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Locale;

/** The outcome of one period in a job's {@link History}, or of a stretch of consecutive periods. No I/O and no clock. */
final class Entry {
    static final int ERROR_CHARACTERS_MAX = 200;

    /** The runner of a {@code LOST} attempt crashed or lost its lock. It may record its result until the next attempt begins. */
    enum State { MISSED, RUNNING, STOPPED, FAILED, LOST, DONE }

    Period first;
    /** The number of periods after the first. */
    long more;
    State state = State.MISSED;
    /** The number of attempts, except those that were stopped. */
    long attempt;
    /** The number of attempts that were lost. */
    long lost;
    /** The number of attempts that were stopped. */
    long stopped;
    /** The servers' time at which the last attempt ended, or was found to be lost. */
    long endedMs;
    /** When the last attempt began, by its runner's clock. */
    long beganMs;
    long tookMs;
    String identity = "";
    long token;
    String error = "";
    /** The checkpoint of a Rust runner, or null. */
    JsonElement progress;

    /** The stretch in Unix seconds, for readers without a calendar. No decision uses these two. */
    private long start;
    private long end;

    /** Creates an entry without attempts. */
    Entry(Period first, long more, Offsets zone) {
        this.first = first;
        this.more = more;
        start = first.start(zone);
        end = first.every() == null ? 0 : first.every().start(first.index() + more + 1, zone);
    }

    Entry(Json json) {
        first = new Period(json.text("period"), json.object("every", Schedule::parse), json.number("index"));
        state = Arrays.stream(State.values()).filter(it -> nameOf(it).equals(json.text("state"))).findAny().orElseThrow();
        more = json.number("more");
        start = json.number("start");
        end = json.number("end");
        attempt = json.number("attempt");
        lost = json.number("lost");
        stopped = json.number("stopped");
        endedMs = json.number("endedMs");
        beganMs = json.number("beganMs");
        tookMs = json.number("tookMs");
        identity = json.text("identity");
        token = json.number("token");
        error = json.text("error");
        progress = json.get("progress");
    }

    /** Gives {@code every} to a named period that belongs to it, so that gaps are counted from it and never cover it. */
    void schedule(Schedule every, Offsets zone) {
        if (every() == null && every.named(name()) instanceof Period period) {
            first = new Period(name(), every, period.index());
            start = first.start(zone);
            end = first.end(zone);
        }
    }

    JsonObject toJson() {
        return new Json().put("period", name()).put("state", nameOf(state))
                .put("every", every() == null ? null : every().toJson()).put("index", first.index()).put("more", more)
                .put("start", start).put("end", end).put("attempt", attempt).put("lost", lost).put("stopped", stopped)
                .put("endedMs", endedMs).put("beganMs", beganMs).put("tookMs", tookMs).put("identity", identity)
                .put("token", token).put("error", error).put("progress", progress).fields();
    }

    private static String nameOf(State state) {
        return state.name().toLowerCase(Locale.ROOT);
    }

    String name() {
        return first.name();
    }

    /** Returns null for a named period. */
    Schedule every() {
        return first.every();
    }

    Period last() {
        return every() == null ? first : every().period(first.index() + more);
    }

    boolean isDone() {
        return state == State.DONE;
    }

    Notice notice(Notice.Kind kind) {
        return new Notice(kind, name(), last().name());
    }

    /** Returns this entry's period that is the same as {@code wanted}, or null. */
    Period find(Period wanted, Offsets zone) {
        Schedule every = every();
        if (every == null) {
            return first.isSame(wanted, zone) ? first : null;
        }
        if (every.equals(wanted.every())) {
            return contains(wanted.index()) ? wanted : null;
        }
        List<Long> indices = new ArrayList<>();
        if (every.named(wanted.name()) instanceof Period named) {
            indices.add(named.index());
        }
        if (wanted.every() != null) {
            long middle = (wanted.start(zone) + wanted.end(zone)) / 2;
            indices.addAll(List.of(every.indexAt(middle, zone), every.indexAt(middle - 1, zone)));
        }
        return indices.stream().filter(this::contains).map(every::period).filter(it -> it.isSame(wanted, zone)).findFirst()
                .orElse(null);
    }

    private boolean contains(long index) {
        return index >= first.index() && index <= first.index() + more;
    }

    /** Returns a stretch with this entry's outcome and counts, but without the details of an attempt. */
    Entry stretch(Period from, long further, Offsets zone) {
        Entry stretch = new Entry(from, further, zone);
        stretch.state = state;
        if (!isDone()) {
            stretch.attempt = attempt;
            stretch.lost = lost;
            stretch.endedMs = endedMs;
        }
        return stretch;
    }

    boolean continues(Entry earlier) {
        return every() != null && every().equals(earlier.every()) && first.index() == earlier.first.index() + earlier.more + 1;
    }

    /** Returns true if both have periods of one length, or both have named periods. */
    boolean hasLengthOf(Schedule other) {
        return every() == null || other == null ? every() == other : every().hasLengthOf(other);
    }

    boolean isValid() {
        if (every() != null && !every().isValid()) {
            return false;
        }
        long indexMax = every() == null ? 0 : every().indexMax();
        return !name().isEmpty() && first.index() >= 0 && more >= 0 && more <= indexMax - first.index()
                && beganMs == JobRecord.clampMs(beganMs) && endedMs == JobRecord.clampMs(endedMs)
                && token >= 0 && attempt == count(attempt) && lost == count(lost) && stopped == count(stopped);
    }

    /** Limits a number of attempts to the 32 bits that the format allows. */
    static long count(long attempts) {
        return Math.clamp(attempts, 0, 0xffff_ffffL);
    }

    void complete() {
        state = State.DONE;
        progress = null;
        error = "";
    }

    /** Takes over an old host's attempt. A period that is done stays done. */
    void copy(JobStatus latest) {
        boolean wasDone = isDone();
        state = State.valueOf(latest.state().name());
        attempt = Math.max(attempt, latest.attempt());
        identity = latest.identity();
        token = latest.token();
        beganMs = JobRecord.clampMs(latest.began().toEpochMilli());
        tookMs = JobRecord.clampMs(latest.duration().map(Duration::toMillis).orElse(0L));
        endedMs = JobRecord.clampMs(beganMs + tookMs);
        error = JobRecord.truncated(latest.error().orElse(""), ERROR_CHARACTERS_MAX);
        progress = latest.progress();
        if (wasDone) {
            complete();
        }
    }
}
