//! A member's background task, which acquires and releases partitions until it holds exactly those
//! assigned to it.
//!
//! Each round starts from the cached tree, which may lag behind our own writes, so any discrepancy
//! is read again before it is corrected. An owner znode that has our run ID and session but no
//! guard is left over from a create whose response was lost, or from a partition that was reported
//! lost. Such a znode is deleted, never treated as a grant.
//!
//! [`vouch`] monitors the session concurrently with the rounds, so a loss is reported in time even
//! when no server responds.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_client::tree::Tree;
use quorate_client::watch::{End, Item, WatchStream};
use quorate_client::{AclEntry, Client, EventType, Outcome, Reason, SessionId, Stat, Zxid};
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::guard::{Release, Shared};
use super::{Partitioner, PartitionerState, View};
use crate::membership::follow::join;
use crate::membership::group::Membership;
use crate::shared::retry::Retry;

pub(super) type Assign = dyn Fn(&View<'_>) -> BTreeMap<String, String> + Send + Sync;

/// Maximum number of requests in flight.
const PIPELINED: usize = 256;
/// If membership keeps changing, partitions are reassigned after this multiple of the hold-off.
const HOLD_OFFS_MAX: u32 = 10;

/// The data of an owner znode.
#[derive(serde::Serialize, serde::Deserialize)]
struct Record {
    recipe: crate::Kind,
    member: String,
    /// Identifies one run of one member. A znode with a different ID is not ours.
    run: String,
}

/// An owner znode, as seen in the cached tree.
struct Owner {
    member: Option<String>,
    is_of_our_run: bool,
}

pub(super) struct Task {
    client: Client,
    /// The session of the last round.
    session: Option<SessionId>,
    me: String,
    run: String,
    record: Vec<u8>,
    partitions: Vec<String>,
    hold_off: Duration,
    assign: Arc<Assign>,
    acl: Vec<AclEntry>,
    /// The paths of the partitioner's directory and its two subdirectories.
    path: String,
    members: String,
    owners: String,
    membership: Option<Membership>,
    tree: Tree,
    /// Events for the owner znodes. The tree misses a znode that is deleted right after its
    /// creation.
    events: WatchStream,
    state: watch::Sender<PartitionerState>,
    shared: Arc<Shared>,
    released: mpsc::UnboundedReceiver<Release>,
    stop: CancellationToken,
    /// Partitions whose guards were dropped but whose znodes are not yet deleted.
    releasing: BTreeMap<String, Zxid>,
    settling: Settling,
    /// Unrecognized owner znodes that have already been logged.
    strangers: BTreeSet<String>,
}

/// Debounces membership changes before they affect the assignment.
struct Settling {
    /// The members among which the partitions are divided, sorted by name.
    counted: Vec<String>,
    /// The members currently present.
    seen: Vec<String>,
    /// The times of the first and latest change since `counted` was updated.
    changed: Option<(Instant, Instant)>,
}

impl Settling {
    fn see(&mut self, members: Vec<String>, now: Instant) {
        if members != self.seen {
            let first = self.changed.map_or(now, |(first, _)| first);
            self.changed = Some((first, now));
            self.seen = members;
        }
    }

    /// Returns when the current members will take effect, if a change is pending.
    fn due(&self, hold_off: Duration) -> Option<Instant> {
        let (first, last) = self.changed?;
        Some((last + hold_off).min(first + hold_off * HOLD_OFFS_MAX))
    }

    /// Applies a pending change if it is due. Returns true if no change remains pending.
    fn is_settled(&mut self, hold_off: Duration, now: Instant) -> bool {
        match self.due(hold_off) {
            Some(due) if now < due => false,
            Some(_) => {
                self.changed = None;
                self.counted.clone_from(&self.seen);
                true
            }
            None => true,
        }
    }
}

impl Task {
    #[expect(clippy::too_many_arguments, reason = "all that `join` has made, once")]
    pub(super) fn new(
        options: Partitioner,
        members: String,
        owners: String,
        membership: Membership,
        (tree, events): (Tree, WatchStream),
        state: watch::Sender<PartitionerState>,
        shared: Arc<Shared>,
        released: mpsc::UnboundedReceiver<Release>,
        stop: CancellationToken,
    ) -> Self {
        let run = format!("{:032x}", options.client.randomness().number());
        let record = serde_json::json!({
            "recipe": crate::Kind::Partitioner,
            "member": options.identity,
            "run": run,
        });
        Self {
            path: options.path,
            session: options.client.session(),
            client: options.client,
            me: options.identity,
            run,
            record: record.to_string().into_bytes(),
            partitions: options.partitions.into_iter().collect(),
            hold_off: options.hold_off,
            assign: options.assign,
            acl: options.acl,
            members,
            owners,
            membership: Some(membership),
            tree,
            events,
            state,
            shared,
            released,
            stop,
            releasing: BTreeMap::new(),
            settling: Settling {
                counted: Vec::new(),
                seen: Vec::new(),
                changed: None,
            },
            strangers: BTreeSet::new(),
        }
    }

    pub(super) async fn run(mut self) {
        let (client, shared) = (self.client.clone(), Arc::clone(&self.shared));
        let _in_use = client.use_lock(&self.path, 1);
        let end = tokio::select! {
            end = self.take_part() => end,
            never = vouch(&client, &shared) => match never {},
        };
        self.shared.lose_all();
        self.state.send_replace(end);
        self.shared.end();
    }

    async fn take_part(&mut self) -> PartitionerState {
        let stop = self.stop.clone();
        let mut retry = Retry::new(&self.client);
        loop {
            // Check the token only once per iteration, because a leaving member must withdraw
            // first.
            let is_leaving = stop.is_cancelled();
            if is_leaving {
                self.withdraw().await;
                if self.shared.held().is_empty() && self.releasing.is_empty() {
                    self.session = self.client.session();
                    match self.sweep().await {
                        Ok(()) => return PartitionerState::Left,
                        // Our znodes are deleted with the session.
                        Err(error) if error.needs_new_session() => return PartitionerState::Left,
                        Err(error) => {
                            tracing::debug!(%error, "partitioner cleanup failed, retrying");
                            if !retry.wait_after(&self.client, self.session, &error).await {
                                return PartitionerState::Left;
                            }
                            continue;
                        }
                    }
                }
            }
            self.session = self.client.session();
            let owners = self.owners_seen();
            match self.round(&owners).await {
                Ok(()) => {
                    retry.reset();
                    if is_leaving && self.shared.held().is_empty() {
                        continue;
                    }
                }
                Err(error) => {
                    tracing::debug!(%error, "partitioner rebalance failed");
                    if !retry.wait_after(&self.client, self.session, &error).await {
                        return PartitionerState::Failed;
                    }
                    continue;
                }
            }
            let goes_on = match self.wait(&owners).await {
                Ok(goes_on) => goes_on,
                Err(error) => retry.wait_after(&self.client, self.session, &error).await,
            };
            if !goes_on {
                return PartitionerState::Failed;
            }
        }
    }

    /// Ends the membership, so that others take over.
    async fn withdraw(&mut self) {
        if let Some(membership) = self.membership.take()
            && let Err(error) = membership.leave().await
        {
            tracing::warn!(%error, "cannot leave the partitioner; the member remains until its session ends");
        }
        self.shared.revoke(&self.shared.held());
    }

    /// Waits for a reason to run another round. Returns false if the session has ended. No event is
    /// lost on an error. `owners` are those in the tree.
    async fn wait(
        &mut self,
        owners: &BTreeMap<String, Owner>,
    ) -> Result<bool, quorate_client::Error> {
        let due = self.settling.due(self.hold_off);
        let is_stopping = self.stop.is_cancelled();
        let hold_off = async {
            match due {
                Some(due) if !is_stopping => tokio::time::sleep_until(due).await,
                _ => std::future::pending().await,
            }
        };
        let stopped = async {
            if is_stopping {
                // The cancellation has already been handled.
                std::future::pending::<()>().await;
            }
            self.stop.cancelled().await;
        };
        tokio::select! {
            () = hold_off => {}
            () = stopped => {}
            () = self.shared.lost.notified() => {}
            Some(release) = self.released.recv() => self.on_release(release),
            missed = missed_by_tree(&mut self.events, &self.owners, owners) => if missed.is_err() {
                return Ok(false);
            },
            change = self.tree.next() => match change {
                None => return Ok(false),
                Some(change) => drop(change?),
            },
        }
        while self.events.try_next().is_some() {}
        // Drain pending changes, so that one round handles them all.
        loop {
            tokio::select! {
                biased;
                change = self.tree.next() => match change {
                    None => return Ok(false),
                    Some(change) => drop(change?),
                },
                () = std::future::ready(()) => return Ok(true),
            }
        }
    }

    fn on_release(&mut self, release: Release) {
        // A lost partition needs no release.
        if self.shared.token(&release.name) == Some(release.token) {
            self.releasing.insert(release.name, release.token);
        }
    }

    async fn round(
        &mut self,
        owners: &BTreeMap<String, Owner>,
    ) -> Result<(), quorate_client::Error> {
        while let Ok(release) = self.released.try_recv() {
            self.on_release(release);
        }
        let losses = self.shared.losses();
        self.release().await?;
        self.check_held(owners).await?;
        self.remove_strays(owners).await?;
        if self.stop.is_cancelled() {
            return Ok(());
        }
        let members = self.members_seen();
        self.settling.see(members, Instant::now());
        let is_settled = self.settling.is_settled(self.hold_off, Instant::now());
        if !is_settled || !self.settling.counted.contains(&self.me) {
            self.publish(PartitionerState::Allocating);
            return Ok(());
        }
        let wanted = self.wanted(owners);
        let held = self.shared.tokens();
        if held.keys().any(|name| !wanted.contains(name)) {
            // Publish the state before the guards are revoked.
            self.publish(PartitionerState::Release);
        }
        self.shared
            .revoke(held.keys().filter(|name| !wanted.contains(*name)));
        let is_free = |name: &&String| !held.contains_key(*name) && !owners.contains_key(*name);
        let free: Vec<String> = wanted.iter().filter(is_free).cloned().collect();
        self.acquire(&free, losses).await?;
        let held: BTreeSet<String> = self.shared.held().into_iter().collect();
        self.publish(if !held.is_subset(&wanted) {
            PartitionerState::Release
        } else if held == wanted {
            PartitionerState::Acquired
        } else {
            PartitionerState::Allocating
        });
        Ok(())
    }

    fn publish(&self, state: PartitionerState) {
        self.state.send_if_modified(|now| {
            let is_news = *now != state;
            *now = state;
            is_news
        });
    }

    /// Deletes the znodes of released partitions.
    async fn release(&mut self) -> Result<(), quorate_client::Error> {
        let shared = &self.shared;
        self.releasing
            .retain(|name, token| shared.token(name) == Some(*token));
        while !self.releasing.is_empty() {
            let batch = Vec::from_iter(self.releasing.keys().take(PIPELINED).cloned());
            self.delete_own(&batch).await?;
            for name in &batch {
                self.shared.free(name);
                self.releasing.remove(name);
            }
        }
        Ok(())
    }

    /// Deletes the owner znodes that a fresh read shows to be ours, conditional on the versions
    /// read. A race remains only if a znode is deleted and another member takes the partition
    /// between the two requests. Safe to repeat after an error.
    async fn delete_own(&self, names: &[String]) -> Result<(), quorate_client::Error> {
        for batch in names.chunks(PIPELINED) {
            let read = |name: &String| self.client.get(&join(&self.owners, name)).send();
            let reads = Vec::from_iter(batch.iter().map(read));
            let mut found = Vec::with_capacity(batch.len());
            for (name, read) in batch.iter().zip(reads) {
                match read.await {
                    Ok((data, stat)) => found.push((name, data, stat)),
                    Err(error) if error.is(Reason::NoNode) => {}
                    // A znode that we cannot read is not one that we created, unless we hold it.
                    Err(error)
                        if error.is(Reason::NoAuth) && !self.releasing.contains_key(name) => {}
                    Err(error) => return Err(error),
                }
            }
            // Nothing is awaited between a znode's check and its delete, so both are in one session.
            let delete = |(name, data, stat): (&String, Bytes, Stat)| {
                let token = self.releasing.get(name);
                let is_ours =
                    token.is_none_or(|it| *it == stat.czxid) && self.is_ours(&data, &stat);
                let path = join(&self.owners, name);
                is_ours.then(|| self.client.delete(&path).if_version(stat.version).send())
            };
            for deleted in Vec::from_iter(found.into_iter().filter_map(delete)) {
                match deleted.await {
                    Err(error) if error.is(Reason::NoNode) => {}
                    deleted => deleted?,
                }
            }
        }
        Ok(())
    }

    fn is_ours(&self, data: &[u8], stat: &Stat) -> bool {
        let owner = SessionId::new(stat.ephemeral_owner);
        let record: Option<Record> = serde_json::from_slice(data).ok();
        owner.is_some()
            && owner == self.client.session()
            && record.is_some_and(|record| record.run == self.run)
    }

    fn members_seen(&self) -> Vec<String> {
        let members = self.tree.nodes().iter().filter_map(|(path, node)| {
            let name = path.strip_prefix(&self.members)?.strip_prefix('/')?;
            let is_member = !name.contains('/') && node.stat.ephemeral_owner != 0;
            is_member.then(|| name.to_owned())
        });
        members.collect()
    }

    fn owners_seen(&mut self) -> BTreeMap<String, Owner> {
        let mut owners = BTreeMap::new();
        for (path, node) in self.tree.nodes() {
            let name = path.strip_prefix(&self.owners);
            let Some(name) = name.and_then(|name| name.strip_prefix('/')) else {
                continue;
            };
            let record: Option<Record> = serde_json::from_slice(&node.data).ok();
            let is_known = self
                .partitions
                .binary_search_by(|it| it.as_str().cmp(name))
                .is_ok();
            if !is_known || record.is_none() {
                if self.strangers.len() < PIPELINED && self.strangers.insert(name.to_owned()) {
                    tracing::warn!(path, "ignoring the znode of an unknown partition");
                }
                if !is_known {
                    continue;
                }
            }
            let is_of_our_run = record.as_ref().is_some_and(|record| record.run == self.run);
            let member = record.map(|record| record.member);
            let owner = Owner {
                member,
                is_of_our_run,
            };
            owners.insert(name.to_owned(), owner);
        }
        owners
    }

    /// Verifies held partitions that the tree does not show as ours, since it may just be lagging.
    async fn check_held(
        &self,
        owners: &BTreeMap<String, Owner>,
    ) -> Result<(), quorate_client::Error> {
        let mut held = self.shared.tokens();
        held.retain(|name, _| !owners.get(name).is_some_and(|owner| owner.is_of_our_run));
        let reads: Vec<_> = held
            .keys()
            .map(|name| self.client.exists(&join(&self.owners, name)).send())
            .collect();
        for ((name, token), read) in held.into_iter().zip(reads) {
            if read.await?.is_none_or(|stat| stat.czxid != token) {
                tracing::warn!(
                    name,
                    "another client deleted the znode of a partition that this member owned"
                );
                self.shared.lose(&name);
            }
        }
        Ok(())
    }

    async fn remove_strays(
        &self,
        owners: &BTreeMap<String, Owner>,
    ) -> Result<(), quorate_client::Error> {
        let held = self.shared.tokens();
        let strays = owners.iter().filter(|(_, owner)| owner.is_of_our_run);
        let strays = strays.filter(|(name, _)| !held.contains_key(*name));
        let strays = Vec::from_iter(strays.map(|(name, _)| name.clone()));
        self.delete_own(&strays).await
    }

    /// Deletes all our remaining znodes once no partition is held. They are left over from
    /// partitions reported lost while the session survived, or from creates whose responses were
    /// lost. Reads from the server, because the tree may not show them yet.
    async fn sweep(&self) -> Result<(), quorate_client::Error> {
        self.client.sync(&self.owners).await?;
        let names = match self.client.children(&self.owners).await {
            Ok((names, _)) => names,
            Err(error) if error.is(Reason::NoNode) => return Ok(()),
            Err(error) => return Err(error),
        };
        let names = names.into_iter();
        let names: Vec<String> = names
            .filter(|name| self.partitions.binary_search(name).is_ok())
            .collect();
        self.delete_own(&names).await
    }

    /// Returns the partitions assigned to us.
    fn wanted(&self, owners: &BTreeMap<String, Owner>) -> BTreeSet<String> {
        let held = self.shared.tokens();
        let owner_of = |name: &String| match held.contains_key(name) {
            true => Some(self.me.clone()),
            false => {
                let owner = owners.get(name)?;
                // A znode from our run that we do not hold is about to be deleted.
                let owner = owner.member.clone().filter(|_| !owner.is_of_our_run)?;
                self.settling
                    .counted
                    .binary_search(&owner)
                    .is_ok()
                    .then_some(owner)
            }
        };
        let owners: BTreeMap<String, String> = self
            .partitions
            .iter()
            .filter_map(|name| Some((name.clone(), owner_of(name)?)))
            .collect();
        let assigned = (self.assign)(&View {
            partitions: &self.partitions,
            members: &self.settling.counted,
            owners: &owners,
        });
        let ours = assigned
            .into_iter()
            .filter(|(_, member)| *member == self.me);
        let ours = ours.map(|(name, _)| name);
        ours.filter(|name| self.partitions.binary_search(name).is_ok())
            .collect()
    }

    /// Takes free partitions.
    async fn acquire(&self, free: &[String], losses: u64) -> Result<(), quorate_client::Error> {
        // Wait until the session has enough lease left, or the partitions would be lost
        // immediately.
        while !free.is_empty()
            && vouched(&self.client, self.client.session()) < margin(&self.client)
        {
            if self.stop.is_cancelled() {
                return Ok(());
            }
            self.client.sync(&self.owners).await?;
            tokio::time::sleep(margin(&self.client) / 4).await;
        }
        for batch in free.chunks(PIPELINED) {
            let creates: Vec<_> = batch
                .iter()
                .map(|name| {
                    let create = self.client.create(&join(&self.owners, name), &self.record);
                    create.ephemeral().acl(self.acl.clone()).send()
                })
                .collect();
            let mut failed = None;
            for (name, create) in batch.iter().zip(creates) {
                match create.await {
                    Ok(created) => {
                        let owner = SessionId::new(created.stat.ephemeral_owner);
                        // Without a valid lease, the znode becomes a stray and is deleted later,
                        // like one whose create response was lost.
                        if !vouched(&self.client, owner).is_zero() {
                            self.shared.acquire(name, created.stat.czxid, losses);
                        }
                    }
                    // Another member won the race, which the tree will show.
                    Err(error) if error.is(Reason::NodeExists) => {}
                    Err(error) => failed = Some(error),
                }
            }
            match failed {
                None => {}
                Some(error) if error.is(Reason::NoNode) => {
                    let create = self.client.create(&self.owners, b"").acl(self.acl.clone());
                    match create.idempotent().await {
                        // The whole directory was deleted, including our member znode until we
                        // rejoin.
                        Err(error) if error.is(Reason::NoNode) => {
                            self.client.ensure_path(&self.path).await?;
                        }
                        Err(error) if error.is(Reason::NodeExists) => {}
                        created => drop(created?),
                    }
                    return Err(error);
                }
                Some(error) => {
                    if error.outcome() == Outcome::Unknown {
                        // After the sync, the tree includes all writes made through the lost
                        // server.
                        self.client.sync(&self.owners).await?;
                    }
                    return Err(error);
                }
            }
        }
        Ok(())
    }
}

/// Waits for a change below `directory` that the tree may never report: the deletion of a znode that is not among its `owners`.
/// A round for every event would interrupt the tree's reads, and make the cost of a move quadratic.
async fn missed_by_tree(
    events: &mut WatchStream,
    directory: &str,
    owners: &BTreeMap<String, Owner>,
) -> Result<(), End> {
    while let Item::Event(event) = events.next().await? {
        let name = event.path.strip_prefix(directory);
        let name = name.and_then(|name| name.strip_prefix('/'));
        if event.kind == EventType::NodeDeleted && !name.is_some_and(|it| owners.contains_key(it)) {
            break;
        }
    }
    Ok(())
}

/// Reports all partitions as lost when the session has, or may have, ended. An open connection
/// proves nothing, because the server may be partitioned from its peers.
async fn vouch(client: &Client, shared: &Shared) -> std::convert::Infallible {
    let mut states = client.states();
    let mut session = client.session();
    loop {
        let before = std::mem::replace(&mut session, client.session());
        let is_unproven = vouched(client, session).is_zero() && !shared.held().is_empty();
        if is_unproven || (before.is_some() && before != session) {
            shared.lose_all();
        }
        tokio::select! {
            // Poll, because a timer for the lease's end would pause while the machine is suspended.
            () = tokio::time::sleep(margin(client) / 4) => {}
            state = states.next() => if state.is_none() {
                shared.lose_all();
                std::future::pending::<()>().await;
            },
        }
    }
}

/// Returns how much longer `session` may hold partitions without new proof that it is alive.
fn vouched(client: &Client, session: Option<SessionId>) -> Duration {
    let end = session.and_then(|session| client.lease_of(session));
    let left = end.map(|end| end.since(client.clock().lease_now()));
    left.unwrap_or_default().saturating_sub(margin(client))
}

/// Returns how long before the lease ends partitions are declared lost. As with locks, the margin
/// allows for the time that reporting takes.
fn margin(client: &Client) -> Duration {
    client.session_timeout() / 12
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOLD_OFF: Duration = Duration::from_secs(2);

    fn names(names: &[&str]) -> Vec<String> {
        names.iter().map(|name| (*name).to_owned()).collect()
    }

    #[test]
    fn membership_settles_after_the_hold_off() {
        let began = Instant::now();
        let at = |seconds| began + Duration::from_secs(seconds);
        let mut settling = Settling {
            counted: Vec::new(),
            seen: Vec::new(),
            changed: None,
        };
        settling.see(names(&["a"]), at(0));
        assert!(!settling.is_settled(HOLD_OFF, at(1)));
        settling.see(names(&["a", "b"]), at(1));
        assert!(!settling.is_settled(HOLD_OFF, at(2)));
        assert!(settling.is_settled(HOLD_OFF, at(3)));
        assert_eq!(settling.counted, ["a", "b"]);
        // With a flapping member, the latest state takes effect after the maximum delay.
        for second in 4..23 {
            let now = if second % 2 == 0 {
                &["a"][..]
            } else {
                &["a", "b"]
            };
            settling.see(names(now), at(second));
            assert!(!settling.is_settled(HOLD_OFF, at(second)), "{second}");
        }
        settling.see(names(&["a", "b"]), at(23));
        assert!(!settling.is_settled(HOLD_OFF, at(23)));
        assert!(settling.is_settled(HOLD_OFF, at(24)));
    }
}
