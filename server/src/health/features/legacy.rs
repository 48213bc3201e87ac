//! The confirmation that release 0.4.0 and earlier ones stored in the etcd store.

use quorate_state::kv::Note;
use quorate_state::{State, version};

use super::table::Unconfirmed;
use crate::health::Health;

/// Ignores a silent member if an earlier release has noted that all members support `version`. That release keeps no record of
/// the members that it adds later.
pub(super) fn overrule(
    health: &Health,
    version: u8,
    reason: Unconfirmed,
) -> Result<(), Unconfirmed> {
    let note = |state: &State| state.kv()?.note(Note::ExtendedRequests).map(drop);
    match (version, reason) {
        (version::KV_EXTENDED, Unconfirmed::Silent(_)) => {
            health.replica.inspect(note).ok_or(reason)
        }
        _ => Err(reason),
    }
}
