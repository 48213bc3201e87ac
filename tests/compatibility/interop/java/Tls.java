import java.nio.file.Path;
import java.util.Arrays;
import org.apache.curator.RetryPolicy;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.retry.RetryOneTime;
import org.apache.zookeeper.CreateMode;
import org.apache.zookeeper.ZooDefs.Ids;
import org.apache.zookeeper.ZooKeeper;
import org.apache.zookeeper.client.ZKClientConfig;

/** The Java client and Curator with certificates, and who is refused what is theirs. */
public class Tls {
    private final Script script;
    private final String server;
    private final Path stores;

    private Tls(Script script, String host, Path stores) {
        this.script = script;
        this.server = host + script.direct.substring(script.direct.indexOf(':'));
        this.stores = stores;
    }

    /** Arguments: a file like /etc/hosts, the server's name in it, the folder of the stores, and those of all scripts. */
    public static void main(String[] arguments) throws Exception {
        System.setProperty("jdk.net.hosts.file", arguments[0]);
        Script script = new Script(Arrays.copyOfRange(arguments, 3, arguments.length));
        new Tls(script, arguments[1], Path.of(arguments[2])).run();
        Script.done();
    }

    private void run() throws Exception {
        ZKClientConfig pkcs12 = trusting("keytool-trust.pkcs12", "PKCS12");
        show(pkcs12, "keytool.p12", "a password");
        ZooKeeper java = connect("java", pkcs12);
        script.step("java is", java::whoAmI);
        script.step("java creates", () -> java.create("/java", "j".getBytes(), Ids.CREATOR_ALL_ACL, CreateMode.PERSISTENT));
        script.step("its ACL", () -> java.getACL("/java", null));
        script.step("java reads its own", () -> java.getData("/java", false, null));
        script.step("java reads what zkCli created with the same certificate", () -> java.getData("/zkcli", false, null));

        ZKClientConfig jks = trusting("keytool-trust.jks", "JKS");
        show(jks, "pyjks.jks", "apassword");
        RetryPolicy once = new RetryOneTime(100);
        try (CuratorFramework curator = CuratorFrameworkFactory.builder()
                .connectString(server).retryPolicy(once).zkClientConfig(jks).build()) {
            curator.start();
            script.step("curator is", () -> curator.getZookeeperClient().getZooKeeper().whoAmI());
            script.step("curator creates", () -> curator.create().withACL(Ids.CREATOR_ALL_ACL).forPath("/curator", "c".getBytes()));
            script.step("its ACL", () -> curator.getACL().forPath("/curator"));
            script.step("curator reads its own", () -> curator.getData().forPath("/curator"));
            script.step("curator reads java's", () -> curator.getData().forPath("/java"));
        }

        ZooKeeper plain = connect("plain", new ZKClientConfig());
        script.step("plain is", plain::whoAmI);
        for (String path : new String[] {"/java", "/curator", "/zkcli"}) {
            script.step("plain reads", () -> plain.getData(path, false, null));
        }

        // What it asks for fails with its first connection; after that it would try again, and again.
        ZKClientConfig unknown = trusting("ca.pem", "PEM");
        ZooKeeper refused = new ZooKeeper(server, Script.SESSION_MS, event -> { }, unknown);
        script.step("without a certificate", () -> refused.getData("/", false, null));
    }

    /** TLS with a server that shows a certificate of this store's authority. */
    private ZKClientConfig trusting(String store, String type) {
        ZKClientConfig config = new ZKClientConfig();
        config.setProperty(ZKClientConfig.SECURE_CLIENT, "true");
        config.setProperty(ZKClientConfig.ZOOKEEPER_CLIENT_CNXN_SOCKET, "org.apache.zookeeper.ClientCnxnSocketNetty");
        config.setProperty("zookeeper.ssl.trustStore.location", stores.resolve(store).toString());
        config.setProperty("zookeeper.ssl.trustStore.type", type);
        config.setProperty("zookeeper.ssl.trustStore.password", "a password");
        return config;
    }

    private void show(ZKClientConfig config, String store, String password) {
        config.setProperty("zookeeper.ssl.keyStore.location", stores.resolve(store).toString());
        config.setProperty("zookeeper.ssl.keyStore.password", password);
    }

    /** Connects, and says what comes of it. */
    private ZooKeeper connect(String name, ZKClientConfig config) throws Exception {
        Script.Events events = script.new Events(name);
        ZooKeeper client = new ZooKeeper(server, Script.SESSION_MS, events, config);
        events.print();
        return client;
    }
}
