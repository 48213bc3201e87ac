import static org.junit.jupiter.api.Assertions.assertThrows;

import io.quorate.locks.*;
import io.quorate.locks.testing.QuorateExtension;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.retry.RetryOneTime;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.RegisterExtension;

class ReportTest {
    @RegisterExtension
    final QuorateExtension quorate = new QuorateExtension();

    @Test
    void partitionedHolderStops() {
        var link = quorate.link();
        try (var client = CuratorFrameworkFactory.builder().connectString(link.connect())
                .ensembleTracker(false) // or Curator bypasses the link
                .sessionTimeoutMs(6000).retryPolicy(new RetryOneTime(100)).build()) {
            client.start();
            assertThrows(LockException.Stopped.class, () -> new DistributedLock(client, "/locks/report").run(held -> {
                link.cut();
                Thread.sleep(60_000);
            }));
        }
    }
}
