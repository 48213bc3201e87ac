//! Disconnects the clients that this server may not serve.

use std::sync::Arc;
use std::time::Duration;

use tokio_util::sync::CancellationToken;

use super::node::Node;
use crate::replica::outbox::Disconnect;
use crate::system::ticks;

/// Disconnects clients while this server has no contact to a majority, until `stop`, as its answers
/// may be too old. Clients go to another server, and keep their sessions if these still live.
pub(crate) async fn disconnect_when_isolated(server: Arc<Node>, stop: CancellationToken) {
    let Node {
        replica,
        readiness,
        config,
        ..
    } = &*server;
    let tick = Duration::from_millis(config.tick_ms.into());
    let mut was_isolated = false;
    // Until then only read-only clients are connected.
    tokio::select! {
        () = readiness.settled() => {}
        () = stop.cancelled() => return,
    }
    loop {
        let (is_isolated, is_full) = (!readiness.may_serve(), !server.log.has_space());
        // `health::stalls` logs its own reason.
        if is_isolated && !was_isolated && !readiness.is_stalled() {
            let why = match server.membership.others_could_be_an_ensemble() {
                // It cannot follow the others, however well it hears them.
                _ if is_full => "the log disk is full",
                true => "the server.N lines list servers that have not joined yet",
                false => "no contact with a quorum for too long",
            };
            tracing::warn!("{why}; rejecting clients");
        } else if was_isolated && !is_isolated {
            tracing::info!("this server is in contact with a quorum again; serving clients");
        }
        was_isolated = is_isolated;
        if is_isolated {
            let why = match is_full {
                true => Disconnect::NoSpace,
                false => Disconnect::NoQuorum,
            };
            replica.cut_sessions(false, why);
        } else if config.read_only_mode_enabled {
            replica.cut_sessions(true, Disconnect::QuorumBack);
        }
        tokio::select! {
            () = ticks::tick(tick / 2) => {}
            () = stop.cancelled() => return,
        }
    }
}

/// Disconnects clients when this server goes out of service, until `stop`.
pub(crate) async fn disconnect_when_out_of_service(server: Arc<Node>, stop: CancellationToken) {
    let mut service = server.readiness.service.subscribe();
    loop {
        let why = *service.borrow_and_update();
        if let Some(why) = why {
            tracing::error!(reason = %why, "rejecting clients");
            server.replica.cut_all(Disconnect::OutOfService(why));
        }
        tokio::select! {
            changed = service.changed() => if changed.is_err() {
                return;
            },
            () = stop.cancelled() => return,
        }
    }
}
