//! The protocol state machine of one client connection: turns input bytes into [`Step`]s.
//!
//! This module uses no I/O, clock or tasks; `task.rs` moves the bytes and executes the steps.
//! Requests are decoded in order. Those that this server can answer locally are batched. A request
//! that needs the log or a quorum is a separate step, and the batch is answered before it.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use quorate_protocol::frame::{FrameCodec, FrameError, LENGTH_BYTES};
use quorate_protocol::handshake::ConnectRequest;
use quorate_protocol::request::SetWatches2;
use quorate_protocol::{
    ErrorCode, Id, OpCode, Request, RequestHeader, Response, SessionId, Xid, jute, request,
};
use quorate_state::{Action, OpError, Write};

use super::gate;
use crate::admin::four_letter::Word;
use crate::clients::dispatch::{Route, route};
use crate::clients::entry_points::{Needs, entry_point};
use crate::clients::greeting::{self, Greeting, HANDSHAKE_BYTES_MAX};
use crate::clients::settings::ConnectionSettings;
use crate::replica::budget::LONG_REQUEST_BYTES;
use crate::replica::outbox::{Disconnect, LocalReply, LocalRequest};
use crate::security::authentication::sasl::{Exchange, SaslError};
use crate::security::authentication::{Proved, Refused};
use crate::system::excess::{Excess, FIXED, Limit};
use crate::system::network::tls::CertificateDer;

/// Limits on the identities of one connection. Each of its writes carries all of them through the
/// log, and each permission check compares all of them.
const IDENTITIES_MAX: usize = 32;
const IDENTITIES_BYTES_MAX: usize = 8 * 1024;

static REQUEST: Limit = Limit::new("the request is too large", "bytes", "jute.maxbuffer");
static HANDSHAKE: Limit = Limit::new(
    "the first message is too large for a ZooKeeper handshake, so the client may use another protocol",
    "bytes",
    FIXED,
);
static IDENTITIES: Limit = Limit::new("too many identities", "on one connection", FIXED);
static IDENTITY_BYTES: Limit = Limit::new("too many identities", "bytes on one connection", FIXED);

/// The number of watch paths restored in one turn: about a millisecond of work.
const WATCHES_PER_TURN: usize = 2_000;

/// The length of a request's header on the wire.
const HEADER_BYTES: usize = 8;

/// An action that the connection task must perform for the client.
#[derive(Debug)]
pub(super) enum Step {
    /// Answer a four-letter word, which stays in the input, and close.
    Word(Word, Option<i64>),
    /// Open or resume a session. The second field is the request's size in bytes.
    Connect(ConnectRequest, usize),
    /// Check a request against the limits, and then pass it to [`Core::dispatch`] or [`Core::refuse`].
    Check(Box<Routed>),
    /// Propose a command to the log.
    Propose {
        received: Received,
        op: OpCode,
        action: Action,
        /// The approximate size of the command.
        payload_bytes: usize,
    },
    /// Respond once a quorum has confirmed the leader, which proves that the session is alive.
    Confirm {
        session: SessionId,
        reply: LocalReply,
        /// The reply exposes state, so all committed entries must be applied first.
        sees_state: bool,
    },
    /// Ask the leader to change the membership, then respond.
    Reconfig {
        reply: LocalReply,
        request: request::Reconfig,
    },
    /// Pass a SASL token to [`Core::log_in`], which also needs a random number.
    Sasl { received: Received, token: Bytes },
    /// The client has attempted to authenticate: check events against its current identities.
    Judged(Attempt),
}

/// A request that has been decoded but not yet dispatched.
#[derive(Debug)]
pub(super) struct Routed {
    session: SessionId,
    pub(super) received: Received,
    pub(super) op: OpCode,
    pub(super) route: Route,
}

/// The outcome of an authentication attempt. The response is already queued in the replies.
#[derive(Debug)]
pub(super) struct Attempt {
    /// `digest`, `sasl`, `x509`, or `other`.
    pub(super) scheme: &'static str,
    /// The user name that the client gave, if known.
    pub(super) user: Option<String>,
    /// Whether the attempt tested a secret, and so could be part of a brute-force attack.
    pub(super) was_guess: bool,
    /// Whether the credentials were missing or wrong, or exceeded the limits on identities.
    pub(super) has_failed: bool,
    /// Why the SASL login failed.
    pub(super) fault: Option<SaslError>,
}

