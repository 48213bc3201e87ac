//! Backstops: what a leader can never ask of a follower while Raft's invariants hold.
//!
//! A follower that is asked anyway may hold the last copy of acknowledged writes. It stops with its files intact.

/// The term and index of a log entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Position {
    pub(crate) term: u64,
    pub(crate) index: u64,
}

/// What a server has stored.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Stored {
    pub(crate) term: u64,
    /// The leader of that term, if it has had contact with one.
    pub(crate) leader: Option<u64>,
    /// The last entry that it knows to be committed.
    pub(crate) committed: Option<Position>,
}

/// A broken invariant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Violation {
    /// This other server has led in the same term.
    SecondLeader(u64),
    /// The leader's log differs from the committed entries up to this one.
    LacksCommitted(Position),
}

/// Checks a message from `leader` in `term`. `held` are entries of that leader's log, and `term_at` looks up the term of
/// an entry in this server's log.
pub(crate) fn check_leader(
    stored: Stored,
    (leader, term): (u64, u64),
    held: impl IntoIterator<Item = Position>,
    term_at: impl Fn(u64) -> Option<u64>,
) -> Result<(), Violation> {
    // A deposed leader may lack anything. Raft rejects it by its term.
    if term < stored.term {
        return Ok(());
    }
    if let Some(other) = stored
        .leader
        .filter(|it| term == stored.term && *it != leader)
    {
        return Err(Violation::SecondLeader(other));
    }
    let Some(committed) = stored.committed else {
        return Ok(());
    };
    let contradicts = |entry: Position| match entry.index.cmp(&committed.index) {
        std::cmp::Ordering::Less => term_at(entry.index).is_some_and(|own| own != entry.term),
        std::cmp::Ordering::Equal => entry.term != committed.term,
        std::cmp::Ordering::Greater => entry.term < committed.term,
    };
    match held.into_iter().any(contradicts) {
        true => Err(Violation::LacksCommitted(committed)),
        false => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const COMMITTED: Position = Position { term: 2, index: 10 };

    /// Entries 1 to 5 are of term 1, and 6 to 12 of term 2, which server 1 led.
    fn check(leader: (u64, u64), term: u64, index: u64) -> Result<(), Violation> {
        let stored = Stored {
            term: 2,
            leader: Some(1),
            committed: Some(COMMITTED),
        };
        let term_at = |index| Some(if index <= 5 { 1 } else { 2 });
        check_leader(stored, leader, [Position { term, index }], term_at)
    }

    #[test]
    fn a_new_leader_may_replace_only_entries_that_are_not_committed() {
        for (term, index) in [(1, 5), (2, 6), (2, 10), (3, 11)] {
            assert_eq!(check((3, 3), term, index), Ok(()), "{term} {index}");
        }
        for (term, index) in [(3, 6), (3, 10), (1, 6), (1, 11)] {
            let lacks = Err(Violation::LacksCommitted(COMMITTED));
            assert_eq!(check((3, 3), term, index), lacks, "{term} {index}");
        }
    }

    #[test]
    fn a_deposed_leader_is_no_violation_and_a_second_one_in_a_term_is() {
        assert_eq!(check((3, 1), 1, 10), Ok(()));
        assert_eq!(check((1, 2), 2, 10), Ok(()));
        assert_eq!(check((3, 2), 2, 10), Err(Violation::SecondLeader(1)));
    }
}
