//! Replies that are yet to be given, in the order of the requests.

use std::collections::VecDeque;
use std::sync::Arc;

use quorate_protocol::{Id, OpCode, Xid};

use super::LocalRequest;
use super::forecast::Forecast;

/// A reply that is yet to be given.
#[derive(Debug)]
pub enum PendingReply {
    /// The handshake's, when its session command is applied. `read_only` is the request's byte,
    /// which the reply mirrors.
    Handshake { read_only: Option<bool> },
    /// A write's, when it is applied.
    Write { xid: Xid, op: OpCode, since_us: u64 },
    /// One that this server gives by itself, once what it waits for is confirmed under this ticket: that
    /// the leader leads, or that the members have changed.
    Deferred { ticket: u64, reply: LocalReply },
    /// One that this server gives by itself, as soon as those before it are given.
    Local(LocalReply),
}

/// The reply to a request that this server answers by itself, without the log.
#[derive(Debug)]
pub struct LocalReply {
    pub xid: Xid,
    /// `None` for an operation that is not known.
    pub op: Option<OpCode>,
    pub since_us: u64,
    /// How long the request was: about what it takes to keep it.
    pub bytes: usize,
    /// Whether it is given by the connection's own task only, and holds back the writes behind it, which
    /// it must not show: see [`LocalRequest::is_heavy`].
    pub is_heavy: bool,
    /// What the connection had proved when the request came in.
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

    /// How many bytes it keeps, and whether it is heavy, as a number.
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
    /// How many of them are deferred.
    deferred: usize,
    /// How many of them wait for the connection's own task: see [`LocalRequest::is_heavy`].
    heavy: usize,
    /// How many bytes the requests had that they keep.
    bytes: usize,
    /// The last one given out.
    ticket: u64,
    /// There was no room to send the first of them.
    was_put_back: bool,
    forecast: Forecast,
}

impl PendingReplies {
    pub fn count(&self) -> usize {
        self.queue.len()
    }

    /// How many bytes the requests had that are to be answered.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Adds a reply that cannot be given yet.
    pub fn push(&mut self, reply: PendingReply) {
        let (bytes, heavy) = reply.weight();
        self.bytes += bytes;
        self.heavy += heavy;
        if self.queue.capacity() == 0 {
            // Most clients never have two requests under way. By itself it would make room for four.
            self.queue.reserve_exact(1);
        }
        self.queue.push_back(reply);
    }

    /// Returns true if the newest pending reply is one that this server gives without the log.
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

    /// Takes the first reply.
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

    /// The first reply, if it waits for nothing but room.
    pub(super) fn ready(&self) -> Option<&LocalReply> {
        match self.queue.front() {
            Some(PendingReply::Local(reply)) => Some(reply),
            _ => None,
        }
    }

    /// Takes the first reply, if it waits for nothing but room.
    pub fn pop_ready(&mut self) -> Option<LocalReply> {
        self.ready()?;
        match self.pop() {
            Some(PendingReply::Local(reply)) => Some(reply),
            _ => None,
        }
    }

    /// Puts back what was the first reply, until there is room for it.
    pub fn put_back(&mut self, reply: LocalReply) {
        let reply = PendingReply::Local(reply);
        let (bytes, heavy) = reply.weight();
        self.bytes += bytes;
        self.heavy += heavy;
        self.queue.push_front(reply);
        self.was_put_back = true;
    }

    /// Whether there was no room for the first reply, as other clients had not read theirs.
    pub fn was_put_back(&self) -> bool {
        self.was_put_back
    }

    /// Adds a reply that waits for what is found out elsewhere, and returns the ticket for it.
    pub fn defer(&mut self, reply: LocalReply) -> u64 {
        self.ticket += 1;
        self.deferred += 1;
        let ticket = self.ticket;
        self.push(PendingReply::Deferred { ticket, reply });
        ticket
    }

    /// What the reply with this ticket says is now known.
    pub fn replace(&mut self, ticket: u64, request: LocalRequest) {
        let mut queue = self.queue.iter_mut();
        if let Some(PendingReply::Deferred { reply, .. }) =
            queue.find(|reply| reply.is_deferred(ticket))
        {
            reply.request = request;
        }
    }

    /// The reply with this ticket waits for nothing but those before it.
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

    /// Returns when the oldest request arrived that waits for the log or for the leader. A handshake counts from time 0.
    pub(crate) fn waiting_since_us(&self) -> Option<u64> {
        self.queue.iter().find_map(|pending| match pending {
            PendingReply::Handshake { .. } => Some(0),
            PendingReply::Write { since_us, .. } => Some(*since_us),
            PendingReply::Deferred { reply, .. } => Some(reply.since_us),
            PendingReply::Local(_) => None,
        })
    }

    /// Whether a write waits for its reply.
    pub fn has_writes(&self) -> bool {
        self.queue.iter().any(PendingReply::is_write)
    }

    /// Whether a write waits for its reply before the one with this ticket.
    pub fn has_writes_before(&self, ticket: u64) -> bool {
        let before = self.queue.iter();
        before
            .take_while(|reply| !reply.is_deferred(ticket))
            .any(PendingReply::is_write)
    }

    /// Whether no write may be proposed for now: a reply before it would show it.
    pub fn holds_writes(&self) -> bool {
        self.deferred > 0 || self.heavy > 0 || self.ready().is_some()
    }
}
