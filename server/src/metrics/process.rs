//! What the operating system says of this process. On a system without `/proc` some of it is missing.

use std::fs;
use std::path::{Path, PathBuf};

use rustix::process::{Resource, getrlimit};
use rustix::time::{ClockId, clock_gettime};

/// Descriptors that are open. Recent kernels tell their number; counting them takes a while where there
/// are fifty thousand.
pub(crate) fn open_descriptors() -> Option<u64> {
    let folder = Path::new("/proc/self/fd");
    match fs::metadata(folder).ok()?.len() {
        0 => Some(fs::read_dir(folder).ok()?.count() as u64),
        number => Some(number),
    }
}

/// How many there may be; `None` if there is no limit.
pub(crate) fn max_descriptors() -> Option<u64> {
    getrlimit(Resource::Nofile).current
}

/// Time that processors have spent on this process.
pub(crate) fn cpu_seconds() -> f64 {
    let time = clock_gettime(ClockId::ProcessCPUTime);
    time.tv_sec as f64 + time.tv_nsec as f64 / 1e9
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

/// The anonymous resident memory. Beyond half of `limit`, free pages are released first, so that no decision depends on them.
pub(crate) fn used_bytes(limit: u64) -> Option<u64> {
    let used = status()?.anonymous_bytes;
    if used <= limit / 2 {
        return Some(used);
    }
    crate::system::memory::release_free_pages();
    Some(status()?.anonymous_bytes)
}

fn parse_status(text: &str) -> Status {
    let number = |name: &str| -> u64 {
        let mut values = text.lines().filter_map(|line| line.strip_prefix(name));
        let value = values.next().and_then(|value| {
            let value = value.strip_prefix(':')?;
            value.split_whitespace().next()?.parse().ok()
        });
        value.unwrap_or(0)
    };
    Status {
        virtual_bytes: number("VmSize") * 1024,
        resident_bytes: number("VmRSS") * 1024,
        anonymous_bytes: number("RssAnon") * 1024,
        data_bytes: number("VmData") * 1024,
        threads: number("Threads"),
    }
}

/// How much memory this process may take: what its control group allows, or what the machine has.
pub fn memory_limit_bytes() -> Option<u64> {
    let machine = fs::read_to_string("/proc/meminfo").ok()?;
    let total = machine.lines().next()?.split_whitespace().nth(1)?;
    let total = total.parse::<u64>().ok()? * 1024;
    let own = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    Some(lowest_limit(total, &own, |path| {
        fs::read_to_string(path).ok()
    }))
}

/// Returns the anonymous memory of all processes in the enclosing cgroup that has the least left, and its limit.
pub fn cgroup_memory() -> Option<(u64, u64)> {
    let groups = fs::read_to_string("/proc/self/cgroup").ok()?;
    let measured = limit_files(&groups).filter_map(|file| {
        let limit: u64 = fs::read_to_string(&file).ok()?.trim().parse().ok()?;
        // Version 1 writes a huge number for no limit.
        let stat = (limit < 1 << 60)
            .then(|| fs::read_to_string(file.with_file_name("memory.stat")))?
            .ok()?;
        let mut fields = stat.lines().filter_map(|line| line.split_once(' '));
        let (_, used) = fields.find(|(name, _)| matches!(*name, "anon" | "total_rss"))?;
        Some((used.parse().ok()?, limit))
    });
    measured.min_by_key(|(used, limit)| limit.saturating_sub(*used))
}

/// Returns the lowest of `total` and the limits of `groups`. A file without a number, such as `max`, sets no limit.
fn lowest_limit(total: u64, groups: &str, read: impl Fn(&Path) -> Option<String>) -> u64 {
    let allowed = limit_files(groups).filter_map(|path| read(&path)?.trim().parse().ok());
    allowed.fold(total, u64::min)
}

/// Returns the files that may hold a memory limit for the groups in `/proc/self/cgroup` and their ancestors. In a
/// container, often only the topmost exists.
fn limit_files(groups: &str) -> impl Iterator<Item = PathBuf> {
    let groups = groups.lines().filter_map(|line| {
        let (controllers, group) = line.split_once(':')?.1.split_once(':')?;
        let (root, files): (_, &[&str]) = match controllers {
            // Above `memory.high`, the kernel stalls a process that has nothing to reclaim.
            "" => ("/sys/fs/cgroup", &["memory.max", "memory.high"]),
            _ if controllers.split(',').any(|it| it == "memory") => {
                ("/sys/fs/cgroup/memory", &["memory.limit_in_bytes"])
            }
            _ => return None,
        };
        let ancestors = Path::new(group.trim_start_matches('/')).ancestors();
        let directories = ancestors.map(move |group| Path::new(root).join(group));
        Some(directories.flat_map(move |dir| files.iter().map(move |file| dir.join(file))))
    });
    groups.flatten()
}

/// The lowest of [`memory_limit_bytes`] and the resource limit on the heap (`ulimit -d`).
pub(crate) fn heap_limit_bytes() -> Option<u64> {
    let limits = [memory_limit_bytes(), getrlimit(Resource::Data).current];
    limits.into_iter().flatten().min()
}

/// Returns the address space in use and its limit, if `ulimit -d` sets one.
pub(crate) fn data_space_bytes() -> Option<(u64, u64)> {
    let limit = getrlimit(Resource::Data).current?;
    Some((status()?.data_bytes, limit))
}

/// How far the anonymous resident memory can grow.
pub(crate) fn resident_limit_bytes() -> Option<u64> {
    let by_rlimit = getrlimit(Resource::Data).current.map(resident_within);
    memory_limit_bytes().into_iter().chain(by_rlimit).min()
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

/// [`heap_limit_bytes`], or 4 GiB where that is unknown and in a simulation.
pub(crate) fn usable_memory_bytes() -> u64 {
    let limit = (!crate::system::tasks::is_simulated()).then(heap_limit_bytes);
    limit.flatten().unwrap_or(4 << 30)
}

#[cfg(test)]
mod tests {
    use super::{Path, Status, limit_files, lowest_limit, parse_status};

    #[test]
    fn a_memory_limit_is_looked_for_in_the_own_group_and_above_it() {
        let expected = [
            "/sys/fs/cgroup/memory/a/memory.limit_in_bytes",
            "/sys/fs/cgroup/memory/memory.limit_in_bytes",
            "/sys/fs/cgroup/b.slice/c/memory.max",
            "/sys/fs/cgroup/b.slice/c/memory.high",
            "/sys/fs/cgroup/b.slice/memory.max",
            "/sys/fs/cgroup/b.slice/memory.high",
            "/sys/fs/cgroup/memory.max",
            "/sys/fs/cgroup/memory.high",
        ];
        let files: Vec<_> = limit_files("5:cpu:/x\n4:memory:/a\n0::/b.slice/c\n").collect();
        assert_eq!(files, expected.map(Path::new));
    }

    #[test]
    fn the_lowest_limit_of_any_enclosing_group_counts() {
        let files = [
            ("pod/app/memory.max", "max\n"),
            ("pod/app/memory.high", "max\n"),
            ("pod/throttled/memory.max", "500\n"),
            ("pod/throttled/memory.high", "400\n"),
            ("pod/generous/memory.max", "800\n"),
            ("pod/memory.max", "600\n"),
            ("memory/old/memory.limit_in_bytes", "300\n"),
            ("memory/memory.limit_in_bytes", "9223372036854771712\n"),
        ];
        let read = |path: &Path| {
            let is_it = |(name, _): &&(&str, &str)| Path::new("/sys/fs/cgroup").join(name) == path;
            files.iter().find(is_it).map(|(_, text)| (*text).to_owned())
        };
        for (groups, limit) in [
            ("0::/pod/app\n", 600),
            ("0::/pod/throttled\n", 400),
            ("0::/pod/generous\n", 600),
            ("4:cpu,memory:/old\n0::/\n", 300),
            ("4:memory:/other\n", 1_000),
            ("", 1_000),
        ] {
            assert_eq!(lowest_limit(1_000, groups, read), limit, "{groups}");
        }
    }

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
