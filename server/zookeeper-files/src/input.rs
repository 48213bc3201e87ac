//! A buffered reader of records that keeps a checksum of the consumed bytes.
//!
//! Each record is available as one slice, whatever its length. Memory use grows with the bytes
//! actually read, never with the value of a length field.

use std::io::{self, Read};

use quorate_protocol::jute;
use serde::de::DeserializeOwned;
use simd_adler32::Adler32;

/// Initial buffer size. Most records are far smaller.
const BUFFER: usize = 256 * 1024;

pub(crate) struct Input<R> {
    reader: R,
    buffer: Vec<u8>,
    /// `start..end` is the part of the buffer that has been read but not consumed.
    start: usize,
    end: usize,
    /// The stream offset of `start`.
    position: u64,
    checksum: Adler32,
    /// Length of the buffer prefix that is already included in the checksum.
    summed: usize,
}

/// An error while reading a record.
#[derive(Debug, thiserror::Error)]
pub(crate) enum InputError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("unexpected end of file")]
    Short,
    #[error("{0}")]
    Jute(jute::Error),
}

impl<R: Read> Input<R> {
    pub(crate) fn new(reader: R) -> Self {
        Self {
            reader,
            buffer: vec![0; BUFFER],
            start: 0,
            end: 0,
            position: 0,
            checksum: Adler32::new(),
            summed: 0,
        }
    }

    pub(crate) fn position(&self) -> u64 {
        self.position
    }

    /// Returns the next `count` bytes without consuming them, or fewer at the end of the stream.
    pub(crate) fn peek(&mut self, count: usize) -> io::Result<&[u8]> {
        while self.end - self.start < count {
            if self.end == self.buffer.len() {
                self.make_room();
            }
            match self.reader.read(&mut self.buffer[self.end..]) {
                Ok(0) => break,
                Ok(read) => self.end += read,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        let end = self.end.min(self.start.saturating_add(count));
        Ok(&self.buffer[self.start..end])
    }

    /// Returns exactly `count` bytes without consuming them.
    pub(crate) fn exactly(&mut self, count: usize) -> Result<&[u8], InputError> {
        let bytes = self.peek(count)?;
        if bytes.len() < count {
            return Err(InputError::Short);
        }
        Ok(bytes)
    }

    /// Consumes `count` bytes, which must already be buffered.
    pub(crate) fn take(&mut self, count: usize) {
        debug_assert!(count <= self.end - self.start, "nothing unseen is taken");
        self.start += count;
        self.position += count as u64;
    }

    /// Decodes and consumes one record.
    pub(crate) fn decode<T: DeserializeOwned>(&mut self) -> Result<T, InputError> {
        let mut wanted = 1;
        loop {
            self.exactly(wanted)?;
            // Decode from all buffered bytes, to limit the number of attempts on a long record.
            let bytes = &self.buffer[self.start..self.end];
            let mut rest = bytes;
            match jute::decode_next(&mut rest) {
                Ok(value) => {
                    let taken = bytes.len() - rest.len();
                    self.take(taken);
                    return Ok(value);
                }
                Err(jute::Error::Truncated { needed, left }) => {
                    wanted = bytes.len() + needed.saturating_sub(left).max(1);
                }
                Err(error) => return Err(InputError::Jute(error)),
            }
        }
    }

    /// Returns the checksum of all bytes consumed so far.
    pub(crate) fn checksum(&mut self) -> u32 {
        self.sum_up();
        self.checksum.finish()
    }

    fn sum_up(&mut self) {
        self.checksum.write(&self.buffer[self.summed..self.start]);
        self.summed = self.start;
    }

    /// Moves the unconsumed bytes to the front, or doubles the buffer if they fill it.
    fn make_room(&mut self) {
        self.sum_up();
        if self.start > 0 {
            self.buffer.copy_within(self.start..self.end, 0);
            self.end -= self.start;
            self.start = 0;
            self.summed = 0;
        } else {
            self.buffer.resize(self.buffer.len() * 2, 0);
        }
    }
}
