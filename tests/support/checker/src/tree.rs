//! A minimal model of the znode tree: a map from paths to znodes.
//!
//! The model applies ZooKeeper's rules to writes ([`Tree::write`]) and reads. It was written from
//! the rules, independently of the server's tree, so that the two can be compared. It does not
//! implement quotas; [`Tree::has_quotas`] reports when that matters.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_protocol::{Acl, AclEntry, ErrorCode, Id, Perms, Stat, ZnodePath, Zxid};

use crate::history::{CreateKind, Data, EventKind, PartResult, Path, Reply, Request, Rules};

mod extensions;

const CONFIG: &str = "/zookeeper/config";
const QUOTA: &str = "/zookeeper/quota";
/// System znodes, which cannot be deleted.
const SYSTEM: [&str; 4] = ["/", "/zookeeper", QUOTA, CONFIG];

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Znode {
    pub data: Data,
    /// `None` is the open ACL.
    pub acl: Option<Arc<[Acl]>>,
    pub kind: CreateKind,
    pub stat: Stat,
    /// How many children were ever created: the next sequence number.
    pub created: u64,
}

/// A change of one znode, as watches see it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    /// Never [`EventKind::ChildrenChanged`], which is derived from creates and deletes.
    pub kind: EventKind,
    pub path: Path,
    /// The znode's ACL: the initial one for a create, the last one for a delete.
    pub acl: Option<Arc<[Acl]>>,
    /// The parent's ACL, if its children changed.
    pub parent_acl: Option<Arc<[Acl]>>,
}

/// The context of a write: its zxid, time, author and the settings in effect.
#[derive(Clone, Copy, Debug)]
pub struct Author<'a> {
    pub zxid: i64,
    pub time_ms: i64,
    pub session: i64,
    pub identities: &'a [Id],
    pub rules: Rules,
}

#[derive(Clone, Debug)]
pub struct Tree {
    znodes: BTreeMap<Path, Znode>,
    /// All changes in order, until the caller drains them.
    pub changes: Vec<Change>,
    /// The undo log of the multi in progress: each znode's state before each step.
    undo: Option<Vec<(Path, Option<Znode>)>>,
}

/// The tree of a new ensemble.
impl Default for Tree {
    fn default() -> Self {
        let system = [("/", 1), ("/zookeeper", 2), (QUOTA, 0), (CONFIG, 0)];
        let mut znodes: BTreeMap<Path, Znode> = system
            .map(|(path, children)| (path.into(), Znode::with(children)))
            .into();
        if let Some(config) = znodes.get_mut(CONFIG) {
            config.acl = Some([Acl::world(Perms::READ)].into());
            config.stat.aversion = -1;
        }
        Self {
            znodes,
            changes: Vec::new(),
            undo: None,
        }
    }
}

impl Tree {
    #[must_use]
    pub fn znode(&self, path: &str) -> Option<&Znode> {
        self.znodes.get(path)
    }

    pub fn znodes(&self) -> impl Iterator<Item = (&Path, &Znode)> {
        self.znodes.iter()
    }

    /// Returns the paths of the ephemerals that a session owns.
    pub fn ephemerals_of(&self, session: i64) -> impl Iterator<Item = &Path> {
        let owned = self.znodes.iter();
        let owned = owned.filter(move |(_, znode)| znode.stat.ephemeral_owner == session);
        owned.map(|(path, _)| path)
    }

    /// Returns true if a quota was ever set, so the server may reject writes that this model
    /// accepts.
    #[must_use]
    pub fn has_quotas(&self) -> bool {
        self.znodes[QUOTA].created > 0
    }

    /// The names of the children, sorted.
    #[must_use]
    pub fn children(&self, path: &str) -> Vec<Path> {
        let prefix = below(path);
        self.descendants(path)
            .map(|(path, _)| &path[prefix.len()..])
            .filter(|name| !name.contains('/'))
            .map(Path::from)
            .collect()
    }

