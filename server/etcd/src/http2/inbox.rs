//! The request bytes that a call has received but not yet read, stored without any overhead per frame.
//!
//! The flow control window reopens only as the call reads, so the window is the limit of an inbox. At the limit, the client
//! waits.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use h2::RecvStream;
use hyper::body::{Body, Frame};
use parking_lot::Mutex;
use tonic::Status;

use crate::budget::Charge;

/// Frames are joined into chunks of up to this size, which is that of the largest frame.
const CHUNK_BYTES: usize = 16 << 10;

struct Inbox {
    stream: RecvStream,
    chunks: VecDeque<Vec<u8>>,
    /// Never refused: the window has already allowed these bytes.
    charge: Charge,
    /// Set when no more bytes will arrive, or none are wanted.
    end: Option<Result<(), Status>>,
    reader: Option<Waker>,
    filler: Option<Waker>,
}

/// The body of a request.
pub(super) struct Reader(Arc<Mutex<Inbox>>);

/// Returns the body of a request and, unless it has arrived completely, a future that the connection must poll in every
/// round.
pub(super) fn open(
    stream: RecvStream,
    charge: Charge,
    context: &mut Context<'_>,
) -> (Reader, Option<impl Future<Output = ()> + use<>>) {
    let mut inbox = Inbox {
        stream,
        chunks: VecDeque::new(),
        charge,
        end: None,
        reader: None,
        filler: None,
    };
    let is_open = inbox.poll_fill(context).is_pending();
    let inbox = Arc::new(Mutex::new(inbox));
    let filler = is_open.then(|| {
        let inbox = Arc::clone(&inbox);
        poll_fn(move |context| inbox.lock().poll_fill(context))
    });
    (Reader(inbox), filler)
}

impl Inbox {
    /// Takes every frame that h2 holds for this call. Ready when there will be no more.
    fn poll_fill(&mut self, context: &mut Context<'_>) -> Poll<()> {
        while self.end.is_none() {
            match self.stream.poll_data(context) {
                Poll::Ready(Some(Ok(data))) => self.push(&data),
                Poll::Ready(Some(Err(error))) => {
                    self.end = Some(Err(Status::cancelled(error.to_string())));
                }
                Poll::Ready(None) => self.end = Some(Ok(())),
                Poll::Pending => {
                    self.filler = Some(context.waker().clone());
                    return Poll::Pending;
                }
            }
            if let Some(reader) = self.reader.take() {
                reader.wake();
            }
        }
        Poll::Ready(())
    }

    fn push(&mut self, data: &[u8]) {
        self.charge.force(self.charge.bytes() + data.len());
        match self.chunks.back_mut() {
            Some(last) if last.len() + data.len() <= CHUNK_BYTES => last.extend_from_slice(data),
            _ => self.chunks.push_back(data.to_vec()),
        }
    }

    fn pop(&mut self) -> Option<Vec<u8>> {
        let chunk = self.chunks.pop_front()?;
        self.charge.force(self.charge.bytes() - chunk.len());
        // This fails only for a stream that has been reset, whose window h2 releases.
        self.stream
            .flow_control()
            .release_capacity(chunk.len())
            .ok();
        Some(chunk)
    }
}

impl Body for Reader {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let mut inbox = self.0.lock();
        if let Some(chunk) = inbox.pop() {
            return Poll::Ready(Some(Ok(Frame::data(chunk.into()))));
        }
        match &inbox.end {
            Some(end) => Poll::Ready(end.clone().err().map(Err)),
            None => {
                inbox.reader = Some(context.waker().clone());
                Poll::Pending
            }
        }
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        let mut inbox = self.0.lock();
        while inbox.pop().is_some() {}
        if inbox.end.replace(Ok(())).is_none()
            && let Some(filler) = inbox.filler.take()
        {
            filler.wake();
        }
    }
}
