//! Internal to Quorate: the memory allocator, its settings and its statistics.
//!
//! Start with [`MiMalloc`] as the `#[global_allocator]`, and call [`take_back`] on threads that become idle.

pub use mimalloc::MiMalloc;
use mimalloc::{option_set, sys};

/// How many partly used pages of one size a thread may take over by freeing blocks in them.
const OWNED_PAGES_MAX: std::ffi::c_long = 2;

/// Makes the resident memory follow the memory in use. Call it before other threads start.
#[doc(hidden)]
pub fn configure() {
    // Only its owner can reuse or release a page. By default, a thread that frees a part of much data takes over all of
    // its pages, and keeps them for as long as it is idle, even after other threads have emptied them.
    option_set(sys::mi_option_page_max_reclaim, OWNED_PAGES_MAX);
    // The default keeps every 2 MiB that contain a used page, and free pages for four seconds instead of one.
    option_set(sys::mi_option_arena_purge_min_size, 64);
    option_set(sys::mi_option_arena_purge_mult, 1);
    // A growing buffer would otherwise map new address space beside free pages, which counts against `ulimit -d`.
    option_set(sys::mi_option_remap_threshold, 0);
}

/// Returns all free pages to the system now, except those that other threads own.
#[doc(hidden)]
pub fn release_free_pages() {
    mimalloc::collect(true);
}

/// Takes back what other threads have freed of the memory that this thread has allocated. Pages that are empty then go
/// to the system, some of them with a later call. Nobody else can do it, so an idle thread that does not keeps them.
pub fn take_back() {
    mimalloc::collect(false);
}

/// The resident memory that no file stands for; `None` where the system does not tell.
pub fn anonymous_kib() -> Option<u64> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    let mut lines = status.lines();
    let number = lines.find_map(|line| line.strip_prefix("RssAnon:"))?;
    number.split_whitespace().next()?.parse().ok()
}
