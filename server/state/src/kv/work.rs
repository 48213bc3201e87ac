//! The store's part of [`State::steps_to_apply`](crate::State::steps_to_apply).

use super::versions::{SWEPT_AT_ONCE, TOMBSTONE_BYTES};
use super::{Command, Op, Request, Store};

impl Store {
    pub(crate) fn steps_to_apply(&self, command: &Command, steps_max: usize) -> Option<usize> {
        let keys_of = |lease: i64| self.lease_keys.get(&lease).map_or(0, |keys| keys.len());
        // The permission for a lease is checked on each of its keys.
        let checks_leases = || matches!(self.auth().rights_of(&command.caller), Ok(Some(_)));
        match &command.request {
            Request::Op(op) => {
                let cost = self.cost_within(&command.caller, op, steps_max).ok()??;
                let deleted = usize::try_from(cost.tombstone_bytes / TOMBSTONE_BYTES).ok()?;
                let copied_kib = usize::try_from(cost.copied_bytes >> 10).ok()?;
                let checked = match checks_leases() {
                    true => sum_over_leases(op, &keys_of),
                    false => 0,
                };
                Some(cost.steps + deleted + copied_kib + checked)
            }
            Request::Revoke { id } | Request::Expire { id, .. } => Some(keys_of(*id)),
            Request::Renew { id } if checks_leases() => Some(keys_of(*id)),
            Request::Sweep => Some(SWEPT_AT_ONCE),
            // A step may replace the whole store.
            Request::Import(_) => None,
            // These hash all users and roles.
            Request::Auth(_) | Request::Alarm { .. } | Request::Announce { .. } => {
                usize::try_from(self.auth_bytes >> 10).ok()
            }
            Request::Renew { .. }
            | Request::Grant { .. }
            | Request::Compact { .. }
            | Request::Open { .. } => Some(0),
        }
    }
}

fn sum_over_leases(op: &Op, keys_of: &impl Fn(i64) -> usize) -> usize {
    match op {
        Op::Put(put) => put.lease.map_or(0, keys_of),
        Op::Txn(txn) => txn.ops().map(|op| sum_over_leases(op, keys_of)).sum(),
        Op::Range(_) | Op::Delete(_) => 0,
    }
}
