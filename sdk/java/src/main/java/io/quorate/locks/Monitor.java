package io.quorate.locks;

import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.locks.LockSupport;

/** One timer thread per client, for all deadlines and retries. It never waits for the network or runs the program's code. */
final class Monitor implements Runnable {
    /** The tick while a task is new. */
    static final long BRIEF_NS = 10_000_000;

    private final Session session;
    /** One task for each znode that is held or being deleted. */
    private final Set<BackgroundTask> tasks = ConcurrentHashMap.newKeySet();
    private final AtomicInteger briefTicks = new AtomicInteger();
    private volatile Thread thread;

    Monitor(Session session) {
        this.session = session;
    }

    void add(BackgroundTask task) {
        tasks.add(task);
        if (briefTicks.getAndSet(3) == 0) {
            LockSupport.unpark(thread);
        }
    }

    void remove(BackgroundTask task) {
        tasks.remove(task);
    }

    @Override
    public void run() {
        thread = Thread.currentThread();
        while (!session.isClosed() || !tasks.isEmpty()) {
            tasks.forEach(task -> isolate(task::poll));
            isolate(session.failover::poll);
            boolean isBrief = briefTicks.updateAndGet(ticks -> Math.max(0, ticks - 1)) > 0;
            Thread.interrupted();
            LockSupport.parkNanos(Math.min(session.timeoutNs() / 100, isBrief ? BRIEF_NS : Session.RETRY_NS));
        }
        session.wakeHeartbeat();
    }

    /** Other holders depend on this thread, even if the JVM cannot start another one. */
    private static void isolate(Runnable step) {
        try {
            step.run();
        } catch (RuntimeException | Error error) {
            Tenure.LOG.error("a periodic check of the locks has failed, and will be repeated", error);
        }
    }
}
