//! The figures about memory that several layers share.

const RESERVE_BYTES_MAX: u64 = 256 << 20;

/// The top of the memory limit, which stored data may not use.
pub fn reserve_bytes(limit: u64) -> u64 {
    (limit / 5).min(RESERVE_BYTES_MAX)
}
