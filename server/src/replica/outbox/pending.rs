//! A connection's pending replies, in request order.

use std::collections::VecDeque;
use std::sync::Arc;

use quorate_protocol::{Id, OpCode, Xid};

use super::LocalRequest;
use super::forecast::Forecast;

/// A reply that has not been encoded yet.
#[derive(Debug)]
pub enum PendingReply {
    /// The reply to the handshake, sent when its session command is applied. `read_only` echoes the
    /// request's flag.
    Handshake { read_only: Option<bool> },
    /// The reply to a write, sent when the write is applied.
    Write { xid: Xid, op: OpCode, since_us: u64 },
    /// A local reply that waits for `ticket` to be confirmed, by a read index or a completed
    /// membership change.
    Deferred { ticket: u64, reply: LocalReply },
    /// A local reply that waits only for earlier replies.
    Local(LocalReply),
}

/// The reply to a request that this server handles locally, without the log.
#[derive(Debug)]
pub struct LocalReply {
    pub xid: Xid,
    /// `None` for an unknown operation.
    pub op: Option<OpCode>,
    pub since_us: u64,
    /// The size of the request, which approximates the memory that it occupies.
    pub bytes: usize,
    /// If true, only the connection's own task produces this reply, and later writes are held back
    /// so that the reply cannot reflect them. See [`LocalRequest::is_heavy`].
    pub is_heavy: bool,
    /// The connection's authenticated identities when the request arrived.
    pub identities: Arc<[Id]>,
    pub request: LocalRequest,
}

impl PendingReply {
    fn is_deferred(&self, wanted: u64) -> bool {
        matches!(self, Self::Deferred { ticket, .. } if *ticket == wanted)
    }

    fn is_write(&self) -> bool {
        matches!(self, Self::Write { .. })
    }

    /// Returns this reply's contribution to the queue's `bytes` and `heavy` counters.
    fn weight(&self) -> (usize, usize) {
        match self {
            Self::Handshake { .. } | Self::Write { .. } => (0, 0),
            Self::Deferred { reply, .. } => (reply.bytes, 0),
            Self::Local(reply) => (reply.bytes, usize::from(reply.is_heavy)),
        }
    }
}

/// One connection's pending replies.
#[derive(Debug, Default)]
pub struct PendingReplies {
    queue: VecDeque<PendingReply>,
    /// The number of deferred replies.
    deferred: usize,
    /// The number of replies that wait for the connection's own task: see
    /// [`LocalRequest::is_heavy`].
    heavy: usize,
    /// The total size of the requests that the queued replies retain.
    bytes: usize,
    /// The last ticket issued.
    ticket: u64,
    /// True if the first reply was postponed for lack of send budget.
    was_put_back: bool,
    forecast: Forecast,
}

impl PendingReplies {
    pub fn count(&self) -> usize {
        self.queue.len()
    }

    /// Returns the total size of the requests that the queued replies retain.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Appends a reply that cannot be sent yet.
    pub fn push(&mut self, reply: PendingReply) {
        let (bytes, heavy) = reply.weight();
        self.bytes += bytes;
        self.heavy += heavy;
        if self.queue.capacity() == 0 {
            // Most clients never have two requests in flight, and `VecDeque` would allocate four
            // slots.
            self.queue.reserve_exact(1);
        }
        self.queue.push_back(reply);
    }

    /// Returns true if the newest pending reply is a local one, which does not involve the log.
    pub(crate) fn ends_with_local(&self) -> bool {
        matches!(
            self.queue.back(),
            Some(PendingReply::Local(_) | PendingReply::Deferred { .. })
        )
    }

    /// Adds the next write to the [`Forecast`]. The reads before it that would take the forecast beyond `bytes_max` become
    /// heavy, so that the write waits for them.
    pub(super) fn plan_write(
        &mut self,
        request_bytes: usize,
        bytes_max: usize,
        current_bytes: impl Fn(&LocalReply) -> usize,
    ) {
        let (mut capacity, mut response_bytes) = (None, 0);
        for pending in self.queue.iter_mut().rev() {
            let (reply, is_confirmed) = match pending {
                PendingReply::Local(reply) => (reply, true),
                PendingReply::Deferred { reply, .. } => (reply, false),
                PendingReply::Write { .. } | PendingReply::Handshake { .. } => break,
            };
            if let LocalRequest::Read { query, .. } = &reply.request
                && reply.request.may_be_large()
                && !reply.is_heavy
            {
                let capacity = capacity.get_or_insert_with(|| self.forecast.capacity(bytes_max));
                if let Some(bytes) = capacity.reserve(query, || current_bytes(reply)) {
                    response_bytes += bytes;
                } else {
                    reply.is_heavy = true;
                    self.heavy += usize::from(is_confirmed);
                }
            }
        }
        self.forecast.on_write(request_bytes, response_bytes);
    }

