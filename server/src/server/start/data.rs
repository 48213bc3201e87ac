//! A server's data: opened, and begun where there are none.

use std::sync::Arc;
use std::time::Duration;

use quorate_protocol::Zxid;
use quorate_state::State;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::config::{Config, Role};
use crate::membership::bootstrap::rules::origin::{Kind, Origin, Source};
use crate::metrics::Loading;
use crate::raft::snapshot_io::{self, Loaded};
use crate::repair::bootstrap::force::disarm_force_flag;
use crate::server::start::founder::{FirstData, Local, Seed};
use crate::storage::data_dir::Continued;
use crate::storage::log::{Log, LogOptions, SavedVote};
use crate::storage::snapshots::SnapshotStore;
use crate::storage::{DataDir, Identity, StorageError};

/// Takes a few milliseconds to prepare. Later segments grow to the configured size.
const SHORT_SEGMENT_BYTES: u64 = 1 << 20;

/// The files of a data directory, opened.
pub(crate) struct Data {
    pub(crate) identity: Identity,
    pub(crate) log: Arc<Log>,
    pub(crate) snapshots: SnapshotStore,
    pub(crate) loaded: Loaded,
    pub(crate) loading: Loading,
    /// Notifies when the log can no longer be written.
    pub(crate) failed: watch::Receiver<Option<StorageError>>,
}

impl Data {
    /// Opens the data that `dir` has.
    pub(crate) fn open(dir: &DataDir, config: &Config) -> Result<Self, StorageError> {
        let identity = dir.known_identity()?;
        let snapshots = dir.open_snapshots()?;
        let (failed, storage_failed) = watch::channel(None);
        let started = Instant::now();
        let mut snapshot_took = Duration::ZERO;
        // Damage has to be found before the log is written to, so that a refused start leaves
        // the disk unchanged.
        let (log, loaded) = dir.open_log_after(
            log_options(config),
            Arc::new(move |error: &StorageError| {
                failed.send_replace(Some(error.clone()));
            }),
            |purged| {
                let started = Instant::now();
                let loaded = snapshot_io::load_newest(&snapshots, purged);
                snapshot_took = started.elapsed();
                loaded
            },
        )?;
        snapshot_io::drop_contradicted(&log, loaded.last_applied)?;
        let snapshot_term = loaded.last_applied.map(|last| last.leader_id.term);
        let joined_term = dir.joining().joined_at()?.map(|(term, _)| term);
        raise_term(
            &log,
            snapshot_term.max(joined_term).unwrap_or(0),
            identity.server,
        )?;
        let last = log.state().last.map_or(0, |last| last.index);
        Ok(Self {
            identity,
            log: Arc::new(log),
            snapshots,
            loading: Loading {
                snapshot: snapshot_took,
                all: started.elapsed(),
                entries: last.saturating_sub(loaded.last_applied.map_or(0, |last| last.index)),
            },
            loaded,
            failed: storage_failed,
        })
    }

    /// The zxid of the last entry.
    pub(crate) fn last_zxid(&self) -> Zxid {
        let applied = self.loaded.last_applied.map_or(0, |last| last.index);
        let last = self.log.state().last.map_or(0, |last| last.index);
        let zxid = self.loaded.state.last_zxid().0;
        Zxid(zxid.saturating_add_unsigned(last.saturating_sub(applied)))
    }

    /// Returns true if the first snapshot has this server as the only voter.
    pub(crate) fn began_alone(&self) -> bool {
        self.loaded
            .membership
            .voter_ids()
            .eq([self.identity.server])
    }

    /// Returns the source of data that a command has prepared, if they are to found an ensemble of several servers.
    fn prepared_source(&self, dir: &DataDir, config: &Config) -> Option<Source> {
        let (origin, continued) = (dir.origin().and_then(Origin::from_stored), dir.continued());
        let mut voters = config
            .members
            .iter()
            .filter(|it| it.role == Role::Participant);
        let has_other_voters = voters.any(|it| it.id != config.server_id);
        // A start has prepared those, and they continue as an ensemble of one that grows.
        let is_by_command = !continued.is_of_zookeeper() && !continued.is_fork();
        if self.has_had_leader() || !self.began_alone() || !has_other_voters || !is_by_command {
            return None;
        }
        match origin {
            Some(Origin {
                kind: Kind::Backup,
                id,
                ..
            }) => Some(Source::complete(Kind::Backup, id, 1)),
            _ if self.loaded.state.is_unused() && !continued.is_some() => None,
            // An observer cannot propose a record, and no voter has these data. Its ensemble of one grows instead.
            _ if config
                .this_member()
                .is_some_and(|it| it.role != Role::Participant) =>
            {
                None
            }
            _ => Some(Source::complete(Kind::Directory, self.identity.cluster, 1)),
        }
    }

