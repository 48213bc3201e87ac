package io.quorate.locks;

/** The work's view of its lock or leadership. */
public interface Lease {
    /** Returns the fencing token, which increases with every grant. */
    long token();

    /** Returns true after the stop signal. Once the work has seen that, a lock's {@code run} and {@code tryRun} report a stop. */
    boolean isStopping();

    /**
     * Runs a task on a new thread that the lock covers: it gets the stop signal, and the lock stays taken until it has ended.
     * If the work or one of its tasks throws, the others are signalled to stop, and {@code run} throws that exception.
     */
    void fork(Work task);

    /**
     * Throws after the stop signal. Call it before each step that ignores interrupts, such as a JDBC statement.
     * The exception replaces the thread's pending interrupt, so that the clean-up can block.
     */
    default void check() throws LockException.Stopped {
        if (isStopping()) {
            throw new LockException.Stopped("the work was signalled to stop", null);
        }
    }

    /**
     * Runs {@code action}, such as {@code statement::cancel}, on another thread at the stop signal, or now if that has been sent.
     * The lock stays taken until the action has ended, and its exception is logged. An exception that the work throws
     * afterwards becomes the cause of a {@link LockException.Stopped}, and a lock's {@code run} throws that in any case.
     */
    default Registration onStop(StopAction action) {
        throw new UnsupportedOperationException(getClass().getName() + " does not implement onStop");
    }

    /** Ends a blocking call that ignores interrupts. */
    @FunctionalInterface
    interface StopAction {
        /** Cancels the call. */
        void run() throws Exception;
    }

    /** A registered {@link StopAction}. It expires when the work ends. */
    interface Registration extends AutoCloseable {
        /** Removes the action. One that has already been started continues. */
        @Override
        void close();
    }
}
