import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import io.quorate.locks.testing.QuorateExtension;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.retry.RetryOneTime;
import org.apache.zookeeper.Watcher;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.RegisterExtension;

/** Calls the methods of docs/recipes/java.md. */
class PageTest {
    @RegisterExtension
    final QuorateExtension quorate = new QuorateExtension(1, null);

    @Test
    void theExamplesRun() throws Exception {
        try (var client = CuratorFrameworkFactory.newClient(quorate.connect(), new RetryOneTime(100))) {
            client.start();
            Report.write(client);
            assertEquals(4, client.checkExists().forPath("/locks/report").getCversion());
            Thread leader = Thread.currentThread();
            client.create().creatingParentsIfNeeded().forPath("/leader/billing", new byte[0]);
            client.getData().usingWatcher((Watcher) granted -> leader.interrupt()).forPath("/leader/billing");
            assertThrows(InterruptedException.class, () -> Billing.lead(client));
        }
    }
}
