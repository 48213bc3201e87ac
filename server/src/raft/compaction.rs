//! Takes snapshots when they are [due](Progress), and deletes the log that they replace.
//!
//! The log is purged only after a routine snapshot has been read back, and only up to the oldest
//! retained snapshot: if the newest one turns out to be damaged, an older one plus the log yields
//! the same state. With only one snapshot nothing is purged, so that a server that is one entry
//! behind receives that entry instead of a whole snapshot, which would disconnect its clients. The
//! log after a snapshot in transit is also retained. A nearly full disk overrides all these rules.
//!
//! An extra snapshot is taken after large deletes. It purges nothing, so that the history from
//! which those deletes can be undone is not shortened. The next snapshot of the same server run
//! deletes it.

mod progress;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use openraft::errors::Fatal;
use quorate_state::State;
use quorate_state::kv::Store;
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

pub(crate) use self::progress::Progress;
use super::applier::Applier;
use super::background::Tasks;
use super::disk_pressure;
use super::handle::Raft;
use super::log_holds::LogHolds;
use super::snapshot_io::{self, WriteError};
use super::start::Resources;
use super::timings::NO_SPACE_PAUSE;
use super::types::{LogId, TypeConfig};
use crate::metrics::Metrics;
use crate::replica::Replica;
use crate::replica::outbox::OutOfService;
use crate::storage::StorageError;
use crate::storage::log::Log;
use crate::storage::snapshots::SnapshotStore;
use crate::system::log_limit::log_retry;
use crate::system::tasks;

/// When a snapshot is due, and how many to keep.
#[derive(Clone, Copy, Debug)]
pub struct CompactionRules {
    pub entries_max: u64,
    pub log_bytes_max: u64,
    /// A snapshot is also due after this interval, if anything was applied.
    pub interval: Option<Duration>,
    /// The number of snapshots to retain. `None` retains all snapshots and the whole log.
    pub kept: Option<usize>,
}

/// Estimates the size of a snapshot of `state`.
fn snapshot_bytes(state: &State) -> u64 {
    state.approximate_data_size() + state.kv().map_or(0, Store::bytes)
}

/// Takes snapshots and purges the log.
pub(crate) struct Compaction {
    pub(super) raft: Raft,
    pub(super) log: Arc<Log>,
    pub(super) replica: Arc<Replica>,
    service: watch::Receiver<Option<OutOfService>>,
    pub(super) progress: Arc<Progress>,
    pub(super) snapshots: SnapshotStore,
    pub(super) holds: Arc<LogHolds>,
    /// The last index that the library was asked to purge. The library postpones a purge while
    /// earlier entries are being read for a follower.
    pub(super) purge_requested: AtomicU64,
    rules: CompactionRules,
    pub(super) metrics: Arc<Metrics>,
    /// Seeds the snapshot schedule. Differs between servers and between restarts.
    seed: u64,
    /// Set to the reason if a failure requires the server to stop.
    failed: watch::Sender<Option<String>>,
}

