//! Opens a history, and finds the entry of a moment.

use std::path::{Path, PathBuf};

use parking_lot::Mutex;
use quorate_protocol::Zxid;
use quorate_state::{Digest, Digester, Scope, State};
use serde::{Deserialize, Serialize};
use tokio_util::sync::CancellationToken;

use super::archive::{self, Listing};
use super::entries::Entries;
use super::incidents::Incidents;
use super::moment::{Search, Unresolved};
use super::replaying::damage_of;
use super::sequel::{Follower, Record, value_digest};
use super::{Excerpt, HistoryError, Moment, Overview, Stamp};
use crate::locks::ETCD_PREFIX;
use crate::raft::snapshot_io;
use crate::raft::types::Membership;
use crate::repair::backup::{SaveError, Source};
use crate::repair::offline::contents::{self, Contents};
use crate::repair::offline::{Folders, ZxidBase};
use crate::storage::data_dir::Continued;
use crate::storage::log::LogEntry;
use crate::storage::snapshots::SnapshotFile;
use crate::storage::{Identity, StorageError};

/// The most consecutive entries that are expected not to be commands.
const LOOKED_BACK: u64 = 16;

/// The retained history of one ensemble. Its entries are read on demand.
#[derive(Debug)]
pub struct Timeline {
    pub(crate) place: PathBuf,
    pub(crate) identity: Identity,
    pub(crate) continued: Continued,
    pub(super) zxids: ZxidBase,
    /// With the last index that each covers, the oldest first.
    pub(super) snapshots: Vec<(u64, SnapshotFile)>,
    /// The first snapshot of an archive whose header cannot be read.
    damage: Option<StorageError>,
    entries: Entries,
    /// The most memory that a replayed state may take, with an excerpt of it.
    pub(super) bytes_max: u64,
    pub(super) stop: CancellationToken,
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
#[derive(Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Chain {
    pub oldest: Option<Stamp>,
    pub newest: Option<Stamp>,
    pub snapshots: usize,
    pub entries: u64,
    /// Gaps, files that cannot be read, and snapshots that differ from the replayed state.
    pub problems: Vec<String>,
}

/// The timestamp of an entry that is a command.
pub(crate) fn time_of(entry: &LogEntry) -> Option<i64> {
    match contents::read(entry) {
        Ok(Contents::Command(command)) => Some(command.time_ms),
        _ => None,
    }
}

fn scope_of(top: &str) -> Scope {
    match top.strip_prefix(ETCD_PREFIX) {
        Some(prefix) => Scope::Keys(prefix.to_owned().into()),
        None => Scope::Znodes(top.to_owned()),
    }
}

fn digests_of(top: &str, digest: impl Fn(&[u8]) -> Digest + Send + Sync + 'static) -> Scope {
    Scope::Digests(Box::new(scope_of(top)), Digester::new(digest))
}

impl Timeline {
    /// Opens the history of a server, which may be running, or of a backup.
    ///
    /// # Errors
    ///
    /// [`HistoryError`]: the files are missing or damaged.
    pub fn of_server(folders: &Folders) -> Result<Self, HistoryError> {
        Self::of_server_up_to(folders, None)
    }

    /// Like [`Timeline::of_server`], without the entries after `last`, which may not be committed.
    pub(crate) fn of_server_up_to(
        folders: &Folders,
        last: Option<u64>,
    ) -> Result<Self, HistoryError> {
        let identity = folders.identity().ok_or_else(|| SaveError::Nobodys {
            data_dir: folders.data().to_owned(),
        })?;
        let (source, log) = Source::with_all_snapshots(folders)?;
        let snapshots = source.folders()?.snapshots()?.list()?;
        let snapshots: Vec<_> = snapshots.into_iter().flatten().collect();
        let newest = snapshots.first().and_then(|file| file.info().last);
        let overruled = newest.and_then(|newest| {
            let keep = snapshot_io::contradicted(&log.state(), log.id_at(newest.index), newest)?;
            Some(keep.map_or(0, |keep| keep.index + 1))
        });
        let ends = overruled.into_iter().chain(last.map(|last| last + 1));
        let entries = Entries::Log {
            log: Box::new(log),
            end: ends.min().unwrap_or(u64::MAX),
        };
        Ok(Self {
            continued: folders.continued(),
            ..Self::new(folders.data(), identity, snapshots, entries)
        })
    }

    /// Opens an archive, to which servers may be writing. A damaged file affects only the moments that need it.
    ///
    /// # Errors
    ///
    /// [`HistoryError`]: `path` is not the archive of exactly one ensemble, or has no readable snapshot.
    pub fn of_archive(path: &Path) -> Result<Self, HistoryError> {
        let (folder, cluster) = archive::find(path)?;
        let listed = Folders::snapshots_in(&folder, cluster)?.list()?;
        let damage = listed.iter().find_map(|it| it.as_ref().err()).cloned();
        let snapshots: Vec<_> = listed.into_iter().flatten().collect();
        let Some(newest) = snapshots.first() else {
            let what = "the archive has no snapshot yet".to_owned();
            let missing = StorageError::Missing { path: folder, what };
            return Err(damage.unwrap_or(missing).into());
        };
        let members = snapshot_io::decode_membership(newest)?;
        let server = members.membership().voter_ids().next().unwrap_or(0);
        let identity = Identity {
            cluster,
            server,
            incarnation: 0,
        };
        let entries = Entries::Archive {
            chunks: Listing::read(&folder)?.chunks,
            folder: folder.clone(),
            cluster,
        };
        Ok(Self {
            damage,
            ..Self::new(&folder, identity, snapshots, entries)
        })
    }

