package io.quorate.locks;

import static java.nio.charset.StandardCharsets.UTF_8;

import com.google.gson.JsonElement;
import com.google.gson.JsonObject;
import com.google.gson.JsonParser;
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
    private final Period period;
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
        // Release 0.5 reads only the field period, so that holds the name in UTC.
        String name = fields.get("period").getAsString();
        period = optional("localPeriod").map(local -> new Period(local.getAsString(), name, null))
                .orElse(new Period(name, null, null));
        state = State.valueOf(fields.get("state").getAsString().toUpperCase(Locale.ROOT));
        attempt = fields.get("attempt").getAsInt();
        identity = fields.get("identity").getAsString();
        token = fields.get("token").getAsLong();
        began = Instant.parse(fields.get("began").getAsString());
        duration = optional("seconds").map(seconds -> Duration.ofMillis(Math.round(seconds.getAsDouble() * 1000)));
        error = optional("error").map(JsonElement::getAsString);
        lastDone = optional("lastDone").map(done -> done.getAsJsonObject().get("period").getAsString());
        zone = optional("zone").map(JsonElement::getAsString).orElse(null);
    }

    /** Returns the name of the run's period. */
    public String period() {
        return period.name;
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

    /** Returns the zone in which the job counts days, or null. */
    String zone() {
        return zone;
    }

    /** Returns true if {@code name} must not run any more, because it is done or a later period has begun. */
    boolean covers(String name) {
        int order = Period.compare(name, period.name);
        return order < 0 || order == 0 && state == State.DONE;
    }

    /** Returns the period for the loop to run, or null. An unfinished one comes first, for a number of {@code attempts}. */
    static Period next(JobStatus last, Period due, int attempts) {
        boolean isNewer = last == null || Period.compare(due.name, last.period.name) > 0;
        if (last == null || last.state == State.DONE) {
            return isNewer ? due : null;
        }
        return isNewer && last.attempt >= attempts ? due : last.period;
    }

    /** Returns what is left of the {@code delay} after a failure. Clock skew cannot make that longer than the delay. */
    Duration retryIn(Duration delay, Instant now) {
        Duration since = Duration.between(began, now).minus(duration.orElse(Duration.ZERO));
        if (state != State.FAILED || since.compareTo(delay) >= 0) {
            return Duration.ZERO;
        }
        return since.isNegative() ? delay : delay.minus(since);
    }

    /** Returns the record of a new run. {@code last} may be null. */
    static JobStatus begin(JobStatus last, Period period, String identity, long token, Instant now) {
        // The servers recognize a record by its first field.
        JsonObject changed = new JsonObject();
        changed.addProperty("recipe", RECIPE);
        if (last != null) {
            last.fields.entrySet().forEach(field -> changed.add(field.getKey(), field.getValue()));
        }
        boolean isSame = last != null && Period.compare(last.period.name, period.name) == 0;
        (isSame ? List.of("seconds", "localPeriod") : List.of("seconds", "localPeriod", "error", "progress"))
                .forEach(changed::remove);
        changed.addProperty("period", period.utcName != null ? period.utcName : period.name);
        if (period.utcName != null) {
            changed.addProperty("localPeriod", period.name);
        }
        changed.addProperty("state", "running");
        changed.addProperty("attempt", isSame ? last.attempt + 1 : 1);
        changed.addProperty("identity", identity);
        changed.addProperty("token", token);
        changed.addProperty("began", TIME.format(now));
        return new JobStatus(changed);
    }

    /** Returns the record of this run's end. Only a failed run uses {@code failure}. */
    JobStatus end(State outcome, String failure, Duration took) {
        JsonObject changed = fields.deepCopy();
        changed.addProperty("state", outcome.name().toLowerCase(Locale.ROOT));
        changed.addProperty("seconds", took.toMillis() / 1000.0);
        if (outcome == State.DONE) {
            List.of("error", "progress").forEach(changed::remove);
            JsonObject done = new JsonObject();
            done.addProperty("period", period.name);
            done.addProperty("identity", identity);
            done.addProperty("at", TIME.format(began.plus(took)));
            changed.add("lastDone", done);
        } else if (outcome == State.STOPPED) {
            changed.addProperty("attempt", attempt - 1);
        } else {
            int[] characters = failure.codePoints().limit(ERROR_CHARACTERS_MAX).toArray();
            changed.addProperty("error", new String(characters, 0, characters.length));
        }
        return new JobStatus(changed);
    }

    private Optional<JsonElement> optional(String key) {
        return Optional.ofNullable(fields.get(key)).filter(value -> !value.isJsonNull());
    }
}
