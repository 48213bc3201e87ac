//! Makes a new ensemble of one server from the contents of a data directory.
//!
//! This is for operators who have lost a majority for good or have only one backup. All entries go
//! into the new history, committed or not, as clients may have been told of them. Sessions go on,
//! with their ephemerals, and the new leader expires those that nobody resumes. What could mix the
//! two histories does not go on: the ensemble's id, its other members, and its zxids.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

use quorate_protocol::Zxid;
use quorate_state::internal::{Action, Command};
use quorate_state::{Origin, Rules, State, kv};
use serde::Serialize;

use super::readable_log::read_log;
use super::revisions::first_revision;
use super::undecodable::{LeftOut, OnUndecodable, leave_out};
use super::used_zxids::{ZXIDS_LEFT_OUT, first_unused};
use super::{begin, continue_state, first_zxid};
use crate::bootstrap::contact::formation::draw_incarnation;
use crate::bootstrap::contact::usage;
use crate::bootstrap::files::ledger::LedgerDir;
use crate::bootstrap::files::source::backup_id;
use crate::bootstrap::rules::encounter::Descent;
use crate::bootstrap::rules::origin::{self, Kind, Source};
use crate::config::{Member, Role};
use crate::locks;
use crate::raft::log_store::{to_entry_id, to_log_id};
use crate::raft::snapshot_io;
use crate::raft::types::{LogId, Membership, PeerNode, Stage, StoredMembership};
use crate::repair::history::{Past, Timeline};
use crate::repair::offline::contents::{self, Contents, Unreadable};
use crate::repair::offline::replay;
use crate::repair::offline::{Folders, ZxidBase};
use crate::storage::data_dir::{Continued, StoredOrigin};
use crate::storage::log::LogOptions;
use crate::storage::snapshots::SnapshotStore;
use crate::storage::{DataDir, Identity, SetAside, StorageError};
use crate::system::clock::Clock;
use crate::system::random::Randomness;

/// Stands for the server of a state that no Quorate server has written.
const NO_SERVER: Identity = Identity {
    cluster: 0,
    server: 1,
    incarnation: 0,
};

/// Why no new ensemble was made. Nothing was changed.
#[derive(Debug, thiserror::Error)]
pub enum RenewError {
    #[error(
        "{data_dir} is not a server's data directory, so there is no data to recover: specify a \
         server's dataDir, or a backup of one"
    )]
    Nobodys { data_dir: PathBuf },
    #[error(transparent)]
    Storage(#[from] StorageError),
    #[error(transparent)]
    Unreadable(#[from] Unreadable),
}

/// A summary of a server's files.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Holdings {
    /// The folder of the snapshots.
    pub data_dir: PathBuf,
    /// The folder of the log.
    pub log_dir: PathBuf,
    /// The server that the files belong to.
    pub server: u64,
    /// The ensemble's id.
    pub cluster: u64,
    /// The ensemble's members.
    pub members: Vec<MemberSummary>,
    /// The last entry's zxid.
    pub zxid: i64,
    /// When the last entry was written, in milliseconds since 1970, if known.
    pub written_ms: Option<i64>,
    /// Counted as ZooKeeper does.
    pub znodes: u64,
    /// How many of them are ephemeral.
    pub ephemerals: u64,
    /// Open sessions.
    pub sessions: u64,
    /// What etcd's clients have, if their API was opened.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub store: Option<StoreSummary>,
    /// Entries at the end that may not be committed. The new ensemble keeps them.
    pub uncertain_entries: u64,
    /// How the log ends.
    pub end: End,
}

impl Holdings {
    fn of(place: &Path, identity: Identity, members: &Membership, state: &State) -> Self {
        Self {
            data_dir: place.to_owned(),
            log_dir: place.to_owned(),
            server: identity.server,
            cluster: identity.cluster,
            members: summarize(members),
            zxid: state.last_zxid().0,
            written_ms: None,
            znodes: state.node_count(),
            ephemerals: state.ephemeral_count(),
            sessions: state.session_count(),
            store: state.kv().map(|store| StoreSummary {
                keys: store.key_count(),
                revision: store.revision(),
                leases: store.leases().len(),
            }),
            uncertain_entries: 0,
            end: End::Whole,
        }
    }
}

