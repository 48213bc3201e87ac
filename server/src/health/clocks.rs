//! Compares the wall clocks of the servers, on whichever leads.
//!
//! The leader's clock goes into every write: the times of znodes, and with them when a TTL is over. Certificates, log
//! lines and audit records go by each server's own. Sessions go by no wall clock.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tokio::time::{sleep, timeout};

use super::Health;
use crate::raft::leadership::Leadership;
use crate::raft::timings::{ANSWER_PATIENCE, CLOCK_FIRST, CLOCK_INTERVAL};

/// etcd warns from this difference on as well. Clocks that follow NTP are a hundred times closer.
const LIMIT_MS: i64 = 1000;

/// How far another clock, which was read somewhere between two moments of ours, is ahead of ours: at least, or
/// nothing if it may be right.
fn ahead_ms(before_ms: i64, theirs_ms: i64, after_ms: i64) -> i64 {
    match theirs_ms {
        theirs_ms if theirs_ms > after_ms => theirs_ms - after_ms,
        theirs_ms if theirs_ms < before_ms => theirs_ms - before_ms,
        _ => 0,
    }
}

pub(crate) async fn compare(health: Arc<Health>) {
    // Servers that were told of.
    let mut wrong = BTreeSet::new();
    let mut pause = CLOCK_FIRST;
    loop {
        sleep(pause).await;
        pause = CLOCK_FIRST;
        let mut ahead = BTreeMap::new();
        if let Leadership::Mine { .. } = health.readiness.leadership() {
            for server in health.raft.view().others() {
                if let Some(ahead_ms) = clock_of(&health, server).await {
                    ahead.insert(server, ahead_ms);
                }
            }
            tell_of_clocks(&health, &ahead, &mut wrong);
            pause = CLOCK_INTERVAL;
        }
        *health.metrics.clocks_ahead_ms.lock() = ahead;
    }
}

/// `None` if it does not answer, or is of a release that does not say.
async fn clock_of(health: &Health, server: u64) -> Option<i64> {
    let asked = health.membership.status_request();
    let before_ms = health.clock.wall_ms();
    let read = timeout(ANSWER_PATIENCE, health.peers.status(server, asked)).await;
    let theirs_ms = read.ok()?.ok()?.time_ms?;
    Some(ahead_ms(before_ms, theirs_ms, health.clock.wall_ms()))
}

/// Once for each server, until its clock is right again.
fn tell_of_clocks(health: &Health, ahead: &BTreeMap<u64, i64>, wrong: &mut BTreeSet<u64>) {
    for (&server, &ahead_ms) in ahead {
        let is_wrong = ahead_ms.abs() >= LIMIT_MS;
        if is_wrong && wrong.insert(server) {
            let where_it_is = if ahead_ms > 0 { "ahead of" } else { "behind" };
            tracing::warn!(
                "the clock of server {server} is {:.1} s {where_it_is} that of the leader, \
                 server {}: znode timestamps, TTLs, certificates and logs depend on the \
                 clocks, so synchronise all servers with NTP (timedatectl, chrony)",
                ahead_ms.unsigned_abs() as f64 / 1000.0,
                health.server
            );
        } else if !is_wrong && wrong.remove(&server) {
            tracing::info!(server, "the server's clock agrees with the leader's again");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::ahead_ms;

    #[test]
    fn the_time_that_an_answer_takes_is_no_difference_of_clocks() {
        assert_eq!(ahead_ms(10_000, 10_000, 14_000), 0);
        assert_eq!(ahead_ms(10_000, 14_000, 14_000), 0);
        assert_eq!(ahead_ms(10_000, 16_500, 14_000), 2_500);
        assert_eq!(ahead_ms(10_000, 7_500, 14_000), -2_500);
    }
}
