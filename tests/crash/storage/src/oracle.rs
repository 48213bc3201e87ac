//! The states in which a log and its snapshots may be found, worked out from what was asked for.
//!
//! The log is one stream: whatever is found must be what it was after some change that was asked for,
//! not before the last one of which somebody was told that it is durable. So a vote never goes back,
//! nothing acknowledged is missing, and what was dropped does not come back. A state of the log is kept
//! as a few numbers: a hash that chains all entries from the first one on stands for the entries.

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
    /// Of all entries up to the last purged one.
    pub chain_purged: u64,
    /// Of all entries up to the last one.
    pub chain: u64,
}

/// The hash of a chain with one more entry.
pub fn link(chain: u64, entry: &LogEntry) -> u64 {
    let mut hasher = DefaultHasher::new();
    (chain, entry.id, entry.kind, &entry.payload).hash(&mut hasher);
    hasher.finish()
}

/// An entry that the ensemble has committed.
#[derive(Clone, Debug)]
pub struct Committed {
    pub entry: LogEntry,
    /// Of the state after it.
    pub digest: u64,
}

/// All that was ever asked for.
#[derive(Clone, Debug)]
pub struct Oracle {
    /// In order. After a restart the one that was found comes again.
    pub moments: Vec<Moment>,
    /// From index 0 on.
    pub committed: Vec<Committed>,
}

/// The states that may be found at one place of the recording.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Window {
    pub initialized: bool,
    /// The first and the last of the moments that may be found.
    pub first: usize,
    pub last: usize,
    /// The newest snapshot that counts.
    pub snapshot: Option<u64>,
    /// The highest index that the log was told is committed.
    pub committed: Option<u64>,
}

impl Window {
    /// Takes in what is known from here on.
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
    /// The digest of the state after a committed entry; `None` if no such entry is.
    pub fn digest_after(&self, id: EntryId) -> Option<u64> {
        let committed = self.committed.get(place(id.index))?;
        (committed.entry.id == id).then_some(committed.digest)
    }

    /// Which moment it is that was found: the first that it can be.
    ///
    /// # Errors
    ///
    /// The state that was found instead.
    pub fn recognise(
        &self,
        window: &Window,
        found: &LogState,
        entries: &[LogEntry],
    ) -> Result<usize, String> {
        let mut reasons = Vec::new();
        for number in window.first..=window.last {
            match self.moments[number].check(found, entries) {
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
