//! The worker that allocates the next segment and removes purged ones, so that the writer waits for
//! neither.
//!
//! A full disk is not fatal here, because nothing depends on the next segment yet. Allocation is
//! retried periodically and after each removal. Any other failure stops the log.
//!
//! When idle, the worker reserves disk space (`reserve`), checks that the files still exist
//! (`presence`), and forecasts whether the disk will be full soon.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::super::StorageError;
use super::super::forecast::Forecast;
use super::segment::{self, NewSegment, Segment};
use super::{Inner, Shared, Stop};

/// The next segment is zeroed twice as fast as the current one fills, so that it is ready in time,
/// and in pieces of at least this size. Such a piece takes the disk less than a millisecond, and
/// delays few of the log's own syncs.
const PIECE: u64 = 256 << 10;
/// How long to wait for the current segment to fill enough to warrant a piece. After that, a piece
/// is zeroed anyway, so that 64 MiB are ready within half a minute on an idle server.
const PIECE_PATIENCE: Duration = Duration::from_millis(100);
/// The pause between two checks grows from the minimum to the maximum while little is written. Under load, the minimum sets
/// the size of the pieces, and the log's next sync waits for a whole piece.
const PIECE_PAUSE_MIN: Duration = Duration::from_millis(3);
const PIECE_PAUSE_MAX: Duration = Duration::from_millis(20);

impl Shared {
    /// Waits until the next piece is due, and returns the offset up to which to zero the next
    /// segment. `zeroed` of its `length` bytes are done. Returns `None` if the log is stopping.
    async fn pace(&self, zeroed: u64, length: u64) -> Option<u64> {
        let mut waited = Duration::ZERO;
        loop {
            let used = {
                let inner = self.inner.lock();
                // Nothing is gained by delaying the last piece.
                if inner.starved || length.saturating_sub(zeroed) <= PIECE {
                    return Some(length);
                }
                if inner.stop.is_some() || inner.failed.is_some() {
                    return None;
                }
                // Scale up if the next segment is longer than the current one.
                let current = (inner.used + inner.remaining).max(1);
                inner.used.saturating_mul(length.div_ceil(current))
            };
            let target = used.saturating_mul(2).min(length);
            let is_enough = target >= zeroed.saturating_add(PIECE).min(length);
            // Always pause once, so that the log has the disk to itself between two pieces.
            if is_enough && !waited.is_zero() {
                return Some(target);
            }
            if waited >= PIECE_PATIENCE {
                return Some(zeroed + PIECE);
            }
            let pause = waited.clamp(PIECE_PAUSE_MIN, PIECE_PAUSE_MAX);
            self.chores.sleep(pause).await;
            waited += pause;
        }
    }
}

/// A job from the writer for the preparer, which exits when the writer does.
#[derive(Debug)]
pub(crate) enum Job {
    /// Allocate this segment, replacing any spare with the same sequence.
    Prepare { sequence: u64, length: u64 },
    /// Remove these segments, the lowest sequence first, so that a crash leaves no gap.
    Remove(Vec<u64>),
}

pub(crate) struct Preparer {
    shared: Arc<Shared>,
    /// The sequence and length of the segment that still has to be allocated.
    wanted: Option<(u64, u64)>,
    /// Whether the reserve may need to grow.
    keeps_more: bool,
    looked: Option<Instant>,
    /// A file that was not at its path at the last check.
    lost: Option<PathBuf>,
    forecasts: BTreeMap<PathBuf, Forecast>,
}

impl Preparer {
    pub(crate) fn new(shared: Arc<Shared>) -> Preparer {
        Preparer {
            shared,
            wanted: None,
            keeps_more: true,
            looked: None,
            lost: None,
            forecasts: BTreeMap::new(),
        }
    }

    pub(crate) async fn run(mut self) {
        while let Some(job) = self.next_job().await {
            let done = match job {
                Some(Job::Prepare { sequence, length }) => {
                    self.wanted = Some((sequence, length));
                    self.prepare().await
                }
                Some(Job::Remove(sequences)) => match self.remove(&sequences) {
                    Ok(()) => self.prepare().await,
                    Err(error) => Err(error),
                },
                None => self.use_the_time().await,
            };
            if let Err(error) = done {
                self.shared.fail(error);
                return;
            }
        }
    }

    /// Waits for the next job. Returns `Some(None)` on a timeout, and `None` once the writer has
    /// exited.
    async fn next_job(&self) -> Option<Option<Job>> {
        let shared = &self.shared;
        let mut timed_out = false;
        loop {
            let wait = {
                let mut inner = shared.inner.lock();
                if let Some(job) = inner.jobs.pop_front() {
                    return Some(Some(job));
                }
                if inner.writer_ended {
                    return None;
                }
                if timed_out {
                    return Some(None);
                }
                let patience = self.patience(&inner);
                shared.chores.wait(inner, Some(patience))
            };
            timed_out = wait.await;
        }
    }

    fn patience(&self, inner: &Inner) -> Duration {
        let options = &self.shared.options;
        if self.wanted.is_some() || self.lost.is_some() || inner.reserve.is_given_back() {
            options.space_retry
        } else if self.keeps_more {
            PIECE_PATIENCE
        } else {
            options.look_interval
        }
    }

    async fn use_the_time(&mut self) -> Result<(), StorageError> {
        self.look_from_time_to_time()?;
        self.prepare().await?;
        self.keep_back()
    }

    fn look_from_time_to_time(&mut self) -> Result<(), StorageError> {
        let options = &self.shared.options;
        let interval = match self.lost {
            Some(_) => options.space_retry,
            None => options.look_interval,
        };
        match self
            .looked
            .is_some_and(|looked| looked.elapsed() < interval)
        {
            true => Ok(()),
            false => self.look(),
        }
    }

