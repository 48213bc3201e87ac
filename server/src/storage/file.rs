//! The file system abstraction used by the storage layer.
//!
//! `RealDisk` uses the operating system, and `memory` simulates a disk that loses unsynced data.
//! No method hides a failure, and none retries a sync: after a failed fsync the kernel may have
//! dropped the data and report success the next time (Rebello et al., "Can Applications Recover
//! from fsync Failures?", ATC 2020).

use std::fmt::Debug;
use std::fs;
use std::io::{self, Write};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use crate::system::{ownership, platform};

/// Operations on directories and file names. Methods take full paths. A name becomes durable only
/// after [`Disk::sync_folder`].
pub trait Disk: Debug + Send + Sync + 'static {
    /// Creates a directory that only its owner can use, and its parents, durably.
    fn create_folder(&self, path: &Path) -> io::Result<()>;
    /// Creates a file that only its owner can access. Fails if the file exists.
    fn create(&self, path: &Path) -> io::Result<Arc<dyn File>>;
    /// Opens an existing file to read and write.
    fn open(&self, path: &Path) -> io::Result<Arc<dyn File>>;
    /// Renames a file and replaces any file with the new name.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;
    /// Removes a file's name. Open handles can still read it.
    fn remove(&self, path: &Path) -> io::Result<()>;
    /// Removes an empty directory. An implementation may keep it.
    fn remove_folder(&self, folder: &Path) -> io::Result<()> {
        let _ = folder;
        Ok(())
    }
    /// Returns the names of the files in a directory, in ascending order.
    fn list(&self, folder: &Path) -> io::Result<Vec<String>>;
    /// Makes a directory's entries durable.
    fn sync_folder(&self, folder: &Path) -> io::Result<()>;
    /// Returns the duration of the log's next sync if `begins` is true, and otherwise any remaining
    /// delay. Only a simulated disk reports a delay, because it cannot block.
    fn sync_takes(&self, begins: bool) -> Option<Duration> {
        begins.then_some(Duration::ZERO)
    }
    /// Returns the free space on the file system that contains `folder`, or `None` if it is
    /// unknown.
    fn room(&self, folder: &Path) -> Option<Room> {
        let _ = folder;
        None
    }
}

/// The free space on a file system.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Room {
    /// Bytes that this process may still write.
    pub free: u64,
    /// The size of the file system, less what is reserved for other users.
    pub size: u64,
    /// Whether the file system is mounted read-only.
    pub is_read_only: bool,
}

/// An open file. Positions are explicit, so handles can be shared.
pub trait File: Debug + Send + Sync + 'static {
    /// Writes some of `bytes` at `offset` with one system call, and returns how many: see
    /// [`write_all_at`].
    fn write_some_at(&self, bytes: &[u8], offset: u64) -> io::Result<usize>;
    /// Reads some bytes at `offset` with one system call, 0 at the end: see [`read_exact_at`].
    fn read_some_at(&self, bytes: &mut [u8], offset: u64) -> io::Result<usize>;
    /// Makes contents and length durable, not times and permissions.
    fn sync_data(&self) -> io::Result<()>;
    /// Makes everything about the file durable, except for its name.
    fn sync_all(&self) -> io::Result<()>;
    /// Reserves disk space for the first `length` bytes, which read as zeros where never written.
    fn allocate(&self, length: u64) -> io::Result<()>;
    /// Truncates or extends the file.
    fn set_length(&self, length: u64) -> io::Result<()>;
    fn length(&self) -> io::Result<u64>;
    /// Requests that later reads come from the disk instead of the page cache. This is only a hint,
    /// and does not affect dirty pages.
    fn forget_cached(&self) -> io::Result<()>;
    /// Returns true if `path` still refers to this file. The default implementation always returns
    /// true, so it does not detect a moved or deleted file.
    fn is_at(&self, _path: &Path) -> io::Result<bool> {
        Ok(true)
    }
}

