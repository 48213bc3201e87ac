//! One call, whichever way it has come: who makes it, its messages in both directions, and what it can ask of the server.

use std::any::TypeId;
use std::marker::PhantomData;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::{self, BoxStream, StreamExt as _};
use http::HeaderMap;
use quorate_server::MemoryClaim;
use quorate_server::config::EtcdOptions;
use quorate_server::consensus::leadership::Leadership;
use quorate_server::metrics::GrpcMethod;
use quorate_server::services::Services;
use quorate_server::serving::kv::KvError;
use quorate_server::serving::kv_client::{AdmittedWrite, KvClient};
use quorate_server::system::log_limit::LogLimit;
use quorate_server::tasks;
use quorate_state::kv::{self, Answer, Caller, Op, Request, Store};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use tonic::{Code, Status};

use crate::budget::{Account, Budget, Charge, SMALL_BYTES};
use crate::errors::{self, failed, limited, refused};
use crate::outgoing::{BUFFERED_BYTES_MAX, Outgoing, Responses};
use crate::services::METHODS;
use crate::tokens::Tokens;
use crate::turns::Turns;
use crate::watches::Watches;
use crate::wire::{Acknowledgement, Encoding, Format, ResponseHeader, Shape, TxnRequest};

/// A message that is read at all may exceed the limit for requests by this much, as in etcd.
const MESSAGE_OVERHEAD_BYTES: usize = 512 << 10;
/// An import copies values that clients could not write here, up to the highest `etcd.requestBytesMax`.
const IMPORT_BYTES_MAX: usize = 64 << 20;
const IMPORT_PATH: &str = "/quorate.Import/Step";
/// The most that decoding one request may allocate: tens of thousands of nested operations. Higher limits add to it.
const DECODED_BYTES_MAX: usize = 16 << 20;
const DECODED_BYTES_PER_OP: usize = 2 << 10;
/// What a call holds apart from its messages.
const CALL_BYTES: usize = 2 << 10;
/// A stream also holds its handler's state, a channel and HTTP/2's buffers. Idle streams measure 9 to 11 KiB.
const STREAM_BYTES: usize = 10 << 10;
/// Large reads that run concurrently, each on its own thread. With two, one long read does not delay all others.
const LARGE_READS_MAX: usize = 2;
/// The keep-alive calls of one connection that the budget never refuses. A client normally has one for all its leases. The
/// number is limited because each call can hold unread responses.
pub(crate) const KEEP_ALIVE_CALLS_MAX: usize = 8;
const SNAPSHOTS_MAX: usize = 2;
const KEEP_ALIVE_PATH: &str = "/etcdserverpb.Lease/LeaseKeepAlive";
/// The streams that only read and then end, which low memory does not refuse.
const READ_STREAM_PATHS: [&str; 2] = [
    "/etcdserverpb.KV/RangeStream",
    "/etcdserverpb.Maintenance/Snapshot",
];

/// How often it is looked whether there is a leader, and how many looks without one end streams that ask for one:
/// about three election timeouts.
const LEADER_LOOK: Duration = Duration::from_millis(200);
const LOOKS_WITHOUT_LEADER: u32 = 15;

/// What all calls to one run of a server share.
pub(crate) struct Api {
    pub(crate) server: Arc<Services>,
    pub(crate) watches: Watches,
    pub(crate) tokens: Tokens,
    /// One page of metrics, or one hash of all keys, is made at a time.
    pub(crate) scans: Turns,
    pub(crate) large_reads: Turns,
    pub(crate) budget: Arc<Budget>,
    /// A snapshot keeps the values that are overwritten while it is sent.
    pub(crate) snapshots: Arc<Semaphore>,
    /// In the order of [`METHODS`].
    method_metrics: Vec<Arc<GrpcMethod>>,
    budget_warnings: LogLimit,
    refusal_warnings: LogLimit,
    /// Whether there has been no leader for a while.
    is_leaderless: watch::Sender<bool>,
}

/// The other end of a connection.
pub(crate) struct Peer {
    pub(crate) api: Arc<Api>,
    pub(crate) address: IpAddr,
    /// Its way to the store, within the limits that operators have set.
    pub(crate) client: KvClient,
    /// The common name of its certificate.
    pub(crate) name: Option<String>,
    /// It is to go to another server.
    pub(crate) leave: CancellationToken,
    /// For its calls, requests and responses.
    pub(crate) account: Arc<Account>,
    /// Separate, so that a connection with all the watches it may have can still receive their events.
    pub(crate) watch_account: Arc<Account>,
    /// One turn, taken before one of [`Api::large_reads`].
    pub(crate) large_reads: Turns,
    /// Has [`KEEP_ALIVE_CALLS_MAX`] permits.
    pub(crate) keep_alives: Arc<Semaphore>,
}

