package io.quorate.locks;

import java.time.Duration;
import java.util.Objects;
import java.util.Optional;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicReference;
import org.apache.curator.framework.CuratorFramework;

/** A lock that stops its work before it can pass to another holder. Threads can share it. It is not reentrant. */
public final class DistributedLock implements AutoCloseable {
    private final Target target;
    private final Calls calls = new Calls();

    /** Uses the lock at {@code path} in the client's namespace, which is created when it is first used. */
    public DistributedLock(CuratorFramework client, String path) {
        this(client, path, Options.DEFAULT);
    }

    /** Uses the lock at {@code path} with these options. */
    public DistributedLock(CuratorFramework client, String path, Options options) {
        target = new Target(client, path, Layout.LOCK, options);
    }

    /**
     * Waits for the lock, runs {@code work} on this thread, and releases the lock once the work and its tasks have ended.
     *
     * @throws LockException.Lost if the lock may have been lost before the work ended
     * @throws LockException.Stopped if the stop signal ended the work, if the work returned after seeing the signal
     *         through its {@link Lease}, or if the lock is closed
     * @throws IllegalStateException if the call would wait for itself: in this lock's own work, or on the client's event thread
     * @throws Exception whatever else the work throws
     */
    public void run(Work work) throws Exception {
        calls.run(new Acquisition(target, Wait.FOREVER, true), work);
    }

    /**
     * Like {@link #run}, but waits at most {@code limit} for other holders. {@link Duration#ZERO} tries once.
     *
     * @return false if the lock stayed taken, so that the work did not start
     * @throws LockException.Unavailable if the ensemble does not answer, after the limit or one session timeout if that is longer
     */
    public boolean tryRun(Duration limit, Work work) throws Exception {
        return calls.run(new Acquisition(target, nanoseconds(limit), true), work);
    }

    /** Like {@link #run}, but returns the work's value, even after a stop signal: the value must say whether it finished. */
    public <T> T call(Computation<T> work) throws Exception {
        AtomicReference<T> value = new AtomicReference<>();
        calls.run(new Acquisition(target, Wait.FOREVER, false), held -> value.set(work.call(held)));
        return value.get();
    }

    /** Like {@link #call}, with the limit of {@link #tryRun}. The value must not be null: empty means that no work started. */
    public <T> Optional<T> tryCall(Duration limit, Computation<T> work) throws Exception {
        AtomicReference<T> value = new AtomicReference<>();
        calls.run(new Acquisition(target, nanoseconds(limit), false),
                held -> value.set(Objects.requireNonNull(work.call(held), "the work has returned null: use tryRun")));
        return Optional.ofNullable(value.get());
    }

    private static long nanoseconds(Duration limit) {
        return Math.max(0, TimeUnit.NANOSECONDS.convert(limit));
    }

    /**
     * Signals this object's work to stop, and waits for its release, unless the work itself closes or exits.
     * Waiting and later calls throw {@link LockException.Stopped}. An idle lock has no resources, and need not be closed.
     */
    @Override
    public void close() {
        calls.close();
    }
}
