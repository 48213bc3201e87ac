//! Builds one connection's responses while the state is locked.

use std::sync::Arc;

use parking_lot::MutexGuard;
use quorate_protocol::extension::Paginated;
use quorate_protocol::handshake::ConnectResponse;
use quorate_protocol::multi::MultiResult;
use quorate_protocol::request::SetWatches2;
use quorate_protocol::{ErrorCode, OpCode, ReplyHeader, Response, Stat, Xid, Zxid};
use quorate_state::{
    OpError, Query, Reader, Reply, SessionGrant, State, WatchKind, WatchTable, answer_bytes,
};

use super::Replica;
use super::extensions::{as_keeper_answers, asks_for_flags};
use super::listing::{Listing, names_per_turn};
use crate::metrics::Tally;
use crate::replica::outbox::{
    Disconnect, End, Inner, LocalReply, LocalRequest, OpenSession, PendingReply, SMALL_REPLY_BYTES,
};
use crate::system::excess::{FIXED, Limit};
use crate::traffic::targets::paths_of_query;

/// The maximum number of paths that one connection may watch. At about 300 bytes each, that is a third of a gigabyte. A
/// client that exceeds it is disconnected, so that it never relies on a watch that was not set.
const WATCHES_PER_CONNECTION_MAX: usize = 1_000_000;

/// The maximum total length of those paths: 100 bytes each, more than a typical path. The limit is needed because any
/// string can be watched, even one of a megabyte.
const WATCHED_BYTES_PER_CONNECTION_MAX: usize = 100 * WATCHES_PER_CONNECTION_MAX;

static WATCHES: Limit = Limit::new("too many watches", "paths on one connection", FIXED);
static WATCHED_BYTES: Limit = Limit::new(
    "too many watches",
    "bytes of paths on one connection",
    FIXED,
);

/// The locked data from which one connection's responses are built.
pub(super) struct Responder<'a> {
    pub(super) replica: &'a Replica,
    pub(super) state: &'a State,
    /// `None` if no response touches watches.
    pub(super) watches: Option<&'a mut WatchTable>,
    pub(super) number: u64,
    pub(super) inner: MutexGuard<'a, Inner>,
    pub(super) now_us: u64,
    pub(super) tally: &'a mut Tally,
}

