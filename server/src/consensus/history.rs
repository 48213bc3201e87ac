//! What would be lost with this server's data: other servers ask, where one of two ensembles has to give way.
//!
//! It takes a look at all znodes, and may be asked for several times a second. So the answers are kept.

use parking_lot::Mutex;
use quorate_protocol::Zxid;

use super::Consensus;
use crate::peers::wire::History;
use crate::storage::data_dir::Continued;

/// Where this server's data come from, and the last answers, each with the zxid that it is for.
#[derive(Debug, Default)]
pub(super) struct KnownHistory {
    /// Older ensembles that had these data.
    pub(super) continued: Continued,
    written: Mutex<Option<(Zxid, bool)>>,
    older: Mutex<Option<(Zxid, bool)>>,
}

impl KnownHistory {
    pub(super) fn of(continued: Continued) -> Self {
        Self {
            continued,
            ..Self::default()
        }
    }
}

impl History {
    pub(super) fn of(state: &quorate_state::State) -> Self {
        Self {
            last_zxid: state.last_zxid().0,
            znodes: state.node_count(),
            keys: state.kv().map(quorate_state::kv::Store::key_count),
            unused: state.is_unused(),
        }
    }
}

/// The kept answer, or a new one.
fn known(kept: &Mutex<Option<(Zxid, bool)>>, at: Zxid, look: impl FnOnce() -> bool) -> bool {
    let mut kept = kept.lock();
    let (_, answer) = *match &mut *kept {
        Some(last) if last.0 == at => last,
        other => other.insert((at, look())),
    };
    answer
}

impl Consensus {
    pub(super) fn summarize_history(&self) -> History {
        let unused = self.is_unused();
        History {
            unused,
            ..self.replica.inspect(History::of)
        }
    }

    /// Whether nothing would be lost with this server's data: no client has ever written, or not since they
    /// were taken over from ZooKeeper, which has them still.
    pub(super) fn is_unused(&self) -> bool {
        self.replica.inspect(quorate_state::State::is_unused)
            || (self.known_history.continued.is_of_zookeeper() && !self.was_written_since_renewal())
    }

    /// Whether clients have written anything since a new ensemble was made of these data.
    pub(super) fn was_written_since_renewal(&self) -> bool {
        let since = Zxid(self.known_history.continued.since);
        self.replica.inspect(|state| {
            known(&self.known_history.written, state.last_zxid(), || {
                state.was_written_after(since)
            })
        })
    }

    /// Whether there is a znode that was created by that write or an earlier one.
    pub(super) fn has_znodes_up_to(&self, zxid: Zxid) -> bool {
        self.replica.inspect(|state| {
            known(&self.known_history.older, zxid, || {
                state.has_znodes_up_to(zxid)
            })
        })
    }

    /// The last write before the present ensemble that has created a znode.
    pub(super) fn last_create_before_renewal(&self) -> Option<Zxid> {
        let since = Zxid(self.known_history.continued.since);
        self.replica
            .inspect(|state| state.last_create_before(since))
    }
}
