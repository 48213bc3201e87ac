//! The memory limits of this process's cgroups, and what the kernel charges to them.
//!
//! The rules are those of the kernel's `Documentation/admin-guide/cgroup-v2.rst` and `cgroup-v1/memory.rst`.

use std::fs;
use std::path::{Path, PathBuf};

/// The fields of `memory.stat` in version 2 that are not in a process's resident memory, and that the kernel cannot reclaim.
/// The field `kernel` would include reclaimable caches.
const KERNEL_FIELDS: [&str; 6] = [
    "sock",
    "kernel_stack",
    "pagetables",
    "percpu",
    "vmalloc",
    "slab_unreclaimable",
];

/// The lowest limits of the machine, of this process's cgroups and of their ancestors, in bytes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Limits {
    /// Beyond this, the kernel kills the process.
    pub(crate) hard: u64,
    /// `hard`, or a lower `memory.high`, beyond which the kernel only slows the process down.
    pub(crate) soft: u64,
    /// The memory of the machine, which other processes share.
    pub(crate) machine: u64,
    /// The `memory.stat` of the innermost group of version 2, if such a group has a limit.
    stat: Option<PathBuf>,
}

impl Limits {
    /// Returns `None` on a system without `/proc`.
    pub(crate) fn read() -> Option<Self> {
        let machine = fs::read_to_string("/proc/meminfo").ok()?;
        let total = kib_field(&machine, "MemTotal")?;
        let own = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
        Some(Self::of(total, &own, |path| fs::read_to_string(path).ok()))
    }

    /// A file without a number, such as `max`, sets no limit.
    fn of(total: u64, groups: &str, read: impl Fn(&Path) -> Option<String>) -> Self {
        let (mut hard, mut soft, mut innermost, mut stat) = (total, total, None, None);
        for file in limit_files(groups) {
            let Some(text) = read(&file) else { continue };
            let is_version_2 = !file.ends_with("memory.limit_in_bytes");
            if is_version_2 {
                innermost.get_or_insert_with(|| file.with_file_name("memory.stat"));
            }
            let Ok(mut limit) = text.trim().parse::<u64>() else {
                continue;
            };
            // In a container, the groups above it are not mounted. Version 1 still reports their lowest limit.
            if !is_version_2 && let Some(stat) = read(&file.with_file_name("memory.stat")) {
                let inherited = sum_of(&stat, &["hierarchical_memory_limit"]);
                limit = if inherited > 0 {
                    limit.min(inherited)
                } else {
                    limit
                };
            }
            soft = soft.min(limit);
            if !file.ends_with("memory.high") {
                hard = hard.min(limit);
            }
            if is_version_2 {
                stat.clone_from(&innermost);
            }
        }
        Self {
            hard,
            soft,
            machine: total,
            stat,
        }
    }

    /// The socket buffers and kernel memory that count against these limits. Version 1 does not charge sockets.
    pub(crate) fn kernel_bytes(&self) -> u64 {
        let stat = self.stat.as_ref().map(fs::read_to_string);
        stat.and_then(Result::ok)
            .map_or(0, |stat| sum_of(&stat, &KERNEL_FIELDS))
    }
}

/// Returns a field of `/proc/meminfo` or `/proc/self/status` that is given in KiB, in bytes.
pub(super) fn kib_field(text: &str, name: &str) -> Option<u64> {
    let mut values = text.lines().filter_map(|line| line.split_once(':'));
    let (_, value) = values.find(|(field, _)| *field == name)?;
    Some(value.split_whitespace().next()?.parse::<u64>().ok()? << 10)
}

fn sum_of(stat: &str, names: &[&str]) -> u64 {
    let fields = stat.lines().filter_map(|line| line.split_once(' '));
    let wanted = fields.filter(|(name, _)| names.contains(name));
    wanted
        .filter_map(|(_, bytes)| bytes.parse::<u64>().ok())
        .sum()
}

/// How much memory this process may take: what its control group allows, or what the machine has.
pub fn memory_limit_bytes() -> Option<u64> {
    Some(Limits::read()?.soft)
}

/// Returns the unreclaimable memory of all processes in the enclosing cgroup that has the least left, and its limit.
pub fn cgroup_memory() -> Option<(u64, u64)> {
    let groups = fs::read_to_string("/proc/self/cgroup").ok()?;
    let measured = limit_files(&groups).filter_map(|file| {
        let limit: u64 = fs::read_to_string(&file).ok()?.trim().parse().ok()?;
        // Version 1 writes a huge number for no limit.
        let stat = (limit < 1 << 60)
            .then(|| fs::read_to_string(file.with_file_name("memory.stat")))?
            .ok()?;
        let used = sum_of(&stat, &["anon", "total_rss"]) + sum_of(&stat, &KERNEL_FIELDS);
        Some((used, limit))
    });
    measured.min_by_key(|(used, limit)| limit.saturating_sub(*used))
}

/// Returns the files that may hold a memory limit for the groups in `/proc/self/cgroup` and their ancestors. In a
/// container, often only the topmost exists.
fn limit_files(groups: &str) -> impl Iterator<Item = PathBuf> {
    let groups = groups.lines().filter_map(|line| {
        let (controllers, group) = line.split_once(':')?.1.split_once(':')?;
        let (root, files): (_, &[&str]) = match controllers {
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

#[cfg(test)]
mod tests {
    use super::*;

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
            ("memory/task/memory.limit_in_bytes", "9223372036854771712\n"),
            ("memory/task/memory.stat", "hierarchical_memory_limit 200\n"),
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
            ("4:memory:/task\n", 200),
            ("4:memory:/other\n", 1_000),
            ("", 1_000),
        ] {
            assert_eq!(Limits::of(1_000, groups, read).soft, limit, "{groups}");
        }
        let throttled = Limits::of(1_000, "0::/pod/throttled\n", read);
        assert_eq!(throttled.hard, 500);
        let stat = |groups| Limits::of(1_000, groups, read).stat;
        let own = PathBuf::from("/sys/fs/cgroup/pod/app/memory.stat");
        assert_eq!(stat("0::/pod/app\n"), Some(own));
        assert_eq!(stat("4:memory:/old\n0::/\n"), None);
    }

    #[test]
    fn sockets_and_unreclaimable_kernel_memory_count_but_caches_do_not() {
        let stat = "anon 1\nfile 2\nkernel 4\nkernel_stack 8\npagetables 16\nsock 32\nslab_reclaimable 64\n\
                    slab_unreclaimable 128\nslab 192\n";
        assert_eq!(sum_of(stat, &KERNEL_FIELDS), 8 + 16 + 32 + 128);
    }
}