impl Responder<'_> {
    /// Sends the response to the write or handshake at the head of the connection's queue.
    pub(super) fn give_reply(&mut self, zxid: Zxid, reply: Reply) {
        let (inner, now_us) = (&mut *self.inner, self.now_us);
        match (inner.pending.pop(), reply) {
            (Some(PendingReply::Handshake { read_only }), Reply::Session(grant)) => {
                greet(inner, grant.as_ref(), read_only);
            }
            (Some(PendingReply::Write { xid, op, since_us }), Reply::Write(result)) => {
                inner.count_applied(xid, has_succeeded(&result), now_us);
                let bytes = reply_write(inner, xid, op, zxid, &result);
                let latency_us = inner.count_answered(since_us, now_us);
                inner.note_unsent_write(since_us);
                self.tally.on_update(op, latency_us, bytes);
            }
            // Replies arrive in proposal order, so this connection has lost its session in the meantime. It must not
            // receive a response meant for another request.
            _ => inner.end_with(End::AtOnce(Disconnect::SessionMoved)),
        }
    }

    /// Sends the queued responses, up to the first one that has to wait.
    pub(super) fn give_ready_replies(&mut self) {
        while let Some(local) = self.inner.pop_ready_or_park() {
            if !self.give_or_put_back(local, |inner| !inner.pending.has_writes()) {
                return;
            }
        }
    }

    /// Sends the next response, or requeues it if there is no capacity or it needs another turn. Returns true if it was
    /// sent.
    ///
    /// The response must be new or parked. No write behind such a response has been proposed, so it can wait.
    pub(super) fn give(&mut self, local: LocalReply) -> bool {
        self.give_or_put_back(local, |_| true)
    }

    fn give_or_put_back(&mut self, local: LocalReply, can_wait: fn(&Inner) -> bool) -> bool {
        let mut listed = None;
        // Read the flag once, so that a large response that can wait never becomes overflow.
        let is_short = self.inner.is_short();
        let waits = local.request.may_be_large()
            && (is_short && can_wait(&self.inner) && self.bytes_of(&local) > SMALL_REPLY_BYTES
                || {
                    listed = self.list_some(&local);
                    self.inner.listing.is_some()
                });
        if waits {
            self.inner.pending.put_back(local);
            return false;
        }
        let bytes = self.give_now(local, listed);
        if !is_short {
            self.inner.count_as_budgeted(bytes);
        }
        true
    }

    /// Builds the next part of a long child list, if `local` requests one. Returns the list and the parent's stat once
    /// it is complete; until then the outbox stores the partial list.
    fn list_some(&mut self, local: &LocalReply) -> Option<(Box<Listing>, Stat)> {
        let begun = self.inner.listing.take();
        let LocalRequest::Read {
            query: Query::GetChildren { path } | Query::GetChildren2 { path },
            ..
        } = &local.request
        else {
            return None;
        };
        let parent = self.state.stat(path)?;
        let children = usize::try_from(parent.num_children).ok()?;
        let max = names_per_turn(children);
        if children <= max || self.inner.pending.has_writes() {
            return None;
        }
        let exists = Query::Exists { path: path.clone() };
        self.state.read(&exists, &self.reader(local)?).ok()?;
        let mut listing = match begun {
            Some(begun) => Some(begun).filter(|begun| begun.is_of(&parent))?,
            None => {
                let room = Arc::clone(&self.replica.listings).try_acquire_owned();
                Box::new(Listing::new(&parent, room.ok()?))
            }
        };
        // An oversized list falls back to the ordinary read, which rejects it without copying the names.
        let bytes_max = self.replica.extensions.answer_bytes_max();
        if listing.add(self.state, path, max, bytes_max)? {
            return Some((listing, parent));
        }
        self.inner.listing = Some(listing);
        None
    }

    /// Returns the credentials for the read, or `None` without a session.
    fn reader<'a>(&self, local: &'a LocalReply) -> Option<Reader<'a>> {
        Some(Reader {
            identities: &local.identities,
            session: self.inner.session()?.id,
            skip_acl: self.replica.skip_acl,
        })
    }

    /// Estimates the size of the response to a read.
    fn bytes_of(&self, local: &LocalReply) -> usize {
        let (LocalRequest::Read { query, .. }, Some(reader)) = (&local.request, self.reader(local))
        else {
            return 0;
        };
        let bytes_max = self.replica.extensions.answer_bytes_max();
        let answer = self.state.read_within(query, &reader, bytes_max);
        answer.map_or(0, |answer| response_bytes(&answer))
    }

    /// Sends the next response regardless of its size, and returns its length in bytes.
    fn give_now(&mut self, local: LocalReply, listed: Option<(Box<Listing>, Stat)>) -> usize {
        let inner = &mut *self.inner;
        if local.request.touches_watches()
            && let Some(watches) = &self.watches
            && (watches.count_of(self.number) >= WATCHES_PER_CONNECTION_MAX
                || watches.path_bytes_of(self.number) >= WATCHED_BYTES_PER_CONNECTION_MAX)
        {
            inner.excess = Some(match watches.count_of(self.number) {
                count if count >= WATCHES_PER_CONNECTION_MAX => {
                    WATCHES.exceeded(count + 1, WATCHES_PER_CONNECTION_MAX)
                }
                _ => WATCHED_BYTES.exceeded(
                    watches.path_bytes_of(self.number),
                    WATCHED_BYTES_PER_CONNECTION_MAX,
                ),
            });
            inner.end_with(End::AtOnce(Disconnect::TooManyWatches));
            return 0;
        }
        let extensions = &self.replica.extensions;
        let zxid = self.state.last_zxid();
        let xid = match local.op {
            Some(OpCode::Ping) => Xid::PING,
            _ => local.xid,
        };
        let bytes = match local.request {
            LocalRequest::Known(response) => {
                // ZooKeeper answers auth with zxid 0, which never advances a client's last seen zxid.
                let zxid = match local.op {
                    Some(OpCode::Auth | OpCode::Sasl) => Zxid::ZERO,
                    _ => zxid,
                };
                let bytes = inner.push_reply(xid, zxid, Ok(&response));
                match local.op {
                    Some(OpCode::Sync) => inner.count_read(None, bytes, self.now_us),
                    _ => bytes,
                }
            }
            LocalRequest::Closed => {
                let bytes = inner.push_reply(xid, zxid, Ok(&Response::Empty));
                inner.end_with(End::AfterFlush(Disconnect::SessionClosed));
                bytes
            }
            LocalRequest::Configuration => {
                let (data, stat) = self.state.configuration().unwrap_or_default();
                let data = Some(data.into());
                inner.push_reply(xid, zxid, Ok(&Response::Data { data, stat }))
            }
            LocalRequest::Refused(error) => inner.push_reply(xid, zxid, Err(error)),
            LocalRequest::RefusedFinally(error, reason) => {
                // Zxid 0 as above: only clients that have not yet authenticated get this response.
                let bytes = match local.op {
                    Some(OpCode::Sasl) => inner.push_sasl_refusal(xid, error),
                    _ => inner.push_reply(xid, Zxid::ZERO, Err(error)),
                };
                inner.end_with(End::AfterFlush(reason));
                bytes
            }
            LocalRequest::Read { query, watch } if let Some((listing, stat)) = listed => {
                if watch && let Some(watches) = &mut self.watches {
                    leave_watch(watches, self.number, &query, Ok(None));
                }
                let stat = matches!(query, Query::GetChildren2 { .. }).then_some(stat);
                let header = ReplyHeader { xid, zxid, err: 0 };
                let bytes = inner.push_with_header(header, |out| listing.encode(stat, out));
                inner.count_read(paths_of_query(&query).next(), bytes, self.now_us)
            }
            LocalRequest::Read { query, watch } => {
                let Some(session) = inner.session() else {
                    return 0;
                };
                let reader = Reader {
                    identities: &local.identities,
                    session: session.id,
                    skip_acl: self.replica.skip_acl,
                };
                let result = match (extensions.read(self.state, &query, &reader), &query) {
                    (Err(OpError::NoNode), Query::GetData { path }) => {
                        self.replica.locks.read_znode(path, self.state, &reader)
                    }
                    (result, _) => result,
                };
                let mut result = result.map_err(|error| error.code());
                if watch && let Some(watches) = &mut self.watches {
                    leave_watch(
                        watches,
                        self.number,
                        &query,
                        result.as_ref().map(Some).map_err(|code| *code),
                    );
                }
                if *inner
                    .has_asked_for_flags
                    .get_or_insert_with(|| asks_for_flags(&query))
                    && let Ok(answer) = &mut result
                {
                    as_keeper_answers(&query, answer);
                }
                let bytes = inner.push_reply(xid, zxid, result.as_ref().map_err(|code| *code));
                let path = paths_of_query(&query).next().filter(|_| result.is_ok());
                inner.count_read(path, bytes, self.now_us)
            }
            LocalRequest::SetWatchesPart(request) => {
                self.rearm(&request);
                return 0;
            }
            request => {
                let bytes = self.change_watches(xid, request);
                self.inner.count_read(None, bytes, self.now_us)
            }
        };
        let latency_us = self.inner.count_answered(local.since_us, self.now_us);
        self.tally.on_read(local.op, latency_us, bytes);
        bytes
    }

    fn change_watches(&mut self, xid: Xid, request: LocalRequest) -> usize {
        let Some(watches) = &mut self.watches else {
            return 0;
        };
        let (number, inner) = (self.number, &mut *self.inner);
        let zxid = self.state.last_zxid();
        let found = |found: bool| match found {
            true => Ok(&Response::Empty),
            false => Err(ErrorCode::NoWatcher),
        };
        match request {
            LocalRequest::AddWatch { path, kind } => {
                watches.add(number, &path, kind);
                inner.push_reply(xid, zxid, Ok(&Response::WatchAdded))
            }
            LocalRequest::CheckWatches { path, kind } => {
                inner.push_reply(xid, zxid, found(watches.contains(number, &path, kind)))
            }
            LocalRequest::RemoveWatches { path, kind } => {
                inner.push_reply(xid, zxid, found(watches.remove(number, &path, kind)))
            }
            LocalRequest::SetWatches(request) => {
                self.rearm(&request);
                self.inner.push_reply(xid, zxid, Ok(&Response::Empty))
            }
            LocalRequest::Read { .. }
            | LocalRequest::Known(_)
            | LocalRequest::Closed
            | LocalRequest::Configuration
            | LocalRequest::Refused(_)
            | LocalRequest::RefusedFinally(..)
            | LocalRequest::SetWatchesPart(_) => 0,
        }
    }

    /// Restores the client's watches and sends events for the changes it missed.
    fn rearm(&mut self, request: &SetWatches2) {
        let Some(watches) = &mut self.watches else {
            return;
        };
        let (state, inner) = (self.state, &mut *self.inner);
        let identities = Arc::clone(inner.identities());
        quorate_state::rearm(
            watches,
            self.number,
            request,
            |path: &str| state.stat(path),
            &mut |kind, path: &str| {
                if self.replica.may_hear(state, path, &identities) {
                    inner.push_event(Zxid::NONE, kind, path);
                }
            },
        );
    }
}

