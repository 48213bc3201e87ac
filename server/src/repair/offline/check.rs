//! Checks the integrity of a server's files, and predicts what startup would do with them.
//!
//! The check verifies every checksum of every segment and snapshot, including those that startup
//! would skip. Where possible, it also verifies that each snapshot matches its recorded digest,
//! that replaying the log leads from each snapshot to the next, that the resulting states are
//! consistent, and that every entry can be decoded. [`Report::start`] is computed with the real
//! startup code.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use quorate_protocol::Zxid;
use quorate_state::State;
use quorate_state::kv::Store;
use quorate_zookeeper_files::Restored;
use serde::Serialize;

use super::contents::{self, Contents};
use super::disk::TEMPORARY_SUFFIX;
use super::replay;
pub use super::sasl_acls::SaslAcls;
use super::{Folders, ZxidBase};
use crate::config::Config;
use crate::raft::log_store::to_entry_id;
use crate::raft::snapshot_io;
use crate::repair::bootstrap::zookeeper::Resumed;
use crate::repair::bootstrap::{etcd, is_prepared, zookeeper};
use crate::storage::log::inspect::{Outlook, Scanned};
use crate::storage::log::{DATA_GONE, EntryId, LOG_GONE, LogEntry, LogState, SavedVote};
use crate::storage::snapshots::{SnapshotFile, SnapshotStore};
use crate::storage::{Identity, StorageError, unusable};

/// Maximum number of inconsistencies reported per state.
const FLAWS_MAX: usize = 20;

/// The result of checking a server's files.
#[derive(Clone, Debug, Serialize)]
pub struct Report {
    /// The snapshot directory.
    pub data_dir: PathBuf,
    /// The log directory.
    pub log_dir: PathBuf,
    /// The server that owns the directories; `None` if they have no identity.
    pub identity: Option<Owner>,
    /// A summary of the log; `None` if there is none or it cannot be read.
    pub log: Option<LogSummary>,
    pub segments: Vec<SegmentSummary>,
    /// All snapshots, the newest first.
    pub snapshots: Vec<SnapshotSummary>,
    /// The state after everything that is known to be committed.
    pub state: Option<StateSummary>,
    pub problems: Vec<Problem>,
    /// Informational findings that need no action.
    pub notes: Vec<String>,
    /// What startup would do.
    pub start: Start,
}

/// The owner of the files.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct Owner {
    pub cluster: u64,
    pub server: u64,
    /// Chosen at random when the directory was initialised.
    pub incarnation: u64,
}

/// An entry's term and index.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct At {
    pub term: u64,
    pub index: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct Ballot {
    pub term: u64,
    /// The candidate.
    pub server: u64,
    /// Whether the candidate was elected.
    pub elected: bool,
}

/// A summary of the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct LogSummary {
    /// The last entry that was purged.
    pub purged: Option<At>,
    /// The last entry.
    pub last: Option<At>,
    /// The last entry known to be committed.
    pub committed: Option<At>,
    /// The last vote.
    pub vote: Option<Ballot>,
    pub entries: u64,
    /// Whether the log ends with a seal, because the server was idle or shut down cleanly.
    pub sealed: bool,
}

/// A summary of one log segment.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct SegmentSummary {
    pub path: PathBuf,
    pub bytes: u64,
    /// The number of valid batches.
    pub batches: u64,
    /// The number of entries in the valid batches.
    pub entries: u64,
    pub first: Option<u64>,
    pub last: Option<u64>,
}

/// A summary of one snapshot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct SnapshotSummary {
    pub path: PathBuf,
    pub bytes: u64,
    /// The last entry that the snapshot covers.
    pub last: Option<At>,
    /// `None` if the state cannot be read.
    pub state: Option<StateSummary>,
}

/// A summary of a state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct StateSummary {
    /// The last command's zxid.
    pub zxid: i64,
    /// The digest by which replicas compare states.
    pub digest: u64,
    /// The number of znodes, counted as ZooKeeper does.
    pub znodes: u64,
    /// The number of ephemeral znodes.
    pub ephemerals: u64,
    /// Open sessions.
    pub sessions: u64,
    /// The size of all paths and data.
    pub data_bytes: u64,
    /// The number of keys in the key-value store. This and `revision` are `None` unless the store
    /// is open.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keys: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub revision: Option<i64>,
}

/// A defect found in a file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Problem {
    pub path: PathBuf,
    /// The byte offset in the file, if known.
    pub offset: Option<u64>,
    pub what: String,
}

