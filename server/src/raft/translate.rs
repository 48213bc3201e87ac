//! Translates between the Raft library's types and those on the wire.
//!
//! Messages from peers are checked here, as some impossible requests would make the Raft library abort.

use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, ConflictHint, TransferLeaderError,
    TransferLeaderRequest, TransferLeaderResponse, VoteRequest, VoteResponse,
};

use super::log_store::{to_entry, to_log_entry};
use super::types::{CommittedLeaderId, LeaderId, LogId, TypeConfig, Vote};
use crate::peers::ServiceError;
use crate::peers::wire::{
    Append, Appended, Ballot, LogPosition, SentEntry, Transfer, Transferred, VoteAsked, Voted,
};
use crate::storage::log::{EntryId, LogEntry};

pub(super) fn log_position(id: LogId) -> LogPosition {
    LogPosition {
        term: id.leader_id.term,
        index: id.index,
    }
}

pub(super) fn log_id(place: LogPosition) -> LogId {
    LogId {
        leader_id: CommittedLeaderId::from(place.term),
        index: place.index,
    }
}

pub(crate) fn ballot(vote: &Vote) -> Ballot {
    Ballot {
        term: vote.leader_id.term,
        server: vote.leader_id.voted_for,
        won: vote.committed,
    }
}

pub(super) fn vote(ballot: Ballot) -> Vote {
    Vote {
        leader_id: LeaderId {
            term: ballot.term,
            voted_for: ballot.server,
        },
        committed: ballot.won,
    }
}

/// # Errors
///
/// The request is inconsistent and must not be sent. This can happen if it was built while its entries were being
/// purged, or while this server lost and regained leadership.
pub(super) fn append(request: AppendEntriesRequest<TypeConfig>) -> Result<Append, std::io::Error> {
    check_commit(
        request.leader_commit.map(log_position),
        ballot(&request.vote),
    )
    .map_err(|error| std::io::Error::other(error.0))?;
    // The wire format has no indexes: an entry's index follows from its position.
    let first = request.prev_log_id.map_or(0, |previous| previous.index + 1);
    let entries = (first..)
        .zip(request.entries)
        .map(|(index, entry)| {
            let entry = to_log_entry(entry)?;
            if entry.id.index != index {
                let what = format!("entry {index} is no longer in the log");
                return Err(std::io::Error::other(what));
            }
            Ok(SentEntry {
                term: entry.id.term,
                kind: entry.kind,
                payload: entry.payload,
            })
        })
        .collect::<Result<_, std::io::Error>>()?;
    Ok(Append {
        leader: ballot(&request.vote),
        previous: request.prev_log_id.map(log_position),
        committed: request.leader_commit.map(log_position),
        entries,
    })
}

/// # Errors
///
/// [`ServiceError`] if the request is one that a correct leader never sends.
pub(crate) fn append_request(
    append: Append,
) -> Result<AppendEntriesRequest<TypeConfig>, ServiceError> {
    check_commit(append.committed, append.leader)?;
    let mut last_term = append.previous.map_or(0, |place| place.term);
    let first = append.previous.map_or(0, |place| place.index + 1);
    let mut entries = Vec::with_capacity(append.entries.len());
    for (index, sent) in (first..).zip(append.entries) {
        let SentEntry {
            term,
            kind,
            payload,
        } = sent;
        if term < last_term || term > append.leader.term {
            return Err(impossible("entries with terms out of order"));
        }
        last_term = term;
        let id = EntryId { term, index };
        let entry = to_entry(LogEntry { id, kind, payload })
            .map_err(|error| ServiceError(error.to_string()))?;
        entries.push(entry);
    }
    Ok(AppendEntriesRequest {
        vote: leader_vote(append.leader)?,
        prev_log_id: append.previous.map(log_id),
        entries,
        leader_commit: append.committed.map(log_id),
    })
}

/// Rejects a commit position from a later term than the leader's own. A follower may have a different entry at that
/// index, and would apply it.
fn check_commit(committed: Option<LogPosition>, leader: Ballot) -> Result<(), ServiceError> {
    match committed {
        Some(committed) if committed.term > leader.term => {
            Err(impossible("a commit from a later term than its leader's"))
        }
        _ => Ok(()),
    }
}

