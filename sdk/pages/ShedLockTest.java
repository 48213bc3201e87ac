import static org.junit.jupiter.api.Assertions.assertEquals;

import io.quorate.locks.shedlock.QuorateLockProvider;
import io.quorate.locks.testing.QuorateExtension;
import java.time.Duration;
import java.time.Instant;
import net.javacrumbs.shedlock.core.LockConfiguration;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.retry.RetryOneTime;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.RegisterExtension;

/** Uses the provider of docs/recipes/shedlock.md. packaging/try-libraries runs this with the shipped jar. */
class ShedLockTest {
    @RegisterExtension
    final QuorateExtension quorate = new QuorateExtension(1, null);

    @Test
    void theProviderTakesALock() throws Exception {
        try (var client = CuratorFrameworkFactory.newClient(quorate.connect(), new RetryOneTime(100))) {
            client.start();
            try (var provider = new QuorateLockProvider(client)) {
                var job = new LockConfiguration(Instant.now(), "report", Duration.ofMinutes(5), Duration.ZERO);
                var lock = provider.lock(job).orElseThrow();
                assertEquals(2, client.getChildren().forPath("/shedlock-holders/report").size());
                lock.unlock();
            }
        }
    }
}
