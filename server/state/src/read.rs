//! Reads, served directly from the tree. Responses borrow from it where possible.
//!
//! Paths are not validated: as in ZooKeeper, a malformed path matches no znode, and the empty path is the root.
//! Existence is checked before permissions.

use std::borrow::Cow;

use quorate_protocol::extension::{Changed, ExtendedRead};
use quorate_protocol::multi::{MultiResult, ReadOp};
use quorate_protocol::{Id, OpCode, Perms, Response, SessionId, Stat};

use crate::error::OpError;
use crate::state::State;
use crate::tree::acl::masked;
use crate::tree::nodes::NodeId;
use crate::tree::znode::Znode;

/// The approximate size limit of a multiRead response, since a 1 MB frame can request 60,000 reads of 1 MB each. It
/// equals the default limit on a client's unsent bytes. Java clients reject responses above 1 MB anyway.
const MULTI_READ_BYTES_MAX: usize = 16 << 20;

/// A multiRead fails if it has examined more znodes and changes than this when its next operation starts. The size
/// limit does not bound that work, and no write is applied during it.
const MULTI_READ_LOOKS_MAX: usize = 2_000_000;

/// The maximum size of a page, small enough for every client to accept.
pub(crate) const PAGE_BYTES_MAX: usize = 1_000_000;

/// A client's read request, with the paths as sent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Query {
    Exists {
        path: String,
    },
    GetData {
        path: String,
    },
    GetAcl {
        path: String,
    },
    GetChildren {
        path: String,
    },
    GetChildren2 {
        path: String,
    },
    /// Counts the descendants, in time proportional to their number.
    GetAllChildrenNumber {
        path: String,
    },
    GetEphemerals {
        /// Null, blank and `/` mean all.
        prefix: Option<String>,
    },
    MultiRead(Vec<ReadOp>),
    Extended(ExtendedRead),
}

impl Query {
    /// Converts one operation of a multiRead to a standalone query.
    pub fn of_part(op: &ReadOp) -> Self {
        match op.clone() {
            ReadOp::GetData(r) => Self::GetData { path: r.path },
            ReadOp::GetChildren(r) => Self::GetChildren { path: r.path },
            ReadOp::Exists(r) => Self::Exists { path: r.path },
            ReadOp::GetChildren2(r) => Self::GetChildren2 { path: r.path },
            ReadOp::Extended(read) => Self::Extended(read),
        }
    }
}

/// The reader, with its permissions.
#[derive(Clone, Copy, Debug)]
pub struct Reader<'a> {
    pub identities: &'a [Id],
    pub session: SessionId,
    pub skip_acl: bool,
}

impl State {
    /// Answers a query from the current state.
    ///
    /// # Errors
    ///
    /// [`OpError::NoNode`], [`OpError::NoAuth`], [`OpError::BadArguments`], and [`OpError::AnswerTooLarge`] for a
    /// multiRead.
    pub fn read(&self, query: &Query, reader: &Reader<'_>) -> Result<Response<'_>, OpError> {
        self.read_within(query, reader, usize::MAX)
    }

    /// Like [`Self::read`], with a limit on the size of the response.
    ///
    /// # Errors
    ///
    /// The same, and [`OpError::AnswerTooLarge`] for any list.
    pub fn read_within(
        &self,
        query: &Query,
        reader: &Reader<'_>,
        bytes_max: usize,
    ) -> Result<Response<'_>, OpError> {
        match self.answer(query, reader, bytes_max)? {
            list @ (Response::Strings(_) | Response::Children { .. })
                if answer_bytes(&list, 4) > bytes_max =>
            {
                Err(OpError::AnswerTooLarge)
            }
            answer => Ok(answer),
        }
    }

