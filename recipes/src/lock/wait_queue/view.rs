//! Reading who holds a lock and who waits for it.

use std::time::{Duration, UNIX_EPOCH};

use quorate_client::{Reason, SessionId, Stat};

use crate::Error;
use crate::lock::layout::mark::is_ours;
use crate::lock::layout::naming::{self, Role};
use crate::lock::layout::record::StoredRecord;
use crate::lock::layout::request::{self, is_asked};
use crate::lock::layout::token::FencingToken;
use crate::lock::rules::position::{Candidate, in_order};
use crate::lock::wait_queue::contenders::Contenders;
use crate::lock::wait_queue::revocation::revoke_holder;
use crate::shared::directory::Kind;
use crate::shared::sequence::Number;

/// Contenders whose znodes are read at a time.
const READS_MAX: usize = 64;

/// A client that holds or is queued for a lock, permit or leadership.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Contender {
    /// The contender's identity. Other libraries often store an address here.
    pub identity: String,
    /// The name of the contender's znode.
    pub node: String,
    /// The session that owns the znode.
    pub session: Option<SessionId>,
    /// When the contender joined, by the clock of the ensemble's leader.
    pub since: std::time::SystemTime,
    /// True if the contender requested a read lock.
    pub is_reader: bool,
    /// The zxid at which the contender joined.
    pub(crate) created: FencingToken,
}

/// A client that holds a lock or permit.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Holder {
    /// The holder's identity.
    pub identity: String,
    /// The name of the holder's znode.
    pub node: String,
    /// The fencing token; `None` if the holder uses another library.
    pub token: Option<FencingToken>,
}

impl Contenders {
    /// Reads the line, in its order.
    pub(crate) async fn view(&self) -> Result<Vec<Contender>, Error> {
        let candidates = in_order(self.read().await?);
        let mut seen: Vec<(Number, i64, Contender)> = Vec::with_capacity(candidates.len());
        self.read_all(&candidates, |candidate, data, stat| {
            let since = Duration::from_millis(stat.ctime.unsigned_abs());
            let contender = Contender {
                identity: String::from_utf8_lossy(data).into_owned(),
                node: candidate.name.clone(),
                session: SessionId::new(stat.ephemeral_owner),
                since: UNIX_EPOCH + since,
                is_reader: candidate.parsed.role == Role::Shared,
                created: FencingToken::of(stat.czxid),
            };
            seen.push((candidate.number(), stat.czxid.0, contender));
        })
        .await?;
        // A candidate that takes over has its leader's number, and came later.
        for same in seen.chunk_by_mut(|one, other| one.0 == other.0) {
            same.sort_by_key(|(_, created, _)| *created);
        }
        let mut seen: Vec<_> = seen.into_iter().map(|(_, _, seen)| seen).collect();
        // A request to a holder hides its identity; the record still has it.
        if seen.iter().any(|other| is_asked(&other.identity))
            && let Some(StoredRecord { record, .. }) = self.read_record().await?
            && let Some(holder) = seen.iter_mut().find(|other| other.node == record.node)
        {
            holder.identity = record.holder_identity;
        }
        Ok(seen)
    }