/// Metadata common to all request types.
#[derive(Clone, Copy, Debug)]
pub(super) struct Received {
    pub(super) xid: Xid,
    pub(super) since_us: u64,
    pub(super) bytes: usize,
    /// Whether the send budget or memory is low, so that large replies must wait.
    is_short: bool,
}

/// A connection's remaining capacity for requests.
#[derive(Clone, Copy, Debug)]
pub(super) struct Room {
    pub(super) requests: usize,
    pub(super) bytes: usize,
    /// Whether the send budget or memory is low, so that large replies must wait.
    pub(super) is_short: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// Waiting for a four-letter word or a connect request.
    Greeting,
    /// The command that opens the session is in flight. Later requests wait in the input.
    Opening,
    Open(SessionId),
    /// The session or connection is closing. Further input is discarded.
    Closing,
}

#[derive(Debug)]
pub(super) struct Core {
    settings: Arc<ConnectionSettings>,
    codec: FrameCodec,
    phase: Phase,
    /// The client's authenticated identities, which later requests carry.
    identities: Arc<[Id]>,
    sasl: Exchange,
    /// The client failed a SASL login and was allowed to stay connected. This is allowed only once:
    /// some clients, such as kazoo, take the empty response as a reason to continue, and would loop
    /// forever.
    stays_as_nobody: bool,
    /// The session is local to this server, and serves reads without a quorum.
    is_read_only: bool,
    /// Requests that this server answers locally, in order, to be processed as one batch.
    pub(super) replies: Vec<LocalReply>,
    /// Operators have set limits, so requests need a [`Step::Check`].
    pub(super) has_limits: bool,
    /// The last limit that the client has exceeded, for the log.
    pub(super) excess: Option<Excess>,
}

impl Core {
    pub(super) fn new(settings: Arc<ConnectionSettings>, identities: Arc<[Id]>) -> Self {
        Self {
            codec: FrameCodec::new(HANDSHAKE_BYTES_MAX.min(settings.frame_bytes_max)),
            settings,
            phase: Phase::Greeting,
            identities,
            sasl: Exchange::default(),
            stays_as_nobody: false,
            is_read_only: false,
            replies: Vec::new(),
            has_limits: false,
            excess: None,
        }
    }

    pub(super) fn identities(&self) -> &Arc<[Id]> {
        &self.identities
    }

    /// Returns the session if it is open.
    pub(super) fn session(&self) -> Option<SessionId> {
        match self.phase {
            Phase::Open(session) => Some(session),
            _ => None,
        }
    }

    /// Returns true while the connection waits for a four-letter word or a connect request.
    pub(super) fn is_greeting(&self) -> bool {
        self.phase == Phase::Greeting
    }

    /// Adds the identities of a client certificate that the port trusts. Returns true if the
    /// certificate identifies the client.
    pub(super) fn on_certificate(&mut self, certificate: Option<CertificateDer<'static>>) -> bool {
        let rules = &self.settings.authentication;
        let proved = certificate.map(|certificate| rules.certificate_identities(&certificate));
        let proved = proved.unwrap_or_default();
        // A subject that exceeds the size limit yields no identity.
        !proved.is_empty() && self.add_identities(proved).is_ok()
    }

    /// Returns true while the command that opens the session is in flight.
    pub(super) fn is_opening(&self) -> bool {
        self.phase == Phase::Opening
    }

    pub(super) fn on_opening(&mut self) {
        self.phase = Phase::Opening;
    }

    pub(super) fn on_open(&mut self, session: SessionId) {
        self.phase = Phase::Open(session);
    }

    /// Records that a read-only session is open, which only this server knows about.
    pub(super) fn on_open_read_only(&mut self, session: SessionId) {
        self.is_read_only = true;
        self.phase = Phase::Open(session);
    }

    /// Discards all further input.
    pub(super) fn on_closing(&mut self) {
        self.phase = Phase::Closing;
    }

    /// Returns the length of the next request, including its length prefix.
    pub(super) fn announced_request(&self, input: &[u8]) -> Option<usize> {
        self.session()?;
        let announced = i32::from_be_bytes(*input.first_chunk::<LENGTH_BYTES>()?);
        Some(LENGTH_BYTES + usize::try_from(announced).ok()?)
    }