    fn answer(
        &self,
        query: &Query,
        reader: &Reader<'_>,
        bytes_max: usize,
    ) -> Result<Response<'_>, OpError> {
        let nodes = self.tree.nodes();
        match query {
            Query::Exists { path } if path.contains('\0') => Err(OpError::BadArguments),
            Query::Exists { path } => {
                let (id, znode) = self.readable(path, reader)?;
                Ok(Response::Stat(nodes.stat_of(id, &znode)))
            }
            Query::GetData { path } => {
                let (id, znode) = self.readable(path, reader)?;
                Ok(Response::Data {
                    data: znode.data.map(Cow::Borrowed),
                    stat: nodes.stat_of(id, &znode),
                })
            }
            Query::GetAcl { path } => self.read_acl(path, reader),
            Query::GetChildren { path } => {
                let (id, _) = self.readable(path, reader)?;
                Ok(Response::Strings(self.children(id)))
            }
            Query::GetChildren2 { path } => {
                let (id, znode) = self.readable(path, reader)?;
                Ok(Response::Children {
                    children: self.children(id),
                    stat: nodes.stat_of(id, &znode),
                })
            }
            Query::GetAllChildrenNumber { path } => {
                let (id, _) = self.readable(path, reader)?;
                let count = match id {
                    // The root itself counts twice.
                    NodeId::ROOT => self.tree.totals().znodes - 2,
                    id => nodes.subtree(id).skip(1).count() as u64,
                };
                Ok(Response::Count(i32::try_from(count).unwrap_or(i32::MAX)))
            }
            Query::GetEphemerals { prefix } => {
                let prefix = prefix.as_deref().filter(|prefix| !prefix.trim().is_empty());
                let paths = self.tree.unsorted_ephemerals_of(reader.session);
                let paths = paths.filter(|path| prefix.is_none_or(|it| path.starts_with(it)));
                sorted_within(paths, bytes_max).map(Response::Strings)
            }
            Query::MultiRead(ops) => {
                self.read_all(ops, reader, bytes_max.min(MULTI_READ_BYTES_MAX))
            }
            Query::Extended(read) => self.read_extended(read, reader, bytes_max),
        }
    }

    /// Executes a multiRead, in which each operation succeeds or fails independently.
    fn read_all(
        &self,
        ops: &[ReadOp],
        reader: &Reader<'_>,
        mut room: usize,
    ) -> Result<Response<'_>, OpError> {
        let (mut results, mut looks) = (Vec::new(), 0);
        for op in ops {
            if looks > MULTI_READ_LOOKS_MAX {
                return Err(OpError::AnswerTooLarge);
            }
            if let ReadOp::Extended(read) = op {
                looks += self.looks_of(read, reader);
            }
            let answer = self.read_within(&Query::of_part(op), reader, room);
            // Count a header, a stat, and the memory that each name takes until it is sent.
            let bytes = 80 + answer.as_ref().map_or(0, |answer| answer_bytes(answer, 24));
            if bytes > room || answer == Err(OpError::AnswerTooLarge) {
                return Err(OpError::AnswerTooLarge);
            }
            room -= bytes;
            results.push(match (op, answer) {
                (_, Err(error)) => MultiResult::Error(Some(error.code())),
                (_, Ok(Response::Data { data, stat })) => MultiResult::GetData { data, stat },
                (ReadOp::GetChildren(_), Ok(Response::Strings(children))) => {
                    MultiResult::GetChildren { children }
                }
                // This includes filtered lists, as in ClickHouse Keeper.
                (_, Ok(list @ Response::Children { .. })) => {
                    MultiResult::Extended(OpCode::GetChildren2, list)
                }
                (ReadOp::Extended(read), Ok(answer)) => MultiResult::Extended(read.op(), answer),
                (_, Ok(stat)) => MultiResult::Extended(OpCode::Exists, stat),
            });
        }
        Ok(Response::Multi(results))
    }

    /// Digest hashes are masked unless the reader may change the ACL.
    fn read_acl(&self, path: &str, reader: &Reader<'_>) -> Result<Response<'_>, OpError> {
        let (id, znode) = self.allowed(path, Perms::READ.union(Perms::ADMIN), reader)?;
        let acl = self.tree.acl(id);
        let is_admin = self
            .tree
            .allows(&znode, Perms::ADMIN, reader.identities, reader.skip_acl);
        Ok(Response::Acl {
            acl: match is_admin {
                true => acl.iter().cloned().map(Into::into).collect(),
                false => masked(acl),
            },
            stat: self.tree.nodes().stat_of(id, &znode),
        })
    }

    pub(crate) fn readable(
        &self,
        path: &str,
        reader: &Reader<'_>,
    ) -> Result<(NodeId, Znode<'_>), OpError> {
        self.allowed(path, Perms::READ, reader)
    }

    fn allowed(
        &self,
        path: &str,
        wanted: Perms,
        reader: &Reader<'_>,
    ) -> Result<(NodeId, Znode<'_>), OpError> {
        let found = self.tree.find(path).ok_or(OpError::NoNode)?;
        let znode = self.tree.nodes().znode(found.id);
        if !self
            .tree
            .allows(&znode, wanted, reader.identities, reader.skip_acl)
        {
            return Err(OpError::NoAuth);
        }
        Ok((found.id, znode))
    }

    fn children(&self, id: NodeId) -> Vec<Cow<'_, str>> {
        let nodes = self.tree.nodes();
        let mut children = Vec::with_capacity(nodes.child_count(id) as usize);
        children.extend(
            self.tree
                .children_after(id, "")
                .map(|id| Cow::Borrowed(nodes.name(id))),
        );
        children
    }
}

