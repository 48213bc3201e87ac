//! The file of `--log-file`, which is opened when the first line is written.
//!
//! An error is for the caller to get round, never a reason to wait or to stop. The file is opened
//! again by itself later on, as a disk may be mounted or emptied meanwhile.

use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use quorate_server::system::rotating_file::RotatingFile;

/// How long a file that could not be opened is left alone.
const OPEN_AGAIN_AFTER: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub(super) struct LogFile {
    path: PathBuf,
    bytes_max: u64,
    /// Old files beside the one that is written to.
    kept: u32,
    open: Option<RotatingFile>,
    not_before: Option<Instant>,
}

impl LogFile {
    pub(super) fn new(path: PathBuf, bytes_max: u64, kept: u32) -> Self {
        Self {
            path,
            bytes_max,
            kept,
            open: None,
            not_before: None,
        }
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Appends one line, which ends in a line break.
    pub(super) fn write(&mut self, line: &[u8]) -> io::Result<()> {
        self.open.take_if(|open| open.try_rotate_for(line));
        self.opened()?.append(line)
    }

    /// Goes on in a new file, if somebody has moved this one away.
    pub(super) fn reopen(&mut self) {
        self.open = None;
        self.not_before = None;
    }

    fn opened(&mut self) -> io::Result<&mut RotatingFile> {
        if let Some(open) = self.open.take() {
            return Ok(self.open.insert(open));
        }
        if self.not_before.is_some_and(|then| Instant::now() < then) {
            return Err(io::Error::other("the last attempt to open the file failed"));
        }
        self.not_before = Some(Instant::now() + OPEN_AGAIN_AFTER);
        let open = RotatingFile::open(&self.path, self.bytes_max, self.kept)?;
        self.not_before = None;
        Ok(self.open.insert(open))
    }
}
