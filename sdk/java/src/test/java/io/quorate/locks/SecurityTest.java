package io.quorate.locks;

import static io.quorate.locks.ServerTestBase.failureOf;
import static io.quorate.locks.ServerTestBase.spawn;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.net.ServerSocket;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.stream.Collectors;
import org.apache.curator.framework.CuratorFramework;
import org.apache.zookeeper.data.ClientInfo;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.io.TempDir;

/** TLS and SASL from the CLI's variables, with the files of {@code quorate certs}. */
@Timeout(120)
class SecurityTest {
    @TempDir
    Path directory;

    private int port;

    private Process quorate(String... arguments) throws IOException {
        String binary = System.getenv().getOrDefault("QUORATE_BIN", "");
        List<String> command = new ArrayList<>(List.of(binary.isEmpty() ? "quorate" : binary));
        command.addAll(List.of(arguments));
        return new ProcessBuilder(command).directory(directory.toFile()).redirectErrorStream(true)
                .redirectOutput(directory.resolve("log").toFile()).start();
    }

    private String file(String name, String text) throws IOException {
        return Files.writeString(directory.resolve(name), text).toString();
    }

    private Map<String, String> variables() {
        return Map.of("QUORATE_SERVER", "localhost:" + port,
                "QUORATE_CA", directory + "/certs/ca.pem", "QUORATE_CERT", directory + "/certs/client.pem");
    }

    /** Yields the schemes by which the server knows the client. */
    private CompletableFuture<List<String>> connect(Map<String, String> variables) {
        Map<String, String> all = new HashMap<>(variables());
        all.putAll(variables);
        return spawn(() -> {
            try (CuratorFramework client = new Quorate.Builder(all).connect()) {
                return client.getZookeeperClient().getZooKeeper().whoAmI().stream().map(ClientInfo::getAuthScheme)
                        .collect(Collectors.toList());
            }
        });
    }

    private Process serve(String... settings) throws Exception {
        assertEquals(0, quorate("certs", "init", "localhost,127.0.0.1,alias.invalid").waitFor());
        try (ServerSocket free = new ServerSocket(0, 1, InetAddress.getLoopbackAddress())) {
            port = free.getLocalPort();
        }
        return quorate("serve", file("zoo.cfg", String.join("\n", "dataDir=" + directory.resolve("data"),
                "admin.enableServer=false", "secureClientPort=" + port, "secureClientPortAddress=127.0.0.1",
                "ssl.keyStore.location=" + directory + "/certs/localhost.pem",
                "ssl.trustStore.location=" + directory + "/certs/ca.pem", String.join("\n", settings))));
    }

    @Test
    void aServerWithoutTls13IsAccepted() throws Exception {
        Process server = serve("ssl.enabledProtocols=TLSv1.2");
        try {
            assertTrue(connect(Map.of()).join().contains("x509"));
        } finally {
            server.destroyForcibly().waitFor();
        }
    }

    @Test
    void aServerWithOnlyTls13AnswersAProbe() throws Exception {
        Process server = serve("ssl.enabledProtocols=TLSv1.3");
        try (CuratorFramework client = new Quorate.Builder(variables()).connect()) {
            String reply = Probe.explain(new InetSocketAddress("localhost", port),
                    client.getZookeeperClient().getZooKeeper().getClientConfig(), 60_000, new CompletableFuture<>()).text();
            assertTrue(reply.contains("the server responds"), reply);
        } finally {
            server.destroyForcibly().waitFor();
        }
    }

    @Test
    void theVariablesSecureTheConnection() throws Exception {
        String module = "org.apache.zookeeper.server.auth.DigestLoginModule required";
        String jaas = file("jaas.conf", "Server { " + module + " user_ann=\"secret\"; };\n"
                + "Other { " + module + " username=\"ann\" password=\"secret\"; };\n");
        Process server = serve("java.security.auth.login.config=" + jaas,
                "authProvider.1=org.apache.zookeeper.server.auth.SASLAuthenticationProvider");
        try {
            assertTrue(connect(Map.of()).join().contains("x509"));
            CompletableFuture<List<String>> wrongName = connect(Map.of("QUORATE_SERVER_NAME", "other.invalid"));
            assertEquals(0, quorate("certs", "init", "--dir", "other", "localhost").waitFor());
            CompletableFuture<List<String>> wrongCa = connect(Map.of("QUORATE_CA", directory + "/other/ca.pem"));
            CompletableFuture<List<String>> wrongClient = connect(Map.of("QUORATE_CERT", directory + "/other/client.pem"));
            String both = Files.readString(directory.resolve("certs/client.pem"));
            int key = both.indexOf("-----BEGIN PRIVATE");
            assertTrue(connect(Map.of("QUORATE_CERT", file("tls.crt", both.substring(0, key)),
                    "QUORATE_KEY", file("tls.key", both.substring(key)), "QUORATE_SERVER", "127.0.0.1:" + port,
                    "QUORATE_SERVER_NAME", "localhost")).join().contains("x509"));
            // A password must not change how TLS verifies the name, which need not resolve.
            assertTrue(connect(Map.of("QUORATE_AUTH", "sasl:ann:secret", "QUORATE_SERVER_NAME", "alias.invalid")).join()
                    .contains("sasl"));
            assertTrue(connect(Map.of("QUORATE_AUTH", "@" + jaas + "#Other")).join().contains("sasl"));
            String refusal = failureOf(connect(Map.of("QUORATE_AUTH", "sasl:ann:wrong"))).getMessage();
            assertTrue(refusal.contains("cannot log in"), refusal);
            String mismatch = failureOf(wrongName).getMessage();
            assertTrue(mismatch.contains("matching other.invalid"), mismatch);
            assertInstanceOf(LockException.Unavailable.class, failureOf(wrongCa));
            assertInstanceOf(LockException.Unavailable.class, failureOf(wrongClient));
        } finally {
            server.destroyForcibly().waitFor();
        }
    }
}
