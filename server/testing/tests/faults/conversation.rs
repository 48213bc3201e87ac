//! A minimal ZooKeeper client for one connection, which exposes every failure to the test.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use quorate_protocol::frame::{FrameCodec, write_frame};
use quorate_protocol::handshake::{ConnectRequest, ConnectResponse};
use quorate_protocol::request::{Auth, Create, PathOnly, SetWatches, Watched};
use quorate_protocol::{
    AclEntry, ErrorCode, Password, ReplyHeader, Request, RequestHeader, Response, SessionId, Xid,
    Zxid, jute,
};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout};

/// The timeout for a server's response, long enough for any machine.
const SILENCE: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, Debug)]
pub(crate) struct Session {
    pub(crate) id: SessionId,
    password: Password,
}

#[derive(Debug)]
pub(crate) struct Conversation {
    stream: TcpStream,
    input: BytesMut,
    next_xid: i32,
    pub(crate) session: Session,
}

#[derive(Debug)]
pub(crate) struct Reply {
    pub(crate) xid: i32,
    pub(crate) err: i32,
    pub(crate) body: BytesMut,
}

fn broken(error: impl std::fmt::Display) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error.to_string())
}

async fn soon<T>(what: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    let late = |_| io::Error::new(io::ErrorKind::TimedOut, "nothing was heard");
    timeout(SILENCE, what).await.map_err(late)?
}

pub(crate) fn create(path: &str, flags: i32) -> Request {
    Request::Create(Create {
        path: path.to_owned(),
        data: Some(Bytes::from_static(b"data")),
        acl: vec![AclEntry::open()],
        flags,
    })
}

pub(crate) const PERSISTENT: i32 = 0;
pub(crate) const EPHEMERAL: i32 = 1;

