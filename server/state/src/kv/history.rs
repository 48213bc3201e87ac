//! Random access to the versions of a [`View`](super::View) in the order in which they were made, without copying them.

use super::versions::Version;
use crate::pages::Pages;

/// The versions that a read or a watch can reach, oldest first. It takes four bytes per version.
#[derive(Clone, Debug)]
pub struct History {
    slots: Pages<Option<Version>>,
    order: Vec<u32>,
}

/// A borrowed [`Pair`](super::Pair). A deletion has the version 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct VersionRef<'a> {
    pub key: &'a [u8],
    pub value: &'a [u8],
    pub create_revision: i64,
    pub mod_revision: i64,
    /// Orders the changes of one revision. After the compacted revision, it counts from 0 without gaps.
    pub position: u32,
    pub version: i64,
    pub lease: i64,
}

impl History {
    /// The result does not depend on how far the store has swept.
    pub(super) fn new(slots: &Pages<Option<Version>>, compacted: i64) -> Self {
        let all = || {
            let numbered = slots.iter().zip(0_u32..);
            numbered.filter_map(|(version, slot)| Some((version.as_ref()?, slot)))
        };
        // One bit per slot.
        let mut replaced = vec![0_u8; slots.iter().count().div_ceil(8)];
        let bit = |slot: u32| (slot as usize / 8, 1_u8 << (slot % 8));
        let old = all().filter(|(version, _)| version.mod_revision <= compacted);
        for (byte, mask) in old.filter_map(|(version, _)| version.previous).map(bit) {
            replaced[byte] |= mask;
        }
        let reachable = all().filter(|(version, slot)| {
            let (byte, mask) = bit(*slot);
            version.mod_revision >= compacted || version.is_live() && replaced[byte] & mask == 0
        });
        let mut order = Vec::with_capacity(all().count());
        order.extend(reachable.map(|(_, slot)| slot));
        order.sort_unstable_by_key(|slot| slots.get(*slot).as_ref().map(Version::place));
        let slots = slots.clone();
        Self { slots, order }
    }

    pub fn len(&self) -> usize {
        self.order.len()
    }

    pub fn is_empty(&self) -> bool {
        self.order.is_empty()
    }

    /// Returns `None` from [`History::len`] on.
    pub fn get(&self, index: usize) -> Option<VersionRef<'_>> {
        self.version(index).map(|version| VersionRef {
            key: version.key(),
            value: version.value(),
            create_revision: version.create_revision,
            mod_revision: version.mod_revision,
            position: version.position,
            version: version.version,
            lease: version.lease,
        })
    }

    pub(super) fn version(&self, index: usize) -> Option<&Version> {
        self.slots.get(*self.order.get(index)?).as_ref()
    }
}
