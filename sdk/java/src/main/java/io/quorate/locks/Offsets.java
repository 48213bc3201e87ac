package io.quorate.locks;

import com.google.gson.JsonArray;
import com.google.gson.JsonElement;
import com.google.gson.JsonObject;
import com.google.gson.JsonParseException;
import java.util.List;

/**
 * A time zone as a table of offsets in seconds east of UTC, so that a host can follow a zone that it does not know.
 *
 * @param first the offset before the first transition
 */
record Offsets(long first, List<Transition> transitions) {
    static final Offsets UTC = new Offsets(0, List.of());

    /** A Unix time, with the offset from then on. */
    record Transition(long time, long offset) {
        static Transition parse(JsonElement json) {
            JsonArray pair = json.getAsJsonArray();
            if (pair.size() != 2) {
                throw new JsonParseException(pair + " is not a transition");
            }
            return new Transition(Json.integer(pair.get(0)), Json.integer(pair.get(1)));
        }

        JsonArray toJson() {
            JsonArray pair = new JsonArray();
            pair.add(time);
            pair.add(offset);
            return pair;
        }
    }

    static Offsets parse(Json json) {
        return new Offsets(json.number("first"), json.list("transitions").stream().map(Transition::parse).toList());
    }

    JsonObject toJson() {
        return new Json().put("first", first).put("transitions", transitions.stream().map(Transition::toJson).toList()).fields();
    }

    /** Returns the offset at a Unix time. */
    long at(long time) {
        return transitions.stream().takeWhile(it -> it.time <= time).mapToLong(it -> it.offset).reduce(first, (_, next) -> next);
    }

    /** Returns the first Unix time at which the local clocks show {@code local} or a later time. */
    long instant(long local) {
        Transition current = new Transition(Long.MIN_VALUE, first);
        for (Transition next : transitions) {
            if (local - current.offset < next.time) {
                break;
            }
            current = next;
        }
        return Math.max(current.time, local - current.offset);
    }

    boolean isValid() {
        Transition last = new Transition(0, Long.MIN_VALUE);
        for (Transition next : transitions) {
            boolean isInOrder = next.time > last.time || next.time == last.time && next.offset >= last.offset;
            if (!isInOrder || next.time >= Schedule.LAST_SECOND || !isOffset(next.offset)) {
                return false;
            }
            last = next;
        }
        return isOffset(first);
    }

    private static boolean isOffset(long offset) {
        return offset >= -2 * Schedule.DAY && offset < 2 * Schedule.DAY;
    }
}
