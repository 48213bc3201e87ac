//! The writing worker: it writes a batch, syncs, calls completions, and repeats.
//!
//! A batch is written only after the sync of the previous one has returned, which recovery relies
//! on. Only a write that fails for lack of disk space is retried. Completions are called in the
//! order of their operations.

use std::collections::{BTreeMap, VecDeque};
use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::MutexGuard;
use tokio::time::Instant;

use super::super::StorageError;
use super::super::data_dir::Identity;
use super::super::file::{Disk, File, write_all_at};
use super::entry::{BatchBuffer, Checkpoint, EntryId, LogEntry, Place, checksum_seed};
use super::preparer::Job;
use super::recovery::{self, Recovered};
use super::segment::{self, NewSegment, SEGMENT_HEADER, Segment};
use super::signal::{Signal, run_on_this_thread};
use super::view::{Run, View};
use super::{Completion, ENTRY_OVERHEAD, Inner, Operation, Queue, Shared, Stop, free_after};

/// A batch within these entry and byte limits is not worth a thread switch if the previous batch
/// took at most `BRIEF`. Larger batches go to the writer's thread, so that new requests are read
/// while the disk syncs.
const BRIEF_ENTRIES_MAX: usize = 8;
const BRIEF_BYTES_MAX: usize = 64 << 10;
const BRIEF: Duration = Duration::from_millis(1);

/// The position of the next batch, and the state before it.
pub(crate) struct Position {
    segment: Segment,
    offset: u64,
    sequence: u64,
    previous: u32,
    /// Whether the last batch is a seal.
    sealed: bool,
    /// The combined effect of all batches so far.
    state: Checkpoint,
}

/// The open segments, by sequence.
pub(crate) type Files = BTreeMap<u64, Arc<dyn File>>;

impl Position {
    /// Also returns the readers' view.
    pub(crate) fn from_recovered(recovered: Recovered) -> (Position, View, Files) {
        let Recovered {
            view,
            segments,
            offset,
            next_sequence,
            previous,
            sealed,
            ..
        } = recovered;
        let files = segments
            .iter()
            .map(|(sequence, segment)| (*sequence, segment.file.clone()));
        let files = files.collect();
        let segment = segments
            .into_values()
            .next_back()
            .expect("recovery found a batch, so there is a segment that holds it");
        let state = view.checkpoint();
        let position = Position {
            segment,
            offset,
            sequence: next_sequence,
            previous,
            sealed,
            state,
        };
        (position, view, files)
    }

    pub(crate) fn used(&self) -> u64 {
        self.offset
    }

    pub(crate) fn remaining(&self) -> u64 {
        free_after(&self.segment, self.offset)
    }
}

/// Creates a log that holds only a seal, which distinguishes an empty log from a lost one.
pub(crate) fn create(
    disk: &dyn Disk,
    folder: &Path,
    identity: Identity,
    segment_bytes: u64,
    purged: Option<EntryId>,
) -> Result<(), StorageError> {
    refuse_existing(disk, folder)?;
    let mut segment_file = NewSegment::begin(disk, folder, identity, 1, segment_bytes)?;
    segment_file.zero(disk, segment_bytes)?;
    let segment = segment_file.finish(disk)?;
    let mut batch = BatchBuffer::default();
    batch.clear();
    batch.insert_checkpoint(&Checkpoint {
        purged,
        last: purged,
        ..Checkpoint::default()
    });
    let seed = checksum_seed(identity.cluster, identity.server);
    let place = Place {
        seed,
        segment: 1,
        sequence: 1,
        previous: 0,
    };
    let (bytes, _) = batch.finish(place, true);
    let failed = |operation| StorageError::during(operation, &segment.path);
    write_all_at(&*segment.file, bytes, SEGMENT_HEADER).map_err(failed("write"))?;
    segment.file.sync_data().map_err(failed("sync"))
}