/// Estimates the encoded size of the response to a read.
pub(super) fn response_bytes(response: &Response<'_>) -> usize {
    let of_result = |result: &MultiResult<'_>| match result {
        MultiResult::GetData { data, .. } => data.as_deref().map_or(0, <[u8]>::len),
        MultiResult::GetChildren { children } => children.iter().map(|it| 4 + it.len()).sum(),
        MultiResult::Extended(_, response) => answer_bytes(response, 4),
        _ => 0,
    };
    match response {
        Response::Multi(results) => {
            results.len() * Stat::JUTE_BYTES + results.iter().map(of_result).sum::<usize>()
        }
        Response::Acl { acl, .. } => {
            let texts = acl.iter().flat_map(|it| [&it.scheme, &it.id]).flatten();
            12 * acl.len() + texts.map(String::len).sum::<usize>()
        }
        response => answer_bytes(response, 4),
    }
}

/// A failed multi has an error in place of each result.
fn has_succeeded(result: &Result<Response<'_>, OpError>) -> bool {
    match result {
        Ok(Response::Multi(results)) => !matches!(results.first(), Some(MultiResult::Error(_))),
        result => result.is_ok(),
    }
}

/// Queues the response to a write, and returns its length in bytes.
fn reply_write(
    inner: &mut Inner,
    xid: Xid,
    op: OpCode,
    zxid: Zxid,
    result: &Result<Response<'static>, OpError>,
) -> usize {
    let bytes = match result {
        // ZooKeeper closes instead of answering: the client finds out when it reconnects.
        Err(OpError::SessionMoved) => {
            inner.end_with(End::AtOnce(Disconnect::SessionMoved));
            return 0;
        }
        Err(error) => inner.push_reply(xid, zxid, Err(error.code())),
        Ok(response) => inner.push_reply(xid, zxid, Ok(response)),
    };
    if op == OpCode::CloseSession {
        inner.end_with(End::AfterFlush(Disconnect::SessionClosed));
    }
    bytes
}

