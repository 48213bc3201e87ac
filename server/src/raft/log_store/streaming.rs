//! Streams committed entries to the applier without holding them all in memory.
//!
//! The Raft library collects a whole stream before it applies the first entry, and a new leader commits a backlog of any size
//! in one step. So the later commands of a long stream are *placeholders*, for which the applier reads the log itself.
//! A placeholder stands for all entries up to its own that were not streamed yet. They stay in the log until then, because the
//! library purges only what an applied snapshot covers.

use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::vec::IntoIter;

use bytes::Bytes;

use super::{STREAM_BYTES_MAX, read};
use crate::raft::ADVICE;
use crate::raft::types::{Entry, EntryPayload, LogId, Proposal};
use crate::storage::log::Log;

/// The bytes of commands in a stream before its placeholders.
const PREFETCHED_BYTES_MAX: usize = 1 << 20;
/// The placeholders also begin at a command that is larger than this: the library reads up to 1,024 entries ahead, in any
/// number of streams, and keeps them while the applier waits for memory.
const PREFETCHED_COMMAND_BYTES_MAX: usize = 2 << 10;
/// Beyond this many entries, consecutive commands of earlier terms share a placeholder. The others get one each, because the
/// library responds to a proposal only if its entry is in the stream. A former leader that still awaits such a response loses it,
/// and the later ones of that stream.
const UNSHARED_ENTRIES: u64 = 16_384;

/// The position of a stream.
pub(super) struct Cursor {
    log: Arc<Log>,
    left: Range<u64>,
    shared_from: u64,
    fetched: IntoIter<Entry>,
    /// The bytes of commands that may still be streamed whole.
    bytes_left: usize,
    uses_placeholders: bool,
}

impl Cursor {
    pub(super) fn new(log: &Arc<Log>, range: Range<u64>, uses_placeholders: bool) -> Self {
        Self {
            log: Arc::clone(log),
            shared_from: range.start.saturating_add(UNSHARED_ENTRIES),
            left: range,
            fetched: IntoIter::default(),
            bytes_left: PREFETCHED_BYTES_MAX,
            uses_placeholders,
        }
    }

    pub(super) async fn advance(cursor: Option<Self>) -> Option<(io::Result<Entry>, Option<Self>)> {
        let mut cursor = cursor?;
        let entry = cursor.next().await.transpose()?;
        let rest = entry.is_ok().then_some(cursor);
        Some((entry, rest))
    }

    /// Every entry is read, because only commands may become placeholders: the library itself needs the memberships.
    async fn next(&mut self) -> io::Result<Option<Entry>> {
        loop {
            if self.fetched.len() == 0 && !self.left.is_empty() {
                let Range { start, end } = self.left;
                // With placeholders, earlier streams still need their entries. The applier then reports its own progress.
                if !self.uses_placeholders {
                    self.log.note_applied(start);
                }
                self.fetched = read(self.log.find(start, end, STREAM_BYTES_MAX))
                    .await?
                    .into_iter();
            }
            let Some(mut entry) = self.fetched.next() else {
                return Ok(None);
            };
            self.left.start = entry.log_id.index + 1;
            let Some(bytes) = command_bytes(&entry).filter(|_| self.uses_placeholders) else {
                return Ok(Some(entry));
            };
            if bytes <= PREFETCHED_COMMAND_BYTES_MAX.min(self.bytes_left) {
                self.bytes_left -= bytes;
                return Ok(Some(entry));
            }
            // From here on, every command becomes a placeholder, so one follows each entry that is left out.
            self.bytes_left = 0;
            if !self.shares_next_placeholder(entry.log_id) {
                entry.payload = EntryPayload::Normal(Proposal(Bytes::new()));
                return Ok(Some(entry));
            }
        }
    }

    fn shares_next_placeholder(&self, id: LogId) -> bool {
        let last_term = || Some(self.log.id_at(self.left.end - 1)?.term);
        id.index >= self.shared_from
            && self
                .fetched
                .as_slice()
                .first()
                .and_then(command_bytes)
                .is_some()
            && Some(id.leader_id.term) < last_term()
    }
}

/// Returns `None` for an entry that is not a command.
fn command_bytes(entry: &Entry) -> Option<usize> {
    match &entry.payload {
        EntryPayload::Normal(command) => Some(command.0.len()),
        _ => None,
    }
}

/// No real command is empty.
pub(in crate::raft) fn is_placeholder(entry: &Entry) -> bool {
    matches!(&entry.payload, EntryPayload::Normal(command) if command.0.is_empty())
}

/// Reads the entries that the placeholders of one call of `apply` stand for, in pieces.
#[derive(Default)]
pub(in crate::raft) struct Refill {
    fetched: IntoIter<Entry>,
}

impl Refill {
    /// Returns the entry at `index`, which must not be after `placeholder`.
    ///
    /// # Errors
    ///
    /// The log cannot be read, or does not have that entry.
    pub(in crate::raft) async fn read(
        &mut self,
        log: &Log,
        index: u64,
        placeholder: LogId,
    ) -> io::Result<Entry> {
        // The library joins streams, so entries that were fetched here may have arrived whole since.
        let mut entry = self.fetched.find(|it| it.log_id.index >= index);
        if entry.is_none() {
            let piece = log.find(index, u64::MAX, STREAM_BYTES_MAX);
            self.fetched = read(piece).await?.into_iter();
            entry = self.fetched.next();
        }
        let is_expected = |it: &Entry| {
            it.log_id.index == index && (index < placeholder.index || it.log_id == placeholder)
        };
        entry.filter(is_expected).ok_or_else(|| {
            io::Error::other(format!(
                "the log lacks the committed entry at index {index}: {ADVICE}"
            ))
        })
    }
}
