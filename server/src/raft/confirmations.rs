//! Confirms that this server still leads, for read indexes.
//!
//! Every request for a confirmation begins a numbered round, and every heartbeat belongs to the newest round at the time
//! that it is sent. A round is confirmed once a majority has responded to heartbeats of that round or a later one. Rounds
//! overlap, so a read waits for one round trip, and not also for the rest of the previous one.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::futures::Notified;
use tokio::sync::{Notify, watch};

use super::handle::Raft;
use super::leadership::Leadership;

/// Overlapping requests begin at this many even intervals in the time that one takes.
const STARTS_PER_REQUEST: u32 = 16;
/// The limit for overlapping requests of one kind.
pub(super) const OVERLAPPING_MAX: usize = 2 * STARTS_PER_REQUEST as usize;

/// Returns how long after one request the next may begin while the first is still in flight. On a fast network, requests
/// end sooner than that, so they never overlap and each one serves many reads.
pub(super) fn overlap_interval(request_time: Duration) -> Duration {
    (request_time / STARTS_PER_REQUEST).max(Duration::from_millis(1))
}

#[derive(Debug, Default)]
pub(crate) struct Confirmations {
    round: watch::Sender<u64>,
    /// The term and the round of each follower's newest response.
    responses: Mutex<BTreeMap<u64, (u64, u64)>>,
    new_response: Notify,
}

impl Confirmations {
    /// Begins a round, and returns its number.
    pub(super) fn begin(&self) -> u64 {
        let mut begun = 0;
        self.round.send_modify(|round| {
            *round += 1;
            begun = *round;
        });
        begun
    }

    pub(super) fn rounds(&self) -> watch::Receiver<u64> {
        self.round.subscribe()
    }

    /// A follower has accepted a heartbeat of `term` and `round`.
    pub(super) fn on_response(&self, server: u64, term: u64, round: u64) {
        let mut responses = self.responses.lock();
        let newest = responses.entry(server).or_default();
        *newest = (term, round).max(*newest);
        drop(responses);
        self.new_response.notify_waiters();
    }

    /// Resolves at the next response to a heartbeat. Cancel safe.
    pub(crate) fn response(&self) -> Notified<'_> {
        self.new_response.notified()
    }

    /// Waits until `round` is confirmed. Returns false if this server stops being the leader of `term`. Cancel safe.
    pub(super) async fn confirmed(&self, raft: &Raft, term: u64, round: u64) -> bool {
        let leading = Leadership::Mine { term };
        let mut deposed = pin!(raft.leadership_after(leading));
        loop {
            let response = pin!(self.response());
            let view = raft.view();
            if view.leadership != leading {
                return false;
            }
            if self.has_majority(view.server, view.voter_sets(), term, round) {
                return true;
            }
            tokio::select! {
                biased;
                () = response => {}
                _ = &mut deposed => return false,
            }
        }
    }

    fn has_majority(&self, own: u64, sets: &[BTreeSet<u64>], term: u64, round: u64) -> bool {
        let responses = self.responses.lock();
        let confirms = |server: &&u64| {
            let response = responses.get(server);
            **server == own || response.is_some_and(|it| it.0 == term && it.1 >= round)
        };
        let is_majority = |set: &BTreeSet<u64>| set.iter().filter(confirms).count() > set.len() / 2;
        !sets.is_empty() && sets.iter().all(is_majority)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_responses_of_the_same_term_to_heartbeats_since_the_round_began_count() {
        let (confirmations, voters) = (Confirmations::default(), [[1, 2, 3].into()]);
        let (first, second) = (confirmations.begin(), confirmations.begin());
        confirmations.on_response(2, 7, first);
        confirmations.on_response(3, 6, second);
        confirmations.on_response(4, 7, second);
        assert!(confirmations.has_majority(1, &voters, 7, first));
        assert!(!confirmations.has_majority(1, &voters, 7, second));
        confirmations.on_response(3, 7, second);
        assert!(confirmations.has_majority(1, &voters, 7, second));
        assert!(!confirmations.has_majority(1, &voters, 8, first));
    }

    #[test]
    fn a_joint_membership_needs_a_majority_of_each_half() {
        let confirmations = Confirmations::default();
        let (round, voters) = (confirmations.begin(), [[1, 2, 3].into(), [3, 4, 5].into()]);
        confirmations.on_response(3, 1, round);
        assert!(!confirmations.has_majority(1, &voters, 1, round));
        confirmations.on_response(5, 1, round);
        assert!(confirmations.has_majority(1, &voters, 1, round));
    }
}
