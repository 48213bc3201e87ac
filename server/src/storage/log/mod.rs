//! The write-ahead log: entries and votes, in one stream on one disk.
//!
//! Callers queue operations. One thread takes everything that is queued, writes it as one batch
//! with one write and one sync, and then calls the completions in order. There is no batching
//! delay: operations that arrive during a sync form the next batch. On a fast disk, the caller's
//! thread writes small batches itself if it is allowed to block. Entries are readable as soon as
//! they are queued. After a failed write or sync, every call fails, nothing is retried, and the
//! fatal hook is called once. Segments are preallocated so that a full disk is detected early: see
//! `Log::space`. See `segment` and `entry` for the format, and `recovery` for crash recovery.

mod contents;
mod entry;
pub mod inspect;
mod opening;
mod preparer;
mod presence;
mod reader;
mod recovery;
mod reserve;
mod segment;
mod selection;
mod signal;
mod stored;
#[cfg(test)]
mod tests;
mod view;
mod writer;

use std::collections::VecDeque;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

use super::StorageError;
use super::data_dir::Identity;
use super::file::{Disk, File};
use crate::system::summary::Summary;
use crate::system::times::Times;
use crate::system::{tasks, threads};
use entry::ENTRY_OVERHEAD;
pub use entry::{EntryId, LogEntry, SavedVote};
pub(crate) use entry::{u32_at, u64_at};
use preparer::Job;
pub(crate) use reader::Reader;
pub(crate) use reserve::RESERVE_FILE;
use reserve::Reserve;
use segment::SEGMENT_HEADER;
pub(crate) use segment::{Segment, is_file_of_log, remove_if_there};
pub(crate) use selection::Selection;
use signal::Signal;
pub(crate) use stored::StoredLog;
use view::{Run, View};

/// Error text for a log without an identity file. The usual cause is a wrong or unmounted
/// `dataDir`.
pub(crate) const DATA_GONE: &str = "this log segment holds data, but dataDir has no identity file; if dataDir is on a separate directory or \
     volume, mount it and configure the same path as before (dataDir; in a container ZOO_DATA_DIR, default /data)";
/// Error text for a server that has data but no log. The usual cause is a wrong or unmounted
/// `dataLogDir`.
pub(crate) const LOG_GONE: &str = "this server has data, but its log is not in this directory; if the log is on a separate directory or \
     volume, mount it and configure the same path as before (dataLogDir; in a container ZOO_DATA_LOG_DIR, \
     default /datalog)";

/// Maximum payload size of an entry. Fits easily in 32 bits; client requests are far smaller.
pub(crate) const ENTRY_BYTES_MAX: usize = 256 << 20;

/// Called once, from any thread, when the log has failed. The server must exit.
pub type FatalHook = Arc<dyn Fn(&StorageError) + Send + Sync>;

/// Size limits and timings of the log.
#[derive(Clone, Debug)]
pub struct LogOptions {
    /// Length of a segment. Longer ones waste less at their ends, shorter ones free space sooner.
    pub segment_bytes: u64,
    /// Maximum batch size, so that the first callers in a long queue do not wait for the last.
    pub batch_bytes_max: usize,
    /// Backpressure threshold: callers wait while this many bytes are queued.
    pub queue_bytes_max: usize,
    /// Maximum bytes of durable entries to cache for a lagging follower.
    pub cache_bytes_max: usize,
    /// With less space than this in the current segment and no next one, `Log::space` reports
    /// `false`.
    pub reserve_bytes: u64,
    /// Delay between attempts to allocate a segment on a full disk.
    pub space_retry: Duration,
    /// Idle time after which the log seals itself: see `recovery`.
    pub seal_after: Duration,
    /// Maximum disk space to reserve for use when the disk is full, capped at one segment: see
    /// `reserve`.
    pub kept_back_max: u64,
    /// How often to check that the files still exist.
    pub look_interval: Duration,
}

