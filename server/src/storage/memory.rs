//! An in-memory disk that loses unsynced data, for tests and simulation.
//!
//! Data become durable sector by sector (512 bytes, written completely or not at all), and names
//! directory by directory. [`MemoryDisk::crash`] returns to the durable state plus any part of the
//! rest that the caller chooses, like a power cut. After a failed sync, later syncs no longer write
//! the affected data while reads still show them, as on Linux. Handles from before a crash fail.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;

use super::file::{Disk, File, Room, resize_zeroed};

/// The unit that a disk writes completely or not at all.
pub const SECTOR: u64 = 512;
/// The capacity that an unlimited disk reports.
const ROOMY: u64 = 1 << 40;

/// An in-memory disk. Clones share it, and a power cut invalidates all of them.
#[derive(Clone, Default)]
pub struct MemoryDisk {
    state: Arc<Mutex<State>>,
    /// The number of power cuts when this handle was created.
    generation: u64,
}

/// Omits the contents, which may be large.
impl fmt::Debug for MemoryDisk {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("MemoryDisk").finish_non_exhaustive()
    }
}

#[derive(Default)]
struct State {
    inodes: BTreeMap<u64, Inode>,
    names: BTreeMap<PathBuf, u64>,
    durable_names: BTreeMap<PathBuf, u64>,
    folders: BTreeSet<PathBuf>,
    next_inode: u64,
    /// Counts power cuts. Older handles are invalid.
    generation: u64,
    capacity: Option<u64>,
    copies_on_write: bool,
    write_bytes_max: Option<usize>,
    interrupts: u64,
    syncs: u64,
    fail_sync_at: Option<u64>,
    writes: u64,
    fail_write_at: Option<(u64, io::ErrorKind)>,
    fail_folder_syncs: bool,
    ignore_folder_syncs: bool,
    changes: u64,
    cut_at: Option<(u64, u64)>,
    corrupt_next_write: bool,
}

#[derive(Default)]
struct Inode {
    /// The contents that reads see.
    contents: Vec<u8>,
    /// The contents that survive a crash.
    durable: Vec<u8>,
    /// Sectors that a sync would write.
    dirty: BTreeSet<u64>,
}

#[derive(Debug)]
struct MemoryFile {
    disk: MemoryDisk,
    inode: u64,
}

impl MemoryDisk {
    /// An empty disk.
    pub fn new() -> MemoryDisk {
        MemoryDisk::default()
    }

    /// Cuts the power and returns the disk as it is afterwards. `keep` decides for each unsynced
    /// sector and name, in a fixed order, whether it has reached the disk.
    pub fn crash(&self, keep: impl FnMut() -> bool) -> MemoryDisk {
        let mut state = self.state.lock();
        state.cut_power(keep);
        state.cut_at = None;
        MemoryDisk {
            state: self.state.clone(),
            generation: state.generation,
        }
    }

    /// Cuts the power just before the `nth` change from now: a write, a change of names, or a sync.
    /// `seed` decides which unsynced data are kept.
    pub fn cut_power_at(&self, nth: u64, seed: u64) {
        let mut state = self.state.lock();
        state.cut_at = Some((state.changes + nth, seed));
    }

    /// The disk after a power cut.
    pub fn power_on(&self) -> MemoryDisk {
        MemoryDisk {
            state: self.state.clone(),
            generation: self.state.lock().generation,
        }
    }

    /// The number of changes so far, as a range for [`MemoryDisk::cut_power_at`].
    pub fn changes(&self) -> u64 {
        self.state.lock().changes
    }

    /// Limits the total size of all files; `None` for no limit.
    pub fn set_capacity(&self, bytes: Option<u64>) {
        self.state.lock().capacity = bytes;
    }

    /// Makes every write, including an overwrite, allocate new space before it frees the old, as
    /// btrfs and ZFS do.
    #[cfg(test)]
    pub(crate) fn copy_on_write(&self) {
        self.state.lock().copies_on_write = true;
    }

    /// The total size of all files that have names.
    pub fn used(&self) -> u64 {
        self.state.lock().used()
    }

    /// Limits the bytes of each write.
    #[cfg(test)]
    pub(crate) fn set_write_bytes_max(&self, bytes: Option<usize>) {
        self.state.lock().write_bytes_max = bytes;
    }

    /// Makes the next `count` writes fail as interrupted.
    #[cfg(test)]
    pub(crate) fn interrupt_writes(&self, count: u64) {
        self.state.lock().interrupts = count;
    }

    /// Makes the `nth` file sync from now fail once (1 is the next).
    pub fn fail_sync(&self, nth: u64) {
        let mut state = self.state.lock();
        state.fail_sync_at = Some(state.syncs + nth);
    }

