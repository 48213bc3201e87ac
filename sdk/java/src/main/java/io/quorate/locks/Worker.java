package io.quorate.locks;

import java.lang.management.ManagementFactory;
import java.util.Arrays;
import java.util.List;
import java.util.regex.Pattern;

/**
 * Delivers the stop signal's interrupt to one thread that works under locks. The guard of its {@link Tenure} protects it.
 *
 * <p>Work that returns with the interrupt flag set may have obeyed the flag, or never have read it, and nothing tells these
 * apart. So a job's work is done only if it returns without an interrupt, and an orderly stop holds the interrupt back while
 * the thread is in calls that ignore it.
 */
final class Worker {
    static final ThreadLocal<Worker> CURRENT = ThreadLocal.withInitial(Worker::new);

    /** How long the work may continue after the call that was in flight. Supervisors usually kill a process after 30 s. */
    private static final long GRACE_NS = 15_000_000_000L;
    /** Work that uses this much processor time is a computation, which may be polling the flag. */
    private static final long COMPUTATION_NS = 500_000_000;
    private static final Pattern INTERRUPTIBLE_IO =
            Pattern.compile("sun\\.nio\\.ch\\.((Socket|ServerSocket|Datagram|Source|Sink)Channel|Selector)Impl\\..*");
    /** An inner lock's release and an inner job's result are among these. */
    private static final Pattern UNINTERRUPTIBLE_WAIT = Pattern.compile("io\\.quorate\\.locks\\.(Acquisition\\.release|"
            + "Attempt\\.finish)|java\\.util\\.concurrent\\..*(CompletableFuture\\.join|Lock\\.lock|Uninterruptibly)");

    /** Nested locks interrupt their thread only once, because a second interrupt would abort its clean-up. */
    boolean isTold;
    /** The innermost job whose work this thread is running, or null. */
    Tenure job;

    private final Thread thread = Thread.currentThread();
    private boolean isPending;
    private long cpuAtSignalNs;
    /** The last time at which the thread had not run since the signal. */
    private long blockedAt;

    void interrupt() {
        isPending = false;
        if (!isTold) {
            isTold = true;
            thread.interrupt();
        }
    }

    /** Interrupts the thread once {@link #poll} finds that due. */
    void interruptLater() {
        if (!isTold && !isPending) {
            isPending = true;
            cpuAtSignalNs = cpuNs();
            blockedAt = Clock.now();
            poll(false);
        }
    }

    /** Returns true while an interrupt is held back. */
    boolean isPending() {
        return isPending;
    }

    /** Replaces an interrupt that is held back, because the thread learns of the signal in another way. */
    void settle() {
        isTold |= isPending;
        isPending = false;
    }

    void poll(boolean isUrgent) {
        if (isPending && (isUrgent || hasUsedGrace() || isInterruptible())) {
            interrupt();
        }
    }

    private boolean hasUsedGrace() {
        long usedNs = cpuNs() - cpuAtSignalNs;
        if (usedNs == 0 && cpuAtSignalNs >= 0) {
            blockedAt = Clock.now();
        }
        return usedNs >= COMPUTATION_NS || Clock.now() - blockedAt >= GRACE_NS;
    }

    /** Returns true if an interrupt would end the thread's current call. */
    private boolean isInterruptible() {
        Thread.State state = thread.getState();
        List<String> calls = Arrays.stream(thread.getStackTrace()).limit(16)
                .map(it -> it.getClassName() + "." + it.getMethodName()).toList();
        if (state == Thread.State.WAITING || state == Thread.State.TIMED_WAITING) {
            return calls.stream().noneMatch(UNINTERRUPTIBLE_WAIT.asMatchPredicate()) && thread.getState() == state;
        }
        return calls.stream().anyMatch(INTERRUPTIBLE_IO.asMatchPredicate());
    }

    /** Returns -1 if it is not measured, as for a virtual thread. */
    private long cpuNs() {
        var threads = ManagementFactory.getThreadMXBean();
        return thread.isVirtual() || !threads.isThreadCpuTimeSupported() ? -1 : threads.getThreadCpuTime(thread.threadId());
    }
}
