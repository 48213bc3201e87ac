//! The continuous archive: runs a server's [`Archiver`], and reports its failures and gaps.
//!
//! `repair/history/` defines the archive's files, and reads them.

pub(crate) mod archiver;
mod space;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use tokio::sync::watch;

use self::archiver::{Archiver, HEADROOM_FACTOR, Space};
use crate::metrics::Metrics;
use crate::raft::disk_pressure::headroom;
use crate::raft::types::LogId;
use crate::serving::node::Node;
use crate::storage::file::{Disk as _, RealDisk, is_on_one_disk};
use crate::storage::{Identity, StorageError};
use crate::system::log_limit::LogLimit;
use crate::system::tasks;

/// A round that takes this long counts as an error, because a mount that hangs never reports one.
const OVERDUE: Duration = Duration::from_secs(300);

#[derive(Debug)]
pub(crate) struct Settings {
    /// `quorate.archiveDir`.
    pub(crate) root: PathBuf,
    pub(crate) identity: Identity,
    pub(crate) retention: Duration,
    pub(crate) interval: Duration,
    /// The directories of the server's snapshots and log.
    pub(crate) own_folders: [PathBuf; 2],
}

fn free_bytes(folder: &Path) -> Option<u64> {
    RealDisk.room(folder).map(|room| room.free)
}

/// Runs a round at each interval, until the future is dropped.
pub(crate) async fn run(settings: Settings, server: Arc<Node>) {
    let Node {
        consensus, metrics, ..
    } = &*server;
    let settings = Arc::new(settings);
    let mut archiver = Archiver::new(&settings.root, settings.identity, settings.retention);
    archiver.replica = Some(Arc::clone(&server.replica));
    let errors = LogLimit::new(1, settings.interval);
    let mut segments = server.log.space_changes();
    loop {
        let snapshot = consensus.raft.watch_snapshot_progress().get();
        if let Some(applied) = consensus.raft.applied_index() {
            let (log, snapshots) = (Arc::clone(&server.log), consensus.snapshots.clone());
            let settings = Arc::clone(&settings);
            let headroom = headroom(&server.log, &server.replica);
            let round = tasks::blocking(move || {
                let mut own = settings.own_folders.iter();
                let shares_disk = own.any(|folder| is_on_one_disk(folder, &settings.root));
                let space = Space {
                    free: &free_bytes,
                    headroom: if shares_disk { headroom } else { 0 },
                };
                let done = archiver.round(&log, &snapshots, applied, space);
                (archiver.gaps(&log), done, archiver)
            });
            let Ok(ended) = watch_round(round, metrics).await else {
                return;
            };
            let (gaps, done);
            (gaps, done, archiver) = ended;
            report(&archiver, gaps, done, metrics, &errors);
        }
        tokio::select! {
            biased;
            () = tokio::time::sleep(settings.interval) => {}
            () = until_short_of_space(&server, &mut segments, snapshot), if !archiver.is_empty() => {}
        }
    }
}

async fn watch_round<T>(round: impl Future<Output = T>, metrics: &Metrics) -> T {
    let mut round = std::pin::pin!(round);
    loop {
        if let Ok(ended) = tokio::time::timeout(OVERDUE, &mut round).await {
            return ended;
        }
        metrics.archive_errors.fetch_add(1, Relaxed);
        metrics.history.lock().archive_fails = true;
        tracing::error!(
            error = "the disk is very slow or hangs",
            "cannot write to quorate.archiveDir"
        );
    }
}

/// Resolves when the server's disk is nearly full. It looks when the log does, and after each snapshot that follows `snapshot`.
///
/// The server then purges its log up to its newest snapshot, long before the interval has passed. An archive on that disk also has
/// to make room for each segment.
async fn until_short_of_space(
    server: &Node,
    segments: &mut watch::Receiver<()>,
    mut snapshot: Option<LogId>,
) {
    let mut snapshots = server.consensus.raft.watch_snapshot_progress();
    loop {
        tokio::select! {
            biased;
            Ok(()) = segments.changed() => {}
            Ok(last) = snapshots.wait_until(move |last| *last > snapshot) => snapshot = last,
            else => std::future::pending().await,
        }
        let (log, headroom) = (
            Arc::clone(&server.log),
            headroom(&server.log, &server.replica),
        );
        let free = tasks::blocking(move || log.free_bytes()).await;
        if matches!(free, Ok(Some(free)) if free < headroom * HEADROOM_FACTOR) {
            return;
        }
    }
}

fn report(
    archiver: &Archiver,
    gaps: u64,
    done: Result<(), StorageError>,
    metrics: &Metrics,
    errors: &LogLimit,
) {
    let has_failed = {
        let mut status = metrics.history.lock();
        status.archive_shortened = archiver.shortened;
        status.archive_is_empty = archiver.is_empty();
        std::mem::replace(&mut status.archive_fails, done.is_err())
    };
    match done {
        Ok(()) if has_failed => tracing::info!("the archive is being written again"),
        Ok(()) => {}
        Err(error) => {
            metrics.archive_errors.fetch_add(1, Relaxed);
            // The advice of a storage error is for the server's own files.
            let error = match error {
                StorageError::Io {
                    operation,
                    path,
                    source,
                } => format!("cannot {operation} {}: {source}", path.display()),
                error => error.to_string(),
            };
            if errors.next().is_some() {
                tracing::error!(error, "cannot write to quorate.archiveDir");
            }
        }
    }
    if metrics.archive_gaps.swap(gaps, Relaxed) < gaps {
        tracing::error!(
            "the archive has a gap: this server has purged log entries that are not archived; raise \
             quorate.historyHours to bridge longer outages"
        );
    }
}
