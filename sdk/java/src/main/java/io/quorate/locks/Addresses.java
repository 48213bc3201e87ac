package io.quorate.locks;

import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.net.UnknownHostException;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ThreadLocalRandom;

/**
 * Finds the current addresses of a server's name. The JVM caches a lookup for 30 s, which can outlast a rollout, and only
 * has a global setting for that. Its cache distinguishes upper and lower case and DNS does not, so each lookup varies the case.
 */
final class Addresses {
    /** The names that have resolved to the same addresses in both cases. Some resolvers match /etc/hosts exactly. */
    private static final Set<String> CASE_INSENSITIVE = ConcurrentHashMap.newKeySet();

    private Addresses() { }

    static List<InetSocketAddress> resolve(InetSocketAddress server) throws UnknownHostException {
        String host = server.getHostString();
        List<InetSocketAddress> addresses = new ArrayList<>();
        for (InetAddress found : lookUp(host)) {
            addresses.add(named(new InetSocketAddress(found, server.getPort()), host));
        }
        return addresses;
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
        List<InetAddress> exact = Arrays.asList(InetAddress.getAllByName(host));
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
