package io.quorate.locks.internal;

import java.util.concurrent.atomic.AtomicLong;

/**
 * Counts the tests whose servers the JUnit extension has stopped. Work that such a test leaves behind has no successor,
 * so it must not halt the later tests. This class is public only for the extension, and may change.
 */
public final class EndedTests {
    private static final AtomicLong COUNT = new AtomicLong();

    private EndedTests() { }

    /** Records the end of a test. */
    public static void add() {
        COUNT.incrementAndGet();
    }

    /** Returns 0 outside tests. */
    public static long count() {
        return COUNT.get();
    }
}
