//! Chooses the zxid with which a server's data go to ZooKeeper.
//!
//! ZooKeeper elects the server with the highest zxid, and takes equal zxids for equal data. Quorate's zxids follow the log's
//! index alone, so a deposed leader's uncommitted entries would replace acknowledged writes. An export's zxid therefore orders
//! the servers as Raft does: by term, and then by index. Servers with equal data should still get equal zxids, because
//! ZooKeeper otherwise sends a snapshot, or fails to truncate a log that does not exist.

use quorate_protocol::Zxid;
use quorate_state::State;

use super::RecoveredData;
use crate::membership::bootstrap::rules::origin::{Kind, Origin};
use crate::repair::bootstrap::used_zxids::ZXIDS_LEFT_OUT;
use crate::repair::bootstrap::{first_zxid, is_prepared};
use crate::repair::offline::Folders;
use crate::repair::offline::contents::{self, Contents};
use crate::storage::StorageError;
use crate::storage::log::{EntryId, LogEntry};

/// More than the uncommitted entries that a deposed leader can have.
const ZXIDS_PER_RANK: i64 = 1 << 22;

/// Ranks a log that ends with `last`: twice the term of its last change.
///
/// Stopping the servers one by one leaves them with different numbers of new leaders' empty entries, so those do not count.
/// The exception follows a term that this log lacks. That term's leader may have competing entries, which the empty entry
/// has overruled (figure 8 of the Raft paper), so the log ranks just above them.
pub(super) fn rank(entries: &[LogEntry], last: EntryId) -> u64 {
    let mut term = last.term;
    let newest_first = entries.iter().rev();
    if entries.last().is_some_and(|it| it.id == last) {
        for (entry, before) in newest_first.clone().zip(newest_first.skip(1)) {
            if !matches!(contents::read(entry), Ok(Contents::Blank)) {
                break;
            }
            if term.saturating_sub(before.id.term) > 1 {
                return term.saturating_mul(2) - 1;
            }
            term = before.id.term;
        }
    }
    term.saturating_mul(2)
}

impl RecoveredData {
    /// The contents, with a zxid that lets ZooKeeper elect a server that has all acknowledged writes.
    pub fn into_zookeeper_state(self) -> State {
        let ranked = self.ranked_zxid();
        let mut state = self.state;
        state.skip(ranked);
        state
    }

    fn ranked_zxid(&self) -> Zxid {
        let gap = self.rank.cast_signed().saturating_mul(ZXIDS_PER_RANK);
        Zxid(self.last_change().0.saturating_add(gap))
    }

    /// Returns the lowest first zxid with which a new ensemble outranks the exports of the old one's other servers.
    ///
    /// The clock suffices unless the zxids are ahead of it, because it gains a term's worth in a second.
    pub(super) fn first_above_exports(&self, wall_ms: i64) -> Zxid {
        match self.state.last_zxid() > first_zxid(wall_ms) {
            true => Zxid(self.ranked_zxid().0.saturating_add(ZXIDS_LEFT_OUT)),
            false => Zxid::ZERO,
        }
    }

    /// Returns true if these data, which were read from `folders`, are a member's restored backup that has never run.
    ///
    /// # Errors
    ///
    /// The files cannot be read.
    pub fn is_unstarted_member(&self, folders: &Folders) -> Result<bool, StorageError> {
        let origin = folders.origin().and_then(Origin::from_stored);
        Ok(origin.is_some_and(|it| it.kind == Kind::Backup)
            && self.members.nodes().any(|(_, node)| !node.line.is_empty())
            && is_prepared(folders)?)
    }

    /// The highest zxid that a client can have seen. Every entry counts, such as a session or a refused request, except for
    /// the empty ones at the end.
    pub fn last_change(&self) -> Zxid {
        match self.last_change > Zxid::ZERO {
            true => self.last_change,
            false => self.state.last_zxid(),
        }
    }
}