    /// Makes the `nth` write from now fail once (1 is the next).
    pub fn fail_write(&self, nth: u64, kind: io::ErrorKind) {
        let mut state = self.state.lock();
        state.fail_write_at = Some((state.writes + nth, kind));
    }

    /// Flips a bit in the next write.
    #[cfg(test)]
    pub(crate) fn corrupt_next_write(&self) {
        self.state.lock().corrupt_next_write = true;
    }

    /// Makes all directory syncs fail, or succeed again.
    #[cfg(test)]
    pub(crate) fn fail_folder_syncs(&self, fail: bool) {
        self.state.lock().fail_folder_syncs = fail;
    }

    /// Makes directory syncs succeed without any effect.
    #[cfg(test)]
    pub(crate) fn ignore_folder_syncs(&self) {
        self.state.lock().ignore_folder_syncs = true;
    }

    /// The number of file syncs, including failed ones.
    pub fn syncs(&self) -> u64 {
        self.state.lock().syncs
    }

    /// The contents of a file, as reads see it.
    pub fn contents(&self, path: &Path) -> Option<Vec<u8>> {
        let state = self.state.lock();
        state
            .names
            .get(path)
            .map(|inode| state.inodes[inode].contents.clone())
    }

    /// Durably replaces a file, to simulate external damage.
    pub fn plant(&self, path: &Path, contents: &[u8]) {
        let mut state = self.state.lock();
        let id = state.next_inode;
        state.next_inode += 1;
        let inode = Inode {
            contents: contents.to_vec(),
            durable: contents.to_vec(),
            dirty: BTreeSet::new(),
        };
        state.inodes.insert(id, inode);
        state.names.insert(path.to_owned(), id);
        state.durable_names.insert(path.to_owned(), id);
        if let Some(folder) = path.parent() {
            state.folders.insert(folder.to_owned());
        }
    }

    /// All files with their contents, for comparisons.
    pub fn image(&self) -> BTreeMap<PathBuf, Vec<u8>> {
        let state = self.state.lock();
        let contents = |inode: &u64| state.inodes[inode].contents.clone();
        state
            .names
            .iter()
            .map(|(path, inode)| (path.clone(), contents(inode)))
            .collect()
    }

    /// A disk with exactly these files, all durable.
    pub fn from_image(image: &BTreeMap<PathBuf, Vec<u8>>) -> MemoryDisk {
        let disk = MemoryDisk::new();
        for (path, contents) in image {
            disk.plant(path, contents);
        }
        disk
    }

    fn handle(&self, inode: u64) -> Arc<dyn File> {
        Arc::new(MemoryFile {
            disk: self.clone(),
            inode,
        })
    }

    fn with<T>(&self, act: impl FnOnce(&mut State) -> io::Result<T>) -> io::Result<T> {
        let mut state = self.state.lock();
        state.check_power(self.generation)?;
        act(&mut state)
    }

    fn change<T>(&self, act: impl FnOnce(&mut State) -> io::Result<T>) -> io::Result<T> {
        self.with(|state| {
            state.changes += 1;
            if let Some((at, mut seed)) = state.cut_at
                && at == state.changes
            {
                state.cut_power(|| {
                    // The top bit of a linear congruential generator is random enough here.
                    seed = seed
                        .wrapping_mul(6_364_136_223_846_793_005)
                        .wrapping_add(1_442_695);
                    seed >> 63 == 0
                });
            }
            state.check_power(self.generation)?;
            act(state)
        })
    }
}

impl State {
    fn check_power(&self, generation: u64) -> io::Result<()> {
        if self.generation == generation {
            return Ok(());
        }
        Err(io::Error::other("the power went out"))
    }

    fn cut_power(&mut self, mut keep: impl FnMut() -> bool) {
        self.generation += 1;
        for inode in self.inodes.values_mut() {
            for sector in std::mem::take(&mut inode.dirty) {
                if keep() {
                    inode.persist(sector);
                }
            }
            inode.contents.clone_from(&inode.durable);
        }
        let durable_before = self.durable_names.clone();
        let known = self.names.keys().chain(self.durable_names.keys());
        let known: BTreeSet<PathBuf> = known.cloned().collect();
        for name in known {
            let now = self.names.get(&name).copied();
            if now != self.durable_names.get(&name).copied() && keep() {
                match now {
                    Some(inode) => self.durable_names.insert(name, inode),
                    None => self.durable_names.remove(&name),
                };
            }
        }
        self.undo_half_renames(&durable_before);
        self.names = self.durable_names.clone();
        let named: BTreeSet<u64> = self.names.values().copied().collect();
        self.inodes.retain(|inode, _| named.contains(inode));
    }

