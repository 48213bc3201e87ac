//! What the ensemble does for the key-value store: all members have to know it before it opens, and the leader ends
//! its leases and frees what is compacted.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use quorate_state::internal::Action;
use quorate_state::kv::{Command, Request, Store};
use tokio::time::sleep;

use super::Consensus;
use crate::peers::{PeerError, PeerRequest, PeerResponse};
use crate::raft::Stopped;
use crate::raft::leadership::Leadership;
use crate::raft::timings::ANSWER_PATIENCE;

/// How often the leader looks at the leases, and while there is something to sweep.
const LOOK: Duration = Duration::from_millis(100);
const SWEEP_LOOK: Duration = Duration::from_millis(10);
/// With so long between two looks, this server has stood still.
const PAUSE_MS: u64 = 1_000;
const EXPIRED_AT_ONCE: usize = 500;

impl Consensus {
    /// # Errors
    ///
    /// Which member may be of a release that could not apply the store's commands, and what to do.
    pub(crate) async fn all_know_kv(&self) -> Result<(), String> {
        let members = self.raft.view().others();
        for server in &members {
            match self
                .peers
                .ask(*server, PeerRequest::KnowsKv, ANSWER_PATIENCE)
                .await
            {
                Ok(PeerResponse::Done) => {}
                Ok(_) | Err(PeerError::Failed { .. }) => {
                    return Err(format!(
                        "server {server} runs a release without this feature: upgrade it"
                    ));
                }
                Err(_) => {
                    return Err(format!(
                        "server {server} is not responding, and every member must confirm support \
                         for this feature once: start that server, or remove it"
                    ));
                }
            }
        }
        let now = self.raft.view();
        match now.is_in_force() && now.others() == members {
            true => Ok(()),
            false => Err("a membership change is in progress".to_owned()),
        }
    }

    /// Until consensus stops. History is compacted once it is older than `revisions_kept` and `retention`, where they are set.
    pub(crate) async fn keep_kv(
        self: Arc<Self>,
        revisions_kept: Option<u64>,
        retention: Option<Duration>,
    ) -> Result<(), Stopped> {
        let mut ages = retention.map(RevisionAges::new);
        let mut revisions = self.replica.kv_revisions();
        revisions
            .wait_for(|revision| *revision > 0)
            .await
            .map_err(|_| Stopped)?;
        // The term in which keep-alives could get through at the last look.
        let mut served = None;
        let (mut pause, mut looked_ms) = (LOOK, self.replica.unpaused_ms());
        loop {
            sleep(std::mem::replace(&mut pause, LOOK)).await;
            let now_ms = self.clock.monotonic_ms();
            let before_ms = std::mem::replace(&mut looked_ms, self.replica.unpaused_ms());
            let stood_still = looked_ms.saturating_sub(before_ms) > PAUSE_MS;
            // On every server, so that a new leader continues on schedule.
            let revision = *revisions.borrow();
            let expired = ages.as_mut().map(|ages| ages.expired(now_ms, revision));
            let term = match self.leadership() {
                Leadership::Mine { term } if self.has_space() && self.may_serve() => term,
                _ => {
                    served = None;
                    continue;
                }
            };
            if served.replace(term) != Some(term) || stood_still {
                self.replica.grant_leases_grace();
            }
            let overdue = self
                .replica
                .overdue_leases(now_ms, EXPIRED_AT_ONCE)
                .into_iter();
            let expiries = overdue.map(|(id, renewed_at)| Request::Expire { id, renewed_at });
            let chore = self
                .replica
                .inspect(|state| chore(state.kv()?, revisions_kept, expired));
            if chore.is_some() {
                pause = SWEEP_LOOK;
            }
            for request in expiries.chain(chore) {
                self.propose_as_leader(term, Action::Kv(Command::of_server(request)), None)
                    .await?;
            }
        }
    }
}

/// `expired` is the newest revision that is older than the retention time, if that is set.
fn chore(store: &Store, revisions_kept: Option<u64>, expired: Option<i64>) -> Option<Request> {
    if store.needs_sweep() {
        return Some(Request::Sweep);
    }
    let kept = revisions_kept.map(u64::cast_signed);
    let surplus = kept.map(|kept| store.revision() - kept);
    let revision = surplus.into_iter().chain(expired).min()?;
    // History is compacted when it is a tenth longer than is to be kept.
    let is_due = revision > store.compacted() + kept.unwrap_or(0) / 10 && !store.is_importing();
    is_due.then_some(Request::Compact { revision })
}

/// The store's revision at ten moments of the retention time.
struct RevisionAges {
    retention_ms: u64,
    samples: VecDeque<(u64, i64)>,
    expired: i64,
}

impl RevisionAges {
    fn new(retention: Duration) -> Self {
        Self {
            retention_ms: u64::try_from(retention.as_millis()).unwrap_or(u64::MAX),
            samples: VecDeque::new(),
            expired: 0,
        }
    }

    /// Notes the current revision. Returns the newest one that was current a whole retention time ago, or 0.
    fn expired(&mut self, now_ms: u64, revision: i64) -> i64 {
        let is_older = |(at_ms, _): &(u64, i64), ms| now_ms.saturating_sub(*at_ms) >= ms;
        let newest = self.samples.back();
        if newest.is_none_or(|sample| is_older(sample, self.retention_ms / 10)) {
            self.samples.push_back((now_ms, revision));
        }
        while let Some((_, revision)) = self
            .samples
            .pop_front_if(|it| is_older(it, self.retention_ms))
        {
            self.expired = revision;
        }
        self.expired
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_revision_expires_between_the_retention_time_and_a_tenth_later() {
        let mut ages = RevisionAges::new(Duration::from_secs(1));
        for now_ms in 0..5_000 {
            // One revision per millisecond.
            let expired = ages.expired(now_ms, now_ms.cast_signed());
            let oldest_kept = now_ms.cast_signed() - 1_000;
            assert!((oldest_kept - 100..=oldest_kept.max(0)).contains(&expired));
            assert!(ages.samples.len() <= 11);
        }
    }
}
