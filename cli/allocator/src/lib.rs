//! The allocator, the calls of it that have no safe form, and how much it has taken.
//!
//! Start with [`MiMalloc`] as the `#[global_allocator]`, and call [`take_back`] on threads that become idle.

use std::ffi::{c_int, c_long};
use std::sync::LazyLock;

pub use mimalloc::MiMalloc;

/// `mi_option_purge_delay`, for which the bindings have no constant.
const PURGE_DELAY: c_int = 15;

/// For how many milliseconds free pages are kept for reuse, by default or by `MIMALLOC_PURGE_DELAY`.
#[expect(unsafe_code, reason = "the allocator is written in C")]
// SAFETY: it takes no pointer, and checks the option's number.
static USUAL_DELAY_MS: LazyLock<c_long> =
    LazyLock::new(|| unsafe { libmimalloc_sys::mi_option_get(PURGE_DELAY) });

/// Sets whether free pages return to the system immediately, which is slower than keeping them for a second.
#[doc(hidden)]
#[expect(unsafe_code, reason = "the allocator is written in C")]
pub fn release_immediately(is_immediate: bool) {
    let usual_ms = *USUAL_DELAY_MS;
    // SAFETY: neither call takes a pointer. The option is one word, and a concurrent reader may see either value.
    unsafe {
        if is_immediate {
            // Without a delay, the allocator no longer looks at the pages that are waiting.
            libmimalloc_sys::mi_collect(true);
        }
        libmimalloc_sys::mi_option_set(PURGE_DELAY, if is_immediate { 0 } else { usual_ms });
    }
}

/// Takes back what other threads have freed of the memory that this thread has allocated. Pages that are empty then go
/// to the system, some of them with a later call. Nobody else can do it, so an idle thread that does not keeps them.
#[expect(unsafe_code, reason = "the allocator is written in C")]
pub fn take_back() {
    // SAFETY: it takes no pointer, and any thread may call it at any time.
    unsafe { libmimalloc_sys::mi_collect(false) }
}

/// The resident memory that no file stands for; `None` where the system does not tell.
pub fn anonymous_kib() -> Option<u64> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    let mut lines = status.lines();
    let number = lines.find_map(|line| line.strip_prefix("RssAnon:"))?;
    number.split_whitespace().next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    /// A new version of the allocator could renumber its options.
    #[test]
    fn the_option_is_the_delay_of_one_second() {
        assert_eq!(*super::USUAL_DELAY_MS, 1_000);
    }
}
