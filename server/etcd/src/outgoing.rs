//! Turns the responses of a call into the pieces of an HTTP body, as fast as the client reads them.
//!
//! A response shares its keys and values with the store. Only the pieces that wait for the socket are copies.

use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use futures_util::stream::{self, BoxStream, Stream, StreamExt as _, TryStreamExt as _};
use tokio::task::coop;
use tonic::Status;

use crate::budget::{Account, Charge};
use crate::wire::{Encoding, STEP_BYTES};

/// A piece ends with the step that reaches this size. Small gRPC responses that are ready together share a piece.
pub(crate) const PIECE_BYTES: usize = 32 << 10;
/// The pieces that one call may have waiting for the socket.
pub(crate) const BUFFERED_BYTES_MAX: usize = 4 * PIECE_BYTES;
/// [`whole_lines`] stops joining at this size, which bounds the time that one copy takes.
const LINE_BYTES_MAX: usize = 16 << 20;
/// A task has 128 units of tokio's cooperative budget, so it yields after encoding 512 KiB, however many calls it runs.
const COOP_UNITS_PER_PIECE: usize = 8;

/// A response that has been charged to the budget, and is not encoded yet.
pub(crate) struct Outgoing {
    pub(crate) encoding: Encoding,
    /// Its length in Protocol Buffers.
    pub(crate) length: u32,
    pub(crate) _charge: Charge,
}

/// The responses of a call. An error is the last.
pub(crate) type Responses = BoxStream<'static, Result<Outgoing, Status>>;

/// What surrounds each response in the body.
#[derive(Clone, Copy)]
pub(crate) enum Framing {
    None,
    Grpc,
    /// A piece holds at most one line, or a part of it.
    JsonLines,
}

struct Pieces {
    responses: Responses,
    framing: Framing,
    account: Arc<Account>,
    current: Option<Outgoing>,
    has_ended: bool,
    /// Follows the last piece.
    failure: Option<Status>,
}

pub(crate) fn pieces(
    responses: Responses,
    framing: Framing,
    account: Arc<Account>,
) -> impl Stream<Item = Result<Bytes, Status>> + Unpin {
    let mut pieces = Pieces {
        responses,
        framing,
        account,
        current: None,
        has_ended: false,
        failure: None,
    };
    stream::poll_fn(move |context| pieces.poll_next(context))
}

/// Like [`pieces`] with [`Framing::JsonLines`], but each piece is one whole line.
///
/// A piece becomes one HTTP/1.1 chunk. etcd sends one response per chunk, and clients such as etcd3gw parse each chunk on its
/// own. Only a line that is too long for the budget or for [`LINE_BYTES_MAX`] is split.
pub(crate) fn whole_lines(
    responses: Responses,
    account: Arc<Account>,
) -> impl Stream<Item = Result<Bytes, Status>> {
    let pieces = pieces(responses, Framing::JsonLines, Arc::clone(&account));
    stream::try_unfold((pieces, account), |(mut pieces, account)| async move {
        let Some(first) = pieces.try_next().await? else {
            return Ok(None);
        };
        // JSON escapes the line breaks in strings.
        let is_unfinished = |line: &[u8]| {
            !line.ends_with(b"\n") && line.len() < account.batch(1).min(LINE_BYTES_MAX)
        };
        if !is_unfinished(&first) {
            return Ok(Some((first, (pieces, account))));
        }
        let (mut line, mut charge) = (Vec::from(first), account.force(0));
        while is_unfinished(&line)
            && let Some(piece) = pieces.try_next().await?
        {
            line.extend_from_slice(&piece);
            charge.force(line.capacity());
        }
        line.shrink_to_fit();
        Ok(Some((account.attach(line), (pieces, account))))
    })
}

/// How many bytes of Protocol Buffers a stream may batch into one response, so that [`whole_lines`] need not split its JSON.
pub(crate) fn line_batch_bytes(account: &Account) -> usize {
    // JSON is longer, and the line itself takes room in the budget while it is joined.
    (account.batch(1).min(LINE_BYTES_MAX) / 4).max(1)
}

impl Pieces {
    fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<Option<Result<Bytes, Status>>> {
        let mut piece = Vec::new();
        if !self.has_ended {
            // This only checks the budget: the unit is returned.
            drop(ready!(coop::poll_proceed(context)));
            self.fill(&mut piece, context);
        }
        if piece.len() >= PIECE_BYTES {
            for _ in 0..COOP_UNITS_PER_PIECE {
                if let Poll::Ready(unit) = coop::poll_proceed(context) {
                    unit.made_progress();
                }
            }
        }
        match (piece.is_empty(), self.has_ended) {
            (false, _) => Poll::Ready(Some(Ok(self.account.attach(piece)))),
            (true, true) => Poll::Ready(self.failure.take().map(Err)),
            (true, false) => Poll::Pending,
        }
    }

