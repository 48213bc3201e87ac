//! Ends the command before it exhausts the memory of its container.
//!
//! The kernel would kill the largest process there, which is the server if the command runs beside one.

use std::thread;
use std::time::Duration;

use quorate_server::internal::{cgroup_memory, reserve_bytes};

const INTERVAL: Duration = Duration::from_millis(10);
/// A command that is smaller than this is not the cause of a shortage.
const OWN_KIB_MIN: u64 = 24 << 10;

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
                     command elsewhere, with --from http://HOST:8080 or a backup, or restore one smaller path at a time",
                    own_kib >> 10,
                    limit >> 20
                ));
                std::process::exit(1);
            }
        }
    };
    // Without the thread, the command runs unwatched.
    thread::Builder::new().spawn(watch).ok();
}
