//! Compares the past of a subtree with the live znodes, and decides the writes. No I/O.
//!
//! Every difference yields a step, and so does everything that could not be read. The same comparison verifies the result:
//! no steps means that the two are equal.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use quorate_client::{AclEntry, Perms, Stat, Zxid};
use quorate_server::locks::lock_of;
use quorate_state::{Numbers, ZnodeKind};

use super::report::{ADDED, Action, CHANGED, Progress, Step};
use super::rights::Rights;
use super::values::Value;
use crate::online::browse::Znode;
use crate::online::counters::{
    Budget, COUNTER_VISIBLE_MAX, OPERATION_BYTES, counter_of, is_numbered, parent_of,
    steps_per_transaction,
};
use crate::online::temporary_acl::opened;

const HIDDEN: &str = "an ACL hides it, so it cannot be compared: authenticate with --auth";
const MASKED: &str = "its ACL cannot be compared without the admin permission: run the command as the superuser, with --auth";
const IN_USE: &str = "its data has changed, but it has ephemeral children, as a held lock does";
const RETYPED: &str = "it was created again as another type (persistent, container or TTL): delete it and run the command again";
const LATER_ACL: &str = "missing, and its ACL was changed before it was deleted; --overwrite restores it with the earlier ACL";
const NO_PARENT: &str = "its parent cannot be restored";
/// A change of an ACL cannot be part of a transaction, so it takes about as long as this many other steps.
const STEPS_PER_ACL_VERSION: u64 = 100;
/// A `setData` request without its path and data: the header, two lengths and the version.
const SET_BYTES: usize = 20;

/// A znode as it was.
#[derive(Clone)]
pub(super) struct Old {
    pub(super) path: Arc<str>,
    pub(super) data: Value,
    pub(super) acl: Arc<[AclEntry]>,
    pub(super) kind: ZnodeKind,
    /// The highest that it had then or since, and above the versions that it had with other content.
    pub(super) numbers: Numbers,
    /// Whether its data, and whether its ACL, was set after the moment.
    pub(super) has_later_data: bool,
    pub(super) has_later_acl: bool,
    /// The `czxid` of a znode of another type that has taken its place.
    pub(super) retyped: Option<i64>,
    /// True for the existing parent of a restored sequential znode. Only its counter is restored.
    pub(super) is_outer: bool,
}

impl Old {
    /// An upper estimate of the size of its ACL and type in a request.
    pub(super) fn acl_bytes(&self) -> usize {
        let length = |text: &Option<String>| text.as_ref().map_or(0, String::len);
        let entry = |entry: &AclEntry| 12 + length(&entry.scheme) + length(&entry.id);
        12 + self.acl.iter().map(entry).sum::<usize>()
    }
}

/// A znode as it is. Its data is compared as it is read, and not kept.
pub(super) struct Current {
    pub(super) znode: Znode,
    pub(super) has_old_data: bool,
    pub(super) acl: Arc<[AclEntry]>,
}

pub(super) struct Live {
    pub(super) znodes: BTreeMap<Arc<str>, Current>,
    /// The ACL of the parent of the first znode to restore, if it could be read.
    pub(super) outer_acl: Option<Vec<AclEntry>>,
}

/// What the operator and the servers allow.
pub(super) struct Terms {
    pub(super) overwrite: bool,
    pub(super) delete: bool,
    /// The ACLs of existing znodes, and the znodes that the past does not have, are not compared.
    pub(super) data_only: bool,
    pub(super) budget: Budget,
    pub(super) rights: Rights,
    /// The limit for one request.
    pub(super) bytes_max: usize,
    /// What the chroot adds to each path.
    pub(super) chroot_bytes: usize,
    /// The servers can raise a znode's numbers in one write.
    pub(super) advances: bool,
}

/// How a znode's data gets to the servers.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Carry {
    InTransaction,
    /// In a `create` or `setData` of its own, because a transaction with it would be too large.
    Alone,
    /// In a `setData` of its own, after the znode was created empty.
    AfterCreate,
}

