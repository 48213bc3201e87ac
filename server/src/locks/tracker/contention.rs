//! Contention statistics for the directories in which clients queue for a lock or an election.
//!
//! The index reports each contender that arrives or departs. The directory of etcd's `NAME/LEASE` keys is `etcd:NAME`, and
//! that of a semaphore is the one in which clients queue for a permit.
//!
//! Each directory is a metric label, so their number is bounded. A directory is tracked from its second contender on, and
//! releases its slot after it has been empty for a while.

use std::collections::BTreeMap;

use super::{Locks, Position, Queue, Tracked};
use crate::locks::names::{Access, parent_and_name, split_number};
use crate::locks::observe::Step;

/// How long an empty directory keeps its slot.
const IDLE_MS: i64 = 10 * 60 * 1000;
/// A directory with more contenders is not tracked. This bounds the scans of its queue.
const CONTENDERS_MAX: usize = 1_000;
/// A directory with a longer path is not tracked.
const PATH_BYTES_MAX: usize = 256;

/// The upper bounds of the buckets of wait times.
pub(crate) const WAIT_BOUNDS_MS: [u64; 8] = [1, 10, 100, 1_000, 10_000, 60_000, 600_000, 3_600_000];

/// The statistics of one directory.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Contention {
    pub(crate) contenders: usize,
    /// How often the head of the queue departed while another contender was waiting.
    pub(crate) handovers: u64,
    /// A histogram of the time that contenders took to reach the head of the queue.
    pub(crate) waits: [u64; WAIT_BOUNDS_MS.len() + 1],
    pub(crate) waited_ms: u64,
    changed_ms: i64,
}

#[derive(Debug, Default)]
pub(super) struct Directories {
    /// The number of slots; 0 disables the statistics.
    pub(super) max: usize,
    pub(super) tracked: BTreeMap<Box<str>, Contention>,
    /// The contenders that had to queue in a directory that could not be tracked.
    untracked: u64,
}

impl Locks {
    /// Returns the number of handovers in each tracked directory.
    pub fn handovers(&self, now_ms: i64) -> BTreeMap<Box<str>, u64> {
        let directories = self.contention(now_ms).0.into_iter();
        directories.map(|(path, it)| (path, it.handovers)).collect()
    }

    /// Returns the statistics of the tracked directories, and the number of contenders that have queued in others.
    pub(crate) fn contention(&self, now_ms: i64) -> (BTreeMap<Box<str>, Contention>, u64) {
        let directories = &mut self.tracker().directories;
        directories.remove_idle(now_ms);
        (directories.tracked.clone(), directories.untracked)
    }

    pub(crate) fn reset_contention(&self) {
        let directories = &mut self.tracker().directories;
        directories.tracked.clear();
        directories.untracked = 0;
    }
}

impl Directories {
    /// Counts the contender that was just inserted at `position`.
    pub(super) fn on_arrival(
        &mut self,
        lock: &str,
        queue: &mut Queue,
        position: &Position,
        step: &Step,
    ) {
        let arrival = queue.contenders.get(position);
        let Some((arrival, path)) = arrival.and_then(|it| Some((it, it.directory(lock)?))) else {
            return;
        };
        let Some(contention) = self.tracked.get_mut(path) else {
            if !step.is_complete {
                self.track(lock, queue, step);
            }
            return;
        };
        contention.contenders += 1;
        contention.changed_ms = contention.changed_ms.max(step.time_ms);
        if contention.contenders == 1 && step.is_new {
            contention.record_wait(arrival, step.time_ms);
        }
        if contention.contenders > CONTENDERS_MAX {
            self.tracked.remove(path);
        } else if !step.is_complete {
            queue.inherit_queue_time(position);
        }
    }

