//! The allocator, the one call of it that has no safe form, and how much it has taken.
//!
//! Start with [`MiMalloc`] as the `#[global_allocator]`, and call [`take_back`] on threads that become idle.

pub use mimalloc::MiMalloc;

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
