//! The permits of a semaphore, and the queue for them.
//!
//! The layout matches Curator's `InterProcessSemaphoreV2`. Under the semaphore's znode, `leases`
//! has one child per permit, and only contenders at the front of the queue in `locks` may add one.
//! Only those contenders watch the permits, which makes the semaphore fair. Safety depends on the
//! permits' sequence numbers, not on the queue: the lowest numbers, up to the limit, are the
//! holders.
//!
//! - **The front of the queue** has up to [`AHEAD_MAX`] contenders, so that one is ready whenever a
//!   permit is released. They stay queued until they hold a permit. Their names signal that they
//!   can proceed concurrently ([`goes_ahead`]). A contender with any other name proceeds alone,
//!   once all its predecessors have permits, and blocks those behind it. Curator requires this: it
//!   waits until `leases` has no more children than the limit, and would starve if others were also
//!   waiting there. Earlier versions of this crate require it too, or they would be overtaken.
//! - **The limit** can be changed in the semaphore's record. A waiter reads it after the permits,
//!   so it never takes a permit beyond the limit in force. Holders beyond a lowered limit keep
//!   their permits, which count against it.
//! - **A free permit** takes two round trips: each create is sent together with the reads that follow it.
//!   A contender queues before it has checked the limit, but adds its permit only afterwards.
//! - **The token** of a permit is its creation zxid. Permits are granted in sequence number order,
//!   which is also zxid order, so the token needs no extra write while others wait. Earlier
//!   versions use the zxid of a later write, but that write happens before any contender queued
//!   behind them adds a permit.
//!
//! [`goes_ahead`]: crate::lock::layout::naming::goes_ahead

use bytes::Bytes;
use quorate_client::operation::Sent;
use quorate_client::watch::Watcher;
use quorate_client::{Client, Outcome, Reason, Stat};
use serde::{Deserialize, Serialize};

use crate::Error;
use crate::lock::held_here;
use crate::lock::layout::naming::{Naming, Role};
use crate::lock::rules::position::{Candidate, in_order};
use crate::lock::wait_queue::contenders::Contenders;
use crate::lock::wait_queue::place::{FirstLook, Place};
use crate::lock::wait_queue::wait_limit::{Obstacle, Waiting};
use crate::shared::directory::{self, Kind, refuse_strangers};

/// Maximum attempts to write the record while other clients keep changing it.
const ATTEMPTS_MAX: u32 = 16;
/// Maximum number of contenders waiting in `leases` at a time; each change there wakes all of them.
/// Replacing a waiter that has obtained its permit takes two writes and a few reads, so 16 sustain
/// 300 grants per second at 10 ms per request.
const AHEAD_MAX: usize = 16;

/// The data of the semaphore's znode.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Agreed {
    recipe: Kind,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    limit: Option<u32>,
    /// Present once the limit has been changed, in which case the stored limit overrides every
    /// client's. Permits up to this zxid were granted under an earlier limit, which only affects
    /// the listing of holders.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    granted_through: Option<i64>,
    /// Preserves fields written by later versions.
    #[serde(flatten)]
    rest: serde_json::Map<String, serde_json::Value>,
}

impl Agreed {
    fn to_bytes(&self) -> Vec<u8> {
        // Serialization cannot fail: keys are strings and values are plain data.
        serde_json::to_vec(self).unwrap_or_default()
    }
}

/// Checks that any data that decodes survives a round trip.
#[cfg(feature = "fuzzing")]
pub(crate) fn fuzzing(data: &[u8]) {
    if let Ok(agreed) = serde_json::from_slice::<Agreed>(data) {
        let written = serde_json::to_vec(&agreed).expect("it is plain");
        let again: Agreed = serde_json::from_slice(&written).expect("it was written");
        assert_eq!((again.recipe, again.limit), (agreed.recipe, agreed.limit));
        assert_eq!(again.rest, agreed.rest);
    }
}

/// The two directories of a semaphore: its permits, and the queue for them.
#[derive(Clone, Debug)]
pub(crate) struct Permits {
    path: String,
    /// The limit that this client was given.
    limit: u32,
    pub(crate) locks: Contenders,
    pub(crate) leases: Contenders,
}

