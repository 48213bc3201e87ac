//! Describes a method of the API, and runs and counts its calls.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::task::Poll;

use futures_util::future::BoxFuture;
use futures_util::stream::{self, StreamExt as _};
use quorate_server::raft::leadership::Leadership;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tonic::{Code, Status};

use super::handler::no_request;
use super::{Call, Handler, Messages, Peer};
use crate::errors;
use crate::outgoing::{Outgoing, Responses};

/// A call by its name, with what answers it.
pub(crate) struct Method {
    /// Of gRPC, and of the gateway below `/v3/`.
    pub(crate) path: &'static str,
    pub(crate) gateway: &'static [&'static str],
    pub(crate) login: Login,
    pub(crate) rate: Rate,
    pub(crate) handler: Handler,
    /// Its place in [`crate::services::METHODS`].
    pub(crate) index: usize,
}

/// Who may make a call while authentication is enabled. Its handler or the store checks the exact permission; this is
/// checked before a request of more than [`super::UNCHECKED_BYTES_MAX`] is read.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Login {
    /// These calls have small requests, so a large one needs a user too.
    None,
    User,
    Root,
}

/// How a call counts against the rate limits that operators set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Rate {
    /// Its handler has each read, write or new watch admitted.
    PerOperation,
    /// It counts as one read before its handler runs.
    PerCall,
    /// It is a probe, or lock holders depend on it.
    Exempt,
}

impl Method {
    pub(crate) fn streams(&self) -> bool {
        matches!(self.handler, Handler::Streaming(_))
    }

    /// The responses. The call ends when they are dropped.
    pub(crate) async fn answer(
        &'static self,
        call: Call,
        mut requests: Messages,
    ) -> Result<Responses, Status> {
        let tally = CallTally::begin(&call, self);
        if call.needs_leader && call.leadership() == Leadership::Unknown {
            return tally.end(Err(errors::no_leader()));
        }
        if self.rate == Rate::PerCall
            && let Err(status) = Box::pin(call.begin_read(None)).await
        {
            return tally.end(Err(status));
        }
        match &self.handler {
            Handler::Unary(answer) => {
                let response = async {
                    let request = requests.next().await.ok_or_else(no_request)??;
                    match requests.next().await {
                        None => answer(call, request).await,
                        Some(_) => Err(Status::invalid_argument(
                            "the call contains more than one request message",
                        )),
                    }
                };
                let response = tally.end(response.await)?;
                Ok(stream::iter([Ok(response)]).boxed())
            }
            Handler::Streaming(answer) => {
                let (responses, unsent) = mpsc::channel(1);
                let answering = answer(call.clone(), requests.fuse().boxed(), responses);
                let answering = async move { tally.end(call.while_served(answering).await) };
                Ok(drive(Box::pin(answering), unsent))
            }
        }
    }
}

/// Counts one call. If it is dropped before it has ended, the client has cancelled the call.
struct CallTally {
    peer: Arc<Peer>,
    method: &'static Method,
    began: Instant,
    code: Code,
}

impl CallTally {
    fn begin(call: &Call, method: &'static Method) -> Self {
        let metrics = &call.api().method_metrics[method.index];
        metrics.started.fetch_add(1, Relaxed);
        Self {
            peer: Arc::clone(&call.peer),
            method,
            began: Instant::now(),
            code: Code::Cancelled,
        }
    }

    fn end<T>(mut self, result: Result<T, Status>) -> Result<T, Status> {
        self.code = result.as_ref().map_or_else(Status::code, |_| Code::Ok);
        result
    }
}

impl Drop for CallTally {
    fn drop(&mut self) {
        let (api, is_unary) = (&self.peer.api, !self.method.streams());
        if is_unary {
            let metrics = &api.method_metrics[self.method.index];
            metrics.handling.record_span(self.began.elapsed());
        }
        let key = (self.method.path, is_unary, errors::name_of(self.code));
        *api.server.metrics.grpc_calls.lock().entry(key).or_default() += 1;
    }
}

/// What a handler sends, and then its error. It runs while these are waited for, so it needs no task.
fn drive(
    answering: BoxFuture<'static, Result<(), Status>>,
    mut unsent: mpsc::Receiver<Outgoing>,
) -> Responses {
    let (mut answering, mut failure) = (Some(answering), None);
    let responses = stream::poll_fn(move |context| {
        if let Some(Poll::Ready(result)) = answering.as_mut().map(|it| it.as_mut().poll(context)) {
            (answering, failure) = (None, result.err());
        }
        let next = unsent.poll_recv(context);
        next.map(|next| next.map(Ok).or_else(|| failure.take().map(Err)))
    });
    responses.boxed()
}
