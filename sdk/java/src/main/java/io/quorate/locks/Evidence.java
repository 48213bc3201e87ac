package io.quorate.locks;

import java.util.ArrayDeque;
import java.util.Deque;

/** Derives confirmations from answered heartbeats: the leader heard from the session {@code id} at {@code at} or later. */
final class Evidence {
    long id;
    long at;
    /** Until a server has reported the timeout, this one only limits waits. */
    long timeoutNs = 10_000_000_000L;

    /** No later than the handshake of the next session. */
    long openedAfter;

    private final Deque<Beat> beats = new ArrayDeque<>();

    private record Beat(long sent, long answered) { }

    Evidence(long processStart) {
        openedAfter = processStart;
    }

    void add(long session, long negotiatedNs, long sent, long answered, boolean isQuorate) {
        if (session != id) {
            // The leader took part in the session's handshake, which this process sent.
            id = session;
            at = openedAfter;
            timeoutNs = negotiatedNs;
            beats.clear();
        }
        timeoutNs = Math.min(timeoutNs, negotiatedNs);
        if (isQuorate) {
            at = sent;
        }
        // A ZooKeeper follower reports its sessions to the leader every half tick, at most a quarter of the timeout.
        for (Beat earlier : beats) {
            if (earlier.answered <= sent - timeoutNs / 4) {
                at = Math.max(at, earlier.sent);
            }
        }
        beats.add(new Beat(sent, answered));
        if (beats.size() > 8) {
            beats.remove();
        }
    }
}
