//! Plans the restore of a subtree, by comparing its past with the live znodes.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::convert::Infallible;
use std::sync::Arc;

use quorate_client::{AclEntry, Bytes, Zxid};
use quorate_state::{State, StateView, StoredZnode, ZnodeKind};

use super::super::contents::{Content, Contents};
use super::super::cp::is_masked;
use super::super::walk::{Walk, below, is_system, relative};
use super::{ADDED, Action, CHANGED, Step, Undo};
use crate::online::counters::{Budget, counter_of, is_numbered, parent_of};
use crate::online::verb::*;

const IN_USE: &str = "it has ephemeral children, as a held lock does";
/// A change of an ACL cannot be part of a transaction, so it takes about as long as this many other steps.
const STEPS_PER_ACL_VERSION: u64 = 100;

/// A znode as it was.
pub(super) struct Old {
    pub(super) path: String,
    pub(super) data: Bytes,
    pub(super) acl: Arc<[AclEntry]>,
    pub(super) kind: ZnodeKind,
    version: i32,
    aversion: i32,
    counter: u64,
}

/// The writes for one znode.
pub(super) struct Restore {
    pub(super) old: Old,
    /// The live version and ACL version; `None` if the znode is to be created.
    pub(super) live: Option<(i32, i32)>,
    /// How often to set the data and the ACL, and how far to advance the sequence counter.
    pub(super) sets: u64,
    pub(super) acl_sets: u64,
    pub(super) counter_steps: u64,
    /// The created znode may inherit ACL entries that it did not have.
    pub(super) checks_acl: bool,
}

pub(super) struct Plan {
    /// Parents first.
    pub(super) restores: Vec<Restore>,
    /// With their versions, children first.
    pub(super) deletes: Vec<(String, i32)>,
    /// The creation of each live znode that was compared. A version does not show that a znode was deleted and created again.
    pub(super) czxids: HashMap<String, Zxid>,
}

pub(super) async fn plan(
    cli: &Cli,
    given: &Undo,
    state: &State,
    top: &str,
) -> Result<(Vec<Step>, Plan), Failure> {
    let client = cli.client().await?;
    if is_system(client, top) {
        bail!(Usage: "{} belongs to the ensemble and cannot be restored", escaped(top));
    }
    let (view, absolute) = (state.view(), client.chroot().absolute(top).to_string());
    if state.stat(&absolute).is_none() {
        bail!(NotFound: "{} did not exist at that moment: omit the moment to list when it was deleted", escaped(top));
    }
    client.sync("/").await?;
    let mut acls = HashMap::new();
    let mut old_of = |path: String, znode: &StoredZnode<'_>| Old {
        path,
        data: Bytes::copy_from_slice(znode.data.unwrap_or_default()),
        acl: Arc::clone(
            acls.entry(znode.acl)
                .or_insert_with(|| entries(&view, znode)),
        ),
        kind: znode.kind,
        version: znode.version,
        aversion: znode.aversion,
        counter: znode.children_created,
    };
    let mut olds = Vec::new();
    let mut is_inheriting = false;
    for ancestor in std::iter::successors(parent_of(top), |path| parent_of(path)) {
        match client.acl(ancestor).await {
            Err(error) if error.is(Reason::NoNode) => {
                let found = view
                    .for_each_znode_below(&client.chroot().absolute(ancestor), |_, znode, _| {
                        Err(old_of(ancestor.to_owned(), znode))
                    });
                olds.splice(..0, found.err());
            }
            found => {
                is_inheriting =
                    found.map_or(true, |(acl, _)| acl.iter().any(AclEntry::is_inherited));
                break;
            }
        }
    }
    let Ok(()) = view.for_each_znode_below::<Infallible>(&absolute, |path, znode, _| {
        let path = below(top, relative(&absolute, path).unwrap_or_default());
        if !is_system(client, &path) {
            olds.push(old_of(path, znode));
        }
        Ok(())
    });
    let mut live = BTreeMap::new();
    if client.exists(top).await?.is_some() {
        let mut contents =
            Contents::new(client, Walk::new(client, top).without_system()).with_acls();
        while let Some(content) = contents.next().await? {
            live.insert(content.znode.path.to_string(), content);
        }
    }
    let inherits = |acl: &[AclEntry]| acl.iter().any(AclEntry::is_inherited);
    is_inheriting |=
        acls.values().any(|acl| inherits(acl)) || live.values().any(|it| inherits(&it.acl));
    Ok(compare(given, olds, live, is_inheriting))
}

