//! A double barrier: a fixed number of members start and finish work together.
//!
//! The layout matches Curator's `DistributedDoubleBarrier` and kazoo's `DoubleBarrier`: one
//! ephemeral child per member, named by a UUID with or without hyphens, and a `ready` child that
//! exists while they work. The data of `ready` lists the members present at its creation, so a
//! stale `ready` left by dead members can be recognized. Creating `ready` also increments the
//! directory's version, so a stale one is deleted only if it has not been replaced.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use quorate_client::watch::Watcher;
use quorate_client::{
    AclEntry, Client, Error as ClientError, EventType, Outcome, Read, Reason, SessionId,
};
use serde::{Deserialize, Serialize};
use tokio::runtime::Handle;

use crate::Error;
use crate::shared::directory::{Kind, claim_patiently};
use crate::shared::retry::Retry;
use crate::shared::waiting::{self, Deadline};

/// The name of the child that opens the barrier.
const READY: &str = "ready";
/// How long a member that timed out may take to withdraw, or to learn that it was already admitted.
const WITHDRAWAL: Duration = Duration::from_secs(1);

/// The data of [`READY`].
#[derive(Debug, Serialize, Deserialize)]
struct Roll {
    members: Vec<String>,
}

/// A double barrier: a fixed number of members start a computation together and finish it together.
///
/// [`DoubleBarrier::enter`] returns when all members have arrived, and [`Inside::leave`] when all
/// have left or died. A watch event alone never admits a member: the znodes are re-read after each
/// event.
///
/// ```no_run
/// # use quorate_client::Client;
/// # use quorate_recipes::{DoubleBarrier, Error};
/// # async fn example(client: &Client) -> Result<(), Error> {
/// let barrier = DoubleBarrier::new(client, "/barriers/bulk-load", 3);
/// let inside = barrier.enter().await?;
/// // All three are here.
/// inside.leave().await?;
/// // All three have done their part.
/// # Ok(())
/// # }
/// ```
///
/// # Limitations
///
/// - A member that dies during the work counts as having left.
/// - The member count is a minimum: a member that arrives while the others are working joins them.
/// - kazoo and Curator members can share the barrier, but keep their own bugs. A Curator member can
///   be admitted by any wake-up (Curator issue 1290).
#[doc(alias("DistributedDoubleBarrier"))]
#[derive(Clone, Debug)]
pub struct DoubleBarrier {
    client: Client,
    path: String,
    members: usize,
    identity: String,
    acl: Vec<AclEntry>,
    has_warned: Arc<AtomicBool>,
}

/// A snapshot of the barrier's znodes.
#[derive(Debug)]
struct View {
    data: Bytes,
    version: i32,
    /// The members' znode names, sorted.
    members: Vec<String>,
    /// The data of `ready`.
    ready: Option<Bytes>,
}

/// The state of the barrier for one member, as `ready` shows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Verdict {
    Wait,
    Enter,
    /// All members have arrived, so `ready` must be created.
    Complete,
    /// `ready` exists, but the members that it lists are gone.
    Stale,
    /// This member's own znode does not exist.
    Missing,
}

impl View {
    fn verdict(&self, own: &str, wanted: usize) -> Verdict {
        if !self.members.iter().any(|member| member == own) {
            return Verdict::Missing;
        }
        let Some(ready) = &self.ready else {
            return if self.members.len() >= wanted {
                Verdict::Complete
            } else {
                Verdict::Wait
            };
        };
        let is_current = match serde_json::from_slice::<Roll>(ready) {
            Ok(roll) => roll.members.iter().any(|was| self.members.contains(was)),
            // Another library created `ready` and does not list the members. Treat it as current if
            // any other member is present.
            Err(_) => wanted <= 1 || self.members.len() > 1,
        };
        if is_current {
            Verdict::Enter
        } else {
            Verdict::Stale
        }
    }
}

/// Returns true if `name` is a UUID, with or without hyphens.
fn is_member(name: &str) -> bool {
    let digits = name.bytes().filter(|byte| *byte != b'-');
    let is_hex = name
        .bytes()
        .all(|byte| byte == b'-' || byte.is_ascii_hexdigit());
    is_hex && digits.count() == 32
}

