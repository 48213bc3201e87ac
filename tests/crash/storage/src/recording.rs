//! A disk in memory that writes down every change, in order, so that a power cut can be tried at each
//! of them afterwards.
//!
//! Reads see every write at once, as a page cache shows them. What a power cut leaves is not decided
//! here but in `crash_disk`, from the recording. Between the changes stand notes: what whoever uses the disk had
//! been told by then. One fault can be asked for: a sync that fails, or a write that reaches the
//! disk with a flipped bit.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_server::storage::file::{Disk, File, Room};

use crate::crash_disk::{CrashDisk, Image, place};
use crate::oracle::Window;

/// One change, or what was known between two.
#[derive(Clone, Debug)]
pub enum Op {
    Create { path: PathBuf, inode: u64 },
    Write { inode: u64, at: u64, bytes: Bytes },
    SetLength { inode: u64, length: u64 },
    Sync { inode: u64, fails: bool },
    Rename { from: PathBuf, to: PathBuf },
    Remove { path: PathBuf },
    SyncFolder { folder: PathBuf, fails: bool },
    Note(Note),
}

impl Op {
    /// Whether the disk was asked to do something.
    pub fn is_change(&self) -> bool {
        !matches!(self, Self::Note(_))
    }
}

/// Something known, or asked for, at a place of the recording. Numbers are those of the oracle's states of
/// the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Note {
    /// The folders are this server's for good.
    Initialized,
    /// The log was asked for changes up to this state.
    Asked(usize),
    /// It has said that all up to this state is durable.
    Durable(usize),
    /// A start has found this state, and whoever started goes by it.
    Found(usize),
    /// A snapshot up to this index counts.
    Snapshot(u64),
    /// The log was told that entries up to this index are committed.
    Committed(u64),
}

/// What can go wrong.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Risk {
    /// The sync of a file fails.
    Sync,
    FolderSync,
    /// A write to a snapshot brings a flipped bit to the disk.
    SnapshotWrite,
}

/// What goes wrong, and which time, from 1.
pub type Fault = (Risk, u64);

/// A disk. Clones share it.
#[derive(Clone)]
pub struct RecordingDisk {
    recording: Arc<Mutex<Recording>>,
}

impl fmt::Debug for RecordingDisk {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("RecordingDisk")
    }
}

#[derive(Default)]
struct Recording {
    files: CrashDisk,
    folders: BTreeSet<PathBuf>,
    records: bool,
    ops: Vec<Op>,
    window: Window,
    fault: Option<Fault>,
    /// How often each could have gone wrong.
    risks: BTreeMap<Risk, u64>,
    snapshot_inodes: BTreeSet<u64>,
}

#[derive(Debug)]
struct RecordingFile {
    disk: RecordingDisk,
    inode: u64,
}

impl RecordingDisk {
    /// A disk that holds these files. It writes down what is done to it, if it `records`.
    pub fn new(image: &Image, window: Window, records: bool) -> Self {
        Self::resumed(CrashDisk::of(image), window, records)
    }

    /// The same disk for another process: what reads show is there, and inodes keep their numbers.
    pub fn resumed(files: CrashDisk, window: Window, records: bool) -> Self {
        let folders = files
            .names()
            .keys()
            .flat_map(|path| path.ancestors().skip(1));
        let recording = Recording {
            folders: folders.map(Path::to_owned).collect(),
            files,
            records,
            window,
            ..Recording::default()
        };
        Self {
            recording: Arc::new(Mutex::new(recording)),
        }
    }

    pub fn set_fault(&self, fault: Option<Fault>) {
        self.recording.lock().fault = fault;
    }

    /// Notes what is known by now.
    pub fn note(&self, note: Note) {
        let mut recording = self.recording.lock();
        recording.window.note(note);
        recording.change(Op::Note(note));
    }

    /// The states that may be found if the power goes now.
    pub fn window(&self) -> Window {
        self.recording.lock().window
    }

    /// All that was written down so far.
    pub fn take_ops(&self) -> Vec<Op> {
        std::mem::take(&mut self.recording.lock().ops)
    }

    /// How often there was what can go wrong: a range for a [`Fault`].
    pub fn risks(&self) -> BTreeMap<Risk, u64> {
        self.recording.lock().risks.clone()
    }

    /// All files, as reads see them.
    pub fn image(&self) -> Image {
        self.recording.lock().files.image()
    }

    fn file(&self, inode: u64) -> Arc<dyn File> {
        let disk = self.clone();
        Arc::new(RecordingFile { disk, inode })
    }
}

impl Recording {
    fn change(&mut self, op: Op) {
        self.files.apply(&op);
        if self.records {
            self.ops.push(op);
        }
    }

    fn goes_wrong(&mut self, risk: Risk) -> bool {
        let count = self.risks.entry(risk).or_default();
        *count += 1;
        self.fault == Some((risk, *count))
    }

