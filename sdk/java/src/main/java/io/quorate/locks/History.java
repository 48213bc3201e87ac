package io.quorate.locks;

import static java.nio.charset.StandardCharsets.UTF_8;

import com.google.gson.JsonObject;
import com.google.gson.JsonParser;
import io.quorate.locks.Entry.State;
import java.util.ArrayList;
import java.util.Comparator;
import java.util.List;
import java.util.Objects;
import java.util.function.Predicate;
import java.util.stream.IntStream;

/** The outcomes of a job's periods, as the znode {@code PATH/periods} stores them. No I/O and no clock. */
final class History {
    /** The version of the stored format. Other versions are refused. */
    private static final int VERSION = 1;
    /** The newest entries keep their details. Older ones that are done are merged. */
    private static final int DETAILED = 32;
    private static final int ENTRIES_MAX = 100;

    /** The name of the job's zone. It is empty if an earlier release has created the job in UTC. */
    String zone = "";
    /** The zone's table. It is null until a host that knows the zone has run the job. */
    Offsets offsets;
    /** The servers' time at the job's first run. No earlier period is missed. */
    long sinceMs;
    /** The outcome of a period without an entry is unknown, unless its name sorts after this one. */
    String forgotten = "";
    /** The latest run that the entries include, or null. Another one was written by a host of release 0.6. */
    Seen seen;
    /** Ordered by name. */
    final List<Entry> entries = new ArrayList<>();

    /** The fields of later releases. */
    private final JsonObject rest = new JsonObject();

    /** A latest run, with the version of the job's znode. */
    record Seen(String period, long token, int version) {
        static Seen parse(Json json) {
            List.of("period", "token", "version").forEach(key -> Objects.requireNonNull(json.get(key)));
            return new Seen(json.text("period"), json.number("token"), Math.toIntExact(json.number("version")));
        }

        JsonObject toJson() {
            JsonObject json = new JsonObject();
            json.addProperty("period", period);
            json.addProperty("token", token);
            json.addProperty("version", version);
            return json;
        }
    }

    /** An entry, and one of its periods. */
    record Found(Entry entry, Period period) { }

    History() { }

    private History(Json json) {
        zone = json.text("zone");
        offsets = json.object("offsets", Offsets::parse);
        sinceMs = json.number("sinceMs");
        forgotten = json.text("forgotten");
        seen = json.object("seen", Seen::parse);
        json.list("entries").forEach(it -> entries.add(new Entry(new Json(it.getAsJsonObject()))));
        json.fields().asMap().forEach(rest::add);
        List.of("version", "zone", "offsets", "sinceMs", "forgotten", "seen", "entries").forEach(rest::remove);
    }

    /** Returns null if the data is not a history of this version. */
    static History parse(byte[] data) {
        try {
            Json json = new Json(JsonParser.parseString(new String(data, UTF_8)).getAsJsonObject());
            History history = new History(json);
            boolean isValid = json.number("version") == VERSION && (history.offsets == null || history.offsets.isValid())
                    && history.entries.stream().allMatch(Entry::isValid);
            return isValid ? history : null;
        } catch (RuntimeException error) {
            return null;
        }
    }

    JsonObject toJson() {
        Json json = new Json().put("version", VERSION).put("zone", zone).put("offsets", offsets == null ? null : offsets.toJson())
                .put("sinceMs", sinceMs).put("forgotten", forgotten).put("seen", seen == null ? null : seen.toJson())
                .put("entries", entries.stream().map(Entry::toJson).toList());
        rest.asMap().forEach(json::put);
        return json.fields();
    }

    History copy() {
        return new History(new Json(toJson()));
    }

    /**
     * Returns the entry that serves {@code wanted}, and its name for the period; or null. It prefers one that is done,
     * then the same name.
     */
    Found find(Period wanted, Offsets table) {
        return entries.stream().map(it -> new Found(it, it.find(wanted, table))).filter(it -> it.period != null)
                .min(Comparator.<Found, Boolean>comparing(it -> !it.entry.isDone())
                        .thenComparing(it -> !it.period.name().equals(wanted.name())))
                .orElse(null);
    }

