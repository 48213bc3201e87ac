//! An in-memory disk that models both what reads see and what a power cut may leave.
//!
//! Synced data is durable: contents by sector, and names by directory. Any part of the unsynced data may
//! survive. Each sector may have its old, its current or an intermediate version, and each name change may
//! or may not persist. An in-flight write may also end at any byte, with all earlier bytes present. A
//! server must start on all such disks.
//!
//! Partial sector writes in arbitrary order ([`Cut::is_torn`]) go beyond what real disks do, and beyond
//! what the log format promises to distinguish from corruption. A server may then refuse to start, but must
//! never lose data.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;

use rand::RngExt;
use rand::rngs::SmallRng;

use crate::recording::Op;

/// All files by path. Contents are copy-on-write.
pub type Image = BTreeMap<PathBuf, Arc<Vec<u8>>>;

/// The unit that disks write atomically, in bytes.
pub const SECTOR: usize = 512;

/// The most intermediate versions of one sector that are tracked.
const VERSIONS_MAX: usize = 4;

#[derive(Clone, Default)]
struct Inode {
    /// The contents that reads see, as in the page cache.
    current: Arc<Vec<u8>>,
    durable: Arc<Vec<u8>>,
    /// The sectors in which `current` and `durable` differ, with their intermediate versions.
    dirty: BTreeMap<usize, Vec<Vec<u8>>>,
    /// Sectors whose sync failed. The cache still shows them, but no later sync writes them.
    lost: BTreeSet<usize>,
    /// The byte range of the last write, until it is synced.
    last_write: Option<(usize, usize)>,
}

/// A disk's current contents, and the contents that would survive a power cut.
#[derive(Clone, Default)]
pub struct CrashDisk {
    names: BTreeMap<PathBuf, u64>,
    durable_names: BTreeMap<PathBuf, u64>,
    /// Includes unlinked inodes, which can still be read and written.
    inodes: BTreeMap<u64, Inode>,
    /// The file that was last written to.
    last_written: Option<u64>,
}

/// The disk contents after a power cut.
#[derive(Default)]
pub struct Cut {
    pub image: Image,
    /// The random choices that produced the image. Equal choices produce equal images.
    pub choices: Vec<u16>,
    /// Whether a sector was partially written.
    pub is_torn: bool,
}

impl CrashDisk {
    /// Creates a disk on which all of `image` is durable.
    pub fn of(image: &Image) -> Self {
        let names: BTreeMap<PathBuf, u64> = image.keys().cloned().zip(0..).collect();
        let inodes = image.values().map(|contents| Inode {
            current: Arc::clone(contents),
            durable: Arc::clone(contents),
            ..Inode::default()
        });
        Self {
            durable_names: names.clone(),
            names,
            inodes: (0..).zip(inodes).collect(),
            last_written: None,
        }
    }

    /// All files, as reads show them.
    pub fn image(&self) -> Image {
        let names = self.names.iter();
        names
            .map(|(path, inode)| (path.clone(), self.contents(*inode)))
            .collect()
    }

    pub fn names(&self) -> &BTreeMap<PathBuf, u64> {
        &self.names
    }

    pub fn contents(&self, inode: u64) -> Arc<Vec<u8>> {
        let inode = self.inodes.get(&inode);
        inode.map_or_else(Arc::default, |inode| Arc::clone(&inode.current))
    }

    /// Returns an inode number that has never been used.
    pub fn next_inode(&self) -> u64 {
        self.inodes.last_key_value().map_or(0, |(last, _)| last + 1)
    }

    /// Applies a recorded operation.
    pub fn apply(&mut self, op: &Op) {
        match op {
            Op::Create { path, inode } => {
                self.inodes.insert(*inode, Inode::default());
                self.names.insert(path.clone(), *inode);
            }
            Op::Write { inode, at, bytes } => {
                self.last_written = Some(*inode);
                self.inode(*inode).write(place(*at), bytes);
            }
            Op::SetLength { inode, length } => self.inode(*inode).set_length(place(*length)),
            Op::Sync { inode, fails } => self.inode(*inode).sync(*fails),
            Op::Rename { from, to } => {
                if let Some(inode) = self.names.remove(from) {
                    self.names.insert(to.clone(), inode);
                }
            }
            Op::Remove { path } => {
                self.names.remove(path);
            }
            // After a failed sync, a later one still makes the names durable, because they are in the file
            // system's journal.
            Op::SyncFolder {
                folder,
                fails: false,
            } => {
                let is_inside = |path: &PathBuf| path.parent() == Some(folder);
                self.durable_names.retain(|path, _| !is_inside(path));
                let inside = self.names.iter().filter(|(path, _)| is_inside(path));
                let inside = inside.map(|(path, inode)| (path.clone(), *inode));
                self.durable_names.extend(inside);
            }
            Op::SyncFolder { .. } | Op::Note(_) => {}
        }
    }

