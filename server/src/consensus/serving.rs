//! Whether this server may serve clients: it has caught up, and a majority is in contact.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::Consensus;
use crate::raft::leadership::Leadership;
use crate::raft::read_index::ReadIndex;
use crate::raft::timings::{READ_INDEXES_PER_LIMIT, RETRY};
use crate::system::ticks::next_tick;

impl Consensus {
    /// Whether this server may serve clients: it has caught up with what it served before its
    /// start, it has contact to a majority, it is not stalled, and its configuration names no second ensemble that
    /// could exist.
    pub fn may_serve(&self) -> bool {
        self.is_settled()
            && self.has_quorum()
            && !self.progress.is_stalled()
            && !self.replica.is_out_of_memory()
            && !self.members.others_could_be_an_ensemble()
            && !self.cluster.rollback.is_detected()
    }

    /// Whether this server has been without a majority for too long, and not just because it has
    /// only started.
    pub fn is_cut_off(&self) -> bool {
        let up_ms = u128::from(self.clock.monotonic_ms());
        up_ms >= self.contact.isolation_limit.as_millis() && !self.has_quorum()
    }

    pub(super) fn has_quorum(&self) -> bool {
        self.reads.count_applied();
        self.contact.is_kept(&self.raft.view(), Instant::now())
            && !self.progress.is_partitioned(self.contact.majority_at())
    }

    /// Returns the time since the last confirmed contact with a quorum, or `None` before the first.
    pub(crate) fn quorum_contact_age(&self) -> Option<Duration> {
        self.reads.count_applied();
        let now = Instant::now();
        self.contact.followed_since(&self.raft.view(), now);
        Some(now.saturating_duration_since(self.contact.majority_at()?))
    }

    /// Counts an applied command of this server as quorum contact. It proves as much as a read index: a majority
    /// committed it after `proposed_at`, behind everything that was committed before.
    pub(crate) fn on_own_command_applied(&self, proposed_at: Instant) {
        self.contact.on_read_index(proposed_at);
    }

    /// Whether this server has applied everything that was committed before its start.
    pub fn is_settled(&self) -> bool {
        *self.settled.borrow()
    }

    /// Resolves when this server has applied everything that was committed before it started, so
    /// that it serves nothing older than it did before. Cancel safe.
    pub async fn settled(&self) {
        let mut settled = self.settled.subscribe();
        // The sender is ours.
        settled.wait_for(|settled| *settled).await.ok();
    }

    /// Resolves when clients can be served, as far as the start decides that: see
    /// [`Consensus::may_serve`]. Cancel safe.
    pub async fn ready(&self) {
        let mut changes = self.raft.changes();
        self.settled().await;
        while self.members.others_could_be_an_ensemble() {
            if !changes.next().await {
                return;
            }
        }
    }

    /// Requests a read index again and again, and applies the log up to it.
    ///
    /// The first one settles the server: it has to apply that much before it serves. Its own log is
    /// not enough, as it may have applied and shown entries that were not on its own disk yet.
    /// Later ones keep what is served no older than the limit. The leader's heartbeats are not
    /// enough: a leader that has lost its majority goes on sending them.
    pub(super) async fn confirm_quorum(self: Arc<Self>) {
        let interval = self.progress.interval;
        loop {
            let due = next_tick(interval);
            // A leader needs no probe while a quorum confirms it. The Raft library's view is not enough: a leader that its
            // successor cannot connect to never learns that it was replaced.
            let leads = self.is_settled() && matches!(self.leadership(), Leadership::Mine { .. });
            let confirmed = match leads {
                true => None,
                false => {
                    self.progress.on_request(self.known_term());
                    self.reads.request(Vec::new()).await
                }
            };
            let is_heard = match confirmed {
                Some(ReadIndex { index, .. }) => {
                    let wait = self.raft.wait(None);
                    let applied = wait.applied_index_at_least(Some(index), "hear");
                    applied.await.is_ok()
                }
                None => false,
            };
            if is_heard || leads {
                self.progress.on_finished();
            }
            if is_heard {
                self.reads.count_applied();
                self.settled
                    .send_if_modified(|settled| !std::mem::replace(settled, true));
            }
            let pause = match is_heard || leads {
                // Contact counts from the start of the request, and applying the log may have taken
                // long.
                true => due - Instant::now(),
                // There is no hurry any more, and a server that was removed never succeeds.
                false if self.is_settled() => interval / READ_INDEXES_PER_LIMIT,
                false => RETRY,
            };
            // A server that has just been reconnected need not wait for its next turn.
            tokio::select! {
                () = sleep(pause) => {}
                () = self.raft.new_leader() => {}
            }
        }
    }
}
