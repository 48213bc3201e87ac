//! The bounded history of who held each lock, and why that ended.
//!
//! Routine tenures (a lock that was held briefly and released) and all others have separate limits, and each lock has a limit
//! within them. So neither a busy lock nor a flood of other writes evicts the history of an election.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::Arc;

use serde::{Deserialize, Deserializer, Serialize};

use super::keys::ETCD_PREFIX;
use super::layout::REQUESTS;
use super::names::Kind;
use super::query::Readers;

/// For each of the two classes.
pub(super) const TENURES_MAX: usize = 5_000;
pub(super) const TENURES_PER_LOCK_MAX: usize = 100;
/// The most that one query returns.
pub(crate) const TENURES_LISTED_MAX: usize = 500;
/// A lock that is held for this long may be an election in disguise.
const ROUTINE_MS: i64 = 60_000;

/// Why a tenure ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Cause {
    /// The holder released the lock without giving a reason.
    Released,
    /// The holder released the lock on request, or gave a reason.
    SteppedDown,
    /// The holder's work missed its progress deadline.
    NoProgress,
    /// The holder's client, or its supervisor, closed the session.
    SessionClosed,
    /// The session timed out.
    SessionExpired,
    /// An administrator ended the session.
    SessionEnded,
    /// Another client deleted or replaced the holder's znode or key.
    Deleted,
    /// The etcd lease timed out.
    LeaseExpired,
    /// A client revoked the etcd lease.
    LeaseRevoked,
    /// Another candidate took over the key, as it does when a Kubernetes Lease is not renewed.
    TakenOver,
    /// No server that responded observed the end.
    Unknown,
    /// The leader handed over to a candidate with a higher rank.
    Outranked,
    /// The holder's work returned an error, or its command exited with one.
    Failed,
    /// The holder's work panicked.
    Panicked,
    /// The holder's process or command was killed.
    Killed,
    /// The holder's health check failed.
    CheckFailed,
}

impl Cause {
    /// Returns true if the holder crashed, failed or was lost, as opposed to a planned or forced hand-over.
    pub fn is_failure(self) -> bool {
        matches!(
            self,
            Self::NoProgress
                | Self::SessionExpired
                | Self::LeaseExpired
                | Self::TakenOver
                | Self::Failed
                | Self::Panicked
                | Self::Killed
                | Self::CheckFailed
        )
    }

    /// A code of a later release is [`Cause::Unknown`].
    pub(super) fn of_code(code: &str) -> Self {
        match code {
            "released" => Self::Released,
            "stepped_down" => Self::SteppedDown,
            "no_progress" => Self::NoProgress,
            "session_closed" => Self::SessionClosed,
            "session_expired" => Self::SessionExpired,
            "session_ended" => Self::SessionEnded,
            "deleted" => Self::Deleted,
            "lease_expired" => Self::LeaseExpired,
            "lease_revoked" => Self::LeaseRevoked,
            "taken_over" => Self::TakenOver,
            "outranked" => Self::Outranked,
            "failed" => Self::Failed,
            "panicked" => Self::Panicked,
            "killed" => Self::Killed,
            "check_failed" => Self::CheckFailed,
            _ => Self::Unknown,
        }
    }
}

// Not derived: `#[serde(other)]` must be on the last variant, and moving `Unknown` would change its discriminant.
impl<'de> Deserialize<'de> for Cause {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer).map(|code| Self::of_code(&code))
    }
}

/// The time for which one client held a lock or led an election.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Tenure {
    /// The path of the lock, or `etcd:` and its name.
    pub lock: String,
    /// The type of the lock.
    pub kind: Kind,
    /// The path of the holder's znode, or `etcd:` and its key.
    pub znode: String,
    /// The name that the holder gave itself.
    pub identity: String,
    /// The holder's session or etcd lease, in hexadecimal.
    pub session: Option<String>,
    /// The address from which the holder joined the queue.
    pub address: Option<String>,
    /// The fencing token.
    pub token: Option<u64>,
    /// When the tenure began, in milliseconds since 1970 by the clock of the ensemble's leader; 0 if unknown.
    pub since_ms: i64,
    /// When the tenure ended, if it has and the time is known.
    pub until_ms: Option<i64>,
    /// Why the tenure ended; `None` while it lasts.
    pub cause: Option<Cause>,
    /// The reason that the holder or the requester gave.
    pub reason: Option<String>,
    /// The client or administrator that ended the tenure, or requested its end.
    pub by: Option<String>,
    /// When a server last heard from a session that has expired.
    pub last_heard_ms: Option<i64>,
    /// The ACL of the holder's znode did not let everyone read it.
    pub is_restricted: bool,
    /// With `znode`, identifies the tenure on all servers.
    pub(super) created: i64,
    /// Who could read a restricted tenure.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) readers: Readers,
}

