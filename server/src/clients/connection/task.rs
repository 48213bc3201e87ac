//! The task of one client connection: it moves bytes, and does what the core says.
//!
//! It alone owns the socket, and sends what the [`Outbox`] holds, many frames in one system call. Dropping a
//! connection does not end its session; only expiry or a close request does.
//!
//! Whenever the connection has capacity for another request, the task takes it from the input buffer if it is there, and
//! reads the socket only if it is not. So no request waits for more input, and the buffer holds at most two reads.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use futures_util::FutureExt as _;
use quorate_protocol::handshake::{ConnectRequest, ConnectResponse};
use quorate_protocol::{ErrorCode, Password, SessionId, request};
use quorate_state::Action;
use tokio::io::AsyncWriteExt;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::attempts;
use super::core::{Attempt, Core, Room, Routed, Step, ends_between_requests};
use super::gate::{self, Gate};
use super::handshake::{self, Opening};
use super::patience::Patience;
use crate::admin::four_letter::{self, Word};
use crate::clients::shared::Shared;
use crate::clients::socket::linger;
use crate::consensus::membership::change::Requester;
use crate::consensus::membership::client_reconfig::PendingReconfig;
use crate::consensus::membership::plan::ReconfigRequest;
use crate::consensus::read_index::ReadIndexWaiter;
use crate::replica::budget::{Admission, LONG_REQUEST_BYTES, Reservation};
use crate::replica::outbox::{Disconnect, End, LocalReply, Outbox, PendingReply, ReplyHandle};
use crate::replica::session_tracker::SessionHeartbeat;
use crate::serving::inside::OWN_ADDRESS;
use crate::serving::room::Writes;
use crate::system::network::{ReadHalf, WriteHalf, tls};
use crate::system::threads;
use crate::traffic::fairness::{Load, Turn};
use crate::traffic::namespaces::Target;
use crate::traffic::{Protocol, limits, targets};

/// Room made for input when there is some: little for a connection that says little, and four times as much
/// whenever it was used up.
const READ_BYTES_MIN: usize = 1024;
const READ_BYTES_MAX: usize = 64 * 1024;

/// A client that asks so often without a write is no writer that looks first, as in a lock or a counter.
const READS_OF_A_WRITER_MAX: usize = 8;

/// One socket, and what is under way on it.
#[derive(Debug)]
pub(in crate::clients) struct Connection {
    shared: Arc<Shared>,
    outbox: Arc<Outbox>,
    core: Core,
    input: BytesMut,
    /// No request has been taken since the last read, which touched the session.
    is_input_fresh: bool,
    /// Room made before the next read.
    read_bytes: usize,
    /// Room for the long request that is being read, or has been and waits.
    reservation: Reservation,
    output: BytesMut,
    patience: Patience,
    /// How many commands this connection has proposed.
    sequence: u64,
    /// How many requests this server has answered by itself since the last of them.
    reads: usize,
    /// A command that waits for room in the log's queue.
    held: Option<Held>,
    gate: Gate,
    /// A request that waits for a rate limit, and until when.
    delayed: Option<(Instant, Box<Routed>)>,
    admission: Admission,
    /// When the command that opens or resumes the session was created, until it is applied.
    opening_since: Option<Instant>,
    /// Notes that the session shows life.
    heartbeat: Option<Arc<SessionHeartbeat>>,
    end: Option<End>,
}

/// What the task does next about its input.
#[expect(
    clippy::large_enum_variant,
    reason = "it is only returned, and a box would cost every write an allocation"
)]
enum Next {
    Step(Step),
    /// The request needs no step: take the next one.
    Continue,
    /// No further request is complete, or there is no capacity for it.
    Wait,
}

/// A command on its way to the log.
#[derive(Debug)]
struct Held {
    sequence: u64,
    proposal: Bytes,
    /// When the client's write came in; `None` for a session's command.
    since_us: Option<u64>,
    /// The operations of a client's write. A session's command does not wait for other connections' writes.
    operations: Option<usize>,
    /// Its place among those writes, once nothing on this connection holds it back.
    turn: Option<Turn>,
}

