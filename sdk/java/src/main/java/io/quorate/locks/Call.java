package io.quorate.locks;

import java.util.List;

/**
 * What a program requests of a job.
 *
 * @param every selects the period that contains {@code atMs}, unless there is a {@code name}; either may be null
 * @param atMs when the call was made; a loop passes the present
 * @param zone the zone that the program names, or null
 * @param attempts after this many attempts, an earlier period no longer precedes the call's own
 * @param failed the periods that have failed in this call, which it does not try again
 */
record Call(Schedule every, long atMs, String name, String zone, boolean isLoop, boolean catchesUp, long attempts,
        long retryAfterMs, List<String> failed) {
    Call at(long nowMs) {
        return new Call(every, nowMs, name, zone, isLoop, catchesUp, attempts, retryAfterMs, failed);
    }

    boolean isZoned() {
        return every != null && every.isZoned();
    }
}
