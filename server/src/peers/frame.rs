//! Frames: the unit of messages between servers.
//!
//! `length: u32 | kind: u8 | call: u64 | body`, big-endian. The length counts everything after
//! itself, and the body is MessagePack. A response has the call number of its request. Memory is
//! allocated for bytes that have arrived, not for the announced length.
//!
//! TCP's checksum misses some corruption, such as two swapped words, so one CRC-32C follows the
//! length and another follows the body: see [`Framing`].

use std::io;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, LazyLock};

use bytes::{Buf, BufMut, BytesMut};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use crate::storage::log::ENTRY_BYTES_MAX;
use crate::system::log_limit::LogLimit;

use super::traffic::PeerTraffic;

/// The first bytes of every connection, which distinguish a peer from any other client.
const MAGIC: u64 = u64::from_be_bytes(*b"QuPeers\x01");

/// The size of the kind and call fields, which follow the length.
pub(super) const HEAD_BYTES: usize = 1 + 8;
/// The maximum frame size: the largest log entry plus the overhead of a batch.
pub(super) const FRAME_BYTES_MAX: usize = ENTRY_BYTES_MAX + (8 << 20);
/// The maximum frame size until the handshake is complete.
pub(super) const HANDSHAKE_BYTES_MAX: usize = 4 << 10;
/// The maximum size of a response to a request that needs no handshake.
pub(crate) const STATUS_BYTES_MAX: usize = 64 << 10;
/// The maximum number of bytes to allocate in advance for the rest of a frame.
const READ_AHEAD_BYTES: usize = 256 << 10;
/// The minimum allocation for reads, so that a batch of small entries needs few system calls.
const READ_BYTES_MIN: usize = 16 << 10;
/// A read buffer with less free space than this is replaced.
const SPARE_BYTES_MIN: usize = 2 << 10;

const CHECKSUM_BYTES: usize = 4;

/// Where the frames of a connection have their checksum.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Framing {
    /// In the call number, before a version is agreed. Releases before 0.3.0 send 0 there, which is accepted so that they can be
    /// refused with a reason.
    Opening,
    /// In four more bytes at the end of the frame. The length is followed by a checksum of its own, because a reader that
    /// trusted a damaged length would wait for bytes that may never come.
    Checked,
}

impl Framing {
    /// Begins a frame, to which the caller appends its plain form. Returns its start.
    fn begin(self, out: &mut BytesMut) -> usize {
        let start = out.len();
        if self == Self::Checked {
            out.put_u32(0);
        }
        start
    }

    /// Adds the checksums to the frame that was begun at `start` and fills the rest of `out`.
    fn seal(self, out: &mut BytesMut, start: usize) {
        let frame = &mut out[start..];
        match self {
            Self::Opening => {
                let call = opening_checksum(frame[4], &frame[4 + HEAD_BYTES..]);
                frame[5..4 + HEAD_BYTES].copy_from_slice(&call.to_be_bytes());
            }
            Self::Checked => {
                // The last checksum is as long as the length, which does not count itself.
                let length = u32::try_from(frame.len()).expect("the frame is within its limit");
                frame[..4].copy_from_slice(&length.to_be_bytes());
                frame[4..8].copy_from_slice(&length_checksum(length));
                let checksum = crc32c::crc32c(&frame[8..]);
                out.put_u32(checksum);
            }
        }
    }

    /// Verifies a frame that begins with its kind, and removes its trailing checksum. Returns false if the frame is damaged.
    fn open(self, frame: &mut BytesMut) -> bool {
        match self {
            Self::Opening => {
                let expected = opening_checksum(frame[0], &frame[HEAD_BYTES..]);
                let call = &frame[1..HEAD_BYTES];
                call == [0; 8] || call == expected.to_be_bytes()
            }
            Self::Checked => {
                let (rest, checksum) = frame.split_at(frame.len() - CHECKSUM_BYTES);
                let is_intact =
                    rest.len() >= HEAD_BYTES && *checksum == crc32c::crc32c(rest).to_be_bytes();
                frame.truncate(frame.len() - CHECKSUM_BYTES);
                is_intact
            }
        }
    }
}

