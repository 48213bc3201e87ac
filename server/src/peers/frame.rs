//! Frames: the unit of messages between servers.
//!
//! `length: u32 | kind: u8 | call: u64 | body`, big-endian. The length counts everything after
//! itself, and the body is MessagePack. A response has the call number of its request. Memory is
//! allocated for bytes that have arrived, not for the announced length.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use bytes::{Buf, BufMut, BytesMut};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use crate::storage::log::ENTRY_BYTES_MAX;

use super::traffic::PeerTraffic;

/// The first bytes of every connection, which tell a peer from anything else.
const MAGIC: u64 = u64::from_be_bytes(*b"QuPeers\x01");

/// Kind and call, which follow the length.
pub(super) const HEAD_BYTES: usize = 1 + 8;
/// The longest frame: the longest log entry, and room for what a batch adds.
pub(super) const FRAME_BYTES_MAX: usize = ENTRY_BYTES_MAX + (8 << 20);
/// The longest frame before the end of the handshake.
pub(super) const HANDSHAKE_BYTES_MAX: usize = 4 << 10;
/// The longest response that needs no handshake.
pub const STATUS_BYTES_MAX: usize = 64 << 10;
/// Most bytes to allocate ahead for the rest of a frame.
const READ_AHEAD_BYTES: usize = 256 << 10;
/// So that a batch of small entries needs few system calls.
const READ_BYTES_MIN: usize = 16 << 10;

/// The kind of a frame. The numbers are sent, so they must not change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Kind {
    Hello = 1,
    Welcome = 2,
    Refused = 3,
    Probe = 4,
    Probed = 5,
    Rejoin = 8,
    StatusAsked = 9,
    Status = 10,
    /// The request failed, with the reason as text.
    Failed = 6,
    /// The request is still being worked on.
    Busy = 7,

    Append = 16,
    Appended = 17,
    Vote = 18,
    PreVote = 19,
    Voted = 20,
    Transfer = 21,
    Transferred = 22,

    SnapshotBegin = 32,
    SnapshotChunk = 33,
    SnapshotEnd = 34,
    SnapshotTaken = 35,

    Request = 48,
    Response = 49,

    Forward = 64,
    ForwardEnded = 65,
}

impl Kind {
    const ALL: [Self; 25] = [
        Self::Hello,
        Self::Welcome,
        Self::Refused,
        Self::Probe,
        Self::Probed,
        Self::Rejoin,
        Self::StatusAsked,
        Self::Status,
        Self::Failed,
        Self::Busy,
        Self::Append,
        Self::Appended,
        Self::Vote,
        Self::PreVote,
        Self::Voted,
        Self::Transfer,
        Self::Transferred,
        Self::SnapshotBegin,
        Self::SnapshotChunk,
        Self::SnapshotEnd,
        Self::SnapshotTaken,
        Self::Request,
        Self::Response,
        Self::Forward,
        Self::ForwardEnded,
    ];

    /// Whether the message is encoded with field names, so that later versions can add fields. The
    /// fields of the others are fixed by the protocol version.
    fn has_names(self) -> bool {
        matches!(self, Self::StatusAsked | Self::Status | Self::Rejoin)
    }

    /// The kind with this number, if there is one.
    pub fn of(number: u8) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| *kind as u8 == number)
    }
}