/// Fails if a directory without an identity has a non-empty log, and removes empty segments. An
/// interrupted first startup leaves at most one segment with one batch.
pub(super) fn refuse_existing(disk: &dyn Disk, folder: &Path) -> Result<(), StorageError> {
    let names = disk
        .list(folder)
        .map_err(StorageError::during("list", folder))?;
    for name in names {
        let Some(sequence) = segment::parse_name(&name) else {
            continue;
        };
        let path = folder.join(&name);
        if !recovery::holds_nothing(disk, &path, sequence)? {
            return Err(StorageError::damaged(&path, 0, super::DATA_GONE));
        }
        segment::remove_if_there(disk, &path)?;
    }
    disk.sync_folder(folder)
        .map_err(StorageError::during("sync", folder))
}

pub(crate) struct Writer {
    shared: Arc<Shared>,
    position: Position,
    batch: BatchBuffer,
    /// Operations taken from the callers and not written yet.
    queue: Queue,
    /// The number of entries that are left of the first append in the queue.
    partial: Option<(usize, Box<dyn Completion>)>,
    current: Current,
    /// Whether the last batch was small, and the disk fast.
    was_brief: bool,
    /// The removal of all segments with a lower sequence has been scheduled.
    removed_below: u64,
}

/// What the writer does next.
enum Work {
    /// Write the queue that it has taken.
    Queue,
    Seal,
    /// Free these entries and the writer's buffers.
    Release(VecDeque<LogEntry>),
    End(End),
}

/// The effects of the batch under construction.
#[derive(Default)]
struct Current {
    first: Option<u64>,
    last: u64,
    bytes: usize,
    entries: u64,
    truncations: usize,
    purges: usize,
    done: Vec<Box<dyn Completion>>,
    /// The state once this batch is durable.
    state: Checkpoint,
}

/// Why the worker has ended.
enum End {
    Closed,
    Abandoned,
    Failed(StorageError),
}

impl Inner {
    /// Returns true if the writer is idle and the queued operations would be quick to write.
    pub(super) fn is_brief(&self) -> bool {
        let writer = self.idle_writer.as_ref();
        writer.is_some_and(|writer| writer.was_brief)
            && self.queue.entries.len() <= BRIEF_ENTRIES_MAX
            && self.queued_bytes <= BRIEF_BYTES_MAX
            && self.check_alive().is_ok()
    }
}

impl Shared {
    /// Waits for a wakeup, for at most `patience`, and lets other threads borrow the writer
    /// meanwhile. Returns the writer, and whether the wait timed out with no batch written.
    fn idle<'a>(
        &'a self,
        mut inner: MutexGuard<'_, Inner>,
        writer: Box<Writer>,
        patience: Option<Duration>,
    ) -> impl Future<Output = (Box<Writer>, bool)> + Send + use<'a> {
        let sequence = writer.position.sequence;
        // A simulated task keeps the writer, so that killing the task drops it. Stored in `inner`,
        // the writer would keep the shared state alive through a reference cycle.
        let kept = match self.work {
            Signal::Thread(_) => inner.idle_writer.replace(writer),
            Signal::Task(_) => Some(writer),
        };
        inner.resting = patience.is_none();
        let wait = self.work.wait(inner, patience);
        async move {
            let timed_out = wait.await;
            let mut kept = kept;
            loop {
                let wait = {
                    let mut inner = self.inner.lock();
                    let writer = kept.take().or_else(|| inner.idle_writer.take());
                    inner.resting = writer.is_none();
                    if let Some(writer) = writer {
                        let nothing_came = timed_out && writer.position.sequence == sequence;
                        return (writer, nothing_came);
                    }
                    self.work.wait(inner, None)
                };
                wait.await;
            }
        }
    }

    /// Writes the queue on this thread, or wakes the writer's thread if the work is no longer
    /// brief.
    pub(super) fn write_here(&self) {
        let mut inner = self.inner.lock();
        inner.is_writer_claimed = false;
        let is_brief = inner.is_brief();
        if let Some(mut writer) = inner.idle_writer.take_if(|_| is_brief) {
            std::mem::swap(&mut writer.queue, &mut inner.queue);
            MutexGuard::unlocked(&mut inner, || {
                run_on_this_thread(async {
                    // The writer's thread sees the failure and fails all waiting operations.
                    if let Err(End::Failed(error)) = writer.work(Work::Queue).await {
                        self.fail(error);
                    }
                });
            });
            inner.idle_writer = Some(writer);
        }
        // A thread that sleeps without a timeout would never seal the log.
        if inner.resting || !inner.queue.operations.is_empty() || inner.check_alive().is_err() {
            self.work.wake();
        }
    }

    /// Waits until a write that failed for lack of disk space is worth retrying. Any other `error`
    /// is final.
    async fn make_room(&self, error: StorageError) -> Result<(), End> {
        if !error.is_no_space() {
            return Err(End::Failed(error));
        }
        let is_first = !std::mem::replace(&mut self.inner.lock().lacks_room, true);
        if is_first {
            tracing::error!(%error, "log writes are waiting for free disk space");
        }
        if self.give_back() {
            return Ok(());
        }
        let wait = {
            let inner = self.inner.lock();
            match (&inner.failed, inner.stop) {
                (Some(error), _) => return Err(End::Failed(error.clone())),
                (None, Some(Stop::Abandon)) => return Err(End::Abandoned),
                // Space may never become free, and this write was not acknowledged.
                (None, Some(Stop::Close)) => return Err(End::Failed(error)),
                (None, None) => self.work.wait(inner, Some(self.options.space_retry)),
            }
        };
        wait.await;
        Ok(())
    }
}

