package io.quorate.locks;

/** The work's view of its lock or leadership. */
public interface Lease {
    /** Returns the fencing token, which increases with every grant. */
    long token();

    /** Returns true after the stop signal. Unlike the interrupt, this flag cannot be cleared. */
    boolean isStopping();

    /**
     * Runs a task on a new thread that the lock covers: it gets the stop signal, and the lock stays taken until it has ended.
     * If the work or one of its tasks throws, the others are signalled to stop, and {@code run} throws that exception.
     */
    void fork(Work task);
}
