//! The operations that ZooKeeper does not have, as `docs/extensions.md` describes them. Answers are small here: the
//! bounds on their bytes are not known.

use std::collections::BTreeSet;
use std::sync::Arc;

use quorate_protocol::extension::{
    Changed, Changes, ExtendedRead, ExtendedWrite, GetChanges, ListWithData, Listed, Page,
    Paginated, Subtree,
};
use quorate_protocol::{Acl, ErrorCode, EventType, Id, Perms, Zxid};

use super::{Author, Change, SYSTEM, Tree, Znode, allow, parent_of, permits};
use crate::history::{CreateKind, Data, EventKind, Path, Reply, Request};

/// The ACL of a new znode that has asked for `own`.
pub(super) fn inherit(own: Option<&[Acl]>, parent: Option<&[Acl]>) -> Option<Arc<[Acl]>> {
    let mut all = own.unwrap_or_default().to_vec();
    for entry in parent.into_iter().flatten() {
        if entry.id().scheme == "inherit" && !all.contains(entry) {
            all.push(entry.clone());
        }
    }
    (!all.is_empty()).then(|| all.into())
}

impl Tree {
    pub(super) fn write_extended(
        &mut self,
        author: &Author<'_>,
        write: &ExtendedWrite,
    ) -> Result<Reply, ErrorCode> {
        use ErrorCode::{BadVersion, NoNode, NodeExists, NotEmpty};
        let path = Path::from(write.path());
        let check = |version| Request::Check {
            path: Path::clone(&path),
            version,
        };
        match write {
            ExtendedWrite::CheckNotExists(it) => match self.part(author, &check(it.version)) {
                Ok(_) => Err(NodeExists),
                Err(NoNode | BadVersion) => Ok(Reply::Nothing),
                refused => refused,
            },
            ExtendedWrite::CheckStat(it) => {
                self.part(author, &check(it.version))?;
                let [wanted, actual] = [it.stat, self.found(&path)?.stat].map(serde_json::to_value);
                let (wanted, actual) = (wanted.unwrap_or_default(), actual.unwrap_or_default());
                let mut fields = wanted.as_object().into_iter().flatten();
                let is_so = fields.all(|(name, value)| *value == -1 || *value == actual[name]);
                is_so.then_some(Reply::Nothing).ok_or(BadVersion)
            }
            ExtendedWrite::CreateIfNotExists(it) => {
                let kind =
                    CreateKind::from_flags(it.flags, None).filter(|kind| !kind.is_sequential());
                let (kind, data) = (kind.ok_or(ErrorCode::BadArguments)?, Data(it.data.clone()));
                match self.create(author, &path, &data, kind, Some(&it.acl)) {
                    Ok(_) | Err(NodeExists) => Ok(Reply::Path(path)),
                    Err(code) => Err(code),
                }
            }
            ExtendedWrite::TryRemove(it) => match self.delete(author, &path, it.version) {
                Err(NoNode | BadVersion | NotEmpty) => Ok(Reply::Nothing),
                deleted => deleted,
            },
            ExtendedWrite::RemoveRecursive(top) => {
                self.remove_all(author, top).map(|()| Reply::Nothing)
            }
        }
    }

    fn remove_all(&mut self, author: &Author<'_>, top: &Subtree) -> Result<(), ErrorCode> {
        let parent = parent_of(&top.path).filter(|_| !SYSTEM.contains(&&*top.path));
        let Some(parent) = self.znode(parent.ok_or(ErrorCode::BadArguments)?) else {
            return Ok(());
        };
        allow(author, parent, Perms::DELETE)?;
        let itself = self.znodes.get_key_value(&*top.path);
        let all: Vec<_> = itself
            .into_iter()
            .chain(self.descendants(&top.path))
            .collect();
        if all.len() > top.limit().max(1) {
            return Err(ErrorCode::NotEmpty);
        }
        all.iter()
            .try_for_each(|(_, znode)| allow(author, znode, Perms::DELETE))?;
        let all: Vec<Path> = all.into_iter().map(|(path, _)| Path::clone(path)).collect();
        for path in all.iter().rev() {
            self.remove(path, author.zxid);
        }
        Ok(())
    }

