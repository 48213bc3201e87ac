//! Lets the best-ranked candidate lead first when an election has no leader.
//!
//! The queue is ordered by arrival, because other libraries know no ranks. A ranked candidate that reaches the front and
//! finds a better one gives it its place, as a leader would in a transfer, and queues again without having led.

use std::cmp::Reverse;
use std::time::SystemTime;

use tokio::time::timeout;

use crate::Error;
use crate::lock::layout::cause::Cause;
use crate::lock::layout::mark::is_ours;
use crate::lock::layout::rank::Rank;
use crate::lock::layout::record::Record;
use crate::lock::wait_queue::contenders::Contenders;
use crate::lock::wait_queue::place::Place;
use crate::lock::wait_queue::take_over::ask;
use crate::lock::wait_queue::view::Contender;

/// Bounds the time without a leader when standbys do not respond. Later ones get leadership by a hand-over.
const OFFERS_MAX: usize = 3;

impl Contenders {
    /// Offers the front of the queue to the candidates that should lead before `place`. Returns true if one has taken it.
    ///
    /// Cancel safe: a request lapses with the place.
    pub(crate) async fn make_way(&self, place: &Place, rank: Rank) -> Result<bool, Error> {
        let Some(seen) = place.record.as_ref().filter(|_| !place.is_chosen()) else {
            return Ok(false);
        };
        let (mut record, now) = (seen.record.clone(), self.client.clock().wall());
        // Whichever candidate is granted leadership records this.
        record.penalize_lost(place.name(), seen.token(), now);
        // One heartbeat interval.
        let limit = self.client.session_timeout() / 6;
        if record.has_ended_by(Cause::Unconfirmed) && record.rank() > Some(rank) {
            // After an outage, the last leader releases its znode and only then queues again.
            let rejoined = timeout(limit, self.joined_by(&record.holder_identity)).await;
            rejoined.unwrap_or(Ok(()))?;
        }
        let candidates = self.view().await?;
        let better = better_than((place.name(), rank), &candidates, &record, now);
        for better in better.into_iter().take(OFFERS_MAX) {
            if self.has_latch_behind(&better.node).await? {
                continue;
            }
            if ask(
                self,
                place.name(),
                better,
                limit,
                std::future::pending::<()>(),
            )
            .await?
            {
                tracing::info!(path = %self.path, to = %better.identity, "letting a better candidate lead first");
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Waits until a candidate has this identity.
    async fn joined_by(&self, identity: &str) -> Result<(), Error> {
        loop {
            let (_, changed) = self.client.children(&self.path).watch().await?;
            if self.view().await?.iter().any(|it| it.identity == identity) {
                return Ok(());
            }
            changed.await.ok();
        }
    }
}

/// Returns a candidate's rank, or the lowest rank while it is penalized.
pub(crate) fn effective(
    rank: Rank,
    candidate: &Contender,
    record: &Record,
    now: SystemTime,
) -> Rank {
    let whom = (rank, candidate.identity.as_str());
    let penalty = record
        .penalties
        .left_for(whom, Some(candidate.created), now);
    penalty.map_or(rank, |_| Rank::LOWEST)
}

/// Returns the candidates that should lead before the one with the znode `name`, the best first.
fn better_than<'a>(
    (name, rank): (&str, Rank),
    candidates: &'a [Contender],
    record: &Record,
    now: SystemTime,
) -> Vec<&'a Contender> {
    let standing = |candidate: &Contender, rank: Option<Rank>| {
        let is_preferred = record.preferred_holder.as_ref() == Some(&candidate.identity);
        (
            is_preferred,
            rank.map(|rank| effective(rank, candidate, record, now)),
        )
    };
    let Some(own) = candidates.iter().find(|it| it.node == name) else {
        return Vec::new();
    };
    let own = standing(own, Some(rank));
    // A leader that has just stepped down must not get leadership straight back.
    let has_resigned = |it: &Contender| {
        record.released
            && !record.has_ended_by(Cause::Unconfirmed)
            && it.identity == record.holder_identity
            && Rank::of_name(&it.node) == Rank::of_name(&record.node)
    };
    let others = candidates
        .iter()
        .filter(|it| it.node != name && is_ours(&it.node));
    let of_other = |it: &Contender| standing(it, Rank::of_name(&it.node));
    let mut better: Vec<_> = others
        .filter(|it| of_other(it) > own && !has_resigned(it))
        .collect();
    better.sort_by_cached_key(|it| Reverse(of_other(it)));
    better
}
