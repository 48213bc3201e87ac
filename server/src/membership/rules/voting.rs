//! Whose vote counts, and who may vote.
//!
//! A server id outlives its disk, so an id alone promises nothing. An *incarnation* identifies one data directory, and
//! the log names the incarnation of each member. Two checks keep quorums intersecting:
//!
//! - The counting side accepts a vote or an acknowledgement only from the directory that its own log names.
//! - A directory that joined an existing ensemble stays out of elections until its own log names it, unless it [joined a single
//!   voter](may_vote_early).
//!
//! The second check covers the seats that a log does not name yet, those of the first membership, and candidates of
//! earlier releases, which do not make the first.

/// What a candidate or leader knows about one member.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Expectation {
    /// The incarnation that its log names, counting entries that are not committed yet.
    pub(crate) named: Option<u64>,
    /// The first incarnation that this process has seen for the member.
    pub(crate) first_seen: Option<u64>,
    pub(crate) is_voter: bool,
}

/// Whether a directory that answers for a member is that member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Credit {
    Counts,
    /// Only if the directory itself [may vote](may_vote). Such a directory has either held the seat since the
    /// bootstrap, or knows the term in which it was named, and so rejects every older leader.
    CountsIfEligible,
    /// A newer directory has replaced the member's. It must rejoin as a learner.
    Newcomer,
    /// The directory was replaced earlier.
    Superseded,
}

impl Expectation {
    /// The only incarnation that may answer, if one is known.
    pub(crate) fn incarnation(self) -> Option<u64> {
        self.named.or(self.first_seen)
    }

    /// Judges the directory `found` at the member's address.
    pub(crate) fn credit(self, found: u64) -> Credit {
        match self.incarnation() {
            Some(expected) if found > expected => Credit::Newcomer,
            Some(expected) if found < expected => Credit::Superseded,
            _ if self.named.is_none() && self.is_voter => Credit::CountsIfEligible,
            _ => Credit::Counts,
        }
    }
}

/// Returns true if a directory may grant votes and stand for election.
///
/// `is_joining` holds from the creation of a directory for an existing ensemble. Until its log names it, that log may be
/// any prefix of the real one, with a membership in which its id stands for a lost disk. Once named, it holds the
/// committed removal of that disk, and so does every candidate whose log is as up to date.
pub(crate) fn may_vote(is_joining: bool, named: Option<u64>, own: u64) -> bool {
    !is_joining || named == Some(own)
}

/// Returns true if a joining directory may vote for a candidate whose log ends at `candidate`. Both are a term and an index.
///
/// A single server that grows gives all intended voters their vote at once, so one may be needed before it has the log.
/// `joined_at` is where that server's log ended when the directory was created. No earlier directory had a vote at that point, so
/// the directory votes as if it had stored that log. It must also have begun in that term, so that it rejects older leaders.
///
/// Only a directory that may bootstrap has `joined_at`: if it is replaced and then returns, it may vote for a seat that the
/// candidate's log has no name for, as an empty one that may bootstrap can.
pub(crate) fn may_vote_early(joined_at: Option<(u64, u64)>, candidate: Option<(u64, u64)>) -> bool {
    joined_at.is_some() && candidate >= joined_at
}

/// Returns true if such a directory has finished joining although its log, which ends at `last`, has no name for its seat.
///
/// Its acknowledgements count, so it may have the most recent log, and must be able to stand for election.
pub(crate) fn holds_unnamed_seat(
    joined_at: Option<(u64, u64)>,
    last: Option<(u64, u64)>,
    named: Option<u64>,
    is_voter: bool,
) -> bool {
    is_voter && named.is_none() && may_vote_early(joined_at, last)
}

/// How a server without data enters an ensemble that exists.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Entry {
    /// Wait for the leader to send the log.
    Join,
    /// Ask the leader to replace the directory with this incarnation.
    Replace(u64),
}

/// Decides how to enter. `known` and `is_voter` are what an up-to-date member reports about this server's id, and `own`
/// is the incarnation of a directory that was initialised for this ensemble and has no entries.
pub(crate) fn entry(known: Option<u64>, is_voter: bool, own: Option<u64>) -> Entry {
    match (known, own) {
        (Some(known), own) if own != Some(known) => Entry::Replace(known),
        // An earlier directory may have voted before the log named it.
        (None, None) if is_voter => Entry::Replace(0),
        _ => Entry::Join,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_empty_voter_rejoins_even_if_no_peer_knows_its_former_directory() {
        assert_eq!(entry(None, true, None), Entry::Replace(0));
        assert_eq!(entry(Some(4), true, Some(3)), Entry::Replace(4));
        // A server that never was a voter has not voted.
        assert_eq!(entry(None, false, None), Entry::Join);
    }

    #[test]
    fn only_the_named_directory_counts_whatever_was_seen_first() {
        for is_voter in [false, true] {
            let expected = Expectation {
                named: Some(5),
                first_seen: Some(6),
                is_voter,
            };
            assert_eq!(expected.credit(4), Credit::Superseded);
            assert_eq!(expected.credit(5), Credit::Counts);
            assert_eq!(expected.credit(6), Credit::Newcomer);
        }
    }

    #[test]
    fn an_unnamed_voter_must_prove_its_eligibility_and_a_learner_need_not() {
        let unnamed = |is_voter| Expectation {
            named: None,
            first_seen: Some(5),
            is_voter,
        };
        assert_eq!(unnamed(true).credit(5), Credit::CountsIfEligible);
        assert_eq!(unnamed(false).credit(5), Credit::Counts);
        assert_eq!(unnamed(false).credit(6), Credit::Newcomer);
    }

    #[test]
    fn a_joining_directory_votes_only_once_its_own_log_names_it() {
        assert!(!may_vote(true, None, 6));
        assert!(!may_vote(true, Some(5), 6));
        assert!(may_vote(true, Some(6), 6));
        assert!(may_vote(false, None, 6));
    }
}
