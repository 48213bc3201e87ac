//! Reads both sides of the restore of a subtree: its past, and the live znodes.

use std::collections::{BTreeMap, HashMap};
use std::convert::Infallible;
use std::sync::Arc;

use quorate_client::{AclEntry, Zxid};
use quorate_protocol::frame::MAX_FRAME_BYTES_DEFAULT;
use quorate_server::repair::history::Excerpt;
use quorate_state::{Numbers, StoredZnode};

use super::Undo;
use super::report::{Progress, Step, block};
use super::rights::Rights;
use super::tree_plan::{Current, Live, Old, Plan, Terms, compare};
use super::values::{Loader, Value};
use super::{capacity, tree_writes, unseen};
use crate::online::browse::{Contents, Walk, below, is_system, relative};
use crate::online::counters::{is_numbered, parent_of};
use crate::online::ensemble::{self, Ensemble};
use crate::online::temporary_acl::{self, OpenParents};
use crate::online::throttle::unthrottled;
use crate::online::verb::*;

/// The live data that is read at a time. The command may share a memory limit with a server.
const WINDOW_BYTES: u64 = 1 << 20;

pub(super) struct Tree {
    client: Client,
    top: String,
    /// Parents first: the parent of a sequential znode, the ancestors that were missing, and then the subtree.
    olds: Vec<Old>,
    /// How many of `olds` are ancestors.
    ancestors: usize,
    terms: Terms,
    /// The identity of the live ensemble, if its servers report it.
    pub(super) ensemble: Option<u64>,
    plan: Plan,
    pub(super) parents: OpenParents,
    /// The queues whose counters the history cannot vouch for. No write resolves that.
    unseen: Vec<Step>,
}

impl Tree {
    pub(super) async fn open(
        cli: &Cli,
        given: &Undo,
        past: &Excerpt,
        top: &str,
    ) -> Result<Self, Failure> {
        let client = cli.client().await?;
        if is_system(client, top) {
            bail!(Usage: "{} belongs to the ensemble and cannot be restored", escaped(top));
        }
        let Some(then) = past.state.stat(&client.chroot().absolute(top)) else {
            bail!(NotFound: "{} did not exist at that moment: omit the moment to list when it was deleted", escaped(top));
        };
        let ensemble = Ensemble::read(client).await?;
        if ensemble.is_none() && !given.other_ensemble && Ensemble::is_hidden(client).await? {
            bail!(Usage: "cannot check that the history is this ensemble's, because a client has created the reserved znode \
                {0}: remove it with 'quorate rm --recursive {0}', or pass --other-ensemble", ensemble::PATH);
        }
        let bytes_max = ensemble
            .as_ref()
            .map_or(MAX_FRAME_BYTES_DEFAULT, |it| it.request_bytes_max);
        let rights = match ensemble.as_ref().is_some_and(|it| !it.skips_acls) {
            true => Rights::read(cli, client).await?,
            false => Rights::default(),
        };
        unthrottled(|| client.sync("/")).await?;
        if given.data_only {
            check_same(client, top, then.czxid).await?;
        }
        let mut missing = Vec::new();
        for ancestor in std::iter::successors(parent_of(top), |path| parent_of(path)) {
            match unthrottled(|| client.exists(ancestor)).await {
                Ok(None) => missing.insert(0, ancestor),
                Err(error) if !error.is(Reason::NoAuth) => return Err(error.into()),
                _ => break,
            }
        }
        let highest = missing.first().copied().unwrap_or(top);
        let queue = parent_of(highest).filter(|_| is_numbered(highest) && !given.data_only);
        let ancestors: Vec<&str> = queue.into_iter().chain(missing).collect();
        let mut olds = olds(client, past, &ancestors, top);
        if given.data_only {
            olds.retain(|old| &*old.path == top);
        }
        if let Some(first) = olds.first_mut() {
            first.is_outer = queue == Some(&*first.path);
        }
        Ok(Self {
            client: client.clone(),
            top: top.to_owned(),
            olds,
            ancestors: ancestors.len(),
            terms: Terms {
                overwrite: given.overwrite,
                delete: given.delete,
                data_only: given.data_only,
                budget: given.budget,
                rights,
                bytes_max,
                chroot_bytes: client.chroot().absolute("/x").len() - "/x".len(),
                advances: ensemble.as_ref().is_some_and(|it| it.advances),
            },
            ensemble: ensemble.and_then(|it| u64::from_str_radix(&it.id, 16).ok()),
            plan: Plan::default(),
            parents: OpenParents::new(client),
            unseen: Vec::new(),
        })
    }

