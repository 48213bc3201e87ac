//! The outcomes of a server's startup, and the status requests that it makes.
//!
//! `bootstrap::rules` decides how a server without an ensemble finds or founds one.

use quorate_protocol::Zxid;

use crate::membership::peer_admission::PeerAdmission;
use crate::membership::server_lines::ServerLines;
use crate::peers::wire::{Probe, ServerStatus, StatusAsked, ZookeeperHistory};
use crate::peers::{PeerError, Peers};
use crate::raft::timings::STATUS_PATIENCE;
use crate::raft::types::Membership;
use crate::storage::Identity;
use crate::system::clock::Clock;
use crate::system::random::Randomness;

/// The high half of a zxid of ZooKeeper's is the epoch.
const EPOCH_SHIFT: u32 = 32;

/// The first zxid that no client can have seen from any leader of ZooKeeper's up to `epoch`, nor will see if
/// ZooKeeper is started on its old data by mistake, even often.
pub(crate) fn zxid_after(epoch: i64) -> Zxid {
    const ELECTIONS: i64 = 1000;
    Zxid(
        epoch
            .saturating_add(ELECTIONS)
            .saturating_mul(1 << EPOCH_SHIFT),
    )
}

/// Advice wherever data of two ensembles meet. Whoever follows it knows no more than the line in the log, and one of
/// the two may be what all clients use: so it stops none but a copy, and deletes nothing.
pub(crate) const TWO_ENSEMBLES: &str = "data of two ensembles is never merged; if one server is a copy or should run standalone, stop \
     it and leave only its own server.N line in its configuration; to replace one server's data \
     with the other's, stop it, empty it with `quorate set-aside`, and restart it";

/// Why a server cannot start in its ensemble. One line each, with advice.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FormationError {
    #[error(
        "server {server} is a member of its ensemble, but its data is missing (dataDir \
         {data_dir}): restore the data, or move all but myid out of dataDir so that it rejoins as \
         a new server"
    )]
    #[deprecated(note = "a server that has lost its data now rejoins automatically")]
    DataLost { server: u64, data_dir: String },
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
    /// With its log.
    Resume,
    /// As a founder: all of them begin with the same entry.
    Found {
        first_zxid: Zxid,
        members: Membership,
    },
    /// Without data, until a leader sends some.
    Join {
        /// The members have this server on their list: it has lost its data.
        is_listed: bool,
    },
}

/// Why the Raft library does not run with a server's data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Misfit {
    /// They know this server alone, and others have newer data of the same ensemble.
    OldCopy,
    /// They are of an ensemble of so many servers, and the configuration lists this one alone.
    NotListed { members: usize },
}

/// Draws an incarnation: the time, so that newer data have the higher number, and 20 random bits to
/// make it unique.
pub fn draw_incarnation(clock: &dyn Clock, randomness: &dyn Randomness) -> u64 {
    const RANDOM_BITS: u32 = 20;
    let mut random = [0; 4];
    randomness.fill(&mut random);
    let time = u64::try_from(clock.wall_ms()).unwrap_or(0);
    time << RANDOM_BITS | u64::from(u32::from_le_bytes(random) >> (32 - RANDOM_BITS))
}

/// A server without data that looks for its ensemble. [`Server`](crate::Server) does not use this type.
#[derive(Debug)]
pub struct NewServer<'a> {
    pub peers: &'a Peers,
    /// Shows other servers the ensemble that this one supports.
    pub peer_admission: &'a PeerAdmission,
    pub server: u64,
    /// Drawn at random at this start.
    pub run: u32,
    pub lines: &'a ServerLines,
    /// The identity in the data directory, if there is one and the log is empty: the server was
    /// stopped while the ensemble was founded.
    pub identity: Option<Identity>,
    /// The incarnation for new data.
    pub incarnation: u64,
    /// This server's client port, which the others most likely use as well.
    pub client_port: u16,
    /// Id and first zxid for an ensemble that this server proposes.
    pub proposal: (u64, i64),
    /// What ZooKeeper has left in the data directory.
    pub zookeeper: Option<ZookeeperHistory>,
    /// Why this server must not found an ensemble, if so.
    pub founds_nothing: Option<String>,
}

/// Asks one server for its status, with the older message if it knows only that.
pub(crate) async fn ask_status(
    peers: &Peers,
    server: u64,
    asked: StatusAsked,
) -> Result<ServerStatus, PeerError> {
    let late = PeerError::Late {
        server,
        patience: STATUS_PATIENCE,
    };
    let answered = async {
        match peers.status(server, asked).await {
            // A server of the first release closes the connection on an unknown message.
            Err(PeerError::Lost { .. }) => {
                let probe = Probe {
                    cluster: asked.cluster,
                    server: asked.server,
                };
                peers.probe(server, probe).await.map(ServerStatus::from)
            }
            answered => answered,
        }
    };
    peers
        .within(server, STATUS_PATIENCE, answered)
        .await
        .unwrap_or(Err(late))
}

/// Whether a server has newer data of the same ensemble, with other voters than the known ones.
/// Then the known data are an old copy.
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

/// Says which data a server has, for people who have to choose.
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
    fn newer_data_has_the_higher_number_and_no_two_have_the_same() {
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
}
