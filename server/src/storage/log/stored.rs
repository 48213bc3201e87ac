//! Reads the entries of a log that is not open, a piece at a time.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::super::StorageError;
use super::super::data_dir::Identity;
use super::super::file::File;
use super::entry::checksum_seed;
use super::view::{Run, View};
use super::{EntryId, LogEntry, LogState, Segment, Selection};

/// About this many bytes of entries are in memory at a time.
const PIECE_BYTES: usize = 1 << 20;

/// A log as it was when it was found. Its files are open, so a later purge does not affect it.
#[derive(Debug)]
pub struct StoredLog {
    view: View,
    files: BTreeMap<u64, Arc<dyn File>>,
    seed: u32,
    folder: PathBuf,
}

impl StoredLog {
    pub(super) fn new(view: View, segments: &[Segment], folder: &Path, owner: Identity) -> Self {
        let file = |segment: &Segment| (segment.sequence, Arc::clone(&segment.file));
        Self {
            view,
            files: segments.iter().map(file).collect(),
            seed: checksum_seed(owner.cluster, owner.server),
            folder: folder.to_owned(),
        }
    }

    /// Where the log begins and ends.
    pub fn state(&self) -> LogState {
        self.view.checkpoint()
    }

    /// The index of the oldest entry, or of the next one if there is none.
    pub(crate) fn first_index(&self) -> u64 {
        self.view.first_index()
    }

    pub(crate) fn id_at(&self, index: u64) -> Option<EntryId> {
        self.view.id_at(index)
    }

    /// The entries from the index `next` on, in order. An error is the last item.
    pub fn entries(&self, next: u64) -> impl Iterator<Item = Result<LogEntry, StorageError>> {
        let mut next = Some(next);
        let pieces = std::iter::from_fn(move || {
            let plan = self.view.plan(next?, u64::MAX, PIECE_BYTES);
            let file = |run: Run| (self.files.get(&run.segment).cloned(), run);
            let (runs, folder) = (plan.runs.into_iter().map(file), self.folder.clone());
            let piece = Selection::new(runs.collect(), plan.cached, usize::MAX, self.seed, folder);
            let piece = piece.read();
            let last = piece.as_ref().ok().and_then(|entries| entries.last());
            next = last.and_then(|last| last.id.index.checked_add(1));
            Some(piece)
        });
        pieces.flat_map(|piece| {
            let error = piece.as_ref().err().cloned();
            piece.into_iter().flatten().map(Ok).chain(error.map(Err))
        })
    }
}
