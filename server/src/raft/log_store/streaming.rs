//! Streams committed entries to the applier without holding them all in memory.
//!
//! The Raft library collects a whole stream before it applies the first entry, and a new leader commits a backlog of any size
//! in one step. So a long stream ends in *placeholders*, for which the applier reads the log itself. A placeholder stands for
//! all entries up to its own that were not streamed yet. They stay in the log until then, because the library purges only what
//! an applied snapshot covers.

use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::vec::IntoIter;

use bytes::Bytes;

use super::{STREAM_BYTES_MAX, read, to_log_id};
use crate::raft::ADVICE;
use crate::raft::types::{Entry, EntryPayload, LogId, Proposal};
use crate::storage::log::Log;

/// The bytes of commands in a stream before its placeholders.
const PREFETCHED_BYTES_MAX: usize = 1 << 20;
/// The placeholders also begin at a command that is larger than this: the library reads up to 1,024 entries ahead, in any
/// number of streams, and keeps them while the applier waits for memory.
const PREFETCHED_COMMAND_BYTES_MAX: usize = 2 << 10;
/// With more entries of earlier terms than this, one placeholder stands for them all. The others get one each, because the
/// library responds to a proposal only if its entry is in the stream. If a former leader still awaits such a response, the
/// library drops it and the later ones of that stream. Only membership changes await one, and they are retried.
const OLD_PLACEHOLDERS_MAX: u64 = 16_384;

/// The position of a stream.
pub(super) struct Cursor {
    log: Arc<Log>,
    left: Range<u64>,
    fetched: IntoIter<Entry>,
    /// The bytes of commands that may still be read.
    bytes_left: usize,
    uses_placeholders: bool,
}

impl Cursor {
    pub(super) fn new(log: &Arc<Log>, range: Range<u64>, uses_placeholders: bool) -> Self {
        Self {
            log: Arc::clone(log),
            left: range,
            fetched: IntoIter::default(),
            bytes_left: match uses_placeholders {
                true => PREFETCHED_BYTES_MAX,
                false => usize::MAX,
            },
            uses_placeholders,
        }
    }

    pub(super) async fn advance(cursor: Option<Self>) -> Option<(io::Result<Entry>, Option<Self>)> {
        let mut cursor = cursor.filter(|it| !it.left.is_empty())?;
        if cursor.fetched.len() == 0 && cursor.bytes_left > 0 {
            let Range { start, end } = cursor.left;
            // The library reads ahead, and earlier placeholders still need their entries. The applier reports its own progress.
            if !cursor.uses_placeholders {
                cursor.log.note_applied(start);
            }
            match read(cursor.log.find(start, end, STREAM_BYTES_MAX)).await {
                Ok(entries) if entries.is_empty() => return None,
                Ok(entries) => cursor.fetched = entries.into_iter(),
                Err(error) => return Some((Err(error), None)),
            }
        }
        let is_large = |it: &Entry| command_bytes(it) > PREFETCHED_COMMAND_BYTES_MAX;
        if cursor.uses_placeholders && cursor.fetched.as_slice().first().is_some_and(is_large) {
            (cursor.fetched, cursor.bytes_left) = (IntoIter::default(), 0);
        }
        let entry = cursor.fetched.next().or_else(|| cursor.placeholder())?;
        cursor.left.start = entry.log_id.index + 1;
        cursor.bytes_left = cursor.bytes_left.saturating_sub(command_bytes(&entry));
        Some((Ok(entry), Some(cursor)))
    }

    fn placeholder(&self) -> Option<Entry> {
        let Range { start, end } = self.left;
        let distant = start.saturating_add(OLD_PLACEHOLDERS_MAX)..end - 1;
        let term_ends = (!distant.is_empty()).then(|| self.log.term_ends());
        let old = term_ends.into_iter().flatten();
        let last_old = old.rev().find(|it| distant.contains(&it.index));
        Some(Entry {
            log_id: to_log_id(last_old.or_else(|| self.log.id_at(start))?),
            payload: EntryPayload::Normal(Proposal(Bytes::new())),
        })
    }
}

fn command_bytes(entry: &Entry) -> usize {
    match &entry.payload {
        EntryPayload::Normal(command) => command.0.len(),
        _ => 0,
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
