//! Migration from etcd: the first start in a stopped member's data directory continues from its data.
//!
//! etcd's own files are never changed. Before this server tells its peers what it has found, it fences the directory, so that etcd
//! cannot start there again. Once a majority of the members is fenced, etcd cannot acknowledge another write, and the most
//! recent log among them has every write that it has acknowledged.
//!
//! When the server has data of its own, etcd's database is renamed, because backup scripts and recovery guides copy that file.

use std::fs;
use std::path::{Path, PathBuf};

use quorate_etcd_files::{StoppedMember, find_wal_dir, is_data_dir};
use quorate_protocol::Zxid;
use quorate_state::kv::{self, Note};
use quorate_state::{Action, Command, Origin, Rules, State};

use crate::config::{Config, Role};
use crate::membership::bootstrap::contact::etcd_history::EtcdHistory;
use crate::membership::bootstrap::rules::origin;
use crate::membership::bootstrap::rules::origin::{Kind, Source};
use crate::repair::bootstrap::source::{backup_id, contents, contents_at};
use crate::storage::{DataDir, StorageError, file};

/// etcd 3.4 to 3.7 refuse a data directory that has an entry of this name beside `member`.
const FENCE: &str = "proxy";
const FENCE_TEXT: &str = "Quorate has read etcd's data in this directory. This file keeps etcd from starting on data that is\n\
                          now outdated. To return to etcd, restore a snapshot from `etcdctl snapshot save` into a new directory.\n";
/// In `member`, so that it disappears if an operator replaces etcd's data. It holds [`READ`] or [`MIGRATED`].
const MARK: &str = "member/read-by-quorate";
const DATABASE: &str = "member/snap/db";
const OUTDATED_DATABASE: &str = "member/snap/db.before-migration";
const READ: &str = "read\n";
const MIGRATED: &str = "migrated\n";

/// What etcd has left in the directory of a server that has no data of its own.
#[derive(Debug)]
pub(crate) enum EtcdData {
    /// The data of a voting member.
    Voter {
        state: Box<State>,
        history: EtcdHistory,
        source: Source,
    },
    /// The data of a learner, which does not count towards a majority.
    Learner { data_dir: PathBuf },
    /// This server has continued from the data before, so it is outdated.
    Outdated { data_dir: PathBuf },
}

fn refused(data_dir: &Path, reason: &dyn ToString, advice: &'static str) -> StorageError {
    StorageError::refused("migrate etcd's data in", data_dir, reason, advice)
}

pub(super) fn unreadable(data_dir: &Path, error: &quorate_etcd_files::Error) -> StorageError {
    refused(data_dir, error, "etcd's data is unchanged")
}

pub(super) fn open_member(data_dir: &Path, log_dir: &Path) -> Result<StoppedMember, StorageError> {
    let stopped = StoppedMember::open_with_wal_dir(data_dir, &find_wal_dir(data_dir, log_dir));
    stopped.map_err(|error| unreadable(data_dir, &error))
}

impl EtcdData {
    /// Loads and fences etcd's data. `None` if there is none.
    pub(crate) fn load(config: &Config) -> Result<Option<Self>, StorageError> {
        let data_dir = config.data_dir.clone();
        if data_dir.join("snap/db").is_file() {
            let reason = "snap/db shows that it is the directory member of an etcd data directory";
            return Err(refused(
                &data_dir,
                &reason,
                "use its parent as the data directory",
            ));
        }
        if is_migrated(&data_dir) {
            write(&data_dir, FENCE, FENCE_TEXT)?;
            return Ok(Some(Self::Outdated { data_dir }));
        }
        if !has_database(&data_dir)? {
            return Ok(None);
        }
        // It holds etcd's lock until the fence is written.
        let stopped = open_member(&data_dir, &config.log_dir)?;
        let found = match check_membership(&stopped, config)? {
            None => Self::Learner { data_dir },
            Some(history) => {
                let loaded = stopped.load_with_committed();
                let (mut state, revision) =
                    loaded.map_err(|error| unreadable(&data_dir, &error))?;
                let source = source_of(&stopped, history, &state, revision);
                note_cluster(&mut state, history.cluster);
                tracing::info!(
                    keys = state.kv().map(kv::Store::key_count),
                    revision = state.kv().map(kv::Store::revision),
                    term = history.term,
                    index = history.index,
                    "found etcd's data in {}",
                    data_dir.display()
                );
                let state = Box::new(state);
                Self::Voter {
                    state,
                    history,
                    source,
                }
            }
        };
        for warning in stopped.warnings() {
            tracing::warn!("{warning}");
        }
        fence(&config.data_dir)?;
        Ok(Some(found))
    }

