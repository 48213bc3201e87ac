//! The task of one client connection: performs the I/O and executes the steps from the core.
//!
//! The task is the socket's only owner, and sends the contents of the [`Outbox`], many frames per
//! system call. Dropping a connection does not end its session; only expiry or a close request
//! does.
//!
//! Whenever the connection has capacity for another request, the task takes it from the input buffer if it is there, and
//! reads the socket only if it is not. So no request waits for more input, and the buffer holds at most two reads.

mod input;
mod large_writes;
mod memory;
mod proposals;
mod requests;

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use bytes::{Buf, BytesMut};
use futures_util::FutureExt as _;
use tokio::io::AsyncWriteExt;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use self::large_writes::{LargeWrite, caught_up};
use self::proposals::Held;
use super::core::{Core, Routed, ends_between_requests};
use super::gate::Gate;
use super::patience::Patience;
use crate::clients::shared::Shared;
use crate::clients::socket::linger;
use crate::replica::budget::buffers::BufferCharge;
use crate::replica::budget::{Admission, Reservation};
use crate::replica::outbox::{BUFFER_KEPT_BYTES, Disconnect, End, Outbox};
use crate::replica::session_tracker::SessionHeartbeat;
use crate::serving::capacity::{Allowance, WindowShare};
use crate::system::network::{ReadHalf, WriteHalf, tls};
use crate::traffic::Protocol;

/// Bounds on the size of a read. The size starts small, for quiet connections, and quadruples
/// whenever a read fills the buffer.
const READ_BYTES_MIN: usize = 1024;
const READ_BYTES_MAX: usize = 64 * 1024;
/// The read size before the handshake. A peer that sends half a handshake holds this buffer until it times out.
const GREETING_READ_BYTES: usize = 256;

/// A client with more consecutive reads than this counts as a reader, rather than as a writer that
/// reads first, as in a lock or a counter.
const READS_OF_A_WRITER_MAX: usize = 8;

/// One client connection and its requests in flight.
#[derive(Debug)]
pub(in crate::clients) struct Connection {
    shared: Arc<Shared>,
    outbox: Arc<Outbox>,
    core: Core,
    input: BytesMut,
    /// No request has been taken since the last read, which touched the session.
    is_input_fresh: bool,
    /// The buffer space to reserve for the next read.
    read_bytes: usize,
    /// The size of the allocation behind `input`.
    buffer_bytes: usize,
    charge: BufferCharge,
    /// The memory reservation for the request that is being read or is waiting.
    reservation: Reservation,
    /// Whether the reserved request is long.
    is_long: bool,
    allowance: Allowance,
    /// Belongs to the write that is about to be proposed.
    window_share: WindowShare,
    output: BytesMut,
    /// The bytes that were sent from `output`, and still take memory in it.
    sent_bytes: usize,
    patience: Patience,
    /// How many commands this connection has proposed.
    sequence: u64,
    /// The number of requests answered locally since the last proposal.
    reads: usize,
    /// A command that waits for capacity in the log's queue.
    held: Option<Held>,
    gate: Gate,
    /// A request that waits for a rate limit, and until when.
    delayed: Option<(Instant, Box<Routed>)>,
    /// A write that is checked before it is proposed.
    large_write: Option<Box<LargeWrite>>,
    admission: Admission,
    /// When the command that opens or resumes the session was created, until it is applied.
    opening_since: Option<Instant>,
    /// Records the session's activity.
    heartbeat: Option<Arc<SessionHeartbeat>>,
    end: Option<End>,
}

