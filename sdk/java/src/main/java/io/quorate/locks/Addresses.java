package io.quorate.locks;

import static java.util.concurrent.TimeUnit.NANOSECONDS;

import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.net.UnknownHostException;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Collections;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ThreadLocalRandom;
import java.util.function.Predicate;
import java.util.regex.Pattern;

/**
 * Finds the current addresses of a server's name. The JVM caches a lookup for 30 s, which can outlast a rollout, and only
 * has a global setting for that. Its cache distinguishes upper and lower case and DNS does not, so each lookup varies the case.
 */
final class Addresses {
    static final Addresses SYSTEM = new Addresses(Addresses::lookUp);

    /** How long a slow lookup delays an attempt. Its response then serves the next one. */
    private static final long WAIT_NS = 200_000_000;
    /** The C libraries' texts for EAI_AGAIN, which Java exposes in no other way. */
    private static final Pattern TEMPORARY = Pattern.compile("Temporary failure|Try again");
    /** The names that have resolved to the same addresses in both cases. Some resolvers match /etc/hosts exactly. */
    private static final Set<String> CASE_INSENSITIVE = ConcurrentHashMap.newKeySet();

    /** Looks one host name up. */
    interface Lookup {
        List<InetAddress> of(String host) throws UnknownHostException;
    }

    private final Lookup lookup;
    private final Map<String, List<InetAddress>> known = new HashMap<>();
    /** When each name's latest lookup finished, if that succeeded. */
    private final Map<String, Long> confirmedAt = new HashMap<>();
    private final Set<String> pending = new HashSet<>();

    Addresses(Lookup lookup) {
        this.lookup = lookup;
    }

    /** Looks the names up concurrently. A slow or failing name server must not delay the move to an address that is known. */
    synchronized List<InetSocketAddress> resolve(List<InetSocketAddress> servers) {
        return resolve(servers, known::containsKey);
    }

    /** Omits remembered addresses: a name counts only if its latest lookup has succeeded, after {@code sinceNs}. */
    synchronized List<InetSocketAddress> resolveSince(List<InetSocketAddress> servers, long sinceNs) {
        return resolve(servers, host -> confirmedAt.getOrDefault(host, sinceNs) - sinceNs > 0);
    }

    private List<InetSocketAddress> resolve(List<InetSocketAddress> servers, Predicate<String> isUsable) {
        List<String> hosts = servers.stream().map(InetSocketAddress::getHostString).toList();
        Set<String> awaited = new HashSet<>(hosts);
        try {
            // A lookup that hangs must not delay the retry of one that has failed.
            do {
                lookUpBriefly(hosts);
                awaited.retainAll(pending);
            } while (!awaited.isEmpty() && hosts.stream().noneMatch(isUsable));
        } catch (InterruptedException error) {
            Tenure.LOG.debug("the wait for the lookups was interrupted");
        }
        List<InetSocketAddress> addresses = new ArrayList<>();
        for (InetSocketAddress server : servers) {
            String host = server.getHostString();
            if (isUsable.test(host)) {
                known.get(host).forEach(found -> addresses.add(named(new InetSocketAddress(found, server.getPort()), host)));
            }
        }
        return addresses;
    }

    private void lookUpBriefly(List<String> hosts) throws InterruptedException {
        for (String host : hosts) {
            if (!pending.contains(host)) {
                Session.THREADS.execute(() -> update(host));
                pending.add(host);
            }
        }
        long deadline = System.nanoTime() + WAIT_NS;
        while (!Collections.disjoint(pending, hosts) && deadline - System.nanoTime() > 0) {
            NANOSECONDS.timedWait(this, deadline - System.nanoTime());
        }
    }

    private void update(String host) {
        List<InetAddress> found = null;
        boolean isTemporary = false;
        try {
            found = lookup.of(host);
        } catch (UnknownHostException error) {
            Tenure.LOG.debug("cannot resolve {}", host, error);
            // A failure from the JVM's cache has only the name as its message, and tells nothing new.
            String message = String.valueOf(error.getMessage());
            isTemporary = message.equalsIgnoreCase(host) || TEMPORARY.matcher(message).find();
        } finally {
            synchronized (this) {
                confirmedAt.remove(host);
                if (found != null) {
                    known.put(host, found);
                    confirmedAt.put(host, System.nanoTime());
                } else if (!isTemporary) {
                    // The address of a deleted name may pass to another ensemble.
                    known.remove(host);
                }
                pending.remove(host);
                notifyAll();
            }
        }
    }

    /** Returns the address with the host name that TLS will verify. */
    static InetSocketAddress named(InetSocketAddress address, String name) {
        try {
            // An IPv6 literal may have a scope, which a copy would lose.
            return name.contains("%") ? address
                    : new InetSocketAddress(InetAddress.getByAddress(name, address.getAddress().getAddress()), address.getPort());
        } catch (UnknownHostException error) {
            throw new IllegalArgumentException(address + " is not an IP address", error);
        }
    }

    private static List<InetAddress> lookUp(String host) throws UnknownHostException {
        if (CASE_INSENSITIVE.contains(host)) {
            return Arrays.asList(InetAddress.getAllByName(inOtherCase(host)));
        }
        List<InetAddress> exact;
        try {
            exact = Arrays.asList(InetAddress.getAllByName(host));
        } catch (UnknownHostException error) {
            // The JVM also caches a failure, for 10 s.
            return Arrays.asList(InetAddress.getAllByName(inOtherCase(host)));
        }
        try {
            if (!host.contains(":") && exact.containsAll(Arrays.asList(InetAddress.getAllByName(inOtherCase(host))))) {
                CASE_INSENSITIVE.add(host);
            }
        } catch (UnknownHostException error) {
            Tenure.LOG.debug("the resolver distinguishes the case of {}, so the JVM's cache applies", host);
        }
        return exact;
    }

    /** Returns a random spelling, which differs from {@code host} if that has a letter. */
    private static String inOtherCase(String host) {
        char[] letters = host.toCharArray();
        boolean isChanged = false;
        for (int at = 0; at < letters.length; at++) {
            boolean isLetter = letters[at] < 128 && Character.isLetter(letters[at]);
            if (isLetter && (!isChanged || ThreadLocalRandom.current().nextBoolean())) {
                letters[at] ^= 'a' ^ 'A';
                isChanged = true;
            }
        }
        return new String(letters);
    }
}
