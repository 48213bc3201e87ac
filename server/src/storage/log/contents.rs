//! Reads a segment in pieces, as it is long and mostly zeros.

use std::path::Path;

use super::super::StorageError;
use super::super::file::{File, read_exact_at, resize_zeroed};

/// Bytes to read at a time, at least; a whole number of sectors.
pub(crate) const PIECE: usize = 128 << 10;

/// A file of which the last piece stays in memory.
#[derive(Debug)]
pub(crate) struct Contents<'a> {
    file: &'a dyn File,
    path: &'a Path,
    length: u64,
    piece: Vec<u8>,
    /// The offset of the piece in the file.
    from: u64,
}

impl<'a> Contents<'a> {
    pub(crate) fn new(file: &'a dyn File, path: &'a Path, length: u64) -> Self {
        Self {
            file,
            path,
            length,
            piece: Vec::new(),
            from: 0,
        }
    }

    /// Returns `length` bytes from `offset` on, or fewer at the end of the file.
    pub(crate) fn read(&mut self, offset: u64, length: usize) -> Result<&[u8], StorageError> {
        let left = self.length.saturating_sub(offset);
        let left = usize::try_from(left).unwrap_or(usize::MAX);
        let length = length.min(left);
        if offset < self.from || offset + length as u64 > self.from + self.piece.len() as u64 {
            resize_zeroed(&mut self.piece, length.max(PIECE).min(left));
            read_exact_at(self.file, &mut self.piece, offset)
                .map_err(StorageError::during("read", self.path))?;
            self.from = offset;
        }
        let start = usize::try_from(offset - self.from).unwrap_or(usize::MAX);
        Ok(&self.piece[start..start + length])
    }
}
