//! Sends a new snapshot to a peer that has stopped applying, once enough data has been deleted for it to fit.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

use crate::serving::node::Node;

/// A peer often resumes automatically within this time, because it has disconnected its clients.
const FIRST_PAUSE: Duration = Duration::from_secs(2);

/// When the leader may send the next snapshot to one peer. An estimate decides whether the data fits, so an attempt can fail.
#[derive(Clone, Copy, Debug)]
struct Backoff {
    since: Instant,
    pause: Duration,
    /// The size of the data at the last attempt.
    data_size: i64,
}

impl Backoff {
    fn new(now: Instant) -> Self {
        Self {
            since: now,
            pause: FIRST_PAUSE,
            data_size: i64::MAX,
        }
    }

    /// Returns true if an attempt is due, and then counts it. Data that has shrunk further restarts the backoff.
    fn begin(&mut self, data_size: i64, now: Instant) -> bool {
        let pause = match data_size < self.data_size / 8 * 7 {
            true => FIRST_PAUSE,
            false => self.pause,
        };
        let is_due = now - self.since >= pause;
        if is_due {
            (self.since, self.pause, self.data_size) = (now, pause.saturating_mul(4), data_size);
        }
        is_due
    }
}

#[derive(Debug, Default)]
pub(super) struct StoppedPeers(BTreeMap<u64, Backoff>);

impl StoppedPeers {
    /// Sends at most one snapshot, if this server leads.
    pub(super) async fn check(&mut self, server: &Node, data_size: i64) {
        let now = Instant::now();
        let mut reports = server.health.board.memory_reports(now);
        reports.retain(|_, it| it.is_recent && it.report.has_stopped);
        self.0.retain(|peer, _| reports.contains_key(peer));
        if reports.is_empty() || !server.consensus.raft.leads() || server.replica.is_out_of_memory()
        {
            return;
        }
        for (peer, known) in reports {
            let backoff = self.0.entry(peer).or_insert(Backoff::new(now));
            if known.report.loadable_max >= Some(data_size) && backoff.begin(data_size, now) {
                tracing::info!(
                    server = peer,
                    "sending a snapshot to a server that ran out of memory, because the data now fits"
                );
                if let Err(error) = server.consensus.send_new_snapshot(peer).await {
                    tracing::warn!(server = peer, %error, "cannot send a snapshot; retrying later");
                }
                backoff.since = Instant::now();
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn attempts_become_rarer_until_more_data_is_deleted() {
        let start = Instant::now();
        let mut backoff = Backoff::new(start);
        let size = |second| if second < 100 { 1_000 } else { 800 };
        let begins = |at: &u64| backoff.begin(size(*at), start + Duration::from_secs(*at));
        let attempts: Vec<u64> = (0..120).filter(begins).collect();
        assert_eq!(attempts, [2, 10, 42, 100, 108]);
    }
}
