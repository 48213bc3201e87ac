//! The summary of a server's files that a recovery or restore reports.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use quorate_state::State;
use serde::Serialize;

use crate::raft::types::Membership;
use crate::storage::Identity;

/// A summary of a server's files.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Holdings {
    /// The folder of the snapshots.
    pub data_dir: PathBuf,
    /// The folder of the log.
    pub log_dir: PathBuf,
    /// The server that the files belong to.
    pub server: u64,
    /// The ensemble's id.
    pub cluster: u64,
    /// The ensemble's members.
    pub members: Vec<MemberSummary>,
    /// The last entry's zxid.
    pub zxid: i64,
    /// When the last entry was written, in milliseconds since 1970, if known.
    pub written_ms: Option<i64>,
    /// Counted as ZooKeeper does.
    pub znodes: u64,
    /// How many of them are ephemeral.
    pub ephemerals: u64,
    /// Open sessions.
    pub sessions: u64,
    /// What etcd's clients have, if their API was opened.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub store: Option<StoreSummary>,
    /// Entries at the end that may not be committed. The new ensemble keeps them.
    pub uncertain_entries: u64,
    /// How the log ends.
    pub end: End,
}

impl Holdings {
    pub(super) fn of(
        place: &Path,
        identity: Identity,
        members: &Membership,
        state: &State,
    ) -> Self {
        Self {
            data_dir: place.to_owned(),
            log_dir: place.to_owned(),
            server: identity.server,
            cluster: identity.cluster,
            members: summarize(members),
            zxid: state.last_zxid().0,
            written_ms: None,
            znodes: state.node_count(),
            ephemerals: state.ephemeral_count(),
            sessions: state.session_count(),
            store: state.kv().map(|store| StoreSummary {
                keys: store.key_count(),
                revision: store.revision(),
                leases: store.leases().len(),
            }),
            uncertain_entries: 0,
            end: End::Whole,
        }
    }
}

/// Of the key-value store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct StoreSummary {
    pub keys: u64,
    pub revision: i64,
    pub leases: usize,
}

/// A server of the old ensemble.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct MemberSummary {
    pub server: u64,
    pub votes: bool,
    /// The text after `server.N=`; empty for a single server.
    pub address: String,
}

/// How a log ends.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case", tag = "kind")]
pub enum End {
    /// With a complete write.
    Whole,
    /// With an incomplete write, which was never acknowledged.
    CutOff {
        /// The segment.
        path: PathBuf,
        /// Where the incomplete write begins.
        offset: u64,
    },
    /// With damage. What follows it is not used.
    Damaged {
        /// The place and the kind of damage.
        why: String,
        /// Readable entries after the damage, which are not used.
        entries_left_out: u64,
    },
}

fn summarize(members: &Membership) -> Vec<MemberSummary> {
    let voters: BTreeSet<u64> = members.voter_ids().collect();
    let nodes = members.nodes().map(|(id, node)| MemberSummary {
        server: *id,
        votes: voters.contains(id),
        address: node.line.clone(),
    });
    nodes.collect()
}
