//! The store's part of a [`Defragmentation`](crate::defragment::Defragmentation).

use bytes::Bytes;

use super::Store;

impl Store {
    pub(crate) fn can_merge(&self) -> bool {
        self.versions.slots.can_merge()
    }

    pub(crate) fn merge_patches(&mut self, pages_max: usize) -> bool {
        self.versions.slots.merge_patches(pages_max)
    }

    /// Replaces the version in `slot` with a copy, and also its key in the list of its lease. Returns the originals.
    pub(crate) fn reallocate(&mut self, slot: u32) -> [Option<Bytes>; 2] {
        let version = self.versions.slots.get(slot).as_ref();
        let leased_key = version.and_then(|version| {
            let (keys, key) = (self.lease_keys.get_mut(&version.lease)?, version.key());
            keys.contains(key)
                .then(|| keys.replace(Bytes::copy_from_slice(key)))?
        });
        [self.versions.reallocate(slot), leased_key]
    }
}
