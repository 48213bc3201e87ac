package io.quorate.locks;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNull;

import com.google.gson.JsonArray;
import com.google.gson.JsonElement;
import com.google.gson.JsonParser;
import io.quorate.locks.JobRecord.Outcome;
import io.quorate.locks.JobRecord.Runner;
import io.quorate.locks.JobRecord.Verdict;
import io.quorate.locks.JobStatus.State;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Instant;
import java.time.ZoneId;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.Test;

/** Replays the job vectors that all languages share, which sdk/README.md describes. */
class JobRulesTest {
    private static Json vectors;

    private record Host(String tzdata, String ownZone) implements Zones {
        @Override
        public Offsets find(String name) {
            return vectors.object("tzdata", all -> all.object(tzdata, it -> it.object(name, Offsets::parse)));
        }

        @Override
        public Zone own() {
            return new Zone(ownZone, new Host("all", "").find(ownZone) instanceof Offsets table ? table : Offsets.UTC);
        }
    }

    @BeforeAll
    static void readVectors() throws IOException {
        vectors = new Json(JsonParser.parseString(Files.readString(Path.of("../jobs-v1.json"))).getAsJsonObject());
    }

    private static List<Json> each(Json parent, String key) {
        assertFalse(parent.list(key).isEmpty());
        return parent.list(key).stream().map(it -> new Json(it.getAsJsonObject())).toList();
    }

    private static byte[] bytes(JsonElement json) {
        return (json == null ? "" : json.toString()).getBytes(UTF_8);
    }

    private static <T extends Enum<T>> T constant(Class<T> type, String camelCase) {
        return Enum.valueOf(type, camelCase.replaceAll("[A-Z]", "_$0").toUpperCase(Locale.ROOT));
    }

    private static Call call(Json json) {
        return new Call(json.object("every", Schedule::parse), json.number("atMs"),
                json.get("name") == null ? null : json.text("name"), json.get("zone") == null ? null : json.text("zone"),
                json.flag("isLoop"), json.flag("catchUp"), json.number("attempts"), json.number("retryAfterMs"),
                json.list("failed").stream().map(JsonElement::getAsString).toList());
    }

    private static Runner runner(Json json) {
        return new Runner(json.text("identity"), json.number("token"), json.number("serversMs"));
    }

    private static Verdict verdict(Json json) {
        Decision decision = json.object("decision", it -> switch (it.text("kind")) {
            case "done" -> new Decision.Done();
            case "needsLock" -> new Decision.NeedsLock();
            case "run" -> new Decision.Run(it.text("period"), it.number("attempt"));
            case "wait" -> new Decision.Wait(it.number("ms"), constant(Decision.Delay.class, it.text("why")));
            default -> new Decision.Refuse(constant(Decision.Refusal.class, it.text("why")));
        });
        return new Verdict(decision, json.text("period"), json.number("leftMs"), json.list("notices").stream()
                .map(it -> new Json(it.getAsJsonObject()))
                .map(it -> new Notice(constant(Notice.Kind.class, it.text("kind")), it.text("first"), it.text("last"))).toList());
    }

    private static JobRecord decode(Json stored, long version) throws Exception {
        return new JobRecord(stored.get("history") == null ? null : History.parse(bytes(stored.get("history"))),
                JobStatus.parse("/job", bytes(stored.get("latest"))), (int) version);
    }

    private static Json encode(JobRecord record) {
        return new Json().put("history", record.history == null ? null : JsonParser.parseString("" + record.history.toJson()))
                .put("latest", record.latest == null ? null : JsonParser.parseString(record.latest.toString()));
    }

    @Test
    void everyStepOfATraceMatches() throws Exception {
        for (Json trace : each(vectors, "traces")) {
            Json stored = new Json();
            long version = 0;
            int number = 0;
            for (Json step : each(trace, "steps")) {
                String where = trace.text("name") + ", step " + number++;
                if (step.fields().has("write") || step.fields().has("load")) {
                    stored = step.fields().has("load") ? step.object("load", it -> it)
                            : new Json().put("history", stored.get("history")).put("latest", step.get("write"));
                    version = step.number("version");
                    continue;
                }
                if (step.get("call") != null || step.get("finish") != null) {
                    JobRecord record = decode(stored, version);
                    var read = new JobStore.Snapshot(record, record.history == null ? null : record.history.toJson(), 0,
                            record.latest);
                    apply(step, record, where);
                    assertEquals(step.flag("hasChanged"), read.isChanged(), where);
                    stored = encode(record);
                    version += record.latest == read.latest() ? 0 : 1;
                }
                if (step.get("record") != null) {
                    assertEquals(step.object("record", it -> it.get("history")), stored.get("history"), where);
                    assertEquals(step.object("record", it -> it.get("latest")), stored.get("latest"), where);
                }
            }
        }
    }

