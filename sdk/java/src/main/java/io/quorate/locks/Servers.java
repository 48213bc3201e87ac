package io.quorate.locks;

import static java.util.concurrent.TimeUnit.NANOSECONDS;

import java.net.InetSocketAddress;
import java.util.Collection;
import java.util.Collections;
import java.util.HashSet;
import java.util.List;
import java.util.Set;
import java.util.concurrent.atomic.AtomicReference;
import org.apache.zookeeper.client.ConnectStringParser;
import org.apache.zookeeper.client.HostProvider;

/** Chooses the server for each connection attempt of one session. It resolves names every time, and uses all their addresses. */
final class Servers implements HostProvider {
    /** The shortest time between two rounds of attempts. ZooKeeper's client adds up to a second to each reconnection. */
    private static final long ROUND_NS = 250_000_000;
    /** The client divides the session timeout among this many attempts, even if one name stands for all servers. */
    private static final int ATTEMPTS_MIN = 3;

    private final Tls tls;
    private final Addresses names;
    /** The client's previous session had ended by this time. */
    private final long createdNs = System.nanoTime();
    private final AtomicReference<InetSocketAddress> preferred = new AtomicReference<>();
    /** The addresses that this round has used. */
    private final Set<InetSocketAddress> tried = Collections.synchronizedSet(new HashSet<>());
    private volatile List<InetSocketAddress> listed;
    private volatile InetSocketAddress last;
    private volatile boolean hasConnected;
    private long roundBegan = System.nanoTime();

    Servers(String connectString, Tls tls) {
        this(connectString, tls, Addresses.SYSTEM);
    }

    Servers(String connectString, Tls tls, Addresses names) {
        this.tls = tls;
        this.names = names;
        listed = new ConnectStringParser(connectString).getServerAddresses();
    }

    /** Sets the address of the next attempt. */
    void prefer(InetSocketAddress address) {
        preferred.set(address);
    }

    /** Returns the address of the latest attempt, or null. */
    InetSocketAddress last() {
        return last;
    }

    @Override
    public int size() {
        return Math.max(ATTEMPTS_MIN, listed.size());
    }

    @Override
    public InetSocketAddress next(long spinDelay) {
        tls.refresh();
        InetSocketAddress address = preferred.getAndSet(null);
        boolean isUrgent = address != null && hasConnected;
        address = isUrgent || address != null && resolve().contains(address) ? address : findUntried();
        if (address == null) {
            try {
                NANOSECONDS.sleep(ROUND_NS - (System.nanoTime() - roundBegan));
            } catch (InterruptedException error) {
                Tenure.LOG.debug("the pause between connection attempts was interrupted");
            }
            roundBegan = System.nanoTime();
            tried.clear();
            address = findUntried();
        }
        if (address == null) {
            // The client logs that it cannot resolve the name, and calls again.
            return listed.get(0);
        }
        tried.add(address);
        last = address;
        if (isUrgent) {
            // This ends the client's random pause, which comes next. Two such pauses could cost a holder its lock.
            Thread.currentThread().interrupt();
        }
        return tls.named(address);
    }

    /** A remembered address may have passed to another ensemble, so it serves only to resume the session. */
    private List<InetSocketAddress> resolve() {
        return hasConnected ? names.resolve(listed) : names.resolveSince(listed, createdNs);
    }

    private InetSocketAddress findUntried() {
        List<InetSocketAddress> addresses = resolve();
        addresses.removeIf(tried::contains);
        Collections.shuffle(addresses);
        return addresses.isEmpty() ? null : addresses.get(0);
    }

    /** Starts a new round, in which the current server comes last. */
    @Override
    public void onConnected() {
        tried.clear();
        tried.add(last);
        hasConnected = true;
    }

    /** The new list applies from the next connection. */
    @Override
    public boolean updateServerList(Collection<InetSocketAddress> servers, InetSocketAddress current) {
        listed = List.copyOf(servers);
        return false;
    }
}
