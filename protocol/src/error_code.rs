//! Error codes, as in ZooKeeper's `KeeperException.Code`.

/// An error code in the `err` field of a reply. Zero means success and has no variant.
///
/// Only ZooKeeper's server-side codes are listed. Quorate adds none, because clients fail on codes
/// they do not know.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[repr(i32)]
pub enum ErrorCode {
    /// An internal server error.
    SystemError = -1,
    /// In a failed multi: not attempted, because an earlier operation failed.
    RuntimeInconsistency = -2,
    /// The request could not be decoded, or names an unknown operation, mode or type.
    MarshallingError = -5,
    /// The server does not implement this operation.
    Unimplemented = -6,
    /// A path, create flag, TTL or reconfiguration is not valid, or the znode may not be deleted.
    BadArguments = -8,
    /// No quorum of the proposed configuration is connected and in sync.
    NewConfigNoQuorum = -13,
    /// Another reconfiguration is in progress.
    ReconfigInProgress = -14,
    /// The znode, or the parent of one to create, does not exist.
    NoNode = -101,
    /// The znode's ACL does not grant this connection the required permission.
    NoAuth = -102,
    /// The znode's version differs from the expected version.
    BadVersion = -103,
    /// An ephemeral znode cannot have children.
    NoChildrenForEphemerals = -108,
    /// The znode to create exists.
    NodeExists = -110,
    /// The znode to delete has children.
    NotEmpty = -111,
    /// The session has expired. Clients abandon the session on any reply with this code.
    SessionExpired = -112,
    /// The ACL is empty or has an invalid entry.
    InvalidAcl = -114,
    /// Authentication failed, and the connection is closed. Clients do not retry.
    AuthFailed = -115,
    /// The session moved to another connection. Quorate never sends this code; it closes the
    /// connection instead.
    SessionMoved = -118,
    /// A write was sent to a read-only server.
    NotReadOnly = -119,
    /// The connection has no watch of that type on the path.
    NoWatcher = -121,
    /// Reconfiguration is disabled.
    ReconfigDisabled = -123,
    /// The server demands authentication first; the connection is closed.
    SessionClosedRequireSaslAuth = -124,
    /// A hard quota would be exceeded.
    QuotaExceeded = -125,
    /// The server throttled the request because it was queued too long.
    ThrottledOp = -127,
}

impl ErrorCode {
    /// Every code.
    pub const ALL: [Self; 23] = [
        Self::SystemError,
        Self::RuntimeInconsistency,
        Self::MarshallingError,
        Self::Unimplemented,
        Self::BadArguments,
        Self::NewConfigNoQuorum,
        Self::ReconfigInProgress,
        Self::NoNode,
        Self::NoAuth,
        Self::BadVersion,
        Self::NoChildrenForEphemerals,
        Self::NodeExists,
        Self::NotEmpty,
        Self::SessionExpired,
        Self::InvalidAcl,
        Self::AuthFailed,
        Self::SessionMoved,
        Self::NotReadOnly,
        Self::NoWatcher,
        Self::ReconfigDisabled,
        Self::SessionClosedRequireSaslAuth,
        Self::QuotaExceeded,
        Self::ThrottledOp,
    ];

    /// Returns the value used on the wire.
    pub fn code(self) -> i32 {
        self as i32
    }

    /// The error with this number; `None` for 0 and for codes that no server sends.
    pub fn from_code(code: i32) -> Option<Self> {
        Self::ALL.into_iter().find(|error| error.code() == code)
    }
}