fn length_checksum(length: u32) -> [u8; CHECKSUM_BYTES] {
    crc32c::crc32c(&length.to_be_bytes()).to_be_bytes()
}

/// Returns the checksum for `Framing::Opening`, which is never 0.
fn opening_checksum(kind: u8, body: &[u8]) -> u64 {
    1 << 32 | u64::from(crc32c::crc32c_append(kind.into(), body))
}

/// The kind of a frame. The numbers are part of the wire format and must not change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Kind {
    Hello = 1,
    Welcome = 2,
    Refused = 3,
    /// The status request of protocol version 1, which is refused. Its response was kind 5.
    Probe = 4,
    Rejoin = 8,
    StatusAsked = 9,
    Status = 10,
    /// The request failed, with the reason as text.
    Failed = 6,
    /// A progress report, the claim of a lane, or a sign that a snapshot or a rejoin is still in progress.
    Busy = 7,

    Append = 16,
    Appended = 17,
    Vote = 18,
    PreVote = 19,
    Voted = 20,
    Transfer = 21,
    Transferred = 22,
    /// An `Append` that gets no response.
    Commit = 23,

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
        Self::Commit,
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
    /// The number of the request; for [`Kind::Forward`], the term; before the handshake, the checksum or 0.
    pub call: u64,
    pub body: BytesMut,
}

impl Frame {
    /// Decodes the message.
    ///
    /// # Errors
    ///
    /// `WireError`: the body is not a valid `T`.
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
/// `WireError`: the frame is too long. Nothing is appended in that case.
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
    let announced = announced_length(out.len() - start - 4)?;
    out[start..start + 4].copy_from_slice(&announced.to_be_bytes());
    Ok(())
}

/// Checks the length of an outgoing frame against the limit.
fn announced_length(length: usize) -> Result<u32, WireError> {
    let limit = FRAME_BYTES_MAX;
    let announced = u32::try_from(length).ok().filter(|_| length <= limit);
    announced.ok_or(WireError::TooLong { length, limit })
}

/// Decodes a message.
///
/// # Errors
///
/// `WireError`: the body is not a valid `T`.
pub fn decode<'a, T: Deserialize<'a>>(body: &'a [u8]) -> Result<T, WireError> {
    Ok(rmp_serde::from_slice(body)?)
}

/// Reads frames from a stream of bytes.
#[derive(Debug)]
pub struct FrameReader<R> {
    io: R,
    buffer: BytesMut,
    limit: usize,
    framing: Framing,
    traffic: Option<Arc<PeerTraffic>>,
    progress: Option<Arc<AtomicU64>>,
    read_bytes: u64,
}

impl<R: AsyncRead + Unpin> FrameReader<R> {
    pub fn new(io: R) -> Self {
        Self {
            io,
            buffer: BytesMut::new(),
            limit: HANDSHAKE_BYTES_MAX,
            framing: Framing::Opening,
            traffic: None,
            progress: None,
            read_bytes: 0,
        }
    }

    /// Counts the bytes that are read from now on.
    pub(super) fn count_in(&mut self, traffic: &Arc<PeerTraffic>) {
        self.traffic = Some(Arc::clone(traffic));
    }

    /// The number of bytes that have arrived since the handshake.
    pub(super) fn read_bytes(&self) -> u64 {
        self.read_bytes
    }

    /// Keeps `gauge` at the number of bytes received so far of the next frame.
    pub(super) fn show_progress_in(&mut self, gauge: &Arc<AtomicU64>) {
        self.progress = Some(Arc::clone(gauge));
    }

    /// The number of bytes that have been received but not yet returned in a frame.
    pub(super) fn buffered(&self) -> usize {
        self.buffer.len()
    }

    fn show_progress(&self) {
        if let Some(gauge) = &self.progress {
            gauge.store(self.buffered() as u64, Relaxed);
        }
    }

