//! Everything that the binary does differently on Linux and on other Unix systems, such as macOS.
//!
//! Both modules have the same items. Where [`TRACKS_DESCENDANTS`] is false, each command that relies on it prints a warning.

#[cfg(target_os = "linux")]
pub(crate) use self::linux::*;
#[cfg(not(target_os = "linux"))]
pub(crate) use self::other::*;

/// Returns the machine's host name.
pub(crate) fn host_name() -> String {
    let system = rustix::system::uname();
    system.nodename().to_string_lossy().into_owned()
}

/// An entry of the process table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Process {
    pub(crate) id: i32,
    pub(crate) parent: i32,
    /// 0 if the group began outside this PID namespace.
    pub(crate) group: i32,
    /// It has begun to exit, and may have closed its descriptors.
    pub(crate) is_exiting: bool,
    /// All of its threads have exited.
    pub(crate) is_dead: bool,
}

#[cfg(target_os = "linux")]
mod linux {
    use std::ffi::CStr;
    use std::os::linux::net::SocketAddrExt;
    use std::os::unix::net::SocketAddr;
    use std::path::PathBuf;
    use std::{fs, io};

    use rustix::net::RecvFlags;
    use rustix::process::{Pid, Rlimit, Signal, getpid};
    use rustix::time::ClockId;

    use super::Process;

    /// Whether all descendants of a process can be found and stopped, even after their parent has exited.
    pub(crate) const TRACKS_DESCENDANTS: bool = true;
    /// Whether a file can be evicted from the page cache, so that reading it back verifies the disk's copy.
    pub(crate) const VERIFIES_FROM_DISK: bool = true;
    /// The clock of leases, which keeps running while the machine is suspended. It must be the client library's.
    pub(crate) const LEASE_CLOCK: ClockId = ClockId::Boottime;
    /// The flags for receiving a file descriptor.
    pub(crate) const RECEIVE_DESCRIPTOR: RecvFlags = RecvFlags::CMSG_CLOEXEC;

    /// Makes this process the parent of its orphaned descendants.
    pub(crate) fn adopt_orphans() {
        let _ = rustix::process::set_child_subreaper(Some(getpid()));
    }

    /// Makes the kernel kill this process when the thread that started it exits.
    pub(crate) fn die_with_parent() -> rustix::io::Result<()> {
        rustix::process::set_parent_process_death_signal(Some(Signal::KILL))
    }

    /// Permanently makes this thread, and those that it starts, act as a user. The first group is the primary one.
    pub(crate) fn become_user(uid: u32, groups: &[u32]) -> io::Result<()> {
        use rustix::thread::{Gid, Uid, set_thread_gid, set_thread_groups, set_thread_uid};
        let groups: Vec<Gid> = groups.iter().copied().map(Gid::from_raw).collect();
        set_thread_groups(&groups)?;
        groups.first().copied().map_or(Ok(()), set_thread_gid)?;
        Ok(set_thread_uid(Uid::from_raw(uid))?)
    }

    /// Sets the name by which tools such as `pkill` match this process.
    pub(crate) fn set_process_name(name: &CStr) {
        let _ = rustix::thread::set_name(name);
    }

    /// Returns a path to this binary, which works even after an upgrade has replaced the file.
    pub(crate) fn own_executable() -> PathBuf {
        "/proc/self/exe".into()
    }

    /// Returns the arguments of a running process, separated by NUL.
    pub(crate) fn command_line(process: i32) -> Option<Vec<u8>> {
        fs::read(format!("/proc/{process}/cmdline")).ok()
    }

    /// Returns paths to the files with this name that a process has open, or `None` if they cannot be listed.
    pub(crate) fn open_files_named(process: Pid, name: &str) -> Option<Vec<PathBuf>> {
        let mut found = Vec::new();
        for entry in fs::read_dir(format!("/proc/{}/fd", process.as_raw_pid())).ok()? {
            let link = entry.ok()?.path();
            match fs::read_link(&link) {
                Ok(target) if target.ends_with(name) => found.push(link),
                Err(error) if error.kind() != io::ErrorKind::NotFound => return None,
                _ => {}
            }
        }
        Some(found)
    }

    /// Returns the working directory of a process.
    pub(crate) fn working_directory(process: Pid) -> Option<PathBuf> {
        fs::read_link(format!("/proc/{}/cwd", process.as_raw_pid())).ok()
    }

    /// Returns true if a signal's `si_code` is `SI_KERNEL`, as for a signal from a terminal.
    pub(crate) fn is_from_kernel(code: i32) -> bool {
        code == 0x80
    }

    /// Lists all processes.
    pub(crate) fn processes() -> Vec<Process> {
        let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
        let read = |entry: fs::DirEntry| {
            let id = entry.file_name().to_str()?.parse().ok()?;
            parse_stat(id, &fs::read(entry.path().join("stat")).ok()?)
        };
        entries.filter_map(read).collect()
    }