    fn inode(&mut self, inode: u64) -> &mut Inode {
        self.inodes.entry(inode).or_default()
    }

    /// The files that exist now or may exist after a power cut, by inode number.
    fn named(&self, is_meant: impl Fn(&PathBuf) -> bool) -> BTreeMap<u64, &Inode> {
        let names = self.names.iter().chain(&self.durable_names);
        let meant = names.filter(|(path, _)| is_meant(path));
        meant
            .filter_map(|(_, inode)| Some((*inode, self.inodes.get(inode)?)))
            .collect()
    }

    /// Counts the unsynced items that affect recovery: names, and sectors of the files that startup reads.
    pub fn loose_ends(&self) -> usize {
        let is_looked_at = |path: &PathBuf| path.extension().is_none_or(|it| it != "tmp");
        let looked_at = self.named(is_looked_at).into_values();
        looked_at.map(|inode| inode.dirty.len()).sum::<usize>() + self.loose_names().len()
    }

    fn loose_names(&self) -> BTreeSet<&PathBuf> {
        let known = self.names.keys().chain(self.durable_names.keys());
        known
            .filter(|name| self.names.get(*name) != self.durable_names.get(*name))
            .collect()
    }

    /// Simulates a power cut. If `number` is 0, no unsynced data survives; if 1, all of it does; otherwise
    /// `random` decides.
    pub fn cut(&self, number: usize, random: &mut SmallRng) -> Cut {
        let style = match number {
            0 => Style::Nothing,
            1 => Style::Everything,
            _ => match random.random_range(0..8) {
                0 => Style::Any(10),
                1..=2 => Style::Any(50),
                3 => Style::Any(90),
                4..=5 => Style::EndsAt,
                _ => Style::Torn,
            },
        };
        let mut cut = Cut::default();
        let mut contents: BTreeMap<u64, Arc<Vec<u8>>> = BTreeMap::new();
        for (number, inode) in self.named(|_| true) {
            let style = match style {
                Style::EndsAt | Style::Torn if self.last_written != Some(number) => Style::Any(50),
                style => style,
            };
            contents.insert(number, inode.left(style, random, &mut cut));
        }
        let mut names = self.durable_names.clone();
        for name in self.loose_names() {
            let keep = match style {
                Style::Nothing => false,
                Style::Everything => true,
                Style::Any(_) | Style::EndsAt | Style::Torn => random.random(),
            };
            cut.choices.push(u16::from(keep));
            if keep {
                match self.names.get(name) {
                    Some(inode) => names.insert(name.clone(), *inode),
                    None => names.remove(name),
                };
            }
        }
        let left = |inode| contents.get(&inode).cloned().unwrap_or_default();
        let files = names.into_iter();
        cut.image = files.map(|(path, inode)| (path, left(inode))).collect();
        cut
    }