    pub(crate) fn history(&self) -> Option<EtcdHistory> {
        match self {
            Self::Voter { history, .. } => Some(*history),
            Self::Learner { .. } | Self::Outdated { .. } => None,
        }
    }

    /// Refuses a bootstrap in which this server would count as empty.
    pub(crate) fn check_founding(&self) -> Result<(), StorageError> {
        match self {
            Self::Voter { .. } => Ok(()),
            Self::Learner { data_dir } => Err(refused(
                data_dir,
                &"it belongs to a learner, which may lack acknowledged writes",
                "migrate the voting members; this server then joins them",
            )),
            Self::Outdated { data_dir } => Err(refused(
                data_dir,
                &"it was migrated before, and the data that this server has written since is missing",
                "start the peers, put this server's files back, or restore a backup; only if Quorate was rolled back before it \
                 served, or if losing its writes is acceptable, delete member/read-by-quorate and rename \
                 member/snap/db.before-migration to db",
            )),
        }
    }

    pub(crate) fn take_source(&mut self) -> Option<(Source, State)> {
        match self {
            Self::Voter { state, source, .. } => {
                Some((*source, std::mem::replace(state, State::new())))
            }
            Self::Learner { .. } | Self::Outdated { .. } => None,
        }
    }
}

/// `revision` is that of the last entry that the member knows to be committed.
fn source_of(
    stopped: &StoppedMember,
    history: EtcdHistory,
    state: &State,
    revision: i64,
) -> Source {
    // `etcdutl snapshot restore` writes a log that has seen no election. Its cluster ID may be that of any earlier cluster.
    if history.term <= 1 && !state.is_unused() {
        return Source::complete(Kind::Backup, backup_id(0, state), history.voters);
    }
    let last = contents(state);
    let committed = match revision == last.revision {
        true => last,
        false => contents_at(state, revision).unwrap_or_default(),
    };
    Source {
        origin: origin::Origin {
            kind: Kind::Etcd,
            id: history.cluster,
            last: (history.term, history.index),
            contents: last,
        },
        committed: (stopped.committed_entry(), committed),
        voters: history.voters,
    }
}

/// Returns true if the directory has etcd's database. One that was migrated must not be taken for an empty one.
fn has_database(data_dir: &Path) -> Result<bool, StorageError> {
    if !is_data_dir(data_dir) && data_dir.join(OUTDATED_DATABASE).exists() {
        let reason = "its database was renamed by an earlier migration";
        let advice = "to migrate that outdated data again, rename member/snap/db.before-migration to db; to start \
                      without it, move member out of the directory";
        return Err(refused(data_dir, &reason, advice));
    }
    Ok(is_data_dir(data_dir))
}

/// Keeps etcd from starting in the directory.
pub(crate) fn fence(data_dir: &Path) -> Result<(), StorageError> {
    write(data_dir, FENCE, FENCE_TEXT)?;
    write(data_dir, MARK, READ)
}

/// Describes what a first start would migrate, without changing anything. `None` if etcd has left no data.
pub(crate) fn preview(
    data_dir: &Path,
    log_dir: &Path,
    config: Option<&Config>,
) -> Result<Option<String>, StorageError> {
    if is_migrated(data_dir) {
        let note = "etcd's data here was migrated before and is outdated: a server would only join its running peers";
        return Ok(Some(note.to_owned()));
    }
    if !has_database(data_dir)? {
        return Ok(None);
    }
    let stopped = open_member(data_dir, log_dir)?;
    if let Some(config) = config {
        check_membership(&stopped, config)?;
    }
    let state = stopped.load().map_err(|it| unreadable(data_dir, &it))?;
    let (keys, revision) = state
        .kv()
        .map_or((0, 0), |it| (it.key_count(), it.revision()));
    Ok(Some(format!(
        "this is the data of an etcd member, with {keys} keys at revision {revision}; the first start migrates it"
    )))
}

