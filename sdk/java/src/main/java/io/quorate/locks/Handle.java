package io.quorate.locks;

import java.io.IOException;
import java.util.function.BiConsumer;
import org.apache.zookeeper.KeeperException;
import org.apache.zookeeper.Watcher;
import org.apache.zookeeper.ZooDefs.OpCode;
import org.apache.zookeeper.ZooKeeper;
import org.apache.zookeeper.client.ZKClientConfig;
import org.apache.zookeeper.data.Stat;
import org.apache.zookeeper.proto.GetDataRequest;
import org.apache.zookeeper.proto.GetDataResponse;
import org.apache.zookeeper.proto.RequestHeader;

/** One session of a client from {@link Quorate}, whose next server the library can choose. */
@SuppressWarnings("try") // The inherited close throws InterruptedException.
final class Handle extends ZooKeeper {
    /** The session's handshake was sent after this time. */
    final long createdAt;

    private final BiConsumer<String, byte[]> onLogin;

    Handle(String connectString, int timeoutMs, Watcher watcher, boolean canBeReadOnly, Tls tls, ZKClientConfig config,
            BiConsumer<String, byte[]> onLogin) throws IOException {
        createdAt = Clock.now();
        this.onLogin = onLogin;
        super(connectString, timeoutMs, watcher, canBeReadOnly, new Servers(connectString, tls), config);
    }

    Servers servers() {
        return (Servers) hostProvider;
    }

    @Override
    public void addAuthInfo(String scheme, byte[] auth) {
        super.addAuthInfo(scheme, auth);
        onLogin.accept(scheme, auth);
    }

    /** Reads a znode by its path on the server, which a chroot does not change. */
    Stat statOutsideChroot(String path) throws KeeperException, InterruptedException {
        GetDataResponse response = new GetDataResponse();
        int code = cnxn.submitRequest(new RequestHeader(0, OpCode.getData), new GetDataRequest(path, false), response, null)
                .getErr();
        if (code != 0) {
            throw KeeperException.create(KeeperException.Code.get(code), path);
        }
        return response.getStat();
    }
}
