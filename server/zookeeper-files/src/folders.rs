//! Finds the snapshots and transaction logs in ZooKeeper's directories.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use quorate_protocol::Zxid;

use crate::error::LoadError;

/// The directory that ZooKeeper creates in `dataDir` and `dataLogDir`, named after its format
/// version.
pub const SUBFOLDER: &str = "version-2";

/// The name of [`SUBFOLDER`] while a fence takes its place, so that ZooKeeper cannot start after a migration.
pub const FENCED_SUBFOLDER: &str = "version-2-before-migration";

/// Returns the directory with ZooKeeper's files in a `dataDir` or `dataLogDir`, whether or not that is fenced.
pub fn subfolder(directory: &Path) -> PathBuf {
    let usual = directory.join(SUBFOLDER);
    match !usual.is_dir() && usual.symlink_metadata().is_ok() {
        true => directory.join(FENCED_SUBFOLDER),
        false => usual,
    }
}

/// ZooKeeper's `dataDir` and `dataLogDir` as configured; the files are in `version-2` below each.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Folders {
    /// `dataDir`, which holds the snapshots and the epoch files.
    pub data: PathBuf,
    /// `dataLogDir`, which holds the transaction logs. Equal to `data` if it is not configured.
    pub logs: PathBuf,
}

/// A snapshot or a log.
#[derive(Clone, Debug)]
pub(crate) struct DataFile {
    pub(crate) path: PathBuf,
    /// For a snapshot, the last transaction that it certainly includes. For a log, the first
    /// transaction.
    pub(crate) zxid: Zxid,
    pub(crate) bytes: u64,
    pub(crate) compression: Compression,
}

/// `snapshot.compression.method`, since 3.6.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Compression {
    None,
    Gzip,
    Snappy,
}

/// The data files of one server.
#[derive(Debug)]
pub(crate) struct Files {
    /// The directory with the snapshots and epoch files.
    pub(crate) folder: PathBuf,
    /// Sorted newest first.
    pub(crate) snapshots: Vec<DataFile>,
    /// Sorted oldest first.
    pub(crate) logs: Vec<DataFile>,
}

impl Files {
    /// Lists the files. Skips empty ones, which a server leaves if it crashes before writing to
    /// them.
    pub(crate) fn find(folders: &Folders) -> Result<Self, LoadError> {
        let folder = subfolder(&folders.data);
        let log_folder = subfolder(&folders.logs);
        let (mut snapshots, misplaced_logs) = list(&folder)?;
        let logs = if is_same(&folder, &log_folder) {
            misplaced_logs
        } else {
            let (misplaced, logs) = list(&log_folder)?;
            if let Some(file) = misplaced.into_iter().chain(misplaced_logs).next() {
                return Err(LoadError::Misplaced { file: file.path });
            }
            logs
        };
        snapshots.reverse();
        Ok(Self {
            folder,
            snapshots,
            logs,
        })
    }

    /// Returns the logs that may hold transactions after `zxid`.
    pub(crate) fn logs_after(&self, zxid: Zxid) -> &[DataFile] {
        let later = self
            .logs
            .partition_point(|log| log.zxid.0 <= zxid.0.saturating_add(1));
        &self.logs[later.saturating_sub(1)..]
    }
}

pub(crate) fn is_same(one: &Path, other: &Path) -> bool {
    one == other
        || matches!(
            (one.canonicalize(), other.canonicalize()),
            (Ok(one), Ok(other)) if one == other
        )
}

/// Lists the snapshots and the logs in a directory, each sorted by zxid.
fn list(folder: &Path) -> Result<(Vec<DataFile>, Vec<DataFile>), LoadError> {
    let (mut snapshots, mut logs) = (Vec::new(), Vec::new());
    let entries = match fs::read_dir(folder) {
        Ok(entries) => entries,
        Err(error) if is_no_folder(&error) => return Ok((snapshots, logs)),
        Err(error) => return Err(LoadError::io(folder)(error)),
    };
    for entry in entries {
        let path = entry.map_err(LoadError::io(folder))?.path();
        let Some((files, zxid, compression)) = path
            .file_name()
            .and_then(|name| name.to_str())
            .and_then(parse_name)
            .map(|(is_log, zxid, compression)| {
                let files = if is_log { &mut logs } else { &mut snapshots };
                (files, zxid, compression)
            })
        else {
            continue;
        };
        let metadata = fs::metadata(&path).map_err(LoadError::io(&path))?;
        if metadata.is_file() && metadata.len() > 0 {
            files.push(DataFile {
                path,
                zxid,
                bytes: metadata.len(),
                compression,
            });
        }
    }
    for files in [&mut snapshots, &mut logs] {
        files.sort_unstable_by(|one, other| (one.zxid, &one.path).cmp(&(other.zxid, &other.path)));
    }
    Ok((snapshots, logs))
}

/// Parses a file name into whether it is a log, its zxid and its compression.
fn parse_name(name: &str) -> Option<(bool, Zxid, Compression)> {
    let mut parts = name.split('.');
    let is_log = match parts.next()? {
        "log" => true,
        "snapshot" => false,
        _ => return None,
    };
    let zxid = Zxid(i64::from_str_radix(parts.next()?, 16).ok()?);
    let compression = match (is_log, parts.next()) {
        (_, None) => Compression::None,
        (false, Some("gz")) => Compression::Gzip,
        (false, Some("snappy")) => Compression::Snappy,
        // The file is still being written, or was renamed manually.
        _ => return None,
    };
    (zxid >= Zxid::ZERO && parts.next().is_none()).then_some((is_log, zxid, compression))
}

fn is_no_folder(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::NotFound | io::ErrorKind::NotADirectory
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parse_name_accepts_only_snapshot_and_log_names() {
        let (log, snapshot) = (true, false);
        for (name, expected) in [
            ("log.1f", Some((log, 0x1f, Compression::None))),
            ("snapshot.0", Some((snapshot, 0, Compression::None))),
            ("snapshot.a.gz", Some((snapshot, 10, Compression::Gzip))),
            (
                "snapshot.a.snappy",
                Some((snapshot, 10, Compression::Snappy)),
            ),
            ("snapshot.a.tmp", None),
            ("log.1.gz", None),
            ("log.-1", None),
            ("log", None),
            ("currentEpoch", None),
            ("snapshot.ffffffffffffffff", None),
        ] {
            let parsed = parse_name(name);
            let expected = expected.map(|(is_log, zxid, how)| (is_log, Zxid(zxid), how));
            assert_eq!(parsed, expected, "{name}");
        }
    }
}