/// How the reason of a holder that has missed its renew deadline begins. Its cause is [`Cause::SteppedDown`], which
/// earlier releases can read, so saved histories and peers tell the two apart only by this text. It must not change.
pub(super) const NOT_RENEWED: &str = "the holder gave up a lease that it could not renew in time";

impl Tenure {
    /// Returns true if the cause [is a failure](Cause::is_failure), or if the holder missed its renew deadline.
    pub fn has_failed(&self) -> bool {
        match (self.cause, &self.reason) {
            (Some(Cause::SteppedDown), Some(reason)) => reason.starts_with(NOT_RENEWED),
            (cause, _) => cause.is_some_and(Cause::is_failure),
        }
    }

    /// Explains in a phrase why the tenure ended. `time` formats milliseconds since 1970.
    pub fn explanation(&self, time: impl Fn(i64) -> String) -> String {
        let part = |before: &str, text: Option<&str>| {
            text.map(|text| format!("{before}{text}"))
                .unwrap_or_default()
        };
        let (reason, by) = (self.reason.as_deref(), self.by.as_deref());
        let Some(cause) = self.cause else {
            return "still held".to_owned();
        };
        match cause {
            Cause::Released if self.lock.starts_with(ETCD_PREFIX) => {
                format!("released: key deleted{}", part(" by ", by))
            }
            Cause::Released => "released".to_owned(),
            Cause::SteppedDown => {
                let requester = part(" at the request of ", by);
                format!("stepped down{requester}{}", part(": ", reason))
            }
            Cause::NoProgress => reason.unwrap_or("no progress").to_owned(),
            Cause::Outranked => format!("outranked{}", part(": ", reason)),
            Cause::Failed => format!("failed{}", part(": ", reason)),
            Cause::Panicked => "panicked".to_owned(),
            Cause::Killed => reason
                .unwrap_or("killed, and its session closed by a supervisor")
                .to_owned(),
            Cause::CheckFailed => reason.unwrap_or("the health check failed").to_owned(),
            Cause::SessionClosed => "session closed by its client or supervisor".to_owned(),
            Cause::SessionExpired => {
                let heard = self.last_heard_ms.map(time);
                let heard = part("; last heard at ", heard.as_deref());
                format!(
                    "session expired{heard}{}",
                    part("; client ", self.address.as_deref())
                )
            }
            Cause::SessionEnded => format!("session ended by an administrator{}", part(": ", by)),
            Cause::Deleted => format!(
                "deleted by {}{}",
                by.unwrap_or("another client"),
                part("; reason: ", reason)
            ),
            Cause::LeaseExpired => "lease expired".to_owned(),
            Cause::LeaseRevoked => format!("lease revoked{}", part(" by ", by)),
            Cause::TakenOver => format!("taken over{}", part(" by ", by)),
            Cause::Unknown => {
                "unknown: it ended while the server was down or catching up".to_owned()
            }
        }
    }

    /// What identifies the tenure on all servers. A holder with a session or lease may change its name.
    fn key(&self) -> (i64, &str, &str) {
        (
            self.created,
            &self.znode,
            self.session.as_ref().unwrap_or(&self.identity),
        )
    }

    fn is_routine(&self) -> bool {
        let is_brief = |until: i64| until.saturating_sub(self.since_ms) < ROUTINE_MS;
        let is_ordinary = matches!(
            self.cause,
            Some(Cause::Released | Cause::SessionClosed | Cause::LeaseRevoked)
        );
        is_ordinary && self.kind != Kind::Election && self.until_ms.is_some_and(is_brief)
    }

    /// The order of eviction.
    fn age(&self) -> (i64, i64) {
        (self.until_ms.unwrap_or(self.since_ms), self.created)
    }

    /// Adds what another observation of the same tenure knows.
    pub(super) fn merge(&mut self, other: Self) {
        let certainty = |tenure: &Self| match tenure.cause {
            Some(Cause::Unknown) => 0,
            None => 1,
            // Release 0.2.0 reports these where later ones know more.
            Some(Cause::Released | Cause::SteppedDown | Cause::SessionClosed) => 2,
            Some(_) => 3,
        };
        if certainty(&other) > certainty(self) {
            (self.cause, self.until_ms) = (other.cause, other.until_ms);
        }
        let is_request = |name: &str| REQUESTS.iter().any(|it| name.starts_with(it));
        if self.identity.is_empty() || is_request(&self.identity) {
            self.identity = other.identity;
        }
        // A server that started from a snapshot knows only when the holder joined the queue.
        self.since_ms = self.since_ms.max(other.since_ms);
        self.last_heard_ms = self.last_heard_ms.max(other.last_heard_ms);
        self.token = self.token.or(other.token);
        self.address = self.address.take().or(other.address);
        self.reason = self.reason.take().or(other.reason);
        self.by = self.by.take().or(other.by);
        self.is_restricted |= other.is_restricted;
        self.readers = self.readers.take().or(other.readers);
    }
}

