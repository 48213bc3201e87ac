//! A long storage workload for one server, drawn from a seed. One run of it is called a life.
//!
//! The workload follows the consensus engine's rules: it waits for each vote, votes in a term before
//! appending that term's entries, truncates only uncommitted entries, and purges only entries that a valid
//! snapshot covers. The requests are real, and the resulting state is tracked for the oracle. Time is
//! virtual and everything runs on one thread, so the seed determines every write.

use std::collections::BTreeMap;
use std::fmt;
use std::io::Write as _;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_protocol::request::{Create, Delete, SetData};
use quorate_protocol::{AclEntry, Password, SessionId};
use quorate_server::raft::types::StoredMembership;
use quorate_server::repair::offline::{ZxidBase, replay};
use quorate_server::storage::StorageError;
use quorate_server::storage::file::Disk;
use quorate_server::storage::log::{Completion, EntryId, Log, LogEntry, SavedVote};
use quorate_server::storage::snapshots::{SnapshotInfo, SnapshotStore};
use quorate_state::{Action, Command, Connection, Origin, Rules, State, Write};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use tokio::sync::oneshot;

use crate::crash_disk::{Image, place};
use crate::oracle::{Committed, Moment, Oracle, Window, link};
use crate::recording::{Fault, Note, Op, RecordingDisk, Risk};
use crate::start::{IDENTITY, Started, folder, judge, start};

/// The number of snapshots retained, which is a server's minimum.
const SNAPSHOTS_KEPT: usize = 3;
/// Kinds of entries in the log.
const BLANK: u8 = 0;
const NORMAL: u8 = 1;
/// Few paths, so that the state stays small and snapshots quick.
const PATHS: u32 = 40;
/// Slightly longer than the idle time after which the log seals itself.
const IDLE: Duration = Duration::from_millis(150);

/// The result of one run.
pub struct Life {
    /// Every disk operation, interleaved with notes on what was known at the time.
    pub ops: Vec<Op>,
    pub oracle: Oracle,
    pub tally: Tally,
    /// How often each risky situation occurred.
    pub risks: BTreeMap<Risk, u64>,
    /// The final contents of all files, as reads see them.
    pub image: Image,
    /// The states that a restart may find at the end.
    pub window: Window,
    /// The error that ended the run early, as expected with a failing disk.
    pub failure: Option<StorageError>,
}

/// The operations of a run. A run that lacks one of them proves nothing about it.
pub const DEEDS: [&str; 10] = [
    "appends",
    "votes",
    "truncations",
    "commits",
    "snapshots",
    "installed snapshots",
    "purges",
    "orderly stops",
    "kills",
    "idle times",
];

/// How often each operation was performed.
pub type Tally = BTreeMap<&'static str, u64>;

/// A description of a failed check.
pub type Violation = String;

/// One entry of the current branch of the log.
struct Held {
    entry: LogEntry,
    /// The chained hash of all entries up to this one.
    chain: u64,
}

struct Worker {
    disk: RecordingDisk,
    random: SmallRng,
    oracle: Oracle,
    tally: Tally,
    /// `None` while the storage is stopped.
    storage: Option<Started>,
    /// What a stopped log has reported to its fatal hook. A failure in the background just before a kill reaches no caller.
    fatal: Option<StorageError>,
    /// The log's expected contents from index 0, including purged entries.
    branch: Vec<Held>,
    /// The state after the last committed entry.
    state: State,
    term: u64,
    /// Log requests whose completion has not been awaited yet.
    pending: Vec<oneshot::Receiver<Result<(), StorageError>>>,
}

/// Why a run ends early.
enum End {
    Failed(StorageError),
    Wrong(Violation),
}

impl From<StorageError> for End {
    fn from(error: StorageError) -> Self {
        Self::Failed(error)
    }
}

impl fmt::Display for End {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Failed(error) => write!(f, "storage fails: {error}"),
            Self::Wrong(what) => f.write_str(what),
        }
    }
}

