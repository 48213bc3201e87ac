//! Calls that come as gRPC: length-prefixed messages in both directions, and a status in the trailers.
//!
//! The framing is done here, because tonic allocates a request's announced length before it has arrived, and needs each
//! response in one buffer. See <https://github.com/grpc/grpc/blob/master/doc/PROTOCOL-HTTP2.md>.

use std::convert::Infallible;
use std::io::Read as _;
use std::sync::Arc;

use bytes::Bytes;
use flate2::bufread::GzDecoder;
use futures_util::{StreamExt as _, stream};
use http::{HeaderMap, HeaderValue, Request, Response, header};
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::Frame;
use tonic::Status;
use tonic::body::Body;

use crate::call::{Call, Peer};
use crate::outgoing::{self, Framing};
use crate::wire::Format;
use crate::{limits, services};

/// A flag for compression, and the length.
const PREFIX_BYTES: usize = 5;

pub(crate) async fn answer(peer: Arc<Peer>, request: Request<Body>) -> Response<Body> {
    answered(peer, request)
        .await
        .unwrap_or_else(Status::into_http)
}

async fn answered(peer: Arc<Peer>, request: Request<Body>) -> Result<Response<Body>, Status> {
    let (head, body) = request.into_parts();
    let path = head.uri.path();
    let method = services::METHODS.iter().find(|method| method.path == path);
    let method = method.ok_or_else(|| services::unimplemented(path))?;
    let encoding = head.headers.get("grpc-encoding");
    let is_gzip = encoding.is_some_and(|it| it == "gzip");
    if !is_gzip && encoding.is_some_and(|it| it != "identity") {
        let mut status =
            Status::unimplemented("quorate: requests can be compressed only with gzip");
        let accepted = tonic::metadata::MetadataValue::from_static("identity,gzip");
        status
            .metadata_mut()
            .insert("grpc-accept-encoding", accepted);
        return Err(status);
    }
    let account = Arc::clone(&peer.account);
    let call = Call::new(peer, method, Format::Protobuf, &head.headers)?;
    drop(head);
    let reader = Reader {
        call: call.clone(),
        body,
        chunk: Bytes::new(),
        is_gzip,
    };
    let requests = stream::try_unfold(reader, |mut reader| async {
        Ok(reader.message().await?.map(|message| (message, reader)))
    });
    let responses = method.answer(call, requests.boxed()).await?;
    // The body ends with the first trailers.
    let pieces = outgoing::pieces(responses, Framing::Grpc, account)
        .chain(stream::iter([Err(Status::ok(""))]));
    let frames = pieces.map(|piece| {
        Ok::<_, Infallible>(piece.map_or_else(|status| trailers(&status), Frame::data))
    });
    let mut response = Response::new(Body::new(StreamBody::new(frames)));
    let kind = HeaderValue::from_static("application/grpc");
    response.headers_mut().insert(header::CONTENT_TYPE, kind);
    Ok(response)
}

fn trailers(status: &Status) -> Frame<Bytes> {
    let mut trailers = HeaderMap::new();
    // Only details can be invalid, and no status here has any.
    status.add_header(&mut trailers).ok();
    Frame::trailers(trailers)
}

/// Charges the result as it grows, and yields between slices: a small message can expand a thousandfold.
async fn decompress(call: Call, message: Bytes) -> Result<Bytes, Status> {
    const SLICE_BYTES: u64 = 64 << 10;
    let (mut whole, mut charge) = (Vec::new(), call.charge(message.len())?);
    let mut decoder = GzDecoder::new(&message[..]);
    loop {
        let read = decoder.by_ref().take(SLICE_BYTES).read_to_end(&mut whole);
        let read = read
            .map_err(|error| Status::internal(format!("cannot decompress the request: {error}")))?;
        if whole.len() > call.message_bytes_max() {
            limits::DECOMPRESSED
                .exceeded(whole.len(), call.message_bytes_max())
                .log(call.peer.address);
            return Err(Status::resource_exhausted(format!(
                "the decompressed request message exceeds {} bytes",
                call.message_bytes_max()
            )));
        }
        call.authorize_size(whole.len()).await?;
        if (read as u64) < SLICE_BYTES {
            return Ok(whole.into());
        }
        call.resize(&mut charge, message.len() + whole.capacity())?;
        tokio::task::yield_now().await;
    }
}

/// Splits a request body into messages.
struct Reader {
    call: Call,
    body: Body,
    /// Received, and not yet part of a message.
    chunk: Bytes,
    /// Whether messages may be compressed. Responses never are.
    is_gzip: bool,
}

impl Reader {
    async fn message(&mut self) -> Result<Option<Bytes>, Status> {
        if !self.has_more().await? {
            return Ok(None);
        }
        let (is_compressed, length) = match self.take(PREFIX_BYTES).await?[..] {
            [flag, a, b, c, d] if flag <= u8::from(self.is_gzip) => {
                (flag == 1, u32::from_be_bytes([a, b, c, d]) as usize)
            }
            _ => {
                return Err(Status::internal(
                    "a request message is compressed, but the call has no grpc-encoding",
                ));
            }
        };
        let bytes_max = self.call.message_bytes_max();
        if length > bytes_max {
            self.call.log_too_large(length);
            return Err(Status::resource_exhausted(format!(
                "the request message has {length} bytes, and the limit is {bytes_max} bytes"
            )));
        }
        self.call.authorize_size(length).await?;
        let message = self.take(length).await?;
        match is_compressed {
            true => decompress(self.call.clone(), message).await.map(Some),
            false => Ok(Some(message)),
        }
    }

    async fn has_more(&mut self) -> Result<bool, Status> {
        while self.chunk.is_empty() {
            // An empty slice would keep its buffer.
            self.chunk = Bytes::new();
            match self.body.frame().await.transpose()? {
                Some(frame) => self.chunk = frame.into_data().unwrap_or_default(),
                None => return Ok(false),
            }
        }
        Ok(true)
    }

    /// Allocates and charges only as the bytes arrive.
    async fn take(&mut self, length: usize) -> Result<Bytes, Status> {
        if self.chunk.len() >= length {
            return Ok(self.chunk.split_to(length));
        }
        let (mut whole, mut charge) = (Vec::new(), self.call.charge(0)?);
        while whole.len() < length {
            if !self.has_more().await? {
                return Err(Status::internal("the request ends within a message"));
            }
            let part = self
                .chunk
                .split_to(self.chunk.len().min(length - whole.len()));
            if whole.len() + part.len() > whole.capacity() {
                let capacity = length.min(2 * (whole.len() + part.len()));
                match whole.len() + part.len() == length {
                    true => self.call.resize(&mut charge, capacity)?,
                    false => self.call.resize_unfinished(&mut charge, capacity)?,
                }
                whole.reserve_exact(capacity - whole.len());
            }
            whole.extend_from_slice(&part);
        }
        Ok(whole.into())
    }
}
