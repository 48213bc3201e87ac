//! Measures the memory of this process against its limits.

use std::fs;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use rustix::process::{Resource, getrlimit};

use super::cgroup::{Limits, kib_field, memory_limit_bytes};
use super::tasks;

/// How often the limits are read again. An operator can change them while the server runs.
pub(crate) const LIMIT_INTERVAL: Duration = Duration::from_secs(5);
const RESERVE_BYTES_MAX: u64 = 256 << 20;
/// What a server takes without data: its caches, its buffers and the change history.
const FIXED_BYTES_MAX: u64 = 64 << 20;
/// What a machine's other processes are expected to take.
const SYSTEM_BYTES_MAX: u64 = 2 << 30;

/// Returns the stored bytes that fit a memory limit. The factor of two covers the allocator's gaps and a snapshot in progress.
pub fn capacity_within(limit: u64) -> u64 {
    (limit - FIXED_BYTES_MAX.min(limit / 4)) / 2
}

/// The data is too large for this server. All sizes are in bytes.
#[derive(Clone, Copy, Debug, thiserror::Error)]
pub(crate) enum DoesNotFit {
    #[error(
        "the data needs about {} MiB of memory, and does not fit into the memory limit of {} MiB",
        .needed >> 20, .limit >> 20
    )]
    Snapshot { needed: u64, limit: u64 },
    #[error(
        "the stored data has reached {} MiB, and does not fit into the memory limit of {} MiB, which gives a capacity of {} MiB",
        .stored >> 20, .limit >> 20, capacity_within(*.limit) >> 20
    )]
    Log { stored: u64, limit: u64 },
}

impl DoesNotFit {
    pub(crate) const ADVICE: &str = "raise the memory limit; the files are intact";
}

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

static IS_HOSTED: AtomicBool = AtomicBool::new(false);

/// Stops all servers in this process from measuring its memory, which mostly belongs to the program that hosts them.
pub fn ignore_process_memory() {
    IS_HOSTED.store(true, Relaxed);
}

/// The limits at one moment, and the means to measure against them.
#[derive(Clone, Debug)]
pub(crate) struct Meter(Limits);

impl Meter {
    /// Returns `None` where memory is not measured: in a simulation, in a test's process, and without `/proc`.
    pub(crate) fn read() -> Option<Self> {
        let is_measured = !tasks::is_simulated() && !IS_HOSTED.load(Relaxed);
        is_measured.then(Limits::read)?.map(Self)
    }

    /// The limits of the cgroups and the machine.
    pub(crate) fn cgroup(&self) -> &Limits {
        &self.0
    }

    /// The lowest limit, including `ulimit -d`.
    fn limit_bytes(&self) -> u64 {
        let by_rlimit = getrlimit(Resource::Data).current.map(resident_within);
        by_rlimit.unwrap_or(u64::MAX).min(self.0.soft)
    }

    /// The limit that the capacity is derived from. It leaves other processes a fixed part of the machine, so that it does not
    /// follow their load.
    pub(crate) fn planning_limit_bytes(&self) -> u64 {
        let machine = self.0.machine;
        let own = machine - SYSTEM_BYTES_MAX.min(machine / 4);
        self.limit_bytes().min(own)
    }

    /// Lowers `limit` to what other processes have left of the machine, unless a cgroup sets it. `used` is this process's part.
    pub(crate) fn available_of(&self, limit: u64, used: u64) -> u64 {
        let free = || {
            let machine = fs::read_to_string("/proc/meminfo").ok()?;
            let swap = kib_field(&machine, "SwapFree").unwrap_or(0);
            Some(kib_field(&machine, "MemAvailable")? + swap)
        };
        let free = (self.0.soft == self.0.machine).then(free).flatten();
        free.map_or(limit, |free| limit.min(used + free))
    }

    /// Returns the memory in use, and how far that can grow.
    ///
    /// It is what the kernel cannot reclaim: the anonymous resident memory, and what cgroup v2 charges beside it. Beyond half of
    /// the limit, free pages are released first, so that no decision depends on them.
    pub(crate) fn measure(&self) -> Option<(u64, u64)> {
        let kernel = self.0.kernel_bytes();
        let measure = || {
            let used = status()?.anonymous_bytes + kernel;
            Some((used, self.available_of(self.limit_bytes(), used)))
        };
        let (used, limit) = measure()?;
        if used <= limit / 2 {
            return Some((used, limit));
        }
        release_free_pages();
        measure()
    }
}

/// Returns the address space in use and its limit, if `ulimit -d` sets one.
pub(crate) fn data_space_bytes() -> Option<(u64, u64)> {
    let limit = getrlimit(Resource::Data).current?;
    Some((status()?.data_bytes, limit))
}

/// `ulimit -d` limits address space, which includes stacks and what the allocator has handed out but nothing has touched:
/// about 60 MiB, and up to a fifth of each large allocation.
fn resident_within(data_limit_bytes: u64) -> u64 {
    const UNTOUCHED_BYTES: u64 = 64 << 20;
    let less_untouched = data_limit_bytes.saturating_sub(UNTOUCHED_BYTES);
    less_untouched.clamp(
        data_limit_bytes / 2,
        data_limit_bytes / 4 * 3 + UNTOUCHED_BYTES,
    )
}

/// The lower of [`memory_limit_bytes`] and `ulimit -d`, or 4 GiB where those are unknown and in a simulation.
pub(crate) fn usable_memory_bytes() -> u64 {
    let limits = || [memory_limit_bytes(), getrlimit(Resource::Data).current];
    let limits = (!tasks::is_simulated()).then(limits).into_iter().flatten();
    limits.flatten().min().unwrap_or(4 << 30)
}

/// Memory in bytes, and threads.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Status {
    pub(crate) virtual_bytes: u64,
    pub(crate) resident_bytes: u64,
    /// What no file stands for: heap and stacks.
    pub(crate) anonymous_bytes: u64,
    /// The address space that `ulimit -d` limits.
    pub(crate) data_bytes: u64,
    pub(crate) threads: u64,
}

pub(crate) fn status() -> Option<Status> {
    Some(parse_status(&fs::read_to_string("/proc/self/status").ok()?))
}

fn parse_status(text: &str) -> Status {
    let bytes = |name| kib_field(text, name).unwrap_or(0);
    Status {
        virtual_bytes: bytes("VmSize"),
        resident_bytes: bytes("VmRSS"),
        anonymous_bytes: bytes("RssAnon"),
        data_bytes: bytes("VmData"),
        threads: bytes("Threads") >> 10,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_kernels_page_is_read_by_name() {
        let text = "Name:\tquorate\nVmPeak:\t  900 kB\nVmSize:\t  800 kB\nVmRSS:\t  70 kB\n\
                    RssAnon:\t  60 kB\nRssFile:\t 10 kB\nVmData:\t 90 kB\nThreads:\t5\n";
        let expected = Status {
            virtual_bytes: 800 * 1024,
            resident_bytes: 70 * 1024,
            anonymous_bytes: 60 * 1024,
            data_bytes: 90 * 1024,
            threads: 5,
        };
        assert_eq!(parse_status(text), expected);
        assert_eq!(parse_status("nothing"), Status::default());
    }
}
