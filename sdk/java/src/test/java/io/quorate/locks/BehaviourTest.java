package io.quorate.locks;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;

import com.google.gson.JsonArray;
import com.google.gson.JsonElement;
import com.google.gson.JsonObject;
import com.google.gson.JsonParser;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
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
}
