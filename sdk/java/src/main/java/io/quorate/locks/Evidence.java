package io.quorate.locks;

import java.util.ArrayDeque;
import java.util.Deque;

/** Derives confirmations from answered heartbeats: the leader heard from the session {@code id} at {@code at} or later. */
final class Evidence {
    long id;
    long at;
    /** Until a server has reported the timeout, this one only limits waits. */
    long timeoutNs = 10_000_000_000L;

    private final long processStart;
    /** When each heartbeat was sent and answered. */
    private final Deque<long[]> beats = new ArrayDeque<>();

    Evidence(long processStart) {
        this.processStart = processStart;
    }

    void add(long session, long negotiatedNs, long sent, long answered, boolean isQuorate) {
        if (session != id) {
            // The leader took part in the session's handshake, which this process sent.
            id = session;
            at = processStart;
            timeoutNs = negotiatedNs;
            beats.clear();
        }
        timeoutNs = Math.min(timeoutNs, negotiatedNs);
        if (isQuorate) {
            at = sent;
        }
        // A ZooKeeper follower reports its sessions to the leader every half tick, at most a quarter of the timeout.
        for (long[] earlier : beats) {
            if (earlier[1] <= sent - timeoutNs / 4) {
                at = Math.max(at, earlier[0]);
            }
        }
        beats.add(new long[] {sent, answered});
        if (beats.size() > 8) {
            beats.remove();
        }
    }
}