impl DoubleBarrier {
    /// Creates a handle for a barrier of `members` members, at least 1. The znode is created when
    /// the first member enters.
    pub fn new(client: &Client, path: &str, members: usize) -> Self {
        Self {
            client: client.clone(),
            path: path.to_owned(),
            members,
            identity: String::new(),
            acl: vec![AclEntry::open()],
            has_warned: Arc::default(),
        }
    }

    /// Sets the name under which other clients see this member. Default: empty.
    #[must_use]
    pub fn identity(mut self, identity: &str) -> Self {
        identity.clone_into(&mut self.identity);
        self
    }

    /// Sets the ACL of the recipe's znodes. Default: open. Members need every permission except
    /// ADMIN.
    #[must_use]
    pub fn acl(mut self, acl: impl Into<Vec<AclEntry>>) -> Self {
        self.acl = acl.into();
        self
    }

    /// Lists the identities of the members that are present, ordered by znode name.
    ///
    /// # Errors
    ///
    /// Client errors.
    pub async fn present(&self) -> Result<Vec<String>, Error> {
        let names = match self.client.children(&self.path).await {
            Ok((names, _)) => members_of(names, &self.has_warned),
            Err(error) if error.is(Reason::NoNode) => return Ok(Vec::new()),
            Err(error) => return Err(error.into()),
        };
        let mut reads = self.client.read_many();
        for name in &names {
            reads = reads.get(&format!("{}/{name}", self.path));
        }
        let identities = reads.await?.into_iter().filter_map(|read| match read {
            Read::Data(data, _) => Some(String::from_utf8_lossy(&data).into_owned()),
            _ => None,
        });
        Ok(identities.collect())
    }

    /// Joins the barrier and waits until all members have arrived.
    ///
    /// The wait survives connection loss. If the session expires and the client starts a new one,
    /// the member joins again.
    ///
    /// Cancel safe: the member is removed, although it may already have been counted.
    ///
    /// # Errors
    ///
    /// [`Error::InvalidArgument`] if the member count is 0; [`Error::OtherRecipe`]; client errors,
    /// if the session has ended or permission is denied.
    pub async fn enter(&self) -> Result<Inside, Error> {
        let member = self.member()?;
        self.wait_for_all(&member).await?;
        Ok(Inside { member })
    }

    /// Like [`DoubleBarrier::enter`], with a timeout.
    ///
    /// # Errors
    ///
    /// [`Error::TimedOut`]. This member was then not counted towards opening the barrier, unless
    /// the connection was lost at that moment or a member using another library opened it.
    pub async fn enter_at_most(&self, limit: Duration) -> Result<Inside, Error> {
        let member = self.member()?;
        let entered = Deadline::new(Some(limit)).bound(self.wait_for_all(&member));
        match entered.await {
            Ok(()) => Ok(Inside { member }),
            Err(error @ Error::TimedOut { .. }) => {
                // A member that was already counted has entered, even if it learns so late.
                let withdrawn = tokio::time::timeout(WITHDRAWAL, self.withdraw(&member)).await;
                match withdrawn {
                    Ok(Ok(false)) => Ok(Inside { member }),
                    _ => Err(error),
                }
            }
            Err(error) => Err(error),
        }
    }

    /// Enters the barrier, runs `work` and leaves. Returns the work's result once all members have
    /// left.
    ///
    /// Cancel safe in the same way as [`DoubleBarrier::enter`].
    ///
    /// # Errors
    ///
    /// The errors of [`DoubleBarrier::enter`] and [`Inside::leave`].
    pub async fn run<T>(&self, work: impl AsyncFnOnce() -> T) -> Result<T, Error> {
        let inside = self.enter().await?;
        let result = work().await;
        inside.leave().await?;
        Ok(result)
    }

    fn member(&self) -> Result<Member, Error> {
        if self.members == 0 {
            let what = "a double barrier needs at least one member";
            return Err(Error::InvalidArgument(what.to_owned()));
        }
        let name = format!("{:032x}", self.client.randomness().number());
        Ok(Member {
            client: self.client.clone(),
            directory: self.path.clone(),
            path: format!("{}/{name}", self.path),
            name,
            runtime: Handle::current(),
            has_warned: Arc::clone(&self.has_warned),
            is_there: true,
            entered_with: OnceLock::new(),
        })
    }

