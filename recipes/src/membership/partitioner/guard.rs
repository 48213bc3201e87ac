//! The partitions that a member holds, and the changes that the application has not read yet.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use parking_lot::Mutex;
use quorate_client::Zxid;
use tokio::sync::{Notify, mpsc, watch};

use crate::FencingToken;

/// A change in the partitions that a member owns.
///
/// Handle `revoked` and `lost` first: they refer to earlier guards, and the same partition may also
/// appear in `acquired`.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Assignment {
    /// Guards for the newly acquired partitions.
    pub acquired: Vec<Partition>,
    /// Partitions to release. Drop each guard once the work on that partition has ended.
    pub revoked: Vec<String>,
    /// Partitions that are or may be lost. Stop all work on them immediately; their guards no
    /// longer protect anything.
    pub lost: Vec<String>,
}

/// The state of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Hold {
    Held,
    Revoked,
    Lost,
    /// The partition was released and is free for other members.
    Released,
}

/// A guard for a partition that this member owns.
///
/// Dropping the guard releases the partition in the background; [`Partition::release`] also waits.
/// A partition released without being revoked is reassigned, usually to the same member.
pub struct Partition {
    name: String,
    token: Zxid,
    hold: watch::Receiver<Hold>,
    releases: mpsc::UnboundedSender<Release>,
}

/// The message that a dropped guard sends to the task.
#[derive(Clone, Debug)]
pub(super) struct Release {
    pub(super) name: String,
    pub(super) token: Zxid,
}

impl fmt::Debug for Partition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Partition")
            .field("name", &self.name)
            .field("token", &self.token)
            .field("hold", &*self.hold.borrow())
            .finish_non_exhaustive()
    }
}

impl Partition {
    /// Returns the partition's name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the fencing token, which is greater than that of any earlier owner. A store that has
    /// seen a greater token should reject requests with this one.
    pub fn fencing_token(&self) -> FencingToken {
        FencingToken::of(self.token)
    }

    /// Returns [`Partition::fencing_token`] as a zxid: that of the write that acquired the
    /// partition.
    pub fn token(&self) -> Zxid {
        self.token
    }

    /// Returns true if the partition is revoked or lost.
    pub fn is_revoked(&self) -> bool {
        *self.hold.borrow() != Hold::Held
    }

    /// Returns true if another member may own the partition.
    pub fn is_lost(&self) -> bool {
        // If the task has ended, it can no longer report a loss, so assume one.
        matches!(*self.hold.borrow(), Hold::Lost | Hold::Released)
            || self.hold.has_changed().is_err()
    }

    /// Waits until the partition is revoked or lost. Cancel safe.
    pub async fn revoked(&self) {
        let mut hold = self.hold.clone();
        hold.wait_for(|hold| *hold != Hold::Held).await.ok();
    }

    /// Releases the partition and waits until another member can acquire it.
    ///
    /// Cancel safe: the operation continues in the background.
    pub async fn release(self) {
        let mut hold = self.hold.clone();
        drop(self);
        let over = |hold: &Hold| matches!(hold, Hold::Lost | Hold::Released);
        hold.wait_for(over).await.ok();
    }
}

impl Drop for Partition {
    fn drop(&mut self) {
        let release = Release {
            name: self.name.clone(),
            token: self.token,
        };
        // Sending fails only if the task has ended, and then there is nothing left to release.
        self.releases.send(release).ok();
    }
}

/// The state shared by the background task and the application's handle.
pub(super) struct Shared {
    inner: Mutex<Inner>,
    /// Wakes the application when there is a change to read.
    pub(super) told: Notify,
    /// Wakes the task when all partitions are lost.
    pub(super) lost: Notify,
    /// Unbounded, but each guard sends only one message, so the number of partitions limits it.
    releases: mpsc::UnboundedSender<Release>,
}

#[derive(Default)]
struct Inner {
    held: BTreeMap<String, Held>,
    /// The guards that the application has not taken yet. Drop one only after releasing the mutex.
    acquired: BTreeMap<String, Partition>,
    revoked: BTreeSet<String>,
    lost: BTreeSet<String>,
    /// The number of times that all partitions were lost.
    losses: u64,
    is_over: bool,
}

struct Held {
    token: Zxid,
    hold: watch::Sender<Hold>,
}

pub(super) enum Told {
    Something(Assignment),
    Nothing,
    End,
}

impl Shared {
    pub(super) fn new(releases: mpsc::UnboundedSender<Release>) -> Self {
        Self {
            inner: Mutex::default(),
            told: Notify::new(),
            lost: Notify::new(),
            releases,
        }
    }

    pub(super) fn take(&self) -> Told {
        let mut inner = self.inner.lock();
        if inner.acquired.is_empty() && inner.revoked.is_empty() && inner.lost.is_empty() {
            return if inner.is_over {
                Told::End
            } else {
                Told::Nothing
            };
        }
        Told::Something(Assignment {
            acquired: std::mem::take(&mut inner.acquired).into_values().collect(),
            revoked: std::mem::take(&mut inner.revoked).into_iter().collect(),
            lost: std::mem::take(&mut inner.lost).into_iter().collect(),
        })
    }

    pub(super) fn held(&self) -> Vec<String> {
        self.inner.lock().held.keys().cloned().collect()
    }

