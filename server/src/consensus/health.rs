//! What those ask who watch over the server: whether the Raft library answers, hears a leader, and has a vote.

use std::time::{Duration, SystemTime};

use quorate_protocol::Zxid;
use quorate_state::last_zxid_of_snapshot;
use tokio::time::Instant;

use super::Consensus;
use crate::raft::timings::SILENCE_GAP_MAX;

/// When the Raft library was last asked in vain.
#[derive(Debug, Default)]
pub(super) struct Silence {
    since: parking_lot::Mutex<Option<(u64, u64)>>,
}

impl Silence {
    /// Notes an answer or its absence. Returns for how long there has been none.
    fn note(&self, answers: bool, asked_ms: u64, now_ms: u64) -> Option<Duration> {
        let mut since = self.since.lock();
        if answers {
            *since = None;
            return None;
        }
        let first_ms = match *since {
            Some((first_ms, last_ms))
                if Duration::from_millis(asked_ms.saturating_sub(last_ms)) < SILENCE_GAP_MAX =>
            {
                first_ms
            }
            _ => asked_ms,
        };
        *since = Some((first_ms, now_ms));
        Some(Duration::from_millis(now_ms.saturating_sub(first_ms)))
    }
}

impl Consensus {
    /// Resolves when the Raft library has answered a question, or has ended. Cancel safe.
    pub async fn moves(&self) {
        // Whoever waits for its end learns of it by `failed`.
        let _ = self.raft.with_raft_state(|_| ()).await;
    }

    /// Whether this server is new to its ensemble, and waits until the members list it.
    pub fn awaits_listing(&self) -> bool {
        self.cluster.awaits_listing()
    }

    /// Whether this server is to vote, and does not yet, as it has to catch up.
    pub fn awaits_vote(&self) -> bool {
        let now = self.raft.view();
        let own = now.members().get_node(&now.server);
        own.is_some_and(|node| !node.observer) && !now.has_vote(now.server)
    }

    /// Asks the Raft library for a sign of life, and waits for `patience`. Returns for how long it has given none.
    pub async fn library_silence(&self, patience: Duration) -> Option<Duration> {
        let asked_ms = self.clock.monotonic_ms();
        let answer = tokio::time::timeout(patience, self.raft.with_raft_state(|_| ()));
        let answers = matches!(answer.await, Ok(Ok(())));
        self.silence
            .note(answers, asked_ms, self.clock.monotonic_ms())
    }

    /// The last zxid in the newest snapshot on disk, and when that was written, in seconds since 1970.
    pub fn last_snapshot(&self) -> Option<(Zxid, i64)> {
        let newest = self.snapshots.list().ok()?.into_iter().flatten().next()?;
        let written = std::fs::metadata(newest.path()).ok()?.modified().ok()?;
        let since_1970 = written.duration_since(SystemTime::UNIX_EPOCH).ok()?;
        let zxid = last_zxid_of_snapshot(&mut newest.read().ok()?).ok()?;
        Some((zxid, i64::try_from(since_1970.as_secs()).ok()?))
    }

    /// The last entry that the newest snapshot covers.
    pub(crate) fn last_snapshot_index(&self) -> Option<u64> {
        self.raft.logs().snapshot()
    }

    /// Whether a leader was heard within `limit`: by others from its heartbeats, by the leader itself from its
    /// followers.
    pub fn hears_leader(&self, limit: Duration) -> bool {
        let now = self.raft.view();
        self.contact.was_led_within(limit, &now, Instant::now())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn silence_counts_from_the_first_question_in_vain_and_ends_with_an_answer() {
        let silence = Silence::default();
        let ms = |ms| Some(Duration::from_millis(ms));
        assert_eq!(silence.note(true, 0, 1), None);
        assert_eq!(silence.note(false, 1_000, 1_500), ms(500));
        assert_eq!(silence.note(false, 11_000, 11_500), ms(10_500));
        assert_eq!(silence.note(true, 12_000, 12_000), None);
        assert_eq!(silence.note(false, 13_000, 13_500), ms(500));
        // Nobody has asked for an hour: nothing is known of it.
        assert_eq!(silence.note(false, 3_613_500, 3_614_000), ms(500));
    }
}