    pub fn descendants(&self, path: &str) -> impl Iterator<Item = (&Path, &Znode)> {
        let prefix = below(path);
        let first: Path = prefix.as_str().into();
        self.znodes
            .range(first..)
            .skip_while(|(path, _)| &***path == "/")
            .take_while(move |(path, _)| path.starts_with(&prefix))
    }

    /// Inserts a pre-existing znode, unless the path exists. Records no change.
    pub(crate) fn plant(&mut self, path: &str) {
        let planted = self.znodes.entry(path.into());
        planted.or_insert_with(|| Znode::with(0));
    }

    /// Performs a read without checking ACLs. Names are sorted.
    ///
    /// # Errors
    ///
    /// The code that the client is told.
    pub fn read(&self, session: i64, request: &Request) -> Result<Reply, ErrorCode> {
        if let Request::GetEphemerals { prefix } = request {
            let prefix = if prefix.trim().is_empty() {
                "/"
            } else {
                prefix
            };
            let owned = self.ephemerals_of(session);
            let names = owned.filter(|path| path.starts_with(prefix)).cloned();
            return Ok(Reply::Children {
                names: names.collect(),
                stat: None,
            });
        }
        let path = request.path().ok_or(ErrorCode::MarshallingError)?;
        let path = if path.is_empty() { "/" } else { path };
        let znode = self.found(path)?;
        let stat = znode.stat;
        Ok(match request {
            Request::GetData { .. } => Reply::Data {
                data: znode.data.clone(),
                stat,
            },
            Request::Exists { .. } => Reply::Stat(stat),
            Request::GetChildren { .. } => Reply::Children {
                names: self.children(path),
                stat: Some(stat),
            },
            Request::CountDescendants { .. } => {
                let count = self.descendants(path).count();
                Reply::Count(i32::try_from(count).unwrap_or(i32::MAX))
            }
            Request::GetAcl { .. } => {
                let acl = znode.acl.iter().flat_map(|acl| acl.iter().cloned());
                let acl = match znode.acl {
                    Some(_) => acl.map(AclEntry::from).collect(),
                    None => vec![AclEntry::open()],
                };
                Reply::Acl { acl, stat }
            }
            _ => return Err(ErrorCode::MarshallingError),
        })
    }

    /// Applies a write, or rejects it and changes nothing.
    ///
    /// # Errors
    ///
    /// The code that the client is told.
    pub fn write(&mut self, author: &Author<'_>, write: &Request) -> Result<Reply, ErrorCode> {
        match write {
            Request::SetAcl { path, acl, version } => self.set_acl(author, path, acl, *version),
            Request::Multi(parts) => Ok(Reply::Results(self.multi(author, parts))),
            part => self.part(author, part),
        }
    }

    /// Applies a write that is allowed inside a multi.
    fn part(&mut self, author: &Author<'_>, part: &Request) -> Result<Reply, ErrorCode> {
        match part {
            Request::Create {
                path,
                data,
                kind,
                acl,
                with_stat,
            } => {
                let path = self.create(author, path, data, *kind, acl.as_deref())?;
                let stat = self.znodes[&path].stat;
                Ok(match with_stat {
                    true => Reply::Created { path, stat },
                    false => Reply::Path(path),
                })
            }
            Request::Delete { path, version } => self.delete(author, path, *version),
            Request::SetData {
                path,
                data,
                version,
            } => self.set_data(author, path, data, *version),
            Request::Check { path, version } => {
                check_path(path)?;
                let znode = self.found(path)?;
                allow(author, znode, Perms::READ)?;
                check_version(*version, znode.stat.version)?;
                Ok(Reply::Nothing)
            }
            Request::ExtendedWrite(write) => self.write_extended(author, write),
            _ => Err(ErrorCode::MarshallingError),
        }
    }