/// What startup would do with the files.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case", tag = "verdict")]
pub enum Start {
    /// Start empty, because no server has used these directories.
    New,
    /// Migrate the data that Apache ZooKeeper has left.
    TakesOver {
        /// ZooKeeper's last write.
        last_zxid: i64,
        /// The number of znodes, counted as ZooKeeper does.
        znodes: u64,
        /// Open sessions.
        sessions: u64,
    },
    /// Start with all existing data.
    Starts,
    /// Start after truncating a torn final write, which was never acknowledged.
    CutsOff {
        path: PathBuf,
        /// The offset of the torn write in the segment.
        offset: u64,
        /// The length of the torn write.
        bytes: u64,
    },
    /// Refuse to start, without changing anything.
    Refuses {
        /// The startup error message.
        why: String,
    },
}

impl Report {
    /// Returns true if no problem was found and the server would start.
    pub fn is_sound(&self) -> bool {
        self.problems.is_empty() && !matches!(self.start, Start::Refuses { .. })
    }
}

/// Runs all checks on a server's directories.
///
/// # Errors
///
/// [`StorageError`]: the directories cannot be read at all. Damage inside them is listed in the
/// report instead.
pub fn check(folders: &Folders) -> Result<Report, StorageError> {
    check_and_inspect(folders, None, &mut |_| {})
}

/// Runs [`check`], and compares the `sasl` ACLs in the data with the users that `config` lets log in.
pub fn check_with_acls(
    folders: &Folders,
    config: &Config,
) -> Result<(Report, SaslAcls), StorageError> {
    let mut acls = SaslAcls::default();
    let report = check_and_inspect(folders, Some(config), &mut |state| {
        acls = SaslAcls::of(state, config);
    })?;
    Ok((report, acls))
}

/// A callback for loaded states. The last call receives the state that a server would start with.
type Inspect<'a> = &'a mut dyn FnMut(&State);

fn check_and_inspect(
    folders: &Folders,
    config: Option<&Config>,
    inspect: Inspect<'_>,
) -> Result<Report, StorageError> {
    let mut report = Report {
        data_dir: folders.data().to_owned(),
        log_dir: folders.log().to_owned(),
        identity: folders.identity().map(owner),
        log: None,
        segments: Vec::new(),
        snapshots: Vec::new(),
        state: None,
        problems: Vec::new(),
        notes: Vec::new(),
        start: Start::New,
    };
    note_temporaries(folders, &mut report.notes);
    if let Err(error) = unusable::check(&**folders.disk(), folders.data()) {
        refuse(&mut report, &error);
        return Ok(report);
    }
    if folders.identity().is_none() {
        check_nobodys(folders, config, &mut report, inspect)?;
        if report.start == Start::New {
            check_etcds(folders, config, &mut report);
        }
        return Ok(report);
    }
    let scanned = folders.scan(|_| {})?;
    report.segments = scanned.iter().map(segment).collect();
    let snapshots = folders.snapshots()?;
    let states = check_snapshots(&snapshots, &mut report)?;
    match folders.outlook() {
        Ok(Some(outlook)) => {
            let state = check_log(folders, &snapshots, &outlook, &scanned, states, &mut report);
            if let Some(state) = state {
                inspect(&state);
            }
        }
        Ok(None) => refuse(
            &mut report,
            &StorageError::Missing {
                path: folders.log().to_owned(),
                what: LOG_GONE.to_owned(),
            },
        ),
        Err(error) => {
            for error in scanned.iter().flat_map(|segment| &segment.damage) {
                report.problems.push(problem(error));
            }
            refuse(&mut report, &error);
        }
    }
    // A backup is a single file, and contains no ZooKeeper data.
    if folders.data().is_dir() && !config.is_some_and(|config| config.ignore_zookeeper_data) {
        check_return(folders, config, &mut report, inspect);
    }
    // Only data prepared by a command can be used by a server with a different ID.
    if let Some(config) = config
        && let Err(error) = folders.dir.check_server(config.server_id.into())
        && !(config.is_ensemble() && is_prepared(folders).unwrap_or(false))
    {
        let why = error.to_string();
        report.start = Start::Refuses { why };
    }
    Ok(report)
}

fn check_etcds(folders: &Folders, config: Option<&Config>, report: &mut Report) {
    match etcd::preview(folders.data(), folders.log(), config) {
        Ok(None) => {}
        Ok(Some(note)) => {
            report.start = Start::Starts;
            report.notes.push(note);
        }
        Err(error) => {
            let why = error.to_string();
            report.start = Start::Refuses { why };
        }
    }
}

