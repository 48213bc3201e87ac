//! Lets a follower's request for a read index stand in for the leader's round of heartbeats.
//!
//! With three voters, the follower and the leader are a quorum. The follower reads its stored term after the reads have arrived,
//! and the leader still leads that term when it receives the request. So neither had voted in a later term when the reads arrived,
//! and no later leader can have committed anything by then. Any doubt means the usual round.
//!
//! An endorsed read index is not contact with a quorum for either server: it does not show that the leader can replicate.

use crate::peers::wire::Endorsement;
use crate::raft::handle::View;
use crate::raft::leadership::Leadership;

/// Returns true if this server and `peer` are a quorum of a membership that is not changing.
pub(super) fn is_quorum_with(view: &View, peer: u64) -> bool {
    peer != view.server && view.is_in_force() && view.is_quorum(&[view.server, peer].into())
}

/// Returns true if the leader with `view` may count the endorsement of `follower`. `named` is the incarnation that the applied log
/// gives that server. A name changes only with the membership.
pub(super) fn counts(view: &View, follower: u64, given: Endorsement, named: Option<u64>) -> bool {
    view.leadership == (Leadership::Mine { term: given.term })
        && named == Some(given.incarnation)
        && is_quorum_with(view, follower)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::log_store::to_log_id;
    use crate::raft::quorum_contact::tests::{FOLLOWS, LEADS, view};
    use crate::storage::log::EntryId;

    const GIVEN: Endorsement = Endorsement {
        term: 7,
        incarnation: 20,
    };

    #[test]
    fn only_the_named_directory_endorses_and_only_the_leader_of_its_stored_term() {
        let leader = view(LEADS, &[&[1, 2, 3]]);
        assert!(counts(&leader, 2, GIVEN, Some(20)));
        for term in [6, 8] {
            assert!(!counts(&leader, 2, Endorsement { term, ..GIVEN }, Some(20)));
        }
        for named in [None, Some(21)] {
            assert!(!counts(&leader, 2, GIVEN, named));
        }
        assert!(!counts(&view(FOLLOWS, &[&[1, 2, 3]]), 3, GIVEN, Some(20)));
    }

    #[test]
    fn the_two_must_be_a_quorum_of_a_membership_in_force() {
        let counts_in = |view: &View| counts(view, 2, GIVEN, Some(20));
        assert!(counts_in(&view(LEADS, &[&[1, 2]])));
        let others: [&[&[u64]]; 4] = [
            &[&[1, 2, 3, 4]],
            &[&[1, 3, 4]],
            &[&[2, 3, 4]],
            &[&[1, 2, 3], &[1, 2, 4]],
        ];
        for voters in others {
            assert!(!counts_in(&view(LEADS, voters)), "{voters:?}");
        }
        let mut changing = view(LEADS, &[&[1, 2, 3]]);
        changing.committed = Some(to_log_id(EntryId { term: 1, index: 1 }));
        assert!(!counts_in(&changing));
    }
}
