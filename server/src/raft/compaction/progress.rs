//! Decides when a snapshot is due.
//!
//! A *routine* snapshot is due after a number of entries or bytes of log, or after some time. Writing a large state costs more
//! than keeping a small log, so none is due by bytes before the log has grown by about the size of the state. While little is
//! written, a shorter log is enough: a snapshot is then in nobody's way, and the next start takes a third of the time with it.
//!
//! An *extra* snapshot is due when the state has shrunk, because a start loads the newest snapshot and replays the log after it.
//! Without one, the start would need the memory of the past peak.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};

use tokio::sync::{Notify, watch};

use super::CompactionRules;
use crate::raft::timings::LULL;
use crate::storage::StorageError;

/// A start applies a shorter log in well under a second.
const LONG_LOG_BYTES: u64 = 64 << 20;
/// With less change than this in [`LULL`], little is written.
const LULL_BYTES: u64 = 1 << 20;

/// Counts what was applied since the last snapshot.
#[derive(Debug)]
pub(crate) struct Progress {
    entries_max: u64,
    bytes_max: u64,
    /// The log between two snapshots that the disk can hold.
    disk_bytes_max: AtomicU64,
    /// The next routine snapshot is due at this percentage of the thresholds.
    percent: AtomicU64,
    entries: AtomicU64,
    bytes: AtomicU64,
    is_requested: AtomicBool,
    due: Notify,
    /// The memory of the state, and its peak since the newest snapshot.
    stored: AtomicU64,
    peak: AtomicU64,
    shrunk: Notify,
    /// Has a receiver while a snapshot is being written.
    pub(super) writing: watch::Sender<()>,
    /// Notified when a leader's snapshot has not fitted on the disk. It may be far larger than this server's own.
    pub(in crate::raft) lacks_space: Notify,
}

impl Progress {
    pub(crate) fn new(rules: &CompactionRules) -> Self {
        Self {
            entries_max: rules.entries_max,
            bytes_max: rules.log_bytes_max,
            disk_bytes_max: AtomicU64::new(u64::MAX),
            percent: AtomicU64::new(100),
            entries: AtomicU64::new(0),
            bytes: AtomicU64::new(0),
            is_requested: AtomicBool::new(false),
            due: Notify::new(),
            stored: AtomicU64::new(0),
            peak: AtomicU64::new(0),
            shrunk: Notify::new(),
            writing: watch::Sender::new(()),
            lacks_space: Notify::new(),
        }
    }

    pub(crate) fn on_applied(&self, entries: u64, bytes: u64) {
        self.entries.fetch_add(entries, Relaxed);
        self.bytes.fetch_add(bytes, Relaxed);
        if self.is_due(0) {
            self.due.notify_one();
        }
    }

    /// Notes the memory that the state takes now.
    pub(crate) fn on_stored(&self, bytes: u64) {
        self.stored.store(bytes, Relaxed);
        self.peak.fetch_max(bytes, Relaxed);
        if self.has_shrunk() {
            self.shrunk.notify_one();
        }
    }

    /// Notes that a snapshot has the present state.
    pub(crate) fn forget_peak(&self) {
        self.peak.store(self.stored.load(Relaxed), Relaxed);
    }

    pub(in crate::raft) fn set_disk_bytes_max(&self, bytes: u64) {
        self.disk_bytes_max.store(bytes, Relaxed);
        self.on_applied(0, 0);
    }

    /// Makes a routine snapshot due, however little was written.
    pub(crate) fn request(&self) {
        self.is_requested.store(true, Relaxed);
        self.due.notify_one();
    }

    /// Makes a routine snapshot due if reading the newest one has found damage. The next snapshot reports other failures of the disk.
    pub(in crate::raft) fn replace_if_damaged(&self, error: &StorageError) {
        if let StorageError::Damaged { path, offset, .. } = error {
            tracing::error!(
                path = %path.display(),
                offset,
                "this server's newest snapshot is damaged: taking a new one; check the disk"
            );
            self.request();
        }
    }

    /// Resolves when no snapshot is being written. Such a snapshot keeps the memory of its state, even after that is replaced.
    pub(in crate::raft) async fn until_none_is_written(&self) {
        self.writing.closed().await;
    }

    /// Scales a threshold for the next routine snapshot.
    pub(in crate::raft) fn scaled(&self, threshold: u64) -> u64 {
        let scaled = u128::from(threshold) * u128::from(self.percent.load(Relaxed));
        u64::try_from(scaled.div_ceil(100)).unwrap_or(u64::MAX)
    }

    /// Whether to write a routine snapshot of a state of `state_bytes` now.
    pub(super) fn is_due(&self, state_bytes: u64) -> bool {
        let bytes_max = self.bytes_max.max(state_bytes);
        self.is_requested.load(Relaxed)
            || self.entries.load(Relaxed) >= self.scaled(self.entries_max)
            || self.bytes.load(Relaxed)
                >= self
                    .scaled(bytes_max)
                    .min(self.disk_bytes_max.load(Relaxed))
    }

    /// Resolves only when a routine snapshot is due, so that the caller's timers are not restarted by every write. Cancel safe.
    pub(super) async fn until_due(&self, state_bytes: impl Fn() -> u64) {
        loop {
            self.due.notified().await;
            if self.is_due(state_bytes()) {
                return;
            }
        }
    }