impl Writer {
    pub(crate) fn new(shared: Arc<Shared>, position: Position) -> Writer {
        Writer {
            shared,
            position,
            batch: BatchBuffer::default(),
            queue: Queue::default(),
            partial: None,
            current: Current::default(),
            was_brief: false,
            removed_below: 0,
        }
    }

    pub(crate) async fn run(mut self) {
        let shared = self.shared.clone();
        self.remove_purged(&mut shared.inner.lock());
        self.ask_for_next_segment(&mut shared.inner.lock());
        let mut writer = Box::new(self);
        let mut nothing_came = false;
        let end = loop {
            let work = {
                let mut inner = shared.inner.lock();
                match writer.next_work(&mut inner, std::mem::take(&mut nothing_came)) {
                    ControlFlow::Continue(work) => Ok((writer, work)),
                    ControlFlow::Break(patience) => Err(shared.idle(inner, writer, patience)),
                }
            };
            match work {
                Ok((back, work)) => {
                    writer = back;
                    if let Err(end) = writer.work(work).await {
                        break end;
                    }
                }
                Err(idle) => (writer, nothing_came) = idle.await,
            }
        };
        shared.inner.lock().writer_ended = true;
        shared.chores.wake();
        let error = match end {
            End::Closed => {
                shared.inner.lock().closed = true;
                return;
            }
            End::Abandoned => StorageError::Closed,
            End::Failed(error) => shared.fail(error),
        };
        writer.fail_all(&error);
    }

    /// Returns the next work, or how long to wait for some.
    fn next_work(
        &mut self,
        inner: &mut Inner,
        nothing_came: bool,
    ) -> ControlFlow<Option<Duration>, Work> {
        let Checkpoint {
            committed, last, ..
        } = self.position.state;
        // The format has no record for an empty commit position.
        let is_noted = so_far(inner.view.committed, last).is_none_or(|now| Some(now) == committed);
        let all_said = self.position.sealed && is_noted;
        ControlFlow::Continue(match (&inner.failed, inner.stop) {
            (Some(error), _) => Work::End(End::Failed(error.clone())),
            (None, Some(Stop::Abandon)) => Work::End(End::Abandoned),
            _ if !inner.queue.operations.is_empty() => {
                std::mem::swap(&mut self.queue, &mut inner.queue);
                Work::Queue
            }
            (None, Some(Stop::Close)) if all_said => Work::End(End::Closed),
            (None, Some(Stop::Close)) => Work::Seal,
            _ if nothing_came && !all_said => Work::Seal,
            _ if !all_said => return ControlFlow::Break(Some(self.shared.options.seal_after)),
            // Free the memory left by a burst, which would otherwise stay until the next write.
            _ => match inner.view.release() {
                released if released.is_empty() => return ControlFlow::Break(None),
                released => {
                    inner.queue = Queue::default();
                    Work::Release(released)
                }
            },
        })
    }

