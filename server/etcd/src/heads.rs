//! Charges hyper's read buffer to the memory budget once the head of an HTTP/1.1 request makes it grow.
//!
//! hyper enlarges the buffer when a read fills it, and while a head is incomplete. Short reads prevent the first. For the
//! second, this module counts the bytes that hyper has read since it last passed on a request or a part of a body.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::task::{Context, Poll, ready};

use quorate_server::serving::memory::MemoryClaim;
use tokio::io::{AsyncRead, ReadBuf};

use crate::budget::Charge;
use crate::call::Peer;

const READ_BYTES_MAX: usize = 16 << 10;
/// A head up to this size fits into the fixed buffers of a connection.
const UNCHARGED_BYTES: usize = 32 << 10;

/// What hyper has read from a connection and not passed on yet.
#[derive(Debug, Default)]
pub(crate) struct Buffered {
    bytes: AtomicUsize,
    is_upgraded: AtomicBool,
}

impl Buffered {
    pub(crate) fn on_passed(&self) {
        self.bytes.store(0, Relaxed);
    }

    /// A WebSocket charges its own messages.
    pub(crate) fn on_upgrade(&self) {
        self.is_upgraded.store(true, Relaxed);
    }
}

pub(crate) struct ChargedReader<R> {
    reader: R,
    peer: Arc<Peer>,
    buffered: Arc<Buffered>,
    /// It never shrinks, because the buffer does not.
    charge: Charge,
}

impl<R> ChargedReader<R> {
    pub(crate) fn new(reader: R, peer: &Arc<Peer>, buffered: &Arc<Buffered>) -> Self {
        Self {
            reader,
            peer: Arc::clone(peer),
            buffered: Arc::clone(buffered),
            charge: peer.account.force(0),
        }
    }

    fn charge_buffer(&mut self) -> io::Result<()> {
        let buffered = self.buffered.bytes.load(Relaxed);
        // The buffer doubles when it grows.
        let more = (2 * buffered).saturating_sub(self.charge.bytes());
        if buffered <= UNCHARGED_BYTES || more == 0 {
            return Ok(());
        }
        let held = self.peer.account.crowd_bytes().unwrap_or(0);
        let claim = MemoryClaim::Request(more as u64, held as u64);
        if self.peer.client.claim_memory(claim).is_ok() && self.charge.resize(2 * buffered).is_ok()
        {
            return Ok(());
        }
        let reason = "the headers of a request do not fit into the memory budget";
        Err(io::Error::new(io::ErrorKind::InvalidData, reason))
    }
}

impl<R: AsyncRead + Unpin> AsyncRead for ChargedReader<R> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.buffered.is_upgraded.load(Relaxed) {
            return Pin::new(&mut self.reader).poll_read(context, buffer);
        }
        self.charge_buffer()?;
        let length = buffer.remaining().min(READ_BYTES_MAX);
        let mut part = ReadBuf::new(buffer.initialize_unfilled_to(length));
        ready!(Pin::new(&mut self.reader).poll_read(context, &mut part))?;
        let read = part.filled().len();
        buffer.advance(read);
        self.buffered.bytes.fetch_add(read, Relaxed);
        Poll::Ready(Ok(()))
    }
}
