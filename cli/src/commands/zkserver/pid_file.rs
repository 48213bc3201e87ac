//! Identifies the process that a PID file names, so that a stale file never makes `stop` signal another server.

use std::ffi::OsString;
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use rustix::process::Pid;

use super::{SCRIPT, SERVER_NAME};
use crate::{online, platform};

/// The file that a server keeps open and locked in its data directory.
const LOCK: &str = "lock";

fn read_pid(file: &Path) -> Option<i32> {
    fs::read_to_string(file).ok()?.trim().parse().ok()
}

/// Returns the ID in `pid_file` if that process holds the lock of the data directory, and is not exiting.
///
/// Do not signal that process: the PID file and the lock file may both have been written in another PID namespace.
pub(super) fn lock_holder(pid_file: &Path, data_dir: &Path) -> Option<i32> {
    let (pid, path) = (read_pid(pid_file)?, data_dir.join(LOCK));
    if read_pid(&path)? != pid || platform::command_line(pid)?.is_empty() {
        return None;
    }
    let locked = fs::File::open(&path).ok()?.try_lock_shared();
    matches!(locked, Err(fs::TryLockError::WouldBlock)).then_some(pid)
}

/// A running server that a PID file names.
pub(super) struct Process {
    pub(super) pid: Pid,
    command: String,
}

/// Whose server a [`Process`] is. After a crash or a reboot, any process may have the ID in the file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Owner {
    /// It holds this data directory, is starting with this configuration, or is Apache ZooKeeper.
    This,
    /// It was started with this configuration file, but holds another data directory.
    Unclear,
    Other,
}

impl Process {
    pub(super) fn find(pid_file: &Path, zoo_cfg: Option<&Path>) -> Option<Self> {
        let pid = read_pid(pid_file)?;
        let command = String::from_utf8_lossy(&platform::command_line(pid)?).into_owned();
        let pid = Pid::from_raw(pid).filter(|_| is_server(&command, zoo_cfg))?;
        Some(Self { pid, command })
    }

    pub(super) fn owner(&self, pid_file: &Path, data_dir: &Path, zoo_cfg: Option<&Path>) -> Owner {
        if is_zookeeper(&self.command) {
            return Owner::This;
        }
        let locks = platform::open_files_named(self.pid, LOCK);
        let holds_directory = match &locks {
            Some(locks) => locks.iter().any(|it| is_same(it, &data_dir.join(LOCK))),
            None => lock_holder(pid_file, data_dir).is_some(),
        };
        let is_starting = locks.is_none_or(|locks| locks.is_empty());
        let words = split_command(&self.command);
        let directory = platform::working_directory(self.pid).unwrap_or_default();
        let has_configuration = match zoo_cfg {
            Some(zoo_cfg) => words.iter().any(|it| is_same(&directory.join(it), zoo_cfg)),
            None => words.last().is_some_and(|it| it == "container"),
        };
        // Variables may name the configuration of a server in the foreground.
        let is_foreground = words.last().is_some_and(|it| it == "start-foreground");
        if holds_directory || is_starting && (has_configuration || is_foreground) {
            Owner::This
        } else if has_configuration && zoo_cfg.is_some() {
            Owner::Unclear
        } else {
            Owner::Other
        }
    }
}

fn is_same(one: &Path, other: &Path) -> bool {
    let identity = |path| fs::metadata(path).ok().map(|it| (it.dev(), it.ino()));
    identity(one).is_some_and(|one| identity(other) == Some(one))
}

fn is_zookeeper(command: &str) -> bool {
    command.contains("QuorumPeerMain") || command.contains("ZooKeeperServerMain")
}

/// Splits a command line into the program and its arguments.
///
/// Linux ends each word with NUL. Elsewhere, the program is followed by NUL and all words, separated by spaces.
fn split_command(command: &str) -> Vec<OsString> {
    let (program, rest) = command.split_once('\0').unwrap_or((command, ""));
    let arguments = match rest.strip_suffix('\0') {
        Some(rest) => Vec::from_iter(rest.split('\0')),
        None => Vec::from_iter(rest.trim_start_matches(program).split(' ').skip(1)),
    };
    let words = [program].into_iter().chain(arguments);
    words.map(OsString::from).collect()
}

/// Returns true if `command` runs a server. The same program also runs clients, and this script's other commands.
fn is_server(command: &str, zoo_cfg: Option<&Path>) -> bool {
    let words = online::flags_behind_the_verb(split_command(command));
    let has = |word: &Path| words.iter().any(|it| Path::new(it) == word);
    let program = words.first().and_then(|it| Path::new(it).file_name());
    let program = program.and_then(|it| it.to_str());
    match (program, words.get(1).and_then(|it| it.to_str())) {
        (Some(SERVER_NAME | SCRIPT), Some("serve" | "container" | "etcd" | "dev")) => true,
        (Some(SERVER_NAME), Some("zkserver")) | (Some(SCRIPT), _) => {
            has(Path::new("start-foreground"))
        }
        (Some(SERVER_NAME), _) => false,
        (_, Some("serve" | "container")) => zoo_cfg.is_some_and(has),
        // Apache ZooKeeper, before the first start of this one.
        _ => is_zookeeper(command),
    }
}

#[cfg(test)]
mod tests {
    use super::{Path, is_server};

    #[test]
    fn only_commands_that_serve_are_servers_in_the_formats_of_linux_and_ps() {
        for (program, arguments, expected) in [
            ("/opt/my apps/quorate", "container /conf/zoo.cfg", true),
            ("quorate", "--server 1=zk1:2888:3888 serve other.cfg", true),
            ("quorate", "etcd --name a", true),
            ("quorate", "zkserver start-foreground", true),
            ("zkServer.sh", "--config /conf start-foreground", true),
            ("quorate-1.2.3", "serve /conf/zoo.cfg", true),
            ("java", "-Xmx1g org.apache.QuorumPeerMain zoo.cfg", true),
            ("quorate-1.2.3", "serve other.cfg", false),
            ("quorate", "zkserver start", false),
            ("zkServer.sh", "stop", false),
            ("quorate", "--server zk1 lock /a -- quorate serve", false),
            ("quorate", "lock /a -- zkServer.sh start-foreground", false),
            ("quorate", "lock /a -- java QuorumPeerMain", false),
        ] {
            let on_linux = format!("{program}\0{}\0", arguments.replace(' ', "\0"));
            for command in [on_linux, format!("{program}\0{program} {arguments}")] {
                let found = is_server(&command, Some(Path::new("/conf/zoo.cfg")));
                assert_eq!(found, expected, "{command:?}");
            }
        }
        assert!(!is_server("", None), "a process that is exiting");
    }
}
