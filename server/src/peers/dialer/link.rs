//! The connections to one peer, and the task that maintains them as [`LinkState`] decides.
//!
//! Lanes belong to the peer, so they outlast terms. A user borrows one as a [`Loan`], and then reads and writes the socket in its own
//! task. The link's task reads every lane once per report interval, so reports count even while no borrower is listening.
//!
//! A loan ends when its connection fails, is replaced or stalls. It never continues on another connection. What it leaves unsent is
//! written only when another borrower needs the lane. Until then the lane makes no progress, so it is replaced if that is possible.

use std::collections::VecDeque;
use std::fmt::Display;
use std::future::poll_fn;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::task::{Context, Poll, Waker};

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use parking_lot::Mutex;
use serde::Serialize;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until};
use tokio_util::task::AbortOnDropHandle;

use super::HostCheck;
use super::connection::{Connection, DialError, Target, lost};
use super::link_state::{LinkState, State};
use crate::peers::PeerError;
use crate::peers::reports::{LaneId, REPORT_INTERVAL};
use crate::peers::wire::{Frame, FrameWriter, Kind, PeerIdentity, RefusalCode, WireError};
use crate::system::network::WriteHalf;
use crate::system::tasks;
use crate::system::ticks::next_tick;

/// Frames that are kept for a borrower. At this limit the lane is not read. No borrower has more requests in flight.
const INBOX_MAX: usize = 2048;
const TAKEN_OVER: &str = "another task has taken over the connection";

/// Dropping it closes all of its connections.
#[derive(Debug)]
pub(super) struct Link {
    lanes: Arc<Lanes>,
    _task: AbortOnDropHandle<()>,
}

#[derive(Debug)]
struct Lanes {
    target: Arc<Target>,
    /// False for a link that exists beside the server's own one. Its claims would close that link's connections.
    claims: bool,
    /// A slot is locked before the state.
    slots: [Mutex<Slot>; LaneId::ALL.len()],
    state: Mutex<LinkState>,
    /// Wakes the link's task.
    work: Notify,
    /// Wakes the borrowers that wait for a lane.
    polled: Notify,
    /// Numbers the borrowers.
    tickets: AtomicU64,
}

#[derive(Debug, Default)]
struct Slot {
    open: Option<OpenLane>,
    holder: Option<Holder>,
    /// Numbers the connections, the loans and the calls.
    connections: u64,
    loans: u64,
    calls: u64,
    /// The number of failed dials, and the last one.
    failures: u64,
    failure: Option<DialError>,
    /// The term for the handshake of a lane for forwarded writes.
    term: u64,
}

#[derive(Debug)]
struct OpenLane {
    connection: Connection,
    host: PeerIdentity,
    unanswered_calls: usize,
    reports_read: u64,
    /// When bytes were last written, delivered or answered.
    advanced_at: Instant,
}

#[derive(Debug)]
struct Holder {
    ticket: u64,
    inbox: VecDeque<Frame>,
    waker: Option<Waker>,
    /// Why the loan has ended.
    end: Option<String>,
}

impl Slot {
    /// Returns the holder's connection, or why its loan has ended.
    fn lent(&mut self) -> Result<&mut OpenLane, String> {
        let end = self.holder.as_ref().and_then(|it| it.end.as_ref());
        match (end, &mut self.open) {
            (None, Some(open)) => Ok(open),
            (end, _) => Err(end.cloned().unwrap_or_default()),
        }
    }

    fn wake_holder(&mut self) {
        if let Some(waker) = self.holder.as_mut().and_then(|it| it.waker.take()) {
            waker.wake();
        }
    }

    fn end_loan(&mut self, reason: impl Display) {
        if let Some(holder) = &mut self.holder {
            holder.end.get_or_insert_with(|| reason.to_string());
        }
        self.wake_holder();
    }
}