    /// Resolves when little is written, and a start would be much shorter with a snapshot. Cancel safe.
    pub(super) async fn lull(&self, state_bytes: impl Fn() -> u64) {
        loop {
            let before = self.bytes.load(Relaxed);
            tokio::time::sleep(LULL).await;
            let bytes = self.bytes.load(Relaxed);
            if bytes < before + LULL_BYTES && bytes >= LONG_LOG_BYTES.max(state_bytes() / 2) {
                return;
            }
        }
    }

    /// Returns true if the state has lost a quarter of its peak, and enough to matter for a start.
    pub(super) fn has_shrunk(&self) -> bool {
        let peak = self.peak.load(Relaxed);
        peak.saturating_sub(self.stored.load(Relaxed)) >= peak.max(LONG_LOG_BYTES) / 4
    }

    /// Resolves when the state has shrunk and the deletes have ended. Cancel safe.
    pub(super) async fn until_extra_is_due(&self) {
        loop {
            if !self.has_shrunk() {
                self.shrunk.notified().await;
                continue;
            }
            let before = self.stored.load(Relaxed);
            tokio::time::sleep(LULL).await;
            if self.has_shrunk() && self.stored.load(Relaxed) + LULL_BYTES > before {
                return;
            }
        }
    }

    /// Whether anything was applied since the last routine snapshot.
    pub(super) fn has_begun(&self) -> bool {
        self.entries.load(Relaxed) > 0
    }

    pub(super) fn set_percent(&self, percent: u64) {
        self.percent.store(percent, Relaxed);
    }

    pub(super) fn restart(&self) {
        self.is_requested.store(false, Relaxed);
        self.entries.store(0, Relaxed);
        self.bytes.store(0, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::{sleep, timeout};

    use super::*;

    fn progress(entries_max: u64, log_bytes_max: u64) -> Progress {
        Progress::new(&CompactionRules {
            entries_max,
            log_bytes_max,
            interval: None,
            kept: None,
        })
    }

    #[tokio::test(start_paused = true)]
    async fn writes_to_a_large_state_do_not_wake_the_task_before_a_snapshot_is_due() {
        let progress = progress(u64::MAX, 10);
        progress.on_applied(1, 99);
        assert!(timeout(LULL, progress.until_due(|| 100)).await.is_err());
        progress.on_applied(1, 1);
        assert!(timeout(LULL, progress.until_due(|| 100)).await.is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn a_long_log_gets_its_snapshot_once_little_is_written() {
        let progress = progress(u64::MAX, 1 << 40);
        let comes = async |state_bytes| {
            timeout(LULL * 10, progress.lull(|| state_bytes))
                .await
                .is_ok()
        };
        progress.on_applied(1, LONG_LOG_BYTES - 1);
        assert!(!comes(0).await, "a short log");
        progress.on_applied(1, 1);
        assert!(comes(2 * LONG_LOG_BYTES).await);
        assert!(!comes(3 * LONG_LOG_BYTES).await, "a far larger state");
        let writes = async {
            loop {
                progress.on_applied(1, LULL_BYTES);
                sleep(LULL / 2).await;
            }
        };
        tokio::select! {
            comes = comes(0) => assert!(!comes, "much is written"),
            () = writes => {}
        }
    }

    #[test]
    fn a_snapshot_is_due_after_enough_entries_or_bytes() {
        let progress = progress(10, 1000);
        progress.on_applied(9, 999);
        assert!(!progress.is_due(0));
        progress.on_applied(1, 0);
        assert!(progress.is_due(0), "entries");
        progress.restart();
        progress.on_applied(1, 1000);
        assert!(progress.is_due(0), "bytes");
        assert!(!progress.is_due(1001), "the state is larger than the log");
    }

    #[test]
    fn a_snapshot_is_due_sooner_on_a_small_disk_and_at_this_servers_share_of_the_thresholds() {
        let progress = progress(100, 1_000);
        progress.set_percent(60);
        progress.on_applied(59, 599);
        assert!(!progress.is_due(0));
        progress.on_applied(1, 0);
        assert!(progress.is_due(0), "entries");
        progress.restart();
        progress.on_applied(1, 120);
        assert!(!progress.is_due(0));
        progress.set_disk_bytes_max(120);
        assert!(progress.is_due(0), "the disk");
    }

    #[tokio::test(start_paused = true)]
    async fn an_extra_snapshot_is_due_once_after_large_deletes_have_ended() {
        let progress = progress(u64::MAX, u64::MAX);
        let comes = async || {
            let due = timeout(LULL * 10, progress.until_extra_is_due());
            due.await.is_ok()
        };
        for mib in [15, 1, 400, 301] {
            progress.on_stored(mib << 20);
            assert!(!comes().await, "{mib}");
        }
        let deletes = async {
            for mib in (100..300).rev().step_by(10) {
                progress.on_stored(mib << 20);
                sleep(LULL / 3).await;
            }
        };
        tokio::select! {
            () = progress.until_extra_is_due() => panic!("the deletes continue"),
            () = deletes => {}
        }
        assert!(comes().await);
        progress.forget_peak();
        assert!(!comes().await);
    }
}