impl Connection {
    /// `input` has been read already.
    pub(in crate::clients) fn new(
        shared: Arc<Shared>,
        outbox: Arc<Outbox>,
        input: BytesMut,
    ) -> Self {
        let identities = Arc::clone(outbox.lock().identities());
        let protocol = Protocol::ZooKeeper(outbox.number());
        let client = shared
            .server
            .traffic()
            .connect(outbox.peer().ip(), protocol);
        outbox.lock().account = Some(Arc::clone(client.account()));
        Self {
            gate: Gate::new(client),
            delayed: None,
            core: Core::new(Arc::clone(&shared.settings), identities),
            patience: Patience::new(Instant::now(), shared.settings.handshake_timeout),
            shared,
            outbox,
            input,
            is_input_fresh: false,
            read_bytes: READ_BYTES_MIN,
            reservation: Reservation::default(),
            output: BytesMut::new(),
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
        self.input = BytesMut::new();
        self.reservation = Reservation::default();
        // Others would wait for it behind a client that is only to read on for a moment.
        self.admission = Admission::default();
        self.held = None;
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
        // Once: each new one gets in line with those of all other connections.
        let stopped = stop.cancelled();
        tokio::pin!(stopped);
        loop {
            if self.patience.is_draining() {
                // Like the rest of the input, it gets no response, and the client retries elsewhere.
                self.delayed = None;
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
                // Before the next look, or what others read in between goes unnoticed.
                send_room.as_mut().enable();
            }
            // All was sent, so there is room for answers that were parked.
            if self.output.is_empty() && self.outbox.lock().has_ready_reply() {
                // They may take long, and others have waited for this thread meanwhile.
                tokio::task::yield_now().await;
                continue;
            }
            if self.held.is_some() && self.propose_held() {
                continue;
            }
            // Whatever it waits for now, others have their turn meanwhile.
            self.admission.pass();
            let overdue = self.follow_long_request();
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
            let turn = self.held.as_ref().and_then(|held| held.turn.as_ref());
            let waits_for_turn = matches!(turn, Some(Turn::Later(_)));
            tokio::select! {
                biased;
                sent = writer.write_buf(&mut self.output), if !self.output.is_empty() => match sent {
                    Ok(bytes) => self.on_sent(bytes),
                    Err(_) => return Disconnect::Socket,
                },
                () = self.outbox.ready() => {}
                read = reader.receive(&mut self.input, self.read_bytes), if may_take && !has_request => match read {
                    Ok(0) => return Disconnect::ByClient,
                    Ok(bytes) => {
                        if self.core.is_greeting()
                            && self.core.on_certificate(reader.peer_certificate())
                        {
                            self.announce_identities();
                        }
                        self.on_read(bytes);
                        if !self.gate.is_drained && self.core.has_request(&self.input) {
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

    /// Takes requests off the input and sends each on its way, for as long as there is room for what
    /// they bring.
    async fn take_requests(&mut self) -> Result<(), Disconnect> {
        let server = &self.shared.server;
        if self.core.is_opening()
            && let Some(session) = server.replica.session_of(&self.outbox)
        {
            // Otherwise a client that was admitted just after a partition could be dropped because of that partition.
            if let Some(proposed_at) = self.opening_since.take() {
                server.consensus.on_own_command_applied(proposed_at);
            }
            self.heartbeat = server.sessions.heartbeat(session);
            self.core.on_open(session);
            self.patience.on_session();
        }
        let result = match self.input.is_empty() && self.delayed.is_none() {
            true => Ok(()),
            false => self.take_steps().await,
        };
        // Also those that were parked before.
        self.answer_locally();
        result
    }

    async fn take_steps(&mut self) -> Result<(), Disconnect> {
        let mut room = self.room();
        let requests_max = room.requests;
        let result = loop {
            if self.held.is_some() || self.end.is_some() {
                self.delayed = None;
                break Ok(());
            }
            let next = match self.delayed.take_if(|(due, _)| *due <= Instant::now()) {
                Some((_, routed)) => self.dispatch(*routed),
                None if self.delayed.is_some() || self.input.is_empty() => break Ok(()),
                None => self.next_step(&mut room),
            };
            let step = match next {
                Ok(Next::Step(step)) => step,
                Ok(Next::Continue) => continue,
                Ok(Next::Wait) => break Ok(()),
                Err(reason) => break Err(reason),
            };
            let taken = match step {
                // Nothing is read after it.
                Step::Word(word, number) => break self.answer_word(word, number).await,
                // A request is checked once, in `next_step`.
                Step::Check(_) => Err(Disconnect::Malformed),
                Step::Connect(connect, bytes) => self.open_session(&connect, bytes).await,
                Step::Propose {
                    received,
                    op,
                    action,
                    payload_bytes,
                } => {
                    let is_write = matches!(action, Action::Write { .. });
                    if is_write && self.shared.server.writes() == Writes::Refused {
                        self.core.refuse(received, op, ErrorCode::SystemError);
                        continue;
                    }
                    if matches!(&action, Action::Write { write, .. } if write.is_extended())
                        && !self.shared.server.replica.extensions().has_writes()
                    {
                        self.core.refuse(received, op, ErrorCode::Unimplemented);
                        continue;
                    }
                    let pending = PendingReply::Write {
                        xid: received.xid,
                        op,
                        since_us: received.since_us,
                    };
                    self.propose(pending, action, payload_bytes)
                }
                Step::Confirm {
                    session,
                    reply,
                    sees_state,
                } => {
                    self.confirm(session, reply, sees_state);
                    Ok(())
                }
                Step::Reconfig { reply, request } => {
                    self.reconfigure(reply, request);
                    Ok(())
                }
                Step::Sasl { received, token } => {
                    let random = self.shared.random_bytes();
                    if let Some(attempt) = self.core.log_in(received, &token, &random) {
                        self.on_attempt(attempt).await;
                    }
                    Ok(())
                }
                Step::Judged(attempt) => {
                    self.on_attempt(attempt).await;
                    Ok(())
                }
            };
            if taken.is_err() {
                break taken;
            }
        };
        if room.took_long {
            self.reservation.on_taken();
        }
        let taken = requests_max - room.requests;
        // The socket is not read during a backlog, which can outlast the session timeout.
        if taken > 0 && !std::mem::take(&mut self.is_input_fresh) {
            self.touch_session();
        }
        let metrics = &self.shared.server.metrics;
        metrics.packets_received.fetch_add(taken as u64, Relaxed);
        result
    }

    fn next_step(&mut self, room: &mut Room) -> Result<Next, Disconnect> {
        room.is_short = self.shared.send_budget.is_short();
        let server = &self.shared.server;
        self.core.has_limits = server.traffic().limits.has_rules();
        match self
            .core
            .next(&mut self.input, room, server.clock.monotonic_us())?
        {
            Some(Step::Check(routed)) => self.check(routed),
            step => Ok(step.map_or(Next::Wait, Next::Step)),
        }
    }

    /// Dispatches, delays or rejects a request, as the limits require.
    fn check(&mut self, routed: Box<Routed>) -> Result<Next, Disconnect> {
        if gate::sets_watch(&routed.route) {
            // So that the watches of the requests before it are counted.
            self.answer_locally();
        }
        let session = self
            .outbox
            .lock()
            .session()
            .ok_or(Disconnect::SessionClosed)?;
        let checked = self.gate.check(
            &self.shared.server,
            (self.outbox.number(), session),
            self.core.identities(),
            (&routed.route, routed.received.bytes),
            // A long request would keep its share of the receive budget while it waits.
            routed.received.bytes <= LONG_REQUEST_BYTES
                || !self.shared.receive_budget.is_half_used(),
        );
        match checked {
            Ok(Duration::ZERO) => return self.dispatch(*routed),
            Ok(delay) => self.delayed = Some((Instant::now() + delay, routed)),
            Err(error) => self.core.refuse(routed.received, routed.op, error),
        }
        Ok(Next::Continue)
    }

    fn dispatch(&mut self, routed: Routed) -> Result<Next, Disconnect> {
        Ok(self
            .core
            .dispatch(routed)?
            .map_or(Next::Continue, Next::Step))
    }

    /// Finds out whether more input waits in the socket, by reading it. Returns true if there was some. The end of the
    /// input or an error is met again by the next read.
    fn probe_backlog(&mut self, reader: &mut ReadHalf) -> bool {
        match reader
            .receive(&mut self.input, self.read_bytes)
            .now_or_never()
        {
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

    /// The client has tried to prove who it is. Its answer has been made, and not been given.
    async fn on_attempt(&mut self, attempt: Attempt) {
        // The answer may be held back for long.
        self.admission.pass();
        let identities = Arc::clone(self.core.identities());
        // On the heap, as most connections never wait here.
        Box::pin(attempts::settle(
            &self.shared,
            &self.outbox,
            attempt,
            &identities,
        ))
        .await;
        self.announce_identities();
    }

    /// From here on events are judged by what the client has proved by now.
    fn announce_identities(&self) {
        let identities = Arc::clone(self.core.identities());
        let replica = &self.shared.server.replica;
        replica.set_identities(&self.outbox, identities);
        if let Some(session) = self.core.session() {
            // Without a place, the connection's requests are rejected one by one.
            let (server, identities) = (&self.shared.server, self.core.identities());
            self.gate
                .open_session(server, Some(session), identities)
                .ok();
        }
    }

    /// How many requests may be under way besides those that are.
    fn room(&self) -> Room {
        let settings = &self.shared.settings;
        let inner = self.outbox.lock();
        let requests = settings.requests_per_connection_max;
        let bytes = settings.request_bytes_per_connection_max;
        Room {
            requests: requests.saturating_sub(inner.pending.count()),
            bytes: bytes.saturating_sub(inner.pending.bytes()),
            is_short: false,
            took_long: false,
        }
    }

    /// Has this server answer what it answers by itself.
    fn answer_locally(&mut self) {
        self.reads += self.core.replies.len();
        if self.reads > READS_OF_A_WRITER_MAX && !self.core.replies.is_empty() {
            threads::on_reader();
        }
        let replica = &self.shared.server.replica;
        replica.answer(&self.outbox, &mut self.core.replies);
    }

    /// Answers a command of the administrators', unless more of it is to come.
    async fn answer_word(&mut self, word: Word, number: Option<i64>) -> Result<(), Disconnect> {
        // On the heap, as it is done once.
        let answer = four_letter::answer_by_leader(&self.shared.server, word, number);
        let answer = Box::pin(answer);
        let Some(answer) = answer.await else {
            return Ok(());
        };
        self.output.extend_from_slice(answer.as_bytes());
        self.patience.on_output(Instant::now());
        self.patience.on_session();
        self.core.on_closing();
        Err(Disconnect::FourLetterWord)
    }

    /// Opens or resumes the session that the first frame, of so many bytes, asks for.
    async fn open_session(
        &mut self,
        connect: &ConnectRequest,
        bytes: usize,
    ) -> Result<(), Disconnect> {
        let is_own = self.outbox.peer() == OWN_ADDRESS;
        // On the heap, as it is done once.
        let opening = Box::pin(handshake::open(&self.shared, connect, is_own)).await?;
        let (server, identities) = (&self.shared.server, self.core.identities());
        let metrics = &server.metrics;
        if self
            .gate
            .open_session(server, connect.session_id, identities)
            .is_err()
        {
            metrics.connections_rejected.fetch_add(1, Relaxed);
            return Err(Disconnect::Throttled);
        }
        metrics.connections_accepted.fetch_add(1, Relaxed);
        if connect.session_id.is_some() {
            metrics.sessions_resumed.fetch_add(1, Relaxed);
        }
        match opening {
            Opening::Proposed(action) => {
                self.core.on_opening();
                self.opening_since = Some(Instant::now());
                let pending = PendingReply::Handshake {
                    read_only: connect.read_only,
                };
                self.propose(pending, action, bytes)
            }
            Opening::ReadOnly(session) => {
                self.core.on_open_read_only(session.id);
                self.patience.on_session();
                let mut inner = self.outbox.lock();
                inner.set_read_only();
                inner.set_session(session);
                inner.push_connect_response(&ConnectResponse {
                    protocol_version: 0,
                    timeout_ms: session.timeout_ms,
                    session_id: Some(session.id),
                    password: Password::new(self.shared.random_bytes()),
                    read_only: Some(true),
                });
                Ok(())
            }
        }
    }

    /// Puts off an answer until a majority has confirmed that the leader leads.
    fn confirm(&mut self, session: SessionId, reply: LocalReply, sees_state: bool) {
        let reply = self.defer(reply);
        self.shared
            .server
            .consensus
            .request_read_index(ReadIndexWaiter {
                reply,
                session,
                sees_state,
            });
    }

    /// Has the leader change the members. What comes after it on this connection waits for it.
    fn reconfigure(&mut self, reply: LocalReply, request: request::Reconfig) {
        let requester = Requester {
            identities: Arc::clone(&reply.identities),
            skip_acl: self.shared.server.config.skip_acl,
        };
        let reply = self.defer(reply);
        let session = self.outbox.lock().session();
        let timeout_ms = session.map_or(0, |session| session.timeout_ms);
        self.shared.server.consensus.reconfig(PendingReconfig {
            reply,
            request: ReconfigRequest::from(request),
            requester,
            session_timeout: Duration::from_millis(u64::try_from(timeout_ms).unwrap_or(0)),
        });
    }

    /// Has a reply wait for what is found out elsewhere.
    fn defer(&mut self, reply: LocalReply) -> ReplyHandle {
        // Requests before this one are answered, or wait, before it.
        self.answer_locally();
        self.outbox.defer(reply)
    }

    /// Puts a command on its ordered way to the log. The reply is noted as pending first: it may come
    /// before this returns.
    fn propose(
        &mut self,
        pending: PendingReply,
        action: Action,
        payload_bytes: usize,
    ) -> Result<(), Disconnect> {
        // Requests before this one are answered, or wait, before it.
        self.answer_locally();
        let sequence = self.sequence;
        let server = &self.shared.server;
        let (mut operations, mut sets_limits) = (None, false);
        if let (Action::Write { write, .. }, PendingReply::Write { since_us, .. }) =
            (&action, &pending)
        {
            let first = targets::paths_of_write(write).next().map(Target::Path);
            self.gate
                .client
                .account()
                .count_write(first, payload_bytes, *since_us);
            sets_limits = first == Some(Target::Path(limits::PATH));
            operations = Some(targets::paths_of_write(write).count());
        }
        let mut command = server
            .consensus
            .command(self.outbox.number(), sequence, action);
        command.rules.enforce_quota |= server.traffic().limits.enforces_quotas();
        // Any client can set a quota, and must not be able to freeze the limits with it.
        command.rules.enforce_quota &= !sets_limits;
        let proposal = command.encode(payload_bytes);
        let proposal = proposal.map_err(|_| Disconnect::Malformed)?;
        self.sequence += 1;
        self.reads = 0;
        let mut since = None;
        {
            let mut inner = self.outbox.lock();
            if let PendingReply::Write { xid, op, since_us } = &pending {
                inner.count_received(Some(*op), *xid);
                since = Some(*since_us);
            }
            inner.pending.push(pending);
        }
        self.held = Some(Held {
            sequence,
            proposal,
            since_us: since,
            operations,
            turn: None,
        });
        self.propose_held();
        Ok(())
    }

    /// Proposes the command that waits for room, in the log's queue or for the answers before it.
    /// Returns whether there was any.
    fn propose_held(&mut self) -> bool {
        let Some(mut held) = self.held.take() else {
            return true;
        };
        let server = &self.shared.server;
        let (bytes, is_blocked) = (
            held.proposal.len(),
            self.outbox.lock().pending.holds_writes(),
        );
        if is_blocked {
            // This wait depends on the client, and must not take up the window that others share.
            held.turn = None;
        } else if let (Some(operations), None) = (held.operations, &held.turn) {
            let load = Load {
                bytes,
                operations,
                has_backlog: !self.input.is_empty(),
            };
            held.turn = Some(
                self.gate
                    .client
                    .write_turn(load, server.clock.monotonic_us()),
            );
        }
        if is_blocked
            || matches!(held.turn, Some(Turn::Later(_)))
            || !self.admission.take(&server.proposal_budget, bytes)
        {
            self.held = Some(held);
            return false;
        }
        if let Some(since_us) = held.since_us {
            let now_us = server.clock.monotonic_us();
            let took_us = now_us.saturating_sub(since_us);
            server.metrics.proposed.record(took_us);
        }
        let number = self.outbox.number();
        let ticket = match held.turn {
            Some(Turn::Now(ticket)) => Some(ticket),
            _ => None,
        };
        server
            .consensus
            .propose_with(number, held.sequence, held.proposal, ticket);
        true
    }

    /// Whether the client has been sent all that it can be sent.
    fn is_drained(&self) -> bool {
        self.output.is_empty() && self.outbox.lock().pending.count() == 0
    }

    /// Sends what can be sent without waiting, and says whether the connection is over.
    fn send_ready(&mut self, writer: &WriteHalf) -> Option<Disconnect> {
        // Asked for apart: a socket that takes nothing keeps the output from becoming empty.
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
                // The select above waits until the socket takes more, or reports the error.
                Err(_) => return None,
            }
        }
    }

    /// So much of the output has gone.
    fn on_sent(&mut self, bytes: usize) {
        let is_all = self.output.is_empty();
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
        if self.input.len() == self.input.capacity() {
            self.read_bytes = (self.read_bytes * 4).min(READ_BYTES_MAX);
        }
        let metrics = &self.shared.server.metrics;
        metrics.bytes_received.fetch_add(bytes as u64, Relaxed);
        self.is_input_fresh = true;
        match self.shared.server.traffic().limits.has_rules() && self.core.session().is_some() {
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
        self.held.is_some() || self.delayed.is_some()
    }

    /// Whether there is room for what more requests would bring with them.
    fn may_take(&self) -> bool {
        let must_wait = self.holds_request() || self.reservation.waits();
        if self.end.is_some() || must_wait || self.core.is_opening() {
            return false;
        }
        let settings = &self.shared.settings;
        let inner = self.outbox.lock();
        inner.pending.count() < settings.requests_per_connection_max
            && inner.pending.bytes() < settings.request_bytes_per_connection_max
            && !inner.is_congested()
    }

    /// Gets in line for room if a long request has begun to come in, or gives it back when one is on its
    /// way. Returns when the client will have taken too long over it.
    fn follow_long_request(&mut self) -> Option<Instant> {
        if !self.holds_request() {
            self.reservation.on_sent_on();
        }
        let is_partial = match self.core.long_request(&self.input) {
            Some(bytes) if self.input.len() < bytes => {
                self.reservation.ask(&self.shared.receive_budget, bytes);
                true
            }
            _ => false,
        };
        // What is there in full waits for the log, or for the client to read what comes before.
        let sends = is_partial && !self.holds_request();
        self.reservation
            .overdue(sends || self.outbox.lock().is_congested())
    }

    /// Why the connection ends now, if it does. `overdue` is as from [`Self::follow_long_request`].
    fn on_deadline(&mut self, overdue: Option<Instant>) -> Option<Disconnect> {
        let now = Instant::now();
        if overdue.is_some_and(|overdue| now >= overdue)
            && self.reservation.is_in_the_way(&self.shared.receive_budget)
        {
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

/// Cancel safe.
async fn wait_for_turn(held: &mut Option<Held>) {
    if let Some(turn) = held.as_mut().and_then(|held| held.turn.as_mut()) {
        turn.wait().await;
    }
}

async fn sleep_until(instant: Option<Instant>) {
    if let Some(instant) = instant {
        tokio::time::sleep_until(instant).await;
    }
}