impl Connection {
    /// Creates a connection. `input` holds the bytes that were already read from the socket.
    pub(in crate::clients) fn new(
        shared: Arc<Shared>,
        outbox: Arc<Outbox>,
        input: BytesMut,
    ) -> Self {
        let identities = Arc::clone(outbox.lock().identities());
        let protocol = Protocol::ZooKeeper(outbox.number());
        let client = shared.server.traffic.connect(outbox.peer().ip(), protocol);
        outbox.lock().account = Some(Arc::clone(client.account()));
        Self {
            gate: Gate::new(client),
            delayed: None,
            large_write: None,
            core: Core::new(Arc::clone(&shared.settings), identities),
            patience: Patience::new(Instant::now(), shared.settings.handshake_timeout),
            charge: BufferCharge::new(Arc::clone(&shared.buffer_budget)),
            buffer_bytes: input.capacity(),
            is_long: false,
            allowance: Allowance::default(),
            window_share: None,
            shared,
            outbox,
            input,
            is_input_fresh: false,
            read_bytes: READ_BYTES_MIN,
            reservation: Reservation::default(),
            output: BytesMut::new(),
            sent_bytes: 0,
            sequence: 0,
            reads: 0,
            held: None,
            admission: Admission::default(),
            opening_since: None,
            heartbeat: None,
            end: None,
        }
    }

    pub(in crate::clients) fn peer(&self) -> SocketAddr {
        self.outbox.peer()
    }

    /// Serves the client until either side ends the connection.
    pub(in crate::clients) async fn run(
        &mut self,
        reader: &mut ReadHalf,
        writer: &mut WriteHalf,
        stop: &CancellationToken,
    ) -> Disconnect {
        let reason = self.serve(reader, writer, stop).await;
        self.shared.server.replica.unregister(self.outbox.number());
        let excess = self.outbox.lock().excess.or(self.core.excess);
        if let Some(excess) = excess {
            excess.log(self.peer().ip());
        }
        self.input = BytesMut::new();
        self.reservation = Reservation::default();
        self.charge.set(0);
        // Release the admission now, or other connections would wait while this one lingers.
        self.admission = Admission::default();
        (self.held, self.large_write) = (None, None);
        if matches!(self.end, Some(End::AfterFlush(_) | End::AfterAnswers(_))) {
            linger(reader, writer).await;
        }
        reason
    }