    /// For a history that is complete only up to the zxid `complete_to`. It must precede the first write.
    pub(super) async fn find_unseen(&mut self, complete_to: i64) -> Result<(), Error> {
        self.unseen = unseen::conflicts(&self.client, &self.olds, complete_to).await?;
        Ok(())
    }

    /// Compares the moment with the live znodes, and keeps the writes that follow from that for [`Tree::apply`].
    pub(super) async fn compare(&mut self, progress: &Progress) -> Result<Vec<Step>, Failure> {
        self.plan = Plan::default();
        let live = self.live().await?;
        let mut steps;
        (steps, self.plan) = compare(&self.terms, &self.olds, &live, progress);
        steps.extend_from_slice(&self.unseen);
        let mut shortage = capacity::of_tree(&self.client, &self.plan).await?;
        if shortage.is_some() && !self.plan.deletes.is_empty() {
            self.plan.delete_before_creating();
            shortage = capacity::of_tree(&self.client, &self.plan).await?;
        }
        if let Some(why) = shortage {
            block(&mut steps, &why);
            (self.plan.restores, self.plan.deletes_at) = (Vec::new(), 0);
        }
        Ok(steps)
    }

    pub(super) async fn apply(
        &mut self,
        cli: &Cli,
        loader: &Loader<'_>,
        progress: &mut Progress,
    ) -> Result<(), Failure> {
        // The confirmation may have taken long.
        if let Some(why) = capacity::of_tree(&self.client, &self.plan).await? {
            bail!(Conflict: "{why}");
        }
        let opens = self.plan.restores.iter().any(|it| it.is_opened)
            && temporary_acl::log_in(&self.client).await?;
        for restore in &mut self.plan.restores {
            restore.is_opened &= opens;
            if restore.is_opened {
                self.parents.note(&restore.old.path, &restore.old.acl);
            }
        }
        let bytes_max = self.terms.bytes_max;
        if bytes_max == MAX_FRAME_BYTES_DEFAULT {
            return tree_writes::apply(&self.client, &mut self.plan, loader, progress).await;
        }
        // A session's request limit is fixed when it connects.
        let connected = cli.options.connect(|it| it.frame_bytes_max(bytes_max));
        let client = connected.await?;
        if opens {
            temporary_acl::log_in(&client).await?;
        }
        let applied = tree_writes::apply(&client, &mut self.plan, loader, progress).await;
        let _closed = tokio::time::timeout(cli.options.timeout, client.close()).await;
        applied
    }

    /// The missing znodes that the plan restores without the data that was set between the moment and their deletion.
    pub(super) fn outdated(&self) -> Vec<&str> {
        let missing = self.plan.restores.iter().filter(|it| it.live.is_none());
        let changed = missing.filter(|it| it.old.has_later_data);
        changed.map(|it| &*it.old.path).collect()
    }