    fn sync(&mut self, risk: Risk, op: impl FnOnce(bool) -> Op) -> io::Result<()> {
        let fails = self.goes_wrong(risk);
        self.change(op(fails));
        match fails {
            true => Err(io::Error::other("a sync that was to fail")),
            false => Ok(()),
        }
    }

    fn check_folder(&self, folder: Option<&Path>) -> io::Result<()> {
        match folder.is_some_and(|folder| self.folders.contains(folder)) {
            true => Ok(()),
            false => Err(io::ErrorKind::NotFound.into()),
        }
    }

    fn inode(&self, path: &Path) -> io::Result<u64> {
        let inode = self.files.names().get(path).copied();
        inode.ok_or_else(|| io::ErrorKind::NotFound.into())
    }
}

impl Disk for RecordingDisk {
    /// Folders are there for good once they are made.
    fn create_folder(&self, path: &Path) -> io::Result<()> {
        let folders = path.ancestors().map(Path::to_owned);
        self.recording.lock().folders.extend(folders);
        Ok(())
    }

    fn create(&self, path: &Path) -> io::Result<Arc<dyn File>> {
        let mut recording = self.recording.lock();
        recording.check_folder(path.parent())?;
        if recording.inode(path).is_ok() {
            return Err(io::ErrorKind::AlreadyExists.into());
        }
        let inode = recording.files.next_inode();
        // What is kept back on the disk is named like one, and is never read.
        let name = path.to_string_lossy();
        if name.contains("snapshot") && !name.contains("reserve") {
            recording.snapshot_inodes.insert(inode);
        }
        let path = path.to_owned();
        recording.change(Op::Create { path, inode });
        Ok(self.file(inode))
    }

    fn open(&self, path: &Path) -> io::Result<Arc<dyn File>> {
        let inode = self.recording.lock().inode(path)?;
        Ok(self.file(inode))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let mut recording = self.recording.lock();
        recording.check_folder(to.parent())?;
        recording.inode(from)?;
        let (from, to) = (from.to_owned(), to.to_owned());
        recording.change(Op::Rename { from, to });
        Ok(())
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        let mut recording = self.recording.lock();
        recording.inode(path)?;
        let path = path.to_owned();
        recording.change(Op::Remove { path });
        Ok(())
    }

    fn list(&self, folder: &Path) -> io::Result<Vec<String>> {
        let recording = self.recording.lock();
        recording.check_folder(Some(folder))?;
        let inside = recording.files.names().keys();
        let inside = inside.filter(|path| path.parent() == Some(folder));
        Ok(inside
            .filter_map(|path| Some(path.file_name()?.to_str()?.to_owned()))
            .collect())
    }

    fn sync_folder(&self, folder: &Path) -> io::Result<()> {
        let folder = folder.to_owned();
        let op = |fails| Op::SyncFolder { folder, fails };
        self.recording.lock().sync(Risk::FolderSync, op)
    }

    fn room(&self, _folder: &Path) -> Option<Room> {
        Some(Room {
            free: 1 << 30,
            is_read_only: false,
        })
    }
}

impl File for RecordingFile {
    fn write_some_at(&self, bytes: &[u8], offset: u64) -> io::Result<usize> {
        let mut recording = self.disk.recording.lock();
        let inode = self.inode;
        let mut written = bytes.to_vec();
        if recording.snapshot_inodes.contains(&inode) && recording.goes_wrong(Risk::SnapshotWrite) {
            written[bytes.len() / 2] ^= 0x10;
        }
        let (at, length) = (offset, bytes.len());
        let bytes = written.into();
        recording.change(Op::Write { inode, at, bytes });
        Ok(length)
    }

    fn read_some_at(&self, bytes: &mut [u8], offset: u64) -> io::Result<usize> {
        let contents = self.disk.recording.lock().files.contents(self.inode);
        let rest = &contents[place(offset).min(contents.len())..];
        let length = bytes.len().min(rest.len());
        bytes[..length].copy_from_slice(&rest[..length]);
        Ok(length)
    }

    fn sync_data(&self) -> io::Result<()> {
        self.sync_all()
    }

    fn sync_all(&self) -> io::Result<()> {
        let inode = self.inode;
        let op = |fails| Op::Sync { inode, fails };
        self.disk.recording.lock().sync(Risk::Sync, op)
    }

    /// What a longer file has more of reads as zeros.
    fn allocate(&self, length: u64) -> io::Result<()> {
        match self.length()? < length {
            true => self.set_length(length),
            false => Ok(()),
        }
    }

    fn set_length(&self, length: u64) -> io::Result<()> {
        let inode = self.inode;
        let mut recording = self.disk.recording.lock();
        recording.change(Op::SetLength { inode, length });
        Ok(())
    }

    fn length(&self) -> io::Result<u64> {
        Ok(self.disk.recording.lock().files.contents(self.inode).len() as u64)
    }

    fn forget_cached(&self) -> io::Result<()> {
        Ok(())
    }

    fn is_at(&self, path: &Path) -> io::Result<bool> {
        let found = self.disk.recording.lock().inode(path).ok();
        Ok(found == Some(self.inode))
    }
}
