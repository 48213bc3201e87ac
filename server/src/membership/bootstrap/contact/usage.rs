//! What would be lost with this server's data, for the cases in which one of two ensembles may give way.
//!
//! Any write request counts as use, whatever it has left in the tree. That is known from the log alone, so an ensemble
//! whose first entries this process has not applied counts as used.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use parking_lot::Mutex;
use quorate_protocol::Zxid;
use quorate_state::{Action, State, kv};

use crate::membership::{Cluster, seats};
use crate::peers::wire::History;
use crate::raft::types::Membership;
use crate::storage::data_dir::Continued;

/// Returns true for a client's write, even one that is refused. Opening and closing sessions leaves nothing to lose.
pub(crate) fn is_client_write(action: &Action) -> bool {
    match action {
        Action::Write { .. } => true,
        Action::Kv(command) => command.caller != kv::Caller::Server,
        Action::CompactImport(compaction) => compaction.caller != kv::Caller::Server,
        Action::OpenSession { .. }
        | Action::AttachSession { .. }
        | Action::CloseSession { .. }
        | Action::ExpireSession { .. }
        | Action::Reap { .. }
        | Action::Marker { .. }
        | Action::Admit { .. } => false,
    }
}

/// Returns true if a client has changed this membership.
pub(crate) fn is_client_change(membership: &Membership) -> bool {
    seats::was_reconfigured(membership)
}

/// Where this ensemble's data come from, and whether clients have written to it.
#[derive(Debug, Default)]
pub(crate) struct Usage {
    /// Older ensembles that had these data.
    pub(crate) continued: Continued,
    was_written: AtomicBool,
    /// The last result of [`Cluster::has_znodes_up_to`], which visits every znode and may be requested often.
    older: Mutex<Option<(Zxid, bool)>>,
}

impl Usage {
    pub(crate) fn new(continued: Continued) -> Self {
        Self {
            continued,
            ..Self::default()
        }
    }

    /// An entry or a snapshot was applied that is, or may contain, a client's write.
    pub(crate) fn note(&self, is_use: bool) {
        if is_use {
            self.was_written.store(true, Relaxed);
        }
    }

    pub(crate) fn was_written(&self) -> bool {
        self.was_written.load(Relaxed)
    }
}

impl Cluster {
    /// A summary of this server's data. They are unused if the ensemble began empty, or with data that ZooKeeper still
    /// has, and no client has written since.
    pub(crate) fn history(&self) -> History {
        let is_of_zookeeper = self.usage.continued.is_of_zookeeper();
        self.replica.inspect(|state| History {
            last_zxid: state.last_zxid().0,
            znodes: state.node_count(),
            keys: state.kv().map(kv::Store::key_count),
            unused: !self.usage.was_written() && (is_of_zookeeper || State::is_unused(state)),
        })
    }

    /// Returns true if there is a znode that was created by that write or an earlier one.
    pub(crate) fn has_znodes_up_to(&self, zxid: Zxid) -> bool {
        let mut older = self.usage.older.lock();
        let known = older.filter(|(at, _)| *at == zxid);
        let look = || {
            (
                zxid,
                self.replica.inspect(|state| state.has_znodes_up_to(zxid)),
            )
        };
        older.insert(known.unwrap_or_else(look)).1
    }
}
