//! Reads the state and the members from a data directory, including its uncommitted entries.

use std::path::Path;
use std::time::UNIX_EPOCH;

use quorate_protocol::Zxid;
use quorate_state::{Action, Command, Origin, Rules, State, kv};

use super::{End, Holdings, NO_SERVER, RenewError, export};
use crate::membership::bootstrap::contact::usage;
use crate::membership::bootstrap::rules::origin::{Kind, Source};
use crate::raft::log_store::{to_entry_id, to_log_id};
use crate::raft::snapshot_io;
use crate::raft::types::{LogId, Membership, StoredMembership};
use crate::repair::bootstrap::readable_log::read_log;
use crate::repair::bootstrap::source::backup_id;
use crate::repair::bootstrap::undecodable::{LeftOut, OnUndecodable, leave_out};
use crate::repair::history::{Past, Timeline};
use crate::repair::offline::contents::{self, Contents};
use crate::repair::offline::{Folders, ZxidBase, replay};
use crate::storage::data_dir::StoredOrigin;
use crate::storage::snapshots::SnapshotStore;
use crate::storage::{DataDir, Identity, StorageError};

/// The contents of a data directory, to make a new ensemble from.
#[derive(Debug)]
pub struct RecoveredData {
    pub(super) identity: Identity,
    holdings: Holdings,
    pub(super) state: State,
    pub(super) members: Membership,
    /// The last entry that was applied, and the one that set the members.
    last_applied: Option<LogId>,
    members_set_by: Option<LogId>,
    /// The zxid of the last entry that was not a leader's first and empty one.
    pub(super) last_change: Zxid,
    /// See [`export::rank`].
    pub(super) rank: u64,
    /// The zxid of the last write of a client that the log has, committed or not.
    last_client_write: Option<Zxid>,
    /// The log has all entries after this zxid.
    log_from: Zxid,
    /// Whether the log still has all entries since the ensemble began.
    is_log_complete: bool,
    has_commands: bool,
    /// Why the log cannot be read to its end.
    pub(super) damage: Option<StorageError>,
}

impl RecoveredData {
    /// Reads a directory that is already locked.
    ///
    /// # Errors
    ///
    /// As [`RecoveredData::read`].
    pub fn of(data_dir: &DataDir) -> Result<Self, RenewError> {
        Self::read(&Folders::of(data_dir)?)
    }

    /// Reads the contents of a directory.
    ///
    /// # Errors
    ///
    /// [`RenewError`]: it belongs to no server, or not even its beginning can be read.
    pub fn read(folders: &Folders) -> Result<Self, RenewError> {
        Ok(Self::read_with(folders, None)?.0)
    }

    /// Like [`RecoveredData::of`], with a policy for log entries that cannot be decoded.
    ///
    /// # Errors
    ///
    /// As [`RecoveredData::read`].
    pub fn of_with(
        data_dir: &DataDir,
        policy: Option<OnUndecodable>,
    ) -> Result<(Self, LeftOut), RenewError> {
        Self::read_with(&Folders::of(data_dir)?, policy)
    }

