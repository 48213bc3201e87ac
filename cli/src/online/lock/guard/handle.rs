//! The lock holder's handle to its guard process.

use std::io::{self, IoSlice, IoSliceMut};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixStream as StdStream;
use std::os::unix::process::CommandExt;
use std::sync::Once;
use std::time::Duration;

use quorate_client::Client;
use quorate_recipes::{CancellationToken, Lease};
use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, SendAncillaryBuffer, SendAncillaryMessage,
    SendFlags, recvmsg, sendmsg,
};
use rustix::process::{Pid, Signal, WaitOptions, kill_process, waitpid};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::net::UnixStream;
use tokio::net::unix::{OwnedReadHalf, OwnedWriteHalf};

use super::messages::{Gone, Order, Session, Task, Until, line, now};
use super::terminal::controlling_terminal;
use super::{KEEPER, descendants, this_binary};
use crate::online::connection::Options;
use crate::online::contexts::Context;
use crate::online::output::say;
use crate::online::signals::Signals;
use crate::platform::{RECEIVE_DESCRIPTOR, TRACKS_DESCENDANTS, adopt_orphans};

/// The timeout for messages to and from the guard. A healthy guard reads immediately.
const PATIENCE: Duration = Duration::from_secs(2);

/// Printed once on a platform that cannot track descendants.
const UNTRACKED: &str = "warning: on this platform, a process can outlive the lock if it outlives its parent or leaves the \
    command's process group, or if lock-guard is killed: make the protected resource check the fencing token";

/// The guards that have a [`Guard`]. They must not be reaped behind its back, or their ids could be reused.
static GUARDS: parking_lot::Mutex<Vec<Pid>> = parking_lot::Mutex::new(Vec::new());

/// Reaps the orphans of health checks, which this process adopts as a subreaper. No check may be running.
pub(in super::super) fn reap_adopted() {
    let guards = GUARDS.lock();
    for zombie in descendants::zombie_children() {
        if !guards.contains(&zombie) {
            let _ = waitpid(Some(zombie), WaitOptions::NOHANG);
        }
    }
}

/// A guard process that is waiting for its command. Dropping the handle makes the guard stop any
/// running command and exit.
pub(in super::super) struct Guard {
    process: Pid,
    orders: OwnedWriteHalf,
    reports: Lines<BufReader<OwnedReadHalf>>,
    client: Client,
    connection: Context,
}

impl Drop for Guard {
    fn drop(&mut self) {
        // Write directly, because the runtime may not yet have seen the socket become writable.
        let _ = rustix::io::write(self.orders.as_ref(), &line(&Order::Dismiss));
        GUARDS.lock().retain(|guard| *guard != self.process);
    }
}

impl Guard {
    /// Starts the guard. Call this before requesting the lock, so that the command can start as
    /// soon as the lock is held.
    pub(in super::super) fn start(options: &Options, client: &Client) -> io::Result<Self> {
        if !TRACKS_DESCENDANTS {
            static WARNING: Once = Once::new();
            WARNING.call_once(|| say(UNTRACKED));
        }
        // If the guard is killed, its descendants are reparented to this process.
        adopt_orphans();
        let (ours, theirs) = StdStream::pair()?;
        let mut guards = GUARDS.lock();
        let child = this_binary(KEEPER)
            .stdin(OwnedFd::from(theirs))
            // A separate process group shields the guard from the terminal's signals.
            .process_group(0)
            .spawn()?;
        let process = i32::try_from(child.id()).ok().and_then(Pid::from_raw);
        hand_over(&ours, io::stdin())?;
        ours.set_nonblocking(true)?;
        let (reports, orders) = UnixStream::from_std(ours)?.into_split();
        guards.extend(process);
        Ok(Self {
            process: process.ok_or(io::ErrorKind::InvalidData)?,
            orders,
            reports: BufReader::new(reports).lines(),
            client: client.clone(),
            connection: options.context.clone(),
        })
    }

    /// Keeps the guard informed of the client's current session, until the client is closed.
    pub(in super::super) async fn follow_session(&mut self) {
        let mut states = self.client.states();
        loop {
            self.send_session().await;
            if states.next().await.is_none() {
                return;
            }
        }
    }

    async fn send_session(&mut self) {
        let session = self.client.ticket().map(|ticket| Session {
            connection: self.connection.clone(),
            ticket: ticket.export(),
        });
        // A path that is not UTF-8 cannot be sent. Then the session of a dead holder expires as usual.
        if let Some(session) = session.filter(|it| serde_json::to_vec(it).is_ok()) {
            self.say(&Order::Session(Box::new(session))).await;
        }
    }