    /// Whether everything is durable.
    pub fn is_clean(&self) -> bool {
        let files = self.named(|_| true).into_values();
        self.names == self.durable_names && files.into_iter().all(|inode| inode.dirty.is_empty())
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Style {
    Nothing,
    Everything,
    /// Each sector survives with this probability, in per cent.
    Any(u32),
    /// Everything survives except the end of the last write.
    EndsAt,
    /// Each sector may survive, and one is partially written.
    Torn,
}

impl Inode {
    fn write(&mut self, start: usize, bytes: &[u8]) {
        let (length, end) = (self.current.len(), start + bytes.len());
        for sector in start / SECTOR..end.div_ceil(SECTOR) {
            self.touch(sector);
        }
        for sector in length / SECTOR..start / SECTOR {
            self.dirty.entry(sector).or_default();
        }
        self.last_write = Some((start, end));
        put_bytes(Arc::make_mut(&mut self.current), bytes, start);
    }

    /// After a failed sync, the cache shows data that no later sync will write (Rebello et al., "Can
    /// Applications Recover from fsync Failures?", ATC 2020).
    fn sync(&mut self, fails: bool) {
        self.last_write = None;
        let dirty = std::mem::take(&mut self.dirty);
        if fails {
            self.lost.extend(dirty.into_keys());
        } else if self.lost.is_empty() {
            self.durable = Arc::clone(&self.current);
        } else {
            let durable = Arc::make_mut(&mut self.durable);
            for sector in dirty.into_keys() {
                put(
                    durable,
                    &self.current,
                    sector * SECTOR,
                    (sector + 1) * SECTOR,
                );
            }
            durable.resize(self.current.len(), 0);
        }
    }

    /// Records a sector's contents before a change, because that version may survive on disk.
    fn touch(&mut self, sector: usize) {
        self.lost.remove(&sector);
        match self.dirty.get_mut(&sector) {
            Some(versions) if versions.len() < VERSIONS_MAX => {
                let start = (sector * SECTOR).min(self.current.len());
                let end = (start + SECTOR).min(self.current.len());
                versions.push(self.current[start..end].to_vec());
            }
            Some(_) => {}
            None => {
                self.dirty.insert(sector, Vec::new());
            }
        }
    }

    fn set_length(&mut self, length: usize) {
        let old = self.current.len();
        for sector in old.min(length) / SECTOR..old.max(length).div_ceil(SECTOR) {
            self.dirty.entry(sector).or_default();
        }
        self.last_write = None;
        Arc::make_mut(&mut self.current).resize(length, 0);
    }

    fn left(&self, style: Style, random: &mut SmallRng, cut: &mut Cut) -> Arc<Vec<u8>> {
        let current = &self.current;
        if self.dirty.is_empty() || style == Style::Nothing {
            cut.choices.push(0);
            return Arc::clone(&self.durable);
        }
        let chance = match (style, self.last_write) {
            (Style::Everything, _) => {
                cut.choices.push(1);
                return Arc::clone(current);
            }
            (Style::EndsAt, Some((from, to))) => {
                let end = random.random_range(from..to);
                cut.choices.extend([4, index(end - from)]);
                return Arc::new(self.ends_at(from, to, end));
            }
            (Style::Any(chance), _) => chance,
            _ => 50,
        };
        let torn = (style == Style::Torn).then(|| random.random_range(0..self.dirty.len()));
        let mut left = self.durable.to_vec();
        for (nth, (sector, versions)) in self.dirty.iter().enumerate() {
            let (start, end) = (sector * SECTOR, (sector + 1) * SECTOR);
            if torn == Some(nth) {
                let middle = start + random.random_range(1..SECTOR);
                let has_beginning = random.random();
                let (from, to) = match has_beginning {
                    true => (start, middle),
                    false => (middle, end),
                };
                put(&mut left, current, from, to);
                let how = [2, index(middle - start), u16::from(has_beginning)];
                cut.choices.extend(how);
                cut.is_torn = true;
            } else if random.random_range(0..100) >= chance {
                cut.choices.push(0);
            } else {
                let version = random.random_range(0..=versions.len());
                cut.choices.push(3 + index(version));
                match versions.get(version) {
                    Some(older) => put_bytes(&mut left, older, start),
                    None => put(&mut left, current, start, end),
                }
            }
        }
        Arc::new(left)
    }

    /// The contents if everything survives, except that the last write, `from..to`, stops at `end`.
    fn ends_at(&self, from: usize, to: usize, end: usize) -> Vec<u8> {
        let mut left = self.durable.to_vec();
        let sectors = self.dirty.keys().map(|sector| sector * SECTOR);
        for start in sectors.filter(|start| !(from..to).contains(start)) {
            put(&mut left, &self.current, start, start + SECTOR);
        }
        if left.len() < end {
            left.resize(end, 0);
        }
        // Bytes that precede the write in its first sector were written earlier, so they survive too.
        put(&mut left, &self.current, from - from % SECTOR, end);
        left
    }
}

/// Converts a file offset to an index. It always fits, because the files are in memory.
pub(crate) fn place(offset: u64) -> usize {
    usize::try_from(offset).expect("a file in memory is shorter than the address space")
}

fn index(number: usize) -> u16 {
    u16::try_from(number).unwrap_or(u16::MAX)
}

/// Copies `from..to`, limited to the length of `source`. If `source` ends at or before `from`, truncates
/// `target` to match.
fn put(target: &mut Vec<u8>, source: &[u8], from: usize, to: usize) {
    if from >= source.len() {
        target.truncate(source.len());
    } else {
        put_bytes(target, &source[from..to.min(source.len())], from);
    }
}

fn put_bytes(target: &mut Vec<u8>, bytes: &[u8], from: usize) {
    let to = from + bytes.len();
    if target.len() < to {
        target.resize(to, 0);
    }
    target[from..to].copy_from_slice(bytes);
}
