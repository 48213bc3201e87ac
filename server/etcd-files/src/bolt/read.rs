//! Walks the buckets of a bbolt file, one page at a time.
//!
//! Any content is safe: a walk visits no more pages than the file has, and allocates no more than a page that it has checked.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use bytes::{Buf, Bytes};

use super::{
    BRANCH_PAGE, BUCKET_BYTES, ELEMENT_BYTES, HEADER_BYTES, LEAF_PAGE, MAGIC, META_BYTES, VERSION,
    checksum,
};
use crate::Error;

/// An open database.
#[derive(Debug)]
pub(crate) struct Reader {
    path: PathBuf,
    file: File,
    meta: Meta,
    buckets: BTreeMap<Bytes, Bytes>,
}

#[derive(Clone, Copy, Debug)]
struct Meta {
    page_bytes: u64,
    root: u64,
    pages: u64,
    transaction: u64,
}

enum Node {
    Branch(Vec<u64>),
    Leaf(Vec<(Bytes, Bytes)>),
}

/// Returns true if the file starts like a database.
pub(crate) fn has_magic(file: &File) -> bool {
    let mut magic = [0; 4];
    let read = file.read_exact_at(&mut magic, HEADER_BYTES as u64);
    read.is_ok() && magic == MAGIC.to_le_bytes()
}

impl Meta {
    fn read(path: &Path, file: &File, offset: u64, file_bytes: u64) -> Result<Self, Error> {
        let mut page = [0; HEADER_BYTES + META_BYTES + 8];
        if file_bytes < offset + page.len() as u64 {
            return Err(Error::damaged(path, "it is truncated"));
        }
        file.read_exact_at(&mut page, offset)
            .map_err(Error::io(path))?;
        let mut fields = &page[HEADER_BYTES..];
        let expected = (MAGIC, VERSION, checksum(&fields[..META_BYTES]));
        let (magic, version) = (fields.get_u32_le(), fields.get_u32_le());
        let (page_bytes, _flags) = (fields.get_u32_le(), fields.get_u32_le());
        let [root, _sequence, _freelist, pages, transaction, sum] =
            [(); 6].map(|()| fields.get_u64_le());
        if (magic, version, sum) != expected || page_bytes < 512 {
            let why = format_args!("the bbolt meta page at byte {offset} is not valid");
            return Err(Error::damaged(path, why));
        }
        Ok(Self {
            page_bytes: page_bytes.into(),
            root,
            pages,
            transaction,
        })
    }
}