    /// A renamed file has either its old name or its new one: a journaling file system writes both
    /// ends of a rename atomically.
    fn undo_half_renames(&mut self, durable_before: &BTreeMap<PathBuf, u64>) {
        let wanted: BTreeMap<u64, &PathBuf> = self
            .names
            .iter()
            .map(|(name, inode)| (*inode, name))
            .collect();
        let is_new = |name: &PathBuf, inode: &u64| wanted.get(inode) == Some(&name);
        let arrived: BTreeSet<u64> = self
            .durable_names
            .iter()
            .filter(|(name, inode)| is_new(name, inode))
            .map(|(_, inode)| *inode)
            .collect();
        self.durable_names
            .retain(|name, inode| !arrived.contains(inode) || is_new(name, inode));
        for (name, inode) in durable_before {
            if wanted.contains_key(inode) && !arrived.contains(inode) {
                self.durable_names.entry(name.clone()).or_insert(*inode);
            }
        }
    }

    fn used(&self) -> u64 {
        self.names
            .values()
            .map(|inode| self.inodes[inode].contents.len() as u64)
            .sum()
    }

    fn reserve(&self, inode: u64, length: u64) -> io::Result<()> {
        let grown = length.saturating_sub(self.inodes[&inode].contents.len() as u64);
        match self.capacity {
            Some(capacity) if grown > 0 && self.used() + grown > capacity => {
                Err(io::ErrorKind::StorageFull.into())
            }
            _ => Ok(()),
        }
    }

    fn copy(&self, length: u64) -> io::Result<()> {
        match self.capacity {
            Some(capacity) if self.copies_on_write && self.used() + length > capacity => {
                Err(io::ErrorKind::StorageFull.into())
            }
            _ => Ok(()),
        }
    }

    fn folder_of(&self, path: &Path) -> io::Result<()> {
        match path.parent() {
            Some(folder) if self.folders.contains(folder) => Ok(()),
            _ => Err(io::ErrorKind::NotFound.into()),
        }
    }
}

impl Inode {
    fn resize(&mut self, length: u64) {
        let old = self.contents.len() as u64;
        resize_zeroed(&mut self.contents, index(length));
        // Mark the added or removed sectors dirty: one that survives a crash also changes the
        // length.
        self.dirty
            .extend(old.min(length) / SECTOR..old.max(length).div_ceil(SECTOR));
    }

    fn persist(&mut self, sector: u64) {
        let start = index(sector * SECTOR);
        let end = index((sector + 1) * SECTOR).min(self.contents.len());
        if start >= end {
            self.durable.truncate(start.min(self.contents.len()));
            return;
        }
        if self.durable.len() < end {
            resize_zeroed(&mut self.durable, end);
        }
        self.durable[start..end].copy_from_slice(&self.contents[start..end]);
    }

    fn sync(&mut self) {
        for sector in std::mem::take(&mut self.dirty) {
            self.persist(sector);
        }
        resize_zeroed(&mut self.durable, self.contents.len());
    }
}

/// Offsets fit in a `usize`, as the files are in memory.
fn index(offset: u64) -> usize {
    usize::try_from(offset).expect("a file in memory is shorter than the address space")
}

impl Disk for MemoryDisk {
    fn create_folder(&self, path: &Path) -> io::Result<()> {
        self.change(|state| {
            state.folders.extend(path.ancestors().map(Path::to_owned));
            Ok(())
        })
    }

    fn create(&self, path: &Path) -> io::Result<Arc<dyn File>> {
        self.change(|state| {
            state.folder_of(path)?;
            if state.names.contains_key(path) {
                return Err(io::ErrorKind::AlreadyExists.into());
            }
            let inode = state.next_inode;
            state.next_inode += 1;
            state.inodes.insert(inode, Inode::default());
            state.names.insert(path.to_owned(), inode);
            Ok(self.handle(inode))
        })
    }

    fn open(&self, path: &Path) -> io::Result<Arc<dyn File>> {
        self.with(|state| {
            let inode = state.names.get(path).ok_or(io::ErrorKind::NotFound)?;
            Ok(self.handle(*inode))
        })
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.change(|state| {
            state.folder_of(to)?;
            let inode = state.names.remove(from).ok_or(io::ErrorKind::NotFound)?;
            state.names.insert(to.to_owned(), inode);
            Ok(())
        })
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.change(|state| {
            let removed = state.names.remove(path);
            removed
                .map(|_| ())
                .ok_or_else(|| io::ErrorKind::NotFound.into())
        })
    }

