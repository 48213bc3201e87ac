//! What one connection is to be sent: replies and events that are ready, and the replies that are pending.
//!
//! Everything a client sees goes through here. Replies leave in the order of the requests: one that
//! cannot be given yet (a write before its commit) holds back those behind it, reads included, and
//! whoever gives it gives those as well, in the same critical section. Events wait for no reply, so they
//! come before any that shows their change.
//!
//! It is bounded: a client that does not read is disconnected at `bytes_max`. Reading requests and
//! giving replies that can wait pause well before that ([`Inner::is_congested`]), so that a client
//! which merely asks for more than it reads is slowed and not cut off. The rest is for what cannot
//! wait: events, the replies to writes, and to reads that have a write under way behind them. These also count
//! as overflow, which is limited for all connections together. The last kind is limited before the write is proposed (`forecast`).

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
use crate::traffic::Account;
use crate::traffic::namespaces::{Target, UncountedWrite};

pub use self::pending::{LocalReply, PendingReplies, PendingReply};
pub use self::request::LocalRequest;
pub use crate::metrics::{Disconnect, OutOfService};

/// No budget counts an idle connection's empty buffers, so larger ones are freed.
pub(crate) const BUFFER_KEPT_BYTES: usize = 4 * 1024;
/// The same for the capacity of its queues of responses.
pub(crate) const QUEUE_KEPT: usize = 16;

/// Reading pauses while this share of the bound is waiting to be sent.
const CONGESTED_SHARE: usize = 4;
/// The share of the bound for the estimated responses to reads between writes in flight.
const FORECAST_SHARE: usize = 8;

/// An answer up to here is given however little room there is: it costs no more than the connection
/// itself.
pub(super) const SMALL_REPLY_BYTES: usize = 16 * 1024;

/// What an answer with data is longer than those: the length of the frame, its header, the length of the
/// data and the stat.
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

/// One connection's side of the server that others may touch.
#[derive(Debug)]
pub struct Outbox {
    /// Unique for ever: see [`quorate_state::Connection`].
    number: u64,
    peer: SocketAddr,
    established_ms: i64,
    inner: Mutex<Inner>,
    send_budget: Arc<SendBudget>,
    ready: Notify,
}

/// The part under the lock. Held for a few microseconds and never across a wait.
#[derive(Debug)]
pub struct Inner {
    frames: BytesMut,
    pub pending: PendingReplies,
    /// What there is of the first of them, if that is a long list.
    pub(super) listing: Option<Box<Listing>>,
    /// Whether its first read was below `/keeper`, as that of ClickHouse is; `None` before it.
    pub(super) has_asked_for_flags: Option<bool>,
    /// Where its reads are counted.
    pub(crate) account: Option<Arc<Account>>,
    /// Those of the pending writes that count for their namespace only if they succeed.
    pub(crate) uncounted_writes: VecDeque<(Xid, UncountedWrite)>,
    identities: Arc<[Id]>,
    session: Option<OpenSession>,
    /// The session is this server's own, for reading without a majority.
    is_read_only: bool,
    /// The peer has not requested a session, so it may be a probe that sends a four-letter word.
    pub(crate) may_be_probe: bool,
    /// Someone has been told that there is something to send.
    signalled: bool,
    end: Option<End>,
    stats: ConnectionStats,
    bytes_max: usize,
    /// What of all connections' unsent bytes is this one's: queued here, or taken and not yet sent.
    unsent: usize,
    unbudgeted: Unbudgeted,
    send_budget: Arc<SendBudget>,
    /// When the oldest write came in whose answer is queued here, and of those that were taken last.
    queued_since_us: Option<u64>,
    taken_since_us: Option<u64>,
}

/// One deferred reply, for whoever finds out what it waits for: the replica gives it then.
#[derive(Debug)]
pub struct ReplyHandle {
    pub outbox: Arc<Outbox>,
    /// Which of the outbox's deferred replies.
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
    /// Once all that was read from the client is answered; nothing more is read.
    AfterAnswers(Disconnect),
    /// Once everything queued so far has been sent.
    AfterFlush(Disconnect),
    AtOnce(Disconnect),
}

