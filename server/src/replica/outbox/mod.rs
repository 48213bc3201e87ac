//! A connection's outgoing queue: encoded replies and events, and replies that are still pending.
//!
//! All output to a client passes through its outbox. Replies are sent in request order. A reply
//! that is not ready, such as that to an uncommitted write, blocks later replies, including reads.
//! The code that completes it also completes those, in the same critical section. Events never wait
//! for a reply, so they precede any reply that shows their change.
//!
//! The outbox is bounded: a client that does not read is disconnected at `bytes_max`. Backpressure
//! starts much earlier (`Inner::is_congested`). The server then stops reading requests and
//! postpones the replies that can wait, so a client that merely sends faster than it reads is
//! slowed down instead of disconnected.
//!
//! The remaining capacity is for output that cannot wait: events, replies to writes, and replies to
//! reads that precede an in-flight write. This output also counts as overflow, which is limited
//! across all connections. Replies to such reads are limited before the write is proposed
//! (`forecast`).

mod forecast;
mod pending;
mod request;

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::Arc;

use bytes::BytesMut;
use parking_lot::{Mutex, MutexGuard};
use quorate_protocol::event::WatcherEvent;
use quorate_protocol::frame::write_frame;
use quorate_protocol::handshake::ConnectResponse;
use quorate_protocol::{
    ErrorCode, EventType, Id, OpCode, ReplyHeader, Response, SessionId, Xid, Zxid, jute,
};
use tokio::sync::Notify;

use super::listing::Listing;
use crate::replica::budget::SendBudget;
use crate::system::excess::{Excess, Limit};
use crate::traffic::Account;
use crate::traffic::namespaces::{Target, UncountedWrite};

pub(crate) use self::pending::{LocalReply, PendingReplies, PendingReply};
pub use self::request::LocalRequest;
pub use crate::metrics::{Disconnect, OutOfService};

/// Maximum capacity of an empty buffer that is kept for reuse. No budget counts an idle
/// connection's buffers, so larger ones are freed.
pub(crate) const BUFFER_KEPT_BYTES: usize = 4 * 1024;
/// Maximum capacity of an empty response queue that is kept for reuse.
pub(crate) const QUEUE_KEPT: usize = 16;

static UNREAD: Limit = Limit::new(
    "the client is not reading its responses",
    "bytes are unread",
    "quorate.outboxBytesMax",
);

/// Reading pauses while more than 1/N of `bytes_max` is waiting to be sent.
const CONGESTED_SHARE: usize = 4;
/// The estimated responses to reads between in-flight writes may use 1/N of `bytes_max`.
const FORECAST_SHARE: usize = 8;

/// A reply up to this size is queued even if the send budget is exhausted, since it costs no more
/// than the connection itself.
pub(super) const SMALL_REPLY_BYTES: usize = 16 * 1024;

/// The overhead of a reply that carries data: frame length, reply header, data length and stat.
const BESIDE_DATA_BYTES: usize = 4 + 16 + 4 + 68;

/// The bytes in a connection's buffers that were queued without regard to the [`SendBudget`].
#[derive(Clone, Copy, Debug, Default)]
struct Unbudgeted {
    queued: usize,
    /// In the buffer that is being sent, which keeps its memory until the next one is taken.
    taken: usize,
}

impl Unbudgeted {
    /// A small backlog is no overflow, so it never costs a client its connection.
    fn overflow(self) -> usize {
        (self.queued + self.taken).saturating_sub(SMALL_REPLY_BYTES)
    }
}

/// The part of a connection that is shared with other tasks.
#[derive(Debug)]
pub struct Outbox {
    /// Never reused: see [`quorate_state::Connection`].
    number: u64,
    peer: SocketAddr,
    established_ms: i64,
    inner: Mutex<Inner>,
    send_budget: Arc<SendBudget>,
    ready: Notify,
}

