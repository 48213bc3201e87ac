//! The log's contents as readers see them, including operations that are not durable yet.
//!
//! Plain data under the log's one lock. The newest entries are in memory (`cache`, without a gap up
//! to the last one), and `runs` has the places of older ones on disk. An entry leaves memory only
//! when it is durable, so each is in at least one of the two.

use std::collections::{BTreeMap, VecDeque};

use super::super::StorageError;
use super::entry::{Checkpoint, ENTRY_OVERHEAD, EntryId, LogEntry, SavedVote};

/// Maximum size of a run of consecutive batches, which are read together. Merging batches saves
/// memory when there are many small writes.
const RUN_BYTES_MAX: u64 = 64 << 10;
/// If the applier lags behind, entries stay in memory up to this multiple of the cache's bound.
/// Beyond that it reads from disk.
const LAG_FACTOR: usize = 4;
/// Bytes that stay cached even if no reader needs them, because a new leader starts with its last
/// entries. Kept small, because memory that is reused soon is still in the CPU cache.
const TAIL_BYTES: usize = 128 << 10;

/// Entries `first..=last` are in the batches at `offset..offset + length` of a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Run {
    pub(crate) first: u64,
    pub(crate) last: u64,
    pub(crate) segment: u64,
    pub(crate) offset: u64,
    pub(crate) length: u64,
}

#[derive(Debug, Default)]
pub(crate) struct View {
    pub(crate) vote: Option<SavedVote>,
    pub(crate) committed: Option<EntryId>,
    pub(crate) purged: Option<EntryId>,
    pub(crate) last: Option<EntryId>,
    /// The first index of each term: `(term, first index)`.
    terms: VecDeque<(u64, u64)>,
    runs: VecDeque<Run>,
    cache: VecDeque<LogEntry>,
    cache_bytes: usize,
    /// The cache limit imposed by available memory. Applies even if the applier lags.
    pub(crate) affordable_bytes: Option<usize>,
    /// Entries below this index are durable.
    durable_next: u64,
    /// Entries below this index were given to the applier.
    applied_next: u64,
    /// The next index that each [`Reader`](super::Reader) will request, by reader number.
    pub(crate) readers: BTreeMap<u64, u64>,
}

/// The locations of a range of entries.
#[derive(Debug, Default)]
pub(crate) struct Plan {
    /// To be read first, and only `first..=last` of each.
    pub(crate) runs: Vec<Run>,
    /// The entries that follow, from memory.
    pub(crate) cached: Vec<LogEntry>,
}

fn next_index(id: Option<EntryId>) -> u64 {
    id.map_or(0, |id| id.index + 1)
}

impl View {
    /// Starts with the combined effect of earlier segments.
    pub(crate) fn from_checkpoint(checkpoint: &Checkpoint) -> View {
        let mut view = View {
            vote: checkpoint.vote,
            committed: checkpoint.committed,
            purged: checkpoint.purged,
            last: checkpoint.last,
            ..View::default()
        };
        if let Some(last) = checkpoint.last
            && checkpoint.purged != Some(last)
        {
            view.terms
                .push_back((last.term, next_index(checkpoint.purged)));
        }
        view.durable_next = next_index(view.last);
        view
    }

    /// The current state of the log, which is also the next segment's checkpoint.
    pub(crate) fn checkpoint(&self) -> Checkpoint {
        Checkpoint {
            vote: self.vote,
            committed: self.committed,
            purged: self.purged,
            last: self.last,
        }
    }

    /// The index of the oldest entry, or of the next one if there is none.
    pub(crate) fn first_index(&self) -> u64 {
        let oldest = self.terms.front().map(|(_, first)| *first);
        oldest.unwrap_or_else(|| next_index(self.last))
    }

    /// Checks the next index. An empty log that was never purged may begin anywhere.
    pub(crate) fn check_next(&self, index: u64) -> Result<(), StorageError> {
        match self.last {
            Some(last) if last.index + 1 != index => Err(StorageError::Gap {
                expected: last.index + 1,
                found: index,
            }),
            _ => Ok(()),
        }
    }

    /// Adds an entry, which [`View::check_next`] accepted.
    pub(crate) fn push(&mut self, entry: LogEntry) {
        let id = entry.id;
        if self.terms.back().is_none_or(|(term, _)| *term != id.term) {
            self.terms.push_back((id.term, id.index));
        }
        self.last = Some(id);
        self.cache_bytes += ENTRY_OVERHEAD + entry.payload.len();
        self.cache.push_back(entry);
    }