/// The writes for one znode.
pub(super) struct Restore {
    pub(super) old: Old,
    /// `None` if the znode is to be created.
    pub(super) live: Option<Stat>,
    /// The live znode has other data, which is replaced.
    pub(super) overwrites: bool,
    pub(super) carry: Carry,
    /// What to raise the numbers to in one write.
    pub(super) raise: Option<Numbers>,
    /// How often to set the data and the ACL, and how far to step the sequence counter.
    pub(super) sets: u64,
    pub(super) acl_sets: u64,
    pub(super) counter_steps: u64,
    /// The created znode may inherit ACL entries that it did not have.
    pub(super) checks_acl: bool,
    /// It is created with a temporary ACL entry, because its own ACL would forbid restoring its children.
    pub(super) is_opened: bool,
}

impl Restore {
    /// The ACL with which it is created.
    pub(super) fn first_acl(&self) -> Vec<AclEntry> {
        match self.is_opened {
            true => opened(&self.old.acl),
            false => self.old.acl.to_vec(),
        }
    }

    /// Its data, if a write carries that.
    pub(super) fn written_value(&mut self) -> Option<&mut Value> {
        (self.live.is_none() || self.sets > 0).then_some(&mut self.old.data)
    }

    /// The number of znodes that it adds, and the bytes of data, which are negative if the data shrinks.
    pub(super) fn growth(&self) -> (i64, i64) {
        let bytes = (self.old.data.len() as u64).cast_signed();
        match self.live {
            None => (1, bytes),
            Some(live) if self.overwrites => (0, bytes - i64::from(live.data_length)),
            Some(_) => (0, 0),
        }
    }
}

#[derive(Default)]
pub(super) struct Plan {
    /// Those that shrink first, because the others may need their share of a quota. Otherwise parents first.
    pub(super) restores: Vec<Restore>,
    /// Children first.
    pub(super) deletes: Vec<(Arc<str>, Stat)>,
    /// How many of `restores` precede the deletes.
    pub(super) deletes_at: usize,
    /// What the plan assumes about each existing znode that it writes.
    pub(super) assumed: HashMap<Arc<str>, Assumption>,
    /// The servers can check assumptions within a transaction.
    pub(super) checks_stats: bool,
}

impl Plan {
    /// Moves the deletes before the creates, which may need their room. Other writes assume that the children are unchanged.
    pub(super) fn delete_before_creating(&mut self) {
        self.restores.sort_by_key(|it| it.live.is_none());
        self.deletes_at = self.restores.partition_point(|it| it.live.is_some());
    }

    /// The [growth](Restore::growth) of each write, in their order.
    pub(super) fn growth(&self) -> impl Iterator<Item = (&str, (i64, i64))> + Clone {
        fn of(restores: &[Restore]) -> impl Iterator<Item = (&str, (i64, i64))> + Clone {
            restores.iter().map(|it| (&*it.old.path, it.growth()))
        }
        let (before, after) = self.restores.split_at(self.deletes_at);
        let deletes = self.deletes.iter();
        let deletes = deletes.map(|(path, stat)| (&**path, (-1, -i64::from(stat.data_length))));
        of(before).chain(deletes).chain(of(after))
    }
}

/// What must still be true of a znode when it is written, apart from its version.
#[derive(Clone, Copy)]
pub(super) struct Assumption {
    /// A version does not show that a znode was deleted and created again.
    pub(super) czxid: Zxid,
    pub(super) aversion: i32,
    /// Only if the data is replaced: a new child may be a lock's holder.
    pub(super) pzxid: Option<Zxid>,
}

impl Assumption {
    pub(super) fn of(stat: &Stat, overwrites: bool) -> Self {
        Self {
            czxid: stat.czxid,
            aversion: stat.aversion,
            pzxid: overwrites.then_some(stat.pzxid),
        }
    }

