//! The stream that snappy-java makes of Snappy's blocks.
//!
//! A header of 16 bytes, then for each block its length in four bytes, the highest first, and the
//! block itself.

use std::io::{self, Read};

/// What the stream begins with; two version numbers of four bytes follow.
pub(super) const MAGIC: [u8; 8] = [0x82, b'S', b'N', b'A', b'P', b'P', b'Y', 0];
const HEADER_BYTES: usize = 16;

/// Snappy makes 64 bytes of no less than three.
const RATIO_MAX: usize = 22;

/// Decompresses the blocks, one after the other.
pub(super) struct Decoder<R> {
    inner: R,
    decoder: snap::raw::Decoder,
    block: Vec<u8>,
    bytes: Vec<u8>,
    /// How much of `bytes` was given away.
    given: usize,
    has_begun: bool,
}

impl<R: Read> Decoder<R> {
    pub(super) fn new(inner: R) -> Self {
        Self {
            inner,
            decoder: snap::raw::Decoder::new(),
            block: Vec::new(),
            bytes: Vec::new(),
            given: 0,
            has_begun: false,
        }
    }

    fn begin(&mut self) -> io::Result<()> {
        let mut header = [0; HEADER_BYTES];
        self.inner.read_exact(&mut header)?;
        if !header.starts_with(&MAGIC) {
            return Err(damaged("invalid Snappy stream header"));
        }
        self.has_begun = true;
        Ok(())
    }

    /// `false` at the end.
    fn next_block(&mut self) -> io::Result<bool> {
        let mut length = Vec::new();
        self.inner.by_ref().take(4).read_to_end(&mut length)?;
        let Ok(length) = <[u8; 4]>::try_from(&*length) else {
            return match length.len() {
                0 => Ok(false),
                _ => Err(io::ErrorKind::UnexpectedEof.into()),
            };
        };
        let length = u32::from_be_bytes(length);
        self.block.clear();
        let read = self
            .inner
            .by_ref()
            .take(length.into())
            .read_to_end(&mut self.block)?;
        if read as u64 != u64::from(length) {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        let bytes = snap::raw::decompress_len(&self.block).map_err(damaged)?;
        if bytes > self.block.len().saturating_mul(RATIO_MAX) {
            return Err(damaged("a Snappy block declares an impossible length"));
        }
        self.bytes.resize(bytes, 0);
        self.given = 0;
        self.decoder
            .decompress(&self.block, &mut self.bytes)
            .map_err(damaged)?;
        Ok(true)
    }
}

impl<R: Read> Read for Decoder<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if !self.has_begun {
            self.begin()?;
        }
        while self.given == self.bytes.len() {
            if !self.next_block()? {
                return Ok(0);
            }
        }
        let read = (&self.bytes[self.given..]).read(buffer)?;
        self.given += read;
        Ok(read)
    }
}

fn damaged(error: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error)
}
