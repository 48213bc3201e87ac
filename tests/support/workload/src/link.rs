//! One connection: its handshake, ordered requests and incoming messages.
//!
//! Every request is recorded in the history exactly once. It is recorded with its response or, when
//! the connection ends or is dropped, as unknown, or as not sent if it was not completely written.
//! This module must not validate responses beyond matching them to requests.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::net::SocketAddr;
use std::pin::pin;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use quorate_checker::history::{
    EventKind, Moment, Operation, Outcome, Path, Reply, Request, SessionRecord, SessionStep,
    WatchEvent,
};
use quorate_protocol::frame::{FrameCodec, write_frame};
use quorate_protocol::handshake::{ConnectRequest, ConnectResponse};
use quorate_protocol::{
    OpCode, Password, ReplyHeader, Request as Wire, RequestHeader, Response, SessionId,
    WatcherEvent, Xid, Zxid, jute,
};
use quorate_server::system::network::{Network, ReadHalf, WriteHalf};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{Instant, timeout, timeout_at};

use crate::recorder::Recorder;

/// Larger than any frame that a server is configured to send.
const FRAME_BYTES_MAX: usize = 16 * 1024 * 1024;
/// Data that arrives after a shorter wait is treated as having been buffered already.
const WAITED: Duration = Duration::from_millis(1);
const READ_BYTES: usize = 4096;
const REPLY_HEADER_BYTES: usize = 16;

/// The client and the server of a connection.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Place {
    pub(crate) client: u32,
    pub(crate) server: u64,
    pub(crate) address: SocketAddr,
}

/// The parameters of a connect request.
#[derive(Clone, Debug)]
pub(crate) struct Hello {
    /// The session to resume, and the password to send.
    pub(crate) session: Option<(SessionId, Bytes)>,
    /// The password is deliberately wrong.
    pub(crate) is_lie: bool,
    pub(crate) seen: i64,
    pub(crate) timeout_ms: i32,
}

impl Hello {
    fn session_id(&self) -> Option<SessionId> {
        self.session.as_ref().map(|(id, _)| *id)
    }

    /// Encodes the connect request as a frame.
    pub(crate) fn frame(&self) -> BytesMut {
        let nobodys = || Bytes::from_static(&[0; Password::BYTES]);
        let password = self.session.as_ref().map(|(_, password)| password.clone());
        let request = ConnectRequest {
            protocol_version: 0,
            last_zxid_seen: Zxid(self.seen),
            timeout_ms: self.timeout_ms,
            session_id: self.session_id(),
            password: Some(password.unwrap_or_else(nobodys)),
            read_only: Some(false),
        };
        let mut frame = BytesMut::new();
        let written = write_frame(&mut frame, |out| request.encode(out));
        debug_assert!(written.is_ok(), "a password is no longer than a frame");
        frame
    }

    /// Returns the granted session, or the step to record if the response grants no valid one.
    fn granted(&self, answer: &ConnectResponse) -> Result<Session, SessionStep> {
        let asked = self.session_id();
        match answer.session_id.filter(|_| answer.timeout_ms > 0) {
            None if asked.is_some() => Err(SessionStep::Refused {
                wrong_password: self.is_lie,
            }),
            None => Err(broken("a new session was refused")),
            Some(id) if self.is_lie => {
                Err(broken(format!("{id} was granted for a wrong password")))
            }
            Some(id) if asked.is_some_and(|asked| asked != id) => {
                Err(broken(format!("{asked:?} was asked for, {id} was granted")))
            }
            Some(id) => Ok(Session {
                id,
                password: answer.password,
                timeout_ms: u32::try_from(answer.timeout_ms).unwrap_or(0),
            }),
        }
    }
}

/// A session as the server granted it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Session {
    pub(crate) id: SessionId,
    pub(crate) password: Password,
    pub(crate) timeout_ms: u32,
}

