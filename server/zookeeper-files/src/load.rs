//! Loads ZooKeeper's newest intact snapshot and replays the transaction logs after it.

use std::path::PathBuf;

use quorate_protocol::{Password, SessionId, Zxid};
use quorate_state::{BuildError, State, StateBuilder, StoredCreate};

use crate::epochs::{self, epoch_of};
use crate::error::LoadError;
use crate::export::is_unused_export;
use crate::folders::{DataFile, Files, Folders, is_same, subfolder};
use crate::log::Log;
use crate::progress::Progress;
use crate::records::{Change, TxnHeader, kind};
use crate::snapshot::{self, Loaded};

/// The position that one server's files have reached. This is enough to compare servers by epoch
/// and zxid, as ZooKeeper's election does.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Summary {
    /// The last transaction that this server has.
    pub last_zxid: Zxid,
    /// The epoch of the last leader that this server has followed.
    pub current_epoch: i64,
    /// The highest epoch that this server has accepted. It follows no leader of an older epoch.
    pub accepted_epoch: i64,
    /// The snapshot to start from, or `None` if the logs contain the whole history.
    pub snapshot: Option<PathBuf>,
}

/// The state restored from ZooKeeper's files, with statistics for reporting.
#[derive(Debug)]
pub struct Restored {
    /// The restored state, whose last zxid is ZooKeeper's.
    pub state: State,
    /// The summary of the files, as [`summarize`] reports it.
    pub summary: Summary,
    /// The number of open sessions.
    pub sessions: u64,
    /// The number of znodes, including the root and those under `/zookeeper`.
    pub znodes: u64,
    /// The total size of paths and data, in bytes.
    pub bytes: u64,
    /// The number of transactions replayed after the snapshot.
    pub transactions: u64,
    /// The last log and the offset of its partially written final transaction, if it has one.
    pub torn: Option<(PathBuf, u64)>,
    /// Whether ZooKeeper is still writing. If so, the state is as of when its log was read.
    pub is_growing: bool,
    /// Newer snapshots that were skipped as damaged. The logs cover their contents.
    pub passed_over: Vec<PassedOver>,
    /// The error from reading the epoch files, if any. The summary then uses the epoch of the last
    /// transaction, which suffices for a standalone server but not for comparing it with peers.
    pub epochs_lost: Option<LoadError>,
}

/// A damaged snapshot that was skipped.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PassedOver {
    /// The snapshot.
    pub file: PathBuf,
    /// The byte offset at which the damage begins.
    pub offset: u64,
    /// A description of the damage.
    pub what: String,
    zxid: Zxid,
}

