//! Whether the Raft library responds, and whether it hears a leader.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use super::Readiness;
use crate::raft::timings::SILENCE_GAP_MAX;

/// The consecutive queries that the Raft library has not responded to.
#[derive(Debug, Default)]
pub(super) struct Silence(Mutex<Option<Unanswered>>);

#[derive(Clone, Copy, Debug)]
struct Unanswered {
    /// When the first query began.
    first_ms: u64,
    /// When the last one timed out. Nothing is known of the time since, so a long gap starts a new count.
    last_ms: u64,
}

impl Silence {
    /// Notes a response or its absence. Returns for how long there has been none.
    fn note(&self, answers: bool, asked_ms: u64, now_ms: u64) -> Option<Duration> {
        let mut unanswered = self.0.lock();
        if answers {
            *unanswered = None;
            return None;
        }
        let is_recent = |it: &Unanswered| {
            Duration::from_millis(asked_ms.saturating_sub(it.last_ms)) < SILENCE_GAP_MAX
        };
        let first_ms = unanswered
            .filter(is_recent)
            .map_or(asked_ms, |it| it.first_ms);
        *unanswered = Some(Unanswered {
            first_ms,
            last_ms: now_ms,
        });
        Some(Duration::from_millis(now_ms.saturating_sub(first_ms)))
    }
}

impl Readiness {
    /// Resolves when the Raft library has answered a question, or has ended. Cancel safe.
    pub(crate) async fn moves(&self) {
        // Whoever waits for its end learns of it by `failed`.
        let _ = self.raft.with_raft_state(|_| ()).await;
    }

    /// Asks the Raft library for a sign of life, and waits for `patience`. Returns for how long it has given none.
    pub(crate) async fn library_silence(&self, patience: Duration) -> Option<Duration> {
        let clock = &self.reads.leader.clock;
        let asked_ms = clock.monotonic_ms();
        let answer = tokio::time::timeout(patience, self.raft.with_raft_state(|_| ()));
        let answers = matches!(answer.await, Ok(Ok(())));
        self.silence.note(answers, asked_ms, clock.monotonic_ms())
    }

    /// Whether a leader was heard within `limit`: by others from its heartbeats, by the leader itself from its
    /// followers.
    pub(crate) fn hears_leader(&self, limit: Duration) -> bool {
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
