//! Grants: the one write that makes the first in line the holder, and the one that gives it back.
//!
//! A grant is `multi[ check(my znode), setData(directory, record) ]`, and its zxid is the fencing token:
//! it grows with every grant whatever the order in which the contenders' znodes were created. A
//! zombie cannot write one: once its session is over its znode is gone, and the check fails.
//!
//! A free lock needs no such write before the work begins: see [`fast_path`](super::fast_path).
//!
//! Who gives a lock back grants it to the next in line with the same write, and the same check of that one's znode.
//! The next one learns of it by reading, and begins only while its session is proven, as after a grant of its own.

use std::time::Duration;

use bytes::Bytes;
use quorate_client::{Committed, Outcome, Reason, SessionId, Stat, Zxid};

use crate::lock::cause::Cause;
use crate::lock::contenders::{Contenders, Place};
use crate::lock::election::Rank;
use crate::lock::lease::{FencingToken, Lease};
use crate::lock::record::{Record, wall_time};
use crate::lock::successor::Next;
use crate::shared::directory::{Kind, refuse_strangers};
use crate::shared::retry::Retry;
use crate::{Error, StopReason};

/// How often the record may change under a write before it is given up. Only holders and operators
/// write it.
const ATTEMPTS_MAX: u32 = 64;
/// The pause after a failure that may pass.
const PAUSE: Duration = Duration::from_millis(50);

/// The reason in the record of a holder that has not given it back.
const LOST: &str = "it was lost";

/// A record as it was read or written.
#[derive(Clone, Debug)]
pub(crate) struct StoredRecord {
    pub(crate) record: Record,
    pub(crate) stat: Stat,
}

impl StoredRecord {
    pub(crate) fn token(&self) -> FencingToken {
        self.record.token(self.stat.mzxid)
    }
}

/// Where in a transaction the check of the znode and the write of the record are.
const CHECK: usize = 0;
const SET: usize = 1;
/// Where the next holder is checked, if there is one.
const NEXT: usize = 2;

impl Contenders {
    /// Reads the directory's record. `None` if there is no directory.
    pub(crate) async fn read_record(&self) -> Result<Option<StoredRecord>, Error> {
        self.seen(self.client.get(&self.path).await)
    }

