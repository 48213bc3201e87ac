//! Finds the entry of a moment, and replays the history up to it.

use std::borrow::Cow;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};

use quorate_protocol::Zxid;
use quorate_state::{Applied, Command, State};
use serde::Serialize;

use super::archive::{self, Listing};
use super::chunk::Chunk;
use super::incidents::{Incident, Incidents};
use super::moment::{Search, Unresolved};
use super::sequel::{Follower, Record, Sequel};
use super::{HistoryError, Moment, Stamp};
use crate::consensus::snapshot_io;
use crate::consensus::types::Membership;
use crate::repair::backup::{SaveError, Source};
use crate::repair::offline::replay::{self, Contents};
use crate::repair::offline::{Folders, ZxidBase};
use crate::storage::data_dir::Continued;
use crate::storage::log::LogEntry;
use crate::storage::snapshots::SnapshotFile;
use crate::storage::{Identity, StorageError};

/// The retained history of one ensemble.
#[derive(Debug)]
pub struct Timeline {
    pub(crate) place: PathBuf,
    pub(crate) identity: Identity,
    pub(crate) continued: Continued,
    zxids: ZxidBase,
    /// With the last index that each covers, the oldest first.
    snapshots: Vec<(u64, SnapshotFile)>,
    /// Ordered by their first index. A server's log is one chunk, whose entries are in `log`.
    chunks: Vec<Chunk>,
    log: Option<Vec<LogEntry>>,
}

/// The state at one moment.
#[derive(Debug)]
#[non_exhaustive]
pub struct Past {
    pub state: State,
    /// The timestamp of the last command that was replayed for it.
    pub time_ms: Option<i64>,
    /// Always `None`: a time that occurs twice causes [`HistoryError::Ambiguous`].
    pub backdated: Option<Stamp>,
    pub(crate) members: Membership,
}

/// The result of [`Timeline::verify`].
#[derive(Debug, Serialize)]
#[non_exhaustive]
pub struct Chain {
    pub oldest: Option<Stamp>,
    pub newest: Option<Stamp>,
    pub snapshots: usize,
    pub entries: u64,
    /// Gaps, and snapshots that differ from the replayed state.
    pub problems: Vec<String>,
}

/// The timestamp of an entry that is a command.
pub(super) fn time_of(entry: &LogEntry) -> Option<i64> {
    match replay::read(entry) {
        Ok(Contents::Command(command)) => Some(command.time_ms),
        _ => None,
    }
}

impl Timeline {
    /// Reads the history of a server, which may be running, or of a backup. The whole log is loaded into memory.
    ///
    /// # Errors
    ///
    /// [`HistoryError`]: the files are missing or damaged.
    pub fn of_server(folders: &Folders) -> Result<Self, HistoryError> {
        let identity = folders.identity().ok_or_else(|| SaveError::Nobodys {
            data_dir: folders.data().to_owned(),
        })?;
        let opened = Source::with_all_snapshots(folders)?.folders()?;
        let mut log = opened.whole_log()?;
        let snapshots: Vec<_> = opened.snapshots()?.list()?.into_iter().flatten().collect();
        let newest = snapshots.first().and_then(|file| file.info().last);
        if let Some(overruled) = replay::overruled_from(&log.state, &log.entries, newest) {
            log.entries.retain(|entry| entry.id.index < overruled);
        }
        let chunk = |(first, last): (&LogEntry, &LogEntry)| Chunk {
            first: first.id.index,
            last: last.id.index,
            newest_ms: i64::MAX,
        };
        let chunks = Vec::from_iter(log.entries.first().zip(log.entries.last()).map(chunk));
        Ok(Self {
            continued: folders.continued(),
            log: Some(log.entries),
            ..Self::new(folders.data(), identity, snapshots, chunks)
        })
    }

