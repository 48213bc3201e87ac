package io.quorate.locks;

import java.util.EnumSet;
import java.util.List;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import org.apache.zookeeper.CreateMode;
import org.apache.zookeeper.KeeperException;
import org.apache.zookeeper.KeeperException.Code;
import org.apache.zookeeper.Op;
import org.apache.zookeeper.OpResult;
import org.apache.zookeeper.Watcher;
import org.apache.zookeeper.ZooKeeper;
import org.apache.zookeeper.data.ACL;
import org.apache.zookeeper.data.Stat;

/** ZooKeeper's asynchronous requests as futures. They complete in order, on the client's event thread. */
final class Requests {
    private static final Set<Code> TRANSIENT = EnumSet.of(Code.CONNECTIONLOSS, Code.SESSIONEXPIRED, Code.SESSIONMOVED,
            Code.OPERATIONTIMEOUT, Code.REQUESTTIMEOUT, Code.NOTREADONLY, Code.THROTTLEDOP);

    private Requests() { }

    record Reply<T>(T value, Stat stat) { }

    static boolean isTransient(Throwable error) {
        return error instanceof KeeperException rejection && TRANSIENT.contains(rejection.code());
    }

    static CompletableFuture<Reply<String>> create(ZooKeeper handle, String path, byte[] data, List<ACL> acl, CreateMode mode) {
        CompletableFuture<Reply<String>> response = new CompletableFuture<>();
        handle.create(path, data, acl, mode,
                (code, at, context, node, stat) -> complete(response, code, at, new Reply<>(node, stat)), null);
        return response;
    }

    static CompletableFuture<Reply<List<String>>> list(ZooKeeper handle, String path) {
        CompletableFuture<Reply<List<String>>> response = new CompletableFuture<>();
        handle.getChildren(path, null,
                (code, at, context, names, stat) -> complete(response, code, at, new Reply<>(names, stat)), null);
        return response;
    }

    static CompletableFuture<Reply<byte[]>> get(ZooKeeper handle, String path, Watcher watcher) {
        CompletableFuture<Reply<byte[]>> response = new CompletableFuture<>();
        handle.getData(path, watcher,
                (code, at, context, data, stat) -> complete(response, code, at, new Reply<>(data, stat)), null);
        return response;
    }

    /** Yields null for a missing znode. */
    static CompletableFuture<Stat> stat(ZooKeeper handle, String path) {
        CompletableFuture<Stat> response = new CompletableFuture<>();
        handle.exists(path, null,
                (code, at, context, stat) -> complete(response, code == Code.NONODE.intValue() ? 0 : code, at, stat), null);
        return response;
    }

    static CompletableFuture<List<ACL>> acl(ZooKeeper handle, String path) {
        CompletableFuture<List<ACL>> response = new CompletableFuture<>();
        handle.getACL(path, null, (code, at, context, acl, stat) -> complete(response, code, at, acl), null);
        return response;
    }

    static CompletableFuture<List<OpResult>> multi(ZooKeeper handle, Op... operations) {
        CompletableFuture<List<OpResult>> response = new CompletableFuture<>();
        handle.multi(List.of(operations),
                (code, at, context, results) -> complete(response, code, operations[0].getPath(), results), null);
        return response;
    }

    static CompletableFuture<Void> deleteIfExists(ZooKeeper handle, String path) {
        CompletableFuture<Void> response = new CompletableFuture<>();
        handle.delete(path, -1,
                (code, at, context) -> complete(response, code == Code.NONODE.intValue() ? 0 : code, at, null), null);
        return response;
    }

    static CompletableFuture<Void> sync(ZooKeeper handle) {
        CompletableFuture<Void> response = new CompletableFuture<>();
        handle.sync("/", (code, at, context) -> complete(response, code, at, null), null);
        return response;
    }

    /** Yields the thread that delivers the responses. The client answers an empty transaction without a server. */
    static CompletableFuture<Thread> eventThread(ZooKeeper handle) {
        CompletableFuture<Thread> thread = new CompletableFuture<>();
        handle.multi(List.of(), (code, at, context, results) -> thread.complete(Thread.currentThread()), null);
        return thread;
    }

    private static <T> void complete(CompletableFuture<T> response, int code, String path, T value) {
        if (code == 0) {
            response.complete(value);
            return;
        }
        try {
            Code known = Code.get(code);
            response.completeExceptionally(KeeperException.create(known == null ? Code.APIERROR : known, path));
        } catch (IllegalArgumentException unknownCode) {
            response.completeExceptionally(KeeperException.create(Code.APIERROR, path));
        }
    }
}
