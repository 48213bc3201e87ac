//! A simple ZooKeeper session for work outside the main load loop: setup, cleanup, locks, and
//! clients that send one request at a time.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use bytes::{Buf, BytesMut};
use futures_util::stream::{self, StreamExt as _, TryStreamExt as _};
use quorate_protocol::frame::{FrameCodec, LENGTH_BYTES, write_frame};
use quorate_protocol::handshake::{ConnectRequest, ConnectResponse};
use quorate_protocol::multi::MultiResult;
use quorate_protocol::request::PathOnly;
use quorate_protocol::{ErrorCode, OpCode, ReplyHeader, Request, Response, Xid, Zxid, jute};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::timeout;

use crate::error::{WrongAnswer, code_name};
use crate::stream::{Stream, connect};
use crate::workload::{encode_request, unwatched};

/// The requested session timeout, far longer than any connection is idle during a run.
const TIMEOUT_MS: i32 = 30_000;
/// A server that is silent for longer than this is considered stuck.
pub(crate) const SILENCE_MAX: Duration = Duration::from_secs(60);
/// The bytes of requests written before their replies are read. Must stay well below the socket
/// buffer sizes on both sides, or the server and the client could deadlock.
const BATCH_BYTES: usize = 128 << 10;
/// The number of sessions that are opened or closed concurrently.
pub(crate) const AT_ONCE: usize = 64;
/// Larger than any reply in a run. A longer frame indicates a corrupt stream.
const REPLY_BYTES_MAX: usize = 16 << 20;
/// Length, xid, zxid and error code.
pub(crate) const REPLY_HEADER_BYTES: usize = LENGTH_BYTES + 16;

#[derive(Debug)]
pub(crate) struct Session {
    pub(crate) stream: Stream,
    pub(crate) input: BytesMut,
    pub(crate) next_xid: i32,
}

/// Encodes the connect request for a new session.
pub(crate) fn hello(timeout_ms: i32) -> Result<BytesMut> {
    let request = ConnectRequest {
        protocol_version: 0,
        last_zxid_seen: Zxid::ZERO,
        timeout_ms,
        session_id: None,
        password: Some(vec![0; 16].into()),
        read_only: Some(false),
    };
    let mut out = BytesMut::new();
    write_frame(&mut out, |out| request.encode(out))?;
    Ok(out)
}

/// Returns the header and body length of the first reply in `input`, or `None` if that reply is
/// incomplete. Parses in place, because splitting off each reply would slow the measured loop.
pub(crate) fn peek_reply(input: &[u8]) -> Result<Option<(ReplyHeader, usize)>, WrongAnswer> {
    let Some(length) = input.first_chunk::<LENGTH_BYTES>() else {
        return Ok(None);
    };
    // Read as unsigned, a negative length also exceeds the limit.
    let length = u32::from_be_bytes(*length) as usize;
    if length > REPLY_BYTES_MAX {
        return Err(WrongAnswer(format!("a reply announces {length} bytes")));
    }
    let Some(mut frame) = input.get(LENGTH_BYTES..LENGTH_BYTES + length) else {
        return Ok(None);
    };
    let header = jute::decode_next(&mut frame).map_err(|error| WrongAnswer(error.to_string()))?;
    Ok(Some((header, frame.len())))
}

impl Session {
    pub(crate) async fn open(server: SocketAddr) -> Result<Self> {
        let stream = timeout(SILENCE_MAX, connect(server)).await?;
        let stream = stream
            .with_context(|| format!("cannot connect to {server}; is a server running there?"))?;
        let mut session = Self::over(stream, TIMEOUT_MS).await?;
        session.finish_handshake().await?;
        Ok(session)
    }

    /// Opens many sessions, spread evenly over `servers`.
    pub(crate) async fn open_many(servers: &[SocketAddr], count: usize) -> Result<Vec<Self>> {
        let servers = servers.iter().cycle().take(count);
        let sessions = stream::iter(servers).map(|server| Self::open(*server));
        sessions.buffered(AT_ONCE).try_collect().await
    }

    pub(crate) async fn close_many(sessions: Vec<Self>) -> Result<()> {
        let closed = stream::iter(sessions).map(Self::close);
        closed.buffer_unordered(AT_ONCE).try_collect().await
    }

    /// Requests a session with the given timeout on `stream`, without waiting for the response.
    pub(crate) async fn over(stream: Stream, timeout_ms: i32) -> Result<Self> {
        let mut session = Self {
            stream,
            input: BytesMut::new(),
            next_xid: 1,
        };
        session.write(&hello(timeout_ms)?).await?;
        Ok(session)
    }

    pub(crate) async fn finish_handshake(&mut self) -> Result<()> {
        let body = loop {
            match FrameCodec::new(REPLY_BYTES_MAX).next_frame(&mut self.input)? {
                Some(body) => break body,
                None => self.read().await?,
            }
        };
        let response = ConnectResponse::decode(&body)?;
        let opened = response.timeout_ms > 0 && response.session_id.is_some();
        ensure!(opened, "the server refused to open a session");
        Ok(())
    }

    /// Sends a request and returns the error code and body of its reply.
    pub(crate) async fn call(&mut self, request: &Request) -> Result<(i32, BytesMut)> {
        let xid = self.send(request).await?;
        self.reply(xid).await
    }