impl Link {
    pub(super) fn new(target: Arc<Target>, claims: bool) -> Arc<Self> {
        let lanes = Arc::new(Lanes {
            target,
            claims,
            slots: Default::default(),
            state: Mutex::default(),
            work: Notify::new(),
            polled: Notify::new(),
            tickets: AtomicU64::new(0),
        });
        let _task = AbortOnDropHandle::new(tasks::spawn(Arc::clone(&lanes).maintain()));
        Arc::new(Self { lanes, _task })
    }

    pub(super) fn target(&self) -> &Arc<Target> {
        &self.lanes.target
    }

    /// Keeps these lanes open, whether or not they are borrowed.
    pub(super) fn set_standing(&self, lanes: &[LaneId]) {
        self.lanes.state.lock().set_standing(lanes);
        self.lanes.work.notify_one();
    }

    /// Returns [`LinkState::unreachable_since`], and the last error.
    pub(super) fn unreachable_since(&self) -> Option<(Instant, PeerError)> {
        let slot = self.lanes.slot(LaneId::Control).lock();
        let since = self.lanes.state.lock().unreachable_since()?;
        Some((since, slot.failure.as_ref()?.error.clone()))
    }

    /// Sets the term that later handshakes name on the lane for forwarded writes.
    pub(super) fn set_term(&self, term: u64) {
        self.lanes.slot(LaneId::Forward).lock().term = term;
    }

    /// Registers a borrower. A later one takes a lane over from an earlier one, such as a task of the previous term.
    pub(super) fn ticket(&self) -> u64 {
        self.lanes.tickets.fetch_add(1, Relaxed)
    }

    /// Waits for the lane to be open, and checks again who is at its other end: the members may have changed since the handshake.
    ///
    /// # Errors
    ///
    /// [`PeerError`], as soon as one dial has failed. Nothing was sent.
    pub(super) async fn borrow(
        self: Arc<Self>,
        id: LaneId,
        ticket: u64,
        check: Option<&dyn HostCheck>,
    ) -> Result<Loan, PeerError> {
        let (lanes, target) = (&self.lanes, self.target());
        let (connection, host) = match lanes.until_open(id).await {
            Ok(open) => open,
            Err(failure) => return Err(target.on_dial_failed(failure, check).await),
        };
        let checked = target.check_host(host, check).await;
        let mut slot = lanes.slot(id).lock();
        let is_same = slot.connections == connection;
        if let Err(refusal) = checked {
            if is_same && refusal.code != RefusalCode::Starting {
                lanes.close(id, &mut slot, &refusal);
            }
            drop(slot);
            return Err(target.on_refused(refusal));
        }
        let Some(open) = slot.open.as_ref().filter(|_| is_same) else {
            return Err(target.unreachable("the connection was closed"));
        };
        // This bounds the memory of a lane by what one borrower may queue.
        if !open.connection.writer.is_empty() {
            return Err(target.unreachable("earlier requests are still being sent"));
        }
        if slot.holder.as_ref().is_some_and(|it| it.ticket > ticket) {
            return Err(target.unreachable(TAKEN_OVER));
        }
        slot.wake_holder();
        slot.loans += 1;
        slot.holder = Some(Holder {
            ticket,
            inbox: VecDeque::new(),
            waker: None,
            end: None,
        });
        let (number, earlier_calls) = (slot.loans, slot.calls);
        drop(slot);
        target.on_reached();
        Ok(Loan {
            id,
            number,
            earlier_calls,
            host,
            link: self,
        })
    }
}

impl Lanes {
    fn slot(&self, id: LaneId) -> &Mutex<Slot> {
        &self.slots[id as usize]
    }

    /// The link's task.
    async fn maintain(self: Arc<Self>) {
        let mut dials = FuturesUnordered::new();
        loop {
            for id in LaneId::ALL {
                self.catch_up(id, &mut self.slot(id).lock());
            }
            let (round_trip, now) = (self.target.traffic.round_trip(), Instant::now());
            let (due, next_poll) = {
                let mut state = self.state.lock();
                (state.poll(round_trip, now), state.next_poll(now))
            };
            dials.extend(due.into_iter().map(|id| self.dial(id)));
            self.polled.notify_waiters();
            let tick = next_tick(REPORT_INTERVAL);
            tokio::select! {
                biased;
                Some(()) = dials.next() => {}
                () = self.work.notified() => {}
                () = sleep_until(next_poll.map_or(tick, |at| at.min(tick))) => {}
            }
        }
    }

