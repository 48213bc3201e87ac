//! What the servers of an ensemble know about each other, and whether this one is alive and may serve.
//!
//! The public items are the checks behind the liveness and readiness probes.

// `Health` exchanges a status with each peer, and stores the results. `Readiness` decides whether this server may serve. The
// other modules are tasks and queries on top of those two. Nothing here affects safety: Raft alone decides who may lead.

mod availability;
pub(crate) mod board;
mod checks;
mod clocks;
mod connections;
pub mod diagnosis;
pub(crate) mod digests;
pub(crate) mod exchange;
pub(crate) mod explain;
pub(crate) mod features;
mod fitness;
pub(crate) mod large_packets;
mod liveness;
pub(crate) mod members;
pub(crate) mod messages;
pub(crate) mod progress;
mod readiness;
pub mod reports;
pub(crate) mod stalls;
#[cfg(test)]
mod tests;
pub(crate) mod vitals;

use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;

use self::board::Board;
pub(crate) use self::checks::FULL;
pub use self::checks::{Check, Report};
pub(crate) use self::checks::{Facts, Question};
pub(crate) use self::readiness::Readiness;
use crate::config::placement::Placement;
use crate::membership::Cluster;
use crate::metrics::Metrics;
use crate::metrics::recent::Recent;
use crate::peers::Peers;
use crate::raft::candidacy::Candidacy;
use crate::raft::handle::Raft;
use crate::raft::start::Resources;
use crate::replica::Replica;
use crate::storage::log::Log;
use crate::system::clock::Clock;

/// This server's knowledge of its peers.
pub struct Health {
    pub(crate) readiness: Arc<Readiness>,
    pub(crate) board: Board,
    /// How far the data may grow on this server, if it measures its memory. Its peers get this with each status.
    pub(crate) memory: Mutex<Option<vitals::MemoryReport>>,
    features: features::Features,
    /// The peers whose clocks have been reported as wrong.
    wrong_clocks: Mutex<BTreeSet<u64>>,
    dissent: Mutex<Option<digests::Dissent>>,
    recent: Recent,
    message_handler: OnceLock<messages::Handler>,

    server: u64,
    raft: Raft,
    candidacy: Arc<Candidacy>,
    membership: Arc<Cluster>,
    peers: Peers,
    pub(crate) replica: Arc<Replica>,
    log: Arc<Log>,
    metrics: Arc<Metrics>,
    clock: Arc<dyn Clock>,
}

impl Health {
    pub(crate) fn new(
        readiness: &Arc<Readiness>,
        candidacy: &Arc<Candidacy>,
        placement: Placement,
        features: features::Features,
        parts: &Resources<'_>,
    ) -> Self {
        let membership = Arc::clone(&readiness.membership);
        Self {
            readiness: Arc::clone(readiness),
            board: Board::new(placement),
            memory: Mutex::default(),
            features,
            wrong_clocks: Mutex::default(),
            dissent: Mutex::default(),
            recent: Recent::default(),
            message_handler: OnceLock::new(),
            server: parts.server,
            raft: membership.raft.clone(),
            candidacy: Arc::clone(candidacy),
            peers: membership.peers.clone(),
            replica: Arc::clone(parts.replica),
            log: Arc::clone(parts.log.log()),
            metrics: Arc::clone(parts.metrics),
            clock: Arc::clone(&readiness.reads.leader.clock),
            membership,
        }
    }
}
