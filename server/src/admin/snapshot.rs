//! A snapshot in ZooKeeper's format, of a server that runs: what the `restore` of ZooKeeper 3.9 takes.

use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;

use quorate_protocol::Zxid;
use quorate_state::StateView;
use quorate_zookeeper_files::{ExportError, export_for_restore};

/// In the data directory, while a snapshot is written.
const UNFINISHED: &str = "admin-snapshot.tmp";

/// It has no name any more, and is gone when it has been read.
#[derive(Debug)]
pub(super) struct Snapshot {
    pub(super) file: File,
    pub(super) bytes: u64,
    pub(super) last_zxid: Zxid,
}

/// Why there is none.
#[derive(Debug, thiserror::Error)]
pub(super) enum SnapshotError {
    #[error(transparent)]
    Export(#[from] ExportError),
    #[error("cannot store the snapshot in dataDir: {0}")]
    Folder(#[from] io::Error),
}

/// Writes what `view` has. Takes as long as the disk does. One at a time.
pub(super) fn take(view: &StateView, data_dir: &Path) -> Result<Snapshot, SnapshotError> {
    let folder = data_dir.join(UNFINISHED);
    // A process that was killed may have left one.
    remove(&folder)?;
    DirBuilder::new().mode(0o700).create(&folder)?;
    let written = export_for_restore(view, &folder.join("snapshot")).map_err(SnapshotError::from);
    let snapshot = written.and_then(|exported| {
        let file = File::open(&exported.file)?;
        Ok(Snapshot {
            bytes: file.metadata()?.len(),
            last_zxid: exported.last_zxid,
            file,
        })
    });
    remove(&folder)?;
    snapshot
}

fn remove(folder: &Path) -> io::Result<()> {
    match fs::remove_dir_all(folder) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}