/// Collects and sorts paths. Stops at the first path that makes the response larger than `bytes_max`.
fn sorted_within<'a>(
    paths: impl Iterator<Item = String>,
    mut bytes_max: usize,
) -> Result<Vec<Cow<'a, str>>, OpError> {
    let mut sorted = Vec::new();
    for path in paths {
        let left = bytes_max.checked_sub(4 + path.len());
        bytes_max = left.ok_or(OpError::AnswerTooLarge)?;
        sorted.push(Cow::Owned(path));
    }
    sorted.sort_unstable();
    Ok(sorted)
}

/// Estimates the size of a response, excluding its stat, with an overhead of `per_name` bytes per name.
pub fn answer_bytes(answer: &Response<'_>, per_name: usize) -> usize {
    let of_names = |names: &[String]| -> usize { names.iter().map(|it| per_name + it.len()).sum() };
    let of_data = |data: Option<&[u8]>| data.map_or(0, <[u8]>::len);
    match answer {
        Response::Data { data, .. } => of_data(data.as_deref()),
        Response::Strings(names)
        | Response::Children {
            children: names, ..
        } => names.iter().map(|name| per_name + name.len()).sum(),
        Response::Listed(listed) => {
            let data = listed.data.iter().map(|data| per_name + data.len());
            of_names(&listed.names) + listed.stats.len() * Stat::JUTE_BYTES + data.sum::<usize>()
        }
        Response::Page(page) => of_names(&page.names),
        Response::Paginated(page) => of_names(&page.names),
        Response::Changes(answer) => {
            let of_change = |change: &Changed| {
                let znode = change.znode.first();
                let znode =
                    znode.map_or(0, |(data, _)| Stat::JUTE_BYTES + of_data(data.as_deref()));
                16 + per_name + change.path.len() + znode
            };
            answer.changes.iter().map(of_change).sum()
        }
        _ => 0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_of_paths_is_sorted_and_built_only_up_to_its_limit() {
        let paths = ["/b", "/a/b", "/a-b"].map(str::to_owned);
        let sorted = sorted_within(paths.into_iter(), 22).unwrap();
        assert_eq!(sorted, ["/a-b", "/a/b", "/b"]);
        let mut paths = (0..10).map(|number| format!("/{number}"));
        assert_eq!(sorted_within(&mut paths, 17), Err(OpError::AnswerTooLarge));
        assert_eq!(paths.count(), 7);
    }
}
