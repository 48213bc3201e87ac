//! The audit log file: append-only, and rotated by size.
//!
//! `audit.log.1` is the newest rotated file. If another program such as logrotate moves the file, a new file is
//! started.

use std::fs::{self, OpenOptions};
use std::io::{self, Read as _, Seek as _, SeekFrom};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

use quorate_protocol::Zxid;

use crate::system::ownership;
use crate::system::rotating_file::{MODE, RotatingFile};

/// How much of the end of the file is searched for the last zxid. A path can be a megabyte long, but the last records
/// are assumed to be shorter.
const TAIL_BYTES: u64 = 256 << 10;

pub(super) struct LogFile {
    pub(super) file: RotatingFile,
    /// How many new files have been started since the log was opened.
    pub(super) number: u64,
}

impl LogFile {
    /// Opens the file, and returns the zxid of its last record that has one.
    pub(super) fn open(path: &Path, bytes_max: u64, kept: u32) -> io::Result<(Self, Option<Zxid>)> {
        if let Some(folder) = path
            .parent()
            .filter(|folder| !folder.as_os_str().is_empty())
        {
            ownership::create_directories(folder, 0o750)?;
        }
        let tail = read_tail(path)?;
        // The newest records must survive a rotation.
        let mut file = RotatingFile::open(path, bytes_max, kept.max(1))?;
        file.is_torn = tail.last().is_some_and(|last| *last != b'\n');
        // Without a zxid, the file may just have been rotated.
        let last = last_zxid(&tail).or_else(|| last_zxid(&fs::read(file.rotated_path(1)).ok()?));
        Ok((Self { file, number: 0 }, last))
    }

    /// Appends whole lines.
    pub(super) fn append(&mut self, lines: &[u8]) -> io::Result<()> {
        // Do not start a new file for an empty write, such as the last one at shutdown.
        if lines.is_empty() {
            return Ok(());
        }
        if !self.file.is_in_place() {
            self.begin()?;
        } else if self.file.is_too_full_for(lines) {
            self.file.rotate()?;
            self.begin()?;
        }
        self.file.append(lines)
    }

    fn begin(&mut self) -> io::Result<()> {
        self.file = RotatingFile::open(&self.file.path, self.file.bytes_max, self.file.kept)?;
        self.number += 1;
        Ok(())
    }
}

/// Reads the end of the file, creating the file if it is missing.
fn read_tail(path: &Path) -> io::Result<Vec<u8>> {
    ownership::ensure_file(path, MODE);
    let mut options = OpenOptions::new();
    options.read(true).append(true).create(true).mode(MODE);
    let mut file = options.open(path)?;
    let bytes = file.metadata()?.len();
    file.seek(SeekFrom::Start(bytes.saturating_sub(TAIL_BYTES)))?;
    let mut tail = Vec::new();
    file.take(TAIL_BYTES).read_to_end(&mut tail)?;
    Ok(tail)
}

fn last_zxid(tail: &[u8]) -> Option<Zxid> {
    tail.rsplit(|byte| *byte == b'\n').find_map(|line| {
        let record: serde_json::Value = serde_json::from_slice(line).ok()?;
        let digits = record.get("zxid")?.as_str()?.strip_prefix("0x")?;
        i64::from_str_radix(digits, 16).ok().map(Zxid)
    })
}