    /// Whether a truncation to this entry is possible: not below purged entries, and not beyond the
    /// end.
    pub(crate) fn may_truncate(&self, keep: Option<EntryId>) -> bool {
        (next_index(self.purged)..=next_index(self.last)).contains(&next_index(keep))
    }

    /// Returns true if the log does not end before the purge point.
    pub(crate) fn is_possible(&self) -> bool {
        next_index(self.purged) <= next_index(self.last)
    }

    /// Drops the entries after `keep`. Returns the new last entry, or `None` if there was nothing
    /// to drop.
    pub(crate) fn truncate(&mut self, keep: Option<EntryId>) -> Option<Option<EntryId>> {
        let next = next_index(keep).max(next_index(self.purged));
        if next_index(self.last) <= next {
            return None;
        }
        self.durable_next = self.durable_next.min(next);
        self.applied_next = self.applied_next.min(next);
        while let Some(entry) = self.cache.pop_back_if(|entry| entry.id.index >= next) {
            self.cache_bytes -= ENTRY_OVERHEAD + entry.payload.len();
        }
        while self.runs.pop_back_if(|run| run.first >= next).is_some() {}
        if let Some(run) = self.runs.back_mut() {
            run.last = run.last.min(next - 1);
        }
        while self
            .terms
            .pop_back_if(|(_, first)| *first >= next)
            .is_some()
        {}
        self.last = match self.terms.back() {
            Some((term, _)) => Some(EntryId {
                term: *term,
                index: next - 1,
            }),
            None => self.purged,
        };
        Some(self.last)
    }

    /// Drops the entries up to `upto`. Returns whether there were any.
    pub(crate) fn purge(&mut self, upto: EntryId) -> bool {
        let next = upto.index + 1;
        if next <= next_index(self.purged) {
            return false;
        }
        self.purged = Some(upto);
        while let Some(entry) = self.cache.pop_front_if(|entry| entry.id.index < next) {
            self.cache_bytes -= ENTRY_OVERHEAD + entry.payload.len();
        }
        while self.runs.pop_front_if(|run| run.last < next).is_some() {}
        if let Some(run) = self.runs.front_mut() {
            run.first = run.first.max(next);
        }
        if next_index(self.last) <= next {
            self.last = Some(upto);
            self.terms.clear();
            self.durable_next = next;
        } else {
            while self.terms.get(1).is_some_and(|(_, first)| *first <= next) {
                self.terms.pop_front();
            }
            if let Some((_, first)) = self.terms.front_mut() {
                *first = (*first).max(next);
            }
        }
        true
    }

    /// Records where a durable batch has its entries. `limit` is the next index after the lowest
    /// truncation that is still queued.
    pub(crate) fn add_run(&mut self, mut run: Run, limit: u64, may_merge: bool) {
        run.first = run.first.max(next_index(self.purged));
        if run.last >= limit {
            if limit == 0 {
                return;
            }
            run.last = limit - 1;
        }
        if run.first > run.last {
            return;
        }
        self.durable_next = self.durable_next.max(run.last + 1);
        if let Some(before) = self.runs.back_mut()
            && may_merge
            && before.segment == run.segment
            && before.last + 1 == run.first
            && before.offset + before.length == run.offset
            && before.length + run.length <= RUN_BYTES_MAX
        {
            before.last = run.last;
            before.length += run.length;
        } else {
            self.runs.push_back(run);
        }
    }

    /// The segment with the oldest entry that is kept.
    pub(crate) fn oldest_segment(&self) -> Option<u64> {
        self.runs.front().map(|run| run.segment)
    }

    /// The segment with the oldest durable entry after `index`.
    pub(crate) fn segment_after(&self, index: u64) -> Option<u64> {
        let at = self.runs.partition_point(|run| run.last <= index);
        self.runs.get(at).map(|run| run.segment)
    }

    /// Records how far the applier has read.
    pub(crate) fn set_applied_next(&mut self, index: u64) {
        self.applied_next = self.applied_next.max(index);
    }

    /// Removes entries from memory until `bytes_max` holds. The caller frees them outside the lock.
    pub(crate) fn evict(&mut self, bytes_max: usize, evicted: &mut Vec<LogEntry>) {
        let affordable = self.affordable_bytes.unwrap_or(usize::MAX);
        let bytes_max = bytes_max.min(affordable / LAG_FACTOR);
        while self.cache_bytes > bytes_max {
            let lagging = self.cache_bytes > LAG_FACTOR.saturating_mul(bytes_max);
            let next = if lagging {
                self.durable_next
            } else {
                self.durable_next.min(self.applied_next)
            };
            let Some(entry) = self.cache.pop_front_if(|entry| entry.id.index < next) else {
                break;
            };
            self.cache_bytes -= ENTRY_OVERHEAD + entry.payload.len();
            evicted.push(entry);
        }
    }

