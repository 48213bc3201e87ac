//! What a restore must know about the history around and after its moment.

use std::collections::{BTreeMap, HashMap};
use std::convert::Infallible;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};

use quorate_protocol::extension::ExtendedWrite;
use quorate_protocol::{Acl, Zxid};
use quorate_state::{
    Action, Applied, ChangeKind, Command, Digest, Digester, Numbers, State, StoredZnode, Write,
    ZnodeKind, digest_in_stub,
};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use super::Stamp;
use super::incidents::{Incident, Incidents, client_of, parent_of};
use crate::locks::observe;
use crate::traffic::targets::paths_of_write;

const SUMMARY_CHARS_MAX: usize = 200;

/// One command of the log, described without its data.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Record {
    pub stamp: Stamp,
    pub summary: String,
}

impl Record {
    /// `stored` is the encoded `command`.
    pub(crate) fn of(zxid: Zxid, stored: &[u8], command: &Command) -> Self {
        let request = match &command.action {
            Action::Write { write, .. } => {
                let verb = match write {
                    Write::Create(_)
                    | Write::Create2(_)
                    | Write::CreateContainer(_)
                    | Write::CreateTtl(_) => "create".to_owned(),
                    Write::Delete(_) => "delete".to_owned(),
                    Write::Extended(ExtendedWrite::RemoveRecursive(_)) => {
                        "recursively delete".to_owned()
                    }
                    Write::SetData(_) => "set".to_owned(),
                    Write::SetAcl(_) => "set the ACL of".to_owned(),
                    Write::Multi(ops) if ops.len() == 1 => "transaction on".to_owned(),
                    Write::Multi(ops) => {
                        format!("transaction of {} operations, first on", ops.len())
                    }
                    Write::Extended(_) | Write::Reconfig(_) => "write".to_owned(),
                };
                format!("{verb} {}", paths_of_write(write).next().unwrap_or("/"))
            }
            Action::Kv(command) => format!("etcd {}", command.request),
            Action::CompactImport(compaction) => format!("etcd {compaction}"),
            Action::OpenSession { .. } | Action::AttachSession { .. } => {
                "a session connects".to_owned()
            }
            Action::CloseSession { session } | Action::ExpireSession { session, .. } => {
                format!("session {session} ends")
            }
            Action::Reap { .. } => "the leader deletes containers and TTL znodes".to_owned(),
            Action::Marker { .. } | Action::Admit { .. } => "an internal entry".to_owned(),
        };
        let mut summary: String = request.chars().take(SUMMARY_CHARS_MAX).collect();
        summary.extend(client_of(stored, command).map(|client| format!(", by {}", client.name)));
        let (zxid, time_ms) = (zxid.0, command.time_ms);
        Self {
            stamp: Stamp { zxid, time_ms },
            summary,
        }
    }
}

/// The commands on both sides of a moment, and what happened later to the znodes of a subtree and its ancestors.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Sequel {
    /// `None` if the command is not retained.
    pub last_kept: Option<Record>,
    /// `None` at the end of the history.
    pub first_undone: Option<Record>,
    /// By absolute path, the highest numbers that a znode of the moment has had since, if it was written since. A version
    /// that it had with other data, or another ACL, counts as one higher: a restore must not use that version again.
    pub highest: BTreeMap<String, Numbers>,
    /// By absolute path, the `czxid` of each znode that was created again as another type. Clients cannot read the type.
    pub retyped: BTreeMap<String, i64>,
    /// The zxid up to which the history was followed without a gap.
    pub complete_to: i64,
    /// Deletes at or below the path that the sender of the first undone command made before the moment. They may be the
    /// beginning of the same mistake. Only those after the last snapshot before the moment are found.
    #[serde(default)]
    pub earlier_deletes: Option<Incident>,
}

/// Follows the commands after a moment. Its memory is proportional to the subtree at the moment.
#[derive(Debug)]
pub(crate) struct Follower {
    top: String,
    /// The type of each znode at the moment, its current numbers, and what it held at the moment.
    znodes: HashMap<Box<str>, (ZnodeKind, Numbers, Content)>,
    /// The deletes and changes before the moment.
    earlier: Incidents,
    sequel: Sequel,
    /// True once the commands have ended for the first time. Any later ones follow a gap.
    is_interrupted: bool,
}

/// Returns the digest by which a restore recognizes a value: the first half of its SHA-256.
pub fn value_digest(value: &[u8]) -> Digest {
    let hash = Sha256::digest(value);
    std::array::from_fn(|index| hash[index])
}

/// Hashes of a znode's data and ACL.
#[derive(Clone, Copy, Debug)]
struct Content {
    data: u64,
    acl: u64,
}

impl Content {
    fn of(data: Option<&[u8]>, acl: &[Acl]) -> Self {
        let hasher = BuildHasherDefault::<DefaultHasher>::default();
        // The order of the entries means nothing.
        let entries = acl.iter().map(|it| hasher.hash_one(it));
        // A replay may begin with stubs, and continue with values.
        let data = data.unwrap_or_default();
        let may_be_stub = digest_in_stub(data).is_some();
        let stub = (!may_be_stub).then(|| Digester::new(value_digest).stub(data));
        Self {
            data: hasher.hash_one(stub.flatten().as_deref().unwrap_or(data)),
            acl: entries.fold(0, u64::wrapping_add),
        }
    }
}