    /** Returns the entry of the running attempt with {@code token}, or null. */
    Entry attempt(long token) {
        return entries.stream().filter(it -> it.token == token && it.state == State.RUNNING).findFirst().orElse(null);
    }

    /** Returns the last entry that meets the condition, or null. */
    Entry last(Predicate<Entry> condition) {
        return entries.reversed().stream().filter(condition).findFirst().orElse(null);
    }

    /** Returns the entry of {@code wanted} alone. It is split from its stretch, or added without attempts. */
    Entry entry(Period wanted, Offsets table) {
        if (!(find(wanted, table) instanceof Found(Entry whole, Period period))) {
            return insert(new Entry(wanted, 0, table));
        }
        if (whole.more == 0) {
            return whole;
        }
        entries.remove(whole);
        long before = period.index() - whole.first.index();
        if (before > 0) {
            insert(whole.stretch(whole.first, before - 1, table));
        }
        if (before < whole.more) {
            insert(whole.stretch(whole.every().period(period.index() + 1), whole.more - before - 1, table));
        }
        return insert(whole.stretch(period, 0, table));
    }

    private Entry insert(Entry entry) {
        entries.add((int) entries.stream().takeWhile(it -> Names.compare(it.name(), entry.name()) <= 0).count(), entry);
        return entry;
    }

    /**
     * Returns the scheduled period up to which the job has come, or null: the one that starts last, if it has the length of
     * {@code every}, and otherwise the one that ends last. Of several, that of the last entry is returned.
     */
    Period frontier(Schedule every, Offsets table) {
        List<Period> ends = entries.reversed().stream().filter(it -> it.every() != null).map(Entry::last).toList();
        return ends.stream().max(Comparator.comparingLong(it -> it.start(table)))
                .filter(it -> every != null && it.every().hasLengthOf(every))
                .or(() -> ends.stream().max(Comparator.comparingLong(it -> it.end(table)))).orElse(null);
    }

    /**
     * Records the periods between the frontier and {@code next} as missed. They belong to the frontier's schedule, so a new
     * schedule misses nothing before its first call.
     */
    void recordGap(Period next, Offsets table, long nowMs, List<Notice> notices) {
        if (next.every() == null || !(frontier(next.every(), table) instanceof Period frontier)) {
            return;
        }
        Schedule every = frontier.every();
        long first = frontier.index() + 1;
        // If the servers' clock was ahead at the first run, its time says nothing.
        if (sinceMs <= nowMs) {
            first = Math.max(first, every.indexAt(sinceMs / 1000, table));
        }
        Period last = every.period(every.indexAt(next.start(table) - 1, table));
        long shorter = Math.min(last.length(table), next.length(table));
        boolean isServed = 2 * (last.end(table) - next.start(table)) > shorter || last.isSame(next, table);
        long more = last.index() - (isServed ? 1 : 0) - first;
        if (more >= 0) {
            notices.add(insert(new Entry(every.period(first), more, table)).notice(Notice.Kind.MISSED));
        }
    }

    /** Reports a date before {@code next} that a changed schedule has left out. Work that goes by the name would lose it. */
    void reportServedBefore(Period next, Offsets table, List<Notice> notices) {
        if (next.every() == null || next.every().seconds() % Schedule.DAY != 0 || next.index() == 0) {
            return;
        }
        Period previous = next.every().period(next.index() - 1);
        if (find(previous, table) != null && find(new Period(previous.name(), null, 0), table) == null) {
            notices.add(new Notice(Notice.Kind.SERVED, previous.name(), previous.name()));
        }
    }

