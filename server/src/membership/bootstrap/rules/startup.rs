//! Who the members are when a server starts with an ensemble's data.
//!
//! The precedence:
//!
//! 1. The membership in the server's log is the authority.
//! 2. The recorded members and the peers never override it. They can prove that the log was rolled back.
//! 3. The `server.N` lines say where the members are, and who should be members. Only the leader acts on the difference.
//!
//! A server without data has no membership. It contacts the servers in its lines and in its record: see [`super::ballot`].

use std::collections::BTreeSet;

use super::origin::{Kind, Origin};
use crate::membership::rules::is_majority;

/// What a starting server knows about its members.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Startup {
    /// Its log has it as the only voter, so it is a quorum by itself.
    pub(crate) is_sole_voter: bool,
    /// The index of the entry that set the membership in its log.
    pub(crate) membership_index: u64,
    /// Its lines name no other server.
    pub(crate) is_listed_alone: bool,
    /// Clients have changed the members, so the lines need not name them.
    pub(crate) is_reconfigured: bool,
    /// The index of a membership of this ensemble, with other voters, that the members file records.
    pub(crate) recorded_index: Option<u64>,
    /// The index of a committed membership of this ensemble, with other voters, that a peer reports.
    pub(crate) reported_index: Option<u64>,
}

/// How the server starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    /// With its peers, by an election.
    Member,
    /// As the leader of an ensemble of one.
    Alone,
    /// The members file contradicts the log, and no peer has confirmed either. Serving could create a second history.
    Unconfirmed,
    /// The log is an old copy from before the ensemble grew.
    RolledBack,
    /// The lines contradict the log, which has other voters. Their writes may be missing here, so the server does not start.
    NotListed,
}

impl Startup {
    pub(crate) fn role(self) -> Role {
        let is_later = |index| index > Some(self.membership_index);
        match self.is_sole_voter {
            // A sole voter takes part in every commit, so it has seen every later membership unless it was rolled back.
            true if is_later(self.reported_index) => Role::RolledBack,
            true if is_later(self.recorded_index) => Role::Unconfirmed,
            true => Role::Alone,
            false if self.is_listed_alone && !self.is_reconfigured => Role::NotListed,
            false => Role::Member,
        }
    }
}

/// What a server does that has acknowledged entries which its disk no longer has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Rollback {
    /// Set the data aside and rejoin as a learner, which also undoes any vote that it has forgotten.
    Replace,
    /// Keep the data, and catch up before it votes freely. Without it there is no quorum that could readmit it.
    CatchUp,
}

/// `available` of the `voters` are up to date, not counting this server.
pub(crate) fn after_rollback(available: usize, voters: usize) -> Rollback {
    match is_majority(available, voters) {
        true => Rollback::Replace,
        false => Rollback::CatchUp,
    }
}

/// A peer that holds, or has migrated, ZooKeeper data that is newer than this server's data.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Successor<'a> {
    pub(crate) server: u64,
    /// The voters of its ensemble, if that is another one and has a quorum.
    pub(crate) settled_with: &'a [u64],
}

/// Returns true if a majority of the `voters` has returned to ZooKeeper, so that this server's ensemble has ended.
///
/// One peer proves nothing: ZooKeeper may have run there as a trial, while the ensemble continued.
pub(crate) fn is_superseded(voters: &BTreeSet<u64>, successors: &[Successor<'_>]) -> bool {
    let servers = successors.iter();
    let servers = servers.flat_map(|it| it.settled_with.iter().chain([&it.server]));
    let servers: BTreeSet<&u64> = servers.filter(|it| voters.contains(it)).collect();
    is_majority(servers.len(), voters.len())
}

/// Returns true if a majority of the `voters` offers ZooKeeper data from after a rollback, whose zxids begin at `first_zxid`.
pub(crate) fn is_rolled_back(
    voters: &BTreeSet<u64>,
    first_zxid: u64,
    sources: impl Iterator<Item = (u64, Origin)>,
) -> bool {
    let later = sources.filter(|(_, it)| it.kind == Kind::ZooKeeper && it.last.1 >= first_zxid);
    let successors = later.map(|(server, _)| Successor {
        server,
        settled_with: &[],
    });
    is_superseded(voters, &successors.collect::<Vec<_>>())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn zookeeper_data_from_before_the_migration_show_no_rollback() {
        let shows = |zxids: [u64; 2]| {
            let origins = zxids.map(|zxid| Origin {
                kind: Kind::ZooKeeper,
                last: (1, zxid),
                ..Origin::default()
            });
            is_rolled_back(&BTreeSet::from([1, 2, 3]), 100, (1..).zip(origins))
        };
        assert!(shows([100, 101]));
        assert!(!shows([99, 99]) && !shows([99, 101]));
    }

    #[test]
    fn only_a_majority_with_newer_zookeeper_data_supersedes_an_ensemble() {
        let voters = BTreeSet::from([1, 2, 3]);
        let peer = |server, settled_with| Successor {
            server,
            settled_with,
        };
        assert!(!is_superseded(&voters, &[peer(3, &[])]));
        assert!(!is_superseded(&voters, &[peer(3, &[3]), peer(4, &[])]));
        assert!(is_superseded(&voters, &[peer(2, &[]), peer(3, &[])]));
        assert!(is_superseded(&voters, &[peer(3, &[1, 2, 3])]));
    }

    #[test]
    fn a_sole_voter_leads_unless_a_later_membership_is_recorded_or_reported() {
        let role = |recorded_index, reported_index| {
            let startup = Startup {
                is_sole_voter: true,
                membership_index: 7,
                recorded_index,
                reported_index,
                ..Startup::default()
            };
            startup.role()
        };
        assert_eq!(role(None, None), Role::Alone);
        // The ensemble has shrunk to this server, and a removed one still calls.
        assert_eq!(role(Some(7), Some(5)), Role::Alone);
        assert_eq!(role(Some(8), None), Role::Unconfirmed);
        assert_eq!(role(Some(8), Some(8)), Role::RolledBack);
        assert_eq!(role(None, Some(8)), Role::RolledBack);
    }

    #[test]
    fn a_member_that_lags_is_not_taken_for_rolled_back() {
        let lagging = Startup {
            membership_index: 7,
            recorded_index: Some(9),
            reported_index: Some(9),
            ..Startup::default()
        };
        assert_eq!(lagging.role(), Role::Member);
    }
}