    private static void apply(Json step, JobRecord record, String where) {
        Runner runner = step.object("runner", JobRulesTest::runner);
        if (step.get("call") != null) {
            assertEquals(step.object("verdict", JobRulesTest::verdict), record.decide(step.object("call", JobRulesTest::call),
                    step.number("nowMs"), runner, new Host(step.text("tzdata"), step.text("ownZone"))), where);
            return;
        }
        Outcome outcome = step.get("outcome").isJsonObject()
                ? new Outcome(State.FAILED, step.object("outcome", it -> it.text("failed")))
                : new Outcome(constant(State.class, step.text("outcome")), null);
        assertEquals(step.flag("isRecorded"), record.finish(step.text("finish"), runner, outcome, step.number("tookMs")), where);
    }

    @Test
    void periodsAreNamedAfterTheirStart() {
        for (Json vector : each(vectors, "periods")) {
            Schedule every = vector.object("every", Schedule::parse);
            assertEquals(every, Schedule.of(every.seconds(), every.months(), every.offset(), vector.flag("namesZone")));
            Offsets zone = new Host("all", "").lookUp(vector.text("zone"));
            Period period = every.period(every.indexAt(vector.number("at"), zone));
            assertEquals(new Period(vector.text("name"), every, vector.number("index")), period);
            assertEquals(vector.number("end"), period.end(zone), period.name());
        }
    }

    @Test
    void aNameSelectsItsPeriod() {
        for (Json vector : each(vectors, "names")) {
            Schedule every = vector.object("every", Schedule::parse);
            Period exact = every.named(vector.text("name"));
            Period shifted = every.namedWithAnyOffset(vector.text("name"));
            assertEquals(vector.get("index") == null ? -1 : vector.number("index"), exact == null ? -1 : exact.index());
            assertEquals(vector.get("anyOffset") == null ? -1 : vector.number("anyOffset"),
                    shifted == null ? -1 : shifted.every().offset(), vector.toString());
        }
    }

    @Test
    void numbersInNamesAreOrderedByValue() {
        List<JsonElement> groups = vectors.list("order");
        for (int at = 0; at < groups.size(); at++) {
            for (int otherAt = 0; otherAt < groups.size(); otherAt++) {
                for (JsonElement one : groups.get(at).getAsJsonArray()) {
                    for (JsonElement other : groups.get(otherAt).getAsJsonArray()) {
                        assertEquals(Integer.compare(at, otherAt),
                                Integer.signum(Names.compare(one.getAsString(), other.getAsString())), one + " " + other);
                    }
                }
            }
        }
    }

    @Test
    void onlyAValidHistoryIsAccepted() {
        for (Json vector : each(vectors, "histories")) {
            History history = History.parse(bytes(vector.get("history")));
            assertEquals(vector.flag("isValid") ? vector.get("history") : null, history == null ? null : history.toJson());
        }
    }

    @Test
    void earlierCallsShowWhetherAnotherWillCome() {
        for (Json vector : each(vectors, "cadences")) {
            Cadence cadence = new Cadence();
            for (JsonElement call : vector.list("calls")) {
                JsonArray parts = call.getAsJsonArray();
                cadence.onCall(parts.get(0).getAsLong());
                if (!parts.get(1).isJsonNull()) {
                    cadence.onReturn(parts.get(1).getAsLong(), parts.get(2).getAsBoolean());
                }
            }
            cadence.onCall(vector.number("nowMs"));
            assertEquals(vector.flag("expectsAnother"), cadence.expectsAnother(vector.number("leftMs")), vector.text("name"));
        }
    }

    @Test
    void theJdkYieldsTablesAndNamesThatOtherLanguagesRead() {
        JdkZones zones = new JdkZones(Instant.parse("2026-06-01T00:00:00Z"));
        Offsets helsinki = zones.find("Europe/Helsinki");
        for (Offsets.Transition change : new Host("all", "").find("Europe/Helsinki").transitions()) {
            assertEquals(change.offset(), helsinki.at(change.time()));
            assertEquals(3600, Math.abs(change.offset() - helsinki.at(change.time() - 1)));
        }
        Map.of("UTC+05:30", "<+0530>-5:30:00", "-03:00", "<-0300>3:00:00", "Z", "UTC", "Asia/Tokyo", "Asia/Tokyo")
                .forEach((id, name) -> {
                    assertEquals(name, JdkZones.nameOf(ZoneId.of(id)));
                    assertEquals(ZoneId.of(id).getRules().getOffset(zones.now()).getTotalSeconds(), zones.lookUp(name).first());
                });
        assertEquals(-3 * 3600, zones.find("UTC+3").first());
        assertNull(zones.find("EET-2EEST,M3.5.0/3,M10.5.0/4"));
    }
}