fn entries(view: &StateView, znode: &StoredZnode<'_>) -> Arc<[AclEntry]> {
    view.acl(znode.acl)
        .iter()
        .cloned()
        .map(AclEntry::from)
        .collect()
}

pub(super) fn is_same_acl(old: &[AclEntry], live: &[AclEntry]) -> bool {
    let has_all =
        |all: &[AclEntry], some: &[AclEntry]| some.iter().all(|entry| all.contains(entry));
    is_masked(live) || has_all(old, live) && has_all(live, old)
}

fn behind(wanted: i32, now: i32) -> u64 {
    u64::try_from(i64::from(wanted) - i64::from(now)).unwrap_or(0)
}

fn compare(
    given: &Undo,
    olds: Vec<Old>,
    mut live: BTreeMap<String, Content>,
    is_inheriting: bool,
) -> (Vec<Step>, Plan) {
    let czxids = live
        .iter()
        .map(|(path, it)| (path.clone(), it.znode.stat.czxid))
        .collect();
    let ephemerals = live.values().filter(|it| it.znode.is_ephemeral());
    let in_use: BTreeSet<String> = ephemerals
        .filter_map(|it| parent_of(&it.znode.path).map(str::to_owned))
        .collect();
    // Each child that is created advances its parent's counter by itself.
    let mut created_children: HashMap<String, (u64, bool)> = HashMap::new();
    for old in olds
        .iter()
        .filter(|old| !matches!(old.kind, ZnodeKind::Ephemeral(_)))
    {
        let parent = created_children
            .entry(parent_of(&old.path).unwrap_or_default().to_owned())
            .or_default();
        *parent = (
            parent.0 + u64::from(!live.contains_key(&old.path)),
            parent.1 || is_numbered(&old.path),
        );
    }
    let (mut steps, mut wanted) = (Vec::new(), Vec::new());
    for old in olds {
        if matches!(old.kind, ZnodeKind::Ephemeral(_)) {
            steps.push(Step::new(
                Action::Skip,
                &old.path,
                "ephemeral: only its client can create it again",
            ));
            live.remove(&old.path);
            continue;
        }
        let now = live.remove(&old.path);
        let differences = now
            .as_ref()
            .map(|now| (now.data != old.data, !is_same_acl(&old.acl, &now.acl)));
        let (new_data, new_acl) = differences.unwrap_or_default();
        let conflict = match &now {
            Some(now) if now.znode.denied => Some("its ACL hides it: authenticate with --auth"),
            Some(now) if now.znode.is_ephemeral() => Some("it is an ephemeral znode now"),
            _ if !new_data && !new_acl => None,
            _ if in_use.contains(&old.path) => Some(IN_USE),
            _ => Some(CHANGED).filter(|_| !given.overwrite),
        };
        steps.extend(conflict.map(|why| Step::new(Action::Conflict, &old.path, why)));
        if now
            .as_ref()
            .is_some_and(|now| now.znode.denied || now.znode.is_ephemeral())
        {
            continue;
        }
        let stat = now.as_ref().map(|now| now.znode.stat).unwrap_or_default();
        let (children, is_queue) = created_children.get(&old.path).copied().unwrap_or_default();
        // The counter of a znode in conflict is still advanced, for the sake of its children.
        let is_written = conflict.is_none();
        let action = match (&now, is_written && (new_data || new_acl)) {
            (None, _) => Action::Create,
            (Some(_), true) => Action::Overwrite,
            (Some(_), false) => Action::Advance,
        };
        let lag = Lag {
            versions: if is_written {
                behind(old.version, stat.version)
            } else {
                0
            },
            acl_versions: if is_written {
                behind(old.aversion, stat.aversion)
            } else {
                0
            },
            counter: old.counter.saturating_sub(counter_of(&stat) + children),
            is_queue,
        };
        let restore = Restore {
            live: now.map(|_| (stat.version, stat.aversion)),
            sets: u64::from(is_written && new_data),
            acl_sets: u64::from(is_written && new_acl),
            counter_steps: 0,
            checks_acl: is_inheriting && action == Action::Create,
            old,
        };
        wanted.push((action, restore, lag));
    }
    let restores = spend(given.budget, wanted, &mut steps);
    let deletes = added_since(given, live, &mut steps);
    (
        steps,
        Plan {
            restores,
            deletes,
            czxids,
        },
    )
}

