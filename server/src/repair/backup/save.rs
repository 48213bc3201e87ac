//! Writes a backup: under a temporary name, synced, read back, and then renamed.
//!
//! A file with a backup's name was therefore once complete. A failure removes the temporary file.
//! If the process is killed, the next attempt cleans it up.

use std::fs::File;
use std::io::{self, BufReader, BufWriter, Write};
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};

use tar::{Builder, EntryType, Header};

use super::archive::{Archive, ArchiveError};
use super::manifest::{self, Manifest, StoredFile};
use super::name;
use super::reader::{PIECE, Progress, Reader, Unread, Watcher};
use super::source::{Source, SourceFile};
use super::temporary::{self, Temporary};
use crate::storage::StorageError;
use crate::storage::file::{is_on_one_disk, sync_name};
use crate::storage::snapshots::BYTES_PER_SYNC;
use crate::system::platform;

/// Headers and the manifest take less than this.
const OVERHEAD_BYTES: u64 = 1 << 20;

/// Why a backup failed.
#[derive(Debug, thiserror::Error)]
pub enum SaveError {
    #[error("{data_dir} contains no server data to back up: specify a server's data directory")]
    Nobodys { data_dir: PathBuf },
    #[error(
        "the server in {data_dir} is still joining its ensemble and has no data yet: back up another server, or wait"
    )]
    Joining { data_dir: PathBuf },
    #[error(transparent)]
    Storage(#[from] StorageError),
    #[error("{path} exists: choose another name, or pass --force to replace it")]
    Exists { path: PathBuf },
    #[error("another process is writing {path}: wait for it to finish")]
    Busy { path: PathBuf },
    #[error(
        "not enough space in {folder}: the backup needs {needed} bytes, and {free} are free{}",
        if *.is_with_data { "; the same amount again must stay free for the server's own data" } else { "" }
    )]
    NoRoom {
        folder: PathBuf,
        needed: u64,
        free: u64,
        is_with_data: bool,
    },
    #[error("cannot write {path} ({source}): check that the directory exists and is writable")]
    Write { path: PathBuf, source: io::Error },
    #[error("the backup failed verification after it was written: {0}")]
    ReadBack(#[from] ArchiveError),
    #[error("interrupted before the backup was complete")]
    Stopped,
}

/// Options for saving a backup.
#[derive(Clone, Copy, Debug)]
pub struct SaveOptions {
    /// The current time, in milliseconds since 1970.
    pub time_ms: i64,
    /// Whether to replace an existing file.
    pub force: bool,
}

/// Writes a backup to `target`: a new file, or a directory, in which case the name is generated.
/// Periodically calls `watch`, which may cancel. Returns the backup's path and manifest.
///
/// # Errors
///
/// [`SaveError`]. No partial backup is left behind.
pub fn save(
    source: &Source,
    target: &Path,
    options: SaveOptions,
    watch: &mut dyn FnMut(Progress) -> ControlFlow<()>,
) -> Result<(PathBuf, Manifest), SaveError> {
    let path = match target.is_dir() {
        true => {
            temporary::remove_abandoned(target, source.identity);
            target.join(name::of(source.identity, options.time_ms))
        }
        false => target.to_owned(),
    };
    let is_free = || match path.exists() && !options.force {
        true => Err(SaveError::Exists { path: path.clone() }),
        false => Ok(()),
    };
    is_free()?;
    let folder = match path.parent() {
        Some(folder) if folder != Path::new("") => folder,
        _ => Path::new("."),
    };
    let temporary = Temporary::create(&path)?;
    check_room(source, folder)?;
    let failed = |source| SaveError::Write {
        path: path.clone(),
        source,
    };

    // Progress counts each byte twice: written, then read back.
    let mut watcher = Watcher::new(source.bytes() * 2, watch);
    let file = Synced {
        file: &temporary.file,
        unsynced: 0,
    };
    let manifest = write(source, file, &path, options.time_ms, &mut watcher)?;
    temporary.file.sync_all().map_err(failed)?;
    // If the page cache cannot be dropped, the verification reads from it.
    let _ = platform::forget_cached(&temporary.file);
    let read_back = Archive::open(&temporary.path)?.read(&mut watcher);
    read_back.map_err(|error| match error {
        ArchiveError::Stopped => SaveError::Stopped,
        error => error.into(),
    })?;
    is_free()?;
    temporary.rename(&path).map_err(failed)?;
    sync_name(&path).map_err(failed)?;
    Ok((path, manifest))
}

/// Writes a backup to a stream. Only the receiver can tell whether it arrived complete:
/// [`Archive::open`] rejects a truncated one.
///
/// # Errors
///
/// [`SaveError`].
pub fn stream(
    source: &Source,
    out: impl Write,
    time_ms: i64,
    watch: &mut dyn FnMut(Progress) -> ControlFlow<()>,
) -> Result<Manifest, SaveError> {
    let watcher = &mut Watcher::new(source.bytes(), watch);
    write(source, out, Path::new("the stream"), time_ms, watcher)
}

