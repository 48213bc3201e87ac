//! Migration from Apache ZooKeeper: the first startup with its `zoo.cfg` continues from its data.
//!
//! ZooKeeper's files are only read. After the migration this server has its own data and
//! ZooKeeper's is outdated, so `fence` keeps ZooKeeper from starting on it. A marker file records
//! the migration: if this server's data is lost, it must not migrate again as if nothing had been
//! written since.
//!
//! `quorate export` hands the data back to ZooKeeper. The next startup checks whether ZooKeeper has
//! written since, and if so migrates again. The check compares zxids, which never decrease across a
//! migration or an export.
//!
//! ZooKeeper may also have run again without an export, where there was no fence: see `Resumed`.

use std::cell::Cell;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use quorate_protocol::Zxid;
use quorate_state::State;
use quorate_zookeeper_files::internal::last_write_ms;
use quorate_zookeeper_files::{
    Folders, LoadError, Restored, SUBFOLDER, is_unused_export, subfolder,
};

use super::etcd::{self, EtcdData};
use super::{RecoveredData, zookeeper_fence};
use crate::config::Config;
use crate::membership::bootstrap::contact::etcd_history::EtcdHistory;
use crate::membership::bootstrap::contact::formation::zxid_after;
use crate::membership::bootstrap::rules::origin::{Kind, Origin, Source};
use crate::peers::wire::ZookeeperHistory;
use crate::repair::offline;
use crate::storage::log::is_file_of_log;
use crate::storage::set_aside::ASIDE;
use crate::storage::{DataDir, Identity, StorageError, file};
use crate::system::{platform, tasks};

/// The marker file. It ends with a zxid: ZooKeeper files from that zxid on derive from exported
/// data.
const MARK: &str = "taken-over-from-zookeeper";
/// Appears in the marker after an export.
const GIVEN_BACK: &str = "given back";
/// Precedes this server's last zxid at the time of an export.
const OWN_LAST: &str = "until ";
/// Precedes the zxid up to which ZooKeeper's data was migrated.
const TAKEN_UPTO: &str = "up to ";
/// Appears in the marker if the release that wrote it never continues past ZooKeeper's later
/// writes. Earlier releases did.
const CHECKED: &str = "Every start checks for later writes by ZooKeeper.";
/// The data size from which loading takes long enough to log its progress.
const LARGE_BYTES: u64 = 256 << 20;

/// Advice for when part of ZooKeeper's data was missing at the first startup.
const TO_BEGIN_AGAIN: &str = "to migrate all of ZooKeeper's data: stop this server before clients write (their writes would be lost), \
     mount the log volume or set dataLogDir, move everything except version-2* and myid out of dataDir and \
     dataLogDir, and restart";

/// Why ZooKeeper's data was not migrated. Nothing was changed.
#[derive(Debug, thiserror::Error)]
pub enum TakeoverError {
    #[error(
        "cannot migrate ZooKeeper's data: {0}; only if the data is not needed, start without it by \
         passing --ignore-zookeeper-data (QUORATE_IGNORE_ZOOKEEPER_DATA=true, or \
         quorate.ignoreZookeeperData=true in zoo.cfg)"
    )]
    Load(#[from] LoadError),
    /// The transaction log is missing, so writes after the last snapshot would be lost.
    #[error(
        "found ZooKeeper snapshots in {}, but the transaction log is not in {}: mount the log volume there, or \
         set dataLogDir as it was for ZooKeeper (ZOO_DATA_LOG_DIR in a container); only if ZooKeeper never wrote a log, or if losing all later \
         writes is acceptable, migrate the snapshot alone ({}) by setting quorate.ignoreMissingZookeeperLog=true \
         in zoo.cfg (or ZOO_CFG_EXTRA)",
        data_dir.display(), log_dir.display(), count(*znodes)
    )]
    LogElsewhere {
        /// The directory with the snapshots.
        data_dir: PathBuf,
        /// The directory in which the log was expected.
        log_dir: PathBuf,
        /// The snapshot's znode count, if it is readable. `Some(0)` if it has no client znodes.
        znodes: Option<u64>,
    },
    /// This server's data was lost after a migration: see the module documentation.
    #[error(
        "the data that this server wrote after migrating from ZooKeeper is missing: put its files back, or \
         restore a backup; only if losing all of it is acceptable, migrate ZooKeeper's old data again by \
         deleting {}",
        mark.display()
    )]
    Stale {
        /// The marker file that records the migration.
        mark: PathBuf,
    },
    /// The two histories have diverged, and an operator must choose one.
    #[error(
        "both ZooKeeper and this server have written since the migration or export: ZooKeeper up to at least \
         {zookeeper}, this server up to {own}; to keep ZooKeeper's data, move everything except myid and version-2* out of {} \
         and of dataLogDir on all servers; to lose ZooKeeper's writes instead, start all servers once with --ignore-zookeeper-data",
        data_dir.display()
    )]
    BothWentOn {
        /// ZooKeeper's last write, as far as known.
        zookeeper: Zxid,
        /// This server's last write.
        own: Zxid,
        /// The directory that holds both.
        data_dir: PathBuf,
    },
    /// A process has ZooKeeper's log open for writing, or the files grow while they are read.
    #[error(
        "ZooKeeper is still running on {}: stop it first if this server replaces it; otherwise give this server \
         another dataDir",
        folder.display()
    )]
    Running {
        /// ZooKeeper's `dataDir`.
        folder: PathBuf,
    },
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// The marker file cannot be parsed.
    #[error("the migration marker {} is not valid: restore it from a backup, or delete it to migrate ZooKeeper's \
         data again", mark.display())]
    Mark {
        /// The file.
        mark: PathBuf,
    },
}