    async fn serve(
        &mut self,
        reader: &mut ReadHalf,
        writer: &mut WriteHalf,
        stop: &CancellationToken,
    ) -> Disconnect {
        let shared = Arc::clone(&self.shared);
        // Created once: each new future registers in a list that all connections share.
        let stopped = stop.cancelled();
        tokio::pin!(stopped);
        loop {
            if self.patience.is_draining() {
                // Like the rest of the input, it gets no response, and the client retries elsewhere.
                (self.delayed, self.large_write) = (None, None);
                self.answer_locally();
            } else if let Err(reason) = self.take_requests().await {
                self.outbox.lock().end_with(End::AfterFlush(reason));
            }
            if let Some(reason) = self.send_ready(writer) {
                return reason;
            }
            if self.patience.is_draining() && self.is_drained() {
                return match self.end {
                    Some(End::AfterAnswers(reason)) => reason,
                    _ => Disconnect::Shutdown,
                };
            }
            if matches!(self.end, Some(End::AfterAnswers(_))) && !self.patience.is_draining() {
                self.patience.on_stop(Instant::now());
                continue;
            }
            let send_room = shared.send_budget.room();
            tokio::pin!(send_room);
            let was_put_back = self.outbox.lock().pending.was_put_back();
            if was_put_back {
                // Register before the next check, or capacity released in between would go
                // unnoticed.
                send_room.as_mut().enable();
            }
            // All output was sent, so there is capacity for parked replies.
            if self.output.is_empty() && self.outbox.lock().has_ready_reply() {
                // They may be slow to produce, and other tasks are waiting for this thread.
                tokio::task::yield_now().await;
                continue;
            }
            if self.held.is_some() && self.propose_held() || self.may_enter_window() {
                continue;
            }
            // Release the admission turn to other connections before waiting.
            self.admission.pass();
            let overdue = self.account_for_input();
            let due = self.delayed.as_ref().map(|(due, _)| *due);
            let deadline = [overdue, self.patience.deadline()]
                .into_iter()
                .flatten()
                .min();
            let may_take = !self.patience.is_draining() && self.may_take();
            if may_take
                && self.input.is_empty()
                && !self.gate.is_drained
                && self.probe_backlog(reader)
                && !self.core.has_request(&self.input)
            {
                // A long request must get its reservation before more of it is read.
                continue;
            }
            let has_request = self.core.has_request(&self.input);
            let held = self.held.as_ref();
            let waits_for_turn = held.is_some_and(|held| held.submission.waits_for_turn());
            let read_bytes = self.next_read_bytes();
            tokio::select! {
                biased;
                sent = writer.write_buf(&mut self.output), if !self.output.is_empty() => match sent {
                    Ok(bytes) => {
                        self.on_sent(bytes);
                        // The client's pings are not read during backpressure, but it has drained a full socket.
                        if !may_take {
                            self.touch_session();
                        }
                    }
                    Err(_) => return Disconnect::Socket,
                },
                () = self.outbox.ready() => {}
                read = reader.receive(&mut self.input, read_bytes), if may_take && !has_request => match read {
                    Ok(0) => return Disconnect::ByClient,
                    Ok(bytes) => {
                        if self.core.is_greeting()
                            && self.core.on_certificate(reader.peer_certificate())
                        {
                            self.announce_identities();
                        }
                        self.on_read(bytes);
                        // The buffer of a reserved request is full, and a further read would double it.
                        if !self.gate.is_drained
                            && !self.reservation.has_room()
                            && self.core.has_request(&self.input)
                        {
                            self.probe_backlog(reader);
                        }
                    }
                    Err(error) if tls::is_refusal(&error) => {
                        if let Some(left_out) = shared.tls_refusals.next() {
                            let peer = self.outbox.peer();
                            tracing::info!(%peer, %error, left_out, "TLS handshake failed");
                        }
                        shared.server.metrics.on_auth_failed("x509");
                        return Disconnect::NoTls;
                    }
                    Err(_) => return Disconnect::Socket,
                },
                () = self.admission.turn(), if self.admission.waits() => {}
                () = wait_for_turn(&mut self.held), if waits_for_turn => {}
                () = caught_up(&mut self.large_write), if self.large_write.is_some() => {}
                () = sleep_until(due), if due.is_some() => {}
                () = self.reservation.room(), if self.reservation.waits() => {}
                () = &mut send_room, if was_put_back => {}
                () = sleep_until(deadline), if deadline.is_some() => {
                    if let Some(reason) = self.on_deadline(overdue) {
                        return reason;
                    }
                }
                () = &mut stopped, if !self.patience.is_draining() => {
                    self.patience.on_stop(Instant::now());
                }
                // Last, so that a long backlog delays neither a deadline nor a shutdown.
                () = tokio::task::yield_now(), if may_take && has_request => {}
            }
        }
    }

    /// Reads the socket without waiting, to detect a backlog. Returns true if it read any input.
    /// The end of the input or an error is left for the next read to report.
    fn probe_backlog(&mut self, reader: &mut ReadHalf) -> bool {
        let read_bytes = self.next_read_bytes();
        match reader.receive(&mut self.input, read_bytes).now_or_never() {
            Some(Ok(bytes @ 1..)) => self.on_read(bytes),
            Some(_) => return false,
            None => {
                // In the middle of a request, the rest of a backlog may only be late.
                self.gate.is_drained = ends_between_requests(&self.input);
                return false;
            }
        }
        true
    }

    /// Returns true if all output was sent and no reply is pending.
    fn is_drained(&self) -> bool {
        self.output.is_empty() && self.outbox.lock().pending.count() == 0
    }

    /// Sends as much as possible without waiting. Returns the reason if the connection has ended.
    fn send_ready(&mut self, writer: &WriteHalf) -> Option<Disconnect> {
        // Checked separately: the output never becomes empty if the socket is blocked.
        if let Some(reason) = self.outbox.cut_for() {
            return Some(reason);
        }
        loop {
            if self.output.is_empty() {
                if let Some(end) = self.outbox.take(&mut self.output) {
                    self.end = Some(end);
                }
                match &self.end {
                    Some(End::AtOnce(reason)) => return Some(*reason),
                    Some(End::AfterFlush(reason)) if self.output.is_empty() => {
                        return Some(*reason);
                    }
                    _ => {}
                }
                if self.output.is_empty() {
                    return None;
                }
                self.patience.on_output(Instant::now());
            }
            match writer.try_write(&self.output) {
                Ok(bytes) => {
                    self.output.advance(bytes);
                    self.on_sent(bytes);
                }
                // The `select!` in `serve` waits until the socket is writable, or reports the
                // error.
                Err(_) => return None,
            }
        }
    }

