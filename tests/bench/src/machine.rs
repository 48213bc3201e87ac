//! Hardware details, on which every result depends, and process resource usage, as reported by the
//! kernel.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use rustix::time::{ClockId, clock_gettime};

use crate::table::percentile;

const FSYNC_ROUNDS: usize = 200;
const FSYNC_BYTES: usize = 4096;
/// Clock ticks per second in `/proc/<pid>/stat`: fixed at 100 for user space on Linux.
const TICKS_PER_SECOND: u64 = 100;

/// Describes the machine in one line: cores, processor, memory, kernel, the file system of `dir`,
/// and the latency of a 4 KiB overwrite followed by fdatasync. Creates `dir` if it is missing.
pub(crate) fn describe(dir: &Path) -> Result<String> {
    fs::create_dir_all(dir).with_context(|| format!("creating {}", dir.display()))?;
    let read = |path| fs::read_to_string(path).unwrap_or_default();
    let cores = std::thread::available_parallelism().map_or(0, usize::from);
    let cpu_info = read("/proc/cpuinfo");
    let model = cpu_info
        .lines()
        .find_map(|line| line.strip_prefix("model name")?.split_once(':'))
        .map_or("unknown processor", |(_, model)| model.trim());
    let memory_gib = kib(&read("/proc/meminfo"), "MemTotal").unwrap_or(0) >> 20;
    let kernel = read("/proc/sys/kernel/osrelease");
    let kernel = kernel.trim();
    let dir_name = dir.display().to_string();
    let file_system = said("findmnt", &["-no", "FSTYPE", "-T", &dir_name]);
    // Mounts on the same directory have one line each, and the last one hides the others.
    let file_system = file_system.lines().last().unwrap_or_default();
    let spans_us = fsync_latency(dir).context("measuring fdatasync")?;
    let [p50, p99] = [50, 99].map(|percent| percentile(&spans_us, percent));
    Ok(format!(
        "{cores} cores ({model}), {memory_gib} GiB, Linux {kernel}, {file_system}; \
         4 KiB write + fdatasync: p50 {p50} us, p99 {p99} us"
    ))
}

/// Returns the free space on the file system of `dir`, if `df` reports it.
pub(crate) fn free_bytes(dir: &Path) -> Option<u64> {
    let report = said("df", &["--output=avail", "-B1", "--", dir.to_str()?]);
    report.lines().nth(1)?.trim().parse().ok()
}

/// Runs a program and returns its standard output followed by its standard error. Returns an empty
/// string if the program fails or is not installed.
pub(crate) fn said(program: impl AsRef<OsStr>, arguments: &[&str]) -> String {
    let output = Command::new(program).args(arguments).output().ok();
    let output = output.filter(|output| output.status.success());
    let printed = output.map(|output| [output.stdout, output.stderr].concat());
    let printed = printed.unwrap_or_default();
    String::from_utf8_lossy(&printed).trim().to_owned()
}

/// Returns sorted latencies of a write followed by fdatasync, in microseconds.
fn fsync_latency(dir: &Path) -> Result<Vec<u128>> {
    let path = dir.join("fsync-latency");
    let file = File::create(&path)?;
    file.write_all_at(&[0; FSYNC_BYTES * FSYNC_ROUNDS], 0)?;
    file.sync_all()?;
    let mut spans_us = Vec::with_capacity(FSYNC_ROUNDS);
    for round in 0..FSYNC_ROUNDS {
        let start = Instant::now();
        file.write_all_at(&[0; FSYNC_BYTES], (round * FSYNC_BYTES) as u64)?;
        file.sync_data()?;
        spans_us.push(start.elapsed().as_micros());
    }
    fs::remove_file(&path)?;
    spans_us.sort_unstable();
    Ok(spans_us)
}

/// The resident memory of a process, in kibibytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Memory {
    pub(crate) rss_kib: u64,
    /// The peak resident size.
    pub(crate) rss_peak_kib: u64,
}

