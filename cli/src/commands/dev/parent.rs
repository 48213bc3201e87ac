//! Detects the exit of the parent process, for `--exit-with-parent`.
//!
//! Linux's parent-death signal does not fit: it fires when the spawning *thread* exits, which test runners' threads do.

use std::future::pending;
use std::time::Duration;

use rustix::process::{Pid, getpid, getppid};
use tokio::time::sleep;

use crate::platform::session_of;

const POLL: Duration = Duration::from_millis(50);

pub(super) enum Parent {
    /// `None` if the parent is outside this process's PID namespace.
    Running(Option<Pid>),
    /// The parent exited before this process could check.
    Exited,
}

impl Parent {
    pub(super) fn current() -> Self {
        let (own, parent) = (getpid(), getppid());
        // A process stays in its parent's session unless it leads a new one. So a parent in another session has adopted it.
        match (session_of(own), parent.and_then(session_of)) {
            (Some(session), Some(parents)) if session != own && session != parents => Self::Exited,
            _ => Self::Running(parent),
        }
    }
}

/// Resolves when the parent has exited, or never without one.
pub(super) async fn exit_of(parent: Option<Parent>) {
    match parent {
        None => pending().await,
        Some(Parent::Exited) => {}
        Some(Parent::Running(parent)) => {
            while getppid() == parent {
                sleep(POLL).await;
            }
        }
    }
}