    pub(super) fn holds(&self, stat: &Stat) -> bool {
        (self.czxid, self.aversion) == (stat.czxid, stat.aversion)
            && self.pzxid.is_none_or(|pzxid| pzxid == stat.pzxid)
    }
}

pub(super) fn is_same_acl(old: &[AclEntry], live: &[AclEntry]) -> bool {
    let has_all =
        |all: &[AclEntry], some: &[AclEntry]| some.iter().all(|entry| all.contains(entry));
    has_all(old, live) && has_all(live, old)
}

fn denied(permission: &str) -> String {
    format!("that needs the {permission}: run the command as the superuser, with --auth")
}

/// A znode that exists, or that the plan creates.
struct Draft<'a> {
    restore: Restore,
    /// The ACL that the writes will meet.
    acl: &'a [AclEntry],
    /// False if its data or ACL is in conflict. Its counter is still advanced, for the sake of its children.
    is_restored: bool,
}

impl Draft<'_> {
    /// Returns false for a znode that needs nothing, so that a plan grows only with the change.
    fn may_write(&self) -> bool {
        let Restore {
            old,
            live,
            sets,
            acl_sets,
            ..
        } = &self.restore;
        live.is_none_or(|stat| {
            let now = Numbers::new(stat.version, stat.aversion, counter_of(&stat));
            sets + acl_sets > 0 || now.max(old.numbers) != now
        })
    }
}

struct Comparison<'a> {
    terms: &'a Terms,
    live: &'a Live,
    steps: Vec<Step>,
    /// The znodes with a sequential child that exists or is restored.
    queues: BTreeSet<&'a str>,
}

/// `progress` has the responses to an earlier plan of this run, if there was one.
pub(super) fn compare(
    terms: &Terms,
    olds: &[Old],
    live: &Live,
    progress: &Progress,
) -> (Vec<Step>, Plan) {
    let mut comparison = Comparison {
        terms,
        live,
        steps: Vec::new(),
        queues: BTreeSet::new(),
    };
    let drafts = comparison.drafts(olds);
    let mut restores = comparison.with_numbers(drafts, progress);
    restores.sort_by_key(|it| it.growth().1 >= 0);
    let deletes = match terms.data_only {
        true => Vec::new(),
        false => comparison.added_since(olds),
    };
    let steps = comparison.steps;
    let existing = restores
        .iter()
        .filter_map(|it| Some((&it.old.path, it.live.as_ref()?, it.overwrites)));
    let written = existing.chain(deletes.iter().map(|(path, stat)| (path, stat, false)));
    let assumed = written
        .map(|(path, stat, overwrites)| (Arc::clone(path), Assumption::of(stat, overwrites)));
    let plan = Plan {
        assumed: assumed.collect(),
        checks_stats: terms.advances,
        deletes_at: restores.len(),
        restores,
        deletes,
    };
    (steps, plan)
}

impl<'a> Comparison<'a> {
    fn conflict(&mut self, path: &str, why: impl Into<String>) {
        self.steps.push(Step::new(Action::Conflict, path, why));
    }

