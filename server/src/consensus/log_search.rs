//! Finds the end of a follower's log in one round trip.
//!
//! The Raft library of a new leader bisects its whole log for each follower, with one round trip per step, and commits
//! nothing until it is done. So the first request to a follower is preceded by a *shortcut*, which starts where that
//! follower's log is expected to end. By Raft's log matching property, a follower that accepts it has all earlier entries
//! on disk too, so the library's requests for those are answered here.
//!
//! The expectation only selects the position to try. Nothing is reported as matching unless the follower has confirmed it
//! to this leader, in this term and on a connection that the roster has checked. A confirmation serves a single search.

use std::collections::BTreeMap;
use std::sync::Arc;

use openraft::raft::AppendEntriesRequest;
use parking_lot::Mutex;

use super::log_store::{self, REPLICATION_BYTES_MAX, to_log_id};
use super::translate::log_position;
use super::types::{LogId, TypeConfig, Vote};
use crate::peers::wire::{Appended, LogPosition};
use crate::storage::log::Log;

type Request = AppendEntriesRequest<TypeConfig>;

/// The limit for entries in one request.
pub(super) const ENTRIES_MAX: u64 = 4096;

/// The last entry that each voter has reported to this candidate, with the term of that election. Clones share it.
#[derive(Clone, Debug, Default)]
pub(super) struct LogEnds(Arc<Mutex<BTreeMap<u64, (u64, LogPosition)>>>);

impl LogEnds {
    pub(super) fn on_vote_response(&self, server: u64, term: u64, last: LogPosition) {
        self.0.lock().insert(server, (term, last));
    }

    fn get(&self, server: u64, term: u64) -> Option<LogPosition> {
        let (of, last) = *self.0.lock().get(&server)?;
        (of == term).then_some(last)
    }
}

/// One leader's search in one follower's log.
#[derive(Debug)]
pub(super) struct LogSearch {
    log: Arc<Log>,
    ends: LogEnds,
    server: u64,
    is_new: bool,
    confirmed: Option<Confirmed>,
}

/// A shortcut that the follower has accepted.
#[derive(Debug)]
struct Confirmed {
    leader: Vote,
    last: LogId,
    commit: Option<LogId>,
    /// The last entry that was reported to the library.
    reported: Option<LogId>,
}

pub(super) fn last_of(request: &Request) -> Option<LogId> {
    let last = request.entries.last().map(|entry| entry.log_id);
    last.or(request.prev_log_id)
}

impl LogSearch {
    pub(super) fn new(log: Arc<Log>, ends: LogEnds, server: u64) -> Self {
        Self {
            log,
            ends,
            server,
            is_new: true,
            confirmed: None,
        }
    }

    /// Returns true until the follower has responded to a shortcut, or none was possible.
    pub(super) fn is_new(&self) -> bool {
        self.is_new
    }

    /// Returns a request to send before the library's first one.
    pub(super) async fn shortcut(&mut self, first: &Request) -> Option<Request> {
        let shortcut = self.read_shortcut(first).await;
        self.is_new = shortcut.is_some();
        shortcut
    }

    async fn read_shortcut(&self, first: &Request) -> Option<Request> {
        let term = first.vote.leader_id.term;
        // An observer has reported nothing, and may be far behind. Entries could be wasted on it.
        let (end, count) = match self.ends.get(self.server, term) {
            Some(end) => (end, ENTRIES_MAX),
            None => {
                let (term, index) = (term.checked_sub(1)?, self.log.state().committed?.index);
                (LogPosition { term, index }, 0)
            }
        };
        let mut term_ends = self.log.term_ends().into_iter();
        let shared = term_ends.rfind(|it| it.term <= end.term)?;
        let previous = to_log_id(self.log.id_at(shared.index.min(end.index))?);
        let start = previous.index + 1;
        let found = self.log.find(start, start + count, REPLICATION_BYTES_MAX);
        let entries = log_store::read(found).await.ok()?;
        // A later term is stored before its leader changes this log, so what was read is the log of `term`.
        let is_valid = self.log.state().vote.is_some_and(|vote| vote.term == term)
            && entries.first().is_none_or(|it| it.log_id.index == start);
        (is_valid && Some(previous) > first.prev_log_id).then_some(Request {
            vote: first.vote,
            prev_log_id: Some(previous),
            leader_commit: first.leader_commit,
            entries,
        })
    }