    /// Opens the part of a `quorate.archiveDir` that belongs to the ensemble of `server`.
    ///
    /// # Errors
    ///
    /// As [`Timeline::of_archive`].
    pub fn of_own_archive(root: &Path, server: Identity) -> Result<Self, HistoryError> {
        Self::of_archive(&archive::folder_of(root, server.cluster))
    }

    /// `snapshots` has the newest first.
    fn new(
        place: &Path,
        identity: Identity,
        snapshots: Vec<SnapshotFile>,
        entries: Entries,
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
            damage: None,
            entries,
            bytes_max: u64::MAX,
            stop: CancellationToken::new(),
        }
    }

    /// Makes every replay fail once its state exceeds `bytes_max`, or `stop` is cancelled.
    #[cfg_attr(not(feature = "http"), allow(dead_code))]
    pub(crate) fn limited(self, bytes_max: u64, stop: CancellationToken) -> Self {
        Self {
            bytes_max,
            stop,
            ..self
        }
    }

    /// The server that the history comes from; for an archive, the ensemble's first voter.
    pub fn identity(&self) -> Identity {
        self.identity
    }

    /// How the indexes of entries become zxids.
    pub fn zxids(&self) -> ZxidBase {
        self.zxids
    }

    /// Yields each entry from the index `next` on once, in order. Indexes jump at a gap. A [`HistoryError::Storage`] stands
    /// for the entries of a damaged file, and later entries may follow it.
    pub fn entries(&self, next: u64) -> impl Iterator<Item = Result<LogEntry, HistoryError>> {
        let entries = self.entries.starting_at(next);
        entries.map(|entry| match self.stop.is_cancelled() {
            true => Err(SaveError::Stopped.into()),
            false => Ok(entry?),
        })
    }

    /// Returns the whole state at `moment`.
    ///
    /// # Errors
    ///
    /// [`HistoryError`]: the moment is not retained, or a file is damaged.
    pub fn read(&self, moment: Moment) -> Result<Past, HistoryError> {
        let cursor = self.seek(self.index_of(moment)?, &Scope::All)?;
        Ok(Past {
            state: cursor.state.into_state(),
            time_ms: cursor.time_ms,
            backdated: None,
            members: cursor.members,
        })
    }

    /// Returns a state that is exact at `moment` only for `top`: an absolute path, or `etcd:` and a key prefix. It needs no
    /// memory for other values.
    ///
    /// # Errors
    ///
    /// As [`Timeline::read`].
    pub fn read_below(&self, moment: Moment, top: &str) -> Result<State, HistoryError> {
        let cursor = self.seek(self.index_of(moment)?, &scope_of(top))?;
        Ok(cursor.state.into_state())
    }

    /// Returns `top` at `moment`, and what the history did to it from then on. After a gap, it continues from the next
    /// snapshot.
    ///
    /// # Errors
    ///
    /// As [`Timeline::read`].
    pub fn excerpt(&self, moment: Moment, top: &str) -> Result<Excerpt, HistoryError> {
        self.excerpt_in(moment, top, &scope_of(top))
    }

    /// Like [`Timeline::excerpt`], with stubs in place of long values, unless a replayed write depends on them.
    pub fn excerpt_with_digests(&self, moment: Moment, top: &str) -> Result<Excerpt, HistoryError> {
        self.excerpt_in(moment, top, &digests_of(top, value_digest))
    }

    /// Visits the values that the stubs of [`Timeline::excerpt_with_digests`] stand for, and earlier ones. It holds none of them.
    pub fn visit_values(
        &self,
        moment: Moment,
        top: &str,
        visit: impl FnMut(&[u8]) + Send + 'static,
    ) -> Result<(), HistoryError> {
        let visit = Mutex::new(visit);
        let scope = digests_of(top, move |value| {
            visit.lock()(value);
            Digest::default()
        });
        self.seek(self.index_of(moment)?, &scope).map(drop)
    }

    fn excerpt_in(
        &self,
        moment: Moment,
        top: &str,
        scope: &Scope,
    ) -> Result<Excerpt, HistoryError> {
        let index = self.index_of(moment)?;
        let mut earlier = Incidents::new(top);
        let mut cursor = self.seek_showing(
            index,
            scope,
            &mut |zxid, stored, command, applied, state| {
                earlier.note(zxid, stored, command, applied, state);
            },
        )?;
        if cursor.state.bytes() + cursor.state.excerpt_bytes(scope) > self.bytes_max {
            return Err(self.too_large());
        }
        let state = cursor.state.excerpt(scope).unwrap_or_default();
        let has_digests = cursor.state.has_digests();
        let mut follower =
            Follower::new(top, cursor.state.state(), self.last_record(index)?, earlier);
        loop {
            let followed = self.advance(
                &mut cursor,
                u64::MAX,
                &mut |zxid, stored, command, applied, state| {
                    follower.note(zxid, stored, command, applied, state);
                },
            );
            // The sequel says how far it is complete.
            damage_of(followed)?.ok();
            follower.note_state(cursor.state.state());
            let Some(later) = self.skip_gap(cursor, scope)? else {
                break;
            };
            cursor = later;
            follower.note_state(cursor.state.state());
        }
        Ok(Excerpt {
            cluster: self.identity.cluster,
            state,
            sequel: follower.finish(),
            has_digests,
        })
    }

    /// Lists the newest and the largest deletes and changes at or below `top`: an absolute path, or `etcd:` and a prefix.
    ///
    /// # Errors
    ///
    /// [`HistoryError`]: an entry cannot be applied.
    pub fn overview(&self, top: &str) -> Result<Overview, HistoryError> {
        let mut incidents = Incidents::new(top);
        let chain = self.replay_all(
            &digests_of(top, |_| Digest::default()),
            false,
            &mut |zxid, stored, command, applied, state| {
                incidents.note(zxid, stored, command, applied, state);
            },
        )?;
        Ok(Overview {
            cluster: self.identity.cluster,
            chain,
            incidents: incidents.finish(),
        })
    }

    /// Reads every file, and checks that the entries between two snapshots lead from the one to the other.
    ///
    /// # Errors
    ///
    /// [`HistoryError`]: a file is damaged.
    pub fn verify(&self) -> Result<Chain, HistoryError> {
        self.damage.clone().map_or(Ok(()), Err)?;
        self.entries.verify()?;
        self.replay_all(&Scope::All, true, &mut |_, _, _, _, _| {})
    }

    /// Returns the index of the last entry that `moment` includes.
    fn index_of(&self, moment: Moment) -> Result<u64, HistoryError> {
        match moment {
            Moment::At(time_ms) => self.index_at(time_ms),
            Moment::Before(zxid) => self.index_before(zxid),
            Moment::Newest => Ok(self.last_index()),
        }
    }

    /// Only the log of the first releases begins without a snapshot.
    pub(super) fn begins_at_birth(&self) -> bool {
        self.entries.span().is_some_and(|(first, _)| first == 0)
    }

    pub(super) fn last_index(&self) -> u64 {
        let snapshot = self.snapshots.last().map(|(last, _)| *last);
        let entry = self.entries.span().map(|(_, last)| last);
        snapshot.max(entry).unwrap_or(0)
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
        let (mut search, mut last) = (Search::new(time_ms), 0);
        for entry in self.entries(0) {
            if let Ok(entry) = damage_of(entry)? {
                last = entry.id.index;
                search.note(last, time_of(&entry));
            }
        }
        let damage_after = |index: u64| self.entries(index + 1).next()?.err();
        let found = search.finish(|index| self.zxids.zxid(index));
        found.map_err(|unresolved| match unresolved {
            Unresolved::TooOld => self.too_old(),
            Unresolved::TooNew => damage_after(last).unwrap_or_else(|| self.too_new()),
            Unresolved::Gap { after } => {
                damage_after(after).unwrap_or_else(|| self.gap_after(after))
            }
            Unresolved::Ambiguous(candidates) => HistoryError::Ambiguous { candidates },
        })
    }

    /// The last command up to `index`, if it is retained and near.
    fn last_record(&self, index: u64) -> Result<Option<Record>, HistoryError> {
        let mut found = None;
        for entry in self.entries(index.saturating_sub(LOOKED_BACK)) {
            let Ok(entry) = damage_of(entry)? else {
                found = None;
                continue;
            };
            if entry.id.index <= index
                && let Contents::Command(command) = contents::read(&entry)?
            {
                let zxid = self.zxids.zxid(entry.id.index);
                found = Some(Record::of(zxid, &entry.payload, &command));
            }
            if entry.id.index >= index {
                break;
            }
        }
        Ok(found)
    }

    /// The stamps of the readable commands from the index `next` on.
    fn stamps(&self, next: u64) -> impl Iterator<Item = Stamp> {
        self.entries.starting_at(next).filter_map(|entry| {
            let entry = entry.ok()?;
            let zxid = self.zxids.zxid(entry.id.index).0;
            time_of(&entry).map(|time_ms| Stamp { zxid, time_ms })
        })
    }

    pub(super) fn too_old(&self) -> HistoryError {
        let first = self.snapshots.first().filter(|_| !self.begins_at_birth());
        let oldest = self.stamps(first.map_or(0, |(last, _)| last + 1)).next();
        HistoryError::TooOld { oldest }
    }

    fn too_new(&self) -> HistoryError {
        let near = self.last_index().saturating_sub(LOOKED_BACK);
        let newest = self.stamps(near).last().or_else(|| self.stamps(0).last());
        HistoryError::TooNew { newest }
    }

    pub(super) fn gap_after(&self, index: u64) -> HistoryError {
        HistoryError::Gap {
            after: self.zxids.zxid(index),
        }
    }
}