    pub fn pop(&mut self) -> Option<PendingReply> {
        let reply = self.queue.pop_front()?;
        let (bytes, heavy) = reply.weight();
        self.bytes -= bytes;
        self.heavy -= heavy;
        self.was_put_back = false;
        if reply.is_write() {
            self.forecast.on_applied();
        }
        if self.queue.is_empty() && self.queue.capacity() > super::QUEUE_KEPT {
            self.queue = VecDeque::new();
        }
        Some(reply)
    }

    /// Returns the first reply if it is local and not deferred.
    pub(super) fn ready(&self) -> Option<&LocalReply> {
        match self.queue.front() {
            Some(PendingReply::Local(reply)) => Some(reply),
            _ => None,
        }
    }

    /// Removes and returns the first reply if it is local and not deferred.
    pub(crate) fn pop_ready(&mut self) -> Option<LocalReply> {
        self.ready()?;
        match self.pop() {
            Some(PendingReply::Local(reply)) => Some(reply),
            _ => None,
        }
    }

    /// Returns a popped reply to the front of the queue, to wait for send budget.
    pub fn put_back(&mut self, reply: LocalReply) {
        let reply = PendingReply::Local(reply);
        let (bytes, heavy) = reply.weight();
        self.bytes += bytes;
        self.heavy += heavy;
        self.queue.push_front(reply);
        self.was_put_back = true;
    }

    /// Returns true if the first reply was postponed because other clients' unread replies had
    /// exhausted the send budget.
    pub(crate) fn was_put_back(&self) -> bool {
        self.was_put_back
    }

    /// Appends a reply that waits for confirmation, and returns its ticket.
    pub fn defer(&mut self, reply: LocalReply) -> u64 {
        self.ticket += 1;
        self.deferred += 1;
        let ticket = self.ticket;
        self.push(PendingReply::Deferred { ticket, reply });
        ticket
    }

    /// Replaces the request of the deferred reply `ticket`, once its result is known.
    pub fn replace(&mut self, ticket: u64, request: LocalRequest) {
        let mut queue = self.queue.iter_mut();
        if let Some(PendingReply::Deferred { reply, .. }) =
            queue.find(|reply| reply.is_deferred(ticket))
        {
            reply.request = request;
        }
    }

    /// Marks the deferred reply `ticket` as ready, so that it waits only for earlier replies.
    pub fn confirm(&mut self, ticket: u64) {
        let mut queue = self.queue.iter_mut();
        let Some(found) = queue.find(|reply| reply.is_deferred(ticket)) else {
            return;
        };
        let placeholder = PendingReply::Handshake { read_only: None };
        if let PendingReply::Deferred { reply, .. } = std::mem::replace(found, placeholder) {
            self.heavy += usize::from(reply.is_heavy);
            *found = PendingReply::Local(reply);
            self.deferred -= 1;
        }
    }

    /// Returns the arrival time of the oldest request that waits for the log or for the leader. A
    /// handshake counts from time 0.
    pub(crate) fn waiting_since_us(&self) -> Option<u64> {
        self.queue.iter().find_map(|pending| match pending {
            PendingReply::Handshake { .. } => Some(0),
            PendingReply::Write { since_us, .. } => Some(*since_us),
            PendingReply::Deferred { reply, .. } => Some(reply.since_us),
            PendingReply::Local(_) => None,
        })
    }

    /// Returns true if a reply to a write is pending.
    pub(crate) fn has_writes(&self) -> bool {
        self.queue.iter().any(PendingReply::is_write)
    }

    /// Returns true if a pending write precedes the deferred reply `ticket`.
    pub(crate) fn has_writes_before(&self, ticket: u64) -> bool {
        let before = self.queue.iter();
        before
            .take_while(|reply| !reply.is_deferred(ticket))
            .any(PendingReply::is_write)
    }

    /// Returns true if new writes must wait, because an earlier pending reply could otherwise
    /// reflect them.
    pub(crate) fn holds_writes(&self) -> bool {
        self.deferred > 0 || self.heavy > 0 || self.ready().is_some()
    }
}