    /// The follower has responded to the shortcut for `first`, which ended at `last`.
    pub(super) fn on_response(&mut self, first: &Request, last: Option<LogId>, response: Appended) {
        self.is_new = false;
        let last = last.filter(|_| response == Appended::All);
        self.confirmed = last.map(|last| Confirmed {
            leader: first.vote,
            last,
            commit: first.leader_commit,
            reported: None,
        });
    }

    /// Returns the response that the follower has already implied. After a request without one, there are no more.
    pub(super) fn implied_response(&mut self, request: &Request) -> Option<Appended> {
        let response = self.confirmed.as_mut()?.implied_response(request);
        self.confirmed.take_if(|_| response.is_none());
        response
    }
}

impl Confirmed {
    fn implied_response(&mut self, request: &Request) -> Option<Appended> {
        let (previous, last, confirmed) = (request.prev_log_id, last_of(request), Some(self.last));
        // The library goes back only when a heartbeat has shown that the follower lost entries.
        if request.vote != self.leader || previous < self.reported || previous >= confirmed {
            return None;
        }
        // No request may follow this one, so it has to deliver its commit index.
        if last == confirmed && request.leader_commit != self.commit {
            return None;
        }
        self.reported = last.min(confirmed);
        Some(match last <= confirmed {
            true => Appended::All,
            false => Appended::UpTo(confirmed.map(log_position)),
        })
    }
}

#[cfg(test)]
mod tests {
    use openraft::EntryPayload;

    use super::*;
    use crate::consensus_layer::types::Entry;
    use crate::storage::log::EntryId;

    fn id(index: u64) -> LogId {
        to_log_id(EntryId { term: 1, index })
    }

    fn request(previous: u64, last: u64) -> Request {
        let entry = |index| Entry {
            log_id: id(index),
            payload: EntryPayload::Blank,
        };
        Request {
            vote: Vote::new_committed(2, 1),
            prev_log_id: Some(id(previous)),
            leader_commit: None,
            entries: (previous + 1..=last).map(entry).collect(),
        }
    }

    fn confirmed_up_to(last: u64) -> Confirmed {
        Confirmed {
            leader: Vote::new_committed(2, 1),
            last: id(last),
            commit: None,
            reported: None,
        }
    }

    #[test]
    fn nothing_beyond_the_confirmed_entry_is_reported() {
        let mut confirmed = confirmed_up_to(100);
        let mut response = |previous, last| confirmed.implied_response(&request(previous, last));
        assert_eq!(response(48, 56), Some(Appended::All));
        let partial = Appended::UpTo(Some(log_position(id(100))));
        assert_eq!(response(96, 104), Some(partial));
        assert_eq!(response(100, 104), None);
    }

    #[test]
    fn a_confirmation_serves_neither_a_second_search_nor_another_term() {
        let mut confirmed = confirmed_up_to(100);
        assert!(confirmed.implied_response(&request(48, 56)).is_some());
        assert_eq!(confirmed.implied_response(&request(24, 32)), None);
        let later = Request {
            vote: Vote::new_committed(3, 1),
            ..request(48, 56)
        };
        assert_eq!(confirmed_up_to(100).implied_response(&later), None);
    }

    #[test]
    fn the_last_request_is_sent_if_it_has_a_newer_commit_index() {
        let response = |last, commit| {
            let request = Request {
                leader_commit: commit,
                ..request(90, last)
            };
            confirmed_up_to(100).implied_response(&request)
        };
        assert_eq!(response(99, Some(id(99))), Some(Appended::All));
        assert_eq!(response(100, None), Some(Appended::All));
        assert_eq!(response(100, Some(id(99))), None);
    }
}