    /// Like [`RecoveredData::read`], with a policy for log entries that cannot be decoded. Without one, such an entry is an error.
    ///
    /// # Errors
    ///
    /// As [`RecoveredData::read`].
    pub fn read_with(
        folders: &Folders,
        policy: Option<OnUndecodable>,
    ) -> Result<(Self, LeftOut), RenewError> {
        let Some(identity) = folders.identity() else {
            // A backup may consist of only a snapshot.
            return match folders.presumed()? {
                Some(presumed) => Self::read_with(&presumed, policy),
                None => Err(RenewError::Nobodys {
                    data_dir: folders.data().to_owned(),
                }),
            };
        };
        let (readable, damage) = read_log(folders)?;
        let (log, entries, torn) = (readable.state, readable.entries, readable.torn);
        let snapshots = folders.snapshots()?;
        let loaded = snapshot_io::load_newest(&snapshots, log.purged)?;
        let mut state = loaded.state;
        let applied = loaded.last_applied.map(to_entry_id);
        let next = applied.map_or(0, |applied| applied.index + 1);
        let is_overruled = replay::overruled_from(&log, &entries, applied).is_some();
        let after = entries.iter().filter(|entry| entry.id.index >= next);
        let (mut taken, mut left_out) = (Vec::new(), 0);
        for (entry, expected) in after.zip(next..) {
            if entry.id.index == expected && !is_overruled {
                taken.push(entry.clone());
            } else {
                left_out += 1;
            }
        }
        let zxids = ZxidBase::after(&state, applied.map_or(0, |applied| applied.index));
        let undecodable = policy.map(|policy| leave_out(&mut taken, zxids, policy));
        replay::apply_range(&mut state, zxids, &taken, None, u64::MAX)?;

        let mut members = loaded.membership.membership().clone();
        let mut members_set_by = *loaded.membership.log_id();
        let mut written_ms = None;
        // What only the snapshot has may have been anything.
        let reaches_snapshot = entries.last().is_some_and(|last| last.id.index + 1 >= next);
        let known_from = match entries.first() {
            Some(first) if reaches_snapshot && !is_overruled => first.id.index,
            _ => next,
        };
        let mut last_change = known_from.saturating_sub(1);
        let mut last_client_write = None;
        for entry in &entries {
            match contents::read(entry) {
                Ok(Contents::Command(command)) => {
                    written_ms = Some(command.time_ms);
                    if usage::is_client_write(&command.action) {
                        last_client_write = Some(zxids.zxid(entry.id.index));
                    }
                }
                Ok(Contents::Membership { .. }) => {}
                Ok(Contents::Blank) | Err(_) => continue,
            }
            last_change = last_change.max(entry.id.index);
        }
        // Entries after damage are not used.
        let last_change = zxids.zxid(last_change).min(state.last_zxid());
        for entry in &taken {
            if let Some(newer) = contents::membership(entry)? {
                (members, members_set_by) = (newer, Some(to_log_id(entry.id)));
            }
        }
        let has_commands = written_ms.is_some();
        if !has_commands {
            written_ms = newest_file_ms(&snapshots)?;
        }
        let committed = log.committed.map_or(0, |committed| committed.index + 1);
        let uncertain = taken.iter().filter(|entry| entry.id.index >= committed);
        let holdings = Holdings {
            log_dir: folders.log().to_owned(),
            written_ms,
            uncertain_entries: uncertain.count() as u64,
            end: match (&damage, torn) {
                (Some(damage), _) => End::Damaged {
                    why: damage.to_string(),
                    entries_left_out: left_out,
                },
                (None, Some((path, torn))) => End::CutOff {
                    path,
                    offset: torn.start,
                },
                (None, None) => End::Whole,
            },
            ..Holdings::of(folders.data(), identity, &members, &state)
        };
        let last = taken.last().map(|entry| entry.id).or(applied);
        let recovered = Self {
            identity,
            holdings,
            state,
            members,
            last_applied: last.map(to_log_id),
            rank: last.map_or(0, |last| export::rank(&entries, last)),
            members_set_by,
            last_change,
            last_client_write,
            log_from: zxids.zxid(known_from.saturating_sub(1)),
            is_log_complete: known_from <= 1 && damage.is_none(),
            has_commands,
            damage,
        };
        Ok((recovered, undecodable.unwrap_or_default()))
    }

    /// A past state.
    pub(crate) fn of_past(timeline: &Timeline, past: Past) -> Self {
        let mut recovered =
            Self::without_log(past.state, &timeline.place, timeline.identity, past.members);
        recovered.holdings.written_ms = past.time_ms;
        recovered
    }

    /// A state that was loaded from another program's file at `place`.
    pub(crate) fn of_foreign(state: State, place: &Path) -> Self {
        Self::without_log(state, place, NO_SERVER, Membership::default())
    }

    fn without_log(state: State, place: &Path, identity: Identity, members: Membership) -> Self {
        Self {
            identity,
            holdings: Holdings::of(place, identity, &members, &state),
            last_change: state.last_zxid(),
            state,
            members,
            last_applied: None,
            rank: 0,
            members_set_by: None,
            last_client_write: None,
            log_from: Zxid(i64::MAX),
            is_log_complete: false,
            has_commands: false,
            damage: None,
        }
    }

