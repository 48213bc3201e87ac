import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.nio.charset.StandardCharsets;
import java.util.Collections;
import java.util.List;
import java.util.Queue;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.framework.recipes.cache.CuratorCache;
import org.apache.curator.framework.recipes.leader.LeaderLatch;
import org.apache.curator.framework.recipes.leader.LeaderLatchListener;
import org.apache.curator.framework.recipes.locks.InterProcessMutex;
import org.apache.curator.framework.state.SessionConnectionStateErrorPolicy;
import org.apache.curator.retry.RetryForever;
import org.apache.zookeeper.AddWatchMode;
import org.apache.zookeeper.CreateMode;
import org.apache.zookeeper.KeeperException;
import org.apache.zookeeper.WatchedEvent;
import org.apache.zookeeper.Watcher;
import org.apache.zookeeper.ZooDefs.Ids;
import org.apache.zookeeper.ZooKeeper;
import org.apache.zookeeper.data.Stat;

/**
 * Clients that hold what has to outlive their servers: a lock, a leader latch, an ephemeral znode, watches. Others want
 * the lock and the latch all the time, and one writes.
 *
 * <p>Lines on standard input are commands, lines on standard output say what the clients were told. Both begin with what
 * they are about:
 *
 * <pre>
 * state show       a line for each client once it is connected, then "state ."; first of all "state ready"
 * state release    "state released" once the others have the lock and the latch
 * write begin
 * write end        "write ended MS" with the longest time without an answer
 *                  write created MARKER PATH, write set VALUE: what was acknowledged
 *                  write unknown create MARKER, write unknown set VALUE: the connection was lost before the answer
 *                  write wrong WHAT: what no server may answer
 *                  watch WATCHER WHAT
 * </pre>
 */
public class Holders {
    static final int SESSION_MS = 240_000;
    static final long LIMIT_S = 90;
    /** Between two attempts, while there is no connection. */
    static final int PAUSE_MS = 20;
    private static final PrintStream OUT = new PrintStream(System.out, false, StandardCharsets.UTF_8);

    static void say(String about, String line) {
        synchronized (OUT) {
            OUT.println(about + " " + line);
            OUT.flush();
        }
    }

    static void await(CountDownLatch latch, String otherwise) throws Exception {
        if (!latch.await(LIMIT_S, TimeUnit.SECONDS)) {
            throw new TimeoutException(otherwise);
        }
    }

    static Thread start(Runnable work) {
        Thread thread = new Thread(work);
        thread.setDaemon(true);
        thread.start();
        return thread;
    }

    interface Request<T> {
        T send() throws KeeperException, InterruptedException;
    }

    /** Asks until there is an answer; only for what may be asked twice. */
    static <T> T ask(Request<T> request) {
        while (true) {
            try {
                return request.send();
            } catch (KeeperException.ConnectionLossException e) {
                pause();
            } catch (KeeperException | InterruptedException e) {
                throw new IllegalStateException(e);
            }
        }
    }

    static void pause() {
        try {
            Thread.sleep(PAUSE_MS);
        } catch (InterruptedException e) {
            throw new IllegalStateException(e);
        }
    }

    static ZooKeeper connect(String servers) throws Exception {
        CountDownLatch connected = new CountDownLatch(1);
        ZooKeeper client = new ZooKeeper(servers, SESSION_MS, event -> {
            if (event.getState() == Watcher.Event.KeeperState.SyncConnected) {
                connected.countDown();
            }
        });
        await(connected, "not connected");
        return client;
    }

