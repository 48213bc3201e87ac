//! Replays a [`Timeline`] from its snapshots, with only the values of one scope in memory.

use std::io::{self, Read};

use quorate_protocol::Zxid;
use quorate_state::{Applied, Command, PartialState, Scope, SnapshotError, State};
use tokio_util::sync::CancellationToken;

use super::{Chain, HistoryError, Stamp, Timeline};
use crate::raft::snapshot_io;
use crate::raft::types::Membership;
use crate::repair::backup::SaveError;
use crate::repair::offline::contents::{self, Contents};
use crate::storage::log::LogEntry;
use crate::storage::snapshots::SnapshotFile;

/// Takes a command with its zxid and its encoded form, its result, and the state after it.
pub(super) type Show<'a> = &'a mut dyn FnMut(Zxid, &[u8], &Command, &Applied, &State);

/// A position in a history, and the state there.
pub(super) struct Cursor {
    pub(super) state: PartialState,
    pub(super) members: Membership,
    /// The timestamp of the last command that was replayed.
    pub(super) time_ms: Option<i64>,
    /// The index of the entry to apply next.
    pub(super) next: u64,
}

impl Cursor {
    fn at_birth(scope: &Scope) -> Self {
        Self {
            state: PartialState::new(scope),
            members: Membership::default(),
            time_ms: None,
            next: 0,
        }
    }
}

/// Fails once `stop` is cancelled. A snapshot can take more memory than its estimate.
struct StoppableReader<'a, R> {
    reader: R,
    stop: &'a CancellationToken,
}

impl<R: Read> Read for StoppableReader<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match self.stop.is_cancelled() {
            true => Err(io::Error::other("the replay was stopped")),
            false => self.reader.read(buffer),
        }
    }
}

impl Timeline {
    /// Returns the state after the entry at `index`. An older snapshot stands in for a damaged one.
    pub(super) fn seek(&self, index: u64, scope: &Scope) -> Result<Cursor, HistoryError> {
        self.seek_showing(index, scope, &mut |_, _, _, _, _| {})
    }

    /// Like [`Timeline::seek`], and shows the commands that it replays.
    pub(super) fn seek_showing(
        &self,
        index: u64,
        scope: &Scope,
        show: Show<'_>,
    ) -> Result<Cursor, HistoryError> {
        let (mut damage, mut start) = (None, None);
        for (last, file) in self.snapshots.iter().rev().filter(|it| it.0 <= index) {
            match self.load(*last, file, scope) {
                Err(error @ HistoryError::Storage(_)) => damage = damage.or(Some(error)),
                loaded => {
                    start = Some(loaded?);
                    break;
                }
            }
        }
        let birth = || self.begins_at_birth().then(|| Cursor::at_birth(scope));
        let Some(mut cursor) = start.or_else(birth) else {
            return Err(damage.unwrap_or_else(|| self.too_old()));
        };
        self.advance(&mut cursor, index, show)?;
        match cursor.next > index {
            true => Ok(cursor),
            false => Err(damage.unwrap_or_else(|| self.gap_after(cursor.next.saturating_sub(1)))),
        }
    }

    /// Applies the entries up to `index`, or up to a gap or the end of the history.
    pub(super) fn advance(
        &self,
        cursor: &mut Cursor,
        index: u64,
        show: Show<'_>,
    ) -> Result<(), HistoryError> {
        let mut entries = self.entries(cursor.next);
        while cursor.next <= index {
            match entries.next().transpose()? {
                Some(entry) if entry.id.index == cursor.next => self.apply(cursor, &entry, show)?,
                _ => break,
            }
        }
        Ok(())
    }

    /// Returns the state in the first readable snapshot beyond `cursor`, if there is one.
    pub(super) fn skip_gap(
        &self,
        cursor: Cursor,
        scope: &Scope,
    ) -> Result<Option<Cursor>, HistoryError> {
        let next = cursor.next;
        drop(cursor);
        for (last, file) in self.snapshots.iter().filter(|it| it.0 >= next) {
            if let Ok(loaded) = damage_of(self.load(*last, file, scope))? {
                return Ok(Some(loaded));
            }
        }
        Ok(None)
    }

