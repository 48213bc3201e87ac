//! Lets in clients whose `:authority` is none.
//!
//! etcd's client for Go sends `http://host:2379` in 3.4, and `#initially=[…]` in 3.5.0. The HTTP/2 library resets such
//! requests, and has no switch for it. Nothing here asks for the authority, so it is overwritten as it is read, in
//! place. It becomes no longer than it was, so the server's table of headers has at least what the client's has.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, ReadBuf};

/// How HTTP/2 begins.
pub(crate) const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// RFC 9113, 4.1 and 6.2.
const HEAD_BYTES: usize = 9;
const HEADERS: u8 = 1;
const PADDED_OR_PRIORITY: u8 = 0x28;
/// RFC 7541: in the static table the authority is first, and the other pseudo-headers of requests follow.
const AUTHORITY: u8 = 1;
const LAST_PSEUDO_HEADER: u8 = 7;

/// What a client sends. What is not understood passes as it is.
pub(crate) struct AnyAuthority<R> {
    reader: R,
    /// `None` unless it speaks HTTP/2.
    frames: Option<Frames>,
}

pub(crate) struct Frames {
    head: Vec<u8>,
    /// Bytes of the present frame.
    left: usize,
    next: Next,
    is_authority: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Next {
    /// The rest of the frame, which is of no interest.
    Rest,
    Field,
    LongIndex,
    Length,
    LongLength {
        length: usize,
        shift: u32,
    },
    Value {
        left: usize,
    },
}

impl<R> AnyAuthority<R> {
    pub(crate) fn new(reader: R, is_http2: bool) -> Self {
        let frames = is_http2.then(Frames::new);
        Self { reader, frames }
    }
}

impl<R: AsyncRead + Unpin> AsyncRead for AnyAuthority<R> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = into.filled().len();
        ready!(Pin::new(&mut self.reader).poll_read(context, into))?;
        if let Some(frames) = &mut self.frames {
            frames.pass(&mut into.filled_mut()[before..]);
        }
        Poll::Ready(Ok(()))
    }
}

impl Frames {
    pub(crate) fn new() -> Self {
        Self {
            head: Vec::with_capacity(HEAD_BYTES),
            left: PREFACE.len(),
            next: Next::Rest,
            is_authority: false,
        }
    }

    pub(crate) fn pass(&mut self, bytes: &mut [u8]) {
        let mut at = 0;
        while let Some(byte) = bytes.get_mut(at) {
            if self.left == 0 {
                self.take_head(*byte);
                at += 1;
            } else if self.next == Next::Rest {
                let passed = self.left.min(bytes.len() - at);
                (at, self.left) = (at + passed, self.left - passed);
            } else {
                self.next = self.take_header(byte);
                (at, self.left) = (at + 1, self.left - 1);
            }
        }
    }

    fn take_head(&mut self, byte: u8) {
        self.head.push(byte);
        if let [high, middle, low, kind, flags, _, _, _, _] = self.head[..] {
            self.left = u32::from_be_bytes([0, high, middle, low]) as usize;
            self.next = if kind == HEADERS && flags & PADDED_OR_PRIORITY == 0 {
                Next::Field
            } else {
                Next::Rest
            };
            self.head.clear();
        }
    }

    fn take_header(&mut self, byte: &mut u8) -> Next {
        let (has_high_bit, low_bits) = (*byte >= 0x80, usize::from(*byte & 0x7f));
        let value = |left| {
            if left == 0 {
                Next::Field
            } else {
                Next::Value { left }
            }
        };
        match self.next {
            // An index, or a new size of the table.
            Next::Field if matches!(*byte, 0xff | 0x3f) => Next::LongIndex,
            Next::Field if matches!(*byte, 0x80.. | 0x20..0x40) => Next::Field,
            Next::Field => {
                let name = *byte & if *byte >= 0x40 { 0x3f } else { 0x0f };
                self.is_authority = name == AUTHORITY;
                if (AUTHORITY..=LAST_PSEUDO_HEADER).contains(&name) {
                    Next::Length
                } else {
                    Next::Rest
                }
            }
            Next::LongIndex if has_high_bit => Next::LongIndex,
            Next::LongIndex => Next::Field,
            Next::Length => {
                if self.is_authority {
                    // No longer in Huffman's code.
                    *byte &= 0x7f;
                }
                if low_bits == 0x7f {
                    Next::LongLength {
                        length: low_bits,
                        shift: 0,
                    }
                } else {
                    value(low_bits)
                }
            }
            Next::LongLength {
                length,
                shift: shift @ ..=14,
            } => match length + (low_bits << shift) {
                length if has_high_bit => Next::LongLength {
                    length,
                    shift: shift + 7,
                },
                length => value(length),
            },
            Next::Value { left } => {
                if self.is_authority {
                    *byte = b'x';
                }
                value(left - 1)
            }
            Next::LongLength { .. } | Next::Rest => Next::Rest,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn frame(kind: u8, payload: &[u8]) -> Vec<u8> {
        let [_, length @ ..] = u32::try_from(payload.len()).unwrap().to_be_bytes();
        [&length[..], &[kind, 4, 0, 0, 0, 1], payload].concat()
    }

    /// A method, a path, a long index, the authority, another header; and the same bytes as data.
    fn connection(authority: &[u8], in_data: &[u8]) -> Vec<u8> {
        let block = |authority: &[u8]| {
            [
                b"\x83\x44\x02\x41\x01\xff\x81\x01\x41",
                authority,
                b"\x40\x01a\x01b",
            ]
            .concat()
        };
        let (headers, data) = (frame(HEADERS, &block(authority)), frame(0, &block(in_data)));
        [PREFACE, &frame(4, &[]), &headers, &data, &headers].concat()
    }

    #[test]
    fn the_authority_and_nothing_else_is_overwritten_however_the_bytes_arrive() {
        let long = |first: u8, letter: u8| [&[first, 3][..], &[letter; 130]].concat();
        for (sent, read) in [
            (b"\x03#[/".to_vec(), b"\x03xxx".to_vec()),
            (b"\x82\xff\xa7".to_vec(), b"\x02xx".to_vec()),
            (long(0xff, 0xff), long(0x7f, b'x')),
        ] {
            for piece in 1..40 {
                let (mut frames, mut bytes) = (Frames::new(), connection(&sent, &sent));
                bytes.chunks_mut(piece).for_each(|piece| frames.pass(piece));
                assert_eq!(bytes, connection(&read, &sent));
            }
        }
    }
}