impl Permits {
    pub(crate) fn new(client: &Client, path: &str, limit: u32) -> Self {
        let below = |name: &str| {
            let path = format!("{}/{name}", path.trim_end_matches('/'));
            Contenders::new(client, &path, Kind::Semaphore)
        };
        Self {
            path: path.to_owned(),
            limit,
            locks: below("locks"),
            leases: below("leases"),
        }
    }

    pub(crate) fn with_acl_of(&self, semaphore: &Contenders) -> Self {
        let mut permits = self.clone();
        permits.locks.acl.clone_from(&semaphore.acl);
        permits.leases.acl.clone_from(&semaphore.acl);
        permits
    }

    /// Returns how many queued contenders may request a permit concurrently: twice as many as can
    /// be released at the same time, capped at `AHEAD_MAX`.
    pub(crate) fn ahead(&self) -> usize {
        self.limit_in(None).saturating_mul(2).min(AHEAD_MAX)
    }

    pub(crate) fn check(&self) -> Result<(), Error> {
        check_limit(self.limit)
    }

    /// Returns the limit in force.
    fn limit_in(&self, stored: Option<&Agreed>) -> usize {
        let changed = stored.filter(|it| it.granted_through.is_some());
        let limit = changed.and_then(|it| it.limit).unwrap_or(self.limit);
        usize::try_from(limit).unwrap_or(usize::MAX)
    }

    /// Reads the semaphore's record. The request is sent immediately.
    pub(crate) fn stored(&self) -> impl Future<Output = Result<Option<Agreed>, Error>> + use<> {
        let read = self.leases.client.get(&self.path).send();
        async {
            match read.await {
                Ok((data, _)) => Ok(serde_json::from_slice(&data).ok()),
                Err(error) if error.is(Reason::NoNode) => Ok(None),
                Err(error) => Err(error.into()),
            }
        }
    }

    pub(crate) async fn set_limit(&self, semaphore: &Contenders, limit: u32) -> Result<(), Error> {
        let (client, path) = (&semaphore.client, &semaphore.path);
        for _ in 0..ATTEMPTS_MAX {
            directory::claim_with_acl(client, path, Kind::Semaphore, &semaphore.acl).await?;
            let (data, stat) = client.get(path).await?;
            let mut agreed = self.agreed(&data);
            // Existing holders are determined by the stored limit, not by this handle's.
            agreed.granted_through.get_or_insert(0);
            let mut granted_through = 0;
            for permit in self.granted(Some(&agreed)).await?.iter().rev() {
                if let Some(stat) = client.exists(&self.leases.child(&permit.name)).await? {
                    granted_through = stat.czxid.0;
                    break;
                }
            }
            (agreed.limit, agreed.granted_through) = (Some(limit), Some(granted_through));
            // Servers index a record only if it is written in a transaction.
            let set = client.transaction().set(path, agreed.to_bytes());
            match set.if_version(stat.version).await {
                Ok(_) => return Ok(()),
                Err(error) if error.is(Reason::BadVersion) => {}
                Err(error) if error.is_retryable() && error.outcome() == Outcome::Unknown => {}
                Err(error) => return Err(error.into()),
            }
        }
        Err(Error::Contended {
            path: path.clone(),
            attempts: ATTEMPTS_MAX,
        })
    }

    /// Joins the queue for permits, and checks the limit in the same round trip if the semaphore exists.
    ///
    /// Cancel safe: no znode stays behind.
    ///
    /// # Errors
    ///
    /// Those of [`Permits::agree`] and [`Contenders::join`].
    pub(crate) async fn join(
        &self,
        semaphore: &Contenders,
        naming: Naming,
        identity: Option<&str>,
    ) -> Result<(Place, Option<FirstLook>), Error> {
        let read = semaphore.client.get(&semaphore.path).send();
        let joined = self
            .locks
            .join_and_look(naming, Role::Exclusive, identity, false)
            .await?;
        self.agree(semaphore, read).await?;
        match joined {
            Some(joined) => Ok(joined),
            None => Ok((
                self.locks
                    .join((naming, None), Role::Exclusive, identity)
                    .await?,
                None,
            )),
        }
    }

