package io.quorate.locks;

import static java.nio.charset.StandardCharsets.UTF_8;
import static java.util.concurrent.TimeUnit.SECONDS;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import org.apache.curator.framework.CuratorFramework;

/** A program in its own JVM, which the library may halt. It prints a line when its work has started. */
public final class Jvm implements AutoCloseable {
    /** Leaves a loaded machine two seconds of grace. */
    public static final int TIMEOUT_MS = 8000;

    private final Process process;
    private final BufferedReader output;

    /** Returns once the work has started. */
    public Jvm(Class<?> program, String... arguments) throws IOException {
        List<String> command = new ArrayList<>(List.of(Path.of(System.getProperty("java.home"), "bin", "java").toString(),
                "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-cp", System.getProperty("java.class.path"), program.getName()));
        command.addAll(List.of(arguments));
        process = new ProcessBuilder(command).start();
        output = new BufferedReader(new InputStreamReader(process.getInputStream(), UTF_8));
        if (output.readLine() == null) {
            throw new IOException("the work has not started: " + stderr());
        }
    }

    /** Called by the program, which then cannot outlive the test. */
    public static CuratorFramework connect(String servers) {
        ProcessHandle.current().parent().orElseThrow().onExit().thenRun(() -> Runtime.getRuntime().halt(1));
        CuratorFramework client = ServerTestBase.builder(servers).sessionTimeoutMs(TIMEOUT_MS).build();
        client.start();
        return client;
    }

    /** Called by the program as its work. */
    public static void ignoreSignal() {
        System.out.println("started");
        new CompletableFuture<Void>().join();
    }

    /** Sends a POSIX signal. */
    public void signal(String name) throws Exception {
        assertEquals(0, new ProcessBuilder("sh", "-c", "kill -" + name + " " + process.pid()).start().waitFor());
    }

    /** Ends the program's standard input. */
    public void closeInput() throws IOException {
        process.getOutputStream().close();
    }

    /** Waits for the exit, and returns standard error. */
    public String assertExit(int code) throws Exception {
        assertTrue(process.waitFor(60, SECONDS), "the program is still running");
        String stderr = stderr();
        assertEquals(code, process.exitValue(), stderr);
        return stderr;
    }

    private String stderr() throws IOException {
        return new String(process.getErrorStream().readAllBytes(), UTF_8);
    }

    @Override
    public void close() {
        process.destroyForcibly();
    }
}
