//! Allocator setup: the global allocator, huge pages, and the release of free memory.

use std::cell::Cell;
use std::convert::Infallible;
use std::future::pending;
use std::sync::OnceLock;
use std::time::{Duration, Instant};

use quorate_server::system::cgroup::memory_limit_bytes;
use quorate_server::system::memory::release_free_pages_with;

use crate::platform::{allow_huge_pages, huge_pages_are_allowed};

/// Commands are allocated on one thread and freed on another, which is slow with the system
/// allocator. Fuzzer binaries keep the system allocator, because sanitizers observe only its allocations.
#[cfg(not(fuzzing))]
#[global_allocator]
static ALLOCATOR: quorate_allocator::MiMalloc = quorate_allocator::MiMalloc;

/// The delay before the first check of memory use. It is short because a server may load a lot of
/// data at startup.
const PAUSE_MIN: Duration = Duration::from_millis(100);
/// The interval between checks doubles up to this limit.
const PAUSE_MAX: Duration = Duration::from_secs(5);

/// The memory use from which huge pages pay off. They save a few percent of time with a large tree,
/// but waste about 50 MiB regardless of its size.
const HUGE_PAGES_FROM_KIB: u64 = 256 * 1024;
/// Huge pages are used only up to the memory limit divided by this value, because the kernel fills
/// the gaps that deletes leave in them.
const HUGE_PAGES_LIMIT_SHARE: u64 = 3;

/// Whether the server may switch huge pages on and off. If they were disabled when the process
/// started, they stay disabled.
static MAY_DECIDE: OnceLock<bool> = OnceLock::new();

/// Sets up the allocator. Called for every command, because several commands can run a server.
pub(crate) fn configure() {
    quorate_allocator::configure();
    release_free_pages_with(quorate_allocator::release_free_pages);
}

/// Disables huge pages at server startup. Call this before the server allocates, because existing
/// huge pages stay huge.
pub(crate) fn begin_small() {
    if *MAY_DECIDE.get_or_init(huge_pages_are_allowed) {
        allow_huge_pages(false);
    }
}

/// Enables huge pages while the server's memory use is in the range where they pay off. Has no
/// effect unless `begin_small` disabled them.
pub(crate) async fn grow() -> Infallible {
    if MAY_DECIDE.get() != Some(&true) {
        pending::<()>().await;
    }
    let mut pause = PAUSE_MIN;
    let mut was_large = false;
    loop {
        tokio::time::sleep(pause).await;
        pause = (pause * 2).min(PAUSE_MAX);
        let limit_kib = memory_limit_bytes().unwrap_or(u64::MAX) >> 10;
        let sizes = HUGE_PAGES_FROM_KIB..limit_kib / HUGE_PAGES_LIMIT_SHARE;
        let is_large = quorate_allocator::anonymous_kib().is_none_or(|kib| sizes.contains(&kib));
        if is_large != was_large {
            allow_huge_pages(is_large);
        }
        was_large = is_large;
    }
}

/// How often a thread reclaims memory that other threads have freed. Reclaiming scans the pages
/// with free space, which is too costly for every pause between requests.
const TAKEN_BACK_EVERY: Duration = Duration::from_secs(1);

thread_local! {
    static TAKEN_BACK: Cell<Option<Instant>> = const { Cell::new(None) };
}

/// Reclaims the calling thread's freed memory; call this when the thread is idle. Connection
/// threads allocate commands and the apply thread frees them, so the connection threads would
/// otherwise retain that memory after a burst.
pub(crate) fn on_idle() {
    let now = Instant::now();
    if TAKEN_BACK
        .get()
        .is_none_or(|last| now - last >= TAKEN_BACK_EVERY)
    {
        TAKEN_BACK.set(Some(now));
        quorate_allocator::take_back();
    }
}
