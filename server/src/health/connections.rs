//! Finds the faults that stop only new connections.
//!
//! Established connections outlast a firewall rule, a failed name server, an expired certificate and a lack of file
//! descriptors. Such a fault would show only at the next restart, so each server regularly opens a new connection to its peers.

use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use tokio::time::{Instant, sleep, sleep_until};

use super::Health;
use crate::peers::PeerError;
use crate::replica::outbox::OutOfService;
use crate::system::ticks::next_tick;

/// The time between two tests of a link.
const INTERVAL: Duration = Duration::from_secs(2);
/// The pause before a failed test is repeated. One attempt may fail by chance.
const REPEAT_AFTER: Duration = Duration::from_millis(100);
/// Keeps a report smaller than a packet.
const REASON_CHARS_MAX: usize = 100;

/// Runs until it is dropped. A slow test of one peer does not delay the tests of the others.
pub(super) async fn test_regularly(health: &Health) {
    let (mut testing, mut tests) = (Vec::new(), FuturesUnordered::new());
    let mut next = Instant::now();
    loop {
        tokio::select! {
            biased;
            Some(server) = tests.next() => testing.retain(|it| *it != server),
            () = sleep_until(next) => {
                next = next_tick(INTERVAL);
                for server in peers_to_test(health) {
                    if !testing.contains(&server) {
                        testing.push(server);
                        tests.push(test_connection(health, server));
                    }
                }
            }
        }
    }
}

/// The peers that this server would lead or follow, as far as it has met them.
fn peers_to_test(health: &Health) -> Vec<u64> {
    if health.readiness.out_of_service() == Some(OutOfService::Removed) {
        return Vec::new();
    }
    let now = health.raft.view();
    let is_tested = |server: &u64| {
        (now.has_vote(now.server) || now.has_vote(*server))
            && health.peers.traffic_with(*server).identity().is_some()
    };
    now.others().into_iter().filter(is_tested).collect()
}

/// Returns `server`.
async fn test_connection(health: &Health, server: u64) -> u64 {
    let mut tested = health.peers.test_connection(server).await;
    if tested.is_err() {
        sleep(REPEAT_AFTER).await;
        tested = health.peers.test_connection(server).await;
    }
    // A peer that is down or paused fails every kind of request.
    let is_running = async || health.probe(server, &health.own_vitals()).await;
    if tested.is_err() && !(health.raft.view().has_vote(server) && is_running().await) {
        return server;
    }
    let reason = tested.err().map(reason);
    health.board.on_connection_test(server, reason);
    server
}

/// Returns why a connection has failed, without the server and its address.
pub(super) fn reason(error: PeerError) -> String {
    let reason = match error {
        PeerError::Unreachable { reason, .. } => reason,
        error => error.to_string(),
    };
    reason.chars().take(REASON_CHARS_MAX).collect()
}