/// Runs a workload of `operations` steps. Must run on a simulated host.
///
/// # Errors
///
/// [`Violation`]: invalid contents after a restart, or a failure that was not injected.
pub async fn live(seed: u64, operations: u64, fault: Option<Fault>) -> Result<Life, Violation> {
    let disk = RecordingDisk::new(&Image::new(), Window::default(), true);
    disk.set_fault(fault);
    let mut worker = Worker::new(disk, Oracle::default(), seed);
    let mut ended = worker.start();
    for _ in 0..operations {
        if ended.is_err() {
            break;
        }
        ended = worker.step().await;
    }
    if ended.is_ok() {
        ended = worker.wait_for_all().await;
    }
    worker.stop().await;
    if let (Ok(()), Some(error)) = (&ended, worker.fatal) {
        ended = Err(End::Failed(error));
    }
    let failure = match ended {
        Ok(()) => None,
        Err(End::Failed(error)) if fault.is_some() => Some(error),
        Err(end) => return Err(end.to_string()),
    };
    Ok(Life {
        ops: worker.disk.take_ops(),
        oracle: worker.oracle,
        tally: worker.tally,
        risks: worker.disk.risks(),
        image: worker.disk.image(),
        window: worker.disk.window(),
        failure,
    })
}

/// Continues on storage that has recovered to moment `found`: saves a vote, appends zero-filled entries of
/// the given `lengths` and stops gracefully. Returns the updated oracle and the files from before the stop.
///
/// # Errors
///
/// [`Violation`]: an operation fails.
pub async fn go_on(
    disk: &RecordingDisk,
    oracle: &Oracle,
    started: Started,
    found: usize,
    lengths: &[usize],
) -> Result<(Oracle, Image), Violation> {
    let mut worker = Worker::new(disk.clone(), oracle.clone(), 0);
    let went_on = async {
        worker.take_over(started, found)?;
        worker.follow(2).await?;
        for length in lengths {
            let id = EntryId {
                term: worker.term,
                index: worker.branch.len() as u64,
            };
            worker.append_entries(vec![LogEntry {
                id,
                kind: BLANK,
                payload: Bytes::from(vec![0; *length]),
            }])?;
            worker.wait_for_all().await?;
        }
        let image = worker.disk.image();
        Arc::clone(worker.log()).finish().await?;
        Ok(image)
    };
    let image = went_on.await.map_err(|end: End| end.to_string())?;
    Ok((worker.oracle, image))
}

impl Worker {
    fn new(disk: RecordingDisk, oracle: Oracle, seed: u64) -> Self {
        Self {
            disk,
            random: SmallRng::seed_from_u64(seed),
            oracle,
            tally: Tally::default(),
            storage: None,
            fatal: None,
            branch: Vec::new(),
            state: State::new(),
            term: 0,
            pending: Vec::new(),
        }
    }

    async fn step(&mut self) -> Result<(), End> {
        // Let the log's workers make progress at random points.
        for _ in 0..self.random.random_range(0..4) {
            tokio::task::yield_now().await;
        }
        match self.random.random_range(0..1000) {
            0..600 => self.append().await,
            600..680 => self.burst().await,
            680..740 => self.vote().await,
            740..870 => self.commit(),
            870..920 => self.overrule().await,
            920..950 => self.take_snapshot().await,
            950..960 => self.install_snapshot().await,
            960..970 => self.close().await,
            970..980 => self.kill().await,
            _ => self.rest().await,
        }
    }

    fn count(&mut self, deed: &'static str) {
        *self.tally.entry(deed).or_default() += 1;
    }

    // Requests to the log, and its expected state after each.

    fn log(&self) -> &Arc<Log> {
        &self.storage.as_ref().expect("it was started").log
    }

    fn snapshots(&self) -> &SnapshotStore {
        &self.storage.as_ref().expect("it was started").snapshots
    }

    fn now(&self) -> Moment {
        *self.oracle.moments.last().expect("there is a first moment")
    }

    /// Records a change that is about to be requested from the log.
    fn ask(&mut self, change: impl FnOnce(&mut Moment)) {
        let mut moment = self.now();
        change(&mut moment);
        self.oracle.moments.push(moment);
        self.disk.note(Note::Asked(self.oracle.moments.len() - 1));
    }

    /// Records that the log should end where the branch does.
    fn ask_for_branch(&mut self) {
        let last = self.branch.last().map(|held| held.entry.id);
        let chain = self.branch.last().map_or(0, |held| held.chain);
        self.ask(|now| (now.last, now.chain) = (last, chain));
    }