    /// Opens an archive, to which servers may be writing.
    ///
    /// # Errors
    ///
    /// [`HistoryError`]: `path` is not the archive of exactly one ensemble, or a snapshot's header is damaged.
    pub fn of_archive(path: &Path) -> Result<Self, HistoryError> {
        let (folder, cluster) = archive::find(path)?;
        let snapshots = Folders::snapshots_in(&folder, cluster)?.list()?;
        let snapshots: Vec<_> = snapshots.into_iter().collect::<Result<_, _>>()?;
        let Some(newest) = snapshots.first() else {
            let what = "the archive has no snapshot yet".to_owned();
            return Err(StorageError::Missing { path: folder, what }.into());
        };
        let members = snapshot_io::decode_membership(newest)?;
        let server = members.membership().voter_ids().next().unwrap_or(0);
        let identity = Identity {
            cluster,
            server,
            incarnation: 0,
        };
        Ok(Self::new(
            &folder,
            identity,
            snapshots,
            Listing::read(&folder)?.chunks,
        ))
    }

    /// `snapshots` has the newest first.
    fn new(
        place: &Path,
        identity: Identity,
        snapshots: Vec<SnapshotFile>,
        chunks: Vec<Chunk>,
    ) -> Self {
        let zxids = snapshots.iter().find_map(ZxidBase::of_snapshot);
        let indexed = snapshots
            .into_iter()
            .rev()
            .filter_map(|file| Some((file.info().last?.index, file)));
        Self {
            place: place.to_owned(),
            identity,
            continued: Continued::default(),
            zxids: zxids.unwrap_or(ZxidBase::new(0)),
            snapshots: indexed.collect(),
            chunks,
            log: None,
        }
    }

    /// The server that the history comes from; for an archive, the ensemble's first voter.
    pub fn identity(&self) -> Identity {
        self.identity
    }

    /// Returns the state at `moment`.
    ///
    /// # Errors
    ///
    /// [`HistoryError`]: the moment is not retained, or a file is damaged.
    pub fn read(&self, moment: Moment) -> Result<Past, HistoryError> {
        self.read_up_to(self.index_of(moment)?)
    }

    /// Returns the state at `moment`, and what the rest of the history did to the subtree at the absolute path `top`.
    ///
    /// # Errors
    ///
    /// As [`Timeline::read`].
    pub fn read_for_undo(&self, moment: Moment, top: &str) -> Result<(Past, Sequel), HistoryError> {
        /// Only so many entries that are not commands are expected in a row.
        const LOOKED_BACK: u64 = 16;
        let index = self.index_of(moment)?;
        let mut last_kept = None;
        self.visit(index.saturating_sub(LOOKED_BACK), |entry| {
            if entry.id.index > index {
                return Ok(ControlFlow::Break(()));
            }
            if let Contents::Command(command) = replay::read(entry)? {
                let zxid = self.zxids.zxid(entry.id.index);
                last_kept = Some(Record::of(zxid, &entry.payload, &command));
            }
            Ok(ControlFlow::Continue(()))
        })?;
        let mut later = self.read_up_to(index)?;
        let (mut follower, mut next) = (Follower::new(top, &later.state, last_kept), index + 1);
        self.visit(next, |entry| {
            if entry.id.index != next {
                return Ok(ControlFlow::Break(()));
            }
            self.apply(&mut later, entry, |command, applied, state| {
                let zxid = self.zxids.zxid(next);
                follower.note(zxid, &entry.payload, command, applied, state);
            })?;
            next += 1;
            Ok(ControlFlow::Continue(()))
        })?;
        let sequel = follower.finish(&later.state);
        drop(later);
        Ok((self.read_up_to(index)?, sequel))
    }

    /// Lists the newest and the largest deletes and changes at or below `top`: an absolute path, or `etcd:` and a prefix.
    ///
    /// # Errors
    ///
    /// [`HistoryError`]: a file is damaged.
    pub fn incidents(&self, top: &str) -> Result<(Chain, Vec<Incident>), HistoryError> {
        let mut incidents = Incidents::new(top);
        let chain = self.replay_all(false, &mut |zxid, stored, command, applied, state| {
            incidents.note(zxid, stored, command, applied, state);
        })?;
        Ok((chain, incidents.finish()))
    }

    fn index_of(&self, moment: Moment) -> Result<u64, HistoryError> {
        match moment {
            Moment::At(time_ms) => self.index_at(time_ms),
            Moment::Before(zxid) => self.index_before(zxid),
            Moment::Newest => Ok(self.last_index()),
        }
    }