/// Stores a backup that [`stream`] has written elsewhere, like [`save`]: it gets its name only once it is verified.
/// `origin` names the server. If it is a path on the target's disk, as much space stays free there as the backup takes.
///
/// # Errors
///
/// [`SaveError`]. No partial backup is left behind.
pub fn receive(
    mut input: impl io::Read,
    origin: &Path,
    target: &Path,
    force: bool,
) -> Result<(PathBuf, Manifest), SaveError> {
    let is_free = |path: &Path| match path.exists() && !path.is_dir() && !force {
        true => Err(SaveError::Exists {
            path: path.to_owned(),
        }),
        false => Ok(()),
    };
    let failed = |source| SaveError::Write {
        path: target.to_owned(),
        source,
    };
    is_free(target)?;
    let is_folder = target.is_dir();
    let temporary = Temporary::create(&match is_folder {
        // A stable name, so that the next attempt reuses the file that a killed process left.
        true => target.join(format!(
            "quorate-download-{:08x}.tar",
            crc32c::crc32c(origin.as_os_str().as_encoded_bytes())
        )),
        false => target.to_owned(),
    })?;
    let mut file = Synced {
        file: &temporary.file,
        unsynced: 0,
    };
    let is_with_data = is_on_one_disk(origin, &temporary.path);
    let mut received = 0;
    while let read @ 1.. =
        io::copy(&mut io::Read::take(&mut input, PIECE as u64), &mut file).map_err(failed)?
    {
        received += read;
        if let Some(free) =
            free_bytes(&temporary.path).filter(|free| is_with_data && *free < received)
        {
            let (folder, free) = (target.to_owned(), free + received);
            return Err(SaveError::NoRoom {
                folder,
                needed: received,
                free,
                is_with_data,
            });
        }
    }
    temporary.file.sync_all().map_err(failed)?;
    let archive = Archive::open(&temporary.path)?;
    archive.check(&mut |_| ControlFlow::Continue(()))?;
    let manifest = archive.manifest().clone();
    let path = match archive.folders()?.identity().filter(|_| is_folder) {
        Some(identity) => target.join(name::of(identity, manifest.time_ms)),
        None => target.to_owned(),
    };
    is_free(&path)?;
    temporary
        .rename(&path)
        .and_then(|()| sync_name(&path))
        .map_err(failed)?;
    Ok((path, manifest))
}

/// Fails if the backup would fill the disk. If the server's data is on the same disk, the backup's
/// size must remain free afterwards, because a server with a full disk rejects writes.
fn check_room(source: &Source, folder: &Path) -> Result<(), SaveError> {
    // If the free space is unknown, let the write fail instead.
    let Some(free) = free_bytes(folder) else {
        return Ok(());
    };
    let is_with_data = source
        .files
        .iter()
        .any(|file| is_on_one_disk(&file.path, folder));
    let needed = source.bytes() + OVERHEAD_BYTES;
    if free < needed.saturating_mul(if is_with_data { 2 } else { 1 }) {
        return Err(SaveError::NoRoom {
            folder: folder.to_owned(),
            needed,
            free,
            is_with_data,
        });
    }
    Ok(())
}

fn free_bytes(path: &Path) -> Option<u64> {
    let disk = rustix::fs::statvfs(path).ok()?;
    Some(disk.f_bavail.saturating_mul(disk.f_frsize))
}

/// Copies the files into an archive. `path` is for errors.
fn write(
    source: &Source,
    out: impl Write,
    path: &Path,
    time_ms: i64,
    watcher: &mut Watcher<'_>,
) -> Result<Manifest, SaveError> {
    let failed = |source| SaveError::Write {
        path: path.to_owned(),
        source,
    };
    let mut archive = Builder::new(BufWriter::with_capacity(PIECE, out));
    let mut files = Vec::with_capacity(source.files.len());
    for from in &source.files {
        let added = add(from, &mut archive, time_ms, watcher);
        files.push(added.map_err(|error| match error.downcast::<Unread>() {
            Ok(Unread::Stopped) => SaveError::Stopped,
            Ok(Unread::Failed(error)) => StorageError::io("read", &from.path, error).into(),
            Err(error) => failed(error),
        })?);
    }
    let manifest = Manifest::new(source.identity, source.zxid, time_ms, files);
    let text = manifest.encode();
    header(manifest::NAME, text.len() as u64, time_ms)
        .and_then(|header| archive.append(&header, &*text))
        .and_then(|()| archive.into_inner()?.flush())
        .map_err(failed)?;
    Ok(manifest)
}

fn add<W: Write>(
    from: &SourceFile,
    archive: &mut Builder<W>,
    time_ms: i64,
    watcher: &mut Watcher<'_>,
) -> io::Result<StoredFile> {
    let (name, stored, length) = (from.name(), from.part.stored, from.part.length);
    let mut header = header(&name, stored, time_ms)?;
    if stored < length {
        leave_zeros_out(&mut header, stored, length);
    }
    let mut reader = BufReader::with_capacity(PIECE, Reader::new(&from.part, watcher));
    archive.append(&header, &mut reader)?;
    Ok(StoredFile {
        name,
        bytes: length,
        stored,
        crc32c: reader.into_inner().crc32c,
    })
}

fn header(name: &str, bytes: u64, time_ms: i64) -> io::Result<Header> {
    let mut header = Header::new_gnu();
    header.set_path(name)?;
    header.set_size(bytes);
    header.set_mode(0o600);
    header.set_mtime(u64::try_from(time_ms / 1000).unwrap_or(0));
    header.set_cksum();
    Ok(header)
}

/// Marks a file as sparse, in the old GNU form that common programs unpack: `stored` bytes, and then
/// nothing up to its length.
fn leave_zeros_out(header: &mut Header, stored: u64, length: u64) {
    header.set_entry_type(EntryType::GNUSparse);
    if let Some(sparse) = header.as_gnu_mut() {
        sparse.set_real_size(length);
        sparse.sparse[0].set_offset(0);
        sparse.sparse[0].set_length(stored);
        sparse.sparse[1].set_offset(length);
        sparse.sparse[1].set_length(0);
    }
    header.set_cksum();
}

/// A writer that syncs the file periodically.
struct Synced<'a> {
    file: &'a File,
    unsynced: u64,
}

impl Write for Synced<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.file.write(bytes)?;
        self.unsynced += written as u64;
        if self.unsynced >= BYTES_PER_SYNC {
            platform::sync_data(self.file)?;
            self.unsynced = 0;
        }
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
