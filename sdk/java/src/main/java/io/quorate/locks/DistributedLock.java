package io.quorate.locks;

import java.time.Duration;
import java.util.concurrent.TimeUnit;
import org.apache.curator.framework.CuratorFramework;

/** A lock that stops its work before it can pass to another holder. Threads can share it. It is not reentrant. */
public final class DistributedLock {
    private final Target target;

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
     * @throws LockException.Stopped if the stop signal's interrupt ended the work
     * @throws Exception whatever else the work throws
     */
    public void run(Work work) throws Exception {
        new Tenure(target).run(Long.MAX_VALUE, work);
    }

    /**
     * Like {@link #run}, but waits at most {@code limit} for the lock. {@link Duration#ZERO} tries once.
     *
     * @return false if the lock was not acquired, so that the work did not start
     */
    public boolean tryRun(Duration limit, Work work) throws Exception {
        return new Tenure(target).run(Math.max(0, TimeUnit.NANOSECONDS.convert(limit)), work);
    }
}
