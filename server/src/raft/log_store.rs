//! The Raft library's access to the log: [`RaftLogStorage`] and [`RaftLogReader`] for [`Log`].
//!
//! This module translates entries, and refuses to truncate committed entries or to lower the term.
//! The log itself tracks durability and write order. An append returns once its entries are
//! readable, and the Raft library is notified when they are durable. Only saving a vote waits for
//! the disk. Truncations, purges and commit marks are queued in the same order. Entries in memory
//! are read directly, and others on a blocking thread.

pub(super) mod streaming;

use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds, RangeInclusive};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

use bytes::Bytes;
use futures_util::{Stream, stream};
use openraft::storage::{LogState, RaftLogReader, RaftLogStorage};
use openraft::{EntryPayload as Payload, OptionalSend};
use tokio::sync::oneshot;

use self::streaming::Cursor;
use super::ADVICE;
use super::types::{
    CommittedLeaderId, Entry, IOFlushed, LeaderId, LogId, Membership, Proposal, TypeConfig, Vote,
};
use crate::storage::StorageError;
use crate::storage::log::{Completion, EntryId, Log, LogEntry, Reader, SavedVote, Selection};

/// Bytes in one append request. The Raft library's configuration limits only the number of entries, which
/// would allow hundreds of megabytes.
pub(super) const REPLICATION_BYTES_MAX: usize = 1 << 20;
/// Bytes that the applier reads at a time, so that the lock is held briefly.
const STREAM_BYTES_MAX: usize = 256 << 10;

/// Payload kinds. They are stored, so numbers must not change.
pub(crate) const KIND_BLANK: u8 = 0;
const KIND_NORMAL: u8 = 1;
const KIND_MEMBERSHIP: u8 = 2;

/// The log in the Raft library's form. Clones share it.
#[derive(Debug)]
pub struct LogStore {
    log: Arc<Log>,
    /// This clone's read position, if it replicates to a follower.
    reader: Option<Reader>,
    /// See [`LogStore::set_omits_commands`].
    omits_commands: Arc<AtomicBool>,
    /// See [`LogStore::use_placeholders`].
    uses_placeholders: bool,
}

impl Clone for LogStore {
    fn clone(&self) -> Self {
        let mut clone = Self::new(Arc::clone(&self.log));
        clone.omits_commands = Arc::clone(&self.omits_commands);
        clone.uses_placeholders = self.uses_placeholders;
        clone
    }
}

impl LogStore {
    /// Wraps a log for the Raft library.
    pub fn new(log: Arc<Log>) -> LogStore {
        LogStore {
            log,
            reader: None,
            omits_commands: Arc::default(),
            uses_placeholders: false,
        }
    }

    /// Makes a long `entries_stream` end in placeholders, which the applier replaces: see [`streaming`].
    pub(super) fn use_placeholders(&mut self) {
        self.uses_placeholders = true;
    }

    /// Makes `try_get_log_entries` of all clones return commands as blank entries. At startup, the library searches the
    /// unapplied entries for memberships, 64 at a time, whose commands may not fit into memory together. It must have nothing
    /// to apply meanwhile.
    pub(super) fn set_omits_commands(&self, omits: bool) {
        self.omits_commands.store(omits, SeqCst);
    }

    /// Returns the underlying log.
    pub fn log(&self) -> &Arc<Log> {
        &self.log
    }
}

/// Notifies the Raft library that everything up to a point is durable.
struct Flushed(IOFlushed);

impl Completion for Flushed {
    fn complete(self: Box<Self>, result: Result<(), StorageError>) {
        self.0.io_completed(result.map_err(Into::into));
    }

    fn is_watermark(&self) -> bool {
        matches!(self.0, IOFlushed::Notify(_))
    }
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = LogStore;

    async fn get_log_state(&mut self) -> Result<LogState<TypeConfig>, io::Error> {
        let state = self.log.state();
        Ok(LogState {
            last_purged_log_id: state.purged.map(to_log_id),
            last_log_id: state.last.map(to_log_id),
        })
    }

