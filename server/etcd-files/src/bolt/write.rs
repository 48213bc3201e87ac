//! Writes a bbolt file from front to back.
//!
//! All pages are laid out first, from the sizes of the records, which takes about 60 bytes per page. The records are then
//! encoded one page at a time.

use std::collections::VecDeque;
use std::ops::Range;

use bytes::BufMut;

use super::{
    BRANCH_PAGE, BUCKET_ELEMENT, ELEMENT_BYTES, FREELIST_PAGE, HEADER_BYTES, LEAF_PAGE, MAGIC,
    META_PAGE, VERSION, checksum,
};

const PAGE_BYTES: usize = 4096;
/// It follows the two meta pages, and is empty.
const FREELIST_ID: u64 = 2;

/// The records of a bucket by index, encoded on demand. The keys are sorted and distinct.
pub(crate) trait Bucket {
    fn count(&self) -> usize;
    fn key(&self, index: usize) -> Vec<u8>;
    fn value_bytes(&self, index: usize) -> usize;
    fn write_value(&self, index: usize, out: &mut Vec<u8>);
}

impl Bucket for Vec<(Vec<u8>, Vec<u8>)> {
    fn count(&self) -> usize {
        self.len()
    }

    fn key(&self, index: usize) -> Vec<u8> {
        self[index].0.clone()
    }

    fn value_bytes(&self, index: usize) -> usize {
        self[index].1.len()
    }

    fn write_value(&self, index: usize, out: &mut Vec<u8>) {
        out.extend(&self[index].1);
    }
}

/// Yields the pages of a file.
pub(crate) struct Writer<B> {
    buckets: Vec<B>,
    /// Those that are not written yet.
    nodes: VecDeque<(u64, Node)>,
    pages: u64,
}

/// The index of the first record below a page, and the page's ID.
type Child = (usize, u64);

/// Leaves and branches begin with the index of their bucket.
enum Node {
    Meta {
        root: u64,
    },
    Freelist,
    Leaf(usize, Range<usize>),
    Branch(usize, Box<[Child]>),
    /// The names and root pages of the buckets.
    Root(Vec<(Vec<u8>, Vec<u8>)>),
}

impl<B: Bucket> Writer<B> {
    /// The names are sorted and fit into one page.
    pub(crate) fn new(buckets: Vec<(&str, B)>) -> Self {
        let mut writer = Self {
            buckets: Vec::new(),
            nodes: VecDeque::from([(FREELIST_ID, Node::Freelist)]),
            pages: FREELIST_ID + 1,
        };
        let buckets = buckets.into_iter().map(|(name, records)| {
            let (root, sequence) = (writer.add_tree(records), 0_u64);
            let bucket = [root.to_le_bytes(), sequence.to_le_bytes()];
            (name.into(), bucket.concat())
        });
        let root = Node::Root(buckets.collect());
        let root = writer.add(root, 1);
        for id in [1, 0] {
            writer.nodes.push_front((id, Node::Meta { root }));
        }
        writer
    }

    pub(crate) fn file_bytes(&self) -> u64 {
        self.pages * PAGE_BYTES as u64
    }

    /// Replaces `out` with the next page and its overflow. Returns false at the end of the file.
    pub(crate) fn next_page(&mut self, out: &mut Vec<u8>) -> bool {
        out.clear();
        let Some((id, node)) = self.nodes.pop_front() else {
            return false;
        };
        let next_id = self.nodes.front().map_or(self.pages, |(id, _)| *id);
        let span = usize::try_from(next_id - id).expect("a page fits into memory");
        let (kind, count) = match &node {
            Node::Meta { .. } => (META_PAGE, 0),
            Node::Freelist => (FREELIST_PAGE, 0),
            Node::Leaf(_, range) => (LEAF_PAGE, range.len()),
            Node::Branch(_, children) => (BRANCH_PAGE, children.len()),
            Node::Root(buckets) => (LEAF_PAGE, buckets.len()),
        };
        out.put_u64_le(id);
        out.put_u16_le(kind);
        out.put_u16_le(u16::try_from(count).expect("a page has at most a few hundred elements"));
        out.put_u32_le(narrow(span - 1));
        match node {
            Node::Meta { root } => {
                for field in [MAGIC, VERSION, narrow(PAGE_BYTES), 0] {
                    out.put_u32_le(field);
                }
                // bbolt writes transaction N to the meta page N % 2.
                let (sequence, transaction) = (0, id);
                for field in [root, sequence, FREELIST_ID, self.pages, transaction] {
                    out.put_u64_le(field);
                }
                out.put_u64_le(checksum(&out[HEADER_BYTES..]));
            }
            Node::Freelist => {}
            Node::Leaf(bucket, range) => write_leaf(&self.buckets[bucket], range, 0, out),
            Node::Branch(bucket, children) => write_branch(&self.buckets[bucket], &children, out),
            Node::Root(buckets) => write_leaf(&buckets, 0..buckets.len(), BUCKET_ELEMENT, out),
        }
        assert!(out.len() <= span * PAGE_BYTES, "a page exceeds its layout");
        out.resize(span * PAGE_BYTES, 0);
        true
    }

