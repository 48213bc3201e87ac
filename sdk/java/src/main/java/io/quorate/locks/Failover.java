package io.quorate.locks;

import io.quorate.locks.Silence.Link;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.util.concurrent.atomic.AtomicInteger;
import org.apache.zookeeper.ZooKeeper;

/** Carries out the decisions of {@link Silence} for one client, on the monitor's thread. */
final class Failover {
    private final Session session;
    private final Silence silence = new Silence();
    /** The locks that are held, awaited or being released, and that allow a move. */
    private final AtomicInteger armed = new AtomicInteger();
    private Transport transport;
    private Object lastSocket;
    private long lastReceived;
    private Probe probe;
    /** No server has answered the previous round of probes. */
    private boolean wasUnreachable;
    private boolean isUnsupported;

    Failover(Session session) {
        this.session = session;
    }

    void arm(Options options, int change) {
        if (options.leavesSilentServer) {
            armed.addAndGet(change);
        }
    }

    void poll() {
        ZooKeeper handle = session.lastHandle();
        if (isUnsupported || handle == null) {
            return;
        }
        try {
            if (transport == null || transport.handle != handle) {
                transport = new Transport(handle);
            }
            step();
        } catch (IOException error) {
            Tenure.LOG.trace("the client has already closed its socket", error);
        } catch (ReflectiveOperationException | LinkageError error) {
            isUnsupported = true;
            Session.THREADS.execute(() -> Tenure.LOG.warn("cannot access the ZooKeeper client's socket, so a silent server "
                    + "will stop this client's holders: use ZooKeeper's client 3.10 ({})", error.toString()));
        }
    }

    private void step() throws IOException, ReflectiveOperationException {
        Object socket = transport.socket();
        long received = transport.received();
        boolean isWaiting = session.isHeartbeatPending();
        boolean isQuiet = armed.get() > 0 && isWaiting && socket != null && socket == lastSocket && received == lastReceived;
        Link link = !isQuiet ? Link.ACTIVE : transport.handle.getState().isConnected() ? Link.SILENT : Link.HANDSHAKE;
        lastSocket = socket;
        lastReceived = received;
        if (!isWaiting) {
            silence.confirm();
        }
        Probe last = probe;
        Silence.Answers answers = last == null ? Silence.Answers.NONE : last.answers();
        Silence.Step step = silence.next(Clock.now(), session.linkTimeoutNs(), link, answers);
        if (step != Silence.Step.WAIT && last != null) {
            last.close();
            probe = null;
        }
        if (step == Silence.Step.REST) {
            wasUnreachable = false;
        } else if (step == Silence.Step.PROBE && last != null && session.isForJobs) {
            if (wasUnreachable && answers == Silence.Answers.CURRENT) {
                // After a long loss of packets, TCP's next retransmission could come later than the stop signal.
                wasUnreachable = false;
                transport.move(socket, last.current);
                return;
            }
            wasUnreachable = answers == Silence.Answers.NONE;
        }
        InetSocketAddress current = step == Silence.Step.PROBE ? transport.address(socket) : null;
        if (current != null) {
            probe = new Probe(current, transport.handle.getClientConfig(), session.linkTimeoutNs());
            probe.start(session.servers(), silence.moves());
        } else if (step == Silence.Step.LEAVE) {
            transport.move(socket, last.other());
            Session.THREADS.execute(() -> Tenure.LOG.warn("the server {} is silent; moving the session to {}, which responds",
                    last.current, last.other()));
        }
    }
}
