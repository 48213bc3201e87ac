package io.quorate.locks;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;

import com.google.gson.JsonArray;
import com.google.gson.JsonElement;
import com.google.gson.JsonObject;
import com.google.gson.JsonParser;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.time.Instant;
import java.util.List;
import java.util.Locale;
import java.util.stream.Collectors;
import org.junit.jupiter.api.Test;

/** Runs the vectors that all languages share, which sdk/README.md describes. */
class BehaviourTest {
    private static JsonObject vectors() throws IOException {
        return JsonParser.parseString(Files.readString(Path.of("../behaviour-v1.json"))).getAsJsonObject();
    }

    private static List<JsonObject> each(JsonObject parent, String key) {
        assertFalse(parent.getAsJsonArray(key).isEmpty());
        return parent.getAsJsonArray(key).asList().stream().map(JsonElement::getAsJsonObject).collect(Collectors.toList());
    }

    private static long number(JsonObject object, String key) {
        return object.get(key).getAsLong();
    }

    private static String text(JsonObject object, String key) {
        return object.has(key) && !object.get(key).isJsonNull() ? object.get(key).getAsString() : null;
    }

    private static <T extends Enum<T>> T constant(Class<T> type, JsonObject object, String key) {
        return Enum.valueOf(type, text(object, key).toUpperCase(Locale.ROOT));
    }

    private static JobStatus record(JsonObject vector) throws Exception {
        JsonElement record = vector.get("record");
        return JobStatus.parse("/job", (record.isJsonNull() ? "" : record.toString()).getBytes(UTF_8));
    }

    @Test
    void heartbeatsExtendTheLease() throws IOException {
        for (JsonObject trace : each(vectors(), "lease")) {
            Evidence evidence = new Evidence(0);
            for (JsonObject beat : each(trace, "heartbeats")) {
                evidence.add(1, number(beat, "timeout"), number(beat, "sent"), number(beat, "answered"),
                        text(trace, "server").equals("quorate"));
                assertEquals(number(beat, "leaseEnd"), evidence.at + evidence.timeoutNs, text(trace, "name") + beat);
            }
        }
    }

    @Test
    void aHolderStopsLosesAndOverrunsInTime() throws IOException {
        for (JsonObject trace : each(vectors(), "stop")) {
            Deadlines deadlines = new Deadlines(0);
            long timeout = number(trace, "timeout");
            long confirmed = 0;
            for (JsonObject check : each(trace, "checks")) {
                long at = number(check, "at");
                confirmed = check.has("confirmed") ? number(check, "confirmed") : confirmed;
                if ("stop".equals(text(check, "event"))) {
                    deadlines.signal(at);
                } else if (check.has("event")) {
                    deadlines.lose(at);
                }
                deadlines.advance(at, timeout, (double) (at - confirmed) / timeout);
                String state = deadlines.isOverrun(at, timeout) ? "overrun" : deadlines.state().name().toLowerCase(Locale.ROOT);
                assertEquals(text(check, "state"), state, text(trace, "name") + check);
            }
        }
    }

    @Test
    void onlyASilentServerIsLeft() throws IOException {
        for (JsonObject trace : each(vectors(), "silence")) {
            Silence silence = new Silence();
            JsonArray probes = new JsonArray();
            JsonArray moves = new JsonArray();
            for (JsonObject span : each(trace, "spans")) {
                if (span.has("confirmed")) {
                    silence.confirm();
                }
                for (long at = number(span, "from"); at < number(span, "until"); at += 100) {
                    Silence.Step step = silence.next(at, number(trace, "timeout"), constant(Silence.Link.class, span, "link"),
                            constant(Silence.Answers.class, span, "answers"));
                    if (step == Silence.Step.PROBE || step == Silence.Step.LEAVE) {
                        (step == Silence.Step.PROBE ? probes : moves).add(at);
                    }
                }
            }
            assertEquals(trace.get("probes"), probes, text(trace, "name"));
            assertEquals(trace.get("moves"), moves, text(trace, "name"));
        }
    }

    /** This library has no offsets. */
    @Test
    void periodsAreNamedAfterTheirStart() throws Exception {
        for (JsonObject vector : each(vectors(), "periods")) {
            if (number(vector, "offset") == 0) {
                Instant at = Instant.parse(text(vector, "at"));
                Period period = Period.at(at, number(vector, "interval"), text(vector, "zone"), "/job");
                assertEquals(text(vector, "name"), period.name);
                assertEquals(text(vector, "utcName"), period.utcName);
                assertEquals(at.plusSeconds(number(vector, "left")), period.end);
            }
        }
        assertThrows(LockException.IncompatiblePath.class, () -> Period.at(Instant.EPOCH, 86_400, "UTC+3", "/job"));
    }

    @Test
    void numbersInNamesAreOrderedByValue() throws IOException {
        JsonArray groups = vectors().getAsJsonArray("order");
        for (int at = 0; at < groups.size(); at++) {
            for (int otherAt = 0; otherAt < groups.size(); otherAt++) {
                for (JsonElement one : groups.get(at).getAsJsonArray()) {
                    for (JsonElement other : groups.get(otherAt).getAsJsonArray()) {
                        assertEquals(Integer.compare(at, otherAt),
                                Integer.signum(Period.compare(one.getAsString(), other.getAsString())), one + " " + other);
                    }
                }
            }
        }
    }

    @Test
    void theRecordDecidesWhatRuns() throws Exception {
        Instant now = Instant.parse("2026-12-22T00:00:20Z");
        for (JsonObject vector : each(vectors(), "decisions")) {
            JobStatus last = record(vector);
            Period next = JobStatus.next(last, new Period(text(vector, "due"), null, null), 10);
            assertEquals(vector.get("covered").getAsBoolean(), last != null && last.covers(text(vector, "due")), "" + vector);
            assertEquals(text(vector, "next"), next == null ? null : next.name, "" + vector);
            assertEquals(number(vector, "retryIn"), last == null ? 0 : last.retryIn(Duration.ofSeconds(30), now).toMillis());
        }
    }

    @Test
    void anAttemptRewritesTheRecord() throws Exception {
        Instant now = Instant.parse("2026-12-22T03:00:00Z");
        for (JsonObject vector : each(vectors(), "attempts")) {
            JobStatus last = record(vector);
            Period period = Period.at(now, 86_400, last == null ? null : last.zone(), "/job");
            JobStatus begun = JobStatus.begin(last, period, "b", 8, now);
            JobStatus ended = begun.end(constant(JobStatus.State.class, vector, "outcome"), "no route", Duration.ofMillis(2250));
            assertEquals(vector.get("begun"), JsonParser.parseString(begun.toString()), text(vector, "name"));
            assertEquals(vector.get("ended"), JsonParser.parseString(ended.toString()), text(vector, "name"));
        }
    }
}