    /// Counts the contender that was just removed from `position`.
    pub(super) fn on_departure(
        &mut self,
        lock: &str,
        queue: &Queue,
        (position, departed): (&Position, &Tracked),
        step: &Step,
    ) {
        let path = departed.directory(lock);
        let Some(contention) = path.and_then(|path| self.tracked.get_mut(path)) else {
            return;
        };
        contention.contenders = contention.contenders.saturating_sub(1);
        contention.changed_ms = contention.changed_ms.max(step.time_ms);
        let ahead = queue
            .contenders
            .range::<Position, _>(..position)
            .next_back();
        let behind = queue.contenders.range::<Position, _>(position..).next();
        if step.is_new
            && ahead.is_none_or(|(_, it)| it.directory(lock) != path)
            && let Some((_, next)) = behind.filter(|(_, it)| it.directory(lock) == path)
        {
            contention.handovers += 1;
            contention.record_wait(next, step.time_ms);
        }
    }

    /// Starts to track the directory at the tail of `queue`, if it has at least two contenders and fits the limits.
    pub(super) fn track(&mut self, lock: &str, queue: &Queue, step: &Step) {
        let directories = || queue.contenders.values().map(|it| it.directory(lock));
        let mut tail = directories().rev();
        let Some(path) = tail.next().flatten() else {
            return;
        };
        if self.max == 0 || tail.next().flatten() != Some(path) || self.tracked.contains_key(path) {
            return;
        }
        if self.tracked.len() >= self.max && !step.is_complete {
            self.remove_idle(step.time_ms);
        }
        if self.tracked.len() >= self.max
            || queue.contenders.len() > CONTENDERS_MAX
            || path.len() > PATH_BYTES_MAX
        {
            self.untracked += u64::from(!step.is_complete);
            return;
        }
        let contention = Contention {
            contenders: directories().filter(|it| *it == Some(path)).count(),
            changed_ms: step.time_ms,
            ..Contention::default()
        };
        self.tracked.insert(path.into(), contention);
    }

    fn remove_idle(&mut self, now_ms: i64) {
        self.tracked
            .retain(|_, it| it.contenders > 0 || now_ms.saturating_sub(it.changed_ms) < IDLE_MS);
    }
}

impl Contention {
    /// Records the wait of a contender that has reached the head of the queue. Readers may have held the lock before that.
    fn record_wait(&mut self, head: &Tracked, now_ms: i64) {
        if let Some(queued_ms) = head.queued_ms
            && head.contender.style.access != Access::Shared
        {
            // A leader's clock may be behind its predecessor's.
            let waited_ms = u64::try_from(now_ms.saturating_sub(queued_ms)).unwrap_or(0);
            self.waits[WAIT_BOUNDS_MS.partition_point(|bound| *bound < waited_ms)] += 1;
            self.waited_ms += waited_ms;
        }
    }
}

impl Queue {
    /// Continues the wait of a candidate that moves forward to `position` in a leadership transfer. The candidate creates a
    /// znode with its own prefix and the leader's number, and then deletes its old znode.
    fn inherit_queue_time(&mut self, position: &Position) {
        fn prefix(position: &Position) -> Option<&str> {
            let (prefix, _) = split_number(&position.1)?;
            // Its latch key may change.
            let keyed = prefix.strip_suffix("-lock-").and_then(split_number);
            Some(
                keyed
                    .filter(|it| it.0.ends_with("-latch-"))
                    .map_or(prefix, |it| it.0),
            )
        }
        let mut contenders = self.contenders.range_mut::<Position, _>(position..);
        if let Some((_, moved)) = contenders.next()
            && let Some((_, old)) = contenders.find(|(other, _)| prefix(other) == prefix(position))
        {
            moved.queued_ms = old.queued_ms;
        }
    }
}

impl Tracked {
    /// Returns the directory in which this contender of `lock` is queued. Permits and single-owner locks have no queue.
    fn directory(&self, lock: &str) -> Option<&str> {
        let contender = &self.contender;
        if contender.style.access == Access::Permit || contender.path == lock {
            return None;
        }
        parent_and_name(&contender.path).map(|(directory, _)| directory)
    }
}
