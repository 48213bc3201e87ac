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

use super::exchange::INTERVAL;
use crate::consensus::Consensus;
use crate::consensus::membership::Members;
use crate::consensus::messages::Message;
use crate::peers::PeerError;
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

impl Consensus {
    /// Runs until it is dropped.
    pub(super) async fn test_links(&self) {
        let members = &self.members;
        loop {
            tick(INTERVAL).await;
            if self.raft.view().has_vote(members.server) {
                let due = members.vitals.links_to_test(members.server, Instant::now());
                join_all(due.into_iter().map(|peer| members.test_link(peer))).await;
            }
        }
    }

    /// Tests a leader's links whenever a follower's stream of writes has broken. A large write that is lost on its way to
    /// the leader leaves no other trace there. Runs until it is dropped.
    pub(super) async fn test_suspect_links(&self) {
        let members = &self.members;
        let test = |peer| async move {
            members.test_link(peer).await;
            // The broken stream was the first failure.
            members.vitals.confirm_failed_test(peer);
        };
        loop {
            members.vitals.stream_replaced.notified().await;
            if self.raft.leads() {
                join_all(self.other_voters().into_iter().map(test)).await;
                sleep(INTERVAL).await;
            }
        }
    }
}

impl Members {
    /// Returns true if large packets reach `server` and return from it.
    pub(super) async fn test_link(&self, server: u64) -> bool {
        let peers = &self.echo_peers;
        peers.set_members(&self.raft.view().others());
        let echo = async |padding: &'static [u8]| {
            let padding = Bytes::from_static(padding);
            let message = Message::Echo(Echo { padding });
            let response = message.send::<Echo>(peers, server, RESPONSE_TIMEOUT);
            // An earlier release rejects the request, which it has therefore received.
            matches!(response.await, Ok(_) | Err(PeerError::Failed { .. }))
        };
        let before = self.receiving_bytes(server);
        let has_passed = echo(&PADDING).await;
        // The test may only have been queued behind a large request, which is arriving slowly.
        let is_saturated = || {
            let now = self.receiving_bytes(server);
            now != before && now >= PADDING.len() as u64
        };
        // A failure counts only if a small packet passes on the same kind of connection.
        if has_passed || echo(&[]).await && !is_saturated() {
            self.vitals.on_link_test(server, has_passed, Instant::now());
        }
        has_passed
    }

    /// Returns how much of an incomplete request with entries has crossed the link to `server`. Only a leader sends those.
    fn receiving_bytes(&self, server: u64) -> u64 {
        match self.raft.leadership() {
            Leadership::Mine { .. } => {
                let report = self.vitals.report(server, Instant::now());
                report.and_then(|(it, _)| it.receiving_bytes).unwrap_or(0)
            }
            Leadership::Other { leader, .. } if leader == server => {
                self.peers.traffic.receiving_bytes.load(Relaxed)
            }
            _ => 0,
        }
    }
}
