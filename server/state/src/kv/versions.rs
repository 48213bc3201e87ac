//! All versions of all keys since the last compaction: by key for reads, and by revision for watches.
//!
//! Each version names the one before it. Only the slots are in a view; index and history follow from them.

mod counting;

use std::cell::Cell;
use std::collections::VecDeque;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use self::counting::LiveKeys;
use super::reading::KEYS_PER_STEP;
use super::{Error, Keys, Pair};
use crate::digest::{Fact, Fingerprint};
use crate::pages::{Indexes, Pages};
use crate::runs::{Place, Runs};

/// About what a version takes in memory beside key and value.
pub const VERSION_BYTES: u64 = 128;

/// What a deletion takes in memory: a slot, an event, and a short key or the reference count of a shared one.
pub const TOMBSTONE_BYTES: u64 = 120;
/// A deletion shares a longer key with the version that it ends.
const COPIED_KEY_BYTES_MAX: usize = 32;

/// So many versions are looked at in one sweep: a millisecond or two. All replicas have to agree on it.
pub(super) const SWEPT_AT_ONCE: usize = 4_096;

thread_local! {
    /// Where the last search ended, in any store. An operation looks up its key several times, and a search takes two cache
    /// misses per step. The place is verified, so it affects only the time.
    static LAST_PLACE: Cell<Place> = Cell::default();
}

/// A key at one revision, or its deletion.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Version {
    /// The key, then the value.
    data: Bytes,
    key_len: u32,
    pub(super) mod_revision: i64,
    /// Its place among the changes of its revision.
    pub(super) position: u32,
    pub(super) create_revision: i64,
    /// 0 for a deletion.
    pub(super) version: i64,
    pub(super) lease: i64,
    /// The slot of the version before it. Slots differ from replica to replica.
    #[serde(skip)]
    pub(super) previous: Option<u32>,
}

/// The newest version of a key: with this, keys are counted without a look at their slots.
#[derive(Clone, Copy, Debug)]
struct Newest {
    slot: u32,
    is_live: bool,
    /// A short hash of the key, in bytes that would otherwise be padding.
    tag: u16,
    revision: i64,
}

fn tag_of(key: &[u8]) -> u16 {
    let [low, high, ..] = Fingerprint::of(Fact::Version, 0)
        .bytes(key)
        .finish()
        .to_le_bytes();
    u16::from_le_bytes([low, high])
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct Counters {
    pub(super) revision: i64,
    pub(super) compacted: i64,
    /// The last revision of which an event was dropped.
    forgotten: i64,
    /// So many of the first events are of the compacted revision, and have been swept.
    swept: usize,
}

/// What the hash from before the last compaction needs. It is not replicated: a store that was loaded since has none.
#[derive(Clone, Copy, Debug)]
pub(super) struct BeforeCompaction {
    /// The previous compacted revision.
    pub(super) compacted: i64,
    /// The sum of the hashes of the versions that were readable then, and have been freed.
    pub(super) freed: u64,
}

#[derive(Debug)]
pub(crate) struct Versions {
    pub(super) slots: Pages<Option<Version>>,
    indexes: Indexes,
    /// By key, which is in the slot.
    index: Runs<Newest, LiveKeys>,
    /// The slots of the events, in order.
    history: VecDeque<u32>,
    pub(super) counters: Counters,
    live: u64,
    bytes: u64,
    /// What the allocator adds to `bytes`. The quota does not count it.
    rounding_bytes: u64,
    /// The sum of all decreases of `bytes`.
    freed_bytes: u64,
    /// The sum of the versions' hashes.
    digest: u64,
    pub(super) before_compaction: Option<BeforeCompaction>,
}

/// A put or a deletion.
#[derive(Clone, Copy, Debug)]
pub struct Event<'a> {
    versions: &'a Versions,
    version: &'a Version,
}

impl Version {
    pub(super) fn key(&self) -> &[u8] {
        &self.data[..self.key_len as usize]
    }

