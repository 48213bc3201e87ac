//! Which zxid the entry at an index of the log has: `zxid = base + index`.
//!
//! Every entry uses one index and one zxid, so the base is constant. It only grows when a state is restored or
//! imported, so that zxids never go back.

use std::sync::atomic::{AtomicI64, Ordering::Relaxed};

use quorate_protocol::Zxid;
use quorate_state::State;

use crate::storage::snapshots::SnapshotFile;

/// The difference between a zxid and its index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ZxidBase(i64);

impl ZxidBase {
    /// That of the history that a snapshot belongs to.
    pub(crate) fn of_snapshot(snapshot: &SnapshotFile) -> Option<Self> {
        let zxid = quorate_state::last_zxid_of_snapshot(&mut snapshot.read().ok()?).ok()?;
        let index = snapshot.info().last.map_or(0, |last| last.index);
        Some(Self(zxid.0.checked_sub_unsigned(index)?))
    }

    /// For a state whose last entry was `index`.
    pub(crate) fn after(state: &State, index: u64) -> Self {
        Self(state.last_zxid().0.saturating_sub_unsigned(index))
    }

    /// For a log whose index 0 has this zxid.
    pub fn new(zxid_of_0: i64) -> Self {
        Self(zxid_of_0)
    }

    /// The zxid of the entry at an index.
    pub fn zxid(self, index: u64) -> Zxid {
        Zxid(self.0.saturating_add_unsigned(index))
    }
}

/// The base of a running server, whose state a snapshot of another server may replace.
#[derive(Debug)]
pub(crate) struct Zxids(AtomicI64);

impl Zxids {
    pub(crate) fn new(base: ZxidBase) -> Self {
        Self(AtomicI64::new(base.0))
    }

    pub(crate) fn rebase(&self, base: ZxidBase) {
        self.0.store(base.0, Relaxed);
    }

    /// The zxid of the entry at an index.
    pub(crate) fn zxid(&self, index: u64) -> Zxid {
        ZxidBase(self.0.load(Relaxed)).zxid(index)
    }
}