pub(crate) fn memory(pid: u32) -> Result<Memory> {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
    let field = |name| kib(&status, name).with_context(|| unknown(pid, name));
    Ok(Memory {
        rss_kib: field("VmRSS")?,
        rss_peak_kib: field("VmHWM")?,
    })
}

/// Resets the peak resident size of a process to its current size; see `clear_refs` in proc(5).
pub(crate) fn reset_peak(pid: u32) -> Result<()> {
    let path = format!("/proc/{pid}/clear_refs");
    fs::write(&path, "5").with_context(|| format!("resetting the peak memory through {path}"))
}

fn unknown(pid: u32, field: &str) -> String {
    format!("process {pid} does not show {field}; is it running, and owned by this user?")
}

/// Parses the number in a line such as `VmRSS:     1234 kB`.
fn kib(text: &str, name: &str) -> Option<u64> {
    let mut lines = text.lines();
    let line = lines.find_map(|line| line.strip_prefix(name)?.strip_prefix(':'))?;
    line.split_whitespace().next()?.parse().ok()
}

/// Returns the user and system CPU time of all threads of a process, with 10 ms resolution.
pub(crate) fn cpu(pid: u32) -> Result<Duration> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    let ticks = cpu_ticks(&stat).with_context(|| unknown(pid, "stat"))?;
    Ok(Duration::from_millis(ticks * 1_000 / TICKS_PER_SECOND))
}

/// Returns the CPU time of the load generator so far.
pub(crate) fn own_cpu() -> Duration {
    Duration::try_from(clock_gettime(ClockId::ProcessCPUTime)).unwrap_or_default()
}

/// Returns the CPU time of the threads named `name` in a process.
pub(crate) fn cpu_of_threads(pid: u32, name: &str) -> Result<Duration> {
    let mut ticks = 0;
    for thread in fs::read_dir(format!("/proc/{pid}/task"))? {
        // The thread may have exited since it was listed.
        let stat = fs::read_to_string(thread?.path().join("stat")).unwrap_or_default();
        if stat.contains(&format!("({name})")) {
            ticks += cpu_ticks(&stat).unwrap_or(0);
        }
    }
    Ok(Duration::from_millis(ticks * 1_000 / TICKS_PER_SECOND))
}

/// Returns the total CPU time of several processes, or `None` if `pids` is empty.
pub(crate) fn cpu_of(pids: &[u32]) -> Result<Option<Duration>> {
    let used: Duration = pids.iter().map(|pid| cpu(*pid)).sum::<Result<_>>()?;
    Ok((!pids.is_empty()).then_some(used))
}

/// Sums fields 14 and 15 (`utime` and `stime`) of `stat`; see proc(5). Field 2, the name, may
/// contain spaces, but ends at the last parenthesis.
fn cpu_ticks(stat: &str) -> Option<u64> {
    let (_, after_name) = stat.rsplit_once(')')?;
    let fields = after_name.split_whitespace().skip(11).take(2);
    let ticks: Vec<u64> = fields.filter_map(|ticks| ticks.parse().ok()).collect();
    (ticks.len() == 2).then(|| ticks.iter().sum())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_proc_status_and_stat() {
        let status = "Name:\tx\nVmHWM:\t    2048 kB\nVmRSS:\t    1024 kB\n";
        assert_eq!(kib(status, "VmRSS"), Some(1024));
        assert_eq!(kib(status, "VmHWM"), Some(2048));
        assert_eq!(kib(status, "VmSwap"), None);
        let stat = "7 (a) b) c) S 1 7 7 0 -1 4194560 100 0 0 0 250 50 0 0 20 0 1 0 5";
        assert_eq!(cpu_ticks(stat), Some(300));
        assert_eq!(cpu_ticks("7 (x) S"), None);
    }

    #[test]
    fn memory_reports_the_current_process() {
        let memory = memory(std::process::id()).unwrap();
        assert!(memory.rss_kib > 0);
        assert!(memory.rss_peak_kib >= memory.rss_kib);
    }
}
