//! The layout of an archive: one subdirectory for each ensemble, with copies of snapshot files and [chunks](Chunk).
//!
//! Committed entries and snapshots are the same on all servers, so several may write to one archive. Chunks may overlap.

use std::fs;
use std::path::{Path, PathBuf};

use super::HistoryError;
use super::chunk::Chunk;
use crate::storage::{StorageError, snapshots};

const PREFIX: &str = "quorate-archive-";

pub(crate) fn folder_of(root: &Path, cluster: u64) -> PathBuf {
    root.join(format!("{PREFIX}{cluster:016x}"))
}

fn cluster_of(folder: &Path) -> Option<u64> {
    let digits = folder.file_name()?.to_str()?.strip_prefix(PREFIX)?;
    u64::from_str_radix(digits, 16).ok()
}

/// The ensembles' subdirectories that `path` is or contains.
fn ensembles_at(path: &Path) -> Vec<(PathBuf, u64)> {
    let path = path.canonicalize().unwrap_or_else(|_| path.to_owned());
    if let Some(cluster) = cluster_of(&path) {
        return vec![(path, cluster)];
    }
    let folders = fs::read_dir(path).into_iter().flatten().flatten();
    let found = folders.filter_map(|entry| Some((entry.path(), cluster_of(&entry.path())?)));
    found.collect()
}

/// Returns true if `path` is a `quorate.archiveDir`, or one ensemble's subdirectory in it.
pub fn is_archive(path: &Path) -> bool {
    !ensembles_at(path).is_empty()
}

/// Returns the only ensemble's subdirectory and id.
pub(crate) fn find(path: &Path) -> Result<(PathBuf, u64), HistoryError> {
    let (mut found, path) = (ensembles_at(path), path.to_owned());
    match found.pop() {
        Some(only) if found.is_empty() => Ok(only),
        Some(_) => Err(HistoryError::SeveralEnsembles { path }),
        None => {
            let what = "this directory contains no archive".to_owned();
            Err(StorageError::Missing { path, what }.into())
        }
    }
}

/// The files of one ensemble's archive, in order.
#[derive(Debug, Default)]
pub(crate) struct Listing {
    /// The last index that each snapshot covers.
    pub(crate) snapshots: Vec<u64>,
    pub(crate) chunks: Vec<Chunk>,
}

impl Listing {
    pub(crate) fn read(folder: &Path) -> Result<Self, StorageError> {
        let mut listing = Self::default();
        for entry in fs::read_dir(folder).map_err(StorageError::during("list", folder))? {
            let name = entry
                .map_err(StorageError::during("list", folder))?
                .file_name();
            let name = name.to_string_lossy();
            listing.snapshots.extend(snapshots::index_of(&name));
            listing.chunks.extend(Chunk::of_name(&name));
        }
        listing.snapshots.sort_unstable();
        listing.chunks.sort_unstable();
        Ok(listing)
    }

    /// The last index up to which all entries after `index` are archived.
    pub(crate) fn reach(&self, index: u64) -> u64 {
        let extend = |reach: u64, chunk: &Chunk| match chunk.first <= reach.saturating_add(1) {
            true => reach.max(chunk.last),
            false => reach,
        };
        self.chunks.iter().fold(index, extend)
    }

    /// Counts the ranges of missing entries between the oldest snapshot and `upto`.
    pub(crate) fn gaps(&self, upto: u64) -> u64 {
        let Some(mut reach) = self.snapshots.first().copied() else {
            return 0;
        };
        let mut gaps = 0;
        for chunk in self.chunks.iter().take_while(|chunk| chunk.first <= upto) {
            gaps += u64::from(chunk.first > reach.saturating_add(1));
            reach = reach.max(chunk.last);
        }
        gaps + u64::from(reach < upto)
    }
}