/// Checks whether ZooKeeper has run since this data was migrated or exported, which makes the data
/// stale.
fn check_return(
    folders: &Folders,
    config: Option<&Config>,
    report: &mut Report,
    inspect: Inspect<'_>,
) {
    let last = report.state.map_or(Zxid::ZERO, |state| Zxid(state.zxid));
    let newer = match Resumed::find(folders) {
        Ok(Some(Resumed::Abandoned(note))) => return report.notes.push(note),
        Ok(Some(Resumed::Conflict(error))) => Err(error),
        _ => zookeeper::preview_return(folders, last, config),
    };
    match newer {
        Ok(None) => {}
        Ok(Some(left)) => {
            takes_over(&left, report, inspect);
            let note = "this data is out of date because ZooKeeper has run since it was migrated or exported: the next \
                 startup sets it aside";
            report.notes.push(note.to_owned());
        }
        Err(error) => {
            report.start = Start::Refuses {
                why: error.to_string(),
            }
        }
    }
}

fn takes_over(left: &Restored, report: &mut Report, inspect: Inspect<'_>) {
    inspect(&left.state);
    report.start = Start::TakesOver {
        last_zxid: left.summary.last_zxid.0,
        znodes: left.state.node_count(),
        sessions: left.sessions,
    };
    if let Some(lost) = &left.epochs_lost {
        let note = format!(
            "a standalone server can start without this epoch file, but an ensemble member cannot: {lost}"
        );
        report.notes.push(note);
    }
}

/// Checks directories without an identity. A server starts empty on them, unless they contain stray
/// files or ZooKeeper data.
fn check_nobodys(
    folders: &Folders,
    config: Option<&Config>,
    report: &mut Report,
    inspect: Inspect<'_>,
) -> Result<(), StorageError> {
    if let Some(path) = folders.stray_snapshot()? {
        let what = "this snapshot holds data, but the directory's identity file is missing";
        refuse(report, &StorageError::damaged(&path, 0, what));
        return Ok(());
    }
    if let Some(path) = folders.stray_segment()? {
        refuse(report, &StorageError::damaged(&path, 0, DATA_GONE));
        return Ok(());
    }
    if config.is_some_and(|config| config.ignore_zookeeper_data) {
        return Ok(());
    }
    match zookeeper::preview(folders, config) {
        Ok(None) => {}
        Ok(Some(left)) => takes_over(&left, report, inspect),
        // No problem is added to the report, because this server has no files of its own yet.
        Err(error) => {
            report.start = Start::Refuses {
                why: error.to_string(),
            };
        }
    }
    Ok(())
}

/// Loads every snapshot. Returns the states of the valid ones.
fn check_snapshots(
    snapshots: &SnapshotStore,
    report: &mut Report,
) -> Result<BTreeMap<u64, (SnapshotFile, State)>, StorageError> {
    let mut states = BTreeMap::new();
    for found in snapshots.list()? {
        let file = match found {
            Ok(file) => file,
            Err(error) => {
                report.problems.push(problem(&error));
                continue;
            }
        };
        let loaded = snapshots
            .verify(&file)
            .and_then(|()| snapshot_io::decode_membership(&file))
            .and_then(|_| snapshot_io::read_state(&file));
        let mut summary = SnapshotSummary {
            path: file.path().to_owned(),
            bytes: file.length(),
            last: file.info().last.map(at),
            state: None,
        };
        match loaded {
            Ok(state) => {
                audit(&state, file.path(), report);
                summary.state = Some(summarize(&state));
                let index = file.info().last.map_or(0, |last| last.index);
                states.insert(index, (file, state));
            }
            Err(error) => report.problems.push(problem(&error)),
        }
        report.snapshots.push(summary);
    }
    Ok(states)
}

fn check_log(
    folders: &Folders,
    snapshots: &SnapshotStore,
    outlook: &Outlook,
    scanned: &[Scanned],
    states: BTreeMap<u64, (SnapshotFile, State)>,
    report: &mut Report,
) -> Option<State> {
    let log = &outlook.state;
    report.log = Some(LogSummary {
        purged: log.purged.map(at),
        last: log.last.map(at),
        committed: log.committed.map(at),
        vote: log.vote.map(ballot),
        entries: outlook.entries.len() as u64,
        sealed: outlook.is_sealed,
    });
    report.start = match &outlook.torn {
        None => Start::Starts,
        Some((path, torn)) => Start::CutsOff {
            path: path.clone(),
            offset: torn.start,
            bytes: torn.end - torn.start,
        },
    };
    note_scan(outlook, scanned, report);
    check_entries(folders.log(), &outlook.entries, report);
    check_steps(&outlook.entries, &states, report);
    drop(states);
    match snapshot_io::load_newest(snapshots, log.purged) {
        Ok(loaded) => {
            let applied = loaded.last_applied.map(to_entry_id);
            check_overruled(log, &outlook.entries, applied, report);
            let upto = log.committed.map(|committed| committed.index);
            check_end(
                folders,
                &outlook.entries,
                loaded.state,
                applied,
                upto,
                report,
            )
        }
        Err(error) => {
            refuse(report, &error);
            None
        }
    }
}