    /// Creates the member's znode.
    async fn join(&self, member: &Member) -> Result<(), Error> {
        let mut retry = Retry::new(&self.client);
        loop {
            claim_patiently(&self.client, &self.path, Kind::DoubleBarrier, &self.acl).await?;
            let session = self.client.session();
            let create = self.client.create(&member.path, &self.identity);
            let create = create.ephemeral().acl(&self.acl[..]).idempotent();
            match create.await {
                Ok(_) => return Ok(()),
                // The name is unique to this member. If the znode belongs to an expired session, a
                // later read finds it missing and the member rejoins.
                Err(error) if error.is(Reason::NodeExists) => return Ok(()),
                // The directory was deleted.
                Err(error) if error.is(Reason::NoNode) => {}
                Err(error) if error.is_retryable() || error.needs_new_session() => {
                    if !retry.wait_after(&self.client, session, &error).await {
                        return Err(error.into());
                    }
                }
                Err(error) => return Err(error.into()),
            }
        }
    }

    async fn view(&self) -> Result<Option<View>, ClientError> {
        let ready_path = format!("{}/{READY}", self.path);
        let reads = || {
            let reads = self.client.read_many().get(&self.path);
            reads.children(&self.path).get(&ready_path)
        };
        loop {
            let mut reads = waiting::read(&self.client, reads).await?.into_iter();
            let (directory, children, ready) = (reads.next(), reads.next(), reads.next());
            let ready = match ready {
                Some(Read::Data(data, _)) => Some(data),
                Some(Read::Failed(Reason::NoNode)) => None,
                // An error such as a missing permission does not mean that `ready` is absent.
                _ => match waiting::read(&self.client, || self.client.get(&ready_path)).await {
                    Err(error) if !error.is(Reason::NoNode) => return Err(error),
                    _ => continue,
                },
            };
            let (Some(Read::Data(data, stat)), Some(Read::Children(names))) = (directory, children)
            else {
                return Ok(None);
            };
            return Ok(Some(View {
                data,
                version: stat.version,
                members: members_of(names, &self.has_warned),
                ready,
            }));
        }
    }

    async fn wait_for_all(&self, member: &Member) -> Result<(), Error> {
        let ready = format!("{}/{READY}", self.path);
        // If the session is lost later, the loop finds the znode missing and rejoins.
        self.join(member).await?;
        let mut watcher: Option<Watcher> = None;
        loop {
            // Set the watch before reading, so that no change is missed.
            if watcher.is_none() {
                let (_, watching) =
                    waiting::read(&self.client, || self.client.exists(&ready).watch()).await?;
                watcher = Some(watching);
            }
            let view = self.view().await?;
            let verdict = view.as_ref().map_or(Verdict::Missing, |view| {
                view.verdict(&member.name, self.members)
            });
            match (verdict, view) {
                (Verdict::Enter, Some(view)) => {
                    member.entered_with.get_or_init(|| view.members);
                    return Ok(());
                }
                (Verdict::Complete, Some(view)) => self.complete(&ready, view).await?,
                (Verdict::Stale, Some(view)) => self.clear(&ready, &view).await?,
                (Verdict::Missing, _) => self.join(member).await?,
                _ => {
                    if let Some(watching) = watcher.take()
                        && let Ok(event) = watching.changed().await
                        && event.kind == EventType::NodeCreated
                        && !self.is_kept(member, &ready).await?
                    {
                        return Ok(());
                    }
                }
            }
        }
    }

    /// After a creation event for `ready`, returns true if the normal re-read should decide.
    /// Returns false if `ready` is already gone but this member's znode exists, which admits the
    /// member: kazoo deletes `ready` as soon as its first member leaves.
    async fn is_kept(&self, member: &Member, ready: &str) -> Result<bool, Error> {
        let reads = || self.client.read_many().get(ready).get(&member.path);
        let reads = waiting::read(&self.client, reads).await?;
        let is_there = |at: usize| matches!(reads.get(at), Some(Read::Data(..)));
        Ok(is_there(0) || !is_there(1))
    }

    /// Opens the barrier by creating `ready`. If another member was first or the response is lost,
    /// the next read shows the outcome.
    async fn complete(&self, ready: &str, view: View) -> Result<(), Error> {
        let roll = Roll {
            members: view.members,
        };
        let roll = serde_json::json!(roll).to_string();
        let steps = self.client.transaction();
        let steps = steps.set(&self.path, &view.data).if_version(view.version);
        passed(steps.create(ready, roll).acl(&self.acl[..]).await)
    }

