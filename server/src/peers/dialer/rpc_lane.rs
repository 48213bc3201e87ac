//! A lane whose requests are answered in order, for entries and heartbeats.
//!
//! [`RpcLane::send`] and [`RpcLane::response`] allow several requests to be in flight.

use std::sync::Arc;
use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::{Instant, timeout_at};
use tokio_util::task::AbortOnDropHandle;

use super::HostCheck;
use super::connection::{lost, read_answer};
use super::link::{Link, Loan};
use crate::peers::PeerError;
use crate::peers::reports::LaneId;
use crate::peers::traffic::PeerTraffic;
use crate::peers::wire::{Append, Frame, Kind};
use crate::system::tasks;

/// A request-response channel to one peer, with responses in request order.
///
/// A call may be dropped at any time. Its request stays sent, and the response is skipped.
#[derive(Debug)]
pub(crate) struct RpcLane {
    link: Arc<Link>,
    id: LaneId,
    ticket: u64,
    check: Option<Arc<dyn HostCheck>>,
    state: Borrowing,
}

#[derive(Debug)]
enum Borrowing {
    Idle,
    /// Borrowing runs in a task, so that a cancelled caller does not interrupt the host check.
    /// Dropping the handle aborts the attempt.
    Waiting(AbortOnDropHandle<Result<Loan, PeerError>>),
    Holding(Box<Calls>),
}

#[derive(Debug)]
struct Calls {
    loan: Loan,
    last_sent: u64,
    last_answered: u64,
    /// When a call was last sent with no other in flight.
    waiting_since: Instant,
}

impl RpcLane {
    pub(super) fn new(link: Arc<Link>, id: LaneId, check: Option<Arc<dyn HostCheck>>) -> Self {
        Self {
            ticket: link.ticket(),
            link,
            id,
            check,
            state: Borrowing::Idle,
        }
    }

    /// Sends a request and waits for its response. Times out if nothing is sent or received for
    /// `patience`.
    ///
    /// # Errors
    ///
    /// [`PeerError`].
    #[cfg(test)]
    pub(crate) async fn call<Q: Serialize, A: DeserializeOwned>(
        &mut self,
        kind: Kind,
        message: &Q,
        expected: Kind,
        patience: Duration,
    ) -> Result<A, PeerError> {
        let call = self.send(kind, message).await?;
        loop {
            let frame = self.next_frame(patience).await?;
            if frame.call == call {
                return read_answer(self.server(), &frame, expected);
            }
        }
    }

    /// Queues a request, which [`Self::response`] sends. Returns the number of its call.
    ///
    /// # Errors
    ///
    /// [`PeerError`].
    pub(crate) async fn send<Q: Serialize>(
        &mut self,
        kind: Kind,
        message: &Q,
    ) -> Result<u64, PeerError> {
        self.open().await?;
        let calls = self.calls()?;
        let queued = calls
            .loan
            .call(|writer, call| writer.queue(kind, call, message));
        if let Ok(call) = queued {
            if calls.last_answered == calls.last_sent {
                calls.waiting_since = Instant::now();
            }
            calls.last_sent = call;
        }
        queued.inspect_err(|_| self.release())
    }

    /// Queues a request that gets no response, which [`Self::response`] or [`Self::flush`] sends. Returns false if the
    /// connection is not ready.
    pub(crate) fn try_queue_commit(&mut self, commit: &Append) -> bool {
        let calls = self.calls();
        calls.is_ok_and(|calls| calls.loan.try_queue(Kind::Commit, commit))
    }

    /// Sends the commits that are queued. A failure is left for the next request to handle. Cancel safe.
    pub(crate) async fn flush(&mut self) {
        if let Borrowing::Holding(calls) = &mut self.state {
            calls.loan.flush().await.ok();
        }
    }

    /// Returns the next response and its call number, which may belong to an abandoned call. Sends
    /// queued requests while it waits. Cancel safe.
    ///
    /// # Errors
    ///
    /// [`PeerError`], also when nothing was sent or received for `patience` plus the measured round
    /// trip. All requests in flight are then abandoned.
    pub(crate) async fn response<A: DeserializeOwned>(
        &mut self,
        expected: Kind,
        patience: Duration,
    ) -> Result<(u64, A), PeerError> {
        let patience = patience + self.traffic().round_trip();
        let frame = self.next_frame(patience).await;
        let frame = frame.inspect_err(|_| self.release())?;
        Ok((frame.call, read_answer(self.server(), &frame, expected)?))
    }

    /// Keeps the loan after [`PeerError::Late`].
    async fn next_frame(&mut self, patience: Duration) -> Result<Frame, PeerError> {
        let frame = self.calls()?.next_frame(patience).await;
        if matches!(frame, Err(PeerError::Lost { .. })) {
            self.release();
        }
        frame
    }

    fn calls(&mut self) -> Result<&mut Calls, PeerError> {
        let server = self.server();
        match &mut self.state {
            Borrowing::Holding(calls) => Ok(calls),
            _ => Err(lost(server, "the connection was closed")),
        }
    }

    /// Makes sure that a request can be sent. Cancel safe: the attempt continues.
    pub(crate) async fn open(&mut self) -> Result<(), PeerError> {
        if let Borrowing::Holding(calls) = &mut self.state {
            let Err(error) = calls.loan.ready().await else {
                return Ok(());
            };
            let has_lost_calls = calls.last_answered != calls.last_sent;
            self.release();
            if has_lost_calls {
                return Err(error);
            }
        }
        if let Borrowing::Idle = self.state {
            let (link, check) = (Arc::clone(&self.link), self.check.clone());
            let (id, ticket) = (self.id, self.ticket);
            let task = tasks::spawn(async move { link.borrow(id, ticket, check.as_deref()).await });
            self.state = Borrowing::Waiting(AbortOnDropHandle::new(task));
        }
        if let Borrowing::Waiting(task) = &mut self.state {
            let borrowed = task.await;
            self.state = Borrowing::Idle;
            self.state = Borrowing::Holding(Box::new(Calls {
                loan: borrowed.map_err(|error| lost(self.server(), error))??,
                last_sent: 0,
                last_answered: 0,
                waiting_since: Instant::now(),
            }));
        }
        Ok(())
    }

    /// Abandons the requests in flight, and returns the lane to its link until the next request.
    pub(crate) fn release(&mut self) {
        self.state = Borrowing::Idle;
    }

    pub(crate) fn traffic(&self) -> &PeerTraffic {
        &self.link.target().traffic
    }

    pub(crate) fn server(&self) -> u64 {
        self.link.target().server
    }
}

impl Calls {
    /// Returns the next response to any call, sending queued requests while it waits. Cancel safe.
    async fn next_frame(&mut self, patience: Duration) -> Result<Frame, PeerError> {
        let mut since = self.waiting_since;
        let frame = loop {
            if let Ok(frame) = timeout_at(since + patience, self.loan.next_frame()).await {
                break frame?;
            }
            let advanced_at = self.loan.advanced_at()?;
            if advanced_at <= since {
                let server = self.loan.host.server;
                return Err(PeerError::Late { server, patience });
            }
            (since, self.waiting_since) = (advanced_at, advanced_at);
        };
        if frame.call > self.last_sent || frame.call <= self.last_answered {
            let reason = "received a response to a request that was never sent";
            return Err(self.loan.close(reason));
        }
        self.last_answered = frame.call;
        Ok(frame)
    }
}
