//! The differences between operating systems. `TicketFile`, which exists only on Unix, is the one other difference.

use std::fs::File;
use std::io;
use std::path::Path;
use std::time::Duration;

/// The time since a fixed moment, by a clock that keeps running while the machine sleeps.
#[cfg(unix)]
pub(crate) fn since_boot() -> Duration {
    use rustix::time::{ClockId, clock_gettime};

    #[cfg(any(target_os = "linux", target_os = "android"))]
    const CLOCK: ClockId = ClockId::Boottime;
    #[cfg(not(any(target_os = "linux", target_os = "android")))]
    const CLOCK: ClockId = ClockId::Monotonic;
    let time = clock_gettime(CLOCK);
    let seconds = u64::try_from(time.tv_sec).unwrap_or(0);
    let nanoseconds = u32::try_from(time.tv_nsec).unwrap_or(0);
    Duration::new(seconds, nanoseconds)
}

/// The time since a fixed moment, by a clock that keeps running while the machine sleeps.
#[cfg(not(unix))]
pub(crate) fn since_boot() -> Duration {
    use std::sync::LazyLock;

    static FIRST: LazyLock<std::time::Instant> = LazyLock::new(std::time::Instant::now);
    // The offset leaves room for moments before the first call.
    crate::session::lease::FAR + FIRST.elapsed()
}

/// Creates a new file that only its owner can read, or logs a warning if the platform cannot restrict it.
pub(crate) fn create_private(path: &Path) -> io::Result<File> {
    let mut options = File::options();
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    #[cfg(not(unix))]
    tracing::warn!(path = %path.display(), "the session ticket file inherits its directory's permissions: restrict them");
    options.write(true).create_new(true).open(path)
}