    /// Parses `7 (name) S 1 7 ..`, in which the name may contain anything.
    fn parse_stat(id: i32, stat: &[u8]) -> Option<Process> {
        const PF_EXITING: u32 = 4;
        let stat = String::from_utf8_lossy(stat);
        let fields: Vec<_> = stat.rsplit_once(") ")?.1.split(' ').collect();
        let field = |number: usize| fields.get(number - 3).copied();
        // The state and the flags are those of the main thread, which can exit before the others.
        let has_exited = matches!(field(3)?, "Z" | "X");
        Some(Process {
            id,
            parent: field(4)?.parse().ok()?,
            group: field(5)?.parse().ok()?,
            is_exiting: !has_exited && field(9)?.parse::<u32>().ok()? & PF_EXITING != 0,
            is_dead: has_exited && matches!(field(20)?, "0" | "1"),
        })
    }

    /// Returns true if a process has the pipe with this inode open.
    pub(crate) fn has_pipe_open(process: i32, inode: u64) -> bool {
        let pipe = PathBuf::from(format!("pipe:[{inode}]"));
        let descriptors = fs::read_dir(format!("/proc/{process}/fd"));
        let mut descriptors = descriptors.into_iter().flatten().flatten();
        descriptors.any(|it| fs::read_link(it.path()).is_ok_and(|target| target == pipe))
    }

    /// Returns a field of `/proc/PID/stat` after the name, by its number in `proc_pid_stat(5)`.
    fn stat_field(process: Pid, number: usize) -> Option<String> {
        // The process IDs in /proc are of no use if it belongs to another namespace.
        let own = fs::read_link("/proc/self").ok()?;
        (own.to_str()? == std::process::id().to_string()).then_some(())?;
        let stat = fs::read(format!("/proc/{}/stat", process.as_raw_pid())).ok()?;
        // The kernel truncates the name, which can split a character.
        let stat = String::from_utf8_lossy(&stat);
        let field = stat.rsplit_once(") ")?.1.split(' ').nth(number - 3)?;
        Some(field.to_owned())
    }

    /// Returns the ID of a process's session, which is 0 if the session began outside this PID namespace.
    pub(crate) fn session_of(process: Pid) -> Option<i32> {
        stat_field(process, 6)?.parse().ok()
    }

    /// Returns true if all threads of a process have exited, but its parent has not reaped it.
    pub(crate) fn is_zombie(process: Pid) -> bool {
        // The state is that of the main thread, which can exit before the others.
        let (state, threads) = (stat_field(process, 3), stat_field(process, 20));
        state.as_deref() == Some("Z") && threads.as_deref() == Some("1")
    }

    /// Returns a mask with bit N - 1 set for each signal N that this process ignores.
    pub(crate) fn ignored_signals(process: Option<i32>) -> u64 {
        let name = process.map_or_else(|| "self".to_owned(), |it| it.to_string());
        let status = fs::read_to_string(format!("/proc/{name}/status")).unwrap_or_default();
        let mut lines = status.lines();
        let mask = lines.find_map(|line| line.strip_prefix("SigIgn:"));
        mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok())
            .unwrap_or(0)
    }

    /// Returns the highest soft limit on open files that this process can set. `None` is unlimited.
    pub(crate) fn open_files_max(limit: Rlimit) -> Option<u64> {
        limit.maximum
    }

    /// Returns the address of a socket in the abstract namespace.
    pub(crate) fn abstract_socket(name: &[u8]) -> io::Result<SocketAddr> {
        SocketAddr::from_abstract_name(name)
    }

    pub(crate) fn huge_pages_are_allowed() -> bool {
        rustix::thread::transparent_huge_pages_are_disabled().is_ok_and(|disabled| !disabled)
    }

    /// Sets whether memory that is touched from now on may use transparent huge pages.
    pub(crate) fn allow_huge_pages(allowed: bool) {
        if let Err(error) = rustix::thread::disable_transparent_huge_pages(!allowed) {
            tracing::debug!(%error, "cannot change the transparent huge page setting; keeping the system default");
        }
    }

    #[cfg(test)]
    mod tests {
        use super::*;

        fn parse(start: &[u8], flags: u32, threads: u32) -> Process {
            let rest = format!(" 3 5 7 0 -1 {flags} 99 0 0 0 0 0 0 0 20 0 {threads} 0 815");
            parse_stat(7, &[start, rest.as_bytes()].concat()).unwrap()
        }

        #[test]
        fn a_name_cannot_hide_the_parent() {
            let process = parse(b"7 (a) Z 9 (b\xff)) R", 0, 1);
            assert_eq!(
                (process.parent, process.group, process.is_dead),
                (3, 5, false)
            );
            assert_eq!(parse_stat(7, b""), None);
        }

        #[test]
        fn a_process_lives_as_long_as_one_of_its_threads() {
            let state = |it: Process| (it.is_exiting, it.is_dead);
            assert_eq!(state(parse(b"7 (a) Z", 4_227_084, 2)), (false, false));
            assert_eq!(state(parse(b"7 (a) R", 4_227_084, 1)), (true, false));
            assert_eq!(state(parse(b"7 (a) Z", 4_227_084, 1)), (false, true));
        }
    }
}

