//! Writes a snapshot that ZooKeeper can start from.

use std::borrow::Cow;
use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use bytes::BytesMut;
use quorate_protocol::{Acl, AclEntry, Password, Zxid, jute};
use quorate_state::{AclId, StateView, StoredZnode, ZnodeKind};
use serde::Serialize;
use simd_adler32::Adler32;

use crate::epochs::{self, ACCEPTED, CURRENT, epoch_of};
use crate::folders::{Files, Folders, SUBFOLDER};
use crate::owner::owner_of;
use crate::records::{ENDS_FIRST, FileHeader, StoredStat, VERSION, ZnodeEntry};

/// The size of the write buffer, in bytes.
const BUFFER: usize = 256 * 1024;

/// The number of znodes between progress reports.
const STEP: u64 = 8192;

/// The digest algorithm version that `DigestCalculator` reports in ZooKeeper 3.6 to 3.9.
const DIGEST_VERSION: i32 = 2;

/// The result of an export.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Exported {
    /// The snapshot.
    pub file: PathBuf,
    /// The last transaction in the snapshot.
    pub last_zxid: Zxid,
    /// The number of znodes.
    pub znodes: u64,
    /// The number of sessions.
    pub sessions: u64,
    /// The number of sessions whose password ZooKeeper will not accept. Their clients must open new
    /// sessions.
    pub lost_sessions: u64,
    /// The number of TTL znodes. ZooKeeper deletes them at startup unless it runs with
    /// `-Dzookeeper.extendedTypesEnabled=true`.
    pub ttl_znodes: u64,
}

/// Why an export failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ExportError {
    /// A file or directory cannot be written.
    #[error("cannot write {}: {source}: give this user access to it, or free some disk space", file.display())]
    Io {
        /// The file or directory.
        file: PathBuf,
        /// The operating system's error.
        source: io::Error,
    },
    /// The target directory is not empty. Its contents are left untouched.
    #[error("{} is not empty: specify another directory", folder.display())]
    NotEmpty {
        /// The directory.
        folder: PathBuf,
    },
    /// A znode's path or data is too long for ZooKeeper's format.
    #[error("{path} cannot be represented in ZooKeeper's format: {error}")]
    TooLong {
        /// The znode.
        path: String,
        /// The encoding error.
        error: jute::Error,
    },
}

/// Writes a snapshot, including sessions, that Apache ZooKeeper 3.5 to 3.9 can start from.
///
/// The snapshot and the epoch files go into `version-2` under `folder`, which can then serve as
/// `dataDir`. A separate `dataLogDir` must be empty. `progress` is called with the number of znodes
/// written so far and the total.
///
/// If more than 2^31 children were created under one znode, ZooKeeper's counter saturates.
///
/// # Errors
///
/// [`ExportError`]; nothing that ZooKeeper would start from is left behind then.
pub fn export(
    state: &StateView,
    folder: &Path,
    progress: &dyn Fn(u64, u64),
) -> Result<Exported, ExportError> {
    let folder = folder.join(SUBFOLDER);
    fs::create_dir_all(&folder).map_err(failed(&folder))?;
    if fs::read_dir(&folder)
        .map_err(failed(&folder))?
        .next()
        .is_some()
    {
        return Err(ExportError::NotEmpty { folder });
    }
    let last_zxid = state.last_zxid();
    let name = format!("snapshot.{:x}", last_zxid.0);
    let unfinished = folder.join(format!("{name}.tmp"));
    let result = write(state, Some((ENDS_FIRST, 1)), &unfinished, progress);
    let exported = result.and_then(|(out, figures)| {
        out.finish()?;
        for name in [CURRENT, ACCEPTED] {
            let file = folder.join(name);
            let write = || {
                let mut out = File::create_new(&file)?;
                write!(out, "{}", epoch_of(last_zxid))?;
                out.sync_all()
            };
            write().map_err(failed(&file))?;
        }
        let file = folder.join(name);
        fs::rename(&unfinished, &file)
            .and_then(|()| File::open(&folder)?.sync_all())
            .map_err(failed(&file))?;
        Ok(Exported { file, ..figures })
    });
    if exported.is_err() {
        // A leftover file would block the next attempt.
        let _ = fs::remove_file(&unfinished);
    }
    exported
}

/// Returns true if the directories hold only what [`export`] wrote, with no sign that ZooKeeper has run on it.
///
/// ZooKeeper leaves one of two signs: an ensemble member raises its epoch, and a standalone server
/// rewrites the snapshot, since 3.6 with a trailing digest.
pub fn is_unused_export(folders: &Folders) -> bool {
    /// The offset after the file header and the session count.
    const FIRST_SESSION_AT: u64 = 20;
    /// The path that terminates the znode list. Only the checksum and the same path follow it.
    const LAST_PATH: [u8; 5] = *b"\0\0\0\x01/";
    const LAST_PATH_FROM_END: u64 = 18;
    let check = || {
        let files = Files::find(folders).ok()?;
        let ([snapshot], []) = (&files.snapshots[..], &files.logs[..]) else {
            return None;
        };
        let file = File::open(&snapshot.path).ok()?;
        let (mut session, mut path) = ([0; 8], [0; 5]);
        file.read_exact_at(&mut session, FIRST_SESSION_AT).ok()?;
        let path_at = snapshot.bytes.checked_sub(LAST_PATH_FROM_END)?;
        file.read_exact_at(&mut path, path_at).ok()?;
        let epochs = epochs::read(&files.folder, snapshot.zxid);
        let has_new_epoch = epochs.is_ok_and(|(current, _)| current > epoch_of(snapshot.zxid));
        Some(session == ENDS_FIRST.to_be_bytes() && path == LAST_PATH && !has_new_epoch)
    };
    check().unwrap_or(false)
}