    /// Returns the length of the next request if it exceeds `LONG_REQUEST_BYTES`.
    pub(super) fn long_request(&self, input: &[u8]) -> Option<usize> {
        let bytes = self.announced_request(input);
        bytes.filter(|bytes| *bytes > LENGTH_BYTES + LONG_REQUEST_BYTES)
    }

    /// Returns true if [`Core::next`] needs no more input to make progress: the next request is complete, or its
    /// length is invalid.
    pub(super) fn has_request(&self, input: &[u8]) -> bool {
        let (Some(_), Some((prefix, rest))) = (self.session(), input.split_first_chunk()) else {
            return false;
        };
        match usize::try_from(i32::from_be_bytes(*prefix)) {
            Ok(bytes) => bytes <= rest.len() || bytes > self.settings.frame_bytes_max,
            Err(_) => true,
        }
    }

    /// Consumes requests from the input until one needs a step or `room` is exhausted.
    ///
    /// # Errors
    ///
    /// The client has violated the protocol.
    pub(super) fn next(
        &mut self,
        input: &mut BytesMut,
        room: &mut Room,
        now_us: u64,
    ) -> Result<Option<Step>, Disconnect> {
        match self.phase {
            Phase::Greeting => self.greeting(input),
            Phase::Opening => Ok(None),
            Phase::Open(session) => {
                while room.requests > 0 && room.bytes > 0 {
                    if self.refuses_unread(input, now_us) {
                        break;
                    }
                    let frame = self.codec.next_frame(input);
                    let Some(frame) = frame.map_err(|error| self.on_bad_frame(&REQUEST, &error))?
                    else {
                        break;
                    };
                    room.requests -= 1;
                    room.bytes = room.bytes.saturating_sub(frame.len());
                    let answers = self.replies.len();
                    let step = self.on_request(session, &frame, now_us, room.is_short)?;
                    if step.is_some() {
                        return Ok(step);
                    }
                    // Never leave a client waiting: a request with neither a reply nor a step ends
                    // the connection.
                    if self.replies.len() == answers {
                        return Err(Disconnect::Malformed);
                    }
                    if self.phase == Phase::Closing {
                        input.clear();
                        break;
                    }
                }
                Ok(None)
            }
            Phase::Closing => {
                input.clear();
                Ok(None)
            }
        }
    }

    /// Rejects a long request from its header alone if the client must authenticate first, and ends
    /// the connection. Returns true if it did.
    fn refuses_unread(&mut self, input: &mut BytesMut, since_us: u64) -> bool {
        if self.long_request(input).is_none()
            || self.settings.authentication.lets_in(&self.identities)
        {
            return false;
        }
        let Ok(header) = jute::decode::<RequestHeader>(&input[LENGTH_BYTES..]) else {
            return false;
        };
        self.refuse_without_login(Received {
            xid: header.xid,
            since_us,
            bytes: 0,
            is_short: false,
        });
        input.clear();
        true
    }

    fn refuse_without_login(&mut self, received: Received) {
        self.refuse_finally(
            received,
            ErrorCode::SessionClosedRequireSaslAuth,
            Disconnect::NotAuthenticated,
        );
    }

    fn greeting(&mut self, input: &mut BytesMut) -> Result<Option<Step>, Disconnect> {
        match greeting::next(&self.codec, input) {
            Err(_) if is_tls(input) => Err(Disconnect::UnexpectedTls),
            Err(error) => Err(self.on_bad_frame(&HANDSHAKE, &error)),
            Ok(greeting) => self.on_greeting(greeting),
        }
    }

    fn on_bad_frame(&mut self, limit: &'static Limit, error: &FrameError) -> Disconnect {
        if let FrameError::BadLength {
            announced,
            limit: max,
        } = *error
        {
            self.excess = usize::try_from(announced)
                .ok()
                .map(|size| limit.exceeded(size, max));
        }
        Disconnect::BadFrame
    }

