//! The caller's terminal and job.
//!
//! On a terminal, the command joins the process group of `quorate`, as it would under `flock`. It then shares the terminal
//! with the calling script, and Ctrl-C reaches both. Without a terminal, the command has a group of its own, so a
//! supervisor's signal to the caller's group reaches it only once.

use std::fs::File;

use nix::sys::signal::{SigSet, Signal::SIGTTOU};
use rustix::io::Errno;
use rustix::process::{Pid, Signal, kill_process_group, test_kill_process_group};
use rustix::termios::{OptionalActions, Termios, tcgetattr, tcgetpgrp, tcsetattr, tcsetpgrp};

use crate::online::ticket::SESSION_VARIABLE;
use crate::platform::processes;

/// Opens the controlling terminal of this process, if it has one.
pub(super) fn controlling_terminal() -> Option<File> {
    File::open("/dev/tty").ok()
}

/// The holder's process group on a terminal.
pub(super) struct Job {
    terminal: File,
    group: Pid,
    /// A script is part of the job, which an interactive shell therefore sees suspended after Ctrl-Z.
    has_script: bool,
    /// The terminal's modes before the command, if the job was in the foreground then.
    modes: Option<Termios>,
}

impl Job {
    /// Returns `None` without a terminal.
    pub(super) fn of(holder: Pid) -> Option<Self> {
        let terminal = controlling_terminal()?;
        let all = processes();
        let find = |id| all.iter().find(|it| it.id == id);
        let holder = find(holder.as_raw_pid())?;
        // The guard of an enclosing lock hides its caller.
        let has_script = std::env::var_os(SESSION_VARIABLE).is_some()
            || find(holder.parent).is_some_and(|parent| parent.group == holder.group);
        let group = Pid::from_raw(holder.group)?;
        Some(Self {
            modes: tcgetattr(&terminal)
                .ok()
                .filter(|_| tcgetpgrp(&terminal) == Ok(group)),
            terminal,
            group,
            has_script,
        })
    }

    pub(super) fn group(&self) -> i32 {
        self.group.as_raw_pid()
    }

    pub(super) fn is_in_foreground(&self) -> bool {
        tcgetpgrp(&self.terminal).ok() == Some(self.group)
    }

    /// Takes the terminal back from a process group that no longer exists, such as that of an interactive shell that was
    /// killed. The calling script would otherwise be stopped at its next read, and Ctrl-C would reach nothing.
    pub(super) fn reclaim_terminal(&self) {
        let is_gone = |group| test_kill_process_group(group) == Err(Errno::SRCH);
        // A background process may pass the terminal on only while it blocks this signal.
        if let Some(modes) = &self.modes
            && SigSet::from(SIGTTOU).thread_block().is_ok()
            && tcgetpgrp(&self.terminal).is_ok_and(is_gone)
        {
            let _ = tcsetpgrp(&self.terminal, self.group);
            let _ = tcsetattr(&self.terminal, OptionalActions::Now, modes);
        }
    }

    /// Resumes the rest of the holder's pipeline, for which its shell is still waiting. A script stays suspended until `fg`.
    pub(super) fn resume_pipeline(&self) {
        if !self.has_script {
            let _ = kill_process_group(self.group, Signal::CONT);
        }
    }
}
