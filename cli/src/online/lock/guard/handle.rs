//! The guard, as the process sees it that holds the lock.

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

/// A guard that lives reads at once.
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

/// A guard that has nothing to guard yet. It ends when this is dropped, and what it guards then with it.
pub(in super::super) struct Guard {
    process: Pid,
    orders: OwnedWriteHalf,
    reports: Lines<BufReader<OwnedReadHalf>>,
    client: Client,
    connection: Context,
}

impl Drop for Guard {
    fn drop(&mut self) {
        // Not through the runtime, which may not have seen the socket writable yet.
        let _ = rustix::io::write(self.orders.as_ref(), &line(&Order::Dismiss));
        GUARDS.lock().retain(|guard| *guard != self.process);
    }
}

impl Guard {
    /// Starts it. To be done before the lock is asked for, so that the command begins as soon as it is held.
    pub(in super::super) fn start(options: &Options, client: &Client) -> io::Result<Self> {
        if !TRACKS_DESCENDANTS {
            static WARNING: Once = Once::new();
            WARNING.call_once(|| say(UNTRACKED));
        }
        // If the guard is killed, what it guards comes to this process.
        adopt_orphans();
        let (ours, theirs) = StdStream::pair()?;
        let mut guards = GUARDS.lock();
        let child = this_binary(KEEPER)
            .stdin(OwnedFd::from(theirs))
            // What the terminal sends to this process is not for the guard.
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

    /// Runs a command while `lease` is held. Returns when its work has ended: then the lock may be given back.
    ///
    /// The command is told to stop when the lease says so, or when `stop` is cancelled.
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
        // The command has missed these, even if they were typed.
        let early: Vec<_> = std::iter::from_fn(|| signals.pending()).collect();
        let mut until = Until::of(lease);
        let mut is_obeyed = self.say(&Order::Begin(task, until)).await;
        for caught in early {
            is_obeyed &= self.say(&Order::Signal(caught.signal.as_raw())).await;
        }
        let (mut is_told, mut is_lost) = (false, false);
        while is_obeyed {
            let order = tokio::select! {
                // If this process stood still, the last word of the guard is there.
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
            // The guard should have done it by now.
            if now() >= until.kill + look {
                is_told = true;
                break;
            }
            self.wake();
        }
        descendants::kill_all(self.process).await;
        // It may have ended in order just before it was told something.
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

    /// A guard that was stopped, by mistake or by whoever stops all processes of a user, goes on.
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

    /// It ends after its last word.
    async fn wait(&self) {
        while let Ok(None) = waitpid(Some(self.process), WaitOptions::NOHANG) {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }
}

fn gone(report: io::Result<Option<String>>) -> Option<Gone> {
    serde_json::from_str(&report.ok()??).ok()
}

/// Standard input of the guard is the way to it, so that of the command is sent.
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

/// In the guard: the way to the holder, and the command's standard input.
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