    fn on_greeting(&mut self, greeting: Option<Greeting>) -> Result<Option<Step>, Disconnect> {
        match greeting {
            None => Ok(None),
            Some(Greeting::Word(word, number)) => Ok(Some(Step::Word(word, number))),
            Some(Greeting::Frame(frame)) => {
                self.codec = FrameCodec::new(self.settings.frame_bytes_max);
                // ClickHouse Keeper's handshakes, after which the framing differs.
                if matches!(frame.first_chunk(), Some([0, 0, 0, 11 | 12])) {
                    return Err(Disconnect::KeeperHandshake);
                }
                let connect = ConnectRequest::decode(&frame).map_err(|_| Disconnect::Malformed)?;
                Ok(Some(Step::Connect(connect, frame.len())))
            }
        }
    }

    fn on_request(
        &mut self,
        session: SessionId,
        frame: &[u8],
        since_us: u64,
        is_short: bool,
    ) -> Result<Option<Step>, Disconnect> {
        let header: RequestHeader = jute::decode(frame).map_err(|_| Disconnect::Malformed)?;
        let received = Received {
            xid: header.xid,
            since_us,
            bytes: frame.len(),
            is_short,
        };
        let op = OpCode::from_code(header.op);
        let needs_login = op.is_none_or(|op| entry_point(op).needs != Needs::Nothing);
        if needs_login && !self.settings.authentication.lets_in(&self.identities) {
            self.refuse_without_login(received);
            return Ok(None);
        }
        let Some(op) = op else {
            self.answer(
                received,
                None,
                LocalRequest::Refused(ErrorCode::Unimplemented),
            );
            return Ok(None);
        };
        let request = match Request::decode(op, &frame[HEADER_BYTES..]) {
            Ok(request) => request,
            // As in ZooKeeper, a malformed authentication request gets no response.
            Err(_) if matches!(op, OpCode::Auth | OpCode::Sasl) => {
                return Err(Disconnect::Malformed);
            }
            Err(_) => {
                self.refuse(received, op, ErrorCode::MarshallingError);
                return Ok(None);
            }
        };
        let routed = Routed {
            session,
            received,
            op,
            route: route(request),
        };
        match self.has_limits && gate::is_limited(&routed.route) {
            true => Ok(Some(Step::Check(Box::new(routed)))),
            false => self.dispatch(routed),
        }
    }

    /// Answers a request, or returns the step that leads to its answer.
    pub(super) fn dispatch(&mut self, routed: Routed) -> Result<Option<Step>, Disconnect> {
        let Routed {
            session,
            received,
            op,
            route,
        } = routed;
        match self.is_read_only {
            true => self.without_majority(received, op, route),
            false => self.with_majority(session, received, op, route),
        }
    }

    fn with_majority(
        &mut self,
        session: SessionId,
        received: Received,
        op: OpCode,
        route: Route,
    ) -> Result<Option<Step>, Disconnect> {
        let confirm = |reply, sees_state| {
            Ok(Some(Step::Confirm {
                session,
                reply,
                sees_state,
            }))
        };
        match route {
            Route::Local(request @ LocalRequest::Read { .. })
                if self.settings.linearizable_reads =>
            {
                return confirm(self.reply(received, Some(op), request), true);
            }
            Route::Local(LocalRequest::SetWatches(request)) => {
                self.set_watches(received, op, *request);
            }
            Route::Local(request) => self.answer(received, Some(op), request),
            Route::Log(Write::Reconfig(request)) if self.settings.reconfig_enabled => {
                let reply = self.reply(received, Some(op), LocalRequest::Configuration);
                return Ok(Some(Step::Reconfig { reply, request }));
            }
            Route::Log(write) if self.names_digest_in_vain(&write) => {
                self.refuse(received, op, ErrorCode::InvalidAcl);
            }
            Route::Log(write) if gate::tampers_with_limits(&write, &self.identities) => {
                self.refuse(received, op, ErrorCode::NoAuth);
            }
            Route::Log(write) if gate::stores_invalid_limits(&write, &self.identities) => {
                self.refuse(received, op, ErrorCode::BadArguments);
            }
            Route::Log(mut write) => {
                write.limit_deletes(self.settings.recursive_delete_max);
                let action = Action::Write {
                    session,
                    identities: Arc::clone(&self.identities),
                    write,
                    advances_enabled: false,
                };
                return Ok(Some(Step::Propose {
                    received,
                    op,
                    action,
                    payload_bytes: received.bytes,
                }));
            }
            Route::CloseSession => {
                self.phase = Phase::Closing;
                return Ok(Some(Step::Propose {
                    received,
                    op,
                    action: Action::CloseSession { session },
                    payload_bytes: 0,
                }));
            }
            Route::Barrier(response) => {
                let request = LocalRequest::Known(response);
                return confirm(self.reply(received, Some(op), request), true);
            }
            Route::Touch(response) => {
                let request = LocalRequest::Known(response);
                return confirm(self.reply(received, Some(op), request), false);
            }
            Route::Auth(auth) => return self.authenticate(received, op, &auth),
            Route::Sasl(token) => return Ok(Some(Step::Sasl { received, token })),
            Route::WhoAmI => self.who_am_i(received, op),
        }
        Ok(None)
    }

