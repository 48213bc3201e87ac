//! Decides which server continues from the data of a stopped etcd cluster.
//!
//! As in a Raft election, the most recent log among a majority of etcd's voters has every acknowledged write.

use quorate_state::State;
use quorate_state::kv::Note;

use crate::peers::wire::ZookeeperHistory;

/// What a voting member of etcd has left on a server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct EtcdHistory {
    /// Of the last entry in its log.
    pub(crate) term: u64,
    pub(crate) index: u64,
    /// The voting members of its cluster, at least one.
    pub(crate) voters: usize,
    pub(crate) cluster: u64,
}

impl EtcdHistory {
    /// The history of a server that was chosen among a majority. It has every acknowledged write, and so outranks all others.
    pub(crate) fn chosen(self) -> Self {
        let term = i64::MAX.cast_unsigned();
        Self { term, ..self }
    }

    /// The released status message has only a field for ZooKeeper's data. A negative accepted epoch marks etcd's.
    pub(crate) fn to_wire(self) -> ZookeeperHistory {
        ZookeeperHistory {
            epoch: self.term.cast_signed(),
            last_zxid: self.index.cast_signed(),
            accepted_epoch: -i64::try_from(self.voters).unwrap_or(i64::MAX),
            znodes: self.cluster,
        }
    }

    pub(crate) fn from_wire(left: ZookeeperHistory) -> Option<Self> {
        (left.accepted_epoch < 0).then(|| Self {
            term: left.epoch.cast_unsigned(),
            index: left.last_zxid.cast_unsigned(),
            voters: usize::try_from(left.accepted_epoch.unsigned_abs()).unwrap_or(usize::MAX),
            cluster: left.znodes,
        })
    }
}

/// The etcd cluster that a state was migrated from.
pub(crate) fn cluster_of(state: &State) -> Option<u64> {
    u64::from_str_radix(state.kv()?.note(Note::EtcdCluster)?, 16).ok()
}

/// Asks in a status request, in place of a zxid of ZooKeeper's, whether an ensemble was migrated from this etcd cluster.
pub(crate) fn origin_query(cluster: u64) -> i64 {
    cluster.cast_signed() | i64::MIN
}

/// Chooses the server that bootstraps the ensemble. `left` has the servers that have found data of etcd or ZooKeeper.
///
/// # Errors
///
/// Why none may bootstrap it yet.
pub(crate) fn choose(left: &[(ZookeeperHistory, u64)]) -> Result<u64, String> {
    let etcd =
        |(left, server): &(ZookeeperHistory, u64)| Some((EtcdHistory::from_wire(*left)?, *server));
    let all: Option<Vec<(EtcdHistory, u64)>> = left.iter().map(etcd).collect();
    let all =
        all.ok_or("some servers have etcd's data and others ZooKeeper's: move one of them away")?;
    let newest = all
        .iter()
        .max_by_key(|(it, server)| (it.term, it.index, *server));
    let (best, server) = newest.ok_or("no server has etcd's data")?;
    if let Some((_, other)) = all.iter().find(|(it, _)| it.cluster != best.cluster) {
        return Err(format!(
            "servers {server} and {other} have data of different etcd clusters: check their data directories"
        ));
    }
    // The logs may differ in a membership change, so a majority of each membership is needed.
    let voters = all.iter().map(|(it, _)| it.voters).max().unwrap_or(1);
    let needed = voters / 2 + 1;
    match all.len() >= needed {
        true => Ok(*server),
        false => Err(format!(
            "etcd's data was found on {} of its {voters} voting members, and migration needs {needed}: stop etcd on the other \
             members, and start Quorate in their data directories",
            all.len()
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn left(server: u64, term: u64, index: u64, voters: usize) -> (ZookeeperHistory, u64) {
        let history = EtcdHistory {
            term,
            index,
            voters,
            cluster: u64::MAX - 1,
        };
        assert_eq!(EtcdHistory::from_wire(history.to_wire()), Some(history));
        (history.to_wire(), server)
    }

    #[test]
    fn the_latest_term_wins_before_the_longest_log() {
        assert_eq!(choose(&[left(1, 3, 10, 3), left(2, 2, 99, 3)]), Ok(1));
        assert_eq!(choose(&[left(1, 3, 11, 3), left(2, 3, 10, 3)]), Ok(1));
        assert_eq!(choose(&[left(1, 3, 10, 3), left(2, 3, 10, 3)]), Ok(2));
    }

    #[test]
    fn a_server_that_starts_late_defers_to_the_one_that_was_chosen() {
        let (second, _) = left(2, 3, 10, 3);
        let chosen = EtcdHistory::from_wire(second).unwrap().chosen();
        assert_eq!(choose(&[(chosen.to_wire(), 2), left(3, 4, 11, 3)]), Ok(2));
    }

    #[test]
    fn a_minority_of_any_membership_is_not_enough() {
        assert_eq!(choose(&[left(1, 1, 1, 1)]), Ok(1));
        choose(&[left(1, 1, 1, 3)]).unwrap_err();
        choose(&[left(1, 1, 1, 3), left(2, 1, 2, 4)]).unwrap_err();
    }

    #[test]
    fn data_of_another_cluster_or_of_zookeeper_blocks_the_migration() {
        let (own, (other, server)) = (left(1, 1, 1, 1), left(2, 1, 1, 1));
        let foreign = ZookeeperHistory { znodes: 7, ..other };
        choose(&[own, (foreign, server)]).unwrap_err();
        let zookeeper = ZookeeperHistory {
            accepted_epoch: 1,
            ..other
        };
        choose(&[own, (zookeeper, server)]).unwrap_err();
    }
}
