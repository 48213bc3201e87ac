//! A log file that never outgrows its bound: it becomes `FILE.1`, that `FILE.2` and so on, and the oldest goes.
//!
//! An error is for the caller to get round, never a reason to wait or to stop. The file is opened
//! again by itself later on, as a disk may be mounted or emptied meanwhile.

use std::ffi::OsString;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// How long a file that could not be opened is left alone.
const OPEN_AGAIN_AFTER: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub(super) struct LogFile {
    path: PathBuf,
    bytes_max: u64,
    /// Old files beside the one that is written to.
    kept: u32,
    open: Option<OpenFile>,
    not_before: Option<Instant>,
}

#[derive(Debug)]
struct OpenFile {
    file: File,
    bytes: u64,
    /// The last write has failed, perhaps in the middle of a line.
    is_torn: bool,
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
        let is_full = |open: &OpenFile| {
            open.bytes > 0 && open.bytes.saturating_add(line.len() as u64) > self.bytes_max
        };
        if self.open.as_ref().is_some_and(is_full) {
            self.rotate();
        }
        let open = self.opened()?;
        if open.is_torn {
            open.file.write_all(b"\n")?;
            open.is_torn = false;
        }
        let written = open.file.write_all(line);
        open.is_torn = written.is_err();
        open.bytes += line.len() as u64;
        written
    }

    /// Goes on in a new file, if somebody has moved this one away.
    pub(super) fn reopen(&mut self) {
        self.open = None;
        self.not_before = None;
    }

    fn opened(&mut self) -> io::Result<&mut OpenFile> {
        if let Some(open) = self.open.take() {
            return Ok(self.open.insert(open));
        }
        if self.not_before.is_some_and(|then| Instant::now() < then) {
            return Err(io::Error::other("the last attempt to open the file failed"));
        }
        self.not_before = Some(Instant::now() + OPEN_AGAIN_AFTER);
        let file = OpenOptions::new()
            .append(true)
            .create(true)
            .mode(0o640)
            .open(&self.path)?;
        let bytes = file.metadata()?.len();
        self.not_before = None;
        Ok(self.open.insert(OpenFile {
            file,
            bytes,
            is_torn: false,
        }))
    }

    /// What cannot be renamed is written to for longer: better a large file than none.
    fn rotate(&mut self) {
        let Some(open) = &mut self.open else {
            return;
        };
        // Another program may have cut it: `copytruncate` of logrotate does.
        if let Ok(found) = open.file.metadata()
            && found.len() < open.bytes
        {
            open.bytes = found.len();
            return;
        }
        for age in (1..self.kept).rev() {
            // Most are not there yet.
            let _ = fs::rename(aged(&self.path, age), aged(&self.path, age + 1));
        }
        let moved = match self.kept {
            0 => fs::remove_file(&self.path),
            _ => fs::rename(&self.path, aged(&self.path, 1)),
        };
        match moved {
            Ok(()) => self.open = None,
            Err(_) => open.bytes = 0,
        }
    }
}

fn aged(path: &Path, age: u32) -> PathBuf {
    let mut name = OsString::from(path);
    name.push(format!(".{age}"));
    name.into()
}
