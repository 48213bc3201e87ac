package io.quorate.locks;

import static java.nio.charset.StandardCharsets.UTF_8;

import com.google.gson.JsonArray;
import com.google.gson.JsonElement;
import com.google.gson.JsonObject;
import com.google.gson.JsonParser;
import com.google.gson.JsonPrimitive;
import io.quorate.locks.LockException.IncompatiblePath;
import java.time.Instant;
import java.time.temporal.ChronoUnit;
import java.util.List;

/** The JSON object in the lock's znode. Changes return a copy, with the fields that this library does not know. No I/O. */
final class LockRecord {
    private static final int RELEASES_MAX = 8;

    final String recipe;
    final int version;
    final long mzxid;
    private final JsonObject fields;

    private LockRecord(String recipe, JsonObject fields, int version, long mzxid) {
        this.recipe = recipe;
        this.fields = fields;
        this.version = version;
        this.mzxid = mzxid;
    }

    static LockRecord parse(String path, String recipe, byte[] data, int version, long mzxid) throws IncompatiblePath {
        JsonObject fields = new JsonObject();
        String found = recipe;
        try {
            if (data != null && data.length > 0) {
                fields = JsonParser.parseString(new String(data, UTF_8)).getAsJsonObject();
                found = fields.getAsJsonPrimitive("recipe").getAsString();
            }
        } catch (RuntimeException error) {
            throw new IncompatiblePath(path + " holds data that is not a lock's record, such as the address that Curator stores "
                    + "by default: if no program needs it, clear it with `quorate set " + quoteForShell(path)
                    + " ''`, using this client's connect string");
        }
        if (!found.equals(recipe)) {
            throw Layout.incompatible(path, "is used by the recipe " + found + ", not " + recipe);
        }
        return new LockRecord(recipe, fields, version, mzxid);
    }

    private static String quoteForShell(String word) {
        return word.matches("[A-Za-z0-9/._-]+") ? word : "'" + word.replace("'", "'\\''") + "'";
    }

    /** Writes the recipe first, by which the servers recognize a record. */
    byte[] encode() {
        JsonObject marked = new JsonObject();
        marked.addProperty("recipe", recipe);
        fields.entrySet().forEach(field -> marked.add(field.getKey(), field.getValue()));
        return marked.toString().getBytes(UTF_8);
    }

    LockRecord written(int newVersion, long newMzxid) {
        return new LockRecord(recipe, fields, newVersion, newMzxid);
    }

    boolean exists() {
        return fields.size() > 0;
    }

    /** Returns the znode of the holder that has not released, or an empty string. */
    String holder() {
        return isSet("released") ? "" : text(fields, "node");
    }

    String identity() {
        return text(fields, "holderIdentity");
    }

    boolean hasLockDelay() {
        return isSet("hasLockDelay");
    }

    long token() {
        return number(fields.get("token"), mzxid);
    }

    String request() {
        return fields.get("tenure") instanceof JsonObject tenure && text(tenure, "node").equals(holder())
                ? text(tenure, "request") : "";
    }

    /** Returns true if a contender created at {@code czxid} may start work before it is recorded. */
    boolean admits(long czxid) {
        boolean isFree = exists() && holder().isEmpty() && !hasLockDelay();
        return recipe.equals(Layout.LOCK) && isFree && mzxid < czxid;
    }

    boolean hasRelease(long token) {
        // Gson compares parsed numbers as doubles, which cannot tell zxids apart.
        for (JsonElement released : releasedTokens()) {
            if (number(released, 0) == token) {
                return true;
            }
        }
        return false;
    }

    /** Names a holder. If {@code token} is 0, the token is the zxid of the write. */
    LockRecord granted(String node, String identity, long timeoutNs, long token) {
        JsonObject changed = fields.deepCopy();
        List.of("token", "value", "handingOverTo", "reason", "tenure").forEach(changed::remove);
        boolean isTransition = !text(fields, "node").isEmpty() && !text(fields, "holderIdentity").equals(identity);
        changed.addProperty("leaderTransitions", number(fields.get("leaderTransitions"), 0) + (isTransition ? 1 : 0));
        changed.addProperty("node", node);
        changed.addProperty("holderIdentity", identity);
        changed.addProperty("released", false);
        changed.addProperty("leaseDurationSeconds", (long) Math.ceil(timeoutNs / 1e9));
        changed.addProperty("acquireTime", wallTime());
        changed.add("renewTime", changed.get("acquireTime"));
        if (token != 0) {
            changed.addProperty("token", token);
        }
        if (recipe.equals(Layout.ELECTION)) {
            addTenure(changed, node);
        }
        return new LockRecord(recipe, changed, version, mzxid);
    }

    LockRecord released(long token, String cause, String reason) {
        JsonObject changed = fields.deepCopy();
        changed.add("releasedTokens", releasedTokensWith(token));
        changed.addProperty("released", true);
        changed.addProperty("token", token);
        changed.addProperty("reason", reason);
        changed.addProperty("renewTime", wallTime());
        addTenure(changed, holder()).addProperty("cause", cause);
        return new LockRecord(recipe, changed, version, mzxid);
    }

    /** Marks the holder as killed, for the lock's history. */
    LockRecord killed() {
        JsonObject changed = fields.deepCopy();
        JsonObject current = changed.get("tenure") instanceof JsonObject tenure && text(tenure, "node").equals(holder())
                ? tenure : addTenure(changed, holder());
        current.addProperty("cause", "killed");
        // A record without a token implies the zxid of its last write, which this one changes.
        changed.addProperty("token", token());
        return new LockRecord(recipe, changed, version, mzxid);
    }

    /** Releases {@code token}, and names the next holder, whose token is the zxid of the write. */
    LockRecord handedOver(long token, String node, String identity, long timeoutNs) {
        LockRecord next = granted(node, identity, timeoutNs, 0);
        next.fields.add("releasedTokens", releasedTokensWith(token));
        return next;
    }

    private JsonArray releasedTokensWith(long token) {
        JsonArray tokens = releasedTokens().deepCopy();
        tokens.add(token);
        while (tokens.size() > RELEASES_MAX) {
            tokens.remove(0);
        }
        return tokens;
    }

    private JsonArray releasedTokens() {
        return fields.get("releasedTokens") instanceof JsonArray tokens ? tokens : new JsonArray();
    }

    private boolean isSet(String key) {
        return new JsonPrimitive(true).equals(fields.get(key));
    }

    private static JsonObject addTenure(JsonObject to, String node) {
        JsonObject tenure = new JsonObject();
        tenure.addProperty("node", node);
        to.add("tenure", tenure);
        return tenure;
    }

    private static String text(JsonObject object, String key) {
        return object.get(key) instanceof JsonPrimitive value ? value.getAsString() : "";
    }

    private static long number(JsonElement value, long otherwise) {
        return value instanceof JsonPrimitive primitive && primitive.isNumber() ? primitive.getAsLong() : otherwise;
    }

    private static String wallTime() {
        return Instant.now().truncatedTo(ChronoUnit.MICROS).toString();
    }
}