    pub(super) fn value(&self) -> &[u8] {
        &self.data[self.key_len as usize..]
    }

    pub(super) fn set_value(&mut self, value: &[u8]) {
        self.data = [self.key(), value].concat().into();
    }

    pub(super) fn has_whole_key(&self) -> bool {
        self.key_len as usize <= self.data.len()
    }

    /// The order of the history.
    pub(super) fn place(&self) -> (i64, u32) {
        (self.mod_revision, self.position)
    }

    pub(super) fn is_live(&self) -> bool {
        self.version > 0
    }

    fn may_share_key(&self) -> bool {
        !self.is_live() && self.value().is_empty() && self.data.len() > COPIED_KEY_BYTES_MAX
    }

    pub(super) fn pair(&self) -> Pair {
        Pair {
            key: self.data.slice_ref(self.key()),
            value: self.data.slice_ref(self.value()),
            create_revision: self.create_revision,
            mod_revision: self.mod_revision,
            version: self.version,
            lease: self.lease,
        }
    }

    pub(super) fn fingerprint(&self) -> u64 {
        Fingerprint::of(Fact::Version, self.mod_revision.cast_unsigned())
            .word(u64::from(self.position) << 32 | u64::from(self.key_len))
            .number(self.create_revision)
            .number(self.version)
            .number(self.lease)
            .bytes(&self.data)
            .finish()
    }

    pub(super) fn bytes(&self) -> u64 {
        self.data.len() as u64 + VERSION_BYTES
    }

    fn rounding_bytes(&self) -> u64 {
        let len = self.data.len();
        (crate::footprint::allocated_bytes(len) - len) as u64
    }
}

impl<'a> Event<'a> {
    pub fn key(self) -> &'a [u8] {
        self.version.key()
    }

    pub fn revision(self) -> i64 {
        self.version.mod_revision
    }

    /// Its place among the events of its revision, starting at 0. It is the same on all replicas.
    pub fn position(self) -> u32 {
        self.version.position
    }

    pub fn is_put(self) -> bool {
        self.version.is_live()
    }

    pub fn pair(self) -> Pair {
        self.version.pair()
    }

    /// What the key was before, unless it did not exist, or that was compacted.
    pub fn previous(self) -> Option<Pair> {
        let previous = self.versions.slot(self.version.previous?);
        previous.is_live().then(|| previous.pair())
    }
}

impl Versions {
    pub(super) fn new() -> Self {
        Self {
            slots: Pages::new(),
            indexes: Indexes::default(),
            index: Runs::new(),
            history: VecDeque::new(),
            counters: Counters {
                revision: 1,
                compacted: 0,
                forgotten: 0,
                swept: 0,
            },
            live: 0,
            bytes: 0,
            rounding_bytes: 0,
            freed_bytes: 0,
            digest: 0,
            before_compaction: None,
        }
    }

    /// For keys of this revision that come from elsewhere. Its events do not, so the next is the oldest to be read.
    pub(super) fn after(revision: i64) -> Self {
        let counters = Counters {
            revision,
            compacted: revision + 1,
            forgotten: revision,
            swept: 0,
        };
        Self {
            counters,
            ..Self::new()
        }
    }

    /// Adds one of those keys, before any event.
    pub(super) fn copy_key(&mut self, pair: &Pair) {
        let revision = self.counters.revision;
        let position = self.indexes.end();
        self.add(Version {
            position,
            ..self.copy_of(pair)
        });
        self.history.pop_back();
        self.counters.revision = revision;
    }

    /// Adds an event from elsewhere, of the newest revision or a later one.
    pub(super) fn copy_event(&mut self, pair: &Pair) {
        self.add(self.copy_of(pair));
    }

    fn copy_of(&self, pair: &Pair) -> Version {
        match pair.version {
            0 => self.next(&pair.key, &[], pair.mod_revision),
            version => Version {
                create_revision: pair.create_revision,
                version,
                lease: pair.lease,
                ..self.next(&pair.key, &pair.value, pair.mod_revision)
            },
        }
    }

