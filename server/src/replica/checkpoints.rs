//! Digests of the state at zxids that are the same for all replicas, so that servers can compare theirs.

use std::collections::{BTreeMap, VecDeque};

use quorate_protocol::Zxid;

/// Entries between two checkpoints. Reading a digest costs nothing, so this only bounds the
/// messages.
const CHECKPOINT_ENTRIES: i64 = 4096;
/// Checkpoints to keep. A server that is further behind the leader is compared once it has caught
/// up.
const CHECKPOINTS_KEPT: usize = 64;

/// Digests of a state at zxids that are the same for all replicas.
#[derive(Debug, Default)]
pub(crate) struct Checkpoints {
    kept: VecDeque<(Zxid, u64)>,
}

impl Checkpoints {
    /// Whether to note the digest after this entry.
    pub(crate) fn is_one(zxid: Zxid) -> bool {
        zxid.0 % CHECKPOINT_ENTRIES == 0
    }

    pub(crate) fn note(&mut self, zxid: Zxid, digest: u64) {
        if self.kept.len() == CHECKPOINTS_KEPT {
            self.kept.pop_front();
        }
        self.kept.push_back((zxid, digest));
    }

    /// Forgets the digests, as the state was replaced.
    pub(crate) fn clear(&mut self) {
        self.kept.clear();
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (Zxid, u64)> {
        self.kept.iter().copied()
    }
}

/// The digests of one server by zxid.
pub(crate) type Digests = BTreeMap<Zxid, u64>;

#[cfg(test)]
mod tests {
    use quorate_protocol::Zxid;

    use super::{CHECKPOINTS_KEPT, Checkpoints};

    #[test]
    fn checkpoints_are_common_and_the_oldest_go_first() {
        assert!(Checkpoints::is_one(Zxid(8192)));
        assert!(!Checkpoints::is_one(Zxid(8193)));
        let mut checkpoints = Checkpoints::default();
        for zxid in 0..=CHECKPOINTS_KEPT as i64 {
            checkpoints.note(Zxid(zxid), 0);
        }
        assert_eq!(checkpoints.iter().count(), CHECKPOINTS_KEPT);
        assert_eq!(checkpoints.iter().next(), Some((Zxid(1), 0)));
        checkpoints.clear();
        assert_eq!(checkpoints.iter().count(), 0);
    }
}