/// Loads the newest intact snapshot and replays the logs after it, as ZooKeeper does at startup.
///
/// Returns `None` if there is no ZooKeeper data. No file is modified. `progress` is called with the
/// bytes read so far and the total.
///
/// # Errors
///
/// [`LoadError`]: some of the data is missing or cannot be understood.
pub fn load(folders: &Folders, progress: &dyn Fn(u64, u64)) -> Result<Option<Restored>, LoadError> {
    let files = Files::find(folders)?;
    let progress = Progress::new(bytes_to_read(&files), progress);
    let mut passed_over = Vec::new();
    let mut begun = None;
    for file in &files.snapshots {
        match snapshot::read(file, &progress) {
            Ok(loaded) => {
                begun = Some((file, loaded));
                break;
            }
            Err(LoadError::Damaged {
                file: path,
                offset,
                what,
            }) => passed_over.push(PassedOver {
                file: path,
                offset,
                what,
                zxid: file.zxid,
            }),
            Err(error) => return Err(error),
        }
    }
    let (snapshot, loaded) = match begun {
        Some((file, loaded)) => (Some(file), loaded),
        None if has_nothing(&files) => return Ok(None),
        None => (None, from_the_beginning(&files, &passed_over)?),
    };
    let mut replay = Replay {
        builder: loaded.builder,
        last: snapshot.map_or(Zxid::ZERO, |snapshot| snapshot.zxid),
        passed_over: &passed_over,
        transactions: 0,
        torn: None,
        is_growing: false,
    };
    for file in files.logs_after(replay.last) {
        replay.log(file, &progress)?;
    }
    let last = replay.last;
    // Fail if a skipped snapshot is newer than the end of the logs.
    replay.reach(Zxid(i64::MAX))?;
    let builder = replay.builder;
    if let Some(snapshot) = snapshot {
        if builder.newest() > last {
            return Err(LoadError::LogsTooShort {
                file: snapshot.path.clone(),
                newest: builder.newest(),
                last,
            });
        }
        for (number, acl) in &loaded.missing_acls {
            if builder.is_acl_used(*acl) {
                return Err(LoadError::Damaged {
                    file: snapshot.path.clone(),
                    offset: 0,
                    what: format!("znodes refer to ACL number {number}, which does not exist"),
                });
            }
        }
    }
    let state = builder.finish(last);
    let (epochs, epochs_lost) = match epochs::read(&files.folder, last) {
        Ok(epochs) => (epochs, None),
        Err(error) => ((epoch_of(last), epoch_of(last)), Some(error)),
    };
    let (current_epoch, accepted_epoch) = epochs;
    Ok(Some(Restored {
        summary: Summary {
            last_zxid: last,
            current_epoch,
            accepted_epoch,
            snapshot: snapshot.map(|snapshot| snapshot.path.clone()),
        },
        sessions: state.session_count(),
        znodes: state.view().znode_count(),
        bytes: state.approximate_data_size(),
        state,
        transactions: replay.transactions,
        torn: replay.torn,
        is_growing: replay.is_growing,
        passed_over,
        epochs_lost,
    }))
}

/// Determines how far a server's files reach, without loading them. Only the last log is read in
/// full, so damage elsewhere is left for [`load`] to detect.
///
/// # Errors
///
/// [`LoadError`]: the last log is damaged, or a file cannot be read.
pub fn summarize(folders: &Folders) -> Result<Option<Summary>, LoadError> {
    let files = Files::find(folders)?;
    let mut snapshot = None;
    for file in &files.snapshots {
        if snapshot::seems_whole(file)? {
            snapshot = Some(file);
            break;
        }
    }
    let mut last = snapshot.map(|snapshot| snapshot.zxid);
    let progress = Progress::new(0, &|_, _| {});
    for file in files.logs.iter().rev() {
        if let Some(zxid) = last_of(file, &progress)? {
            // A replay begins after zxid 0, and skips anything lower.
            last = last.max(Some(zxid.max(Zxid::ZERO)));
            break;
        }
    }
    let Some(last_zxid) = last else {
        return Ok(None);
    };
    let (current_epoch, accepted_epoch) = epochs::read(&files.folder, last_zxid)?;
    Ok(Some(Summary {
        last_zxid,
        current_epoch,
        accepted_epoch,
        snapshot: snapshot.map(|snapshot| snapshot.path.clone()),
    }))
}

/// Returns the highest zxid in any file name, which is a lower bound on ZooKeeper's last zxid. No
/// file contents are read.
///
/// # Errors
///
/// [`LoadError`]: a folder cannot be read.
pub fn newest_file(folders: &Folders) -> Result<Option<Zxid>, LoadError> {
    let files = Files::find(folders)?;
    let all = files.snapshots.iter().chain(&files.logs);
    Ok(all.map(|file| file.zxid).max())
}