    public static void main(String[] arguments) throws Exception {
        Thread.setDefaultUncaughtExceptionHandler((thread, e) -> {
            e.printStackTrace();
            say("state", "failed " + e.toString().replace('\n', ' '));
        });
        String servers = arguments[0];
        Plain plain = new Plain(servers);
        Contender holder = new Contender(servers, "holder");
        await(holder.inside, "the lock is not free");
        await(holder.leading, "the latch is not free");
        Contender second = new Contender(servers, "second");
        Writer writer = new Writer(servers);
        say("state", "ready");
        BufferedReader input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        for (String line = input.readLine(); line != null; line = input.readLine()) {
            switch (line) {
                case "state show":
                    plain.show();
                    holder.show();
                    second.show();
                    writer.show();
                    say("state", ".");
                    break;
                case "state release":
                    holder.leave.countDown();
                    await(second.inside, "nobody gets the lock");
                    await(second.leading, "nobody gets the latch");
                    say("state", "released");
                    break;
                case "write begin":
                    writer.begin();
                    break;
                case "write end":
                    writer.end();
                    break;
                default:
                    throw new IOException("there is no command " + line);
            }
        }
        System.exit(0);
    }
}

/** ZooKeeper's own client, with watches of all kinds. */
class Plain {
    private final ZooKeeper client;

    Plain(String servers) throws Exception {
        client = Holders.connect(servers);
        client.create("/held/java", new byte[0], Ids.OPEN_ACL_UNSAFE, CreateMode.EPHEMERAL);
        client.addWatch("/persistent", event -> tell("persistent", event), AddWatchMode.PERSISTENT);
        client.addWatch("/recursive", event -> tell("recursive", event), AddWatchMode.PERSISTENT_RECURSIVE);
        for (String name : List.of("set", "created", "deleted")) {
            follow("/followed/" + name);
        }
        followChildren("/followed");
    }

    private static void tell(String watcher, WatchedEvent event) {
        // The others are about the connection.
        if (event.getType() != Watcher.Event.EventType.None) {
            Holders.say("watch", watcher + " " + event.getType() + " " + event.getPath());
        }
    }

    /** A watch that fires once, and is set anew by reading what has changed. */
    private void follow(String path) {
        Watcher again = event -> {
            if (event.getType() != Watcher.Event.EventType.None) {
                follow(path);
            }
        };
        Stat stat = Holders.ask(() -> client.exists(path, again));
        Holders.say("watch", path + (stat == null ? " is not there" : " has version " + stat.getVersion()));
    }

    private void followChildren(String path) {
        Watcher again = event -> {
            if (event.getType() != Watcher.Event.EventType.None) {
                followChildren(path);
            }
        };
        List<String> names = Holders.ask(() -> client.getChildren(path, again));
        Collections.sort(names);
        Holders.say("watch", path + " has " + String.join(",", names));
    }

    void show() {
        Stat stat = Holders.ask(() -> client.exists("/held/java", false));
        String owner = stat == null ? "nobody" : Long.toHexString(stat.getEphemeralOwner());
        Holders.say("state", "java: session " + Long.toHexString(client.getSessionId()) + ", znode of " + owner);
    }
}

/** Curator, with a lock and a latch, held or wanted, and a cache of a part of the tree. */
class Contender {
    final CountDownLatch inside = new CountDownLatch(1);
    final CountDownLatch leading = new CountDownLatch(1);
    final CountDownLatch leave = new CountDownLatch(1);
    private final String name;
    private final CuratorFramework client;
    /** All that has ever happened to it. */
    private final Queue<String> told = new ConcurrentLinkedQueue<>();

