//! A log file with a size limit: a full file becomes `FILE.1`, that one `FILE.2`, and the oldest is deleted.
//!
//! The audit log and the server's log both use it. They differ in what a failed rotation means: the audit log reports it,
//! and the server's log keeps writing to the full file.

use std::ffi::OsString;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use super::ownership;

/// Only the server's own user and group may read a log.
pub(crate) const MODE: u32 = 0o640;

/// The current file of a log. After a rotation, the caller opens the next one.
#[derive(Debug)]
pub struct RotatingFile {
    pub(crate) path: PathBuf,
    pub(crate) bytes_max: u64,
    /// Number of rotated files to keep.
    pub(crate) kept: u32,
    /// The last line was not written to its end.
    pub(crate) is_torn: bool,
    file: File,
    bytes: u64,
}

impl RotatingFile {
    /// Opens or creates the file for appending.
    ///
    /// # Errors
    ///
    /// The operating system's.
    pub fn open(path: &Path, bytes_max: u64, kept: u32) -> io::Result<Self> {
        ownership::ensure_file(path, MODE);
        let mut options = OpenOptions::new();
        let file = options.append(true).create(true).mode(MODE).open(path)?;
        Ok(Self {
            path: path.to_owned(),
            bytes_max,
            kept,
            is_torn: false,
            bytes: file.metadata()?.len(),
            file,
        })
    }

    /// Appends whole lines. They begin on a new line even if the previous write was cut short.
    ///
    /// # Errors
    ///
    /// The operating system's.
    pub fn append(&mut self, lines: &[u8]) -> io::Result<()> {
        if self.is_torn {
            self.write(b"\n")?;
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

    /// Rotates the file if `lines` do not fit, and returns true if it has done so. A file that cannot be rotated stays in
    /// use for another `bytes_max` bytes, because a large log is better than none.
    pub fn try_rotate_for(&mut self, lines: &[u8]) -> bool {
        if !self.is_too_full_for(lines) {
            return false;
        }
        self.bytes = match self.file.metadata() {
            // Another program has truncated it, as logrotate's `copytruncate` does.
            Ok(found) if found.len() < self.bytes => found.len(),
            _ if self.rotate_over_older_files().is_ok() => return true,
            _ => 0,
        };
        false
    }

    /// An empty file accepts lines of any length.
    pub(crate) fn is_too_full_for(&self, lines: &[u8]) -> bool {
        self.bytes > 0 && self.bytes.saturating_add(lines.len() as u64) > self.bytes_max
    }

    /// Returns false if another program has moved or deleted the file.
    pub(crate) fn is_in_place(&self) -> bool {
        let id = |file: io::Result<fs::Metadata>| file.ok().map(|it| (it.dev(), it.ino()));
        let found = id(fs::metadata(&self.path));
        found.is_some() && found == id(self.file.metadata())
    }

    /// Fails if a rotated file cannot be renamed, so that it is not overwritten.
    pub(crate) fn rotate(&self) -> io::Result<()> {
        for age in (1..self.kept).rev() {
            match self.rename_rotated(age) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                _ => {}
            }
        }
        self.rename_current()
    }

    /// Overwrites a rotated file that cannot be renamed, so that the size limit holds.
    fn rotate_over_older_files(&self) -> io::Result<()> {
        for age in (1..self.kept).rev() {
            let _ = self.rename_rotated(age);
        }
        self.rename_current()
    }

    fn rename_rotated(&self, age: u32) -> io::Result<()> {
        fs::rename(self.rotated_path(age), self.rotated_path(age + 1))
    }

    fn rename_current(&self) -> io::Result<()> {
        match self.kept {
            0 => fs::remove_file(&self.path),
            _ => fs::rename(&self.path, self.rotated_path(1)),
        }
    }

    pub(crate) fn rotated_path(&self, age: u32) -> PathBuf {
        let mut name = OsString::from(&self.path);
        name.push(format!(".{age}"));
        name.into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Writes each line to a log that holds one line per file, and returns the names and contents of its files.
    fn log(path: &Path, kept: u32, lines: &[&str]) -> Vec<String> {
        let open = || RotatingFile::open(path, 3, kept).unwrap();
        let mut file = open();
        for line in lines {
            if file.try_rotate_for(line.as_bytes()) {
                file = open();
            }
            file.append(line.as_bytes()).unwrap();
        }
        let files = fs::read_dir(path.parent().unwrap()).unwrap().flatten();
        let files = files.filter_map(|file| {
            let text = fs::read_to_string(file.path()).ok()?;
            Some(format!("{}: {text}", file.file_name().display()))
        });
        let mut files = Vec::from_iter(files);
        files.sort();
        files
    }

    #[test]
    fn only_the_configured_number_of_rotated_files_is_kept() {
        for (kept, expected) in [
            (0, &["log: d\n"][..]),
            (2, &["log.1: c\n", "log.2: b\n", "log: d\n"]),
        ] {
            let dir = tempfile::tempdir().unwrap();
            let lines = ["a\n", "b\n", "c\n", "d\n"];
            assert_eq!(log(&dir.path().join("log"), kept, &lines), expected);
        }
    }

    #[test]
    fn a_file_that_cannot_be_rotated_stays_in_use() {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join("log.1")).unwrap();
        let files = log(&dir.path().join("log"), 1, &["a\n", "b\n"]);
        assert_eq!(files, ["log: a\nb\n"]);
    }

    #[test]
    fn an_older_file_that_cannot_be_renamed_does_not_lift_the_size_limit() {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join("log.2")).unwrap();
        let files = log(&dir.path().join("log"), 2, &["a\n", "b\n", "c\n"]);
        assert_eq!(files, ["log.1: b\n", "log: c\n"]);
    }

    #[test]
    fn a_file_that_another_program_has_truncated_is_not_rotated() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("log");
        let mut file = RotatingFile::open(&path, 3, 1).unwrap();
        file.append(b"a\n").unwrap();
        fs::write(&path, "").unwrap();
        assert!(!file.try_rotate_for(b"b\n"));
    }
}