impl Default for LogOptions {
    fn default() -> LogOptions {
        LogOptions {
            segment_bytes: 64 << 20,
            batch_bytes_max: 1 << 20,
            queue_bytes_max: 32 << 20,
            cache_bytes_max: 16 << 20,
            reserve_bytes: 40 << 20,
            space_retry: Duration::from_secs(1),
            seal_after: Duration::from_millis(100),
            kept_back_max: 64 << 20,
            look_interval: Duration::from_secs(5),
        }
    }
}

/// Called on the writing thread once an operation is durable or has failed. Must not block.
pub trait Completion: Send + 'static {
    /// Receives the outcome.
    fn complete(self: Box<Self>, result: Result<(), StorageError>);

    /// Returns true if success implies that all earlier operations succeeded too. Of several
    /// consecutive watermarks, only the last is called.
    fn is_watermark(&self) -> bool {
        false
    }
}

impl<F: FnOnce(Result<(), StorageError>) + Send + 'static> Completion for F {
    fn complete(self: Box<Self>, result: Result<(), StorageError>) {
        self(result);
    }
}

/// Where the log begins and ends.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LogState {
    /// The last entry that was purged.
    pub purged: Option<EntryId>,
    /// The last entry, or the last purged one if there is none.
    pub last: Option<EntryId>,
    /// The last vote.
    pub vote: Option<SavedVote>,
    /// The last entry known to be committed. After a crash this may be an older one.
    pub committed: Option<EntryId>,
}

/// Statistics of the log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct LogStats {
    /// Batches made durable since startup.
    pub batches: u64,
    /// The bytes of these batches on disk.
    pub bytes: u64,
    /// Total time of their writes and syncs.
    pub busy: Duration,
    /// The longest time of a single batch.
    pub busy_max: Duration,
    /// Bytes queued or being written.
    pub queued_bytes: usize,
    /// How long the current batch has been in flight, unless it is waiting for disk space. A large
    /// value indicates a stuck disk.
    pub writing_for: Option<Duration>,
    /// Free bytes at the last check on the log's disk or the snapshots' disk, whichever has less.
    /// `None` if unknown.
    pub disk_free: Option<u64>,
    /// Sync latencies, excluding the writes.
    pub syncs: Times,
    /// Entries per batch, excluding batches without entries.
    pub entries: Summary,
}

/// An open log, to be shared in an `Arc`. Dropping it without [`Log::close`] is like a crash.
#[derive(Debug)]
pub struct Log {
    shared: Arc<Shared>,
    workers: Mutex<Workers>,
}

/// The writer and the preparer.
#[derive(Debug)]
enum Workers {
    Threads(Vec<std::thread::JoinHandle<()>>),
    /// In a simulation.
    Tasks(Vec<tokio::task::JoinHandle<()>>),
}

/// The state that callers, the writer and the preparer share.
struct Shared {
    disk: Arc<dyn Disk>,
    folder: PathBuf,
    identity: Identity,
    seed: u32,
    options: LogOptions,
    inner: Mutex<Inner>,
    /// Wakes the writer, for work or a new segment.
    work: Signal,
    /// Wakes the preparer, for jobs.
    chores: Signal,
    /// Wakes callers that wait for capacity in the queue.
    room: Notify,
    space: watch::Sender<bool>,
    /// See [`Log::space_changes`].
    space_changes: watch::Sender<()>,
    on_fatal: FatalHook,
}

impl std::fmt::Debug for Shared {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter
            .debug_struct("Shared")
            .field("folder", &self.folder)
            .finish_non_exhaustive()
    }
}

