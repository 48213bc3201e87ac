//! A minimal ZooKeeper protocol client for tests, on one blocking connection.
//!
//! The client exposes replies, events and the end of the connection in arrival order. It can
//! pipeline requests and send raw bytes, and never reconnects or retries automatically. A wait
//! longer than [`SILENCE`] is an error, so no test hangs. Records are encoded by the protocol
//! crate, which the interop tests verify independently.

use std::borrow::Cow;
use std::collections::VecDeque;
use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};
use quorate_protocol::frame::{FrameCodec, write_frame};
use quorate_protocol::handshake::{ConnectRequest, ConnectResponse};
use quorate_protocol::multi::MultiOp;
use quorate_protocol::request::{
    AddWatch, Auth, Check, Create, CreateTtl, Delete, PathOnly, SetAcl, SetData, Watched,
};
use quorate_protocol::{
    AclEntry, EventType, OpCode, Password, ReplyHeader, Request, RequestHeader, Response,
    SessionId, Stat, WatcherEvent, Xid, Zxid, jute,
};

/// The default I/O timeout. Far longer than any response takes, even on a busy machine.
pub const SILENCE: Duration = Duration::from_secs(30);

/// Larger than the server's frame limit, because tests request large responses on purpose.
const FRAME_BYTES_MAX: usize = 64 << 20;

/// The credentials needed to resume a session.
#[derive(Clone, Copy, Debug)]
pub struct Session {
    pub id: SessionId,
    pub password: Password,
    /// The timeout that the server granted.
    pub timeout_ms: i32,
}

/// A response to a request.
#[derive(Clone, Debug)]
pub struct Reply {
    pub xid: i32,
    pub zxid: i64,
    /// The body, or the error code.
    pub result: Result<Response<'static>, i32>,
}

/// A watch notification.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    pub zxid: i64,
    pub kind: EventType,
    pub path: String,
}

/// The next thing received on a connection.
#[derive(Clone, Debug)]
pub enum Message {
    Reply(Reply),
    Event(Event),
    /// The connection was closed or reset.
    Closed,
}

/// One connection.
#[derive(Debug)]
pub struct Connection {
    stream: TcpStream,
    input: BytesMut,
    next_xid: i32,
    /// Requests in flight, in send order.
    waiting: VecDeque<(i32, OpCode)>,
    /// Events that came while [`Connection::call`] waited for a reply.
    pub events: VecDeque<Event>,
    session: Option<Session>,
    /// The highest zxid in any reply so far.
    pub last_zxid: i64,
}

impl Connection {
    /// Connects without sending a handshake.
    pub fn dial(address: SocketAddr) -> io::Result<Self> {
        Self::dial_within(address, SILENCE)
    }

