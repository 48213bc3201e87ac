//! The leader's task that expires the key-value store's leases, compacts its history, and frees what is compacted.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use quorate_state::Action;
use quorate_state::kv::{Command, Request, Store};
use tokio::time::sleep;

use super::node::Node;
use crate::raft::Stopped;
use crate::raft::leadership::Leadership;

/// How often the leader checks the leases, and how often while there is something to sweep.
const LOOK: Duration = Duration::from_millis(100);
const SWEEP_LOOK: Duration = Duration::from_millis(10);
/// A longer time between two checks means that this server was paused.
const PAUSE_MS: u64 = 1_000;
const EXPIRED_AT_ONCE: usize = 500;

/// Until consensus stops. History is compacted once it is older than `revisions_kept` and `retention`, where they are set.
pub(crate) async fn run(server: Arc<Node>) -> Result<(), Stopped> {
    let (revisions_kept, retention) = (
        server.config.etcd.revisions_kept,
        server.config.etcd.retention,
    );
    let mut ages = retention.map(RevisionAges::new);
    let mut revisions = server.replica.kv_revisions();
    revisions
        .wait_for(|revision| *revision > 0)
        .await
        .map_err(|_| Stopped)?;
    // The term in which keep-alives could get through at the last look.
    let mut served = None;
    let (mut pause, mut looked_ms) = (LOOK, server.replica.unpaused_ms());
    loop {
        sleep(std::mem::replace(&mut pause, LOOK)).await;
        let now_ms = server.clock.monotonic_ms();
        let before_ms = std::mem::replace(&mut looked_ms, server.replica.unpaused_ms());
        let stood_still = looked_ms.saturating_sub(before_ms) > PAUSE_MS;
        // On every server, so that a new leader continues on schedule.
        let revision = *revisions.borrow();
        let expired = ages.as_mut().map(|ages| ages.expired(now_ms, revision));
        let term = match server.consensus.leadership() {
            Leadership::Mine { term } if server.log.has_space() && server.readiness.may_serve() => {
                term
            }
            _ => {
                served = None;
                continue;
            }
        };
        if served.replace(term) != Some(term) || stood_still {
            server.replica.grant_leases_grace();
        }
        let overdue = server
            .replica
            .overdue_leases(now_ms, EXPIRED_AT_ONCE)
            .into_iter();
        let expiries = overdue.map(|(id, renewed_at)| Request::Expire { id, renewed_at });
        let chore = server
            .replica
            .inspect(|state| chore(state.kv()?, revisions_kept, expired));
        if chore.is_some() {
            pause = SWEEP_LOOK;
        }
        for request in expiries.chain(chore) {
            server
                .consensus
                .propose_as_leader(term, Action::Kv(Command::of_server(request)), None)
                .await?;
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
    samples: VecDeque<Sample>,
    expired: i64,
}

struct Sample {
    at_ms: u64,
    revision: i64,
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
        let is_older = |sample: &Sample, ms| now_ms.saturating_sub(sample.at_ms) >= ms;
        let newest = self.samples.back();
        if newest.is_none_or(|sample| is_older(sample, self.retention_ms / 10)) {
            self.samples.push_back(Sample {
                at_ms: now_ms,
                revision,
            });
        }
        while let Some(Sample { revision, .. }) = self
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
