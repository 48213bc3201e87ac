//! Replays the log on a naive tree and session table, following the same rules as the replicas.
//!
//! [`Replay::apply`] returns the effect of an entry. Other modules check that clients received
//! matching responses.

use std::collections::BTreeMap;

use quorate_protocol::ErrorCode;

use crate::history::{LogCommand, LogEntry, Origin, Reply};
use crate::tree::{Author, Tree};

/// A session's state according to the log.
#[derive(Clone, Debug)]
pub struct Session {
    password: u64,
    /// The last accepted proposal of the connection that owns the session.
    last: Origin,
    attached_at: i64,
}

/// The effect of an entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// No effect that is reported to a client.
    Nothing,
    /// The entry was out of sequence for its connection, and is ignored.
    Void,
    /// The entry came from a connection that no longer owns the session, and had no effect.
    Moved,
    Opened {
        session: i64,
    },
    Attached {
        session: i64,
    },
    AttachRefused,
    Written(Result<Reply, ErrorCode>),
    Ended {
        session: i64,
        expired: bool,
    },
    /// An expiry was ignored because the session was reattached or wrote since, or had already
    /// ended.
    NotExpired,
    /// The command is unknown to the checker, so nothing after it can be checked.
    Unknown,
}

/// The state after all entries so far.
#[derive(Clone, Debug, Default)]
pub struct Replay {
    pub tree: Tree,
    pub sessions: BTreeMap<i64, Session>,
}

impl Replay {
    /// Applies one entry. Its modifications are appended to the tree's `changes`.
    pub fn apply(&mut self, entry: &LogEntry) -> Effect {
        let zxid = entry.zxid;
        match &entry.command {
            LogCommand::Blank => Effect::Nothing,
            LogCommand::Open {
                session, password, ..
            } => {
                self.grant(*session, *password, entry);
                Effect::Opened { session: *session }
            }
            LogCommand::Attach {
                session, password, ..
            } => match self.sessions.get(session) {
                Some(known) if known.password == *password => {
                    if known.last.connection() == entry.origin.connection() {
                        return Effect::Void;
                    }
                    self.grant(*session, *password, entry);
                    Effect::Attached { session: *session }
                }
                _ => Effect::AttachRefused,
            },
            LogCommand::Close { session } => match self.admit(*session, entry.origin) {
                Ok(()) => self.end(*session, zxid, false),
                Err(effect) => effect,
            },
            LogCommand::Expire {
                session,
                attached_at,
                next_sequence,
            } => match self.sessions.get(session) {
                Some(known)
                    if known.attached_at == *attached_at
                        && next_sequence.is_none_or(|next| next == known.last.sequence + 1) =>
                {
                    self.end(*session, zxid, true)
                }
                _ => Effect::NotExpired,
            },
            LogCommand::Write {
                session,
                identities,
                rules,
                write,
            } => {
                let author = Author {
                    zxid,
                    time_ms: entry.time_ms,
                    session: *session,
                    identities,
                    rules: *rules,
                };
                match self.admit(*session, entry.origin) {
                    Ok(()) => Effect::Written(self.tree.write(&author, write)),
                    Err(effect) => effect,
                }
            }
            LogCommand::Reap {
                paths,
                never_used_ms,
            } => {
                self.tree.reap((zxid, entry.time_ms), paths, *never_used_ms);
                Effect::Nothing
            }
            LogCommand::Configure {
                members,
                changed_ms,
            } => {
                self.tree.configure(zxid, members, *changed_ms);
                Effect::Nothing
            }
            LogCommand::Unknown { .. } => Effect::Unknown,
        }
    }

    /// Assigns the session to the connection that proposed the entry.
    fn grant(&mut self, session: i64, password: u64, entry: &LogEntry) {
        let granted = Session {
            password,
            last: entry.origin,
            attached_at: entry.zxid,
        };
        self.sessions.insert(session, granted);
    }

    /// Accepts an entry if it is next in sequence on the connection that owns the session.
    /// Otherwise returns the entry's effect as the error.
    fn admit(&mut self, session: i64, origin: Origin) -> Result<(), Effect> {
        let Some(known) = self.sessions.get_mut(&session) else {
            return Err(Effect::Written(Err(ErrorCode::SessionExpired)));
        };
        if known.last.connection() != origin.connection() {
            return Err(Effect::Moved);
        }
        if known.last.sequence + 1 != origin.sequence {
            return Err(Effect::Void);
        }
        known.last = origin;
        Ok(())
    }

    fn end(&mut self, session: i64, zxid: i64, expired: bool) -> Effect {
        self.tree.end_session(session, zxid);
        self.sessions.remove(&session);
        Effect::Ended { session, expired }
    }
}