    fn list(&self, folder: &Path) -> io::Result<Vec<String>> {
        self.with(|state| {
            if !state.folders.contains(folder) {
                return Err(io::ErrorKind::NotFound.into());
            }
            let inside = state
                .names
                .keys()
                .filter(|path| path.parent() == Some(folder));
            Ok(inside
                .filter_map(|path| Some(path.file_name()?.to_str()?.to_owned()))
                .collect())
        })
    }

    fn sync_folder(&self, folder: &Path) -> io::Result<()> {
        self.change(|state| {
            if state.fail_folder_syncs {
                return Err(io::Error::other("injected folder sync failure"));
            }
            if state.ignore_folder_syncs {
                return Ok(());
            }
            state
                .durable_names
                .retain(|path, _| path.parent() != Some(folder));
            let inside = state
                .names
                .iter()
                .filter(|(path, _)| path.parent() == Some(folder));
            state
                .durable_names
                .extend(inside.map(|(path, inode)| (path.clone(), *inode)));
            Ok(())
        })
    }

    fn room(&self, _folder: &Path) -> Option<Room> {
        let state = self.state.lock();
        let capacity = state.capacity.unwrap_or(ROOMY);
        Some(Room {
            free: capacity.saturating_sub(state.used()),
            // A lower capacity stands for the files of other programs.
            size: ROOMY,
            is_read_only: false,
        })
    }
}

impl MemoryFile {
    fn change<T>(&self, act: impl FnOnce(&mut State, u64) -> io::Result<T>) -> io::Result<T> {
        self.disk.change(|state| act(state, self.inode))
    }

    fn read<T>(&self, act: impl FnOnce(&Inode) -> T) -> io::Result<T> {
        self.disk.with(|state| Ok(act(&state.inodes[&self.inode])))
    }
}

impl State {
    fn inode(&mut self, inode: u64) -> &mut Inode {
        self.inodes
            .get_mut(&inode)
            .expect("an inode lives until the power cut that voids its handles")
    }
}

impl File for MemoryFile {
    fn write_some_at(&self, bytes: &[u8], offset: u64) -> io::Result<usize> {
        self.change(|state, inode| {
            if state.interrupts > 0 {
                state.interrupts -= 1;
                return Err(io::ErrorKind::Interrupted.into());
            }
            state.writes += 1;
            if let Some((at, kind)) = state.fail_write_at
                && at == state.writes
            {
                return Err(kind.into());
            }
            let length = bytes.len().min(state.write_bytes_max.unwrap_or(usize::MAX));
            if length == 0 {
                return Ok(0);
            }
            let end = offset + length as u64;
            state.reserve(inode, end)?;
            state.copy(length as u64)?;
            let corrupt = std::mem::take(&mut state.corrupt_next_write);
            let inode = state.inode(inode);
            if (inode.contents.len() as u64) < end {
                inode.resize(end);
            }
            inode.contents[index(offset)..index(end)].copy_from_slice(&bytes[..length]);
            inode.contents[index(offset)] ^= u8::from(corrupt);
            inode.dirty.extend(offset / SECTOR..end.div_ceil(SECTOR));
            Ok(length)
        })
    }

    fn read_some_at(&self, bytes: &mut [u8], offset: u64) -> io::Result<usize> {
        self.read(|inode| {
            let start = index(offset).min(inode.contents.len());
            let length = bytes.len().min(inode.contents.len() - start);
            bytes[..length].copy_from_slice(&inode.contents[start..start + length]);
            length
        })
    }

    fn sync_data(&self) -> io::Result<()> {
        self.sync_all()
    }

    fn sync_all(&self) -> io::Result<()> {
        self.change(|state, inode| {
            state.syncs += 1;
            let failed = state.fail_sync_at == Some(state.syncs);
            let inode = state.inode(inode);
            if failed {
                inode.dirty.clear();
                return Err(io::Error::other("injected sync failure"));
            }
            inode.sync();
            Ok(())
        })
    }

    fn allocate(&self, length: u64) -> io::Result<()> {
        self.change(|state, inode| {
            state.reserve(inode, length)?;
            let inode = state.inode(inode);
            if (inode.contents.len() as u64) < length {
                inode.resize(length);
            }
            Ok(())
        })
    }

    fn set_length(&self, length: u64) -> io::Result<()> {
        self.change(|state, inode| {
            state.reserve(inode, length)?;
            state.inode(inode).resize(length);
            Ok(())
        })
    }

    fn length(&self) -> io::Result<u64> {
        self.read(|inode| inode.contents.len() as u64)
    }

    fn forget_cached(&self) -> io::Result<()> {
        Ok(())
    }

    fn is_at(&self, path: &Path) -> io::Result<bool> {
        self.disk
            .with(|state| Ok(state.names.get(path) == Some(&self.inode)))
    }
}
