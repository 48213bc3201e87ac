package io.quorate.locks;

import io.quorate.locks.Layout.Child;
import java.util.regex.Pattern;

/** The names of contenders' znodes, which determine the plain recipes that wait for them. No I/O. */
enum Naming {
    LOCK("lock-", "use the default names for a lock, or Options.withLeaderSelectorNames() for an election"),
    LATCH("latch-", "use the default names"),
    KAZOO("__lock__", "use Options.withKazooNames()"),
    JAVA_RECIPE("x-", "use Options.withJavaRecipeNames()");

    private static final Pattern WITH_SESSION = Pattern.compile("(?:^|-)x--?[0-9a-f]+-\\z");

    private final String pattern;
    private final String advice;

    Naming(String pattern, String advice) {
        this.pattern = pattern;
        this.advice = advice;
    }

    /** Returns the naming of a name without its sequence number, or null. */
    static Naming of(String head) {
        for (Naming naming : values()) {
            if (naming == JAVA_RECIPE ? WITH_SESSION.matcher(head).find() : Layout.endsWithWord(head, naming.pattern)) {
                return naming;
            }
        }
        return null;
    }

    String pattern(long session) {
        return this == JAVA_RECIPE ? pattern + session + "-" : pattern;
    }

    /** Returns what to change if {@code other} may not wait for contenders with this naming, or else null. */
    String adviceBeside(Child other) {
        if (other.naming == null || other.naming == this || this == LOCK && other.naming == JAVA_RECIPE) {
            return null;
        }
        // Quorate's contenders wait for every name. go-zookeeper's have the same mark, but know only two namings.
        return other.isMarked && (other.naming != LOCK || this == KAZOO) ? null : other.naming.advice;
    }
}
