//! The data directory of an etcd member that is not running.

use std::path::{Path, PathBuf};

use quorate_state::State;

use crate::Error;
use crate::database::{Database, open_locked, supported_minor};
use crate::membership::{Cluster, Member};
use crate::proto::Entry;
use crate::wal::Wal;

const SNAP_DIR: &str = "member/snap";
const WAL_DIR: &str = "member/wal";
const DATABASE: &str = "db";

/// Returns true if `dir` is the `--data-dir` of an etcd member.
pub fn is_data_dir(dir: &Path) -> bool {
    database_path(dir).exists()
}

pub(crate) fn database_path(data_dir: &Path) -> PathBuf {
    data_dir.join(SNAP_DIR).join(DATABASE)
}

/// The directory of a member's WAL: `log_dir` if it has WAL files, because etcd ran with `--wal-dir`, or else the default.
pub fn find_wal_dir(data_dir: &Path, log_dir: &Path) -> PathBuf {
    let mut files = log_dir.read_dir().into_iter().flatten().flatten();
    if files.any(|file| file.path().extension().is_some_and(|it| it == "wal")) {
        log_dir.to_owned()
    } else {
        data_dir.join(WAL_DIR)
    }
}

/// The files of a stopped etcd member, locked so that etcd cannot start until this is dropped.
///
/// The members and the keys are those at the end of the member's log, **including entries that it does not know to be
/// committed**. Among a majority of the cluster's voters, the one with the highest [`last_entry`](Self::last_entry) would win an
/// election and commit its whole log, so it has every acknowledged write. Any other member may lack some.
#[derive(Debug)]
pub struct StoppedMember {
    database: Database,
    /// Holds the lock on `db` if a snapshot from the leader supersedes it.
    _superseded: Option<Database>,
    wal: Wal,
    members: Vec<Member>,
    warnings: Vec<String>,
}

impl StoppedMember {
    /// Locks a data directory, verifies its WAL, and reads the cluster's members. It loads no keys.
    ///
    /// # Errors
    ///
    /// [`Error::InUse`] while etcd runs, and any other [`Error`] but [`Error::CorruptAlarm`].
    pub fn open(data_dir: &Path) -> Result<Self, Error> {
        Self::open_with_wal_dir(data_dir, &data_dir.join(WAL_DIR))
    }

    /// Like [`StoppedMember::open`], for a member that ran with `--wal-dir`.
    ///
    /// # Errors
    ///
    /// As [`StoppedMember::open`].
    pub fn open_with_wal_dir(data_dir: &Path, wal_dir: &Path) -> Result<Self, Error> {
        let snap_dir = data_dir.join(SNAP_DIR);
        let path = snap_dir.join(DATABASE);
        let file = open_locked(&path)?;
        let wal = Wal::open(wal_dir)?;
        let (mut database, mut superseded) = (Database::open(&path, file)?, None);
        // etcd stopped after it had received a snapshot, and before it renamed that to `db`.
        let received = snap_dir.join(format!("{:016x}.snap.db", wal.snapshot.index));
        if database.index < wal.snapshot.index && received.exists() {
            let received = Database::open(&received, open_locked(&received)?)?;
            superseded = Some(std::mem::replace(&mut database, received));
        }
        if database.index < wal.snapshot.index {
            let (index, snapshot) = (database.index, wal.snapshot.index);
            let why = format!("it ends at entry {index}, before the snapshot at entry {snapshot}");
            return Err(gap(&database, why));
        }
        let cluster = read_cluster(&snap_dir, &database, &wal)?;
        let v2_warning = format!(
            "{} has keys of etcd's v2 API, which are not migrated; copy any that you need to v3 keys in etcd first",
            data_dir.display()
        );
        Ok(Self {
            database,
            _superseded: superseded,
            wal,
            warnings: Vec::from_iter(cluster.has_v2_keys.then_some(v2_warning)),
            members: cluster.members.into_values().collect(),
        })
    }

    pub fn cluster_id(&self) -> u64 {
        self.wal.metadata.cluster_id
    }

    pub fn member_id(&self) -> u64 {
        self.wal.metadata.member_id
    }

