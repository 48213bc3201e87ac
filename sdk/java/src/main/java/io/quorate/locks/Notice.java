package io.quorate.locks;

/** A stretch of periods that are not done, which the runner logs. */
record Notice(Kind kind, String first, String last) {
    enum Kind {
        /** No host has started these periods. */
        MISSED,
        /** A later period begins while this one is unfinished. */
        ABANDONED,
        /** A later call catches up on this period, because it is pausing between attempts. */
        POSTPONED,
        /** These periods were unfinished, and their outcome is now unknown. */
        FORGOTTEN,
        /** This period has not run under its own name, because one of another schedule has served it. */
        SERVED
    }

    void log(String path) {
        String periods = first.equals(last) ? "the period " + first : "the periods " + first + " to " + last;
        Tenure.LOG.warn(switch (kind) {
            case MISSED -> "the job {} has missed {}: without withCatchUp, such a period runs only by its name";
            case ABANDONED -> "the job {} leaves {} unfinished, because a later one is due: run it by name, or use withCatchUp";
            case POSTPONED -> "the job {} leaves {} to a later call, because its pause between attempts has not ended";
            case SERVED -> "the job {} did not run {} under that name, because a run on the earlier schedule covered most of it";
            case FORGOTTEN -> "the job {} no longer records {}, which it had not finished: check whether the work was done";
        }, path, periods);
    }
}
