package io.quorate.locks;

import static java.nio.charset.StandardCharsets.UTF_8;
import static java.util.concurrent.TimeUnit.SECONDS;
import static org.junit.jupiter.api.Assertions.assertThrows;

import io.quorate.locks.testing.QuorateExtension;
import java.util.Comparator;
import java.util.List;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.function.Predicate;
import java.util.stream.Collectors;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.retry.RetryOneTime;
import org.apache.zookeeper.CreateMode;
import org.apache.zookeeper.data.Stat;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.extension.RegisterExtension;

/** A fresh server, a client and a lock for each test. */
@Timeout(120)
abstract class ServerTestBase {
    @RegisterExtension
    final QuorateExtension quorate = new QuorateExtension(1, null);

    CuratorFramework client;
    DistributedLock lock;

    private final List<CuratorFramework> clients = new CopyOnWriteArrayList<>();

    @BeforeEach
    void createLock() {
        client = start(builder(quorate.connect()));
        lock = new DistributedLock(client, "/lock");
    }

    @AfterEach
    void closeClients() {
        clients.forEach(CuratorFramework::close);
    }

    static CuratorFrameworkFactory.Builder builder(String servers) {
        return CuratorFrameworkFactory.builder().connectString(servers).ensembleTracker(false).retryPolicy(new RetryOneTime(1));
    }

    CuratorFramework start(CuratorFrameworkFactory.Builder builder) {
        CuratorFramework started = closeLater(builder.build());
        started.start();
        return started;
    }

    CuratorFramework closeLater(CuratorFramework opened) {
        clients.add(opened);
        return opened;
    }

    /** Its {@code join} ignores the stop signal, like a JDBC call. */
    static <T> CompletableFuture<T> spawn(Callable<T> task) {
        CompletableFuture<T> result = new CompletableFuture<>();
        Session.THREADS.execute(() -> {
            try {
                result.complete(task.call());
            } catch (Exception | Error error) {
                result.completeExceptionally(error);
            }
        });
        return result.orTimeout(100, SECONDS);
    }

    static Throwable failureOf(CompletableFuture<?> task) {
        return assertThrows(CompletionException.class, task::join).getCause();
    }

    static void await(Callable<Boolean> condition) {
        spawn(() -> {
            while (!condition.call()) {
                Thread.sleep(5);
            }
            return null;
        }).join();
    }

    static void sleepUntilInterrupted() {
        assertThrows(InterruptedException.class, () -> Thread.sleep(Long.MAX_VALUE));
    }

    /** Returns the children in order, without the companions of those that exist. */
    static List<String> contenders(CuratorFramework client, String path) throws Exception {
        List<String> names = client.getChildren().forPath(path);
        Predicate<String> isPaired = name -> name.contains("-kazoo-")
                && names.stream().filter(it -> it.startsWith(name.substring(0, Layout.MARK_LENGTH))).count() == 2;
        return names.stream().filter(isPaired.negate()).sorted(Comparator.comparing(it -> it.substring(it.length() - 10)))
                .collect(Collectors.toList());
    }

    void awaitContenders(String path, int count) {
        await(() -> client.checkExists().forPath(path) != null && contenders(client, path).size() == count);
    }

    LockRecord record(String path) throws Exception {
        Stat stat = new Stat();
        byte[] data = client.getData().storingStatIn(stat).forPath(path);
        return LockRecord.parse(path, Layout.LOCK, data, stat.getVersion(), stat.getMzxid());
    }

    /** Queues a plain contender, and returns its path. */
    String occupy(String path) throws Exception {
        return client.create().creatingParentsIfNeeded().withMode(CreateMode.EPHEMERAL_SEQUENTIAL).forPath(path + "/lock-");
    }

    void revoke(String path) {
        spawn(() -> client.setData().forPath(firstContender(path), "__REVOKE__".getBytes(UTF_8))).join();
    }

    void deleteHolder(String path) {
        spawn(() -> client.delete().forPath(firstContender(path))).join();
    }

    String firstContender(String path) throws Exception {
        return path + "/" + contenders(client, path).get(0);
    }
}
