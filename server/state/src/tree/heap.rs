//! A slab allocator for znode records. Each chunk is divided into slots of one size.
//!
//! Small records need no allocation, pointer or reference count of their own, and a view of all of them costs one
//! reference count per chunk. A record has a 32-bit address. Records larger than [`SMALL_MAX`] are allocated
//! individually.
//!
//! A chunk is released with its last record. [`Heap::pack`] empties sparsely used chunks.

use std::hint::black_box;

use triomphe::Arc;

use crate::footprint::allocated_bytes;
use crate::pages::{Indexes, Pages};
use crate::patches::Patches;

/// Bytes per chunk. Together with the reference count this is a power of two; an allocator would round anything larger
/// up by a quarter.
const CHUNK: usize = 32 * 1024 - size_of::<usize>();

/// New chunks are copied from this array. Zeroing a temporary buffer first would take twice as long.
static EMPTY: [u8; CHUNK] = [0; CHUNK];

/// The approximate overhead of a patch: its entry, its reference count and the allocator's rounding.
const PATCH_BYTES: usize = 48;

/// Slots begin at multiples of this.
const UNIT: usize = 8;

/// The number of bits in an id that hold the record's offset within its chunk, in units.
const OFFSET_BITS: u32 = (CHUNK / UNIT).next_power_of_two().trailing_zeros();

/// Marks the id of a large record; the rest is its index.
const LARGE: u32 = 1 << 31;

/// Records up to this size share chunks.
const SMALL_MAX: usize = SIZES[SIZES.len() - 1];

/// Slot sizes: every multiple of 8 up to 256, and from there eight sizes per doubling up to 4096, so
/// that little of a slot is wasted.
const SIZES: [usize; 63] = sizes();

/// The address of a record.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct RecordId(u32);

/// The record bytes, without the bookkeeping that a view does not need.
#[derive(Clone, Debug)]
pub(crate) struct Chunks {
    chunks: Vec<Chunk>,
    large: Pages<Option<Arc<Vec<u8>>>>,
    may_have_patches: bool,
}

#[derive(Clone, Debug)]
struct Chunk {
    bytes: Arc<[u8]>,
    /// The records that were written while a view held `bytes`, by offset.
    patches: Patches<Arc<[u8]>>,
}

impl Chunk {
    fn of(bytes: &[u8]) -> Self {
        Self {
            bytes: Arc::from(bytes),
            patches: Patches::NONE,
        }
    }

    /// Applies the patches, after copying the bytes if they are shared.
    #[inline]
    fn merge(&mut self) -> &mut [u8] {
        if !self.bytes.is_unique() {
            self.bytes = Arc::from(&self.bytes[..]);
        }
        let bytes = Arc::get_mut(&mut self.bytes).expect("the bytes are not shared");
        self.patches
            .drain(|offset, record| bytes[offset..][..record.len()].copy_from_slice(&record));
        bytes
    }
}

/// The allocator's bookkeeping of used and free slots.
#[derive(Debug)]
pub(crate) struct Heap {
    uses: Vec<Use>,
    /// For each slot size, the chunks that have free slots.
    roomy: Vec<Vec<u32>>,
    /// The indexes of released chunks, for reuse.
    vacant: Vec<u32>,
    large: Indexes,
    /// The total size of the used slots and the large records.
    bytes: usize,
    /// The sum of all decreases of `bytes`, except those of packing.
    freed_bytes: u64,
}

/// The slot usage of one chunk.
#[derive(Debug)]
struct Use {
    /// Index into [`SIZES`].
    size: usize,
    taken: usize,
    /// Slots from this index on have never been used.
    end: usize,
    /// Released slots.
    free: Vec<u16>,
    /// The chunk's position in the `roomy` list for its size; `None` if it is full.
    position: Option<usize>,
}

impl Chunks {
    pub(crate) fn new() -> Self {
        Self {
            chunks: Vec::new(),
            large: Pages::new(),
            may_have_patches: false,
        }
    }

    /// Returns the record, possibly followed by the rest of its chunk. Records encode their own length.
    #[inline]
    pub(crate) fn get(&self, id: RecordId) -> &[u8] {
        match id.place() {
            Place::Small { chunk, offset } => {
                let chunk = &self.chunks[chunk];
                let patch = chunk.patches.get(offset);
                patch.map_or(&chunk.bytes[offset..], |record| record)
            }
            Place::Large(index) => self
                .large
                .get(index)
                .as_ref()
                .expect("a large record lives as long as its id"),
        }
    }

