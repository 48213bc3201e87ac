import io.quorate.locks.DistributedLock;
import org.apache.curator.framework.CuratorFramework;

class Report {
    static void write(CuratorFramework client) throws Exception {
        new DistributedLock(client, "/locks/report").run(held -> {
            for (int part = 0; part < 8; part++) {
                Thread.sleep(10); // the stop signal interrupts this thread
                System.out.println("writing part " + part + " with token " + held.token());
            }
        });
    }
}