/// The data that ZooKeeper has left in a server's directories.
#[derive(Debug, Default)]
pub(crate) enum ZookeeperData {
    /// No data, or data that was never written to.
    #[default]
    None,
    /// Data to migrate. Any data of this server's own stays in place, unused, until an ensemble is
    /// bootstrapped from ZooKeeper's.
    Left(Box<Takeover>),
    /// Data that this server has already migrated, and that is therefore outdated.
    Stale { mark: PathBuf },
    /// This server has its own data too, and ZooKeeper has reached `newest`. A marker means that
    /// ZooKeeper continued from this server's data. Without one, their last zxids decide.
    Later { newest: Zxid, mark: Option<Mark> },
    /// This server's data was exported, and ZooKeeper has not continued from it in this directory.
    GivenBack,
    /// The data is etcd's instead.
    Etcd(EtcdData),
}

/// The parsed marker file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Mark {
    /// ZooKeeper files from this zxid on are new.
    first_new: Zxid,
    /// Whether the marker records an export rather than a migration.
    is_given_back: bool,
    /// The last zxid of ZooKeeper's files at the migration. Earlier versions did not record it.
    taken_upto: Option<Zxid>,
    /// This server's last zxid at the export. Earlier versions exported with that zxid, and did not
    /// record it.
    own_last: Option<Zxid>,
    /// See [`CHECKED`].
    is_checked: bool,
}

/// ZooKeeper has run on its own files after the migration, and its clients have written.
#[derive(Debug)]
pub(crate) enum Resumed {
    /// No client has written to this server's data, so ZooKeeper's data replaces it.
    Newer {
        /// The last zxid that the migration included.
        since: Zxid,
        newest: Zxid,
    },
    /// Clients have written to both, or ZooKeeper's log cannot be read.
    Conflict(TakeoverError),
    /// This server has continued since then, which earlier releases did after a warning. An upgrade must not stop it.
    /// For the data of those releases, a log that cannot be read is only a warning too.
    Abandoned(String),
}

impl Resumed {
    pub(crate) fn find(own: &offline::Folders) -> Result<Option<Self>, TakeoverError> {
        let folders = folders(own.data(), own.log());
        let Some((taken_upto, newest)) = unmigrated_files(&folders)? else {
            return Ok(None);
        };
        // A server that was behind receives the transactions that the ensemble began with.
        let origin = own.origin().and_then(Origin::from_stored);
        let origin = origin.filter(|it| it.kind == Kind::ZooKeeper);
        let since = origin.map_or(taken_upto, |it| {
            taken_upto.max(Zxid(it.last.1.cast_signed()))
        });
        let is_checked = read_mark(&folders.data)?.is_none_or(|it| it.is_checked);
        let written_ms = match last_write_ms(&folders, since) {
            Ok(Some(written_ms)) => written_ms,
            Ok(None) => return Ok(None),
            Err(error) if is_checked => return Ok(Some(Self::Conflict(error.into()))),
            Err(error) => {
                return Ok(Some(Self::Abandoned(format!(
                    "ZooKeeper has run since the migration ended at {since}, and its transaction log cannot be read ({error}), so \
                     this server's data may lack its writes: make the log readable, or move it away if it is not needed"
                ))));
            }
        };
        // Damage is reported later, when the data is opened.
        let Ok(recovered) = RecoveredData::read(own) else {
            return Ok(None);
        };
        // Timestamps decide only for data that an earlier release migrated. Log timestamps may come
        // from two machines' clocks, and copying changes file timestamps, so both must agree.
        let is_abandoned = !is_checked
            && recovered.was_used_after(written_ms)
            && last_modified(&folders.logs, is_file_of_log)
                > last_modified(&subfolder(&folders.logs), |name| name.starts_with("log."));
        Ok(Some(if is_abandoned {
            Self::Abandoned(format!(
                "ZooKeeper's files contain writes up to at least {newest}, but the migration ended at {since}, so those writes \
                 are not in this server's data: to read them, copy the files of version-2-before-migration in dataDir, and of \
                 version-2 in dataLogDir, into version-2 of an empty directory, and run `quorate serve --data-dir` on the copy; when \
                 they are no longer needed, move those files away"
            ))
        } else if !recovered.was_written() {
            Self::Newer { since, newest }
        } else {
            Self::Conflict(TakeoverError::BothWentOn {
                zookeeper: newest,
                own: Zxid(recovered.holdings().zxid),
                data_dir: folders.data,
            })
        }))
    }
}

