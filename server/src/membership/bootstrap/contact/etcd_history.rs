//! How the data of a stopped etcd member appear in a status response, which earlier releases read too.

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
