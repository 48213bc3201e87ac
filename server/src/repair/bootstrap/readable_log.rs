//! Reads as much of a log as possible, damaged or not.
//!
//! An intact log is read as at a start. From a damaged one every complete batch is taken, and
//! applying its entries stops at the first missing one.

use std::collections::BTreeMap;

use crate::repair::offline::Folders;
use crate::storage::StorageError;
use crate::storage::log::inspect::{Batch, Item, Outlook};
use crate::storage::log::{EntryId, LogEntry, LogState};

/// Returns also why a server would not start with this log. Entries may be missing in between then.
pub(super) fn read_log(folders: &Folders) -> Result<(Outlook, Option<StorageError>), StorageError> {
    let damage = match folders.whole_log() {
        Err(damage @ (StorageError::Damaged { .. } | StorageError::Missing { .. })) => damage,
        // Another server's log, a later format, or a disk error is no damage.
        whole => return Ok((whole?, None)),
    };
    let mut found = Found::default();
    folders.scan(|batch| found.add(batch))?;
    let outlook = Outlook {
        state: found.log,
        entries: found.entries.into_values().collect(),
        torn: None,
        useless: Vec::new(),
        is_sealed: false,
    };
    Ok((outlook, Some(damage)))
}

#[derive(Default)]
struct Found {
    log: LogState,
    entries: BTreeMap<u64, LogEntry>,
}

impl Found {
    fn add(&mut self, batch: &Batch) {
        for item in &batch.items {
            match item {
                Item::Entry(entry) => {
                    // The truncation before it was in a batch that cannot be read.
                    self.entries.split_off(&entry.id.index);
                    self.entries.insert(entry.id.index, entry.clone());
                    self.log.last = Some(entry.id);
                }
                Item::Truncated(last) => {
                    self.entries
                        .split_off(&last.map_or(0, |last| last.index + 1));
                    self.log.last = *last;
                }
                Item::Purged(upto) => self.purge(Some(*upto)),
                Item::Repeated(state) => {
                    let purged = self.log.purged;
                    self.log = LogState { purged, ..*state };
                    self.purge(state.purged);
                }
                Item::Committed(upto) => self.log.committed = Some(*upto),
                Item::Vote(vote) => self.log.vote = Some(*vote),
            }
        }
    }

    fn purge(&mut self, upto: Option<EntryId>) {
        if let Some(upto) = upto {
            self.entries = self.entries.split_off(&(upto.index + 1));
            self.log.purged = self.log.purged.max(Some(upto));
        }
    }
}
