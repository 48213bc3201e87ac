//! What ends a command in time, whatever becomes of the process that holds the lock.
//!
//! Three processes take part, all of this binary:
//!
//! 1. `quorate lock` has the session. With every proof of it, it tells the guard how long the command may run.
//! 2. The guard ([`keeper`]) starts the command and ends it when that time is over, or when the first process
//!    is gone. Whatever the command has started stays below the guard, also after a double fork (it is a
//!    subreaper), so it knows when nothing is left. If the first process has died, the guard then closes its session
//!    ([`orphan`]).
//! 3. The command itself, before its `exec` ([`start`]), asks the kernel to be killed with the guard.
//!
//! The first process watches the guard in its turn ([`Guard`]): if that is killed, it ends what is left; if it
//! is stopped, it has it go on. A lock is given back only when nothing of the command is left, except the
//! daemons of a command that ran undisturbed ([`marker`]).
//!
//! All times are on the clock of leases, which goes on while the machine sleeps.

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

/// The names that these processes have, instead of the binary's: whoever ends all that is called `quorate` is not to
/// end the guards as well.
const KEEPER: &str = "lock-guard";
const START: &str = "lock-command";

/// Is given the words behind the name.
type Part = fn(Vec<OsString>) -> Result<Exit, Failure>;

/// What a process of this name does.
pub(crate) fn part_of_a_lock(name: &OsStr) -> Option<Part> {
    match name.to_str() {
        Some(KEEPER) => Some(keeper::run),
        Some(START) => Some(start::run),
        _ => None,
    }
}

/// This binary under another name, also if another has taken its place on the disk.
fn this_binary(name: &str) -> std::process::Command {
    use std::os::unix::process::CommandExt;

    let mut command = std::process::Command::new(crate::platform::own_executable());
    command.arg0(name);
    command
}
