//! A history as lines of JSON, one record each, so that a long run can write it as it goes and a
//! person can search it.

use std::io::{self, BufRead, Write};
use std::iter::once;

use serde::{Deserialize, Serialize};

use super::{
    DigestAt, Fault, FinalTree, Grant, GuardedWrite, Header, History, LogEntry, Operation,
    SessionRecord, WatchEvent,
};

/// One line, as it is read.
#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
enum Line {
    Header(Header),
    Operation(Operation),
    Event(WatchEvent),
    Session(SessionRecord),
    Fault(Fault),
    Mark(String, u64),
    Grant(Grant),
    Guarded(GuardedWrite),
    Digest(DigestAt),
    Tree(FinalTree),
    /// The log begins, even if it has no entry.
    Log,
    Entry(LogEntry),
}

/// The same as it is written, without copies.
#[derive(Serialize)]
#[serde(rename_all = "snake_case")]
enum LineRef<'a> {
    Header(&'a Header),
    Operation(&'a Operation),
    Event(&'a WatchEvent),
    Session(&'a SessionRecord),
    Fault(&'a Fault),
    Mark(&'a str, u64),
    Grant(&'a Grant),
    Guarded(&'a GuardedWrite),
    Digest(&'a DigestAt),
    Tree(&'a FinalTree),
    Log,
    Entry(&'a LogEntry),
}

/// A history that cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    #[error("line {line} is no record of a history ({source}): record it again with this version")]
    Line {
        line: usize,
        source: serde_json::Error,
    },
    #[error("the history cannot be read: {0}")]
    Io(#[from] io::Error),
}

impl History {
    /// Reads lines of JSON; empty lines are passed over.
    ///
    /// # Errors
    ///
    /// [`ReadError`]: which line is wrong.
    pub fn read_from(from: impl BufRead) -> Result<Self, ReadError> {
        let mut history = Self::default();
        for (index, line) in from.lines().enumerate() {
            let line = line?;
            if line.trim().is_empty() {
                continue;
            }
            let record = serde_json::from_str(&line).map_err(|source| ReadError::Line {
                line: index + 1,
                source,
            })?;
            history.take(record);
        }
        Ok(history)
    }

    fn take(&mut self, line: Line) {
        match line {
            Line::Header(header) => self.header = header,
            Line::Operation(operation) => self.operations.push(operation),
            Line::Event(event) => self.events.push(event),
            Line::Session(session) => self.sessions.push(session),
            Line::Fault(fault) => self.faults.push(fault),
            Line::Mark(name, count) => *self.marks.entry(name).or_default() += count,
            Line::Grant(grant) => self.grants.push(grant),
            Line::Guarded(write) => self.guarded.push(write),
            Line::Digest(digest) => self.digests.push(digest),
            Line::Tree(tree) => self.trees.push(tree),
            Line::Log => {
                self.log.get_or_insert_default();
            }
            Line::Entry(entry) => self.log.get_or_insert_default().entries.push(entry),
        }
    }

    /// Writes what [`History::read_from`] reads.
    ///
    /// # Errors
    ///
    /// Those of `to`.
    pub fn write_to(&self, mut to: impl Write) -> io::Result<()> {
        let marks = self.marks.iter();
        let log = self.log.iter().flat_map(|log| {
            let entries = log.entries.iter().map(LineRef::Entry);
            once(LineRef::Log).chain(entries)
        });
        let mut lines = once(LineRef::Header(&self.header))
            .chain(self.operations.iter().map(LineRef::Operation))
            .chain(self.events.iter().map(LineRef::Event))
            .chain(self.sessions.iter().map(LineRef::Session))
            .chain(self.faults.iter().map(LineRef::Fault))
            .chain(marks.map(|(name, count)| LineRef::Mark(name, *count)))
            .chain(self.grants.iter().map(LineRef::Grant))
            .chain(self.guarded.iter().map(LineRef::Guarded))
            .chain(self.digests.iter().map(LineRef::Digest))
            .chain(self.trees.iter().map(LineRef::Tree))
            .chain(log);
        lines.try_for_each(|line| {
            serde_json::to_writer(&mut to, &line)?;
            to.write_all(b"\n")
        })?;
        to.flush()
    }

    /// How often a rare state was reached counts one more.
    pub fn mark(&mut self, name: &str) {
        match self.marks.get_mut(name) {
            Some(count) => *count += 1,
            None => {
                self.marks.insert(name.to_owned(), 1);
            }
        }
    }
}
