//! The log, applied again: a naive tree and a table of sessions, by the rules that every replica
//! follows.
//!
//! [`Replay::apply`] says what an entry did. Whether anyone was told the truth about it is for
//! others to judge.

use std::collections::BTreeMap;

use quorate_protocol::ErrorCode;

use crate::history::{LogCommand, LogEntry, Origin, Reply};
use crate::tree::{Author, Tree};

/// A session, as the log has it.
#[derive(Clone, Debug)]
pub struct Session {
    password: u64,
    /// Of the connection that it belongs to: its last proposal that counted.
    last: Origin,
    attached_at: i64,
}

/// The effect of an entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Nothing that a client could be told of.
    Nothing,
    /// It was not the next of its connection: as if it were not in the log.
    Void,
    /// It came from a connection that has lost its session, and did nothing.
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
    /// A session was to expire that has been attached since.
    NotExpired,
    /// Nobody here knows what it did: from here on nothing can be judged.
    Unknown,
}

/// The state that all entries so far make.
#[derive(Clone, Debug, Default)]
pub struct Replay {
    pub tree: Tree,
    pub sessions: BTreeMap<i64, Session>,
}

impl Replay {
    /// Applies one entry. What it did to the tree is then among the tree's changes.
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

    /// The session belongs to whoever proposed the entry.
    fn grant(&mut self, session: i64, password: u64, entry: &LogEntry) {
        let granted = Session {
            password,
            last: entry.origin,
            attached_at: entry.zxid,
        };
        self.sessions.insert(session, granted);
    }

    /// Whether an entry is the next of the connection that the session belongs to; if not, all that it does.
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