    /// Answers a list. `past` has all changes up to the write `now`; `oldest` is what the server has said of its history.
    pub(crate) fn read_extended(
        &self,
        read: &ExtendedRead,
        identities: &[Id],
        (past, oldest, now): (&[(i64, Change)], Zxid, Zxid),
    ) -> Result<Reply, ErrorCode> {
        let path = read.path();
        let may_read = |znode: &Znode| permits(znode.acl.as_deref(), Perms::READ, identities);
        let opened = || {
            let znode = self.found(path)?;
            may_read(znode)
                .then_some(znode.stat)
                .ok_or(ErrorCode::NoAuth)
        };
        let child = |name: Path| {
            (
                name.to_string(),
                &self.znodes[&*format!("{}{name}", super::below(path))],
            )
        };
        let mut children: Vec<_> = self.children(path).into_iter().map(child).collect();
        let names = |some: &[(String, &Znode)]| some.iter().map(|(name, _)| name.clone()).collect();
        let limit = |limit: i32| usize::try_from(limit).map_err(|_| ErrorCode::BadArguments);
        Ok(match read {
            ExtendedRead::FilteredList(list) => {
                let list = ListWithData {
                    path: path.to_owned(),
                    watch: false,
                    kind: list.kind,
                    with_stats: false,
                    with_data: false,
                };
                let list = ExtendedRead::FilteredListWithStatsAndData(list);
                match self.read_extended(&list, identities, (past, oldest, now))? {
                    Reply::Listed(it) => Reply::Children {
                        names: it.names.into_iter().map(Path::from).collect(),
                        stat: Some(it.stat),
                    },
                    other => other,
                }
            }
            ExtendedRead::FilteredListWithStatsAndData(list) => {
                let stat = opened()?;
                if (list.kind > 0 || list.with_stats || list.with_data)
                    && !children.iter().all(|it| may_read(it.1))
                {
                    return Err(ErrorCode::NoAuth);
                }
                children.retain(|(_, znode)| {
                    list.kind == 0 || znode.kind.is_ephemeral() == (list.kind == 2)
                });
                let znodes =
                    |are_wanted: bool| children.iter().filter(move |_| are_wanted).map(|it| it.1);
                Reply::Listed(Box::new(Listed {
                    names: names(&children),
                    stat,
                    stats: znodes(list.with_stats).map(|it| it.stat).collect(),
                    data: znodes(list.with_data)
                        .map(|it| it.data.0.clone().unwrap_or_default())
                        .collect(),
                }))
            }
            ExtendedRead::ListRecursive(top) => {
                opened()?;
                let mut names: Vec<Path> = Vec::new();
                for (below, znode) in self.descendants(path) {
                    let is_reached =
                        |parent: &str| parent == path || names.iter().any(|it| **it == *parent);
                    if may_read(znode) && parent_of(below).is_some_and(is_reached) {
                        names.push(Path::clone(below));
                    }
                }
                names.sort_by_key(|path| path.matches('/').count());
                names.truncate(top.limit());
                names.sort();
                Reply::Children { names, stat: None }
            }
            ExtendedRead::GetChildrenAfter(page) => {
                children.retain(|(name, _)| *name > page.after);
                let (first, rest) = children.split_at(limit(page.limit)?.min(children.len()));
                Reply::Page(Box::new(Page {
                    names: names(first),
                    stat: opened()?,
                    more: !rest.is_empty(),
                }))
            }
            ExtendedRead::GetChildrenPaginated(page) => {
                children.sort_by_key(|(_, znode)| znode.stat.czxid);
                let place = |at: usize| {
                    let czxid = children[at].1.stat.czxid;
                    let before = children[..at].iter().filter(|it| it.1.stat.czxid == czxid);
                    (czxid, i32::try_from(before.count()).unwrap_or(0))
                };
                let count = children.len();
                let first = (0..count)
                    .find(|at| place(*at) >= page.from)
                    .unwrap_or(count);
                let end = count.min(first + limit(page.limit)?);
                let next = if end < count {
                    place(end)
                } else {
                    Paginated::END
                };
                Reply::Paginated(Box::new(Paginated {
                    names: names(&children[first..end]),
                    stat: opened()?,
                    next,
                }))
            }
            ExtendedRead::GetChanges(asked) if asked.since > now => {
                return Err(ErrorCode::BadArguments);
            }
            ExtendedRead::GetChanges(asked) => {
                let is_kept = asked.since >= oldest;
                let later = past
                    .iter()
                    .filter(|(zxid, _)| is_kept && *zxid > asked.since.0);
                let changes = later
                    .filter_map(|(zxid, change)| self.told(asked, identities, Zxid(*zxid), change));
                let mut changes: Vec<Changed> = changes.collect();
                // Only a znode's last change has its data, also within one write.
                let mut seen = BTreeSet::new();
                for change in changes.iter_mut().rev() {
                    if !seen.insert(change.path.clone()) {
                        change.znode.clear();
                    }
                }
                let up_to = if is_kept { now } else { asked.since };
                Reply::Changes(Box::new(Changes {
                    oldest,
                    up_to,
                    more: !is_kept,
                    changes,
                }))
            }
        })
    }

    /// What is told of one change, if anything.
    fn told(
        &self,
        asked: &GetChanges,
        identities: &[Id],
        zxid: Zxid,
        change: &Change,
    ) -> Option<Changed> {
        let is_child =
            parent_of(&change.path) == Some(&asked.path) && change.kind != EventKind::DataChanged;
        let is_below = change.path.starts_with(&super::below(&asked.path));
        let acl = match *change.path == *asked.path || asked.recursive && is_below {
            true => &change.acl,
            false => is_child.then_some(&change.parent_acl)?,
        };
        let may_read = |acl: &Option<Arc<[Acl]>>| permits(acl.as_deref(), Perms::READ, identities);
        let event = match change.kind {
            EventKind::Created => EventType::NodeCreated,
            EventKind::Deleted => EventType::NodeDeleted,
            _ => EventType::NodeDataChanged,
        };
        let znode = self
            .znode(&change.path)
            .filter(|_| asked.with_data && event != EventType::NodeDeleted);
        let znode = znode.filter(|it| it.stat.mzxid == zxid && may_read(&it.acl));
        may_read(acl).then(|| Changed {
            zxid,
            event_type: event.code(),
            path: change.path.to_string(),
            znode: znode
                .iter()
                .map(|it| (it.data.0.clone(), it.stat))
                .collect(),
        })
    }
}
