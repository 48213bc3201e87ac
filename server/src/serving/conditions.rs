//! Conditions that make a running server reject clients or writes although it has a quorum.
//!
//! `srvr` cannot show them, because its format is ZooKeeper's. `peer` reports them to `quorate status` and
//! `quorate health`, and `/readyz` reports an import.

use crate::replica::outbox::Disconnect;
use crate::serving::capacity::NoRoom;
use crate::serving::node::Node;

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Condition {
    #[error(
        "drained: clients must use other servers until it restarts or you run `quorate undrain`"
    )]
    Draining,
    #[error(
        "etcd clients are rejected because an import has not finished: if it was interrupted, run \
         `quorate import --from-etcd` again"
    )]
    EtcdImport,
    #[error(
        "etcd puts are rejected because the store has reached etcd.quotaBytes: compact it, then run \
         `etcdctl alarm disarm`"
    )]
    EtcdNoSpace,
    #[error(transparent)]
    NoRoom(NoRoom),
}

impl Condition {
    /// The stable name that programs match.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Draining => "draining",
            Self::EtcdImport => "etcd-import",
            Self::EtcdNoSpace => "etcd-nospace",
            Self::NoRoom(_) => "low-memory",
        }
    }
}

impl Node {
    /// Returns the conditions that hold now. Those of the store matter only on a server with an etcd port.
    pub(crate) fn conditions(&self) -> Vec<Condition> {
        let is_draining = self.sends_clients_away() == Some(Disconnect::Draining);
        let store = self.config.etcd.address.and_then(|_| {
            self.replica
                .inspect(|state| state.kv().map(|it| (it.is_importing(), it.is_full())))
        });
        let (is_importing, is_full) = store.unwrap_or_default();
        let all = [
            is_draining.then_some(Condition::Draining),
            is_importing.then_some(Condition::EtcdImport),
            is_full.then_some(Condition::EtcdNoSpace),
            self.lack_of_room().map(Condition::NoRoom),
        ];
        all.into_iter().flatten().collect()
    }
}