    /// Adds a permit for the contender `first`, which is at the front of the queue. Also returns true if the same round trip has
    /// shown the permit to be within the limit, as [`Permits::has`] would.
    ///
    /// Cancel safe: no znode stays behind.
    pub(crate) async fn request(
        &self,
        first: &Place,
        naming: Naming,
        identity: Option<&str>,
    ) -> Result<(Place, bool), Error> {
        // A contender that had to wait for the front of the queue will probably wait for its permit too.
        if first.listed.is_some() {
            let joined = self
                .leases
                .join_and_look(naming, Role::Permit, identity, false);
            let stored = self.stored();
            match joined.await? {
                Some((place, Some(look))) => {
                    let held = in_order(permits_of(look.candidates));
                    let limit = self.limit_in(stored.await?.as_ref());
                    let is_granted = is_among(&held, place.name(), limit) == Some(true);
                    return Ok((place, is_granted));
                }
                Some((place, None)) => return Ok((place, false)),
                None => {}
            }
        }
        let place = self.leases.join((naming, None), Role::Permit, identity);
        Ok((place.await?, false))
    }

    /// Ensures that all clients use the same limit. The first client stores it. `read` is of the semaphore's znode.
    ///
    /// # Errors
    ///
    /// [`Error::LimitMismatch`], [`Error::OtherRecipe`], [`Error::Foreign`].
    async fn agree(&self, semaphore: &Contenders, read: Sent<(Bytes, Stat)>) -> Result<(), Error> {
        let (client, path) = (&semaphore.client, &semaphore.path);
        let mut first_read = Some(read);
        for _ in 0..ATTEMPTS_MAX {
            let read = first_read.take().unwrap_or_else(|| client.get(path).send());
            let (data, stat) = match read.await {
                Ok(read) => read,
                Err(error) if error.is(Reason::NoNode) => {
                    directory::create(client, path, self.agreed(b"").to_bytes(), &semaphore.acl)
                        .await?;
                    continue;
                }
                Err(error) => return Err(error.into()),
            };
            refuse_strangers(path, &data, Kind::Semaphore)?;
            let known: Result<Agreed, _> = serde_json::from_slice(&data);
            let is_changed = known.as_ref().is_ok_and(|it| it.granted_through.is_some());
            let known = known.ok().and_then(|known| known.limit);
            // Usually the only children are `locks` and `leases`, which need no check.
            if known.is_none() || stat.num_children > 2 {
                semaphore.refuse_others().await?;
            }
            match known {
                Some(theirs) if theirs == self.limit || is_changed => return Ok(()),
                Some(theirs) => {
                    return Err(Error::LimitMismatch {
                        path: path.clone(),
                        ours: self.limit,
                        theirs,
                    });
                }
                None => {}
            }
            let set = client
                .set(path, self.agreed(&data).to_bytes())
                .if_version(stat.version);
            match set.await {
                Ok(_) => return Ok(()),
                Err(error) if error.is(Reason::BadVersion) || error.is(Reason::NoNode) => {}
                // The next attempt reads whether it was applied.
                Err(error) if error.is_retryable() && error.outcome() == Outcome::Unknown => {}
                Err(error) => return Err(error.into()),
            }
        }
        Err(Error::Contended {
            path: path.clone(),
            attempts: ATTEMPTS_MAX,
        })
    }

    /// Returns the record in `data`, with this client's limit if it has none.
    fn agreed(&self, data: &[u8]) -> Agreed {
        let mut agreed = serde_json::from_slice(data).unwrap_or_else(|_| Agreed {
            recipe: Kind::Semaphore,
            limit: None,
            granted_through: None,
            rest: serde_json::Map::new(),
        });
        agreed.limit.get_or_insert(self.limit);
        agreed
    }

    /// Returns the permits that are held, in order.
    pub(crate) async fn granted(&self, stored: Option<&Agreed>) -> Result<Vec<Candidate>, Error> {
        let (mut held, mut count) = (self.held().await?, self.limit_in(stored));
        let through = stored.and_then(|it| it.granted_through).unwrap_or(0);
        while let Some(next) = held.get(count).filter(|_| through > 0) {
            match self
                .leases
                .client
                .exists(&self.leases.child(&next.name))
                .await?
            {
                Some(stat) if stat.czxid.0 > through => break,
                _ => count += 1,
            }
        }
        held.truncate(count);
        Ok(held)
    }

