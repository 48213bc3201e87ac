//! Request builders, returned by the methods of [`Client`].
//!
//! A request joins the client's queue when [`send`] is called or the builder is awaited, not when
//! the resulting future is first polled. Requests execute in queue order. Dropping the future
//! cancels a request that has not reached the network yet.
//!
//! ```
//! # use quorate_client::{Client, Error};
//! # async fn example(client: &Client) -> Result<(), Error> {
//! let set = client.set("/config", b"new").send();
//! let get = client.get("/config").send();
//! // Await them in any order: they execute in the order they were sent.
//! let (data, _) = get.await?;
//! set.await?;
//! assert_eq!(&data[..], b"new");
//! # Ok(())
//! # }
//! ```
//!
//! [`send`]: Get::send

mod admin;
mod create;
mod lists;
mod read;
mod write;

use std::marker::PhantomData;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use quorate_protocol::{PathError, Request, Stat, ZnodePath, jute};
use tokio::sync::oneshot;
use tokio::time::Instant;
use tracing::Span;
use tracing::field::{Empty, debug, display};

pub(crate) use self::admin::auth_bytes;
pub use self::admin::{Authenticate, Reconfigure, WhoAmI};
#[doc(hidden)]
pub use self::create::Pair;
pub use self::create::{Create, Created};
pub(crate) use self::create::{Plan, created as seen_created};
pub use self::lists::{Changes, ChildrenAfter, History, Page};
pub use self::read::{
    Children, ChildrenCount, Ephemerals, Exists, Get, GetAcl, GetWithoutData, Sync, Watch, Watched,
};
pub use self::write::{Delete, Set, SetAcl};

use crate::client::Client;
use crate::environment::Randomness;
use crate::error::{Error, Outcome, Target};
use crate::session::lease::FAR;
use crate::session::request_queue::{Answer, Call, Parked};
use crate::watch::registry::Interest;

/// A retry policy with exponential backoff, for requests that failed without being applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Retry {
    /// The total number of attempts, including the first.
    pub attempts: u32,
    /// The delay before the second attempt. It doubles after each attempt.
    pub pause: Duration,
    /// The maximum delay between attempts.
    pub pause_max: Duration,
}

impl Default for Retry {
    /// Five attempts, with a delay that starts at 50 ms and is capped at one second.
    fn default() -> Self {
        Self {
            attempts: 5,
            pause: Duration::from_millis(50),
            pause_max: Duration::from_secs(1),
        }
    }
}

impl Retry {
    fn pauses(self) -> impl Iterator<Item = Duration> {
        let pauses = std::iter::successors(Some(self.pause), move |pause| {
            Some(pause.saturating_mul(2).min(self.pause_max))
        });
        pauses.take(self.attempts.saturating_sub(1) as usize)
    }
}

/// Exponential backoff for an unlimited number of attempts.
#[derive(Debug)]
pub(crate) struct Backoff {
    randomness: Randomness,
    next: Duration,
    max: Duration,
}

impl Backoff {
    /// Doubles from 50 ms up to `max`.
    pub(crate) fn new(client: &Client, max: Duration) -> Self {
        Self {
            randomness: client.randomness().clone(),
            next: Retry::default().pause,
            max,
        }
    }

    pub(crate) async fn wait(&mut self) {
        pause(&self.randomness, self.next).await;
        self.next = (self.next * 2).min(self.max);
    }
}

/// Sleeps for `span`, shortened by a random jitter of up to half, so that clients that failed together do not retry
/// together.
async fn pause(randomness: &Randomness, span: Duration) {
    tokio::time::sleep(randomness.shorten(span)).await;
}

/// The behaviour of a request while there is no connection, or when it is lost.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Policy {
    pub(crate) wait: Wait,
    pub(crate) idempotent: bool,
    pub(crate) retry: Option<Retry>,
}

