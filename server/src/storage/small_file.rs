//! Reads and atomically replaces files that fit in memory, on any [`Disk`].

use std::io;
use std::path::Path;

use super::StorageError;
use super::file::{Disk, read_exact_at, write_all_at};

/// Larger files are read only this far, so that a misplaced file cannot exhaust the memory.
const BYTES_MAX: u64 = 1 << 20;

/// Returns `None` if the file does not exist.
pub(crate) fn read(disk: &dyn Disk, path: &Path) -> Result<Option<Vec<u8>>, StorageError> {
    let file = match disk.open(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        opened => opened.map_err(StorageError::during("open", path))?,
    };
    let length = file.length().map_err(StorageError::during("read", path))?;
    let mut bytes = vec![0; usize::try_from(length.min(BYTES_MAX)).unwrap_or_default()];
    read_exact_at(&*file, &mut bytes, 0).map_err(StorageError::during("read", path))?;
    Ok(Some(bytes))
}

/// Writes `<path>.tmp` and renames it. The contents and the name are durable when this returns.
pub(crate) fn write(disk: &dyn Disk, path: &Path, bytes: &[u8]) -> Result<(), StorageError> {
    let failed = |operation| StorageError::during(operation, path);
    let temporary = path.with_extension("tmp");
    super::log::remove_if_there(disk, &temporary)?;
    let file = disk.create(&temporary).map_err(failed("create"))?;
    write_all_at(&*file, bytes, 0).map_err(failed("write"))?;
    file.sync_all().map_err(failed("sync"))?;
    disk.rename(&temporary, path).map_err(failed("rename"))?;
    let folder = path.parent().unwrap_or(Path::new("."));
    disk.sync_folder(folder).map_err(failed("sync"))
}

/// Like [`write()`], for a file that a power failure may lose.
pub(crate) fn write_unsynced(disk: &dyn Disk, path: &Path, bytes: &[u8]) -> io::Result<()> {
    let temporary = path.with_extension("tmp");
    super::log::remove_if_there(disk, &temporary)?;
    write_all_at(&*disk.create(&temporary)?, bytes, 0)?;
    disk.rename(&temporary, path)
}