/// When one of the selected files in `directory` was last written, by this machine's clock.
fn last_modified(directory: &Path, is_selected: impl Fn(&str) -> bool) -> Option<SystemTime> {
    let files = fs::read_dir(directory).ok()?.flatten();
    let files = files.filter(|it| is_selected(&it.file_name().to_string_lossy()));
    files
        .filter_map(|it| it.metadata().ok()?.modified().ok())
        .max()
}

/// ZooKeeper has continued from this server's data.
#[derive(Clone, Copy, Debug)]
pub(crate) struct WentOn {
    pub(crate) last_zxid: Zxid,
    /// The last exported write, if this server did the export.
    pub(crate) since: Option<Zxid>,
}

impl WentOn {
    /// Fails if clients have also written to this server's data since its export.
    pub(crate) fn refuse_conflict(self, own: &RecoveredData) -> Result<(), TakeoverError> {
        match self.since.is_some_and(|since| own.newest_write() > since) {
            false => Ok(()),
            true => Err(TakeoverError::BothWentOn {
                zookeeper: self.last_zxid,
                own: own.newest_write(),
                data_dir: own.holdings().data_dir.clone(),
            }),
        }
    }
}

/// ZooKeeper's data, loaded.
#[derive(Debug)]
pub(crate) struct Takeover {
    state: State,
    history: ZookeeperHistory,
    source: Source,
}

impl ZookeeperData {
    /// Loads ZooKeeper's data, unless this server's own data is the latest.
    ///
    /// # Errors
    ///
    /// [`TakeoverError::Load`].
    pub(crate) async fn load(
        is_simulated: bool,
        config: &Config,
        dir: &DataDir,
    ) -> Result<Self, TakeoverError> {
        // Simulated disks hold no ZooKeeper data.
        if is_simulated {
            return Ok(Self::None);
        }
        let (has_own, is_ignored) = (dir.identity().is_some(), config.ignore_zookeeper_data);
        let is_log_ignored = config.ignore_missing_zookeeper_log;
        let is_alone = config.members.len() <= 1;
        let (folders, own) = (configured(config), offline::Folders::of(dir)?);
        let zookeeper = move || match has_own {
            _ if is_ignored => ignore(&folders.data, &folders.logs).map(|()| Self::None),
            true => match Resumed::find(&own)? {
                Some(Resumed::Newer { since, .. }) => {
                    tracing::warn!(
                        "ZooKeeper has continued since the migration ended at {since}, and no client has written to this \
                         server's data: migrating again"
                    );
                    Self::load_from(&folders, Some(since), is_log_ignored, is_alone)
                }
                Some(Resumed::Conflict(error)) => Err(error),
                Some(Resumed::Abandoned(note)) => {
                    tracing::warn!("{note}");
                    Self::beside_own(&folders)
                }
                None => Self::beside_own(&folders),
            },
            false if is_old(&folders)? => Ok(Self::Stale {
                mark: folders.data.join(MARK),
            }),
            false => {
                let taken_upto = read_mark(&folders.data)?.and_then(|it| it.taken_upto);
                Self::load_from(&folders, taken_upto, is_log_ignored, is_alone)
            }
        };
        let own_config = config.clone();
        let loaded = tasks::blocking(move || zookeeper()?.or_etcd(&own_config, has_own));
        loaded.await.map_err(|source| LoadError::Io {
            file: config.data_dir.clone(),
            source,
        })?
    }

    /// Falls back to etcd's data. Fails if both ZooKeeper's and etcd's would be migrated.
    fn or_etcd(self, config: &Config, has_own: bool) -> Result<Self, TakeoverError> {
        let data_dir = &config.data_dir;
        if has_own {
            etcd::check_beside_own(data_dir)?;
            return Ok(self);
        }
        if matches!(self, Self::None) {
            return Ok(EtcdData::load(config)?.map_or(self, Self::Etcd));
        }
        if quorate_etcd_files::is_data_dir(data_dir) {
            let reason = "it has both ZooKeeper's and etcd's data";
            let advice = "move version-2 or member away";
            return Err(StorageError::refused("migrate", data_dir, &reason, advice).into());
        }
        Ok(self)
    }