/// How far a znode's numbers are behind those of its past.
struct Lag {
    versions: u64,
    acl_versions: u64,
    counter: u64,
    is_queue: bool,
}

/// Spends the budget on the counters of queues first, and then on the znodes that need the fewest steps.
fn spend(
    mut budget: Budget,
    mut wanted: Vec<(Action, Restore, Lag)>,
    steps: &mut Vec<Step>,
) -> Vec<Restore> {
    let mut by_cost: Vec<_> = wanted.iter_mut().collect();
    for (_, restore, lag) in by_cost.iter_mut().filter(|it| it.2.is_queue) {
        if budget.take(lag.counter) {
            restore.counter_steps = std::mem::take(&mut lag.counter);
        }
    }
    let cost = |lag: &Lag| {
        lag.counter
            .saturating_add(lag.versions + lag.acl_versions * STEPS_PER_ACL_VERSION)
    };
    by_cost.sort_by_key(|(_, _, lag)| cost(lag));
    for (_, restore, lag) in by_cost {
        if budget.take(cost(lag)) {
            restore.counter_steps += lag.counter;
            restore.sets = restore.sets.max(lag.versions);
            restore.acl_sets = restore.acl_sets.max(lag.acl_versions);
        } else {
            let detail = format!(
                "its version or sequence counter stays lower: that takes {} more of --max-steps",
                cost(lag)
            );
            steps.push(Step::new(Action::Conflict, &restore.old.path, detail));
        }
    }
    wanted.retain(|(action, it, _)| {
        *action != Action::Advance || it.sets + it.acl_sets + it.counter_steps > 0
    });
    steps.extend(
        wanted
            .iter()
            .map(|(action, restore, _)| Step::new(*action, &restore.old.path, "")),
    );
    wanted.into_iter().map(|(_, restore, _)| restore).collect()
}

/// Decides about the live znodes that the past does not have.
fn added_since(
    given: &Undo,
    added: BTreeMap<String, Content>,
    steps: &mut Vec<Step>,
) -> Vec<(String, i32)> {
    let (mut deletes, mut needed) = (Vec::new(), BTreeSet::new());
    for (path, content) in added.into_iter().rev() {
        let (action, detail) = match given.delete {
            _ if content.znode.is_ephemeral() => (Action::Keep, "ephemeral"),
            false => (Action::Keep, ADDED),
            true if content.znode.denied => (
                Action::Conflict,
                "its ACL hides it: authenticate with --auth",
            ),
            true if needed.contains(&path) => (Action::Conflict, "it has children that must stay"),
            true => (Action::Delete, ""),
        };
        steps.push(Step::new(action, &path, detail));
        match action {
            Action::Delete => deletes.push((path, content.znode.stat.version)),
            _ => needed.extend(parent_of(&path).map(str::to_owned)),
        }
    }
    deletes
}
