//! Finds and signals the descendants of this process, however they were started.

use std::time::Duration;

use rustix::io::Errno;
use rustix::process::{
    Pid, Signal, WaitId, WaitIdOptions, WaitOptions, getpid, kill_process, wait, waitid,
};

use crate::platform::{Process, processes};

/// The polling interval while waiting for killed processes to exit.
const PAUSE: Duration = Duration::from_millis(5);
/// The number of processes that a message names.
const NAMED_MAX: usize = 10;

/// Sends a signal to all descendants of this process.
pub(super) fn signal_all(signal: Signal) {
    signal_those(signal, |_| true);
}

/// Sends a signal to the descendants that `is_meant` selects, parents first.
pub(super) fn signal_those(signal: Signal, is_meant: impl Fn(&Process) -> bool) {
    let found = living().into_iter().filter(is_meant);
    for pid in found.filter_map(|it| Pid::from_raw(it.id)) {
        // The process may have exited since the scan.
        let _ = kill_process(pid, signal);
    }
}

/// Lists processes for a message, if there are any. Arguments are omitted, because they may contain secrets.
pub(super) fn describe(found: &[Process]) -> Option<String> {
    let describe = |Process { id, .. }: &Process| {
        let name = std::fs::read(format!("/proc/{id}/comm")).unwrap_or_default();
        format!("{} (pid {id})", String::from_utf8_lossy(&name).trim_end())
    };
    let mut list = Vec::from_iter(found.iter().take(NAMED_MAX).map(describe));
    if found.len() > NAMED_MAX {
        list.push(format!("and {} more", found.len() - NAMED_MAX));
    }
    (!list.is_empty()).then(|| list.join(", "))
}

/// Kills `first` and all other descendants of this process, and returns when none is left.
pub(super) async fn kill_all(first: Pid) {
    // Kill it directly: if the descendants cannot be listed, its death is what ends them.
    let _ = kill_process(first, Signal::KILL);
    loop {
        signal_all(Signal::KILL);
        loop {
            match wait(WaitOptions::NOHANG) {
                Ok(Some(_)) => {}
                // Every living descendant is a child of this process or has a living parent, so if
                // there are no children, there are no descendants.
                Err(Errno::CHILD) => return,
                Ok(None) | Err(_) => break,
            }
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// The children of this process that have exited and are not reaped yet.
pub(super) fn zombie_children() -> Vec<Pid> {
    let peek = WaitIdOptions::EXITED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
    if !matches!(waitid(WaitId::All, peek), Ok(Some(_))) {
        return Vec::new();
    }
    let zombies = processes().into_iter().filter(|it| it.is_dead);
    let is_child = |pid: &Pid| waitid(WaitId::Pid(*pid), peek).is_ok();
    zombies
        .filter_map(|it| Pid::from_raw(it.id))
        .filter(is_child)
        .collect()
}

/// Returns true if there are descendants, and all of them ignore `signal`.
pub(super) fn all_ignore(signal: Signal) -> bool {
    let (found, bit) = (living(), 1 << (signal.as_raw() - 1));
    let ignores = |it: &Process| crate::platform::ignored_signals(Some(it.id)) & bit != 0;
    !found.is_empty() && found.iter().all(ignores)
}

/// The living descendants of this process, parents first.
pub(super) fn living() -> Vec<Process> {
    let all = processes();
    let children = |parent| {
        all.iter()
            .filter(move |it| it.parent == parent && !it.is_dead)
    };
    let mut found: Vec<Process> = children(getpid().as_raw_pid()).copied().collect();
    let mut next = 0;
    while let Some(parent) = found.get(next).copied() {
        next += 1;
        found.extend(children(parent.id));
    }
    found
}
