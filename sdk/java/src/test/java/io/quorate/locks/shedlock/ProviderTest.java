package io.quorate.locks.shedlock;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertThrowsExactly;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.quorate.locks.LockException.Lost;
import io.quorate.locks.LockException.Stopped;
import io.quorate.locks.testing.QuorateExtension;
import java.time.Duration;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.locks.LockSupport;
import java.util.function.Consumer;
import net.javacrumbs.shedlock.core.ExtensibleLockProvider;
import net.javacrumbs.shedlock.core.LockProvider;
import net.javacrumbs.shedlock.core.SimpleLock;
import net.javacrumbs.shedlock.provider.zookeeper.curator.ZookeeperCuratorLockProvider;
import net.javacrumbs.shedlock.support.LockException;
import net.javacrumbs.shedlock.test.support.AbstractExtensibleLockProviderIntegrationTest;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.retry.RetryOneTime;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.extension.RegisterExtension;

/** ShedLock's published tests for providers, and what this provider adds. */
@Timeout(300)
class ProviderTest extends AbstractExtensibleLockProviderIntegrationTest {
    private static final Duration LONG = Duration.ofHours(1);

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

    private static void awaitSignal() {
        assertThrows(InterruptedException.class, () -> Thread.sleep(Long.MAX_VALUE));
    }

    private SimpleLock overdue() {
        SimpleLock lock = provider.lock(lockConfig("job", Duration.ofMillis(50), Duration.ZERO)).orElseThrow();
        awaitSignal();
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
        assertEquals(Optional.empty(), lock.extend(LONG, Duration.ZERO));
        lock.unlock();
        assertUnlocked("job");
    }

    private void lose(QuorateLockProvider used, String name, Duration atLeast, Consumer<String> meanwhile) throws Exception {
        SimpleLock lock = used.lock(lockConfig(name, LONG, atLeast)).orElseThrow();
        String holders = "/shedlock-holders/" + name;
        client.delete().inBackground().forPath(holders + "/" + client.getChildren().forPath(holders).get(0));
        awaitSignal();
        meanwhile.accept(name);
        assertInstanceOf(Lost.class, assertThrows(LockException.class, lock::unlock).getCause());
    }

    @Test
    void aLostJobIsSignalledAndReplacedEarlyOnlyOnRequest() throws Exception {
        lose(provider, "default", Duration.ZERO, this::assertLocked);
        lose(provider.withEarlyTakeover(), "early", Duration.ZERO, this::assertUnlocked);
        lose(provider.withEarlyTakeover(), "minimum", LONG, this::assertLocked);
    }

    @Test
    void shedLocksZooKeeperProviderCanShareAJob() {
        LockProvider old = new ZookeeperCuratorLockProvider(client);
        SimpleLock lock = old.lock(lockConfig("job")).orElseThrow();
        assertLocked("job");
        lock.unlock();
        lock = provider.lock(lockConfig("job")).orElseThrow();
        assertEquals(Optional.empty(), old.lock(lockConfig("job")));
        lock.unlock();
        assertTrue(old.lock(lockConfig("job")).isPresent());
    }

    @Test
    void closingSignalsTheJobAndLeavesNoInterruptBehind() {
        SimpleLock lock = provider.lock(lockConfig("job")).orElseThrow();
        assertTrue(QuorateLockProvider.currentLease().token() > 0);
        CompletableFuture<Void> closed = CompletableFuture.runAsync(provider::close);
        while (!Thread.currentThread().isInterrupted()) {
            LockSupport.park();
        }
        assertFalse(closed.isDone());
        lock.unlock();
        closed.join();
        assertFalse(Thread.interrupted());
        CompletableFuture.runAsync(() -> assertThrows(IllegalStateException.class, QuorateLockProvider::currentLease)).join();
        assertEquals(Optional.empty(), provider.lock(lockConfig("job")));
    }
}