#[derive(Clone, Copy, Debug, Default)]
pub(crate) enum Wait {
    /// Wait for up to the session timeout.
    #[default]
    SessionTimeout,
    FailFast,
    For(Duration),
}

/// A request that can be sent.
#[derive(Debug)]
pub(crate) struct Prepared {
    pub(crate) target: Target,
    pub(crate) request: Request,
    pub(crate) interest: Option<Interest>,
}

pub(crate) type Decode<T> = fn(Answer, &Client) -> Result<T, String>;

/// The operation-specific part of a request: building it and decoding its response.
pub(crate) trait Prepare {
    type Output: Send + 'static;

    fn prepare(&self, client: &Client) -> Result<Prepared, Error>;

    fn decode(answer: Answer, client: &Client) -> Result<Self::Output, String>;
}

/// Implements the methods that all operations share.
macro_rules! operation {
    ($name:ident, $output:ty) => {
        impl $name {
            fn send_plainly(self) -> $crate::operation::Sent<$output> {
                $crate::operation::send(&self, &self.client, self.policy)
            }
        }

        $crate::operation::operation!($name, send_plainly, $output);
    };
    ($name:ident, $send:ident, $output:ty) => {
        impl $name {
            /// Fails immediately if the client is disconnected, instead of waiting for a reconnect.
            #[must_use = "nothing is sent before `.send()` or `.await`"]
            pub fn fail_fast(mut self) -> Self {
                self.policy.wait = $crate::operation::Wait::FailFast;
                self
            }

            /// Sets how long the request waits for a connection. Default: the session timeout.
            ///
            /// The wait starts when the request is issued, and restarts if the connection on which
            /// it was first sent is lost.
            #[must_use = "nothing is sent before `.send()` or `.await`"]
            pub fn wait_for_reconnect(mut self, limit: std::time::Duration) -> Self {
                self.policy.wait = $crate::operation::Wait::For(limit);
                self
            }

            /// Marks the request as safe to repeat: it is resent if the connection is lost before
            /// the response. Reads are always resent.
            ///
            /// If the resent request is rejected, the first attempt may be the cause, so
            /// [`Error::outcome`](crate::Error::outcome) is unknown.
            #[must_use = "nothing is sent before `.send()` or `.await`"]
            pub fn idempotent(mut self) -> Self {
                self.policy.idempotent = true;
                self
            }

            /// Queues the request immediately and returns a future for its response.
            ///
            /// Cancel safe: dropping the future cancels a request that has not reached the network;
            /// otherwise only the response is discarded.
            pub fn send(self) -> $crate::operation::Sent<$output> {
                self.$send()
            }
        }

        impl IntoFuture for $name {
            type Output = Result<$output, $crate::error::Error>;
            type IntoFuture = $crate::operation::Sent<$output>;

            fn into_future(self) -> Self::IntoFuture {
                self.send()
            }
        }
    };
}

/// Adds a method that sets a [`Retry`] policy, for operations that can be retried.
macro_rules! retried {
    ($name:ident) => {
        impl $name {
            /// Retries after a transient failure if the request was not applied. With
            /// [`idempotent`](Self::idempotent), also retries when the outcome is unknown. Each
            /// retry joins the back of the client's queue.
            #[must_use = "nothing is sent before `.send()` or `.await`"]
            pub fn retry(mut self, retry: $crate::operation::Retry) -> Self {
                self.policy.retry = Some(retry);
                self
            }
        }
    };
}

pub(crate) use {operation, retried};

/// A future for the response to a queued or in-flight request.
///
/// Cancel safe; see [`Get::send`].
#[must_use = "the response is discarded unless this future is awaited"]
pub struct Sent<T> {
    inner: Inner<T>,
}

enum Inner<T> {
    Failed(Option<Error>),
    Waiting(Box<Waiting<T>>),
    Driven(Pin<Box<dyn Future<Output = Result<T, Error>> + Send>>),
}