    async fn get_log_reader(&mut self) -> LogStore {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), io::Error> {
        let vote = SavedVote {
            term: vote.leader_id.term,
            server: vote.leader_id.voted_for,
            committed: vote.committed,
        };
        if let Some(saved) = self.log.state().vote.filter(|saved| saved.term > vote.term) {
            let (from, to) = (saved.term, vote.term);
            return Err(io::Error::other(format!(
                "the term would go back from {from} to {to}: {ADVICE}"
            )));
        }
        // Raft needs only the term and the candidate on disk, and the library is blocked while this
        // call waits. So do not wait for an update that only records that the candidate has won.
        // That update reaches the disk before any of the new leader's entries.
        let only_won = self.log.state().vote.is_some_and(|saved| {
            (saved.term, saved.server) == (vote.term, vote.server) && vote.committed
        });
        let (done, durable) = oneshot::channel();
        let completion = move |result| {
            // The Raft library may be gone by now.
            done.send(result).ok();
        };
        self.log.save_vote(vote, Box::new(completion))?;
        if !only_won {
            durable.await.unwrap_or(Err(StorageError::Closed))?;
        }
        Ok(())
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> Result<(), io::Error> {
        Ok(self.log.save_committed(committed.map(to_entry_id))?)
    }

    async fn read_committed(&mut self) -> Result<Option<LogId>, io::Error> {
        Ok(self.log.state().committed.map(to_log_id))
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        self.log.wait_for_room().await?;
        let mut failure = None;
        let entries = entries
            .into_iter()
            .map_while(|entry| match to_log_entry(entry) {
                Ok(entry) => Some(entry),
                Err(error) => {
                    failure = Some(error);
                    None
                }
            });
        self.log.append(entries, Box::new(Flushed(callback)))?;
        failure.map_or(Ok(()), Err)
    }

    async fn truncate_after(&mut self, last_log_id: Option<LogId>) -> Result<(), io::Error> {
        let keep = last_log_id.map(to_entry_id);
        let committed = self.log.state().committed.map(|it| it.index);
        if let Some(index) = committed.filter(|_| committed > keep.map(|it| it.index)) {
            let text =
                format!("committed entries up to index {index} would be truncated: {ADVICE}");
            return Err(io::Error::other(text));
        }
        Ok(self.log.truncate_after(keep)?)
    }

    async fn purge(&mut self, log_id: LogId) -> Result<(), io::Error> {
        Ok(self.log.purge(to_entry_id(log_id))?)
    }
}

impl RaftLogReader<TypeConfig> for LogStore {
    async fn try_get_log_entries<RB>(&mut self, range: RB) -> Result<Vec<Entry>, io::Error>
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let (mut next, end) = bounds(&range);
        if !self.omits_commands.load(SeqCst) {
            return read(self.log.find(next, end, usize::MAX)).await;
        }
        let mut entries = Vec::new();
        while next < end {
            let piece = read(self.log.find(next, end, STREAM_BYTES_MAX)).await?;
            let Some(last) = piece.last() else {
                break;
            };
            next = last.log_id.index + 1;
            for mut entry in piece {
                if matches!(entry.payload, Payload::Normal(_)) {
                    entry.payload = Payload::Blank;
                }
                entries.push(entry);
            }
        }
        Ok(entries)
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, io::Error> {
        Ok(self.log.state().vote.map(to_vote))
    }

    async fn limited_get_log_entries(
        &mut self,
        start: u64,
        end: u64,
    ) -> Result<Vec<Entry>, io::Error> {
        match &self.reader {
            Some(reader) => reader.move_to(start),
            None => self.reader = Some(Reader::new(Arc::clone(&self.log), start)),
        }
        let entries = read(self.log.find(start, end, REPLICATION_BYTES_MAX)).await?;
        // The Raft library assumes that the first entry has index `start`, even if that entry has
        // been purged since.
        let begins_there = entries
            .first()
            .is_some_and(|first| first.log_id.index == start);
        Ok(if begins_there { entries } else { Vec::new() })
    }