/// Writes a snapshot to a new file, in the format that ZooKeeper 3.9 serves over HTTP and accepts
/// for `restore`.
///
/// The last zxid is appended, because no file name carries it. ZooKeeper can also start from such a
/// file, except version 3.9 with `digest.enabled=false`.
///
/// # Errors
///
/// [`ExportError`]; the file may be there, and is of no use.
pub fn export_for_restore(state: &StateView, file: &Path) -> Result<Exported, ExportError> {
    let (mut out, exported) = write(state, None, file, &|_, _| {})?;
    // An empty digest, which ZooKeeper does not verify.
    out.put("/", &(0_i64, DIGEST_VERSION, 0_i64))?;
    out.seal()?;
    out.put("/", &exported.last_zxid.0)?;
    out.seal()?;
    out.finish()?;
    Ok(exported)
}

fn failed(file: &Path) -> impl FnOnce(io::Error) -> ExportError {
    let file = file.to_owned();
    move |source| ExportError::Io { file, source }
}

/// Writes the part of a snapshot that every ZooKeeper version reads. `extra` is an additional
/// session's ID and its timeout in milliseconds.
fn write<'a>(
    state: &StateView,
    extra: Option<(i64, i32)>,
    file: &'a Path,
    progress: &dyn Fn(u64, u64),
) -> Result<(Output<'a>, Exported), ExportError> {
    let mut options = File::options();
    // Restrict access, because a snapshot exposes all data regardless of ACLs.
    options.write(true).create_new(true).mode(0o640);
    let mut out = Output {
        file: options.open(file).map_err(failed(file))?,
        path: file,
        buffer: BytesMut::with_capacity(BUFFER),
        checksum: Adler32::new(),
    };
    out.put(
        "/",
        &FileHeader {
            magic: FileHeader::SNAPSHOT,
            version: VERSION,
            // ZooKeeper writes this number into every snapshot.
            database: -1,
        },
    )?;
    let mut exported = Exported {
        file: file.to_owned(),
        last_zxid: state.last_zxid(),
        znodes: 0,
        sessions: 0,
        lost_sessions: 0,
        ttl_znodes: 0,
    };
    out.put("/", &count(state.sessions().count() + extra.iter().len()))?;
    if let Some(session) = extra {
        out.put("/", &session)?;
    }
    for session in state.sessions() {
        out.put("/", &(session.id(), session.timeout_ms))?;
        exported.sessions += 1;
        let is_resumed = session.has_password(&Password::of_zookeeper(session.id()));
        exported.lost_sessions += u64::from(!is_resumed);
    }
    out.put("/", &count(state.acls().count()))?;
    for (id, acl) in state.acls() {
        // ZooKeeper has no ACL inheritance, so such an entry would grant no access as it is.
        let plain = |entry: &Acl| AclEntry::new(entry.perms, entry.grantee().0, entry.grantee().1);
        let entries: Vec<AclEntry> = acl.iter().map(plain).collect();
        out.put("/", &(number(id), entries))?;
    }
    let total = state.znode_count();
    state.for_each_znode(|path, znode| {
        exported.znodes += 1;
        exported.ttl_znodes += u64::from(matches!(znode.kind, ZnodeKind::Ttl(_)));
        if exported.znodes.is_multiple_of(STEP) || exported.znodes == total {
            progress(exported.znodes, total);
        }
        out.put(path, &entry(path, znode))
    })?;
    // The path `/` terminates the znode list.
    out.put("/", "/")?;
    out.seal()?;
    Ok((out, exported))
}

fn entry<'a>(path: &'a str, znode: &StoredZnode<'a>) -> ZnodeEntry<'a> {
    ZnodeEntry {
        // Snapshots store the root's path as an empty string.
        path: Cow::Borrowed(if path == "/" { "" } else { path }),
        data: znode.data,
        acl: number(znode.acl),
        stat: StoredStat {
            czxid: znode.czxid,
            mzxid: znode.mzxid,
            ctime: znode.ctime,
            mtime: znode.mtime,
            version: znode.version,
            cversion: i32::try_from(znode.children_created).unwrap_or(i32::MAX),
            aversion: znode.aversion,
            owner: owner_of(znode.kind),
            pzxid: znode.pzxid,
        },
    }
}

/// ZooKeeper numbers its ACLs from 1.
fn number(acl: AclId) -> i64 {
    i64::from(acl.number()) + 1
}

fn count(count: usize) -> i32 {
    i32::try_from(count).expect("sessions and ACLs are fewer than 2^31")
}

struct Output<'a> {
    file: File,
    path: &'a Path,
    buffer: BytesMut,
    checksum: Adler32,
}

impl Output<'_> {
    /// Writes a record that belongs to the znode at `path`.
    fn put<T: Serialize + ?Sized>(&mut self, path: &str, record: &T) -> Result<(), ExportError> {
        jute::encode(record, &mut self.buffer).map_err(|error| ExportError::TooLong {
            path: path.to_owned(),
            error,
        })?;
        if self.buffer.len() >= BUFFER {
            self.flush()?;
        }
        Ok(())
    }

    fn flush(&mut self) -> Result<(), ExportError> {
        self.checksum.write(&self.buffer);
        self.file
            .write_all(&self.buffer)
            .map_err(failed(self.path))?;
        self.buffer.clear();
        Ok(())
    }

    /// Appends the checksum of everything written so far.
    fn seal(&mut self) -> Result<(), ExportError> {
        self.flush()?;
        let checksum = i64::from(self.checksum.finish());
        self.put("/", &(checksum, "/"))
    }

    fn finish(mut self) -> Result<(), ExportError> {
        self.flush()?;
        self.file.sync_all().map_err(failed(self.path))
    }
}
