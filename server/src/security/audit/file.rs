//! The audit log's file: lines are appended, and a file that has grown too long makes room for a new one.
//!
//! `audit.log.1` is the newest of those that were set aside. Somebody else may move the file, as logrotate does: a new one begins
//! then.

use std::ffi::OsString;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Read as _, Seek as _, SeekFrom, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use quorate_protocol::Zxid;

/// The last records are looked for a zxid. A path may have a megabyte, but the last of so many has not.
const TAIL_BYTES: u64 = 256 << 10;

pub(super) struct LogFile {
    path: PathBuf,
    file: File,
    bytes: u64,
    pub(super) bytes_max: u64,
    kept: u32,
    /// How many files have been begun since the log was opened.
    number: u64,
    /// The last line was not written to its end.
    is_torn: bool,
}

impl LogFile {
    /// Opens the file, and returns the zxid of its last record that has one.
    pub(super) fn open(path: &Path, bytes_max: u64, kept: u32) -> io::Result<(Self, Option<Zxid>)> {
        if let Some(folder) = path
            .parent()
            .filter(|folder| !folder.as_os_str().is_empty())
        {
            fs::DirBuilder::new()
                .recursive(true)
                .mode(0o750)
                .create(folder)?;
        }
        let mut file = create(path)?;
        let bytes = file.metadata()?.len();
        file.seek(SeekFrom::Start(bytes.saturating_sub(TAIL_BYTES)))?;
        let mut tail = Vec::new();
        (&mut file).take(TAIL_BYTES).read_to_end(&mut tail)?;
        let log = Self {
            path: path.to_owned(),
            file,
            bytes,
            bytes_max,
            kept,
            number: 0,
            is_torn: tail.last().is_some_and(|last| *last != b'\n'),
        };
        let last = match last_zxid(&tail) {
            // The file has just been set aside.
            None => fs::read(log.aside(1))
                .ok()
                .and_then(|tail| last_zxid(&tail)),
            found => found,
        };
        Ok((log, last))
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Changes whenever a new file begins.
    pub(super) fn number(&self) -> u64 {
        self.number
    }

    /// Appends whole lines.
    pub(super) fn append(&mut self, lines: &[u8]) -> io::Result<()> {
        // The end of a log is no reason to begin a new file.
        if lines.is_empty() {
            return Ok(());
        }
        let has_moved = fs::metadata(&self.path)
            .and_then(|there| Ok((there.ino(), there.dev()) != identity(&self.file)?))
            .unwrap_or(true);
        if has_moved {
            self.begin()?;
        } else if self.bytes > 0 && self.bytes + lines.len() as u64 > self.bytes_max {
            self.set_aside()?;
            self.begin()?;
        }
        if self.is_torn {
            self.write(b"\n")?;
            self.is_torn = false;
        }
        self.write(lines)
    }

    fn write(&mut self, mut rest: &[u8]) -> io::Result<()> {
        while !rest.is_empty() {
            match self.file.write(rest) {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(written) => {
                    self.bytes += written as u64;
                    self.is_torn = rest[written - 1] != b'\n';
                    rest = &rest[written..];
                }
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    fn begin(&mut self) -> io::Result<()> {
        self.file = create(&self.path)?;
        self.number += 1;
        self.bytes = self.file.metadata()?.len();
        self.is_torn = false;
        Ok(())
    }

    fn set_aside(&self) -> io::Result<()> {
        for number in (1..self.kept).rev() {
            match fs::rename(self.aside(number), self.aside(number + 1)) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                _ => {}
            }
        }
        fs::rename(&self.path, self.aside(1))
    }

    fn aside(&self, number: u32) -> PathBuf {
        let mut name: OsString = self.path.clone().into();
        name.push(format!(".{number}"));
        name.into()
    }
}

/// Only the server's own user and group may read it.
fn create(path: &Path) -> io::Result<File> {
    let mut options = OpenOptions::new();
    options.read(true).append(true).create(true).mode(0o640);
    options.open(path)
}

fn identity(file: &File) -> io::Result<(u64, u64)> {
    file.metadata().map(|file| (file.ino(), file.dev()))
}

fn last_zxid(tail: &[u8]) -> Option<Zxid> {
    tail.rsplit(|byte| *byte == b'\n').find_map(|line| {
        let record: serde_json::Value = serde_json::from_slice(line).ok()?;
        let digits = record.get("zxid")?.as_str()?.strip_prefix("0x")?;
        i64::from_str_radix(digits, 16).ok().map(Zxid)
    })
}