    async fn dial(&self, id: LaneId) {
        let term = self.slot(id).lock().term;
        let dialled = self.target.handshake(id.kind(), term).await;
        let mut slot = self.slot(id).lock();
        self.catch_up(id, &mut slot);
        let (server, now) = (self.target.server, Instant::now());
        let (connection, host) = match dialled {
            Ok(dialled) => dialled,
            Err(failure) => {
                if self.state.lock().on_dial_failed(id, now) == State::Stalled {
                    slot.end_loan("it makes no progress, and cannot be replaced");
                }
                (slot.failures, slot.failure) = (slot.failures + 1, Some(failure));
                return;
            }
        };
        if !self.state.lock().on_connected(id, now) {
            return;
        }
        if slot.open.is_some() {
            tracing::debug!(server, lane = ?id, "replaced a connection");
            slot.end_loan("it made no progress, and was replaced");
        }
        let mut open = OpenLane {
            connection,
            host,
            unanswered_calls: 0,
            reports_read: 0,
            advanced_at: now,
        };
        let prepared = self.prepare(id, &mut open);
        (slot.connections, slot.open) = (slot.connections + 1, Some(open));
        if let Err(error) = prepared {
            self.close(id, &mut slot, &error);
        }
    }

    /// Reports show whether bytes arrive, so the lane needs no short timeout in the kernel.
    fn prepare(&self, id: LaneId, open: &mut OpenLane) -> io::Result<()> {
        open.connection.writer.io().allow_pauses()?;
        self.claim(id, open, &mut Context::from_waker(Waker::noop()))
    }

    fn claim(&self, id: LaneId, open: &mut OpenLane, context: &mut Context<'_>) -> io::Result<()> {
        let writer = &mut open.connection.writer;
        if self.claims && writer.is_empty() {
            writer.queue(Kind::Busy, id as u64, &open.reports_read)?;
            open.write(context)?;
        }
        Ok(())
    }

    /// Returns the number and the host of the lane's connection, or the first failure of a dial from now on.
    async fn until_open(&self, id: LaneId) -> Result<(u64, PeerIdentity), DialError> {
        let (failures, connections) = {
            let slot = self.slot(id).lock();
            (slot.failures, slot.connections)
        };
        loop {
            let polled = self.polled.notified();
            {
                let mut slot = self.slot(id).lock();
                self.write_leftovers(id, &mut slot);
                self.catch_up(id, &mut slot);
                let is_open = self.state.lock().state(id) == State::Open;
                match (&slot.open, &slot.failure) {
                    (Some(open), _) if is_open => return Ok((slot.connections, open.host)),
                    (_, Some(failure)) if slot.failures > failures => return Err(failure.clone()),
                    (None, _) if slot.connections > connections => {
                        let error = self.target.unreachable("the peer closed the connection");
                        return Err(error.into());
                    }
                    _ => {}
                }
                if self.state.lock().request(id) {
                    self.work.notify_one();
                }
            }
            polled.await;
        }
    }

    /// The caller must wake the holder afterwards, because the socket forgets its waker.
    fn write_leftovers(&self, id: LaneId, slot: &mut Slot) {
        let context = &mut Context::from_waker(Waker::noop());
        if let Some(Err(error)) = slot.open.as_mut().map(|open| open.write(context)) {
            self.close(id, slot, &error);
        }
    }

    /// Reads and writes what is possible without waiting, on behalf of the lane's holder if it has one.
    fn catch_up(&self, id: LaneId, slot: &mut Slot) {
        self.drive(id, slot, &mut Context::from_waker(Waker::noop()));
        // The socket has forgotten the holder's waker.
        slot.wake_holder();
    }

