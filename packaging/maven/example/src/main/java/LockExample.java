import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStream;
import java.io.InputStreamReader;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.concurrent.TimeUnit;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.framework.recipes.locks.InterProcessMutex;
import org.apache.curator.retry.RetryOneTime;

/** Starts the server from the Maven artifact, cuts a lock holder's link, and checks that the lock passes on. */
public final class LockExample {
    private LockExample() {}

    public static void main(String[] arguments) throws Exception {
        ProcessBuilder command = new ProcessBuilder(
                extractBinary().toString(), "dev", "--servers", "1", "--client-port", "0",
                "--json", "--control", "--exit-with-parent");
        Process server = command.redirectError(ProcessBuilder.Redirect.INHERIT).start();
        String ensemble =
                new BufferedReader(new InputStreamReader(server.getInputStream(), StandardCharsets.UTF_8)).readLine();
        String control = field(ensemble, "control");
        String link = post(control + "/links");

        try (CuratorFramework holder = connect(field(link, "connect"));
                CuratorFramework waiter = connect(field(ensemble, "connect"))) {
            new InterProcessMutex(holder, "/job").acquire();
            InterProcessMutex lock = new InterProcessMutex(waiter, "/job");
            if (lock.acquire(0, TimeUnit.SECONDS)) {
                throw new AssertionError("two clients hold the lock");
            }
            post(control + "/links/" + field(link, "id") + "/cut");
            if (!lock.acquire(60, TimeUnit.SECONDS)) {
                throw new AssertionError("the lock did not pass on");
            }
        }
    }

    private static Path extractBinary() throws IOException {
        String machine = System.getProperty("os.arch").replace("amd64", "x86_64");
        Path directory = Files.createTempDirectory("quorate");
        Path binary = directory.resolve("quorate");
        directory.toFile().deleteOnExit();
        binary.toFile().deleteOnExit();
        try (InputStream resource =
                LockExample.class.getResourceAsStream("/io/quorate/server/linux-" + machine + "/quorate")) {
            Files.copy(resource, binary);
        }
        if (!binary.toFile().setExecutable(true)) {
            throw new IOException("cannot make " + binary + " executable");
        }
        return binary;
    }

    private static CuratorFramework connect(String servers) {
        CuratorFramework client = CuratorFrameworkFactory.newClient(servers, 4000, 4000, new RetryOneTime(100));
        client.start();
        return client;
    }

    private static String post(String url) throws IOException, InterruptedException {
        HttpRequest request = HttpRequest.newBuilder(URI.create(url)).POST(HttpRequest.BodyPublishers.noBody()).build();
        HttpResponse<String> response = HttpClient.newHttpClient().send(request, HttpResponse.BodyHandlers.ofString());
        if (response.statusCode() != 200) {
            throw new IOException(url + ": " + response.body());
        }
        return response.body();
    }

    /** Reads a value without commas. A real fixture would use the project's JSON library. */
    private static String field(String json, String name) throws IOException {
        Matcher value = Pattern.compile("\"" + name + "\":\"?([^\",}]+)").matcher(String.valueOf(json));
        if (!value.find()) {
            throw new IOException("there is no field " + name + " in " + json);
        }
        return value.group(1);
    }
}