#[cfg(not(target_os = "linux"))]
mod other {
    use std::ffi::CStr;
    use std::io;
    use std::os::unix::net::SocketAddr;
    use std::path::PathBuf;
    use std::process::Command;

    use rustix::net::RecvFlags;
    use rustix::process::{Pid, Rlimit};
    use rustix::time::ClockId;

    use super::Process;

    pub(crate) const TRACKS_DESCENDANTS: bool = false;
    pub(crate) const VERIFIES_FROM_DISK: bool = false;
    pub(crate) const LEASE_CLOCK: ClockId = ClockId::Monotonic;
    pub(crate) const RECEIVE_DESCRIPTOR: RecvFlags = RecvFlags::empty();
    /// `OPEN_MAX` of macOS, whose hard limit is usually unlimited, but whose `setrlimit` can reject a higher soft limit.
    const OPEN_MAX: u64 = 10_240;

    pub(crate) fn adopt_orphans() {}

    pub(crate) fn die_with_parent() -> rustix::io::Result<()> {
        Ok(())
    }

    pub(crate) fn become_user(_: u32, _: &[u32]) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    pub(crate) fn set_process_name(_: &CStr) {}

    pub(crate) fn own_executable() -> PathBuf {
        // If this fails, so does starting the empty path, and that error is reported.
        std::env::current_exe().unwrap_or_default()
    }

    /// `ps` separates arguments with spaces, so the program, which may contain some, is queried separately.
    pub(crate) fn command_line(process: i32) -> Option<Vec<u8>> {
        let column = |name| {
            let arguments = ["-ww", "-o", name, "-p", &process.to_string()];
            let output = Command::new("/bin/ps").args(arguments).output().ok()?;
            let value = output.stdout.trim_ascii().to_vec();
            output.status.success().then_some(value)
        };
        Some([column("comm=")?, column("args=")?].join(&0))
    }

    pub(crate) fn open_files_named(_: Pid, _: &str) -> Option<Vec<PathBuf>> {
        None
    }

    pub(crate) fn working_directory(_: Pid) -> Option<PathBuf> {
        None
    }

    /// The origin is not known here, so Ctrl-C is forwarded to a command that has already received it.
    pub(crate) fn is_from_kernel(_: i32) -> bool {
        false
    }

    pub(crate) fn processes() -> Vec<Process> {
        let arguments = "-A -o pid= -o ppid= -o pgid= -o state= -o comm=".split(' ');
        let output = Command::new("/bin/ps").args(arguments).output();
        let table = output.map(|it| it.stdout).unwrap_or_default();
        let parse = |line: &str| {
            let mut fields = line.split_ascii_whitespace();
            let process = Process {
                id: fields.next()?.parse().ok()?,
                parent: fields.next()?.parse().ok()?,
                group: fields.next()?.parse().ok()?,
                is_exiting: false,
                is_dead: fields.next()?.starts_with('Z'),
            };
            (fields.next() != Some("/bin/ps")).then_some(process)
        };
        String::from_utf8_lossy(&table)
            .lines()
            .filter_map(parse)
            .collect()
    }

    pub(crate) fn has_pipe_open(_: i32, _: u64) -> bool {
        false
    }

    pub(crate) fn is_zombie(_: Pid) -> bool {
        false
    }

    pub(crate) fn session_of(process: Pid) -> Option<i32> {
        Some(rustix::process::getsid(Some(process)).ok()?.as_raw_pid())
    }

    /// Reading a signal's disposition needs `unsafe` code here, so `nohup` is not detected.
    pub(crate) fn ignored_signals(_: Option<i32>) -> u64 {
        0
    }

    pub(crate) fn open_files_max(limit: Rlimit) -> Option<u64> {
        let allowed = limit.maximum.map_or(OPEN_MAX, |hard| hard.min(OPEN_MAX));
        limit.current.map(|soft| soft.max(allowed))
    }

    pub(crate) fn abstract_socket(_: &[u8]) -> io::Result<SocketAddr> {
        let why = "abstract socket addresses exist only on Linux";
        Err(io::Error::new(io::ErrorKind::Unsupported, why))
    }

    pub(crate) fn huge_pages_are_allowed() -> bool {
        false
    }

    pub(crate) fn allow_huge_pages(_: bool) {}
}