struct Waiting<T> {
    client: Client,
    target: Target,
    receiver: oneshot::Receiver<Result<Answer, Error>>,
    parked: Option<Arc<Parked>>,
    made: Instant,
    /// Lasts from `made` until the response arrives or the request is dropped.
    span: Span,
    decode: Decode<T>,
    output: PhantomData<fn() -> T>,
}

impl<T> std::fmt::Debug for Sent<T> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Sent").finish_non_exhaustive()
    }
}

impl<T> Unpin for Sent<T> {}

impl<T> Sent<T> {
    pub(crate) fn failed(error: Error) -> Self {
        Self {
            inner: Inner::Failed(Some(error)),
        }
    }

    pub(crate) fn driven(future: impl Future<Output = Result<T, Error>> + Send + 'static) -> Self {
        Self {
            inner: Inner::Driven(Box::pin(future)),
        }
    }
}

impl<T> Future for Sent<T> {
    type Output = Result<T, Error>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        match &mut self.inner {
            Inner::Driven(future) => future.as_mut().poll(context),
            Inner::Waiting(waiting) => waiting.poll(context),
            Inner::Failed(error) => match error.take() {
                Some(error) => Poll::Ready(Err(error)),
                None => Poll::Pending,
            },
        }
    }
}

impl<T> Waiting<T> {
    fn poll(&mut self, context: &mut Context<'_>) -> Poll<Result<T, Error>> {
        let answer = ready!(Pin::new(&mut self.receiver).poll(context));
        self.parked = None;
        let target = || self.target.clone();
        let result = match answer {
            Ok(Ok(answer)) => {
                (self.decode)(answer, &self.client).map_err(|what| Error::BadAnswer {
                    target: target(),
                    what,
                })
            }
            Ok(Err(error)) => Err(error),
            // The session task dropped the sender, which means that the runtime is shutting down.
            Err(_) => Err(Error::Closed {
                target: target(),
                sent: true,
            }),
        };
        // End the span now, not when this future is dropped.
        let span = std::mem::replace(&mut self.span, Span::none());
        if let Err(error) = &result {
            tracing::debug!(%error, "request failed");
            if let Error::Refused { reason, .. } = error {
                span.record("db.response.status_code", debug(reason));
            }
            // By OpenTelemetry's conventions, "not found" is not an error if the program only checks for existence.
            if !error.is_unmet_condition() {
                span.record("otel.status_code", "ERROR");
                span.record("otel.status_description", display(error));
            }
        }
        let outcome = match &result {
            Ok(_) => Outcome::Applied,
            Err(error) => error.outcome(),
        };
        span.record("outcome", outcome.word());
        if let Some(metrics) = &self.client.shared().metrics {
            metrics.on_request(self.target.operation(), outcome, self.made.elapsed());
        }
        Poll::Ready(result)
    }
}

impl<T> Drop for Waiting<T> {
    fn drop(&mut self) {
        if let Some(parked) = self.parked.take() {
            self.client.shared().queue.forget(&parked);
        }
    }
}

/// Sends an operation, and retries it if `policy` has a retry policy.
pub(crate) fn send<P: Prepare>(operation: &P, client: &Client, policy: Policy) -> Sent<P::Output> {
    let prepared = match operation.prepare(client) {
        Ok(prepared) => prepared,
        Err(error) => return Sent::failed(error),
    };
    let Prepared {
        target,
        request,
        interest,
    } = prepared;
    let Some(retry) = policy.retry else {
        return send_once(client, target, &request, interest, policy, P::decode);
    };
    let client = client.clone();
    let first = send_once(
        &client,
        target.clone(),
        &request,
        interest,
        policy,
        P::decode,
    );
    Sent::driven(async move {
        let mut result = first.await;
        let mut is_unknown = false;
        for span in retry.pauses() {
            match &result {
                Err(error)
                    if error.is_retryable()
                        && (policy.idempotent || error.outcome() == Outcome::NotApplied) => {}
                _ => return result,
            }
            is_unknown |= is_unknown_of(&result);
            pause(client.randomness(), span).await;
            let target = target.clone();
            result = send_once(&client, target, &request, None, policy, P::decode).await;
            if is_unknown {
                result = result.map_err(Error::after_unknown);
            }
        }
        result
    })
}

