// A Curator LeaderLatch candidate for run.py. Arguments: connect string, path, session timeout in milliseconds.
// Once it leads, it prints System.nanoTime(), which is CLOCK_MONOTONIC on Linux. It exits at the end of its input.

import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.framework.recipes.leader.LeaderLatch;
import org.apache.curator.retry.RetryOneTime;

public class Candidate {
    public static void main(String[] arguments) throws Exception {
        int sessionMs = Integer.parseInt(arguments[2]);
        CuratorFramework client = CuratorFrameworkFactory.newClient(arguments[0], sessionMs, sessionMs, new RetryOneTime(100));
        client.start();
        client.blockUntilConnected();
        LeaderLatch latch = new LeaderLatch(client, arguments[1]);
        latch.start();
        latch.await();
        System.out.println(System.nanoTime());
        System.in.read();
        System.exit(0);
    }
}