    fn read_up_to(&self, index: u64) -> Result<Past, HistoryError> {
        let (mut past, mut next) = match self.snapshots.iter().rfind(|(last, _)| *last <= index) {
            Some((last, file)) => (load(file)?, last + 1),
            None if self.begins_at_birth() => (Past::of(State::new(), Membership::default()), 0),
            None => return Err(self.too_old()),
        };
        if next <= index {
            self.visit(next, |entry| {
                if entry.id.index != next {
                    return Ok(ControlFlow::Break(()));
                }
                next += 1;
                self.apply(&mut past, entry, |_, _, _| {})?;
                Ok(match next > index {
                    true => ControlFlow::Break(()),
                    false => ControlFlow::Continue(()),
                })
            })?;
        }
        match next > index {
            true => Ok(past),
            false => Err(self.gap_after(next.saturating_sub(1))),
        }
    }

    /// Replays the whole history and shows each command with its zxid, its result and the state after it. After a gap, it continues from the next
    /// snapshot.
    ///
    /// # Errors
    ///
    /// [`HistoryError`]: a file is damaged.
    pub fn replay(
        &self,
        mut show: impl FnMut(Zxid, &Command, &Applied, &State),
    ) -> Result<Chain, HistoryError> {
        self.replay_all(false, &mut |zxid, _, command, applied, state| {
            show(zxid, command, applied, state);
        })
    }

    /// Reads every file, and checks that the entries between two snapshots lead from the one to the other.
    ///
    /// # Errors
    ///
    /// [`HistoryError`]: a file is damaged.
    pub fn verify(&self) -> Result<Chain, HistoryError> {
        // A replay skips chunks that others overlap.
        self.chunks
            .iter()
            .try_for_each(|chunk| self.entries(*chunk).map(drop))?;
        self.replay_all(true, &mut |_, _, _, _, _| {})
    }

    fn replay_all(
        &self,
        compares: bool,
        show: &mut impl FnMut(Zxid, &[u8], &Command, &Applied, &State),
    ) -> Result<Chain, HistoryError> {
        let (mut oldest, mut newest, mut entries, mut problems) = (None, None, 0, Vec::new());
        let mut snapshots = self.snapshots.iter().peekable();
        let mut birth = self
            .begins_at_birth()
            .then(|| (Past::of(State::new(), Membership::default()), 0));
        loop {
            let (mut past, mut next) = match (birth.take(), snapshots.peek()) {
                (Some(birth), _) => birth,
                (None, Some((last, file))) => {
                    snapshots.next();
                    (load(file)?, last + 1)
                }
                (None, None) => break,
            };
            self.visit(next, |entry| {
                if entry.id.index != next {
                    return Ok(ControlFlow::Break(()));
                }
                let zxid = self.zxids.zxid(next);
                self.apply(&mut past, entry, |command, applied, state| {
                    newest = Some(Stamp {
                        zxid: zxid.0,
                        time_ms: command.time_ms,
                    });
                    oldest = oldest.or(newest);
                    show(zxid, &entry.payload, command, applied, state);
                })?;
                if let Some((_, file)) = snapshots.next_if(|(last, _)| *last == next)
                    && compares
                    && load(file)?.state.digest() != past.state.digest()
                {
                    problems.push(format!(
                        "the log does not lead to the state in {}",
                        file.path().display()
                    ));
                }
                (next, entries) = (next + 1, entries + 1);
                Ok(ControlFlow::Continue(()))
            })?;
            if next <= self.last_index() {
                let resumed = snapshots.peek().map(|(last, _)| self.zxids.zxid(*last).0);
                let until = resumed.map_or("the end".to_owned(), |zxid| format!("{zxid:#x}"));
                problems.push(format!(
                    "gap: no moment from zxid {:#x} to {until} can be read",
                    self.zxids.zxid(next).0
                ));
            }
        }
        Ok(Chain {
            oldest,
            newest,
            snapshots: self.snapshots.len(),
            entries,
            problems,
        })
    }

    fn apply(
        &self,
        past: &mut Past,
        entry: &LogEntry,
        show: impl FnOnce(&Command, &Applied, &State),
    ) -> Result<(), HistoryError> {
        if let Contents::Command(command) = replay::read(entry)? {
            past.time_ms = Some(command.time_ms);
            let applied = past
                .state
                .apply(self.zxids.zxid(entry.id.index), (*command).clone());
            show(&command, &applied, &past.state);
            return Ok(());
        }
        if let Some(members) = replay::membership(entry)? {
            past.members = members;
        }
        Ok(replay::apply(&mut past.state, self.zxids, entry)?)
    }