    async fn work(&mut self, work: Work) -> Result<(), End> {
        match work {
            Work::Queue => {
                while self.partial.is_some() || !self.queue.operations.is_empty() {
                    self.start_batch();
                    self.fill_batch();
                    self.write_batch(false).await?;
                }
                Ok(())
            }
            Work::Seal => {
                self.start_batch();
                self.write_batch(true).await
            }
            Work::Release(entries) => {
                drop(entries);
                self.queue = Queue::default();
                self.batch = BatchBuffer::default();
                Ok(())
            }
            Work::End(end) => Err(end),
        }
    }

    fn start_batch(&mut self) {
        self.batch.clear();
        self.current.first = None;
        self.current.bytes = 0;
        self.current.entries = 0;
        self.current.truncations = 0;
        self.current.purges = 0;
        self.current.state = self.position.state;
    }

    /// Encodes operations until the batch is full or a truncation has to start the next one.
    fn fill_batch(&mut self) {
        loop {
            if let Some((left, done)) = self.partial.take() {
                let left = self.fill_entries(left);
                if left > 0 {
                    self.partial = Some((left, done));
                    return;
                }
                self.current.done.push(done);
            }
            if self.batch.length() >= self.shared.options.batch_bytes_max {
                return;
            }
            // Entries ascend within a batch, so a truncation has to come first.
            if self.current.first.is_some()
                && matches!(self.queue.operations.front(), Some(Operation::Truncate(_)))
            {
                return;
            }
            match self.queue.operations.pop_front() {
                None => return,
                Some(Operation::Append { count, done }) => self.partial = Some((count, done)),
                Some(Operation::Vote(vote, done)) => {
                    self.batch.push_vote(vote);
                    self.current.state.vote = Some(vote);
                    self.current.done.push(done);
                }
                Some(Operation::Truncate(last)) => {
                    self.batch.push_truncate(last);
                    self.current.state.last = last;
                    self.current.truncations += 1;
                }
                Some(Operation::Purge(upto)) => {
                    self.batch.push_purge(upto);
                    self.current.purges += 1;
                    self.current.state.purged = Some(upto);
                    if self
                        .current
                        .state
                        .last
                        .is_none_or(|last| last.index <= upto.index)
                    {
                        self.current.state.last = Some(upto);
                    }
                }
            }
        }
    }

    /// Encodes entries until the batch is full. Returns how many are left.
    fn fill_entries(&mut self, mut left: usize) -> usize {
        while left > 0 {
            let Some(entry) = self.queue.entries.pop_front() else {
                return 0;
            };
            self.push_entry(&entry);
            left -= 1;
            if self.batch.length() >= self.shared.options.batch_bytes_max {
                break;
            }
        }
        left
    }

    fn push_entry(&mut self, entry: &LogEntry) {
        self.batch.push_entry(entry);
        self.current.first = self.current.first.or(Some(entry.id.index));
        self.current.last = entry.id.index;
        self.current.state.last = Some(entry.id);
        self.current.bytes += ENTRY_OVERHEAD + entry.payload.len();
        self.current.entries += 1;
    }

    /// Makes the batch durable and publishes it.
    async fn write_batch(&mut self, seal: bool) -> Result<(), End> {
        let started = Instant::now();
        let committed = {
            let mut inner = self.shared.inner.lock();
            inner.writing_since = Some(started);
            // While a truncation or a snapshot's purge is pending, the entries on disk may differ
            // from the committed ones.
            match inner.truncations.len() > self.current.truncations
                || inner.purges > self.current.purges
            {
                true => self.current.state.committed,
                false => inner.view.committed,
            }
        };
        let committed = so_far(committed, self.current.state.last);
        if committed != self.current.state.committed
            && let Some(committed) = committed
        {
            self.batch.push_committed(committed);
            self.current.state.committed = Some(committed);
        }
        if self.batch.is_empty() && !seal {
            self.shared.inner.lock().writing_since = None;
            self.complete();
            return Ok(());
        }
        if self.batch.length_on_disk() > self.position.remaining() {
            self.next_segment().await?;
        }
        let offset = self.position.offset;
        let (length, sync) = self.write(seal).await?;
        self.position.offset += length;
        self.position.sequence += 1;
        self.position.sealed = seal;
        self.position.state = self.current.state;
        self.publish(offset, length, started.elapsed(), sync);
        Ok(())
    }

