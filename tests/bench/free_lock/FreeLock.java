// Takes and releases a Curator InterProcessMutex on a new path each time, for tests/bench/src/free_lock.rs.
// Arguments: servers, root path, sessions, workers per session, milliseconds.

import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.Callable;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.framework.recipes.locks.InterProcessMutex;
import org.apache.curator.retry.RetryOneTime;

public class FreeLock {
    public static void main(String[] arguments) {
        // Curator's threads would keep the JVM alive after a failure.
        try {
            measure(arguments);
        } catch (Exception failure) {
            failure.printStackTrace();
            System.exit(1);
        }
        System.exit(0);
    }

    static void measure(String[] arguments) throws Exception {
        String[] servers = arguments[0].split(",");
        List<CuratorFramework> clients = new ArrayList<>();
        for (int i = 0; i < Integer.parseInt(arguments[2]); i++) {
            // Without the tracker, a client stays with the server that it was given.
            CuratorFramework client = CuratorFrameworkFactory.builder()
                .connectString(servers[i % servers.length])
                .ensembleTracker(false)
                .retryPolicy(new RetryOneTime(100))
                .build();
            client.start();
            client.blockUntilConnected();
            clients.add(client);
        }
        long start = System.nanoTime();
        long span = Long.parseLong(arguments[4]) * 1_000_000;
        List<Callable<String>> workers = new ArrayList<>();
        for (int i = 0; i < clients.size() * Integer.parseInt(arguments[3]); i++) {
            CuratorFramework client = clients.get(i % clients.size());
            String prefix = arguments[1] + "/" + i + "-";
            workers.add(() -> keepLocking(client, prefix, start, span));
        }
        for (Future<String> lines : Executors.newCachedThreadPool().invokeAll(workers)) {
            System.out.print(lines.get());
        }
        clients.forEach(CuratorFramework::close);
    }

    static String keepLocking(CuratorFramework client, String prefix, long start, long span) throws Exception {
        StringBuilder lines = new StringBuilder();
        for (long number = 0, begun; (begun = System.nanoTime() - start) < span; number++) {
            InterProcessMutex mutex = new InterProcessMutex(client, prefix + number);
            mutex.acquire();
            long held = System.nanoTime() - start;
            mutex.release();
            lines.append(begun).append(' ').append(held).append('\n');
        }
        return lines.toString();
    }
}
