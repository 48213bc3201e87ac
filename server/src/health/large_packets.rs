//! Finds links that pass small packets and drop large ones, as with a wrong MTU.
//!
//! Heartbeats and vitals are small, so such a link looks healthy until it has to carry entries. A test sends padding, and the
//! peer sends it back. A dropped packet blocks everything behind it, so the tests have a connection of their own.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use super::Health;
use super::exchange::INTERVAL;
use super::messages::Message;
use crate::raft::leadership::Leadership;
use crate::raft::timings::RESPONSE_TIMEOUT;
use crate::system::ticks::tick;

/// More than a jumbo frame holds, and less than TCP's initial window.
static PADDING: [u8; 10_000] = [0; 10_000];
/// The time between two tests of a link that has passed. It limits the cost to 2 kB/s in each direction.
pub(super) const RETEST_AFTER: Duration = Duration::from_secs(5);

#[derive(Serialize, Deserialize)]
pub(crate) struct Echo {
    padding: Bytes,
}

/// Runs until it is dropped.
pub(super) async fn test_links(health: &Health) {
    loop {
        tick(INTERVAL).await;
        if health.raft.view().has_vote(health.server) {
            let due = health.board.links_to_test(health.server, Instant::now());
            join_all(due.into_iter().map(|peer| test_link(health, peer))).await;
        }
    }
}

/// Tests a leader's links whenever a follower's stream of writes has broken. A large write that is lost on its way to
/// the leader leaves no other trace there. Runs until it is dropped.
pub(super) async fn test_suspect_links(health: &Health) {
    let test = |peer| async move {
        test_link(health, peer).await;
        // The broken stream was the first failure.
        health.board.confirm_failed_test(peer);
    };
    loop {
        health.board.stream_replaced.notified().await;
        if health.raft.leads() {
            join_all(health.raft.view().other_voters().into_iter().map(test)).await;
            sleep(INTERVAL).await;
        }
    }
}

/// Returns true if large packets reach `server` and return from it.
pub(crate) async fn test_link(health: &Health, server: u64) -> bool {
    let peers = &health.peers.on_echo_lane();
    let echo = async |padding: &'static [u8]| {
        let padding = Bytes::from_static(padding);
        let message = Message::Echo(Echo { padding });
        let response = message.send::<Echo>(peers, server, RESPONSE_TIMEOUT);
        response.await.is_ok()
    };
    let before = receiving_bytes(health, server);
    let has_passed = echo(&PADDING).await;
    // The test may only have been queued behind a large request, which is arriving slowly.
    let is_saturated = || {
        let now = receiving_bytes(health, server);
        now != before && now >= PADDING.len() as u64
    };
    // A failure counts only if a small packet passes on the same kind of connection.
    if has_passed || echo(&[]).await && !is_saturated() {
        health
            .board
            .on_link_test(server, has_passed, Instant::now());
    }
    has_passed
}

/// Returns how much of an incomplete request with entries has crossed the link to `server`. Only a leader sends those.
fn receiving_bytes(health: &Health, server: u64) -> u64 {
    match health.raft.leadership() {
        Leadership::Mine { .. } => {
            let report = health.board.report(server, Instant::now());
            report.and_then(|it| it.vitals.receiving_bytes).unwrap_or(0)
        }
        Leadership::Other { leader, .. } if leader == server => {
            health.peers.traffic.receiving_bytes.load(Relaxed)
        }
        _ => 0,
    }
}
