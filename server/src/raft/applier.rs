//! Applies committed entries: the Raft library's state machine.
//!
//! The applier decodes entries, assigns their zxids, and passes them to the [`Replica`] in chunks.
//! Each chunk is applied in one critical section, which is kept short enough not to delay readers,
//! and the task yields between chunks. A slow chunk is applied in a pause (`system::pause`), so
//! that heartbeats continue.

mod install;

use std::io;
use std::ops::RangeInclusive;
use std::sync::Arc;

use futures_util::{Stream, StreamExt};
use openraft::entry::RaftEntry;
use openraft::storage::{ApplyResponder, EntryResponder, RaftSnapshotBuilder, RaftStateMachine};
use openraft::{EntryPayload, OptionalSend};
use quorate_state::{Action, Command, CommandDecoder, Configuration, Origin, State};

use super::ADVICE;
use super::compaction::Progress;
use super::log_store::streaming::{Refill, is_placeholder};
use super::proposals::Proposals;
use super::snapshot_io::Source;
use super::start::Resources;
use super::types::{
    Entry, LogId, Membership, Snapshot, SnapshotData, SnapshotMeta, StoredMembership, TypeConfig,
};
use super::zxids::{self, ZxidBase};
use super::{ServerRun, snapshot_io};
use crate::metrics::{Metrics, Sizes};
use crate::replica::outbox::Disconnect;
use crate::replica::{CommittedEntry, Outcome, Replica};
use crate::storage::log::Log;
use crate::storage::snapshots::SnapshotStore;
use crate::system::memory::DoesNotFit;

/// Entries applied under one lock, about half a millisecond of work.
const CHUNK_ENTRIES: usize = 256;
/// The byte limit of a chunk, whose decoded commands are all in memory at the same time. A server
/// that is catching up may have any number of large commands to apply.
const CHUNK_BYTES: u64 = 1 << 20;

/// Observes the applied entries, in log order.
pub(crate) trait Observer: Send + Sync {
    fn on_command(&self, index: u64, action: &Action);

    /// Returns the configuration that clients read from this entry on, or `None` to keep the previous one.
    fn on_membership(&self, membership: &Membership) -> Option<Configuration>;

    /// Called once all entries up to `last` have been reported.
    fn on_applied(&self, last: Option<u64>);

    /// Called under the state's lock when a snapshot up to `last` replaces the state.
    fn on_snapshot(&self, state: &State, last: Option<u64>, membership: &Membership);
}

/// The state that the applier shares with other components. Clones refer to the same state.
#[derive(Clone)]
pub(crate) struct Shared {
    observer: Arc<dyn Observer>,
    pub(crate) proposals: Arc<Proposals>,
    pub(crate) progress: Arc<Progress>,
    pub(crate) zxids: Arc<zxids::Zxids>,
}

/// The Raft library's state machine.
pub(crate) struct Applier {
    pub(crate) shared: Shared,
    pub(super) replica: Arc<Replica>,
    log: Arc<Log>,
    snapshots: SnapshotStore,
    metrics: Arc<Metrics>,
    run: ServerRun,
    decoder: CommandDecoder,
    pub(super) last_applied: Option<LogId>,
    membership: StoredMembership,
}

impl RaftStateMachine<TypeConfig> for Applier {
    type SnapshotData = SnapshotData;
    type SnapshotBuilder = NewestSnapshot;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), io::Error> {
        Ok((self.last_applied, self.membership.clone()))
    }

    async fn apply<Strm>(&mut self, mut entries: Strm) -> Result<(), io::Error>
    where
        Strm: Stream<Item = Result<EntryResponder<TypeConfig>, io::Error>> + Unpin + OptionalSend,
    {
        let (mut chunk, mut refill) = (Chunk::default(), Refill::default());
        while let Some(next) = entries.next().await {
            let (mut entry, responder) = next?;
            if is_placeholder(&entry) {
                let last = entry.log_id;
                for index in self.last_applied.map_or(0, |it| it.index + 1)..last.index {
                    let earlier = refill.read(&self.log, index, last).await?;
                    self.take(&mut chunk, earlier, None).await?;
                }
                entry = refill.read(&self.log, last.index, last).await?;
            }
            self.take(&mut chunk, entry, responder).await?;
        }
        self.apply_chunk(&mut chunk).await
    }

    async fn get_snapshot_builder(&mut self) -> NewestSnapshot {
        NewestSnapshot(self.snapshots.clone(), self.applied_index())
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        snapshot: SnapshotData,
    ) -> Result<(), io::Error> {
        self.install(meta, snapshot).await
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot>, io::Error> {
        snapshot_io::newest_up_to(&self.snapshots, self.applied_index()).await
    }
}

/// An entry with its command decoded.
pub(super) struct Decoded {
    log_id: LogId,
    /// The length of the command.
    bytes: u64,
    payload: Payload,
}

enum Payload {
    Blank,
    Command(Command),
    Membership(Membership),
}