/// Mutable state under a single lock, which is never held across a disk operation.
#[derive(Default)]
struct Inner {
    view: View,
    /// Open segments, for readers.
    files: writer::Files,
    queue: Queue,
    /// Bytes queued or being written.
    queued_bytes: usize,
    /// For each truncation that is not durable yet, the next index after it.
    truncations: VecDeque<u64>,
    /// The number of purges that are not durable yet.
    purges: usize,
    /// The preparer's jobs.
    jobs: VecDeque<Job>,
    /// The preparer will get no more jobs.
    writer_ended: bool,
    /// The next segment, once it is ready.
    spare: Option<Segment>,
    /// Whether the writer waits for the next segment.
    starved: bool,
    /// Whether the writer's thread sleeps until it is woken.
    resting: bool,
    /// The writer, while its thread is idle. Another thread may take it to write a batch inline.
    idle_writer: Option<Box<writer::Writer>>,
    /// Whether a serving thread is about to take `idle_writer`.
    is_writer_claimed: bool,
    /// Why the next segment cannot be allocated: no disk space or no file descriptors.
    full: Option<StorageError>,
    /// The reserved disk space.
    reserve: Reserve,
    /// Whether a write is waiting for disk space.
    lacks_room: bool,
    /// Other files that must remain at their paths.
    watched: Vec<(PathBuf, Arc<dyn File>)>,
    /// Written bytes in the current segment.
    used: u64,
    /// Free bytes in the current segment.
    remaining: u64,
    stats: LogStats,
    writing_since: Option<Instant>,
    /// The durations of the last two syncs.
    recent_syncs: [Duration; 2],
    failed: Option<StorageError>,
    stop: Option<Stop>,
    /// Whether everything was written and sealed before the writer exited.
    closed: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stop {
    /// Write the queued operations, seal the log and exit.
    Close,
    /// Exit without writing the queued operations.
    Abandon,
}

/// Operations to write, in order. The writer swaps it for an empty one and reuses the memory.
#[derive(Default)]
struct Queue {
    operations: VecDeque<Operation>,
    /// The entries of all [`Operation::Append`]s, in order.
    entries: VecDeque<LogEntry>,
}

enum Operation {
    Append {
        count: usize,
        done: Box<dyn Completion>,
    },
    Vote(SavedVote, Box<dyn Completion>),
    Truncate(Option<EntryId>),
    Purge(EntryId),
}

impl Log {
    /// Queues entries, which must follow the last one without a gap. They are readable immediately;
    /// `done` is called when they are durable. Applies no backpressure: see `Log::wait_for_room`.
    pub fn append(
        &self,
        entries: impl IntoIterator<Item = LogEntry>,
        done: Box<dyn Completion>,
    ) -> Result<(), StorageError> {
        let mut inner = self.shared.inner.lock();
        inner.check_alive()?;
        let mut count = 0;
        let mut failure = None;
        for entry in entries {
            let length = entry.payload.len();
            if length > ENTRY_BYTES_MAX {
                failure = Some(StorageError::EntryTooLarge {
                    length,
                    limit: ENTRY_BYTES_MAX,
                });
                break;
            }
            if let Err(error) = inner.view.check_next(entry.id.index) {
                failure = Some(error);
                break;
            }
            inner.queued_bytes += ENTRY_OVERHEAD + length;
            inner.queue.entries.push_back(entry.clone());
            inner.view.push(entry);
            count += 1;
        }
        // Entries before the bad one are in the log already, so they have to be written.
        inner
            .queue
            .operations
            .push_back(Operation::Append { count, done });
        if !inner.is_writer_claimed && inner.is_brief() {
            let shared = Arc::clone(&self.shared);
            inner.is_writer_claimed = threads::block_briefly(move || shared.write_here());
        }
        let is_claimed = inner.is_writer_claimed;
        drop(inner);
        if !is_claimed {
            self.shared.work.wake();
        }
        failure.map_or(Ok(()), Err)
    }

    /// Waits until the queue is shorter than its bound. Call it before [`Log::append`].
    pub(crate) async fn wait_for_room(&self) -> Result<(), StorageError> {
        loop {
            let notified = self.shared.room.notified();
            tokio::pin!(notified);
            notified.as_mut().enable();
            {
                let inner = self.shared.inner.lock();
                inner.check_alive()?;
                if inner.queued_bytes < self.shared.options.queue_bytes_max {
                    return Ok(());
                }
            }
            notified.await;
        }
    }

    /// Queues a vote. `done` is called when it is durable.
    pub fn save_vote(
        &self,
        vote: SavedVote,
        done: Box<dyn Completion>,
    ) -> Result<(), StorageError> {
        self.queue(|inner| {
            inner.view.vote = Some(vote);
            inner
                .queue
                .operations
                .push_back(Operation::Vote(vote, done));
        })
    }

