//! The disk of one simulated server: in memory, with everything a disk can do to those who trust it.
//!
//! [`MemoryDisk`] knows what is durable and what is not; this adds time: how long a sync takes, and for
//! how long the disk hangs.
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
use rand::{Rng, SeedableRng};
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

/// How soon a sync that hangs notices that the hang is over.
const HANG_STEP: Duration = Duration::from_millis(20);

#[derive(Debug)]
struct Time {
    random: SmallRng,
    /// The time that a sync takes, in milliseconds.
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

    /// Its files.
    pub fn memory(&self) -> &MemoryDisk {
        &self.memory
    }

    /// Cuts the power: of what was not synced, each sector and each name is kept or not.
    pub fn cut_power(&mut self) {
        let time = Arc::clone(&self.time);
        // All, nothing, or some of it: the extremes are the likeliest to matter.
        let kept = match time.lock().random.random_range(0..4) {
            0 => 0.0,
            1 => 1.0,
            _ => 0.5,
        };
        let keep = || time.lock().random.random_bool(kept);
        self.memory = self.memory.crash(keep);
    }

    /// Finds the disk as a power cut has left it that it was [told](MemoryDisk::cut_power_at) to have.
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

    /// No sync returns before that.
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
        // In steps, as a hang may end before its time.
        let hangs = time.hangs_until.is_some_and(|until| until > Instant::now());
        hangs.then_some(HANG_STEP)
    }
}
