package io.quorate.locks;

import io.quorate.locks.Layout.Child;
import java.util.regex.Pattern;

/** The names of contenders' znodes, which determine the plain recipes that wait for them. No I/O. */
enum Naming {
    LOCK("lock-"),
    LATCH("latch-"),
    KAZOO("__lock__"),
    JAVA_RECIPE("x-"),
    /** Has a companion, and in an election a latch key. Other clients see the ending of {@link #LOCK}. */
    DEFAULT("lock-");

    private static final Pattern WITH_SESSION = Pattern.compile("(?:^|-)x--?[0-9a-f]+-\\z");

    private final String pattern;

    Naming(String pattern) {
        this.pattern = pattern;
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

    /** Returns true if {@code other} may not wait for contenders with this naming. */
    boolean mayBeIgnoredBy(Child other) {
        if (this == DEFAULT || other.naming == null || other.naming == this || this == LOCK && other.naming == JAVA_RECIPE) {
            return false;
        }
        // Quorate's contenders wait for every name. go-zookeeper's have the same mark, but know only two namings.
        return !other.isMarked || other.naming == LOCK && this != KAZOO;
    }
}
