//! Calls that come as gRPC. tonic does the framing; messages pass through it encoded.

use std::sync::Arc;

use bytes::{Buf as _, BufMut as _, Bytes};
use futures_util::future::BoxFuture;
use futures_util::{StreamExt as _, TryStreamExt as _};
use tonic::body::Body;
use tonic::codec::{BufferSettings, Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::server::{Grpc, StreamingService};
use tonic::{Code, Request, Response, Status, Streaming};

use crate::call::{Call, MESSAGE_BYTES_MAX, Messages, Method, Peer};
use crate::services;
use crate::wire::Format;

/// Most messages are small, and there may be thousands of calls. Responses go out in pieces of the second size.
const BUFFER_BYTES: usize = 256;
const PIECE_BYTES: usize = 32 << 10;

pub(crate) async fn answer(peer: Arc<Peer>, request: http::Request<Body>) -> http::Response<Body> {
    let path = request.uri().path();
    let Some(method) = services::METHODS.iter().find(|method| method.path == path) else {
        return services::unimplemented(path).into_http();
    };
    let call = Call::new(peer, Format::Protobuf, request.headers());
    let mut grpc = Grpc::new(Encoded).max_decoding_message_size(MESSAGE_BYTES_MAX);
    grpc.streaming(Answering(method, call), request).await
}

struct Answering(&'static Method, Call);

impl StreamingService<Bytes> for Answering {
    type Response = Bytes;
    type ResponseStream = Messages;
    type Future = BoxFuture<'static, Result<Response<Messages>, Status>>;

    fn call(&mut self, request: Request<Streaming<Bytes>>) -> Self::Future {
        // A message that is too large has another code in gRPC for Go.
        let requests = request.into_inner().map_err(|status| match status.code() {
            Code::OutOfRange => Status::resource_exhausted(status.message()),
            _ => status,
        });
        let responses = self.0.answer(self.1.clone(), requests.boxed());
        Box::pin(async { responses.await.map(Response::new) })
    }
}

#[derive(Clone, Copy)]
pub(crate) struct Encoded;

impl Codec for Encoded {
    type Encode = Bytes;
    type Decode = Bytes;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self
    }

    fn decoder(&mut self) -> Self {
        Self
    }
}

impl Encoder for Encoded {
    type Item = Bytes;
    type Error = Status;

    fn encode(&mut self, message: Bytes, into: &mut EncodeBuf<'_>) -> Result<(), Status> {
        into.put_slice(&message);
        Ok(())
    }

    fn buffer_settings(&self) -> BufferSettings {
        BufferSettings::new(BUFFER_BYTES, PIECE_BYTES)
    }
}

impl Decoder for Encoded {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, from: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(from.copy_to_bytes(from.remaining())))
    }

    fn buffer_settings(&self) -> BufferSettings {
        BufferSettings::new(BUFFER_BYTES, PIECE_BYTES)
    }
}
