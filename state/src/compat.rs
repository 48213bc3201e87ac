//! The released [`Command`] and [`Action`], which are frozen, and the released methods that take or return them.
//!
//! Each method converts to or from the types in `command.rs`. Nothing else in this crate uses this module, and a new action
//! needs no change here.

use std::sync::Arc;

use bytes::Bytes;
use quorate_protocol::{Id, Password, SessionId, Zxid};
use serde::de::Error as _;
use serde::{Deserialize, Serialize};

use crate::applied::Applied;
use crate::command::{CommandError, Origin, Rules, SentPassword, Write};
use crate::state::State;
use crate::{internal, kv};

/// One request, or one decision of the leader, in the order of the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Command {
    /// The leader's wall clock in milliseconds since 1970. It may go backwards between commands.
    pub time_ms: i64,
    pub origin: Origin,
    pub rules: Rules,
    pub action: Action,
}

/// The effect of a command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Action {
    /// Opens a session for the origin's connection. Its id is made of the origin's server and the
    /// zxid, so it is unique for ever.
    /// With an empty password the session gets the one that ZooKeeper would give it.
    OpenSession { timeout_ms: i32, password: Password },
    /// Gives an existing session to the origin's connection, and takes it from the one that had it.
    AttachSession {
        session: SessionId,
        password: SentPassword,
        timeout_ms: i32,
    },
    /// The client ends its session.
    CloseSession { session: SessionId },
    /// The leader found the session silent for its timeout. Without effect if the session was
    /// attached after `attached_at`, or has written since: the leader had not seen that yet.
    ExpireSession {
        session: SessionId,
        attached_at: Zxid,
        /// [`Session::next_sequence`](crate::Session::next_sequence) as the leader saw it; `None`: it is
        /// to end whatever it has written.
        #[serde(default)]
        next_sequence: Option<u64>,
    },
    /// A client's write.
    Write {
        session: SessionId,
        /// The identities that the connection had proved when the request came in.
        identities: Arc<[Id]>,
        write: Write,
    },
    /// Deletes those of these containers and TTL znodes that are still due.
    Reap {
        paths: Vec<String>,
        /// `znode.container.maxNeverUsedIntervalMs`; 0 spares containers that never had a child.
        never_used_ms: i64,
    },
    /// Changes nothing. The origin's server is told when it is applied: what that server proposed
    /// before it, and has not been applied, never will be.
    Marker { run: u32, epoch: u64 },
    /// The leader has met this server for the first time, with this incarnation of its data.
    Admit { server: u64, incarnation: u64 },
    /// For the key-value store. It is in the log only if all members know it.
    Kv(Box<kv::Command>),
}

impl From<Action> for internal::Action {
    fn from(action: Action) -> Self {
        let action = match action {
            Action::OpenSession {
                timeout_ms,
                password,
            } => Self::OpenSession {
                timeout_ms,
                password,
            },
            Action::AttachSession {
                session,
                password,
                timeout_ms,
            } => Self::AttachSession {
                session,
                password,
                timeout_ms,
            },
            Action::CloseSession { session } => Self::CloseSession { session },
            Action::ExpireSession {
                session,
                attached_at,
                next_sequence,
            } => Self::ExpireSession {
                session,
                attached_at,
                next_sequence,
            },
            Action::Write {
                session,
                identities,
                write,
            } => Self::Write {
                session,
                identities,
                write,
                advances_enabled: false,
            },
            Action::Reap {
                paths,
                never_used_ms,
            } => Self::Reap {
                paths,
                never_used_ms,
            },
            Action::Marker { run, epoch } => Self::Marker { run, epoch },
            Action::Admit {
                server,
                incarnation,
            } => Self::Admit {
                server,
                incarnation,
            },
            Action::Kv(command) => Self::Kv(command),
        };
        action.recognize_legacy_form()
    }
}

/// Fails for an action that was added after 0.2.0.
impl TryFrom<internal::Action> for Action {
    type Error = CommandError;

