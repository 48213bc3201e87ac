package io.quorate.locks;

import io.quorate.locks.LockException.IncompatiblePath;
import java.util.ArrayList;
import java.util.Comparator;
import java.util.List;
import java.util.Map;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/** Contenders' names and requests, in version 1 of the znode layout (docs/reference/lock-layout.md). No I/O. */
final class Layout {
    static final String LOCK = "lock";
    static final String ELECTION = "election";
    static final Pattern REQUEST = Pattern.compile("__(REVOKE|TRANSFER|TAKE_OVER)__(?: (.*))?", Pattern.DOTALL);

    private static final Pattern NUMBERED =
            Pattern.compile("(?:(?:^|[^A-Za-z])(lock|latch|lease)-|__(lock|rlock|READ|WRIT)__)?-?([0-9]{9,10})\\z");
    private static final Pattern SEMAPHORE = Pattern.compile("leases|lease_holder|[0-9a-fA-F]{32}");
    private static final Pattern MARKED = Pattern.compile("_c_[0-9a-f]{32}-");
    private static final Map<String, String> RECIPES = Map.of("latch", ELECTION, "lease", "semaphore");

    private Layout() { }

    static final class Child {
        final long number;
        final String name;
        /** A child of an unknown library is a contender only if it is ephemeral. */
        final boolean isKnown;

        Child(long number, String name, boolean isKnown) {
            this.number = number;
            this.name = name;
            this.isKnown = isKnown;
        }
    }

    static IncompatiblePath incompatible(String path, String why) {
        return new IncompatiblePath(path + " " + why + ": choose another path");
    }

    /** Returns the numbered children in order. Throws if a child belongs to another recipe. */
    static List<Child> queue(String path, List<String> names, LockRecord record) throws IncompatiblePath {
        List<Child> queue = new ArrayList<>();
        for (String name : names) {
            if (SEMAPHORE.matcher(name).matches()) {
                throw incompatible(path, "is used by a semaphore or lease (its child " + name + ")");
            }
            Matcher match = NUMBERED.matcher(name);
            if (!match.find()) {
                continue;
            }
            String word = match.group(1) != null ? match.group(1) : match.group(2);
            String recipe = word == null || word.equals("lock") ? record.recipe : RECIPES.getOrDefault(word, "read-write-lock");
            // A misplaced Quorate contender withdraws when it finds the record, so it is only waited for.
            if (!recipe.equals(record.recipe) && !(record.exists() && MARKED.matcher(name).lookingAt())) {
                throw incompatible(path, "is used by the recipe " + recipe + " (its child " + name + ")");
            }
            queue.add(new Child(Long.parseLong(match.group(3)), name, word != null));
        }
        queue.sort(Comparator.<Child>comparingLong(child -> child.number).thenComparing(child -> child.name));
        return queue;
    }

    /** Returns the reason to stop if {@code request} asks the holder to release, or else null. */
    static String revocation(String request) {
        Matcher match = REQUEST.matcher(request);
        if (!match.matches() || !match.group(1).equals("REVOKE")) {
            return null;
        }
        return match.group(2) == null ? "revoked" : "revoked: " + match.group(2);
    }
}
