//! The messages between servers, one struct each.
//!
//! These types are independent of the Raft library and the state, which may change. Their fields are
//! fixed by the protocol version, which the handshake determines. Invalid bytes give errors and
//! never a panic.

use std::fmt;

use bytes::{Buf, Bytes, BytesMut};
use serde::{Deserialize, Serialize};

pub use super::frame::{Frame, FrameReader, FrameWriter, Kind, decode, encode, read_first_frame};
pub(crate) use super::frame::{STATUS_BYTES_MAX, WireError, send_first_frame};
pub use super::handshake::{
    Founding, Hello, History, Refusal, Rejoin, ServerStatus, StatusAsked, Welcome,
};
pub(crate) use super::handshake::{
    Lane, PeerIdentity, RefusalCode, Standing, VERSIONS, ZookeeperHistory,
};

/// The term and index of a log entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogPosition {
    pub term: u64,
    pub index: u64,
}

/// A candidate in a term, or the leader if it has won the election.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ballot {
    pub term: u64,
    pub server: u64,
    pub won: bool,
}

/// One entry. Its index follows from its position in the batch.
#[derive(Clone, PartialEq, Eq, Serialize)]
pub struct SentEntry {
    pub term: u64,
    /// The payload's kind, as in the log.
    pub kind: u8,
    pub payload: Bytes,
}

/// Shows only the payload's length, because the contents may be secret.
impl fmt::Debug for SentEntry {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (term, kind, bytes) = (self.term, self.kind, self.payload.len());
        write!(
            formatter,
            "SentEntry(term {term}, kind {kind}, {bytes} bytes)"
        )
    }
}

/// Entries from the leader. Without entries it is a heartbeat.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Append {
    pub leader: Ballot,
    /// The entry before the first one; `None` at the start of the log.
    pub previous: Option<LogPosition>,
    pub committed: Option<LogPosition>,
    pub entries: Vec<SentEntry>,
}

impl Append {
    /// Decodes a frame. Payloads are not copied: they share its memory.
    ///
    /// # Errors
    ///
    /// `WireError`: the body is malformed.
    pub fn decode(body: BytesMut) -> Result<Self, WireError> {
        #[derive(Deserialize)]
        struct Borrowed<'a> {
            leader: Ballot,
            previous: Option<LogPosition>,
            committed: Option<LogPosition>,
            #[serde(borrow)]
            entries: Vec<BorrowedEntry<'a>>,
        }
        #[derive(Deserialize)]
        struct BorrowedEntry<'a>(u64, u8, &'a [u8]);

        let body = body.freeze();
        let read: Borrowed<'_> = decode(&body)?;
        let own = |&BorrowedEntry(term, kind, payload): &BorrowedEntry<'_>| SentEntry {
            term,
            kind,
            payload: body.slice_ref(payload),
        };
        Ok(Self {
            leader: read.leader,
            previous: read.previous,
            committed: read.committed,
            entries: read.entries.iter().map(own).collect(),
        })
    }
}

/// The response to an [`Append`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Appended {
    All,
    UpTo(Option<LogPosition>),
    /// The previous entry is missing.
    Conflict,
    /// There is a newer leader or candidate.
    Outvoted(Ballot),
    /// A `Conflict`, with the follower's last committed entry and its last entry.
    ConflictAt {
        committed: Option<LogPosition>,
        last: Option<LogPosition>,
    },
}

/// A follower's statement that it has not voted in a term after `term`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Endorsement {
    pub term: u64,
    pub incarnation: u64,
}

/// A candidate requests a vote or a pre-vote.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VoteAsked {
    pub candidate: Ballot,
    pub last: Option<LogPosition>,
    /// The leader has asked the candidate to start this election.
    pub transfer: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Voted {
    pub ballot: Ballot,
    pub granted: bool,
    pub last: Option<LogPosition>,
}

/// The leader asks a server to take over.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Transfer {
    pub leader: Ballot,
    pub to: u64,
    pub last: Option<LogPosition>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Transferred {
    Accepted,
    VoteChanged {
        expected: Ballot,
        actual: Ballot,
    },
    NotFlushed {
        expected: Option<LogPosition>,
        actual: Option<LogPosition>,
    },
}

/// Announces a snapshot file that covers the log up to `last`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotBegin {
    pub leader: Ballot,
    pub last: Option<LogPosition>,
    pub length: u64,
}

/// A part of a snapshot file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotChunk(pub Bytes);

/// The response to a snapshot: the leader that the receiver follows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotTaken {
    pub ballot: Ballot,
}