    /// Serves a request of a read-only session, from this server's local state only.
    fn without_majority(
        &mut self,
        received: Received,
        op: OpCode,
        route: Route,
    ) -> Result<Option<Step>, Disconnect> {
        let request = match route {
            Route::Local(request) => request,
            // There is no leader to report the session's activity to.
            Route::Touch(_) => LocalRequest::Known(Response::Empty),
            Route::Auth(auth) => return self.authenticate(received, op, &auth),
            Route::Sasl(token) => return Ok(Some(Step::Sasl { received, token })),
            Route::WhoAmI => {
                self.who_am_i(received, op);
                return Ok(None);
            }
            Route::CloseSession => {
                self.phase = Phase::Closing;
                LocalRequest::Closed
            }
            Route::Log(_) | Route::Barrier(_) => LocalRequest::Refused(ErrorCode::NotReadOnly),
        };
        self.answer(received, Some(op), request);
        Ok(None)
    }

    /// Queues a request to be answered locally, after all earlier requests.
    fn answer(&mut self, received: Received, op: Option<OpCode>, request: LocalRequest) {
        let reply = self.reply(received, op, request);
        if self.replies.capacity() == 0 {
            // Allocate only one slot at first, as the queue of pending replies does.
            self.replies.reserve_exact(1);
        }
        self.replies.push(reply);
    }

    /// Queues an error response, after the responses to earlier requests.
    pub(super) fn refuse(&mut self, received: Received, op: OpCode, error: ErrorCode) {
        self.answer(received, Some(op), LocalRequest::Refused(error));
    }

    /// Refuses a write with the reply that the log would have given.
    pub(super) fn refuse_write(
        &mut self,
        received: Received,
        op: OpCode,
        reply: Result<Response<'static>, OpError>,
    ) {
        let request = reply.map_or_else(
            |error| LocalRequest::Refused(error.code()),
            LocalRequest::Known,
        );
        self.answer(received, Some(op), request);
    }

    /// Refuses a request that exceeds a limit. A refused `SetWatches` also ends the connection,
    /// because clients ignore its error and would wait for events that never come.
    pub(super) fn refuse_by_limit(&mut self, routed: &Routed, error: ErrorCode) {
        match routed.route {
            Route::Local(LocalRequest::SetWatches(_)) => {
                self.refuse_finally(routed.received, error, Disconnect::TooManyWatches);
            }
            _ => self.refuse(routed.received, routed.op, error),
        }
    }

    fn reply(&self, received: Received, op: Option<OpCode>, request: LocalRequest) -> LocalReply {
        LocalReply {
            is_heavy: request.is_heavy() || request.may_be_large() && received.is_short,
            xid: received.xid,
            op,
            since_us: received.since_us,
            bytes: received.bytes,
            identities: Arc::clone(&self.identities),
            request,
        }
    }

    /// Queues a `SetWatches` request, split into parts so that a long list takes several turns.
    fn set_watches(&mut self, received: Received, op: OpCode, request: SetWatches2) {
        let (parts, last) = split(request);
        // The last part accounts for the size of the whole request.
        let part_of = Received {
            bytes: 0,
            ..received
        };
        for part in parts {
            self.answer(
                part_of,
                Some(op),
                LocalRequest::SetWatchesPart(Box::new(part)),
            );
        }
        self.answer(received, Some(op), LocalRequest::SetWatches(Box::new(last)));
    }

