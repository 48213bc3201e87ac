//! Frames: a four-byte big-endian length and that many bytes, in both directions.
//!
//! The size limit (`jute.maxbuffer`) applies to the whole frame, not only to the znode data in it.
//! The stream cannot be resynchronized after a negative or oversized length, so the connection must
//! be closed.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use tokio_util::codec::{Decoder, Encoder};

use crate::jute;

/// The size in bytes of each frame's length prefix.
pub const LENGTH_BYTES: usize = 4;

/// ZooKeeper's default for `jute.maxbuffer`: 0xfffff.
pub const MAX_FRAME_BYTES_DEFAULT: usize = 0xf_ffff;

/// Room that every unfinished frame gets at once. Most frames are smaller.
const READ_AHEAD_BYTES: usize = 16 * 1024;

/// An error from reading or writing frames.
#[derive(Debug, thiserror::Error)]
pub enum FrameError {
    /// The length prefix is negative or exceeds the limit.
    #[error("invalid frame length {announced}: the limit (jute.maxbuffer) is {limit} bytes")]
    BadLength {
        /// The length prefix as received.
        announced: i32,
        /// The codec's frame size limit.
        limit: usize,
    },
    /// An outgoing frame is too large for the length prefix.
    #[error(transparent)]
    Encode(#[from] jute::Error),
    /// An I/O error from the underlying transport.
    #[error(transparent)]
    Io(#[from] std::io::Error),
}

/// A codec that splits a byte stream into frames and adds the length prefix to outgoing ones.
#[derive(Clone, Copy, Debug)]
pub struct FrameCodec {
    max_frame_bytes: usize,
}

impl FrameCodec {
    /// Creates a codec that rejects incoming frames larger than `max_frame_bytes`. As in ZooKeeper,
    /// outgoing frames are not limited.
    pub fn new(max_frame_bytes: usize) -> Self {
        Self { max_frame_bytes }
    }

    /// Removes and returns the next complete frame from `input`, or `None` if more bytes are
    /// needed.
    ///
    /// # Errors
    ///
    /// [`FrameError::BadLength`], after which the stream is unusable.
    pub fn next_frame(&self, input: &mut BytesMut) -> Result<Option<BytesMut>, FrameError> {
        let Some(prefix) = input.first_chunk::<LENGTH_BYTES>() else {
            return Ok(None);
        };
        let announced = i32::from_be_bytes(*prefix);
        let bad_length = FrameError::BadLength {
            announced,
            limit: self.max_frame_bytes,
        };
        let length = match usize::try_from(announced) {
            Ok(length) if length <= self.max_frame_bytes => length,
            _ => return Err(bad_length),
        };
        if input.len() - LENGTH_BYTES < length {
            // Room for the rest of this frame and no more, and no more than has really come: an
            // announced length alone sizes no allocation.
            let missing = LENGTH_BYTES + length - input.len();
            input.reserve(missing.min(input.len().max(READ_AHEAD_BYTES)));
            return Ok(None);
        }
        input.advance(LENGTH_BYTES);
        Ok(Some(input.split_to(length)))
    }
}

impl Decoder for FrameCodec {
    type Item = BytesMut;
    type Error = FrameError;

    fn decode(&mut self, input: &mut BytesMut) -> Result<Option<BytesMut>, FrameError> {
        self.next_frame(input)
    }
}

impl Encoder<Bytes> for FrameCodec {
    type Error = FrameError;

    fn encode(&mut self, body: Bytes, out: &mut BytesMut) -> Result<(), FrameError> {
        write_frame(out, |out| {
            out.put_slice(&body);
            Ok(())
        })?;
        Ok(())
    }
}

/// Appends one frame whose body `write_body` writes in place; its length is filled in afterwards.
///
/// # Errors
///
/// Any error from `write_body`, or [`jute::Error::TooLong`]. On error, `out` is left unchanged.
pub fn write_frame(
    out: &mut BytesMut,
    write_body: impl FnOnce(&mut BytesMut) -> Result<(), jute::Error>,
) -> Result<(), jute::Error> {
    let start = out.len();
    out.put_i32(0);
    let written = write_body(out).and_then(|()| {
        let length = out.len() - start - LENGTH_BYTES;
        i32::try_from(length).map_err(|_| jute::Error::TooLong(length))
    });
    match written {
        Ok(length) => {
            out[start..start + LENGTH_BYTES].copy_from_slice(&length.to_be_bytes());
            Ok(())
        }
        Err(error) => {
            out.truncate(start);
            Err(error)
        }
    }
}
