//! The released types that contain a [`Command`]. They are not in `compat/`, because this layer exports them.

use std::fmt;

use quorate_protocol::Zxid;
use quorate_state::{Command, Configuration, State};

/// A committed log entry that is ready to be applied.
#[derive(Debug)]
pub struct Committed {
    pub zxid: Zxid,
    /// The term of the leader that appended it.
    pub term: u64,
    /// `None` for the Raft library's own entries, which also use up a zxid.
    pub command: Option<Command>,
    /// The membership that an entry of the Raft library sets.
    pub configuration: Option<Configuration>,
}

/// Observes every entry that a replica applies, in order, so that a simulation can compare replicas. It is called under the
/// state's lock, so it must neither wait nor call the replica.
pub trait Witness: fmt::Debug + Send + Sync + 'static {
    /// Receives an entry and the state `after` it. `command` and `configuration` are as in [`Committed`], and `command` is
    /// also `None` if [`Command`] cannot represent it.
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