    /// Drops the entries after `last`: immediately for readers, and on disk in order with other
    /// operations.
    pub fn truncate_after(&self, last: Option<EntryId>) -> Result<(), StorageError> {
        self.queue(|inner| {
            if let Some(last) = inner.view.truncate(last) {
                inner
                    .truncations
                    .push_back(last.map_or(0, |last| last.index + 1));
                inner.queue.operations.push_back(Operation::Truncate(last));
            }
        })
    }

    /// Drops the entries up to `upto`, immediately for readers. Their segments are removed once the
    /// purge is durable.
    pub fn purge(&self, upto: EntryId) -> Result<(), StorageError> {
        self.queue(|inner| {
            if inner.view.purge(upto) {
                inner.purges += 1;
                inner.queue.operations.push_back(Operation::Purge(upto));
            }
        })
    }

    /// Records the last committed entry. This hint is written with the next batch or seal, and
    /// costs no sync.
    pub fn save_committed(&self, committed: Option<EntryId>) -> Result<(), StorageError> {
        let mut inner = self.shared.inner.lock();
        inner.check_alive()?;
        inner.view.committed = committed;
        let nothing_is_due = inner.resting;
        drop(inner);
        // This is called after every batch, so avoid waking a writer that will wake up anyway.
        if nothing_is_due {
            self.shared.work.wake();
        }
        Ok(())
    }

    fn queue(&self, act: impl FnOnce(&mut Inner)) -> Result<(), StorageError> {
        let mut inner = self.shared.inner.lock();
        inner.check_alive()?;
        act(&mut inner);
        drop(inner);
        self.shared.work.wake();
        Ok(())
    }

    /// The log's bounds, vote and commit position, including queued operations.
    pub fn state(&self) -> LogState {
        self.shared.inner.lock().view.checkpoint()
    }

    /// Returns the current statistics.
    pub(crate) fn stats(&self) -> LogStats {
        let inner = self.shared.inner.lock();
        // Waiting for disk space is not a stuck disk, and a restart would not help.
        let waits_for_room = inner.lacks_room || inner.starved && inner.full.is_some();
        let writing_since = inner.writing_since.filter(|_| !waits_for_room);
        LogStats {
            queued_bytes: inner.queued_bytes,
            writing_for: writing_since.map(|since| since.elapsed()),
            ..inner.stats
        }
    }

    /// The shorter of the last two syncs, so that one stall does not count.
    pub(crate) fn sync_time(&self) -> Duration {
        let [previous, last] = self.shared.inner.lock().recent_syncs;
        previous.min(last)
    }

    /// The id of the entry at `index`, which may be the last purged entry.
    pub fn id_at(&self, index: u64) -> Option<EntryId> {
        self.shared.inner.lock().view.id_at(index)
    }

    /// Returns true if the log contains this entry and it is durable.
    pub(crate) fn is_durable(&self, id: EntryId) -> bool {
        self.shared.inner.lock().view.is_durable(id)
    }

    /// The last entry of each term among those kept.
    pub fn term_ends(&self) -> Vec<EntryId> {
        self.shared.inner.lock().view.term_ends().collect()
    }

    /// Records that entries below `index` were applied, so that they can be evicted from the cache.
    pub(crate) fn note_applied(&self, index: u64) {
        let mut inner = self.shared.inner.lock();
        inner.view.set_applied_next(index);
        let forgotten = inner.view.forget_read();
        drop(inner);
        drop(forgotten);
    }

    /// Limits the entries that stay in memory once they are durable. Others are read from the disk.
    pub(crate) fn set_affordable_cache(&self, bytes: usize) {
        let (mut inner, mut evicted) = (self.shared.inner.lock(), Vec::new());
        inner.view.affordable_bytes = Some(bytes);
        inner
            .view
            .evict(self.shared.options.cache_bytes_max, &mut evicted);
        drop(inner);
    }