/// Reads a stopped member's database and log as a first start would, and changes nothing. Returns false if etcd is running,
/// so that they cannot be read.
///
/// # Errors
///
/// The reason why a start would refuse the data.
pub fn verify_etcd_data(data_dir: &Path, log_dir: &Path) -> Result<bool, StorageError> {
    if DataDir::is_used(data_dir) || is_migrated(data_dir) || !has_database(data_dir)? {
        return Ok(true);
    }
    let stopped = StoppedMember::open_with_wal_dir(data_dir, &find_wal_dir(data_dir, log_dir));
    let loaded = stopped.and_then(|stopped| {
        let mut members = stopped.members().iter();
        // A start does not load a learner's keys.
        match members.any(|it| it.id == stopped.member_id() && it.is_learner) {
            true => Ok(()),
            false => stopped.load().map(drop),
        }
    });
    match loaded {
        Ok(()) => Ok(true),
        Err(quorate_etcd_files::Error::InUse { .. }) => Ok(false),
        Err(error) => Err(unreadable(data_dir, &error)),
    }
}

pub(crate) fn is_migrated(data_dir: &Path) -> bool {
    fs::read_to_string(data_dir.join(MARK)).is_ok_and(|mark| mark == MIGRATED)
}

/// Returns `None` for a learner.
fn check_membership(
    stopped: &StoppedMember,
    config: &Config,
) -> Result<Option<EtcdHistory>, StorageError> {
    const ADVICE: &str = "replace every member of the etcd cluster, or restore a snapshot from `etcdctl snapshot save` with \
                          `quorate snapshot restore --keep-revisions`";
    let refuse = |reason: String| Err(refused(&config.data_dir, &reason, ADVICE));
    let members = stopped.members();
    let Some(own) = members.iter().find(|it| it.id == stopped.member_id()) else {
        return refuse("it belongs to a member that was removed from its cluster".to_owned());
    };
    let voters = members.iter().filter(|it| !it.is_learner).count();
    let participants = config.members.iter();
    let participants = participants.filter(|it| it.role == Role::Participant);
    let participants = participants.count().max(1);
    if participants < voters {
        return refuse(format!(
            "the etcd cluster has {voters} voting members and this ensemble only {participants}, so acknowledged writes may be \
             on other members"
        ));
    }
    let (term, index) = stopped.last_entry();
    Ok((!own.is_learner).then(|| EtcdHistory {
        term,
        index,
        voters,
        cluster: stopped.cluster_id(),
    }))
}

/// Records where the data comes from, so that the remaining members recognize the ensemble.
fn note_cluster(state: &mut State, cluster: u64) {
    let request = Note::EtcdCluster.set(format!("{cluster:x}"));
    let command = Command {
        time_ms: 0,
        origin: Origin::default(),
        rules: Rules::default(),
        action: Action::Kv(kv::Command::of_server(request)),
    };
    state.apply(Zxid(state.last_zxid().0 + 1), command);
}

/// Records that this server now has data of its own, which makes etcd's outdated.
pub(crate) fn note_migrated(data_dir: &Path) -> Result<(), StorageError> {
    write(data_dir, MARK, MIGRATED)?;
    let (database, outdated) = (data_dir.join(DATABASE), data_dir.join(OUTDATED_DATABASE));
    if !database.exists() {
        return Ok(());
    }
    let renamed = fs::rename(&database, &outdated).and_then(|()| file::sync_name(&outdated));
    renamed.map_err(StorageError::during("rename", &database))
}

/// For a server with data of its own: refuses to start if etcd's data beside it may be newer.
pub(crate) fn check_beside_own(data_dir: &Path) -> Result<(), StorageError> {
    let (has_current, is_renamed) = (
        is_data_dir(data_dir),
        data_dir.join(OUTDATED_DATABASE).exists(),
    );
    if !has_current && !is_renamed {
        return Ok(());
    }
    let mark = fs::read_to_string(data_dir.join(MARK)).ok();
    match (mark.as_deref(), data_dir.join(FENCE).exists()) {
        (_, true) if !has_current => Ok(()),
        // The first start was interrupted, or an earlier release has migrated the data.
        (Some(_), true) if !is_renamed => note_migrated(data_dir),
        // Earlier releases started empty in etcd's directory, and must keep their data.
        (None, false) => {
            tracing::warn!(
                "ignoring etcd's data in {}, because this server has data of its own; to migrate etcd's data instead, move \
                 everything except member out of that directory",
                data_dir.display()
            );
            Ok(())
        }
        _ => Err(refused(
            data_dir,
            &"etcd has been restarted or restored there since the migration, and this server has data of its own",
            "to keep this server's data, move member out of the directory; to keep etcd's, move everything else out on all \
             servers, and delete member/read-by-quorate",
        )),
    }
}

fn write(data_dir: &Path, name: &str, text: &str) -> Result<(), StorageError> {
    let path = data_dir.join(name);
    file::replace(&path, text.as_bytes()).map_err(StorageError::during("write", &path))
}
