//! Chooses a client's next request from what it has observed so far.
//!
//! Every written value is unique, so a read identifies the write that it observes.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use quorate_checker::history::{CreateKind, Data, Operation, Path, Reply, Request, WatchList};
use quorate_protocol::{AclEntry, ErrorCode, Perms, Stat};

mod extended;

use crate::dice::Dice;
use crate::places::{ACLS, NODES, Places, REGISTERS, SECRETS, acl};
use crate::raw::Raw;
use crate::recorder::Recorder;

/// The most sequential znodes that a client remembers for later deletion. Also bounds its recent zxids.
const REMEMBERED_MAX: usize = 64;

quorate_checker::listed! {
    /// The kinds of client operation. Each run uses a subset, with its own weights.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
    pub enum Deed {
        /// Sets a register unconditionally.
        Set,
        /// Sets a register if its version is the one last seen.
        CompareAndSet,
        /// Reads a register, with a watch or without.
        Read,
        /// Syncs and reads.
        ReadRecent,
        /// Several reads in one request.
        ReadSeveral,
        /// Creates a znode that clients repeatedly create and delete.
        Create,
        Delete,
        /// Checks whether a znode exists.
        LookFor,
        /// Creates a sequential znode.
        Number,
        /// Deletes a sequential znode.
        Unnumber,
        /// Creates an ephemeral that other clients contend for.
        Hold,
        /// Deletes a contended ephemeral.
        Release,
        List,
        /// Counts descendants, or lists the session's ephemerals.
        Count,
        /// Several writes in one request, some of which fail.
        Several,
        /// Reads, sets or lists a znode with a restrictive ACL.
        Secret,
        /// Changes the ACL of such a znode.
        Permit,
        /// Adds a persistent watch.
        Follow,
        /// Removes a watch.
        Unfollow,
        /// Creates or uses a container or TTL znode.
        Perish,
    }
}

/// One client's request generator and the observations that it draws on.
pub(crate) struct Deeds {
    client: u32,
    /// The weight of each deed, in the order of [`Deed::ALL`].
    pub(crate) weights: Vec<u64>,
    /// How many reads in a thousand leave a watch.
    pub(crate) watches: u64,
    pub(crate) follows: bool,
    /// How many turns in a thousand use extensions that ZooKeeper lacks.
    pub(crate) extensions: u64,
    /// The zxids of the most recent responses, newest first.
    zxids: VecDeque<i64>,
    dice: Dice,
    recorder: Recorder,
    values: u64,
    /// The stat of each path as it was last seen.
    seen: BTreeMap<Path, Stat>,
    numbered: VecDeque<Path>,
    /// The parents of sequential znodes that this client has deleted.
    has_deleted: BTreeSet<Path>,
}

impl Deeds {
    /// Creates a generator with no weights, as for a client that generates no load of its own.
    pub(crate) fn new(client: u32, dice: Dice, recorder: Recorder) -> Self {
        Self {
            client,
            weights: Vec::new(),
            watches: 0,
            follows: true,
            extensions: 0,
            zxids: VecDeque::new(),
            dice,
            recorder,
            values: 0,
            seen: BTreeMap::new(),
            numbered: VecDeque::new(),
            has_deleted: BTreeSet::new(),
        }
    }

    /// Returns a value that is unique across all clients.
    fn value(&mut self) -> Data {
        self.values += 1;
        let padding = ".".repeat(match self.dice.below(20) {
            0 => 300,
            1 => 40,
            _ => 0,
        });
        Data::from(format!("c{}-{}{padding}", self.client, self.values))
    }