    /// Decides about the existence, data and ACL of each old znode.
    fn drafts(&mut self, olds: &'a [Old]) -> Vec<Draft<'a>> {
        let live = self.live;
        let ephemerals = live.znodes.values().filter(|it| it.znode.is_ephemeral());
        // Whoever names one znode may restore it under registered services, but not under a lock's contenders.
        let data_only = self.terms.data_only;
        let in_use: BTreeSet<&str> = ephemerals
            .filter(|it| !data_only || lock_of(&it.znode.path, |_| true).is_some())
            .filter_map(|it| parent_of(&it.znode.path))
            .collect();
        let inherits = |acl: &[AclEntry]| acl.iter().any(AclEntry::is_inherited);
        let is_inheriting = live.outer_acl.as_deref().is_none_or(inherits)
            || olds.iter().any(|old| inherits(&old.acl))
            || live.znodes.values().any(|it| inherits(&it.acl));
        // The ACL of each znode that can get children, or why it cannot.
        let mut parents: HashMap<&str, Result<&[AclEntry], &str>> = HashMap::new();
        let mut drafts: Vec<Draft<'a>> = Vec::new();
        // The position of each draft that creates a znode whose ACL allows this session no children.
        let mut read_only: HashMap<&str, usize> = HashMap::new();
        for old in olds {
            let now = live.znodes.get(&*old.path);
            if old.is_outer {
                drafts.extend(now.and_then(|now| self.outer(old, now)));
                continue;
            }
            let parent = parent_of(&old.path).and_then(|parent| parents.get(parent).copied());
            let parent = parent.or(live.outer_acl.as_deref().map(Ok));
            let to_open = parent_of(&old.path).and_then(|parent| read_only.get(parent).copied());
            let draft = match (now, parent) {
                (None, Some(Err(HIDDEN))) => Err(HIDDEN.to_owned()),
                (Some(now), _) if now.znode.denied => Err(HIDDEN.to_owned()),
                _ if matches!(old.kind, ZnodeKind::Ephemeral(_)) => {
                    self.ephemeral(old, now);
                    continue;
                }
                (Some(now), _) if now.znode.is_ephemeral() => {
                    Err("it is an ephemeral znode now".to_owned())
                }
                (Some(now), _) => Ok(self.existing(old, now, in_use.contains(&*old.path))),
                (None, Some(Err(why))) => Err(why.to_owned()),
                (None, Some(Ok(acl)))
                    if to_open.is_none() && !self.terms.rights.allow(acl, Perms::CREATE) =>
                {
                    Err(format!(
                        "missing, and {}",
                        denied("create permission on its parent")
                    ))
                }
                // The earlier ACL may admit clients that were shut out on purpose.
                (None, _) if old.has_later_acl && !self.terms.overwrite => {
                    Err(LATER_ACL.to_owned())
                }
                (None, _) => self.missing(old, is_inheriting),
            };
            let as_parent = match draft {
                Ok(draft) => {
                    let acl = draft.acl;
                    if let Some(at) = to_open {
                        drafts[at].restore.is_opened = true;
                    }
                    if now.is_none() && !self.terms.rights.allow(acl, Perms::CREATE) {
                        read_only.insert(&old.path, drafts.len());
                    }
                    self.queues
                        .extend(parent_of(&old.path).filter(|_| is_numbered(&old.path)));
                    drafts.extend(Some(draft).filter(Draft::may_write));
                    Ok(acl)
                }
                Err(why) => {
                    let for_children = if why == HIDDEN { HIDDEN } else { NO_PARENT };
                    self.conflict(&old.path, why);
                    Err(for_children)
                }
            };
            parents.insert(&old.path, as_parent);
        }
        drafts
    }

    /// A parent that was created again would hand out the name of its restored child, and fail there for good.
    fn outer(&mut self, old: &Old, now: &'a Current) -> Option<Draft<'a>> {
        if now.znode.denied {
            self.conflict(&old.path, HIDDEN);
            return None;
        }
        Some(Draft {
            restore: Restore {
                old: old.clone(),
                live: Some(now.znode.stat),
                overwrites: false,
                carry: Carry::InTransaction,
                raise: None,
                sets: 0,
                acl_sets: 0,
                counter_steps: 0,
                checks_acl: false,
                is_opened: false,
            },
            acl: &now.acl,
            is_restored: false,
        })
    }

    /// An ephemeral znode that its client has created again is equal, although it has another owner.
    fn ephemeral(&mut self, old: &Old, now: Option<&Current>) {
        let detail = match now {
            None => "ephemeral, and missing: only its client can create it again",
            Some(now) if !now.znode.is_ephemeral() => "it was ephemeral, and is persistent now",
            Some(now) if !now.has_old_data => "ephemeral, and changed: it belongs to its client",
            Some(now) if self.terms.rights.may_be_masked(&now.acl) => MASKED,
            Some(now) if is_same_acl(&old.acl, &now.acl) => return,
            Some(_) => "ephemeral, with another ACL: it belongs to its client",
        };
        self.steps.push(Step::new(Action::Skip, &old.path, detail));
    }

    /// Returns how the data can travel, or why it cannot.
    fn carry(&self, old: &Old) -> Result<Carry, String> {
        let (path, limit) = (
            old.path.len() + self.terms.chroot_bytes,
            self.terms.bytes_max,
        );
        let steps = match self.terms.advances {
            true => 0,
            false => steps_per_transaction(&old.path).min(old.numbers.version.into()),
        };
        let operations = usize::try_from(steps).unwrap_or(0) + 3;
        if operations * (path + OPERATION_BYTES) + old.acl_bytes() + old.data.len() <= limit {
            return Ok(Carry::InTransaction);
        }
        match SET_BYTES + path + old.data.len() {
            bytes if bytes <= limit => Ok(Carry::Alone),
            bytes => Err(format!(
                "its data needs a request of {bytes} bytes, over the limit of {limit}: raise jute.maxbuffer"
            )),
        }
    }

    fn missing(&self, old: &'a Old, checks_acl: bool) -> Result<Draft<'a>, String> {
        let mut carry = self.carry(old)?;
        if carry == Carry::Alone {
            let path = old.path.len() + self.terms.chroot_bytes;
            let fits = SET_BYTES + path + old.data.len() + old.acl_bytes() <= self.terms.bytes_max;
            match self.terms.rights.allow(&old.acl, Perms::WRITE) {
                true if !fits || old.numbers != Numbers::default() => carry = Carry::AfterCreate,
                false if !fits => {
                    return Err(format!("missing, and {}", denied("write permission")));
                }
                _ => {}
            }
        }
        Ok(Draft {
            restore: Restore {
                old: old.clone(),
                live: None,
                overwrites: false,
                carry,
                raise: None,
                sets: 0,
                acl_sets: 0,
                counter_steps: 0,
                checks_acl,
                is_opened: false,
            },
            acl: &old.acl,
            is_restored: true,
        })
    }

    fn existing(&mut self, old: &Old, now: &'a Current, is_in_use: bool) -> Draft<'a> {
        let (terms, carry) = (self.terms, self.carry(old));
        let new_data = !now.has_old_data;
        let new_acl = !terms.data_only && !is_same_acl(&old.acl, &now.acl);
        let needs = |perms, name| {
            (!terms.rights.allow(&now.acl, perms))
                .then(|| format!("changed since, and {}", denied(name)))
        };
        let data_conflict = match &carry {
            _ if !new_data => None,
            _ if is_in_use => Some(IN_USE.to_owned()),
            _ if !terms.overwrite => Some(CHANGED.to_owned()),
            Err(why) => Some(why.clone()),
            Ok(_) => needs(Perms::WRITE, "write permission"),
        };
        let acl_conflict = match new_acl {
            _ if terms.data_only => None,
            _ if terms.rights.may_be_masked(&now.acl) => Some(MASKED.to_owned()),
            false => None,
            true if !terms.overwrite => Some(format!("its ACL has {CHANGED}")),
            true => needs(Perms::ADMIN, "admin permission"),
        };
        let restore = Restore {
            old: old.clone(),
            live: Some(now.znode.stat),
            overwrites: new_data && data_conflict.is_none(),
            carry: carry.unwrap_or(Carry::Alone),
            raise: None,
            sets: u64::from(new_data && data_conflict.is_none()),
            acl_sets: u64::from(new_acl && acl_conflict.is_none()),
            counter_steps: 0,
            checks_acl: false,
            is_opened: false,
        };
        let is_restored = data_conflict.is_none() && acl_conflict.is_none();
        let retyped = (old.retyped == Some(now.znode.stat.czxid.0)).then(|| RETYPED.to_owned());
        let conflicts =
            Vec::from_iter([data_conflict, acl_conflict, retyped].into_iter().flatten());
        if !conflicts.is_empty() {
            self.conflict(&old.path, conflicts.join(". Also, "));
        }
        Draft {
            restore,
            acl: &now.acl,
            is_restored,
        }
    }

    /// Decides how each znode's versions and counter catch up, and adds the steps that write.
    fn with_numbers(&mut self, drafts: Vec<Draft<'_>>, progress: &Progress) -> Vec<Restore> {
        // Each child that is created advances its parent's counter automatically.
        let mut created: HashMap<String, u64> = HashMap::new();
        for draft in drafts.iter().filter(|it| it.restore.live.is_none()) {
            let parent = parent_of(&draft.restore.old.path).unwrap_or_default();
            *created.entry(parent.to_owned()).or_default() += 1;
        }
        let mut wanted = Vec::new();
        for mut draft in drafts {
            let path = Arc::clone(&draft.restore.old.path);
            let action = match &draft.restore {
                Restore { live: None, .. } => Action::Create,
                restore if restore.sets + restore.acl_sets > 0 => Action::Overwrite,
                _ => Action::Advance,
            };
            let was_written =
                progress.written.contains(&*path) && !progress.refused.contains_key(&*path);
            let children = (
                created.get(&*path).copied().unwrap_or(0),
                self.queues.contains(&*path),
            );
            let lag = self.catch_up(&mut draft, children, was_written);
            wanted.push((action, draft.restore, lag));
        }
        self.spend(&mut wanted);
        wanted.retain(|(action, it, _)| {
            *action != Action::Advance
                || it.raise.is_some()
                || it.sets + it.acl_sets + it.counter_steps > 0
        });
        let steps = wanted.iter();
        self.steps
            .extend(steps.map(|(action, it, _)| Step::new(*action, &it.old.path, "")));
        wanted.into_iter().map(|(_, restore, _)| restore).collect()
    }

    /// Raises the numbers in one write if possible. Returns what is left to do by steps.
    fn catch_up(
        &mut self,
        draft: &mut Draft<'_>,
        (created, is_queue): (u64, bool),
        was_written: bool,
    ) -> Lag {
        let (terms, restore) = (self.terms, &mut draft.restore);
        let stat = restore.live.unwrap_or_default();
        let mut now = Numbers::new(stat.version, stat.aversion, counter_of(&stat));
        let mut wanted = restore.old.numbers;
        if !draft.is_restored {
            (wanted.version, wanted.acl_version) = (0, 0);
        }
        if terms.data_only {
            wanted.acl_version = 0;
        }
        // A stat cannot show such a counter, so the acknowledged write is the only evidence.
        if wanted.counter > COUNTER_VISIBLE_MAX && was_written && terms.advances {
            now.counter = wanted.counter;
        }
        // The writes that restore the data and the ACL add one to their versions.
        let behind = |wanted: u32, now: u32, sets| {
            Some(u64::from(wanted.saturating_sub(now))).filter(|lag| *lag > sets)
        };
        let mut lag = Lag {
            versions: behind(wanted.version, now.version, restore.sets).unwrap_or(0),
            acl_versions: behind(wanted.acl_version, now.acl_version, restore.acl_sets)
                .unwrap_or(0),
            counter: wanted.counter.saturating_sub(now.counter + created),
            is_queue,
        };
        let allow = |perms| terms.rights.allow(draft.acl, perms);
        let is_created_with_it = restore.live.is_none() && restore.carry != Carry::Alone;
        if terms.advances && (is_created_with_it || allow(Perms::ADMIN)) {
            // A queue's counter goes first, so that no producer takes the name of an item that is still to be restored.
            if lag.cost() > 0 || is_queue && wanted.counter > now.counter {
                restore.raise = Some(wanted);
            }
            return Lag::default();
        }
        let mut reasons = Vec::new();
        let may_step_counter = allow(Perms::CREATE) && allow(Perms::DELETE);
        for (steps, is_allowed, permission) in [
            (&mut lag.versions, allow(Perms::WRITE), "write permission"),
            (
                &mut lag.acl_versions,
                allow(Perms::ADMIN),
                "admin permission",
            ),
            (
                &mut lag.counter,
                may_step_counter,
                "create and delete permissions",
            ),
        ] {
            if !is_allowed && std::mem::take(steps) > 0 {
                reasons.push(denied(permission));
            }
        }
        let is_too_large = match restore.carry {
            Carry::InTransaction => terms.advances && restore.old.data.len() > terms.bytes_max / 2,
            Carry::Alone => true,
            Carry::AfterCreate => false,
        };
        if is_too_large && std::mem::take(&mut lag.versions) > 0 {
            reasons.push("its data is too large to be set repeatedly".to_owned());
        }
        if let Some(why) = reasons.first() {
            self.conflict(&restore.old.path, stays_lower(why));
        }
        lag
    }

    /// Spends the budget on the counters of queues first, and then on the znodes that need the fewest steps.
    fn spend(&mut self, wanted: &mut [(Action, Restore, Lag)]) {
        let mut budget = self.terms.budget;
        let mut by_cost: Vec<_> = wanted.iter_mut().collect();
        for (_, restore, lag) in by_cost.iter_mut().filter(|it| it.2.is_queue) {
            if budget.take(lag.counter) {
                restore.counter_steps = std::mem::take(&mut lag.counter);
            }
        }
        by_cost.sort_by_key(|(_, _, lag)| lag.cost());
        for (_, restore, lag) in by_cost {
            if budget.take(lag.cost()) {
                restore.counter_steps += lag.counter;
                restore.sets = restore.sets.max(lag.versions);
                restore.acl_sets = restore.acl_sets.max(lag.acl_versions);
            } else {
                let why = format!("that takes {} more of --max-steps", lag.cost());
                self.conflict(&restore.old.path, stays_lower(&why));
            }
        }
    }

    /// Decides about the live znodes that the past does not have.
    fn added_since(&mut self, olds: &[Old]) -> Vec<(Arc<str>, Stat)> {
        let (terms, znodes) = (self.terms, &self.live.znodes);
        let olds: BTreeSet<&str> = olds.iter().map(|old| &*old.path).collect();
        let (mut deletes, mut needed) = (Vec::new(), BTreeSet::new());
        for (path, content) in znodes.iter().rev().filter(|it| !olds.contains(&**it.0)) {
            let parent = parent_of(path).and_then(|parent| znodes.get(parent));
            let may_delete = parent.is_none_or(|it| terms.rights.allow(&it.acl, Perms::DELETE));
            let conflict = |why: &str| (Action::Conflict, format!("added since, and {why}"));
            let (action, detail) = match terms.delete {
                _ if content.znode.is_ephemeral() => {
                    (Action::Keep, "added since, and ephemeral".to_owned())
                }
                false => (Action::Keep, ADDED.to_owned()),
                true if content.znode.denied => conflict(HIDDEN),
                true if needed.contains(&**path) => conflict("it has children that must stay"),
                true if !may_delete => conflict(&denied("delete permission on its parent")),
                true => (Action::Delete, String::new()),
            };
            self.steps.push(Step::new(action, path, detail));
            match action {
                Action::Delete => deletes.push((Arc::clone(path), content.znode.stat)),
                _ => needed.extend(parent_of(path)),
            }
        }
        deletes
    }
}

fn stays_lower(why: &str) -> String {
    format!("its version or sequence counter stays lower: {why}")
}

/// How many steps a znode's numbers are behind.
#[derive(Default)]
struct Lag {
    versions: u64,
    acl_versions: u64,
    counter: u64,
    is_queue: bool,
}

impl Lag {
    fn cost(&self) -> u64 {
        self.counter
            .saturating_add(self.versions + self.acl_versions * STEPS_PER_ACL_VERSION)
    }
}
