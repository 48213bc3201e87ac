//! Identifies source data: digests of their contents, and the [`Origin`] as a data directory stores it.

use bytes::Bytes;
use quorate_state::State;
use quorate_state::kv::{Caller, Done, Keys, Op, Range};
use sha2::{Digest as _, Sha256};

use crate::membership::bootstrap::rules::origin::{Contents, Kind, Origin};
use crate::storage::data_dir::StoredOrigin;

/// Keys to read at a time. A read also counts the rest of its range, so the range is split first.
const PAGE_KEYS: usize = 4096;

/// The stored number of a kind is its position here.
const KINDS: [Kind; 5] = [
    Kind::Empty,
    Kind::ZooKeeper,
    Kind::Etcd,
    Kind::Backup,
    Kind::Directory,
];

impl Origin {
    pub(crate) fn to_stored(self) -> StoredOrigin {
        let kind = (0..).zip(KINDS).find(|(_, kind)| *kind == self.kind);
        let (kind, _) = kind.unwrap_or_default();
        let Contents { revision, digest } = self.contents;
        let (term, index) = self.last;
        [kind, self.id, term, index, revision.cast_unsigned(), digest]
    }

    /// Returns `None` for a kind that a later release has stored.
    pub(crate) fn from_stored(stored: StoredOrigin) -> Option<Self> {
        let [kind, id, term, index, revision, digest] = stored;
        Some(Self {
            kind: *KINDS.get(usize::try_from(kind).ok()?)?,
            id,
            last: (term, index),
            contents: Contents {
                revision: revision.cast_signed(),
                digest,
            },
        })
    }
}

fn truncated(hasher: Sha256) -> u64 {
    let digest = hasher.finalize();
    u64::from_le_bytes(digest.first_chunk().copied().unwrap_or_default())
}

/// Digests the keys as of `revision`, whatever was compacted before it. Returns `None` if that revision cannot be read.
///
/// Servers of different releases compare these digests, so the computation must not change.
pub(crate) fn contents_at(state: &State, revision: i64) -> Option<Contents> {
    let store = state.kv()?;
    let mut hasher = Sha256::new();
    let mut rest = Some(Keys {
        key: Bytes::from_static(b"\0"),
        end: Bytes::from_static(b"\0"),
    });
    while let Some(keys) = rest {
        let page;
        (page, rest) = store.split(&keys, PAGE_KEYS);
        let range = Range {
            keys: page,
            revision,
            ..Range::default()
        };
        let Done::Range(found) = store.read(&Caller::Server, &Op::Range(range)).ok()?.done else {
            return None;
        };
        for pair in found.pairs {
            for bytes in [&pair.key, &pair.value] {
                hasher.update((bytes.len() as u64).to_le_bytes());
                hasher.update(bytes);
            }
            for number in [pair.create_revision, pair.mod_revision, pair.version] {
                hasher.update(number.to_le_bytes());
            }
        }
    }
    let digest = truncated(hasher);
    Some(Contents { revision, digest })
}

/// The contents at the current revision.
pub(crate) fn contents(state: &State) -> Contents {
    let current = state.kv().map(|store| store.revision());
    let contents = current.and_then(|revision| contents_at(state, revision));
    contents.unwrap_or_default()
}

/// Identifies a backup by what it holds. `ensemble` is 0 for a snapshot of etcd.
pub(crate) fn backup_id(ensemble: u64, state: &State) -> u64 {
    let zxid = if ensemble == 0 {
        0
    } else {
        state.last_zxid().0
    };
    let Contents { revision, digest } = contents(state);
    let mut hasher = Sha256::new();
    for number in [
        ensemble,
        zxid.cast_unsigned(),
        revision.cast_unsigned(),
        digest,
    ] {
        hasher.update(number.to_le_bytes());
    }
    // Leases and users change without a new revision.
    if let Some(store) = state.kv().filter(|_| ensemble == 0) {
        let auth = store.auth();
        hasher.update([u8::from(auth.is_enabled())]);
        hasher.update(auth.revision().to_le_bytes());
        for name in auth.users().chain(auth.roles()) {
            hasher.update((name.len() as u64).to_le_bytes());
            hasher.update(name);
        }
        for (id, lease) in store.leases() {
            hasher.update(id.to_le_bytes());
            hasher.update(lease.ttl_s.to_le_bytes());
        }
    }
    truncated(hasher)
}