    /// Like [`Connection::dial`], with `limit` as the timeout for connecting and all later I/O.
    pub fn dial_within(address: SocketAddr, limit: Duration) -> io::Result<Self> {
        let stream = TcpStream::connect_timeout(&address, limit)?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(limit))?;
        stream.set_write_timeout(Some(limit))?;
        Ok(Self {
            stream,
            input: BytesMut::new(),
            next_xid: 1,
            waiting: VecDeque::new(),
            events: VecDeque::new(),
            session: None,
            last_zxid: 0,
        })
    }

    /// Connects and opens a session.
    pub fn open(address: SocketAddr, timeout_ms: i32) -> io::Result<Self> {
        let mut connection = Self::dial(address)?;
        match connection.handshake(&hello(timeout_ms))? {
            Some(_) if connection.session.is_some() => Ok(connection),
            other => Err(io::Error::other(format!("no new session: {other:?}"))),
        }
    }

    /// Connects and resumes a session. Returns `None` if the server reports it as expired.
    pub fn resume(
        address: SocketAddr,
        session: &Session,
        last_zxid: i64,
    ) -> io::Result<Option<Self>> {
        Self::dial(address)?.resumed(session, last_zxid)
    }

    /// Like [`Connection::resume`], on a connection that has had no handshake yet.
    pub fn resumed(mut self, session: &Session, last_zxid: i64) -> io::Result<Option<Self>> {
        match self.handshake(&hello_again(session, last_zxid))? {
            Some(_) => Ok(self.session.is_some().then_some(self)),
            None => Err(closed()),
        }
    }

    /// Sends a connect request and waits for the response. Returns `None` if the connection closes.
    pub fn handshake(&mut self, request: &ConnectRequest) -> io::Result<Option<ConnectResponse>> {
        self.send_raw(&connect_frame(request))?;
        self.read_welcome()
    }

    /// Waits for the response to a connect request. Returns `None` if the connection closes.
    pub fn read_welcome(&mut self) -> io::Result<Option<ConnectResponse>> {
        let Some(frame) = self.next_frame()? else {
            return Ok(None);
        };
        let response = ConnectResponse::decode(&frame).map_err(invalid)?;
        self.session = response.session_id.map(|id| Session {
            id,
            password: response.password,
            timeout_ms: response.timeout_ms,
        });
        Ok(Some(response))
    }

    /// The session of this connection.
    pub fn session(&self) -> Session {
        self.session.expect("the handshake opened a session")
    }

    /// Sends one request; returns its xid.
    pub fn send(&mut self, request: &Request) -> io::Result<i32> {
        let xid = self.next_xid;
        self.send_all(std::slice::from_ref(request))?;
        Ok(xid)
    }

    /// Sends requests in a single write.
    pub fn send_all(&mut self, requests: &[Request]) -> io::Result<()> {
        let mut bytes = BytesMut::new();
        for request in requests {
            let xid = self.next_xid;
            self.next_xid += 1;
            self.waiting.push_back((xid, request.op()));
            bytes.extend_from_slice(&request_frame(xid, request));
        }
        self.send_raw(&bytes)
    }

    /// Registers a request that was sent as raw bytes, so that its reply can be decoded.
    pub fn expect_reply(&mut self, xid: i32, op: OpCode) {
        self.waiting.push_back((xid, op));
    }

    /// Sends raw bytes.
    pub fn send_raw(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.stream.write_all(bytes)
    }

    /// How many requests have no reply yet.
    pub fn waiting(&self) -> usize {
        self.waiting.len()
    }

    /// Sends a request and waits for its reply; events are kept in [`Connection::events`].
    pub fn call(&mut self, request: &Request) -> io::Result<Reply> {
        let xid = self.send(request)?;
        loop {
            match self.receive()? {
                Message::Reply(reply) if reply.xid == xid || request.op() == OpCode::Ping => {
                    return Ok(reply);
                }
                Message::Reply(_) => {}
                Message::Event(event) => self.events.push_back(event),
                Message::Closed => return Err(closed()),
            }
        }
    }

    /// Like [`Connection::call`], but panics if there is no reply.
    #[track_caller]
    pub fn ask(&mut self, request: &Request) -> Reply {
        let answer = self.call(request);
        answer.unwrap_or_else(|error| panic!("{:?}: {error}", request.op()))
    }

    /// Like [`Connection::ask`], and pings while it waits. Only for Apache ZooKeeper, whose version 3.8.0 can withhold a
    /// reply until the next request arrives (ZOOKEEPER-4537).
    #[track_caller]
    pub fn ask_with_pings(&mut self, request: &Request) -> Reply {
        let deadline = Instant::now() + SILENCE;
        let xid = self.send(request).expect("cannot send");
        self.set_silence(Duration::from_secs(1))
            .expect("cannot set a timeout");
        let reply = loop {
            match self.receive() {
                Ok(Message::Reply(reply)) if reply.xid == xid => break reply,
                Ok(Message::Reply(_)) => {}
                Ok(Message::Event(event)) => self.events.push_back(event),
                Err(error)
                    if error.kind() == io::ErrorKind::WouldBlock && Instant::now() < deadline =>
                {
                    self.send(&Request::Ping).expect("cannot send");
                }
                other => panic!("{:?}: {other:?}", request.op()),
            }
        };
        self.set_silence(SILENCE).expect("cannot set a timeout");
        reply
    }

    /// Pipelines requests and waits for all replies. Panics on any other message.
    #[track_caller]
    pub fn ask_all(&mut self, requests: &[Request]) -> Vec<Reply> {
        let sent = self.send_all(requests);
        sent.unwrap_or_else(|error| panic!("it cannot be sent: {error}"));
        requests.iter().map(|_| self.reply()).collect()
    }

    /// Waits for a reply. Panics on any other message.
    #[track_caller]
    pub fn reply(&mut self) -> Reply {
        match self.receive() {
            Ok(Message::Reply(reply)) => reply,
            other => panic!("in place of a reply: {other:?}"),
        }
    }

    /// Waits for the next event.
    pub fn next_event(&mut self) -> io::Result<Event> {
        if let Some(event) = self.events.pop_front() {
            return Ok(event);
        }
        loop {
            match self.receive()? {
                Message::Event(event) => return Ok(event),
                Message::Reply(_) => {}
                Message::Closed => return Err(closed()),
            }
        }
    }

    /// Waits for the next message. A reply out of request order is an error.
    pub fn receive(&mut self) -> io::Result<Message> {
        let Some(frame) = self.next_frame()? else {
            return Ok(Message::Closed);
        };
        let mut body: &[u8] = &frame;
        let header: ReplyHeader = jute::decode_next(&mut body).map_err(invalid)?;
        if header.xid == Xid::NOTIFICATION {
            let event: WatcherEvent<'_> = jute::decode(body).map_err(invalid)?;
            let kind = EventType::from_code(event.event_type)
                .ok_or_else(|| invalid(format!("event type {}", event.event_type)))?;
            return Ok(Message::Event(Event {
                zxid: header.zxid.0,
                kind,
                path: event.path.into_owned(),
            }));
        }
        let Some((xid, op)) = self.waiting.pop_front() else {
            return Err(invalid(format!("a reply nobody asked for: {header:?}")));
        };
        let expected = if op == OpCode::Ping { Xid::PING.0 } else { xid };
        if header.xid.0 != expected {
            let what = format!("the reply to {expected} ({op:?}) was due, this came: {header:?}");
            return Err(invalid(what));
        }
        self.last_zxid = self.last_zxid.max(header.zxid.0);
        let result = match header.err {
            0 => Ok(Response::decode(op, body).map_err(invalid)?),
            code => Err(code),
        };
        Ok(Message::Reply(Reply {
            xid: header.xid.0,
            zxid: header.zxid.0,
            result,
        }))
    }

    /// Waits for the next frame. Returns `None` once the connection is closed.
    pub fn next_frame(&mut self) -> io::Result<Option<BytesMut>> {
        let codec = FrameCodec::new(FRAME_BYTES_MAX);
        let mut buffer = [0; 64 * 1024];
        loop {
            if let Some(frame) = codec.next_frame(&mut self.input).map_err(invalid)? {
                return Ok(Some(frame));
            }
            match self.stream.read(&mut buffer) {
                Ok(0) => return Ok(None),
                Ok(count) => self.input.extend_from_slice(&buffer[..count]),
                Err(error) if is_closed(&error) => return Ok(None),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
    }

    /// Reads until the connection closes and returns the messages received.
    pub fn read_to_close(&mut self) -> io::Result<Vec<Message>> {
        let mut messages = Vec::new();
        loop {
            match self.receive()? {
                Message::Closed => return Ok(messages),
                message => messages.push(message),
            }
        }
    }

    /// Sets the read timeout, which defaults to [`SILENCE`].
    pub fn set_silence(&self, limit: Duration) -> io::Result<()> {
        self.stream.set_read_timeout(Some(limit))
    }

    /// Shuts down the write half of the connection.
    pub fn shutdown_write(&self) {
        // This fails if the connection is already closed, which is harmless.
        let _ = self.stream.shutdown(Shutdown::Write);
    }
}

/// Returns true if `error` is a timeout; see [`Connection::set_silence`].
pub fn is_silence(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut
    )
}

