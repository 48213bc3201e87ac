//! How a history begins: the first data of an ensemble, new or made from older data.
//!
//! A zxid is a log index plus a base, which follows from the newest snapshot. So a history begins
//! with a snapshot that covers entry 0 of term 0, and an empty log. The zxid in that snapshot is
//! the first of the history. It is higher than any that clients can have seen from an older
//! history, as they refuse servers that are behind what they have seen.

mod beginning;
pub mod etcd;
pub(crate) mod first_start;
pub mod force;
pub(crate) mod ledger;
mod readable_log;
mod renewal;
pub(crate) mod restore;
mod revisions;
pub(crate) mod source;
#[cfg(test)]
mod stored_tests;
#[cfg(test)]
mod tests;
mod undecodable;
pub(crate) mod used_zxids;
pub mod zookeeper;
pub mod zookeeper_fence;

use quorate_protocol::Zxid;

pub use self::beginning::begin;
pub(crate) use self::beginning::first_state;
pub(crate) use self::beginning::{continue_state, write_first_snapshot, write_snapshot};
pub use self::first_start::{BootstrapError, has_data, write_bootstrap_marker};
pub use self::force::{force_new_ensemble, is_prepared};
pub(crate) use self::renewal::begin_with;
pub use self::renewal::{
    End, Holdings, RecoveredData, RenewError, Renewed, StoreSummary, Terms, renew,
};
pub use self::undecodable::{LeftOut, OnUndecodable};

/// 2025-01-01T00:00:00Z, in milliseconds since 1970.
const EPOCH_MS: i64 = 1_735_689_600_000;
/// Room for 8192 entries a millisecond, more than any ensemble writes.
const ENTRY_BITS: u32 = 13;
/// Keeps zxids below 2^55 whatever the clock says, as session ids contain 56 bits of them.
const ELAPSED_MS_MAX: i64 = (1 << (55 - ENTRY_BITS)) - 1;

/// The first zxid of a history that begins at `wall_ms`, in milliseconds since 1970.
///
/// It is above all zxids of histories that began earlier by the clock. It stays below 2^53 until 2059, so
/// tools that read numbers as floating point lose no digits.
pub fn first_zxid(wall_ms: i64) -> Zxid {
    let elapsed_ms = wall_ms.saturating_sub(EPOCH_MS).clamp(0, ELAPSED_MS_MAX);
    Zxid(elapsed_ms << ENTRY_BITS)
}