    /// Returns all requested permits, in order. Those beyond the limit are not held yet.
    async fn held(&self) -> Result<Vec<Candidate>, Error> {
        Ok(in_order(permits_of(self.leases.read().await?)))
    }

    pub(crate) async fn is_free(&self) -> Result<bool, Error> {
        let stored = self.stored();
        Ok(self.held().await?.len() < self.limit_in(stored.await?.as_ref()))
    }

    /// Returns true if the permit's position is within the limit.
    ///
    /// A child with a lower number was created before ours, so any server that has ours also has
    /// that child. A lagging server can therefore lengthen the wait, but never shorten it.
    pub(crate) async fn has(&self, place: &Place) -> Result<bool, Error> {
        let held = self.held().await?;
        let limit = self.limit_in(self.stored().await?.as_ref());
        is_among(&held, place.name(), limit).ok_or_else(|| self.leases.displaced())
    }

    /// Waits until the permit's position is within the limit. Cancel safe.
    pub(crate) async fn wait_for(&self, place: &Place, waiting: &Waiting) -> Result<(), Error> {
        let leases = &self.leases;
        let mut is_told = false;
        let mut resized: Option<Watcher> = None;
        loop {
            let watched = leases.client.children(&leases.path).watch().send();
            let stored = self.stored();
            let ((names, _), changed) = match watched.await {
                Ok(read) => read,
                Err(error) if error.is(Reason::NoNode) => return Err(leases.displaced()),
                Err(error) => return Err(error.into()),
            };
            let held = in_order(permits_of(leases.candidates(&names).await?));
            let limit = self.limit_in(stored.await?.as_ref());
            match is_among(&held, place.name(), limit) {
                Some(true) => return Ok(()),
                Some(false) => {
                    waiting.set(Obstacle::Contender);
                    let is_own =
                        |permit: &Candidate| held_here::is_held(&leases.child(&permit.name));
                    if !is_told && held.iter().take(limit).all(is_own) {
                        held_here::tell(&leases.path);
                        is_told = true;
                    }
                    let mut watcher = match resized.take() {
                        Some(watcher) => watcher,
                        None => {
                            let ((data, _), watcher) =
                                match leases.client.get(&self.path).watch().await {
                                    Err(error) if error.is(Reason::NoNode) => {
                                        return Err(leases.displaced());
                                    }
                                    read => read?,
                                };
                            if self.limit_in(serde_json::from_slice(&data).ok().as_ref()) != limit {
                                continue;
                            }
                            watcher
                        }
                    };
                    tokio::select! {
                        _ = changed.changed() => resized = Some(watcher),
                        _ = &mut watcher => {}
                    }
                }
                None => return Err(leases.displaced()),
            }
        }
    }
}

pub(crate) fn check_limit(limit: u32) -> Result<(), Error> {
    if limit == 0 {
        let what = "a semaphore needs at least one permit";
        return Err(Error::InvalidArgument(what.to_owned()));
    }
    Ok(())
}

fn permits_of(mut candidates: Vec<Candidate>) -> Vec<Candidate> {
    candidates.retain(|candidate| candidate.parsed.role == Role::Permit);
    candidates
}

/// Returns whether `name` is among the first `limit` permits, or `None` if it is absent.
fn is_among(held: &[Candidate], name: &str, limit: usize) -> Option<bool> {
    let place = held.iter().position(|permit| permit.name == name)?;
    Some(place < limit)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lowest_numbers_hold_permits_across_wraparound() {
        let names = ["-2147483648", "2147483647", "2147483646", "-2147483647"];
        let held: Vec<_> = names
            .iter()
            .filter_map(|number| Candidate::of(&format!("_c_x-lease-{number}")))
            .collect();
        let held = in_order(permits_of(held));
        let has = |number: &str| is_among(&held, &format!("_c_x-lease-{number}"), 2);
        assert_eq!(
            names.map(has),
            [Some(false), Some(true), Some(true), Some(false)]
        );
        assert_eq!(has("0000000001"), None);
    }

    #[test]
    fn permits_of_ignores_other_roles() {
        let names = ["_c_a-lock-0000000001", "_c_a-lease-0000000002"];
        let held = names
            .iter()
            .filter_map(|name| Candidate::of(name))
            .collect();
        assert_eq!(permits_of(held).len(), 1);
    }
}