    fn beside_own(folders: &Folders) -> Result<Self, TakeoverError> {
        let mark = read_mark(&folders.data)?;
        let newest = quorate_zookeeper_files::newest_file(folders)?;
        let newest = newest.filter(|newest| match mark {
            Some(mark) => *newest >= mark.first_new,
            // A copy of an `export --to` has a zxid above this server's, although ZooKeeper has not written.
            None => !is_unused_export(folders),
        });
        Ok(match (newest, mark) {
            (Some(newest), mark) => Self::Later { newest, mark },
            (None, Some(mark)) if mark.is_given_back => Self::GivenBack,
            (None, _) => Self::None,
        })
    }

    /// `taken_upto` is where an earlier migration ended.
    fn load_from(
        folders: &Folders,
        taken_upto: Option<Zxid>,
        is_log_ignored: bool,
        is_alone: bool,
    ) -> Result<Self, TakeoverError> {
        let said = Cell::new(0);
        let restored = load_all(folders, is_log_ignored, &|read, all| {
            let quarter = read * 4 / all.max(1);
            if all >= LARGE_BYTES && quarter > said.get() {
                tracing::info!("loading ZooKeeper's data: {} % read", quarter * 25);
                said.set(quarter);
            }
        })?;
        Ok(match restored {
            Some(restored) if restored.is_growing || is_running(folders) => {
                return Err(TakeoverError::Running {
                    folder: folders.data.clone(),
                });
            }
            Some(Restored {
                epochs_lost: Some(error),
                ..
            }) if !is_alone => return Err(error.into()),
            Some(restored) if has_history(&restored) => {
                report(folders, &restored);
                Self::Left(Box::new(Takeover {
                    source: source_of(&restored, taken_upto),
                    history: ZookeeperHistory {
                        epoch: restored.summary.current_epoch,
                        last_zxid: restored.summary.last_zxid.0,
                        accepted_epoch: restored.summary.accepted_epoch,
                        znodes: restored.state.node_count(),
                    },
                    state: restored.state,
                }))
            }
            _ => Self::None,
        })
    }

    /// The identity of `dir`, unless this data is to replace its contents.
    pub(crate) fn identity_beside(&self, dir: &DataDir) -> Option<Identity> {
        dir.identity().filter(|_| !matches!(self, Self::Left(_)))
    }

    /// The summary of this data that is sent to peers.
    pub(crate) fn history(&self) -> Option<ZookeeperHistory> {
        match self {
            Self::Left(takeover) => Some(takeover.history),
            Self::Etcd(left) => left.history().map(EtcdHistory::to_wire),
            Self::None | Self::Stale { .. } | Self::Later { .. } | Self::GivenBack => None,
        }
    }

    /// Checks that this server may bootstrap an ensemble, standalone or with peers.
    ///
    /// # Errors
    ///
    /// [`TakeoverError::Stale`].
    pub(crate) fn check_founding(&self) -> Result<(), TakeoverError> {
        match self {
            Self::Stale { mark } => Err(TakeoverError::Stale { mark: mark.clone() }),
            Self::Etcd(left) => Ok(left.check_founding()?),
            Self::None | Self::Left(_) | Self::Later { .. } | Self::GivenBack => Ok(()),
        }
    }

    /// For stale data, returns the first zxid that ZooKeeper can have written after a rollback.
    pub(crate) fn stale_until(&self) -> Option<Zxid> {
        let Self::Stale { mark } = self else {
            return None;
        };
        let mark = read_mark(mark.parent()?).ok()??;
        // The marker for ignored data is just above the zxid in a file's name, which ZooKeeper's
        // old data on a peer can exceed.
        (mark.taken_upto.is_some() || mark.is_given_back).then_some(mark.first_new)
    }

    /// Returns `None` if this server's own data, which ends with `last`, is the latest.
    pub(crate) fn went_on(&self, last: Zxid) -> Option<WentOn> {
        let Self::Later { newest, mark } = *self else {
            return None;
        };
        let given_back = mark.filter(|mark| mark.is_given_back);
        (mark.is_some() || newest > last).then_some(WentOn {
            last_zxid: newest,
            since: given_back.map(|mark| mark.own_last.unwrap_or(Zxid(mark.first_new.0 - 1))),
        })
    }

    /// The lowest first zxid of a history that continues from this data, on any server.
    pub(crate) fn end(&self) -> Zxid {
        zxid_after(self.history().map_or(0, |left| left.accepted_epoch.max(0)))
    }