    pub fn io(&self) -> &R {
        &self.io
    }

    /// Sets the maximum frame size.
    pub(crate) fn take_up_to(&mut self, bytes: usize) {
        self.limit = bytes;
    }

    /// Switches to the framing of a lane, raises the frame size limit to its maximum, and restarts the count of received bytes.
    pub fn handshake_done(&mut self) {
        self.framing = Framing::Checked;
        (self.limit, self.read_bytes) = (FRAME_BYTES_MAX, self.buffer.len() as u64);
    }

    /// Reads the next frame, or returns `None` at the end of the stream. Cancel safe: partial
    /// frames stay buffered.
    ///
    /// # Errors
    ///
    /// An I/O error, or a `WireError` wrapped in an [`io::Error`].
    pub async fn next(&mut self) -> io::Result<Option<Frame>> {
        loop {
            if let Some(frame) = self.take()? {
                self.show_progress();
                return Ok(Some(frame));
            }
            let missing = self.missing().min(READ_AHEAD_BYTES);
            // A cached log entry keeps its whole buffer alive, so small frames must share one.
            if self.buffer.capacity() - self.buffer.len() < missing.max(SPARE_BYTES_MIN) {
                self.buffer.reserve(missing.max(READ_BYTES_MIN));
            }
            let read = self.io.read_buf(&mut self.buffer).await?;
            self.read_bytes += read as u64;
            if let Some(traffic) = &self.traffic {
                traffic.received_bytes.fetch_add(read as u64, Relaxed);
            }
            if read == 0 {
                if self.buffer.is_empty() {
                    return Ok(None);
                }
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            self.show_progress();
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

    fn announced(&self) -> Option<u32> {
        self.buffer.first_chunk().copied().map(u32::from_be_bytes)
    }

    fn missing(&self) -> usize {
        self.announced().map_or(0, |length| {
            (length as usize).saturating_sub(self.buffer.len() - 4)
        })
    }

    fn take(&mut self) -> io::Result<Option<Frame>> {
        let Some(length) = self.announced() else {
            return Ok(None);
        };
        let checksum_bytes = match self.framing {
            Framing::Checked => match self.buffer.get(4..8) {
                None => return Ok(None),
                Some(checksum) if checksum == length_checksum(length) => CHECKSUM_BYTES,
                Some(_) => return Err(damaged()),
            },
            Framing::Opening => 0,
        };
        let (length, limit) = (length as usize, self.limit + 2 * checksum_bytes);
        if length > limit {
            return Err(WireError::TooLong { length, limit }.into());
        }
        if length < HEAD_BYTES + 2 * checksum_bytes {
            return Err(WireError::TooShort.into());
        }
        if self.buffer.len() < 4 + length {
            return Ok(None);
        }
        self.buffer.advance(4 + checksum_bytes);
        let mut body = self.buffer.split_to(length - checksum_bytes);
        if !self.framing.open(&mut body) {
            return Err(damaged());
        }
        let number = body.get_u8();
        let kind = Kind::of(number).ok_or(WireError::UnknownKind(number))?;
        let call = body.get_u64();
        Ok(Some(Frame { kind, call, body }))
    }
}

/// Logs a failed checksum, and returns the error that closes the connection.
fn damaged() -> io::Error {
    static WARNINGS: LazyLock<LogLimit> = LazyLock::new(LogLimit::default);
    const TEXT: &str = "a message from a peer failed its checksum";
    if let Some(left_out) = WARNINGS.next() {
        tracing::warn!(
            left_out,
            "{TEXT}: reconnecting; check the network and the memory of both servers"
        );
    }
    io::Error::new(io::ErrorKind::InvalidData, TEXT)
}

/// Writes frames to a stream of bytes.
#[derive(Debug)]
pub struct FrameWriter<W> {
    io: W,
    buffer: BytesMut,
    framing: Framing,
    traffic: Option<Arc<PeerTraffic>>,
    written_bytes: u64,
}

impl<W: AsyncWrite + Unpin> FrameWriter<W> {
    pub fn new(io: W) -> Self {
        Self {
            io,
            buffer: BytesMut::new(),
            framing: Framing::Opening,
            traffic: None,
            written_bytes: 0,
        }
    }

    pub(crate) fn io(&self) -> &W {
        &self.io
    }

    /// Switches to the framing of a lane, for the frames that are queued from now on.
    pub fn handshake_done(&mut self) {
        self.framing = Framing::Checked;
    }

    /// Counts the bytes that are written from now on.
    pub(super) fn count_in(&mut self, traffic: &Arc<PeerTraffic>) {
        self.traffic = Some(Arc::clone(traffic));
    }

    /// The number of bytes that were written since [`Self::count_in`], or are still queued.
    pub(super) fn queued_bytes(&self) -> u64 {
        self.written_bytes + self.buffer.len() as u64
    }

    pub(super) fn unsent_bytes(&self) -> usize {
        self.buffer.len()
    }

    /// Queues a frame for the next [`Self::flush`].
    ///
    /// # Errors
    ///
    /// `WireError`: the frame is too long.
    pub fn queue<T: Serialize>(
        &mut self,
        kind: Kind,
        call: u64,
        message: &T,
    ) -> Result<(), WireError> {
        let start = self.framing.begin(&mut self.buffer);
        encode(&mut self.buffer, kind, call, message)
            .inspect_err(|_| self.buffer.truncate(start))?;
        self.framing.seal(&mut self.buffer, start);
        Ok(())
    }

    /// Queues a frame with an encoded message.
    ///
    /// # Errors
    ///
    /// `WireError`: the frame is too long.
    pub fn queue_encoded(&mut self, kind: Kind, call: u64, body: &[u8]) -> Result<(), WireError> {
        let length = announced_length(HEAD_BYTES + body.len())?;
        let start = self.framing.begin(&mut self.buffer);
        self.buffer.put_u32(length);
        self.buffer.put_u8(kind as u8);
        self.buffer.put_u64(call);
        self.buffer.put_slice(body);
        self.framing.seal(&mut self.buffer, start);
        Ok(())
    }

    /// Queues one frame from [`encode`].
    pub(super) fn queue_frame(&mut self, frame: &[u8]) {
        let start = self.framing.begin(&mut self.buffer);
        self.buffer.put_slice(frame);
        self.framing.seal(&mut self.buffer, start);
    }

    pub fn is_empty(&self) -> bool {
        self.buffer.is_empty()
    }

    /// Writes everything that is queued. Cancel safe: the rest stays queued.
    ///
    /// # Errors
    ///
    /// Writing to the connection failed.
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
    /// Writing to the connection failed.
    pub(crate) async fn write_some(&mut self) -> io::Result<()> {
        let written = self.io.write_buf(&mut self.buffer).await?;
        if written == 0 {
            return Err(io::ErrorKind::WriteZero.into());
        }
        if let Some(traffic) = &self.traffic {
            traffic.sent_bytes.fetch_add(written as u64, Relaxed);
            self.written_bytes += written as u64;
        }
        Ok(())
    }

    fn queue_magic(&mut self) {
        self.buffer.put_u64(MAGIC);
    }
}

/// Wraps the two halves of a new connection, with the framing for the handshake.
pub(super) fn opening<R: AsyncRead + Unpin, W: AsyncWrite + Unpin>(
    (reader, writer): (R, W),
) -> (FrameReader<R>, FrameWriter<W>) {
    (FrameReader::new(reader), FrameWriter::new(writer))
}

/// Opens a connection on the dialling side, with the magic number and a first frame.
///
/// # Errors
///
/// Writing to the connection failed.
pub(crate) async fn send_first_frame<W: AsyncWrite + Unpin, T: Serialize>(
    writer: &mut FrameWriter<W>,
    kind: Kind,
    message: &T,
) -> io::Result<()> {
    writer.queue_magic();
    writer.queue(kind, 0, message)?;
    writer.flush().await
}

/// Reads the magic number and the first frame on the accepting side.
///
/// # Errors
///
/// An I/O error, or `WireError::Magic` if the other side is not a peer.
pub async fn read_first_frame<R: AsyncRead + Unpin>(
    reader: &mut FrameReader<R>,
) -> io::Result<Frame> {
    reader.magic().await?;
    reader
        .next()
        .await?
        .ok_or_else(|| io::ErrorKind::UnexpectedEof.into())
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    const BODY: &[u8] = b"\xa8pay=0019";

    fn written(framing: Framing, call: u64) -> Vec<u8> {
        let mut writer = FrameWriter::new(Vec::new());
        writer.framing = framing;
        writer.queue(Kind::Forward, call, &"pay=0019").unwrap();
        writer.buffer.to_vec()
    }

    fn read(framing: Framing, bytes: &[u8]) -> io::Result<Option<(Kind, u64, BytesMut)>> {
        let mut reader = FrameReader::new(bytes);
        reader.framing = framing;
        let frame = reader.next().now_or_never().unwrap()?;
        Ok(frame.map(|frame| (frame.kind, frame.call, frame.body)))
    }

    #[test]
    fn frame_with_a_flipped_bit_or_swapped_words_is_rejected() {
        for (framing, call) in [(Framing::Opening, 0), (Framing::Checked, 7)] {
            let intact = written(framing, call);
            assert_eq!(read(framing, &intact).unwrap().unwrap().2, BODY);
            for bit in 0..intact.len() * 8 {
                let mut bytes = intact.clone();
                bytes[bit / 8] ^= 1 << (bit % 8);
                assert!(read(framing, &bytes).is_err(), "{framing:?}: bit {bit}");
            }
            for at in 0..intact.len() - 3 {
                let mut bytes = intact.clone();
                bytes[at..at + 4].rotate_left(2);
                let is_harmless = bytes == intact || read(framing, &bytes).is_err();
                assert!(is_harmless, "{framing:?}: byte {at}");
            }
        }
    }

    #[test]
    fn small_frames_that_are_kept_share_a_buffer() {
        let bytes = written(Framing::Checked, 7);
        let (mut peer, connection) = tokio::io::duplex(bytes.len());
        let mut reader = FrameReader::new(connection);
        reader.handshake_done();
        let receive = |_| {
            peer.write_all(&bytes).now_or_never().unwrap().unwrap();
            reader.next().now_or_never().unwrap().unwrap().unwrap()
        };
        let kept = Vec::from_iter((0..100).map(receive));
        let address = |index: usize| kept[index].body.as_ptr().addr();
        assert_eq!(address(99).wrapping_sub(address(0)), 99 * bytes.len());
    }

    #[test]
    fn a_damaged_length_is_refused_without_waiting_for_more_bytes() {
        for bit in 0..32 {
            let mut bytes = written(Framing::Checked, 7);
            bytes[bit / 8] ^= 1 << (bit % 8);
            let (mut peer, connection) = tokio::io::duplex(bytes.len());
            peer.write_all(&bytes).now_or_never().unwrap().unwrap();
            let mut reader = FrameReader::new(connection);
            reader.handshake_done();
            let read = reader.next().now_or_never();
            assert!(matches!(read, Some(Err(_))), "bit {bit}: {read:?}");
        }
    }

    #[test]
    fn checked_frame_is_read_and_written_as_in_the_sample() {
        let sample =
            b"\0\0\0\x1a\x33\xdb\xa4\x90\x40\0\0\0\0\0\0\0\x07\xa8pay=0019\xd7\xd6\xb7\x4a";
        assert_eq!(written(Framing::Checked, 7), sample);
        let frame = read(Framing::Checked, sample).unwrap().unwrap();
        assert_eq!(frame, (Kind::Forward, 7, BODY.into()));
    }
}
