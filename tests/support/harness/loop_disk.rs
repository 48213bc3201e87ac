//! A real file system on a file: one whose power can be cut, and that can be full.
//!
//! What was not synced when the power is cut is gone after [`LoopDisk::restore_power`]: the file
//! system itself is shut down without flushing its journal, so folders and file sizes are subject to
//! it as well as data. It takes root, loop devices and a C compiler. Mount it in a namespace that ends
//! with the test, and no trace of it remains but the image.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::thread;

use crate::environment::isolated;
use crate::prerequisites::{Need, require};
use crate::process::{POLL, succeed};
use crate::{disk, shim};

/// How often unmounting is tried: a killed process may hold on to its files for a moment.
const UNMOUNT_ATTEMPTS: u32 = 250;
/// The least that mkfs.xfs makes; the image is sparse.
const XFS_MIB_MIN: u64 = 320;
/// Of mkfs.btrfs, and some room for files.
const BTRFS_MIB_MIN: u64 = 160;

/// Of what kind a disk's file system is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileSystem {
    Ext4,
    Xfs,
    /// It copies on write. Its power cannot be cut.
    Btrfs,
}

impl FileSystem {
    fn program(self) -> &'static str {
        match self {
            Self::Ext4 => "mkfs.ext4",
            Self::Xfs => "mkfs.xfs",
            Self::Btrfs => "mkfs.btrfs",
        }
    }

    /// Fails unless the program that creates this file system is installed.
    pub fn require(self) -> io::Result<()> {
        let package = match self {
            Self::Ext4 => "e2fsprogs",
            Self::Xfs => "xfsprogs",
            Self::Btrfs => "btrfs-progs",
        };
        let program = self.program();
        succeed(isolated(program).arg("-V"))
            .map(drop)
            .map_err(|error| {
                io::Error::other(format!(
                    "missing prerequisite: install {package} ({program}: {error})"
                ))
            })
    }
}

/// Builds the program that shuts file systems down; see `power_cut.c`.
pub fn build_power_cutter(folder: &Path) -> io::Result<PathBuf> {
    let program = folder.join("power_cut");
    shim::compile("power_cut.c", &[], &program)?;
    Ok(program)
}

/// A mounted file system of some MiB.
#[derive(Debug)]
pub struct LoopDisk {
    image: PathBuf,
    folder: PathBuf,
    power_cutter: PathBuf,
}

impl LoopDisk {
    /// Makes an image beside `folder` and mounts it there.
    pub fn mount(
        kind: FileSystem,
        mib: u64,
        folder: &Path,
        power_cutter: &Path,
    ) -> io::Result<Self> {
        require(&[Need::Mounts]);
        kind.require()?;
        fs::create_dir_all(folder)?;
        let disk = Self {
            image: folder.with_extension("image"),
            folder: folder.to_owned(),
            power_cutter: power_cutter.to_owned(),
        };
        let mib = match kind {
            FileSystem::Ext4 => mib,
            FileSystem::Xfs => mib.max(XFS_MIB_MIN),
            FileSystem::Btrfs => mib.max(BTRFS_MIB_MIN),
        };
        File::create(&disk.image)?.set_len(mib << 20)?;
        let flags: &[&str] = match kind {
            // No blocks for root alone: whoever fills it is root.
            FileSystem::Ext4 => &["-q", "-F", "-m", "0"],
            FileSystem::Xfs | FileSystem::Btrfs => &["-q", "-f"],
        };
        succeed(isolated(kind.program()).args(flags).arg(&disk.image))?;
        disk.attach().map_err(|error| {
            let needs = format!("loop devices and a kernel with {kind:?}");
            io::Error::other(format!(
                "cannot mount the image, which needs {needs}: {error}"
            ))
        })?;
        Ok(disk)
    }

    fn attach(&self) -> io::Result<()> {
        let mut mount = isolated("mount");
        mount.args(["-o", "loop"]).arg(&self.image);
        succeed(mount.arg(&self.folder)).map(drop)
    }

    /// For what is to be on it.
    pub fn folder(&self) -> &Path {
        &self.folder
    }

    /// All that is on it survives a power cut from now on: what a test puts there itself.
    pub fn sync(&self) -> io::Result<()> {
        Ok(rustix::fs::syncfs(File::open(&self.folder)?)?)
    }

    /// From now on every write fails, and what was not synced is gone after
    /// [`LoopDisk::restore_power`].
    pub fn cut_power(&self) -> io::Result<()> {
        succeed(isolated(&self.power_cutter).arg(&self.folder)).map(drop)
    }

    /// Mounts it again. No process may have a file of it open.
    pub fn restore_power(&self) -> io::Result<()> {
        let mut attempts = 0;
        loop {
            match succeed(isolated("umount").arg(&self.folder)) {
                Ok(_) => return self.attach(),
                Err(error) if attempts == UNMOUNT_ATTEMPTS => return Err(error),
                Err(_) => attempts += 1,
            }
            thread::sleep(POLL);
        }
    }

    /// Takes all the space that is left.
    pub fn fill(&self) -> io::Result<()> {
        disk::fill(&self.folder)
    }

    /// Gives back what was taken, if anything was.
    pub fn free(&self) -> io::Result<()> {
        disk::free(&self.folder)
    }
}

impl Drop for LoopDisk {
    fn drop(&mut self) {
        // Lazily: a server that is still running must not keep it for ever.
        let _ = succeed(isolated("umount").arg("-l").arg(&self.folder));
        let _ = fs::remove_file(&self.image);
    }
}