/// An invalid message from a peer.
#[derive(Debug, thiserror::Error)]
pub enum WireError {
    #[error("a frame of {length} bytes exceeds the limit of {limit}")]
    TooLong { length: usize, limit: usize },
    #[error("a frame is too short")]
    TooShort,
    #[error("a frame of unknown kind {0}")]
    UnknownKind(u8),
    #[error("unexpected frame of kind {found:?}")]
    Unexpected { found: Kind },
    #[error("the peer is not a Quorate server, or uses an incompatible protocol")]
    Magic,
    #[error("cannot decode a message ({0})")]
    Decode(#[from] rmp_serde::decode::Error),
    #[error("cannot encode a message ({0})")]
    Encode(#[from] rmp_serde::encode::Error),
}

impl From<WireError> for io::Error {
    fn from(error: WireError) -> Self {
        Self::new(io::ErrorKind::InvalidData, error)
    }
}

/// A decoded frame.
#[derive(Debug)]
pub struct Frame {
    pub kind: Kind,
    /// The number of the request.
    pub call: u64,
    pub body: BytesMut,
}

impl Frame {
    /// Decodes the message.
    ///
    /// # Errors
    ///
    /// [`WireError`]: it has another form.
    pub fn decode<T: DeserializeOwned>(&self) -> Result<T, WireError> {
        decode(&self.body)
    }

    /// The error for a frame that is not allowed here.
    pub fn unexpected(&self) -> WireError {
        WireError::Unexpected { found: self.kind }
    }
}

/// Appends a frame to `out`.
///
/// # Errors
///
/// [`WireError`]: it is too long. Then nothing is appended.
pub fn encode<T: Serialize>(
    out: &mut BytesMut,
    kind: Kind,
    call: u64,
    message: &T,
) -> Result<(), WireError> {
    let start = out.len();
    let written = encode_at(out, kind, call, message);
    if written.is_err() {
        out.truncate(start);
    }
    written
}

fn encode_at<T: Serialize>(
    out: &mut BytesMut,
    kind: Kind,
    call: u64,
    message: &T,
) -> Result<(), WireError> {
    let start = out.len();
    out.put_u32(0);
    out.put_u8(kind as u8);
    out.put_u64(call);
    if kind.has_names() {
        message.serialize(&mut rmp_serde::Serializer::new(out.writer()).with_struct_map())?;
    } else {
        message.serialize(&mut rmp_serde::Serializer::new(out.writer()))?;
    }
    let length = out.len() - start - 4;
    let too_long = WireError::TooLong {
        length,
        limit: FRAME_BYTES_MAX,
    };
    if length > FRAME_BYTES_MAX {
        return Err(too_long);
    }
    let announced = u32::try_from(length).map_err(|_| too_long)?;
    out[start..start + 4].copy_from_slice(&announced.to_be_bytes());
    Ok(())
}

/// Decodes a message.
///
/// # Errors
///
/// [`WireError`]: it has another form.
pub fn decode<'a, T: Deserialize<'a>>(body: &'a [u8]) -> Result<T, WireError> {
    Ok(rmp_serde::from_slice(body)?)
}

/// Reads frames from a stream of bytes.
#[derive(Debug)]
pub struct FrameReader<R> {
    io: R,
    buffer: BytesMut,
    limit: usize,
    traffic: Option<Arc<PeerTraffic>>,
}

impl<R: AsyncRead + Unpin> FrameReader<R> {
    pub fn new(io: R) -> Self {
        Self {
            io,
            buffer: BytesMut::new(),
            limit: HANDSHAKE_BYTES_MAX,
            traffic: None,
        }
    }

    /// Counts the bytes that are read from now on.
    pub(super) fn count_in(&mut self, traffic: &Arc<PeerTraffic>) {
        self.traffic = Some(Arc::clone(traffic));
    }

    /// The connection.
    pub fn io(&self) -> &R {
        &self.io
    }

    /// Sets the longest frame.
    pub fn take_up_to(&mut self, bytes: usize) {
        self.limit = bytes;
    }

    /// Allows the longest frames from now on.
    pub fn handshake_done(&mut self) {
        self.limit = FRAME_BYTES_MAX;
    }

    /// The next frame; `None` at the end of the stream. Cancel safe: what was read is kept.
    ///
    /// # Errors
    ///
    /// The connection's, or a [`WireError`] in an [`io::Error`].
    pub async fn next(&mut self) -> io::Result<Option<Frame>> {
        loop {
            if let Some(frame) = self.take()? {
                return Ok(Some(frame));
            }
            let missing = self.missing().min(READ_AHEAD_BYTES);
            self.buffer.reserve(missing.max(READ_BYTES_MIN));
            let read = self.io.read_buf(&mut self.buffer).await?;
            if let Some(traffic) = &self.traffic {
                traffic.received_bytes.fetch_add(read as u64, Relaxed);
            }
            if read == 0 {
                if self.buffer.is_empty() {
                    return Ok(None);
                }
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
    }

    /// Reads the magic number.
    async fn magic(&mut self) -> io::Result<()> {
        if self.io.read_u64().await? == MAGIC {
            Ok(())
        } else {
            Err(WireError::Magic.into())
        }
    }

    fn announced(&self) -> Option<usize> {
        let head = self.buffer.first_chunk::<4>()?;
        Some(u32::from_be_bytes(*head) as usize)
    }

    fn missing(&self) -> usize {
        self.announced()
            .map_or(0, |length| (4 + length).saturating_sub(self.buffer.len()))
    }

    fn take(&mut self) -> Result<Option<Frame>, WireError> {
        let Some(length) = self.announced() else {
            return Ok(None);
        };
        if length > self.limit {
            let limit = self.limit;
            return Err(WireError::TooLong { length, limit });
        }
        if length < HEAD_BYTES {
            return Err(WireError::TooShort);
        }
        if self.buffer.len() < 4 + length {
            return Ok(None);
        }
        self.buffer.advance(4);
        let mut body = self.buffer.split_to(length);
        let number = body.get_u8();
        let kind = Kind::of(number).ok_or(WireError::UnknownKind(number))?;
        let call = body.get_u64();
        Ok(Some(Frame { kind, call, body }))
    }
}

/// Writes frames to a stream of bytes.
#[derive(Debug)]
pub struct FrameWriter<W> {
    io: W,
    buffer: BytesMut,
    traffic: Option<Arc<PeerTraffic>>,
}

impl<W: AsyncWrite + Unpin> FrameWriter<W> {
    pub fn new(io: W) -> Self {
        Self {
            io,
            buffer: BytesMut::new(),
            traffic: None,
        }
    }

    /// Counts the bytes that are written from now on.
    pub(super) fn count_in(&mut self, traffic: &Arc<PeerTraffic>) {
        self.traffic = Some(Arc::clone(traffic));
    }

    /// Queues a frame for the next [`Self::flush`].
    ///
    /// # Errors
    ///
    /// [`WireError`]: it is too long.
    pub fn queue<T: Serialize>(
        &mut self,
        kind: Kind,
        call: u64,
        message: &T,
    ) -> Result<(), WireError> {
        encode(&mut self.buffer, kind, call, message)
    }

    /// Queues a frame with an encoded message.
    ///
    /// # Errors
    ///
    /// [`WireError`]: it is too long.
    pub fn queue_encoded(&mut self, kind: Kind, call: u64, body: &[u8]) -> Result<(), WireError> {
        let length = HEAD_BYTES + body.len();
        let too_long = WireError::TooLong {
            length,
            limit: FRAME_BYTES_MAX,
        };
        if length > FRAME_BYTES_MAX {
            return Err(too_long);
        }
        self.buffer
            .put_u32(u32::try_from(length).map_err(|_| too_long)?);
        self.buffer.put_u8(kind as u8);
        self.buffer.put_u64(call);
        self.buffer.put_slice(body);
        Ok(())
    }

    /// Queues complete frames.
    pub fn queue_raw(&mut self, frames: &[u8]) {
        self.buffer.put_slice(frames);
    }

    pub fn is_empty(&self) -> bool {
        self.buffer.is_empty()
    }

    /// Writes everything that is queued. Cancel safe: the rest stays queued.
    ///
    /// # Errors
    ///
    /// The connection's.
    pub async fn flush(&mut self) -> io::Result<()> {
        while !self.buffer.is_empty() {
            self.write_some().await?;
        }
        Ok(())
    }

    /// Makes one write of queued bytes. Cancel safe.
    ///
    /// # Errors
    ///
    /// The connection's.
    pub async fn write_some(&mut self) -> io::Result<()> {
        let written = self.io.write_buf(&mut self.buffer).await?;
        if written == 0 {
            return Err(io::ErrorKind::WriteZero.into());
        }
        if let Some(traffic) = &self.traffic {
            traffic.sent_bytes.fetch_add(written as u64, Relaxed);
        }
        Ok(())
    }

    fn queue_magic(&mut self) {
        self.buffer.put_u64(MAGIC);
    }
}

/// Opens a connection on the dialling side, with the magic number and a first frame.
///
/// # Errors
///
/// The connection's.
pub async fn send_first_frame<W: AsyncWrite + Unpin, T: Serialize>(
    writer: &mut FrameWriter<W>,
    kind: Kind,
    message: &T,
) -> io::Result<()> {
    writer.queue_magic();
    writer.queue(kind, 0, message)?;
    writer.flush().await
}

/// Reads the magic number and the first frame on the other side.
///
/// # Errors
///
/// The connection's; [`WireError::Magic`] if it is no peer's.
pub async fn read_first_frame<R: AsyncRead + Unpin>(
    reader: &mut FrameReader<R>,
) -> io::Result<Frame> {
    reader.magic().await?;
    reader
        .next()
        .await?
        .ok_or_else(|| io::ErrorKind::UnexpectedEof.into())
}
