//! Takes a free lock in one round trip: the creates and the reads are sent together, and the create's zxid is the token.
//!
//! A grant is normally a write of its own, because the create's zxid is a valid token only if no contender that excludes this one
//! has been granted the lock since. A contender that is first in the queue can tell that from the lock's stat, which arrives with
//! the list of children: such a holder's znode is gone now, so `pzxid` would be higher than the create's zxid. That is true of
//! holders of any release and library, wherever they take their tokens from.
//!
//! Tokens also keep increasing afterwards. A later contender's znode has a higher zxid, and so has any write that grants it the lock.
//!
//! The record is written right away, but the work does not wait for it. A contender with a lock delay depends on the record to
//! recognize a lost holder. So it marks the lock, and no contender skips the write on a marked lock, or after a lost holder.
//! The first to mark it also waits for its delay if a contender has come and gone without a record, which may have been a holder.

use std::time::Duration;

use bytes::Bytes;
use quorate_client::operation::Sent;
use quorate_client::{Outcome, Reason, SessionId, Stat, Transaction};
use tracing::Instrument as _;

use crate::Error;
use crate::lock::layout::naming::{Naming, Parsed, Role};
use crate::lock::layout::record::{Record, StoredRecord};
use crate::lock::layout::token::FencingToken;
use crate::lock::rules::position::Candidate;
use crate::lock::wait_queue::contenders::Contenders;
use crate::lock::wait_queue::grant::{rounded_up, wall_time};
use crate::lock::wait_queue::place::{FirstLook, Place};
use crate::shared::directory::{self, Kind, Lifetime};
use crate::shared::sequence::Number;

/// Stands in the record for the znode of a holder that may have been lost before it could write the record.
const UNRECORDED: &str = "unrecorded";

impl Contenders {
    /// Like [`Contenders::join`], and reads the lock in the same round trip. Returns `None` if that has not created a znode, and
    /// `join` has to create the parents or find the reason.
    ///
    /// The requests are sent immediately. A contender that `expects_to_wait` does not read the record, unless it is alone.
    ///
    /// Cancel safe: no znode stays behind.
    pub(crate) fn join_and_look(
        &self,
        naming: Naming,
        role: Role,
        identity: Option<&str>,
        expects_to_wait: bool,
    ) -> impl Future<Output = Result<Option<(Place, Option<FirstLook>)>, Error>> {
        let client = &self.client;
        let sent = client.session().map(|session| {
            // A semaphore's directories must not appear below a znode that belongs to something else.
            let may_be_missing = self.kind != Kind::Semaphore
                && (!self.is_claimed() || self.lifetime == Lifetime::Container);
            // It usually fails, because the znode exists. The contender's create shows whether that matters.
            let directory = may_be_missing.then(|| {
                let mark = directory::mark(self.kind);
                directory::creation(client, &self.path, mark, &self.acl, self.lifetime).send()
            });
            let create = self.create(session, (naming, None), role, identity, None);
            let children = client.children(&self.path).send();
            let record = (!expects_to_wait).then(|| client.get(&self.path).send());
            (session, directory, create, children, record)
        });
        async move {
            let Some((session, _directory, (create, identity), children, record)) = sent else {
                return Ok(None);
            };
            let place = match create.await {
                Ok(pair) => self.place(pair, session, &identity),
                Err(error) if self.is_refused(&error, session) => {
                    self.set_claimed(false);
                    None
                }
                Err(error) => return Err(error.into()),
            };
            let Some(mut place) = place else {
                return Ok(None);
            };
            match self.look(&mut place, children, record).await {
                Ok(look) => {
                    self.set_claimed(look.is_some() || place.first_list.is_some());
                    Ok(Some((place, look)))
                }
                Err(Error::Client(_)) => {
                    self.claim().await?;
                    Ok(Some((place, None)))
                }
                Err(error) => {
                    // The znode belongs to something else, which must not find our child there after the error.
                    let paths = place.companion.as_deref().into_iter().chain([place.path()]);
                    let deletes = paths.fold(client.transaction(), Transaction::delete);
                    if deletes.fail_fast().await.is_ok() {
                        place.keep();
                    }
                    Err(error)
                }
            }
        }
    }

    /// Returns true if the last contender found others in the queue. The next one will probably wait, and read the record afterwards.
    pub(crate) fn is_contended(&self) -> bool {
        self.is_claimed() && *self.was_contended.lock()
    }

    /// Evaluates the reads behind the create of `place`. Without a record, the listing is left in the place.
    async fn look(
        &self,
        place: &mut Place,
        children: Sent<(Vec<String>, Stat)>,
        record: Option<Sent<(Bytes, Stat)>>,
    ) -> Result<Option<FirstLook>, Error> {
        let record = match record {
            Some(read) => Some(self.seen(read.await)?),
            None => None,
        };
        let (names, listed) = children.await?;
        let candidates = self.candidates(&names).await?;
        // After a lost connection, the create may have been repeated behind the reads.
        if !names.iter().any(|name| name == place.name()) {
            return Ok(None);
        }
        let is_alone = candidates.len() == 1;
        *self.was_contended.lock() = !is_alone;
        let record = match record {
            Some(record) => record,
            None if is_alone => self.read_record().await?,
            None => {
                place.first_list = Some(candidates);
                return Ok(None);
            }
        };
        Ok(record.map(|record| FirstLook {
            candidates,
            listed,
            record,
        }))
    }