    fn try_from(action: internal::Action) -> Result<Self, CommandError> {
        Ok(match action.into_legacy_form() {
            internal::Action::OpenSession {
                timeout_ms,
                password,
            } => Self::OpenSession {
                timeout_ms,
                password,
            },
            internal::Action::AttachSession {
                session,
                password,
                timeout_ms,
            } => Self::AttachSession {
                session,
                password,
                timeout_ms,
            },
            internal::Action::CloseSession { session } => Self::CloseSession { session },
            internal::Action::ExpireSession {
                session,
                attached_at,
                next_sequence,
            } => Self::ExpireSession {
                session,
                attached_at,
                next_sequence,
            },
            internal::Action::Write {
                session,
                identities,
                write,
                ..
            } => Self::Write {
                session,
                identities,
                write,
            },
            internal::Action::Reap {
                paths,
                never_used_ms,
            } => Self::Reap {
                paths,
                never_used_ms,
            },
            internal::Action::Marker { run, epoch } => Self::Marker { run, epoch },
            internal::Action::Admit {
                server,
                incarnation,
            } => Self::Admit {
                server,
                incarnation,
            },
            internal::Action::Kv(command) => Self::Kv(command),
            _ => {
                let reason = "`quorate_state::Action` has no variant for this command";
                return Err(rmp_serde::decode::Error::custom(reason).into());
            }
        })
    }
}

impl From<Command> for internal::Command {
    fn from(command: Command) -> Self {
        Self {
            time_ms: command.time_ms,
            origin: command.origin,
            rules: command.rules,
            action: command.action.into(),
        }
    }
}

impl TryFrom<internal::Command> for Command {
    type Error = CommandError;

    fn try_from(command: internal::Command) -> Result<Self, CommandError> {
        Ok(Self {
            time_ms: command.time_ms,
            origin: command.origin,
            rules: command.rules,
            action: command.action.try_into()?,
        })
    }
}

impl Command {
    /// Returns the stored form. `payload_bytes` estimates the size of the client's data, so that the buffer need not grow.
    ///
    /// # Errors
    ///
    /// [`CommandError::Encode`], which does not occur for a command that was built from a decoded request.
    pub fn encode(&self, payload_bytes: usize) -> Result<Bytes, CommandError> {
        internal::Command::from(self.clone()).encode(payload_bytes)
    }

    /// Sets the time of a stored command.
    ///
    /// # Errors
    ///
    /// [`CommandError`]: the bytes are not a command that this release reads.
    pub fn set_time(stored: &mut [u8], time_ms: i64) -> Result<(), CommandError> {
        internal::Command::set_time(stored, time_ms)
    }

    /// Reads the stored form.
    ///
    /// # Errors
    ///
    /// [`CommandError`]: the entry is damaged, comes from a later release, or has no variant in [`Action`].
    pub fn decode(stored: &[u8]) -> Result<Self, CommandError> {
        internal::Command::decode(stored)?.try_into()
    }
}

/// Reads commands in sequence, with fewer copies than [`Command::decode`].
#[derive(Debug, Default)]
pub struct CommandDecoder {
    decoder: internal::CommandDecoder,
}

impl CommandDecoder {
    /// Reads the stored form. The command may share the memory of `stored`.
    ///
    /// # Errors
    ///
    /// As [`Command::decode`].
    pub fn decode(&mut self, stored: &Bytes) -> Result<Command, CommandError> {
        self.decoder.decode(stored)?.try_into()
    }
}

impl Rules {
    /// Returns these rules without those that do not affect `action` and that earlier releases cannot read.
    #[must_use]
    pub fn for_action(self, action: &Action) -> Self {
        internal::Action::from(action.clone()).relevant_rules(self)
    }
}

impl State {
    /// Applies one command. It never fails: a refusal is a reply.
    pub fn apply(&mut self, zxid: Zxid, command: Command) -> Applied {
        self.apply_command(zxid, command.into())
    }
}
