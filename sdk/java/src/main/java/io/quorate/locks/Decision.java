package io.quorate.locks;

/** What a call of a job does next. */
sealed interface Decision {
    /** The call has nothing more to do. */
    record Done() implements Decision { }

    /** Only the holder of the job's lock can decide. */
    record NeedsLock() implements Decision { }

    /** The record has a new attempt at this period, which may be earlier than the call's own. */
    record Run(String period, long attempt) implements Decision { }

    /** The call releases the lock, and decides again after this time. */
    record Wait(long ms, Delay why) implements Decision { }

    /** The call fails. */
    record Refuse(Refusal why) implements Decision { }

    enum Delay {
        /** The scheduler has fired just before the period. */
        EARLY,
        /** The last attempt has failed or was lost. */
        PAUSE,
        /** The servers' time has not reached the period. */
        CLOCK
    }

    enum Refusal {
        /** The record cannot tell whether the period is done. */
        UNKNOWN_PERIOD,
        /** Neither the record nor this host has the table of the job's zone. */
        UNKNOWN_ZONE,
        /** The period is far in the servers' future. */
        AHEAD,
        /** The period is over by the servers' time, and a later one has begun. */
        BEHIND
    }
}