impl Reader {
    /// Unlike bbolt, this requires both meta pages: falling back to the older one would silently drop a transaction.
    pub(crate) fn open(path: &Path, file: File) -> Result<Self, Error> {
        let file_bytes = file.metadata().map_err(Error::io(path))?.len();
        let first = Meta::read(path, &file, 0, file_bytes)?;
        let second = Meta::read(path, &file, first.page_bytes, file_bytes)?;
        let meta = std::cmp::max_by_key(first, second, |meta| meta.transaction);
        let needed = meta.pages.saturating_mul(meta.page_bytes);
        if file_bytes < needed {
            let why = format_args!("it is truncated to {file_bytes} of {needed} bytes");
            return Err(Error::damaged(path, why));
        }
        let mut reader = Self {
            path: path.to_owned(),
            file,
            meta,
            buckets: BTreeMap::new(),
        };
        let mut buckets = BTreeMap::new();
        reader.walk(Node::Branch(vec![meta.root]), &mut |name, bucket| {
            buckets.insert(name, bucket);
            Ok(())
        })?;
        reader.buckets = buckets;
        Ok(reader)
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    pub(crate) fn damaged(&self, why: impl Display) -> Error {
        Error::damaged(&self.path, why)
    }

    /// Visits the keys and values of a bucket in order.
    pub(crate) fn for_each(
        &self,
        name: &str,
        mut visit: impl FnMut(Bytes, Bytes) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let broken = || self.damaged(format_args!("the bucket {name:?} is missing or not valid"));
        let bucket = self.buckets.get(name.as_bytes());
        let bucket = bucket.filter(|bucket| bucket.len() >= BUCKET_BYTES);
        let bucket = bucket.ok_or_else(broken)?;
        let root = match (&bucket[..]).get_u64_le() {
            0 => {
                let page = bucket.slice(BUCKET_BYTES..);
                let is_whole = used_bytes(&page) == Some(page.len());
                is_whole.then(|| parse(&page)).ok_or_else(broken)?
            }
            root => Node::Branch(vec![root]),
        };
        self.walk(root, &mut visit)
    }

    /// Returns all of a small bucket.
    pub(crate) fn bucket(&self, name: &str) -> Result<BTreeMap<Bytes, Bytes>, Error> {
        let mut all = BTreeMap::new();
        self.for_each(name, |key, value| {
            all.insert(key, value);
            Ok(())
        })?;
        Ok(all)
    }

    fn walk(
        &self,
        mut node: Node,
        visit: &mut dyn FnMut(Bytes, Bytes) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let (mut pending, mut last_key) = (Vec::new(), None);
        let mut pages_left = self.meta.pages;
        loop {
            match node {
                Node::Branch(children) => {
                    let left = pages_left.checked_sub(children.len() as u64);
                    pages_left = left.ok_or_else(|| self.damaged("its pages form a cycle"))?;
                    pending.extend(children.into_iter().rev());
                }
                Node::Leaf(records) => {
                    for (key, value) in records {
                        if last_key
                            .replace(key.clone())
                            .is_some_and(|last| last >= key)
                        {
                            return Err(self.damaged("the keys of a bucket are out of order"));
                        }
                        visit(key, value)?;
                    }
                }
            }
            match pending.pop() {
                Some(id) => node = self.node(id)?,
                None => return Ok(()),
            }
        }
    }

    fn node(&self, id: u64) -> Result<Node, Error> {
        let broken = || self.damaged(format_args!("page {id} is not valid"));
        if !(2..self.meta.pages).contains(&id) {
            return Err(broken());
        }
        let mut page = Vec::new();
        let read_to = |page: &mut Vec<u8>, end: usize, span: u64| {
            if span > self.meta.pages - id || end as u64 > span * self.meta.page_bytes {
                return Err(broken());
            }
            let start = page.len();
            page.resize(end, 0);
            let offset = id * self.meta.page_bytes + start as u64;
            let read = self.file.read_exact_at(&mut page[start..], offset);
            read.map_err(Error::io(&self.path))
        };
        read_to(&mut page, HEADER_BYTES, 1)?;
        let mut header = &page[..];
        let (own_id, _kind) = (header.get_u64_le(), header.get_u16_le());
        let (count, span) = (header.get_u16_le(), u64::from(header.get_u32_le()) + 1);
        let table_end = HEADER_BYTES + usize::from(count) * ELEMENT_BYTES;
        read_to(&mut page, table_end, span)?;
        // bbolt zeroes a page before it fills it, so an element here means that the count is damaged.
        if count == 0 {
            read_to(&mut page, table_end + ELEMENT_BYTES, span)?;
            if page.drain(table_end..).any(|byte| byte != 0) {
                return Err(broken());
            }
        }
        let end = used_bytes(&page).filter(|_| own_id == id);
        let end = end.ok_or_else(broken)?;
        // No element follows the last one to confirm its length, so the byte after it must be unused.
        let has_room = (end as u64) < span * self.meta.page_bytes;
        read_to(&mut page, end + usize::from(has_room), span)?;
        if page.drain(end..).any(|byte| byte != 0) {
            return Err(broken());
        }
        Ok(parse(&page.into()))
    }
}

/// An element of either kind of page.
struct Element {
    /// From the start of the page.
    key_offset: usize,
    key_bytes: usize,
    value_bytes: usize,
    child: u64,
}

/// The kind and the elements of a page, if it has a header and all of its elements.
fn elements(page: &[u8]) -> Option<(u16, impl Iterator<Item = Element>)> {
    let mut header = page.get(8..HEADER_BYTES)?;
    let (kind, count) = (header.get_u16_le(), usize::from(header.get_u16_le()));
    let table = page.get(HEADER_BYTES..HEADER_BYTES + count * ELEMENT_BYTES)?;
    let offsets = (HEADER_BYTES..).step_by(ELEMENT_BYTES);
    let elements = table.as_chunks::<ELEMENT_BYTES>().0.iter().zip(offsets);
    let elements = elements.map(move |(fields, offset)| {
        let mut fields = fields.as_slice();
        if kind == LEAF_PAGE {
            let _flags = fields.get_u32_le();
        }
        let key_offset = offset.saturating_add(fields.get_u32_le() as usize);
        let key_bytes = fields.get_u32_le() as usize;
        let (value_bytes, child) = match kind {
            LEAF_PAGE => (fields.get_u32_le() as usize, 0),
            _ => (0, fields.get_u64_le()),
        };
        Element {
            key_offset,
            key_bytes,
            value_bytes,
            child,
        }
    });
    (kind == LEAF_PAGE || kind == BRANCH_PAGE && count > 0).then_some((kind, elements))
}

/// Where the last value of a page ends. bbolt leaves no gaps, so a gap or an overlap is damage.
fn used_bytes(page: &[u8]) -> Option<usize> {
    let table_end = HEADER_BYTES + elements(page)?.1.count() * ELEMENT_BYTES;
    elements(page)?.1.try_fold(table_end, |end, element| {
        (element.key_offset == end)
            .then_some(end)?
            .checked_add(element.key_bytes)?
            .checked_add(element.value_bytes)
    })
}

/// `page` has its [`used_bytes`].
fn parse(page: &Bytes) -> Node {
    let (kind, elements) = elements(page).expect("the page was checked");
    if kind == BRANCH_PAGE {
        return Node::Branch(elements.map(|element| element.child).collect());
    }
    let records = elements.map(|element| {
        let middle = element.key_offset + element.key_bytes;
        (
            page.slice(element.key_offset..middle),
            page.slice(middle..middle + element.value_bytes),
        )
    });
    Node::Leaf(records.collect())
}