    /// Sends a request that must succeed, and returns the body of its reply.
    pub(crate) async fn ask(&mut self, request: &Request) -> Result<BytesMut> {
        let xid = self.send(request).await?;
        self.success(xid, request.op()).await
    }

    /// Waits until this server has applied every write that the ensemble had acknowledged.
    pub(crate) async fn sync(&mut self) -> Result<()> {
        let path = "/".to_owned();
        let sync = Request::Sync(PathOnly { path });
        self.ask(&sync).await.map(drop)
    }

    /// Sends the requests in order, in pipelined batches. Every request must succeed.
    pub(crate) async fn pipeline(
        &mut self,
        requests: impl IntoIterator<Item = Request>,
    ) -> Result<()> {
        let mut requests = requests.into_iter().peekable();
        while requests.peek().is_some() {
            let (mut out, mut outstanding) = (BytesMut::new(), Vec::new());
            while out.len() < BATCH_BYTES
                && let Some(request) = requests.next()
            {
                outstanding.push((self.encode(&request, &mut out)?, request.op()));
            }
            self.write(&out).await?;
            for (xid, op) in outstanding {
                self.success(xid, op).await?;
            }
        }
        Ok(())
    }

    /// Returns the names of a znode's children, or an empty list if the znode does not exist.
    pub(crate) async fn children(&mut self, path: &str) -> Result<Vec<String>> {
        let request = Request::GetChildren(unwatched(path.to_owned()));
        match self.call(&request).await? {
            (0, names) => Ok(jute::decode(&names)?),
            _ => Ok(Vec::new()),
        }
    }

    pub(crate) async fn close(mut self) -> Result<()> {
        self.call(&Request::CloseSession).await.map(drop)
    }

    pub(crate) async fn send(&mut self, request: &Request) -> Result<Xid> {
        let mut out = BytesMut::new();
        let xid = self.encode(request, &mut out)?;
        self.write(&out).await?;
        Ok(xid)
    }

    fn encode(&mut self, request: &Request, out: &mut BytesMut) -> Result<Xid> {
        let xid = match request {
            Request::Ping => Xid::PING,
            _ => Xid(self.next_xid),
        };
        self.next_xid = self.next_xid.wrapping_add(1).max(1);
        encode_request(xid, request, out)?;
        Ok(xid)
    }

    /// Reads the reply to `due`, which must be a success, and returns its body.
    async fn success(&mut self, due: Xid, op: OpCode) -> Result<BytesMut> {
        let (mut code, body) = self.reply(due).await?;
        // A failed multi reports its error only in the per-operation results.
        if code == 0
            && op == OpCode::Multi
            && let Response::Multi(results) = Response::decode(op, &body)?
        {
            let errors = results.iter().filter_map(|result| match result {
                MultiResult::Error(error) => error.map(ErrorCode::code),
                _ => None,
            });
            code = errors.into_iter().next().unwrap_or(0);
        }
        ensure!(code == 0, "{op:?} was refused: {}", code_name(code));
        Ok(body)
    }

    /// Reads the next reply or notification, whose xid must be `due`, and returns its error code
    /// and body.
    pub(crate) async fn reply(&mut self, due: Xid) -> Result<(i32, BytesMut)> {
        let (header, body_bytes) = loop {
            match peek_reply(&self.input)? {
                Some(reply) => break reply,
                None => self.read().await?,
            }
        };
        if header.xid != due {
            bail!(WrongAnswer::not_due(header.xid));
        }
        self.input.advance(REPLY_HEADER_BYTES);
        Ok((header.err, self.input.split_to(body_bytes)))
    }

    async fn read(&mut self) -> Result<()> {
        self.input.reserve(16 << 10);
        let read = timeout(SILENCE_MAX, self.stream.read_buf(&mut self.input)).await;
        let read = read.map_err(|_| anyhow!("no reply for {} s", SILENCE_MAX.as_secs()))?;
        let read = read.context("reading a reply")?;
        ensure!(read > 0, "the server closed a connection; its log says why");
        Ok(())
    }

    pub(crate) async fn write(&mut self, bytes: &[u8]) -> Result<()> {
        let written = timeout(SILENCE_MAX, self.stream.write_all(bytes)).await?;
        written.context("sending a request")?;
        // TLS may buffer data that the socket did not accept immediately.
        self.stream.flush().await.context("sending a request")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn peek_reply_returns_only_complete_replies() {
        let header = ReplyHeader {
            xid: Xid(5),
            zxid: Zxid(7),
            err: -101,
        };
        let mut frame = BytesMut::new();
        write_frame(&mut frame, |out| {
            jute::encode(&header, out)?;
            out.extend_from_slice(b"body");
            Ok(())
        })
        .unwrap();
        for cut in 0..frame.len() {
            assert!(peek_reply(&frame[..cut]).unwrap().is_none());
        }
        assert_eq!(peek_reply(&frame).unwrap(), Some((header, 4)));
    }

    #[test]
    fn peek_reply_rejects_invalid_lengths() {
        for length in [-1, 0, 15, i32::MAX] {
            let input = [&length.to_be_bytes()[..], &[0; 40]].concat();
            assert!(peek_reply(&input).is_err(), "length {length}");
        }
    }
}