/// The outcome of a handshake.
pub(crate) enum Opening {
    Granted(Box<Link>, Session),
    /// The session has ended, the password was wrong, or the response was invalid.
    Refused,
    /// The server may have received the request.
    Unanswered,
    /// The server cannot have received the request.
    Unreachable,
}

/// An incoming response or event.
#[expect(
    clippy::large_enum_variant,
    reason = "there is one at a time, and nobody keeps it"
)]
pub(crate) enum Heard {
    /// A request, with its outcome.
    Answer(Operation),
    Event(EventKind, Path),
}

/// A request in flight.
struct Pending {
    /// The operation to record if no response arrives.
    operation: Operation,
    xid: Xid,
    op: Option<OpCode>,
    asked: Instant,
    /// The offset in the output stream at which the request ends.
    ends_at: u64,
}

pub(crate) struct Link {
    place: Place,
    number: u32,
    session: i64,
    recorder: Recorder,
    reader: ReadHalf,
    writer: WriteHalf,
    codec: FrameCodec,
    input: BytesMut,
    output: BytesMut,
    /// Total bytes queued for output; `gone` counts those written to the socket.
    queued: u64,
    gone: u64,
    pending: VecDeque<Pending>,
    sequence: u32,
    arrival: u32,
    last_xid: i32,
    /// When data was last received.
    heard_at: Instant,
    /// The last time the server was certainly alive, proven by data that arrived during a wait.
    /// Data that was already buffered may have arrived long before it was read.
    alive: Moment,
    said_at: Instant,
}

impl Link {
    /// Connects, performs the handshake and records its outcome. Not cancel safe: a handshake that
    /// was sent but not recorded would falsify the history.
    pub(crate) async fn open(
        network: &dyn Network,
        place: Place,
        hello: &Hello,
        patience: Duration,
        recorder: &Recorder,
    ) -> Opening {
        let deadline = Instant::now() + patience;
        let connect = timeout_at(deadline, network.connect(place.address));
        let Ok(Ok(stream)) = connect.await else {
            return Opening::Unreachable;
        };
        // A failure only costs performance.
        stream.prepare_for_client().ok();
        let (reader, writer) = stream.into_split();
        let (now, from, output) = (Instant::now(), recorder.now(), hello.frame());
        let mut link = Box::new(Self {
            place,
            number: recorder.connection(),
            session: hello.session_id().map_or(0, SessionId::get),
            recorder: recorder.clone(),
            reader,
            writer,
            codec: FrameCodec::new(FRAME_BYTES_MAX),
            input: BytesMut::new(),
            queued: output.len() as u64,
            output,
            gone: 0,
            pending: VecDeque::new(),
            sequence: 0,
            arrival: 0,
            last_xid: 0,
            heard_at: now,
            alive: from,
            said_at: now,
        });
        let answer = timeout_at(deadline, link.next_frame()).await;
        let granted = match answer {
            Ok(Ok(frame)) => match ConnectResponse::decode(&frame) {
                Ok(answer) => hello.granted(&answer),
                Err(error) => Err(broken(format!("a handshake: {error}"))),
            },
            _ if !link.output.is_empty() => return Opening::Unreachable,
            Ok(Err(step @ SessionStep::Broken { .. })) => Err(step),
            _ => Err(SessionStep::Unanswered {
                resuming: hello.session.is_some() && !hello.is_lie,
            }),
        };
        let session = match granted {
            Ok(session) => session,
            Err(step) => {
                let is_answered = !matches!(step, SessionStep::Unanswered { .. });
                link.note(from, step);
                return match is_answered {
                    true => Opening::Refused,
                    false => Opening::Unanswered,
                };
            }
        };
        link.session = session.id.get();
        let timeout_ms = session.timeout_ms;
        let step = match hello.session {
            Some(_) => SessionStep::Resumed {
                timeout_ms,
                seen: hello.seen,
            },
            None => SessionStep::Opened { timeout_ms },
        };
        link.note(from, step);
        link.alive = recorder.now();
        Opening::Granted(link, session)
    }

