//! A reader that is handed over after its consumer has started.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, ReadBuf};
use tokio::sync::oneshot;

/// Blocks every read until the reader arrives, and fails if its sender is dropped.
pub(super) enum Deferred<R> {
    Waiting(oneshot::Receiver<R>),
    Arrived(R),
    Failed,
}

impl<R: AsyncRead + Unpin> AsyncRead for Deferred<R> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        loop {
            *self = match &mut *self {
                Self::Waiting(reader) => {
                    ready!(Pin::new(reader).poll(context)).map_or(Self::Failed, Self::Arrived)
                }
                Self::Arrived(reader) => return Pin::new(reader).poll_read(context, into),
                Self::Failed => return Poll::Ready(Err(io::ErrorKind::NotConnected.into())),
            };
        }
    }
}