async fn read_frame(stream: &mut TcpStream, input: &mut BytesMut) -> io::Result<BytesMut> {
    let codec = FrameCodec::new(1 << 20);
    loop {
        if let Some(frame) = codec.next_frame(input).map_err(broken)? {
            return Ok(frame);
        }
        if soon(stream.read_buf(input)).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
}

/// Retries `attempt` until it succeeds. On an overloaded machine, elections take so long that
/// clients are rejected.
async fn in_time<T>(attempt: impl AsyncFn() -> io::Result<T>) -> T {
    let deadline = Instant::now() + SILENCE;
    loop {
        match attempt().await {
            Ok(done) => return done,
            Err(error) => assert!(Instant::now() < deadline, "{error}"),
        }
        sleep(Duration::from_millis(20)).await;
    }
}

impl Conversation {
    /// Opens a session.
    pub(crate) async fn open(address: SocketAddr) -> io::Result<Self> {
        Self::hello(address, None).await
    }

    /// Opens a session, retrying until the server has a quorum and accepts it.
    pub(crate) async fn open_in_time(address: SocketAddr) -> Self {
        in_time(async || Self::open(address).await).await
    }

    /// Creates a znode, retrying on failure.
    pub(crate) async fn make(address: SocketAddr, path: &str) {
        let make = async || {
            let mut conversation = Self::open(address).await?;
            match conversation.call(&create(path, PERSISTENT)).await? {
                // An earlier attempt may have created it.
                code if code == 0 || code == ErrorCode::NodeExists.code() => Ok(()),
                code => Err(broken(format!("{path} was not created: {code}"))),
            }
        };
        in_time(make).await;
    }

    /// Returns whether a znode exists, retrying on failure.
    pub(crate) async fn look(address: SocketAddr, path: &str) -> bool {
        in_time(async || Self::open(address).await?.has(path).await).await
    }

    /// Resumes the session on a new connection.
    pub(crate) async fn resume(&self, address: SocketAddr) -> io::Result<Self> {
        Self::hello(address, Some(self.session)).await
    }

    async fn hello(address: SocketAddr, session: Option<Session>) -> io::Result<Self> {
        let request = ConnectRequest {
            protocol_version: 0,
            last_zxid_seen: Zxid::ZERO,
            timeout_ms: 30_000,
            session_id: session.map(|session| session.id),
            password: session.map(|session| Bytes::copy_from_slice(session.password.as_bytes())),
            read_only: Some(false),
        };
        let mut frame = BytesMut::new();
        write_frame(&mut frame, |out| request.encode(out)).map_err(broken)?;
        let (mut stream, mut input) = (soon(TcpStream::connect(address)).await?, BytesMut::new());
        stream.set_nodelay(true)?;
        stream.write_all(&frame).await?;
        let answer = read_frame(&mut stream, &mut input).await?;
        let response = ConnectResponse::decode(&answer).map_err(broken)?;
        let id = response.session_id;
        let id = id.ok_or_else(|| broken("the session has expired"))?;
        let password = response.password;
        Ok(Self {
            stream,
            input,
            next_xid: 1,
            session: Session { id, password },
        })
    }

    /// Sends a request; returns its xid.
    pub(crate) async fn send(&mut self, request: &Request) -> io::Result<i32> {
        let xid = match request {
            Request::Ping => -2,
            Request::Auth(_) => -4,
            Request::SetWatches(_) => -8,
            _ => {
                self.next_xid += 1;
                self.next_xid
            }
        };
        let header = RequestHeader {
            xid: Xid(xid),
            op: request.op().code(),
        };
        let mut frame = BytesMut::new();
        let written = write_frame(&mut frame, |out| {
            jute::encode(&header, out)?;
            request.encode(out)
        });
        written.map_err(broken)?;
        self.stream.write_all(&frame).await?;
        Ok(xid)
    }

    /// Returns the next message: a reply, or a notification (xid -1).
    pub(crate) async fn receive(&mut self) -> io::Result<Reply> {
        let frame = read_frame(&mut self.stream, &mut self.input).await?;
        let mut body = &frame[..];
        let header: ReplyHeader = jute::decode_next(&mut body).map_err(broken)?;
        Ok(Reply {
            xid: header.xid.0,
            err: header.err,
            body: body.into(),
        })
    }

    /// Sends a request, expects its reply as the next message, and returns the error code.
    pub(crate) async fn call(&mut self, request: &Request) -> io::Result<i32> {
        let xid = self.send(request).await?;
        let reply = self.receive().await?;
        if reply.xid != xid {
            return Err(broken(format!("xid {}, not {xid}", reply.xid)));
        }
        if reply.err == 0 {
            Response::decode(request.op(), &reply.body).map_err(broken)?;
        }
        Ok(reply.err)
    }

    pub(crate) async fn create(&mut self, path: &str) -> io::Result<()> {
        match self.call(&create(path, PERSISTENT)).await? {
            0 => Ok(()),
            code => Err(broken(format!("{path} was not created: {code}"))),
        }
    }

    /// Returns whether a znode exists, after a `sync`.
    pub(crate) async fn has(&mut self, path: &str) -> io::Result<bool> {
        let path_only = PathOnly {
            path: path.to_owned(),
        };
        assert_eq!(self.call(&Request::Sync(path_only)).await?, 0);
        let code = self.call(&get(path, false)).await?;
        assert!(code == 0 || code == ErrorCode::NoNode.code(), "{code}");
        Ok(code == 0)
    }

    pub(crate) async fn ping(&mut self) -> io::Result<()> {
        self.call(&Request::Ping).await.map(drop)
    }

    /// Waits for the connection to close, and panics on any other outcome.
    pub(crate) async fn assert_cut(&mut self) {
        let heard = self.receive().await;
        let error = heard.expect_err("the connection is cut");
        let other = [io::ErrorKind::TimedOut, io::ErrorKind::InvalidData];
        assert!(!other.contains(&error.kind()), "{error}");
    }
}

pub(crate) fn auth() -> Request {
    Request::Auth(Auth {
        auth_type: 0,
        scheme: Some("digest".to_owned()),
        auth: Some(Bytes::from_static(b"user:secret")),
    })
}

pub(crate) fn set_watches() -> Request {
    Request::SetWatches(SetWatches {
        relative_zxid: Zxid::ZERO,
        data: Vec::new(),
        exist: Vec::new(),
        child: Vec::new(),
    })
}

pub(crate) fn get(path: &str, watch: bool) -> Request {
    let path = path.to_owned();
    Request::GetData(Watched { path, watch })
}