    fn look(&mut self) -> Result<(), StorageError> {
        let now = Instant::now();
        self.looked = Some(now);
        self.shared.check_writable()?;
        let lost = self.shared.find_lost();
        // Fail only on the second check in a row, because a rename may be in progress.
        if let (Some(_), Some(path)) = (&self.lost, &lost) {
            return Err(StorageError::Gone { path: path.clone() });
        }
        self.lost = lost;
        let mut least = None;
        for folder in self.shared.folders() {
            let Some(room) = self.shared.disk.room(&folder) else {
                continue;
            };
            least = Some(least.map_or(room.free, |least: u64| least.min(room.free)));
            let forecast = self.forecasts.entry(folder.clone()).or_default();
            if let Some(left) = forecast.note(room.free, now) {
                tracing::warn!(
                    folder = %folder.display(),
                    free_mib = room.free >> 20,
                    "the disk will be full in {} hours at the current rate: free some space, or enlarge it",
                    left.as_secs() / 3600
                );
            }
        }
        self.shared.inner.lock().stats.disk_free = least;
        self.shared.space_changes.send_replace(());
        // Free space may have grown enough for a larger reserve.
        self.keeps_more = true;
        Ok(())
    }

    /// Grows the reserve by one piece if the disk has enough free space.
    fn keep_back(&mut self) -> Result<(), StorageError> {
        let shared = &self.shared;
        self.keeps_more = false;
        let Some(room) = shared.disk.room(&shared.folder) else {
            return Ok(());
        };
        let piece = {
            let mut inner = shared.inner.lock();
            if inner.reserve.is_given_back() && inner.reserve.allows(0, room.free) {
                shared.publish_space(&inner);
            }
            let most = shared.options.kept_back_max;
            let most = most.min(shared.options.segment_bytes);
            inner.reserve.next_piece(most, room.free)
        };
        let Some(piece) = piece else {
            return Ok(());
        };
        match piece.write(&*shared.disk, &shared.folder, shared.seed) {
            Ok(file) => {
                let unwanted = shared.inner.lock().reserve.add(file, &piece);
                if let Some(file) = unwanted {
                    // A write that waits for this space finds it at its next attempt.
                    shared.release(&*file);
                }
                self.keeps_more = true;
                Ok(())
            }
            // A quota may allow less than the disk's free space.
            Err(error) if error.is_no_space() || error.is_out_of_descriptors() => Ok(()),
            Err(error) => Err(error),
        }
    }

    async fn prepare(&mut self) -> Result<(), StorageError> {
        let Some((sequence, length)) = self.wanted else {
            return Ok(());
        };
        if self.shared.inner.lock().stop == Some(Stop::Abandon) || !self.may_take(length) {
            return Ok(());
        }
        let made = self.make(sequence, length).await;
        let shared = &self.shared;
        let mut inner = shared.inner.lock();
        match made {
            Ok(segment) => {
                self.wanted = None;
                inner.spare = Some(segment);
                if inner.full.take().is_some() {
                    tracing::info!("disk space for the log is available again");
                }
            }
            Err(StorageError::Closed) => return Ok(()),
            Err(error) if error.is_no_space() || error.is_out_of_descriptors() => {
                // The code that serves clients logs the consequences for them.
                match (&inner.full, error.is_no_space()) {
                    (None, true) => {
                        tracing::warn!(%error, "no disk space for the next log segment");
                    }
                    (None, false) => tracing::warn!(%error, "cannot prepare the next log segment"),
                    (Some(_), _) => {}
                }
                // The disk counts as full until a segment has been allocated.
                if error.is_no_space() || inner.full.is_none() {
                    inner.full = Some(error);
                }
            }
            Err(error) => return Err(error),
        }
        shared.publish_space(&inner);
        drop(inner);
        shared.space_changes.send_replace(());
        shared.work.wake();
        Ok(())
    }

    /// Returns true if a segment fits without using the released reserve, which is for other
    /// writes.
    fn may_take(&self, length: u64) -> bool {
        let shared = &self.shared;
        let room = shared.disk.room(&shared.folder);
        let mut inner = shared.inner.lock();
        room.is_none_or(|room| inner.reserve.allows(length, room.free))
    }

    async fn make(&mut self, sequence: u64, length: u64) -> Result<Segment, StorageError> {
        let shared = Arc::clone(&self.shared);
        let mut segment_file = NewSegment::begin(
            &*shared.disk,
            &shared.folder,
            shared.identity,
            sequence,
            length,
        )?;
        while !segment_file.is_zeroed() {
            let Some(to) = shared.pace(segment_file.zeroed(), length).await else {
                segment_file.abandon(&*shared.disk)?;
                return Err(StorageError::Closed);
            };
            segment_file.zero(&*shared.disk, to)?;
            // Zeroing may take half a minute, so keep up the periodic checks.
            self.look_from_time_to_time()?;
        }
        segment_file.finish(&*shared.disk)
    }

    fn remove(&self, sequences: &[u64]) -> Result<(), StorageError> {
        let shared = &self.shared;
        for sequence in sequences {
            shared.inner.lock().files.remove(sequence);
            let path = shared.folder.join(segment::name(*sequence));
            segment::remove_if_there(&*shared.disk, &path)?;
        }
        let synced = shared.disk.sync_folder(&shared.folder);
        shared.space_changes.send_replace(());
        match synced.map_err(StorageError::during("sync", &shared.folder)) {
            // The directory could not be opened. Its next sync covers these removals.
            Err(error) if error.is_out_of_descriptors() => Ok(()),
            synced => synced,
        }
    }
}
