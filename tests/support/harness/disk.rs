//! A disk so small that a test can fill it.
//!
//! A file system in memory, mounted for one test and gone with it. What takes up its space is one file,
//! the ballast, so that a test gives all of it back by removing that.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use tempfile::TempDir;

use crate::environment::isolated;
use crate::prerequisites::{Need, require};
use crate::process::succeed;

/// A file system of its own, of some MiB; it goes with this.
#[derive(Debug)]
pub struct SmallDisk {
    folder: TempDir,
}

impl SmallDisk {
    /// Mounts a file system of `mib` MiB. Needs root.
    pub fn mount(mib: u32) -> Self {
        require(&[Need::Mounts]);
        let folder = tempfile::Builder::new().prefix("quorate-disk-").tempdir();
        let folder = folder.unwrap_or_else(|error| panic!("no folder for a small disk: {error}"));
        let mut mount = isolated("mount");
        mount.args(["-t", "tmpfs", "-o", &format!("size={mib}m")]);
        let mounted = succeed(mount.arg("quorate-test").arg(folder.path()));
        mounted.unwrap_or_else(|error| panic!("cannot mount a tmpfs; run as root: {error}"));
        Self { folder }
    }

    /// For what is to be on it.
    pub fn folder(&self) -> &Path {
        self.folder.path()
    }

    /// Takes all the space that is left.
    pub fn fill(&self) -> io::Result<()> {
        fill(self.folder())
    }

    /// Takes so many MiB.
    pub fn take(&self, mib: usize) -> io::Result<()> {
        fs::write(ballast(self.folder()), vec![1; mib << 20])
    }

    /// Gives back what was taken, if anything was.
    pub fn free(&self) -> io::Result<()> {
        free(self.folder())
    }

    /// Makes it larger, or smaller.
    pub fn resize(&self, mib: u32) -> io::Result<()> {
        let size = format!("remount,size={mib}m");
        succeed(isolated("mount").args(["-o", &size]).arg(self.folder())).map(drop)
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        // Lazily: a server that is still running must not keep it for ever.
        let _ = succeed(isolated("umount").arg("-l").arg(self.folder()));
    }
}

/// Takes all the space that is left on a disk.
pub(crate) fn fill(folder: &Path) -> io::Result<()> {
    let mut options = File::options();
    let ballast = options.create(true).append(true).open(ballast(folder))?;
    for shift in [24, 20, 16, 12] {
        loop {
            let length = ballast.metadata()?.len();
            let flags = rustix::fs::FallocateFlags::empty();
            match rustix::fs::fallocate(&ballast, flags, length, 1 << shift) {
                Ok(()) => {}
                Err(rustix::io::Errno::NOSPC) => break,
                Err(error) => return Err(error.into()),
            }
        }
    }
    Ok(())
}

/// Gives that back, for good: the ballast must not come back with the next power cut.
pub(crate) fn free(folder: &Path) -> io::Result<()> {
    match fs::remove_file(ballast(folder)) {
        Ok(()) => File::open(folder)?.sync_all(),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(error),
    }
}

fn ballast(folder: &Path) -> PathBuf {
    folder.join("ballast")
}

/// Inverts a byte in the middle of a file, in place.
pub fn damage(path: &Path) -> io::Result<()> {
    let file = File::options().read(true).write(true).open(path)?;
    let (middle, mut byte) = (file.metadata()?.len() / 2, [0]);
    file.read_exact_at(&mut byte, middle)?;
    file.write_all_at(&[!byte[0]], middle)
}