    fn add(&mut self, node: Node, span: usize) -> u64 {
        let id = self.pages;
        self.nodes.push_back((id, node));
        self.pages += span as u64;
        id
    }

    /// Returns the ID of its root.
    fn add_tree(&mut self, records: B) -> u64 {
        let bucket = self.buckets.len();
        let size = |index| records.key(index).len() + records.value_bytes(index);
        let mut level: Vec<Child> = Vec::new();
        pack((0..records.count()).map(size), |range, span| {
            level.push((range.start, self.add(Node::Leaf(bucket, range), span)));
        });
        while level.len() > 1 {
            let sizes = level.iter().map(|(first, _)| records.key(*first).len());
            let mut parents = Vec::new();
            pack(sizes, |range, span| {
                let children = &level[range];
                let id = self.add(Node::Branch(bucket, children.into()), span);
                parents.push((children[0].0, id));
            });
            level = parents;
        }
        self.buckets.push(records);
        level[0].1
    }
}

/// Divides elements among at least one page, and passes the elements and the span of each to `page`. If there are several
/// pages, each has at least two elements, which bbolt asserts of a branch when it rebalances.
fn pack(sizes: impl ExactSizeIterator<Item = usize>, mut page: impl FnMut(Range<usize>, usize)) {
    let count = sizes.len();
    let (mut start, mut used) = (0, HEADER_BYTES);
    for (index, size) in sizes.enumerate() {
        let fits = used + ELEMENT_BYTES + size <= used.next_multiple_of(PAGE_BYTES);
        if !fits && index - start >= 2 && count - index >= 2 {
            page(start..index, used.div_ceil(PAGE_BYTES));
            (start, used) = (index, HEADER_BYTES);
        }
        used += ELEMENT_BYTES + size;
    }
    page(start..count, used.div_ceil(PAGE_BYTES));
}

fn write_leaf(records: &impl Bucket, range: Range<usize>, flags: u32, out: &mut Vec<u8>) {
    // From an element to its key.
    let mut distance = range.len() * ELEMENT_BYTES;
    for index in range.clone() {
        let (key_bytes, value_bytes) = (records.key(index).len(), records.value_bytes(index));
        out.put_u32_le(flags);
        for field in [distance, key_bytes, value_bytes] {
            out.put_u32_le(narrow(field));
        }
        distance = distance + key_bytes + value_bytes - ELEMENT_BYTES;
    }
    for index in range {
        out.extend(records.key(index));
        records.write_value(index, out);
    }
}

fn write_branch(records: &impl Bucket, children: &[Child], out: &mut Vec<u8>) {
    let mut distance = children.len() * ELEMENT_BYTES;
    for (first, id) in children {
        let key = records.key(*first);
        out.put_u32_le(narrow(distance));
        out.put_u32_le(narrow(key.len()));
        out.put_u64_le(*id);
        distance = distance + key.len() - ELEMENT_BYTES;
    }
    for (first, _) in children {
        out.extend(records.key(*first));
    }
}

fn narrow(size: usize) -> u32 {
    u32::try_from(size)
        .expect("a page holds at most three large values, and each came in a request")
}