/// Of the key-value store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct StoreSummary {
    pub keys: u64,
    pub revision: i64,
    pub leases: usize,
}

/// A server of the old ensemble.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct MemberSummary {
    pub server: u64,
    pub votes: bool,
    /// The text after `server.N=`; empty for a single server.
    pub address: String,
}

/// How a log ends.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case", tag = "kind")]
pub enum End {
    /// With a complete write.
    Whole,
    /// With an incomplete write, which was never acknowledged.
    CutOff {
        /// The segment.
        path: PathBuf,
        /// Where the incomplete write begins.
        offset: u64,
    },
    /// With damage. What follows it is not used.
    Damaged {
        /// The place and the kind of damage.
        why: String,
        /// Readable entries after the damage, which are not used.
        entries_left_out: u64,
    },
}

/// The contents of a data directory, to make a new ensemble from.
#[derive(Debug)]
pub struct Legacy {
    identity: Identity,
    holdings: Holdings,
    state: State,
    members: Membership,
    /// The last entry that was applied, and the one that set the members.
    last_applied: Option<LogId>,
    members_set_by: Option<LogId>,
    /// The zxid of the last entry that was not a leader's first and empty one.
    last_change: Zxid,
    /// The zxid of the last write of a client that the log has, committed or not.
    last_client_write: Option<Zxid>,
    /// The log has all entries after this zxid.
    log_from: Zxid,
    /// Whether the log still has all entries since the ensemble began.
    is_log_complete: bool,
    has_commands: bool,
    /// Why the log cannot be read to its end.
    damage: Option<StorageError>,
}

/// Options for the new ensemble.
#[derive(Clone, Debug)]
pub struct Terms<'a> {
    pub clock: &'a dyn Clock,
    pub randomness: &'a dyn Randomness,
    pub log: LogOptions,
    /// The new ensemble's server; `None` for the one that the data belong to.
    pub server: Option<u8>,
    /// That server's `server.N` line, in case the data do not have it.
    pub member: Option<&'a Member>,
    /// Whether to go on without the entries after damage in the log.
    pub past_damage: bool,
}

/// A new ensemble.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Renewed {
    /// Its only server.
    pub identity: Identity,
    /// Higher than any zxid that clients have seen.
    pub first_zxid: Zxid,
    /// The new place of the old files.
    pub aside: SetAside,
}

/// Makes a new ensemble from the contents of a directory, with its server as the only member. The
/// old files are moved aside. After a crash either the old files or the new ones are there,
/// complete.
///
/// # Errors
///
/// [`RenewError`].
pub fn renew(data_dir: &mut DataDir, terms: &Terms<'_>) -> Result<Renewed, RenewError> {
    Legacy::of(data_dir)?.renew(data_dir, terms)
}

impl Legacy {
    /// Reads a directory that is already locked.
    ///
    /// # Errors
    ///
    /// As [`Legacy::read`].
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

    /// Like [`Legacy::of`], with a policy for log entries that cannot be decoded.
    ///
    /// # Errors
    ///
    /// As [`Legacy::read`].
    pub fn of_with(
        data_dir: &DataDir,
        policy: Option<OnUndecodable>,
    ) -> Result<(Self, LeftOut), RenewError> {
        Self::read_with(&Folders::of(data_dir)?, policy)
    }