    fn drive(&self, id: LaneId, slot: &mut Slot, context: &mut Context<'_>) {
        let Some(open) = &mut slot.open else {
            return;
        };
        let holder = slot.holder.as_mut().filter(|it| it.end.is_none());
        let inbox = holder.map(|it| &mut it.inbox);
        let driven = inbox.as_ref().map_or(Ok(()), |_| open.write(context));
        if let Err(error) = driven.and_then(|()| self.read(id, open, inbox, context)) {
            self.close(id, slot, &error);
        }
    }

    /// Without an inbox, responses are discarded.
    fn read(
        &self,
        id: LaneId,
        open: &mut OpenLane,
        mut inbox: Option<&mut VecDeque<Frame>>,
        context: &mut Context<'_>,
    ) -> io::Result<()> {
        let Connection { reader, writer, .. } = &mut open.connection;
        let reports_read = open.reports_read;
        while inbox.as_ref().is_none_or(|it| it.len() < INBOX_MAX) {
            let buffered = reader.buffered();
            let polled = pin!(reader.next()).poll(context);
            let Poll::Ready(frame) = polled else {
                // Reports wait behind a long response.
                if reader.buffered() > buffered {
                    self.state.lock().on_response(id, false, Instant::now());
                }
                break;
            };
            let (frame, now) = (frame?.ok_or(io::ErrorKind::UnexpectedEof)?, Instant::now());
            let mut state = self.state.lock();
            match frame.kind {
                Kind::Busy => {
                    open.reports_read += 1;
                    if state.on_report(id, frame.decode()?, writer.queued_bytes(), now) {
                        open.advanced_at = now;
                    }
                }
                _ => {
                    state.on_response(id, open.unanswered_calls == 1, now);
                    open.unanswered_calls = open.unanswered_calls.saturating_sub(1);
                    open.advanced_at = now;
                    if let Some(inbox) = &mut inbox {
                        inbox.push_back(frame);
                    }
                }
            }
        }
        match id == LaneId::Forward && open.reports_read > reports_read {
            true => self.claim(id, open, context),
            false => Ok(()),
        }
    }

    fn close(&self, id: LaneId, slot: &mut Slot, error: &dyn Display) {
        tracing::debug!(server = self.target.server, lane = ?id, %error, "a connection was closed");
        slot.open = None;
        slot.end_loan(error);
        self.state.lock().on_closed(id, Instant::now());
        self.work.notify_one();
    }
}

impl OpenLane {
    fn write(&mut self, context: &mut Context<'_>) -> io::Result<()> {
        let writer = &mut self.connection.writer;
        while !writer.is_empty() && pin!(writer.write_some()).poll(context)?.is_ready() {
            self.advanced_at = Instant::now();
        }
        Ok(())
    }
}

/// The exclusive use of one connection. Dropping it returns the lane, and abandons the requests in flight.
///
/// Every method fails with [`PeerError::Lost`] once the loan has ended. All of them are cancel safe.
#[derive(Debug)]
pub(super) struct Loan {
    link: Arc<Link>,
    id: LaneId,
    number: u64,
    /// Responses up to this call number belong to earlier loans.
    earlier_calls: u64,
    /// The process at the other end.
    pub(super) host: PeerIdentity,
}

impl Loan {
    fn with<T>(
        &self,
        act: impl FnOnce(&Lanes, &mut Slot) -> Result<T, String>,
    ) -> Result<T, PeerError> {
        let lanes = &self.link.lanes;
        let mut slot = lanes.slot(self.id).lock();
        let done = match slot.loans == self.number {
            true => act(lanes, &mut slot),
            false => Err(TAKEN_OVER.to_owned()),
        };
        done.map_err(|reason| lost(lanes.target.server, reason))
    }

    /// Drives the connection until `take` returns something.
    async fn until<T>(
        &mut self,
        mut take: impl FnMut(&Lanes, &mut Slot) -> Result<Option<T>, String>,
    ) -> Result<T, PeerError> {
        poll_fn(|context| {
            let taken = self.with(|lanes, slot| {
                if let Some(taken) = take(lanes, slot)? {
                    return Ok(Some(taken));
                }
                lanes.drive(self.id, slot, context);
                let taken = take(lanes, slot)?;
                if let Some(holder) = slot.holder.as_mut().filter(|_| taken.is_none()) {
                    holder.waker = Some(context.waker().clone());
                }
                Ok(taken)
            });
            taken.transpose().map_or(Poll::Pending, Poll::Ready)
        })
        .await
    }