    /// Applies all parts, or rolls back and returns an error code for each part.
    fn multi(&mut self, author: &Author<'_>, parts: &[Request]) -> Vec<PartResult> {
        let before = self.changes.len();
        self.undo = Some(Vec::new());
        let results: Result<Vec<PartResult>, (usize, ErrorCode)> = parts
            .iter()
            .enumerate()
            .map(|(index, part)| match self.part(author, part) {
                Ok(reply) => Ok(PartResult::Done(reply)),
                Err(code) => Err((index, code)),
            })
            .collect();
        let undo = self.undo.take().unwrap_or_default();
        results.unwrap_or_else(|(failed, code)| {
            self.changes.truncate(before);
            for (path, znode) in undo.into_iter().rev() {
                self.put(&path, znode);
            }
            let mut codes = vec![0; failed];
            codes.push(code.code());
            codes.resize(parts.len(), ErrorCode::RuntimeInconsistency.code());
            codes.into_iter().map(PartResult::Failed).collect()
        })
    }

    fn create(
        &mut self,
        author: &Author<'_>,
        path: &Path,
        data: &Data,
        kind: CreateKind,
        acl: Option<&[AclEntry]>,
    ) -> Result<Path, ErrorCode> {
        let with_ttl = matches!(
            kind,
            CreateKind::Ttl { .. } | CreateKind::TtlSequential { .. }
        );
        if with_ttl && author.rules.ttl_disabled {
            return Err(ErrorCode::Unimplemented);
        }
        let parent_path: Path = parent_of(path).ok_or(ErrorCode::BadArguments)?.into();
        if path.contains('\0') {
            return Err(ErrorCode::BadArguments);
        }
        let acl = resolve(author, acl)?;
        let parent = self.found(&parent_path)?;
        allow(author, parent, Perms::CREATE)?;
        let path: Path = match kind.is_sequential() {
            true => format!("{path}{:010}", parent.created).into(),
            false => Path::clone(path),
        };
        check_path(&path)?;
        if self.znodes.contains_key(&path) {
            return Err(ErrorCode::NodeExists);
        }
        if parent.kind.is_ephemeral() {
            return Err(ErrorCode::NoChildrenForEphemerals);
        }
        let parent_acl = parent.acl.clone();
        let acl = extensions::inherit(acl.as_deref(), parent_acl.as_deref());
        self.change(&parent_path, |parent| {
            parent.created += 1;
            parent.count_children(1, author.zxid);
        });
        let znode = Znode {
            stat: Stat {
                czxid: Zxid(author.zxid),
                mzxid: Zxid(author.zxid),
                pzxid: Zxid(author.zxid),
                ctime: author.time_ms,
                mtime: author.time_ms,
                ephemeral_owner: if kind.is_ephemeral() {
                    author.session
                } else {
                    0
                },
                data_length: length(data),
                ..Stat::default()
            },
            data: data.clone(),
            acl: acl.clone(),
            kind,
            created: 0,
        };
        self.put(&path, Some(znode));
        self.changed(EventKind::Created, &path, acl, parent_acl);
        Ok(path)
    }

    fn delete(
        &mut self,
        author: &Author<'_>,
        path: &Path,
        version: i32,
    ) -> Result<Reply, ErrorCode> {
        let parent = parent_of(path).ok_or(ErrorCode::BadArguments)?;
        if path.contains('\0') || SYSTEM.contains(&&**path) {
            return Err(ErrorCode::BadArguments);
        }
        allow(author, self.found(parent)?, Perms::DELETE)?;
        let znode = self.found(path)?;
        check_version(version, znode.stat.version)?;
        if znode.stat.num_children > 0 {
            return Err(ErrorCode::NotEmpty);
        }
        self.remove(path, author.zxid);
        Ok(Reply::Nothing)
    }

    /// Deletes a znode without any checks.
    fn remove(&mut self, path: &Path, zxid: i64) {
        let acl = self.put(path, None).and_then(|znode| znode.acl);
        let mut parent_acl = None;
        if let Some(parent) = parent_of(path) {
            self.change(&parent.into(), |parent| {
                parent.count_children(-1, zxid);
                parent_acl = parent.acl.clone();
            });
        }
        self.changed(EventKind::Deleted, path, acl, parent_acl);
    }