    /// Writes and syncs the batch. Returns its length and the duration of the sync.
    async fn write(&mut self, seal: bool) -> Result<(u64, Duration), End> {
        let Position {
            segment,
            offset,
            sequence,
            previous,
            ..
        } = &mut self.position;
        let place = Place {
            seed: self.shared.seed,
            segment: segment.sequence,
            sequence: *sequence,
            previous: *previous,
        };
        let (bytes, checksum) = self.batch.finish(place, seal);
        // Retrying after a lack of space is safe: unlike a failed sync, it has dropped no data.
        while let Err(error) = write_all_at(&*segment.file, bytes, *offset) {
            let error = StorageError::io("write", &segment.path, error);
            self.shared.make_room(error).await?;
        }
        let sync_started = Instant::now();
        let mut begins = true;
        while let Some(span) = self.shared.disk.sync_takes(begins) {
            self.shared.work.sleep(span).await;
            begins = false;
        }
        let synced = segment.file.sync_data();
        synced
            .map_err(StorageError::during("sync", &segment.path))
            .map_err(End::Failed)?;
        *previous = checksum;
        Ok((bytes.len() as u64, sync_started.elapsed()))
    }

    /// Makes the durable batch visible to readers, evicts entries and calls the completions.
    fn publish(&mut self, offset: u64, length: u64, busy: Duration, sync: Duration) {
        let mut evicted = Vec::new();
        self.was_brief = busy <= BRIEF && self.current.entries <= BRIEF_ENTRIES_MAX as u64;
        let shared = self.shared.clone();
        let mut inner = shared.inner.lock();
        inner.writing_since = None;
        let lacked_room = std::mem::take(&mut inner.lacks_room);
        inner.stats.batches += 1;
        inner.stats.bytes += length;
        inner.stats.busy += busy;
        inner.stats.busy_max = inner.stats.busy_max.max(busy);
        let sync_us = u64::try_from(sync.as_micros()).unwrap_or(u64::MAX);
        inner.stats.syncs.record(sync_us);
        inner.recent_syncs = [inner.recent_syncs[1], sync];
        if self.current.entries > 0 {
            inner.stats.entries.record(self.current.entries);
        }
        inner.truncations.drain(..self.current.truncations);
        inner.purges -= self.current.purges;
        if let Some(first) = self.current.first {
            let run = Run {
                first,
                last: self.current.last,
                segment: self.position.segment.sequence,
                offset,
                length,
            };
            let limit = inner.truncations.iter().copied().min().unwrap_or(u64::MAX);
            inner
                .view
                .add_run(run, limit, self.current.truncations == 0);
        }
        inner.queued_bytes -= self.current.bytes;
        (inner.used, inner.remaining) = (self.position.used(), self.position.remaining());
        inner
            .view
            .evict(shared.options.cache_bytes_max, &mut evicted);
        if inner.full.is_some() || lacked_room {
            shared.publish_space(&inner);
        }
        self.remove_purged(&mut inner);
        drop(inner);
        self.complete();
        shared.room.notify_waiters();
    }