    fn is_refused(&self, error: &quorate_client::Error, session: SessionId) -> bool {
        let is_answered = matches!(error, quorate_client::Error::Refused { .. });
        error.outcome() == Outcome::NotApplied
            && (is_answered || self.client.state().is_connected())
            && self.client.session() == Some(session)
    }

    /// Returns true if the zxid that created `place`, which is first, can be its token.
    pub(crate) fn is_granted_by_creation(place: &Place) -> bool {
        let (Some(listed), Some(seen)) = (&place.listed, &place.record) else {
            return false;
        };
        FencingToken::of(listed.pzxid) == place.created
            && seen.stat.mzxid == listed.mzxid
            && seen.admits(place.created)
    }

    /// Sends the write that records a grant by creation, and returns the record as it will be. Later requests of the session
    /// follow that write, so a release does not have to wait for its response either.
    pub(crate) fn record_grant(
        &self,
        place: &Place,
        mut seen: StoredRecord,
        lease_duration: Duration,
    ) -> StoredRecord {
        let (name, identity) = (place.name().to_owned(), place.identity.clone());
        let (token, now) = (place.created.get(), wall_time(&self.client));
        let change = move |record: &mut Record| {
            record.grant(&name, &identity, None, now.clone());
            record.lease_duration_seconds = Some(rounded_up(lease_duration));
            record.token = Some(token);
        };
        change(&mut seen.record);
        let transaction = self.client.transaction().check(place.path());
        let transaction = transaction.set(&self.path, seen.record.to_bytes());
        let sent = transaction.if_version(seen.stat.version).send();
        seen.stat.version = seen.stat.version.wrapping_add(1);
        let (line, node) = (self.clone(), place.path().to_owned());
        let finish = async move {
            if sent.await.is_err_and(|error| !error.is(Reason::NoNode)) {
                let is_done = |record: &Record| record.token == Some(token);
                match line.write_record(&node, is_done, change).await {
                    Ok(_) | Err(Error::Displaced { .. }) => {}
                    Err(error) => {
                        tracing::warn!(path = %line.path, %error, "cannot record the holder in the lock's znode");
                    }
                }
            }
        };
        let _runtime = self.client.runtime().enter();
        self.client.process().spawn(finish.in_current_span());
        seen
    }

    /// Makes all later holders record their grant before they begin to work. An earlier one that may not have done so is recorded
    /// as lost.
    pub(crate) async fn mark_lock_delay(&self, place: &mut Place) -> Result<(), Error> {
        let seen = match place.record.clone() {
            Some(seen) => seen,
            None => self.read_record().await?.ok_or_else(|| self.displaced())?,
        };
        if seen.record.has_lock_delay {
            return Ok(());
        }
        let present = self.read().await?;
        // `listed` has shown this place as first, so every earlier holder had left by then.
        let is_settled = place
            .before_joining
            .zip(place.listed)
            .is_some_and(|(before, now)| none_left_unrecorded(&before, &now));
        // Nor can a contender that was ahead have skipped its write, if the record has changed since this one joined.
        let is_settled = is_settled || {
            let own = self.client.exists(place.path()).await?;
            own.is_some_and(|own| own.czxid < seen.stat.mzxid)
        };
        let is_done = |record: &Record| record.has_lock_delay;
        let change = |record: &mut Record| {
            let was_admitting =
                seen.stat.data_length > 0 && !record.has_lock_delay && !record.is_taken();
            if was_admitting
                && !is_settled
                && has_one_left_between(&record.node, place.name(), &present)
            {
                record.grant(UNRECORDED, "", None, wall_time(&self.client));
            }
            record.has_lock_delay = true;
        };
        match self.write_record(place.path(), is_done, change).await {
            Ok(marked) => place.record = Some(marked),
            // A reader needs no permission to write the record.
            Err(error) if error.is(Reason::NoAuth) => {}
            Err(error) => return Err(error),
        }
        Ok(())
    }
}

/// Returns true if, by two stats of a lock, no child was deleted after the last write of its record. Contenders that left before
/// that write, such as failed tries, cannot have been the last holder.
fn none_left_unrecorded(before: &Stat, now: &Stat) -> bool {
    let changes = now.cversion.wrapping_sub(before.cversion);
    before.pzxid <= before.mzxid
        && before.czxid == now.czxid
        && changes == now.num_children.wrapping_sub(before.num_children)
}

/// Returns true if a child that is not `present` was created between the znode `last`, or the lock itself if that is empty, and `own`.
///
/// The number after `last` counts too, although its companion may have had it: the name does not show whether there was one.
fn has_one_left_between(last: &str, own: &str, present: &[Candidate]) -> bool {
    let number = |name| Parsed::of(name).map(|it| it.number);
    let Some(own) = number(own) else {
        return false;
    };
    let created = match (number(last), Number::parse("0000000000")) {
        (Some(last), _) => own.distance_from(last) - 1,
        (None, first) => first.map_or(0, |first| own.distance_from(first)),
    };
    let is_ahead = |other: &&Candidate| own.distance_from(other.parsed.number) > 0;
    let ahead = present.iter().filter(is_ahead);
    let znodes: usize = ahead.map(|it| 1 + usize::from(it.has_companion)).sum();
    usize::try_from(created).is_ok_and(|created| created > znodes)
}
