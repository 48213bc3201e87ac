//! Lists that ZooKeeper does not have: filtered, with data, of a whole subtree, and in pages.

use std::borrow::Cow;

use bytes::Bytes;
use quorate_protocol::extension::{
    ExtendedRead, GetChildrenAfter, GetChildrenPaginated, ListWithData, Listed, Page, Paginated,
    Subtree,
};
use quorate_protocol::{Perms, Response, Stat, Zxid};

use crate::error::OpError;
use crate::history::LOOKED_AT_MAX;
use crate::read::{PAGE_BYTES_MAX, Reader};
use crate::state::State;
use crate::tree::nodes::NodeId;
use crate::tree::sorted::{MANY, Order};
use crate::tree::znode::Kind;

/// A subtree's list ends here, whatever limit is asked for.
const PATHS_MAX: usize = 100_000;

/// What a page has beside its names.
const PAGE_FRAME_BYTES: usize = 100;

/// What is left of the bytes that an answer may have.
struct Room(usize);

impl Room {
    /// For a string or a buffer of this length.
    fn take(&mut self, length: usize) -> Result<(), OpError> {
        self.0 = self
            .0
            .checked_sub(4 + length)
            .ok_or(OpError::AnswerTooLarge)?;
        Ok(())
    }
}

impl State {
    pub(crate) fn read_extended(
        &self,
        read: &ExtendedRead,
        reader: &Reader<'_>,
        bytes_max: usize,
    ) -> Result<Response<'_>, OpError> {
        let page = Room(
            PAGE_BYTES_MAX
                .min(bytes_max)
                .saturating_sub(PAGE_FRAME_BYTES),
        );
        Ok(match read {
            ExtendedRead::FilteredList(list) => {
                let list = ListWithData {
                    path: list.path.clone(),
                    watch: list.watch,
                    kind: list.kind,
                    with_stats: false,
                    with_data: false,
                };
                let Listed { names, stat, .. } = self.filtered(&list, reader, Room(bytes_max))?;
                let children = names.into_iter().map(Cow::Owned).collect();
                Response::Children { children, stat }
            }
            ExtendedRead::FilteredListWithStatsAndData(list) => {
                Response::Listed(self.filtered(list, reader, Room(bytes_max))?.into())
            }
            ExtendedRead::ListRecursive(top) => {
                Response::Strings(self.descendants(top, reader, Room(bytes_max))?)
            }
            ExtendedRead::GetChildrenPaginated(asked) => {
                Response::Paginated(self.page_by_czxid(asked, reader, page)?.into())
            }
            ExtendedRead::GetChildrenAfter(asked) => {
                Response::Page(self.page_by_name(asked, reader, page)?.into())
            }
            ExtendedRead::GetChanges(asked) => {
                Response::Changes(self.changes(asked, reader, bytes_max)?.into())
            }
        })
    }

    /// At how many znodes or changes a read may look without having them in its answer.
    pub(crate) fn looks_of(&self, read: &ExtendedRead, reader: &Reader<'_>) -> usize {
        let nodes = self.tree.nodes();
        let find = |path: &str| self.readable(path, reader).ok().map(|(id, _)| id);
        let children = |path: &str| find(path).map_or(0, |id| nodes.child_count(id) as usize);
        match read {
            ExtendedRead::FilteredList(list) => children(&list.path),
            ExtendedRead::FilteredListWithStatsAndData(list) => children(&list.path),
            ExtendedRead::GetChildrenPaginated(asked) => children(&asked.path),
            ExtendedRead::GetChildrenAfter(asked) => children(&asked.path).min(MANY),
            ExtendedRead::ListRecursive(top) => {
                find(&top.path).map_or(0, |id| nodes.subtree(id).count())
            }
            ExtendedRead::GetChanges(_) => LOOKED_AT_MAX,
        }
    }

    fn filtered(
        &self,
        list: &ListWithData,
        reader: &Reader<'_>,
        mut room: Room,
    ) -> Result<Listed, OpError> {
        let ephemeral = [None, Some(false), Some(true)].get(usize::from(list.kind));
        let ephemeral = *ephemeral.ok_or(OpError::BadArguments)?;
        let (nodes, (id, parent)) = (self.tree.nodes(), self.readable(&list.path, reader)?);
        let mut listed = Listed {
            names: Vec::new(),
            stat: nodes.stat_of(id, &parent),
            stats: Vec::new(),
            data: Vec::new(),
        };
        let tells_more = ephemeral.is_some() || list.with_stats || list.with_data;
        for child in self.tree.children_after(id, "") {
            let znode = nodes.znode(child);
            if tells_more && !self.may_read(child, reader) {
                return Err(OpError::NoAuth);
            }
            if ephemeral.is_some_and(|wanted| wanted != matches!(znode.kind, Kind::Ephemeral(_))) {
                continue;
            }
            room.take(znode.name.len())?;
            listed.names.push(nodes.name(child).to_owned());
            if list.with_stats {
                room.take(Stat::JUTE_BYTES)?;
                listed.stats.push(nodes.stat_of(child, &znode));
            }
            if list.with_data {
                room.take(znode.data_len())?;
                // Keeper has no null, and its clients take none.
                listed
                    .data
                    .push(Bytes::copy_from_slice(znode.data.unwrap_or_default()));
            }
        }
        Ok(listed)
    }

    fn descendants(
        &self,
        top: &Subtree,
        reader: &Reader<'_>,
        mut room: Room,
    ) -> Result<Vec<Cow<'_, str>>, OpError> {
        let (id, _) = self.readable(&top.path, reader)?;
        let limit = top.limit().min(PATHS_MAX);
        let mut found = vec![(id, top.path.trim_end_matches('/').to_owned())];
        let mut next = 0;
        while next < found.len() && found.len() <= limit {
            let children = self.tree.children_after(found[next].0, "");
            let readable = children.filter(|child| self.may_read(*child, reader));
            for child in readable.take(limit + 1 - found.len()) {
                let path = format!("{}/{}", found[next].1, self.tree.nodes().name(child));
                room.take(path.len())?;
                found.push((child, path));
            }
            next += 1;
        }
        Ok(found
            .into_iter()
            .skip(1)
            .map(|(_, path)| path.into())
            .collect())
    }

    fn page_by_name(
        &self,
        asked: &GetChildrenAfter,
        reader: &Reader<'_>,
        room: Room,
    ) -> Result<Page, OpError> {
        let limit = usize::try_from(asked.limit).map_err(|_| OpError::BadArguments)?;
        let (id, parent) = self.readable(&asked.path, reader)?;
        let (names, next) = self.page(self.tree.children_after(id, &asked.after), limit, room);
        Ok(Page {
            names,
            stat: self.tree.nodes().stat_of(id, &parent),
            more: next.is_some(),
        })
    }

    fn page_by_czxid(
        &self,
        asked: &GetChildrenPaginated,
        reader: &Reader<'_>,
        room: Room,
    ) -> Result<Paginated, OpError> {
        let (Zxid(czxid), offset) = asked.from;
        let (Ok(limit @ 1..), Ok(offset)) = (usize::try_from(asked.limit), usize::try_from(offset))
        else {
            return Err(OpError::BadArguments);
        };
        let (nodes, (id, parent)) = (self.tree.nodes(), self.readable(&asked.path, reader)?);
        let from = |czxid| self.tree.children(id, Order::Czxid, (czxid, b""));
        let rest = from(czxid).enumerate();
        let rest =
            rest.skip_while(|(at, child)| *at < offset && nodes.znode(*child).czxid == czxid);
        let (names, next) = self.page(rest.map(|(_, child)| child), limit, room);
        let next = next.map_or(Paginated::END, |next| {
            let czxid = nodes.znode(next).czxid;
            let before = from(czxid).take_while(|child| *child != next).count();
            (Zxid(czxid), i32::try_from(before).unwrap_or(i32::MAX))
        });
        let stat = nodes.stat_of(id, &parent);
        Ok(Paginated { names, stat, next })
    }

    /// The first of these names, one at least unless the limit is 0, and the child that follows them.
    fn page(
        &self,
        children: impl Iterator<Item = NodeId>,
        limit: usize,
        mut room: Room,
    ) -> (Vec<String>, Option<NodeId>) {
        let mut names = Vec::new();
        for child in children {
            let name = self.tree.nodes().name(child);
            if names.len() == limit || room.take(name.len()).is_err() && !names.is_empty() {
                return (names, Some(child));
            }
            names.push(name.to_owned());
        }
        (names, None)
    }

    fn may_read(&self, id: NodeId, reader: &Reader<'_>) -> bool {
        let znode = self.tree.nodes().znode(id);
        self.tree
            .allows(&znode, Perms::READ, reader.identities, reader.skip_acl)
    }
}
