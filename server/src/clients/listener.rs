//! Accepts client connections, within limits, and has each served by a task of its own.

use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use quorate_protocol::Id;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::connection::Connection;
use super::relocation::Relocation;
use super::shared::Shared;
use super::socket::NewConnection;
use super::startup_port::Handover;
use crate::replica::outbox::{Disconnect, Outbox};
use crate::serving::inside::OWN_ADDRESS;
use crate::serving::node::Node;
use crate::system::log_limit::LogLimit;
use crate::system::network::Network;
use crate::system::random::Randomness;
use crate::system::tasks::on_this_host;

/// The port clients connect to.
pub(crate) struct ClientPort {
    shared: Arc<Shared>,
    connection_numbers: AtomicU64,
    ends: Arc<LogLimit>,
}

impl fmt::Debug for ClientPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClientPort").finish_non_exhaustive()
    }
}

impl ClientPort {
    pub(crate) fn of(server: Arc<Node>, randomness: Arc<dyn Randomness>) -> Self {
        let first_connection = server.consensus.run().first_connection();
        let shared = Shared::new(server, randomness);
        Self {
            connection_numbers: AtomicU64::new(first_connection),
            shared: Arc::new(shared),
            ends: Arc::default(),
        }
    }

    /// Goes on from where the port of a server that starts ends: accepts and serves clients until `stop`,
    /// then until every connection has ended.
    pub(crate) async fn take_over(
        self,
        handover: impl Future<Output = Option<Handover>> + Send,
        network: Arc<dyn Network>,
        stop: CancellationToken,
    ) {
        let Some(handover) = handover.await else {
            tracing::error!("the client listener has failed: restart this server");
            return;
        };
        let server = &self.shared.server;
        server.trace_mask.store(handover.trace_mask, Relaxed);
        let connections = handover.answers;
        for connection in handover.undecided {
            self.admit(connection, None, &connections, &stop);
        }
        let mut sockets = handover.sockets;
        let relocation = Relocation::new(Arc::clone(&self.shared), network).next();
        tokio::pin!(relocation);
        loop {
            tokio::select! {
                connection = sockets.accept() => self.admit(connection, None, &connections, &stop),
                Some((socket, peer, identities)) = server.inside.accept() => {
                    self.admit(NewConnection::new(socket, peer), Some(identities), &connections, &stop);
                }
                (next, opened) = &mut relocation => {
                    if let Ok(address) = opened.local_addr() {
                        *server.client_address.lock() = address;
                    }
                    sockets.move_plain(opened);
                    relocation.set(next.next());
                }
                () = stop.cancelled() => break,
            }
        }
        drop(sockets);
        connections.close();
        connections.wait().await;
    }

    /// `proved` is who the client is, if that is known already.
    fn admit(
        &self,
        new: NewConnection,
        proved: Option<Vec<Id>>,
        connections: &TaskTracker,
        stop: &CancellationToken,
    ) {
        let NewConnection {
            mut reader,
            mut writer,
            peer,
            input,
        } = new;
        let shared = Arc::clone(&self.shared);
        let server = &self.shared.server;
        let slot = (peer != OWN_ADDRESS).then(|| server.connections.take(peer));
        if matches!(slot, Some(None)) {
            server.metrics.connections_rejected.fetch_add(1, Relaxed);
            return;
        }
        let outbox = Arc::new(Outbox::new(
            self.connection_numbers.fetch_add(1, Relaxed),
            peer,
            shared.settings.outbox_bytes_max,
            Arc::clone(&shared.send_budget),
            server.clock.wall_ms(),
        ));
        if let Some(identities) = proved {
            outbox.lock().set_identities(identities.into());
        }
        outbox.lock().may_be_probe = true;
        server.replica.register(Arc::clone(&outbox));
        let mut connection = Connection::new(Arc::clone(&shared), outbox, input);
        let (stop, ends) = (stop.clone(), Arc::clone(&self.ends));
        // There may be tens of thousands of them: each uses in place what it is given.
        let pause = server.replica.pause();
        connections.spawn(on_this_host(pause.outside(async move {
            let reason = connection.run(&mut reader, &mut writer, &stop).await;
            drop((reader, writer));
            log_end(connection.peer(), reason, &ends);
            let metrics = &shared.server.metrics;
            metrics.connections_dropped.fetch_add(1, Relaxed);
            metrics.connection_ends.record(reason);
            drop(slot);
        })));
    }
}

fn log_end(peer: SocketAddr, reason: Disconnect, limit: &LogLimit) {
    match reason {
        // What clients, probes and balancers do all day.
        Disconnect::ByClient
        | Disconnect::SessionClosed
        | Disconnect::FourLetterWord
        | Disconnect::HandshakeTimeout
        // Said once for many of them, with what to do.
        | Disconnect::ServerBehind
        | Disconnect::Shutdown
        | Disconnect::Draining
        | Disconnect::LeaderServesNot
        // Said with what was wrong.
        | Disconnect::NoTls
        | Disconnect::Socket => tracing::debug!(%peer, %reason, "connection ended"),
        _ => {
            if let Some(left_out) = limit.next() {
                tracing::info!(%peer, %reason, left_out, "connection ended");
            }
        }
    }
}
