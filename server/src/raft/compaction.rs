//! Decides when to take a snapshot, and how much of the log can be deleted then.
//!
//! A snapshot is due after a number of entries or bytes of log, or after some time. The log is cut
//! once the snapshot has been read back, and only up to the oldest snapshot that is kept: if the
//! newest one turns out to be damaged, an older one and the log still give the same state. With
//! only one snapshot nothing is cut, so that a server that is one entry behind gets that entry and
//! not a whole snapshot, which would cost its clients their connections.
//!
//! Writing a large state costs more than keeping a small log, so no snapshot is due before the log
//! has grown by the size of the state. But while little is written a snapshot is in nobody's way, and
//! the next start takes a third of the time with it: then a shorter log is enough.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use openraft::errors::Fatal;
use quorate_state::State;
use quorate_state::kv::Store;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::applier::Applier;
use super::background::Tasks;
use super::disk_pressure;
use super::handle::Raft;
use super::snapshot_io::{self, WriteError};
use super::start::Resources;
use super::timings::{LULL, NO_SPACE_PAUSE};
use super::types::TypeConfig;
use crate::metrics::Metrics;
use crate::replica::Replica;
use crate::replica::outbox::OutOfService;
use crate::storage::StorageError;
use crate::storage::log::Log;
use crate::storage::snapshots::SnapshotStore;

/// A start applies a shorter log in well under a second.
const LONG_LOG_BYTES: u64 = 64 << 20;
/// With less than this in [`LULL`], little is written.
const LULL_BYTES: u64 = 1 << 20;

/// When a snapshot is due, and how many to keep.
#[derive(Clone, Copy, Debug)]
pub struct CompactionRules {
    pub entries_max: u64,
    pub log_bytes_max: u64,
    /// A snapshot is also due after so long, if anything was applied.
    pub interval: Option<Duration>,
    /// `None` keeps all of them, and all of the log.
    pub kept: Option<usize>,
    /// One is taken when the server stops, so that an earlier release finds no entry to apply.
    pub at_stop: bool,
}

/// Counts what was applied since the last snapshot.
#[derive(Debug)]
pub struct Progress {
    entries_max: u64,
    bytes_max: u64,
    entries: AtomicU64,
    bytes: AtomicU64,
    is_requested: AtomicBool,
    due: Notify,
    /// Has a receiver while a snapshot is being written.
    writing: watch::Sender<()>,
}

impl Progress {
    pub fn new(rules: &CompactionRules) -> Self {
        Self {
            entries_max: rules.entries_max,
            bytes_max: rules.log_bytes_max,
            entries: AtomicU64::new(0),
            bytes: AtomicU64::new(0),
            is_requested: AtomicBool::new(false),
            due: Notify::new(),
            writing: watch::Sender::new(()),
        }
    }

    pub fn on_applied(&self, entries: u64, bytes: u64) {
        let entries = self.entries.fetch_add(entries, Relaxed) + entries;
        let bytes = self.bytes.fetch_add(bytes, Relaxed) + bytes;
        if entries >= self.entries_max || bytes >= self.bytes_max {
            self.due.notify_one();
        }
    }

    /// Makes a snapshot due, however little was written.
    pub(crate) fn request(&self) {
        self.is_requested.store(true, Relaxed);
        self.due.notify_one();
    }

    /// Resolves when no snapshot is being written. Such a snapshot keeps the memory of its state, even after that is replaced.
    pub(super) async fn until_none_is_written(&self) {
        self.writing.closed().await;
    }

    /// Whether to write a snapshot of a state of `state_bytes` now.
    fn is_due(&self, state_bytes: u64) -> bool {
        self.is_requested.load(Relaxed)
            || self.entries.load(Relaxed) >= self.entries_max
            || self.bytes.load(Relaxed) >= self.bytes_max.max(state_bytes)
    }

    /// Resolves only when a snapshot is due, so that the caller's timers are not restarted by every write. Cancel safe.
    async fn until_due(&self, state_bytes: impl Fn() -> u64) {
        loop {
            self.due.notified().await;
            if self.is_due(state_bytes()) {
                return;
            }
        }
    }

    /// Resolves when little is written, and a start would be much shorter with a snapshot. Cancel safe.
    async fn lull(&self, state_bytes: impl Fn() -> u64) {
        loop {
            let before = self.bytes.load(Relaxed);
            tokio::time::sleep(LULL).await;
            let bytes = self.bytes.load(Relaxed);
            if bytes < before + LULL_BYTES && bytes >= LONG_LOG_BYTES.max(state_bytes() / 2) {
                return;
            }
        }
    }

    /// Whether anything was applied since the last snapshot.
    fn has_begun(&self) -> bool {
        self.entries.load(Relaxed) > 0
    }

