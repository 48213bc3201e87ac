//! Writes a bbolt file from front to back.
//!
//! All pages are laid out first, from the sizes of the records. The values are then encoded one page at a time.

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

/// A key and a value that is encoded on demand.
pub(crate) trait Record {
    fn key(&self) -> Vec<u8>;
    fn value_bytes(&self) -> usize;
    fn write_value(&self, out: &mut Vec<u8>);
}

impl Record for (Vec<u8>, Vec<u8>) {
    fn key(&self) -> Vec<u8> {
        self.0.clone()
    }

    fn value_bytes(&self) -> usize {
        self.1.len()
    }

    fn write_value(&self, out: &mut Vec<u8>) {
        out.extend(&self.1);
    }
}

/// Yields the pages of a file.
pub(crate) struct Writer<R> {
    records: Vec<R>,
    /// Those that are not written yet.
    nodes: VecDeque<(u64, Node)>,
    pages: u64,
}

/// The first key below a page, and the page's ID.
type Child = (Vec<u8>, u64);

enum Node {
    Meta {
        root: u64,
    },
    Freelist,
    Leaf(Range<usize>),
    Branch(Vec<Child>),
    /// The names and root pages of the buckets.
    Root(Vec<(Vec<u8>, Vec<u8>)>),
}

impl<R: Record> Writer<R> {
    /// The names are sorted and fit into one page. The keys of each bucket are sorted and distinct.
    pub(crate) fn new(buckets: Vec<(&str, Vec<R>)>) -> Self {
        let mut writer = Self {
            records: Vec::new(),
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
            Node::Leaf(range) => (LEAF_PAGE, range.len()),
            Node::Branch(children) => (BRANCH_PAGE, children.len()),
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
            Node::Leaf(range) => write_leaf(&self.records[range], 0, out),
            Node::Branch(children) => write_branch(&children, out),
            Node::Root(buckets) => write_leaf(&buckets, BUCKET_ELEMENT, out),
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
    fn add_tree(&mut self, records: Vec<R>) -> u64 {
        let first = self.records.len();
        let sizes = records.iter().map(|it| it.key().len() + it.value_bytes());
        let mut level: Vec<Child> = Vec::new();
        for (range, span) in pack(sizes) {
            let key = records.get(range.start).map(R::key).unwrap_or_default();
            let leaf = Node::Leaf(first + range.start..first + range.end);
            level.push((key, self.add(leaf, span)));
        }
        self.records.extend(records);
        while level.len() > 1 {
            let pages = pack(level.iter().map(|(key, _)| key.len())).into_iter();
            let parents = pages.map(|(range, span)| {
                let key = level[range.start].0.clone();
                (key, self.add(Node::Branch(level[range].to_vec()), span))
            });
            level = parents.collect();
        }
        level[0].1
    }
}

/// Divides elements among at least one page, and returns the elements and the span of each. If there are several pages, each
/// has at least two elements, which bbolt asserts of a branch when it rebalances.
fn pack(sizes: impl ExactSizeIterator<Item = usize>) -> Vec<(Range<usize>, usize)> {
    let (count, mut pages) = (sizes.len(), Vec::new());
    let (mut start, mut used) = (0, HEADER_BYTES);
    for (index, size) in sizes.enumerate() {
        let fits = used + ELEMENT_BYTES + size <= used.next_multiple_of(PAGE_BYTES);
        if !fits && index - start >= 2 && count - index >= 2 {
            pages.push((start..index, used.div_ceil(PAGE_BYTES)));
            (start, used) = (index, HEADER_BYTES);
        }
        used += ELEMENT_BYTES + size;
    }
    pages.push((start..count, used.div_ceil(PAGE_BYTES)));
    pages
}

fn write_leaf(records: &[impl Record], flags: u32, out: &mut Vec<u8>) {
    // From an element to its key.
    let mut distance = records.len() * ELEMENT_BYTES;
    for record in records {
        let (key_bytes, value_bytes) = (record.key().len(), record.value_bytes());
        out.put_u32_le(flags);
        for field in [distance, key_bytes, value_bytes] {
            out.put_u32_le(narrow(field));
        }
        distance = distance + key_bytes + value_bytes - ELEMENT_BYTES;
    }
    for record in records {
        out.extend(record.key());
        record.write_value(out);
    }
}

fn write_branch(children: &[Child], out: &mut Vec<u8>) {
    let mut distance = children.len() * ELEMENT_BYTES;
    for (key, id) in children {
        out.put_u32_le(narrow(distance));
        out.put_u32_le(narrow(key.len()));
        out.put_u64_le(*id);
        distance = distance + key.len() - ELEMENT_BYTES;
    }
    for (key, _) in children {
        out.extend(key);
    }
}

fn narrow(size: usize) -> u32 {
    u32::try_from(size)
        .expect("a page holds at most three large values, and each came in a request")
}