    /**
     * Adds a run that a host of release 0.6 has recorded at {@code version}. Returns false if there is nothing new.
     * Such a run has only a name, which is read in {@code every}, or if that is null, in the frontier's schedule.
     */
    boolean adopt(JobStatus latest, int version, Schedule every, Offsets table, long nowMs, List<Notice> notices) {
        if (seen != null && seen.token == latest.token()) {
            return false;
        }
        Schedule schedule = every == null && frontier(null, table) instanceof Period frontier ? frontier.every() : every;
        Period period = resolve(latest.period(), schedule, table);
        // A finished run takes two writes, so after at most two, no other period was finished.
        int writes = seen == null ? 0 : version - seen.version;
        if (writes != 1 && writes != 2) {
            forgetUpTo(latest.period());
            latest.lastDone().ifPresent(done -> {
                entry(resolve(done, schedule, table), table).complete();
                forgetUnfinishedBefore(done, notices);
            });
        } else if (find(period, table) == null) {
            recordGap(period, table, nowMs, notices);
        }
        Entry entry = entry(period, table);
        if (!entry.isDone() || Names.compare(entry.name(), latest.period()) == 0) {
            entry.copy(latest);
        }
        see(latest, version);
        return true;
    }

    private Period resolve(String name, Schedule schedule, Offsets table) {
        if (find(Period.named(name), table) instanceof Found known) {
            return known.period;
        }
        return schedule != null && schedule.namedWithAnyOffset(name) instanceof Period period ? period : Period.named(name);
    }

    void see(JobStatus latest, int version) {
        seen = new Seen(latest.period(), latest.token(), version);
    }

    /** Drops the unfinished periods that an old host may have finished: those from the last run seen up to {@code name}. */
    private void forgetUnfinishedBefore(String name, List<Notice> notices) {
        String from = seen == null ? "" : seen.period;
        List<Entry> dropped = entries.stream()
                .filter(it -> !it.isDone() && Names.compare(it.name(), from) >= 0 && Names.compare(it.name(), name) < 0).toList();
        entries.removeAll(dropped);
        dropped.forEach(it -> notices.add(it.notice(Notice.Kind.FORGOTTEN)));
    }

    /** Makes the outcome of {@code name} and all earlier periods unknown, unless they have an entry. */
    private void forgetUpTo(String name) {
        if (Names.compare(name, forgotten) > 0) {
            forgotten = name;
        }
    }

    /** Keeps the history bounded. It gives up details first, then old periods that are done, and unfinished ones last. */
    void compact(Offsets table, List<Notice> notices) {
        boolean hasMerged = true;
        while (hasMerged) {
            hasMerged = merge(Entry::isDone, table);
        }
        while (entries.size() > ENTRIES_MAX) {
            if (merge(it -> !it.isDone() && it.state != State.RUNNING, table)) {
                continue;
            }
            int at = IntStream.range(0, entries.size() - DETAILED).boxed().min(Comparator.comparing(this::worth)).orElseThrow();
            Entry dropped = entries.remove(at);
            forgetUpTo(dropped.last().name());
            if (!dropped.isDone()) {
                notices.add(dropped.notice(Notice.Kind.FORGOTTEN));
            }
        }
    }

    /** The newest entry of each length stays, because its period may be current. */
    private int worth(int at) {
        Entry entry = entries.get(at);
        boolean isNewest = last(it -> it.hasLengthOf(entry.every())) == entry;
        return (entry.state == State.RUNNING ? 4 : 0) + (isNewest ? 2 : 0) + (entry.isDone() ? 0 : 1);
    }

    /** Merges the oldest two consecutive entries of a kind, apart from the detailed ones. Returns false if there are none. */
    private boolean merge(Predicate<Entry> isKind, Offsets table) {
        for (int second = 0; second < entries.size() - DETAILED; second++) {
            Entry two = entries.get(second);
            for (int first = 0; first < second && isKind.test(two); first++) {
                Entry one = entries.get(first);
                if (isKind.test(one) && two.continues(one)) {
                    one.state = one.state == two.state ? one.state : State.FAILED;
                    one.attempt = Math.max(one.attempt, two.attempt);
                    one.lost = Math.max(one.lost, two.lost);
                    one.endedMs = Math.max(one.endedMs, two.endedMs);
                    entries.set(first, one.stretch(one.first, one.more + two.more + 1, table));
                    entries.remove(second);
                    return true;
                }
            }
        }
        return false;
    }
}
