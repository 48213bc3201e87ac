//! The floor: a baseline server that does only the work that no durable server can avoid.
//!
//! It implements just enough of the protocol for the load generator. Writes use group commit: the
//! server reads the pending requests of all connections, appends them to one log file in a single
//! call, calls fdatasync once, and then replies. It keeps no tree, validates nothing and answers
//! reads with fixed data. Its results are therefore an upper bound for this machine, disk and load
//! generator. It cannot be used to store data.
//!
//! The log is preallocated and reused as a ring, as in servers that recycle their log segments, so
//! no blocks are allocated during a measurement.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;

use anyhow::{Context as _, Result};
use bytes::{BufMut, BytesMut};
use quorate_protocol::frame::{FrameCodec, MAX_FRAME_BYTES_DEFAULT, write_frame};
use quorate_protocol::handshake::{ConnectRequest, ConnectResponse};
use quorate_protocol::{OpCode, Password, ReplyHeader, RequestHeader, SessionId, Stat, Zxid, jute};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};

use crate::load::{Shared, shared};

pub(crate) const LOG_BYTES: u64 = 256 << 20;
const INPUT_BYTES: usize = 64 << 10;

struct Floor {
    log: File,
    log_at: u64,
    /// The size at which the log wraps around.
    log_bytes: u64,
    uncommitted: Vec<u8>,
    data: Vec<u8>,
    zxid: i64,
    sessions: i64,
}

/// Serves until the process is terminated. Every get returns `data_bytes` of data. Group commit
/// requires a single-threaded runtime.
pub(crate) async fn serve(
    listener: TcpListener,
    dir: &Path,
    data_bytes: usize,
    log_bytes: u64,
) -> Result<()> {
    std::fs::create_dir_all(dir)?;
    let log = File::create(dir.join("floor.log")).context("creating a log")?;
    for chunk in 0..log_bytes >> 20 {
        log.write_all_at(&vec![0; 1 << 20], chunk << 20)?;
    }
    log.sync_all()?;
    let floor = shared(Floor {
        log,
        log_at: 0,
        log_bytes,
        uncommitted: Vec::with_capacity(4 << 20),
        data: vec![b'd'; data_bytes],
        zxid: 0,
        sessions: 0,
    });
    loop {
        let (stream, _) = listener.accept().await.context("accepting a connection")?;
        let floor = Arc::clone(&floor);
        tokio::spawn(async move {
            if let Err(error) = serve_client(stream, &floor).await {
                eprintln!("a connection has ended: {error:#}");
            }
        });
    }
}

async fn serve_client(mut stream: TcpStream, floor: &Shared<Floor>) -> Result<()> {
    stream.set_nodelay(true)?;
    let mut input = BytesMut::with_capacity(INPUT_BYTES);
    let mut output = BytesMut::with_capacity(INPUT_BYTES);
    let codec = FrameCodec::new(MAX_FRAME_BYTES_DEFAULT);
    loop {
        input.reserve(INPUT_BYTES / 2);
        if stream.read_buf(&mut input).await? == 0 {
            return Ok(());
        }
        while let Some(frame) = codec.next_frame(&mut input)? {
            floor.lock().answer(&frame, &mut output)?;
        }
        if !floor.lock().uncommitted.is_empty() {
            // Let the other ready connections read first, so that one commit covers them all.
            tokio::task::yield_now().await;
            floor.lock().commit()?;
        }
        stream.write_all(&output).await?;
        output.clear();
    }
}

impl Floor {
    fn answer(&mut self, frame: &[u8], out: &mut BytesMut) -> Result<()> {
        // A connect request starts with protocol version 0 and an 8-byte zxid; no request of ours
        // has xid 0.
        if frame.starts_with(&[0; 4]) {
            return self.open_session(frame, out);
        }
        let mut body = frame;
        let RequestHeader { xid, op } = jute::decode_next(&mut body)?;
        let op = OpCode::from_code(op).context("an operation that is not known")?;
        if matches!(
            op,
            OpCode::Create
                | OpCode::SetData
                | OpCode::Delete
                | OpCode::Multi
                | OpCode::CloseSession
        ) {
            self.append(frame);
            self.zxid += 1;
        }
        let (zxid, err) = (Zxid(self.zxid), 0);
        write_frame(out, |out| {
            jute::encode(&ReplyHeader { xid, zxid, err }, out)?;
            match op {
                // Echo the length-prefixed path at the start of the request body.
                OpCode::Create | OpCode::Sync => {
                    let length = body
                        .first_chunk()
                        .map_or(0, |length| u32::from_be_bytes(*length));
                    out.put_slice(&body[..body.len().min(4 + length as usize)]);
                }
                OpCode::SetData | OpCode::Exists => out.put_slice(&[0; Stat::JUTE_BYTES]),
                OpCode::GetData => {
                    out.put_u32(u32::try_from(self.data.len()).unwrap_or(u32::MAX));
                    out.put_slice(&self.data);
                    out.put_slice(&[0; Stat::JUTE_BYTES]);
                }
                // An empty list.
                OpCode::GetChildren => out.put_i32(0),
                // The end marker of a list of results.
                OpCode::Multi => out.put_slice(&[255, 255, 255, 255, 1, 255, 255, 255, 255]),
                _ => {}
            }
            Ok(())
        })?;
        Ok(())
    }

    fn open_session(&mut self, frame: &[u8], out: &mut BytesMut) -> Result<()> {
        let request = ConnectRequest::decode(frame)?;
        self.sessions += 1;
        let response = ConnectResponse {
            protocol_version: 0,
            timeout_ms: request.timeout_ms,
            session_id: SessionId::new(self.sessions),
            password: Password::default(),
            read_only: request.read_only,
        };
        self.append(frame);
        Ok(write_frame(out, |out| response.encode(out))?)
    }

    fn append(&mut self, frame: &[u8]) {
        let length = u32::try_from(frame.len()).unwrap_or(u32::MAX);
        self.uncommitted.extend_from_slice(&length.to_be_bytes());
        self.uncommitted.extend_from_slice(frame);
    }

    fn commit(&mut self) -> Result<()> {
        if self.uncommitted.is_empty() {
            return Ok(());
        }
        let length = self.uncommitted.len() as u64;
        if self.log_at + length > self.log_bytes {
            self.log_at = 0;
        }
        self.log.write_all_at(&self.uncommitted, self.log_at)?;
        self.log.sync_data()?;
        self.log_at += length;
        self.uncommitted.clear();
        Ok(())
    }
}
