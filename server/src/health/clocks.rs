//! Compares the wall clocks of the members with the leader's.
//!
//! The leader's clock goes into every write: the times of znodes, and with them when a TTL is over. Certificates, log
//! lines and audit records go by each server's own. Sessions go by no wall clock.

use std::collections::BTreeSet;

use super::Health;

/// etcd warns from this difference on as well. Clocks that follow NTP are a hundred times closer.
const LIMIT_MS: u64 = 1000;

/// How far another clock, which was read somewhere between two moments of ours, is ahead of ours: at least, or
/// nothing if it may be right.
fn ahead_ms(before_ms: i64, theirs_ms: i64, after_ms: i64) -> i64 {
    match theirs_ms {
        theirs_ms if theirs_ms > after_ms => theirs_ms.saturating_sub(after_ms),
        theirs_ms if theirs_ms < before_ms => theirs_ms.saturating_sub(before_ms),
        _ => 0,
    }
}

/// Forgets former members, and everything unless this server leads.
pub(super) fn retain(health: &Health, members: &BTreeSet<u64>) {
    let leads = health.raft.leads();
    let is_compared = |server: &u64| leads && members.contains(server);
    health
        .metrics
        .clocks_ahead_ms
        .lock()
        .retain(|server, _| is_compared(server));
    health
        .wrong_clocks
        .lock()
        .retain(|server| members.contains(server));
}

/// `theirs_ms` is the time in the response to a request of `sent_ms`. A wrong clock is logged once, until it is clearly right again.
pub(super) fn compare(health: &Health, server: u64, sent_ms: i64, theirs_ms: Option<i64>) {
    let mut ahead = health.metrics.clocks_ahead_ms.lock();
    let Some(theirs_ms) = theirs_ms.filter(|_| health.raft.leads()) else {
        ahead.remove(&server);
        return;
    };
    let now_ms = health.clock.wall_ms();
    let ahead_ms = ahead_ms(sent_ms, theirs_ms, now_ms);
    ahead.insert(server, ahead_ms);
    let mut wrong = health.wrong_clocks.lock();
    if ahead_ms.unsigned_abs() >= LIMIT_MS && wrong.insert(server) {
        let direction = if ahead_ms > 0 { "ahead of" } else { "behind" };
        tracing::warn!(
            "the clock of server {server} is {:.1} s {direction} that of the leader, server {}: znode timestamps, TTLs, \
             certificates and logs depend on the clocks, so synchronise all servers with NTP (timedatectl, chrony)",
            ahead_ms.unsigned_abs() as f64 / 1000.0,
            health.server
        );
    } else if ahead_ms.unsigned_abs() < LIMIT_MS / 2 && wrong.remove(&server) {
        tracing::info!(server, "the server's clock agrees with the leader's again");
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
