//! Limits how much a connection reads from its socket in one poll of its task, and so how many frames h2 holds.

use std::io;
use std::pin::Pin;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// The rounds of one poll start no further read after this many bytes: 6,500 of the smallest frames, or 1.6 MB in h2.
const ROUND_BYTES: usize = 64 << 10;

/// What a connection has read. Only the connection's task uses it.
#[derive(Default)]
pub(super) struct Pace {
    round_bytes: AtomicUsize,
    has_read: AtomicBool,
}

impl Pace {
    pub(super) fn reset_limit(&self) {
        self.round_bytes.store(0, Relaxed);
    }

    /// Returns whether the client has sent anything since the previous call.
    pub(super) fn take_has_read(&self) -> bool {
        self.has_read.swap(false, Relaxed)
    }
}

pub(super) struct Paced<'a, T> {
    io: T,
    pace: &'a Pace,
}

impl<'a, T> Paced<'a, T> {
    pub(super) fn new(io: T, pace: &'a Pace) -> Self {
        Self { io, pace }
    }
}

impl<T: AsyncRead + Unpin> AsyncRead for Paced<'_, T> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.pace.round_bytes.load(Relaxed) >= ROUND_BYTES {
            context.waker().wake_by_ref();
            return Poll::Pending;
        }
        let before = into.filled().len();
        ready!(Pin::new(&mut self.io).poll_read(context, into))?;
        let read = into.filled().len() - before;
        self.pace.round_bytes.fetch_add(read, Relaxed);
        self.pace.has_read.store(true, Relaxed);
        Poll::Ready(Ok(()))
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for Paced<'_, T> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(context)
    }
}
