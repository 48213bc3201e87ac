package io.quorate.locks;

/**
 * Decides when to leave a silent server: only if another server answers a probe and the current one does not.
 * A timer alone would also fire when all servers are paused, or when the link is slow. No I/O and no clock.
 */
final class Silence {
    enum Step { REST, PROBE, WAIT, LEAVE }

    /** The state of the connection. {@code ACTIVE} includes having no lock, and expecting no response. */
    enum Link { ACTIVE, HANDSHAKE, SILENT }

    /** Which server has answered in the current round of probes. {@code CURRENT} takes precedence. */
    enum Answers { NONE, CURRENT, OTHER }

    private static final long UNSET = Long.MIN_VALUE;
    private static final int DOUBLINGS_MAX = 4;

    private long lastTick = Clock.NEVER;
    private long quietSince = UNSET;
    private long probedAt = UNSET;
    private long otherAnsweredAt = UNSET;
    private int unconfirmedMoves;

    /** Ends the back-off. */
    void confirm() {
        unconfirmedMoves = 0;
    }

    /** Returns the number of moves since the last confirmation. */
    int moves() {
        return unconfirmedMoves;
    }

    Step next(long now, long timeout, Link link, Answers answers) {
        if (now - lastTick > timeout / 16) {
            // After even a short pause of this process, the current server's answer may be unread.
            otherAnsweredAt = UNSET;
        }
        lastTick = now;
        if (link == Link.ACTIVE || quietSince == UNSET) {
            quietSince = now;
            probedAt = UNSET;
            return Step.REST;
        }
        long patience = timeout / (link == Link.HANDSHAKE ? 16 : 4) << Math.min(unconfirmedMoves / 2, DOUBLINGS_MAX);
        if (now - quietSince < patience / 2) {
            return Step.WAIT;
        }
        if (probedAt == UNSET || answers != Answers.OTHER && now - probedAt >= timeout / 8) {
            probedAt = now;
            otherAnsweredAt = UNSET;
            return Step.PROBE;
        }
        if (answers != Answers.OTHER) {
            otherAnsweredAt = UNSET;
            return Step.WAIT;
        }
        if (otherAnsweredAt == UNSET) {
            otherAnsweredAt = now;
        }
        if (now - quietSince < patience || now - otherAnsweredAt < patience / 4) {
            return Step.WAIT;
        }
        unconfirmedMoves++;
        quietSince = now;
        probedAt = UNSET;
        return Step.LEAVE;
    }
}
