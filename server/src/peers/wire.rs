//! The messages between servers, one struct each.
//!
//! These types are independent of the Raft library and the state, which may change. Their fields are
//! fixed by the protocol version, which the handshake determines. Invalid bytes give errors and
//! never a panic.

use std::fmt;

use bytes::{Buf, Bytes, BytesMut};
use serde::{Deserialize, Serialize};

pub use super::frame::{
    Frame, FrameReader, FrameWriter, Kind, STATUS_BYTES_MAX, WireError, decode, encode,
    read_first_frame, send_first_frame,
};
pub use super::handshake::{
    Founding, Hello, History, Lane, PeerIdentity, Probe, Probed, Refusal, RefusalCode, Rejoin,
    ServerStatus, Standing, StatusAsked, VERSIONS, Welcome, ZookeeperHistory,
};

/// The term and index of a log entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogPosition {
    pub term: u64,
    pub index: u64,
}

/// A candidate, or a leader if it has won.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ballot {
    pub term: u64,
    pub server: u64,
    /// It has won.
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

/// Only the length: the contents may be secret.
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
    /// [`WireError`]: it has another form.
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
}

/// A candidate requests a vote or a pre-vote.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VoteAsked {
    pub candidate: Ballot,
    pub last: Option<LogPosition>,
    /// The leader has asked it to stand for election.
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

/// A part of the file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotChunk(pub Bytes);

/// The response to a snapshot: the leader that the receiver follows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotTaken {
    pub ballot: Ballot,
}

/// A request to another server on the control lane. The names of the variants are sent, so they
/// must not change. New requests use [`Peers::ask_extra`](super::Peers::ask_extra).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PeerRequest {
    /// To the leader: note that these sessions were active, confirm that you lead, and return your
    /// commit index.
    #[serde(rename = "Round")]
    ReadIndex { touched: Vec<i64> },
    /// Return the digests of your state at the last checkpoints and now.
    Digests,
    /// A majority has this digest at `zxid`. Stop serving if yours differs.
    #[serde(rename = "Contradict")]
    MajorityDigest { zxid: i64, digest: u64 },
    /// To the leader: change the members.
    Reconfig(Reconfig),
    /// To the leader: have this server lead, or any other than you. Servers of the first release do not know it.
    HandOver { to: Option<u64> },
    /// To the leader: how are the members? Servers of earlier releases do not know it.
    Members,
    /// Can you apply the commands of the key-value store? Servers that cannot do not know this.
    KnowsKv,
    /// Who can apply extended writes, and is to? Servers that cannot do not know this.
    KnowExtendedWrites,
    /// How are you, what do you know of these sessions, and who watches this znode? Earlier releases do not know this.
    Report {
        sessions: Vec<i64>,
        path: Option<String>,
    },
}

/// What only one server knows.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServerReport {
    pub version: String,
    pub role: String,
    pub term: u64,
    /// The zxid of the last entry that it has applied.
    pub applied: i64,
    /// What 99 of a hundred writes of its clients have taken at most, in the last minutes.
    pub write_us: Option<u64>,
    /// The same of the syncs of its log.
    pub sync_us: Option<u64>,
    pub disk_free: Option<u64>,
    pub connections: u64,
    /// Of the sessions that were asked for, those that are connected to it.
    pub clients: Vec<ClientReport>,
    /// From the leader: how long each of them lives without another word.
    pub left_ms: Vec<(i64, u64)>,
    /// Some sessions that watch the znode, each with the type by which it would remove its watch.
    pub watchers: Vec<(i64, i32)>,
}

/// A session's connection.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientReport {
    pub session: i64,
    pub address: String,
    /// Who it has proved to be, without the proofs.
    pub identities: String,
    /// Milliseconds since 1970.
    pub connected_ms: i64,
    /// Since its last answer, if it has had one.
    pub silent_ms: Option<u64>,
    pub requests: u64,
    pub watches: u64,
}

/// How a member is, as its leader sees it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberState {
    pub server: u64,
    pub is_observer: bool,
    pub votes: bool,
    /// It has answered a moment ago.
    pub is_heard: bool,
    /// The last one that it is known to have on its disk; 0 if it was never heard.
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

/// The response to a [`PeerRequest`] or a [`Rejoin`]. The names of the variants are sent, so they
/// must not change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PeerResponse {
    /// A majority has confirmed the leader. `index` covers everything that was committed by then.
    Confirmed {
        index: u64,
        /// Active sessions that were too late: their expiry is proposed or applied.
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
    /// Of the sender, and of those that it has heard of.
    KnowExtendedWrites {
        servers: Vec<(u64, bool)>,
    },
    Report(Box<ServerReport>),
    /// Done.
    Done,
    /// Ask the leader.
    NotLeader,
    Refused {
        reason: String,
    },
    /// The ensemble knows the sender with newer data than it wants to rejoin with: there was an
    /// earlier request, or its clock is behind. It has to ask again with a higher incarnation.
    KnownNewer {
        incarnation: u64,
    },
    /// To a server that has lost its data and told its run: the leader does not find it at its address.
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
/// [`WireError`]: it has another form.
pub fn decode_forward(mut body: BytesMut) -> Result<Vec<BytesMut>, WireError> {
    // A newtype around a sequence is encoded as the sequence.
    let borrowed: Vec<&[u8]> = decode(&body)?;
    let start = body.as_ptr() as usize;
    // As offsets, because the frame cannot be split while it is borrowed.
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