    /// Selects entries of `start..end`: at least one, and about `bytes_max` bytes. The result stays
    /// valid across later changes to the log.
    pub fn find(&self, start: u64, end: u64, bytes_max: usize) -> Selection {
        let inner = self.shared.inner.lock();
        let plan = inner.view.plan(start, end, bytes_max);
        let file = |run: Run| (inner.files.get(&run.segment).cloned(), run);
        let on_disk = plan.runs.into_iter().map(file).collect();
        let folder = self.shared.folder.clone();
        Selection::new(on_disk, plan.cached, bytes_max, self.shared.seed, folder)
    }

    /// Returns the index after the entries that [`Log::find`] selects, if it leaves out some of `start..end` for their size.
    pub(crate) fn end_within(&self, start: u64, end: u64, bytes_max: usize) -> Option<u64> {
        let inner = self.shared.inner.lock();
        let plan = inner.view.plan(start, end, bytes_max);
        let cached = plan.cached.last().map(|entry| entry.id.index);
        let next = cached.or(plan.runs.last().map(|run| run.last))? + 1;
        (next < end && inner.view.id_at(next).is_some()).then_some(next)
    }

    /// Whether to accept new writes: `false` while the disk has no space for another segment and
    /// the current one is nearly full. Accepted writes have their space.
    pub(crate) fn has_space(&self) -> bool {
        *self.shared.space.borrow()
    }

    /// Notifies of changes of [`Log::has_space`].
    pub(crate) fn space(&self) -> watch::Receiver<bool> {
        self.shared.space.subscribe()
    }

    /// Notifies after each attempt to allocate a segment, after each removal, and every [`LogOptions::look_interval`].
    pub(crate) fn space_changes(&self) -> watch::Receiver<()> {
        self.shared.space_changes.subscribe()
    }

    /// The free space on the disk of the log or that of the snapshots, whichever has less. Blocks.
    pub(crate) fn free_bytes(&self) -> Option<u64> {
        let folders = self.shared.folders().into_iter();
        let rooms = folders.filter_map(|folder| self.shared.disk.room(&folder));
        rooms.map(|room| room.free).min()
    }

    /// The size of the disk of the log or of the snapshots, whichever is smaller.
    pub(crate) fn disk_size(&self) -> Option<u64> {
        let folders = self.shared.folders().into_iter();
        let rooms = folders.filter_map(|folder| self.shared.disk.room(&folder));
        rooms.map(|room| room.size).min()
    }

    /// Returns true if a write or the next segment has failed for lack of disk space.
    pub(crate) fn is_disk_full(&self) -> bool {
        let inner = self.shared.inner.lock();
        inner.lacks_room
            || inner.reserve.is_given_back()
            || inner.full.as_ref().is_some_and(StorageError::is_no_space)
    }

    pub(crate) fn segment_bytes(&self) -> u64 {
        self.shared.options.segment_bytes
    }

    /// The size of the segments that hold entries.
    pub(crate) fn bytes_on_disk(&self) -> u64 {
        self.shared.inner.lock().files.len() as u64 * self.segment_bytes()
    }

    /// The size of the segments that a purge up to `index` would remove.
    pub(crate) fn bytes_freed_by_purge(&self, index: u64) -> u64 {
        let inner = self.shared.inner.lock();
        let active = inner.files.keys().next_back().copied();
        let needed = inner.view.segment_after(index).or(active).unwrap_or(0);
        inner.files.range(..needed).count() as u64 * self.segment_bytes()
    }

    /// Releases the reserved disk space if the disk is full. Returns true if any was released.
    pub fn give_back(&self) -> bool {
        let lacks_space =
            |inner: &Inner| inner.full.as_ref().is_some_and(StorageError::is_no_space);
        let is_full = lacks_space(&self.shared.inner.lock());
        is_full && self.shared.give_back()
    }

    /// Makes the log fail if `file` is no longer at `path`.
    pub(crate) fn watch(&self, path: PathBuf, file: Arc<dyn File>) {
        self.shared.inner.lock().watched.push((path, file));
    }

    /// Writes the queued operations, seals the log and stops its threads. Blocks.
    pub fn close(&self) -> Result<(), StorageError> {
        self.end(Stop::Close);
        self.outcome()
    }