    /// Replays the whole history. With `compares`, each snapshot is compared with the replayed state.
    pub fn replay_all(
        &self,
        scope: &Scope,
        compares: bool,
        show: Show<'_>,
    ) -> Result<Chain, HistoryError> {
        let (mut oldest, mut newest, mut entries, mut problems) = (None, None, 0, Vec::new());
        let mut show = |zxid: Zxid, stored: &[u8], command: &Command, applied: &_, state: &_| {
            let (zxid_number, time_ms) = (zxid.0, command.time_ms);
            newest = Some(Stamp {
                zxid: zxid_number,
                time_ms,
            });
            oldest = oldest.or(newest);
            show(zxid, stored, command, applied, state);
        };
        let mut cursor = self.begins_at_birth().then(|| Cursor::at_birth(scope));
        // Without a cursor, the first entry that could not be replayed.
        let mut gap_from = None;
        let snapshots = self
            .snapshots
            .iter()
            .map(|(last, file)| (*last, Some(file)));
        for (last, file) in snapshots.chain([(self.last_index(), None)]) {
            if let Some(mut at) = cursor.take() {
                let first = at.next;
                let advanced = self.advance(&mut at, last, &mut show);
                problems.extend(damage_of(advanced)?.err());
                entries += at.next - first;
                gap_from = (at.next <= last).then_some(at.next);
                cursor = gap_from.is_none().then_some(at);
            }
            let Some(file) = file else {
                break;
            };
            if let Some(at) = &cursor {
                if compares
                    && self.load(last, file, scope)?.state.state().digest()
                        != at.state.state().digest()
                {
                    let path = file.path().display();
                    problems.push(format!("the log does not lead to the state in {path}"));
                }
                continue;
            }
            match self.load(last, file, scope) {
                Err(error) if compares => return Err(error),
                loaded => match damage_of(loaded)? {
                    Ok(loaded) => cursor = Some(loaded),
                    Err(problem) => problems.push(problem),
                },
            }
            if let Some(from) = gap_from.take_if(|_| cursor.is_some()) {
                problems.push(self.gap_text(from, &format!("{:#x}", self.zxids.zxid(last).0)));
            }
        }
        problems.extend(gap_from.map(|from| self.gap_text(from, "the end")));
        Ok(Chain {
            oldest,
            newest,
            snapshots: self.snapshots.len(),
            entries,
            problems,
        })
    }

    fn gap_text(&self, from: u64, until: &str) -> String {
        let from = self.zxids.zxid(from).0;
        format!("gap: no moment from zxid {from:#x} to {until} can be read")
    }

    fn apply(
        &self,
        cursor: &mut Cursor,
        entry: &LogEntry,
        show: Show<'_>,
    ) -> Result<(), HistoryError> {
        let (index, zxid) = (entry.id.index, self.zxids.zxid(entry.id.index));
        match contents::read(entry)? {
            Contents::Command(command) => {
                let applied = match cursor.state.apply(zxid, (*command).clone()) {
                    Ok(applied) => applied,
                    Err(error) => return self.widen(cursor, &error.needed, entry, show),
                };
                cursor.time_ms = Some(command.time_ms);
                show(
                    zxid,
                    &entry.payload,
                    &command,
                    &applied,
                    cursor.state.state(),
                );
            }
            Contents::Membership { configuration, .. } => {
                cursor.members = contents::membership(entry)?.unwrap_or_default();
                cursor.state.pass(zxid, configuration.as_ref());
            }
            Contents::Blank => cursor.state.pass(zxid, None),
        }
        cursor.next = index + 1;
        match cursor.state.bytes() <= self.bytes_max {
            true => Ok(()),
            false => Err(self.too_large()),
        }
    }

    /// Replays again up to `entry`, which depends on values outside the cursor's scope, and applies it.
    fn widen(
        &self,
        cursor: &mut Cursor,
        scope: &Scope,
        entry: &LogEntry,
        show: Show<'_>,
    ) -> Result<(), HistoryError> {
        // The narrow state is freed first. Its loss must not pass for a gap, after which callers still use the cursor.
        cursor.state = PartialState::new(scope);
        let wider = self.seek(entry.id.index.saturating_sub(1), scope);
        *cursor = wider.map_err(|error| match error {
            HistoryError::Storage(error) => HistoryError::Source(error.into()),
            error => error,
        })?;
        self.apply(cursor, entry, show)
    }

    fn load(&self, last: u64, file: &SnapshotFile, scope: &Scope) -> Result<Cursor, HistoryError> {
        let members = snapshot_io::decode_membership(file)?;
        let mut reader = StoppableReader {
            reader: file.read()?,
            stop: &self.stop,
        };
        let state = PartialState::load(&mut reader, scope, self.bytes_max);
        let state = state.map_err(|error| match error {
            _ if self.stop.is_cancelled() => SaveError::Stopped.into(),
            SnapshotError::Io(error) if error.kind() == io::ErrorKind::OutOfMemory => {
                self.too_large()
            }
            error => snapshot_io::damaged(file, &error).into(),
        })?;
        Ok(Cursor {
            state,
            members: members.membership().clone(),
            time_ms: None,
            next: last + 1,
        })
    }

    pub(super) fn too_large(&self) -> HistoryError {
        HistoryError::TooLarge {
            bytes_max: self.bytes_max,
        }
    }
}

/// Separates a file that cannot be read, which only makes a gap, from errors that end a replay.
pub(super) fn damage_of<T>(
    result: Result<T, HistoryError>,
) -> Result<Result<T, String>, HistoryError> {
    match result {
        Err(HistoryError::Storage(error)) => Ok(Err(error.to_string())),
        result => result.map(Ok),
    }
}