    /// A copy that shares its memory with this one, and serves only to read keys.
    pub(super) fn without_history(&self) -> Self {
        Self {
            slots: self.slots.clone(),
            indexes: Indexes::default(),
            index: self.index.clone(),
            history: VecDeque::new(),
            ..*self
        }
    }

    /// An upper bound of the keys in the index.
    pub(super) fn indexed(&self) -> usize {
        self.indexes.end() as usize
    }

    pub(super) fn live(&self) -> u64 {
        self.live
    }

    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(super) fn rounding_bytes(&self) -> u64 {
        self.rounding_bytes
    }

    pub(crate) fn freed_bytes(&self) -> u64 {
        self.freed_bytes
    }

    /// Returns true while a view or a frozen copy shares the versions.
    pub(crate) fn is_shared(&self) -> bool {
        self.slots.is_shared()
    }

    /// The key and value in a slot. Empty for an unused slot, and `None` beyond the last one.
    pub(crate) fn data(&self, slot: u32) -> Option<&[u8]> {
        let version = self.slots.try_get(slot)?.as_ref();
        Some(version.map_or(&[], |version| &version.data))
    }

    /// Replaces the key and value in a slot with a copy, and returns the original, unless something else refers to it.
    pub(super) fn reallocate(&mut self, slot: u32) -> Option<Bytes> {
        let data = &mut self.slots.get_mut(slot).as_mut()?.data;
        let copy = data.is_unique().then(|| Bytes::copy_from_slice(data))?;
        Some(std::mem::replace(data, copy))
    }

    pub(super) fn count(&self) -> u64 {
        self.indexes.in_use()
    }

    pub(super) fn event_count(&self) -> usize {
        self.history.len()
    }

    pub(super) fn digest(&self) -> u64 {
        let counters = &self.counters;
        Fingerprint::of(Fact::Store, self.digest)
            .number(counters.revision)
            .number(counters.compacted)
            .number(counters.forgotten)
            .word(counters.swept as u64)
            .word(self.history.len() as u64)
            .finish()
    }

    fn slot(&self, slot: u32) -> &Version {
        let version = self.slots.get(slot).as_ref();
        version.expect("a version lives as long as its slot is named")
    }

    /// Where a key is in the index, or would be, and what is there of it.
    fn find(&self, key: &[u8]) -> (Place, Option<Newest>) {
        let key_at = |place| {
            let found = self.index.get(place);
            found.filter(|newest| self.slot(newest.slot).key() == key)
        };
        if let found @ Some(_) = key_at(LAST_PLACE.get()) {
            return (LAST_PLACE.get(), found);
        }
        // Scanning a run's tags reads memory in order. Only the first match is tried, so collisions cost one comparison.
        let by_tag = |run: &[Newest]| {
            let tag = tag_of(key);
            let first = run.iter().position(|newest| newest.tag == tag);
            first.filter(|at| self.slot(run[*at].slot).key() == key)
        };
        let is_below = |newest: &Newest| self.slot(newest.slot).key() < key;
        let place = self.index.seek_guessing(is_below, by_tag);
        LAST_PLACE.set(place);
        (place, key_at(place))
    }

    /// The key as it is now.
    pub(super) fn get(&self, key: &[u8]) -> Option<&Version> {
        let newest = self.find(key).1.filter(|newest| newest.is_live)?;
        Some(self.slot(newest.slot))
    }

    /// Where a range begins and ends in the index.
    fn places(&self, keys: &Keys) -> (Place, Place) {
        let key_of = |newest: &Newest| self.slot(newest.slot).key();
        (
            self.index.seek(|newest| *key_of(newest) < *keys.key),
            self.index.seek(|newest| !keys.ends_before(key_of(newest))),
        )
    }

    /// Counts the keys of a range that have any version, including deleted ones.
    pub(super) fn span(&self, keys: &Keys) -> usize {
        let (from, to) = self.places(keys);
        self.index.count(from, to)
    }

