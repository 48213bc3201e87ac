package io.quorate.locks;

/**
 * Delivers the stop signal's interrupt to one thread that works under locks. The guard of its {@link Tenure} protects it.
 *
 * <p>Work that returns with the interrupt flag set may have obeyed the flag, or never have read it, and nothing tells these
 * apart. So a job's work is done only if it returns without an interrupt, and an orderly stop holds the interrupt back for as
 * long as the work can still complete its period.
 */
final class Worker {
    static final ThreadLocal<Worker> CURRENT = ThreadLocal.withInitial(Worker::new);

    /** Nested locks interrupt their thread only once, because a second interrupt would abort its clean-up. */
    boolean isTold;
    /** The innermost job whose work this thread is running, or null. */
    Tenure job;

    private final Thread thread = Thread.currentThread();
    private boolean isPending;

    void interrupt() {
        isPending = false;
        if (!isTold) {
            isTold = true;
            thread.interrupt();
        }
    }

    void holdBack() {
        isPending = !isTold;
    }

    /** Returns true while an interrupt is held back. */
    boolean isPending() {
        return isPending;
    }

    /** Delivers an interrupt that is held back. */
    void deliver() {
        if (isPending) {
            interrupt();
        }
    }

    /** Replaces an interrupt that is held back, because the thread learns of the signal in another way. */
    void settle() {
        isTold |= isPending;
        isPending = false;
    }
}
