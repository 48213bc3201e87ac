package io.quorate.locks;

/** Decides when a holder is signalled, loses its lease and overruns it. No I/O and no clock. */
final class Deadlines {
    enum State { HELD, STOPPING, LOST }

    private State state = State.HELD;
    private long signalledAt;
    private long lostAt;
    private long checkedAt;

    Deadlines(long now) {
        checkedAt = now;
    }

    State state() {
        return state;
    }

    void signal(long now) {
        if (state == State.HELD) {
            state = State.STOPPING;
            signalledAt = now;
        }
    }

    void lose(long now) {
        signal(now);
        if (state != State.LOST) {
            state = State.LOST;
            lostAt = now;
        }
    }

    /** Applies the {@code age} of the last confirmation, as a part of the timeout. */
    void advance(long now, long timeout, double age) {
        if (age >= Session.END) {
            lose(now);
            lostAt = Math.min(lostAt, now - (long) ((Math.min(age, 2) - Session.END) * timeout));
        } else if (age >= Session.STOP) {
            signal(now);
        }
    }

    /** Call this at every check: a gap between calls that exceeds the grace is a pause of the process, and does not count. */
    boolean isOverrun(long now, long timeout) {
        if (now - checkedAt > timeout / 4) {
            signalledAt = Math.min(now, signalledAt + now - checkedAt);
        }
        checkedAt = now;
        return state == State.LOST && now >= Math.max(lostAt + timeout / 24, signalledAt + timeout / 4);
    }
}