/// Reports the damage that the scan found, except for damage that recovery handles.
fn note_scan(outlook: &Outlook, scanned: &[Scanned], report: &mut Report) {
    for error in scanned.iter().flat_map(|segment| &segment.damage) {
        let found = problem(error);
        let is_torn = outlook.torn.as_ref().is_some_and(|(path, torn)| {
            found.path == *path && found.offset.is_some_and(|offset| torn.contains(&offset))
        });
        if is_torn || outlook.useless.contains(&found.path) {
            continue;
        }
        report.problems.push(found);
    }
    // The next segment is always prepared in advance, so it is not reported.
    let is_spare = |path: &PathBuf| {
        let segment = scanned.iter().find(|segment| segment.path == *path);
        segment.is_some_and(|segment| segment.batches == 0 && segment.damage.is_empty())
    };
    for path in outlook.useless.iter().filter(|path| !is_spare(path)) {
        report.notes.push(format!(
            "{} contains no live entries: the next startup removes it",
            path.display()
        ));
    }
}

fn check_entries(folder: &Path, entries: &[LogEntry], report: &mut Report) {
    let mut last_time_ms = i64::MIN;
    let mut steps_back = 0_u64;
    for entry in entries {
        match contents::read(entry) {
            Ok(Contents::Command(command)) => {
                steps_back += u64::from(command.time_ms < last_time_ms);
                last_time_ms = command.time_ms;
            }
            Ok(Contents::Blank | Contents::Membership { .. }) => {}
            Err(error) => report.problems.push(Problem {
                path: folder.to_owned(),
                offset: None,
                what: error.to_string(),
            }),
        }
    }
    if steps_back > 0 {
        report.notes.push(format!(
            "leader timestamps went backwards {steps_back} times between consecutive entries"
        ));
    }
}

/// Checks that the log leads from each snapshot to the next.
fn check_steps(
    entries: &[LogEntry],
    states: &BTreeMap<u64, (SnapshotFile, State)>,
    report: &mut Report,
) {
    let pairs = states.values().zip(states.values().skip(1));
    for ((older, _), (newer, expected)) in pairs {
        let (Some(from), Some(upto)) = (older.info().last, newer.info().last) else {
            continue;
        };
        if !holds(entries, from.index + 1, upto.index) {
            report.notes.push(format!(
                "the log does not reach back to {}, so the next snapshot cannot be verified against it",
                older.path().display()
            ));
            continue;
        }
        // Load a second copy, because applying entries modifies the state.
        let (Ok(mut state), Some(zxids)) =
            (snapshot_io::read_state(older), ZxidBase::of_snapshot(older))
        else {
            continue;
        };
        let applied = replay::apply_range(&mut state, zxids, entries, Some(from.index), upto.index);
        // Unreadable entries were reported already.
        if applied.is_ok() && state.digest() != expected.digest() {
            report.problems.push(Problem {
                path: newer.path().to_owned(),
                offset: None,
                what: format!(
                    "the snapshot's digest is {:#018x}, but replaying the log on the previous snapshot gives \
                     {:#018x}",
                    expected.digest(),
                    state.digest()
                ),
            });
        }
    }
}

/// Reports entries that startup would drop because they conflict with the newest snapshot.
fn check_overruled(
    log: &LogState,
    entries: &[LogEntry],
    applied: Option<EntryId>,
    report: &mut Report,
) {
    if let Some(from) = replay::overruled_from(log, entries, applied) {
        report.notes.push(format!(
            "a snapshot from a leader superseded the entries from {from} onward: the next startup discards them"
        ));
    }
    if let Some(applied) = applied
        && log.last.is_none_or(|last| last.index < applied.index)
    {
        report.notes.push(format!(
            "the newest snapshot ends at entry {}, beyond the end of the log: it was received from a leader",
            applied.index
        ));
    }
}

