//! An in-memory disk that records every change in order, so that a power cut can later be simulated
//! at each one.
//!
//! Reads see every write immediately, as with a page cache. `crash_disk` derives from the recording
//! what a power cut leaves. Notes between the changes record what the disk's user knew at that
//! point. One fault can be injected: a failed sync, or a write with a flipped bit.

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

/// A disk change, or a note between two changes.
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
    /// Returns true for a disk change, and false for a note.
    pub fn is_change(&self) -> bool {
        !matches!(self, Self::Note(_))
    }
}

/// A fact or a request at one point of the recording. The `usize` values index the oracle's log
/// states.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Note {
    /// The directories are durably initialized for this server.
    Initialized,
    /// Changes up to this state were requested.
    Asked(usize),
    /// The log has reported all changes up to this state as durable.
    Durable(usize),
    /// A startup recovered this state, and the server relies on it.
    Found(usize),
    /// A snapshot up to this index is complete.
    Snapshot(u64),
    /// Entries up to this index were reported to the log as committed.
    Committed(u64),
}

/// A kind of fault that can be injected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Risk {
    /// The sync of a file fails.
    Sync,
    FolderSync,
    /// A snapshot write reaches the disk with a flipped bit.
    SnapshotWrite,
}

/// A kind of fault, and the occurrence (from 1) at which it is injected.
pub type Fault = (Risk, u64);

/// A recording disk. Clones share its state.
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
    /// The number of opportunities for each kind of fault so far.
    risks: BTreeMap<Risk, u64>,
    snapshot_inodes: BTreeSet<u64>,
}

#[derive(Debug)]
struct RecordingFile {
    disk: RecordingDisk,
    inode: u64,
}

impl RecordingDisk {
    /// Creates a disk with these files, which records its changes if `records` is set.
    pub fn new(image: &Image, window: Window, records: bool) -> Self {
        Self::resumed(CrashDisk::of(image), window, records)
    }

    /// Reopens a disk for a new process, keeping its cached contents and inode numbers.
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

    /// Adds a note at the current point of the recording.
    pub fn note(&self, note: Note) {
        let mut recording = self.recording.lock();
        recording.window.note(note);
        recording.change(Op::Note(note));
    }

    /// Returns the states that may be recovered if the power fails now.
    pub fn window(&self) -> Window {
        self.recording.lock().window
    }

    /// Removes and returns the operations recorded so far.
    pub fn take_ops(&self) -> Vec<Op> {
        std::mem::take(&mut self.recording.lock().ops)
    }

    /// Returns the number of opportunities for each kind of fault: the range for a [`Fault`].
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
    /// Directories are durable as soon as they are created.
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
        // The space reserve is named like a snapshot, but is never read.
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
            size: 1 << 30,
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

    /// The added bytes read as zeros.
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
