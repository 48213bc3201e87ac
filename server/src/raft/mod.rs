//! The Raft adapter: the log, the state machine and the network of the Raft library, forwarding and read indexes.
//!
//! Only this directory names the library. It does not depend on `membership/`, which supplies what the adapter needs through
//! `applier::Observer` and `network::Electorate`.

pub(crate) mod applier;
pub(crate) mod background;
pub(crate) mod candidacy;
mod cold_start;
pub(crate) mod commits;
pub(crate) mod compaction;
pub(crate) mod confirmations;
pub(crate) mod disk_pressure;
pub(crate) mod election_pause;
pub(crate) mod forwarding;
pub(crate) mod handle;
mod heartbeats;
pub(crate) mod inbound;
pub mod leadership;
mod loading_limit;
pub(crate) mod log_holds;
mod log_search;
pub(crate) mod log_store;
pub(crate) mod member_change;
pub mod network;
pub(crate) mod proposals;
pub(crate) mod quorum_contact;
pub(crate) mod quorum_loss;
pub(crate) mod read_index;
mod replay;
pub(crate) mod replication;
pub mod runtime;
pub mod snapshot_io;
pub(crate) mod start;
pub(crate) mod timings;
pub(crate) mod translate;
pub mod types;
pub(crate) mod undelivered;
pub(crate) mod zxids;

use std::sync::Arc;

use bytes::Bytes;
use quorate_state::{Action, Command, Connection, Origin, Rules};

use crate::system::clock::Clock;

/// What an operator should do after a violation of Raft's invariants.
pub(crate) const ADVICE: &str = "the server stops with its files unchanged, as they may be the last copy of acknowledged \
                                 writes; stop all servers, copy their data directories, and compare them with `quorate \
                                 log merge` before you empty or recover any";

/// One run of one server. Connections of different runs are told apart by it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ServerRun {
    server: u64,
    run: u32,
}

impl ServerRun {
    /// `run` is drawn at random at every start, so that no connection is answered for an entry that
    /// an earlier run proposed.
    pub fn new(server: u64, run: u32) -> Self {
        Self { server, run }
    }

    /// The first of this run's connection numbers. 0 is never one: it stands for the server itself.
    pub(crate) fn first_connection(self) -> u64 {
        u64::from(self.run) << 32 | 1
    }

    /// What administrators propose here comes from this connection. Clients would have to connect four billion times
    /// to get to it.
    pub(crate) fn administrators_connection(self) -> u64 {
        u64::from(self.run) << 32 | u64::from(u32::MAX)
    }

    /// And what etcd's clients do from this one.
    pub(crate) fn kv_connection(self) -> u64 {
        self.administrators_connection() - 1
    }

    /// Whether this is run `run` of `server`.
    fn is_run(self, server: u64, run: u32) -> bool {
        (self.server, self.run) == (server, run)
    }

    /// Whether the command came from a connection of this run.
    fn proposed(self, connection: Connection) -> bool {
        connection.server == self.server
            && connection.number >> 32 == u64::from(self.run)
            && connection.number != 0
    }
}

/// Consensus has stopped: the server is shutting down, or its storage has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the server is stopping")]
pub struct Stopped;

/// Builds the commands that this server proposes.
#[derive(Clone)]
pub(crate) struct Author {
    pub(crate) server: u64,
    pub(crate) run: ServerRun,
    pub(crate) rules: Rules,
    pub(crate) clock: Arc<dyn Clock>,
}

impl Author {
    pub(crate) fn command(&self, connection: u64, sequence: u64, action: Action) -> Command {
        Command {
            time_ms: self.clock.wall_ms(),
            origin: Origin {
                connection: Connection {
                    server: self.server,
                    number: connection,
                },
                sequence,
            },
            rules: action.relevant_rules(self.rules),
            action,
        }
    }

    /// A command of the server itself, encoded. `None` if it does not encode, which all of ours do.
    pub(crate) fn own_command(&self, action: Action) -> Option<Bytes> {
        self.command(0, 0, action).encode(0).ok()
    }
}

/// The role of this server in the ensemble: see [`Consensus::role`](crate::consensus::Consensus::role).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    Leader,
    Follower,
    /// It neither leads a majority nor hears a leader.
    Candidate,
    Observer,
    Stopped,
}
