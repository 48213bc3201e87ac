//! The outcomes of a server's startup, and the status requests that it makes.
//!
//! `membership::bootstrap::rules` decides how a server without an ensemble finds or bootstraps one.

use quorate_protocol::Zxid;

use crate::peers::wire::{ServerStatus, StatusAsked};
use crate::peers::{PeerError, Peers};
use crate::raft::timings::STATUS_PATIENCE;
use crate::raft::types::Membership;
use crate::system::clock::Clock;
use crate::system::random::Randomness;

/// The upper 32 bits of a ZooKeeper zxid are the epoch.
const EPOCH_SHIFT: u32 = 32;

/// Returns a zxid above any that clients can have seen from a ZooKeeper leader up to `epoch`, with
/// a margin in case ZooKeeper is accidentally restarted on its old data, even many times.
pub(crate) fn zxid_after(epoch: i64) -> Zxid {
    const ELECTIONS: i64 = 1000;
    Zxid(
        epoch
            .saturating_add(ELECTIONS)
            .saturating_mul(1 << EPOCH_SHIFT),
    )
}

/// Advice for any conflict between the data of two ensembles. The operator may know only this log
/// line, and either ensemble may be in production, so the advice stops only a copy and deletes
/// nothing.
pub(crate) const TWO_ENSEMBLES: &str = "data of two ensembles is never merged; if one server is a copy or should run standalone, stop \
     it and leave only its own server.N line in its configuration; to replace one server's data \
     with the other's, stop it, empty it with `quorate set-aside`, and restart it";

/// Why a server cannot start in its ensemble. One line each, with advice.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FormationError {
    #[error(
        "another server {server} is already running at {address}, this server's address: leave it \
         running; if this server is a copy or was started by mistake, do not start it; otherwise \
         give it a unique id (myid or --server-id)"
    )]
    SameId { server: u64, address: String },
    #[error(
        "the data in {data_dir} is outdated: server {server} has since rejoined the ensemble with \
         a newer data directory"
    )]
    OldData { server: u64, data_dir: String },
    #[error(
        "the data in {data_dir} belongs to an ensemble of {members} servers: list them as server.N \
         lines, because this server may lack their acknowledged writes; to shrink the ensemble, \
         first make the others observers; only if they are permanently lost, or this is a copy, run \
         `quorate recover` to continue with this server standalone"
    )]
    NotListed { members: usize, data_dir: String },
    #[error("the ensemble refuses to let server {server} rejoin: {reason}")]
    NotTakenIn { server: u64, reason: String },
}

/// How to start the Raft library.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Plan {
    /// Resume from the existing log.
    Resume,
    /// Bootstrap a new ensemble: all initial members begin with the same entry.
    Found {
        first_zxid: Zxid,
        members: Membership,
    },
    /// Start without data, and wait for a leader to send it.
    Join {
        /// This server is already in the membership, which means that it has lost its data.
        is_listed: bool,
    },
}

/// Why the Raft library cannot be started with a server's data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Misfit {
    /// The data is an outdated or unconfirmed copy: peers may have newer data of the same ensemble.
    OldCopy,
    /// The data belongs to an ensemble of `members` servers, but the configuration lists only this
    /// one.
    NotListed { members: usize },
}

/// How many of an incarnation's lowest bits are random.
const RANDOM_BITS: u32 = 20;

/// Generates an incarnation number: the time, so that newer data has a higher number, and 20 random
/// bits for uniqueness.
pub(crate) fn draw_incarnation(clock: &dyn Clock, randomness: &dyn Randomness) -> u64 {
    let mut random = [0; 4];
    randomness.fill(&mut random);
    let time = u64::try_from(clock.wall_ms()).unwrap_or(0);
    time << RANDOM_BITS | u64::from(u32::from_le_bytes(random) >> (32 - RANDOM_BITS))
}

/// Returns an incarnation above `known`, for a server whose clock is behind it. It keeps the random
/// bits of `own`, so that successive directories do not arrive at the same number.
pub(crate) fn incarnation_above(known: u64, own: u64) -> u64 {
    const RANDOM: u64 = (1 << RANDOM_BITS) - 1;
    (known | RANDOM).saturating_add(1) | (own & RANDOM)
}

/// Requests a server's status, and waits for at most [`STATUS_PATIENCE`].
pub(crate) async fn ask_status(
    peers: &Peers,
    server: u64,
    asked: StatusAsked,
) -> Result<ServerStatus, PeerError> {
    let late = PeerError::Late {
        server,
        patience: STATUS_PATIENCE,
    };
    peers
        .within(server, STATUS_PATIENCE, peers.status(server, asked))
        .await
        .unwrap_or(Err(late))
}

/// Returns true if a server has newer data of the same ensemble, with voters that are unknown here.
/// The local data is then an outdated copy.
pub(crate) fn is_ahead(
    status: &ServerStatus,
    cluster: u64,
    last: Zxid,
    is_known: impl Fn(u64) -> bool,
) -> bool {
    let is_newer = status
        .history
        .is_some_and(|history| history.last_zxid > last.0);
    status.cluster == cluster && is_newer && status.voters.iter().any(|id| !is_known(*id))
}

/// Describes a server's data, for an operator who has to choose between servers.
pub(crate) fn describe_server(status: &ServerStatus) -> String {
    let ServerStatus {
        server, cluster, ..
    } = status;
    match status.history {
        Some(history) => format!(
            "server {server} has data of ensemble {cluster:016x} (members {:?}, {})",
            status.voters,
            history.describe()
        ),
        None => format!("server {server} has data"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn incarnations_increase_with_time_and_include_random_bits() {
        #[derive(Debug)]
        struct At(i64);
        impl Clock for At {
            fn wall_ms(&self) -> i64 {
                self.0
            }
            fn monotonic_us(&self) -> u64 {
                0
            }
        }
        #[derive(Debug)]
        struct Fill(u8);
        impl Randomness for Fill {
            fn fill(&self, bytes: &mut [u8]) {
                bytes.fill(self.0);
            }
        }
        let now = 1_800_000_000_000;
        let old = draw_incarnation(&At(now), &Fill(0xff));
        let new = draw_incarnation(&At(now + 1), &Fill(0));
        assert!(old < new, "{old} {new}");
        assert_ne!(old, draw_incarnation(&At(now), &Fill(0xfe)));
    }

    #[test]
    fn directories_that_are_behind_a_known_incarnation_get_distinct_higher_ones() {
        for known in [1 << 40, (1 << 40) + 7, (1 << 41) - 1] {
            let (first, second) = (incarnation_above(known, 0), incarnation_above(known, 5));
            assert!(known < first && known < second && first != second);
        }
        assert_eq!(incarnation_above(u64::MAX, 5), u64::MAX);
    }
}