/// Returns when a client last changed a znode after `zxid`, in milliseconds since the Unix epoch,
/// or `None` if the logs have no such write.
///
/// If no file reaches back to `zxid`, or a log is missing, such writes may exist only in a
/// snapshot. Any later transaction then counts as a write, and if there is none, the result is
/// `i64::MAX`.
///
/// # Errors
///
/// [`LoadError`]: a log is damaged or cannot be read.
pub fn last_write_ms(folders: &Folders, zxid: Zxid) -> Result<Option<i64>, LoadError> {
    fn is_write(change: &Change<'_>) -> bool {
        match change {
            Change::OpenSession { .. } | Change::CloseSession { .. } | Change::Nothing => false,
            Change::Multi(changes) => changes.iter().any(is_write),
            _ => true,
        }
    }
    let files = Files::find(folders)?;
    let mut all = files.snapshots.iter().chain(&files.logs);
    let mut has_gap = all.all(|file| file.zxid > zxid);
    let (progress, mut last, mut reached) = (Progress::new(0, &|_, _| {}), None, zxid);
    for file in files.logs_after(zxid) {
        let Some(mut log) = Log::open(file, &progress)? else {
            continue;
        };
        let mut is_first = true;
        while let Some((header, change)) = log.next()? {
            has_gap |= std::mem::take(&mut is_first) && !follows(reached, header.zxid);
            reached = reached.max(header.zxid);
            let is_of_client = is_write(&change) && header.kind != kind::DELETE_CONTAINER;
            if header.zxid > zxid && (is_of_client || has_gap) {
                last = Some(header.time_ms);
            }
        }
    }
    // A snapshot taken at the start of an epoch has no corresponding transaction.
    let is_unlogged = |it: &DataFile| it.zxid > reached && it.zxid.0 & 0xffff_ffff != 0;
    has_gap |= files.snapshots.iter().any(is_unlogged);
    Ok(last.or(has_gap.then_some(i64::MAX)))
}

/// Returns true if ZooKeeper has used `dataDir` but `dataLogDir` has no logs, which suggests that
/// they are in another directory.
///
/// Logs are legitimately absent in only two cases: an export that ZooKeeper has not run on, and an
/// unused tree (`is_used` is false) on a server whose separate `dataLogDir` ZooKeeper has
/// initialised.
///
/// # Errors
///
/// [`LoadError`]: a folder cannot be read.
pub fn log_is_elsewhere(folders: &Folders, is_used: bool) -> Result<bool, LoadError> {
    let files = Files::find(folders)?;
    if !files.folder.is_dir() || !files.logs.is_empty() || is_unused_export(folders) {
        return Ok(false);
    }
    let log_folder = subfolder(&folders.logs);
    let is_unexplained = is_used || is_same(&files.folder, &log_folder);
    Ok(!log_folder.is_dir() || !files.snapshots.is_empty() && is_unexplained)
}

fn last_of(file: &DataFile, progress: &Progress<'_>) -> Result<Option<Zxid>, LoadError> {
    let Some(mut log) = Log::open(file, progress)? else {
        return Ok(None);
    };
    let mut last = None;
    while let Some((header, _)) = log.next()? {
        last = last.max(Some(header.zxid));
    }
    Ok(last)
}

fn bytes_to_read(files: &Files) -> u64 {
    let snapshot = files.snapshots.first();
    let logs = files.logs_after(snapshot.map_or(Zxid::ZERO, |snapshot| snapshot.zxid));
    snapshot
        .into_iter()
        .chain(logs)
        .map(|file| file.bytes)
        .sum()
}

/// Returns true if there are no files, or the server crashed while writing its first, empty
/// snapshot.
fn has_nothing(files: &Files) -> bool {
    files.logs.is_empty() && files.snapshots.iter().all(|file| file.zxid == Zxid::ZERO)
}

/// Returns the initial state, provided that the logs begin with the very first transaction. Logs
/// without a snapshot are left by version 3.4 followers, and by servers that crashed while writing
/// their first snapshot.
fn from_the_beginning(files: &Files, passed_over: &[PassedOver]) -> Result<Loaded, LoadError> {
    let first = files.logs.first();
    if first.is_some_and(|log| log.zxid.0 == 1 || log.zxid.0 == (1 << 32) + 1) {
        return Ok(Loaded::default());
    }
    Err(match (passed_over.first(), first) {
        (Some(newest), _) => LoadError::Damaged {
            file: newest.file.clone(),
            offset: newest.offset,
            what: format!("{}, and there is no older snapshot", newest.what),
        },
        (None, Some(log)) => LoadError::NoSnapshot {
            folder: files.folder.clone(),
            log: log.path.clone(),
        },
        (None, None) => unreachable!("a server without files has nothing"),
    })
}