    /// Accounts for `bytes` of output that were written to the socket.
    fn on_sent(&mut self, bytes: usize) {
        let is_all = self.output.is_empty();
        self.sent_bytes = if is_all { 0 } else { self.sent_bytes + bytes };
        if self.sent_bytes > self.output.len().max(BUFFER_KEPT_BYTES) {
            // The budget counts only the rest, so a client that stops reading must not hold the whole buffer.
            (self.output, self.sent_bytes) = (BytesMut::from(&self.output[..]), 0);
        }
        match is_all {
            true => self.patience.on_all_taken(),
            false => self.patience.on_taken(bytes),
        }
        let write = {
            let mut inner = self.outbox.lock();
            inner.on_sent(bytes);
            is_all.then(|| inner.take_sent_write()).flatten()
        };
        let server = &self.shared.server;
        let metrics = &server.metrics;
        metrics.bytes_sent.fetch_add(bytes as u64, Relaxed);
        if let Some(since_us) = write {
            let now_us = server.clock.monotonic_us();
            metrics.sent.record(now_us.saturating_sub(since_us));
        }
    }

    fn on_read(&mut self, bytes: usize) {
        self.buffer_bytes = self.buffer_bytes.max(self.input.capacity());
        if self.input.len() == self.input.capacity() {
            self.read_bytes = (self.read_bytes * 4).min(READ_BYTES_MAX);
        }
        let metrics = &self.shared.server.metrics;
        metrics.bytes_received.fetch_add(bytes as u64, Relaxed);
        self.is_input_fresh = true;
        match self.shared.server.traffic.limits.has_rules() && self.core.session().is_some() {
            true => self.gate.on_read(self.shared.server.clock.monotonic_us()),
            false => self.gate.is_drained = true,
        }
        self.touch_session();
    }

    fn touch_session(&self) {
        let server = &self.shared.server;
        let metrics = &server.metrics;
        if let Some(heartbeat) = &self.heartbeat
            && heartbeat.touch(server.clock.monotonic_ms())
        {
            metrics.sessions_near_expiry.fetch_add(1, Relaxed);
        }
    }

    fn holds_request(&self) -> bool {
        self.held.is_some() || self.delayed.is_some() || self.large_write.is_some()
    }

    /// Returns true if the connection has capacity for another request and its reply.
    fn may_take(&self) -> bool {
        let must_wait = self.holds_request() || self.reservation.waits();
        if self.end.is_some() || must_wait || self.core.is_opening() {
            return false;
        }
        let settings = &self.shared.settings;
        let inner = self.outbox.lock();
        inner.pending.count() < settings.requests_per_connection_max
            && inner.pending.bytes() < self.parked_bytes_max()
            && !inner.is_congested()
    }

    /// Returns the reason to disconnect if a deadline has expired. `overdue` comes from
    /// [`Self::account_for_input`].
    fn on_deadline(&mut self, overdue: Option<Instant>) -> Option<Disconnect> {
        let now = Instant::now();
        let budget = self.reserved_budget(&self.shared);
        if overdue.is_some_and(|overdue| now >= overdue) && self.reservation.is_in_the_way(budget) {
            return Some(Disconnect::SlowWriter);
        }
        let is_short = self.shared.send_budget.is_short();
        let reason = self.patience.expired(now, is_short);
        if reason == Some(Disconnect::HandshakeTimeout) {
            let metrics = &self.shared.server.metrics;
            metrics.sessionless_expired.fetch_add(1, Relaxed);
        }
        reason
    }
}

/// Waits for the turn of the held command, if any. Cancel safe.
async fn wait_for_turn(held: &mut Option<Held>) {
    if let Some(held) = held {
        held.submission.wait_for_turn().await;
    }
}

async fn sleep_until(instant: Option<Instant>) {
    if let Some(instant) = instant {
        tokio::time::sleep_until(instant).await;
    }
}