/// Combines observations from several sources, and returns the newest [`TENURES_LISTED_MAX`] first.
pub(crate) fn merged(tenures: impl IntoIterator<Item = Tenure>) -> Vec<Tenure> {
    let mut known: BTreeMap<(i64, String, String), Tenure> = BTreeMap::new();
    for tenure in tenures {
        let (created, znode, holder) = tenure.key();
        let id = (created, znode.to_owned(), holder.to_owned());
        match known.get_mut(&id) {
            Some(known) => known.merge(tenure),
            None => drop(known.insert(id, tenure)),
        }
    }
    let mut all: Vec<Tenure> = known.into_values().collect();
    all.sort_by_key(|tenure| std::cmp::Reverse(tenure.age()));
    all.truncate(TENURES_LISTED_MAX);
    all
}

/// Tenures that have ended. Adding one again changes nothing, so the log may be replayed over a saved history.
#[derive(Debug, Default)]
pub(super) struct History {
    by_lock: BTreeMap<String, Vec<Arc<Tenure>>>,
    /// One set for each class.
    by_age: [BTreeSet<Aged>; 2],
}

/// A tenure's age, lock and znode.
type Aged = ((i64, i64), String, String);

impl History {
    /// Returns true if the tenure is routine.
    pub(super) fn add(&mut self, mut tenure: Tenure) -> bool {
        if let Some(known) = self.remove(&tenure.lock, |known| known.key() == tenure.key()) {
            tenure.merge(Arc::unwrap_or_clone(known));
        }
        let (is_routine, lock) = (tenure.is_routine(), tenure.lock.clone());
        let by_age = &mut self.by_age[usize::from(is_routine)];
        by_age.insert((tenure.age(), lock.clone(), tenure.znode.clone()));
        let of_lock = self.by_lock.entry(lock.clone()).or_default();
        of_lock.push(Arc::new(tenure));
        let same_class = || of_lock.iter().filter(|it| it.is_routine() == is_routine);
        let oldest = if same_class().count() > TENURES_PER_LOCK_MAX {
            let oldest = same_class().min_by_key(|it| it.age());
            oldest.map(|it| (it.age(), lock, it.znode.clone()))
        } else if by_age.len() > TENURES_MAX {
            by_age.pop_first()
        } else {
            None
        };
        if let Some((age, lock, znode)) = oldest {
            self.remove(&lock, |it| it.age() == age && it.znode == znode);
        }
        is_routine
    }

    fn remove(&mut self, lock: &str, is_it: impl Fn(&Tenure) -> bool) -> Option<Arc<Tenure>> {
        let of_lock = self.by_lock.get_mut(lock)?;
        let tenure = of_lock.swap_remove(of_lock.iter().position(|it| is_it(it))?);
        if of_lock.is_empty() {
            self.by_lock.remove(lock);
        }
        let key = (tenure.age(), tenure.lock.clone(), tenure.znode.clone());
        self.by_age[usize::from(tenure.is_routine())].remove(&key);
        Some(tenure)
    }

    /// Hides the tenures of `lock` whose znodes were `created` in a range of zxids from all but `readers`, so that the
    /// lock's last ACL outlasts its znode. Returns true if there are any.
    pub(super) fn restrict(
        &mut self,
        lock: &str,
        readers: &Readers,
        created: &RangeInclusive<i64>,
    ) -> bool {
        let tenures = self.by_lock.get_mut(lock).into_iter().flatten();
        let mut has_changed = false;
        for tenure in tenures.filter(|it| created.contains(&it.created)) {
            let tenure = Arc::make_mut(tenure);
            tenure.is_restricted = true;
            tenure.readers.clone_from(readers);
            has_changed = true;
        }
        has_changed
    }

    pub(super) fn of_lock(&self, lock: &str) -> &[Arc<Tenure>] {
        self.by_lock.get(lock).map_or(&[], Vec::as_slice)
    }

    /// Returns the locks at which a tenure that is not routine has ended since `since_ms`.
    pub(super) fn eventful_locks(&self, since_ms: i64) -> BTreeSet<&str> {
        let from = ((since_ms, i64::MIN), String::new(), String::new());
        self.by_age[0]
            .range(from..)
            .map(|(_, lock, _)| lock.as_str())
            .collect()
    }

    /// The tenures of the locks whose paths `is_wanted` accepts.
    pub(super) fn select(&self, is_wanted: impl Fn(&str) -> bool) -> Vec<Arc<Tenure>> {
        let wanted = self.by_lock.iter().filter(|(lock, _)| is_wanted(lock));
        wanted.flat_map(|(_, tenures)| tenures).cloned().collect()
    }
}