    fn last_committed(&self) -> Option<EntryId> {
        self.oracle.committed.last().map(|last| last.entry.id)
    }

    /// Returns a completion that, as soon as it succeeds, records that all requests so far are durable.
    fn completion(&mut self) -> Box<dyn Completion> {
        let number = self.oracle.moments.len() - 1;
        let disk = self.disk.clone();
        let (done, receiver) = oneshot::channel();
        self.pending.push(receiver);
        Box::new(move |outcome: Result<(), StorageError>| {
            if outcome.is_ok() {
                disk.note(Note::Durable(number));
            }
            // The receiver may have been dropped.
            let _ = done.send(outcome);
        })
    }

    fn append_entries(&mut self, entries: Vec<LogEntry>) -> Result<(), End> {
        for entry in &entries {
            self.hold(entry.clone());
            self.ask_for_branch();
        }
        self.count("appends");
        let done = self.completion();
        Ok(self.log().append(entries, done)?)
    }

    /// Truncates the log to `length` entries, but not below the purged prefix.
    fn truncate(&mut self, length: usize) -> Result<(), End> {
        let length = length.max(length_to(self.now().purged));
        if self.branch.len() <= length {
            return Ok(());
        }
        self.branch.truncate(length);
        self.ask_for_branch();
        self.count("truncations");
        Ok(self.log().truncate_after(self.now().last)?)
    }

    /// Purges the first `length` entries, which must be committed.
    fn purge(&mut self, length: usize) -> Result<(), End> {
        if length_to(self.now().purged) >= length {
            return Ok(());
        }
        // The purged prefix is taken to be what the ensemble has committed.
        self.hold_committed(length);
        let held = &self.branch[length - 1];
        let (id, chain) = (held.entry.id, held.chain);
        self.ask(|now| {
            (now.purged, now.chain_purged) = (Some(id), chain);
            if length_to(now.last) <= length {
                (now.last, now.chain) = (Some(id), chain);
            }
        });
        self.count("purges");
        Ok(self.log().purge(id)?)
    }

    /// Extends the branch with committed entries up to `length`.
    fn hold_committed(&mut self, length: usize) {
        while self.branch.len() < length {
            let entry = self.oracle.committed[self.branch.len()].entry.clone();
            self.hold(entry);
        }
    }

    /// Adds the next entry to the branch.
    fn hold(&mut self, entry: LogEntry) {
        let before = self.branch.last().map_or(0, |held| held.chain);
        let chain = link(before, &entry);
        self.branch.push(Held { entry, chain });
    }

    /// Records that the ensemble has committed `entry`.
    fn commit_entry(&mut self, entry: LogEntry) {
        replay::apply(&mut self.state, ZxidBase::new(0), &entry).expect("it was encoded here");
        let digest = self.state.digest();
        self.oracle.committed.push(Committed { entry, digest });
    }

    /// Commits the first `length` entries of the branch.
    fn commit_branch(&mut self, length: usize) {
        for at in self.oracle.committed.len()..length {
            self.commit_entry(self.branch[at].entry.clone());
        }
    }

    async fn wait_for_all(&mut self) -> Result<(), End> {
        for pending in std::mem::take(&mut self.pending) {
            match pending.await {
                Ok(outcome) => outcome?,
                Err(_) => return Err(End::Wrong("a completion was never called".to_owned())),
            }
        }
        Ok(())
    }

    /// Randomly waits for pending requests now, or leaves them for later.
    async fn wait_perhaps(&mut self) -> Result<(), End> {
        if self.random.random_range(0..10) < 6 || self.pending.len() > 8 {
            self.wait_for_all().await?;
        }
        Ok(())
    }

    // Operations of the consensus engine.

    async fn append(&mut self) -> Result<(), End> {
        if self.term == 0 {
            self.vote().await?;
        }
        let count = self.random.random_range(1..6);
        let entries = self.make_entries(count);
        self.append_entries(entries)?;
        self.wait_perhaps().await
    }