/// The state of a log replay.
struct Replay<'a> {
    builder: StateBuilder,
    last: Zxid,
    /// Skipped snapshots, whose contents the logs must cover.
    passed_over: &'a [PassedOver],
    transactions: u64,
    torn: Option<(PathBuf, u64)>,
    is_growing: bool,
}

impl Replay<'_> {
    fn log(&mut self, file: &DataFile, progress: &Progress<'_>) -> Result<(), LoadError> {
        let Some(mut log) = Log::open(file, progress)? else {
            return Ok(());
        };
        let mut is_first = true;
        loop {
            let offset = log.position();
            let Some((header, change)) = log.next()? else {
                break;
            };
            if is_first && !follows(self.last, header.zxid) {
                return Err(LoadError::Gap {
                    file: file.path.clone(),
                    last: self.last,
                    next: header.zxid,
                });
            }
            is_first = false;
            // The transaction is already in the snapshot, or was logged twice.
            if header.zxid <= self.last {
                continue;
            }
            self.reach(header.zxid)?;
            apply(&mut self.builder, &header, change).map_err(|(path, error)| {
                LoadError::Damaged {
                    file: file.path.clone(),
                    offset,
                    what: format!("a transaction with the znode {path:?}: {error}"),
                }
            })?;
            self.last = header.zxid;
            self.transactions += 1;
        }
        self.is_growing |= log.is_growing;
        self.torn = log.torn_at.map(|offset| (log.path.clone(), offset));
        Ok(())
    }

    /// Fails if a skipped snapshot lies between the last transaction and `next`. Such a snapshot
    /// contained transactions that this server never logged.
    fn reach(&self, next: Zxid) -> Result<(), LoadError> {
        let between = |snapshot: &&PassedOver| self.last < snapshot.zxid && snapshot.zxid < next;
        match self.passed_over.iter().find(between) {
            None => Ok(()),
            Some(lost) => Err(LoadError::SnapshotLost {
                file: lost.file.clone(),
                offset: lost.offset,
                what: lost.what.clone(),
                last: self.last,
            }),
        }
    }
}

/// Returns true if no file is missing between one that ends with `last` and one that begins with
/// `next`. A new leader counts from 1. Within a file, ZooKeeper may skip the zxids of requests that
/// it failed to process.
fn follows(last: Zxid, next: Zxid) -> bool {
    let counter = next.0 & 0xffff_ffff;
    next.0 <= last.0.saturating_add(1) || (epoch_of(next) > epoch_of(last) && counter == 1)
}

fn apply(
    builder: &mut StateBuilder,
    header: &TxnHeader,
    change: Change<'_>,
) -> Result<(), (String, BuildError)> {
    let TxnHeader { zxid, time_ms, .. } = *header;
    match change {
        Change::OpenSession { timeout_ms } => {
            if let Some(id) = SessionId::new(header.session) {
                let password = Password::of_zookeeper(id);
                builder.open_session(id, password, timeout_ms);
            }
        }
        Change::CloseSession { ephemerals } => {
            if let Some(id) = SessionId::new(header.session) {
                for path in &ephemerals {
                    builder
                        .delete(path, zxid)
                        .map_err(|error| (path.to_string(), error))?;
                }
                builder.end_session(id, zxid);
            }
        }
        Change::Create {
            path,
            data,
            acl,
            kind,
            siblings_created,
        } => {
            let create = StoredCreate {
                path: &path,
                data,
                acl,
                kind,
                zxid,
                time_ms,
                siblings_created,
            };
            builder
                .create(create)
                .map_err(|error| (path.to_string(), error))?;
        }
        Change::Delete { path } => builder
            .delete(&path, zxid)
            .map_err(|error| (path.to_string(), error))?,
        Change::SetData {
            path,
            data,
            version,
        } => builder.set_data(&path, data, version, zxid, time_ms),
        Change::SetAcl { path, acl, version } => builder.set_acl(&path, acl, version),
        Change::Multi(changes) => {
            for change in changes {
                apply(builder, header, change)?;
            }
        }
        Change::Nothing => {}
    }
    Ok(())
}

#[cfg(test)]
mod tests;
