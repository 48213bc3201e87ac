package io.quorate.locks;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.google.gson.JsonElement;
import com.google.gson.JsonObject;
import com.google.gson.JsonParser;
import io.quorate.locks.LockException.IncompatiblePath;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import org.junit.jupiter.api.Test;

/** The samples that all three libraries share. */
class LayoutTest {
    private static final String MARK = "_c_" + "a".repeat(32) + "-";

    private static JsonElement samples(String key) throws IOException {
        return JsonParser.parseString(Files.readString(Path.of("../layout-v1.json"))).getAsJsonObject().get(key);
    }

    private static LockRecord parse(String data) throws IncompatiblePath {
        return LockRecord.parse("/lock", Layout.LOCK, data.getBytes(UTF_8), 0, 10);
    }

    @Test
    void markingAHolderAsKilledKeepsItsImpliedToken() throws Exception {
        byte[] marked = parse("{\"recipe\":\"lock\",\"node\":\"a\"}").killed().encode();
        assertEquals(10, LockRecord.parse("/lock", Layout.LOCK, marked, 1, 20).token());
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
    void onlyAnExplicitNamingCanBeIgnored() throws Exception {
        String curator = "_c_08fab4cc-d29a-44d7-968b-8433dc3bd4fc-";
        String kazoo = "a".repeat(32) + "__lock__";
        assertTrue(mayIgnore(Naming.KAZOO, curator + "lock-"));
        assertTrue(mayIgnore(Naming.JAVA_RECIPE, MARK + "lock-"));
        assertTrue(mayIgnore(Naming.LOCK, kazoo));
        assertTrue(mayIgnore(Naming.KAZOO, "x-72566192268746882-"));
        assertFalse(mayIgnore(Naming.LOCK, curator + "lock-"));
        assertFalse(mayIgnore(Naming.LOCK, MARK + "__lock__"));
        assertFalse(mayIgnore(Naming.KAZOO, MARK + "lock-"));
        for (String other : List.of(kazoo, curator + "lock-", MARK + "lock-", "x-72566192268746882-")) {
            assertFalse(mayIgnore(Naming.DEFAULT, other));
        }
    }

    @Test
    void companionsAreRecognized() throws Exception {
        for (JsonElement element : samples("companions").getAsJsonArray()) {
            JsonObject sample = element.getAsJsonObject();
            List<String> names = List.of(sample.get("name").getAsString());
            assertEquals(sample.get("is").getAsBoolean(), Layout.queue("/lock", names, parse("")).isEmpty(), sample.toString());
        }
    }

    @Test
    void aLatchKeyLiesBetweenTheKeysAheadAndTheOwnNumber() throws Exception {
        for (JsonElement element : samples("latchKeys").getAsJsonArray()) {
            JsonObject sample = element.getAsJsonObject();
            List<Layout.Child> ahead = new ArrayList<>();
            for (JsonElement name : sample.getAsJsonArray("ahead")) {
                ahead.add(child(name.getAsString()));
            }
            assertEquals(sample.get("key").getAsLong(), Layout.highestLatchKey(ahead), sample.toString());
            assertEquals(sample.get("stays").getAsBoolean(), Layout.isInLatchOrder(child(sample.get("own").getAsString()), ahead),
                    sample.toString());
        }
    }

    private static Layout.Child child(String name) throws Exception {
        return Layout.queue("/leader", List.of(name), LockRecord.parse("/leader", Layout.ELECTION, null, 0, 0)).get(0);
    }

    private static boolean mayIgnore(Naming own, String other) throws Exception {
        return own.mayBeIgnoredBy(child(other + "0000000001"));
    }
}
