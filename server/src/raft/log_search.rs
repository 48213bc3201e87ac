//! Brings a follower that is behind up to date with a new leader's first request.
//!
//! The Raft library first sends only the leader's own first entry. If the follower lacks the entry before that, the library
//! searches for the end of its log, with one round trip per step. A voter has already reported that end in its response to the
//! vote request, so the entries that it lacks are sent along.
//!
//! The library also begins that search after any failed request, as to a server that is down, although the position was probably
//! right. So it is directed back to that position. If the follower rejects it, the conflict says where the follower's log ends.
//!
//! The report only selects the position to try. Nothing counts as stored until the follower has acknowledged it.

use std::collections::BTreeMap;
use std::sync::Arc;

use openraft::raft::{AppendEntriesRequest, AppendError, ConflictHint};
use parking_lot::Mutex;

use super::log_store::{self, REPLICATION_BYTES_MAX, to_log_id};
use super::types::{LogId, TypeConfig};
use crate::storage::log::Log;

type Request = AppendEntriesRequest<TypeConfig>;

/// The limit for entries in one request.
pub(super) const ENTRIES_MAX: u64 = 4096;

/// Clones share the reports.
#[derive(Clone, Debug)]
pub(super) struct LogSearch {
    log: Arc<Log>,
    /// The last entry that each voter has reported to this candidate, with the term of that election.
    ends: Arc<Mutex<BTreeMap<u64, (u64, LogId)>>>,
    /// The entry after which each follower was last offered entries without responding, with the leader's term.
    unanswered: Arc<Mutex<BTreeMap<u64, (u64, LogId)>>>,
}

impl LogSearch {
    pub(super) fn new(log: Arc<Log>) -> Self {
        let (ends, unanswered) = Default::default();
        Self {
            log,
            ends,
            unanswered,
        }
    }

    pub(super) fn on_vote_response(&self, server: u64, term: u64, last: LogId) {
        self.ends.lock().insert(server, (term, last));
    }

    /// Notes the first request of a stream, before the connection is opened.
    pub(super) fn on_attempt(&self, server: u64, request: &Request) {
        if let Some(previous) = request.prev_log_id.filter(|_| !request.entries.is_empty()) {
            let attempt = (request.vote.leader_id.term, previous);
            let mut unanswered = self.unanswered.lock();
            let known = unanswered.entry(server).or_insert(attempt);
            *known = attempt.max(*known);
        }
    }

    /// Forgets the position once a request with entries has a result. A redirection counts, so it cannot repeat forever.
    pub(super) fn on_response(&self, server: u64) {
        self.unanswered.lock().remove(&server);
    }

    /// Returns a conflict that makes the library repeat an unanswered request, if `request` is part of a search below that.
    fn redirect(&self, server: u64, request: &Request) -> Option<AppendError<TypeConfig>> {
        let last = request.entries.last()?.log_id;
        let (term, position) = *self.unanswered.lock().get(&server)?;
        if term != request.vote.leader_id.term || last >= position {
            return None;
        }
        Some(AppendError::Conflict {
            // A conflict beyond the range of the search does not narrow it.
            log_id: to_log_id(self.log.state().last?),
            hint: Some(ConflictHint::new(vec![position])),
        })
    }

    /// Prepends the entries that `server` lacks, if this is a leader's first request to it.
    ///
    /// # Errors
    ///
    /// They do not fit in one request. The error is the conflict that `server` would report, with the end of its log. Or the
    /// request is [redirected](Self::redirect).
    pub(super) async fn complete(
        &self,
        server: u64,
        request: Request,
    ) -> Result<Request, AppendError<TypeConfig>> {
        if let Some(conflict) = self.redirect(server, &request) {
            return Err(conflict);
        }
        // A report is used only once, because the log grows afterwards.
        let reported = self.ends.lock().remove(&server);
        let (Some((term, end)), Some(previous)) = (reported, request.prev_log_id) else {
            return Ok(request);
        };
        let is_first = term == request.vote.leader_id.term && previous.leader_id.term < term;
        let lacks_previous = end < previous || end.index < previous.index;
        if !is_first || !lacks_previous {
            return Ok(request);
        }
        let completed = self.prepend(end, previous, request).await;
        completed.ok_or_else(|| AppendError::Conflict {
            log_id: previous,
            hint: Some(ConflictHint::new(vec![end])),
        })
    }

    async fn prepend(&self, end: LogId, previous: LogId, request: Request) -> Option<Request> {
        let mut term_ends = self.log.term_ends().into_iter();
        let shared = term_ends.rfind(|it| it.term <= end.leader_id.term)?;
        let shared = to_log_id(self.log.id_at(shared.index.min(end.index))?);
        let start = shared.index + 1;
        let stop = (previous.index + 1).min(start + ENTRIES_MAX);
        let found = self.log.find(start, stop, REPLICATION_BYTES_MAX);
        let mut entries = log_store::read(found).await.ok()?;
        // A later term is stored before its leader changes this log, so what was read is the log of this leader.
        let is_valid = self.log.state().vote?.term == request.vote.leader_id.term
            && entries.first()?.log_id.index == start
            && entries.last()?.log_id == previous;
        entries.extend(request.entries);
        is_valid.then_some(Request {
            prev_log_id: Some(shared),
            entries,
            ..request
        })
    }
}