/// Returns true if `error` means that the peer closed the connection.
pub fn is_closed(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::ConnectionReset
            | io::ErrorKind::ConnectionAborted
            | io::ErrorKind::BrokenPipe
            | io::ErrorKind::NotConnected
            | io::ErrorKind::UnexpectedEof
    )
}

fn closed() -> io::Error {
    io::Error::new(io::ErrorKind::UnexpectedEof, "the server closed")
}

fn invalid(error: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error)
}

/// A request for a new session, in the form current clients send.
pub fn hello(timeout_ms: i32) -> ConnectRequest {
    ConnectRequest {
        protocol_version: 0,
        last_zxid_seen: Zxid::ZERO,
        timeout_ms,
        session_id: None,
        password: Some(Bytes::from_static(&[0; 16])),
        read_only: Some(false),
    }
}

/// A request to resume a session.
pub fn hello_again(session: &Session, last_zxid: i64) -> ConnectRequest {
    ConnectRequest {
        session_id: Some(session.id),
        password: Some(Bytes::copy_from_slice(session.password.as_bytes())),
        last_zxid_seen: Zxid(last_zxid),
        ..hello(session.timeout_ms)
    }
}

/// The frame of a connect request.
pub fn connect_frame(request: &ConnectRequest) -> BytesMut {
    let mut bytes = BytesMut::new();
    write_frame(&mut bytes, |out| request.encode(out)).expect("a test's request is short");
    bytes
}