    /// Schedules the removal of the segments before the oldest entry, once every purge and truncation is durable.
    ///
    /// A purge is never repeated, so this checks the log's state instead of the last batch. Otherwise, the segments would
    /// stay after a crash, or if a truncation was queued when the purge became durable.
    fn remove_purged(&mut self, inner: &mut Inner) {
        if inner.view.purged.is_none() || inner.purges > 0 || !inner.truncations.is_empty() {
            return;
        }
        let active = self.position.segment.sequence;
        let oldest = inner.view.oldest_segment().unwrap_or(active).min(active);
        let purged: Vec<u64> = inner
            .files
            .range(self.removed_below..)
            .map(|(sequence, _)| *sequence)
            .take_while(|sequence| *sequence < oldest)
            .collect();
        if !purged.is_empty() {
            self.removed_below = oldest;
            self.shared.ask(inner, Job::Remove(purged));
        }
    }

    fn complete(&mut self) {
        let mut done = self.current.done.drain(..).peekable();
        while let Some(completion) = done.next() {
            let next_says_more = done.peek().is_some_and(|next| next.is_watermark());
            if !(completion.is_watermark() && next_says_more) {
                completion.complete(Ok(()));
            }
        }
    }

    /// Continues in the next segment, and waits for it if necessary: on a full disk until there is
    /// space. The batch gets a checkpoint, so that earlier segments can be deleted later.
    async fn next_segment(&mut self) -> Result<(), End> {
        self.batch.insert_checkpoint(&self.position.state);
        let needed = SEGMENT_HEADER + self.batch.length_on_disk();
        let shared = self.shared.clone();
        let segment = loop {
            let wait = {
                let mut inner = shared.inner.lock();
                if let Some(error) = &inner.failed {
                    return Err(End::Failed(error.clone()));
                }
                if inner.stop == Some(Stop::Abandon) {
                    return Err(End::Abandoned);
                }
                // Space may never become free, and these writes were not acknowledged.
                if let (Some(_), Some(error)) = (inner.stop, &inner.full) {
                    return Err(End::Failed(error.clone()));
                }
                match inner.spare.take() {
                    Some(spare) if spare.length >= needed => {
                        inner.starved = false;
                        inner.files.insert(spare.sequence, spare.file.clone());
                        break spare;
                    }
                    Some(spare) => {
                        // A segment for an unusually long entry has that entry's size.
                        let job = Job::Prepare {
                            sequence: spare.sequence,
                            length: needed.next_multiple_of(SEGMENT_HEADER),
                        };
                        shared.ask(&mut inner, job);
                    }
                    None => {}
                }
                inner.starved = true;
                shared.work.wait(inner, None)
            };
            wait.await;
        };
        self.position.segment = segment;
        self.position.offset = SEGMENT_HEADER;
        self.ask_for_next_segment(&mut shared.inner.lock());
        Ok(())
    }

    /// A log that began with a short segment doubles the length each time, so that the next segment is ready in time.
    fn ask_for_next_segment(&self, inner: &mut Inner) {
        let doubled = self.position.segment.length.saturating_mul(2);
        let job = Job::Prepare {
            sequence: self.position.segment.sequence + 1,
            length: self.shared.options.segment_bytes.min(doubled),
        };
        self.shared.ask(inner, job);
    }

    /// Fails all waiting operations.
    fn fail_all(&mut self, error: &StorageError) {
        let rest = {
            let mut inner = self.shared.inner.lock();
            inner.stop = inner.stop.or(Some(Stop::Abandon));
            std::mem::take(&mut inner.queue)
        };
        self.shared.room.notify_waiters();
        let partial = self.partial.take().map(|(_, done)| done);
        let queued = self.queue.operations.drain(..).chain(rest.operations);
        let queued = queued.filter_map(|operation| match operation {
            Operation::Append { done, .. } | Operation::Vote(_, done) => Some(done),
            Operation::Truncate(_) | Operation::Purge(_) => None,
        });
        for done in self.current.done.drain(..).chain(partial).chain(queued) {
            done.complete(Err(error.clone()));
        }
    }
}

/// Clamps the commit position to this log's last entry. A leader may learn from its followers that
/// an entry is committed before its own disk has it. If that position were written, recovery could
/// mistake another entry at that index for committed.
fn so_far(committed: Option<EntryId>, last: Option<EntryId>) -> Option<EntryId> {
    match (committed, last) {
        (Some(committed), Some(last)) if committed.index > last.index => Some(last),
        _ => committed,
    }
}