    pub(crate) fn server(&self) -> u64 {
        self.place.server
    }

    /// Returns the number of requests in flight.
    pub(crate) fn pending(&self) -> usize {
        self.pending.len()
    }

    /// Returns since when a response has been awaited with no data received, or `None` if no
    /// request is in flight.
    pub(crate) fn silent_since(&self) -> Option<Instant> {
        let oldest = self.pending.front()?;
        Some(oldest.asked.max(self.heard_at))
    }

    /// Returns when the last request was queued.
    pub(crate) fn said_at(&self) -> Instant {
        self.said_at
    }

    /// Queues a request and returns its sequence number. It is written while [`Link::next`] is
    /// awaited.
    pub(crate) fn send(&mut self, request: Request, wire: &Wire) -> u32 {
        let op = wire.op();
        let mut body = BytesMut::new();
        let is_encoded = wire.encode(&mut body).is_ok();
        debug_assert!(is_encoded, "no request is longer than a frame");
        let xid = match op {
            OpCode::Ping => Xid::PING,
            OpCode::Auth => Xid::AUTH,
            OpCode::SetWatches | OpCode::SetWatches2 => Xid::SET_WATCHES,
            _ => {
                self.last_xid = self.last_xid.wrapping_add(1) & i32::MAX;
                Xid(self.last_xid)
            }
        };
        self.send_bytes(request, xid, op.code(), &body)
    }

    /// Like [`Link::send`], with a raw opcode and body that need not form a valid request.
    pub(crate) fn send_bytes(&mut self, request: Request, xid: Xid, op: i32, body: &[u8]) -> u32 {
        let before = self.output.len();
        let written = write_frame(&mut self.output, |out| {
            jute::encode(&RequestHeader { xid, op }, out)?;
            out.extend_from_slice(body);
            Ok(())
        });
        debug_assert!(written.is_ok(), "no request is longer than a frame");
        self.queued += (self.output.len() - before) as u64;
        self.sequence += 1;
        self.said_at = Instant::now();
        let operation = Operation {
            client: self.place.client,
            connection: self.number,
            server: self.place.server,
            session: self.session,
            sequence: self.sequence,
            invoked: self.recorder.now(),
            returned: None,
            arrival: 0,
            request,
            outcome: Outcome::Unknown,
        };
        self.pending.push_back(Pending {
            operation,
            xid,
            op: OpCode::from_code(op),
            asked: self.said_at,
            ends_at: self.queued,
        });
        self.sequence
    }

    /// Writes queued output and returns the next incoming message. Cancel safe.
    ///
    /// # Errors
    ///
    /// Nothing will come any more, for this reason.
    pub(crate) async fn next(&mut self) -> Result<Heard, SessionStep> {
        let frame = self.next_frame().await?;
        self.on_frame(&frame)
    }

    async fn next_frame(&mut self) -> Result<BytesMut, SessionStep> {
        loop {
            match self.codec.next_frame(&mut self.input) {
                Ok(Some(frame)) => return Ok(frame),
                Ok(None) => {}
                Err(error) => return Err(broken(error.to_string())),
            }
            self.input.reserve(READ_BYTES);
            // Elapsed time alone proves no wait: this thread may be preempted while it reads bytes that arrived long ago.
            let mut empty_since = None;
            let reading = poll_fn(|context| {
                // Taken before the poll, because this thread can be paused at any point after it.
                let before = self.recorder.now();
                // An exhausted task budget must not look like an empty socket.
                let read = tokio::task::unconstrained(self.reader.read_buf(&mut self.input));
                let polled = pin!(read).poll(context);
                if polled.is_pending() {
                    empty_since.get_or_insert_with(|| (Instant::now(), before));
                }
                polled
            });
            tokio::select! {
                biased;
                sent = self.writer.write_buf(&mut self.output), if !self.output.is_empty() => {
                    match sent {
                        Ok(bytes @ 1..) => self.gone += bytes as u64,
                        _ => return Err(SessionStep::Lost),
                    }
                }
                read = reading => match read {
                    Ok(1..) => {
                        self.heard_at = Instant::now();
                        if let Some((since, before)) = empty_since
                            && since.elapsed() >= WAITED
                        {
                            self.alive = before;
                        }
                    }
                    _ => return Err(SessionStep::Lost),
                },
            }
        }
    }