    /// Appends several times without waiting, more than one batch holds.
    async fn burst(&mut self) -> Result<(), End> {
        if self.term == 0 {
            return self.vote().await;
        }
        for _ in 0..self.random.random_range(2..6) {
            let count = self.random.random_range(1..4);
            let entries = self.make_entries(count);
            self.append_entries(entries)?;
            if self.random.random_range(0..4) == 0 {
                self.commit()?;
            }
        }
        self.wait_perhaps().await
    }

    async fn vote(&mut self) -> Result<(), End> {
        let vote = if self.random.random_range(0..3) == 0 && self.term > 0 {
            // Save the same vote again as won.
            SavedVote {
                committed: true,
                ..self.now().vote.expect("a term was voted in")
            }
        } else {
            self.term += self.random.random_range(1..3);
            SavedVote {
                term: self.term,
                server: self.random.random_range(1..4),
                committed: self.random.random(),
            }
        };
        self.save_vote(vote).await
    }

    /// Saves a vote for `server` as the leader of a new term.
    async fn follow(&mut self, server: u64) -> Result<(), End> {
        self.term += 1;
        let vote = SavedVote {
            term: self.term,
            server,
            committed: true,
        };
        self.save_vote(vote).await
    }

    async fn save_vote(&mut self, vote: SavedVote) -> Result<(), End> {
        self.ask(|now| now.vote = Some(vote));
        let done = self.completion();
        self.log().save_vote(vote, done)?;
        self.count("votes");
        // The engine waits for each vote.
        self.wait_for_all().await
    }

    fn commit(&mut self) -> Result<(), End> {
        let (committed, length) = (self.oracle.committed.len(), self.branch.len());
        if committed >= length {
            return Ok(());
        }
        let last = self.random.random_range(committed..length);
        self.commit_branch(last + 1);
        let id = self.branch[last].entry.id;
        self.disk.note(Note::Committed(id.index));
        self.count("commits");
        Ok(self.log().save_committed(Some(id))?)
    }

    /// Follows a new leader that lacks some of this log's entries and overwrites them.
    async fn overrule(&mut self) -> Result<(), End> {
        let (committed, length) = (self.oracle.committed.len(), self.branch.len());
        if committed >= length {
            return Ok(());
        }
        self.follow(2).await?;
        let kept = self.random.random_range(committed..length);
        self.truncate(kept)?;
        let count = self.random.random_range(1..4);
        let entries = self.make_entries(count);
        self.append_entries(entries)?;
        self.wait_perhaps().await
    }

    async fn take_snapshot(&mut self) -> Result<(), End> {
        let last = self.last_committed().map(|last| last.index);
        let Some(last) = last.filter(|last| self.disk.window().snapshot < Some(*last)) else {
            return Ok(());
        };
        let contents = self.snapshot_contents();
        let mut writer = self.snapshots().begin(self.snapshot_info())?;
        for piece in contents.chunks(1500) {
            if let Err(error) = writer.write_all(piece) {
                let failure = writer.failure().cloned();
                return Err(failure.map_or(End::Wrong(error.to_string()), End::Failed));
            }
            tokio::task::yield_now().await;
        }
        writer.finish()?;
        self.disk.note(Note::Snapshot(last));
        self.count("snapshots");
        tokio::task::yield_now().await;
        if let Some(oldest) = self.snapshots().purge(SNAPSHOTS_KEPT)? {
            self.purge(length_to(Some(oldest)))?;
        }
        Ok(())
    }

    fn snapshot_info(&self) -> SnapshotInfo {
        let membership = rmp_serde::to_vec(&StoredMembership::default());
        SnapshotInfo {
            last: self.last_committed(),
            membership: membership.expect("a membership encodes"),
        }
    }

    fn snapshot_contents(&self) -> Vec<u8> {
        let mut contents = Vec::new();
        let written = self.state.view().write(&mut contents);
        written.expect("writing to memory does not fail");
        contents
    }