    /// Runs a command while `lease` is held. Returns once its work has ended and the lock can be
    /// released.
    ///
    /// The command is asked to stop when the lease requires it, or when `stop` is cancelled.
    pub(in super::super) async fn run(
        mut self,
        task: Task,
        lease: &Lease,
        signals: &mut Signals,
        stop: &CancellationToken,
    ) -> Gone {
        let look = lease.client().session_timeout() / 48;
        self.send_session().await;
        // The terminal stops the command's whole process group, in which this process must keep the session alive.
        let stops = controlling_terminal().map(|_| Signals::stops()).transpose();
        let mut stops = match stops {
            Ok(stops) => stops,
            Err(error) => {
                say(&format!("cannot start the command: {error}"));
                return Gone::failed(125, false);
            }
        };
        // These signals arrived before the command started, so forward even those from the
        // terminal.
        let early: Vec<_> = std::iter::from_fn(|| signals.pending()).collect();
        let mut until = Until::of(lease);
        let mut is_obeyed = self.say(&Order::Begin(task, until)).await;
        for caught in early {
            is_obeyed &= self.say(&Order::Signal(caught.signal.as_raw())).await;
        }
        let (mut is_told, mut is_lost) = (false, false);
        while is_obeyed {
            let order = tokio::select! {
                // If this process was paused, the guard's final report may already be waiting.
                biased;
                report = self.reports.next_line() => match gone(report) {
                    Some(gone) => {
                        self.wait().await;
                        return gone;
                    }
                    None => break,
                },
                _ = lease.lost(), if !is_lost => {
                    is_lost = true;
                    until = Until::OVER;
                    Some(Order::GoOn(until))
                }
                _ = lease.stopping(), if !is_told => {
                    is_told = true;
                    Some(Order::Stop)
                }
                () = stop.cancelled(), if !is_told => {
                    is_told = true;
                    Some(Order::Stop)
                }
                caught = signals.next_caught() => Some(match caught.is_typed {
                    true => Order::Typed(caught.signal.as_raw()),
                    false => Order::Signal(caught.signal.as_raw()),
                }),
                Some(stop) = async { Some(stops.as_mut()?.next().await) } => Some(Order::Typed(stop.as_raw())),
                () = tokio::time::sleep(look) => None,
            };
            if let Some(order) = order {
                is_obeyed = self.say(&order).await;
            }
            if !is_lost {
                let proven = Until::of(lease);
                if proven.differs_from(until) {
                    until = proven;
                    is_obeyed &= self.say(&Order::GoOn(until)).await;
                }
            }
            // The guard has missed its deadline for killing the command.
            if now() >= until.kill + look {
                is_told = true;
                break;
            }
            self.wake();
        }
        descendants::kill_all(self.process).await;
        // The guard may have exited normally just before an order was sent.
        let report = tokio::time::timeout(PATIENCE, self.reports.next_line()).await;
        if let Some(gone) = report.ok().and_then(gone) {
            return gone;
        }
        if !is_told {
            say(match TRACKS_DESCENDANTS {
                true => "the lock-guard process was killed, so the command was terminated",
                false => {
                    "the lock-guard process was killed, and the command may still be running without the lock: stop it yourself"
                }
            });
        }
        Gone::failed(128 + 9, is_told)
    }

    async fn say(&mut self, order: &Order) -> bool {
        let line = line(order);
        let said = tokio::time::timeout(PATIENCE, self.orders.write_all(&line));
        match said.await {
            Ok(Ok(())) => true,
            // The guard has exited. Its report, or the lack of one, decides whether anything must be killed.
            Ok(Err(error)) => matches!(
                error.kind(),
                io::ErrorKind::BrokenPipe | io::ErrorKind::ConnectionReset
            ),
            Err(_) => false,
        }
    }

    /// Resumes the guard if it was stopped, by accident or along with all of the user's processes.
    fn wake(&self) {
        let state = waitpid(
            Some(self.process),
            WaitOptions::NOHANG | WaitOptions::UNTRACED,
        );
        if let Ok(Some((_, status))) = state
            && status.stopped()
        {
            let _ = kill_process(self.process, Signal::CONT);
        }
    }

    /// Waits for the guard to exit, which it does after its final report.
    async fn wait(&self) {
        while let Ok(None) = waitpid(Some(self.process), WaitOptions::NOHANG) {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }
}

fn gone(report: io::Result<Option<String>>) -> Option<Gone> {
    serde_json::from_str(&report.ok()??).ok()
}

/// Passes the command's standard input over the socket, because the guard's own standard input is
/// that socket.
fn hand_over(stream: &StdStream, stdin: impl AsFd) -> io::Result<()> {
    let stdin = [stdin.as_fd()];
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut ancillary = SendAncillaryBuffer::new(&mut space);
    ancillary.push(SendAncillaryMessage::ScmRights(&stdin));
    sendmsg(
        stream,
        &[IoSlice::new(b".")],
        &mut ancillary,
        SendFlags::empty(),
    )?;
    Ok(())
}

/// Called in the guard. Returns the socket to the holder and the command's standard input.
pub(super) fn accept() -> io::Result<(StdStream, OwnedFd)> {
    let stream = StdStream::from(io::stdin().as_fd().try_clone_to_owned()?);
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut ancillary = RecvAncillaryBuffer::new(&mut space);
    let mut byte = [0];
    let mut bytes = [IoSliceMut::new(&mut byte)];
    recvmsg(&stream, &mut bytes, &mut ancillary, RECEIVE_DESCRIPTOR)?;
    let received = ancillary.drain().find_map(|message| match message {
        RecvAncillaryMessage::ScmRights(mut files) => files.next(),
        _ => None,
    });
    stream.set_nonblocking(true)?;
    Ok((stream, received.ok_or(io::ErrorKind::UnexpectedEof)?))
}
