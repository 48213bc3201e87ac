package io.quorate.locks.shedlock;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.quorate.locks.Jvm;
import io.quorate.locks.testing.QuorateExtension;
import java.time.Duration;
import java.time.Instant;
import java.util.Optional;
import net.javacrumbs.shedlock.core.LockConfiguration;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.retry.RetryOneTime;
import org.apache.zookeeper.KeeperException;
import org.apache.zookeeper.ZooKeeper;
import org.apache.zookeeper.data.Stat;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.extension.RegisterExtension;

/** The halt of a job that has neither its lock nor its reservation. */
@Timeout(120)
class JobOverrunTest {
    @RegisterExtension
    final QuorateExtension quorate = new QuorateExtension(1, null);

    /** Runs a job that ignores the signal. It extends its reservation, and closes its client. */
    static final class Program {
        public static void main(String[] arguments) {
            CuratorFramework client = Jvm.connect(arguments[0]);
            QuorateLockProvider provider = new QuorateLockProvider(client);
            provider.lock(config(Duration.ofHours(1))).orElseThrow()
                    .extend(Duration.ofMillis(Jvm.TIMEOUT_MS * 2 / 3), Duration.ZERO).orElseThrow();
            client.close();
            Jvm.ignoreSignal();
        }
    }

    private static LockConfiguration config(Duration atMost) {
        return new LockConfiguration(Instant.now(), "job", atMost, Duration.ZERO);
    }

    @Test
    void aLostJobIsEndedOnlyAfterItsReservation() throws Exception {
        try (Jvm job = new Jvm(Program.class, quorate.connect());
                CuratorFramework client = CuratorFrameworkFactory.newClient(quorate.connect(), new RetryOneTime(1))) {
            client.start();
            Instant reservedUntil = Instant.parse(new String(client.getData().forPath("/shedlock/job"), UTF_8));
            job.assertExit(123);
            assertTrue(Instant.now().isAfter(reservedUntil));
        }
    }

    @Test
    @SuppressWarnings("try")
    void aJobThatLosesItsLockBeforeItsStartIsOnlySkipped() throws Exception {
        try (CuratorFramework client = CuratorFrameworkFactory.builder().connectString(quorate.connect())
                .sessionTimeoutMs(Jvm.TIMEOUT_MS).retryPolicy(new RetryOneTime(1))
                .zookeeperFactory((servers, timeoutMs, watcher, isReadOnly) -> new ZooKeeper(servers, timeoutMs, watcher) {
                    /** Delays the reservation until the lock has been lost for longer than the grace. */
                    @Override
                    public Stat setData(String path, byte[] data, int version) throws KeeperException, InterruptedException {
                        if (version == 0) {
                            delete("/shedlock-holders/job/" + getChildren("/shedlock-holders/job", false).get(0), -1);
                            Thread.sleep(Jvm.TIMEOUT_MS / 3);
                        }
                        return super.setData(path, data, version);
                    }
                }).build()) {
            client.start();
            assertEquals(Optional.empty(), new QuorateLockProvider(client).lock(config(Duration.ofHours(1))));
        }
    }
}
