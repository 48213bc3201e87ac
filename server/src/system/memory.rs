//! What several layers, and the program's allocator, share about memory.

use std::sync::OnceLock;

const RESERVE_BYTES_MAX: u64 = 256 << 20;

/// The top of the memory limit, which stored data may not use.
pub fn reserve_bytes(limit: u64) -> u64 {
    (limit / 5).min(RESERVE_BYTES_MAX)
}

static RELEASE: OnceLock<fn()> = OnceLock::new();

/// Sets the function that makes the allocator return its free pages to the system. Only the first call has an effect.
pub fn release_free_pages_with(release: fn()) {
    RELEASE.set(release).ok();
}

/// The pages that an allocator keeps for reuse count against the memory limit, and can exceed the reserve.
pub(crate) fn release_free_pages() {
    if let Some(release) = RELEASE.get() {
        release();
    }
}