    /// Writes queued output for up to `patience`, without reading.
    pub(crate) async fn push(&mut self, patience: Duration) {
        let all = async {
            while !self.output.is_empty() {
                match self.writer.write_buf(&mut self.output).await {
                    Ok(bytes @ 1..) => self.gone += bytes as u64,
                    _ => return,
                }
            }
        };
        // Requests that are still unwritten are recorded as not sent when the link is dropped.
        timeout(patience, all).await.ok();
    }

    fn on_frame(&mut self, frame: &[u8]) -> Result<Heard, SessionStep> {
        let Ok(header) = jute::decode::<ReplyHeader>(frame) else {
            return Err(broken("a frame that is too short for a header"));
        };
        let body = &frame[REPLY_HEADER_BYTES.min(frame.len())..];
        self.arrival += 1;
        let at = self.recorder.now();
        if header.xid == Xid::NOTIFICATION {
            let event: WatcherEvent<'_> =
                jute::decode(body).map_err(|error| broken(format!("an event: {error}")))?;
            let Some(kind) = EventKind::from_code(event.event_type) else {
                return Err(broken("an event of a type that no server sends"));
            };
            let path = Path::from(&*event.path);
            self.recorder.event(WatchEvent {
                client: self.place.client,
                connection: self.number,
                server: self.place.server,
                session: self.session,
                arrival: self.arrival,
                at,
                kind,
                path: Path::clone(&path),
                zxid: (header.zxid != Zxid::NONE).then_some(header.zxid.0),
            });
            return Ok(Heard::Event(kind, path));
        }
        let Some(pending) = self.pending.front_mut() else {
            return Err(broken(format!("an answer to nothing: {header:?}")));
        };
        let request = &pending.operation.request;
        if header.xid != pending.xid {
            let what = format!("{header:?} in place of the answer to {request:?}");
            return Err(broken(what));
        }
        let zxid = header.zxid.0;
        let outcome = match (header.err, pending.op) {
            (0, Some(op)) => match Response::decode(op, body) {
                Ok(response) => Outcome::Done {
                    zxid,
                    reply: Reply::of_wire(response),
                },
                Err(error) => {
                    return Err(broken(format!("the answer to {request:?}: {error}")));
                }
            },
            (0, None) => return Err(broken("an unknown operation was done")),
            (code, _) => Outcome::Refused { zxid, code },
        };
        let answered = Operation {
            returned: Some(at),
            arrival: self.arrival,
            outcome,
            ..pending.operation.clone()
        };
        self.pending.pop_front();
        self.recorder.operation(answered.clone());
        Ok(Heard::Answer(answered))
    }

    fn note(&self, from: Moment, step: SessionStep) {
        self.recorder.session(SessionRecord {
            client: self.place.client,
            connection: self.number,
            server: self.place.server,
            session: self.session,
            from,
            at: self.recorder.now(),
            step,
        });
    }

    /// Records how the connection ended. After closing its session, a link is dropped without this
    /// call.
    pub(crate) fn finish(self: Box<Self>, step: SessionStep) {
        self.note(self.alive, step);
    }
}

impl Drop for Link {
    fn drop(&mut self) {
        for mut pending in std::mem::take(&mut self.pending) {
            // The server cannot have received the whole request.
            if pending.ends_at > self.gone {
                pending.operation.outcome = Outcome::NotSent;
            }
            self.recorder.operation(pending.operation);
        }
    }
}

fn broken(what: impl Into<String>) -> SessionStep {
    SessionStep::Broken { what: what.into() }
}