    /// Like [`Legacy::read`], with a policy for log entries that cannot be decoded. Without one, such an entry is an error.
    ///
    /// # Errors
    ///
    /// As [`Legacy::read`].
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
        let legacy = Self {
            identity,
            holdings,
            state,
            members,
            last_applied: taken
                .last()
                .map(|entry| entry.id)
                .or(applied)
                .map(to_log_id),
            members_set_by,
            last_change,
            last_client_write,
            log_from: zxids.zxid(known_from.saturating_sub(1)),
            is_log_complete: known_from <= 1 && damage.is_none(),
            has_commands,
            damage,
        };
        Ok((legacy, undecodable.unwrap_or_default()))
    }

    /// A past state.
    pub(crate) fn of_past(timeline: &Timeline, past: Past) -> Self {
        let mut legacy =
            Self::without_log(past.state, &timeline.place, timeline.identity, past.members);
        legacy.holdings.written_ms = past.time_ms;
        legacy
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

    /// The contents, for ZooKeeper. Its servers take equal last zxids for equal data, and where one has a higher
    /// zxid than their leader, it has to cut its log, which it does not have. So the empty entries at the end do
    /// not count, of which some servers have more than others. All else does, also where it has left no trace in a
    /// znode, such as a session, a refused request, or the first zxid after a takeover: ZooKeeper turns clients away
    /// that have seen a higher zxid than it has.
    pub fn into_zookeeper_state(self) -> State {
        let mut state = self.state;
        if self.last_change > Zxid::ZERO {
            state.skip(self.last_change);
        }
        state
    }

    /// The contents.
    pub fn into_state(self) -> State {
        self.state
    }

    /// Ends all sessions and deletes their ephemerals, as if they had expired. Unless `ends_all_leases`, it revokes only
    /// the leases that may belong to a lock: those with a lock's key, and those without keys, whose clients may have taken a
    /// lock since.
    pub(crate) fn end_sessions(&mut self, time_ms: i64, ends_all_leases: bool) {
        let sessions = self
            .state
            .sessions()
            .map(|(session, open)| Action::ExpireSession {
                session,
                attached_at: open.attached_at,
                next_sequence: None,
            });
        let leases = self.state.kv().into_iter().flat_map(|store| {
            let is_due = move |id: &&i64| {
                ends_all_leases
                    || store.keys_of(**id).next().is_none()
                    || locks::has_lock(store, **id)
            };
            store.leases().keys().filter(is_due)
        });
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
            self.state.apply_command(zxid, expire);
        }
    }

    /// Makes the new ensemble in the directories that this was read from.
    ///
    /// # Errors
    ///
    /// [`RenewError`].
    pub fn renew(self, data_dir: &mut DataDir, terms: &Terms<'_>) -> Result<Renewed, RenewError> {
        self.renew_by(Descent::Recovery, data_dir, terms)
    }

    /// As [`Legacy::renew`]; `descent` decides whether the old ensemble is fenced.
    pub(crate) fn renew_by(
        self,
        descent: Descent,
        data_dir: &mut DataDir,
        terms: &Terms<'_>,
    ) -> Result<Renewed, RenewError> {
        self.refuse_damage(terms)?;
        let old = data_dir.identity().unwrap_or(self.identity);
        // Files are moved together with an identity, which tells a crash from a loss.
        data_dir.adopt(old)?;
        let wall_ms = terms.clock.wall_ms();
        let origin = data_dir.origin().and_then(origin::Origin::from_stored);
        let continued = data_dir.continued().with_origin(origin);
        let mut successor = Successor::new(
            self.state,
            &self.members,
            old,
            continued,
            wall_ms,
            unused_in(data_dir, terms),
            terms,
        )
        .with_new_revisions(wall_ms, terms);
        if descent == Descent::Fork {
            successor.continued = continued.and_fork(old.cluster, successor.first_zxid.0);
        }
        let (identity, first_zxid) = (successor.identity, successor.first_zxid);
        let aside = data_dir.replace(wall_ms, |next| successor.begin(next, terms).map(drop))?;
        if data_dir.why_unusable()?.is_some() {
            data_dir.mark_usable()?;
        }
        Ok(Renewed {
            identity,
            first_zxid,
            aside,
        })
    }

    /// Makes the new ensemble in other directories, which have no data. `continued` is what these data had
    /// come from, and until `copied_ms` they have all that was written. Returns the new identity and the first
    /// zxid.
    ///
    /// # Errors
    ///
    /// [`RenewError`].
    pub(crate) fn begin_in(
        self,
        data_dir: &mut DataDir,
        continued: Continued,
        copied_ms: i64,
        zxid_min: Zxid,
        terms: &Terms<'_>,
    ) -> Result<(Identity, Zxid), RenewError> {
        self.refuse_damage(terms)?;
        let zxid_min = zxid_min.max(unused_in(data_dir, terms));
        let (state, members) = (self.state, &self.members);
        let successor = Successor::new(
            state,
            members,
            self.identity,
            continued,
            copied_ms,
            zxid_min,
            terms,
        )
        .with_new_revisions(copied_ms, terms);
        Ok(successor.begin(data_dir, terms)?)
    }

    /// Like [`Legacy::begin_in`], for data that have every write: the key-value store keeps its revisions and history.
    pub(crate) fn move_to(
        self,
        data_dir: &mut DataDir,
        terms: &Terms<'_>,
    ) -> Result<(Identity, Zxid), StorageError> {
        let (continued, wall_ms) = (Continued::default(), terms.clock.wall_ms());
        let (state, members) = (self.state, &self.members);
        let successor = Successor::new(
            state,
            members,
            self.identity,
            continued,
            wall_ms,
            unused_in(data_dir, terms),
            terms,
        );
        successor.begin(data_dir, terms)
    }

    fn refuse_damage(&self, terms: &Terms<'_>) -> Result<(), RenewError> {
        match &self.damage {
            Some(damage) if !terms.past_damage => Err(damage.clone().into()),
            _ => Ok(()),
        }
    }
}