/// The frame of a request.
pub fn request_frame(xid: i32, request: &Request) -> BytesMut {
    let mut bytes = BytesMut::new();
    write_frame(&mut bytes, |out| {
        let header = RequestHeader {
            xid: Xid(xid),
            op: request.op().code(),
        };
        jute::encode(&header, out)?;
        request.encode(out)
    })
    .expect("a test's request is short");
    bytes
}

/// Flags of [`create`].
pub const PERSISTENT: i32 = 0;
pub const EPHEMERAL: i32 = 1;
pub const SEQUENTIAL: i32 = 2;

pub fn create_record(path: &str, data: &[u8], flags: i32) -> Create {
    Create {
        path: path.to_owned(),
        data: Some(Bytes::copy_from_slice(data)),
        acl: vec![AclEntry::open()],
        flags,
    }
}

pub fn create(path: &str, data: &[u8], flags: i32) -> Request {
    Request::Create(create_record(path, data, flags))
}

pub fn set_record(path: &str, data: &[u8], version: i32) -> SetData {
    SetData {
        path: path.to_owned(),
        data: Some(Bytes::copy_from_slice(data)),
        version,
    }
}

pub fn set_data(path: &str, data: &[u8], version: i32) -> Request {
    Request::SetData(set_record(path, data, version))
}

pub fn delete_record(path: &str, version: i32) -> Delete {
    Delete {
        path: path.to_owned(),
        version,
    }
}

pub fn delete(path: &str, version: i32) -> Request {
    Request::Delete(delete_record(path, version))
}

pub fn set_acl(path: &str, acl: Vec<AclEntry>) -> Request {
    Request::SetAcl(SetAcl {
        path: path.to_owned(),
        acl,
        version: -1,
    })
}

/// Builds a TTL create. `flags` is 5, or 6 for a sequential znode.
pub fn create_ttl(path: &str, data: &[u8], flags: i32) -> CreateTtl {
    CreateTtl {
        path: path.to_owned(),
        data: Some(Bytes::copy_from_slice(data)),
        acl: vec![AclEntry::open()],
        flags,
        ttl_ms: 3_600_000,
    }
}

pub fn check(path: &str, version: i32) -> MultiOp {
    MultiOp::Check(Check {
        path: path.to_owned(),
        version,
    })
}

fn watched(path: &str, watch: bool) -> Watched {
    Watched {
        path: path.to_owned(),
        watch,
    }
}

pub fn exists(path: &str, watch: bool) -> Request {
    Request::Exists(watched(path, watch))
}

pub fn get_data(path: &str, watch: bool) -> Request {
    Request::GetData(watched(path, watch))
}

pub fn get_children(path: &str, watch: bool) -> Request {
    Request::GetChildren2(watched(path, watch))
}

pub fn sync(path: &str) -> Request {
    Request::Sync(PathOnly {
        path: path.to_owned(),
    })
}

/// A digest authentication request; `proof` is `user:password`.
pub fn authenticate(proof: &str) -> Request {
    Request::Auth(Auth {
        auth_type: 0,
        scheme: Some("digest".to_owned()),
        auth: Some(Bytes::copy_from_slice(proof.as_bytes())),
    })
}

/// A request for a persistent watch, which covers all descendants if `recursive`.
pub fn add_watch(path: &str, recursive: bool) -> Request {
    Request::AddWatch(AddWatch {
        path: path.to_owned(),
        mode: i32::from(recursive),
    })
}

impl Reply {
    /// The stat in a successful reply.
    pub fn stat(&self) -> Option<Stat> {
        match &self.result {
            Ok(
                Response::Stat(stat)
                | Response::PathStat { stat, .. }
                | Response::Data { stat, .. }
                | Response::Children { stat, .. },
            ) => Some(*stat),
            _ => None,
        }
    }

    /// The data in a successful reply.
    pub fn data(&self) -> Option<&[u8]> {
        match &self.result {
            Ok(Response::Data { data, .. }) => data.as_deref(),
            _ => None,
        }
    }

    /// The path in a successful reply.
    pub fn path(&self) -> Option<&str> {
        match &self.result {
            Ok(Response::Path(path) | Response::PathStat { path, .. }) => Some(path),
            _ => None,
        }
    }

    /// The child names in a successful reply.
    pub fn children(&self) -> Option<&[Cow<'static, str>]> {
        match &self.result {
            Ok(Response::Children { children, .. } | Response::Strings(children)) => Some(children),
            _ => None,
        }
    }

    /// The error code, or 0 on success.
    pub fn code(&self) -> i32 {
        self.result.as_ref().err().copied().unwrap_or(0)
    }
}