    /// Evicts entries that are durable and were consumed by the applier and all readers, except for
    /// a short tail.
    pub(crate) fn forget_read(&mut self) -> Vec<LogEntry> {
        let readers = self.readers.values().copied();
        let next = readers.fold(self.durable_next.min(self.applied_next), u64::min);
        let mut forgotten = Vec::new();
        while self.cache_bytes > TAIL_BYTES
            && let Some(entry) = self.cache.pop_front_if(|entry| entry.id.index < next)
        {
            self.cache_bytes -= ENTRY_OVERHEAD + entry.payload.len();
            forgotten.push(entry);
        }
        forgotten
    }

    /// Keeps about `bytes_max` bytes of the newest entries in memory. Only for recovery, when every
    /// entry is on disk.
    pub(crate) fn keep_newest(&mut self, bytes_max: usize) {
        while self.cache_bytes > bytes_max
            && let Some(entry) = self.cache.pop_front()
        {
            self.cache_bytes -= ENTRY_OVERHEAD + entry.payload.len();
        }
    }

    /// Evicts all entries that are durable and were given to the applier. The caller frees them
    /// outside the lock.
    pub(crate) fn release(&mut self) -> VecDeque<LogEntry> {
        let next = self.durable_next.min(self.applied_next);
        let needed_from = self.cache.partition_point(|entry| entry.id.index < next);
        if needed_from == 0 {
            return VecDeque::new();
        }
        let needed = self.cache.split_off(needed_from);
        let bytes = needed
            .iter()
            .map(|entry| ENTRY_OVERHEAD + entry.payload.len());
        self.cache_bytes = bytes.sum();
        std::mem::replace(&mut self.cache, needed)
    }

    /// The id of the entry at `index`, if the log has it.
    pub(crate) fn id_at(&self, index: u64) -> Option<EntryId> {
        if self.purged.is_some_and(|purged| purged.index == index) {
            return self.purged;
        }
        if index >= next_index(self.last) || index < self.first_index() {
            return None;
        }
        let after = self.terms.partition_point(|(_, first)| *first <= index);
        let (term, _) = self.terms.get(after.checked_sub(1)?)?;
        Some(EntryId { term: *term, index })
    }

    /// Returns true if the log contains this entry and it is durable.
    pub(crate) fn is_durable(&self, id: EntryId) -> bool {
        id.index < self.durable_next && self.id_at(id.index) == Some(id)
    }

    /// The last entry of each term.
    pub(crate) fn term_ends(&self) -> impl Iterator<Item = EntryId> {
        let nexts = self.terms.iter().skip(1).map(|(_, first)| *first);
        let nexts = nexts.chain([next_index(self.last)]);
        self.terms
            .iter()
            .zip(nexts)
            .map(|((term, _), next)| EntryId {
                term: *term,
                index: next - 1,
            })
    }

    /// Locates the entries of `start..end`, as far as the log has them: at least one, and about
    /// `bytes_max` bytes.
    pub(crate) fn plan(&self, start: u64, end: u64, bytes_max: usize) -> Plan {
        let mut plan = Plan::default();
        let start = start.max(self.first_index());
        let end = end.min(next_index(self.last));
        if start >= end {
            return plan;
        }
        let mut left = bytes_max as u64;
        let cached_from = self.cache.front().map_or(end, |entry| entry.id.index);
        let mut next = start;
        let skip = self.runs.partition_point(|run| run.last < start);
        for run in self.runs.range(skip..) {
            if next >= end.min(cached_from) || (left == 0 && next > start) {
                break;
            }
            let last = run.last.min(end.min(cached_from) - 1);
            plan.runs.push(Run {
                first: next,
                last,
                ..*run
            });
            next = last + 1;
            left = left.saturating_sub(run.length);
        }
        if next < cached_from {
            return plan;
        }
        let skip = usize::try_from(next - cached_from).unwrap_or(usize::MAX);
        for entry in self.cache.range(skip.min(self.cache.len())..) {
            if entry.id.index >= end || (left == 0 && entry.id.index > start) {
                break;
            }
            left = left.saturating_sub((ENTRY_OVERHEAD + entry.payload.len()) as u64);
            plan.cached.push(entry.clone());
        }
        plan
    }
}
