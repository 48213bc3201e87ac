package io.quorate.locks;

import io.netty.channel.Channel;
import io.netty.channel.ChannelFuture;
import io.netty.channel.ChannelHandlerContext;
import java.io.IOException;
import java.lang.reflect.Field;
import java.net.InetSocketAddress;
import java.nio.ByteBuffer;
import java.nio.channels.SelectionKey;
import java.nio.channels.SocketChannel;
import java.util.concurrent.atomic.AtomicLong;
import org.apache.zookeeper.ClientCnxnSocketNIO;
import org.apache.zookeeper.ZooKeeper;
import org.apache.zookeeper.common.Time;

/**
 * All access to the private state of ZooKeeper's client, for its NIO and Netty sockets. The client has no API to observe
 * its socket or to end a handshake. Only availability depends on this class; the lease does not.
 */
final class Transport {
    private static final long LONG_AGO_MS = 1_000_000_000;

    final ZooKeeper handle;

    private final Thread sender;
    private final Object connection;
    private final Field socket;
    /** Null for NIO. */
    private final Field connecting;
    private final Field incoming;
    private final AtomicLong packets;

    Transport(ZooKeeper handle) throws ReflectiveOperationException {
        this.handle = handle;
        sender = (Thread) read(read(handle, "cnxn"), "sendThread");
        connection = read(sender, "clientCnxnSocket");
        boolean isNio = connection instanceof ClientCnxnSocketNIO;
        socket = field(connection, isNio ? "sockKey" : "channel");
        connecting = isNio ? null : field(connection, "connectFuture");
        incoming = field(connection, "incomingBuffer");
        packets = (AtomicLong) read(connection, "recvCount");
    }

    /** Returns the current socket, which may still be connecting, or null. */
    Object socket() throws ReflectiveOperationException {
        Object pending = connecting == null ? null : connecting.get(connection);
        return pending != null ? ((ChannelFuture) pending).channel() : socket.get(connection);
    }

    /** Returns a number that changes when bytes arrive, even within a large response. */
    long received() throws ReflectiveOperationException {
        return (packets.get() << 32) + ((ByteBuffer) incoming.get(connection)).position();
    }

    /** Returns the server's address, also during TCP's handshake, or null. */
    InetSocketAddress address(Object current) throws IOException, ReflectiveOperationException {
        if (current instanceof SelectionKey key) {
            return (InetSocketAddress) ((SocketChannel) key.channel()).getRemoteAddress();
        }
        if (((Channel) current).remoteAddress() instanceof InetSocketAddress connected) {
            return connected;
        }
        if (handle instanceof Handle own) {
            return own.servers().last();
        }
        Field requested = find(current, "requestedRemoteAddress");
        return requested == null ? null : (InetSocketAddress) requested.get(current);
    }

    /** Makes the client drop the socket, and resume its session at {@code next}. */
    void move(Object current, InetSocketAddress next) throws IOException, ReflectiveOperationException {
        if (handle instanceof Handle own) {
            own.servers().prefer(next);
        } else {
            // The client uses this address once, before it continues with its own list.
            field(sender, "rwServerAddress").set(sender, next);
        }
        if (!(current instanceof SelectionKey key)) {
            // Bypasses the TLS handler, which would first wait to flush its closing message.
            ChannelHandlerContext first = ((Channel) current).pipeline().firstContext();
            if (first != null) {
                first.close();
            }
            return;
        }
        // The client would not notice a closed channel, so it gets an end of stream or an expired connect timeout.
        SocketChannel channel = (SocketChannel) key.channel();
        if (channel.isConnected()) {
            channel.shutdownInput();
        } else {
            field(connection, "lastSend").setLong(connection, Time.currentElapsedTime() - LONG_AGO_MS);
        }
        key.selector().wakeup();
    }

    private static Object read(Object owner, String name) throws ReflectiveOperationException {
        return field(owner, name).get(owner);
    }

    private static Field field(Object owner, String name) throws NoSuchFieldException {
        Field field = find(owner, name);
        if (field == null) {
            throw new NoSuchFieldException(owner.getClass().getName() + "." + name);
        }
        return field;
    }

    private static Field find(Object owner, String name) {
        for (Class<?> type = owner.getClass(); type != null; type = type.getSuperclass()) {
            for (Field field : type.getDeclaredFields()) {
                if (field.getName().equals(name) && field.trySetAccessible()) {
                    return field;
                }
            }
        }
        return null;
    }
}
