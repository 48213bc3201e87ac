//! Replaces a leader whose process has ended, without waiting for a timeout.
//!
//! When a process ends, its kernel closes its connections and refuses new ones. So each follower whose stream to
//! the leader ends looks whether the leader's port is closed. If it is, the follower no longer stands by this
//! leader, and asks the others whether they would elect it (a pre-vote). They agree only once they have
//! seen the same: a leader that a minority cannot reach stays. Where nothing closes, as when a machine loses power,
//! the Raft library's timeouts end the wait.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::LeadershipManager;
use crate::raft::background::Tasks;
use crate::raft::forwarding::LostLeader;
use crate::raft::leadership::Leadership;
use crate::raft::timings::{PORT_LOOK, REPLACE_PATIENCE, VOTE_AGAIN, VOTE_TURN};

pub(crate) struct LeaderGone {
    manager: Arc<LeadershipManager>,
    lost: watch::Receiver<LostLeader>,
}

impl LeaderGone {
    /// Returns where to tell when a stream ends, and when there is another.
    pub(crate) fn start(
        manager: &Arc<LeadershipManager>,
        tasks: &Tasks,
    ) -> watch::Sender<LostLeader> {
        let (tell, lost) = watch::channel(None);
        let manager = Arc::clone(manager);
        tasks.spawn(Self { manager, lost }.run());
        tell
    }

    async fn run(mut self) {
        while self.lost.changed().await.is_ok() {
            let lost = *self.lost.borrow_and_update();
            if let Some(lost @ Leadership::Other { leader, .. }) = lost {
                self.replace(lost, leader).await;
            }
        }
    }

    /// Whether there is neither a way to this leader nor another leader or candidate.
    fn is_lost(&self, lost: Leadership) -> bool {
        *self.lost.borrow() == Some(lost) && self.manager.raft.leadership() == lost
    }

    async fn replace(&self, lost: Leadership, leader: u64) {
        let begun = Instant::now();
        let mut pause = PORT_LOOK;
        while !self.manager.peers.is_port_closed(leader).await {
            if begun.elapsed() >= REPLACE_PATIENCE {
                return;
            }
            sleep(pause).await;
            pause *= 2;
            if !self.is_lost(lost) {
                return;
            }
        }
        tracing::info!(leader, "the leader's process has exited");
        let now = self.manager.raft.view();
        let mut candidates = now.voters();
        candidates.remove(&leader);
        if !self.is_lost(lost) {
            return;
        }
        let Some(rank) = candidates.iter().position(|id| *id == now.server) else {
            return;
        };
        if !self.manager.raft.end_lease(now.vote, leader).await {
            return;
        }
        let closed = Instant::now();
        while begun.elapsed() < REPLACE_PATIENCE {
            sleep(until_turn(closed.elapsed(), rank, candidates.len())).await;
            // Asks the library itself: once somebody stands for election, asking again would disturb it.
            let vote = self
                .manager
                .raft
                .with_raft_state(|state| *state.vote_ref())
                .await;
            if vote.ok() != Some(now.vote) || !self.is_lost(lost) {
                return;
            }
            if self.manager.candidacy.stands()
                && self.manager.raft.trigger().elect(true).await.is_err()
            {
                return;
            }
            sleep(VOTE_AGAIN).await;
        }
    }
}

/// How long until it is the turn of `rank` out of `count`, so long after the turns have begun.
fn until_turn(elapsed: Duration, rank: usize, count: usize) -> Duration {
    let turn = VOTE_TURN.as_micros();
    let (rank, count) = (rank as u128, count.max(1) as u128);
    let at = elapsed.as_micros() % (count * turn);
    let begins = rank * turn;
    let wait = match at {
        at if at < begins => begins - at,
        at if at < begins + turn => 0,
        at => count * turn - at + begins,
    };
    Duration::from_micros(u64::try_from(wait).unwrap_or(u64::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn servers_take_turns_and_each_gets_one_in_every_round() {
        let wait = |elapsed: u32, rank| until_turn(VOTE_TURN * elapsed / 2, rank, 3);
        let turns = |rank| (0..8).map(move |elapsed| wait(elapsed, rank) * 2 / 20);
        let ms = Duration::from_millis;
        assert!(turns(0).eq([0, 0, 4, 3, 2, 1, 0, 0].map(ms)));
        assert!(turns(1).eq([2, 1, 0, 0, 4, 3, 2, 1].map(ms)));
        assert!(turns(2).eq([4, 3, 2, 1, 0, 0, 4, 3].map(ms)));
        assert_eq!(
            until_turn(ms(12_345), 0, 1),
            ms(0),
            "who is alone never waits"
        );
    }
}
