package io.quorate.locks.shedlock;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.quorate.locks.Lease;
import io.quorate.locks.LockException.Lost;
import io.quorate.locks.testing.QuorateExtension;
import java.time.Duration;
import java.time.Instant;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import java.util.concurrent.locks.LockSupport;
import java.util.function.Consumer;
import net.javacrumbs.shedlock.core.LockConfiguration;
import net.javacrumbs.shedlock.core.LockProvider;
import net.javacrumbs.shedlock.core.SimpleLock;
import net.javacrumbs.shedlock.provider.zookeeper.curator.ZookeeperCuratorLockProvider;
import net.javacrumbs.shedlock.support.LockException;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.retry.RetryOneTime;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.extension.RegisterExtension;

/** What this provider adds to ShedLock's own. */
@Timeout(300)
class ProviderTest {
    private static final Duration LONG = Duration.ofHours(1);

    @RegisterExtension
    final QuorateExtension quorate = new QuorateExtension(1, null);

    private CuratorFramework client;
    private QuorateLockProvider provider;

    @BeforeEach
    void connect() {
        client = CuratorFrameworkFactory.newClient(quorate.connect(), new RetryOneTime(1));
        client.start();
        provider = new QuorateLockProvider(client);
    }

    @AfterEach
    void close() {
        client.close();
    }

    private static LockConfiguration lockConfig(String name) {
        return lockConfig(name, LONG, Duration.ZERO);
    }

    private static LockConfiguration lockConfig(String name, Duration atMost, Duration atLeast) {
        return new LockConfiguration(Instant.now(), name, atMost, atLeast);
    }

    private void assertUnlocked(String name) {
        provider.lock(lockConfig(name)).orElseThrow().unlock();
    }

    private void assertLocked(String name) {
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

    @Test
    void anOverdueJobKeepsItsLockAndAnExtendedMinimumOutlivesTheJob() {
        SimpleLock lock = overdue();
        assertLocked("job");
        lock.unlock();
        provider.lock(lockConfig("job")).orElseThrow().extend(LONG, LONG).orElseThrow().unlock();
        assertLocked("job");
    }

    private void lose(QuorateLockProvider used, String name, Duration atLeast, Consumer<String> meanwhile) throws Exception {
        SimpleLock lock = used.lock(lockConfig(name, LONG, atLeast)).orElseThrow();
        String holders = "/shedlock-holders/" + name;
        String holder = client.getChildren().forPath(holders).stream().filter(it -> it.contains("-lock-")).findAny().get();
        client.delete().inBackground().forPath(holders + "/" + holder);
        awaitSignal();
        meanwhile.accept(name);
        assertInstanceOf(Lost.class, assertThrows(LockException.class, lock::unlock).getCause());
    }

    @Test
    void aLostJobIsSignalledAndReplacedEarlyOnlyOnRequest() throws Exception {
        lose(provider, "default", Duration.ZERO, this::assertLocked);
        assertLocked("default");
        lose(provider.withEarlyTakeover(), "early", Duration.ZERO, this::assertUnlocked);
        lose(provider.withEarlyTakeover(), "minimum", LONG, this::assertLocked);
    }

    @Test
    void aJobThatLeavesItsLoopAtTheSignalKeepsItsOwnResult() {
        SimpleLock lock = overdue();
        assertTrue(QuorateLockProvider.currentLease().isStopping());
        lock.unlock();
        assertUnlocked("job");
    }

    @Test
    void aSlowInstanceDoesNotRepeatARunThatHasOvertakenIt() throws Exception {
        // A blocked event thread delays the lock, but not the read of the reservation.
        CompletableFuture<Void> overtaken = new CompletableFuture<>();
        client.checkExists().inBackground((same, event) -> overtaken.join()).forPath("/");
        CompletableFuture<Optional<SimpleLock>> slow;
        try {
            Set<Thread> earlier = Thread.getAllStackTraces().keySet();
            slow = CompletableFuture.supplyAsync(() -> provider.lock(lockConfig("job")));
            while (Thread.getAllStackTraces().keySet().stream()
                    .noneMatch(it -> it.getName().equals("quorate-shedlock") && !earlier.contains(it))) {
                Thread.sleep(10);
            }
            new ZookeeperCuratorLockProvider(client).lock(lockConfig("job")).orElseThrow().unlock();
        } finally {
            overtaken.complete(null);
        }
        assertEquals(Optional.empty(), slow.join());
        assertUnlocked("job");
    }

    @Test
    void anInnerJobDoesNotClearTheSignalOfAnOuterOne() {
        SimpleLock outer = provider.lock(lockConfig("outer")).orElseThrow();
        Lease outerLease = QuorateLockProvider.currentLease();
        SimpleLock inner = overdue();
        provider.stop();
        awaitSignal();
        assertTrue(outerLease.isStopping());
        Thread.currentThread().interrupt();
        inner.unlock();
        assertTrue(Thread.currentThread().isInterrupted());
        outer.unlock();
        assertFalse(Thread.interrupted());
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
    void closingLetsTheJobFinish() {
        SimpleLock lock = provider.lock(lockConfig("job")).orElseThrow();
        CompletableFuture<Void> closed = CompletableFuture.runAsync(provider::close);
        Optional<SimpleLock> other;
        do {
            other = provider.lock(lockConfig("other"));
            other.ifPresent(SimpleLock::unlock);
        } while (other.isPresent());
        lock = lock.extend(LONG, Duration.ZERO).orElseThrow();
        assertThrows(TimeoutException.class, () -> closed.get(200, TimeUnit.MILLISECONDS));
        assertFalse(QuorateLockProvider.currentLease().isStopping());
        lock.unlock();
        closed.join();
    }

    @Test
    void stoppingSignalsTheJobAndLeavesNoInterruptBehind() {
        SimpleLock lock = provider.lock(lockConfig("job")).orElseThrow();
        assertTrue(QuorateLockProvider.currentLease().token() > 0);
        CompletableFuture<Void> closed = CompletableFuture.runAsync(provider::stop);
        while (!Thread.currentThread().isInterrupted()) {
            LockSupport.park();
        }
        assertFalse(closed.isDone());
        lock.unlock();
        closed.join();
        assertFalse(Thread.interrupted());
        new QuorateLockProvider(client).lock(lockConfig("job")).orElseThrow().unlock();
        CompletableFuture.runAsync(() -> assertThrows(IllegalStateException.class, QuorateLockProvider::currentLease)).join();
        assertEquals(Optional.empty(), provider.lock(lockConfig("job")));
    }
}
