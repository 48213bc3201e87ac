//! One call, whichever way it has come: its caller, its memory, and its access to the server.

mod api;
mod handler;
mod method;

use std::any::TypeId;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;
use http::HeaderMap;
use quorate_server::raft::leadership::Leadership;
use quorate_server::serving::kv::KvError;
use quorate_server::serving::kv_client::AdmittedWrite;
use quorate_server::serving::memory::MemoryClaim;
use quorate_server::serving::node::Node;
use quorate_server::system::tasks;
use quorate_state::kv::{self, Answer, Caller, Op, Request, Store};
use tokio::sync::OwnedSemaphorePermit;
use tokio_util::task::AbortOnDropHandle;
use tonic::Status;

pub(crate) use self::api::{Api, Peer};
pub(crate) use self::handler::{Handler, Messages, Streams};
pub(crate) use self::method::{Login, Method, Rate};
use crate::budget::{Charge, SMALL_BYTES};
use crate::errors::{self, failed, limited, refused};
use crate::limits;
use crate::outgoing::{BUFFERED_BYTES_MAX, Outgoing};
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
/// The keep-alive calls of one connection that the budget never refuses. A client normally has one for all its leases. The
/// number is limited because each call can hold unread responses.
pub(crate) const KEEP_ALIVE_CALLS_MAX: usize = 8;
const KEEP_ALIVE_PATH: &str = "/etcdserverpb.Lease/LeaseKeepAlive";
/// The streams that only read and then end, which low memory does not refuse.
const READ_STREAM_PATHS: [&str; 2] = [
    "/etcdserverpb.KV/RangeStream",
    "/etcdserverpb.Maintenance/Snapshot",
];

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

/// The largest request that is read and replicated before its permission is checked. The store refuses it then, in the
/// order of errors that etcd has, and the audit log records the refusal.
pub(crate) const UNCHECKED_BYTES_MAX: usize = 4 << 10;

/// Charges a response, given the bytes of its lists and of its buffers.
type Charging = fn(&Call, usize, usize) -> Result<Charge, Status>;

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

    /// Logs that a request of `bytes` is refused for its size.
    pub(crate) fn log_too_large(&self, bytes: usize) {
        let limit = match self.request_bytes_max == self.api().options().request_bytes_max {
            true => &limits::REQUEST,
            false => &limits::IMPORT,
        };
        limit
            .exceeded(bytes, self.request_bytes_max)
            .log(self.peer.address);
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
        let bytes_max = DECODED_BYTES_MAX.max(by_limits);
        if decoded_bytes > bytes_max {
            limits::DECODED
                .exceeded(decoded_bytes, bytes_max)
                .log(self.peer.address);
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

    pub(crate) fn server(&self) -> &Node {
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
            () = self.server().readiness.until_request_is_overdue() => self.peer.leave.cancel(),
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
        let work = self.server().replica.pause().outside(work);
        async {
            match self.streams {
                true => AbortOnDropHandle::new(tasks::spawn(work)).await.ok(),
                false => Some(work.await),
            }
        }
    }

    pub(crate) async fn write(&self, request: Request) -> Result<Answer, Status> {
        self.write_copying(request, 0).await
    }

    /// `copied_bytes` are those of existing values that the write stores again.
    pub(crate) async fn write_copying(
        &self,
        request: Request,
        copied_bytes: u64,
    ) -> Result<Answer, Status> {
        let admitted = self.admit_copying(request, copied_bytes).await?;
        self.try_write(admitted).await.map_err(failed)
    }

    pub(crate) async fn admit_write(&self, request: Request) -> Result<AdmittedWrite, Status> {
        self.admit_copying(request, 0).await
    }

    async fn admit_copying(
        &self,
        request: Request,
        copied_bytes: u64,
    ) -> Result<AdmittedWrite, Status> {
        if let Request::Op(op) = &request {
            let is_permitted = |store: &Store| match store.auth().check_root(&self.caller) {
                Ok(()) => store.check_served(),
                // An operation that exceeds its steps is checked for its permissions.
                Err(_) => store.cost_within(&self.caller, op, 0).map(drop),
            };
            self.check_large_write(is_permitted).await?;
        }
        let admitted = self.peer.client.admit_write(self.caller.clone(), request);
        let mut write = admitted.await.map_err(|exceeded| limited(&exceeded))?;
        let client = &self.peer.client;
        let entered = client.enter_window(&mut write, copied_bytes).await;
        entered.map_err(failed)?;
        let claimed = client.claim_growth(&write);
        claimed.map_err(|it| errors::low_memory(it, self.streams))?;
        Ok(write)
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
