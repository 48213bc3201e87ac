package io.quorate.locks;

import java.io.IOException;
import java.nio.file.Path;
import java.util.HashMap;
import java.util.Map;
import java.util.Objects;
import java.util.function.Consumer;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.retry.RetryUntilElapsed;

/**
 * Connects a Curator client that is set up for locks: a session of 10 s, reconnection about once a second, and host names that
 * are resolved for every attempt. TLS and the login come from the variables of the {@code quorate} command.
 * Unless the program sets the session timeout, jobs hold their locks in a second session of 40 s.
 */
public final class Quorate {
    static final int SESSION_TIMEOUT_MS = 10_000;

    /** Stands for the default while the program sets its options, because Curator's builder does not record which are set. */
    private static final int UNSET_TIMEOUT_MS = SESSION_TIMEOUT_MS + 1;
    private static final int RETRY_MS = 250;

    private Quorate() { }

    /** Connects to the servers in QUORATE_SERVER, or else to 127.0.0.1:2181. See {@link Builder#connect}. */
    public static CuratorFramework connect() throws IOException, InterruptedException, LockException {
        return builder().connect();
    }

    /** Connects to {@code servers}, such as {@code q1:2181,q2:2181,q3:2181}. See {@link Builder#connect}. */
    public static CuratorFramework connect(String servers) throws IOException, InterruptedException, LockException {
        return builder().servers(servers).connect();
    }

    /** Starts a connection with further options. */
    public static Builder builder() {
        return new Builder(System.getenv());
    }

    /** The options of a connection. */
    public static final class Builder {
        private final Map<String, String> variables;
        private Path ticketFile;
        private Consumer<CuratorFrameworkFactory.Builder> customizer = curator -> { };

        Builder(Map<String, String> environment) {
            variables = new HashMap<>(environment);
            variables.values().removeIf(String::isEmpty);
        }

        /** Uses this connect string instead of QUORATE_SERVER. */
        public Builder servers(String servers) {
            variables.put("QUORATE_SERVER", Objects.requireNonNull(servers));
            return this;
        }

        /**
         * Keeps the session's ticket in a local file, so that a restart releases the locks of a crashed process immediately.
         * Use it only if the work starts no child process, and its store rejects or tolerates a late request of the dead process.
         */
        public Builder ticketFile(Path path) {
            ticketFile = Objects.requireNonNull(path);
            return this;
        }

        /** Changes Curator's own options, such as the namespace or the session timeout, except for its ZooKeeper factory. */
        public Builder curator(Consumer<CuratorFrameworkFactory.Builder> change) {
            customizer = customizer.andThen(change);
            return this;
        }

        /**
         * Returns a started client. Close it after its locks. If no server grants a session within the session timeout,
         * this logs the cause, and returns a client that keeps connecting.
         *
         * @throws LockException.Unavailable if there is no session because a certificate was rejected
         * @throws LockException if the login has failed, or a running process owns the ticket file
         * @throws IOException if a file is missing or invalid
         * @throws IllegalArgumentException if a variable or option is invalid, or cannot be honoured
         */
        public CuratorFramework connect() throws IOException, InterruptedException, LockException {
            if (variables.containsKey("QUORATE_CONTEXT") && !variables.containsKey("QUORATE_SERVER")) {
                throw new IllegalArgumentException("QUORATE_CONTEXT is set, but only the quorate command reads contexts: "
                        + "set QUORATE_SERVER, and any variables for TLS and the login");
            }
            String servers = variables.getOrDefault("QUORATE_SERVER", "127.0.0.1:2181");
            CuratorFrameworkFactory.Builder curator = CuratorFrameworkFactory.builder()
                    .connectString(servers.strip().replaceAll("\\s*,\\s*", ","))
                    .sessionTimeoutMs(UNSET_TIMEOUT_MS).connectionTimeoutMs(SESSION_TIMEOUT_MS)
                    .retryPolicy(new RetryUntilElapsed(SESSION_TIMEOUT_MS, RETRY_MS))
                    // The tracker would replace the names with the addresses that the servers have now.
                    .ensembleTracker(false)
                    // Curator would store this host's address in new znodes, which then cannot serve as locks.
                    .defaultData(new byte[0]);
            Object factory = curator.getZookeeperFactory();
            customizer.accept(curator);
            if (curator.getZookeeperFactory() != factory) {
                throw new IllegalArgumentException("connect needs its own ZooKeeper factory: omit yours, or build the client");
            }
            boolean hasDefaultTimeout = curator.getSessionTimeoutMs() == UNSET_TIMEOUT_MS;
            if (hasDefaultTimeout) {
                curator.sessionTimeoutMs(SESSION_TIMEOUT_MS);
            }
            return new Connector(curator, variables).connect(ticketFile, hasDefaultTimeout);
        }
    }
}