    /// Installs a leader's snapshot that extends beyond the local commit index.
    async fn install_snapshot(&mut self) -> Result<(), End> {
        self.wait_for_all().await?;
        let (committed, length) = (self.oracle.committed.len(), self.branch.len());
        if committed < length && self.random.random_range(0..3) == 0 {
            // The snapshot covers a prefix of this log.
            let last = self.random.random_range(committed..length);
            self.commit_branch(last + 1);
        } else {
            self.follow(3).await?;
            // The leader's log diverges after the committed prefix.
            let ours = self.branch.split_off(committed.min(length));
            let count = self.random.random_range(1..20);
            for entry in self.make_entries(count) {
                self.commit_entry(entry);
            }
            self.branch.extend(ours);
        }
        let bytes = self.sent_snapshot()?;
        let mut receiver = self.snapshots().receive()?;
        for piece in bytes.chunks(1000) {
            receiver.write(piece)?;
            tokio::task::yield_now().await;
        }
        receiver.finish()?;
        let last = self.last_committed().expect("it has an entry");
        self.disk.note(Note::Snapshot(last.index));
        self.count("installed snapshots");
        let length = length_to(Some(last));
        let ours = self.branch.get(length - 1);
        if ours.is_some_and(|held| held.entry.id != last) {
            self.truncate(committed)?;
        }
        // The engine loads the state in between.
        tokio::task::yield_now().await;
        if self.branch.len() < length {
            // The purge also removes the rest of the divergent branch.
            self.branch.truncate(committed);
        }
        self.purge(length)
    }

    /// Builds a snapshot file as another server would send it.
    fn sent_snapshot(&self) -> Result<Vec<u8>, End> {
        let disk = RecordingDisk::new(&Image::new(), Window::default(), false);
        let there: Arc<dyn Disk> = Arc::new(disk);
        there
            .create_folder(folder())
            .map_err(|error| End::Wrong(error.to_string()))?;
        let store = SnapshotStore::open(there, folder(), IDENTITY.cluster)?;
        let mut writer = store.begin(self.snapshot_info())?;
        let written = writer.write_all(&self.snapshot_contents());
        written.map_err(|error| End::Wrong(error.to_string()))?;
        let file = writer.finish()?;
        let mut bytes = vec![0; place(file.length())];
        let mut at = 0;
        while at < bytes.len() {
            at += file.read_at(&mut bytes[at..], at as u64)?;
        }
        Ok(bytes)
    }

    async fn close(&mut self) -> Result<(), End> {
        self.wait_for_all().await?;
        Arc::clone(self.log()).finish().await?;
        self.count("orderly stops");
        self.stop().await;
        self.start()
    }

    /// Simulates a process kill and restart. All written data survives, synced or not.
    async fn kill(&mut self) -> Result<(), End> {
        self.count("kills");
        self.stop().await;
        self.start()
    }

    async fn rest(&mut self) -> Result<(), End> {
        self.wait_for_all().await?;
        self.count("idle times");
        tokio::time::sleep(IDLE).await;
        Ok(())
    }

    async fn stop(&mut self) {
        let fatal = self.storage.take().map(|started| started.fatal);
        // Let the log's workers notice the drop and exit.
        tokio::time::sleep(Duration::from_millis(1)).await;
        if let Some(error) = fatal.as_ref().and_then(|fatal| fatal.get()) {
            self.fatal = Some(error.clone());
        }
        self.pending.clear();
    }

    /// Starts the storage, checks what it recovered, and resumes as the engine would.
    fn start(&mut self) -> Result<(), End> {
        let mut started = start(Arc::new(self.disk.clone()))?;
        let window = self.disk.window();
        let found = judge(&self.oracle, &window, &mut started).map_err(End::Wrong)?;
        self.take_over(started, found)?;
        // The leader resends the committed entries that this log lacks, replacing any conflicting ones.
        let agreed = self.agreed();
        let missing = self.oracle.committed[agreed..].iter();
        let missing: Vec<LogEntry> = missing.map(|it| it.entry.clone()).collect();
        if missing.is_empty() {
            return Ok(());
        }
        self.truncate(agreed)?;
        self.append_entries(missing)
    }