    /// Takes the data from which an ensemble can be bootstrapped.
    pub(crate) fn take_source(&mut self) -> Option<(Source, State)> {
        match self {
            Self::Left(it) => Some((it.source, std::mem::replace(&mut it.state, State::new()))),
            Self::Etcd(left) => left.take_source(),
            Self::None | Self::Stale { .. } | Self::Later { .. } | Self::GivenBack => None,
        }
    }

    /// Records that this server belongs to an ensemble now, which makes the source outdated.
    pub(crate) fn note_migrated(&self, data_dir: &Path) -> Result<(), StorageError> {
        match self {
            Self::Left(it) => note_taken_over(data_dir, Zxid(it.history.last_zxid), self.end()),
            Self::Etcd(_) => etcd::note_migrated(data_dir),
            Self::None | Self::Stale { .. } | Self::Later { .. } | Self::GivenBack => Ok(()),
        }
    }
}

/// An empty tree can be the result of deletes, which an older copy of the data lacks.
fn has_history(restored: &Restored) -> bool {
    let has_had_children = |path| {
        restored
            .state
            .stat(path)
            .is_some_and(|it| it.pzxid > Zxid::ZERO)
    };
    !restored.state.is_unused() || ["/", "/zookeeper/quota"].into_iter().any(has_had_children)
}

/// ZooKeeper's files do not record what was committed, except that a snapshot begins with applied transactions, and that a
/// leader proposes only after a quorum has accepted its epoch.
fn source_of(restored: &Restored, taken_upto: Option<Zxid>) -> Source {
    let summary = &restored.summary;
    let last = summary.last_zxid.0.cast_unsigned();
    let snapshot = summary.snapshot.as_deref().and_then(|file| {
        let name = file.file_name()?.to_str()?;
        u64::from_str_radix(name.split('.').nth(1)?, 16).ok()
    });
    let epoch = last >> 32;
    // A new leader's snapshot is named after its epoch, before any quorum has accepted that.
    let applied = snapshot.filter(|zxid| zxid >> 32 == epoch && zxid & 0xffff_ffff > 0);
    // A second migration must not join the ensemble of the first.
    let resumed = taken_upto.map(|it| it.0.cast_unsigned().saturating_add(1));
    let applied = applied.max(resumed.filter(|zxid| *zxid <= last));
    let committed = match last & 0xffff_ffff {
        0 => (0, 0),
        _ => (epoch, applied.unwrap_or(0)),
    };
    Source {
        origin: Origin {
            kind: Kind::ZooKeeper,
            last: (summary.current_epoch.cast_unsigned(), last),
            ..Origin::default()
        },
        committed: (committed, Default::default()),
        voters: 1,
    }
}

/// Writes the marker if this server bootstrapped the ensemble but was interrupted before writing
/// it.
pub(crate) fn complete_mark(
    config: &Config,
    origin: Origin,
    first: Zxid,
) -> Result<(), TakeoverError> {
    let folders = configured(config);
    if origin.kind != Kind::ZooKeeper
        || read_mark(&folders.data)?.is_some_and(|it| it.first_new > first)
    {
        return Ok(());
    }
    if let Ok(Some(newest)) = quorate_zookeeper_files::newest_file(&folders) {
        let last = Zxid(origin.last.1.cast_signed()).max(newest);
        note_taken_over(&folders.data, last, first)?;
    }
    Ok(())
}

/// Keeps ZooKeeper from starting in the directory of a server that has replaced it. A failure does not stop the server.
pub(crate) fn fence(config: &Config, origin: Option<Origin>, wall_ms: i64) {
    let data_dir = &config.data_dir;
    let entries = fs::read_dir(data_dir).into_iter().flatten().flatten();
    let asides = entries.filter(|it| it.file_name().to_string_lossy().starts_with(ASIDE));
    let mut places = asides.map(|it| it.path()).chain([data_dir.clone()]);
    let newest_file = quorate_zookeeper_files::newest_file(&configured(config));
    let has_replaced = origin.is_some_and(|it| it.kind == Kind::ZooKeeper)
        || newest_file.is_ok_and(|it| it.is_some())
        || places.any(|it| it.join(MARK).exists());
    if !has_replaced {
        return;
    }
    let shown = data_dir.display();
    if data_dir.join(SUBFOLDER).is_dir() && is_running(&configured(config)) {
        tracing::warn!(
            "ZooKeeper is running on {shown}, and its data and this server's are diverging: stop one of the two"
        );
        return;
    }
    match zookeeper_fence::raise(data_dir, wall_ms) {
        Ok(false) => {}
        Ok(true) => tracing::info!(
            "ZooKeeper can no longer start in {shown}; to return to it, stop all servers and run `quorate export` on each"
        ),
        Err(error) => tracing::warn!(
            "cannot rename version-2 in {shown} ({error}), so ZooKeeper would serve outdated data if it were started there: \
             allow this user to rename it, or unmount it, and restart"
        ),
    }
}

