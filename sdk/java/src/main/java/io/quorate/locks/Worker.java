package io.quorate.locks;

/**
 * Delivers the stop signal's interrupt to one thread that works under locks. The guard of its {@link Tenure} protects it.
 *
 * <p>Work that returns with the interrupt flag set may have obeyed the flag, or never have read it, and nothing tells these
 * apart. So a job's work is done only if it returns without an interrupt, and an orderly stop holds the interrupt back for as
 * long as the work is busy and can still complete its period.
 */
final class Worker {
    static final ThreadLocal<Worker> CURRENT = ThreadLocal.withInitial(Worker::new);
    /** A shorter sleep is more likely part of a request. */
    private static final long IDLE_NS = 100_000_000;

    /** Nested locks interrupt their thread only once, because a second interrupt would abort its clean-up. */
    boolean isTold;
    /** The innermost job whose work this thread is running, or null. */
    Tenure job;

    private final Thread thread = Thread.currentThread();
    private boolean isPending;
    private long busyAt;

    void interrupt() {
        isPending = false;
        if (!isTold) {
            isTold = true;
            thread.interrupt();
        }
    }

    /** Withholds the interrupt, unless repeated calls have found the thread idle. */
    void holdBack() {
        long now = System.nanoTime();
        if (!isPending || !isIdle()) {
            busyAt = now;
        }
        isPending = !isTold;
        if (now - busyAt >= IDLE_NS) {
            interrupt();
        }
    }

    /** Returns true if the thread is sleeping. Any other wait may be for a result that another thread is still producing. */
    private boolean isIdle() {
        String method = "";
        for (StackTraceElement frame : thread.getStackTrace()) {
            if (!"java.base".equals(frame.getModuleName())) {
                return method.equals("sleep");
            }
            method = frame.getMethodName();
        }
        return false;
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