/// Computes the state that the server would have after startup.
fn check_end(
    folders: &Folders,
    entries: &[LogEntry],
    mut state: State,
    applied: Option<EntryId>,
    committed: Option<u64>,
    report: &mut Report,
) -> Option<State> {
    let index = applied.map_or(0, |applied| applied.index);
    let zxids = ZxidBase::after(&state, index);
    let from = applied.map(|applied| applied.index);
    if let Some(upto) = committed {
        replay::apply_range(&mut state, zxids, entries, from, upto).ok()?;
        audit(&state, folders.log(), report);
    }
    report.state = Some(summarize(&state));
    let known = committed.max(from);
    let unknown = entries.iter().filter(|entry| Some(entry.id.index) > known);
    let unknown = unknown.count();
    if unknown > 0 {
        report.notes.push(format!(
            "the last {unknown} entries are not known to be committed: the ensemble decides their outcome"
        ));
    }
    Some(state)
}

/// Whether all of `first..=last` exist.
fn holds(entries: &[LogEntry], first: u64, last: u64) -> bool {
    let start = entries.partition_point(|entry| entry.id.index < first);
    let end = entries.partition_point(|entry| entry.id.index <= last);
    (end - start) as u64 == (last + 1).saturating_sub(first)
}

fn audit(state: &State, path: &Path, report: &mut Report) {
    for flaw in state.audit(FLAWS_MAX) {
        report.problems.push(Problem {
            path: path.to_owned(),
            offset: None,
            what: flaw.to_string(),
        });
    }
}

fn refuse(report: &mut Report, error: &StorageError) {
    let found = problem(error);
    if !report.problems.contains(&found) {
        report.problems.push(found);
    }
    report.start = Start::Refuses {
        why: error.to_string(),
    };
}

fn note_temporaries(folders: &Folders, notes: &mut Vec<String>) {
    for folder in [folders.data(), folders.log()] {
        let Ok(files) = std::fs::read_dir(folder) else {
            continue;
        };
        let mut names: Vec<String> = files
            .filter_map(|file| file.ok()?.file_name().into_string().ok())
            .filter(|name| name.ends_with(TEMPORARY_SUFFIX))
            .collect();
        names.sort();
        for name in names {
            let path = folder.join(name);
            let note = format!("{} is unfinished and is ignored", path.display());
            if !notes.contains(&note) {
                notes.push(note);
            }
        }
    }
}

/// Converts a storage error to a problem, omitting the startup advice for damaged and missing
/// files.
fn problem(error: &StorageError) -> Problem {
    let (path, offset, what) = match error {
        StorageError::Damaged { path, offset, what } => (path, Some(*offset), what.clone()),
        StorageError::Missing { path, what } => {
            (path, None, format!("the file is missing: {what}"))
        }
        StorageError::NewerFormat { path, .. }
        | StorageError::Foreign { path, .. }
        | StorageError::ForeignSnapshot { path, .. }
        | StorageError::Io { path, .. }
        | StorageError::Gone { path }
        | StorageError::NotAFolder { path }
        | StorageError::NotWritable { path, .. }
        | StorageError::Locked { path, .. } => (path, None, error.to_string()),
        StorageError::Gap { .. } | StorageError::EntryTooLarge { .. } | StorageError::Closed => {
            (&PathBuf::new(), None, error.to_string())
        }
    };
    Problem {
        path: path.clone(),
        offset,
        what,
    }
}

fn owner(identity: Identity) -> Owner {
    Owner {
        cluster: identity.cluster,
        server: identity.server,
        incarnation: identity.incarnation,
    }
}

fn at(id: EntryId) -> At {
    At {
        term: id.term,
        index: id.index,
    }
}

fn ballot(vote: SavedVote) -> Ballot {
    Ballot {
        term: vote.term,
        server: vote.server,
        elected: vote.committed,
    }
}

fn segment(scanned: &Scanned) -> SegmentSummary {
    SegmentSummary {
        path: scanned.path.clone(),
        bytes: scanned.length,
        batches: scanned.batches,
        entries: scanned.entries,
        first: scanned.indexes.map(|(first, _)| first),
        last: scanned.indexes.map(|(_, last)| last),
    }
}

fn summarize(state: &State) -> StateSummary {
    StateSummary {
        zxid: state.last_zxid().0,
        digest: state.digest(),
        znodes: state.node_count(),
        ephemerals: state.ephemeral_count(),
        sessions: state.session_count(),
        data_bytes: state.approximate_data_size(),
        keys: state.kv().map(Store::key_count),
        revision: state.kv().map(Store::revision),
    }
}