/// What the `cons` command tells of a connection.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ConnectionStats {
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

    pub fn established_ms(&self) -> i64 {
        self.established_ms
    }

    pub fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock()
    }

    /// The budget that this connection shares with all others.
    pub(super) fn send_budget(&self) -> &SendBudget {
        &self.send_budget
    }

    /// Has a reply wait for what is found out elsewhere.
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

    /// Tells the connection's task that there is something for it, if it does not know yet.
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

    /// Moves what is to be sent into `out`, which must be empty, and returns whether and how the
    /// connection is to end.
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

    /// Why the connection is to end without sending what is left, if it is.
    pub fn cut_for(&self) -> Option<Disconnect> {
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

    pub fn set_identities(&mut self, identities: Arc<[Id]>) {
        self.identities = identities;
    }

    pub fn session(&self) -> Option<OpenSession> {
        self.session
    }

    pub fn set_session(&mut self, session: OpenSession) {
        self.session = Some(session);
    }

    pub fn is_read_only(&self) -> bool {
        self.is_read_only
    }

    pub fn set_read_only(&mut self) {
        self.is_read_only = true;
    }

    pub fn stats(&self) -> &ConnectionStats {
        &self.stats
    }

    pub fn reset_stats(&mut self) {
        self.stats = ConnectionStats::default();
    }

    /// Whether so much waits to be sent that replies which can wait should, and that no more requests
    /// should be read for now.
    pub fn is_congested(&self) -> bool {
        self.frames.len() > self.bytes_max / CONGESTED_SHARE
    }

    /// Returns true if replies that can wait must, until the queued ones have been taken. While the send budget is used up, that
    /// includes small replies: a pipeline of them would otherwise become overflow, and disconnect a client that does read.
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

    /// Whether the first pending reply can be given now.
    pub fn has_ready_reply(&self) -> bool {
        let must_wait = self.pending.was_put_back() && self.send_budget.is_short();
        self.pending.ready().is_some() && !self.holds_back_replies() && !must_wait
    }

    /// Whether a reply of so many bytes has to wait for room: not if a write is under way behind it,
    /// which it must not show.
    pub fn has_no_room_for(&self, bytes: impl FnOnce() -> usize) -> bool {
        self.is_short() && !self.pending.has_writes() && bytes() > SMALL_REPLY_BYTES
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

    /// So much of what was taken has been sent.
    pub fn on_sent(&mut self, bytes: usize) {
        // The answer to a four-letter word was never queued here.
        let bytes = bytes.min(self.unsent);
        self.unsent -= bytes;
        self.send_budget.remove(bytes);
    }

    /// The answer to a write that came in then is queued.
    pub fn note_unsent_write(&mut self, since_us: u64) {
        self.queued_since_us.get_or_insert(since_us);
    }

    /// When the oldest write came in whose answer has gone, once all that was taken has.
    pub fn take_sent_write(&mut self) -> Option<u64> {
        self.taken_since_us.take()
    }

    /// Takes the first pending reply if it waits for nothing but room, unless it is heavy, or can wait for
    /// room: not if a write is under way behind it.
    pub fn pop_ready_or_park(&mut self) -> Option<LocalReply> {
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

    pub fn count_received(&mut self, op: Option<OpCode>, xid: Xid) {
        self.stats.received += 1;
        self.stats.last_op = op;
        self.stats.last_xid = xid.0;
    }

    /// Ends the connection. The first reason stays: what comes later follows from it.
    pub fn end_with(&mut self, end: End) {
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

    /// Has the client go elsewhere, with its session.
    pub fn leave(&mut self, reason: Disconnect) {
        self.end_with(End::AfterAnswers(reason));
    }

    pub fn is_ending(&self) -> bool {
        self.end.is_some()
    }

    pub fn push_connect_response(&mut self, response: &ConnectResponse) -> usize {
        self.push(|out| response.encode(out))
    }

    /// Queues an answer and returns its length in bytes. A ping's xid is always -2.
    pub fn push_reply(
        &mut self,
        xid: Xid,
        zxid: Zxid,
        result: Result<&Response<'_>, ErrorCode>,
    ) -> usize {
        if let Ok(Response::Data {
            data: Some(data), ..
        }) = result
        {
            // In one piece: what follows a megabyte of data would have the buffer grow to twice that.
            self.frames.reserve(data.len() + BESIDE_DATA_BYTES);
        }
        let err = result.err().map_or(0, ErrorCode::code);
        self.push_with_header(ReplyHeader { xid, zxid, err }, |out| {
            result.map_or(Ok(()), |response| response.encode(out))
        })
    }

    /// As [`Inner::push_reply`], with any body.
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

    /// Queues the refusal of a SASL token. Unlike others it has a body, a null token: Java's client reads one.
    pub fn push_sasl_refusal(&mut self, xid: Xid, error: ErrorCode) -> usize {
        let (zxid, err) = (Zxid::ZERO, error.code());
        self.push_with_header(ReplyHeader { xid, zxid, err }, |out| {
            Response::Sasl(None).encode(out)
        })
    }

    pub fn push_event(&mut self, zxid: Zxid, kind: EventType, path: &str) -> usize {
        self.push(|out| encode_event(zxid, kind, path, out))
    }

    /// As [`Inner::push_event`], with what [`encode_event`] has made for everybody.
    pub fn push_encoded_event(&mut self, event: &[u8]) -> usize {
        self.push(|out| {
            out.extend_from_slice(event);
            Ok(())
        })
    }

    pub fn count_answered(&mut self, since_us: u64, now_us: u64) -> u64 {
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
            // Only an answer of more than 2 GiB does not encode.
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
        // The frame that crosses the bound is still allowed in: it may be the first and only one.
        if before > self.bytes_max {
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

/// Writes an event, which is the same whoever gets it.
pub fn encode_event(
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