    /// Resets the expected log to moment `found`, which startup has recovered.
    fn take_over(&mut self, started: Started, found: usize) -> Result<(), End> {
        let moment = self.oracle.moments[found];
        self.oracle.moments.push(moment);
        self.disk.note(Note::Initialized);
        self.disk.note(Note::Found(self.oracle.moments.len() - 1));
        let ids = [moment.last, started.applied].into_iter().flatten();
        let terms = ids
            .map(|id| id.term)
            .chain(moment.vote.map(|vote| vote.term));
        self.term = terms.fold(self.term, u64::max);
        self.branch.clear();
        // The purged prefix consists of committed entries.
        self.hold_committed(length_to(moment.purged));
        for entry in &started.entries {
            self.hold(entry.clone());
        }
        let (overruled, applied) = (started.overruled, started.applied);
        self.storage = Some(started);
        if let Some(keep) = overruled {
            // `start` has already requested this truncation.
            self.branch.truncate(length_to(keep));
            self.ask_for_branch();
        }
        if self.branch.len() < length_to(applied) {
            let agreed = self.agreed();
            self.branch.truncate(agreed);
            self.purge(length_to(applied))?;
        }
        Ok(())
    }

    /// The length of the branch's prefix that matches the committed entries.
    fn agreed(&self) -> usize {
        let both = self.branch.iter().zip(&self.oracle.committed);
        both.take_while(|(held, committed)| held.entry.id == committed.entry.id)
            .count()
    }

    // Client requests.

    fn make_entries(&mut self, count: u64) -> Vec<LogEntry> {
        let first = self.branch.len() as u64;
        // All commands belong to one session, which the first command opens.
        let commands = self.branch.iter().map(|held| &held.entry);
        let mut commands = commands.filter(|entry| entry.kind == NORMAL);
        let mut session = commands.next().map(|first| first.id.index);
        let mut sequence = session.map_or(0, |_| 1 + commands.count() as u64);
        (first..first + count)
            .map(|index| {
                let id = EntryId {
                    term: self.term.max(1),
                    index,
                };
                if self.random.random_range(0..12) == 0 {
                    return LogEntry {
                        id,
                        kind: BLANK,
                        payload: Bytes::new(),
                    };
                }
                let action = match session {
                    None => {
                        session = Some(index);
                        Action::OpenSession {
                            timeout_ms: 4000,
                            password: Password::default(),
                        }
                    }
                    Some(opened) => self.make_write(opened),
                };
                let command = Command {
                    time_ms: i64::try_from(index).unwrap_or(0),
                    origin: Origin {
                        connection: Connection {
                            server: 1,
                            number: 1,
                        },
                        sequence,
                    },
                    rules: Rules::default(),
                    action,
                };
                sequence += 1;
                LogEntry {
                    id,
                    kind: NORMAL,
                    payload: command.encode(0).expect("a command encodes"),
                }
            })
            .collect()
    }

    fn make_write(&mut self, opened: u64) -> Action {
        // The state machine builds session IDs from the server ID and the zxid that opened the session.
        let zxid = i64::try_from(opened).unwrap_or(0);
        let session = SessionId::new((1 << 56) | zxid).expect("it is not zero");
        let path = format!("/n{}", self.random.random_range(0..PATHS));
        let data = Some(self.make_data());
        let version = -1;
        let write = match self.random.random_range(0..10) {
            0..4 => Write::Create(Create {
                path,
                data,
                acl: vec![AclEntry::open()],
                flags: self.random.random_range(0..3),
            }),
            4..8 => Write::SetData(SetData {
                path,
                data,
                version,
            }),
            _ => Write::Delete(Delete { path, version }),
        };
        Action::Write {
            session,
            identities: Arc::new([]),
            write,
            advances_enabled: false,
        }
    }

    /// Generates mostly short data, some of which resembles free space or a batch header.
    fn make_data(&mut self) -> Bytes {
        let length = match self.random.random_range(0..100) {
            0..70 => self.random.random_range(0..60),
            70..95 => self.random.random_range(60..700),
            95..99 => self.random.random_range(700..3000),
            _ => 10_000,
        };
        match self.random.random_range(0..6) {
            0 => vec![0; length],
            1 => b"QrBa".iter().copied().cycle().take(length).collect(),
            _ => (0..length).map(|_| self.random.random()).collect(),
        }
        .into()
    }
}

/// The number of entries up to and including `last`.
fn length_to(last: Option<EntryId>) -> usize {
    last.map_or(0, |last| place(last.index) + 1)
}