/// Converts a leader's ballot to a vote, which must be committed.
///
/// # Errors
///
/// [`ServiceError`] if the ballot has not won its election.
pub(crate) fn leader_vote(leader: Ballot) -> Result<Vote, ServiceError> {
    if leader.won {
        Ok(vote(leader))
    } else {
        Err(impossible("entries from a server that is not the leader"))
    }
}

fn impossible(what: &str) -> ServiceError {
    ServiceError(format!(
        "invalid peer message ({what}): no server of this version sends it"
    ))
}

pub(crate) fn appended(result: &AppendResult<TypeConfig>) -> Appended {
    match result {
        Ok(_) => Appended::All,
        Err(AppendError::Conflict { hint: None, .. }) => Appended::Conflict,
        Err(AppendError::Conflict {
            hint: Some(hint), ..
        }) => Appended::ConflictAt {
            committed: hint.log_ids.first().copied().map(log_position),
            last: hint.log_ids.last().copied().map(log_position),
        },
        Err(AppendError::HigherVote(vote)) => Appended::Outvoted(ballot(vote)),
    }
}

/// Translates the response to a request for the entries after `previous`, up to `last`.
///
/// # Errors
///
/// The response is one that a correct follower never sends.
pub(super) fn append_result(
    appended: Appended,
    previous: Option<LogId>,
    last: Option<LogId>,
) -> Result<AppendResult<TypeConfig>, ServiceError> {
    let conflict = |hint| {
        let log_id = previous.ok_or_else(|| impossible("a conflict before the first entry"))?;
        Ok::<_, ServiceError>(Err(AppendError::Conflict { log_id, hint }))
    };
    Ok(match appended {
        Appended::All => Ok(last),
        Appended::UpTo(stored) => Ok(Some(stored.map(log_id))
            .filter(|stored| (previous..=last).contains(stored))
            .ok_or_else(|| impossible("an acknowledgement of entries that were not sent"))?),
        Appended::Conflict => conflict(None)?,
        Appended::ConflictAt { committed, last } => {
            // The library verifies a hint before it counts anything as stored, but computes the index after each entry.
            let ends = [committed.filter(|_| committed != last), last];
            let ends = ends.into_iter().flatten().filter(|it| it.index < u64::MAX);
            conflict(Some(ConflictHint::new(ends.map(log_id).collect())))?
        }
        Appended::Outvoted(ballot) => Err(AppendError::HigherVote(vote(ballot))),
    })
}

pub(super) fn vote_asked(request: &VoteRequest<TypeConfig>) -> VoteAsked {
    VoteAsked {
        candidate: ballot(&request.vote),
        last: request.last_log_id.map(log_position),
        transfer: request.leadership_transfer_from.is_some(),
    }
}

/// `own` is this server's vote. A term has one leader, so a transfer comes from the leader of the term before the
/// candidate's. Only that leader's lease is overridden.
pub(crate) fn vote_request(asked: VoteAsked, own: &Vote) -> VoteRequest<TypeConfig> {
    let mut request = VoteRequest::new(vote(asked.candidate), asked.last.map(log_id));
    let term = asked.candidate.term.checked_sub(1);
    let term = term.filter(|_| asked.transfer);
    request.leadership_transfer_from =
        term.map(|term| Vote::new_committed(term, own.leader_id.voted_for));
    request
}

pub(crate) fn voted(response: &VoteResponse<TypeConfig>) -> Voted {
    Voted {
        ballot: ballot(&response.vote),
        granted: response.vote_granted,
        last: response.last_log_id.map(log_position),
    }
}

pub(super) fn vote_response(voted: Voted) -> VoteResponse<TypeConfig> {
    VoteResponse::new(vote(voted.ballot), voted.last.map(log_id), voted.granted)
}

pub(super) fn transfer(request: &TransferLeaderRequest<TypeConfig>) -> Transfer {
    Transfer {
        leader: ballot(request.from_leader()),
        to: *request.to_node_id(),
        last: request.last_log_id().copied().map(log_position),
    }
}

