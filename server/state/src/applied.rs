//! The result of applying one command.

use std::sync::Arc;

use quorate_protocol::{Acl, Password, Response, SessionId, Zxid};

use crate::command::Connection;
use crate::error::OpError;
use crate::kv;

/// The result of one command: the reply to its origin, and its changes to the tree and to a
/// session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Applied {
    pub reply: Reply,
    /// In the order in which watches fire. Empty when the command was refused.
    pub changes: Vec<Change>,
    pub session: Option<SessionEvent>,
}

/// The reply to the origin of a command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reply {
    /// The reply to `OpenSession` and `AttachSession`; `None` if the session does not exist or the
    /// password is wrong.
    Session(Option<SessionGrant>),
    /// The reply to a write or `CloseSession`.
    Write(Result<Response<'static>, OpError>),
    /// No reply, because the command did not come from a client.
    Nobody,
    /// The command was out of sequence for its connection and was ignored, as if it were not in the
    /// log.
    Void,
    /// The reply to a key-value command.
    Kv(Result<kv::Answer, kv::Error>),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SessionGrant {
    pub session: SessionId,
    pub password: Password,
    pub timeout_ms: i32,
}

/// One change to the tree, with the ACLs that determine which clients may be notified.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    pub kind: ChangeKind,
    pub path: Arc<str>,
    /// The znode's ACL: the new one for a create, the last one for a delete. Empty allows everyone.
    pub acl: Arc<[Acl]>,
    /// The parent's ACL, for the children event. Unused for `DataChanged`.
    pub parent_acl: Arc<[Acl]>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChangeKind {
    Created,
    Deleted,
    DataChanged,
}

/// A change to a session, for the code that manages its timer and its connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SessionEvent {
    /// The session was opened or attached to a connection. Its timer restarts with this timeout.
    Attached {
        session: SessionId,
        connection: Connection,
        timeout_ms: i32,
        /// The zxid of the attaching command, which an expiry must match.
        attached_at: Zxid,
        /// The session's previous connection, which must be closed.
        from: Option<Connection>,
    },
    /// The session was active after the leader proposed its expiry, so it stays open.
    Spared { session: SessionId },
    /// Closed by its client, or expired.
    Ended {
        session: SessionId,
        connection: Connection,
        expired: bool,
    },
}