    /// Returns the next requests for a subtree: usually one, sometimes several related ones.
    pub(crate) fn next(&mut self, subtree: u64, raw: &Raw) -> Vec<Request> {
        if self.extensions > 0 && self.dice.permille(self.extensions) {
            return self.extended(subtree);
        }
        let deed = self.dice.weighted(&self.weights);
        let deed = deed.map_or(Deed::Read, |index| Deed::ALL[index]);
        let register = Places::register(subtree, self.dice.below(REGISTERS));
        let number = self.dice.below(NODES);
        let node = Places::node(subtree, number);
        vec![match deed {
            Deed::Set => self.set(register, -1),
            Deed::CompareAndSet => match self.seen.get(&register).map(|stat| stat.version) {
                Some(version) => self.set(register, version),
                None => self.get(register),
            },
            Deed::Read => self.read(subtree, register),
            Deed::ReadRecent => {
                let path = Path::clone(&register);
                let read = match self.dice.below(4) {
                    0 => None,
                    1 => Some(self.list(Places::numbered(subtree))),
                    _ => Some(self.read(subtree, register)),
                };
                return [Request::Sync { path }].into_iter().chain(read).collect();
            }
            Deed::ReadSeveral => {
                let (watch, holders) = (false, Places::holders(subtree));
                let paths = (0..REGISTERS).map(|index| Places::register(subtree, index));
                let paths = paths.chain([node]);
                let mut parts: Vec<Request> =
                    paths.map(|path| Request::GetData { path, watch }).collect();
                let path = holders;
                parts.push(Request::GetChildren { path, watch });
                Request::MultiRead(parts)
            }
            Deed::Create => match self.dice.below(4) {
                0 => {
                    let child = Places::child_of_node(subtree, number);
                    self.create(child, CreateKind::Persistent)
                }
                _ => self.create(node, CreateKind::Persistent),
            },
            Deed::Delete => {
                let path = match self.dice.below(4) {
                    0 => Places::child_of_node(subtree, number),
                    _ => node,
                };
                let version = self.version_of(&path);
                Request::Delete { path, version }
            }
            Deed::LookFor => match self.dice.below(3) {
                0 => self.exists(Places::held(subtree, number)),
                _ => self.exists(node),
            },
            Deed::Number => {
                let kind = match self.dice.below(3) {
                    0 => CreateKind::EphemeralSequential,
                    _ => CreateKind::PersistentSequential,
                };
                self.create(format!("/s{subtree}/q/n-").into(), kind)
            }
            Deed::Unnumber => match self.numbered.pop_front() {
                Some(path) => delete(path),
                None => self.list(Places::numbered(subtree)),
            },
            Deed::Hold => self.create(Places::held(subtree, number), CreateKind::Ephemeral),
            Deed::Release => delete(Places::held(subtree, number)),
            Deed::List => match self.dice.below(4) {
                0 => self.list(Places::top(subtree)),
                1 => self.list(Places::holders(subtree)),
                2 => self.list(node),
                _ => self.list(Places::numbered(subtree)),
            },
            Deed::Count => {
                let path = Places::top(subtree);
                match self.dice.below(2) {
                    0 => Request::GetEphemerals { prefix: path },
                    _ => Request::CountDescendants { path },
                }
            }
            Deed::Several => self.several(subtree),
            Deed::Secret => self.secret(subtree),
            Deed::Permit => self.permit(subtree),
            Deed::Follow if !self.follows => self.get(register),
            Deed::Follow => {
                let (path, recursive) = match self.dice.below(4) {
                    0 => (Places::top(subtree), true),
                    1 => (Places::holders(subtree), self.dice.permille(500)),
                    2 => (Places::secret(subtree, 0), false),
                    _ => (register, false),
                };
                Request::AddWatch { path, recursive }
            }
            Deed::Unfollow => self.unfollow(register, raw),
            Deed::Perish => self.perish(),
        }]
    }

    /// Builds a request that sets a znode to a unique value. Version -1 matches any version.
    pub(crate) fn set(&mut self, path: Path, version: i32) -> Request {
        Request::SetData {
            path,
            data: self.value(),
            version,
        }
    }

    fn get(&mut self, path: Path) -> Request {
        let watch = self.dice.permille(self.watches);
        Request::GetData { path, watch }
    }

    fn list(&mut self, path: Path) -> Request {
        let watch = self.dice.permille(self.watches);
        Request::GetChildren { path, watch }
    }

    fn exists(&mut self, path: Path) -> Request {
        let watch = self.dice.permille(self.watches);
        Request::Exists { path, watch }
    }