/// The mutable state of an outbox. Its lock is held for a few microseconds, and never across an
/// await.
#[derive(Debug)]
pub struct Inner {
    frames: BytesMut,
    pub pending: PendingReplies,
    /// The partially built first pending reply, if that reply is a long listing.
    pub(super) listing: Option<Box<Listing>>,
    /// Whether the connection's first read was under `/keeper`, as ClickHouse's is; `None` before
    /// the first read.
    pub(super) has_asked_for_flags: Option<bool>,
    /// The account to which this connection's reads are charged.
    pub(crate) account: Option<Arc<Account>>,
    /// Pending writes that count toward their namespace only if they succeed.
    pub(crate) uncounted_writes: VecDeque<(Xid, UncountedWrite)>,
    identities: Arc<[Id]>,
    session: Option<OpenSession>,
    /// True if the session is local to this server, for reading without a majority.
    is_read_only: bool,
    /// The peer has not requested a session, so it may be a probe that sends a four-letter word.
    pub(crate) may_be_probe: bool,
    /// True if the connection's task has been notified of new output.
    signalled: bool,
    end: Option<End>,
    /// The limit that has ended the connection, for the log.
    pub(crate) excess: Option<Excess>,
    stats: ConnectionStats,
    bytes_max: usize,
    /// This connection's share of the unsent bytes: those queued here, and those taken but not yet
    /// sent.
    unsent: usize,
    unbudgeted: Unbudgeted,
    send_budget: Arc<SendBudget>,
    /// The arrival time of the oldest write whose reply is queued. `taken_since_us` is the
    /// equivalent for the replies that were taken last.
    queued_since_us: Option<u64>,
    taken_since_us: Option<u64>,
}

/// Identifies a deferred reply, so that the task that resolves it can make the replica send it.
#[derive(Debug)]
pub struct ReplyHandle {
    pub outbox: Arc<Outbox>,
    /// Identifies the reply among the outbox's deferred replies.
    pub ticket: u64,
}

/// The session a connection serves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OpenSession {
    pub id: SessionId,
    pub timeout_ms: i32,
}

/// How a connection ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    /// Stop reading, and close once all received requests are answered.
    AfterAnswers(Disconnect),
    /// Close once everything queued so far has been sent.
    AfterFlush(Disconnect),
    AtOnce(Disconnect),
}

/// Per-connection statistics, as reported by the `cons` command.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct ConnectionStats {
    pub received: u64,
    pub sent: u64,
    pub last_op: Option<OpCode>,
    pub last_xid: i32,
    pub last_zxid: i64,
    pub last_response_us: u64,
    pub last_latency_us: u64,
    pub min_latency_us: u64,
    pub max_latency_us: u64,
    pub sum_latency_us: u64,
    pub answered: u64,
}

impl Outbox {
    pub fn new(
        number: u64,
        peer: SocketAddr,
        bytes_max: usize,
        send_budget: Arc<SendBudget>,
        established_ms: i64,
    ) -> Self {
        let identities = vec![Id::ip(peer.ip())].into();
        Self {
            number,
            peer,
            established_ms,
            ready: Notify::new(),
            send_budget: Arc::clone(&send_budget),
            inner: Mutex::new(Inner {
                frames: BytesMut::new(),
                pending: PendingReplies::default(),
                listing: None,
                has_asked_for_flags: None,
                account: None,
                uncounted_writes: VecDeque::new(),
                identities,
                session: None,
                is_read_only: false,
                may_be_probe: false,
                signalled: false,
                end: None,
                excess: None,
                stats: ConnectionStats::default(),
                bytes_max,
                unsent: 0,
                unbudgeted: Unbudgeted::default(),
                send_budget,
                queued_since_us: None,
                taken_since_us: None,
            }),
        }
    }

    pub fn number(&self) -> u64 {
        self.number
    }

    pub fn peer(&self) -> SocketAddr {
        self.peer
    }

    pub(crate) fn established_ms(&self) -> i64 {
        self.established_ms
    }