    /// Deletes a stale `ready` left by dead members, unless it has been replaced since `view`.
    async fn clear(&self, ready: &str, view: &View) -> Result<(), Error> {
        let steps = self.client.transaction();
        let steps = steps.check(&self.path).if_version(view.version);
        passed(steps.delete(ready).await)
    }

    /// Withdraws the member. Returns `false` if it was already counted and has therefore entered.
    async fn withdraw(&self, member: &Member) -> Result<bool, Error> {
        loop {
            let Some(view) = self.view().await? else {
                return Ok(true);
            };
            match view.verdict(&member.name, self.members) {
                Verdict::Enter => {
                    member.entered_with.get_or_init(|| view.members);
                    return Ok(false);
                }
                Verdict::Missing => return Ok(true),
                Verdict::Complete | Verdict::Wait | Verdict::Stale => {}
            }
            let steps = self.client.transaction();
            let steps = steps.check(&self.path).if_version(view.version);
            match steps.delete(&member.path).await {
                Ok(_) => return Ok(true),
                error => passed(error)?,
            }
        }
    }
}

/// Maps a lost race or a lost response to `Ok`, so that the caller re-reads the directory.
fn passed<T>(result: Result<T, ClientError>) -> Result<(), Error> {
    match result {
        Ok(_) => Ok(()),
        Err(error)
            if matches!(
                error.reason(),
                Some(Reason::BadVersion | Reason::NodeExists | Reason::NoNode)
            ) =>
        {
            Ok(())
        }
        // If no new session follows, the next read fails.
        Err(error) if error.is_retryable() || error.needs_new_session() => Ok(()),
        Err(error) if error.outcome() == Outcome::Unknown => Ok(()),
        Err(error) => Err(error.into()),
    }
}

fn members_of(names: Vec<String>, has_warned: &AtomicBool) -> Vec<String> {
    let mut members = Vec::with_capacity(names.len());
    for name in names {
        if is_member(&name) {
            members.push(name);
        } else if name != READY && !has_warned.swap(true, Ordering::Relaxed) {
            tracing::warn!(
                name,
                "ignoring a child of the double barrier that is not a member"
            );
        }
    }
    members.sort();
    members
}

/// A member's znode, which is deleted on drop.
#[derive(Debug)]
struct Member {
    client: Client,
    directory: String,
    path: String,
    name: String,
    runtime: Handle,
    has_warned: Arc<AtomicBool>,
    /// True if the znode exists or may exist.
    is_there: bool,
    /// The members that were present when this one entered.
    entered_with: OnceLock<Vec<String>>,
}

impl Drop for Member {
    fn drop(&mut self) {
        if self.is_there {
            // The member may be dropped outside the runtime.
            let _runtime = self.runtime.enter();
            drop(self.client.delete(&self.path).guaranteed().send());
        }
    }
}

/// A member that has entered a [`DoubleBarrier`]. Dropping it leaves without waiting for the other
/// members.
#[derive(Debug)]
#[must_use = "dropping it leaves the barrier"]
pub struct Inside {
    member: Member,
}

impl Inside {
    /// Returns the client's session id. The member is removed when its session ends.
    pub fn session(&self) -> Option<SessionId> {
        self.member.client.session()
    }

    /// Leaves the barrier and waits until all members have left or died.
    ///
    /// The wait survives connection loss. If the session expires, this member counts as having left
    /// and still waits for the rest.
    ///
    /// Cancel safe: the member has left.
    ///
    /// # Errors
    ///
    /// Client errors, once the session has ended.
    pub async fn leave(mut self) -> Result<(), Error> {
        self.member.leave().await
    }

    /// Like [`Inside::leave`], with a timeout.
    ///
    /// # Errors
    ///
    /// [`Error::TimedOut`] if this member has left but others have not.
    pub async fn leave_at_most(mut self, limit: Duration) -> Result<(), Error> {
        let left = Deadline::new(Some(limit)).bound(self.member.leave());
        left.await
    }
}

