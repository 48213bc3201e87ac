package io.quorate.locks;

import com.google.gson.JsonArray;
import com.google.gson.JsonElement;
import com.google.gson.JsonObject;
import com.google.gson.JsonParseException;
import java.util.List;
import java.util.function.Function;

/** An object in a job's history, which omits empty values. A value of another type causes a {@code RuntimeException}. */
record Json(JsonObject fields) {
    Json() {
        this(new JsonObject());
    }

    static long integer(JsonElement value) {
        if (!value.getAsJsonPrimitive().isNumber()) {
            throw new JsonParseException(value + " is not a number");
        }
        return Long.parseLong(value.getAsString());
    }

    /** Returns null for a missing or null field. */
    JsonElement get(String key) {
        JsonElement value = fields.get(key);
        return value == null || value.isJsonNull() ? null : value;
    }

    long number(String key) {
        return get(key) == null ? 0 : integer(get(key));
    }

    String text(String key) {
        if (get(key) != null && !get(key).getAsJsonPrimitive().isString()) {
            throw new JsonParseException(key + " is not a string");
        }
        return get(key) == null ? "" : get(key).getAsString();
    }

    boolean flag(String key) {
        return get(key) != null && get(key).getAsBoolean();
    }

    /** Returns null for a missing field. */
    <T> T object(String key, Function<Json, T> parse) {
        return get(key) == null ? null : parse.apply(new Json(get(key).getAsJsonObject()));
    }

    List<JsonElement> list(String key) {
        return get(key) == null ? List.of() : get(key).getAsJsonArray().asList();
    }

    Json put(String key, long value) {
        if (value != 0) {
            fields.addProperty(key, value);
        }
        return this;
    }

    Json put(String key, String value) {
        if (!value.isEmpty()) {
            fields.addProperty(key, value);
        }
        return this;
    }

    Json put(String key, JsonElement value) {
        if (value != null) {
            fields.add(key, value);
        }
        return this;
    }

    Json put(String key, List<? extends JsonElement> values) {
        JsonArray array = new JsonArray();
        values.forEach(array::add);
        return put(key, values.isEmpty() ? null : array);
    }
}
