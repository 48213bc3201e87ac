//! Estimates how long a command takes to apply, so that a server can apply a long one on another thread.
//!
//! A *step* is about one lookup or change of a znode or key. No command depends on an estimate, so replicas need not agree on
//! them.

use quorate_protocol::extension::ExtendedWrite;
use quorate_protocol::multi::MultiOp;

use crate::command::{Action, Command, Write};
use crate::state::State;

impl State {
    /// Estimates the steps of a command beyond those that the size of its entry accounts for. Returns `None` if there are more
    /// than `steps_max`, which also bounds the work of the estimate.
    pub fn steps_to_apply(&self, command: &Command, steps_max: usize) -> Option<usize> {
        let steps = match &command.action {
            Action::CloseSession { session } | Action::ExpireSession { session, .. } => {
                self.ephemeral_count_of(*session)
            }
            Action::Write { write, .. } => self.steps_of_write(write, steps_max)?,
            Action::Reap { paths, .. } => paths.len(),
            Action::Kv(command) => match self.kv() {
                Some(store) => store.steps_to_apply(command, steps_max)?,
                None => 0,
            },
            Action::OpenSession { .. }
            | Action::AttachSession { .. }
            | Action::Marker { .. }
            | Action::Admit { .. }
            | Action::CompactImport(_) => 0,
        };
        Some(steps.max(1)).filter(|steps| *steps <= steps_max)
    }

    fn steps_of_write(&self, write: &Write, steps_max: usize) -> Option<usize> {
        let of_create = |path: &str| self.tree.steps_of_create(path, steps_max);
        let of_extended = |write: &ExtendedWrite| match write {
            ExtendedWrite::RemoveRecursive(top) => self.tree.subtree_size(&top.path, steps_max),
            other => of_create(other.path()),
        };
        let of_op = |op: &MultiOp| match op {
            MultiOp::Create(it) | MultiOp::Create2(it) | MultiOp::CreateContainer(it) => {
                of_create(&it.path)
            }
            MultiOp::CreateTtl(it) => of_create(&it.path),
            MultiOp::Extended(it) => of_extended(it),
            MultiOp::Delete(_) | MultiOp::SetData(_) | MultiOp::Check(_) => Some(0),
        };
        match write {
            Write::Create(it) | Write::Create2(it) | Write::CreateContainer(it) => {
                of_create(&it.path)
            }
            Write::CreateTtl(it) => of_create(&it.path),
            Write::Extended(it) => of_extended(it),
            Write::Multi(ops) => ops.iter().try_fold(0, |steps, op| {
                Some(steps + 1 + of_op(op)?).filter(|steps| *steps <= steps_max)
            }),
            Write::Delete(_) | Write::SetData(_) | Write::SetAcl(_) | Write::Reconfig(_) => Some(0),
        }
    }
}