    /// Yields the entries that are in the log now. Stops at its end or at a missing entry. Yielded
    /// entries count as applied.
    async fn entries_stream<RB>(
        &mut self,
        range: RB,
    ) -> impl Stream<Item = Result<Entry, io::Error>> + OptionalSend
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let (start, end) = bounds(&range);
        let cursor = Cursor::new(&self.log, start..end, self.uses_placeholders);
        Box::pin(stream::unfold(Some(cursor), Cursor::advance))
    }

    async fn get_key_log_ids(
        &mut self,
        range: RangeInclusive<LogId>,
    ) -> Result<Vec<LogId>, io::Error> {
        // Return the last id of each term in the range, as openraft's default implementation and
        // test suite do, although the trait's documentation says the first.
        let (first, last) = range.into_inner();
        let ends = self.log.term_ends().into_iter().map(to_log_id);
        let mut ids: Vec<LogId> = ends
            .filter(|id| id.index >= first.index && id.index < last.index)
            .collect();
        ids.push(last);
        Ok(ids)
    }
}

/// Reads entries without blocking the task.
pub(crate) async fn read(selection: Selection) -> Result<Vec<Entry>, io::Error> {
    let entries = if selection.is_in_memory() {
        selection.read()?
    } else {
        let read = crate::system::tasks::blocking(move || selection.read());
        read.await??
    };
    entries.into_iter().map(to_entry).collect()
}

fn bounds(range: &impl RangeBounds<u64>) -> (u64, u64) {
    let start = match range.start_bound() {
        Bound::Included(index) => *index,
        Bound::Excluded(index) => index.saturating_add(1),
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(index) => index.saturating_add(1),
        Bound::Excluded(index) => *index,
        Bound::Unbounded => u64::MAX,
    };
    (start, end)
}

pub(crate) fn to_log_id(id: EntryId) -> LogId {
    LogId {
        leader_id: CommittedLeaderId::from(id.term),
        index: id.index,
    }
}

pub(crate) fn to_entry_id(id: LogId) -> EntryId {
    EntryId {
        term: id.leader_id.term,
        index: id.index,
    }
}

fn to_vote(vote: SavedVote) -> Vote {
    let leader_id = LeaderId {
        term: vote.term,
        voted_for: vote.server,
    };
    Vote {
        leader_id,
        committed: vote.committed,
    }
}

pub(super) fn to_log_entry(entry: Entry) -> Result<LogEntry, io::Error> {
    let id = to_entry_id(entry.log_id);
    let (kind, payload) = match entry.payload {
        Payload::Blank => (KIND_BLANK, Bytes::new()),
        Payload::Normal(Proposal(bytes)) => (KIND_NORMAL, bytes),
        Payload::Membership(membership) => {
            // With field names, as the Raft library may add fields to its memberships.
            let bytes = rmp_serde::to_vec_named(&membership).map_err(io::Error::other)?;
            (KIND_MEMBERSHIP, bytes.into())
        }
    };
    Ok(LogEntry { id, kind, payload })
}

pub(crate) fn to_entry(entry: LogEntry) -> Result<Entry, io::Error> {
    let payload = match entry.kind {
        KIND_BLANK => Payload::Blank,
        KIND_NORMAL => Payload::Normal(Proposal(entry.payload)),
        KIND_MEMBERSHIP => {
            let membership: Membership = rmp_serde::from_slice(&entry.payload)
                .map_err(|error| unreadable(entry.id, &error.to_string()))?;
            Payload::Membership(membership)
        }
        kind => return Err(unreadable(entry.id, &format!("unknown kind {kind}"))),
    };
    Ok(Entry {
        log_id: to_log_id(entry.id),
        payload,
    })
}

fn unreadable(id: EntryId, what: &str) -> io::Error {
    let text = format!(
        "entry {} of the log cannot be read: {what}; was it written by a later release?",
        id.index
    );
    io::Error::new(io::ErrorKind::InvalidData, text)
}

#[cfg(test)]
mod tests;
