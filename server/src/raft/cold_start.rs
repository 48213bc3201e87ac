//! Lets the most recent log win the first election after a start.
//!
//! Raft needs only a majority whose logs are no longer than the candidate's. If the disks of a majority were rolled back, that
//! elects a leader without committed entries, although a running server has them. So a server that has just started, and learns
//! of a longer log, ignores the votes that it gets for a while. Ignoring a vote is always safe, and ZooKeeper elects the same way.

use std::sync::OnceLock;
use std::time::Duration;

use tokio::time::Instant;

use crate::peers::wire::{LogPosition, VoteAsked, Voted};
use crate::storage::log::EntryId;

/// How long the server with the longer log has to win. It may be unable to, for instance with a full disk.
const DEFERRAL: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub(crate) struct ColdStart {
    /// The term and index of the last entry at startup.
    last: Option<(u64, u64)>,
    longer_seen_at: OnceLock<Instant>,
}

impl ColdStart {
    pub(crate) fn new(last: Option<EntryId>) -> Self {
        Self {
            last: last.map(|it| (it.term, it.index)),
            longer_seen_at: OnceLock::new(),
        }
    }

    /// Notes the response to a vote request. Returns true if it is a vote that this candidate must ignore.
    pub(crate) fn ignores(&self, asked: &VoteAsked, voted: &Voted, now: Instant) -> bool {
        let order = |it: Option<LogPosition>| it.map(|it| (it.term, it.index));
        if order(asked.last) != self.last || asked.transfer {
            return false;
        }
        if order(voted.last) > self.last {
            self.longer_seen_at.get_or_init(|| now);
        }
        let seen_at = self.longer_seen_at.get();
        voted.granted && seen_at.is_some_and(|at| now < *at + DEFERRAL)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::peers::wire::Ballot;

    #[test]
    fn a_candidate_defers_to_a_longer_log_once_and_only_with_the_log_that_it_started_with() {
        let start = ColdStart::new(Some(EntryId { term: 2, index: 10 }));
        let ballot = Ballot {
            term: 3,
            server: 1,
            won: false,
        };
        let ignores = |own, theirs, now| {
            let at = |index| Some(LogPosition { term: 2, index });
            let asked = VoteAsked {
                candidate: ballot,
                last: at(own),
                transfer: false,
            };
            let voted = Voted {
                ballot,
                granted: theirs <= own,
                last: at(theirs),
            };
            start.ignores(&asked, &voted, now)
        };
        let now = Instant::now();
        assert!(!ignores(10, 10, now));
        assert!(!ignores(10, 18, now), "a refusal always counts");
        assert!(ignores(10, 10, now + DEFERRAL / 2));
        assert!(!ignores(11, 10, now + DEFERRAL / 2));
        assert!(!ignores(10, 18, now + DEFERRAL));
        assert!(!ignores(10, 10, now + DEFERRAL));
    }
}
