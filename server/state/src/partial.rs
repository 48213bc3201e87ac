//! Replays commands for one subtree or key prefix, without holding the values of everything else.
//!
//! Any znode or key can decide whether a transaction succeeds, so all names, versions and ACLs of the same API are kept. Long
//! values rarely matter. A command whose outcome may depend on an omitted value is refused, never guessed.

pub(crate) mod digests;
mod znodes;

use std::io::{self, Read};

use bytes::Bytes;
use quorate_protocol::Zxid;

use self::digests::Digester;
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
    /// Another scope, with a stub in place of each long value.
    Digests(Box<Scope>, Digester),
}

/// A command may depend on a value outside the scope. It was not applied.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the command may depend on a value that was not loaded")]
#[non_exhaustive]
pub struct OutOfScope {
    /// Replay again with this wider scope.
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
    /// For [`Scope::Digests`], the same scope with its values.
    with_values: Option<Scope>,
}

impl Filter {
    fn of(scope: &Scope, digester: Option<&Digester>) -> Self {
        match scope {
            Scope::All => Self::None,
            Scope::Znodes(top) => Self::Znodes(Subtree::new(top, digester.cloned())),
            Scope::Keys(prefix) => Self::Keys(Prefix::new(prefix, digester.cloned())),
            Scope::Digests(scope, digester) => Self::of(scope, Some(digester)),
        }
    }
}

impl PartialState {
    /// The state before the first command.
    pub fn new(scope: &Scope) -> Self {
        Self {
            state: State::new(),
            filter: Filter::of(scope, None),
            with_values: match scope {
                Scope::Digests(scope, _) if **scope != Scope::All => Some(Scope::clone(scope)),
                _ => None,
            },
        }
    }

    /// Reads a snapshot. Its digest can be checked only for [`Scope::All`].
    ///
    /// # Errors
    ///
    /// As [`State::load`], or [`io::ErrorKind::OutOfMemory`] as soon as the result would exceed about `bytes_max`.
    pub fn load(
        reader: &mut dyn Read,
        scope: &Scope,
        bytes_max: u64,
    ) -> Result<Self, SnapshotError> {
        let mut partial = Self::new(scope);
        partial.state = State::load_filtered(reader, &mut partial.filter, Allowance(bytes_max))?;
        Ok(partial)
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
            Some(needed) => Err(OutOfScope {
                needed: self.with_values.clone().unwrap_or(needed),
            }),
            None => Ok(self.state.apply(zxid, command)),
        }
    }

    /// Applies an entry that is not a command, as [`State::configure`] or [`State::skip`] does.
    pub fn pass(&mut self, zxid: Zxid, configuration: Option<&Configuration>) {
        match configuration {
            Some(configuration) => drop(self.state.configure(zxid, configuration)),
            None => self.state.skip(zxid),
        }
    }

    /// Returns true if the long values within the scope are stubs.
    pub fn has_digests(&self) -> bool {
        self.with_values.is_some()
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

    /// An estimate of the memory that [`PartialState::excerpt`] takes.
    pub fn excerpt_bytes(&self, scope: &Scope) -> u64 {
        match Filter::of(scope, None) {
            Filter::None => 0,
            Filter::Znodes(subtree) => subtree.excerpt_bytes(&self.state),
            Filter::Keys(prefix) => self.state.kv().map_or(0, |it| prefix.excerpt_bytes(it)),
        }
    }

    /// Copies the contents of `scope`, which must be within the scope of this state, and nothing else: no other znodes or
    /// keys, past revisions, users or session passwords. Returns `None` for [`Scope::All`].
    pub fn excerpt(&self, scope: &Scope) -> Option<State> {
        let mut excerpt = match Filter::of(scope, None) {
            Filter::None => return None,
            Filter::Znodes(subtree) => subtree.excerpt(&self.state),
            Filter::Keys(prefix) => prefix.excerpt(self.state.kv()),
        };
        excerpt.last_zxid = self.state.last_zxid;
        Some(excerpt)
    }
}
