//! The part of the log that a leader keeps for its followers, although its own snapshots cover it.
//!
//! A follower that receives a snapshot needs the entries after it next. Without them it would get one snapshot after another.
//! Once entries are being streamed to it, the Raft library postpones purging for as long as it needs them.
//!
//! Both end where the leader's disk does: [`LogHolds::abandon_up_to`] fails those transfers and streams.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;

use crate::peers::PeerError;

/// Shared by the senders and the compaction.
#[derive(Debug, Default)]
pub(crate) struct LogHolds {
    held: Mutex<Vec<Weak<u64>>>,
    abandoned: AtomicU64,
}

impl LogHolds {
    /// Keeps the entries after `index` until the result is dropped.
    pub(super) fn hold_after(&self, index: u64) -> Arc<u64> {
        let (hold, mut held) = (Arc::new(index), self.held.lock());
        held.retain(|it| it.strong_count() > 0);
        held.push(Arc::downgrade(&hold));
        hold
    }

    /// The last entry that may be purged; `u64::MAX` if nothing is held.
    pub(super) fn limit(&self) -> u64 {
        let held = self.held.lock();
        let indexes = held.iter().filter_map(|it| Some(*it.upgrade()?));
        indexes.min().unwrap_or(u64::MAX)
    }

    /// Stops sending to followers that need entries up to `index`. The library must have been told to purge those.
    pub(super) fn abandon_up_to(&self, index: u64) {
        self.abandoned.fetch_max(index, Relaxed);
    }

    /// Fails if `server` cannot get the entries after `index` any more.
    pub(super) fn check(&self, server: u64, index: u64) -> Result<(), PeerError> {
        if index >= self.abandoned.load(Relaxed) {
            return Ok(());
        }
        let reason = "this server's disk is too full to keep the log that the peer needs; it gets a newer snapshot";
        Err(PeerError::Failed {
            server,
            reason: reason.to_owned(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_transfer_limits_a_purge_and_only_followers_behind_an_abandoned_one_fail() {
        let holds = LogHolds::default();
        let (old, new) = (holds.hold_after(5), holds.hold_after(9));
        assert_eq!(holds.limit(), 5);
        assert!(holds.check(2, 0).is_ok());
        holds.abandon_up_to(9);
        assert!(holds.check(2, 5).is_err() && holds.check(3, 9).is_ok());
        drop(old);
        assert_eq!(holds.limit(), 9);
        drop(new);
        assert_eq!(holds.limit(), u64::MAX);
    }
}
