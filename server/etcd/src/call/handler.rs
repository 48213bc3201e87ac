//! Adapts typed handlers to encoded requests and responses.

use std::marker::PhantomData;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::{BoxStream, StreamExt as _};
use tokio::sync::mpsc;
use tonic::Status;

use super::{Call, Charging};
use crate::budget::Charge;
use crate::errors;
use crate::outgoing::Outgoing;
use crate::wire::Shape;

/// The encoded requests of a call. An error is the last.
pub(crate) type Messages = BoxStream<'static, Result<Bytes, Status>>;

type Unary = dyn Fn(Call, Bytes) -> BoxFuture<'static, Result<Outgoing, Status>> + Send + Sync;
type Streaming = dyn Fn(Call, Messages, mpsc::Sender<Outgoing>) -> BoxFuture<'static, Result<(), Status>>
    + Send
    + Sync;

pub(crate) enum Handler {
    Unary(Box<Unary>),
    Streaming(Box<Streaming>),
}

/// The two directions of a call that streams.
pub(crate) struct Streams<Q, A> {
    call: Call,
    requests: Messages,
    /// For the request that is being handled.
    request_charge: Option<Charge>,
    responses: mpsc::Sender<Outgoing>,
    kinds: PhantomData<fn(A) -> Q>,
}

impl Handler {
    /// For a call that may change something. Its response is never refused for lack of memory, so it must either be small
    /// or have been reserved before.
    pub(crate) fn unary<Q: Shape, A: Shape, F>(answer: fn(Call, Q) -> F) -> Self
    where
        F: Future<Output = Result<A, Status>> + Send + 'static,
    {
        Self::unary_with_size(answer, Q::encoded_len)
    }

    /// Like [`Handler::unary`], where `size` returns the bytes of a request that count against the size limit.
    pub(crate) fn unary_with_size<Q: Shape, A: Shape, F>(
        answer: fn(Call, Q) -> F,
        size: fn(&Q) -> usize,
    ) -> Self
    where
        F: Future<Output = Result<A, Status>> + Send + 'static,
    {
        Self::with_one_response(answer, size, |call, lists, buffers| {
            Ok(call.peer.account.force(lists + buffers))
        })
    }

    /// For a unary call that changes nothing, and so can still be refused when its response is ready.
    pub(crate) fn query<Q: Shape, A: Shape, F>(answer: fn(Call, Q) -> F) -> Self
    where
        F: Future<Output = Result<A, Status>> + Send + 'static,
    {
        Self::with_one_response(answer, Q::encoded_len, |call, lists, buffers| {
            call.charge(lists + buffers)
        })
    }

    fn with_one_response<Q: Shape, A: Shape, F>(
        answer: fn(Call, Q) -> F,
        size: fn(&Q) -> usize,
        charge: Charging,
    ) -> Self
    where
        F: Future<Output = Result<A, Status>> + Send + 'static,
    {
        Self::Unary(Box::new(move |mut call, request| {
            Box::pin(async move {
                call.authorize_size(request.len()).await?;
                let (request, _request_charge) = call.decode::<Q>(request)?;
                call.request_bytes = request.encoded_len();
                if size(&request) > call.request_bytes_max {
                    call.log_too_large(size(&request));
                    return Err(errors::too_large());
                }
                let response = answer(call.clone(), request).await?;
                call.outgoing(response, charge)
            })
        }))
    }

    pub(crate) fn streaming<Q: Shape, A: Shape, F>(answer: fn(Call, Streams<Q, A>) -> F) -> Self
    where
        F: Future<Output = Result<(), Status>> + Send + 'static,
    {
        Self::Streaming(Box::new(move |call, requests, responses| {
            let streams = Streams {
                call: call.clone(),
                requests,
                request_charge: None,
                responses,
                kinds: PhantomData,
            };
            Box::pin(answer(call, streams))
        }))
    }
}

impl<Q: Shape, A: Shape> Streams<Q, A> {
    /// `None` once the client has said all. Cancel safe.
    pub(crate) async fn next(&mut self) -> Result<Option<Q>, Status> {
        self.request_charge = None;
        let Some(bytes) = self.requests.next().await.transpose()? else {
            return Ok(None);
        };
        let (request, charge) = self.call.decode(bytes)?;
        self.request_charge = Some(charge);
        Ok(Some(request))
    }

    /// The request of a call that has one.
    pub(crate) async fn only(&mut self) -> Result<Q, Status> {
        self.next().await?.ok_or_else(no_request)
    }

    /// Waits until the previous response has been taken, and so is no longer charged.
    pub(crate) async fn ready(&mut self) -> Result<(), Status> {
        self.responses
            .reserve()
            .await
            .map(drop)
            .map_err(disconnected)
    }

    /// Waits while the client does not read. Only the response's lists have to fit the budget: a stream cannot shrink the
    /// buffers that one large value needs.
    pub(crate) async fn send(&mut self, response: A) -> Result<(), Status> {
        let permit = self.responses.reserve().await.map_err(disconnected)?;
        permit.send(self.call.outgoing(response, |call, lists, buffers| {
            // A charge of nothing would always fit.
            let mut charge = call.charge(lists.max(1))?;
            charge.force(lists + buffers);
            Ok(charge)
        })?);
        Ok(())
    }
}

fn disconnected(_: mpsc::error::SendError<()>) -> Status {
    Status::cancelled("the client disconnected")
}

pub(super) fn no_request() -> Status {
    Status::invalid_argument("the call contains no request message")
}