pub(crate) fn transfer_request(transfer: Transfer) -> TransferLeaderRequest<TypeConfig> {
    TransferLeaderRequest::new(
        vote(transfer.leader),
        transfer.to,
        transfer.last.map(log_id),
    )
}

pub(crate) fn transferred(response: &TransferLeaderResponse<TypeConfig>) -> Transferred {
    match response {
        Ok(()) => Transferred::Accepted,
        Err(TransferLeaderError::VoteChanged { expected, actual }) => Transferred::VoteChanged {
            expected: ballot(expected),
            actual: ballot(actual),
        },
        Err(TransferLeaderError::LogNotFlushed { expected, actual }) => Transferred::NotFlushed {
            expected: expected.map(log_position),
            actual: actual.map(log_position),
        },
    }
}

pub(super) fn transfer_response(transferred: Transferred) -> TransferLeaderResponse<TypeConfig> {
    match transferred {
        Transferred::Accepted => Ok(()),
        Transferred::VoteChanged { expected, actual } => Err(TransferLeaderError::VoteChanged {
            expected: vote(expected),
            actual: vote(actual),
        }),
        Transferred::NotFlushed { expected, actual } => Err(TransferLeaderError::LogNotFlushed {
            expected: expected.map(log_id),
            actual: actual.map(log_id),
        }),
    }
}

#[cfg(test)]
mod tests {
    use super::super::types::{Entry, EntryPayload};
    use super::*;

    fn place(term: u64, index: u64) -> LogPosition {
        LogPosition { term, index }
    }

    fn request(committed: LogPosition, entries: &[u64]) -> AppendEntriesRequest<TypeConfig> {
        let leader = Ballot {
            term: 3,
            server: 1,
            won: true,
        };
        let entry = |index: &u64| Entry {
            log_id: log_id(place(3, *index)),
            payload: EntryPayload::Blank,
        };
        AppendEntriesRequest {
            vote: vote(leader),
            prev_log_id: Some(log_id(place(2, 7))),
            leader_commit: Some(log_id(committed)),
            entries: entries.iter().map(entry).collect(),
        }
    }

    #[test]
    fn append_preserves_entry_indexes_and_rejects_gaps() {
        let sent = append(request(place(3, 8), &[8, 9])).unwrap();
        let received = append_request(sent).unwrap();
        let indexes = received.entries.iter().map(|entry| entry.log_id.index);
        assert_eq!(indexes.collect::<Vec<_>>(), [8, 9]);
        for with_a_gap in [[9, 10], [8, 10]] {
            append(request(place(3, 8), &with_a_gap)).unwrap_err();
        }
    }

    #[test]
    fn a_response_that_does_not_fit_its_request_is_an_error() {
        let (previous, last) = (Some(log_id(place(2, 7))), Some(log_id(place(3, 9))));
        let up_to = |index| append_result(Appended::UpTo(Some(place(3, index))), previous, last);
        assert_eq!(up_to(8), Ok(Ok(Some(log_id(place(3, 8))))));
        up_to(10).unwrap_err();
        append_result(Appended::Conflict, None, last).unwrap_err();
    }

    #[test]
    fn a_transfer_overrides_only_the_lease_of_the_previous_term() {
        let own = Vote::new_committed(3, 1);
        let overrides = |term, transfer| {
            let asked = VoteAsked {
                candidate: ballot(&Vote::new(term, 2)),
                last: None,
                transfer,
            };
            vote_request(asked, &own).leadership_transfer_from == Some(own)
        };
        assert!(overrides(4, true));
        assert!(!overrides(4, false) && !overrides(3, true) && !overrides(5, true));
    }

    #[test]
    fn commit_from_a_later_term_is_rejected_by_sender_and_receiver() {
        append(request(place(4, 8), &[8])).unwrap_err();
        let mut sent = append(request(place(3, 8), &[8])).unwrap();
        sent.committed = Some(place(4, 8));
        append_request(sent).unwrap_err();
    }
}
