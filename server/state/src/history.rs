//! The last changes of the tree, for clients that have been away.
//!
//! Each server keeps as many as it is told to, so they are no part of digests or snapshots. Of a write there are all
//! changes or none.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use quorate_protocol::extension::{Changed, Changes, GetChanges};
use quorate_protocol::{Acl, EventType, Id, Perms, SessionId, ZnodePath, Zxid};

use crate::applied::{Change, ChangeKind};
use crate::error::OpError;
use crate::read::{PAGE_BYTES_MAX, Reader};
use crate::state::State;
use crate::tree::acl::permits;

/// One answer looks at so many changes, and at the rest of the last one's write: half a millisecond's work.
pub(crate) const LOOKED_AT_MAX: usize = 10_000;
/// An answer does not end within a write. One whose paths alone are more than this is refused: a client that takes
/// no frame of that size would lose its connection at each try.
const PATH_BYTES_MAX: usize = 4 << 20;

#[derive(Debug, Default)]
pub(crate) struct History {
    changes: VecDeque<(Zxid, Change)>,
    /// All changes after this write are there.
    oldest: Zxid,
    bytes: usize,
    bytes_max: usize,
    /// The first write of each run of changes by one author.
    authors: VecDeque<(Zxid, Option<Author>)>,
}

/// A session, and the identities that it had proved.
pub(crate) type Author = (SessionId, Arc<[Id]>);

/// Authors are known for this many runs of changes.
const AUTHORS_MAX: usize = 8_192;

impl History {
    /// The entry `zxid` has changed the tree. `author` is `None` unless it is a client's write.
    pub(crate) fn note_author(&mut self, zxid: Zxid, author: Option<Author>) {
        let key =
            |author: &Option<Author>| author.as_ref().map(|(session, ids)| (*session, ids.len()));
        if self.bytes_max == 0
            || self
                .authors
                .back()
                .is_some_and(|(_, last)| key(last) == key(&author))
        {
            return;
        }
        if self.authors.len() == AUTHORS_MAX {
            self.authors.pop_front();
        }
        self.authors.push_back((zxid, author));
    }

    /// The entry `zxid` has followed `last`, and made these changes.
    pub(crate) fn note(&mut self, last: Zxid, zxid: Zxid, changes: &[Change]) {
        if self.bytes_max == 0 {
            self.oldest = zxid;
            return;
        }
        // After a recovery zxids skip those that clients may have seen in a history that is lost.
        if zxid.0 != last.0.wrapping_add(1) {
            (self.oldest, self.bytes) = (Zxid(zxid.0.saturating_sub(1)), 0);
            self.changes.clear();
        }
        for change in changes {
            self.bytes += bytes_of(change);
            self.changes.push_back((zxid, change.clone()));
            self.forget_beyond(self.bytes_max);
        }
    }

    /// Drops the changes of the oldest writes until the rest takes at most `bytes_max`.
    fn forget_beyond(&mut self, bytes_max: usize) {
        while let Some((first, change)) = self.changes.front()
            && (self.bytes > bytes_max || *first <= self.oldest)
        {
            (self.oldest, self.bytes) = (*first, self.bytes - bytes_of(change));
            self.changes.pop_front();
        }
    }
}

/// What it keeps from being freed, at most.
fn bytes_of(change: &Change) -> usize {
    let of_acl = |acl: &[Acl]| match acl {
        [only] => only.id().id.len(),
        all => all.iter().map(|entry| 96 + entry.id().id.len()).sum(),
    };
    100 + change.path.len() + of_acl(&change.acl) + of_acl(&change.parent_acl)
}

impl State {
    /// Returns the session and the identities of the client that made the recent change `zxid`. `None` if that is no longer
    /// known, or if the end of a session or the server made it.
    pub fn author_of(&self, zxid: Zxid) -> Option<(SessionId, &[Id])> {
        let authors = &self.history.authors;
        let run = authors
            .partition_point(|(first, _)| *first <= zxid)
            .checked_sub(1)?;
        authors[run]
            .1
            .as_ref()
            .map(|(session, identities)| (*session, &**identities))
    }