    /// Empty for a vacant chunk, and `None` beyond the last one.
    pub(crate) fn chunk(&self, index: u32) -> Option<&[u8]> {
        self.chunks
            .get(index as usize)
            .map(|chunk| &chunk.bytes[..])
    }

    /// Empty for an unused index, and `None` beyond the last one.
    pub(crate) fn large_record(&self, index: u32) -> Option<&[u8]> {
        let record = self.large.try_get(index)?.as_ref();
        Some(record.map_or(&[], |record| record))
    }

    /// Replaces a chunk with a copy, and returns the original.
    pub(crate) fn reallocate_chunk(&mut self, index: u32) -> Arc<[u8]> {
        let chunk = &mut self.chunks[index as usize].bytes;
        let copy = Arc::from(&chunk[..]);
        std::mem::replace(chunk, copy)
    }

    /// Replaces a large record with a copy, and returns the original.
    pub(crate) fn reallocate_large(&mut self, index: u32) -> Option<Arc<Vec<u8>>> {
        let record = self.large.get_mut(index).as_mut()?;
        let copy = large_record(record, &[]);
        Some(std::mem::replace(record, copy))
    }

    /// Returns true if [`Self::merge_patches`] has work to do.
    pub(crate) fn can_merge(&self) -> bool {
        self.may_have_patches && !self.large.is_shared() || self.large.can_merge()
    }

    /// Like [`Pages::merge_patches`].
    pub(crate) fn merge_patches(&mut self, blocks_max: usize) -> bool {
        // Cloning the chunks also clones `large`, so `large` shows whether a view exists.
        if !self.may_have_patches || self.large.is_shared() {
            return self.large.merge_patches(blocks_max);
        }
        let mut patched = self.chunks.iter_mut().filter(|it| !it.patches.is_empty());
        for chunk in patched.by_ref().take(blocks_max) {
            chunk.merge();
        }
        self.may_have_patches = patched.next().is_some();
        true
    }

    fn write(&mut self, chunk: usize, offset: usize, head: &[u8], data: &[u8]) {
        let chunk = &mut self.chunks[chunk];
        // The records of a chunk have about the same length.
        let patched_bytes = || chunk.patches.len() * (head.len() + data.len() + PATCH_BYTES);
        if !chunk.bytes.is_unique() && patched_bytes() < CHUNK / 2 {
            let record = Arc::<[u8]>::from(&[head, data].concat()[..]);
            *chunk.patches.entry(offset, || record.clone()) = record.clone();
            self.may_have_patches = true;
            return;
        }
        let bytes = chunk.merge();
        let (to_head, rest) = bytes[offset..].split_at_mut(head.len());
        to_head.copy_from_slice(head);
        rest[..data.len()].copy_from_slice(data);
    }
}

impl Heap {
    pub(crate) fn new() -> Self {
        Self {
            uses: Vec::new(),
            roomy: vec![Vec::new(); SIZES.len()],
            vacant: Vec::new(),
            large: Indexes::default(),
            bytes: 0,
            freed_bytes: 0,
        }
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.bytes as u64
    }

    pub(crate) fn freed_bytes(&self) -> u64 {
        self.freed_bytes
    }

    /// Moves a record from a chunk with gaps to the chunk that is being filled, and returns its new ID and its size.
    /// After all records have been packed, at most one chunk of each size has gaps.
    pub(crate) fn pack(&mut self, chunks: &mut Chunks, id: RecordId) -> Option<(RecordId, usize)> {
        let Place::Small { chunk, offset } = id.place() else {
            return None;
        };
        let Use { size, position, .. } = self.uses[chunk];
        if position? + 1 == self.roomy[size].len() {
            return None;
        }
        chunks.chunks[chunk].merge();
        let source = Arc::clone(&chunks.chunks[chunk].bytes);
        let moved = self.store(chunks, &source[offset..][..SIZES[size]], &[]);
        self.free_slot(chunks, chunk, offset);
        Some((moved, SIZES[size]))
    }

    /// Stores the concatenation of `head` and `data` as one record.
    pub(crate) fn store(&mut self, chunks: &mut Chunks, head: &[u8], data: &[u8]) -> RecordId {
        let len = head.len() + data.len();
        if len > SMALL_MAX {
            self.bytes += allocated_bytes(len);
            let index = self.large.take();
            chunks.large.set(index, Some(large_record(head, data)));
            return RecordId::large(index);
        }
        let size = size_for(len);
        self.bytes += SIZES[size];
        let chunk = match self.roomy[size].last() {
            Some(chunk) => *chunk as usize,
            None => self.new_chunk(chunks, size),
        };
        let offset = self.take_slot(chunk) * SIZES[size];
        chunks.write(chunk, offset, head, data);
        RecordId::small(chunk, offset)
    }

