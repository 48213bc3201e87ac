//! Reads the files of a backup, when it is made and when it is checked: with their checksums, and somebody who watches.

use std::io::{self, Read};
use std::ops::ControlFlow;

use crate::repair::offline::Part;
use crate::storage::file::File as _;

/// Bytes to read or write at a time.
pub(super) const PIECE: usize = 256 << 10;

/// How far a backup is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// Bytes done.
    pub done: u64,
    /// Bytes in total.
    pub total: u64,
}

/// Told of the progress from time to time, and may stop the work.
pub(super) struct Watcher<'a> {
    pub(super) progress: Progress,
    pub(super) watch: &'a mut dyn FnMut(Progress) -> ControlFlow<()>,
}

impl<'a> Watcher<'a> {
    pub(super) fn new(total: u64, watch: &'a mut dyn FnMut(Progress) -> ControlFlow<()>) -> Self {
        let progress = Progress { done: 0, total };
        Self { progress, watch }
    }
}

/// Why a file was not read to its end. An [`io::Error`] carries it, past the program that packs the files.
#[derive(Debug, thiserror::Error)]
pub(super) enum Unread {
    #[error("stopped")]
    Stopped,
    #[error("{0}")]
    Failed(io::Error),
}

/// Reads the stored part of a file.
pub(super) struct Reader<'a, 'b> {
    part: &'a Part,
    offset: u64,
    pub(super) crc32c: u32,
    watcher: &'a mut Watcher<'b>,
}

impl<'a, 'b> Reader<'a, 'b> {
    pub(super) fn new(part: &'a Part, watcher: &'a mut Watcher<'b>) -> Self {
        Self {
            part,
            offset: 0,
            crc32c: 0,
            watcher,
        }
    }
}

impl Read for Reader<'_, '_> {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        let left = usize::try_from(self.part.stored - self.offset).unwrap_or(usize::MAX);
        let length = left.min(bytes.len());
        let read = match self.part.read_some_at(&mut bytes[..length], self.offset) {
            Ok(0) if length > 0 => Err(io::ErrorKind::UnexpectedEof.into()),
            read => read,
        };
        let read = read.map_err(|error| match error.kind() {
            io::ErrorKind::Interrupted => error,
            _ => io::Error::other(Unread::Failed(error)),
        })?;
        self.crc32c = crc32c::crc32c_append(self.crc32c, &bytes[..read]);
        self.offset += read as u64;
        let watcher = &mut *self.watcher;
        watcher.progress.done += read as u64;
        match (watcher.watch)(watcher.progress) {
            ControlFlow::Continue(()) => Ok(read),
            ControlFlow::Break(()) => Err(io::Error::other(Unread::Stopped)),
        }
    }
}