/// Visits the subtree at `top` and its ancestors. A key prefix has none.
fn for_each(state: &State, top: &str, mut visit: impl FnMut(&str, &StoredZnode<'_>)) {
    if !top.starts_with('/') {
        return;
    }
    let view = state.view();
    for ancestor in std::iter::successors(parent_of(top), |path| parent_of(path)) {
        let _stopped = view.for_each_znode_below(ancestor, |path, znode, _| {
            visit(path, znode);
            Err(())
        });
    }
    let Ok(()) = view.for_each_znode_below::<Infallible>(top, |path, znode, _| {
        visit(path, znode);
        Ok(())
    });
}

fn numbers_of(znode: &StoredZnode<'_>) -> Numbers {
    Numbers::new(znode.version, znode.aversion, znode.children_created)
}

impl Follower {
    /// `state` is that of the moment.
    pub(crate) fn new(
        top: &str,
        state: &State,
        last_kept: Option<Record>,
        earlier: Incidents,
    ) -> Self {
        let (mut znodes, view) = (HashMap::new(), state.view());
        for_each(state, top, |path, znode| {
            let content = Content::of(znode.data, view.acl(znode.acl));
            znodes.insert(path.into(), (znode.kind, numbers_of(znode), content));
        });
        Self {
            top: top.to_owned(),
            znodes,
            earlier,
            sequel: Sequel {
                last_kept,
                ..Sequel::default()
            },
            is_interrupted: false,
        }
    }

    /// Takes each later command, with its result and the state after it.
    pub(crate) fn note(
        &mut self,
        zxid: Zxid,
        stored: &[u8],
        command: &Command,
        applied: &Applied,
        state: &State,
    ) {
        if self.sequel.first_undone.is_none() && !self.is_interrupted {
            self.sequel.first_undone = Some(Record::of(zxid, stored, command));
            let earlier = std::mem::take(&mut self.earlier);
            self.sequel.earlier_deletes = earlier.deletes_before(stored, command);
        }
        // Counted, not read from the state: one transaction can hand out a number and delete the znode.
        for change in &applied.changes {
            match change.kind {
                ChangeKind::Created => {
                    self.update(&change.path, |numbers| *numbers = Numbers::default());
                    let parent = parent_of(&change.path).unwrap_or_default();
                    self.update(parent, |numbers| numbers.counter += 1);
                }
                ChangeKind::DataChanged => self.update(&change.path, |numbers| {
                    numbers.version = numbers.version.wrapping_add(1);
                }),
                ChangeKind::Deleted => {}
            }
        }
        let changes = applied.changes.iter();
        let written = changes.filter(|it| !matches!(it.kind, ChangeKind::Deleted));
        let mut written: Vec<&str> = written.map(|it| &*it.path).collect();
        written.sort_unstable();
        written.dedup();
        for path in written {
            self.retire_versions(path, state);
        }
        let Action::Write { write, .. } = &command.action else {
            return;
        };
        if let Write::SetAcl(set) = write
            && let Some(stat) = state.stat(&set.path)
        {
            let acl_version = stat.aversion.cast_unsigned();
            self.update(&set.path, |numbers| numbers.acl_version = acl_version);
            self.retire_versions(&set.path, state);
        }
        let mut view = None;
        for path in write.advanced_paths() {
            let view = view.get_or_insert_with(|| state.view());
            let found = view.for_each_znode_below(path, |_, znode, _| Err(numbers_of(znode)));
            if let Err(now) = found {
                self.update(path, |numbers| *numbers = now);
                self.retire_versions(path, state);
            }
        }
    }

    /// Rules out the current versions of a znode if they stand for other content than that of the moment. Otherwise a
    /// conditional write that is based on that content would succeed after a restore.
    fn retire_versions(&mut self, path: &str, state: &State) {
        let Some((_, numbers, then)) = self.znodes.get(path) else {
            return;
        };
        let now = observe::read(state, path, |data, _| {
            Some(Content::of(Some(data), &state.node_acl(path)?))
        });
        let (other_data, other_acl) = match now {
            Some(now) => (now.data != then.data, now.acl != then.acl),
            // The same command has written and deleted it.
            None => (true, false),
        };
        let mut next = *numbers;
        next.version = next.version.saturating_add(other_data.into());
        next.acl_version = next.acl_version.saturating_add(other_acl.into());
        let highest = self.sequel.highest.entry(path.to_owned()).or_default();
        *highest = highest.max(next);
    }

    fn update(&mut self, path: &str, change: impl FnOnce(&mut Numbers)) {
        let Some((_, numbers, _)) = self.znodes.get_mut(path) else {
            return;
        };
        change(numbers);
        match self.sequel.highest.get_mut(path) {
            Some(highest) => *highest = highest.max(*numbers),
            None => drop(self.sequel.highest.insert(path.to_owned(), *numbers)),
        }
    }

    /// Takes the state on each side of a gap, and the newest one.
    pub(crate) fn note_state(&mut self, state: &State) {
        let top = self.top.clone();
        for_each(state, &top, |path, znode| {
            let Some((kind, numbers, _)) = self.znodes.get(path).copied() else {
                return;
            };
            if kind != znode.kind {
                self.sequel.retyped.insert(path.to_owned(), znode.czxid.0);
            }
            if numbers != numbers_of(znode) {
                self.update(path, |numbers| *numbers = numbers_of(znode));
                self.retire_versions(path, state);
            }
        });
        if !std::mem::replace(&mut self.is_interrupted, true) {
            self.sequel.complete_to = state.last_zxid().0;
        }
    }

    pub(crate) fn finish(self) -> Sequel {
        self.sequel
    }
}