    pub fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock()
    }

    /// The budget that this connection shares with all others.
    pub(super) fn send_budget(&self) -> &SendBudget {
        &self.send_budget
    }

    /// Queues a reply that stays pending until another task confirms it.
    pub fn defer(self: &Arc<Self>, reply: LocalReply) -> ReplyHandle {
        let mut inner = self.lock();
        inner.count_received(reply.op, reply.xid);
        ReplyHandle {
            ticket: inner.pending.defer(reply),
            outbox: Arc::clone(self),
        }
    }

    /// Waits until there is something to send or the connection is to end. Cancel safe.
    pub async fn ready(&self) {
        self.ready.notified().await;
    }

    /// Wakes the connection's task, unless it has already been notified.
    pub fn signal(&self, inner: &mut Inner) {
        if !inner.signalled {
            inner.signalled = true;
            self.ready.notify_one();
        }
    }

    /// Ends the connection without sending anything more.
    pub fn cut(&self, reason: Disconnect) {
        let mut inner = self.lock();
        inner.end_with(End::AtOnce(reason));
        self.signal(&mut inner);
    }

    /// Moves the queued output into `out`, which must be empty. Returns how to close the
    /// connection, if it is ending.
    pub fn take(&self, out: &mut BytesMut) -> Option<End> {
        debug_assert!(out.is_empty(), "frames already taken go out first");
        // `capacity` would leave out the part that was sent.
        if out.try_reclaim(BUFFER_KEPT_BYTES + 1) {
            *out = BytesMut::new();
        }
        let mut inner = self.lock();
        inner.signalled = false;
        std::mem::swap(&mut inner.frames, out);
        let taken = inner.unbudgeted.queued;
        inner.set_unbudgeted(Unbudgeted { queued: 0, taken });
        inner.taken_since_us = inner.queued_since_us.take();
        inner.end
    }

    /// Returns the reason if the connection must close without flushing its output.
    pub(crate) fn cut_for(&self) -> Option<Disconnect> {
        match self.lock().end {
            Some(End::AtOnce(reason)) => Some(reason),
            _ => None,
        }
    }
}

impl Inner {
    pub fn identities(&self) -> &Arc<[Id]> {
        &self.identities
    }

    pub(crate) fn set_identities(&mut self, identities: Arc<[Id]>) {
        self.identities = identities;
    }

    pub fn session(&self) -> Option<OpenSession> {
        self.session
    }

    pub(crate) fn set_session(&mut self, session: OpenSession) {
        self.session = Some(session);
    }

    pub(crate) fn is_read_only(&self) -> bool {
        self.is_read_only
    }

    pub(crate) fn set_read_only(&mut self) {
        self.is_read_only = true;
    }

    pub(crate) fn stats(&self) -> &ConnectionStats {
        &self.stats
    }

    pub(crate) fn reset_stats(&mut self) {
        self.stats = ConnectionStats::default();
    }

    /// Returns true if the backlog is large enough to stop reading requests and to postpone replies
    /// that can wait.
    pub(crate) fn is_congested(&self) -> bool {
        self.frames.len() > self.bytes_max / CONGESTED_SHARE
    }

    /// Returns true if replies that can wait must be postponed until the queued output has been
    /// taken. While the send budget is exhausted, that includes small replies: a pipeline of them
    /// would otherwise become overflow, and disconnect a client that does read.
    pub(super) fn holds_back_replies(&self) -> bool {
        self.is_congested() || self.frames.len() > SMALL_REPLY_BYTES && self.is_short()
    }

    /// See [`PendingReplies::plan_write`].
    pub(super) fn plan_write(
        &mut self,
        request_bytes: usize,
        current_bytes: impl Fn(&LocalReply) -> usize,
    ) {
        let bytes_max = match self.is_congested() {
            true => 0,
            false => self.bytes_max / FORECAST_SHARE,
        };
        self.pending
            .plan_write(request_bytes, bytes_max, current_bytes);
    }

    /// Returns true if the first pending reply can be queued now.
    pub(crate) fn has_ready_reply(&self) -> bool {
        let must_wait = self.pending.was_put_back() && self.send_budget.is_short();
        self.pending.ready().is_some() && !self.holds_back_replies() && !must_wait
    }

    /// Returns true if the budget of all connections is used up.
    pub(super) fn is_short(&self) -> bool {
        self.send_budget.is_short()
    }

    /// This connection's part of [`SendBudget::overflow`].
    pub(super) fn overflow(&self) -> usize {
        self.unbudgeted.overflow()
    }

    /// Records that the budget had capacity for the reply of this size that was just queued.
    pub(super) fn count_as_budgeted(&mut self, bytes: usize) {
        self.set_unbudgeted(Unbudgeted {
            queued: self.unbudgeted.queued.saturating_sub(bytes),
            ..self.unbudgeted
        });
    }