    /// Makes the key-value store continue above `revision_min`, and compacts its history.
    pub(crate) fn raise_revision(&mut self, revision_min: i64) {
        if let Some(secret) = self.state.kv().map(|store| store.secret().clone()) {
            self.state.renew_kv(revision_min, secret);
        }
    }

    /// The contents, to write a snapshot of.
    pub(crate) fn into_snapshot(self) -> snapshot_io::Source {
        snapshot_io::Source {
            view: self.state.view(),
            last_applied: self.last_applied,
            membership: StoredMembership::new(self.members_set_by, self.members),
        }
    }

    /// Identifies these data as a backup, whatever a restore changes in them.
    pub(crate) fn backup_origin(&self) -> StoredOrigin {
        let id = backup_id(self.identity.cluster, &self.state);
        Source::complete(Kind::Backup, id, 1).origin.to_stored()
    }

    /// Whether clients have left nothing in them.
    pub(crate) fn is_unused(&self) -> bool {
        self.state.is_unused()
    }

    /// Returns true unless the log proves that no client has written since the ensemble began.
    pub(crate) fn was_written(&self) -> bool {
        !self.is_log_complete
            || self.last_client_write.is_some()
            || usage::is_client_change(&self.members)
    }

    /// Returns true if the ensemble has stored a command, such as a new session, after `time_ms`.
    pub(crate) fn was_used_after(&self, time_ms: i64) -> bool {
        // Without a command, the time is that of a file, which a copy changes too.
        (self.has_commands || self.was_written()) && self.holdings.written_ms > Some(time_ms)
    }

    /// Returns true unless the log proves that no client has written after `zxid`.
    pub(crate) fn has_client_write_after(&self, zxid: Zxid) -> bool {
        self.last_client_write > Some(zxid) || self.log_from > zxid
    }

    /// The last write of a client that the state or the log shows.
    pub(crate) fn newest_write(&self) -> Zxid {
        self.state
            .newest_write()
            .max(self.last_client_write.unwrap_or_default())
    }

    pub(crate) fn members(&self) -> &Membership {
        &self.members
    }

    /// A summary of the files.
    pub fn holdings(&self) -> &Holdings {
        &self.holdings
    }

    /// Makes a new ensemble from these data begin above `zxid`.
    pub fn raise_zxid(&mut self, zxid: Zxid) {
        self.state.skip(self.state.last_zxid().max(zxid));
    }

    /// Ends all sessions and deletes their ephemerals, as if they had expired. Any lease may have lost a key, so none can be renewed.
    /// They keep their keys until their TTL has passed, unless `ends_all_leases` revokes them.
    pub fn end_sessions(&mut self, time_ms: i64, ends_all_leases: bool) {
        self.state.retire_leases();
        let sessions = self
            .state
            .sessions()
            .map(|(session, open)| Action::ExpireSession {
                session,
                attached_at: open.attached_at,
                next_sequence: None,
            });
        let store = self.state.kv().filter(|_| ends_all_leases);
        let leases = store.into_iter().flat_map(|store| store.leases().keys());
        let leases =
            leases.map(|id| Action::Kv(kv::Command::of_server(kv::Request::Revoke { id: *id })));
        for action in sessions.chain(leases).collect::<Vec<_>>() {
            let zxid = Zxid(self.state.last_zxid().0.saturating_add(1));
            let expire = Command {
                time_ms,
                origin: Origin::default(),
                rules: Rules::default(),
                action,
            };
            self.state.apply(zxid, expire);
        }
    }
}

/// When the newest snapshot file was last modified, if known.
fn newest_file_ms(snapshots: &SnapshotStore) -> Result<Option<i64>, StorageError> {
    let newest = snapshots.list()?.into_iter().flatten().next();
    let changed = newest.and_then(|file| std::fs::metadata(file.path()).ok()?.modified().ok());
    let since = changed.and_then(|changed| changed.duration_since(UNIX_EPOCH).ok());
    Ok(since.and_then(|since| i64::try_from(since.as_millis()).ok()))
}
