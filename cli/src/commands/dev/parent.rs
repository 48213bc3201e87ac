//! Detects the exit of the parent process, for `--exit-with-parent`.
//!
//! Linux's parent-death signal does not fit: it fires when the spawning *thread* exits, which test runners' threads do.

use std::future::pending;
use std::time::Duration;

use rustix::io::Errno;
use rustix::process::{Pid, getpid, getppid, test_kill_process};
use tokio::time::sleep;

use crate::platform::{is_zombie, session_of};

const POLL: Duration = Duration::from_millis(50);

pub(super) enum Parent {
    /// `None` if the parent is outside this process's PID namespace.
    Direct(Option<Pid>),
    /// A process that was named, and is not or no longer the parent.
    Other(Pid),
    /// The parent exited before this process could check.
    Exited,
}

impl Parent {
    /// Without a `named` process, a parent that has already exited cannot always be told from the process that adopted this one.
    pub(super) fn find(named: Option<Pid>) -> Self {
        let parent = getppid();
        match named {
            Some(named) if Some(named) != parent => Self::Other(named),
            None if parent.is_some_and(has_adopted_this_process) => Self::Exited,
            _ => Self::Direct(parent),
        }
    }

    fn is_running(&self) -> bool {
        match self {
            Self::Direct(parent) => getppid() == *parent,
            Self::Other(process) => {
                test_kill_process(*process) != Err(Errno::SRCH) && !is_zombie(*process)
            }
            Self::Exited => false,
        }
    }
}

/// A process stays in its parent's session unless it leads a new one.
fn has_adopted_this_process(parent: Pid) -> bool {
    let own = getpid();
    let sessions = session_of(own).zip(session_of(parent));
    sessions.is_some_and(|(ours, theirs)| ours != own.as_raw_pid() && ours != theirs)
}

/// Resolves when the parent has exited, or never without one.
pub(super) async fn exit_of(parent: Option<Parent>) {
    let Some(parent) = parent else {
        return pending().await;
    };
    while parent.is_running() {
        sleep(POLL).await;
    }
}