/// Answers a handshake.
fn greet(inner: &mut Inner, grant: Option<&SessionGrant>, read_only: Option<bool>) {
    match grant {
        Some(grant) => {
            inner.set_session(OpenSession {
                id: grant.session,
                timeout_ms: grant.timeout_ms,
            });
            inner.push_connect_response(&ConnectResponse {
                protocol_version: 0,
                timeout_ms: grant.timeout_ms,
                session_id: Some(grant.session),
                password: grant.password,
                read_only: read_only.map(|_| false),
            });
        }
        None => {
            inner.push_connect_response(&ConnectResponse::expired(read_only));
            inner.end_with(End::AfterFlush(Disconnect::SessionRefused));
        }
    }
}

/// Registers the watch that a read requested. A failed read sets no watch, except for `exists` on a missing znode,
/// which watches for its creation. `answer` is `Ok(None)` if the read succeeded but its response is not available.
fn leave_watch(
    watches: &mut WatchTable,
    number: u64,
    query: &Query,
    answer: Result<Option<&Response<'_>>, ErrorCode>,
) {
    match (query, answer) {
        (Query::Exists { path }, Ok(_) | Err(ErrorCode::NoNode))
        | (Query::GetData { path }, Ok(_)) => {
            watches.add(number, path, WatchKind::Data);
        }
        (Query::GetChildren { path } | Query::GetChildren2 { path }, Ok(_)) => {
            watches.add(number, path, WatchKind::Child);
        }
        // Only the last page sets a watch.
        (_, Ok(Some(Response::Paginated(page)))) if page.next != Paginated::END => {}
        (Query::Extended(list), Ok(_)) => watches.add(number, list.path(), WatchKind::Child),
        (Query::MultiRead(ops), Ok(Some(Response::Multi(results)))) => {
            for (op, result) in ops.iter().zip(results).filter(|(op, _)| op.wants_watch()) {
                let answer = match result {
                    MultiResult::Error(Some(error)) => Err(*error),
                    MultiResult::Extended(_, answer) => Ok(Some(answer)),
                    _ => Ok(None),
                };
                leave_watch(watches, number, &Query::of_part(op), answer);
            }
        }
        _ => {}
    }
}