    fn who_am_i(&mut self, received: Received, op: OpCode) {
        let identities = Response::Identities(who_am_i(&self.identities));
        self.answer(received, Some(op), LocalRequest::Known(identities));
    }

    /// Refuses a request, discards all later ones, and ends the connection.
    fn refuse_finally(&mut self, received: Received, error: ErrorCode, reason: Disconnect) {
        self.answer(received, None, LocalRequest::RefusedFinally(error, reason));
        self.phase = Phase::Closing;
    }

    /// Handles an `Auth` request: adds the client's identities, or refuses and ends the connection.
    fn authenticate(
        &mut self,
        received: Received,
        op: OpCode,
        auth: &request::Auth,
    ) -> Result<Option<Step>, Disconnect> {
        let (scheme, credentials) = (auth.scheme.as_deref(), auth.auth.as_deref());
        let credentials = credentials.unwrap_or_default();
        let rules = &self.settings.authentication;
        let proved = rules.prove(scheme, credentials, &self.identities);
        let mut attempt = Attempt {
            scheme: known_scheme(scheme),
            user: None,
            was_guess: false,
            has_failed: false,
            fault: None,
        };
        match proved {
            Ok(Proved {
                identities,
                was_wrong_superuser,
            }) => {
                attempt.was_guess = was_wrong_superuser || identities.iter().any(Id::is_superuser);
                attempt.has_failed = was_wrong_superuser;
                attempt.user = who_am_i(&identities).pop().map(|(_, user)| user);
                match self.add_identities(identities) {
                    Ok(()) => self.answer(received, Some(op), LocalRequest::Known(Response::Empty)),
                    Err(reason) => {
                        attempt.has_failed = true;
                        self.refuse_finally(received, ErrorCode::AuthFailed, reason);
                    }
                }
            }
            Err(Refused::Failed) => {
                attempt.has_failed = true;
                let reason = Disconnect::AuthFailed;
                self.refuse_finally(received, ErrorCode::AuthFailed, reason);
            }
            // A response would keep the client from trying another server.
            Err(Refused::OtherEnsemble) => return Err(Disconnect::OtherEnsemble),
        }
        Ok(Some(Step::Judged(attempt)))
    }

    /// Returns true if `token` is the first one of a Kerberos login.
    pub(super) fn starts_kerberos(&self, token: &[u8]) -> bool {
        self.sasl.starts_kerberos(token)
    }

    /// Processes the next SASL token, and returns the outcome if the exchange has ended. `random`
    /// must be fresh for each call.
    pub(super) fn log_in(
        &mut self,
        received: Received,
        token: &[u8],
        random: &[u8; 24],
        wall_ms: i64,
    ) -> Option<Attempt> {
        let settings = Arc::clone(&self.settings);
        let rules = &settings.authentication;
        let mut attempt = Attempt {
            scheme: "sasl",
            user: None,
            was_guess: true,
            has_failed: true,
            fault: None,
        };
        let evaluated = match (&rules.sasl_users, &settings.kerberos) {
            _ if self.stays_as_nobody => Err(SaslError::Again),
            (_, Some(kerberos)) if self.sasl.is_kerberos(token) => {
                self.sasl.evaluate_kerberos(kerberos, token, wall_ms)
            }
            (None, _) => Err(SaslError::NoUsers),
            (Some(users), _) => self.sasl.evaluate(users, token, random),
        };
        let reason = match evaluated {
            Ok(answer) => {
                let user = answer.user.clone();
                let identities = user.map(|user| rules.sasl_identities(user));
                match self.add_identities(identities.unwrap_or_default()) {
                    Ok(()) => {
                        self.answer_sasl(received, answer.token);
                        attempt.user = Some(answer.user?);
                        attempt.has_failed = false;
                        return Some(attempt);
                    }
                    Err(reason) => reason,
                }
            }
            Err(error) => {
                // As in ZooKeeper, a client always stays connected if no users are configured.
                let may_stay = rules.tolerates_sasl_failures() || error == SaslError::NoUsers;
                attempt.user = error.user();
                attempt.fault = Some(error);
                if may_stay && !self.stays_as_nobody {
                    self.stays_as_nobody = true;
                    self.answer_sasl(received, None);
                    return Some(attempt);
                }
                Disconnect::AuthFailed
            }
        };
        // Use `AuthFailed` even if SASL is required. kazoo does not recognize ZooKeeper's code for
        // that case as the end of a login, and its thread dies.
        let refusal = LocalRequest::RefusedFinally(ErrorCode::AuthFailed, reason);
        self.answer(received, Some(OpCode::Sasl), refusal);
        self.phase = Phase::Closing;
        Some(attempt)
    }

