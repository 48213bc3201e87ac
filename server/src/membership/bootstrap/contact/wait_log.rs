//! Logs why a starting server waits, without repeating itself in every round.

use std::fmt::Arguments;

use tokio::time::Instant;

use super::survey::Applicant;
use crate::raft::timings::START_REPORT;

/// Logs each reason for waiting when it changes, and again from time to time.
pub(crate) struct WaitLog {
    begun: Instant,
    waiting: Option<(String, Instant)>,
    warned: Option<(String, Instant)>,
}

fn is_recent(logged: Option<&(String, Instant)>, text: &str) -> bool {
    logged.is_some_and(|(last, at)| last == text && at.elapsed() < START_REPORT)
}

impl WaitLog {
    pub(crate) fn new() -> Self {
        Self {
            begun: Instant::now(),
            waiting: None,
            warned: None,
        }
    }

    pub(crate) fn waits(&mut self, reason: &str, advice: Option<String>, is_conflict: bool) {
        // Numbers in the reason change all the time.
        let words = reason.split_whitespace();
        let words = words.filter(|word| !word.contains(|c: char| c.is_ascii_digit()));
        let words = words.collect::<Vec<_>>().join(" ");
        if is_recent(self.waiting.as_ref(), &words) {
            return;
        }
        // A short wait is normal, and needs no advice.
        let advice = advice.filter(|_| self.begun.elapsed() >= START_REPORT);
        let advice = advice.map(|it| format!("; {it}")).unwrap_or_default();
        match is_conflict {
            true => tracing::error!("{reason}{advice}"),
            false => tracing::info!("waiting for the ensemble: {reason}{advice}"),
        }
        self.waiting = Some((words, Instant::now()));
    }

    /// Logs the first request. Its failure for lack of a leader is not logged immediately, because there may be an election.
    pub(crate) fn requests_to_rejoin(&mut self, applicant: &Applicant<'_>) {
        if self.warned.is_none() {
            tracing::info!(
                "requesting to rejoin the ensemble: this server is a member, but does not have the ensemble's data"
            );
            self.warned = Some((applicant.why_no_leader(), Instant::now()));
        }
    }

    /// Logs `message`, unless the last warning was recent and had the same `cause`.
    pub(crate) fn warns(&mut self, cause: &str, message: Arguments<'_>) {
        if !is_recent(self.warned.as_ref(), cause) {
            tracing::warn!("{message}");
            self.warned = Some((cause.to_owned(), Instant::now()));
        }
    }
}
