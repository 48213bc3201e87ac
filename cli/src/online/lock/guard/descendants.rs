//! What a process has below itself, however it was started.

use std::time::Duration;

use rustix::io::Errno;
use rustix::process::{
    Pid, Signal, WaitId, WaitIdOptions, WaitOptions, getpid, kill_process, wait, waitid,
};

/// Between two looks at what does not end.
const PAUSE: Duration = Duration::from_millis(5);
/// The number of processes that a message names.
const NAMED_MAX: usize = 10;

/// Sends a signal to all that is below this process.
pub(super) fn signal_all(signal: Signal) {
    let found = below(getpid().as_raw_nonzero().get());
    for pid in found.iter().copied().filter_map(Pid::from_raw) {
        // It may have ended since.
        let _ = kill_process(pid, signal);
    }
}

/// Lists the descendants of this process for a message, if there are any. Arguments are omitted, because they may contain
/// secrets.
pub(super) fn describe() -> Option<String> {
    let found = below(getpid().as_raw_nonzero().get());
    let describe = |id: &i32| {
        let name = std::fs::read(format!("/proc/{id}/comm")).unwrap_or_default();
        format!("{} (pid {id})", String::from_utf8_lossy(&name).trim_end())
    };
    let mut list = Vec::from_iter(found.iter().take(NAMED_MAX).map(describe));
    if found.len() > NAMED_MAX {
        list.push(format!("and {} more", found.len() - NAMED_MAX));
    }
    (!list.is_empty()).then(|| list.join(", "))
}

/// Kills `first` and all else that is below this process, and returns when nothing is left.
pub(super) async fn kill_all(first: Pid) {
    // Where the others cannot be found, its end is the end of them.
    let _ = kill_process(first, Signal::KILL);
    loop {
        signal_all(Signal::KILL);
        loop {
            match wait(WaitOptions::NOHANG) {
                Ok(Some(_)) => {}
                // Whatever lives has this process or a living one of its own as its parent, so no child means
                // that nothing is left.
                Err(Errno::CHILD) => return,
                Ok(None) | Err(_) => break,
            }
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// Whether a process waits for a child that was stopped between its fork and its exec. With `vfork`, as small shells
/// use it, the process itself cannot be stopped then, and so nobody is told.
pub(super) fn waits_for_a_stopped_child(process: Pid) -> bool {
    let process = process.as_raw_nonzero().get();
    let is_waiting =
        std::fs::read(format!("/proc/{process}/stat")).is_ok_and(|stat| state(&stat) == Some("D"));
    is_waiting
        && stats().any(|(_, stat)| state(&stat) == Some("T") && parent(&stat) == Some(process))
}

/// The children of this process that have exited and are not reaped yet.
pub(super) fn zombie_children() -> Vec<Pid> {
    let peek = WaitIdOptions::EXITED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
    if !matches!(waitid(WaitId::All, peek), Ok(Some(_))) {
        return Vec::new();
    }
    let zombies = stats().filter(|(_, stat)| state(stat) == Some("Z"));
    let is_child = |pid: &Pid| waitid(WaitId::Pid(*pid), peek).is_ok();
    zombies
        .filter_map(|(id, _)| Pid::from_raw(id))
        .filter(is_child)
        .collect()
}

/// The ids of the living processes below `root`.
fn below(root: i32) -> Vec<i32> {
    let all = processes();
    let mut found = vec![root];
    let mut next = 0;
    while let Some(parent) = found.get(next).copied() {
        next += 1;
        found.extend(all.iter().filter(|(_, of)| *of == parent).map(|(id, _)| id));
    }
    found.remove(0);
    found
}

/// All living processes, with their parents.
fn processes() -> Vec<(i32, i32)> {
    stats()
        .filter_map(|(id, stat)| Some((id, parent(&stat)?)))
        .collect()
}

/// What the kernel says of each process.
fn stats() -> impl Iterator<Item = (i32, Vec<u8>)> {
    let entries = std::fs::read_dir("/proc").into_iter().flatten().flatten();
    entries.filter_map(|entry| {
        let id: i32 = entry.file_name().to_str()?.parse().ok()?;
        Some((id, std::fs::read(entry.path().join("stat")).ok()?))
    })
}

/// The letter behind the name.
fn state(stat: &[u8]) -> Option<&str> {
    let name_end = stat.iter().rposition(|byte| *byte == b')')?;
    let rest = std::str::from_utf8(stat.get(name_end + 1..)?).ok()?;
    rest.split_ascii_whitespace().next()
}

/// The parent in `7 (name) S 1 ..`; `None` of a process that has ended. Names may have anything in them.
fn parent(stat: &[u8]) -> Option<i32> {
    let name_end = stat.iter().rposition(|byte| *byte == b')')?;
    let rest = std::str::from_utf8(stat.get(name_end + 1..)?).ok()?;
    let mut fields = rest.split_ascii_whitespace();
    let state = fields.next()?;
    let parent = fields.next()?.parse().ok()?;
    // The state is that of the first thread, which may end before the others.
    let has_threads = fields
        .nth(15)
        .is_some_and(|threads| !matches!(threads, "0" | "1"));
    (has_threads || !matches!(state, "Z" | "X")).then_some(parent)
}

#[cfg(test)]
mod tests {
    use super::parent;

    #[test]
    fn a_name_cannot_hide_the_parent() {
        assert_eq!(parent(b"7 (sh) S 1 7 7 0"), Some(1));
        assert_eq!(parent(b"7 (a) Z 9 (b\xff)) R 12 7"), Some(12));
        assert_eq!(parent(b"7 (sh) Z 1 7 7 0"), None);
        assert_eq!(parent(b""), None);
    }

    #[test]
    fn a_process_lives_as_long_as_one_of_its_threads() {
        let stat =
            |threads| format!("7 (a) Z 3 7 7 0 -1 4227084 99 0 0 0 0 0 0 0 20 0 {threads} 0 815");
        assert_eq!(parent(stat(2).as_bytes()), Some(3));
        assert_eq!(parent(stat(1).as_bytes()), None);
    }
}