    async fn live(&self) -> Result<Live, Error> {
        let client = &self.client;
        unthrottled(|| client.sync("/")).await?;
        let ancestors = self.olds.iter().take(self.ancestors);
        let ancestors = ancestors.map(|old| Walk::new(client, &old.path).depth(Some(0)));
        let olds: HashMap<&str, &Old> = self.olds.iter().map(|old| (&*old.path, old)).collect();
        let (mut znodes, mut acl) = (BTreeMap::new(), Arc::<[AclEntry]>::default());
        // The children show whether the znode is a held lock.
        let depth = self.terms.data_only.then_some(1);
        for walk in ancestors.chain([Walk::new(client, &self.top).depth(depth)]) {
            let walk = walk.without_system().unthrottled();
            let contents = Contents::new(client, walk).with_acls();
            let mut contents = match contents.within(WINDOW_BYTES).await {
                // The top of the walk is missing.
                Err(error) if error.is(Reason::NoNode) => continue,
                contents => contents?,
            };
            while let Some(it) = contents.next().await? {
                // Neighbours mostly have the same ACL.
                if *acl != *it.acl {
                    acl = it.acl.into();
                }
                let old = olds.get(&*it.znode.path);
                let current = Current {
                    has_old_data: old.is_some_and(|old| old.data.equals(&it.data)),
                    acl: Arc::clone(&acl),
                    znode: it.znode,
                };
                znodes.insert(Arc::clone(&current.znode.path), current);
            }
        }
        let mut outer_acl = None;
        let first = self.olds.iter().find(|old| !old.is_outer);
        if let Some(parent) = first.and_then(|old| parent_of(&old.path)) {
            match unthrottled(|| client.acl(parent)).await {
                Err(error) if error.reason().is_none() => return Err(error),
                found => outer_acl = found.ok().map(|(acl, _)| acl),
            }
        }
        Ok(Live { znodes, outer_acl })
    }
}

/// Fails unless the znode at `top` is still the one that was `created` at that zxid.
async fn check_same(client: &Client, top: &str, created: Zxid) -> Result<(), Failure> {
    let since = match unthrottled(|| client.exists(top)).await {
        Ok(None) => "deleted",
        Ok(Some(now)) if now.czxid != created => "deleted and created again",
        Err(error) if !error.is(Reason::NoAuth) => return Err(error.into()),
        _ => return Ok(()),
    };
    bail!(Conflict: "{} has been {since} since that moment, so nothing was changed: omit --data-only to restore it with \
        its ACL and descendants", escaped(top))
}

fn olds(client: &Client, past: &Excerpt, ancestors: &[&str], top: &str) -> Vec<Old> {
    let (view, sequel) = (past.state.view(), &past.sequel);
    let mut acls: HashMap<_, Arc<[AclEntry]>> = HashMap::new();
    let mut old_of = |path: String, absolute: &str, znode: &StoredZnode<'_>| {
        let entries = || {
            view.acl(znode.acl)
                .iter()
                .cloned()
                .map(AclEntry::from)
                .collect()
        };
        let highest = sequel.highest.get(absolute).copied().unwrap_or_default();
        let then = Numbers::new(znode.version, znode.aversion, znode.children_created);
        Old {
            path: path.into(),
            data: Value::of(znode.data.unwrap_or_default(), past.has_digests),
            acl: Arc::clone(acls.entry(znode.acl).or_insert_with(entries)),
            kind: znode.kind,
            numbers: then.max(highest),
            has_later_data: highest.version > then.version,
            has_later_acl: highest.acl_version > then.acl_version,
            retyped: sequel.retyped.get(absolute).copied(),
            is_outer: false,
        }
    };
    let mut olds = Vec::new();
    for ancestor in ancestors {
        let absolute = client.chroot().absolute(ancestor);
        let found = view.for_each_znode_below(&absolute, |absolute, znode, _| {
            Err(Box::new(old_of((*ancestor).to_owned(), absolute, znode)))
        });
        olds.extend(found.err().map(|old| *old));
    }
    let absolute_top = client.chroot().absolute(top);
    let Ok(()) = view.for_each_znode_below::<Infallible>(&absolute_top, |absolute, znode, _| {
        let path = below(top, relative(&absolute_top, absolute).unwrap_or_default());
        if !is_system(client, &path) {
            olds.push(old_of(path, absolute, znode));
        }
        Ok(())
    });
    olds
}
