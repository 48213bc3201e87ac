package io.quorate.locks;

import java.util.ArrayDeque;
import java.util.Deque;

/** Learns from a process's calls of one job whether its scheduler will call again within the period. No I/O and no clock. */
final class Cadence {
    private static final int GAPS_MAX = 8;
    /** Calls that follow each other sooner than this are duplicates of one firing. */
    private static final long DUPLICATE_MS = 50;

    /** The recent times from the end of one call to the start of the next. */
    private final Deque<Long> gapsMs = new ArrayDeque<>();
    /** When the last call ended. It is null once the next call has begun. */
    private Long endedMs;
    private boolean hasSucceeded;

    synchronized void onCall(long nowMs) {
        if (endedMs == null) {
            return;
        }
        long gapMs = nowMs - endedMs;
        endedMs = null;
        if (hasSucceeded && gapMs >= DUPLICATE_MS) {
            gapsMs.add(gapMs);
            if (gapsMs.size() > GAPS_MAX) {
                gapsMs.removeFirst();
            }
        } else if (!gapsMs.isEmpty()) {
            // This may be a retry, which promises no further call. It can only show that calls are rarer.
            gapsMs.add(Math.max(gapMs, gapsMs.removeLast()));
        }
    }

    synchronized void onReturn(long nowMs, boolean isSuccess) {
        endedMs = nowMs;
        hasSucceeded = isSuccess;
    }

    /** Returns true if another call is due well within the {@code leftMs} that the period has left. */
    synchronized boolean expectsAnother(long leftMs) {
        return gapsMs.size() >= 2 && gapsMs.stream().allMatch(it -> 2 * it < leftMs);
    }
}
