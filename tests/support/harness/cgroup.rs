//! Memory cgroups for the processes that a test starts. They are created below the test's own cgroup, which needs root.

use std::path::PathBuf;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::time::Instant;
use std::{fs, process, thread};

use crate::ensemble::PATIENCE;
use crate::prerequisites::require_higher_tier;
use crate::process::POLL;

static CREATED: AtomicU32 = AtomicU32::new(0);

/// A memory limit without swap. Drop it after its processes have ended.
#[derive(Debug)]
pub struct Cgroup {
    directory: PathBuf,
    limit_file: &'static str,
}

impl Cgroup {
    pub fn new(limit_bytes: usize) -> Self {
        require_higher_tier("a memory cgroup");
        let groups = fs::read_to_string("/proc/self/cgroup").expect("Linux has cgroups");
        let own = |controller: &str| {
            groups
                .lines()
                .find_map(|line| Some(line.split_once(controller)?.1))
        };
        let (parent, limit_file, swap_file) = match (own(":memory:"), own("::")) {
            (Some(own), _) => (
                format!("memory{own}"),
                "memory.limit_in_bytes",
                "memory.swappiness",
            ),
            (None, own) => (
                own.unwrap_or_default().to_owned(),
                "memory.max",
                "memory.swap.max",
            ),
        };
        let name = format!(
            "quorate-test-{}-{}",
            process::id(),
            CREATED.fetch_add(1, Relaxed)
        );
        let directory = PathBuf::from(format!("/sys/fs/cgroup/{parent}/{name}"));
        fs::create_dir(&directory).expect("this test needs the permission to create a cgroup");
        // The file is missing where the kernel does not account for swap.
        fs::write(directory.join(swap_file), "0").ok();
        let cgroup = Self {
            directory,
            limit_file,
        };
        cgroup.set_limit(limit_bytes);
        cgroup
    }

    pub fn set_limit(&self, bytes: usize) {
        let written = fs::write(self.directory.join(self.limit_file), bytes.to_string());
        written.expect("this test needs the memory controller in its cgroup");
    }

    /// Sets `memory.high`, which only version 2 has.
    pub fn set_high(&self, bytes: usize) {
        let written = fs::write(self.directory.join("memory.high"), bytes.to_string());
        written.expect("this test needs cgroup v2");
    }

    /// Returns a field of `memory.stat`.
    pub fn charged_bytes(&self, field: &str) -> usize {
        let stat = fs::read_to_string(self.directory.join("memory.stat")).unwrap_or_default();
        let value = |line: &str| line.strip_prefix(field)?.strip_prefix(' ')?.parse().ok();
        stat.lines().find_map(value).expect(field)
    }

    /// A command that joins this cgroup, and then executes its further arguments.
    pub fn wrapper(&self) -> Vec<String> {
        let script = format!(
            "echo $$ > '{}/cgroup.procs' && exec \"$@\"",
            self.directory.display()
        );
        ["sh", "-c", &script, "sh"].map(str::to_owned).into()
    }
}

impl Drop for Cgroup {
    fn drop(&mut self) {
        let deadline = Instant::now() + PATIENCE;
        while fs::remove_dir(&self.directory).is_err() && Instant::now() < deadline {
            thread::sleep(POLL);
        }
    }
}
