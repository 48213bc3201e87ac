//! Transaction and request numbers.

use std::fmt;

use serde::{Deserialize, Serialize};

/// A transaction id: the position of a write in the total order of writes. Clients only compare
/// zxids and remember the highest they have seen; 0 means none yet.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(transparent)]
pub struct Zxid(pub i64);

impl Zxid {
    /// The zxid before the first write.
    pub const ZERO: Self = Self(0);
    /// The zxid in notifications not tied to one transaction, and in replies to unimplemented
    /// operations.
    pub const NONE: Self = Self(-1);
}

impl fmt::Display for Zxid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:#x}", self.0)
    }
}

/// A request id that matches a reply to its request. The server echoes it without interpreting it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Xid(pub i32);

impl Xid {
    /// The xid of every watch notification.
    pub const NOTIFICATION: Self = Self(-1);
    /// The xid of every ping reply, regardless of the ping's own xid.
    pub const PING: Self = Self(-2);
    /// The xid that most clients use for `auth` requests.
    pub const AUTH: Self = Self(-4);
    /// The xid that the C client uses for `setWatches`.
    pub const SET_WATCHES: Self = Self(-8);
}