#[derive(Clone)]
pub(crate) struct Call {
    pub(crate) peer: Arc<Peer>,
    pub(crate) caller: Caller,
    pub(crate) format: Format,
    needs_leader: bool,
    streams: bool,
    login: Login,
    /// The size of a unary call's request, once it is decoded.
    request_bytes: usize,
    request_bytes_max: usize,
    /// Of a keep-alive call, whose requests renew it.
    token: Option<Arc<str>>,
    /// With this permit, small charges are never refused.
    keep_alive: Option<Arc<OwnedSemaphorePermit>>,
    _charge: Arc<Charge>,
}

/// The encoded requests of a call. An error is the last.
pub(crate) type Messages = BoxStream<'static, Result<Bytes, Status>>;

/// A call by its name, with what answers it.
pub(crate) struct Method {
    /// Of gRPC, and of the gateway below `/v3/`.
    pub(crate) path: &'static str,
    pub(crate) gateway: &'static [&'static str],
    pub(crate) login: Login,
    pub(crate) rate: Rate,
    pub(crate) handler: Handler,
    /// Its place in [`METHODS`].
    pub(crate) index: usize,
}

/// Who may make a call while authentication is enabled. Its handler or the store checks the exact permission; this is
/// checked before a request of more than [`UNCHECKED_BYTES_MAX`] is read.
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

/// The largest request that is read and replicated before its permission is checked. The store refuses it then, in the
/// order of errors that etcd has, and the audit log records the refusal.
pub(crate) const UNCHECKED_BYTES_MAX: usize = 4 << 10;

type Unary = dyn Fn(Call, Bytes) -> BoxFuture<'static, Result<Outgoing, Status>> + Send + Sync;
type Streaming = dyn Fn(Call, Messages, mpsc::Sender<Outgoing>) -> BoxFuture<'static, Result<(), Status>>
    + Send
    + Sync;

/// Charges a response, given the bytes of its lists and of its buffers.
type Charging = fn(&Call, usize, usize) -> Result<Charge, Status>;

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