impl Decoded {
    pub(super) fn index(&self) -> u64 {
        self.log_id.index
    }

    /// # Errors
    ///
    /// Fails if this release cannot decode the entry's command.
    pub(super) fn of(entry: Entry, decoder: &mut CommandDecoder) -> Result<Self, io::Error> {
        let log_id = entry.log_id();
        let mut bytes = 0;
        let payload = match entry.payload {
            EntryPayload::Normal(proposal) => {
                bytes = proposal.0.len() as u64;
                let command = decoder.decode(&proposal.0).map_err(|error| {
                    io::Error::new(
                        io::ErrorKind::InvalidData,
                        format!(
                            "log entry {}: {error}; if a later release wrote it, upgrade this server; if all servers stop \
                             at this entry, see `quorate recover --undecodable`",
                            log_id.index
                        ),
                    )
                })?;
                Payload::Command(command)
            }
            EntryPayload::Membership(membership) => Payload::Membership(membership),
            EntryPayload::Blank => Payload::Blank,
        };
        Ok(Self {
            log_id,
            bytes,
            payload,
        })
    }
}

/// Entries to be applied under one lock.
#[derive(Default)]
struct Chunk {
    entries: Vec<CommittedEntry>,
    /// The library's callbacks.
    responders: Vec<ApplyResponder<TypeConfig>>,
    /// Epochs of this run whose markers are in the chunk.
    markers: Vec<u64>,
    bytes: u64,
    sizes: Option<Sizes>,
    outcome: Outcome,
}

impl Chunk {
    fn is_full(&self) -> bool {
        self.entries.len() >= CHUNK_ENTRIES || self.bytes >= CHUNK_BYTES
    }

    fn on_command(&mut self, bytes: u64) {
        self.bytes += bytes;
        let sizes = self.sizes.get_or_insert(Sizes::of(bytes));
        *sizes = sizes.then(bytes);
    }
}

impl Applier {
    pub(crate) fn new(parts: &Resources<'_>, observer: Arc<dyn Observer>) -> Self {
        let index = parts.last_applied.map_or(0, |last| last.index);
        let base = |state: &State| ZxidBase::after(state, index);
        let progress = Progress::new(&parts.compaction);
        progress.on_stored(parts.replica.inspect(State::footprint).stored_bytes);
        Self {
            shared: Shared {
                observer,
                proposals: Arc::new(Proposals::new(Arc::clone(parts.proposal_budget))),
                progress: Arc::new(progress),
                zxids: Arc::new(zxids::Zxids::new(parts.replica.inspect(base))),
            },
            replica: Arc::clone(parts.replica),
            log: Arc::clone(parts.log.log()),
            snapshots: parts.snapshots.clone(),
            metrics: Arc::clone(parts.metrics),
            run: parts.run,
            decoder: CommandDecoder::default(),
            last_applied: parts.last_applied,
            membership: parts.membership.clone(),
        }
    }

    /// Adds the next entry to `chunk`, and applies the chunk when it is full.
    async fn take(
        &mut self,
        chunk: &mut Chunk,
        entry: Entry,
        responder: Option<ApplyResponder<TypeConfig>>,
    ) -> io::Result<()> {
        let entry = Decoded::of(entry, &mut self.decoder)?;
        self.check_follows(entry.log_id, 1..=1)?;
        chunk.responders.extend(responder);
        self.add(chunk, entry);
        if chunk.is_full() {
            self.apply_chunk(chunk).await?;
            tokio::task::yield_now().await;
        }
        Ok(())
    }

    fn applied_index(&self) -> u64 {
        self.last_applied.map_or(0, |last| last.index)
    }

    /// A backstop: the state only moves forward, by a number of entries in `distance`, and never to an older term.
    fn check_follows(&self, next: LogId, distance: RangeInclusive<u64>) -> Result<(), io::Error> {
        let Some(last) = self.last_applied else {
            return Ok(());
        };
        let moved = next.index.checked_sub(last.index);
        match moved.is_some_and(|moved| distance.contains(&moved)) && next >= last {
            true => Ok(()),
            false => Err(io::Error::other(format!(
                "entry {next} would be applied after entry {last}: {ADVICE}"
            ))),
        }
    }

    /// Returns the current state as the source for a snapshot.
    pub(crate) fn snapshot_source(&self) -> Source {
        Source {
            view: self.replica.view(),
            last_applied: self.last_applied,
            membership: self.membership.clone(),
        }
    }

    /// Applies entries that are replayed at startup, which have no responders.
    pub(super) fn apply_old(&mut self, entries: Vec<Decoded>) {
        let mut chunk = Chunk::default();
        for entry in entries {
            self.add(&mut chunk, entry);
            if chunk.is_full() {
                self.apply_here(&mut chunk);
            }
        }
        self.apply_here(&mut chunk);
    }