    fn restart(&self) {
        self.is_requested.store(false, Relaxed);
        self.entries.store(0, Relaxed);
        self.bytes.store(0, Relaxed);
    }
}

/// About the size of a snapshot of `state`.
fn snapshot_bytes(state: &State) -> u64 {
    state.approximate_data_size() + state.kv().map_or(0, Store::bytes)
}

/// Takes snapshots and cuts the log.
pub struct Compaction {
    pub(super) raft: Raft,
    pub(super) log: Arc<Log>,
    pub(super) replica: Arc<Replica>,
    service: watch::Receiver<Option<OutOfService>>,
    progress: Arc<Progress>,
    pub(super) snapshots: SnapshotStore,
    rules: CompactionRules,
    pub(super) metrics: Arc<Metrics>,
    /// Why the server has to stop, if it does.
    failed: watch::Sender<Option<String>>,
}

/// Why no snapshot was taken.
#[derive(Debug, thiserror::Error)]
enum CompactError {
    #[error(transparent)]
    Write(#[from] WriteError),
    #[error(transparent)]
    Storage(#[from] StorageError),
    #[error(transparent)]
    Library(#[from] Fatal<TypeConfig>),
    #[error("the server is stopping")]
    Stopping,
}

impl Compaction {
    /// Has a task take snapshots when they are due. What is returned says why the server has to stop, if it does.
    pub(crate) fn start(
        raft: &Raft,
        service: watch::Receiver<Option<OutOfService>>,
        progress: Arc<Progress>,
        parts: &Resources<'_>,
        tasks: &Tasks,
    ) -> watch::Receiver<Option<String>> {
        let (failed, why) = watch::channel(None);
        let compaction = Self {
            raft: raft.clone(),
            log: Arc::clone(parts.log.log()),
            replica: Arc::clone(parts.replica),
            metrics: Arc::clone(parts.metrics),
            service,
            progress,
            snapshots: parts.snapshots.clone(),
            rules: parts.compaction,
            failed,
        };
        let pause = parts.replica.pause();
        tasks.spawn_to_its_end(pause.outside(compaction.run(tasks.stop_signal())));
        why
    }

    /// Takes snapshots when they are due, until `stop`.
    pub async fn run(self, stop: CancellationToken) {
        let Some(kept) = self.kept_without_history() else {
            return self.take_snapshots(&stop).await;
        };
        let relieve = self.relieve(kept);
        let ended = stop.child_token();
        let take_snapshots = async {
            self.take_snapshots(&stop).await;
            ended.cancel();
        };
        tokio::join!(take_snapshots, ended.run_until_cancelled(relieve));
    }

    /// The number of snapshots that must stay, if `quorate.historyHours` may keep more.
    fn kept_without_history(&self) -> Option<usize> {
        self.rules.kept.filter(|_| self.snapshots.has_retention())
    }

    async fn take_snapshots(&self, stop: &CancellationToken) {
        let state_bytes = || self.replica.inspect(snapshot_bytes);
        // Who has asked for no bound in bytes wants no snapshots by them.
        let minds_bytes = self.rules.log_bytes_max < u64::MAX;
        loop {
            let overdue = tokio::select! {
                () = self.progress.lull(state_bytes), if minds_bytes => true,
                () = self.progress.until_due(state_bytes) => true,
                () = after(self.rules.interval) => self.progress.has_begun(),
                // Cutting the log may be all that it takes.
                () = self.until_disk_full() => self.rules.kept.is_some() && self.progress.has_begun(),
                () = stop.cancelled() => false,
            };
            // A snapshot of a wrong state would replace a right one.
            let is_wrong = *self.service.borrow() == Some(OutOfService::Differs);
            if stop.is_cancelled() {
                if self.rules.at_stop
                    && !is_wrong
                    && let Err(error) = self.compact().await
                {
                    tracing::error!(%error, "cannot take a final snapshot: an earlier release may be unable to start \
                         from this data");
                }
                return;
            }
            if is_wrong || !(overdue || self.progress.is_due(state_bytes())) {
                continue;
            }
            self.progress.restart();
            match self.compact().await {
                Ok(()) => {}
                Err(CompactError::Write(error @ WriteError::NoSpace(_))) => {
                    tracing::error!(%error, "cannot compact the log, which keeps growing");
                    if let Some(kept) = self.kept_without_history() {
                        let missing = disk_pressure::headroom(&self.log, &self.replica);
                        self.shrink(kept, missing).await;
                    }
                    if !self.release_reserve().await {
                        tokio::select! {
                            () = tokio::time::sleep(NO_SPACE_PAUSE) => {}
                            () = stop.cancelled() => return,
                        }
                    }
                    self.progress.on_applied(self.progress.entries_max, 0);
                }
                Err(CompactError::Library(_) | CompactError::Stopping) => return,
                Err(error) => {
                    self.failed.send_replace(Some(error.to_string()));
                    return;
                }
            }
        }
    }

    /// Takes one snapshot and deletes older snapshots and entries that it replaces.
    async fn compact(&self) -> Result<(), CompactError> {
        let (source, writing) = self
            .raft
            .with_state_machine(|applier: &mut Applier| {
                let source = applier.snapshot_source();
                // Not earlier: the applier may be waiting for the end of this receiver.
                let writing = applier.shared.progress.writing.subscribe();
                Box::pin(async move { (source, writing) })
            })
            .await?;
        let covered = source.last_applied;
        let started = Instant::now();
        snapshot_io::write(source, self.snapshots.clone())
            .await
            .inspect_err(|_| {
                self.metrics.snapshot_errors.fetch_add(1, Relaxed);
            })?;
        drop(writing);
        self.metrics.snapshot_times.record_span(started.elapsed());

        // The Raft library only cuts what it knows to be in a snapshot.
        let mut known = self.raft.watch_snapshot_progress();
        self.raft.trigger().snapshot().await?;
        known
            .wait_until_ge(&covered)
            .await
            .map_err(|_| CompactError::Stopping)?;
        let Some(kept) = self.rules.kept else {
            return Ok(());
        };
        let store = self.snapshots.clone();
        let purged =
            crate::system::tasks::blocking(move || store.purge(kept.max(store.retained()?)));
        let purged = purged.await;
        let oldest = match purged.map_err(|_| CompactError::Stopping)? {
            // The next one makes up for it.
            Err(error) if error.is_out_of_descriptors() => None,
            purged => purged?,
        };
        if let Some(oldest) = oldest
            && covered.is_none_or(|covered| oldest.index < covered.index)
        {
            self.raft.trigger().purge_log(oldest.index).await?;
        }
        Ok(())
    }
}

/// Resolves after `interval`, or never without one.
async fn after(interval: Option<Duration>) {
    match interval {
        Some(interval) => tokio::time::sleep(interval).await,
        None => std::future::pending().await,
    }
}

#[cfg(test)]
mod tests {
    use quorate_protocol::Zxid;
    use quorate_state::kv::{self, Op, Put, Request, Secret};
    use quorate_state::{Action, Command, Origin, Rules, State};
    use tokio::time::{sleep, timeout};

    use super::{CompactionRules, LONG_LOG_BYTES, LULL, LULL_BYTES, Progress, snapshot_bytes};

    #[tokio::test(start_paused = true)]
    async fn writes_to_a_large_state_do_not_wake_the_task_before_a_snapshot_is_due() {
        let progress = Progress::new(&CompactionRules {
            entries_max: u64::MAX,
            log_bytes_max: 10,
            interval: None,
            kept: None,
            at_stop: false,
        });
        progress.on_applied(1, 99);
        assert!(timeout(LULL, progress.until_due(|| 100)).await.is_err());
        progress.on_applied(1, 1);
        assert!(timeout(LULL, progress.until_due(|| 100)).await.is_ok());
    }

    #[test]
    fn the_key_space_counts_towards_the_size_of_a_snapshot() {
        let secret = Secret::drawn(|_| {});
        let put = Op::Put(Put {
            key: "key".into(),
            value: Some(vec![0; 1 << 20].into()),
            lease: Some(0),
            wants_previous: false,
        });
        let mut state = State::new();
        for (zxid, request) in (1..).zip([Request::Open { secret }, Request::Op(put)]) {
            let command = Command {
                time_ms: 0,
                origin: Origin::default(),
                rules: Rules::default(),
                action: Action::Kv(Box::new(kv::Command {
                    caller: kv::Caller::Nobody,
                    quota_bytes: 1 << 30,
                    request,
                })),
            };
            state.apply(Zxid(zxid), command);
        }
        assert!(snapshot_bytes(&state) > 1 << 20);
    }

    #[tokio::test(start_paused = true)]
    async fn a_long_log_gets_its_snapshot_once_little_is_written() {
        let progress = Progress::new(&CompactionRules {
            entries_max: u64::MAX,
            log_bytes_max: 1 << 40,
            interval: None,
            kept: None,
            at_stop: false,
        });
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
        let progress = Progress::new(&CompactionRules {
            entries_max: 10,
            log_bytes_max: 1000,
            interval: None,
            kept: None,
            at_stop: false,
        });
        progress.on_applied(9, 999);
        assert!(!progress.is_due(0));
        progress.on_applied(1, 0);
        assert!(progress.is_due(0), "entries");
        progress.restart();
        progress.on_applied(1, 1000);
        assert!(progress.is_due(0), "bytes");
        assert!(!progress.is_due(1001), "the state is larger than the log");
    }
}