    pub(super) fn tokens(&self) -> BTreeMap<String, Zxid> {
        let inner = self.inner.lock();
        let held = inner.held.iter();
        held.map(|(name, held)| (name.clone(), held.token))
            .collect()
    }

    pub(super) fn token(&self, name: &str) -> Option<Zxid> {
        self.inner.lock().held.get(name).map(|held| held.token)
    }

    pub(super) fn losses(&self) -> u64 {
        self.inner.lock().losses
    }

    /// Records an acquired partition. Returns `false` if all partitions, including this one, were
    /// lost since the caller read `losses`.
    pub(super) fn acquire(&self, name: &str, token: Zxid, losses: u64) -> bool {
        let mut inner = self.inner.lock();
        if inner.losses != losses {
            return false;
        }
        let (hold, seen) = watch::channel(Hold::Held);
        inner.held.insert(name.to_owned(), Held { token, hold });
        let guard = Partition {
            name: name.to_owned(),
            token,
            hold: seen,
            releases: self.releases.clone(),
        };
        inner.acquired.insert(name.to_owned(), guard);
        drop(inner);
        self.told.notify_one();
        true
    }

    /// Revokes the named partitions, skipping those that are already revoked.
    pub(super) fn revoke<'a>(&self, names: impl IntoIterator<Item = &'a String>) {
        let mut inner = self.inner.lock();
        let mut unseen = Vec::new();
        for name in names {
            let Some(held) = inner.held.get(name) else {
                continue;
            };
            if held.hold.send_replace(Hold::Revoked) == Hold::Revoked {
                continue;
            }
            // A guard that the application has not taken yet is released immediately.
            match inner.acquired.remove(name) {
                Some(guard) => unseen.push(guard),
                None => drop(inner.revoked.insert(name.clone())),
            }
        }
        drop(inner);
        drop(unseen);
        self.told.notify_one();
    }

    /// Marks a partition as lost.
    pub(super) fn lose(&self, name: &str) {
        let mut inner = self.inner.lock();
        let unseen = lose(&mut inner, name);
        drop(inner);
        drop(unseen);
        self.told.notify_one();
    }

    pub(super) fn lose_all(&self) {
        let mut inner = self.inner.lock();
        inner.losses += 1;
        let names: Vec<String> = inner.held.keys().cloned().collect();
        let unseen: Vec<_> = names.iter().map(|name| lose(&mut inner, name)).collect();
        drop(inner);
        drop(unseen);
        self.told.notify_one();
        self.lost.notify_one();
    }

    /// Marks a partition as released, so that other members may own it.
    pub(super) fn free(&self, name: &str) {
        let mut inner = self.inner.lock();
        if let Some(held) = inner.held.remove(name) {
            held.hold.send_replace(Hold::Released);
        }
        inner.revoked.remove(name);
    }

    pub(super) fn end(&self) {
        self.lose_all();
        self.inner.lock().is_over = true;
        self.told.notify_one();
    }
}

fn lose(inner: &mut Inner, name: &str) -> Option<Partition> {
    let held = inner.held.remove(name)?;
    held.hold.send_replace(Hold::Lost);
    inner.revoked.remove(name);
    let unseen = inner.acquired.remove(name);
    if unseen.is_none() {
        inner.lost.insert(name.to_owned());
    }
    unseen
}

impl fmt::Debug for Shared {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Shared").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn something(shared: &Shared) -> Assignment {
        match shared.take() {
            Told::Something(assignment) => assignment,
            Told::Nothing | Told::End => panic!("nothing is told"),
        }
    }

    #[test]
    fn partition_revoked_or_lost_before_it_is_taken_is_not_reported() {
        let (releases, mut released) = mpsc::unbounded_channel();
        let shared = Shared::new(releases);
        assert!(shared.acquire("a", Zxid(1), 0));
        assert!(shared.acquire("b", Zxid(2), 0));
        assert!(shared.acquire("c", Zxid(3), 0));
        shared.revoke(&["a".to_owned()]);
        shared.lose("b");
        let told = something(&shared);
        assert_eq!(told.acquired.len(), 1);
        assert!(told.revoked.is_empty() && told.lost.is_empty());
        let mut names = Vec::new();
        while let Ok(release) = released.try_recv() {
            names.push(release.name);
        }
        assert_eq!(names, ["a", "b"], "their guards are gone");
    }

    #[test]
    fn lose_all_affects_held_guards_and_acquisitions_in_flight() {
        let (releases, _released) = mpsc::unbounded_channel();
        let shared = Shared::new(releases);
        let losses = shared.losses();
        assert!(shared.acquire("a", Zxid(1), losses));
        let mut told = something(&shared);
        let guard = told.acquired.remove(0);
        assert!(!guard.is_lost() && !guard.is_revoked());
        shared.revoke(&["a".to_owned()]);
        assert!(guard.is_revoked() && !guard.is_lost());
        shared.lose_all();
        assert!(guard.is_lost());
        assert!(!shared.acquire("b", Zxid(2), losses));
        let told = something(&shared);
        assert_eq!(told.lost, ["a"]);
        assert!(told.revoked.is_empty() && shared.held().is_empty());
        shared.end();
        assert!(matches!(shared.take(), Told::End));
    }
}