    Contender(String servers, String name) throws Exception {
        this.name = name;
        client = CuratorFrameworkFactory.builder().connectString(servers).sessionTimeoutMs(Holders.SESSION_MS)
            .connectionTimeoutMs(Holders.SESSION_MS).retryPolicy(new RetryForever(Holders.PAUSE_MS))
            // What is held is held for as long as the session lives, connected or not.
            .connectionStateErrorPolicy(new SessionConnectionStateErrorPolicy()).build();
        client.start();
        if (!client.blockUntilConnected((int) Holders.LIMIT_S, TimeUnit.SECONDS)) {
            throw new TimeoutException("not connected");
        }
        if (name.equals("holder")) {
            CuratorCache cache = CuratorCache.build(client, "/cached");
            cache.listenable().addListener((type, before, now) -> Holders.say("watch", "cache " + type + " "
                + (now == null ? before.getPath() : now.getPath() + " " + new String(now.getData()))));
            cache.start();
        }
        LeaderLatch latch = new LeaderLatch(client, "/locks/latch", name);
        latch.addListener(new LeaderLatchListener() {
            @Override
            public void isLeader() {
                told.add("leads");
                leading.countDown();
            }

            @Override
            public void notLeader() {
                told.add("does not lead");
            }
        });
        // Only the thread that has a lock can release it.
        Holders.start(() -> {
            try {
                InterProcessMutex lock = new InterProcessMutex(client, "/locks/curator");
                lock.acquire();
                told.add("has the lock");
                inside.countDown();
                leave.await();
                lock.release();
                latch.close();
            } catch (Exception e) {
                throw new IllegalStateException(e);
            }
        });
        latch.start();
    }

    void show() throws Exception {
        client.checkExists().forPath("/");
        String session = Long.toHexString(client.getZookeeperClient().getZooKeeper().getSessionId());
        Holders.say("state", "curator, " + name + ": session " + session + ", " + told);
    }
}

/** Creates znodes that name their request, and counts by compare-and-set. */
class Writer {
    private static final String ROOT = "/writes/java";
    private final ZooKeeper client;
    private volatile boolean ended = true;
    private Thread thread;
    private int marker;
    /** The version of the counter, and what it says. */
    private int value;
    private long answered;
    private long longest;

    Writer(String servers) throws Exception {
        client = Holders.connect(servers);
        client.create(ROOT, "0".getBytes(), Ids.OPEN_ACL_UNSAFE, CreateMode.PERSISTENT);
    }

    void show() {
        Holders.ask(() -> client.exists("/", false));
        Holders.say("state", "java, writer: session " + Long.toHexString(client.getSessionId()));
    }

    void begin() {
        ended = false;
        answered = System.nanoTime();
        longest = 0;
        thread = Holders.start(() -> {
            while (!ended) {
                create();
                count();
                Holders.pause();
            }
        });
    }

    void end() throws InterruptedException {
        ended = true;
        thread.join();
        // The last one may have had no answer.
        longest = Math.max(longest, System.nanoTime() - answered);
        Holders.say("write", "ended " + TimeUnit.NANOSECONDS.toMillis(longest));
    }

    private void acknowledged(String what) {
        long now = System.nanoTime();
        longest = Math.max(longest, now - answered);
        answered = now;
        Holders.say("write", what);
    }

    private void create() {
        marker++;
        byte[] data = String.valueOf(marker).getBytes();
        try {
            String path = client.create(ROOT + "/n-", data, Ids.OPEN_ACL_UNSAFE, CreateMode.PERSISTENT_SEQUENTIAL);
            acknowledged("created " + marker + " " + path);
        } catch (KeeperException.ConnectionLossException e) {
            Holders.say("write", "unknown create " + marker);
        } catch (KeeperException | InterruptedException e) {
            Holders.say("write", "wrong " + e);
        }
    }

    private void count() {
        byte[] next = String.valueOf(value + 1).getBytes();
        try {
            client.setData(ROOT, next, value);
            value++;
            acknowledged("set " + value);
        } catch (KeeperException.ConnectionLossException e) {
            Holders.say("write", "unknown set " + (value + 1));
            readAgain(value);
        } catch (KeeperException.BadVersionException e) {
            // The one before was unknown, and has come late.
            readAgain(value + 1);
        } catch (KeeperException | InterruptedException e) {
            Holders.say("write", "wrong " + e);
        }
    }

    /** After a write that may have been done. */
    private void readAgain(int least) {
        int found = Holders.ask(() -> client.exists(ROOT, false)).getVersion();
        if (found < least || found > value + 1) {
            Holders.say("write", "wrong version " + found + " after " + value);
        }
        value = found;
    }
}
