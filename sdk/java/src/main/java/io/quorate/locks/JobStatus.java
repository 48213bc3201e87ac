package io.quorate.locks;

import static java.nio.charset.StandardCharsets.UTF_8;

import com.google.gson.JsonElement;
import com.google.gson.JsonObject;
import com.google.gson.JsonParser;
import com.google.gson.JsonPrimitive;
import io.quorate.locks.LockException.IncompatiblePath;
import java.time.Duration;
import java.time.Instant;
import java.time.format.DateTimeFormatter;
import java.time.format.DateTimeFormatterBuilder;
import java.util.List;
import java.util.Locale;
import java.util.Optional;

/** The latest run of a {@link PeriodicJob}, as its znode records it. Instances are immutable. */
public final class JobStatus {
    static final String RECIPE = "periodic-job";

    private static final int ERROR_CHARACTERS_MAX = 1000;
    private static final DateTimeFormatter TIME = new DateTimeFormatterBuilder().appendInstant(3).toFormatter(Locale.ROOT);

    /** Includes the fields that this library does not know. */
    private final JsonObject fields;
    private final String period;
    private final State state;
    private final int attempt;
    private final String identity;
    private final long token;
    private final Instant began;
    private final Optional<Duration> duration;
    private final Optional<String> error;
    private final Optional<String> lastDone;
    private final String zone;

    /** The state of a run. */
    public enum State {
        /** The run is in progress, or its process has died. */
        RUNNING,
        /** The stop signal has ended the run, which does not count as an attempt. */
        STOPPED,
        /** The work has thrown an exception. */
        FAILED,
        /** The period is done. */
        DONE
    }

    private JobStatus(JsonObject fields) {
        this.fields = fields;
        // Release 0.6 stores the name in UTC as the period, and the job's own name here if that differs.
        period = optional("localPeriod").orElse(fields.get("period")).getAsString();
        state = State.valueOf(fields.get("state").getAsString().toUpperCase(Locale.ROOT));
        attempt = fields.get("attempt").getAsInt();
        identity = fields.get("identity").getAsString();
        token = fields.get("token").getAsLong();
        began = Instant.parse(fields.get("began").getAsString());
        duration = optional("seconds").map(seconds -> Duration.ofMillis(Math.round(seconds.getAsDouble() * 1000)));
        error = optional("error").map(JsonElement::getAsString);
        lastDone = optional("lastDone").map(done -> done.getAsJsonObject().get("period").getAsString());
        zone = optional("zone").map(JsonElement::getAsString).orElse("");
    }

    /** Returns the name of the run's period. */
    public String period() {
        return period;
    }

    /** Returns the state of the run. */
    public State state() {
        return state;
    }

    /** Returns the number of attempts at this period, without those that were stopped. */
    public int attempt() {
        return attempt;
    }

    /** Returns the identity of the process that made the run. */
    public String identity() {
        return identity;
    }

    /** Returns the run's fencing token. */
    public long token() {
        return token;
    }

    /** Returns the start of the run, by the clock of its host. */
    public Instant began() {
        return began;
    }

    /** Returns how long the run took, once it has ended. */
    public Optional<Duration> duration() {
        return duration;
    }

    /** Returns the error of this period's latest failed attempt, until the period is done. */
    public Optional<String> error() {
        return error;
    }

    /** Returns the name of the latest period that is done. */
    public Optional<String> lastDone() {
        return lastDone;
    }

    /** Returns the record as JSON. */
    @Override
    public String toString() {
        return fields.toString();
    }

    /** Returns null if the job has never run. An unreadable record is an error, because it may say that a period is done. */
    static JobStatus parse(String path, byte[] data) throws IncompatiblePath {
        if (data == null || data.length == 0) {
            return null;
        }
        try {
            JsonObject fields = JsonParser.parseString(new String(data, UTF_8)).getAsJsonObject();
            String recipe = fields.has("recipe") ? fields.get("recipe").getAsString() : RECIPE;
            if (!recipe.equals(RECIPE)) {
                throw Layout.incompatible(path, "is used by the recipe " + recipe + ", not " + RECIPE);
            }
            return fields.has("recipe") && !fields.has("period") ? null : new JobStatus(fields);
        } catch (RuntimeException error) {
            throw Layout.incompatible(path, "holds data that is not a job's record");
        }
    }

    byte[] encode() {
        return toString().getBytes(UTF_8);
    }

    /** Returns the name of the zone in which the job counts days, or an empty string. */
    String zone() {
        return zone;
    }

    /** Returns the checkpoint of a Rust runner, or null. */
    JsonElement progress() {
        return optional("progress").orElse(null);
    }

    /** Returns the record of the attempt that {@code entry} has begun. {@code last} may be null. */
    static JobStatus begin(JobStatus last, Entry entry, String zone) {
        // The servers recognize a record by its first field.
        JsonObject changed = new JsonObject();
        changed.addProperty("recipe", RECIPE);
        if (last != null) {
            last.fields.asMap().forEach(changed::add);
        }
        if (last != null && Names.compare(last.period, entry.name()) != 0) {
            List.of("error", "progress").forEach(changed::remove);
        }
        List.of("seconds", "localPeriod", "zone").forEach(changed::remove);
        return new JobStatus(new Json(changed).put("period", entry.name()).put("state", "running").put("attempt", entry.attempt)
                .put("identity", new JsonPrimitive(entry.identity)).put("token", entry.token).put("began", format(entry.beganMs))
                .put("zone", zone).put("progress", entry.progress).fields());
    }

    /** Returns the record of this run's end, which {@code entry} already includes. */
    JobStatus end(Entry entry, JobRecord.Outcome outcome) {
        JsonObject changed = fields.deepCopy();
        changed.addProperty("state", outcome.state().name().toLowerCase(Locale.ROOT));
        changed.addProperty("attempt", entry.attempt);
        changed.addProperty("seconds", entry.tookMs / 1000.0);
        if (outcome.state() == State.DONE) {
            List.of("error", "progress").forEach(changed::remove);
            changed.add("lastDone", new Json().put("period", period).put("identity", new JsonPrimitive(identity))
                    .put("at", format(entry.beganMs + entry.tookMs)).fields());
        } else if (outcome.state() == State.FAILED) {
            changed.addProperty("error", JobRecord.truncated(outcome.error(), ERROR_CHARACTERS_MAX));
        }
        return new JobStatus(changed);
    }

    private static String format(long unixMs) {
        return TIME.format(Instant.ofEpochMilli(JobRecord.clampMs(unixMs)));
    }

    private Optional<JsonElement> optional(String key) {
        return Optional.ofNullable(fields.get(key)).filter(value -> !value.isJsonNull());
    }
}
