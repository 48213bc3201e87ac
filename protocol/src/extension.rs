//! Operations that Apache ZooKeeper does not have: those of ClickHouse Keeper (500 to 507), LinkedIn's pages of
//! children (71), and Quorate's own (700, 701).

use bytes::{Bytes, BytesMut};
use serde::{Deserialize, Serialize};

use crate::jute;
use crate::op::OpCode;
use crate::request::{Check, Create, Delete};
use crate::types::{Stat, Zxid};

/// Declares an enum with one record for each operation, and how these cross the wire.
macro_rules! operations {
    ($(#[$doc:meta])* $name:ident { $($(#[$each:meta])* $op:ident($record:ty),)* }) => {
        $(#[$doc])*
        #[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
        pub enum $name {
            $($(#[$each])* $op($record),)*
        }

        impl $name {
            /// Its code.
            pub fn op(&self) -> OpCode {
                match self {
                    $(Self::$op(_) => OpCode::$op,)*
                }
            }

            /// The znode that it is about.
            pub fn path(&self) -> &str {
                match self {
                    $(Self::$op(record) => &record.path,)*
                }
            }

            /// `None` if `op` is none of these.
            pub(crate) fn decode_next(op: OpCode, body: &mut &[u8]) -> Result<Option<Self>, jute::Error> {
                Ok(match op {
                    $(OpCode::$op => Some(Self::$op(jute::decode_next(body)?)),)*
                    _ => None,
                })
            }

            pub(crate) fn encode(&self, out: &mut BytesMut) -> Result<(), jute::Error> {
                match self {
                    $(Self::$op(record) => jute::encode(record, out),)*
                }
            }
        }
    };
}

operations! {
    /// A write or a condition, alone or in a multi. The log has it by the name of its variant.
    ExtendedWrite {
        /// There is no such znode, or it has another version.
        CheckNotExists(Check),
        /// That the znode exists is a success that changes nothing. Answered with the path.
        CreateIfNotExists(Create),
        /// The znode and all below it, or nothing. That there is none is a success.
        RemoveRecursive(Subtree),
        /// The znode has this version and this stat.
        CheckStat(CheckStat),
        /// That the znode is missing, has another version or has children is a success that changes nothing.
        TryRemove(Delete),
    }
}

operations! {
    /// A read, alone or in a multiRead.
    ExtendedRead {
        /// Answered as getChildren2.
        FilteredList(FilteredList),
        /// Answered with [`Listed`].
        FilteredListWithStatsAndData(ListWithData),
        /// Answered with whole paths, level by level, without the top.
        ListRecursive(Subtree),
        /// Answered with [`Paginated`].
        GetChildrenPaginated(GetChildrenPaginated),
        /// Answered with [`Page`].
        GetChildrenAfter(GetChildrenAfter),
        /// Answered with [`Changes`].
        GetChanges(GetChanges),
    }
}

impl ExtendedRead {
    /// Whether it asks for a watch on the znode's children.
    pub fn wants_watch(&self) -> bool {
        match self {
            Self::FilteredList(list) => list.watch,
            Self::FilteredListWithStatsAndData(list) => list.watch,
            Self::GetChildrenPaginated(page) => page.watch,
            Self::GetChildrenAfter(page) => page.watch,
            Self::ListRecursive(_) | Self::GetChanges(_) => false,
        }
    }
}

/// A znode and all below it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Subtree {
    /// The top.
    pub path: String,
    /// The most znodes. It has no sign: see [`Subtree::limit`].
    pub limit: i32,
}

impl Subtree {
    /// As it is meant.
    pub fn limit(&self) -> usize {
        self.limit.cast_unsigned() as usize
    }
}

/// The record of checkStat.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckStat {
    /// The znode that must exist.
    pub path: String,
    /// The version it must have; -1 for any.
    pub version: i32,
    /// Each field is -1 for any.
    pub stat: Stat,
}

/// Some of a znode's children.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FilteredList {
    /// The parent.
    pub path: String,
    /// Whether to leave a watch on all its children.
    pub watch: bool,
    /// 0 all, 1 those that are not ephemeral, 2 those that are.
    pub kind: u8,
}

/// The same, with more than their names.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListWithData {
    /// The parent.
    pub path: String,
    /// Whether to leave a watch on all its children.
    pub watch: bool,
    /// As [`FilteredList::kind`].
    pub kind: u8,
    /// Whether their stats are wanted.
    pub with_stats: bool,
    /// Whether their data are wanted.
    pub with_data: bool,
}

/// The answer to that.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Listed {
    /// Sorted.
    pub names: Vec<String>,
    /// The parent's.
    pub stat: Stat,
    /// In the order of the names, or none.
    pub stats: Vec<Stat>,
    /// The same.
    pub data: Vec<Bytes>,
}

/// A page of children in the order of their creation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GetChildrenPaginated {
    /// The parent.
    pub path: String,
    /// The most names.
    pub limit: i32,
    /// Where the page begins: 0 and 0, or what the last has answered.
    pub from: (Zxid, i32),
    /// Whether the last page leaves a watch.
    pub watch: bool,
}

/// The answer to that.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Paginated {
    /// By czxid, then by name.
    pub names: Vec<String>,
    /// The parent's.
    pub stat: Stat,
    /// The czxid of the next child, and how many with the same are before it; or [`Paginated::END`].
    pub next: (Zxid, i32),
}

impl Paginated {
    /// After the last page.
    pub const END: (Zxid, i32) = (Zxid(-1), -1);
}

/// A page of children in the order of their names.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GetChildrenAfter {
    /// The parent.
    pub path: String,
    /// The last name of the page before, which need not exist; empty for the first.
    pub after: String,
    /// The most names; it may be 0.
    pub limit: i32,
    /// Whether to leave a watch on all its children.
    pub watch: bool,
}

/// The answer to that.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Page {
    /// Sorted by their bytes.
    pub names: Vec<String>,
    /// The parent's.
    pub stat: Stat,
    /// Whether there are further children.
    pub more: bool,
}

/// What has happened after a write.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GetChanges {
    /// The znode, which need not exist.
    pub path: String,
    /// The last write that is not wanted.
    pub since: Zxid,
    /// To all below it, too. Otherwise of its children only that they came and went.
    pub recursive: bool,
    /// See [`Changed::znode`].
    pub with_data: bool,
}

/// The answer to that.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Changes {
    /// The lowest `since` that this server can answer. With a lower one there are no changes, and `up_to` is that one.
    pub oldest: Zxid,
    /// These are all up to this write: the next `since`.
    pub up_to: Zxid,
    /// Whether the server has later writes.
    pub more: bool,
    /// In their order.
    pub changes: Vec<Changed>,
}

/// One change of a znode.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Changed {
    /// The write.
    pub zxid: Zxid,
    /// An [`EventType`](crate::EventType), but never that about children.
    pub event_type: i32,
    /// The znode.
    pub path: String,
    /// Its data and stat, if they are wanted and no later write has set or deleted it. Otherwise empty.
    pub znode: Vec<(Option<Bytes>, Stat)>,
}
