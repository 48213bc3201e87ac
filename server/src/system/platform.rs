//! Everything that the server does differently on Linux and on macOS.
//!
//! Both modules have the same items. What macOS cannot provide is listed in `LIMITATIONS`, which a server logs at startup.

#[cfg(target_vendor = "apple")]
pub(crate) use self::apple::*;
#[cfg(not(target_vendor = "apple"))]
pub(crate) use self::linux::*;

/// Whether a listener on a wildcard address takes its port on all addresses of both families.
pub(crate) const WILDCARD_IS_EXCLUSIVE: bool = cfg!(target_os = "linux");

/// Logs a warning for each protection that this platform lacks, once per process.
pub(crate) fn report_limitations() {
    static REPORTED: std::sync::Once = std::sync::Once::new();
    REPORTED.call_once(|| {
        for limitation in LIMITATIONS {
            tracing::warn!("{limitation}");
        }
    });
}

#[cfg(not(target_vendor = "apple"))]
mod linux {
    use std::fs::{self, File};
    use std::io;
    use std::os::fd::BorrowedFd;
    use std::path::Path;
    use std::time::Duration;

    use rustix::fs::{Advice, FallocateFlags};

    pub(super) const LIMITATIONS: &[&str] = &[];

    /// Makes a file's contents and length durable.
    pub(crate) fn sync_data(file: &File) -> io::Result<()> {
        Ok(rustix::fs::fdatasync(file)?)
    }

    /// Makes a file's contents and all of its metadata durable.
    pub(crate) fn sync_all(file: &File) -> io::Result<()> {
        Ok(rustix::fs::fsync(file)?)
    }

    /// Reserves disk space for the first `length` bytes. Never shortens the file.
    pub(crate) fn allocate(file: &File, length: u64) -> rustix::io::Result<()> {
        rustix::fs::fallocate(file, FallocateFlags::empty(), 0, length)
    }

    /// Evicts a file's clean pages from the page cache.
    pub(crate) fn forget_cached(file: &File) -> io::Result<()> {
        Ok(rustix::fs::fadvise(file, 0, None, Advice::DontNeed)?)
    }

    /// Makes a connection fail when sent bytes stay unacknowledged for `limit`.
    pub(crate) fn limit_unacknowledged(socket: BorrowedFd<'_>, limit: Duration) -> io::Result<()> {
        let limit_ms = u32::try_from(limit.as_millis()).unwrap_or(u32::MAX);
        Ok(rustix::net::sockopt::set_tcp_user_timeout(
            socket, limit_ms,
        )?)
    }

    /// Returns true if a process has a file in `directory` open for writing. Only root sees other users' processes.
    pub(crate) fn has_writer(directory: &Path) -> bool {
        let Ok(directory) = directory.canonicalize() else {
            return false;
        };
        let entries = |path: &Path| fs::read_dir(path).into_iter().flatten().flatten();
        let descriptors = entries("/proc".as_ref()).flat_map(|it| entries(&it.path().join("fd")));
        // A descriptor's link has the mode in which the file was opened.
        descriptors
            .filter(|it| fs::read_link(it.path()).is_ok_and(|it| it.parent() == Some(&directory)))
            .any(|it| it.metadata().is_ok_and(|it| !it.permissions().readonly()))
    }
}

#[cfg(target_vendor = "apple")]
mod apple {
    use std::fs::File;
    use std::io;
    use std::os::fd::BorrowedFd;
    use std::time::Duration;

    use rustix::fs::FallocateFlags;
    use rustix::io::Errno;

    pub(super) const LIMITATIONS: &[&str] = &[
        "macOS has no TCP_USER_TIMEOUT, so a connection to an unreachable peer can take longer to fail and be replaced",
        "the memory limit cannot be read on macOS, so 4 GiB is assumed and low memory is not detected: set quorate.memoryBudgetBytes to suit this machine",
        "files cannot be evicted from the page cache on macOS, so snapshots and backups are verified from memory, not from the disk",
    ];

    pub(crate) fn sync_data(file: &File) -> io::Result<()> {
        sync_all(file)
    }

    /// Uses `F_FULLFSYNC`, because `fsync` leaves the data in the drive's volatile cache. There is no fallback: on a file system
    /// without it, the sync fails. The standard library's `File::sync_all` does the same.
    pub(crate) fn sync_all(file: &File) -> io::Result<()> {
        Ok(rustix::fs::fcntl_fullfsync(file)?)
    }

    pub(crate) fn allocate(file: &File, length: u64) -> rustix::io::Result<()> {
        // The emulation of `fallocate` ends with `ftruncate`, which would shorten a longer file.
        if u64::try_from(rustix::fs::fstat(file)?.st_size).is_ok_and(|size| size >= length) {
            return Ok(());
        }
        match rustix::fs::fallocate(file, FallocateFlags::empty(), 0, length) {
            // Linux has one number for both errors.
            Err(Errno::NOTSUP) => Err(Errno::OPNOTSUPP),
            result => result,
        }
    }

    pub(crate) fn has_writer(_: &std::path::Path) -> bool {
        false
    }

    pub(crate) fn forget_cached(_: &File) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    pub(crate) fn limit_unacknowledged(_: BorrowedFd<'_>, _: Duration) -> io::Result<()> {
        Ok(())
    }
}
