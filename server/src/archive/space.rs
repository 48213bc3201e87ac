//! Decides what to delete from an archive when its disk is nearly full, and when to add a snapshot so that it can shrink in
//! small steps.

use std::collections::BTreeMap;

use crate::repair::history::chunk::Chunk;

/// A snapshot is due after this many times its size in chunks, so such snapshots add at most a quarter to the archive.
const CHUNK_BYTES_PER_SNAPSHOT_BYTE: u64 = 4;
/// It also waits for one part in this many of all chunks, which keeps the number of snapshots small.
const STEPS: u64 = 16;

/// The lengths of an archive's files.
#[derive(Debug, Default)]
pub(super) struct Sizes {
    /// By the last index that each covers.
    pub(super) snapshots: BTreeMap<u64, u64>,
    pub(super) chunks: BTreeMap<Chunk, u64>,
}

impl Sizes {
    /// The bytes that are not needed for the moments from the snapshot at `index` on.
    fn before(&self, index: u64) -> u64 {
        let chunks = self.chunks.iter().filter(|(chunk, _)| chunk.last <= index);
        let snapshots = self.snapshots.range(..index).map(|(_, bytes)| bytes);
        chunks.map(|(_, bytes)| bytes).chain(snapshots).sum()
    }

    /// Returns the oldest snapshot before which `missing_bytes` can be deleted, or `u64::MAX` if that takes all files. Returns
    /// `None` if even they are not enough.
    pub(super) fn cut(&self, missing_bytes: u64) -> Option<u64> {
        let mut cuts = self.snapshots.keys().copied().chain([u64::MAX]);
        cuts.find(|index| self.before(*index) >= missing_bytes)
    }

    /// Returns true if enough was archived since the last snapshot to add one of `bytes` at `index`.
    pub(super) fn is_snapshot_due(&self, index: u64, bytes: u64) -> bool {
        let archived = self.snapshots.keys().next_back().copied().unwrap_or(0);
        let is_between = |chunk: &Chunk| chunk.last > archived && chunk.first <= index;
        let between = self.chunks.iter().filter(|(chunk, _)| is_between(chunk));
        let between: u64 = between.map(|(_, bytes)| bytes).sum();
        index > archived
            && between >= bytes.saturating_mul(CHUNK_BYTES_PER_SNAPSHOT_BYTE)
            && between >= self.chunks.values().sum::<u64>() / STEPS
    }
}