    /// The cluster's members, sorted by ID. This member is not among them if it was removed.
    pub fn members(&self) -> &[Member] {
        &self.members
    }

    /// The term and the index of the last entry of its Raft log, which an election compares in this order.
    pub fn last_entry(&self) -> (u64, u64) {
        self.wal.last_entry()
    }

    /// The term and the index of the last entry that the member knows to be committed.
    pub fn committed_entry(&self) -> (u64, u64) {
        let (wal, snapshot) = (&self.wal, &self.wal.snapshot);
        let index = wal.commit.max(self.database.index);
        match wal.term_of(index) {
            Some(term) if index > snapshot.index => (term, index),
            _ => (snapshot.term, snapshot.index),
        }
    }

    /// Messages for the operator about data that [`StoppedMember::load`] leaves out.
    pub fn warnings(&self) -> &[String] {
        &self.warnings
    }

    /// Loads the database and replays the rest of the WAL. The store has a new secret, so clients must authenticate again.
    ///
    /// # Errors
    ///
    /// [`Error`].
    pub fn load(&self) -> Result<State, Error> {
        Ok(self.load_with_committed()?.0)
    }

    /// Like [`StoppedMember::load`], and also returns the revision as of [`StoppedMember::committed_entry`].
    ///
    /// # Errors
    ///
    /// [`Error`].
    pub fn load_with_committed(&self) -> Result<(State, i64), Error> {
        let (database, wal) = (&self.database, &self.wal);
        // A follower can apply an entry before it has logged it. Such a member cannot have the newest log of a majority, so
        // if it is chosen, the end of a WAL was lost.
        let terms = database.term.zip(wal.term_of(database.index));
        if database.index > wal.last_entry().1 || terms.is_some_and(|(own, logged)| own > logged) {
            let why = format!("it contains entry {}, which the WAL lacks", database.index);
            return Err(gap(database, why));
        }
        let entries = entries_after(database.index, database, wal)?;
        let mut machine = database.load()?;
        let voters = self.members.iter().filter(|member| !member.is_learner);
        machine.has_peers = !voters.map(|voter| voter.id).eq([self.member_id()]);
        let mut committed = machine.store.store().revision();
        for entry in entries {
            let entry = entry?;
            let applied = machine.apply(&entry);
            applied.map_err(|why| wal.unreplayable(&entry, why))?;
            if entry.index <= wal.commit {
                committed = machine.store.store().revision();
            }
        }
        Ok((machine.finish(database.bolt.path())?, committed))
    }
}

fn read_cluster(snap_dir: &Path, database: &Database, wal: &Wal) -> Result<Cluster, Error> {
    let (term, index) = (wal.snapshot.term, wal.snapshot.index);
    let (mut cluster, applied) = match database.minor {
        Some(6..) => (Cluster::from_database(database)?, database.index),
        _ if index == 0 => (Cluster::default(), 0),
        _ => {
            let path = snap_dir.join(format!("{term:016x}-{index:016x}.snap"));
            (Cluster::from_snap_file(&path)?, index)
        }
    };
    // A directory that etcd 3.4 has restored has the names only in its first entries.
    for entry in wal.entries_after(0).into_iter().flatten() {
        if !cluster.add_initial_name(&entry?) {
            break;
        }
    }
    for entry in entries_after(applied, database, wal)? {
        let entry = entry?;
        let applied = cluster.apply(&entry, entry.index > database.index);
        applied.map_err(|why| wal.unreplayable(&entry, why))?;
    }
    if let Some(version) = &cluster.version {
        supported_minor(&wal.dir, version)?;
    }
    Ok(cluster)
}

fn entries_after(
    index: u64,
    database: &Database,
    wal: &Wal,
) -> Result<impl Iterator<Item = Result<Entry, Error>>, Error> {
    let missing = || gap(database, format!("the WAL lacks the entry after {index}"));
    wal.entries_after(index).ok_or_else(missing)
}

fn gap(database: &Database, why: String) -> Error {
    let path = database.bolt.path().to_owned();
    Error::Gap { path, why }
}
