import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Collections;
import java.util.List;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import org.apache.zookeeper.CreateMode;
import org.apache.zookeeper.WatchedEvent;
import org.apache.zookeeper.Watcher.Event.KeeperState;
import org.apache.zookeeper.ZooDefs.Ids;
import org.apache.zookeeper.ZooKeeper;
import org.apache.zookeeper.client.ZKClientConfig;
import org.apache.zookeeper.data.ACL;
import org.apache.zookeeper.data.Id;

/** SASL by DIGEST-MD5, with the users of a JAAS file. */
public class Sasl {
    private static final String MODULE = "org.apache.zookeeper.server.auth.DigestLoginModule required";

    private final Script script;

    private Sasl(Script script) {
        this.script = script;
    }

    public static void main(String[] arguments) throws Exception {
        Path users = Files.createTempFile("jaas", ".conf");
        String text = section("Alice", "alice", "secret of alice")
                + section("Bob", "bob", "b\\\"\\\\, x")
                + section("Carl", "carl", "\u00fc")
                + section("Guess", "alice", "guess");
        Files.write(users, text.getBytes(StandardCharsets.UTF_8));
        users.toFile().deleteOnExit();
        System.setProperty("java.security.auth.login.config", users.toString());
        new Sasl(new Script(arguments)).run();
        Script.done();
    }

    private static String section(String name, String user, String password) {
        return name + " { " + MODULE + " username=\"" + user + "\" password=\"" + password + "\"; };\n";
    }

    private void run() throws Exception {
        ZooKeeper alice = connect("Alice", KeeperState.SaslAuthenticated);
        script.step("create for oneself", () -> alice.create("/a", new byte[1], Ids.CREATOR_ALL_ACL, CreateMode.PERSISTENT));
        script.step("its ACL", () -> alice.getACL("/a", null));
        List<ACL> forBob = Collections.singletonList(new ACL(1, new Id("sasl", "bob")));
        script.step("create for bob", () -> alice.create("/b", new byte[1], forBob, CreateMode.PERSISTENT));
        script.step("read bob's", () -> alice.getData("/b", false, null).length);

        ZooKeeper bob = connect("Bob", KeeperState.SaslAuthenticated);
        script.step("bob reads his", () -> bob.getData("/b", false, null).length);
        script.step("bob reads alice's", () -> bob.getData("/a", false, null).length);

        connect("Carl", KeeperState.SaslAuthenticated);

        ZooKeeper nobody = connect(null, KeeperState.SyncConnected);
        script.step("nobody reads alice's", () -> nobody.getData("/a", false, null).length);

        ZooKeeper guess = connect("Guess", KeeperState.AuthFailed);
        script.step("after a wrong password", () -> guess.getData("/a", false, null).length);
    }

    /** Connects with a section of the file, or without, and waits for a state. */
    private ZooKeeper connect(String section, KeeperState wanted) throws Exception {
        ZKClientConfig config = new ZKClientConfig();
        config.setProperty(ZKClientConfig.ENABLE_CLIENT_SASL_KEY, String.valueOf(section != null));
        if (section != null) {
            config.setProperty(ZKClientConfig.LOGIN_CONTEXT_NAME_KEY, section);
        }
        BlockingQueue<WatchedEvent> events = new LinkedBlockingQueue<>();
        ZooKeeper client = new ZooKeeper(script.direct, Script.SESSION_MS, events::add, config);
        while (true) {
            WatchedEvent event = events.poll(Script.LIMIT_MS, TimeUnit.MILLISECONDS);
            if (event == null) {
                script.say(section + ": no event " + wanted);
                return client;
            }
            if (event.getState() == wanted) {
                script.say(section + ": " + wanted);
                return client;
            }
        }
    }
}
