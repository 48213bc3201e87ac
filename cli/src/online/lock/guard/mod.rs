//! The guard, which terminates a command before its lock expires, whatever happens to the process
//! that holds the lock.
//!
//! Three processes are involved, all running this binary:
//!
//! 1. `quorate lock` owns the session. Each time the session is confirmed, it sends the guard new
//!    deadlines for the command.
//! 2. The guard ([`keeper`]) starts the command, and terminates it at the deadline or when the first
//!    process exits. The guard is a subreaper, so the command's processes remain its descendants even
//!    after a double fork, and it knows when all have exited. If the first process has died, the guard
//!    then closes its session ([`orphan`]).
//! 3. The command, before its `exec` ([`start`]), asks the kernel to kill it when the guard dies.
//!
//! The first process in turn monitors the guard ([`Guard`]). If the guard is killed, it kills the
//! remaining processes; if the guard is suspended, it resumes it. The lock is released only when
//! all of the command's processes have exited, except the daemons of a command that ran undisturbed
//! ([`marker`]).
//!
//! All times use the lease clock, which keeps running while the machine is suspended.

mod descendants;
mod handle;
mod keeper;
mod marker;
mod messages;
mod orphan;
mod start;
mod terminal;

use std::ffi::{OsStr, OsString};

pub(super) use self::handle::{Guard, reap_adopted};
pub(super) use self::messages::{Background, Task};
use crate::online::verb::*;

/// The names of the helper processes. They differ from the binary's name so that killing every
/// process named `quorate` does not also kill the guards.
const KEEPER: &str = "lock-guard";
const START: &str = "lock-command";

/// The entry point of a helper process. It receives the arguments after the process name.
type Part = fn(Vec<OsString>) -> Result<Exit, Failure>;

/// Returns the entry point of the helper process with this name, if there is one.
pub(crate) fn part_of_a_lock(name: &OsStr) -> Option<Part> {
    match name.to_str() {
        Some(KEEPER) => Some(keeper::run),
        Some(START) => Some(start::run),
        _ => None,
    }
}

/// Returns a command that runs this binary under another name, even if the file on disk has been
/// replaced.
fn this_binary(name: &str) -> std::process::Command {
    use std::os::unix::process::CommandExt;

    let mut command = std::process::Command::new(crate::platform::own_executable());
    command.arg0(name);
    command
}
