package io.quorate.locks.testing;

import static java.nio.charset.StandardCharsets.UTF_8;
import static java.nio.file.StandardCopyOption.REPLACE_EXISTING;

import com.google.gson.JsonObject;
import com.google.gson.JsonParser;
import io.quorate.locks.internal.EndedTests;
import java.io.IOException;
import java.io.InputStream;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import org.junit.jupiter.api.extension.AfterEachCallback;
import org.junit.jupiter.api.extension.BeforeEachCallback;
import org.junit.jupiter.api.extension.ExtensionContext;

/** A JUnit extension that gives each test fresh servers with injectable faults. It runs {@code quorate dev}. */
public final class QuorateExtension implements BeforeEachCallback, AfterEachCallback {
    private static final Duration LIMIT = Duration.ofMinutes(2);
    private static final HttpClient HTTP =
            HttpClient.newBuilder().version(HttpClient.Version.HTTP_1_1).proxy(HttpClient.Builder.NO_PROXY).build();
    private static Path extracted;

    private final int servers;
    private final Path binary;
    private Process process;
    private JsonObject started;

    /** Runs three servers. */
    public QuorateExtension() {
        this(3, null);
    }

    /** If {@code binary} is null, uses QUORATE_BIN, or else the {@code quorate-server} artifact, or else PATH. */
    public QuorateExtension(int servers, Path binary) {
        this.servers = servers;
        this.binary = binary;
    }

    @Override
    public void beforeEach(ExtensionContext context) throws IOException {
        String program = binary != null ? binary.toString() : findBinary();
        Path log = Files.createTempFile("quorate", ".log");
        try {
            process = new ProcessBuilder(program, "dev", "--servers", Integer.toString(servers), "--client-port", "0",
                    "--json", "--control", "--exit-with-parent").redirectError(log.toFile()).start();
            Process starting = process;
            CompletableFuture<Void> ready = new CompletableFuture<Void>().orTimeout(LIMIT.toSeconds(), TimeUnit.SECONDS);
            ready.exceptionally(late -> {
                starting.destroy();
                return null;
            });
            String line = process.inputReader(UTF_8).readLine();
            ready.complete(null);
            if (line == null) {
                throw new IOException(program + " dev did not start: " + Files.readString(log));
            }
            started = JsonParser.parseString(line).getAsJsonObject();
        } catch (IOException error) {
            throw new IOException("cannot run quorate: add the quorate-server artifact, or set QUORATE_BIN", error);
        } finally {
            Files.delete(log);
        }
    }

    @Override
    public void afterEach(ExtensionContext context) throws InterruptedException {
        EndedTests.add();
        if (process != null) {
            process.destroy();
            process.waitFor();
        }
    }

    /** Returns the connect string of all servers. */
    public String connect() {
        return started.get("connect").getAsString();
    }

    /** Creates a proxy for one client. */
    public Link link() {
        return new Link(post("/links"));
    }

    /** Ends a session, such as {@code client.getZookeeperClient().getZooKeeper().getSessionId()}. */
    public void expire(long sessionId) {
        post("/sessions/" + sessionId + "/expire");
    }

    /** Kills the leader, which stays down, and returns its server ID. */
    public int killLeader() {
        return post("/leader/kill").get("id").getAsInt();
    }

    /** Starts a killed server again. */
    public void restart(int serverId) {
        post("/servers/" + serverId + "/restart");
    }

    /** An interrupt, such as the stop signal that the fault causes, does not end the request. */
    private JsonObject post(String path) {
        HttpRequest request = HttpRequest.newBuilder(URI.create(started.get("control").getAsString() + path))
                .timeout(LIMIT).POST(HttpRequest.BodyPublishers.noBody()).build();
        HttpResponse<String> response = HTTP.sendAsync(request, HttpResponse.BodyHandlers.ofString()).join();
        if (response.statusCode() >= 300) {
            throw new IllegalStateException("quorate dev rejected " + path + ": " + response.body());
        }
        return JsonParser.parseString(response.body()).getAsJsonObject();
    }

    private static synchronized String findBinary() throws IOException {
        String path = System.getenv().getOrDefault("QUORATE_BIN", "");
        if (!path.isEmpty()) {
            return path;
        }
        String machine = System.getProperty("os.arch").replace("amd64", "x86_64");
        String resource = "/io/quorate/server/linux-" + machine + "/quorate";
        try (InputStream packaged = QuorateExtension.class.getResourceAsStream(resource)) {
            if (extracted == null && packaged != null && System.getProperty("os.name").equals("Linux")) {
                Path directory = Files.createTempDirectory("quorate");
                Path file = directory.resolve("quorate");
                directory.toFile().deleteOnExit();
                file.toFile().deleteOnExit();
                Files.copy(packaged, file, REPLACE_EXISTING);
                file.toFile().setExecutable(true);
                extracted = file;
            }
        }
        return extracted != null ? extracted.toString() : "quorate";
    }

    /** A client's network path to the ensemble. */
    public final class Link {
        private final JsonObject created;

        private Link(JsonObject created) {
            this.created = created;
        }

        /** Returns the connect string for the client. */
        public String connect() {
            return created.get("connect").getAsString();
        }

        /** Closes the connections, and refuses new ones. */
        public void cut() {
            post("/links/" + created.get("id") + "/cut");
        }

        /** Passes no data, and closes nothing. */
        public void freeze() {
            post("/links/" + created.get("id") + "/freeze");
        }

        /** Ends a cut or a freeze. */
        public void heal() {
            post("/links/" + created.get("id") + "/heal");
        }
    }
}
