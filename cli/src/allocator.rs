//! Where memory comes from, in what pages, and when it is given back.

use std::cell::Cell;
use std::convert::Infallible;
use std::future::pending;
use std::sync::OnceLock;
use std::time::{Duration, Instant};

use quorate_server::system::cgroup::memory_limit_bytes;
use quorate_server::system::memory::release_free_pages_with;

use crate::platform::{allow_huge_pages, huge_pages_are_allowed};

/// Commands are made on one thread and freed on another, which the system's allocator is slow at.
#[global_allocator]
static ALLOCATOR: quorate_allocator::MiMalloc = quorate_allocator::MiMalloc;

/// How long a server waits before it looks at what it has for the first time: at its start it may read much.
const PAUSE_MIN: Duration = Duration::from_millis(100);
/// The pause doubles up to this.
const PAUSE_MAX: Duration = Duration::from_secs(5);

/// Huge pages save a few percent of the time with a large tree, and leave some 50 MiB idle whatever its size: from
/// here on that is worth it.
const HUGE_PAGES_FROM_KIB: u64 = 256 * 1024;
/// They are used only up to one part in this many of the memory limit: the kernel fills the gaps that deletes leave in them.
const HUGE_PAGES_LIMIT_SHARE: u64 = 3;

/// Whether it is for us to say if there are huge pages. Where whoever starts a server has ruled them out, that stays
/// so.
static MAY_DECIDE: OnceLock<bool> = OnceLock::new();

/// Sets up the allocator for every command. Any of several can end in a server.
pub(crate) fn configure() {
    quorate_allocator::configure();
    release_free_pages_with(quorate_allocator::release_free_pages);
}

/// Has a server begin without huge pages. To be called before it allocates: pages that are huge stay so.
pub(crate) fn begin_small() {
    if *MAY_DECIDE.get_or_init(huge_pages_are_allowed) {
        allow_huge_pages(false);
    }
}

/// Has a server that began small take huge pages once it has grown.
pub(crate) async fn grow() -> Infallible {
    if MAY_DECIDE.get() != Some(&true) {
        return pending().await;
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

/// How often a thread takes back what others have freed. That looks at the pages that have room, so it is no work
/// for every pause between two requests.
const TAKEN_BACK_EVERY: Duration = Duration::from_secs(1);

thread_local! {
    static TAKEN_BACK: Cell<Option<Instant>> = const { Cell::new(None) };
}

/// To be called by a thread that has nothing to do for now. What connections have allocated is freed by the thread that
/// applies it, and would stay with theirs after a burst.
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
