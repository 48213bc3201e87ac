import io.quorate.locks.DistributedLock;
import io.quorate.locks.Election;
import io.quorate.locks.LockException;
import io.quorate.locks.Options;
import io.quorate.locks.Quorate;
import io.quorate.locks.Work;
import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.FutureTask;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.locks.LockSupport;
import java.util.function.BooleanSupplier;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.framework.recipes.leader.LeaderLatch;
import org.apache.curator.framework.recipes.leader.LeaderLatchListener;
import org.apache.curator.framework.recipes.leader.LeaderSelector;
import org.apache.curator.framework.recipes.leader.LeaderSelectorListenerAdapter;
import org.apache.curator.framework.recipes.locks.InterProcessMutex;
import org.apache.curator.retry.RetryNTimes;
import org.apache.curator.utils.ZKPaths;

/** The conformance suite's driver for Java. sdk/README.md describes its arguments and events. */
final class Driver {
    private static final BlockingQueue<String> COMMANDS = new LinkedBlockingQueue<>();
    private static final CompletableFuture<Void> REPORTED = new CompletableFuture<>();
    private static String witness;
    private static List<String> options;

    private static final class WorkFailed extends Exception {
        private static final long serialVersionUID = 1;
    }

    private static final class PlainMutex extends InterProcessMutex {
        private final CuratorFramework client;

        PlainMutex(CuratorFramework client, String path) {
            super(client, path);
            this.client = client;
        }

        boolean hold() throws Exception {
            acquire();
            work(client.setData().forPath(getLockPath(), client.getData().forPath(getLockPath())).getMzxid(), () -> false);
            release();
            return true;
        }
    }

    private static void work(long token, BooleanSupplier isStopping) throws Exception {
        // Java has no flock, so a child holds it until its input ends.
        Process flock = new ProcessBuilder("flock", "--nonblock", witness, "sh", "-c", "echo; exec cat").start();
        if (flock.getInputStream().read() < 0) {
            System.out.println("overlap");
        }
        System.out.println("start " + token);
        String command = null;
        while (command == null) {
            try {
                command = COMMANDS.take();
            } catch (InterruptedException error) {
                System.out.println(isStopping.getAsBoolean() ? "signal" : "interrupt-without-flag");
            }
        }
        flock.getOutputStream().close();
        flock.onExit().join();
        System.out.println("end");
        if (command.equals("exit")) {
            REPORTED.complete(null);
            System.exit(3);
        }
        if (command.equals("fail")) {
            throw new WorkFailed();
        }
    }

    private static void conclude(Callable<Boolean> action) throws Exception {
        try {
            System.out.println(action.call() ? "result ok" : "result busy");
        } catch (WorkFailed error) {
            System.out.println("result failed");
        } catch (LockException.Lost error) {
            System.out.println("result lost");
        } catch (LockException.Stopped error) {
            System.out.println("result stopped");
        } catch (LockException.IncompatiblePath error) {
            System.out.println("result refused");
        } catch (LockException.Unavailable error) {
            System.out.println("result unavailable");
        }
    }

    private static void lead(Election election, Work work) throws Exception {
        new Thread(() -> {
            while (election.isLive()) {
                LockSupport.parkNanos(20_000_000);
            }
            System.out.println("unhealthy");
        }).start();
        Runtime.getRuntime().addShutdownHook(new Thread(() -> {
            election.close();
            REPORTED.join();
        }));
        conclude(() -> {
            election.run(work);
            return true;
        });
        REPORTED.complete(null);
    }

    /** Leads with Curator's own recipe, which gives up whenever the client loses its connection. */
    private static void holdLatch(CuratorFramework client, String path) throws Exception {
        LeaderLatch latch = new LeaderLatch(client, path);
        latch.addListener(new LeaderLatchListener() {
            @Override
            public void isLeader() {
            }

            @Override
            public void notLeader() {
                System.out.println("latch-lost");
            }
        });
        latch.start();
        latch.await();
    }

    private static boolean leadPlain(CuratorFramework client, String path) throws Exception {
        FutureTask<Void> term = new FutureTask<>(() -> {
            work(client.setData().forPath(ZKPaths.getPathAndNode(path).getPath()).getMzxid(), () -> false);
            return null;
        });
        if (options.contains("plain-latch")) {
            try (LeaderLatch latch = new LeaderLatch(client, path)) {
                latch.start();
                latch.await();
                term.run();
            }
        } else {
            new LeaderSelector(client, path, new LeaderSelectorListenerAdapter() {
                @Override
                public void takeLeadership(CuratorFramework leader) {
                    term.run();
                }
            }).start();
        }
        term.get();
        return true;
    }

    private static CuratorFramework connect(String servers, int timeoutMs) throws Exception {
        if (options.contains("connect")) {
            return timeoutMs == 0 ? Quorate.connect(servers)
                    : Quorate.builder().servers(servers).curator(curator -> curator.sessionTimeoutMs(timeoutMs)).connect();
        }
        // Curator would otherwise adopt the servers' own addresses, and bypass the proxy.
        CuratorFramework client = timeoutMs == 0 ? CuratorFrameworkFactory.newClient(servers, new RetryNTimes(10, 100))
                : CuratorFrameworkFactory.builder().connectString(servers).ensembleTracker(false)
                        .sessionTimeoutMs(timeoutMs).retryPolicy(new RetryNTimes(10, 100)).build();
        client.start();
        client.blockUntilConnected();
        return client;
    }

    public static void main(String[] arguments) throws Exception {
        String path = arguments[1];
        witness = arguments[4];
        int rounds = Integer.parseInt(arguments[5]);
        options = List.of(arguments[6].split(","));
        CompletableFuture<Jobs> jobs = new CompletableFuture<>();
        new Thread(() -> {
            new BufferedReader(new InputStreamReader(System.in)).lines().forEach(line -> {
                if (line.contains(" ")) {
                    new Thread(() -> System.out.println(jobs.join().run(line.split(" ")))).start();
                } else {
                    COMMANDS.add(line);
                }
            });
            Runtime.getRuntime().halt(0);
        }).start();
        CuratorFramework client = connect(arguments[0], Integer.parseInt(arguments[3]));
        jobs.complete(new Jobs(client, options.contains("plain"), arguments[2], witness));
        if (options.contains("latch")) {
            holdLatch(client, path + "-latch");
        }
        System.out.println("ready");
        Options settings = Options.DEFAULT.withIdentity(arguments[2]);
        settings = options.contains("kazoo") ? settings.withKazooNames() : settings;
        settings = options.contains("idle") ? settings.withDeleteWhenIdle() : settings;
        settings = options.contains("tolerate") ? settings.withExitOnOverrun(false) : settings;
        Work work = held -> work(held.token(), held::isStopping);
        if (options.contains("elect")) {
            lead(new Election(client, path, settings), work);
            return;
        }
        // Creating a lock starts the library's heartbeat, which a plain client must not have.
        DistributedLock lock = options.contains("plain") ? null : new DistributedLock(client, path, settings);
        for (int round = 0; round < rounds; round++) {
            conclude(() -> {
                if (options.contains("plain-latch") || options.contains("plain-selector")) {
                    return leadPlain(client, path);
                }
                if (options.contains("plain")) {
                    return new PlainMutex(client, path).hold();
                }
                if (options.contains("try") || options.contains("wait")) {
                    return lock.tryRun(Duration.ofSeconds(options.contains("try") ? 0 : 1), work);
                }
                lock.run(work);
                return true;
            });
        }
    }
}