    /// Stops when the piece is full, a line ends, or no further response is ready.
    fn fill(&mut self, piece: &mut Vec<u8>, context: &mut Context<'_>) {
        while piece.len() < PIECE_BYTES {
            let Some(current) = &mut self.current else {
                match self.responses.poll_next_unpin(context) {
                    Poll::Ready(Some(Ok(next))) => self.begin(next, piece),
                    Poll::Ready(end) => {
                        (self.has_ended, self.failure) = (true, end.and_then(Result::err));
                        return;
                    }
                    Poll::Pending => return,
                }
                continue;
            };
            if current.length as usize >= PIECE_BYTES {
                piece.reserve_exact(PIECE_BYTES + 2 * STEP_BYTES - piece.len());
            }
            if current.encoding.write(piece, PIECE_BYTES) {
                self.current = None;
                if let Framing::JsonLines = self.framing {
                    piece.extend_from_slice(b"}\n");
                    return;
                }
            }
        }
    }

    fn begin(&mut self, next: Outgoing, piece: &mut Vec<u8>) {
        piece.reserve((next.length as usize).min(PIECE_BYTES) + 16);
        match self.framing {
            Framing::None => {}
            Framing::Grpc => {
                // Not compressed.
                piece.push(0);
                piece.extend_from_slice(&next.length.to_be_bytes());
            }
            Framing::JsonLines => piece.extend_from_slice(b"{\"result\":"),
        }
        self.current = Some(next);
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;
    use prost::Message as _;

    use super::*;
    use crate::budget::Budget;
    use crate::wire::{Format, KeyValue, RangeResponse};

    #[tokio::test]
    async fn a_large_response_yields_and_is_encoded_only_as_it_is_taken() {
        let pair = KeyValue {
            value: vec![0; 30_000].into(),
            ..KeyValue::default()
        };
        let response = RangeResponse {
            kvs: vec![pair; 1_000],
            ..RangeResponse::default()
        };
        let (length, account) = (response.encoded_len(), Budget::new(0).account());
        let outgoing = Outgoing {
            encoding: Encoding::new(Format::Protobuf, response, length),
            length: length.try_into().unwrap(),
            _charge: account.force(0),
        };
        let responses = stream::iter([Ok(outgoing), Err(Status::aborted(""))]).boxed();
        let mut pieces = pieces(responses, Framing::Grpc, Arc::clone(&account));
        let mut sent = 0;
        while let Some(piece) = pieces.next().now_or_never() {
            let piece = piece.unwrap().unwrap();
            assert!(account.held_bytes() < 2 * PIECE_BYTES);
            sent += piece.len();
        }
        assert!(sent < 1 << 20);
        while let Ok(piece) = pieces.next().await.unwrap() {
            sent += piece.len();
        }
        assert_eq!((sent, account.held_bytes()), (5 + length, 0));
    }

    #[tokio::test]
    async fn a_line_is_split_only_if_the_budget_has_no_room_for_it() {
        for (budget_bytes, is_split) in [(64 << 20, false), (0, true)] {
            let account = Budget::new(budget_bytes).account();
            let outgoing = [1, 1, 1_000_000, 1].map(|value_bytes| {
                let pair = KeyValue {
                    value: vec![0; value_bytes].into(),
                    ..KeyValue::default()
                };
                let response = RangeResponse {
                    kvs: vec![pair],
                    ..RangeResponse::default()
                };
                let length = response.encoded_len();
                Ok(Outgoing {
                    encoding: Encoding::new(Format::Json, response, length),
                    length: length.try_into().unwrap(),
                    _charge: account.force(0),
                })
            });
            let mut lines =
                whole_lines(stream::iter(outgoing).boxed(), Arc::clone(&account)).boxed();
            let mut chunks = Vec::new();
            while let Some(chunk) = lines.try_next().await.unwrap() {
                assert!(account.held_bytes() >= chunk.len());
                assert!(!is_split || account.held_bytes() < BUFFERED_BYTES_MAX);
                chunks.push(chunk.to_vec());
            }
            assert_eq!((chunks.len() > 4, account.held_bytes()), (is_split, 0));
            let body = String::from_utf8(chunks.concat()).unwrap();
            let parsed = body.lines().map(serde_json::from_str::<serde_json::Value>);
            assert_eq!(parsed.map(Result::unwrap).count(), 4);
        }
    }
}
