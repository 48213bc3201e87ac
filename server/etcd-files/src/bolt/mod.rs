//! The file format of bbolt, etcd's database: buckets of sorted keys, each a B+tree of pages.
//!
//! The layout is that of `internal/common` in bbolt 1.5, on a little-endian machine. Only the two meta pages have a checksum.

mod read;
mod write;

pub(crate) use self::read::{Reader, has_magic};
pub(crate) use self::write::{Bucket, Writer};

const MAGIC: u32 = 0xED0C_DAED;
const VERSION: u32 = 2;

/// A page starts with its ID, its kind, its number of elements, and the number of further pages that it spans.
const HEADER_BYTES: usize = 16;
/// The elements follow the header, and their keys and values follow the elements.
const ELEMENT_BYTES: usize = 16;
/// The fields of a meta page, without the checksum that follows them.
const META_BYTES: usize = 56;

const BRANCH_PAGE: u16 = 0x01;
const LEAF_PAGE: u16 = 0x02;
const META_PAGE: u16 = 0x04;
const FREELIST_PAGE: u16 = 0x10;

/// Marks a leaf element whose value describes a bucket.
const BUCKET_ELEMENT: u32 = 0x01;
/// A bucket's root page and sequence number. If the root is 0, the bucket's only page follows inline.
const BUCKET_BYTES: usize = 16;

/// FNV-1a, the checksum of a meta page.
fn checksum(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
        (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3)
    })
}
