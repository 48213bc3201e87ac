package io.quorate.locks.shedlock;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertThrowsExactly;

import io.quorate.locks.LockException.Stopped;
import io.quorate.locks.testing.QuorateExtension;
import java.time.Duration;
import java.util.Optional;
import net.javacrumbs.shedlock.core.ExtensibleLockProvider;
import net.javacrumbs.shedlock.core.SimpleLock;
import net.javacrumbs.shedlock.test.support.AbstractExtensibleLockProviderIntegrationTest;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.retry.RetryOneTime;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.extension.RegisterExtension;

/** ShedLock's published tests for providers. A busy machine can miss their deadlines, so only `sdk/check shedlock` runs them. */
@Timeout(300)
class PublishedIT extends AbstractExtensibleLockProviderIntegrationTest {
    @RegisterExtension
    final QuorateExtension quorate = new QuorateExtension(1, null);

    private CuratorFramework client;
    private QuorateLockProvider provider;

    /** The published tests allow two seconds per lock, so the connection and class loading come first. */
    @BeforeEach
    void connect() {
        client = CuratorFrameworkFactory.newClient(quorate.connect(), new RetryOneTime(1));
        client.start();
        provider = new QuorateLockProvider(client);
        assertUnlocked("warm-up");
    }

    @AfterEach
    void close() {
        client.close();
    }

    @Override
    protected ExtensibleLockProvider getLockProvider() {
        return provider;
    }

    @Override
    protected void assertUnlocked(String name) {
        provider.lock(lockConfig(name)).orElseThrow().unlock();
    }

    @Override
    protected void assertLocked(String name) {
        assertEquals(Optional.empty(), provider.lock(lockConfig(name)));
    }

    private SimpleLock overdue() {
        SimpleLock lock = provider.lock(lockConfig("job", Duration.ofMillis(50), Duration.ZERO)).orElseThrow();
        assertThrows(InterruptedException.class, () -> Thread.sleep(Long.MAX_VALUE));
        return lock;
    }

    /** An intended difference: the job is signalled, and keeps its lock. */
    @Test
    @Override
    public void shouldTimeout() {
        SimpleLock lock = overdue();
        assertThrowsExactly(Stopped.class, QuorateLockProvider.currentLease()::check);
        assertLocked("job");
        lock.unlock();
        assertUnlocked("job");
    }

    /** The same difference: the extension fails, but the lock is free only after the job has ended. */
    @Test
    @Override
    public void shouldNotBeAbleToExtendExpiredLock() {
        SimpleLock lock = overdue();
        assertEquals(Optional.empty(), lock.extend(Duration.ofHours(1), Duration.ZERO));
        lock.unlock();
        assertUnlocked("job");
    }
}