/// Returns true if both paths exist and are on the same file system.
pub(crate) fn is_on_one_disk(one: &Path, other: &Path) -> bool {
    let device = |path| fs::metadata(path).ok().map(|found| found.dev());
    device(one).is_some() && device(one) == device(other)
}

/// Writes all of `bytes`. Repeats an interrupted call and continues a short write. Fails if a call
/// makes no progress.
pub fn write_all_at(file: &dyn File, mut bytes: &[u8], mut offset: u64) -> io::Result<()> {
    while !bytes.is_empty() {
        match file.write_some_at(bytes, offset) {
            Ok(0) => {
                return Err(io::Error::new(
                    io::ErrorKind::WriteZero,
                    "the write returned zero bytes",
                ));
            }
            Ok(written) => {
                bytes = &bytes[written..];
                offset += written as u64;
            }
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// Fills `bytes` from `offset`. Fails if the file ends first.
pub fn read_exact_at(file: &dyn File, mut bytes: &mut [u8], mut offset: u64) -> io::Result<()> {
    while !bytes.is_empty() {
        match file.read_some_at(bytes, offset) {
            Ok(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
            Ok(read) => {
                bytes = &mut bytes[read..];
                offset += read as u64;
            }
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// Large enough to fill one I/O request on most disks, and small enough not to bloat the binary.
static ZEROS: [u8; 256 << 10] = [0; 256 << 10];

/// Truncates `bytes` to `length`, or pads it with zeros. In unoptimized builds, `Vec::resize` writes one byte at a time.
pub(crate) fn resize_zeroed(bytes: &mut Vec<u8>, length: usize) {
    bytes.truncate(length);
    bytes.reserve(length - bytes.len());
    while bytes.len() < length {
        let missing = length - bytes.len();
        bytes.extend_from_slice(&ZEROS[..missing.min(ZEROS.len())]);
    }
}

/// Writes zeros over `from..to`.
pub(crate) fn write_zeros(file: &dyn File, mut from: u64, to: u64) -> io::Result<()> {
    while from < to {
        let length = usize::try_from(to - from)
            .unwrap_or(usize::MAX)
            .min(ZEROS.len());
        write_all_at(file, &ZEROS[..length], from)?;
        from += length as u64;
    }
    Ok(())
}

/// Atomically creates or replaces a small file, preserving its permissions. Readers see either the
/// old or the new contents, even after a power failure. The new contents are durable once this
/// returns.
///
/// # Errors
///
/// Returns any I/O error. The file may then have either the old or the new contents.
pub fn replace(path: &Path, contents: &[u8]) -> io::Result<()> {
    let mut beside = path.as_os_str().to_owned();
    beside.push(".tmp");
    // An interrupted write may have left a temporary file, possibly owned by another user.
    fs::remove_file(&beside).ok();
    let mut file = ownership::create_file(Path::new(&beside), 0o666)?;
    if let Ok(old) = fs::metadata(path) {
        file.set_permissions(old.permissions())?;
    }
    file.write_all(contents)?;
    file.sync_all()?;
    fs::rename(&beside, path)?;
    sync_name(path)
}

/// Makes the name of a file or directory durable, which syncing the file itself does not do
/// (fsync(2)).
///
/// # Errors
///
/// Fails if the parent directory cannot be opened or synced.
pub fn sync_name(path: &Path) -> io::Result<()> {
    match path.parent() {
        Some(folder) if folder != Path::new("") => RealDisk.sync_folder(folder),
        _ => RealDisk.sync_folder(Path::new(".")),
    }
}

/// The operating system's file system.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct RealDisk;

#[derive(Debug)]
struct RealFile(fs::File);

impl RealDisk {
    /// Opens a file for reading only, which needs no permission to write.
    pub(crate) fn open_to_read(path: &Path) -> io::Result<Arc<dyn File>> {
        Ok(Self::opened(fs::File::open(path)?))
    }

    /// Wraps an open file.
    pub(crate) fn opened(file: fs::File) -> Arc<dyn File> {
        Arc::new(RealFile(file))
    }
}

impl Disk for RealDisk {
    fn create_folder(&self, path: &Path) -> io::Result<()> {
        let missing = path.ancestors().take_while(|folder| !folder.exists());
        let missing: Vec<&Path> = missing.filter(|folder| *folder != Path::new("")).collect();
        ownership::create_directories(path, 0o700)?;
        for folder in missing {
            sync_name(folder)?;
        }
        Ok(())
    }

    fn create(&self, path: &Path) -> io::Result<Arc<dyn File>> {
        Ok(Self::opened(ownership::create_file(path, 0o600)?))
    }

    fn open(&self, path: &Path) -> io::Result<Arc<dyn File>> {
        Ok(Arc::new(RealFile(
            fs::OpenOptions::new().read(true).write(true).open(path)?,
        )))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::rename(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        fs::remove_file(path)
    }

    fn remove_folder(&self, folder: &Path) -> io::Result<()> {
        fs::remove_dir(folder)
    }

    fn list(&self, folder: &Path) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in fs::read_dir(folder)? {
            let entry = entry?;
            if entry.file_type()?.is_file()
                && let Ok(name) = entry.file_name().into_string()
            {
                names.push(name);
            }
        }
        names.sort();
        Ok(names)
    }

    fn sync_folder(&self, folder: &Path) -> io::Result<()> {
        fs::File::open(folder)?.sync_all()
    }

    fn room(&self, folder: &Path) -> Option<Room> {
        let found = rustix::fs::statvfs(folder).ok()?;
        // Some FUSE file systems do not report their size.
        (found.f_blocks > 0).then(|| Room {
            free: found.f_bavail.saturating_mul(found.f_frsize),
            size: (found.f_blocks.saturating_sub(found.f_bfree))
                .saturating_add(found.f_bavail)
                .saturating_mul(found.f_frsize),
            is_read_only: found.f_flag.contains(rustix::fs::StatVfsMountFlags::RDONLY),
        })
    }
}

impl File for RealFile {
    fn write_some_at(&self, bytes: &[u8], offset: u64) -> io::Result<usize> {
        self.0.write_at(bytes, offset)
    }

    fn read_some_at(&self, bytes: &mut [u8], offset: u64) -> io::Result<usize> {
        self.0.read_at(bytes, offset)
    }

    fn sync_data(&self) -> io::Result<()> {
        platform::sync_data(&self.0)
    }

    fn sync_all(&self) -> io::Result<()> {
        platform::sync_all(&self.0)
    }

    fn allocate(&self, length: u64) -> io::Result<()> {
        match rustix::io::retry_on_intr(|| platform::allocate(&self.0, length)) {
            Ok(()) => Ok(()),
            // Some file systems cannot preallocate. The space is then allocated when the zeros are
            // written.
            Err(rustix::io::Errno::OPNOTSUPP | rustix::io::Errno::NOSYS) => {
                self.set_length(length.max(self.length()?))
            }
            Err(error) => Err(error.into()),
        }
    }

    fn set_length(&self, length: u64) -> io::Result<()> {
        self.0.set_len(length)
    }

    fn length(&self) -> io::Result<u64> {
        Ok(self.0.metadata()?.len())
    }

    fn forget_cached(&self) -> io::Result<()> {
        platform::forget_cached(&self.0)
    }

    fn is_at(&self, path: &Path) -> io::Result<bool> {
        let ours = self.0.metadata()?;
        match fs::metadata(path) {
            Ok(found) => Ok((found.dev(), found.ino()) == (ours.dev(), ours.ino())),
            Err(error) => match error.kind() {
                io::ErrorKind::NotFound | io::ErrorKind::NotADirectory => Ok(false),
                _ => Err(error),
            },
        }
    }
}