    /// Only the log of the first releases begins without a snapshot.
    fn begins_at_birth(&self) -> bool {
        self.chunks.first().is_some_and(|chunk| chunk.first == 0)
    }

    fn last_index(&self) -> u64 {
        let snapshots = self.snapshots.iter().map(|(last, _)| *last);
        snapshots
            .chain(self.chunks.iter().map(|chunk| chunk.last))
            .max()
            .unwrap_or(0)
    }

    fn index_before(&self, zxid: Zxid) -> Result<u64, HistoryError> {
        let index = zxid.0.saturating_sub(self.zxids.zxid(1).0);
        match u64::try_from(index) {
            Ok(index) if index <= self.last_index() => Ok(index),
            Ok(_) => Err(self.too_new()),
            Err(_) => Err(self.too_old()),
        }
    }

    fn index_at(&self, time_ms: i64) -> Result<u64, HistoryError> {
        let mut search = Search::new(time_ms);
        self.visit(0, |entry| {
            search.note(entry.id.index, time_of(entry));
            Ok(ControlFlow::Continue(()))
        })?;
        let found = search.finish(|index| self.zxids.zxid(index));
        found.map_err(|unresolved| match unresolved {
            Unresolved::TooOld => self.too_old(),
            Unresolved::TooNew => self.too_new(),
            Unresolved::Gap { after } => self.gap_after(after),
            Unresolved::Ambiguous(candidates) => HistoryError::Ambiguous { candidates },
        })
    }

    fn entries(&self, chunk: Chunk) -> Result<Cow<'_, [LogEntry]>, StorageError> {
        match &self.log {
            Some(log) => Ok(Cow::Borrowed(log)),
            None => chunk
                .read(&self.place, self.identity.cluster)
                .map(Cow::Owned),
        }
    }

    /// Shows each entry from the index `next` on once, in order. Indexes jump at a gap.
    fn visit(
        &self,
        mut next: u64,
        mut visit: impl FnMut(&LogEntry) -> Result<ControlFlow<()>, HistoryError>,
    ) -> Result<(), HistoryError> {
        for chunk in &self.chunks {
            if chunk.last < next {
                continue;
            }
            let entries = self.entries(*chunk)?;
            for entry in &entries[entries.partition_point(|entry| entry.id.index < next)..] {
                if visit(entry)?.is_break() {
                    return Ok(());
                }
            }
            next = chunk.last + 1;
        }
        Ok(())
    }

    fn stamp(&self, entry: &LogEntry) -> Option<Stamp> {
        let zxid = self.zxids.zxid(entry.id.index).0;
        time_of(entry).map(|time_ms| Stamp { zxid, time_ms })
    }

    fn too_old(&self) -> HistoryError {
        let first = self.snapshots.first().filter(|_| !self.begins_at_birth());
        let first = first.map_or(0, |(last, _)| last + 1);
        let oldest = self
            .chunks
            .iter()
            .filter(|chunk| chunk.last >= first)
            .find_map(|chunk| {
                let entries = self.entries(*chunk).ok()?;
                entries
                    .iter()
                    .filter(|it| it.id.index >= first)
                    .find_map(|it| self.stamp(it))
            });
        HistoryError::TooOld { oldest }
    }

    fn too_new(&self) -> HistoryError {
        let mut chunks = self.chunks.clone();
        chunks.sort_by_key(|chunk| std::cmp::Reverse(chunk.last));
        let last_of = |chunk| {
            self.entries(chunk)
                .ok()?
                .iter()
                .rev()
                .find_map(|it| self.stamp(it))
        };
        HistoryError::TooNew {
            newest: chunks.into_iter().find_map(last_of),
        }
    }

    fn gap_after(&self, index: u64) -> HistoryError {
        HistoryError::Gap {
            after: self.zxids.zxid(index),
        }
    }
}

impl Past {
    fn of(state: State, members: Membership) -> Self {
        Self {
            state,
            time_ms: None,
            backdated: None,
            members,
        }
    }
}

fn load(file: &SnapshotFile) -> Result<Past, StorageError> {
    let members = snapshot_io::decode_membership(file)?;
    Ok(Past::of(
        snapshot_io::read_state(file)?,
        members.membership().clone(),
    ))
}