/// ZooKeeper takes no lock on its directories, but keeps its log open from its first write on.
fn is_running(folders: &Folders) -> bool {
    platform::has_writer(&folders.logs.join(SUBFOLDER))
}

/// Records that ZooKeeper's data in `data_dir`, which ends with `last`, is outdated, except for
/// files from `first_new` on.
pub(crate) fn note_taken_over(
    data_dir: &Path,
    last: Zxid,
    first_new: Zxid,
) -> Result<(), StorageError> {
    let text = format!(
        "Quorate has taken over ZooKeeper's data in version-2, {TAKEN_UPTO}{last}, and goes on with its own. {CHECKED}"
    );
    write_mark(data_dir, &text, first_new)
}

/// Records that this server's data, up to `last`, is about to be exported to ZooKeeper, in a snapshot with the zxid `exported`.
///
/// # Errors
///
/// [`StorageError`].
pub fn note_exported(data_dir: &Path, last: Zxid, exported: Zxid) -> Result<(), StorageError> {
    let text =
        format!("ZooKeeper was {GIVEN_BACK} what Quorate had {OWN_LAST}{last}, in version-2.");
    write_mark(data_dir, &text, Zxid(exported.0.saturating_add(1)))
}

/// Records that ZooKeeper's current data in these directories must not be migrated, because an
/// operator has chosen other data.
///
/// # Errors
///
/// [`TakeoverError`]: the mark cannot be read or written.
pub fn ignore(data: &Path, log: &Path) -> Result<(), TakeoverError> {
    // Unreadable data is ignored too.
    let folders = folders(data, log);
    let Ok(Some(newest)) = quorate_zookeeper_files::newest_file(&folders) else {
        return Ok(());
    };
    match read_mark(data)? {
        Some(mark) if unmigrated_files(&folders)?.is_some() => {
            let summary = quorate_zookeeper_files::summarize(&folders).ok().flatten();
            let last = summary.map_or(newest, |it| it.last_zxid.max(newest));
            note_taken_over(data, last, mark.first_new)?;
        }
        Some(mark) if newest < mark.first_new => {}
        _ => {
            let text = "Quorate was told to ignore ZooKeeper's data in version-2.";
            write_mark(data, text, Zxid(newest.0.saturating_add(1)))?;
        }
    }
    Ok(())
}

fn write_mark(data_dir: &Path, text: &str, first_new: Zxid) -> Result<(), StorageError> {
    let path = data_dir.join(MARK);
    let text = format!(
        "{text} While this file is here, it does not begin with what is old there. Only files of ZooKeeper's are new \
         from {first_new}\n"
    );
    file::replace(&path, text.as_bytes()).map_err(StorageError::during("write", &path))
}

/// The zxid at which the last migration or export in this directory continued.
pub(super) fn marked_zxid(data_dir: &Path) -> Option<Zxid> {
    Some(read_mark(data_dir).ok()??.first_new)
}

fn read_mark(data_dir: &Path) -> Result<Option<Mark>, TakeoverError> {
    let mark = data_dir.join(MARK);
    let text = match fs::read_to_string(&mark) {
        Ok(text) => text,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(source) => return Err(LoadError::Io { file: mark, source }.into()),
    };
    let zxid = |digits: &str| i64::from_str_radix(digits, 16).ok().map(Zxid);
    let first_new = text.trim_end().rsplit("0x").next().and_then(zxid);
    let after = |words| {
        let (_, rest) = text.split_once(&format!("{words}0x"))?;
        zxid(rest.split(',').next()?)
    };
    Ok(Some(Mark {
        first_new: first_new.ok_or(TakeoverError::Mark { mark })?,
        is_given_back: text.contains(GIVEN_BACK),
        is_checked: text.contains(CHECKED),
        taken_upto: after(TAKEN_UPTO),
        own_last: after(OWN_LAST),
    }))
}

/// Returns where the migration ended and where ZooKeeper's newest file begins, if that file is from a run without an export.
fn unmigrated_files(folders: &Folders) -> Result<Option<(Zxid, Zxid)>, TakeoverError> {
    let Some(Mark {
        first_new,
        taken_upto: Some(taken_upto),
        ..
    }) = read_mark(&folders.data)?
    else {
        return Ok(None);
    };
    let newest = quorate_zookeeper_files::newest_file(folders)?;
    Ok(newest
        .filter(|it| taken_upto < *it && *it < first_new)
        .map(|it| (taken_upto, it)))
}

