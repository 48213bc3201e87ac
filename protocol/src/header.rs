//! The headers in front of every request and reply.

use serde::{Deserialize, Serialize};

use crate::types::{Xid, Zxid};

/// The header of every request except the first (see [`crate::handshake`]).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RequestHeader {
    /// The request id, which the reply echoes.
    pub xid: Xid,
    /// An operation code; see [`crate::OpCode::from_code`].
    pub op: i32,
}

/// The header of every reply and notification. A body follows only if `err` is 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplyHeader {
    /// The request's xid, or one of the reserved [`Xid`]s.
    pub xid: Xid,
    /// For a write, its zxid; for a read, the last zxid that the server has applied.
    pub zxid: Zxid,
    /// 0, or an [`crate::ErrorCode`].
    pub err: i32,
}
