//! Extension operations that Apache ZooKeeper lacks: ClickHouse Keeper's (codes 500 to 507),
//! LinkedIn's paginated children (71) and Quorate's own (700, 701).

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
            /// Returns the operation code.
            pub fn op(&self) -> OpCode {
                match self {
                    $(Self::$op(_) => OpCode::$op,)*
                }
            }

            /// Returns the path that the operation targets.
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
    /// An extension write or check, standalone or in a multi. Variant names are part of the
    /// server's log format.
    ExtendedWrite {
        /// Checks that the znode does not exist or does not have the given version.
        CheckNotExists(Check),
        /// Creates a znode, succeeding without a change if it exists. Returns the path.
        CreateIfNotExists(Create),
        /// Deletes a znode and all its descendants atomically. Succeeds if the znode does not
        /// exist.
        RemoveRecursive(Subtree),
        /// Checks that the znode has the given version and stat.
        CheckStat(CheckStat),
        /// Deletes a znode, succeeding without a change if it is missing, has another version or
        /// has children.
        TryRemove(Delete),
    }
}

operations! {
    /// An extension read, standalone or in a `multiRead`.
    ExtendedRead {
        /// Lists children filtered by kind. Returns the same response as `getChildren2`.
        FilteredList(FilteredList),
        /// Lists filtered children with their stats and data. Returns [`Listed`].
        FilteredListWithStatsAndData(ListWithData),
        /// Lists all descendants as full paths in breadth-first order, excluding the root.
        ListRecursive(Subtree),
        /// Lists a page of children in creation order. Returns [`Paginated`].
        GetChildrenPaginated(GetChildrenPaginated),
        /// Lists a page of children in name order. Returns [`Page`].
        GetChildrenAfter(GetChildrenAfter),
        /// Lists the changes after a zxid. Returns [`Changes`].
        GetChanges(GetChanges),
    }
}

impl ExtendedRead {
    /// Returns true if the read requests a watch on the znode's children.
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

/// The request record for a recursive listing or delete.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Subtree {
    /// The root of the subtree.
    pub path: String,
    /// The maximum number of znodes. The bits are read as unsigned; see [`Subtree::limit`].
    pub limit: i32,
}

impl Subtree {
    /// Returns the limit as an unsigned number.
    pub fn limit(&self) -> usize {
        self.limit.cast_unsigned() as usize
    }
}

/// The record of checkStat.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckStat {
    /// The znode that must exist.
    pub path: String,
    /// The expected version; -1 for any.
    pub version: i32,
    /// The expected stat. A field set to -1 matches any value.
    pub stat: Stat,
}

/// The request record for listing children filtered by kind.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FilteredList {
    /// The parent's path.
    pub path: String,
    /// Whether to set a watch on the whole child list.
    pub watch: bool,
    /// The filter: 0 for all children, 1 for non-ephemeral, 2 for ephemeral.
    pub kind: u8,
}

/// Like [`FilteredList`], but can also request the children's stats and data.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListWithData {
    /// The parent's path.
    pub path: String,
    /// Whether to set a watch on the whole child list.
    pub watch: bool,
    /// The filter; see [`FilteredList::kind`].
    pub kind: u8,
    /// Whether to return the children's stats.
    pub with_stats: bool,
    /// Whether to return the children's data.
    pub with_data: bool,
}

/// The response to [`ListWithData`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Listed {
    /// The children's names, sorted.
    pub names: Vec<String>,
    /// The parent's stat.
    pub stat: Stat,
    /// The children's stats in the order of `names`; empty if not requested.
    pub stats: Vec<Stat>,
    /// The children's data in the order of `names`; empty if not requested.
    pub data: Vec<Bytes>,
}

/// The request record for a page of children in creation order.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GetChildrenPaginated {
    /// The parent's path.
    pub path: String,
    /// The maximum number of names.
    pub limit: i32,
    /// The cursor: `(0, 0)` for the first page, then the previous [`Paginated::next`].
    pub from: (Zxid, i32),
    /// Whether to set a watch when the last page is read.
    pub watch: bool,
}

/// The response to [`GetChildrenPaginated`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Paginated {
    /// The children's names, ordered by `czxid` and then by name.
    pub names: Vec<String>,
    /// The parent's stat.
    pub stat: Stat,
    /// The cursor for the next page: the next child's `czxid` and its offset among children with
    /// that `czxid`, or [`Paginated::END`].
    pub next: (Zxid, i32),
}

impl Paginated {
    /// The cursor returned with the last page.
    pub const END: (Zxid, i32) = (Zxid(-1), -1);
}

/// The request record for a page of children in name order.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GetChildrenAfter {
    /// The parent's path.
    pub path: String,
    /// The last name of the previous page, which need not still exist; empty for the first page.
    pub after: String,
    /// The maximum number of names; may be 0.
    pub limit: i32,
    /// Whether to set a watch on the whole child list.
    pub watch: bool,
}

/// The response to [`GetChildrenAfter`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Page {
    /// The children's names, in byte order.
    pub names: Vec<String>,
    /// The parent's stat.
    pub stat: Stat,
    /// Whether there are further children.
    pub more: bool,
}

/// The request record for the changes after a zxid.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GetChanges {
    /// The znode, which need not exist.
    pub path: String,
    /// Only changes after this zxid are returned.
    pub since: Zxid,
    /// Whether to include all descendants. If false, only the znode's own changes and the creation
    /// and deletion of its children are included.
    pub recursive: bool,
    /// Whether to fill in [`Changed::znode`].
    pub with_data: bool,
}

/// The response to [`GetChanges`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Changes {
    /// The lowest `since` that this server's history covers. For a lower `since`, `changes` is
    /// empty and `up_to` equals that `since`.
    pub oldest: Zxid,
    /// The zxid up to which `changes` is complete. Pass it as `since` in the next request.
    pub up_to: Zxid,
    /// True if the server has later writes that this response does not cover.
    pub more: bool,
    /// The changes in commit order.
    pub changes: Vec<Changed>,
}

/// One change of a znode.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Changed {
    /// The zxid of the write.
    pub zxid: Zxid,
    /// An [`EventType`](crate::EventType) code; never `NodeChildrenChanged`.
    pub event_type: i32,
    /// The znode's path.
    pub path: String,
    /// The znode's data and stat as a single element, if requested and no later write has set or
    /// deleted the znode. Otherwise empty.
    pub znode: Vec<(Option<Bytes>, Stat)>,
}
