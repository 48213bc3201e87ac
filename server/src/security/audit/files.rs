//! Chooses the file for each record, so that failed requests cannot rotate the record of changes away.
//!
//! Any client can cause failures, of any number and size. They may fill half of each file of the audit log. Further
//! failures go to a separate file, with its own rotation, until the audit log begins its next file.

use std::ffi::OsString;
use std::io;
use std::path::{Path, PathBuf};

use quorate_protocol::Zxid;

use super::file::LogFile;

/// Appended to the path of the audit log.
pub(crate) const OVERFLOW_SUFFIX: &str = ".failures";
/// Rotated overflow files that are kept.
const OVERFLOW_KEPT: u32 = 1;

pub(super) struct Files {
    main: LogFile,
    /// Created when it is first needed.
    overflow: Option<LogFile>,
    /// Failures that this process has written to the current main file.
    failure_bytes: u64,
}

/// Lines that are written together.
#[derive(Default)]
pub(super) struct Batch {
    main: Vec<u8>,
    overflow: Vec<u8>,
    /// The part of `main` that is failures.
    failure_bytes: u64,
}

impl Batch {
    pub(super) fn bytes(&self) -> usize {
        self.main.len() + self.overflow.len()
    }
}

impl Files {
    /// Opens the log, and returns the last zxid that it has recorded.
    pub(super) fn open(path: &Path, bytes_max: u64, kept: u32) -> io::Result<(Self, Option<Zxid>)> {
        let (main, last) = LogFile::open(path, bytes_max, kept)?;
        let (overflow, last_failure) = match overflow_path(path).exists() {
            true => open_overflow(&main).map(|(file, last)| (Some(file), last))?,
            false => (None, None),
        };
        let files = Self {
            main,
            overflow,
            failure_bytes: 0,
        };
        Ok((files, last.max(last_failure)))
    }

    pub(super) fn path(&self) -> &Path {
        &self.main.file.path
    }

    /// Adds the line that `write` produces to the batch.
    pub(super) fn add(
        &self,
        batch: &mut Batch,
        is_failure: bool,
        write: impl FnOnce(&mut Vec<u8>),
    ) {
        let start = batch.main.len();
        write(&mut batch.main);
        if !is_failure {
            return;
        }
        let failure_bytes = batch.failure_bytes + (batch.main.len() - start) as u64;
        match self.failure_bytes + failure_bytes <= self.main.file.bytes_max / 2 {
            true => batch.failure_bytes = failure_bytes,
            false => batch.overflow.extend(batch.main.drain(start..)),
        }
    }

    /// Writes the batch, and empties it even if that fails.
    pub(super) fn write(&mut self, batch: &mut Batch) -> io::Result<()> {
        let number = self.main.number;
        let main = self.main.append(&batch.main);
        if self.main.number != number {
            self.failure_bytes = 0;
        }
        self.failure_bytes += std::mem::take(&mut batch.failure_bytes);
        let overflow = self.append_overflow(&batch.overflow);
        batch.main.clear();
        batch.overflow.clear();
        main.and(overflow)
    }

    fn append_overflow(&mut self, lines: &[u8]) -> io::Result<()> {
        match &mut self.overflow {
            _ if lines.is_empty() => Ok(()),
            Some(file) => file.append(lines),
            none => none.insert(open_overflow(&self.main)?.0).append(lines),
        }
    }
}

fn open_overflow(main: &LogFile) -> io::Result<(LogFile, Option<Zxid>)> {
    LogFile::open(
        &overflow_path(&main.file.path),
        main.file.bytes_max,
        OVERFLOW_KEPT,
    )
}

fn overflow_path(main: &Path) -> PathBuf {
    let mut name = OsString::from(main);
    name.push(OVERFLOW_SUFFIX);
    name.into()
}