    fn answer_sasl(&mut self, received: Received, token: Option<Vec<u8>>) {
        let answer = Response::Sasl(token.map(Bytes::from));
        self.answer(received, Some(OpCode::Sasl), LocalRequest::Known(answer));
    }

    fn add_identities(&mut self, proved: Vec<Id>) -> Result<(), Disconnect> {
        let mut identities = self.identities.to_vec();
        for id in proved {
            if !identities.contains(&id) {
                identities.push(id);
            }
        }
        let bytes: usize = identities
            .iter()
            .map(|id| id.scheme.len() + id.id.len())
            .sum();
        if identities.len() > IDENTITIES_MAX || bytes > IDENTITIES_BYTES_MAX {
            self.excess = Some(match identities.len() > IDENTITIES_MAX {
                true => IDENTITIES.exceeded(identities.len(), IDENTITIES_MAX),
                false => IDENTITY_BYTES.exceeded(bytes, IDENTITIES_BYTES_MAX),
            });
            return Err(Disconnect::TooManyIdentities);
        }
        self.identities = identities.into();
        Ok(())
    }

    /// Returns true if the write's ACL uses the `digest` scheme although it is disabled here. Peers
    /// may have a different setting, so the check is local.
    fn names_digest_in_vain(&self, write: &Write) -> bool {
        self.settings.authentication.digest_disabled() && write.names_scheme("digest")
    }
}

/// Returns true if the input consists of complete requests only.
pub(super) fn ends_between_requests(mut input: &[u8]) -> bool {
    while let Some((prefix, rest)) = input.split_first_chunk() {
        match rest.get(u32::from_be_bytes(*prefix) as usize..) {
            Some(after) => input = after,
            None => return false,
        }
    }
    input.is_empty()
}

/// Maps the scheme, which is arbitrary client input, to one of a fixed set of names.
fn known_scheme(scheme: Option<&str>) -> &'static str {
    match scheme {
        Some("digest") => "digest",
        Some("sasl") => "sasl",
        Some("x509") => "x509",
        _ => "other",
    }
}

/// Returns true if the input begins with a TLS handshake record.
fn is_tls(input: &[u8]) -> bool {
    const HANDSHAKE: [u8; 2] = [0x16, 3];
    input.starts_with(&HANDSHAKE)
}

/// Returns pairs of scheme and user, without password digests, which would allow impersonation.
fn who_am_i(identities: &[Id]) -> Vec<(String, String)> {
    identities
        .iter()
        .map(|id| {
            let user = match id.scheme.as_str() {
                "digest" => id.id.split(':').next().unwrap_or_default(),
                _ => &id.id,
            };
            (id.scheme.clone(), user.to_owned())
        })
        .collect()
}

/// Splits the watch lists into parts of [`WATCHES_PER_TURN`] paths each, and the remainder.
fn split(mut request: SetWatches2) -> (Vec<SetWatches2>, SetWatches2) {
    let relative_zxid = request.relative_zxid;
    let mut parts = Vec::new();
    let lists: [fn(&mut SetWatches2) -> &mut Vec<String>; 5] = [
        |request| &mut request.data,
        |request| &mut request.exist,
        |request| &mut request.child,
        |request| &mut request.persistent,
        |request| &mut request.persistent_recursive,
    ];
    for list in lists {
        let mut paths = std::mem::take(list(&mut request)).into_iter();
        while paths.len() > WATCHES_PER_TURN {
            let mut part = SetWatches2 {
                relative_zxid,
                data: Vec::new(),
                exist: Vec::new(),
                child: Vec::new(),
                persistent: Vec::new(),
                persistent_recursive: Vec::new(),
            };
            *list(&mut part) = paths.by_ref().take(WATCHES_PER_TURN).collect();
            parts.push(part);
        }
        *list(&mut request) = paths.collect();
    }
    (parts, request)
}

#[cfg(test)]
mod tests;