    /// Replaces a record, in place if possible, and returns the new record's ID.
    pub(crate) fn replace(
        &mut self,
        chunks: &mut Chunks,
        id: RecordId,
        head: &[u8],
        data: &[u8],
    ) -> RecordId {
        let len = head.len() + data.len();
        match id.place() {
            Place::Small { chunk, offset }
                if len <= SMALL_MAX && size_for(len) == self.uses[chunk].size =>
            {
                chunks.write(chunk, offset, head, data);
                id
            }
            Place::Large(index) if len > SMALL_MAX => {
                let old_len = chunks.get(id).len();
                self.bytes = self.bytes + allocated_bytes(len) - allocated_bytes(old_len);
                // A record of about the same size can reuse the gap, so it does not count as freed.
                if len.abs_diff(old_len) > old_len / 16 {
                    self.freed_bytes += old_len as u64;
                }
                chunks.large.set(index, Some(large_record(head, data)));
                id
            }
            _ => {
                self.free(chunks, id);
                self.store(chunks, head, data)
            }
        }
    }

    /// Prefetches the start of a record, and the bookkeeping that [`Self::replace`] reads, into the CPU cache.
    pub(super) fn prefetch(&self, chunks: &Chunks, id: RecordId) {
        black_box(chunks.get(id).first().copied());
        if let Place::Small { chunk, .. } = id.place() {
            // A chunk's first byte is next to its reference count.
            black_box((
                self.uses[chunk].size,
                chunks.chunks[chunk].bytes.first().copied(),
            ));
        }
    }

    pub(crate) fn free(&mut self, chunks: &mut Chunks, id: RecordId) {
        let before = self.bytes;
        match id.place() {
            Place::Small { chunk, offset } => self.free_slot(chunks, chunk, offset),
            Place::Large(index) => {
                self.bytes -= allocated_bytes(chunks.get(id).len());
                chunks.large.set(index, None);
                self.large.give_back(index);
            }
        }
        self.freed_bytes += (before - self.bytes) as u64;
    }

    fn new_chunk(&mut self, chunks: &mut Chunks, size: usize) -> usize {
        let index = self.vacant.pop().map_or_else(
            || {
                chunks.chunks.push(Chunk::of(&[]));
                self.uses.push(Use::new(size));
                self.uses.len() - 1
            },
            |chunk| chunk as usize,
        );
        chunks.chunks[index] = Chunk::of(&EMPTY);
        self.uses[index] = Use::new(size);
        self.add_roomy(index);
        index
    }

    fn take_slot(&mut self, chunk: usize) -> usize {
        let used = &mut self.uses[chunk];
        used.taken += 1;
        let slot = used.free.pop().map_or_else(
            || {
                used.end += 1;
                used.end - 1
            },
            usize::from,
        );
        if used.taken == used.slots() {
            self.drop_roomy(chunk);
        }
        slot
    }

    fn free_slot(&mut self, chunks: &mut Chunks, chunk: usize, offset: usize) {
        let used = &mut self.uses[chunk];
        let slot = offset / SIZES[used.size];
        self.bytes -= SIZES[used.size];
        used.taken -= 1;
        used.free
            .push(u16::try_from(slot).expect("a chunk has fewer than 65536 slots"));
        let is_empty = used.taken == 0;
        if used.position.is_none() {
            self.add_roomy(chunk);
        }
        if is_empty {
            self.drop_roomy(chunk);
            self.uses[chunk].free = Vec::new();
            chunks.chunks[chunk] = Chunk::of(&[]);
            self.vacant.push(narrow(chunk));
        }
    }

    fn add_roomy(&mut self, chunk: usize) {
        let used = &mut self.uses[chunk];
        let roomy = &mut self.roomy[used.size];
        used.position = Some(roomy.len());
        roomy.push(narrow(chunk));
    }

    fn drop_roomy(&mut self, chunk: usize) {
        let used = &mut self.uses[chunk];
        let position = used.position.take().expect("the chunk has room");
        let roomy = &mut self.roomy[used.size];
        // The last chunk is being filled, and must stay the last.
        let last = roomy.len() - 1;
        let before_last = last.saturating_sub(1).max(position);
        roomy.swap(position, before_last);
        roomy.remove(before_last);
        for position in [position, before_last] {
            if let Some(moved) = roomy.get(position) {
                self.uses[*moved as usize].position = Some(position);
            }
        }
    }
}