/// Makes an ensemble of one server with a state from elsewhere, in directories without data. Returns its
/// identity and first zxid.
///
/// # Errors
///
/// [`StorageError`]: the directory holds data, or cannot be written.
pub(crate) fn begin_with(
    state: State,
    data_dir: &mut DataDir,
    terms: &Terms<'_>,
) -> Result<(Identity, Zxid), StorageError> {
    LedgerDir::of(data_dir).refuse_accepted()?;
    let (members, wall_ms) = (Membership::default(), terms.clock.wall_ms());
    let continued = Continued::default();
    let successor = Successor::new(
        state,
        &members,
        NO_SERVER,
        continued,
        wall_ms,
        unused_in(data_dir, terms),
        terms,
    )
    .with_new_revisions(wall_ms, terms);
    successor.begin(data_dir, terms)
}

fn unused_in(data_dir: &DataDir, terms: &Terms<'_>) -> Zxid {
    let (_, data, log) = data_dir.places();
    first_unused(data, log, terms.clock.wall_ms())
}

/// A new ensemble that is not on disk yet.
struct Successor {
    identity: Identity,
    first_zxid: Zxid,
    state: State,
    members: Membership,
    continued: Continued,
}

impl Successor {
    /// `members` and `old` are those of the data, which had all that was written until `copied_ms`.
    fn new(
        state: State,
        members: &Membership,
        old: Identity,
        continued: Continued,
        copied_ms: i64,
        zxid_min: Zxid,
        terms: &Terms<'_>,
    ) -> Self {
        let wall_ms = terms.clock.wall_ms();
        let mut cluster = [0; 8];
        terms.randomness.fill(&mut cluster);
        let server = terms.server.map_or(old.server, u64::from);
        let identity = Identity {
            cluster: u64::from_le_bytes(cluster),
            server,
            // This clock may be behind that of another machine.
            incarnation: draw_incarnation(terms.clock, terms.randomness)
                .max(old.incarnation.saturating_add(1)),
        };
        // What was written since they were copied has used up fewer than the clock gives.
        let missed = first_zxid(wall_ms).0 - first_zxid(copied_ms.min(wall_ms)).0;
        let last = Zxid(state.last_zxid().0.saturating_add(missed));
        let zxid = match first_zxid(wall_ms) {
            // Like any new ensemble, so that one that is founded later has higher zxids.
            by_clock if by_clock > last => by_clock,
            _ => Zxid(last.0.saturating_add(ZXIDS_LEFT_OUT)),
        };
        let zxid = zxid.max(zxid_min);

        let node = node_of(members, server).or_else(|| terms.member.map(PeerNode::of));
        // A server listens where a `reconfig` has put it. These data may be a copy, beside the server that was
        // meant: what its own file says is to count.
        let node = PeerNode {
            changed_ms: 0,
            ..node.unwrap_or_default()
        };
        let members = alone(server, node);
        let state = continue_state(state, zxid, &members);
        Self {
            identity,
            first_zxid: zxid,
            state,
            members,
            // The old ensemble's other servers may be started again.
            continued: continued.and(old.cluster, zxid.0),
        }
    }

