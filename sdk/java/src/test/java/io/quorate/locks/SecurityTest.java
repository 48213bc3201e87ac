package io.quorate.locks;

import static io.quorate.locks.ServerTestBase.failureOf;
import static io.quorate.locks.ServerTestBase.spawn;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.quorate.locks.testing.QuorateExtension;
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
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.stream.Collectors;
import org.apache.curator.framework.CuratorFramework;
import org.apache.zookeeper.data.ClientInfo;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.io.TempDir;

/** TLS and SASL from the CLI's variables, with the files of {@code quorate certs}. */
@Timeout(120)
class SecurityTest {
    private static final String BINARY = Optional.ofNullable(System.getenv("QUORATE_BIN")).filter(it -> !it.isEmpty())
            .orElse("quorate");

    @TempDir
    Path directory;

    private int port;
    private QuorateExtension server;

    private Process quorate(String... arguments) throws IOException {
        List<String> command = new ArrayList<>(List.of(BINARY));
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

    /** Starts a server with a TLS port and further system properties. */
    private void serve(String... properties) throws Exception {
        assertEquals(0, quorate("certs", "init", "localhost,127.0.0.1,alias.invalid").waitFor());
        try (ServerSocket free = new ServerSocket(0, 1, InetAddress.getLoopbackAddress())) {
            port = free.getLocalPort();
        }
        List<String> all = new ArrayList<>(List.of(properties));
        all.addAll(List.of("zookeeper.secureClientPort=" + port, "zookeeper.secureClientPortAddress=127.0.0.1",
                "zookeeper.ssl.keyStore.location=" + directory + "/certs/localhost.pem",
                "zookeeper.ssl.trustStore.location=" + directory + "/certs/ca.pem"));
        // A JVM cannot change its own environment, which the extension passes on.
        Path wrapper = Files.writeString(directory.resolve("wrapper"),
                "#!/bin/sh\nSERVER_JVMFLAGS='-D%s' exec '%s' \"$@\"\n".formatted(String.join(" -D", all), BINARY));
        assertTrue(wrapper.toFile().setExecutable(true));
        server = new QuorateExtension(1, wrapper);
        server.beforeEach(null);
    }

    @AfterEach
    void stopServer() throws InterruptedException {
        if (server != null) {
            server.afterEach(null);
        }
    }

    @Test
    void aServerWithoutTls13IsAccepted() throws Exception {
        serve("zookeeper.ssl.enabledProtocols=TLSv1.2");
        assertTrue(connect(Map.of()).join().contains("x509"));
    }

    @Test
    void aServerWithOnlyTls13AnswersAProbe() throws Exception {
        serve("zookeeper.ssl.enabledProtocols=TLSv1.3");
        try (CuratorFramework client = new Quorate.Builder(variables()).connect()) {
            String reply = Probe.explain(new InetSocketAddress("localhost", port),
                    client.getZookeeperClient().getZooKeeper().getClientConfig(), 60_000, new CompletableFuture<>()).text();
            assertTrue(reply.contains("the server responds"), reply);
        }
    }

    @Test
    void theVariablesSecureTheConnection() throws Exception {
        String module = "org.apache.zookeeper.server.auth.DigestLoginModule required";
        String jaas = file("jaas.conf", "Server { " + module + " user_ann=\"secret\"; };\n"
                + "Other { " + module + " username=\"ann\" password=\"secret\"; };\n");
        serve("java.security.auth.login.config=" + jaas,
                "zookeeper.authProvider.1=org.apache.zookeeper.server.auth.SASLAuthenticationProvider");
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
    }
}