impl Use {
    fn new(size: usize) -> Self {
        Self {
            size,
            taken: 0,
            end: 0,
            free: Vec::new(),
            position: None,
        }
    }

    fn slots(&self) -> usize {
        CHUNK / SIZES[self.size]
    }
}

/// A [`RecordId`], decoded.
enum Place {
    Small { chunk: usize, offset: usize },
    Large(u32),
}

impl RecordId {
    /// Marks the slot of a deleted znode.
    pub(crate) const FREED: Self = Self(u32::MAX);

    fn small(chunk: usize, offset: usize) -> Self {
        let chunk = narrow(chunk);
        // The limit is 2^19 chunks, or 16 GB of small records. Replicas may pack records differently, so exceeding it
        // cannot be a deterministic refusal.
        assert!(chunk < LARGE >> OFFSET_BITS, "znodes need less than 16 GB");
        Self(chunk << OFFSET_BITS | narrow(offset / UNIT))
    }

    fn large(index: u32) -> Self {
        assert!(index < LARGE, "large znodes are fewer than 2^31");
        Self(LARGE | index)
    }

    fn place(self) -> Place {
        if self.0 & LARGE != 0 {
            return Place::Large(self.0 & !LARGE);
        }
        Place::Small {
            chunk: (self.0 >> OFFSET_BITS) as usize,
            offset: (self.0 & ((1 << OFFSET_BITS) - 1)) as usize * UNIT,
        }
    }
}

fn large_record(head: &[u8], data: &[u8]) -> Arc<Vec<u8>> {
    let mut record = Vec::with_capacity(head.len() + data.len());
    record.extend_from_slice(head);
    record.extend_from_slice(data);
    Arc::new(record)
}

fn narrow(index: usize) -> u32 {
    u32::try_from(index).expect("chunks and slots are counted in 32 bits")
}

/// The index of the smallest size that holds `len` bytes.
fn size_for(len: usize) -> usize {
    match len {
        ..=16 => 0,
        17..=256 => len.div_ceil(8) - 2,
        _ => SIZES.partition_point(|size| *size < len),
    }
}

