//! What several layers, and the program's allocator, share about memory.

use std::sync::OnceLock;

const RESERVE_BYTES_MAX: u64 = 256 << 20;

/// The top of the memory limit, which stored data may not use.
pub fn reserve_bytes(limit: u64) -> u64 {
    (limit / 5).min(RESERVE_BYTES_MAX)
}

static SHORTAGE_LISTENER: OnceLock<fn(bool)> = OnceLock::new();

/// Sets the function that is notified when the process gets close to its memory limit, and when that is over. The pages that an
/// allocator keeps for reuse can exceed the reserve. Only the first call has an effect.
pub fn on_memory_shortage(listener: fn(bool)) {
    SHORTAGE_LISTENER.set(listener).ok();
}

pub(crate) fn notify_shortage(is_short: bool) {
    if let Some(listener) = SHORTAGE_LISTENER.get() {
        listener(is_short);
    }
}
