//! The hook through which a simulation compares replicas.

use std::fmt;

use quorate_protocol::Zxid;
use quorate_state::{Command, Configuration, State};

/// Observes every entry that a replica applies, in order. It is called under the state's lock, so it must neither wait nor call
/// the replica.
pub trait Witness: fmt::Debug + Send + Sync + 'static {
    /// Receives an entry and the state `after` it. The Raft library's own entries have no `command`, and may set a
    /// `configuration`.
    fn on_apply(
        &self,
        zxid: Zxid,
        term: u64,
        command: Option<Command>,
        configuration: Option<&Configuration>,
        after: &State,
    );

    /// The state was replaced by a snapshot of another server.
    fn on_replace(&self, state: &State);
}
