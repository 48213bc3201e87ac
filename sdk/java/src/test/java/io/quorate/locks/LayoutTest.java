package io.quorate.locks;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.google.gson.JsonElement;
import com.google.gson.JsonObject;
import com.google.gson.JsonParser;
import io.quorate.locks.LockException.IncompatiblePath;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import org.junit.jupiter.api.Test;

/** The samples that all three libraries share. */
class LayoutTest {
    private static JsonElement samples(String key) throws IOException {
        return JsonParser.parseString(Files.readString(Path.of("../layout-v1.json"))).getAsJsonObject().get(key);
    }

    private static LockRecord parse(String data) throws IncompatiblePath {
        return LockRecord.parse("/lock", Layout.LOCK, data.getBytes(UTF_8), 0, 10);
    }

    @Test
    void childrenAreClassified() throws Exception {
        for (JsonElement element : samples("children").getAsJsonArray()) {
            JsonObject sample = element.getAsJsonObject();
            // The samples stand for ephemeral znodes.
            String found = Layout.isBareMark(sample.get("name").getAsString()) ? "refused" : "ignored";
            try {
                List<String> names = List.of(sample.get("name").getAsString());
                for (Layout.Child child : Layout.queue("/lock", names, parse("{\"recipe\":\"lock\"}"))) {
                    found = child.isKnown ? "contender" : "unknown";
                    assertEquals(sample.get("number").getAsLong(), child.number);
                }
            } catch (IncompatiblePath error) {
                found = "refused";
            }
            assertEquals(sample.get("is").getAsString(), found, sample.toString());
        }
    }

    @Test
    void onlyAFreeAndOlderRecordAdmitsTheFastPath() throws Exception {
        for (JsonElement sample : samples("records").getAsJsonArray()) {
            String found;
            try {
                LockRecord record = parse(sample.getAsJsonObject().get("data").getAsString());
                found = record.admits(11) ? "fast" : "slow";
                assertFalse(record.admits(9));
            } catch (IncompatiblePath error) {
                found = "refused";
            }
            assertEquals(sample.getAsJsonObject().get("is").getAsString(), found, sample.toString());
        }
    }

    @Test
    void aReleaseKeepsUnknownFields() throws Exception {
        JsonObject sample = samples("release").getAsJsonObject();
        long token = sample.get("token").getAsLong();
        LockRecord granted = parse(sample.get("before").getAsString()).granted("b", "new", 4_500_000_000L, 0);
        String data = new String(granted.released(token, "failed", "why").encode(), UTF_8);
        assertTrue(data.startsWith("{\"recipe\":\"lock\","), data);
        sample.getAsJsonArray("contains").forEach(part -> assertTrue(data.contains(part.getAsString()), part + " in " + data));
        sample.getAsJsonArray("lacks").forEach(part -> assertFalse(data.contains(part.getAsString()), part + " in " + data));
        assertTrue(parse(data).hasRelease(token));
        assertFalse(parse(data).hasRelease(token + 1));
    }

    @Test
    void aHeartbeatConfirmsOnlyWhatTheLeaderHasHeard() throws Exception {
        Evidence evidence = new Evidence(1);
        for (JsonElement element : samples("heartbeats").getAsJsonArray()) {
            JsonObject beat = element.getAsJsonObject();
            evidence.add(beat.get("session").getAsLong(), beat.get("timeout").getAsLong(), beat.get("sent").getAsLong(),
                    beat.get("answered").getAsLong(), beat.get("quorate").getAsBoolean());
            assertEquals(beat.get("confirms").getAsLong(), evidence.at, beat.toString());
        }
    }

    @Test
    void onlyAContenderThatMayNotWaitCausesAdvice() throws Exception {
        String curator = "_c_08fab4cc-d29a-44d7-968b-8433dc3bd4fc-";
        String marked = "_c_" + "a".repeat(32) + "-";
        assertTrue(advice(Naming.LATCH, curator + "lock-").contains("withLeaderSelectorNames"));
        assertTrue(advice(Naming.LATCH, marked + "lock-").contains("withLeaderSelectorNames"));
        assertTrue(advice(Naming.LOCK, "a".repeat(32) + "__lock__").contains("withKazooNames"));
        assertTrue(advice(Naming.KAZOO, "x-72566192268746882-").contains("withJavaRecipeNames"));
        assertNull(advice(Naming.LOCK, curator + "lock-"));
        assertNull(advice(Naming.LOCK, marked + "__lock__"));
        assertNull(advice(Naming.KAZOO, marked + "lock-"));
    }

    private static String advice(Naming own, String other) throws Exception {
        return own.adviceBeside(Layout.queue("/lock", List.of(other + "0000000001"), parse("")).get(0));
    }
}
