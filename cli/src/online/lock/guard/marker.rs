//! Tells background work from daemons.
//!
//! As with `flock`, a process that keeps an inherited descriptor is work. So is one that stays in the command's session,
//! because Python's `subprocess` and Java's `ProcessBuilder` close the descriptors of every child. A daemon gives up both.

use std::io;
use std::os::fd::OwnedFd;

use rustix::io::{FdFlags, fcntl_dupfd_cloexec, fcntl_setfd};
use rustix::process::{Pid, getpid};
use tokio::io::AsyncReadExt as _;
use tokio::net::unix::pipe::Receiver;

use crate::platform::{Process, has_pipe_open, session_of};

/// Scripts redirect the descriptors 0 to 9 freely.
const DESCRIPTOR_MIN: i32 = 10;

/// The read end of a pipe whose write end the command's processes inherit.
pub(super) struct Marker {
    pipe: Receiver,
    inode: u64,
    /// No process has the write end any more.
    pub(super) is_closed: bool,
}

impl Marker {
    /// Also returns the write end, which every child inherits until it is dropped.
    pub(super) fn new() -> io::Result<(Self, OwnedFd)> {
        let (read, write) = io::pipe()?;
        let inherited = fcntl_dupfd_cloexec(write, DESCRIPTOR_MIN)?;
        fcntl_setfd(&inherited, FdFlags::empty())?;
        let marker = Self {
            inode: rustix::fs::fstat(&read)?.st_ino,
            pipe: Receiver::from_owned_fd(read.into())?,
            is_closed: false,
        };
        Ok((marker, inherited))
    }

    /// Returns when the last process closes the descriptor, and never again after that. Cancel safe.
    pub(super) async fn closed(&mut self) {
        if self.is_closed {
            return std::future::pending().await;
        }
        while let Ok(1..) = self.pipe.read(&mut [0; 512]).await {}
        self.is_closed = true;
    }

    /// Returns true if a descendant is background work, and not a daemon.
    pub(super) fn is_work(&self, process: &Process) -> bool {
        Pid::from_raw(process.id).and_then(session_of) == session_of(getpid())
            || !self.is_closed && has_pipe_open(process.id, self.inode)
    }
}
