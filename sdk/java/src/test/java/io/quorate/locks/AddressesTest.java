package io.quorate.locks;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;

import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.net.UnknownHostException;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.atomic.AtomicInteger;
import org.apache.zookeeper.client.ConnectStringParser;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

/** Lookups with a name server that hangs or fails. */
@Timeout(120)
class AddressesTest {
    @Test
    void onlyASessionThatIsResumedUsesARememberedAddress() throws Exception {
        CompletableFuture<Void> ended = new CompletableFuture<>();
        AtomicInteger lookups = new AtomicInteger();
        Addresses addresses = new Addresses(host -> {
            if (host.equals("silent")) {
                ended.join();
            }
            int count = lookups.incrementAndGet();
            if (count > 1 && count < 6) {
                throw new UnknownHostException(host + ": Temporary failure in name resolution");
            }
            return List.of(InetAddress.getByName("127.0.0." + count));
        });
        try {
            Tls tls = new Tls(Map.of());
            Servers old = new Servers("silent:1,a:2", tls, addresses);
            InetSocketAddress remembered = old.next(0);
            old.onConnected();
            assertEquals(remembered, old.next(0));
            Servers fresh = new Servers("silent:1,a:2", tls, addresses);
            fresh.prefer(remembered);
            InetSocketAddress next = fresh.next(0);
            assertFalse(next.isUnresolved() || next.equals(remembered), next.toString());
        } finally {
            ended.complete(null);
        }
    }

    @Test
    void knownAddressesOutlastASilentOrFailingNameServerButNotTheirName() {
        CompletableFuture<Void> ended = new CompletableFuture<>();
        Map<String, String> errors = new ConcurrentHashMap<>();
        AtomicInteger failures = new AtomicInteger();
        Addresses addresses = new Addresses(host -> {
            if (host.equals("silent")) {
                ended.join();
            }
            if (errors.containsKey(host)) {
                failures.incrementAndGet();
                throw new UnknownHostException(host + ": " + errors.get(host));
            }
            return List.of(InetAddress.getLoopbackAddress());
        });
        List<InetSocketAddress> servers = new ConnectStringParser("silent:1,a:2,b:3").getServerAddresses();
        try {
            ServerTestBase.await(() -> addresses.resolve(servers).size() == 2);
            errors.put("a", "Temporary failure in name resolution");
            // The second lookup starts only after the first has been applied.
            ServerTestBase.await(() -> addresses.resolve(servers) != null && failures.get() > 1);
            errors.put("b", "Name or service not known");
            ServerTestBase.await(() -> addresses.resolve(servers).size() < 2);
            assertEquals(List.of(new InetSocketAddress(InetAddress.getLoopbackAddress(), 2)), addresses.resolve(servers));
        } finally {
            ended.complete(null);
        }
    }
}