    /// Reads the holder: the one in the record, or else the first in line.
    pub(crate) async fn holder(&self) -> Result<Option<Holder>, Error> {
        let candidates = in_order(self.read().await?);
        let is_there = |seen: &StoredRecord| {
            let record = &seen.record;
            record.is_taken() && candidates.iter().any(|other| other.name == record.node)
        };
        // Not always the first: the next leader may have the same number.
        let seen = self.read_record().await?;
        if let Some(seen) = seen.clone().filter(is_there) {
            return Ok(Some(Holder {
                token: Some(seen.token()),
                identity: seen.record.holder_identity,
                node: seen.record.node,
            }));
        }
        for first in candidates {
            match self.client.get(&self.child(&first.name)).await {
                Ok((data, stat)) => {
                    // Otherwise it may have waited, and is yet to record its grant.
                    let seen = seen.filter(|it| it.stat.pzxid == stat.czxid);
                    return Ok(Some(Holder {
                        token: self.token_by_creation(seen.as_ref(), &first, &data, &stat),
                        identity: String::from_utf8_lossy(&data).into_owned(),
                        node: first.name,
                    }));
                }
                // It has gone since: the next one is first.
                Err(error) if error.is(Reason::NoNode) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(None)
    }

    /// Returns the token of a holder that has taken a free lock, and that the record does not name.
    fn token_by_creation(
        &self,
        seen: Option<&StoredRecord>,
        holder: &Candidate,
        data: &[u8],
        stat: &Stat,
    ) -> Option<FencingToken> {
        let created = FencingToken::of(stat.czxid);
        // go-zookeeper has the same names, but stores no identity.
        let is_ours = is_ours(&holder.name) && !data.is_empty();
        let is_lock = matches!(self.kind, Kind::Lock | Kind::ReadWriteLock);
        (is_lock && is_ours && seen?.admits(created)).then_some(created)
    }

    /// Asks the first in line to give it back. `false` if there is none.
    pub(crate) async fn revoke(&self, reason: &str) -> Result<bool, Error> {
        let Some(first) = in_order(self.read().await?).into_iter().next() else {
            return Ok(false);
        };
        // If it has gone by itself meanwhile, that is what was asked for.
        revoke_holder(&self.client, &self.child(&first.name), reason).await?;
        Ok(true)
    }

    /// The readers before the first writer, who hold it together.
    pub(crate) async fn readers_in_front(&self) -> Result<Vec<Candidate>, Error> {
        let mut readers = in_order(self.read().await?);
        let count = readers
            .iter()
            .take_while(|reader| reader.parsed.role == Role::Shared)
            .count();
        readers.truncate(count);
        Ok(readers)
    }

    /// Reads the identities and tokens of permits, and of holders of [`Contenders::grant_shared`].
    pub(crate) async fn shared_holders(
        &self,
        holders: Vec<Candidate>,
    ) -> Result<Vec<Holder>, Error> {
        let mut seen = Vec::with_capacity(holders.len());
        let record = match self.kind {
            Kind::ReadWriteLock => self.read_record().await?,
            _ => None,
        };
        self.read_all(&holders, |candidate, data, stat| {
            let requests = i32::from(is_asked(&String::from_utf8_lossy(data)));
            let token = match (stat.version.wrapping_sub(requests), requests) {
                _ if naming::goes_ahead(&candidate.name) => Some(FencingToken::of(stat.czxid)),
                (0, _) => self.token_by_creation(record.as_ref(), candidate, data, stat),
                // Written once: that was the grant. A later write hides its zxid.
                (1, 0) => Some(FencingToken::of(stat.mzxid)),
                _ => None,
            };
            seen.push(Holder {
                identity: String::from_utf8_lossy(data).into_owned(),
                node: candidate.name.clone(),
                token,
            });
        })
        .await?;
        Ok(seen)
    }

    /// Asks those of these holders that may obey to give it back; returns whether one of them was still there.
    pub(crate) async fn revoke_all(
        &self,
        holders: Vec<Candidate>,
        reason: &str,
    ) -> Result<bool, Error> {
        let (revocable, others): (Vec<_>, Vec<_>) =
            holders.iter().partition(|it| request::may_obey(&it.name));
        if let ([], [other, ..]) = (&*revocable, &*others) {
            let znode = self.child(&other.name);
            return Err(Error::NotRevocable { znode });
        }
        let mut is_asked = false;
        for holder in revocable {
            is_asked |= revoke_holder(&self.client, &self.child(&holder.name), reason).await?;
        }
        Ok(is_asked)
    }

    /// Reads their znodes, some at a time. Those that have gone are left out.
    async fn read_all(
        &self,
        candidates: &[Candidate],
        mut see: impl FnMut(&Candidate, &[u8], &Stat),
    ) -> Result<(), Error> {
        for batch in candidates.chunks(READS_MAX) {
            let reads: Vec<_> = batch
                .iter()
                .map(|candidate| self.client.get(&self.child(&candidate.name)).send())
                .collect();
            for (candidate, read) in batch.iter().zip(reads) {
                match read.await {
                    Ok((data, stat)) => see(candidate, &data, &stat),
                    Err(error) if error.is(Reason::NoNode) => {}
                    Err(error) => return Err(error.into()),
                }
            }
        }
        Ok(())
    }
}
