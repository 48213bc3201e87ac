//! The lock on `FILE.lock`, which shows that the owner of a ticket file is alive.
//!
//! Java can take only an `fcntl` lock, and release 0.5 checks only `flock`. On Linux neither sees the other, so an owner takes both.

use std::fs::{File, Metadata};
use std::io;
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::Path;

use parking_lot::Mutex;
use rustix::fs::FlockOperation::{NonBlockingLockExclusive, Unlock};
use rustix::fs::{fcntl_lock, flock};
use rustix::io::Errno;

/// The files that this process has locked. It must not open them again, because closing any descriptor drops an `fcntl` lock.
static LOCKED: Mutex<Vec<FileId>> = Mutex::new(Vec::new());

type FileId = (u64, u64);

/// Ownership of a ticket file, until this is dropped or the process exits.
#[derive(Debug)]
pub struct TicketLock {
    file: Option<File>,
    id: FileId,
}

impl TicketLock {
    /// Locks the file at `path`, creating it if it is missing. Returns `None` if it has an owner.
    ///
    /// # Errors
    ///
    /// The file cannot be opened or locked.
    pub fn try_take(path: &Path) -> io::Result<Option<Self>> {
        let id_of = |file: Metadata| (file.dev(), file.ino());
        let mut locked = LOCKED.lock();
        if path.metadata().is_ok_and(|it| locked.contains(&id_of(it))) {
            return Ok(None);
        }
        let file = open(path)?;
        let id = id_of(file.metadata()?);
        if !is_granted(flock(&file, NonBlockingLockExclusive))? {
            return Ok(None);
        }
        if !is_granted(fcntl_lock(&file, NonBlockingLockExclusive))? {
            // On macOS and NFS the two kinds exclude each other, so the obstacle may be this `flock`, and one lock suffices.
            flock(&file, Unlock)?;
            if !is_granted(fcntl_lock(&file, NonBlockingLockExclusive))? {
                return Ok(None);
            }
            is_granted(flock(&file, NonBlockingLockExclusive))?;
        }
        locked.push(id);
        let file = Some(file);
        Ok(Some(Self { file, id }))
    }
}

impl Drop for TicketLock {
    fn drop(&mut self) {
        let mut locked = LOCKED.lock();
        // Closing the file any later could drop the lock of another thread.
        drop(self.file.take());
        locked.retain(|it| *it != self.id);
    }
}

pub(super) fn open(path: &Path) -> io::Result<File> {
    let mut options = File::options();
    options.read(true).write(true).create(true).truncate(false);
    options.mode(0o600).open(path)
}

pub(super) fn is_granted(locked: Result<(), Errno>) -> io::Result<bool> {
    match locked {
        Ok(()) => Ok(true),
        Err(Errno::WOULDBLOCK | Errno::ACCESS) => Ok(false),
        Err(error) => Err(error.into()),
    }
}
