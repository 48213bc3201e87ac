package io.quorate.locks;

/** One attempt at a period of a {@link PeriodicJob}, with the token and the stop signal of the job's lock. */
public final class JobRun implements Lease {
    private final Tenure held;
    private final Decision.Run begun;

    JobRun(Tenure held, Decision.Run begun) {
        this.held = held;
        this.begun = begun;
    }

    /** Returns the name of the period to process, which may be an earlier one that is unfinished or was missed. */
    public String period() {
        return begun.period();
    }

    /** Returns the number of this attempt, from 1. It increases after a failure or a crash. */
    public int attempt() {
        return (int) Math.min(begun.attempt(), Integer.MAX_VALUE);
    }

    @Override
    public long token() {
        return held.token();
    }

    @Override
    public boolean isStopping() {
        return held.isStopping();
    }

    @Override
    public void fork(Work task) {
        held.fork(task);
    }

    @Override
    public void check() throws LockException.Stopped {
        held.check();
    }

    @Override
    public Registration onStop(StopAction action) {
        return held.onStop(action);
    }
}
