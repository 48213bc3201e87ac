//! A server's data: opened, and begun where there are none.

use std::sync::Arc;
use std::time::Duration;

use quorate_protocol::Zxid;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::cluster::formation::Plan;
use crate::config::Config;
use crate::consensus::snapshot_io::{self, Loaded};
use crate::metrics::Loading;
use crate::repair::takeover::{self, ZookeeperData};
use crate::repair::{etcd_takeover, founding};
use crate::storage::data_dir::Continued;
use crate::storage::log::{Log, LogOptions};
use crate::storage::snapshots::SnapshotStore;
use crate::storage::{DataDir, Identity, StorageError};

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

    /// Whether there is only what a new ensemble starts with: no entries and no data from `quorate
    /// recover`. The server may have voted.
    pub(crate) fn has_no_entry(&self) -> bool {
        !self.has_had_leader() && self.loaded.state.is_unused()
    }

    /// Whether the ensemble ever had a leader, as far as this server knows.
    pub(crate) fn has_had_leader(&self) -> bool {
        self.log.state().last.is_some_and(|last| last.term > 0)
            || self.loaded.last_applied.is_some_and(|last| last.index > 0)
    }
}

fn log_options(config: &Config) -> LogOptions {
    LogOptions {
        segment_bytes: config.log_segment_bytes,
        ..LogOptions::default()
    }
}

/// Initialises an empty data directory as planned.
pub(crate) fn begin(
    dir: &mut DataDir,
    identity: Identity,
    plan: &Plan,
    config: &Config,
) -> Result<(), StorageError> {
    let options = &log_options(config);
    let Plan::Found {
        first_zxid,
        members,
    } = plan
    else {
        // Before there are any data that the server could take for the whole log.
        dir.joining().set(true)?;
        return dir.initialize(identity, options);
    };
    dir.joining().set(false)?;
    let state = founding::first_state(*first_zxid, members);
    founding::begin(dir, identity, options, state, members.clone())
}

/// As [`begin`], where ZooKeeper may have left data: the founder goes on from them, and others have got old
/// ones.
pub(crate) fn begin_after_zookeeper(
    dir: &mut DataDir,
    identity: Identity,
    plan: &Plan,
    config: &Config,
    zookeeper: ZookeeperData,
) -> Result<(), StorageError> {
    if matches!(zookeeper, ZookeeperData::None | ZookeeperData::Stale { .. }) {
        return begin(dir, identity, plan, config);
    }
    let last = Zxid(zookeeper.history().map_or(0, |left| left.last_zxid));
    let is_of_etcd = matches!(zookeeper, ZookeeperData::Etcd(_));
    // For servers that join, which do not know the ensemble's first zxid: it is as high.
    let mut first = zookeeper.end();
    match (plan, zookeeper.into_state()) {
        (
            Plan::Found {
                first_zxid,
                members,
            },
            Some(state),
        ) => {
            first = first.max(*first_zxid);
            dir.joining().set(false)?;
            dir.set_continued(Continued::of_zookeeper(first));
            let state = founding::continue_state(state, first, members);
            founding::begin(dir, identity, &log_options(config), state, members.clone())?;
        }
        _ => begin(dir, identity, plan, config)?,
    }
    match is_of_etcd {
        true => etcd_takeover::note_migrated(dir.places().1),
        false => takeover::note_taken_over(dir.places().1, last, first),
    }
}