    fn read(&mut self, subtree: u64, register: Path) -> Request {
        match self.dice.below(6) {
            0 => self.exists(register),
            1 => self.get(Places::held(subtree, 0)),
            2 => Request::GetAcl { path: register },
            _ => self.get(register),
        }
    }

    fn create(&mut self, path: Path, kind: CreateKind) -> Request {
        let with_stat = self.dice.permille(500)
            || matches!(kind, CreateKind::Container | CreateKind::Ttl { .. });
        Request::Create {
            path,
            data: self.value(),
            kind,
            acl: None,
            with_stat,
        }
    }

    /// Usually returns -1 (any version), sometimes the version last seen.
    fn version_of(&mut self, path: &Path) -> i32 {
        match self.dice.below(3) {
            0 => self.last_version_of(path),
            _ => -1,
        }
    }

    fn last_version_of(&self, path: &Path) -> i32 {
        self.seen.get(path).map_or(-1, |stat| stat.version)
    }

    /// Builds a multi. A failing part may be at any position.
    fn several(&mut self, subtree: u64) -> Request {
        let mut parts = Vec::new();
        for index in 0..REGISTERS {
            let path = Places::register(subtree, index);
            match self.dice.below(4) {
                0 => {
                    let version = self.last_version_of(&path);
                    parts.push(Request::Check { path, version });
                }
                1 => {}
                _ => {
                    let version = self.version_of(&path);
                    parts.push(self.set(path, version));
                }
            }
        }
        let number = self.dice.below(NODES);
        let node = Places::node(subtree, number);
        parts.extend(match self.dice.below(6) {
            0 => Some(self.create(node, CreateKind::Persistent)),
            1 => Some(delete(node)),
            2 => {
                let prefix = format!("/s{subtree}/q/m-").into();
                Some(self.create(prefix, CreateKind::PersistentSequential))
            }
            3 => Some(self.create(Places::held(subtree, number), CreateKind::Ephemeral)),
            _ => None,
        });
        if self.dice.permille(250) {
            let at = self.dice.index(parts.len() + 1);
            // This check always fails.
            let (path, version) = (Places::top(subtree), 1_000_000);
            parts.insert(at, Request::Check { path, version });
        }
        if parts.is_empty() {
            parts.push(self.set(Places::register(subtree, 0), -1));
        }
        Request::Multi(parts)
    }

    fn secret(&mut self, subtree: u64) -> Request {
        let path = Places::secret(subtree, self.dice.below(SECRETS));
        match self.dice.below(6) {
            0 | 1 => self.set(path, -1),
            2 => self.list(path),
            3 => self.exists(path),
            4 => Request::GetAcl { path },
            _ => self.get(path),
        }
    }

    fn permit(&mut self, subtree: u64) -> Request {
        let path = Places::secret(subtree, self.dice.below(SECRETS));
        let version = match self.seen.get(&path) {
            Some(stat) if self.dice.permille(300) => stat.aversion,
            _ => -1,
        };
        let acl = match self.dice.below(ACLS + 1) {
            // The `auth` scheme stands for the client's identities, and is rejected if it has none.
            ACLS => vec![AclEntry::new(Perms::ALL, "auth", "")],
            index => acl(index),
        };
        Request::SetAcl { path, acl, version }
    }

    /// Removes one of the client's watches, or occasionally one that it may not have. Sets a watch if it
    /// has none.
    fn unfollow(&mut self, register: Path, raw: &Raw) -> Request {
        let (which, path) = match raw.watch(self.dice.index(1 << 16)) {
            Some((which, path)) if self.dice.permille(900) => (which, Path::clone(path)),
            Some(_) => (WatchList::Data, register),
            None => {
                let (path, watch) = (register, true);
                return Request::GetData { path, watch };
            }
        };
        let which = match self.dice.below(5) {
            0 => WatchList::Any,
            _ => which,
        };
        Request::RemoveWatches { path, which }
    }