/// Returns true if this server has migrated ZooKeeper's data, and ZooKeeper has no newer files.
fn is_old(folders: &Folders) -> Result<bool, TakeoverError> {
    let Some(mark) = read_mark(&folders.data)? else {
        return Ok(false);
    };
    let newest = quorate_zookeeper_files::newest_file(folders)?;
    Ok(newest.is_none_or(|newest| newest < mark.first_new))
}

/// Returns ZooKeeper's newest zxid if it has continued from this server's data, which ends with
/// `last` and is then outdated.
///
/// # Errors
///
/// [`TakeoverError`]: a directory cannot be read, or both have been written to.
pub fn gone_on(data: &Path, log: &Path, last: Zxid) -> Result<Option<Zxid>, TakeoverError> {
    let own = offline::Folders::beside_a_server(data, log).ok();
    match own.as_ref().map(Resumed::find).transpose()?.flatten() {
        Some(Resumed::Newer { newest, .. }) => return Ok(Some(newest)),
        Some(Resumed::Conflict(error)) => return Err(error),
        Some(Resumed::Abandoned(_)) | None => {}
    }
    let found = ZookeeperData::beside_own(&folders(data, log))?;
    Ok(found.went_on(last).map(|it| it.last_zxid))
}

/// Loads ZooKeeper's data, unless its log is known to be elsewhere.
fn load_all(
    folders: &Folders,
    is_log_ignored: bool,
    progress: &dyn Fn(u64, u64),
) -> Result<Option<Restored>, TakeoverError> {
    let loaded = quorate_zookeeper_files::load(folders, progress);
    let is_used = match &loaded {
        Ok(restored) => restored.as_ref().is_some_and(|it| !it.state.is_unused()),
        // No log would repair this.
        Err(LoadError::Damaged { .. }) => return Ok(loaded?),
        Err(_) => true,
    };
    if quorate_zookeeper_files::log_is_elsewhere(folders, is_used)? {
        let restored = loaded.as_ref().ok().and_then(Option::as_ref);
        let znodes = restored.map(|it| if is_used { it.znodes } else { 0 });
        if !is_log_ignored {
            return Err(TakeoverError::LogElsewhere {
                data_dir: folders.data.clone(),
                log_dir: folders.logs.clone(),
                znodes,
            });
        }
        tracing::warn!(
            "ZooKeeper's transaction log is missing and quorate.ignoreMissingZookeeperLog is set: migrating only \
             the snapshot ({}), without any later writes; {TO_BEGIN_AGAIN} without that key",
            count(znodes)
        );
    }
    Ok(loaded?)
}

/// Formats a snapshot's znode count for a message.
fn count(znodes: Option<u64>) -> String {
    match znodes {
        Some(0) => "no client znodes".to_owned(),
        Some(znodes) => format!("{znodes} znodes"),
        None => "its readable part".to_owned(),
    }
}

/// Loads the ZooKeeper data that a startup would migrate, for `quorate check`. Returns `None` if
/// there is none.
pub(crate) fn preview(
    own: &offline::Folders,
    config: Option<&Config>,
) -> Result<Option<Restored>, TakeoverError> {
    let folders = previewed(own, config);
    if is_old(&folders)? {
        let mark = folders.data.join(MARK);
        return Err(TakeoverError::Stale { mark });
    }
    preview_files(&folders, config)
}

/// Like [`preview`], for a server whose own data ends with `last`. Returns `None` if that data is
/// the latest.
pub(crate) fn preview_return(
    own: &offline::Folders,
    last: Zxid,
    config: Option<&Config>,
) -> Result<Option<Restored>, TakeoverError> {
    let folders = previewed(own, config);
    let went_on = ZookeeperData::beside_own(&folders)?.went_on(last);
    if gone_on(own.data(), own.log(), last)?.is_none() && went_on.is_none() {
        return Ok(None);
    }
    if let Some(went_on) = went_on
        && let Ok(recovered) = RecoveredData::read(own)
    {
        went_on.refuse_conflict(&recovered)?;
    }
    preview_files(&folders, config)
}

fn preview_files(
    folders: &Folders,
    config: Option<&Config>,
) -> Result<Option<Restored>, TakeoverError> {
    let is_log_ignored = config.is_some_and(|it| it.ignore_missing_zookeeper_log);
    match load_all(folders, is_log_ignored, &|_, _| {})? {
        Some(Restored {
            epochs_lost: Some(error),
            ..
        }) if config.is_some_and(|it| it.members.len() > 1) => Err(error.into()),
        restored => Ok(restored.filter(has_history)),
    }
}

