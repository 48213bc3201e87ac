//! Decides when this server should stop leading, and which server should lead instead.
//!
//! The decisions rest on the reports in `health/`. They affect only availability: Raft alone decides who may lead.

pub(crate) mod delivery;
mod elections;
mod hand_over;
pub(crate) mod leader_gone;
mod maintenance;
pub(crate) mod preference;
mod transfer;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

pub use self::hand_over::HandOverError;
use crate::health::{Health, Readiness};
use crate::peers::Peers;
use crate::raft::candidacy::Candidacy;
use crate::raft::election_pause::ElectionPause;
use crate::raft::handle::Raft;
use crate::raft::leadership::Leadership;
use crate::storage::log::Log;
use crate::system::clock::Clock;

/// A leader's knowledge of its followers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Followers {
    /// Reachable servers, without the leader.
    pub connected: usize,
    /// Of those, voters that have caught up.
    pub synced_voters: usize,
    /// Observers that have caught up.
    pub synced_observers: usize,
    /// Joining and leaving servers that have caught up.
    pub synced_others: usize,
    /// How long this server has been the leader.
    pub leader_uptime_ms: u64,
}

/// Transfers this server's leadership.
pub struct LeadershipManager {
    /// Held during a transfer, because two at a time would undo each other.
    pub(crate) transferring: tokio::sync::Mutex<()>,
    /// When this server became the leader, by the monotonic clock; 0 while it does not lead.
    pub(crate) leads_since_ms: AtomicU64,
    pub(crate) candidacy: Arc<Candidacy>,
    pub(crate) election_pause: Arc<ElectionPause>,

    pub(crate) server: u64,
    pub(crate) raft: Raft,
    pub(crate) health: Arc<Health>,
    pub(crate) readiness: Arc<Readiness>,
    pub(crate) peers: Peers,
    pub(crate) log: Arc<Log>,
    pub(crate) clock: Arc<dyn Clock>,
}

impl LeadershipManager {
    /// This server's followers; `None` if it does not lead a majority.
    pub(crate) fn followers(&self) -> Option<Followers> {
        let now = self.raft.view();
        let Leadership::Mine { .. } = self.readiness.leadership() else {
            return None;
        };
        let (membership, logs) = (now.members(), self.raft.logs());
        let since_ms = self.leads_since_ms.load(Relaxed);
        let mut followers = Followers {
            leader_uptime_ms: match since_ms {
                0 => 0,
                since_ms => self.clock.monotonic_ms().saturating_sub(since_ms),
            },
            ..Followers::default()
        };
        for (id, node) in membership.nodes() {
            if *id == self.server || !self.readiness.hears(*id, &now) {
                continue;
            }
            followers.connected += 1;
            if !logs.caught_up(*id) {
                continue;
            }
            if membership.voter_ids().any(|voter| voter == *id) && !now.is_being_promoted(*id) {
                followers.synced_voters += 1;
            } else if node.observer {
                followers.synced_observers += 1;
            } else {
                followers.synced_others += 1;
            }
        }
        Some(followers)
    }
}
