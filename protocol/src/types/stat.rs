//! The metadata of a znode.

use serde::{Deserialize, Serialize};

use super::Zxid;

/// A znode's metadata, with the same fields in the same order as `Stat` in `zookeeper.jute`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stat {
    /// The zxid of the write that created the znode.
    pub czxid: Zxid,
    /// The zxid of the write that last set the data.
    pub mzxid: Zxid,
    /// The creation time in Unix milliseconds, by the leader's clock.
    pub ctime: i64,
    /// The time of the last data change in Unix milliseconds, by the leader's clock.
    pub mtime: i64,
    /// The number of changes to the data.
    pub version: i32,
    /// The number of child creations and deletions.
    pub cversion: i32,
    /// The number of changes to the ACL.
    pub aversion: i32,
    /// The owning session of an ephemeral znode; 0 for every other kind, including containers and
    /// TTL znodes.
    pub ephemeral_owner: i64,
    /// The length of the data in bytes; 0 for null data.
    pub data_length: i32,
    /// The number of children.
    pub num_children: i32,
    /// The zxid of the write that last added or removed a child.
    pub pzxid: Zxid,
}

impl Stat {
    /// The length of its jute encoding.
    pub const JUTE_BYTES: usize = 68;
}
