//! Collects what h2 writes in one round, so that the responses of that round share a system call.
//!
//! h2 writes and flushes after every data frame of 256 bytes or more. Each such response would cost a system call and a
//! packet, and its trailers another. So h2's flushes are ignored, and the connection calls [`Coalesced::poll_send`] in every
//! round. Nothing waits for a timer or for further responses.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// With this many unsent bytes, h2 waits until the socket has taken them. Like h2's own buffer and the socket's, they
/// are not charged to the budget.
const UNSENT_BYTES_MAX: usize = 32 << 10;

/// A socket with a write buffer. h2 reads and writes through a shared reference. Only the connection's task uses it.
pub(super) struct Coalesced<T>(Mutex<Socket<T>>);

struct Socket<T> {
    io: T,
    /// Freed once it is sent, so an idle connection has no buffer.
    unsent: Vec<u8>,
}

impl<T: AsyncWrite + Unpin> Coalesced<T> {
    pub(super) fn new(io: T) -> Self {
        let unsent = Vec::new();
        Self(Mutex::new(Socket { io, unsent }))
    }

    /// Sends everything that has been written.
    pub(super) fn poll_send(&self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.0.lock().poll_send(context)
    }
}

impl<T: AsyncWrite + Unpin> Socket<T> {
    /// After [`Poll::Pending`], the next call offers the same bytes first, as a TLS socket requires.
    fn poll_send(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.unsent.is_empty() {
            let sent = ready!(Pin::new(&mut self.io).poll_write(context, &self.unsent))?;
            if sent == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            self.unsent.drain(..sent);
        }
        self.unsent = Vec::new();
        Pin::new(&mut self.io).poll_flush(context)
    }
}

impl<T: AsyncRead + Unpin> AsyncRead for &Coalesced<T> {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let socket = &mut *self.0.lock();
        Pin::new(&mut socket.io).poll_read(context, into)
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for &Coalesced<T> {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let socket = &mut *self.0.lock();
        if socket.unsent.len() == UNSENT_BYTES_MAX {
            ready!(socket.poll_send(context))?;
        }
        let offered: usize = slices.iter().map(|slice| slice.len()).sum();
        let taken = offered.min(UNSENT_BYTES_MAX - socket.unsent.len());
        let end = socket.unsent.len() + taken;
        let more = end.next_power_of_two() - socket.unsent.len();
        socket.unsent.reserve_exact(more);
        for slice in slices {
            let length = slice.len().min(end - socket.unsent.len());
            socket.unsent.extend_from_slice(&slice[..length]);
        }
        Poll::Ready(Ok(taken))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let socket = &mut *self.0.lock();
        ready!(socket.poll_send(context))?;
        Pin::new(&mut socket.io).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use futures_util::FutureExt as _;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, duplex};

    use super::*;

    #[tokio::test]
    async fn flushed_writes_are_held_until_they_are_sent_together() {
        let (near, mut far) = duplex(64);
        let socket = Coalesced::new(near);
        let (mut writer, mut received) = (&socket, [0; 64]);
        for frame in [b"one", b"two"] {
            writer.write_all(frame).await.unwrap();
            writer.flush().await.unwrap();
        }
        assert!(far.read(&mut received).now_or_never().is_none());
        poll_fn(|context| socket.poll_send(context)).await.unwrap();
        let length = far.read(&mut received).await.unwrap();
        assert_eq!(&received[..length], b"onetwo");
        assert_eq!(socket.0.lock().unsent.capacity(), 0);
    }

    #[tokio::test]
    async fn a_slow_reader_bounds_the_buffer_and_receives_everything_before_the_shutdown() {
        let (near, mut far) = duplex(1_000);
        let socket = Coalesced::new(near);
        let sent: Vec<u8> = (0..251).cycle().take(100_000).collect();
        let writing = async {
            let mut writer = &socket;
            for frame in sent.chunks(7_000) {
                writer.write_all(frame).await.unwrap();
                assert!(socket.0.lock().unsent.capacity() <= UNSENT_BYTES_MAX);
            }
            writer.shutdown().await.unwrap();
        };
        let mut received = Vec::new();
        let ((), read) = tokio::join!(writing, far.read_to_end(&mut received));
        assert_eq!(read.unwrap(), sent.len());
        assert_eq!(received, sent);
    }
}