    /// Waits while the connection is being replaced, so that a request is not sent into a dead one.
    pub(super) async fn ready(&mut self) -> Result<(), PeerError> {
        let id = self.id;
        self.until(|lanes, slot| {
            slot.lent()?;
            Ok((lanes.state.lock().state(id) == State::Open).then_some(()))
        })
        .await
    }

    /// Queues a request that has a response, and returns its call number. `queue` gets that number.
    pub(super) fn call(
        &mut self,
        queue: impl FnOnce(&mut FrameWriter<WriteHalf>, u64) -> Result<(), WireError>,
    ) -> Result<u64, PeerError> {
        self.with(|_, slot| {
            let call = slot.calls + 1;
            let open = slot.lent()?;
            queue(&mut open.connection.writer, call).map_err(|error| error.to_string())?;
            open.unanswered_calls += 1;
            slot.calls = call;
            Ok(call)
        })
    }

    /// Queues a message that has no response, if the lane is open.
    pub(super) fn try_queue(&mut self, kind: Kind, message: &impl Serialize) -> bool {
        let queued = self.with(|lanes, slot| {
            let connection = &mut slot.lent()?.connection;
            let is_open = lanes.state.lock().state(self.id) == State::Open;
            Ok(is_open && connection.writer.queue(kind, 0, message).is_ok())
        });
        queued.unwrap_or(false)
    }

    /// Sends a message that has no response. If this is cancelled, the message is still sent.
    pub(super) async fn send(
        &mut self,
        queue: impl FnOnce(&mut FrameWriter<WriteHalf>) -> Result<(), WireError>,
    ) -> Result<(), PeerError> {
        self.with(|_, slot| {
            queue(&mut slot.lent()?.connection.writer).map_err(|error| error.to_string())
        })?;
        self.flush().await
    }

    /// Sends what is queued.
    pub(super) async fn flush(&mut self) -> Result<(), PeerError> {
        self.until(|_, slot| Ok(slot.lent()?.connection.writer.is_empty().then_some(())))
            .await
    }

    /// Returns the next frame, except the responses to earlier loans. Sends what is queued in the meantime.
    pub(super) async fn next_frame(&mut self) -> Result<Frame, PeerError> {
        let earlier_calls = 1..=self.earlier_calls;
        self.until(|_, slot| {
            while let Some(frame) = slot.holder.as_mut().and_then(|it| it.inbox.pop_front()) {
                if !earlier_calls.contains(&frame.call) {
                    return Ok(Some(frame));
                }
            }
            slot.lent().map(|_| None)
        })
        .await
    }

    /// Returns when bytes were last written, delivered or answered.
    pub(super) fn advanced_at(&self) -> Result<Instant, PeerError> {
        self.with(|_, slot| Ok(slot.lent()?.advanced_at))
    }

    /// Closes the connection, because the peer has violated the protocol.
    pub(super) fn close(&mut self, reason: impl Display) -> PeerError {
        self.with(|lanes, slot| {
            slot.lent()?;
            lanes.close(self.id, slot, &reason);
            Ok(())
        })
        .ok();
        lost(self.host.server, reason)
    }
}

impl Drop for Loan {
    fn drop(&mut self) {
        self.with(|lanes, slot| {
            let is_in_use =
                |it: &mut OpenLane| it.unanswered_calls > 0 || !it.connection.writer.is_empty();
            // A short request must not be left over.
            lanes.write_leftovers(self.id, slot);
            if slot.lent().is_ok_and(is_in_use) {
                lanes.state.lock().on_abandoned(self.id);
                lanes.work.notify_one();
            }
            slot.holder = None;
            Ok(())
        })
        .ok();
    }
}
