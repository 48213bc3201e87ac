//! Reads the entries of a history in order, a piece at a time, from a server's log or from the chunks of an archive.

use std::path::{Path, PathBuf};

use super::chunk::Chunk;
use crate::storage::StorageError;
use crate::storage::log::{LogEntry, StoredLog};

type Item = Result<LogEntry, StorageError>;

#[derive(Debug)]
pub(super) enum Entries {
    Log {
        log: Box<StoredLog>,
        /// Entries from this index on are not part of the history.
        end: u64,
    },
    Archive {
        folder: PathBuf,
        cluster: u64,
        /// Ordered by their first index.
        chunks: Vec<Chunk>,
    },
}

impl Entries {
    /// The first and the last index, if there is any entry.
    pub(super) fn span(&self) -> Option<(u64, u64)> {
        match self {
            Self::Log { log, end } => {
                let last = log.state().last?.index.min(end.checked_sub(1)?);
                Some((log.first_index(), last)).filter(|(first, last)| first <= last)
            }
            Self::Archive { chunks, .. } => {
                let last = chunks.iter().map(|chunk| chunk.last).max()?;
                Some((chunks.first()?.first, last))
            }
        }
    }

    /// Yields each entry from the index `next` on once. Indexes jump at a gap. An error stands for entries that cannot be
    /// read; an archive continues after them.
    pub(super) fn starting_at(&self, next: u64) -> Box<dyn Iterator<Item = Item> + '_> {
        match self {
            Self::Log { log, end } => {
                let is_history = |item: &Item| !matches!(item, Ok(it) if it.id.index >= *end);
                Box::new(log.entries(next).take_while(is_history))
            }
            Self::Archive {
                folder,
                cluster,
                chunks,
            } => Box::new(Chunks {
                folder,
                cluster: *cluster,
                chunks,
                next,
                read: Vec::new().into_iter(),
                damage: None,
            }),
        }
    }

    /// Reads every chunk, including those that others overlap.
    pub(super) fn verify(&self) -> Result<(), StorageError> {
        let Self::Archive {
            folder,
            cluster,
            chunks,
        } = self
        else {
            return Ok(());
        };
        let mut read = chunks.iter().map(|chunk| chunk.read(folder, *cluster));
        read.try_for_each(|entries| entries.map(drop))
    }
}

struct Chunks<'a> {
    folder: &'a Path,
    cluster: u64,
    /// Those that were not read yet.
    chunks: &'a [Chunk],
    next: u64,
    read: std::vec::IntoIter<LogEntry>,
    /// The last index of a chunk that cannot be read, and why. It matters only if no other chunk has its entries.
    damage: Option<(u64, StorageError)>,
}

impl Iterator for Chunks<'_> {
    type Item = Item;

    fn next(&mut self) -> Option<Item> {
        loop {
            if let Some(entry) = self.read.find(|entry| entry.id.index >= self.next) {
                self.next = entry.id.index + 1;
                return Some(Ok(entry));
            }
            self.damage.take_if(|(last, _)| *last < self.next);
            if self.chunks.first().is_none_or(|it| it.first > self.next)
                && let Some((_, error)) = self.damage.take()
            {
                return Some(Err(error));
            }
            let chunk = *self.chunks.split_off_first()?;
            if chunk.last >= self.next {
                match chunk.read(self.folder, self.cluster) {
                    Ok(entries) => self.read = entries.into_iter(),
                    Err(error) => self.damage = Some((chunk.last, error)),
                }
            }
        }
    }
}