impl Member {
    async fn leave(&mut self) -> Result<(), Error> {
        // Track only this round's members: those of the next round may arrive before this member
        // has seen its own round end.
        let mut round: Option<Vec<String>> = None;
        loop {
            let read = waiting::read(&self.client, || self.client.children(&self.directory)).await;
            let all = match read {
                Ok((names, _)) => members_of(names, &self.has_warned),
                Err(error) if error.is(Reason::NoNode) => Vec::new(),
                Err(error) => return Err(error.into()),
            };
            let round = round.get_or_insert_with(|| match self.entered_with.get() {
                // This member's session has ended, so the next round may have begun.
                Some(members) if !all.contains(&self.name) => members.clone(),
                _ => all.clone(),
            });
            round.retain(|member| all.contains(member));
            let is_there = round.contains(&self.name);
            // The first member in name order leaves last and deletes `ready`.
            let awaited = match (&round[..], is_there) {
                ([], _) => {
                    self.is_there = false;
                    return Ok(());
                }
                ([_], true) => {
                    self.be_the_last(all.len() == 1).await?;
                    continue;
                }
                ([first, .., last], true) if *first == self.name => last,
                ([first, ..], _) => first,
            };
            let awaited = format!("{}/{awaited}", self.directory);
            let watch = || self.client.exists(&awaited).watch();
            let (stat, watcher) = waiting::read(&self.client, watch).await?;
            if is_there && round.first() != Some(&self.name) {
                self.delete().await?;
                self.is_there = false;
            }
            if stat.is_some() {
                // The list is read again, whatever the event.
                watcher.changed().await.ok();
            }
        }
    }

    async fn delete(&self) -> Result<(), Error> {
        match self.client.delete(&self.path).guaranteed().await {
            // The znode was deleted with its session.
            Err(error) if error.needs_new_session() => Ok(()),
            deleted => Ok(deleted?),
        }
    }

    /// Deletes the last member's znode and `ready` atomically, so that a new round's `ready` is
    /// never deleted. If new members have arrived, `ready` is left for them to check for staleness.
    async fn be_the_last(&mut self, is_alone: bool) -> Result<(), Error> {
        if !is_alone {
            return self.delete().await;
        }
        let ready = format!("{}/{READY}", self.directory);
        let steps = self.client.transaction().delete(&ready);
        match steps.delete(&self.path).await {
            Ok(_) => {}
            // A member using another library has already deleted `ready`.
            Err(error) if error.is(Reason::NoNode) && error.target().index() == Some(0) => {
                self.delete().await?;
            }
            error => passed(error)?,
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn view(members: &[&str], ready: Option<&str>) -> View {
        View {
            data: Bytes::new(),
            version: 0,
            members: members.iter().map(|&name| name.to_owned()).collect(),
            ready: ready.map(|data| Bytes::copy_from_slice(data.as_bytes())),
        }
    }

    #[test]
    fn verdict_admits_only_with_all_members_or_a_current_ready() {
        let roll = Some(r#"{"members":["a","b"]}"#);
        for (members, ready, expected) in [
            (&["a"][..], None, Verdict::Wait),
            (&["a", "b"], None, Verdict::Complete),
            (&["a", "b", "c"], None, Verdict::Complete),
            (&["b", "c"], None, Verdict::Missing),
            (&["a", "b"], roll, Verdict::Enter),
            // The other member left or died before this one read the barrier.
            (&["a"], roll, Verdict::Enter),
            (&["b"], roll, Verdict::Missing),
            // A stale `ready`, left by dead members.
            (&["a"], Some(r#"{"members":["x","y"]}"#), Verdict::Stale),
            // An extra member arrives while the others are working.
            (
                &["a", "x"],
                Some(r#"{"members":["x","y"]}"#),
                Verdict::Enter,
            ),
            // A `ready` created by another library.
            (&["a", "x"], Some("10.0.0.7"), Verdict::Enter),
            (&["a"], Some(""), Verdict::Stale),
        ] {
            assert_eq!(
                view(members, ready).verdict("a", 2),
                expected,
                "{members:?} {ready:?}"
            );
        }
    }

    #[test]
    fn members_are_named_by_uuids() {
        assert!(is_member("0123456789abcdef0123456789ABCDEF"));
        assert!(is_member("01234567-89ab-cdef-0123-456789abcdef"));
        for name in [
            "ready",
            "",
            "lock-0000000001",
            "0123456789abcdef0123456789abcdeg",
        ] {
            assert!(!is_member(name), "{name}");
        }
    }
}
