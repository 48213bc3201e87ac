//! Short texts about the ensemble that the store replicates for the etcd API, such as the names of members.
//!
//! They share one table with the servers' client URLs, in slots above any server ID. Every release stores such a slot without
//! interpreting it, so notes need no new format. A restore or a recovery clears them.

use std::fmt::{self, Display, Formatter};

use super::{Request, Store};

/// The kind of a note is in the bits from here on, and its server is in those below.
const KIND_SHIFT: u32 = 32;

/// Names a note.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Note {
    /// The name of a server in etcd's member list.
    Name(u8),
    /// Set for a server that was added as a voter, until it has started and received its vote.
    AwaitsVote(u8),
    /// The ID, in hexadecimal, of the etcd cluster whose data the ensemble has taken over.
    EtcdCluster,
    /// Set once all members have confirmed that they can apply [extended requests](Request::is_extended).
    ExtendedRequests,
    /// The IDs of the members for which a client has raised the NOSPACE alarm, separated by commas.
    AlarmedMembers,
}

impl Note {
    /// The request that sets this note. An empty text clears it.
    pub fn set(self, text: impl Into<String>) -> Request {
        Request::Announce {
            server: self.slot(),
            url: text.into(),
        }
    }

    /// These numbers are stored.
    fn slot(self) -> u64 {
        let (kind, server): (u64, u8) = match self {
            Self::Name(server) => (1, server),
            Self::AwaitsVote(server) => (2, server),
            Self::EtcdCluster => (3, 0),
            Self::ExtendedRequests => (4, 0),
            Self::AlarmedMembers => (5, 0),
        };
        kind << KIND_SHIFT | u64::from(server)
    }

    pub(super) fn in_slot(slot: u64) -> Option<Self> {
        let [server, ..] = slot.to_le_bytes();
        let notes = [
            Self::Name(server),
            Self::AwaitsVote(server),
            Self::EtcdCluster,
            Self::ExtendedRequests,
            Self::AlarmedMembers,
        ];
        notes.into_iter().find(|note| note.slot() == slot)
    }
}

impl Display for Note {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Name(server) => write!(f, "the name of server {server}"),
            Self::AwaitsVote(server) => write!(f, "the pending promotion of server {server}"),
            Self::EtcdCluster => write!(f, "the ID of the migrated etcd cluster"),
            Self::ExtendedRequests => write!(f, "the support for extended requests"),
            Self::AlarmedMembers => write!(f, "the members with the NOSPACE alarm"),
        }
    }
}

impl Store {
    /// The text of a note, unless it was never set or is cleared.
    pub fn note(&self, note: Note) -> Option<&str> {
        self.url_of(note.slot()).filter(|text| !text.is_empty())
    }
}