fn no_request() -> Status {
    Status::invalid_argument("the call contains no request message")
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

impl Api {
    pub(crate) fn new(server: Arc<Services>) -> Self {
        let register = |it: &Method| server.metrics.grpc.method(it.path, !it.streams());
        Self {
            watches: Watches::new(Arc::clone(&server.replica)),
            tokens: Tokens::new(server.extra_config().etcd.token_ttl),
            snapshots: Arc::new(Semaphore::new(SNAPSHOTS_MAX)),
            method_metrics: METHODS.iter().map(register).collect(),
            scans: Turns::new(1),
            large_reads: Turns::new(LARGE_READS_MAX),
            budget: Budget::new(server.kv_memory_budget_bytes()),
            budget_warnings: LogLimit::default(),
            refusal_warnings: LogLimit::default(),
            is_leaderless: watch::Sender::new(false),
            server,
        }
    }

    pub(crate) fn options(&self) -> &EtcdOptions {
        &self.server.extra_config().etcd
    }

    /// Tells streams when there has been no leader for a while. It never ends.
    pub(crate) async fn watch_leader(&self) {
        let mut looks = 0_u32;
        loop {
            tokio::time::sleep(LEADER_LOOK).await;
            looks = match self.server.consensus.leadership() {
                Leadership::Unknown => looks.saturating_add(1),
                _ => 0,
            };
            let is_so = looks >= LOOKS_WITHOUT_LEADER;
            self.is_leaderless
                .send_if_modified(|was| std::mem::replace(was, is_so) != is_so);
        }
    }
}

impl Peer {
    /// Logs that the memory budget has refused something, and returns the error for the client.
    pub(crate) fn over_budget(&self, is_stream: bool) -> Status {
        if let Some(left_out) = self.api.budget_warnings.next() {
            tracing::warn!(
                peer = %self.address,
                held_bytes = self.account.held_bytes(),
                watch_bytes = self.watch_account.held_bytes(),
                budget_bytes = self.api.budget.bytes_max,
                left_out,
                "rejected an etcd request: its connection has used its share of the memory budget; check the client, or raise \
                 quorate.memoryBudgetBytes"
            );
        }
        errors::over_budget(is_stream)
    }
}

impl Call {
    pub(crate) fn new(
        peer: Arc<Peer>,
        method: &Method,
        format: Format,
        headers: &HeaderMap,
    ) -> Result<Self, Status> {
        let keep_alive = (method.path == KEEP_ALIVE_PATH)
            .then(|| Arc::clone(&peer.keep_alives).try_acquire_owned().ok())
            .flatten();
        if method.streams() && keep_alive.is_none() && !READ_STREAM_PATHS.contains(&method.path) {
            let claimed = peer.client.claim_memory(MemoryClaim::Client);
            claimed.map_err(|it| errors::low_memory(it, true))?;
        }
        let bytes = if method.streams() {
            STREAM_BYTES
        } else {
            CALL_BYTES
        };
        let mut charge = peer
            .account
            .force(if keep_alive.is_some() { bytes } else { 0 });
        charge
            .resize(bytes)
            .map_err(|_| peer.over_budget(method.streams()))?;
        // A call has few headers, so comparing them is faster than parsing and hashing each name.
        let header = |name: &str| {
            let (_, value) = headers.iter().find(|(found, _)| found.as_str() == name)?;
            value.to_str().ok()
        };
        let token = header("token")
            .or(header("grpc-metadata-token"))
            .or(header("authorization"))
            .or(header("grpc-metadata-authorization"))
            .filter(|token| !token.is_empty())
            .map(|token| token.strip_prefix("Bearer ").unwrap_or(token));
        let caller = match (token, &peer.name) {
            (Some(token), _) => peer.api.tokens.caller(&peer.api.server, token),
            // Not at the gateway, where a browser would show its certificate for any page that asks.
            (None, Some(user)) if format == Format::Protobuf => {
                Caller::Certificate { user: user.clone() }
            }
            (None, _) => Caller::Nobody,
        };
        peer.client.on_call(&caller);
        let needs_leader =
            header("hasleader").or(header("grpc-metadata-hasleader")) == Some("true");
        Ok(Self {
            request_bytes_max: match method.path {
                IMPORT_PATH => IMPORT_BYTES_MAX,
                _ => peer.api.options().request_bytes_max,
            },
            token: token
                .filter(|_| method.path == KEEP_ALIVE_PATH)
                .map(Arc::from),
            peer,
            caller,
            format,
            needs_leader,
            streams: method.streams(),
            login: method.login,
            request_bytes: 0,
            keep_alive: keep_alive.map(Arc::new),
            _charge: Arc::new(charge),
        })
    }

    /// The size of the largest message that is read at all, and above which a watch's response is split into fragments.
    pub(crate) fn message_bytes_max(&self) -> usize {
        self.request_bytes_max + MESSAGE_OVERHEAD_BYTES
    }

    /// Rejects a request of this size if the caller lacks the method's [`Login`].
    pub(crate) async fn authorize_size(&self, bytes: usize) -> Result<(), Status> {
        self.check_if_large(bytes, |store| self.check_login(store))
            .await
    }

    /// Returns `limit`, or less if the caller lacks the method's [`Login`] on this server now.
    pub(crate) fn authorized_bytes(&self, limit: usize) -> usize {
        match self.look(|store| self.check_login(store)) {
            Ok(()) => limit,
            Err(_) => limit.min(UNCHECKED_BYTES_MAX),
        }
    }

    fn check_login(&self, store: &Store) -> Result<(), kv::Error> {
        match self.login {
            Login::None | Login::User => store.auth().check_user(&self.caller),
            Login::Root => store.auth().check_root(&self.caller),
        }
    }

    /// Refuses a large write that the store would refuse, so that it is not replicated.
    pub(crate) async fn check_large_write(
        &self,
        check: impl Fn(&Store) -> Result<(), kv::Error>,
    ) -> Result<(), Status> {
        self.check_if_large(self.request_bytes, check).await
    }

    async fn check_if_large(
        &self,
        bytes: usize,
        check: impl Fn(&Store) -> Result<(), kv::Error>,
    ) -> Result<(), Status> {
        if bytes <= UNCHECKED_BYTES_MAX || self.look(&check).is_ok() {
            return Ok(());
        }
        // This server may not have applied a new permission yet.
        Box::pin(self.catch_up()).await?;
        self.look(check).inspect_err(|refusal| {
            if let Some(left_out) = self.api().refusal_warnings.next() {
                tracing::warn!(
                    peer = %self.peer.address,
                    user = self.caller.user(),
                    left_out,
                    "refused a large etcd request without replicating it: {}",
                    refusal.message()
                );
            }
        })
    }

    /// Counts as a use of the call's token.
    pub(crate) fn renew_token(&self) {
        if let Some(token) = &self.token {
            self.api().tokens.caller(self.server(), token);
        }
    }

    /// Charges memory to this call's connection.
    pub(crate) fn charge(&self, bytes: usize) -> Result<Charge, Status> {
        let mut charge = self.peer.account.force(0);
        self.resize(&mut charge, bytes)?;
        Ok(charge)
    }

    pub(crate) fn resize(&self, charge: &mut Charge, bytes: usize) -> Result<(), Status> {
        if self.keep_alive.is_some() && bytes <= SMALL_BYTES {
            charge.force(bytes);
        }
        let more = bytes.saturating_sub(charge.bytes());
        self.claim_memory(MemoryClaim::Operation(more as u64))?;
        charge
            .resize(bytes)
            .map_err(|_| self.peer.over_budget(self.streams))
    }

    /// Like [`Call::resize`], for a request whose rest has not arrived. Thousands of senders may stall, and their charges
    /// may exceed both the budget and the free memory.
    pub(crate) fn resize_unfinished(
        &self,
        charge: &mut Charge,
        bytes: usize,
    ) -> Result<(), Status> {
        let more = bytes.saturating_sub(charge.bytes());
        if let Some(held) = self.peer.account.crowd_bytes()
            && bytes > SMALL_BYTES
            && more > 0
        {
            self.claim_memory(MemoryClaim::Request(more as u64, held as u64))?;
        }
        self.resize(charge, bytes)
    }

    /// Checks that the server is far enough from its memory limit.
    pub(crate) fn claim_memory(&self, claim: MemoryClaim) -> Result<(), Status> {
        let claimed = self.peer.client.claim_memory(claim);
        claimed.map_err(|it| errors::low_memory(it, self.streams))
    }

    /// Decodes a request, if the result is within the limit and the budget.
    fn decode<Q: Shape>(&self, request: Bytes) -> Result<(Q, Charge), Status> {
        let decoded_bytes = self.format.decoded_bytes::<Q>(&request)?;
        let received = &self.server().metrics.grpc.received_bytes;
        received.fetch_add(request.len() as u64, Relaxed);
        // The defaults are within the fixed limit.
        let by_limits = 2 * self.request_bytes_max
            + 3 * self.api().options().txn_ops_max * DECODED_BYTES_PER_OP;
        if decoded_bytes > DECODED_BYTES_MAX.max(by_limits) {
            return Err(match TypeId::of::<Q>() == TypeId::of::<TxnRequest>() {
                true => refused(kv::Error::TooManyOps),
                false => errors::too_large(),
            });
        }
        let charge = self.charge(request.len() + decoded_bytes)?;
        Ok((self.format.decode(request)?, charge))
    }

    fn outgoing(&self, response: impl Shape, charge: Charging) -> Result<Outgoing, Status> {
        let length = response.encoded_len();
        let sent = &self.server().metrics.grpc.sent_bytes;
        sent.fetch_add(length as u64, Relaxed);
        Ok(Outgoing {
            length: u32::try_from(length).map_err(|_| {
                Status::resource_exhausted(
                    "quorate: the response exceeds 4 GiB: request fewer keys",
                )
            })?,
            _charge: charge(self, response.list_bytes(), length.min(BUFFERED_BYTES_MAX))?,
            encoding: Encoding::new(self.format, response, length),
        })
    }

    pub(crate) fn api(&self) -> &Api {
        &self.peer.api
    }

    pub(crate) fn server(&self) -> &Services {
        &self.peer.api.server
    }

    pub(crate) fn leadership(&self) -> Leadership {
        self.server().consensus.leadership()
    }

    /// Ends what may take for ever, when the client is better off at another server.
    pub(crate) async fn while_served<T>(
        &self,
        work: impl Future<Output = Result<T, Status>>,
    ) -> Result<T, Status> {
        let mut is_leaderless = self.api().is_leaderless.subscribe();
        let leader_lost = async {
            // Only from now on: there was a leader a moment ago.
            while is_leaderless.changed().await.is_ok() && !*is_leaderless.borrow() {}
        };
        tokio::select! {
            biased;
            () = self.peer.leave.cancelled() => Err(errors::stopped()),
            () = leader_lost, if self.needs_leader => Err(errors::no_leader()),
            result = work => result,
        }
    }

    /// Awaits work that needs the log. If this server lags too far for that, the client is sent to another server.
    async fn in_time<T>(&self, work: impl Future<Output = T>) -> T {
        let mut work = std::pin::pin!(work);
        tokio::select! {
            biased;
            done = &mut work => return done,
            () = self.server().until_request_is_overdue() => self.peer.leave.cancel(),
        }
        work.await
    }

    /// Runs work that has a place in a queue that other clients wait in. A stream stalls while its client does not read, so
    /// its work continues as a task. `None` if that task has failed.
    pub(crate) fn detached<T: Send + 'static>(
        &self,
        work: impl Future<Output = T> + Send + 'static,
    ) -> impl Future<Output = Option<T>> {
        // This also boxes it. Otherwise the future of every call that might run it would have room for it twice.
        let work = self.server().outside_pauses(work);
        async {
            match self.streams {
                true => AbortOnDropHandle::new(tasks::spawn(work)).await.ok(),
                false => Some(work.await),
            }
        }
    }

    pub(crate) async fn write(&self, request: Request) -> Result<Answer, Status> {
        let admitted = self.admit_write(request).await?;
        self.try_write(admitted).await.map_err(failed)
    }

    pub(crate) async fn admit_write(&self, request: Request) -> Result<AdmittedWrite, Status> {
        if let Request::Op(op) = &request {
            let is_permitted = |store: &Store| match store.auth().check_root(&self.caller) {
                Ok(()) => store.check_served(),
                // An operation that exceeds its steps is checked for its permissions.
                Err(_) => store.cost_within(&self.caller, op, 0).map(drop),
            };
            self.check_large_write(is_permitted).await?;
        }
        let afforded = self.peer.client.until_snapshots_afford(&request).await;
        let claimed = afforded.and_then(|()| self.peer.client.claim_growth(&request));
        claimed.map_err(|it| errors::low_memory(it, self.streams))?;
        let admitted = self.peer.client.admit_write(self.caller.clone(), request);
        admitted.await.map_err(|exceeded| limited(&exceeded))
    }

    /// With the error as the server has it.
    pub(crate) async fn try_write(&self, write: AdmittedWrite) -> Result<Answer, KvError> {
        let (peer, waits) = (Arc::clone(&self.peer), Arc::new(()));
        let writing = async move { peer.client.write(Arc::downgrade(&waits), write).await };
        self.in_time(self.detached(writing))
            .await
            .unwrap_or(Err(KvError::Unknown))
    }

    /// Waits until the limits admit a read, which is `op` or is about no key.
    pub(crate) async fn admit_read(&self, op: Option<&Op>) -> Result<(), Status> {
        let admitted = self.peer.client.admit_read(&self.caller, op);
        admitted.await.map_err(|exceeded| limited(&exceeded))
    }

    /// Like [`Self::admit_read`], and counts the read without the size of its response.
    pub(crate) async fn begin_read(&self, op: Option<&Op>) -> Result<(), Status> {
        self.admit_read(op).await?;
        self.peer.client.count_read(op, 0);
        Ok(())
    }

    /// Waits until this server has all that was acknowledged before, anywhere.
    pub(crate) async fn catch_up(&self) -> Result<(), Status> {
        let server = Arc::clone(&self.api().server);
        let caught_up = self.detached(async move { server.catch_up_kv().await });
        self.in_time(caught_up)
            .await
            .unwrap_or(Err(KvError::Unknown))
            .map_err(failed)
    }

    /// Looks at this server's store, which stands still for as long.
    pub(crate) fn look<T>(
        &self,
        look: impl FnOnce(&Store) -> Result<T, kv::Error>,
    ) -> Result<T, Status> {
        self.server()
            .inspect_kv(look)
            .map_err(failed)?
            .map_err(refused)
    }

    pub(crate) fn header(&self, revision: i64) -> Option<ResponseHeader> {
        let server = self.server();
        Some(ResponseHeader {
            cluster_id: server.consensus.ensemble_id(),
            member_id: member_id(server.config.server_id.into()),
            revision,
            raft_term: server.consensus.term(),
        })
    }

    /// Writes, for a response that has nothing but its header.
    pub(crate) async fn acknowledge(&self, request: Request) -> Result<Acknowledgement, Status> {
        let header = self.header(self.write(request).await?.revision);
        Ok(Acknowledgement { header })
    }
}

/// To etcd's clients 0 is nobody, and no server has the number 255.
pub(crate) fn member_id(server: u64) -> u64 {
    if server == 0 { 255 } else { server }
}