    fn set_data(
        &mut self,
        author: &Author<'_>,
        path: &Path,
        data: &Data,
        version: i32,
    ) -> Result<Reply, ErrorCode> {
        check_path(path)?;
        let znode = self.found(path)?;
        allow(author, znode, Perms::WRITE)?;
        check_version(version, znode.stat.version)?;
        let acl = znode.acl.clone();
        let stat = self.change(path, |znode| {
            znode.data = data.clone();
            znode.stat.data_length = length(data);
            znode.stat.version = next_version(znode.stat.version);
            znode.stat.mzxid = Zxid(author.zxid);
            znode.stat.mtime = author.time_ms;
        });
        self.changed(EventKind::DataChanged, path, acl, None);
        Ok(Reply::Stat(stat))
    }

    fn set_acl(
        &mut self,
        author: &Author<'_>,
        path: &Path,
        acl: &[AclEntry],
        version: i32,
    ) -> Result<Reply, ErrorCode> {
        check_path(path)?;
        let acl = resolve(author, Some(acl))?;
        let znode = self.found(path)?;
        allow(author, znode, Perms::ADMIN)?;
        check_version(version, znode.stat.aversion)?;
        Ok(Reply::Stat(self.change(path, |znode| {
            znode.acl = acl;
            znode.stat.aversion = next_version(znode.stat.aversion);
        })))
    }

    /// Deletes the session's ephemerals.
    pub fn end_session(&mut self, session: i64, zxid: i64) {
        let owned: Vec<Path> = self.ephemerals_of(session).cloned().collect();
        for path in owned {
            self.remove(&path, zxid);
        }
    }

    /// Deletes the container and TTL znodes among `paths` that have expired.
    pub fn reap(&mut self, (zxid, time_ms): (i64, i64), paths: &[Path], never_used_ms: i64) {
        for path in paths {
            let is_due = self.znodes.get(path).is_some_and(|znode| {
                let age_ms = time_ms.saturating_sub(znode.stat.mtime);
                znode.stat.num_children == 0
                    && match znode.kind {
                        CreateKind::Container if znode.created > 0 => true,
                        CreateKind::Container => never_used_ms > 0 && age_ms > never_used_ms,
                        CreateKind::Ttl { ms } | CreateKind::TtlSequential { ms } => age_ms > ms,
                        _ => false,
                    }
            });
            if is_due {
                self.remove(path, zxid);
            }
        }
    }

    /// Writes the membership to the config znode, if it has changed or is newer.
    pub fn configure(&mut self, zxid: i64, members: &str, changed_ms: i64) {
        let znode = &self.znodes[CONFIG];
        let old = znode.data.0.clone().unwrap_or_default();
        let is_same = old
            .strip_prefix(members.as_bytes())
            .is_some_and(|rest| rest.starts_with(b"version="));
        if members.is_empty() || (is_same && znode.stat.mtime >= changed_ms) {
            return;
        }
        let acl = znode.acl.clone();
        let data = Data::from(format!("{members}version={zxid:x}"));
        self.change(&CONFIG.into(), |znode| {
            znode.stat.data_length = length(&data);
            znode.data = data;
            znode.stat.version = -1;
            znode.stat.mzxid = Zxid(zxid);
            znode.stat.mtime = znode.stat.mtime.max(changed_ms);
        });
        self.changed(EventKind::DataChanged, &CONFIG.into(), acl, None);
    }

    fn found(&self, path: &str) -> Result<&Znode, ErrorCode> {
        self.znodes.get(path).ok_or(ErrorCode::NoNode)
    }

    /// Modifies a znode, if it exists, and returns its new stat.
    fn change(&mut self, path: &Path, change: impl FnOnce(&mut Znode)) -> Stat {
        let Some(znode) = self.znodes.get_mut(path) else {
            return Stat::default();
        };
        if let Some(undo) = &mut self.undo {
            undo.push((Path::clone(path), Some(znode.clone())));
        }
        change(znode);
        znode.stat
    }

