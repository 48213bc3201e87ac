//! A running server makes backups of itself, and deletes old ones.
//!
//! A backup that fails is logged, and tried again; the server goes on. Only the scheduled backups of this
//! server of this ensemble are ever deleted, and never before a newer one is complete. They are ordered by
//! zxid, as clocks may jump.

use std::fs;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use tokio_util::sync::CancellationToken;

use super::archive::Archive;
use super::current::Current;
use super::manifest::Manifest;
use super::name;
use super::save::{SaveError, SaveOptions, save};
use super::source::Source;
use super::temporary;
use crate::consensus::Consensus;
use crate::metrics::Metrics;
use crate::repair::offline::Folders;
use crate::storage::file::Disk;
use crate::storage::{DataDir, Identity, StorageError};
use crate::system::clock::Clock;

/// In the data directory, while a snapshot is written.
const SCRATCH: &str = "scheduled-backup.tmp";
/// The longest pause after a backup that has failed.
const RETRY_MAX: Duration = Duration::from_secs(600);

/// When a server makes backups of itself, and how many it keeps.
#[derive(Clone, Debug)]
pub(crate) struct Schedule {
    /// Where they go. It has to exist: what looks like a missing folder may be a disk that is not there.
    pub(crate) folder: PathBuf,
    pub(crate) interval: Duration,
    pub(crate) kept: usize,
    pub(crate) disk: Arc<dyn Disk>,
    /// The server's own directories.
    pub(crate) data: PathBuf,
    pub(crate) log: PathBuf,
    pub(crate) clock: Arc<dyn Clock>,
}

impl Schedule {
    pub(crate) fn new(
        data_dir: &DataDir,
        folder: PathBuf,
        interval: Duration,
        kept: usize,
        clock: Arc<dyn Clock>,
    ) -> Self {
        let (disk, data, log) = data_dir.places();
        Self {
            folder,
            interval,
            kept,
            disk: Arc::clone(disk),
            data: data.to_owned(),
            log: log.to_owned(),
            clock,
        }
    }

    /// Makes backups until `stop`, which ends one that is under way. They have the current state of `consensus`, or without
    /// it the server's files with their history.
    pub(crate) async fn run(
        self,
        consensus: Option<Arc<Consensus>>,
        metrics: Arc<Metrics>,
        stop: CancellationToken,
    ) {
        let schedule = Arc::new(self);
        let first = Arc::clone(&schedule);
        let found = crate::system::tasks::blocking(move || (first.newest_ms(), first.due_in()));
        let (newest_ms, mut pause) = found.await.unwrap_or((None, schedule.interval));
        metrics.backups.lock().newest_ms = newest_ms;
        let failed = |error: String| {
            tracing::error!(%error, "scheduled backup failed");
            metrics.backups.lock().failure = Some(error);
            schedule.interval.min(RETRY_MAX)
        };
        loop {
            tokio::select! {
                () = tokio::time::sleep(pause) => {}
                () = stop.cancelled() => return,
            }
            let state = match &consensus {
                Some(consensus) => match stop.run_until_cancelled(Current::of(consensus)).await {
                    Some(Ok(state)) => Some(state),
                    Some(Err(error)) => {
                        pause = failed(error.to_owned());
                        continue;
                    }
                    None => return,
                },
                None => None,
            };
            let (next, is_stopped) = (Arc::clone(&schedule), stop.clone());
            let made = crate::system::tasks::blocking(move || {
                next.make(state, &|| is_stopped.is_cancelled())
            });
            pause = match made.await {
                Ok(Ok((path, manifest))) => {
                    let zxid = format_args!("{:#x}", manifest.zxid);
                    tracing::info!(path = %path.display(), %zxid, "scheduled backup completed");
                    let mut status = metrics.backups.lock();
                    (status.newest_ms, status.failure) = (Some(manifest.time_ms), None);
                    schedule.pause_of(manifest.server)
                }
                Ok(Err(SaveError::Stopped)) => return,
                Ok(Err(error)) => failed(error.to_string()),
                Err(error) => failed(error.to_string()),
            };
        }
    }

    /// The interval, shortened by up to 3% depending on the server, so that servers that started together drift apart.
    fn pause_of(&self, server: u64) -> Duration {
        self.interval - self.interval / 256 * u32::from(server.to_le_bytes()[0] % 8)
    }

    /// When this server's newest backup was made.
    fn newest_ms(&self) -> Option<i64> {
        let own = self.own(self.folders().ok()?.identity()?);
        own.iter().map(|(_, manifest)| manifest.time_ms).max()
    }

    /// A restart is no reason for another backup, and neither is a clock that jumps: never longer than the
    /// interval.
    pub(super) fn due_in(&self) -> Duration {
        let age_ms = self.newest_ms().map_or(i64::MAX, |newest| {
            self.clock.wall_ms().saturating_sub(newest)
        });
        let age = Duration::from_millis(u64::try_from(age_ms).unwrap_or(0));
        self.interval.saturating_sub(age)
    }

    /// Makes one backup, and then deletes those that are not to be kept.
    pub(super) fn make(
        &self,
        state: Option<Current>,
        is_stopped: &dyn Fn() -> bool,
    ) -> Result<(PathBuf, Manifest), SaveError> {
        let folders = self.folders()?;
        let source = match state {
            Some(state) => Source::of_current(&state, &folders, &self.disk, SCRATCH)?,
            None => Source::with_history(&folders)?,
        };
        let identity = source.identity();
        temporary::remove_abandoned(&self.folder, identity);
        let options = SaveOptions {
            time_ms: self.clock.wall_ms(),
            force: false,
        };
        let path = self
            .folder
            .join(name::of_scheduled(identity, options.time_ms));
        let made = save(&source, &path, options, &mut |_| match is_stopped() {
            true => ControlFlow::Break(()),
            false => ControlFlow::Continue(()),
        })?;
        self.prune(identity, &made.0);
        if let Some(kept) = name::describe_unscheduled(identity, &self.folder) {
            tracing::info!("{kept}");
        }
        Ok(made)
    }

    fn folders(&self) -> Result<Folders, StorageError> {
        Folders::on(Arc::clone(&self.disk), &self.data, &self.log)
    }

    /// Deletes the oldest of this server's backups, but for the `newest`.
    fn prune(&self, identity: Identity, newest: &Path) {
        let mut older = self.own(identity);
        older.retain(|(path, _)| path != newest);
        older.sort_by_key(|(_, manifest)| std::cmp::Reverse((manifest.zxid, manifest.time_ms)));
        for (path, _) in older.iter().skip(self.kept.saturating_sub(1)) {
            match fs::remove_file(path) {
                Ok(()) => tracing::info!(path = %path.display(), "deleted an old backup"),
                Err(error) => {
                    tracing::warn!(%error, path = %path.display(), "cannot delete an old backup");
                }
            }
        }
    }

    /// This server's complete scheduled backups. What only has such a name is left alone.
    fn own(&self, identity: Identity) -> Vec<(PathBuf, Manifest)> {
        let mut own = Vec::new();
        for path in name::all_of(identity, &self.folder) {
            if !name::is_scheduled(&path) {
                continue;
            }
            match Archive::open(&path) {
                Ok(archive) if archive.manifest().is_of(identity) => {
                    own.push((path, archive.manifest().clone()));
                }
                Ok(_) => {}
                Err(error) => {
                    tracing::warn!(%error, "keeping an unreadable backup instead of deleting it");
                }
            }
        }
        own
    }
}