/// A request to another server on the control lane. The variant names are part of the wire format
/// and must not change. Requests of the layers above consensus use `Peers::ask_extra`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PeerRequest {
    /// Asks the leader to record activity of these sessions, confirm its leadership, and return its
    /// commit index.
    #[serde(rename = "Round")]
    ReadIndex { touched: Vec<i64> },
    /// A `ReadIndex` in which the sender counts toward the quorum.
    EndorsedReadIndex {
        touched: Vec<i64>,
        endorsement: Endorsement,
    },
    /// Requests the digests of the receiver's state, at the last checkpoints and now.
    Digests,
    /// Reports that a majority has this digest at `zxid`. The receiver stops serving if its own
    /// differs.
    #[serde(rename = "Contradict")]
    MajorityDigest { zxid: i64, digest: u64 },
    /// Asks the leader to change the membership.
    Reconfig(Reconfig),
    /// Asks the leader to transfer leadership to `to`, or to any peer.
    HandOver { to: Option<u64> },
    /// Asks the leader for the state of each member.
    Members,
    /// Requests the receiver's status, its details of `sessions`, and the watchers of `path`.
    Report {
        sessions: Vec<i64>,
        path: Option<String>,
    },
}

/// A server's report of information that only it has.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServerReport {
    pub version: String,
    pub role: String,
    pub term: u64,
    /// The zxid of the last applied entry.
    pub applied: i64,
    /// The 99th percentile of client write latency over the last few minutes.
    pub write_us: Option<u64>,
    /// The 99th percentile of log sync latency over the last few minutes.
    pub sync_us: Option<u64>,
    pub disk_free: Option<u64>,
    pub connections: u64,
    /// The requested sessions that are connected to this server.
    pub clients: Vec<ClientReport>,
    /// From the leader only: the time until each requested session expires if it stays idle.
    pub left_ms: Vec<(i64, u64)>,
    /// Some of the sessions that watch the znode, each with the watcher type that removes its
    /// watch.
    pub watchers: Vec<(i64, i32)>,
}

/// A session's connection.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientReport {
    pub session: i64,
    pub address: String,
    /// The client's authenticated identities, without password digests.
    pub identities: String,
    /// When the connection was established, in milliseconds since 1970.
    pub connected_ms: i64,
    /// The time since the last response to the client, if there was one.
    pub silent_ms: Option<u64>,
    pub requests: u64,
    pub watches: u64,
}

/// The state of a member, as the leader sees it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberState {
    pub server: u64,
    pub is_observer: bool,
    pub votes: bool,
    /// Whether the member is in contact with the leader.
    pub is_heard: bool,
    /// The last zxid known to be on the member's disk; 0 if the member has never responded.
    pub zxid: i64,
}

/// A client's reconfig request, and the client's identities.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reconfig {
    pub joining: Option<String>,
    pub leaving: Option<String>,
    pub members: Option<String>,
    /// The version of the configuration to change; -1 for any.
    pub version: i64,
    /// The client's identities: pairs of scheme and id.
    pub identities: Vec<(String, String)>,
    /// The client's server does not check permissions.
    pub skip_acl: bool,
    pub patience_ms: u32,
}

/// The response to a [`PeerRequest`] or a [`Rejoin`]. The variant names are part of the wire format
/// and must not change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PeerResponse {
    /// A majority has confirmed the leader. `index` covers everything that was committed by then.
    Confirmed {
        index: u64,
        /// Sessions whose activity was reported too late: their expiry is proposed or applied.
        #[serde(rename = "unheard", default, skip_serializing_if = "Vec::is_empty")]
        expiring: Vec<i64>,
    },
    /// Pairs of zxid and digest.
    Digests {
        at: Vec<(i64, u64)>,
    },
    /// The entry with this zxid has changed the members.
    Reconfigured {
        zxid: i64,
    },
    /// The members were not changed. The client gets this error.
    NotReconfigured {
        code: i32,
        reason: String,
    },
    Members {
        members: Vec<MemberState>,
    },
    Report(Box<ServerReport>),
    Done,
    /// The receiver is not the leader.
    NotLeader,
    Refused {
        reason: String,
    },
    /// The ensemble has recorded a newer incarnation than the one in the rejoin request: there was
    /// an earlier request, or the sender's clock is behind. The sender must retry with a higher
    /// incarnation.
    KnownNewer {
        incarnation: u64,
    },
    /// The rejoin request names a run, and the leader does not find that process at the server's
    /// address.
    Elsewhere {
        reason: String,
    },
}

/// Writes for the leader, in order.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Forward<'a>(pub &'a [Bytes]);

/// Decodes the commands of a [`Forward`]. They are not copied: each is a part of the frame.
///
/// # Errors
///
/// `WireError`: the body is malformed.
pub fn decode_forward(mut body: BytesMut) -> Result<Vec<BytesMut>, WireError> {
    // A newtype around a sequence is encoded as the sequence.
    let borrowed: Vec<&[u8]> = decode(&body)?;
    let start = body.as_ptr() as usize;
    // Use offsets, because the frame cannot be split while it is borrowed.
    let ranges: Vec<(usize, usize)> = borrowed
        .iter()
        .map(|command| (command.as_ptr() as usize - start, command.len()))
        .collect();
    let mut taken = 0;
    let mut commands = Vec::with_capacity(ranges.len());
    for (offset, length) in ranges {
        // An empty command may point anywhere.
        if length == 0 {
            commands.push(BytesMut::new());
            continue;
        }
        body.advance(offset - taken);
        commands.push(body.split_to(length));
        taken = offset + length;
    }
    Ok(commands)
}

#[cfg(test)]
mod tests;