    /// The record in the result of a read of the directory.
    pub(crate) fn seen(
        &self,
        read: Result<(Bytes, Stat), quorate_client::Error>,
    ) -> Result<Option<StoredRecord>, Error> {
        match read {
            Ok((data, stat)) => {
                refuse_strangers(&self.path, &data, self.kind)?;
                let record = Record::parse(self.kind, &data);
                Ok(Some(StoredRecord { record, stat }))
            }
            Err(error) if error.is(Reason::NoNode) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    /// Records that `place` holds it now.
    ///
    /// Cancel safe: dropping the place deletes the znode, and the grant with it.
    pub(crate) async fn grant(
        &self,
        place: &Place,
        lease_duration: Duration,
        value: Option<&str>,
        rank: Option<Rank>,
    ) -> Result<StoredRecord, Error> {
        let (node, identity) = (place.name(), place.identity.as_str());
        let now = wall_time(&self.client);
        let lease_duration = Some(rounded_up(lease_duration));
        let granted = |record: &Record| record.node == node && !record.released;
        let known = place.record.clone();
        // By the last holder, unless it took us for one like itself.
        if let Some(seen) = &known
            && granted(&seen.record)
            && seen.record.lease_duration_seconds == lease_duration
            && seen.record.value.as_deref() == value
        {
            return Ok(seen.clone());
        }
        let write = self.write_record_from(known, place.path(), granted, |record| {
            // `write_record_from` has put the token of a holder that did not release into the record.
            let token = record.token(Zxid::ZERO);
            record.penalize_lost(node, token, self.client.clock().wall());
            record.grant(node, identity, value, now.clone());
            record.lease_duration_seconds = lease_duration;
            if self.kind == Kind::Election {
                record.tenure_mut().rank = rank.map(|rank| rank.to_string());
            }
        });
        let (stored, was_response_lost) = write.await?;
        // The lock may have been broken while this client was disconnected.
        if was_response_lost && self.client.exists(place.path()).await?.is_none() {
            return Err(self.displaced());
        }
        Ok(stored)
    }

    /// Grants it to one of several who may hold it together: they must not wait for each other's
    /// write of the record. The grant is a write of the contender's own znode, and its zxid the
    /// token. No later contender is granted anything that excludes it before it has gone, so tokens
    /// grow all the same; and once the session is over there is nothing to write.
    ///
    /// Cancel safe.
    pub(crate) async fn grant_shared(&self, place: &Place) -> Result<FencingToken, Error> {
        let (mut data, mut version) = (Bytes::from(place.identity.clone()), 0);
        for _ in 0..ATTEMPTS_MAX {
            let set = self.client.set(place.path(), &data).if_version(version);
            match set.await {
                Ok(stat) => return Ok(FencingToken::of(stat.mzxid)),
                Err(error) if error.is(Reason::NoNode) => return Err(self.displaced()),
                // It was applied, or somebody asks for it already; what is asked stays.
                Err(error) if error.is(Reason::BadVersion) => {}
                Err(error) if error.is_retryable() => self.pause_if_refused(&error).await,
                Err(error) => return Err(error.into()),
            }
            match self.client.get(place.path()).await {
                Ok((read, stat)) => (data, version) = (read, stat.version),
                Err(error) if error.is(Reason::NoNode) => return Err(self.displaced()),
                Err(error) => return Err(error.into()),
            }
        }
        Err(self.contended(place.path()))
    }

    /// For how long the holder in `seen` was known to be lost when `place` was taken, by the servers' clocks. The
    /// first to see the loss writes it into the record.
    pub(crate) async fn lost_for(
        &self,
        place: &Place,
        seen: &StoredRecord,
    ) -> Result<Duration, Error> {
        let node = &seen.record.node;
        let is_noted = |record: &Record| record.node != *node || record.reason.is_some();
        if !is_noted(&seen.record) {
            let note = |record: &mut Record| {
                if !is_noted(record) {
                    record.reason = Some(LOST.to_owned());
                }
            };
            self.write_record(place.path(), is_noted, note).await?;
            return Ok(Duration::ZERO);
        }
        let own = self.client.exists(place.path()).await?;
        let own = own.ok_or_else(|| self.displaced())?;
        let ms = own.ctime.saturating_sub(seen.stat.mtime);
        Ok(Duration::from_millis(u64::try_from(ms).unwrap_or(0)))
    }

    /// Records that the holder with this znode was lost, and that the lock delay is over.
    pub(crate) async fn note_loss(&self, place: &Place, node: &str) -> Result<(), Error> {
        let is_noted = |record: &Record| record.node != node || record.released;
        self.write_record(place.path(), is_noted, |record| {
            if record.node == node {
                record.released = true;
                record.reason = Some(LOST.to_owned());
            }
        })
        .await?;
        Ok(())
    }

    /// Always the shortest pause: callers wait for the lock.
    async fn pause_if_refused(&self, error: &quorate_client::Error) {
        Retry::new(&self.client).pause_if_refused(error).await;
    }

    fn contended(&self, path: &str) -> Error {
        Error::Contended {
            path: path.to_owned(),
            attempts: ATTEMPTS_MAX,
        }
    }

    /// Changes the record for as long as the znode `node` exists. If the outcome of a write is lost
    /// with the connection, `is_done` says whether the record shows it.
    ///
    /// # Errors
    ///
    /// [`Error::Displaced`]: the znode does not exist. [`Error::Contended`].
    pub(crate) async fn write_record(
        &self,
        node: &str,
        is_done: impl Fn(&Record) -> bool,
        change: impl Fn(&mut Record),
    ) -> Result<StoredRecord, Error> {
        Ok(self.write_record_from(None, node, is_done, change).await?.0)
    }

    /// The same, from a known record: its version tells if it has changed since. Also returns whether the response to the write was lost.
    async fn write_record_from(
        &self,
        mut known: Option<StoredRecord>,
        node: &str,
        is_done: impl Fn(&Record) -> bool,
        change: impl Fn(&mut Record),
    ) -> Result<(StoredRecord, bool), Error> {
        let mut may_be_done = false;
        for _ in 0..ATTEMPTS_MAX {
            let read = match known.take() {
                Some(known) => Some(known),
                None => self.read_record().await?,
            };
            let Some(mut seen) = read else {
                return Err(self.displaced());
            };
            if may_be_done && is_done(&seen.record) {
                return Ok((seen, true));
            }
            if seen.record.is_taken() {
                // What is written now hides the zxid that was the token.
                seen.record.token = Some(seen.token().get());
            }
            change(&mut seen.record);
            let transaction = self.client.transaction().check(node);
            let transaction = transaction.set(&self.path, seen.record.to_bytes());
            match transaction.if_version(seen.stat.version).await {
                Ok(committed) => {
                    seen.stat = set_stat(&committed).unwrap_or(seen.stat);
                    return Ok((seen, false));
                }
                Err(error)
                    if error.target().index() == Some(SET) && error.is(Reason::BadVersion) => {}
                Err(error) if error.is(Reason::NoNode) => return Err(self.displaced()),
                // It may have been applied, or may still be: the version tells one from the other, as
                // of two writes at one version only one is.
                Err(error) if error.outcome() == Outcome::Unknown && error.is_retryable() => {
                    may_be_done = true;
                }
                Err(error) if error.is_retryable() => self.pause_if_refused(&error).await,
                Err(error) => return Err(error.into()),
            }
        }
        Err(self.contended(&self.path))
    }

    /// Gives back what `lease` held: the record says so, and its znodes are gone, in one step. `next` has it
    /// then, if it is still there. Goes on until that is so or the session is over. `granted` is the record as the grant left it.
    ///
    /// # Errors
    ///
    /// [`Error::Lost`]: the znode had gone before, so that somebody else may hold it already. Also
    /// if the session has ended before the answer came: it cannot be known which was first. The ACL
    /// does not allow it: the znode stays for as long as the session lives.
    pub(crate) async fn release(
        &self,
        lease: &Lease,
        granted: StoredRecord,
        next: Option<Next>,
        (cause, reason): (Cause, &StopReason),
    ) -> Result<(), Error> {
        let node = lease.node();
        // The write that records a grant by creation may have been lost, and may be repeated at any time.
        let unconfirmed = Some(granted.record.clone())
            .filter(|record| self.kind != Kind::Election && record.token.is_some());
        let mut known = Some(granted);
        let mut successor = match next {
            Some(next) => next.known().await,
            None => None,
        };
        let name = node.rsplit('/').next().unwrap_or_default();
        // Whether a lost request of ours may have deleted the znode.
        let mut may_be_done = false;
        for _ in 0..ATTEMPTS_MAX {
            let read = match known.take() {
                Some(known) => Ok(Some(known)),
                None => self.read_record().await,
            };
            let seen = match read {
                Ok(Some(seen)) if seen.record.node == name => seen,
                Ok(Some(mut seen)) if !seen.record.is_taken() => {
                    let Some(mut record) = unconfirmed.clone() else {
                        break;
                    };
                    record.has_lock_delay |= seen.record.has_lock_delay;
                    seen.record = record;
                    seen
                }
                // The record names another holder, or none: it stays.
                Ok(_) => break,
                Err(error) if is_over(&error) => {
                    return Err(self.lost(StopReason::SessionOver));
                }
                Err(error) if is_passing(&error) => {
                    tokio::time::sleep(PAUSE).await;
                    continue;
                }
                Err(_) => break,
            };
            let (mut record, now) = (seen.record.clone(), wall_time(&self.client));
            let successor = successor.take();
            if let Some(next) = &successor {
                record.grant(&next.name, &next.identity, None, now);
            } else {
                record.release(cause, seen.token(), self.client.clock().wall());
                record.renew_time = Some(now);
                record.reason = Some(reason.to_string());
            }
            let transaction = self.client.transaction().delete(node);
            let transaction = transaction.set(&self.path, record.to_bytes());
            let mut transaction = transaction.if_version(seen.stat.version);
            if let Some(next) = &successor {
                transaction = transaction.check(&self.child(&next.name));
            }
            if let Some(companion) = lease.companion() {
                transaction = transaction.delete(companion);
            }
            match transaction.await {
                Ok(_) => return Ok(()),
                Err(error) if successor.is_some() && error.target().index() == Some(NEXT) => {
                    known = Some(seen);
                }
                Err(error) if error.target().index() != Some(SET) && error.is(Reason::NoNode) => {
                    return self.delete_rest(lease, &error, may_be_done).await;
                }
                Err(error) if error.is(Reason::BadVersion) => {}
                Err(error) => {
                    may_be_done |= error.outcome() == Outcome::Unknown;
                    let error = error.into();
                    if is_over(&error) {
                        return Err(self.lost(StopReason::SessionOver));
                    }
                    if !is_passing(&error) {
                        break;
                    }
                    tokio::time::sleep(PAUSE).await;
                }
            }
        }
        self.delete_held(lease, may_be_done).await
    }

    /// Gives back what was granted by [`Contenders::grant_shared`]: no record names its holder.
    ///
    /// # Errors
    ///
    /// As [`Contenders::release`].
    pub(crate) async fn release_shared(&self, lease: &Lease) -> Result<(), Error> {
        self.delete_held(lease, false).await
    }

    /// `may_be_done`: the znode may have been deleted by us already.
    async fn delete_held(&self, lease: &Lease, may_be_done: bool) -> Result<(), Error> {
        let deleted = match lease.companion() {
            None => self.client.delete(lease.node()).await,
            Some(companion) => {
                let both = self.client.transaction().delete(lease.node());
                both.delete(companion).await.map(drop)
            }
        };
        match deleted {
            Ok(()) => Ok(()),
            Err(error) if error.is(Reason::NoNode) => {
                self.delete_rest(lease, &error, may_be_done).await
            }
            Err(_) => {
                self.delete_each(lease).await?;
                // Perhaps because it was gone.
                self.gone(lease.session(), true)
            }
        }
    }

    /// Handles the `error` of a release that has found one of the holder's znodes missing.
    async fn delete_rest(
        &self,
        lease: &Lease,
        error: &quorate_client::Error,
        may_be_done: bool,
    ) -> Result<(), Error> {
        if lease.companion().is_some() {
            self.delete_each(lease).await?;
        }
        // An earlier attempt would have deleted both znodes.
        let is_contender_gone = error.target().index().is_none_or(|at| at == CHECK);
        self.gone(lease.session(), may_be_done && is_contender_gone)
    }

    /// Deletes those of the holder's znodes that exist. Cancel safe: the deletes continue.
    pub(crate) async fn delete_each(&self, lease: &Lease) -> Result<(), Error> {
        let paths = lease.companion().into_iter().chain([lease.node()]);
        let sent = Vec::from_iter(paths.map(|it| self.client.delete(it).guaranteed().send()));
        for deleted in sent {
            match deleted.await {
                Ok(()) => {}
                Err(error) if error.needs_new_session() => {
                    return Err(self.lost(StopReason::SessionOver));
                }
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }

    /// The znode is gone, and was held by `session`.
    fn gone(&self, session: SessionId, may_be_done: bool) -> Result<(), Error> {
        if !may_be_done {
            return Err(self.lost(StopReason::NodeDeleted));
        }
        // If the session has ended meanwhile, its end may have deleted the znode before we did.
        match self.client.session() == Some(session) {
            true => Ok(()),
            false => Err(self.lost(StopReason::SessionOver)),
        }
    }

    fn lost(&self, reason: StopReason) -> Error {
        Error::Lost {
            path: self.path.clone(),
            reason,
        }
    }
}

fn set_stat(committed: &Committed) -> Option<Stat> {
    committed.set(SET).copied()
}

fn is_over(error: &Error) -> bool {
    matches!(error, Error::Client(error) if error.needs_new_session())
}

fn is_passing(error: &Error) -> bool {
    matches!(error, Error::Client(error) if error.is_retryable())
}

pub(crate) fn rounded_up(span: Duration) -> u64 {
    span.as_secs() + u64::from(span.subsec_nanos() > 0)
}
