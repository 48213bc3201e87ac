// Uses a recipe of Curator as tests/bench/src/features/recipes.rs uses Quorate's. Arguments: recipe, size, server, proxy.
// It writes one byte when it is prepared, runs after it has read one, and writes another when it has finished.

import java.util.concurrent.atomic.AtomicInteger;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.framework.recipes.locks.InterProcessMutex;
import org.apache.curator.framework.recipes.locks.InterProcessSemaphoreV2;
import org.apache.curator.framework.recipes.queue.SimpleDistributedQueue;
import org.apache.curator.retry.RetryOneTime;

public class Recipes {
    interface Operation {
        void run() throws Exception;
    }

    public static void main(String[] arguments) {
        // Curator's threads would keep the JVM alive after a failure.
        try {
            int size = Integer.parseInt(arguments[1]);
            Operation operation = prepare(arguments[0], size, connect(arguments[2]), connect(arguments[3]));
            operation.run();
            System.out.write('\n');
            System.in.read();
            for (int i = 0; i < size; i++) {
                operation.run();
            }
            System.out.write('\n');
        } catch (Exception failure) {
            failure.printStackTrace();
            System.exit(1);
        }
        System.exit(0);
    }

    static CuratorFramework connect(String server) throws InterruptedException {
        CuratorFramework client = CuratorFrameworkFactory.builder()
            .connectString(server)
            .ensembleTracker(false)
            .retryPolicy(new RetryOneTime(100))
            .build();
        client.start();
        client.blockUntilConnected();
        return client;
    }

    static Operation prepare(String recipe, int size, CuratorFramework direct, CuratorFramework client) throws Exception {
        switch (recipe) {
            case "orders":
                AtomicInteger order = new AtomicInteger();
                return () -> {
                    InterProcessMutex mutex = new InterProcessMutex(client, "/orders/" + order.getAndIncrement());
                    mutex.acquire();
                    mutex.release();
                };
            case "permits":
                new InterProcessSemaphoreV2(direct, "/permits", size).acquire(size - 1);
                InterProcessSemaphoreV2 semaphore = new InterProcessSemaphoreV2(client, "/permits", size);
                return () -> semaphore.acquire().close();
            case "queue":
                SimpleDistributedQueue producer = new SimpleDistributedQueue(direct, "/queue");
                for (int i = 0; i <= size; i++) {
                    producer.offer("job".getBytes());
                }
                return new SimpleDistributedQueue(client, "/queue")::take;
            default:
                throw new IllegalArgumentException("unknown recipe: " + recipe);
        }
    }
}