    fn set_unbudgeted(&mut self, after: Unbudgeted) {
        let before = std::mem::replace(&mut self.unbudgeted, after);
        self.send_budget
            .change_overflow(before.overflow(), after.overflow());
    }

    /// Frees what will never be sent. This cannot be left to the connection's task, which does not run during a long entry.
    pub(super) fn discard(&mut self) {
        let queued = std::mem::take(&mut self.frames).len();
        self.on_sent(queued);
        self.set_unbudgeted(Unbudgeted::default());
    }

    /// Records that `bytes` of the taken output have been sent.
    pub(crate) fn on_sent(&mut self, bytes: usize) {
        // The response to a four-letter word is sent without being queued here.
        let bytes = bytes.min(self.unsent);
        self.unsent -= bytes;
        self.send_budget.remove(bytes);
    }

    /// Records that the reply to a write that arrived at `since_us` is queued.
    pub(crate) fn note_unsent_write(&mut self, since_us: u64) {
        self.queued_since_us.get_or_insert(since_us);
    }

    /// Returns the arrival time of the oldest write whose reply was in the taken output. Call this
    /// once that output has been sent.
    pub(crate) fn take_sent_write(&mut self) -> Option<u64> {
        self.taken_since_us.take()
    }

    /// Removes the first pending reply if it is ready. Leaves it queued if it is heavy, or if
    /// backpressure applies and no later write is in flight.
    pub(crate) fn pop_ready_or_park(&mut self) -> Option<LocalReply> {
        let is_heavy = self.pending.ready()?.is_heavy;
        let can_wait = self.holds_back_replies() && !self.pending.has_writes();
        match is_heavy || can_wait {
            true => None,
            false => self.pending.pop_ready(),
        }
    }

    /// Counts a read that was answered with this many bytes, for the usage reports. Returns `bytes`.
    pub(super) fn count_read(&self, path: Option<&str>, bytes: usize, now_us: u64) -> usize {
        if let Some(account) = &self.account {
            account.count_read(path.map(Target::Path), bytes, now_us);
        }
        bytes
    }

    /// Counts the write that has just been applied for its namespace, if that had to wait for its outcome.
    pub(super) fn count_applied(&mut self, xid: Xid, has_succeeded: bool, now_us: u64) {
        if let Some((_, write)) = self
            .uncounted_writes
            .pop_front_if(|(first, _)| *first == xid)
            && has_succeeded
            && let Some(account) = &self.account
        {
            account.count_applied(&write, now_us);
        }
    }

    pub(crate) fn count_received(&mut self, op: Option<OpCode>, xid: Xid) {
        self.stats.received += 1;
        self.stats.last_op = op;
        self.stats.last_xid = xid.0;
    }

    /// Marks the connection as ending. The first reason is kept, since later ones are its
    /// consequences, unless `end` closes the connection sooner.
    pub(crate) fn end_with(&mut self, end: End) {
        let is_more_urgent = match (&self.end, end) {
            (None, _) => true,
            (Some(End::AfterAnswers(_)), end) => !matches!(end, End::AfterAnswers(_)),
            (Some(End::AfterFlush(_)), end) => matches!(end, End::AtOnce(_)),
            (Some(End::AtOnce(_)), _) => false,
        };
        if is_more_urgent {
            self.end = Some(end);
            if matches!(end, End::AtOnce(_)) {
                self.discard();
            }
        }
    }

    /// Closes the connection once its requests are answered, so that the client resumes its session
    /// on another server.
    pub fn leave(&mut self, reason: Disconnect) {
        self.end_with(End::AfterAnswers(reason));
    }

    #[cfg(test)]
    pub(crate) fn is_ending(&self) -> bool {
        self.end.is_some()
    }

    pub(crate) fn push_connect_response(&mut self, response: &ConnectResponse) -> usize {
        self.push(|out| response.encode(out))
    }