enum Kind {
    Routine,
    Extra,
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
    /// Spawns the task that takes snapshots when they are due. The returned receiver reports a
    /// failure that requires the server to stop.
    pub(crate) fn start(
        raft: &Raft,
        service: watch::Receiver<Option<OutOfService>>,
        progress: Arc<Progress>,
        holds: Arc<LogHolds>,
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
            holds,
            purge_requested: AtomicU64::new(0),
            rules: parts.compaction,
            seed: parts.run.first_connection() ^ parts.server,
            failed,
        };
        let pause = parts.replica.pause();
        tasks.spawn_to_its_end(pause.outside(compaction.run(tasks.stop_signal())));
        why
    }

    /// Takes snapshots when they are due, until `stop`.
    pub(crate) async fn run(self, stop: CancellationToken) {
        let Some(kept) = self.rules.kept else {
            return self.take_snapshots(&stop).await;
        };
        let relieve = self.watch_disk(kept);
        let ended = stop.child_token();
        let take_snapshots = async {
            self.take_snapshots(&stop).await;
            ended.cancel();
        };
        tokio::join!(take_snapshots, ended.run_until_cancelled(relieve));
    }

    /// Sets the thresholds for the next routine snapshot, and returns the time at which it is due.
    ///
    /// A member of an ensemble picks them at random between 50% and 100% of the configured values,
    /// as ZooKeeper does. Otherwise all servers would spend memory and disk bandwidth on their
    /// snapshots at the same time.
    fn schedule(&self, random: &mut SmallRng) -> Option<Instant> {
        let percent = match self.raft.view().members().nodes().count() {
            1 => 100,
            _ => random.random_range(50..=100),
        };
        self.progress.set_percent(percent);
        let interval_ms = u64::try_from(self.rules.interval?.as_millis()).ok()?;
        Instant::now().checked_add(Duration::from_millis(self.progress.scaled(interval_ms)))
    }

    async fn take_snapshots(&self, stop: &CancellationToken) {
        let state_bytes = || self.replica.inspect(snapshot_bytes);
        // Without a byte limit, the log's size must not trigger snapshots during a lull either.
        let minds_bytes = self.rules.log_bytes_max < u64::MAX;
        let mut random = SmallRng::seed_from_u64(self.seed);
        let (mut deadline, mut extra) = (self.schedule(&mut random), None);
        loop {
            let due = tokio::select! {
                () = self.progress.lull(state_bytes), if minds_bytes => Some(Kind::Routine),
                () = self.progress.until_due(state_bytes) => Some(Kind::Routine),
                () = self.progress.until_extra_is_due() => Some(Kind::Extra),
                () = until(deadline) => {
                    deadline = self.schedule(&mut random);
                    self.progress.has_begun().then_some(Kind::Routine)
                }
                // Purging the log may free enough space.
                () = self.until_disk_full() => {
                    (self.rules.kept.is_some() && self.progress.has_begun()).then_some(Kind::Routine)
                }
                () = stop.cancelled() => return self.take_final(&mut extra).await,
            };
            if stop.is_cancelled() {
                return self.take_final(&mut extra).await;
            }
            let result = match due {
                None => continue,
                Some(Kind::Extra) => self.take_extra(&mut extra).await,
                Some(Kind::Routine) => {
                    self.progress.restart();
                    deadline = self.schedule(&mut random);
                    self.compact(&mut extra).await
                }
            };
            match result {
                Ok(()) => {}
                Err(CompactError::Write(WriteError::Later(error))) => {
                    log_retry!(error, %error, "cannot write a snapshot now, so the log keeps growing");
                    let missing = disk_pressure::headroom(&self.log, &self.replica);
                    let has_shrunk = match self.rules.kept.filter(|_| error.is_no_space()) {
                        Some(kept) => self.shrink(kept, missing, true).await,
                        None => false,
                    };
                    if !has_shrunk && !self.release_reserve().await {
                        tokio::select! {
                            () = tokio::time::sleep(NO_SPACE_PAUSE) => {}
                            () = stop.cancelled() => return,
                        }
                    }
                    self.progress.request();
                }
                Err(CompactError::Write(error @ WriteError::Abandoned)) => {
                    log_retry!(
                        warn,
                        "{error}; retrying: if this repeats, add memory or use a faster disk"
                    );
                    stop.run_until_cancelled(tokio::time::sleep(NO_SPACE_PAUSE))
                        .await;
                    self.progress.request();
                }
                Err(CompactError::Library(_) | CompactError::Stopping) => return,
                Err(error) => {
                    self.failed.send_replace(Some(error.to_string()));
                    return;
                }
            }
        }
    }

    async fn take_final(&self, extra: &mut Option<u64>) {
        if self.progress.has_shrunk()
            && let Err(error) = self.take_extra(extra).await
        {
            tracing::warn!(%error, "cannot take a final snapshot: the next start needs the memory of the deleted data");
        }
    }

    /// Takes an extra snapshot, unless the log may need the disk space, in which case the snapshot
    /// stays due. `extra` is the index of the previous extra snapshot.
    async fn take_extra(&self, extra: &mut Option<u64>) -> Result<(), CompactError> {
        if self.free_bytes().await / 2 < self.replica.inspect(disk_pressure::snapshot_bytes_max) {
            return Ok(());
        }
        let newest = self.snapshots.newest_verified().ok().flatten();
        let newest = newest.and_then(|it| Some(it.info().last?.index));
        match self.write(extra).await {
            // Without a higher index it has the name of an earlier snapshot, which may be a routine
            // one.
            Ok(Some(covered)) if Some(covered.index) > newest => *extra = Some(covered.index),
            Ok(_) => {}
            Err(CompactError::Write(error @ (WriteError::Later(_) | WriteError::Abandoned))) => {
                tracing::warn!(%error, "a restart needs the memory of the deleted data until the next snapshot");
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// Writes a snapshot, and deletes the `extra` one before it. Returns its last entry, or `None` if there is nothing to write.
    async fn write(&self, extra: &mut Option<u64>) -> Result<Option<LogId>, CompactError> {
        // A snapshot of a diverged state would replace a correct snapshot.
        if *self.service.borrow() == Some(OutOfService::Differs) {
            return Ok(None);
        }
        let (source, writing) = self
            .raft
            .with_state_machine(|applier: &mut Applier| {
                let source = applier.snapshot_source();
                applier.shared.progress.forget_peak();
                // Do not subscribe earlier: the applier may be waiting for this receiver to be
                // dropped.
                let writing = applier.shared.progress.writing.subscribe();
                Box::pin(async move { (source, writing) })
            })
            .await?;
        let covered = source.last_applied;
        let started = Instant::now();
        let replica = Arc::clone(&self.replica);
        let is_abandoned = move || replica.affordable.abandons_snapshot.load(Relaxed);
        snapshot_io::write_unless(source, self.snapshots.clone(), is_abandoned)
            .await
            .inspect_err(|_| {
                self.metrics.snapshot_errors.fetch_add(1, Relaxed);
            })?;
        drop(writing);
        self.metrics.snapshot_times.record_span(started.elapsed());
        if let Some(index) = extra.take_if(|index| covered.is_some_and(|it| it.index > *index)) {
            let store = self.snapshots.clone();
            // If this fails, retention deletes the file later like a routine snapshot.
            tasks::blocking(move || store.remove_at(index)).await.ok();
        }
        Ok(covered)
    }

    /// Takes a routine snapshot and deletes older snapshots and entries that it replaces.
    async fn compact(&self, extra: &mut Option<u64>) -> Result<(), CompactError> {
        let written = self.write(extra).await?;
        let Some(covered) = written else {
            return Ok(());
        };
        // An extra snapshot of the same entry has now become a routine one.
        *extra = None;
        // The Raft library purges only entries that it knows to be in a snapshot.
        let mut known = self.raft.watch_snapshot_progress();
        self.raft.trigger().snapshot().await?;
        known
            .wait_until_ge(&written)
            .await
            .map_err(|_| CompactError::Stopping)?;
        let Some(kept) = self.rules.kept else {
            return Ok(());
        };
        let store = self.snapshots.clone();
        let metrics = Arc::clone(&self.metrics);
        let purged = tasks::blocking(move || {
            if store.list()?.len() > kept {
                metrics.history.lock().lacks_snapshots = false;
            }
            store.purge(kept.max(store.retained()?))
        });
        let purged = purged.await;
        let oldest = match purged.map_err(|_| CompactError::Stopping)? {
            // The next compaction retries the purge.
            Err(error) if error.is_out_of_descriptors() => None,
            purged => purged?,
        };
        if let Some(oldest) = oldest
            && oldest.index < covered.index
        {
            self.purge_log(oldest.index.min(self.holds.limit())).await?;
        }
        Ok(())
    }

    pub(super) async fn purge_log(&self, index: u64) -> Result<(), Fatal<TypeConfig>> {
        self.raft.trigger().purge_log(index).await?;
        self.purge_requested.fetch_max(index, Relaxed);
        Ok(())
    }
}

/// Resolves at `deadline`, or never without one.
async fn until(deadline: Option<Instant>) {
    match deadline {
        Some(deadline) => tokio::time::sleep_until(deadline).await,
        None => std::future::pending().await,
    }
}

#[cfg(test)]
mod tests {
    use quorate_protocol::Zxid;
    use quorate_state::kv::{self, Op, Put, Request, Secret};
    use quorate_state::{Action, Command, Origin, Rules, State};

    use super::snapshot_bytes;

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
}