    /// Continues the key-value store above all revisions that clients can have seen since `copied_ms`.
    fn with_new_revisions(mut self, copied_ms: i64, terms: &Terms<'_>) -> Self {
        if let Some(store) = self.state.kv() {
            let revision = first_revision(store.revision(), copied_ms, terms.clock.wall_ms());
            // The original of a copy is not to take its tokens.
            let secret = kv::Secret::drawn(|bytes| terms.randomness.fill(bytes));
            self.state.renew_kv(revision, secret);
        }
        self
    }

    fn begin(
        self,
        data_dir: &mut DataDir,
        terms: &Terms<'_>,
    ) -> Result<(Identity, Zxid), StorageError> {
        data_dir.set_continued(Continued {
            was_single: true,
            ..self.continued
        });
        let (identity, state) = (self.identity, self.state);
        begin(data_dir, identity, &terms.log, state, self.members)?;
        Ok((identity, self.first_zxid))
    }
}

/// A server's node in its ensemble.
fn node_of(members: &Membership, server: u64) -> Option<PeerNode> {
    let returning = members.nodes().flat_map(|(_, node)| &node.returning);
    let returning = returning
        .filter(|(id, _)| **id == server)
        .map(|(_, returning)| &returning.node);
    members.get_node(&server).or(returning.last()).cloned()
}

/// A membership with one voter, whatever its role was.
fn alone(server: u64, node: PeerNode) -> Membership {
    let id = u8::try_from(server).unwrap_or_default();
    let node = match Member::parse(id, &node.line) {
        Ok(member) => PeerNode::of(&Member {
            role: Role::Participant,
            ..member
        }),
        // A single server has no line.
        Err(_) => PeerNode {
            observer: false,
            stage: Stage::Member,
            changed_ms: 0,
            returning: BTreeMap::new(),
            ..node
        },
    };
    Membership::new(
        vec![BTreeSet::from([server])],
        BTreeMap::from([(server, node)]),
    )
    .expect("the only voter is among the nodes")
}

fn summarize(members: &Membership) -> Vec<MemberSummary> {
    let voters: BTreeSet<u64> = members.voter_ids().collect();
    let nodes = members.nodes().map(|(id, node)| MemberSummary {
        server: *id,
        votes: voters.contains(id),
        address: node.line.clone(),
    });
    nodes.collect()
}

/// When the newest snapshot file was last modified, if known.
fn newest_file_ms(snapshots: &SnapshotStore) -> Result<Option<i64>, StorageError> {
    let newest = snapshots.list()?.into_iter().flatten().next();
    let changed = newest.and_then(|file| std::fs::metadata(file.path()).ok()?.modified().ok());
    let since = changed.and_then(|changed| changed.duration_since(UNIX_EPOCH).ok());
    Ok(since.and_then(|since| i64::try_from(since.as_millis()).ok()))
}

#[cfg(test)]
mod tests;
