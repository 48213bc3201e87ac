package io.quorate.locks;

import java.io.IOException;
import org.apache.zookeeper.Watcher;
import org.apache.zookeeper.ZooKeeper;
import org.apache.zookeeper.client.ZKClientConfig;

/** One session of a client from {@link Quorate}, whose next server the library can choose. */
@SuppressWarnings("try") // The inherited close throws InterruptedException.
final class Handle extends ZooKeeper {
    Handle(String connectString, int timeoutMs, Watcher watcher, boolean canBeReadOnly, Tls tls, ZKClientConfig config)
            throws IOException {
        super(connectString, timeoutMs, watcher, canBeReadOnly, new Servers(connectString, tls), config);
    }

    Servers servers() {
        return (Servers) hostProvider;
    }
}
