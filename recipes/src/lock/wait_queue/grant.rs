//! The write that grants a lock to the first contender in the queue, and the write that releases
//! it.
//!
//! A grant is `multi[ check(my znode), setData(directory, record) ]`. Its zxid is the fencing
//! token, which increases with every grant regardless of the order in which the contenders' znodes
//! were created. A client whose session has ended cannot write a grant: its znode is gone, so the
//! check fails.
//!
//! A free lock needs no such write before the work begins: see [`fast_path`](super::fast_path).
//!
//! A releasing holder grants the lock to the next contender in the same transaction, with the same
//! check on that contender's znode. The successor learns of the grant by reading the record. As
//! after its own grant, it starts work only while its session is proven to be alive.

use std::time::Duration;

use bytes::Bytes;
use quorate_client::{Client, Committed, Outcome, Reason, SessionId, Stat, Zxid};

use crate::Error;
use crate::lock::layout::cause::Cause;
use crate::lock::layout::rank::Rank;
use crate::lock::layout::record::{Record, StoredRecord};
use crate::lock::layout::stop_reason::StopReason;
use crate::lock::layout::token::FencingToken;
use crate::lock::lease::handle::Lease;
use crate::lock::wait_queue::contenders::Contenders;
use crate::lock::wait_queue::place::Place;
use crate::lock::wait_queue::successor::Next;
use crate::shared::directory::Kind;
use crate::shared::retry::Retry;

/// Maximum attempts to write the record while it keeps changing. Only holders and operators write
/// it.
const ATTEMPTS_MAX: u32 = 64;
/// The delay before retrying after a transient failure.
const PAUSE: Duration = Duration::from_millis(50);

/// The reason recorded for a holder that disappeared without releasing.
const LOST: &str = "it was lost";

/// Transaction indexes of the operation on the holder's znode and of the record write.
const CHECK: usize = 0;
const SET: usize = 1;
/// Transaction index of the check on the successor's znode, if there is a successor.
const NEXT: usize = 2;

impl Contenders {
    /// Records `place` as the holder.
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
        // The previous holder may already have granted us the lock. That grant assumes our settings
        // match its own, so it is usable only if they do.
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

    /// Grants shared access, and returns the fencing token.
    ///
    /// Shared holders must not wait for each other's record writes, so the grant is a write to the
    /// contender's own znode, and its zxid is the token. Tokens still increase, because no later
    /// contender gets a conflicting grant until this one has left. Once the session has ended, the
    /// znode is gone and the write fails.
    ///
    /// Cancel safe.
    pub(crate) async fn grant_shared(&self, place: &Place) -> Result<FencingToken, Error> {
        let (mut data, mut version) = (Bytes::from(place.identity.clone()), 0);
        for _ in 0..ATTEMPTS_MAX {
            let set = self.client.set(place.path(), &data).if_version(version);
            match set.await {
                Ok(stat) => return Ok(FencingToken::of(stat.mzxid)),
                Err(error) if error.is(Reason::NoNode) => return Err(self.displaced()),
                // An earlier attempt was applied, or a client has already requested revocation. The
                // retry writes back the current data, which preserves such a request.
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

    /// Returns how long the holder in `seen` had been known to be lost when `place` was created, by
    /// the servers' clocks. The first contender to notice the loss writes it into the record.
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

    /// Always uses the shortest backoff, because callers are waiting for the lock.
    async fn pause_if_refused(&self, error: &quorate_client::Error) {
        Retry::new(&self.client).pause_if_refused(error).await;
    }

    fn contended(&self, path: &str) -> Error {
        Error::Contended {
            path: path.to_owned(),
            attempts: ATTEMPTS_MAX,
        }
    }

    /// Applies `change` to the record, provided that the znode `node` exists. If a connection loss
    /// leaves the outcome of a write unknown, `is_done` decides whether the record already shows
    /// it.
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

    /// Like `write_record`, but starts from a `known` record, whose version reveals any later
    /// change. Also returns whether the response to the write was lost.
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
                // This write replaces the `mzxid` that served as the token, so store the token.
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
                // The write may have been applied, or may still be. Retrying is safe, because only
                // one of two writes conditional on the same version can succeed.
                Err(error) if error.outcome() == Outcome::Unknown && error.is_retryable() => {
                    may_be_done = true;
                }
                Err(error) if error.is_retryable() => self.pause_if_refused(&error).await,
                Err(error) => return Err(error.into()),
            }
        }
        Err(self.contended(&self.path))
    }

    /// Releases `lease`, atomically updating the record and deleting the holder's znodes. The same
    /// transaction grants the lock to `next`, if it is still queued. Retries until the release
    /// succeeds or the session ends. `granted` is the record as the grant left it.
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
                // The record names another holder, or none, so leave it unchanged.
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

    /// Releases a grant from [`Contenders::grant_shared`], whose holder is not in the record.
    ///
    /// # Errors
    ///
    /// As [`Contenders::release`].
    pub(crate) async fn release_shared(&self, lease: &Lease) -> Result<(), Error> {
        self.delete_held(lease, false).await
    }

    /// Deletes the holder's znodes. `may_be_done` means that an earlier attempt may have done so.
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
                // These deletes also succeed if the znode was already gone.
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

    /// Returns the result of a release that found the znode of `session` already deleted.
    fn gone(&self, session: SessionId, may_be_done: bool) -> Result<(), Error> {
        if !may_be_done {
            return Err(self.lost(StopReason::NodeDeleted));
        }
        // If the session has ended meanwhile, that may have deleted the znode before we did.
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

/// The client's wall clock, as people read it.
pub(crate) fn wall_time(client: &Client) -> String {
    humantime::format_rfc3339_micros(client.clock().wall()).to_string()
}
