//! Which files there are.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use quorate_protocol::Zxid;

use crate::error::LoadError;

/// ZooKeeper creates this folder in `dataDir` and `dataLogDir`. The name has the version of its
/// formats.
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
    /// `dataDir`: the snapshots, and the epochs.
    pub data: PathBuf,
    /// `dataLogDir`: the transaction logs. The same as `data` if it is not set.
    pub logs: PathBuf,
}

/// A snapshot or a log.
#[derive(Clone, Debug)]
pub(crate) struct DataFile {
    pub(crate) path: PathBuf,
    /// Of a snapshot: the last transaction that is in it for certain. Of a log: the first one.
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

/// All that a server has.
#[derive(Debug)]
pub(crate) struct Files {
    /// Where snapshots and epochs are.
    pub(crate) folder: PathBuf,
    /// The newest first.
    pub(crate) snapshots: Vec<DataFile>,
    /// The oldest first.
    pub(crate) logs: Vec<DataFile>,
}

impl Files {
    /// Lists the files. Empty ones are left out: a server died before it wrote into them.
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

    /// The logs that may hold what comes after `zxid`.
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

/// Snapshots and logs by their zxids.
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

/// Whether it is a log, its zxid, and how it is compressed.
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
        // Being written, or renamed by hand.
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
    fn names_say_what_a_file_is() {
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
