//! Ends the command before it exhausts the memory of its container.
//!
//! The kernel would kill the largest process there, which is the server if the command runs beside one.

use std::sync::OnceLock;
use std::thread;
use std::time::Duration;

use quorate_server::system::cgroup::cgroup_memory;
use quorate_server::system::memory::reserve_bytes;

const INTERVAL: Duration = Duration::from_millis(10);
/// A command that is smaller than this is not the cause of a shortage.
const OWN_KIB_MIN: u64 = 24 << 10;

/// The values that may always be loaded at once.
const PIECE_BYTES_MIN: u64 = 4 << 20;

/// What to tell the operator if the command ends after its first write.
pub(super) static IF_INCOMPLETE: OnceLock<String> = OnceLock::new();

/// Returns how many bytes of values to load now. A server in the same container needs as much again for their znodes or keys.
pub(super) fn piece_bytes_max() -> u64 {
    cgroup_memory().map_or(u64::MAX, |(used, limit)| {
        let free = limit.saturating_sub(used + reserve_bytes(limit) / 2);
        (free / 4).max(PIECE_BYTES_MIN)
    })
}

/// Watches from now until the process exits.
pub(super) fn watch() {
    if cgroup_memory().is_none() {
        return;
    }
    let watch = || {
        loop {
            thread::sleep(INTERVAL);
            let own_kib = quorate_allocator::anonymous_kib().unwrap_or(0);
            if own_kib >= OWN_KIB_MIN
                && let Some((used, limit)) = cgroup_memory()
                && limit.saturating_sub(used) < reserve_bytes(limit) / 4
            {
                crate::print::error(format!(
                    "quorate: stopped at {} MiB, because this container is about to reach its memory limit of {} MiB: run the \
                     command elsewhere, with --from http://HOST:8080 or a backup, or restore one smaller path at a time{}",
                    own_kib >> 10,
                    limit >> 20,
                    IF_INCOMPLETE
                        .get()
                        .map_or("; nothing was written", String::as_str)
                ));
                std::process::exit(1);
            }
        }
    };
    // Without the thread, the command runs unwatched.
    thread::Builder::new().spawn(watch).ok();
}
