//! One client connection, as the protocol has it: bytes come in, and [`Step`]s say what to do for them.
//!
//! No I/O, no clock, no tasks: `task.rs` moves the bytes and takes the steps. Requests are read in their
//! order. Those that this server answers by itself are gathered, to be answered together; one that needs
//! the log or a majority is a step of its own, and what was gathered is answered before it.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use quorate_protocol::frame::{FrameCodec, LENGTH_BYTES};
use quorate_protocol::handshake::ConnectRequest;
use quorate_protocol::request::SetWatches2;
use quorate_protocol::{
    ErrorCode, Id, OpCode, Request, RequestHeader, Response, SessionId, Xid, jute, request,
};
use quorate_state::internal::Action;
use quorate_state::{OpError, Write};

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
use crate::system::network::tls::CertificateDer;

/// What one connection may prove itself to be. Each of its writes carries all of it through the log,
/// and each check of a permission compares all of it.
const IDENTITIES_MAX: usize = 32;
const IDENTITIES_BYTES_MAX: usize = 8 * 1024;

/// So many paths of a list of watches are brought back in one turn: about a millisecond's work.
const WATCHES_PER_TURN: usize = 2_000;

/// The length of a request's header on the wire.
const HEADER_BYTES: usize = 8;

/// What the server has to do for a client.
#[derive(Debug)]
pub(super) enum Step {
    /// Answer a four-letter word, which stays in the input, and close.
    Word(Word, Option<i64>),
    /// Open or resume a session. The request had so many bytes.
    Connect(ConnectRequest, usize),
    /// Check a request against the limits, and then pass it to [`Core::dispatch`] or [`Core::refuse`].
    Check(Box<Routed>),
    /// Put a command into the log.
    Propose {
        received: Received,
        op: OpCode,
        action: Action,
        /// About how long the command will be.
        payload_bytes: usize,
    },
    /// Answer once a majority has confirmed that the leader leads, which proves that the session lives.
    Confirm {
        session: SessionId,
        reply: LocalReply,
        /// The reply tells of the state, so what was committed has to be applied first.
        sees_state: bool,
    },
    /// Have the leader change the members, and answer then.
    Reconfig {
        reply: LocalReply,
        request: request::Reconfig,
    },
    /// Have [`Core::log_in`] take a token of SASL, which needs a random number.
    Sasl { received: Received, token: Bytes },
    /// The client has tried to prove who it is: judge events by what it has proved by now.
    Judged(Attempt),
}

/// A request that has been decoded, and not yet acted on.
#[derive(Debug)]
pub(super) struct Routed {
    session: SessionId,
    pub(super) received: Received,
    pub(super) op: OpCode,
    pub(super) route: Route,
}

/// What came of a client's attempt to prove who it is. The answer is among the replies.
#[derive(Debug)]
pub(super) struct Attempt {
    /// `digest`, `sasl`, `x509`, or `other`.
    pub(super) scheme: &'static str,
    /// Whom the client has named, where that is known.
    pub(super) user: Option<String>,
    /// Whether it had to know a secret, so that somebody could try many.
    pub(super) was_guess: bool,
    /// Whether it has proved nothing, or the wrong secret, or too much.
    pub(super) has_failed: bool,
    /// What was wrong with its login.
    pub(super) fault: Option<SaslError>,
}

/// What is known of a request, whatever it asks for.
#[derive(Clone, Copy, Debug)]
pub(super) struct Received {
    pub(super) xid: Xid,
    pub(super) since_us: u64,
    pub(super) bytes: usize,
    /// Whether large replies have to wait for room.
    is_short: bool,
}

/// What a connection has room for.
#[derive(Clone, Copy, Debug)]
pub(super) struct Room {
    pub(super) requests: usize,
    pub(super) bytes: usize,
    /// Whether large replies have to wait.
    pub(super) is_short: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// Nothing has come yet: a four-letter word or a connect request may.
    Greeting,
    /// The session command is in the log's hands; what follows waits in the input.
    Opening,
    Open(SessionId),
    /// The client has asked to close its session; what follows is not looked at.
    Closing,
}