    /// Queues a reply and returns its length in bytes. A ping's xid is always -2.
    pub(crate) fn push_reply(
        &mut self,
        xid: Xid,
        zxid: Zxid,
        result: Result<&Response<'_>, ErrorCode>,
    ) -> usize {
        if let Ok(Response::Data {
            data: Some(data), ..
        }) = result
        {
            // Reserve the whole reply, or the bytes after a megabyte of data would double the
            // buffer.
            self.frames.reserve(data.len() + BESIDE_DATA_BYTES);
        }
        let err = result.err().map_or(0, ErrorCode::code);
        self.push_with_header(ReplyHeader { xid, zxid, err }, |out| {
            result.map_or(Ok(()), |response| response.encode(out))
        })
    }

    /// Like [`Inner::push_reply`], with an arbitrary body.
    pub(super) fn push_with_header(
        &mut self,
        header: ReplyHeader,
        body: impl FnOnce(&mut BytesMut) -> Result<(), jute::Error>,
    ) -> usize {
        self.stats.last_zxid = self.stats.last_zxid.max(header.zxid.0);
        self.push(|out| {
            jute::encode(&header, out)?;
            body(out)
        })
    }

    /// Queues the rejection of a SASL token. Unlike other error replies it has a body, a null
    /// token, because the Java client reads one.
    pub(crate) fn push_sasl_refusal(&mut self, xid: Xid, error: ErrorCode) -> usize {
        let (zxid, err) = (Zxid::ZERO, error.code());
        self.push_with_header(ReplyHeader { xid, zxid, err }, |out| {
            Response::Sasl(None).encode(out)
        })
    }

    pub(crate) fn push_event(&mut self, zxid: Zxid, kind: EventType, path: &str) -> usize {
        self.push(|out| encode_event(zxid, kind, path, out))
    }

    /// Like [`Inner::push_event`], for an event that [`encode_event`] has encoded once for all
    /// recipients.
    pub(crate) fn push_encoded_event(&mut self, event: &[u8]) -> usize {
        self.push(|out| {
            out.extend_from_slice(event);
            Ok(())
        })
    }

    pub(crate) fn count_answered(&mut self, since_us: u64, now_us: u64) -> u64 {
        let latency = now_us.saturating_sub(since_us);
        let stats = &mut self.stats;
        stats.last_response_us = now_us;
        stats.last_latency_us = latency;
        stats.max_latency_us = stats.max_latency_us.max(latency);
        stats.min_latency_us = match stats.answered {
            0 => latency,
            _ => stats.min_latency_us.min(latency),
        };
        stats.sum_latency_us += latency;
        stats.answered += 1;
        latency
    }

    fn push(&mut self, write: impl FnOnce(&mut BytesMut) -> Result<(), jute::Error>) -> usize {
        if matches!(self.end, Some(End::AfterFlush(_) | End::AtOnce(_))) {
            return 0;
        }
        let before = self.frames.len();
        if write_frame(&mut self.frames, write).is_err() {
            // Encoding fails only for a reply larger than 2 GiB.
            self.end_with(End::AtOnce(Disconnect::ResponseTooLarge));
            return 0;
        }
        self.stats.sent += 1;
        let bytes = self.frames.len() - before;
        self.unsent += bytes;
        self.send_budget.add(bytes);
        self.set_unbudgeted(Unbudgeted {
            queued: self.unbudgeted.queued + bytes,
            ..self.unbudgeted
        });
        // The frame that crosses the limit is still accepted, since it may be the only one.
        if before > self.bytes_max {
            self.excess = Some(UNREAD.exceeded(before, self.bytes_max));
            self.end_with(End::AtOnce(Disconnect::SlowReader));
        }
        bytes
    }
}

impl Drop for Inner {
    fn drop(&mut self) {
        self.send_budget.remove(self.unsent);
        self.set_unbudgeted(Unbudgeted::default());
    }
}

/// Encodes a watch event. The encoding is the same for every recipient.
pub(crate) fn encode_event(
    zxid: Zxid,
    kind: EventType,
    path: &str,
    out: &mut BytesMut,
) -> Result<(), jute::Error> {
    let header = ReplyHeader {
        xid: Xid::NOTIFICATION,
        zxid,
        err: 0,
    };
    jute::encode(&header, out)?;
    jute::encode(&WatcherEvent::new(kind, path), out)
}

#[cfg(test)]
mod tests;
