// Curator contenders for run.py, each with its own session. Arguments: connect string, session timeout in milliseconds.
//
// Each input line, `NAME RECIPE PATH`, starts a contender. It prints `NAME ticket TICKET` once it is connected, and
// `NAME holds` once Curator grants it the lock. The process exits at the end of its input.

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.util.HexFormat;
import java.util.concurrent.CountDownLatch;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.framework.recipes.leader.LeaderLatch;
import org.apache.curator.framework.recipes.leader.LeaderSelector;
import org.apache.curator.framework.recipes.leader.LeaderSelectorListenerAdapter;
import org.apache.curator.framework.recipes.locks.InterProcessMutex;
import org.apache.curator.framework.recipes.locks.InterProcessReadWriteLock;
import org.apache.curator.framework.recipes.locks.InterProcessSemaphoreV2;
import org.apache.curator.retry.RetryOneTime;
import org.apache.zookeeper.ZooKeeper;

public class Contenders {
    public static void main(String[] arguments) throws Exception {
        BufferedReader input = new BufferedReader(new InputStreamReader(System.in, UTF_8));
        for (String line; (line = input.readLine()) != null; ) {
            String[] words = line.split(" ");
            new Thread(() -> {
                try {
                    contend(connect(arguments[0], Integer.parseInt(arguments[1]), words[0]), words[0], words[1], words[2]);
                } catch (Exception error) {
                    error.printStackTrace();
                    System.exit(1);
                }
            }).start();
        }
        System.exit(0);
    }

    static CuratorFramework connect(String server, int sessionMs, String name) throws Exception {
        CuratorFramework client = CuratorFrameworkFactory.newClient(server, sessionMs, sessionMs, new RetryOneTime(100));
        client.start();
        client.blockUntilConnected();
        ZooKeeper handle = client.getZookeeperClient().getZooKeeper();
        String ticket = Long.toHexString(handle.getSessionId()) + "-0-" + HexFormat.of().formatHex(handle.getSessionPasswd());
        System.out.println(name + " ticket " + ticket);
        return client;
    }

    static void contend(CuratorFramework client, String name, String recipe, String path) throws Exception {
        switch (recipe) {
            case "mutex" -> new InterProcessMutex(client, path).acquire();
            case "read" -> new InterProcessReadWriteLock(client, path, name.getBytes(UTF_8)).readLock().acquire();
            case "write" -> new InterProcessReadWriteLock(client, path, name.getBytes(UTF_8)).writeLock().acquire();
            case "semaphore" -> new InterProcessSemaphoreV2(client, path, 2).acquire();
            case "latch" -> {
                LeaderLatch latch = new LeaderLatch(client, path, name);
                latch.start();
                latch.await();
            }
            case "selector" -> {
                LeaderSelector selector = new LeaderSelector(client, path, new LeaderSelectorListenerAdapter() {
                    @Override
                    public void takeLeadership(CuratorFramework unused) throws InterruptedException {
                        System.out.println(name + " holds");
                        new CountDownLatch(1).await();
                    }
                });
                selector.setId(name);
                selector.start();
                return;
            }
            case "revocable" -> {
                // Only the thread that acquired the mutex can release it.
                CountDownLatch requested = new CountDownLatch(1);
                InterProcessMutex mutex = new InterProcessMutex(client, path);
                mutex.makeRevocable(unused -> requested.countDown());
                mutex.acquire();
                System.out.println(name + " holds");
                requested.await();
                mutex.release();
                System.out.println(name + " released");
                return;
            }
            default -> throw new IllegalArgumentException("unknown recipe: " + recipe);
        }
        System.out.println(name + " holds");
    }
}
