package io.quorate.locks;

import static org.junit.jupiter.api.Assertions.assertEquals;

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

/** Lookups with a name server that hangs or fails. */
class AddressesTest {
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
