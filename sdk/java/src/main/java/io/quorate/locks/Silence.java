package io.quorate.locks;

/**
 * Decides when to leave a silent server: only if another server answers a probe and the current one does not.
 * A timer alone would also fire when all servers are paused, or when the link is slow. No I/O and no clock.
 */
final class Silence {
    enum Step { REST, PROBE, WAIT, LEAVE }

    /** What the current round of probes has found. */
    enum Answers { NONE, CURRENT, ONLY_OTHER }

    private static final long UNSET = Long.MIN_VALUE;

    private long lastTick = Clock.NEVER;
    private long quietSince;
    private long probedAt = UNSET;
    private long otherAnsweredAt = UNSET;
    private int unconfirmedMoves;

    /** Ends the back-off. */
    void confirm() {
        unconfirmedMoves = 0;
    }

    /** {@code isQuiet}: a heartbeat is waiting, and the same socket has received nothing since the last call. */
    Step next(long now, long timeout, boolean isQuiet, boolean isArmed, Answers answers) {
        boolean wasPaused = now - lastTick > timeout / 8;
        if (now - lastTick > timeout / 16) {
            // After even a short pause of this process, the current server's answer may be unread.
            otherAnsweredAt = UNSET;
        }
        lastTick = now;
        if (!isQuiet || wasPaused) {
            quietSince = now;
        }
        long leaveAt = quietSince + (timeout / 4 << unconfirmedMoves);
        if (!isArmed || now < leaveAt - timeout / 8) {
            probedAt = UNSET;
            return Step.REST;
        }
        if (probedAt == UNSET || answers != Answers.ONLY_OTHER && now - probedAt >= timeout / 8) {
            probedAt = now;
            otherAnsweredAt = UNSET;
            return Step.PROBE;
        }
        if (answers != Answers.ONLY_OTHER) {
            return Step.WAIT;
        }
        if (otherAnsweredAt == UNSET) {
            otherAnsweredAt = now;
        }
        if (now < leaveAt || now - otherAnsweredAt < timeout / 16) {
            return Step.WAIT;
        }
        unconfirmedMoves = Math.min(unconfirmedMoves + 1, 2);
        quietSince = now;
        return Step.LEAVE;
    }
}
