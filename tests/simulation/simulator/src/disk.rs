//! The in-memory disk of one simulated server, with fault injection.
//!
//! [`MemoryDisk`] tracks what is durable. This module adds timing: sync latency and hangs.
//!
//! The server reads ZooKeeper's files, etcd's files and the bootstrap marker from the operating system. A disk can
//! [overlay](SimDisk::over) a real directory that has them. Power cuts do not affect that directory.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_server::storage::file::{Disk, File, Room};
use quorate_server::storage::memory::MemoryDisk;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use tokio::time::Instant;

use crate::program::{DATA_DIR, LOG_DIR};

/// A server's disk. It outlives the server.
#[derive(Clone, Debug)]
pub struct SimDisk {
    memory: MemoryDisk,
    time: Arc<Mutex<Time>>,
    /// The real directory that it overlays.
    root: Option<PathBuf>,
}

/// The interval at which a hanging sync checks whether the hang is over.
const HANG_STEP: Duration = Duration::from_millis(20);

#[derive(Debug)]
struct Time {
    random: SmallRng,
    /// The range of sync latencies, in milliseconds.
    sync_ms: (u64, u64),
    hangs_until: Option<Instant>,
}

impl SimDisk {
    /// An empty disk.
    pub fn new(seed: u64, sync_ms: (u64, u64)) -> Self {
        Self {
            memory: MemoryDisk::new(),
            time: Arc::new(Mutex::new(Time {
                random: SmallRng::seed_from_u64(seed),
                sync_ms,
                hangs_until: None,
            })),
            root: None,
        }
    }

    /// Puts the server's directories below a real one, and lists the real files together with its own.
    pub fn over(self, root: PathBuf) -> Self {
        let root = Some(root);
        let disk = Self { root, ..self };
        for directory in [disk.data_dir(), disk.log_dir()] {
            fs::create_dir_all(directory).expect("the temporary directory is writable");
        }
        disk
    }

    /// The real directory that it overlays.
    pub fn root(&self) -> Option<&Path> {
        self.root.as_deref()
    }

    pub fn data_dir(&self) -> PathBuf {
        self.below_root(DATA_DIR)
    }

    pub fn log_dir(&self) -> PathBuf {
        self.below_root(LOG_DIR)
    }

    fn below_root(&self, path: &str) -> PathBuf {
        match &self.root {
            Some(root) => root.join(path.trim_start_matches('/')),
            None => path.into(),
        }
    }

    /// Returns the underlying in-memory disk.
    pub fn memory(&self) -> &MemoryDisk {
        &self.memory
    }

    /// Cuts the power. Each unsynced sector and directory entry is kept or lost at random.
    pub fn cut_power(&mut self) {
        let time = Arc::clone(&self.time);
        // Keep none, all or half: the extremes are the most likely to expose bugs.
        let kept = match time.lock().random.random_range(0..4) {
            0 => 0.0,
            1 => 1.0,
            _ => 0.5,
        };
        let keep = || time.lock().random.random_bool(kept);
        self.memory = self.memory.crash(keep);
    }

    /// Restores the power after a [scheduled](MemoryDisk::cut_power_at) power cut.
    pub fn power_on(&mut self) {
        self.memory = self.memory.power_on();
    }

    /// Returns false from a [scheduled](MemoryDisk::cut_power_at) power cut until [`SimDisk::power_on`].
    pub fn has_power(&self) -> bool {
        let opened = self.memory.open(Path::new(""));
        opened.is_err_and(|error| error.kind() == io::ErrorKind::NotFound)
    }

    /// Cancels a scheduled power cut that has not happened.
    pub fn cancel_power_cut(&self) {
        // The next change is number 1.
        self.memory.cut_power_at(0, 0);
    }

    /// Makes every sync take this long from now on.
    pub fn set_sync_ms(&self, ms: u64) {
        self.time.lock().sync_ms = (ms, ms);
    }

    /// Blocks all syncs until `until`.
    pub fn hang_until(&self, until: Instant) {
        self.time.lock().hangs_until = Some(until);
    }
}

impl Disk for SimDisk {
    fn create_folder(&self, path: &Path) -> io::Result<()> {
        self.memory.create_folder(path)
    }

    fn create(&self, path: &Path) -> io::Result<Arc<dyn File>> {
        self.memory.create(path)
    }

    fn open(&self, path: &Path) -> io::Result<Arc<dyn File>> {
        self.memory.open(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.memory.rename(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.memory.remove(path)
    }

    fn list(&self, folder: &Path) -> io::Result<Vec<String>> {
        let mut names = self.memory.list(folder)?;
        if self.root.is_some() && folder == self.data_dir() {
            for entry in fs::read_dir(folder)? {
                names.push(entry?.file_name().to_string_lossy().into_owned());
            }
            names.sort();
        }
        Ok(names)
    }

    fn sync_folder(&self, folder: &Path) -> io::Result<()> {
        self.memory.sync_folder(folder)
    }

    fn room(&self, folder: &Path) -> Option<Room> {
        self.memory.room(folder)
    }

    fn sync_takes(&self, begins: bool) -> Option<Duration> {
        let mut time = self.time.lock();
        if begins {
            let (low, high) = time.sync_ms;
            let usual = time.random.random_range(low..=high);
            return Some(Duration::from_millis(usual));
        }
        // Wait in steps, because a hang may be ended early.
        let hangs = time.hangs_until.is_some_and(|until| until > Instant::now());
        hangs.then_some(HANG_STEP)
    }
}
