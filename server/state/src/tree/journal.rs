//! The undo journal, which rolls back a multi without copying the tree.
//!
//! While a journal is open, removed znodes and replaced records keep their memory. A rollback
//! restores them in reverse order; a commit frees them.

use super::heap::RecordId;
use super::nodes::{ChildList, NodeId};
use super::{DataTree, Quotas, Totals};

/// The edits of a multi so far.
#[derive(Debug)]
pub(super) struct Journal {
    undo: Vec<Undo>,
    totals: Totals,
    /// Shared with the tree, and copied only if the multi changes a quota.
    quotas: Quotas,
}

/// The information needed to undo one edit. The totals and the digest are restored as a whole.
#[derive(Debug)]
pub(super) enum Undo {
    Inserted {
        id: NodeId,
        /// `None` if the parent had no child list before.
        parent_before: Option<ChildList>,
    },
    Removed {
        id: NodeId,
        was_first: bool,
        parent_before: ChildList,
    },
    Rewritten {
        id: NodeId,
        record: RecordId,
    },
    Counted {
        id: NodeId,
        /// `None` if the znode had no child list before.
        before: Option<ChildList>,
    },
}

impl DataTree {
    /// Opens the journal, so that subsequent edits can be undone.
    pub(super) fn begin(&mut self) {
        debug_assert!(self.journal.is_none(), "a multi holds no multi");
        self.journal = Some(Journal {
            undo: Vec::new(),
            totals: self.totals,
            quotas: self.quotas.clone(),
        });
    }

    pub(super) fn note(&mut self, undo: impl FnOnce() -> Undo) {
        if let Some(journal) = &mut self.journal {
            journal.undo.push(undo());
        }
    }

    /// Keeps the edits since [`Self::begin`].
    pub(super) fn commit(&mut self) {
        let journal = self.journal.take().expect("a multi has begun");
        for undo in journal.undo {
            match undo {
                Undo::Inserted { .. } | Undo::Counted { .. } => {}
                Undo::Removed { id, .. } => self.release(id),
                Undo::Rewritten { record, .. } => self.free_record(record),
            }
        }
    }

    /// Undoes the edits since [`Self::begin`].
    pub(super) fn roll_back(&mut self) {
        let journal = self.journal.take().expect("a multi has begun");
        for undo in journal.undo.into_iter().rev() {
            match undo {
                Undo::Inserted { id, parent_before } => self.undo_insert(id, parent_before),
                Undo::Removed {
                    id,
                    was_first,
                    parent_before,
                } => self.undo_remove(id, was_first, parent_before),
                Undo::Rewritten { id, record } => self.undo_rewrite(id, record),
                Undo::Counted { id, before } => self.undo_count(id, before),
            }
        }
        self.totals = journal.totals;
        self.quotas = journal.quotas;
    }
}
