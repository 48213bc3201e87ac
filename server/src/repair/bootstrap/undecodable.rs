//! Recovery from a log with intact entries whose contents cannot be decoded.
//!
//! A server stops at such an entry, and again after every restart. Earlier releases could commit one if a write was damaged
//! between two servers.

use bytes::Bytes;
use quorate_protocol::Zxid;
use serde::Serialize;

use crate::membership::bootstrap::contact::usage;
use crate::raft::log_store::KIND_BLANK;
use crate::repair::offline::ZxidBase;
use crate::repair::offline::contents::{self, Contents};
use crate::storage::log::LogEntry;

/// What a recovery does with a log entry that cannot be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum OnUndecodable {
    /// Leaves out that entry and all later ones.
    Stop,
    /// Leaves out only the entries that cannot be decoded.
    Skip,
}

/// The log entries that a recovery leaves out because of [`OnUndecodable`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct LeftOut {
    /// The zxids of the entries that cannot be decoded.
    pub undecodable: Vec<i64>,
    /// The number of intact entries after the first undecodable one that are left out.
    pub later_entries: u64,
    /// How many of those are writes of clients.
    pub later_writes: u64,
}

/// Removes entries from the end of `entries`, or replaces them with empty ones, so that all of them can be decoded.
pub(super) fn leave_out(
    entries: &mut Vec<LogEntry>,
    zxids: ZxidBase,
    policy: OnUndecodable,
) -> LeftOut {
    let (mut left_out, mut kept) = (LeftOut::default(), 0);
    for entry in entries.iter_mut() {
        let has_stopped = policy == OnUndecodable::Stop && !left_out.undecodable.is_empty();
        match contents::read(entry) {
            Err(_) => {
                let Zxid(zxid) = zxids.zxid(entry.id.index);
                left_out.undecodable.push(zxid);
                (entry.kind, entry.payload) = (KIND_BLANK, Bytes::new());
                kept += usize::from(policy == OnUndecodable::Skip);
            }
            Ok(contents) if has_stopped => {
                let is_write =
                    matches!(contents, Contents::Command(it) if usage::is_client_write(&it.action));
                left_out.later_entries += 1;
                left_out.later_writes += u64::from(is_write);
            }
            Ok(_) => kept += 1,
        }
    }
    entries.truncate(kept);
    left_out
}