    /// Like [`Log::close`], without blocking.
    pub async fn finish(self: Arc<Self>) -> Result<(), StorageError> {
        let workers = match &mut *self.workers.lock() {
            Workers::Threads(_) => None,
            Workers::Tasks(workers) => Some(std::mem::take(workers)),
        };
        let Some(workers) = workers else {
            return tasks::blocking(move || self.close())
                .await
                .unwrap_or(Err(StorageError::Closed));
        };
        self.ask_to_end(Stop::Close);
        for worker in workers {
            // An aborted task has ended as well.
            worker.await.ok();
        }
        self.outcome()
    }

    fn outcome(&self) -> Result<(), StorageError> {
        let inner = self.shared.inner.lock();
        match &inner.failed {
            Some(error) => Err(error.clone()),
            None if inner.closed => Ok(()),
            None => Err(StorageError::Closed),
        }
    }

    fn ask_to_end(&self, stop: Stop) {
        {
            let mut inner = self.shared.inner.lock();
            inner.stop = inner.stop.or(Some(stop));
        }
        self.shared.work.wake();
        self.shared.room.notify_waiters();
    }

    fn end(&self, stop: Stop) {
        self.ask_to_end(stop);
        let Workers::Threads(threads) = &mut *self.workers.lock() else {
            return;
        };
        // The writer exits first, which stops the preparer.
        for thread in threads.drain(..) {
            if thread.join().is_err() {
                tracing::error!("a log thread panicked");
            }
        }
    }
}

impl Drop for Log {
    fn drop(&mut self) {
        self.end(Stop::Abandon);
    }
}

impl Inner {
    fn check_alive(&self) -> Result<(), StorageError> {
        match (&self.failed, self.stop) {
            (Some(error), _) => Err(error.clone()),
            (None, Some(_)) => Err(StorageError::Closed),
            (None, None) => Ok(()),
        }
    }
}

impl Shared {
    /// Records the first failure and stops the log. Returns that failure.
    fn fail(&self, error: StorageError) -> StorageError {
        let first = {
            let mut inner = self.inner.lock();
            if let Some(first) = &inner.failed {
                return first.clone();
            }
            inner.failed = Some(error.clone());
            error
        };
        tracing::error!(error = %first, "the log has failed; this server must stop");
        self.work.wake();
        self.room.notify_waiters();
        (self.on_fatal)(&first);
        first
    }

    /// Adds a job for the preparer.
    fn ask(&self, inner: &mut Inner, job: Job) {
        inner.jobs.push_back(job);
        self.chores.wake();
    }

    /// Releases the reserved disk space. Returns true if any was released.
    fn give_back(&self) -> bool {
        let file = {
            let mut inner = self.inner.lock();
            let file = inner.reserve.take();
            self.publish_space(&inner);
            file
        };
        // The preparer refills the reserve once there is free space.
        self.chores.wake();
        file.is_some_and(|file| self.release(&*file))
    }

    /// Empties the reserve file. Returns true if that succeeded.
    fn release(&self, file: &dyn File) -> bool {
        let emptied = reserve::empty(&*self.disk, &self.folder, file);
        if let Err(error) = &emptied {
            tracing::warn!(%error, "cannot release the reserved disk space");
        }
        emptied.is_ok()
    }

    /// Publishes whether there is space, if that has changed.
    fn publish_space(&self, inner: &Inner) {
        // A file descriptor may become free at any moment, so most of the current segment is used up first.
        let reserve_bytes = |error: &StorageError| match error.is_no_space() {
            true => self.options.reserve_bytes,
            false => self.options.reserve_bytes / 64,
        };
        let is_short = inner
            .full
            .as_ref()
            .is_some_and(|error| inner.remaining < reserve_bytes(error));
        let space = !is_short && !inner.lacks_room && !inner.reserve.is_given_back();
        self.space
            .send_if_modified(|known| std::mem::replace(known, space) != space);
    }
}

/// Free space of a segment after `offset`.
fn free_after(segment: &Segment, offset: u64) -> u64 {
    debug_assert!(offset >= SEGMENT_HEADER);
    segment.length.saturating_sub(offset)
}