pub(crate) fn is_unknown_of<T>(result: &Result<T, Error>) -> bool {
    let outcome = result.as_ref().err().map(Error::outcome);
    outcome == Some(Outcome::Unknown)
}

pub(crate) fn send_once<T>(
    client: &Client,
    target: Target,
    request: &Request,
    interest: Option<Interest>,
    policy: Policy,
    decode: Decode<T>,
) -> Sent<T> {
    let shared = client.shared();
    let mut body = BytesMut::with_capacity(128);
    if let Err(error) = request.encode(&mut body) {
        let what = error.to_string();
        return Sent::failed(Error::BadAnswer { target, what });
    }
    let limit = client.frame_bytes_max();
    // Include the 8-byte request header.
    let length = body.len() + 8;
    if length > limit {
        return Sent::failed(Error::TooLarge {
            target,
            length,
            limit,
        });
    }
    let made = Instant::now();
    let wait_limit = match policy.wait {
        Wait::SessionTimeout => Some(client.session_timeout()),
        Wait::FailFast => None,
        // Adding `Duration::MAX` to an instant would overflow.
        Wait::For(limit) => Some(limit.min(FAR)),
    };
    let span = span(&target);
    let (reply, receiver) = oneshot::channel();
    let parked = shared.queue.join(Call {
        op: request.op(),
        body: body.freeze(),
        wait_limit,
        send_by: wait_limit.map(|wait_limit| made + wait_limit),
        was_sent: false,
        may_repeat: policy.idempotent || !target.is_write(),
        is_extension: request.is_extension(),
        interest,
        reply: Some(reply),
        target: target.clone(),
    });
    Sent {
        inner: Inner::Waiting(Box::new(Waiting {
            client: client.clone(),
            target,
            receiver,
            parked,
            made,
            span,
            decode,
            output: PhantomData,
        })),
    }
}

/// Creates a request span with OpenTelemetry's attribute names for database clients. It costs almost nothing unless a
/// subscriber enables it.
fn span(target: &Target) -> Span {
    tracing::debug_span!(
        target: "quorate_client::request",
        "request",
        otel.name = target.operation(),
        otel.kind = "client",
        otel.status_code = Empty,
        otel.status_description = Empty,
        db.system.name = "zookeeper",
        db.operation.name = target.operation(),
        db.response.status_code = Empty,
        path = target.path(),
        outcome = Empty,
    )
}

/// Validates `path` and returns it as it is sent, with the chroot prepended.
pub(crate) fn absolute(client: &Client, target: &Target, path: &str) -> Result<String, Error> {
    ZnodePath::check(path).map_err(|source| invalid_path(target, source))?;
    Ok(client.chroot().absolute(path).into_owned())
}

pub(crate) fn invalid_path(target: &Target, source: PathError) -> Error {
    Error::InvalidPath {
        target: target.clone(),
        source,
    }
}

/// Decodes a whole response body.
pub(crate) fn decoded<T: serde::de::DeserializeOwned>(answer: &Answer) -> Result<T, String> {
    jute::decode(&answer.body).map_err(|error| error.to_string())
}

/// Decodes a znode's data and stat, without copying the data.
pub(crate) fn data_and_stat(mut body: Bytes) -> Result<(Option<Bytes>, Stat), String> {
    const CUT_OFF: &str = "the response is truncated";
    let length = body.try_get_i32().map_err(|_| CUT_OFF)?;
    let data = match usize::try_from(length) {
        Ok(length) if length <= body.len() => Some(body.split_to(length)),
        Ok(_) => return Err(CUT_OFF.to_owned()),
        Err(_) => None,
    };
    let stat = jute::decode(&body).map_err(|error| error.to_string())?;
    Ok((data, stat))
}