    /// Returns true if the directory has an identity, but the founding procedure still decides on its ensemble.
    pub(crate) fn is_undecided(
        &self,
        dir: &DataDir,
        config: &Config,
    ) -> Result<bool, StorageError> {
        let is_chosen = dir.origin().is_some() && !self.began_alone() && !dir.joining().is_so()?;
        let has_peers = config.members.iter().any(|it| it.id != config.server_id);
        let is_blank = !self.has_had_leader() && self.loaded.state.is_unused() && !is_chosen;
        Ok(is_blank && has_peers || self.prepared_source(dir, config).is_some())
    }

    /// What an [undecided](Data::is_undecided) directory brings to the founding. Takes the state out of these data.
    pub(crate) fn take_local(
        &mut self,
        dir: &DataDir,
        config: &Config,
    ) -> Result<Local, StorageError> {
        let cluster = self.identity.cluster;
        Ok(match self.prepared_source(dir, config) {
            Some(source) => Local {
                seed: Some(Seed {
                    source,
                    state: std::mem::replace(&mut self.loaded.state, State::new()),
                    prepared: Some((cluster, dir.continued())),
                }),
                ..Local::default()
            },
            None => Local {
                blank: Some(self.identity),
                joining: dir.joining().joined_at()?.map(|_| cluster),
                spent: dir.joining().is_so()?.then(|| format!(
                    "this server has begun to join ensemble {cluster:016x}: start its members; only if they are permanently \
                     lost, restore a backup, or empty this server with `quorate set-aside` to bootstrap a new ensemble"
                )),
                provisional: self.loaded.membership.voter_ids().nth(1).map(|_| cluster),
                ..Local::default()
            },
        })
    }

    /// Whether the ensemble ever had a leader, as far as this server knows.
    pub(crate) fn has_had_leader(&self) -> bool {
        self.log.state().last.is_some_and(|last| last.term > 0)
            || self.loaded.last_applied.is_some_and(|last| last.index > 0)
    }
}

pub(super) fn log_options(config: &Config) -> LogOptions {
    let default = LogOptions::default();
    // Startup fills the cache before it loads the snapshot, and before any memory is measured.
    let share = crate::system::memory::usable_memory_bytes() / 128;
    LogOptions {
        segment_bytes: config.log_segment_bytes,
        cache_bytes_max: default
            .cache_bytes_max
            .min(usize::try_from(share).unwrap_or(usize::MAX)),
        ..default
    }
}

/// Raft's current term is never below that of the last entry, but a directory that began at a peer's position has no vote yet.
fn raise_term(log: &Log, term: u64, server: u64) -> Result<(), StorageError> {
    if term <= log.state().vote.map_or(0, |vote| vote.term) {
        return Ok(());
    }
    let vote = SavedVote {
        term,
        server,
        committed: false,
    };
    // The log is written in order, so the vote is durable before anything that depends on it.
    log.save_vote(vote, Box::new(drop))
}

/// Makes a snapshot the data of a voter. Whatever the directory held is set aside, in one atomic step.
///
/// With `starts_short`, the log begins with a short segment, which saves most of the time that a start takes.
pub(crate) fn install(
    dir: &mut DataDir,
    first: &FirstData,
    config: &Config,
    starts_short: bool,
    wall_ms: i64,
) -> Result<(), StorageError> {
    disarm_force_flag(dir, first.identity)?;
    let mut options = log_options(config);
    if starts_short {
        options.segment_bytes = options.segment_bytes.min(SHORT_SEGMENT_BYTES);
    }
    let fill = |dir: &mut DataDir| {
        dir.joining().set(false)?;
        dir.set_continued(first.continued);
        dir.set_origin(first.origin.map(Origin::to_stored));
        let covered = first.snapshot.info().last.unwrap_or_default();
        dir.initialize_after(first.identity, &options, covered, |snapshots| {
            snapshots.copy(&first.snapshot).map(drop)
        })
    };
    match dir.identity() {
        Some(_) => dir.replace(wall_ms, fill).map(drop),
        None => fill(dir),
    }
}

/// Initialises an empty directory for a learner.
pub(crate) fn begin_to_join(
    dir: &mut DataDir,
    identity: Identity,
    (origin, continued): (Option<Origin>, Continued),
    joined_at: Option<(u64, u64)>,
    config: &Config,
) -> Result<(), StorageError> {
    disarm_force_flag(dir, identity)?;
    // Before there are any data that the server could take for the whole log.
    dir.joining().begin(joined_at)?;
    // Servers of a replaced ensemble may reach only this member.
    dir.set_continued(continued);
    dir.set_origin(origin.map(Origin::to_stored));
    dir.initialize(identity, &log_options(config))
}