    fn add(&mut self, chunk: &mut Chunk, entry: Decoded) {
        let log_id = entry.log_id;
        let zxid = self.shared.zxids.zxid(log_id.index);
        self.last_applied = Some(log_id);
        let mut configured = None;
        let command = match entry.payload {
            Payload::Command(command) => {
                chunk.on_command(entry.bytes);
                self.shared
                    .observer
                    .on_command(log_id.index, &command.action);
                if let Action::Marker { run, epoch } = command.action
                    && self.run.is_run(command.origin.connection.server, run)
                {
                    chunk.markers.push(epoch);
                }
                Some(command)
            }
            Payload::Membership(membership) => {
                configured = self.shared.observer.on_membership(&membership);
                self.membership = StoredMembership::new(Some(log_id), membership);
                None
            }
            Payload::Blank => None,
        };
        chunk.entries.push(CommittedEntry {
            zxid,
            term: log_id.committed_leader_id().term,
            command,
            configuration: configured,
        });
    }

    async fn apply_chunk(&mut self, chunk: &mut Chunk) -> io::Result<()> {
        if chunk.entries.is_empty() {
            return Ok(());
        }
        let afforded = self.replica.affordable.before_applying(chunk.bytes).await;
        afforded.map_err(|reason| io::Error::other(format!("{reason}: {}", DoesNotFit::ADVICE)))?;
        self.replica.pause().over().await;
        if !self.replica.takes_long(&chunk.entries, chunk.bytes) {
            self.apply_here(chunk);
            return Ok(());
        }
        let count = self.before_applying(chunk);
        let entries = std::mem::take(&mut chunk.entries);
        let apply = move |replica: &Replica| {
            let mut outcome = Outcome::default();
            replica.apply_entries(entries, &mut outcome);
            outcome
        };
        chunk.outcome = self.replica.in_pause(apply).await?;
        self.after_applying(chunk, count);
        Ok(())
    }

    fn apply_here(&self, chunk: &mut Chunk) {
        let count = self.before_applying(chunk);
        self.replica
            .apply_entries(chunk.entries.drain(..), &mut chunk.outcome);
        self.after_applying(chunk, count);
    }

    /// Notifies the observer and the pending proposals of a chunk. Returns its number of entries.
    fn before_applying(&self, chunk: &Chunk) -> u64 {
        self.shared
            .observer
            .on_applied(self.last_applied.map(|last| last.index));
        // No client waits for commands from an earlier run of this server.
        let is_ours = |origin: &Origin| self.run.proposed(origin.connection);
        let commands = chunk.entries.iter().flat_map(|entry| &entry.command);
        let origins = commands.map(|command| command.origin);
        self.shared.proposals.on_committed(origins.filter(is_ours));
        chunk.entries.len() as u64
    }

    fn after_applying(&self, chunk: &mut Chunk, count: u64) {
        let is_ours = |origin: &Origin| self.run.proposed(origin.connection);
        let outcome = &mut chunk.outcome;
        outcome.applied.retain(is_ours);
        self.shared.proposals.on_applied(&outcome.applied);
        outcome.void.retain(is_ours);
        if !outcome.void.is_empty() {
            let hopeless = self.shared.proposals.on_void(&outcome.void);
            self.replica.cut_those(&hopeless, Disconnect::SessionMoved);
        }
        if let Some(sizes) = chunk.sizes.take() {
            self.metrics.commands.note(sizes);
        }
        for epoch in chunk.markers.drain(..) {
            self.shared.proposals.on_marker(epoch);
        }
        for responder in chunk.responders.drain(..) {
            responder.send(());
        }
        self.log
            .note_applied(self.last_applied.map_or(0, |last| last.index + 1));
        self.shared.progress.on_applied(count, chunk.bytes);
        let stored = self.replica.inspect(State::footprint).stored_bytes;
        self.shared.progress.on_stored(stored);
        chunk.bytes = 0;
    }
}

/// Gives the library the newest snapshot on this disk, which `compaction` has written. The library
/// does not write snapshots itself, as any error would stop it, even a full disk.
///
/// Snapshots beyond the last applied entry, such as one just received from the leader, are
/// excluded: the library would consider such a snapshot installed, and never install it.
pub(crate) struct NewestSnapshot(SnapshotStore, u64);

impl RaftSnapshotBuilder<TypeConfig> for NewestSnapshot {
    type SnapshotData = SnapshotData;

    async fn build_snapshot(&mut self) -> Result<Snapshot, io::Error> {
        snapshot_io::newest_up_to(&self.0, self.1)
            .await?
            .ok_or_else(|| {
                io::Error::new(io::ErrorKind::NotFound, "no snapshot has been taken yet")
            })
    }
}

#[cfg(test)]
mod tests {
    use super::Chunk;

    #[test]
    fn chunk_is_full_once_it_reaches_the_byte_limit() {
        let mut chunk = Chunk::default();
        chunk.on_command(600_000);
        assert!(!chunk.is_full());
        chunk.on_command(600_000);
        assert!(chunk.is_full());
    }
}
