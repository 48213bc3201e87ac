//! Replays commands for one subtree or key prefix, without holding the values of everything else.
//!
//! Any znode or key can decide whether a transaction succeeds, so all names, versions and ACLs of the same API are kept. Long
//! values rarely matter. A command whose outcome may depend on an omitted value is refused, never guessed.

mod znodes;

use std::io::{self, Read};

use bytes::Bytes;
use quorate_protocol::Zxid;

pub(crate) use self::znodes::Subtree;
use crate::applied::{Applied, Reply};
use crate::command::{Action, Command};
use crate::configure::Configuration;
use crate::kv::partial::Prefix;
use crate::snapshot::SnapshotError;
use crate::state::State;

/// The approximate memory of a znode beside its path and data.
pub(crate) const ZNODE_BYTES: u64 = 100;

/// The part of a [`PartialState`] that is exact.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Scope {
    /// The whole state.
    All,
    /// The znode at this absolute path, its descendants and its ancestors.
    Znodes(String),
    /// The keys with this prefix.
    Keys(Bytes),
}

/// A command may depend on a value outside the scope. It was not applied.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the command may depend on a value that was not loaded")]
#[non_exhaustive]
pub struct OutOfScope {
    /// Replay again with this scope, in which every command applies.
    pub needed: Scope,
}

#[derive(Debug)]
pub(crate) enum Filter {
    None,
    Znodes(Subtree),
    Keys(Prefix),
}

/// The memory that a snapshot may still take while it is loaded.
pub(crate) struct Allowance(pub(crate) u64);

impl Allowance {
    pub(crate) fn take(&mut self, bytes: u64) -> Result<(), SnapshotError> {
        let left = self.0.checked_sub(bytes);
        self.0 = left.ok_or(io::Error::from(io::ErrorKind::OutOfMemory))?;
        Ok(())
    }
}

/// A state that equals the replicas' state within a [`Scope`].
#[derive(Debug)]
pub struct PartialState {
    state: State,
    filter: Filter,
}

impl PartialState {
    /// The state before the first command.
    pub fn new(scope: &Scope) -> Self {
        let filter = match scope {
            Scope::All => Filter::None,
            Scope::Znodes(top) => Filter::Znodes(Subtree::new(top)),
            Scope::Keys(prefix) => Filter::Keys(Prefix::new(prefix)),
        };
        Self {
            state: State::new(),
            filter,
        }
    }

    /// Reads a snapshot. Its digest can be checked only for [`Scope::All`].
    ///
    /// # Errors
    ///
    /// As [`State::load`], or [`io::ErrorKind::OutOfMemory`] as soon as the result would exceed about `bytes_max`.
    pub fn load(
        reader: &mut impl Read,
        scope: &Scope,
        bytes_max: u64,
    ) -> Result<Self, SnapshotError> {
        let mut filter = Self::new(scope).filter;
        let state = State::load_filtered(reader, &mut filter, Allowance(bytes_max))?;
        Ok(Self { state, filter })
    }

    /// Like [`State::apply`]. A command for the other API is skipped, and returns no result.
    ///
    /// # Errors
    ///
    /// [`OutOfScope`].
    pub fn apply(&mut self, zxid: Zxid, mut command: Command) -> Result<Applied, OutOfScope> {
        let (rules, is_kv) = (command.rules, command.action.is_kv());
        let needed = match (&mut self.filter, &mut command.action) {
            (Filter::Keys(prefix), Action::Kv(command)) => {
                (!prefix.reduce(self.state.kv(), command)).then(|| Scope::Keys(Bytes::new()))
            }
            (Filter::Znodes(subtree), Action::Write { write, .. }) => {
                (!subtree.reduce(&self.state, rules, write)).then(|| Scope::Znodes("/".to_owned()))
            }
            (Filter::None, _) => None,
            (Filter::Keys(_), _) if is_kv => None,
            (Filter::Znodes(_), _) if !is_kv => None,
            (Filter::Keys(_) | Filter::Znodes(_), _) => {
                self.state.skip(zxid);
                return Ok(Applied {
                    reply: Reply::Nobody,
                    changes: Vec::new(),
                    session: None,
                });
            }
        };
        match needed {
            Some(needed) => Err(OutOfScope { needed }),
            None => Ok(self.state.apply_command(zxid, command)),
        }
    }

    /// Applies an entry that is not a command, as [`State::configure`] or [`State::skip`] does.
    pub fn pass(&mut self, zxid: Zxid, configuration: Option<&Configuration>) {
        match configuration {
            Some(configuration) => drop(self.state.configure(zxid, configuration)),
            None => self.state.skip(zxid),
        }
    }

    /// An estimate of the memory in use.
    pub fn bytes(&self) -> u64 {
        let state = &self.state;
        let keys = state.kv().map_or(0, |store| store.bytes());
        state.approximate_data_size() + state.node_count() * ZNODE_BYTES + keys
    }

    /// The state. Values outside the scope may be wrong.
    pub fn state(&self) -> &State {
        &self.state
    }

    /// Like [`PartialState::state`], by value.
    pub fn into_state(self) -> State {
        self.state
    }

    /// Copies the contents of `scope`, which must be within the scope of this state, and nothing else: no other znodes or
    /// keys, past revisions, users or session passwords. Returns `None` for [`Scope::All`].
    pub fn excerpt(&self, scope: &Scope) -> Option<State> {
        let mut excerpt = match scope {
            Scope::All => return None,
            Scope::Znodes(top) => Subtree::new(top).excerpt(&self.state),
            Scope::Keys(prefix) => Prefix::new(prefix).excerpt(self.state.kv()),
        };
        excerpt.last_zxid = self.state.last_zxid;
        Some(excerpt)
    }
}
