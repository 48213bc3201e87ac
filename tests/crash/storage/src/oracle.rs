//! Derives the valid recovered states of a log and its snapshots from the requested changes.
//!
//! The log is one stream. The recovered state must be the state after some requested change, no
//! earlier than the last one reported as durable. So a vote never goes back, nothing acknowledged
//! is missing, and dropped entries do not return. A log state is stored as a few numbers, with a
//! hash chain over all entries in place of the entries.

use std::fmt::Debug;
use std::hash::{DefaultHasher, Hash, Hasher};

use quorate_server::storage::log::{EntryId, LogEntry, LogState, SavedVote};

use crate::crash_disk::place;
use crate::recording::Note;

/// The log after one change.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Moment {
    pub vote: Option<SavedVote>,
    pub purged: Option<EntryId>,
    pub last: Option<EntryId>,
    /// The hash chain up to the last purged entry.
    pub chain_purged: u64,
    /// The hash chain up to the last entry.
    pub chain: u64,
}

/// Extends a hash chain by one entry.
pub fn link(chain: u64, entry: &LogEntry) -> u64 {
    let mut hasher = DefaultHasher::new();
    (chain, entry.id, entry.kind, &entry.payload).hash(&mut hasher);
    hasher.finish()
}

/// An entry that the ensemble has committed.
#[derive(Clone, Debug)]
pub struct Committed {
    pub entry: LogEntry,
    /// The state digest after applying the entry.
    pub digest: u64,
}

/// The history of all requested changes.
#[derive(Clone, Debug)]
pub struct Oracle {
    /// The log states in order. After a restart, the recovered state is repeated.
    pub moments: Vec<Moment>,
    /// The committed entries, from index 0.
    pub committed: Vec<Committed>,
}

/// The states that may be recovered after a crash at one point of the recording.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Window {
    pub initialized: bool,
    /// The first and the last of the moments that may be recovered.
    pub first: usize,
    pub last: usize,
    /// The index of the newest completed snapshot.
    pub snapshot: Option<u64>,
    /// The highest index reported to the log as committed.
    pub committed: Option<u64>,
}

impl Window {
    /// Updates the window with a note from the recording.
    pub fn note(&mut self, note: Note) {
        match note {
            Note::Initialized => self.initialized = true,
            Note::Asked(moment) => self.last = self.last.max(moment),
            Note::Durable(moment) => self.first = self.first.max(moment),
            Note::Found(moment) => (self.first, self.last) = (moment, moment),
            Note::Snapshot(index) => self.snapshot = self.snapshot.max(Some(index)),
            Note::Committed(index) => self.committed = self.committed.max(Some(index)),
        }
    }
}

impl Default for Oracle {
    fn default() -> Self {
        Self {
            moments: vec![Moment::default()],
            committed: Vec::new(),
        }
    }
}

impl Oracle {
    /// Returns the state digest after a committed entry, or `None` if `id` is not committed.
    pub fn digest_after(&self, id: EntryId) -> Option<u64> {
        let committed = self.committed.get(place(id.index))?;
        (committed.entry.id == id).then_some(committed.digest)
    }

    /// Returns the first moment in `window` that matches the recovered log.
    ///
    /// # Errors
    ///
    /// Describes the differences if no moment matches.
    pub fn recognise(
        &self,
        window: &Window,
        found: &LogState,
        entries: &[LogEntry],
    ) -> Result<usize, String> {
        let mut reasons = Vec::new();
        for (number, moment) in (window.first..).zip(&self.moments[window.first..=window.last]) {
            match moment.check(found, entries) {
                Ok(()) => return Ok(number),
                Err(reason) => reasons.push(format!("{number}: {reason}")),
            }
        }
        let many = reasons.len();
        reasons.truncate(3);
        Err(format!(
            "the log is as it never was in {} to {} ({many} possible): {}",
            window.first,
            window.last,
            reasons.join("; ")
        ))
    }
}

impl Moment {
    fn check(&self, found: &LogState, entries: &[LogEntry]) -> Result<(), String> {
        check_same("vote", found.vote, self.vote)?;
        check_same("purged", found.purged, self.purged)?;
        check_same("last", found.last, self.last)?;
        let mut next = self.purged.map_or(0, |purged| purged.index + 1);
        for entry in entries {
            check_same("the next entry is", entry.id.index, next)?;
            next += 1;
        }
        let end = self.last.map_or(0, |last| last.index + 1);
        check_same("entries end before", next, end)?;
        match entries.iter().fold(self.chain_purged, link) == self.chain {
            true => Ok(()),
            false => Err("entries differ from those that were appended".to_owned()),
        }
    }
}

fn check_same<T: Copy + Debug + PartialEq>(
    what: &str,
    found: T,
    expected: T,
) -> Result<(), String> {
    match found == expected {
        true => Ok(()),
        false => Err(format!("{what} {found:?} instead of {expected:?}")),
    }
}