const fn sizes() -> [usize; 63] {
    let mut sizes = [0; 63];
    let mut size: usize = 16;
    let mut i = 0;
    while i < sizes.len() {
        sizes[i] = size;
        i += 1;
        size += match size {
            ..256 => 8,
            _ => 1 << (size.ilog2() - 3),
        };
    }
    sizes
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn every_length_gets_the_smallest_slot_that_holds_it() {
        assert_eq!(SMALL_MAX, 4096);
        for len in 0..=SMALL_MAX {
            let size = size_for(len);
            assert!(SIZES[size] >= len && (size == 0 || SIZES[size - 1] < len));
            assert_eq!(SIZES[size] % UNIT, 0);
        }
    }

    #[derive(Clone, Debug)]
    enum Step {
        Store(usize),
        Replace(usize, usize),
        Free(usize),
        View,
        DropView,
        Merge,
    }

    fn step() -> impl Strategy<Value = Step> {
        // Few sizes, so that chunks fill up and empty again.
        let len = prop_oneof![
            Just(10usize),
            Just(2000),
            Just(4000),
            Just(5000),
            0..6000usize
        ];
        prop_oneof![
            3 => len.clone().prop_map(Step::Store),
            1 => (0..100usize, len).prop_map(|(which, len)| Step::Replace(which, len)),
            2 => (0..100usize).prop_map(Step::Free),
            1 => prop_oneof![Just(Step::View), Just(Step::DropView), Just(Step::Merge)],
        ]
    }

    fn pattern(seed: usize, len: usize) -> Vec<u8> {
        (0..len)
            .map(|i| ((seed * 31 + i) % 251).to_le_bytes()[0])
            .collect()
    }

    proptest! {
        #[test]
        fn records_are_unchanged_until_replaced_or_freed(
            steps in prop::collection::vec(step(), 1..300)
        ) {
            let mut chunks = Chunks::new();
            let mut heap = Heap::new();
            let mut records: Vec<(RecordId, Vec<u8>)> = Vec::new();
            let mut views = std::collections::VecDeque::new();
            for (seed, step) in steps.into_iter().enumerate() {
                match step {
                    Step::Store(len) => {
                        let record = pattern(seed, len);
                        let (head, data) = record.split_at(len / 3);
                        let id = heap.store(&mut chunks, head, data);
                        records.push((id, record));
                    }
                    Step::Replace(which, len) if which < records.len() => {
                        let record = pattern(seed, len);
                        let (head, data) = record.split_at(len / 3);
                        let id = heap.replace(&mut chunks, records[which].0, head, data);
                        records[which] = (id, record);
                    }
                    Step::Free(which) if which < records.len() => {
                        heap.free(&mut chunks, records.swap_remove(which).0);
                    }
                    Step::Replace(..) | Step::Free(_) => {}
                    Step::View => views.push_back((chunks.clone(), records.clone())),
                    Step::DropView => drop(views.pop_front()),
                    Step::Merge => drop(chunks.merge_patches(1)),
                }
                for (id, record) in &records {
                    prop_assert!(chunks.get(*id).starts_with(record));
                }
            }
            for (id, _) in records {
                heap.free(&mut chunks, id);
            }
            prop_assert!(chunks.chunks.iter().all(|chunk| chunk.bytes.is_empty()));
            for (view, records) in views {
                for (id, record) in records {
                    prop_assert!(view.get(id).starts_with(&record));
                }
            }
        }
    }

    #[test]
    fn packing_leaves_no_more_chunks_than_the_records_need() {
        let (mut chunks, mut heap) = (Chunks::new(), Heap::new());
        let store = |seed| (heap.store(&mut chunks, &pattern(seed, 2_000), &[]), seed);
        let mut records: Vec<_> = (0..3_000).map(store).collect();
        records.sort_by_key(|(_, seed)| seed * 7_919 % 3_001);
        for (id, _) in records.split_off(900) {
            heap.free(&mut chunks, id);
        }
        for (id, _) in &mut records {
            *id = heap.pack(&mut chunks, *id).map_or(*id, |(moved, _)| moved);
        }
        let used = chunks.chunks.iter().filter(|chunk| !chunk.bytes.is_empty());
        assert_eq!(used.count(), records.len().div_ceil(CHUNK / 2_048));
        for (id, seed) in records {
            assert!(chunks.get(id).starts_with(&pattern(seed, 2_000)));
        }
    }

    #[test]
    fn overwrites_beside_a_view_take_at_most_twice_their_size_until_they_are_merged() {
        let (mut chunks, mut heap) = (Chunks::new(), Heap::new());
        let store = |seed| heap.store(&mut chunks, &pattern(seed, 1_000), &[]);
        let ids: Vec<_> = (0..3_000).map(store).collect();
        let view = chunks.clone();
        let extra_bytes = |chunks: &Chunks| -> usize {
            let both = chunks.chunks.iter().zip(&view.chunks);
            both.map(|(now, then)| match Arc::ptr_eq(&now.bytes, &then.bytes) {
                true => now.patches.len() * (1_000 + PATCH_BYTES),
                false => CHUNK,
            })
            .sum()
        };
        for count in 1..=1_600 {
            heap.replace(&mut chunks, ids[count * 1_009 % 3_000], &[7; 1_000], &[]);
            assert!(extra_bytes(&chunks) <= 2 * count * 1_000, "{count}");
        }
        assert!(!chunks.merge_patches(usize::MAX));
        drop(view);
        while chunks.merge_patches(10) {}
        assert!(chunks.chunks.iter().all(|chunk| chunk.patches.is_empty()));
        let overwritten = ids.iter().filter(|id| chunks.get(**id)[..2] == [7, 7]);
        assert_eq!(overwritten.count(), 1_600);
    }

    #[test]
    fn a_view_keeps_its_records_when_they_are_overwritten() {
        let mut chunks = Chunks::new();
        let mut heap = Heap::new();
        let small = heap.store(&mut chunks, b"head", b"data");
        let large = heap.store(&mut chunks, b"head", &[1; 5000]);
        let view = chunks.clone();
        assert_eq!(heap.replace(&mut chunks, small, b"HEAD", b"DATA"), small);
        assert_eq!(heap.replace(&mut chunks, large, b"HEAD", &[2; 6000]), large);
        heap.free(&mut chunks, large);
        assert!(view.get(small).starts_with(b"headdata"));
        assert_eq!(view.get(large).len(), 5004);
        assert!(chunks.get(small).starts_with(b"HEADDATA"));
    }
}
