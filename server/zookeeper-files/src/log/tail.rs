//! Examines the bytes after the last complete transaction of a log.

use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::path::Path;

use quorate_protocol::{Zxid, jute};

use super::{END, FRAME_BYTES};
use crate::epochs::epoch_of;
use crate::records::{TxnHeader, kind};

/// The contents of a log's tail.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Tail {
    /// Nothing, or only ZooKeeper's zero padding.
    Zeros,
    /// A partially written transaction.
    Torn,
    /// A complete transaction at offset `at`.
    Transaction { at: u64 },
}

/// Bytes per read.
const WINDOW: usize = 1 << 20;
/// Bytes needed to decide whether a transaction may start at an offset.
const HEAD_BYTES: usize = FRAME_BYTES + TxnHeader::BYTES;
/// An upper bound on the number of elections between two consecutive transactions.
const EPOCHS_MAX: i64 = 1 << 20;
/// Limits the work on a file crafted with many plausible record headers. Random data yields none.
const CANDIDATES_MAX: u32 = 1000;

/// Returns the checksum and length if `bytes` can be the start of a record.
pub(super) fn frame(bytes: &[u8]) -> Option<(u32, usize)> {
    let (checksum, length): (i64, i32) = jute::decode(bytes).ok()?;
    let checksum = u32::try_from(checksum).ok().filter(|sum| *sum != 0)?;
    let length = usize::try_from(length).ok()?;
    (length >= TxnHeader::BYTES).then_some((checksum, length))
}

/// Searches every offset from `from` for a transaction newer than `newest`.
pub(super) fn examine(path: &Path, from: u64, newest: Zxid) -> io::Result<Tail> {
    let mut file = File::open(path)?;
    let end = file.metadata()?.len();
    let mut window = Vec::with_capacity(WINDOW + HEAD_BYTES);
    let mut tail = Tail::Zeros;
    let mut candidates = 0;
    let mut at = from;
    while at < end {
        file.seek(SeekFrom::Start(at))?;
        window.clear();
        let wanted = (WINDOW + HEAD_BYTES) as u64;
        (&mut file).take(wanted).read_to_end(&mut window)?;
        if window.iter().any(|byte| *byte != 0) {
            tail = Tail::Torn;
            for (offset, head) in window.windows(HEAD_BYTES).enumerate() {
                let Some((checksum, length)) = beginning(head, newest) else {
                    continue;
                };
                let at = at + offset as u64;
                candidates += 1;
                if candidates > CANDIDATES_MAX || is_whole(&mut file, at, end, checksum, length)? {
                    return Ok(Tail::Transaction { at });
                }
            }
        }
        at += WINDOW as u64;
    }
    Ok(tail)
}

fn beginning(head: &[u8], newest: Zxid) -> Option<(u32, usize)> {
    // This check rejects nearly all offsets.
    if !head.starts_with(&[0; 4]) {
        return None;
    }
    let frame = frame(head)?;
    let header: TxnHeader = jute::decode(&head[FRAME_BYTES..]).ok()?;
    let epochs = epoch_of(header.zxid).checked_sub(epoch_of(newest))?;
    (header.zxid > newest && epochs < EPOCHS_MAX && kind::is_known(header.kind)).then_some(frame)
}

fn is_whole(file: &mut File, at: u64, end: u64, checksum: u32, length: usize) -> io::Result<bool> {
    let wanted = length as u64 + 1;
    if at + FRAME_BYTES as u64 + wanted > end {
        return Ok(false);
    }
    file.seek(SeekFrom::Start(at + FRAME_BYTES as u64))?;
    let mut bytes = Vec::new();
    file.take(wanted).read_to_end(&mut bytes)?;
    Ok(bytes.pop() == Some(END) && simd_adler32::adler32(&&*bytes) == checksum)
}
