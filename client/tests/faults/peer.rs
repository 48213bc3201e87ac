//! The server's side of a connection, step by step.

use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use quorate_protocol::frame::{FrameCodec, write_frame};
use quorate_protocol::handshake::{ConnectRequest, ConnectResponse};
use quorate_protocol::{
    ErrorCode, OpCode, Password, ReplyHeader, RequestHeader, SessionId, Stat, Xid, Zxid, jute,
};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

/// The timeout that servers grant, unless a test says otherwise.
pub(crate) const TIMEOUT: Duration = Duration::from_millis(900);
pub(crate) const SESSION: i64 = 7;

/// A client's connection, seen from the server. Everything is `None` once the client is gone.
pub(crate) struct Peer {
    pub(crate) stream: TcpStream,
    pub(crate) input: BytesMut,
}

/// A request.
#[derive(Debug)]
pub(crate) struct Asked {
    pub(crate) xid: Xid,
    pub(crate) op: Option<OpCode>,
    body: Bytes,
}

impl Asked {
    pub(crate) fn decode(mut frame: Bytes) -> Option<Self> {
        let header: RequestHeader = jute::decode(frame.get(..8)?).ok()?;
        let (xid, op) = (header.xid, OpCode::from_code(header.op));
        let body = frame.split_off(8);
        Some(Self { xid, op, body })
    }

    fn path(&self) -> String {
        let length = i32::from_be_bytes(*self.body.first_chunk().unwrap());
        let end = 4 + usize::try_from(length).unwrap();
        String::from_utf8(self.body[4..end].to_vec()).unwrap()
    }
}

impl Peer {
    pub(crate) fn over(stream: TcpStream) -> Self {
        let input = BytesMut::new();
        Self { stream, input }
    }

    async fn frame(&mut self) -> Option<Bytes> {
        let codec = FrameCodec::new(1 << 20);
        loop {
            if let Some(frame) = codec.next_frame(&mut self.input).ok()? {
                return Some(frame.freeze());
            }
            if self.stream.read_buf(&mut self.input).await.ok()? == 0 {
                return None;
            }
        }
    }

    pub(crate) async fn write(&mut self, bytes: &[u8]) -> Option<()> {
        self.stream.write_all(bytes).await.ok()
    }

    /// The first four bytes, which are left in the socket.
    pub(crate) async fn first_word(&mut self) -> Option<[u8; 4]> {
        while self.input.len() < 4 {
            if self.stream.read_buf(&mut self.input).await.ok()? == 0 {
                return None;
            }
        }
        self.input.first_chunk().copied()
    }

    pub(crate) async fn grant(&mut self, session: i64, timeout_ms: i32) -> Option<ConnectRequest> {
        self.grant_as(session, timeout_ms, false).await
    }

    pub(crate) async fn grant_as(
        &mut self,
        session: i64,
        timeout_ms: i32,
        read_only: bool,
    ) -> Option<ConnectRequest> {
        let request = ConnectRequest::decode(&self.frame().await?).ok()?;
        let response = ConnectResponse {
            protocol_version: 0,
            timeout_ms,
            session_id: SessionId::new(session),
            password: Password::default(),
            read_only: Some(read_only),
        };
        let mut out = BytesMut::new();
        write_frame(&mut out, |out| response.encode(out)).unwrap();
        self.write(&out).await?;
        Some(request)
    }

    pub(crate) async fn greet(&mut self) -> Option<ConnectRequest> {
        let timeout_ms = i32::try_from(TIMEOUT.as_millis()).unwrap();
        self.grant(SESSION, timeout_ms).await
    }

    /// The next request that is no ping. Pings are answered.
    pub(crate) async fn asked(&mut self) -> Option<Asked> {
        loop {
            let asked = Asked::decode(self.frame().await?)?;
            if asked.xid != Xid::PING {
                return Some(asked);
            }
            self.answer(&asked).await?;
        }
    }

    pub(crate) async fn answer(&mut self, asked: &Asked) -> Option<()> {
        self.write(&good_reply(asked)).await
    }

    pub(crate) async fn serve_well(mut self) -> Option<()> {
        loop {
            let asked = self.asked().await?;
            self.answer(&asked).await?;
        }
    }

    /// Refuses whatever comes, as a server that wants clients to log in, and closes.
    pub(crate) async fn want_a_login(&mut self) -> Option<()> {
        let asked = Asked::decode(self.frame().await?)?;
        let error = ErrorCode::SessionClosedRequireSaslAuth.code();
        self.write(&reply(asked.xid, error, b"")).await?;
        None
    }

    /// Keeps the connection, and says nothing.
    pub(crate) async fn fall_silent(mut self) -> Option<()> {
        while self.frame().await.is_some() {}
        None
    }
}

pub(crate) fn reply(xid: Xid, err: i32, body: &[u8]) -> BytesMut {
    let mut out = BytesMut::new();
    let zxid = Zxid(if xid == Xid::PING { 0 } else { 100 });
    write_frame(&mut out, |out| {
        jute::encode(&ReplyHeader { xid, zxid, err }, out)?;
        out.put_slice(body);
        Ok(())
    })
    .unwrap();
    out
}

/// A read answers with the path that was asked for, so that answers cannot be mixed up unseen.
pub(crate) fn good_reply(asked: &Asked) -> BytesMut {
    let mut body = BytesMut::new();
    match asked.op {
        Some(OpCode::GetData | OpCode::Create2) => {
            jute::encode(&(asked.path(), Stat::default()), &mut body).unwrap();
        }
        Some(OpCode::SetData | OpCode::Exists) => {
            jute::encode(&Stat::default(), &mut body).unwrap();
        }
        Some(OpCode::GetChildren2) => {
            jute::encode(&(Vec::<String>::new(), Stat::default()), &mut body).unwrap();
        }
        Some(OpCode::Sync) => body.put_slice(&asked.body),
        // One with a question: it proves that the session lives.
        Some(OpCode::Ping) if !asked.body.is_empty() => body.put_i32(1),
        _ => {}
    }
    reply(asked.xid, 0, &body)
}