    /// Keeps changes from now on, in about so many bytes.
    pub fn keep_history(&mut self, bytes_max: usize) {
        self.history = History {
            oldest: self.last_zxid,
            bytes_max,
            ..History::default()
        };
    }

    /// An estimate of the memory that the change history takes.
    pub fn history_bytes(&self) -> usize {
        self.history.bytes
    }

    /// Frees the oldest changes beyond `bytes`. The history grows to its usual size again afterwards.
    pub fn shorten_history(&mut self, bytes: usize) {
        self.history.forget_beyond(bytes);
        self.history.changes.shrink_to_fit();
    }

    /// What a watch of the reader's would have been told.
    pub(crate) fn changes(
        &self,
        asked: &GetChanges,
        reader: &Reader<'_>,
        bytes_max: usize,
    ) -> Result<Changes, OpError> {
        if ZnodePath::check(&asked.path).is_err() || asked.since > self.last_zxid {
            return Err(OpError::BadArguments);
        }
        let History {
            changes, oldest, ..
        } = &self.history;
        let mut answer = Changes {
            oldest: *oldest,
            up_to: asked.since,
            more: true,
            changes: Vec::new(),
        };
        if asked.since < *oldest {
            return Ok(answer);
        }
        let first = changes.partition_point(|(zxid, _)| *zxid <= asked.since);
        let (mut bytes, mut path_bytes) = (0, 0);
        // Which change has the data of a path.
        let mut with_data = BTreeMap::new();
        for (count, (zxid, change)) in changes.range(first..).enumerate() {
            let is_full = count >= LOOKED_AT_MAX || bytes >= PAGE_BYTES_MAX.min(bytes_max) / 2;
            if is_full && *zxid > answer.up_to && count > 0 {
                return Ok(answer);
            }
            answer.up_to = *zxid;
            let may_read = |acl| reader.skip_acl || permits(acl, Perms::READ, reader.identities);
            if !deciding_acl(asked, change).is_some_and(may_read) {
                continue;
            }
            let found = asked.with_data.then(|| self.readable(&change.path, reader));
            let found = found
                .and_then(Result::ok)
                .filter(|(_, it)| it.mzxid == zxid.0);
            let found = found.filter(|_| change.kind != ChangeKind::Deleted);
            let mut znode = Vec::new();
            if let Some((id, found)) = found {
                znode = match with_data.insert(&*change.path, answer.changes.len()) {
                    Some(earlier) => std::mem::take(&mut answer.changes[earlier].znode),
                    None => {
                        bytes += 72 + found.data_len();
                        let stat = self.tree.nodes().stat_of(id, &found);
                        vec![(found.data.map(Bytes::copy_from_slice), stat)]
                    }
                };
            }
            bytes += 20 + change.path.len();
            path_bytes += 20 + change.path.len();
            if bytes > bytes_max || path_bytes > PATH_BYTES_MAX {
                return Err(OpError::AnswerTooLarge);
            }
            let event = match change.kind {
                ChangeKind::Created => EventType::NodeCreated,
                ChangeKind::Deleted => EventType::NodeDeleted,
                ChangeKind::DataChanged => EventType::NodeDataChanged,
            };
            answer.changes.push(Changed {
                zxid: *zxid,
                event_type: event.code(),
                path: change.path.to_string(),
                znode,
            });
        }
        (answer.up_to, answer.more) = (self.last_zxid, false);
        Ok(answer)
    }
}

/// The ACL that says who may hear of a change; `None` if it is not asked for.
fn deciding_acl<'a>(asked: &GetChanges, change: &'a Change) -> Option<&'a [Acl]> {
    if *change.path == *asked.path {
        return Some(&change.acl);
    }
    let rest = change.path.strip_prefix(asked.path.trim_end_matches('/'))?;
    let below = rest.strip_prefix('/')?;
    match asked.recursive {
        true => Some(&change.acl),
        false if change.kind == ChangeKind::DataChanged || below.contains('/') => None,
        false => Some(&change.parent_acl),
    }
}