#[derive(Debug)]
pub(super) struct Core {
    settings: Arc<ConnectionSettings>,
    codec: FrameCodec,
    phase: Phase,
    /// What the client has proved; later requests carry it.
    identities: Arc<[Id]>,
    sasl: Exchange,
    /// The client has failed to log in by SASL, and was allowed to stay. That is granted once: some clients, such as
    /// kazoo, take the empty answer that says so for a reason to go on, and would for ever.
    stays_as_nobody: bool,
    /// The session is this server's own, for reading without a majority.
    is_read_only: bool,
    /// Requests that this server answers by itself, in their order, to be answered together.
    pub(super) replies: Vec<LocalReply>,
    /// Operators have set limits, so requests need a [`Step::Check`].
    pub(super) has_limits: bool,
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
        }
    }

    pub(super) fn identities(&self) -> &Arc<[Id]> {
        &self.identities
    }

    /// The session that is open.
    pub(super) fn session(&self) -> Option<SessionId> {
        match self.phase {
            Phase::Open(session) => Some(session),
            _ => None,
        }
    }

    /// Whether the client has said nothing that was understood yet.
    pub(super) fn is_greeting(&self) -> bool {
        self.phase == Phase::Greeting
    }

    /// The client has shown this certificate, which the port trusts. Returns whether it says who the client is.
    pub(super) fn on_certificate(&mut self, certificate: Option<CertificateDer<'static>>) -> bool {
        let rules = &self.settings.authentication;
        let proved = certificate.map(|certificate| rules.certificate_identities(&certificate));
        let proved = proved.unwrap_or_default();
        // A subject of many kilobytes is nobody.
        !proved.is_empty() && self.add_identities(proved).is_ok()
    }

    /// Whether the session command is under way.
    pub(super) fn is_opening(&self) -> bool {
        self.phase == Phase::Opening
    }

    /// The session command is under way.
    pub(super) fn on_opening(&mut self) {
        self.phase = Phase::Opening;
    }

    /// The session is open.
    pub(super) fn on_open(&mut self, session: SessionId) {
        self.phase = Phase::Open(session);
    }

    /// A session is open that only this server knows.
    pub(super) fn on_open_read_only(&mut self, session: SessionId) {
        self.is_read_only = true;
        self.phase = Phase::Open(session);
    }

    /// Nothing more is read.
    pub(super) fn on_closing(&mut self) {
        self.phase = Phase::Closing;
    }

    /// The length of the request that comes next, with its prefix.
    pub(super) fn announced_request(&self, input: &[u8]) -> Option<usize> {
        self.session()?;
        let announced = i32::from_be_bytes(*input.first_chunk::<LENGTH_BYTES>()?);
        Some(LENGTH_BYTES + usize::try_from(announced).ok()?)
    }

    /// The same, if that request is long.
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

    /// Takes requests off the input, up to one that asks for a step, or for as long as there is room.
    ///
    /// # Errors
    ///
    /// The client does not keep to the protocol.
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
                    let Some(frame) = frame.map_err(|_| Disconnect::BadFrame)? else {
                        break;
                    };
                    room.requests -= 1;
                    room.bytes = room.bytes.saturating_sub(frame.len());
                    let answers = self.replies.len();
                    let step = self.on_request(session, &frame, now_us, room.is_short)?;
                    if step.is_some() {
                        return Ok(step);
                    }
                    // Nobody is left to wait: without an answer here, or a step that leads to one, the connection ends.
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

    /// Refuses a long request by its header if the client has yet to log in, and ends the connection.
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
            Err(_) => Err(Disconnect::BadFrame),
            Ok(greeting) => self.on_greeting(greeting),
        }
    }

    fn on_greeting(&mut self, greeting: Option<Greeting>) -> Result<Option<Step>, Disconnect> {
        match greeting {
            None => Ok(None),
            Some(Greeting::Word(word, number)) => Ok(Some(Step::Word(word, number))),
            Some(Greeting::Frame(frame)) => {
                self.codec = FrameCodec::new(self.settings.frame_bytes_max);
                // What follows these is framed in another way.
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
            // A client that cannot even say who it is gets no answer, as in ZooKeeper.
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

    /// Answers without a majority: what only needs this server's copy is given.
    fn without_majority(
        &mut self,
        received: Received,
        op: OpCode,
        route: Route,
    ) -> Result<Option<Step>, Disconnect> {
        let request = match route {
            Route::Local(request) => request,
            // There is no leader who could know.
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

    /// Has this server answer by itself, behind the requests before.
    fn answer(&mut self, received: Received, op: Option<OpCode>, request: LocalRequest) {
        let reply = self.reply(received, op, request);
        if self.replies.capacity() == 0 {
            // As for those that are pending.
            self.replies.reserve_exact(1);
        }
        self.replies.push(reply);
    }

    /// Refuses a request, behind the answers to those before.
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

    /// Refuses a request that exceeds a limit. Clients ignore an error of `SetWatches`, and would wait for events that never
    /// come, so that also ends the connection.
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

    /// A long list takes many turns.
    fn set_watches(&mut self, received: Received, op: OpCode, request: SetWatches2) {
        let (parts, last) = split(request);
        // The last of them counts for all.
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

    /// Refuses a request, and looks at none that comes after it.
    fn refuse_finally(&mut self, received: Received, error: ErrorCode, reason: Disconnect) {
        self.answer(received, None, LocalRequest::RefusedFinally(error, reason));
        self.phase = Phase::Closing;
    }

    /// Adds to what the client has proved, or refuses and ends the connection.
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
            // An answer would keep the client from trying another server.
            Err(Refused::OtherEnsemble) => return Err(Disconnect::OtherEnsemble),
        }
        Ok(Some(Step::Judged(attempt)))
    }

    /// Returns true if `token` is the first one of a Kerberos login.
    pub(super) fn starts_kerberos(&self, token: &[u8]) -> bool {
        self.sasl.starts_kerberos(token)
    }

    /// Takes the next token of SASL. `random` must be new each time. Returns what has come of it at the end of an
    /// exchange.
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
                // As in ZooKeeper, which has no other answer where there are no users.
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
        // Also where SASL is required. ZooKeeper's other code for that is no end of a login to kazoo, whose thread
        // dies of it.
        let refusal = LocalRequest::RefusedFinally(ErrorCode::AuthFailed, reason);
        self.answer(received, Some(OpCode::Sasl), refusal);
        self.phase = Phase::Closing;
        Some(attempt)
    }

    fn answer_sasl(&mut self, received: Received, token: Option<Vec<u8>>) {
        let answer = Response::Sasl(token.map(Bytes::from));
        self.answer(received, Some(OpCode::Sasl), LocalRequest::Known(answer));
    }

    /// Adds to what the client has proved.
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
            return Err(Disconnect::TooManyIdentities);
        }
        self.identities = identities.into();
        Ok(())
    }

    /// Whether an ACL names users of the scheme `digest`, by which nobody can authenticate here. The other servers need not
    /// have the same setting, so they are not asked.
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

/// What a client sends may be anything.
fn known_scheme(scheme: Option<&str>) -> &'static str {
    match scheme {
        Some("digest") => "digest",
        Some("sasl") => "sasl",
        Some("x509") => "x509",
        _ => "other",
    }
}

/// Whether a client begins a TLS handshake.
fn is_tls(input: &[u8]) -> bool {
    const HANDSHAKE: [u8; 2] = [0x16, 3];
    input.starts_with(&HANDSHAKE)
}

/// Pairs of scheme and user, without what would let others impersonate.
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

/// Cuts lists of watches into parts of [`WATCHES_PER_TURN`] paths each, and what is left of them.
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