    /// Inserts, replaces or removes a znode. Returns the previous one.
    fn put(&mut self, path: &Path, znode: Option<Znode>) -> Option<Znode> {
        let before = match znode {
            Some(znode) => self.znodes.insert(Path::clone(path), znode),
            None => self.znodes.remove(path),
        };
        if let Some(undo) = &mut self.undo {
            undo.push((Path::clone(path), before.clone()));
        }
        before
    }

    fn changed(
        &mut self,
        kind: EventKind,
        path: &Path,
        acl: Option<Arc<[Acl]>>,
        parent_acl: Option<Arc<[Acl]>>,
    ) {
        self.changes.push(Change {
            kind,
            path: Path::clone(path),
            acl,
            parent_acl,
        });
    }
}

impl Znode {
    /// Returns a pre-existing znode with the given number of children.
    fn with(children: i32) -> Self {
        Self {
            data: Data::from(""),
            acl: None,
            kind: CreateKind::Persistent,
            stat: Stat {
                num_children: children,
                cversion: -children,
                ..Stat::default()
            },
            created: 0,
        }
    }

    /// Updates the stat after the number of children changed by `more`.
    fn count_children(&mut self, more: i32, zxid: i64) {
        self.stat.num_children += more;
        let children = i64::from(self.stat.num_children).cast_unsigned();
        let [a, b, c, d, ..] = (self.created.wrapping_mul(2).wrapping_sub(children)).to_le_bytes();
        self.stat.cversion = i32::from_le_bytes([a, b, c, d]);
        self.stat.pzxid = Zxid(zxid);
    }
}

/// Whether one of the identities has one of the permissions.
#[must_use]
pub fn permits(acl: Option<&[Acl]>, wanted: Perms, identities: &[Id]) -> bool {
    let Some(acl) = acl.filter(|acl| !acl.is_empty()) else {
        return true;
    };
    identities.iter().any(Id::is_superuser)
        || acl.iter().any(|entry| entry.grants(wanted, identities))
}

fn allow(author: &Author<'_>, znode: &Znode, wanted: Perms) -> Result<(), ErrorCode> {
    match author.rules.skip_acl || permits(znode.acl.as_deref(), wanted, author.identities) {
        true => Ok(()),
        false => Err(ErrorCode::NoAuth),
    }
}

/// Resolves the ACL to store on a znode; `None` is the open ACL.
fn resolve(author: &Author<'_>, acl: Option<&[AclEntry]>) -> Result<Option<Arc<[Acl]>>, ErrorCode> {
    let Some(acl) = acl else {
        return Ok(None);
    };
    let mut schemes = acl.iter().map(|entry| entry.scheme.as_deref());
    if !author.rules.sasl_enabled && schemes.any(|scheme| scheme == Some("sasl")) {
        return Err(ErrorCode::InvalidAcl);
    }
    let acl = Acl::resolve(acl, author.identities).map_err(|_| ErrorCode::InvalidAcl)?;
    let is_open = acl == [Acl::world(Perms::ALL)];
    Ok((!is_open).then(|| acl.into()))
}

fn check_version(expected: i32, actual: i32) -> Result<(), ErrorCode> {
    match expected == -1 || expected == actual {
        true => Ok(()),
        false => Err(ErrorCode::BadVersion),
    }
}

fn check_path(path: &str) -> Result<(), ErrorCode> {
    ZnodePath::check(path).map_err(|_| ErrorCode::BadArguments)
}

/// Increments a version, wrapping on overflow and skipping -1, which means "any".
fn next_version(version: i32) -> i32 {
    match version.wrapping_add(1) {
        -1 => 0,
        next => next,
    }
}

fn length(data: &Data) -> i32 {
    i32::try_from(data.length()).unwrap_or(i32::MAX)
}

/// Returns the parent's path, or `None` if `path` has no slash. The root is its own parent.
#[must_use]
pub fn parent_of(path: &str) -> Option<&str> {
    match path.rfind('/')? {
        0 => Some("/"),
        at => Some(&path[..at]),
    }
}

/// The prefix of all descendants' paths.
fn below(path: &str) -> String {
    match path {
        "/" => "/".to_owned(),
        path => format!("{path}/"),
    }
}