    /// The key that follows the first `count` of those that [`Self::span`] counts.
    pub(super) fn nth_key(&self, keys: &Keys, count: usize) -> Option<&[u8]> {
        let (from, to) = self.places(keys);
        let newest = self.index.between(from, to).nth(count)?;
        Some(self.slot(newest.slot).key())
    }

    /// Counts the links to older versions that [`Self::at`] follows, up to `links_max`.
    pub(super) fn links(&self, keys: &Keys, revision: i64, links_max: usize) -> usize {
        let (from, to) = self.places(keys);
        let keys = self.index.between(from, to);
        let links = keys.flat_map(|newest| self.links_of(newest, revision));
        links.take(links_max).count()
    }

    /// The older versions that a lookup of one key at a revision passes.
    fn links_of(&self, newest: Newest, revision: i64) -> impl Iterator<Item = u32> {
        let older = move |slot: &u32| {
            let version = self.slot(*slot);
            version.previous.filter(|_| version.mod_revision > revision)
        };
        let first = (newest.revision > revision).then(|| older(&newest.slot));
        std::iter::successors(first.flatten(), older)
    }

    /// The keys as they were at a revision that is not compacted, in order. Each is looked up when it is called for.
    pub(super) fn at<'a>(
        &'a self,
        keys: &Keys,
        revision: i64,
    ) -> impl Iterator<Item = impl FnOnce() -> &'a Version + use<'a>> + use<'a> {
        let (from, found) = self.find(&keys.key);
        let (to, at_most) = match keys.end.is_empty() {
            true => (self.index.end(), usize::from(found.is_some())),
            false => (
                self.index
                    .seek(|newest| !keys.ends_before(self.slot(newest.slot).key())),
                usize::MAX,
            ),
        };
        let all = self.index.between(from, to).take(at_most);
        let slots = all.filter_map(move |newest| self.live_slot(newest, revision));
        slots.map(move |slot| move || self.slot(slot))
    }

    /// The version that a key had at a revision, unless it did not exist then.
    fn live_slot(&self, newest: Newest, revision: i64) -> Option<u32> {
        if newest.revision <= revision {
            return newest.is_live.then_some(newest.slot);
        }
        let mut slot = newest.slot;
        while self.slot(slot).mod_revision > revision {
            slot = self.slot(slot).previous?;
        }
        self.slot(slot).is_live().then_some(slot)
    }

    fn event(&self, slot: u32) -> Event<'_> {
        Event {
            versions: self,
            version: self.slot(slot),
        }
    }

    /// The events from a revision and a position in it.
    pub(super) fn events_at(
        &self,
        from: (i64, u32),
    ) -> Option<impl ExactSizeIterator<Item = Event<'_>>> {
        let is_before = |slot: &u32| self.slot(*slot).place() < from;
        // Most ask for the last few.
        let first = match self.history.iter().rev().take(8).position(is_before) {
            Some(newer) => self.history.len() - newer,
            None => self.history.partition_point(is_before),
        };
        let events = self.history.range(first..);
        (from.0 > self.counters.forgotten).then_some(events.map(|slot| self.event(*slot)))
    }

    /// Those of [`Self::events_at`] that concern `keys`, found through the index. A sweep unlinks only versions whose events
    /// it has forgotten, so the chain of each key still has all the others.
    pub(super) fn events_of(
        &self,
        keys: &Keys,
        from: (i64, u32),
        steps_max: usize,
    ) -> Option<Vec<Event<'_>>> {
        let (first, last) = self.places(keys);
        let steps_left = steps_max.checked_sub(self.index.count(first, last) / KEYS_PER_STEP)?;
        if from.0 <= self.counters.forgotten {
            return None;
        }
        let changed = self
            .index
            .between(first, last)
            .filter(|newest| newest.revision >= from.0);
        let versions = changed.flat_map(|newest| {
            let chain = std::iter::successors(Some(newest.slot), |slot| self.slot(*slot).previous);
            chain
                .map(|slot| self.event(slot))
                .take_while(|event| event.revision() >= from.0)
        });
        let mut events: Vec<Event<'_>> = versions.take(steps_left.saturating_add(1)).collect();
        if events.len() > steps_left {
            return None;
        }
        events.retain(|event| event.version.place() >= from);
        events.sort_unstable_by_key(|event| event.version.place());
        Some(events)
    }

    /// Puts a key at `revision`, which is the newest or the next.
    pub(super) fn put(&mut self, key: &[u8], value: &[u8], lease: i64, revision: i64) {
        let (place, before) = self.find(key);
        let old = before
            .filter(|before| before.is_live)
            .map(|before| self.slot(before.slot));
        let (create_revision, version) =
            old.map_or((revision, 0), |old| (old.create_revision, old.version));
        self.add_at(
            place,
            before,
            Version {
                create_revision,
                version: version + 1,
                lease,
                ..self.next(key, value, revision)
            },
        );
    }

    /// Deletes a key that exists.
    pub(super) fn delete(&mut self, key: &[u8], revision: i64) {
        self.add(self.next(key, &[], revision));
        // A large delete usually continues with the next key.
        LAST_PLACE.set(self.index.after(LAST_PLACE.get()));
    }

    fn next(&self, key: &[u8], value: &[u8], revision: i64) -> Version {
        let last = self.history.back().map(|slot| self.slot(*slot));
        let last = last.filter(|last| last.mod_revision == revision);
        Version {
            data: [key, value].concat().into(),
            key_len: u32::try_from(key.len()).expect("a key has come in an entry of the log"),
            mod_revision: revision,
            position: last.map_or(0, |last| last.position + 1),
            create_revision: 0,
            version: 0,
            lease: 0,
            previous: None,
        }
    }

    /// Adds the newest version of all.
    fn add(&mut self, version: Version) {
        let (place, before) = self.find(version.key());
        self.add_at(place, before, version);
    }

    fn add_at(&mut self, place: Place, before: Option<Newest>, mut version: Version) {
        let slot = self.indexes.take();
        let newest = Newest {
            slot,
            is_live: version.is_live(),
            tag: before.map_or_else(|| tag_of(version.key()), |before| before.tag),
            revision: version.mod_revision,
        };
        match before {
            Some(_) => self.index.replace(place, newest),
            None => self.index.insert(place, newest),
        }
        version.previous = before.map(|before| before.slot);
        if let Some(before) = before.filter(|_| version.may_share_key()) {
            version.data = self.slot(before.slot).data.slice(..version.data.len());
        }
        self.live += u64::from(newest.is_live);
        self.live -= u64::from(before.is_some_and(|before| before.is_live));
        self.bytes += version.bytes();
        self.rounding_bytes += version.rounding_bytes();
        self.digest = self.digest.wrapping_add(version.fingerprint());
        self.counters.revision = version.mod_revision;
        self.slots.set(slot, Some(version));
        self.history.push_back(slot);
    }

    /// Adds a version of a snapshot, which has them in order. Returns whether it can be the next one.
    pub(super) fn restore(&mut self, version: Version) -> bool {
        let last = self.history.back().map(|slot| self.slot(*slot).place());
        let fits = version.has_whole_key() && last < Some(version.place());
        if fits {
            self.add(version);
        }
        fits
    }

    /// Ends a restoration: only the last so many versions are events. Returns whether that can be.
    pub(super) fn restore_counters(&mut self, counters: Counters, events: usize) -> bool {
        let Some(older) = self.history.len().checked_sub(events) else {
            return false;
        };
        self.history.drain(..older);
        self.history.shrink_to_fit();
        let newest = std::mem::replace(&mut self.counters, counters).revision;
        counters.swept <= events && (newest..i64::MAX / 2).contains(&counters.revision)
    }

    pub(super) fn compact(&mut self, revision: i64) -> Result<(), Error> {
        // As in etcd, 0 changes nothing in a store that was never compacted.
        if revision <= self.counters.compacted && (revision, self.counters.compacted) != (0, 0) {
            return Err(Error::Compacted);
        }
        if revision > self.counters.revision {
            return Err(Error::FutureRevision);
        }
        self.before_compaction = Some(BeforeCompaction {
            compacted: self.counters.compacted,
            freed: 0,
        });
        self.counters.compacted = revision;
        self.counters.swept = 0;
        Ok(())
    }

    fn unswept(&self) -> Option<u32> {
        let next = self.history.get(self.counters.swept).copied();
        next.filter(|slot| self.slot(*slot).mod_revision <= self.counters.compacted)
    }

    pub(super) fn needs_sweep(&self) -> bool {
        self.unswept().is_some()
    }

    /// Frees some of what was replaced up to the compacted revision. The events of that revision stay.
    pub(super) fn sweep(&mut self) {
        for _ in 0..SWEPT_AT_ONCE {
            let Some(slot) = self.unswept() else {
                return;
            };
            // An import may have a key twice in one revision: then the first is an event, too.
            let is_replaced =
                |previous: &u32| self.slot(*previous).mod_revision < self.counters.compacted;
            if self.slot(slot).previous.as_ref().is_some_and(is_replaced)
                && let Some(version) = self.slots.get_mut(slot)
                && let Some(previous) = version.previous.take()
            {
                // Otherwise the key would keep the old value in memory.
                if version.may_share_key() {
                    version.data = Bytes::copy_from_slice(&version.data);
                }
                let replaced_at = version.mod_revision;
                self.free(previous, replaced_at);
            }
            let version = self.slot(slot);
            let (revision, is_live) = (version.mod_revision, version.is_live());
            if revision == self.counters.compacted {
                self.counters.swept += 1;
                continue;
            }
            // A deletion that a later version names goes when that is swept.
            if !is_live
                && let (place, Some(newest)) = self.find(version.key())
                && newest.slot == slot
            {
                self.index.remove(place);
                self.free(slot, revision);
            }
            self.history.pop_front();
            self.counters.forgotten = revision;
        }
    }

    /// Sweeps all that is left, in a history from elsewhere, which may lack any event before the compacted revision.
    pub(super) fn finish_compaction(&mut self) {
        while self.needs_sweep() {
            self.sweep();
        }
        self.counters.forgotten = self.counters.forgotten.max(self.counters.compacted - 1);
    }

    /// `replaced_at` is the revision of the next version of the key, if this one is not a deletion.
    fn free(&mut self, slot: u32, replaced_at: i64) {
        let version = self.slots.take(slot);
        let version = version.expect("a version is freed once");
        self.indexes.give_back(slot);
        self.bytes -= version.bytes();
        self.rounding_bytes -= version.rounding_bytes();
        self.freed_bytes += version.bytes();
        let fingerprint = version.fingerprint();
        self.digest = self.digest.wrapping_sub(fingerprint);
        let unreadable_from = if version.is_live() {
            replaced_at
        } else {
            version.mod_revision
        };
        if let Some(before) = self
            .before_compaction
            .as_mut()
            .filter(|it| unreadable_from > it.compacted)
        {
            before.freed = before.freed.wrapping_add(fingerprint);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_with_the_same_tag_are_kept_apart() {
        let keys = (0_u32..).map(u32::to_be_bytes);
        let keys: Vec<_> = keys.filter(|key| tag_of(key) == 7).take(5).collect();
        let mut versions = Versions::new();
        for (index, revision) in [4, 0, 3, 1].into_iter().zip(2..) {
            versions.put(&keys[index], &keys[index], 0, revision);
        }
        for (index, key) in keys.iter().enumerate() {
            let expected = (index != 2).then_some(&key[..]);
            assert_eq!(versions.get(key).map(Version::value), expected);
        }
    }
}
