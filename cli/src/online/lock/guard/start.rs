//! The command's process before it becomes the command.

use std::ffi::OsString;
use std::io::ErrorKind;
use std::os::unix::process::CommandExt;
use std::process::Command;
use std::time::Duration;

use rustix::process::{Pid, getpid, getppid};

use super::messages::{Until, now};
use super::terminal::Job;
use super::{START, this_binary};
use crate::online::verb::*;

const NOT_EXECUTABLE: u8 = 126;
const NOT_FOUND: u8 = 127;

/// The command, to be started by the guard's first thread: when that thread ends, the kernel kills the command.
pub(super) fn command(words: &[OsString], until: Until, job: Option<&Job>) -> Command {
    let mut command = this_binary(START);
    command.arg(getpid().as_raw_nonzero().to_string());
    command.arg(until.stop.as_millis().to_string());
    command.args(words).process_group(job.map_or(0, Job::group));
    command
}

/// `words` are the guard's process id, when it is too late to begin, the program and its arguments.
pub(super) fn run(words: Vec<OsString>) -> Result<Exit, Failure> {
    let mut words = words.into_iter();
    let guard = words.next().unwrap_or_default();
    let too_late = words.next().unwrap_or_default();
    let program = words.next().unwrap_or_default();
    crate::platform::die_with_parent().or_fail(Exit::Command(125))?;
    // It may have ended before.
    let parent = getppid().map(Pid::as_raw_nonzero);
    if parent.is_none_or(|parent| guard != *parent.to_string()) {
        return Ok(Exit::Command(125));
    }
    let too_late = too_late
        .to_str()
        .and_then(|at| at.parse().ok())
        .unwrap_or(0);
    if now() >= Duration::from_millis(too_late) {
        bail!((Exit::Command(125)): "the command was not run, because starting it took most of the lease: reduce this machine's load, or raise --session-timeout");
    }
    let error = Command::new(&program).args(words).exec();
    let code = match error.kind() {
        ErrorKind::NotFound => NOT_FOUND,
        _ => NOT_EXECUTABLE,
    };
    Err(failure!((Exit::Command(code)): "cannot run {}: {error}", program.display()))
}