fn previewed(own: &offline::Folders, config: Option<&Config>) -> Folders {
    let log = config.and_then(|it| it.zookeeper_log_dir.as_deref());
    folders(own.data(), log.unwrap_or(own.log()))
}

/// ZooKeeper's directories, according to this server's configuration.
pub(crate) fn configured(config: &Config) -> Folders {
    let log = config.zookeeper_log_dir.as_ref();
    folders(&config.data_dir, log.unwrap_or(&config.log_dir))
}

pub(crate) fn folders(data: &Path, log: &Path) -> Folders {
    Folders {
        data: data.to_owned(),
        logs: log.to_owned(),
    }
}

fn report(folders: &Folders, restored: &Restored) {
    for snapshot in &restored.passed_over {
        tracing::warn!(
            file = %snapshot.file.display(),
            offset = snapshot.offset,
            "a ZooKeeper snapshot is incomplete ({}): using an older snapshot and the transaction logs", snapshot.what
        );
    }
    if let Some((file, offset)) = &restored.torn {
        tracing::info!(
            file = %file.display(),
            offset,
            "ZooKeeper's transaction log ends with an incomplete write that was never acknowledged; ignoring it"
        );
    }
    tracing::info!(
        znodes = restored.znodes,
        sessions = restored.sessions,
        last_zxid = %restored.summary.last_zxid,
        "found ZooKeeper's data in {}",
        folders.data.display()
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_export_is_detected_from_the_marker() {
        let dir = tempfile::tempdir().unwrap();
        let folders = folders(dir.path(), dir.path());
        let found = || ZookeeperData::beside_own(&folders).unwrap();
        assert!(matches!(found(), ZookeeperData::None));
        note_taken_over(dir.path(), Zxid(7), Zxid(0x100)).unwrap();
        assert!(matches!(found(), ZookeeperData::None));
        note_exported(dir.path(), Zxid(0x107), Zxid(0x107)).unwrap();
        assert!(matches!(found(), ZookeeperData::GivenBack));
    }

    #[test]
    fn only_migration_and_export_markers_give_a_rollback_zxid() {
        let dir = tempfile::tempdir().unwrap();
        let mark = dir.path().join(MARK);
        let stale = ZookeeperData::Stale { mark };
        fs::create_dir(dir.path().join("version-2")).unwrap();
        fs::write(dir.path().join("version-2/snapshot.7"), "data").unwrap();
        ignore(dir.path(), dir.path()).unwrap();
        assert_eq!(marked_zxid(dir.path()), Some(Zxid(8)));
        assert_eq!(stale.stale_until(), None);
        note_taken_over(dir.path(), Zxid(7), Zxid(0x100)).unwrap();
        assert_eq!(stale.stale_until(), Some(Zxid(0x100)));
        note_exported(dir.path(), Zxid(0x107), Zxid(0x107)).unwrap();
        assert_eq!(stale.stale_until(), Some(Zxid(0x108)));
    }

    /// Either this version or an older one may write the marker, and either may read it.
    #[test]
    fn the_marker_is_compatible_across_versions() {
        let dir = tempfile::tempdir().unwrap();
        note_taken_over(dir.path(), Zxid(0x1f), Zxid(0x100)).unwrap();
        let text = fs::read_to_string(dir.path().join(MARK)).unwrap();
        assert!(text.ends_with("0x100\n"), "{text}");
        let mark = read_mark(dir.path()).unwrap().unwrap();
        assert_eq!(
            (mark.taken_upto, mark.first_new),
            (Some(Zxid(0x1f)), Zxid(0x100))
        );
        assert!(mark.is_checked);
        fs::write(
            dir.path().join(MARK),
            "Only files of ZooKeeper's are new from 0x100\n",
        )
        .unwrap();
        let mark = read_mark(dir.path()).unwrap().unwrap();
        assert_eq!((mark.taken_upto, mark.first_new), (None, Zxid(0x100)));
        assert!(!mark.is_checked);
    }

    #[test]
    fn the_export_marks_of_all_releases_are_read() {
        let end = "in version-2. While this file is here, it does not begin with what is old there. Only files of \
                   ZooKeeper's are new from 0x800108\n";
        let (until_0_4_0, since_0_5_0) = ("had", "had until 0x107");
        for (had, own_last) in [(until_0_4_0, None), (since_0_5_0, Some(Zxid(0x107)))] {
            let dir = tempfile::tempdir().unwrap();
            let text = format!("ZooKeeper was given back what Quorate {had}, {end}");
            fs::write(dir.path().join(MARK), text).unwrap();
            let mark = read_mark(dir.path()).unwrap().unwrap();
            assert!(mark.is_given_back);
            assert_eq!((mark.own_last, mark.first_new), (own_last, Zxid(0x80_0108)));
        }
    }
}
