//! Takes requests from the input buffer, checks them against the limits, and executes the steps that the core decides.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use quorate_protocol::handshake::{ConnectRequest, ConnectResponse};
use quorate_protocol::{ErrorCode, Password, SessionId, request};
use quorate_state::Action;
use tokio::time::Instant;

use super::super::attempts;
use super::super::core::{Attempt, Room, Routed, Step};
use super::super::gate::{self};
use super::super::handshake::{self, Opening};
use super::{Connection, READS_OF_A_WRITER_MAX};
use crate::admin::four_letter::{self, Word};
use crate::admin::visitor::Visitor;
use crate::clients::dispatch::Route;
use crate::clients::entry_points::entry_point;
use crate::membership::change::Requester;
use crate::membership::client_reconfig::PendingReconfig;
use crate::membership::plan::ReconfigRequest;
use crate::raft::read_index::ReadIndexWaiter;
use crate::replica::outbox::{
    Disconnect, LocalReply, LocalRequest, PendingReply, QUEUE_KEPT, ReplyHandle,
};
use crate::serving::inside::OWN_ADDRESS;
use crate::serving::room::Writes;
use crate::system::threads;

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

impl Connection {
    /// Takes requests off the input and sends each on its way, for as long as there is room for what
    /// they bring.
    pub(super) async fn take_requests(&mut self) -> Result<(), Disconnect> {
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
        let result =
            match self.input.is_empty() && self.delayed.is_none() && self.large_write.is_none() {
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
                (self.delayed, self.large_write) = (None, None);
                break Ok(());
            }
            if let Some(write) = self.large_write.take() {
                match self.check_large_write(write) {
                    Ok(()) if self.large_write.is_none() => continue,
                    result => break result,
                }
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
                    mut action,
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
                    if self.shared.server.replica.extensions().has_advances() {
                        action.enable_advances();
                    }
                    if is_write && received.bytes > entry_point(op).replicated_bytes_max
                        || self.forbidden(&action).is_some()
                    {
                        self.hold_large_write(received, op, action);
                        continue;
                    }
                    self.enter_window((received, op), action, payload_bytes)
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
                    if let Some(kerberos) = &self.shared.settings.kerberos
                        && self.core.starts_kerberos(&token)
                    {
                        // Boxed, so that the task of every other connection stays small.
                        Box::pin(Arc::clone(kerberos).reload_keytab()).await;
                    }
                    let random = self.shared.random_bytes();
                    let wall_ms = self.shared.server.clock.wall_ms();
                    if let Some(attempt) = self.core.log_in(received, &token, &random, wall_ms) {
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
        let taken = requests_max - room.requests;
        // A reservation is always for the first request in the input.
        if taken > 0 && self.reservation.has_room() {
            self.reservation.on_taken();
        }
        // The socket is not read during a backlog, which can outlast the session timeout.
        if taken > 0 && !std::mem::take(&mut self.is_input_fresh) {
            self.touch_session();
        }
        let metrics = &self.shared.server.metrics;
        metrics.packets_received.fetch_add(taken as u64, Relaxed);
        result
    }

    fn next_step(&mut self, room: &mut Room) -> Result<Next, Disconnect> {
        let server = &self.shared.server;
        // Reads between two writes in flight cannot wait, and can fill an outbox. Without the memory for that, a write waits for
        // the reads before it.
        let outbox_bytes = self.shared.settings.outbox_bytes_max;
        room.is_short =
            self.shared.send_budget.is_short() || !server.backstop.affords_overflow(outbox_bytes);
        self.core.has_limits =
            server.traffic.limits.has_rules() || server.backstop.limits_watches();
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
            let is_resumed = matches!(routed.route, Route::Local(LocalRequest::SetWatches(_)));
            let (server, own) = (&self.shared.server, (self.outbox.number(), &self.allowance));
            if !is_resumed && !gate::has_memory_for_watches(server, own, &routed.route) {
                self.core
                    .refuse(routed.received, routed.op, ErrorCode::QuotaExceeded);
                return Ok(Next::Continue);
            }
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
            // The request would keep its reservation while it waits.
            !self.reservation.has_room() || !self.reserved_budget(&self.shared).is_half_used(),
        );
        match checked {
            Ok(Duration::ZERO) => return self.dispatch(*routed),
            Ok(delay) => self.delayed = Some((Instant::now() + delay, routed)),
            Err(error) => self.core.refuse_by_limit(&routed, error),
        }
        Ok(Next::Continue)
    }

    fn dispatch(&mut self, routed: Routed) -> Result<Next, Disconnect> {
        Ok(self
            .core
            .dispatch(routed)?
            .map_or(Next::Continue, Next::Step))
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
    pub(super) fn announce_identities(&self) {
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
    pub(super) fn room(&self) -> Room {
        let settings = &self.shared.settings;
        let inner = self.outbox.lock();
        let requests = settings.requests_per_connection_max;
        let bytes = self.parked_bytes_max();
        Room {
            requests: requests.saturating_sub(inner.pending.count()),
            bytes: bytes.saturating_sub(inner.pending.bytes()),
            is_short: false,
        }
    }

    /// Has this server answer what it answers by itself.
    pub(super) fn answer_locally(&mut self) {
        self.reads += self.core.replies.len();
        if self.reads > READS_OF_A_WRITER_MAX && !self.core.replies.is_empty() {
            threads::on_reader();
        }
        let replica = &self.shared.server.replica;
        replica.answer(&self.outbox, &mut self.core.replies);
        if self.core.replies.capacity() > QUEUE_KEPT {
            self.core.replies = Vec::new();
        }
    }

    /// Answers a command of the administrators', unless more of it is to come.
    async fn answer_word(&mut self, word: Word, number: Option<i64>) -> Result<(), Disconnect> {
        let visitor = Visitor::at(self.outbox.peer().ip());
        // On the heap, as it is done once.
        let answer = four_letter::answer_by_leader(&self.shared.server, &visitor, word, number);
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
        // Set before the admission check: a server that stops serving then either rejects or disconnects this client.
        self.outbox.lock().may_be_probe = false;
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
}