    fn perish(&mut self) -> Request {
        let number = self.dice.below(3);
        let container = Places::reaped(&format!("c{number}"));
        let child = Places::reaped(&format!("c{number}/x"));
        match self.dice.below(5) {
            0 => self.create(container, CreateKind::Container),
            1 => self.create(child, CreateKind::Ephemeral),
            2 => delete(child),
            3 => {
                let ms = i64::try_from(self.dice.between(1_000, 20_000)).unwrap_or(1_000);
                self.create(
                    Places::reaped(&format!("t{number}")),
                    CreateKind::Ttl { ms },
                )
            }
            _ => self.list(container),
        }
    }

    /// Discards the cached stats. Ephemerals end with the session, so earlier observations are stale.
    pub(crate) fn forget(&mut self) {
        self.seen.clear();
    }

    pub(crate) fn on_answer(&mut self, answer: &Operation) {
        if let Some(zxid) = answer.outcome.zxid().filter(|zxid| *zxid >= 0) {
            self.zxids.push_front(zxid);
            self.zxids.truncate(REMEMBERED_MAX);
        }
        if matches!(answer.request, Request::Multi(_)) && answer.outcome.is_done() {
            // Rolled-back parts have code 0.
            let mut parts = answer.answers();
            let failed = parts.position(|(_, it)| matches!(it, Some(Err(code)) if code != 0));
            self.recorder.mark(match failed {
                Some(0) => "multi failed at once",
                Some(_) => "multi failed in the middle",
                None => "multi done",
            });
        }
        for (request, answer) in answer.answers() {
            match answer {
                Some(Ok(reply)) => self.on_done(request, reply),
                Some(Err(code)) => self.on_refused(request, code),
                None => {}
            }
        }
    }

    fn on_done(&mut self, request: &Request, reply: &Reply) {
        if let (Some(path), Some(stat)) = (request.path(), reply.stat()) {
            self.seen.insert(Path::clone(path), stat);
        }
        match (request, reply) {
            (Request::ExtendedWrite(write), _) => {
                self.recorder.mark(&format!("{:?} done", write.op()));
            }
            (_, Reply::Changes(told)) if told.changes.is_empty() => {}
            (Request::ExtendedRead(read), _) => {
                self.recorder.mark(&format!("{:?} done", read.op()));
            }
            (Request::SetData { version: 0.., .. }, _) => self.recorder.mark("compare-and-set won"),
            (Request::Create { path, kind, .. }, _) if kind.is_sequential() => {
                let parent = path.rsplit_once('/').map_or("", |(parent, _)| parent);
                if self.has_deleted.remove(parent) {
                    self.recorder.mark("numbered after a deletion");
                }
                self.numbered.extend(reply.created().cloned());
            }
            (Request::Delete { path, .. }, _) => {
                if let Some((parent, _)) = path.rsplit_once('/')
                    && parent.ends_with("/q")
                {
                    self.has_deleted.insert(parent.into());
                }
                self.seen.remove(path);
            }
            (Request::GetChildren { path, .. }, Reply::Children { names, .. })
                if path.ends_with("/q") =>
            {
                // Also queue the oldest child for deletion, even if another client created it.
                let oldest = names.iter().min();
                let oldest = oldest.map(|name| Path::from(format!("{path}/{name}")));
                self.numbered.extend(oldest);
            }
            _ => {}
        }
        self.numbered.truncate(REMEMBERED_MAX);
    }

    fn on_refused(&mut self, request: &Request, code: i32) {
        let mark = match (request, ErrorCode::from_code(code)) {
            (Request::SetData { path, .. }, Some(ErrorCode::BadVersion)) => {
                self.seen.remove(path);
                "compare-and-set lost"
            }
            (_, Some(ErrorCode::NoAuth)) => "refused: no permission",
            (Request::Create { .. }, Some(ErrorCode::NodeExists)) => "refused: exists",
            (_, Some(ErrorCode::NotEmpty)) => "refused: has children",
            (_, Some(ErrorCode::NoChildrenForEphemerals)) => "refused: ephemeral parent",
            (_, Some(ErrorCode::NoWatcher)) => "refused: no such watch",
            (_, Some(ErrorCode::InvalidAcl)) => "refused: invalid ACL",
            _ => return,
        };
        self.recorder.mark(mark);
    }
}

/// Builds an unconditional delete.
fn delete(path: Path) -> Request {
    let version = -1;
    Request::Delete { path, version }
}
