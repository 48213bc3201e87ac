package io.quorate.locks;

import static java.nio.charset.StandardCharsets.ISO_8859_1;
import static java.nio.file.StandardCopyOption.ATOMIC_MOVE;
import static java.nio.file.StandardOpenOption.CREATE;
import static java.nio.file.StandardOpenOption.WRITE;

import java.io.IOException;
import java.nio.channels.FileChannel;
import java.nio.channels.OverlappingFileLockException;
import java.nio.file.Files;
import java.nio.file.NoSuchFileException;
import java.nio.file.Path;
import java.nio.file.attribute.FileAttribute;
import java.nio.file.attribute.PosixFilePermissions;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.imps.CuratorFrameworkState;
import org.apache.zookeeper.ZooKeeper;

/** The file with a client's current ticket. Its owner locks {@code FILE.lock}, which the kernel releases only at its exit. */
final class TicketFile {
    private static final FileAttribute<?> PRIVATE =
            PosixFilePermissions.asFileAttribute(PosixFilePermissions.fromString("rw-------"));
    /** The latest client of each file that this process has locked. */
    private static final Map<Path, CuratorFramework> OWNERS = new HashMap<>();
    /** Closing any descriptor of a file releases the process's lock on it, so these are kept from the garbage collector. */
    private static final List<FileChannel> CHANNELS = new ArrayList<>();

    /** The claimed file, whose lock also protects the ticket of the job session. */
    private final Path claimed;
    private final Path path;
    private final CuratorFramework client;
    /** A new {@code FILE.lock} proves nothing, because a running owner may hold one that has been deleted. */
    private final boolean hadLockFile;
    private long written;

    private TicketFile(Path claimed, Path path, CuratorFramework client, boolean hadLockFile) {
        this.claimed = claimed;
        this.path = path;
        this.client = client;
        this.hadLockFile = hadLockFile;
    }

    /** Takes the file for {@code client}. Within a process, the file passes on once its previous client is closed. */
    static synchronized TicketFile claim(Path named, CuratorFramework client) throws IOException, LockException {
        try {
            if (Files.isDirectory(named)) {
                throw new IOException("it is a directory");
            }
            Path path = named.toAbsolutePath().getParent().toRealPath().resolve(named.getFileName());
            boolean hadLockFile = Files.exists(Path.of(path + ".lock"));
            CuratorFramework previous = OWNERS.get(path);
            if (previous != null ? previous.getState() != CuratorFrameworkState.STOPPED : !lock(path)) {
                throw new LockException(named + " belongs to a process that is still running: "
                        + "give each client its own ticket file", null);
            }
            OWNERS.put(path, client);
            return new TicketFile(path, path, client, hadLockFile);
        } catch (IOException error) {
            throw new IOException("cannot use the ticket file " + named + " (" + error + "): "
                    + "name a file in a writable directory", error);
        }
    }

    private static boolean lock(Path path) throws IOException {
        FileChannel channel = FileChannel.open(Path.of(path + ".lock"), Set.of(CREATE, WRITE), PRIVATE);
        try {
            if (channel.tryLock() == null) {
                channel.close();
                return false;
            }
            return true;
        } catch (OverlappingFileLockException error) {
            // A copy of this class in another class loader holds the lock.
            return false;
        } finally {
            if (channel.isOpen()) {
                CHANNELS.add(channel);
            }
        }
    }

    /** Returns {@code FILE.job}, which holds the ticket of the {@link JobSession}. */
    TicketFile forJobs() {
        return new TicketFile(claimed, Path.of(claimed + ".job"), client, hadLockFile);
    }

    /** Deletes the previous owner's ticket, which the next owner would otherwise take for one of this process. */
    void discardPrevious() {
        synchronized (TicketFile.class) {
            try {
                if (written == 0 && OWNERS.get(claimed) == client) {
                    Files.deleteIfExists(path);
                }
            } catch (IOException error) {
                Tenure.LOG.warn("cannot delete the outdated ticket {}: {}", path, error.toString());
            }
        }
    }

    /** Returns the ticket of the previous owner. */
    Optional<Ticket> read() {
        try {
            Optional<Ticket> ticket = Ticket.parse(Files.readString(path, ISO_8859_1));
            if (ticket.isEmpty()) {
                Tenure.LOG.warn("{} is damaged or was not written by Java, so its session has to expire", path);
            } else if (!hadLockFile) {
                Tenure.LOG.warn("{}.lock was deleted, so its owner may be running, and its session has to expire", claimed);
                return Optional.empty();
            }
            return ticket;
        } catch (NoSuchFileException error) {
            return Optional.empty();
        } catch (IOException error) {
            Tenure.LOG.warn("cannot read {}, so its session has to expire: {}", path, error.toString());
            return Optional.empty();
        }
    }

    void write(ZooKeeper handle) {
        Path unfinished = Path.of(path + ".new");
        synchronized (TicketFile.class) {
            if (handle.getSessionId() == written || OWNERS.get(claimed) != client) {
                return;
            }
            try {
                // It exists only after a crash, and may have other permissions.
                Files.deleteIfExists(unfinished);
                Files.createFile(unfinished, PRIVATE);
                Files.writeString(unfinished, new Ticket(handle.getSessionId(), handle.getSessionPasswd()).encode());
                Files.move(unfinished, path, ATOMIC_MOVE);
                written = handle.getSessionId();
            } catch (IOException error) {
                Tenure.LOG.warn("cannot write {}: if this process dies, its session has to expire: {}", path, error.toString());
            }
        }
    }
}
