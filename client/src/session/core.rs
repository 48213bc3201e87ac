//! The client's session state machine: requests in flight, watches, and what to send next.
//!
//! This module performs no I/O and reads no clock. The task in `task.rs` passes in bytes and
//! timestamps, and acts on the bytes and deadlines that come out. Every request must get exactly
//! one response, in request order; anything else closes the connection.

mod one_watch;
mod replies;
mod requests;
mod unwatch;

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering::Relaxed};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use quorate_protocol::frame::{FrameCodec, FrameError};
use quorate_protocol::handshake::{ConnectRequest, ConnectResponse};
use quorate_protocol::multi::MultiOp;
use quorate_protocol::request::{Check, PathOnly};
use quorate_protocol::{OpCode, Password, Request, SessionId, Xid, Zxid, jute};
use tokio::sync::oneshot;
use tokio::time::Instant;

use self::one_watch::{Watching, recursive_again, without_watch};
use self::requests::{put_request, write_auth, write_ping, write_request};
use super::job_session;
use super::lease::{Lease, LeaseInstant};
use super::request_queue::{Call, Closing, Over, Released, RequestQueue, Work};
use super::window::Window;
use crate::error::{Error, Reason, Target};
use crate::sasl::LoginFault;
use crate::watch::End;
use crate::watch::registry::{Interest, Registry, Sink, WatcherId};

/// The target size of one write. More requests are encoded once the buffer drains.
const WRITE_BYTES: usize = 64 << 10;
/// The maximum number of requests in flight on one connection. A server has its own limits, at
/// which it stops reading.
const IN_FLIGHT_MAX: usize = 4096;
/// For how many session timeouts a server may leave all pings unanswered, even if it sends other
/// data.
const UNANSWERED_TIMEOUTS: u32 = 3;

/// The settings of a new session.
#[derive(Clone, Debug)]
pub(crate) struct Settings {
    pub(crate) timeout: Duration,
    /// See [`job_session`].
    pub(crate) is_job_session: bool,
    pub(crate) allow_read_only: bool,
    /// The largest frame that servers accept.
    pub(crate) frame_bytes_max: usize,
    /// The largest frame that the client accepts from a server.
    pub(crate) reply_bytes_max: usize,
}

/// A session that a server has granted.
#[derive(Clone, Debug)]
pub(crate) struct Granted {
    pub(crate) id: SessionId,
    pub(crate) password: Password,
    pub(crate) timeout: Duration,
}

/// Why a connection must be closed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Broken {
    #[error("no data received from the server for {} ms", .0.as_millis())]
    Silent(Duration),
    #[error("protocol violation by the server: {0}")]
    Protocol(String),
    #[error(transparent)]
    Frame(#[from] FrameError),
    /// The server requires a login, and has processed none of the unanswered requests.
    #[error("{}", LoginFault::Required)]
    NotLetIn,
    /// The session has ended, not only the connection.
    #[error("the session has ended")]
    Over(Over),
}

/// The result of a handshake.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Attached {
    New,
    Resumed,
    ReadOnly,
    /// The server does not know the session.
    Expired,
    /// The server did not grant the request. The session's state is unchanged.
    Refused(&'static str),
}

/// The state of the current connection.
#[derive(Debug)]
struct ConnectionState {
    /// The session timeout granted on this connection, possibly by a read-only server.
    timeout: Duration,
    /// The timeout from which the intervals of pings and reads are derived.
    pace: Duration,
    last_heard: Instant,
    /// Pings that have no response yet.
    pings: VecDeque<Ping>,
    auths: VecDeque<Option<oneshot::Sender<Result<(), Error>>>>,
    set_watches: usize,
    last_ping: Instant,
    /// Whether this server's ping responses prove that the leader has seen the ping.
    proves_pings: bool,
    /// Whether the server has answered a ping. If `proves_pings` is also set, the server is
    /// Quorate.
    has_ponged: bool,
    /// The handshake has not extended the lease, so the first heartbeat is due immediately.
    has_resumed_unconfirmed: bool,
    next_xid: i32,
    /// Requests sent on this connection.
    requests: u64,
    /// The number of the last request for a persistent watch. In the common case that none is in
    /// flight, this avoids a search.
    last_lasting: u64,
    window: Window,
}

impl ConnectionState {
    fn is_zookeeper(&self) -> bool {
        self.has_ponged && !self.proves_pings
    }

    fn take_xid(&mut self) -> Xid {
        let xid = Xid(self.next_xid);
        // Negative xids are reserved.
        self.next_xid = self.next_xid.checked_add(1).unwrap_or(1);
        xid
    }

    /// Counts a request as sent.
    fn sends(&mut self, xid: Xid, call: Call, now: Instant, sent: LeaseInstant) -> InFlight {
        self.requests += 1;
        self.window.sent(call.cost());
        if call.interest.as_ref().is_some_and(Interest::is_lasting) {
            self.last_lasting = self.requests;
        }
        InFlight {
            xid,
            number: self.requests,
            call,
            at: now,
            sent,
        }
    }
}

/// A ping that was sent.
#[derive(Clone, Copy, Debug)]
struct Ping {
    at: Instant,
    /// The send time on the lease clock.
    sent: LeaseInstant,
    /// How many requests were sent before it.
    behind: u64,
}

/// A request that was sent.
#[derive(Debug)]
struct InFlight {
    xid: Xid,
    /// The request's position on this connection, starting at 1.
    number: u64,
    call: Call,
    at: Instant,
    /// The send time on the lease clock.
    sent: LeaseInstant,
}

/// The state machine of a client session.
#[derive(Debug)]
pub(crate) struct Core {
    settings: Settings,
    queue: Arc<RequestQueue>,
    codec: FrameCodec,
    inbox: VecDeque<Work>,
    waiting: VecDeque<Call>,
    in_flight: VecDeque<InFlight>,
    session: Option<Granted>,
    /// Shared with callers. Must never lag behind the responses that they have received.
    last_zxid: Arc<AtomicI64>,
    pub(crate) registry: Registry,
    identities: Vec<(String, Bytes)>,
    up: Option<ConnectionState>,
    pub(crate) lease: Lease,
    /// The xid of `closeSession`, once it was sent on this connection.
    close_xid: Option<Xid>,
    /// Set when a caller has requested to close the session or stop the task.
    pub(crate) closing: Option<Closing>,
    /// Watches that are no longer needed, but cannot be removed while another watch request for the
    /// same path is in flight.
    stale: Vec<WatcherId>,
}

impl Core {
    pub(crate) fn new(
        settings: Settings,
        queue: Arc<RequestQueue>,
        resume: Option<Granted>,
        last_zxid: Zxid,
        identities: Vec<(String, Bytes)>,
    ) -> Self {
        Self {
            codec: FrameCodec::new(settings.reply_bytes_max),
            settings,
            queue,
            inbox: VecDeque::new(),
            waiting: VecDeque::new(),
            in_flight: VecDeque::new(),
            session: resume,
            last_zxid: Arc::new(last_zxid.0.into()),
            registry: Registry::default(),
            identities,
            up: None,
            lease: Lease::default(),
            close_xid: None,
            closing: None,
            stale: Vec::new(),
        }
    }

    /// Returns true if this is a job's session, and its lease may still be saved by a prompt reconnect.
    pub(crate) fn is_urgent(&self) -> bool {
        let lasts = |it: LeaseInstant| !it.remaining().is_zero();
        self.settings.is_job_session && self.lease.deadline().is_some_and(lasts)
    }

    pub(crate) fn session(&self) -> Option<&Granted> {
        self.session.as_ref()
    }

    pub(crate) fn last_zxid(&self) -> Zxid {
        Zxid(self.last_zxid.load(Relaxed))
    }

    /// Returns a shared handle to the last zxid, which is updated before a response is delivered.
    pub(crate) fn shared_last_zxid(&self) -> Arc<AtomicI64> {
        Arc::clone(&self.last_zxid)
    }

    /// Returns the granted session timeout, or the requested one if there is no session.
    pub(crate) fn timeout(&self) -> Duration {
        let granted = self.session.as_ref().map(|session| session.timeout);
        granted.unwrap_or(self.settings.timeout)
    }

    /// Builds the handshake request for a new connection.
    pub(crate) fn connect_request(&self) -> ConnectRequest {
        let session = self.session.as_ref();
        // Requesting less than was granted would let ZooKeeper shorten the lease, and its response may be lost.
        let timeout = self.settings.timeout.max(self.timeout());
        ConnectRequest {
            protocol_version: 0,
            last_zxid_seen: self.last_zxid(),
            timeout_ms: i32::try_from(timeout.as_millis()).unwrap_or(i32::MAX),
            session_id: session.map(|session| session.id),
            password: session.map(|s| Bytes::copy_from_slice(s.password.as_bytes())),
            read_only: Some(self.settings.allow_read_only),
        }
    }

    /// Handles the server's handshake response. The core is connected afterwards, unless the
    /// session has expired or the server refused it.
    pub(crate) fn attached(
        &mut self,
        now: Instant,
        asked: LeaseInstant,
        response: &ConnectResponse,
    ) -> Attached {
        let timeout = u64::try_from(response.timeout_ms).unwrap_or(0);
        let read_only = response.read_only == Some(true);
        let asked_for = self.session.as_ref().map(|session| session.id);
        let Some(id) = response.session_id.filter(|_| timeout > 0) else {
            return match asked_for {
                None => Attached::Refused("the server did not grant a session"),
                // Only a quorum can expire a session.
                Some(_) if read_only => {
                    Attached::Refused("the server is read-only and does not know the session")
                }
                Some(_) => Attached::Expired,
            };
        };
        if !read_only && asked_for.is_some_and(|asked_for| asked_for != id) {
            return Attached::Refused(
                "the server granted a different session than the one requested",
            );
        }
        let timeout = Duration::from_millis(timeout);
        let resumed = asked_for == Some(id);
        let is_unconfirmed = resumed && self.queue.locks.any();
        // A read-only server's session is unknown to all other servers, so do not store it.
        if !read_only {
            self.session = Some(Granted {
                id,
                password: response.password,
                timeout,
            });
            match is_unconfirmed {
                true => self.lease.resumed_unconfirmed(timeout, asked),
                false => self.lease.attached(timeout, asked),
            }
        }
        self.close_xid = None;
        self.up = Some(ConnectionState {
            timeout,
            pace: match self.settings.is_job_session {
                true => timeout.min(job_session::PACE),
                false => timeout,
            },
            last_heard: now,
            pings: VecDeque::new(),
            auths: VecDeque::new(),
            set_watches: 0,
            last_ping: now,
            proves_pings: false,
            has_ponged: false,
            has_resumed_unconfirmed: is_unconfirmed,
            next_xid: 1,
            requests: 0,
            last_lasting: 0,
            window: Window::new(timeout),
        });
        match (read_only, resumed) {
            (true, _) => Attached::ReadOnly,
            (false, true) => Attached::Resumed,
            (false, false) => Attached::New,
        }
    }

    /// Writes the first requests of a new connection: credentials, then watches.
    pub(crate) fn write_preamble(
        &mut self,
        now: LeaseInstant,
        out: &mut BytesMut,
    ) -> Result<(), Error> {
        let target = Target::write("connect", "");
        let last_zxid = self.last_zxid();
        let Some(up) = &mut self.up else {
            return Ok(());
        };
        for (scheme, proof) in &self.identities {
            up.auths.push_back(None);
            write_auth(out, scheme, proof).map_err(|error| bad_request(&target, &error))?;
        }
        // Record the gap before any event arrives on this connection.
        self.registry.note_gap(last_zxid);
        let bytes_max = self.settings.frame_bytes_max / 2;
        for request in self.registry.requests(last_zxid, bytes_max) {
            // Prefer `SetWatches`, which older servers also support.
            let is_new =
                !(request.persistent.is_empty() && request.persistent_recursive.is_empty());
            let request = if is_new {
                Request::SetWatches2(request)
            } else {
                Request::SetWatches(quorate_protocol::request::SetWatches {
                    relative_zxid: request.relative_zxid,
                    data: request.data,
                    exist: request.exist,
                    child: request.child,
                })
            };
            up.set_watches += 1;
            write_request(out, Xid::SET_WATCHES, &request)
                .map_err(|error| bad_request(&target, &error))?;
        }
        // Ping immediately: the first response shows whether this server's pings confirm the lease.
        up.pings.push_back(Ping {
            at: up.last_ping,
            sent: now,
            behind: 0,
        });
        write_ping(out).map_err(|error| bad_request(&target, &error))
    }

    /// Takes all pending work from the request queue.
    pub(crate) fn accept(&mut self, out: &mut BytesMut) {
        let mut inbox = std::mem::take(&mut self.inbox);
        self.queue.take(&mut inbox);
        for work in inbox.drain(..) {
            match work {
                Work::Call(call) => self.waiting.push_back(call),
                Work::Unwatch(watcher) => self.unwatch(&watcher),
                Work::Authenticate {
                    scheme,
                    proof,
                    reply,
                } => {
                    match &mut self.up {
                        Some(up) => {
                            up.auths.push_back(Some(reply));
                            // The length was checked when the request was created.
                            write_auth(out, &scheme, &proof).ok();
                        }
                        // The credentials are sent first on the next connection.
                        None => drop(reply.send(Ok(()))),
                    }
                    self.remember(scheme, proof);
                }
                Work::Close(closing) => self.closing = self.closing.max(Some(closing)),
            }
        }
        self.inbox = inbox;
    }

    /// Stores credentials for later connections, without duplicates.
    fn remember(&mut self, scheme: String, proof: Bytes) {
        let identity = (scheme, proof);
        if !self.identities.contains(&identity) {
            self.identities.push(identity);
        }
    }

    /// Encodes waiting requests into `out`, up to the size of one write.
    pub(crate) fn write(&mut self, now: Instant, sent: LeaseInstant, out: &mut BytesMut) {
        let Some(up) = &mut self.up else { return };
        // The server answers nothing after `closeSession`.
        if self.waiting.is_empty() || out.len() >= WRITE_BYTES || self.close_xid.is_some() {
            return;
        }
        let mut released = Released::default();
        let mut unwanted = Vec::new();
        while out.len() < WRITE_BYTES
            && self.in_flight.len() < IN_FLIGHT_MAX
            && up.window.has_room()
        {
            let Some(call) = self.waiting.pop_front() else {
                break;
            };
            if call.is_abandoned() {
                released.add(&call);
                unwanted.extend(call.interest.map(|interest| interest.watcher.path));
                continue;
            }
            if call.is_extension && !up.has_ponged {
                self.waiting.push_front(call);
                break;
            }
            if call.is_extension && !up.proves_pings {
                released.add(&call);
                call.answer_refused(Reason::Unimplemented);
                continue;
            }
            let first = self.in_flight.front();
            let is_under_way = first.is_some_and(|first| first.number <= up.last_lasting);
            let asked_for = is_under_way.then_some(&self.in_flight);
            let keeps_both = up.has_ponged.then_some(up.proves_pings);
            let watching = Watching::of(&call, &self.registry, asked_for, keeps_both);
            if watching == Watching::Later {
                self.waiting.push_front(call);
                break;
            }
            let xid = up.take_xid();
            match watching {
                Watching::Already => put_request(out, xid, call.op, &without_watch(&call.body)),
                _ => put_request(out, xid, call.op, &call.body),
            }
            if watching == Watching::OverRecursive
                && let Some(again) = recursive_again(&call)
            {
                self.queue.count(&again);
                self.waiting.push_front(again);
            }
            self.in_flight.push_back(up.sends(xid, call, now, sent));
        }
        self.queue.release(released);
        for path in unwanted {
            self.unwatch_stale(&path);
        }
    }

    /// Returns the xid that the next response must carry.
    #[cfg(feature = "fuzzing")]
    pub(crate) fn due_xid(&self) -> Option<i32> {
        self.in_flight.front().map(|flight| flight.xid.0)
    }

    /// Returns true if no request is waiting or in flight.
    pub(crate) fn is_idle(&self) -> bool {
        self.waiting.is_empty() && self.in_flight.is_empty()
    }

    /// Processes all complete frames in `input`.
    pub(crate) fn read(&mut self, now: Instant, input: &mut BytesMut) -> Result<(), Broken> {
        let Some(up) = &mut self.up else {
            return Ok(());
        };
        up.last_heard = now;
        let mut released = Released::default();
        let read = loop {
            match self.codec.next_frame(input) {
                Ok(None) => break Ok(()),
                Ok(Some(frame)) => match self.frame(frame.freeze(), &mut released) {
                    Ok(()) => {}
                    Err(error) => break Err(error),
                },
                Err(error) => break Err(error.into()),
            }
        };
        self.queue.release(released);
        read
    }

    /// Returns the deadline for the next call of [`Core::tick`].
    pub(crate) fn next_tick(&self, now: Instant) -> Instant {
        match &self.up {
            Some(up) => {
                let ping = up.last_ping + self.ping_interval(up);
                let silent = up.last_heard + silence_max(up);
                ping.min(silent)
            }
            None => {
                let late = self.waiting.iter().filter_map(|call| call.send_by).min();
                let parked = self.queue.next_late();
                late.into_iter()
                    .chain(parked)
                    .min()
                    .unwrap_or(now + Duration::from_secs(3600))
            }
        }
    }

    /// If a ping is unanswered, returns when the silence began, and the session timeout.
    pub(crate) fn silence(&self) -> Option<(Instant, Duration)> {
        let up = self.up.as_ref()?;
        let since = up.pings.front()?.at.max(up.last_heard);
        Some((since, up.timeout))
    }

    /// Returns true if only writes confirm the lease, because a deposed ZooKeeper leader still answers a `sync`.
    fn confirms_by_writes(&self) -> bool {
        self.up.as_ref().is_some_and(ConnectionState::is_zookeeper) && self.queue.locks.any()
    }

    /// Returns the ping interval: a third of the timeout, as in ZooKeeper's clients, so that one
    /// ping may be lost. It is a sixth while a lease depends on the session, and a twelfth if
    /// confirming the lease needs a write.
    fn ping_interval(&self, up: &ConnectionState) -> Duration {
        if up.has_resumed_unconfirmed && up.is_zookeeper() {
            return Duration::ZERO;
        }
        up.pace / self.pings_per_timeout()
    }

    fn pings_per_timeout(&self) -> u32 {
        match self.queue.is_lease_kept() {
            true if self.confirms_by_writes() => 12,
            true => 6,
            false => 3,
        }
    }

    /// Fires the timers that are due.
    pub(crate) fn tick(
        &mut self,
        now: Instant,
        sent: LeaseInstant,
        out: &mut BytesMut,
    ) -> Result<(), Broken> {
        let Some(up) = &self.up else {
            self.fail_late(now);
            return Ok(());
        };
        let (interval, silence_max) = (self.ping_interval(up), silence_max(up));
        let pings_max = (self.pings_per_timeout() * UNANSWERED_TIMEOUTS) as usize;
        let Some(up) = &mut self.up else {
            return Ok(());
        };
        if now >= up.last_heard + silence_max {
            return Err(Broken::Silent(silence_max));
        }
        if now >= up.last_ping + interval {
            // Bytes alone do not show that the server is alive: a frame may never end.
            if up.pings.len() >= pings_max {
                return Err(Broken::Protocol(
                    "the server does not respond to pings".to_owned(),
                ));
            }
            up.last_ping = now;
            up.has_resumed_unconfirmed &= !up.has_ponged;
            let behind = up.requests;
            up.pings.push_back(Ping {
                at: now,
                sent,
                behind,
            });
            // Cannot fail: a ping has no variable-length field.
            write_ping(out).ok();
            if self.queue.is_lease_kept() {
                self.heartbeat(now, sent, out);
            }
        }
        Ok(())
    }

    /// Sends a `sync` or a no-op transaction to confirm the lease if pings do not. The request
    /// bypasses the queue, so that load cannot delay it.
    fn heartbeat(&mut self, now: Instant, sent: LeaseInstant, out: &mut BytesMut) {
        let path = "/".to_owned();
        let request = match self.confirms_by_writes() {
            // A transaction needs a quorum even if its check fails.
            true => Request::Multi(vec![MultiOp::Check(Check { path, version: -1 })]),
            false => Request::Sync(PathOnly { path }),
        };
        // The server answers nothing after `closeSession`.
        let is_needed = |up: &&mut ConnectionState| !up.proves_pings && self.close_xid.is_none();
        let Some(up) = self.up.as_mut().filter(is_needed) else {
            return;
        };
        let mut body = BytesMut::new();
        if request.encode(&mut body).is_err() {
            return;
        }
        let target = Target::read("heartbeat", "/");
        let call = Call::in_background(target, request.op(), body.freeze());
        self.queue.count(&call);
        let xid = up.take_xid();
        put_request(out, xid, call.op, &call.body);
        self.in_flight.push_back(up.sends(xid, call, now, sent));
    }

    /// Fails the requests that should have been sent by now.
    pub(crate) fn fail_late(&mut self, now: Instant) {
        let mut released = Released::default();
        if self.waiting.iter().any(|call| call.is_late(now)) {
            let (late, rest): (VecDeque<Call>, VecDeque<Call>) =
                self.waiting.drain(..).partition(|call| call.is_late(now));
            self.waiting = rest;
            for call in late {
                released.add(&call);
                call.answer_late();
            }
        }
        let mut late = Vec::new();
        self.queue.take_late(now, &mut late);
        for call in late {
            call.answer_late();
        }
        self.queue.release(released);
    }

    /// Handles the loss of the connection. Retryable requests are queued again; other requests in
    /// flight fail with an unknown outcome.
    pub(crate) fn lost(&mut self, now: Instant) {
        if self.up.take().is_none() {
            return;
        }
        self.stale.clear();
        let last_zxid = self.last_zxid();
        let mut again = VecDeque::new();
        let mut released = Released::default();
        for flight in self.in_flight.drain(..) {
            let mut call = flight.call;
            if let Some(wait_limit) = call.wait_limit
                && call.may_repeat
                && !call.is_abandoned()
            {
                // The timeout runs from the first connection loss, because the request itself may
                // be what crashes or stalls the servers.
                if !call.was_sent {
                    call.send_by = Some(now + wait_limit);
                }
                call.was_sent = true;
                // The server may have registered the watch, so events for later writes may be lost.
                if let Some(Sink::Stream(queue)) = call.interest.as_ref().map(|it| &it.sink) {
                    queue.push_gap(last_zxid);
                }
                again.push_back(call);
                continue;
            }
            released.add(&call);
            let target = call.target.clone();
            call.answer(Err(Error::Disconnected { target, sent: true }));
        }
        for mut call in self.waiting.drain(..) {
            call.wait_from(now);
            again.push_back(call);
        }
        self.waiting = again;
        self.queue.wait_from(now);
        self.queue.release(released);
        self.fail_late(now);
    }

    /// Fails all waiting requests because no server accepts the login. The session continues.
    pub(crate) fn refuse(&mut self, fault: LoginFault) {
        let mut released = Released::default();
        for call in self.waiting.drain(..) {
            released.add(&call);
            let (target, sent) = (call.target.clone(), call.was_sent);
            call.answer(Err(Over::NotLetIn(fault).error(target, sent)));
        }
        self.queue.release(released);
    }

    /// Ends the session and fails all pending requests. If `goes_on` is set, a new session follows.
    pub(crate) fn over(&mut self, over: Over, goes_on: bool) {
        self.up = None;
        self.stale.clear();
        let mut released = Released::default();
        for flight in self.in_flight.drain(..) {
            released.add(&flight.call);
            flight.call.answer_over(over);
        }
        let mut rest: Vec<Call> = self.waiting.drain(..).collect();
        for call in &rest {
            released.add(call);
        }
        self.queue.release(released);
        let work = if goes_on {
            self.queue.clear()
        } else {
            self.queue.end(over)
        };
        for work in work {
            match work {
                Work::Call(call) => rest.push(call),
                Work::Unwatch(watcher) => {
                    self.registry.remove(&watcher);
                }
                Work::Authenticate {
                    scheme,
                    proof,
                    reply,
                } => {
                    self.remember(scheme, proof);
                    let target = Target::write("authenticate", "");
                    let answer = if goes_on {
                        Ok(())
                    } else {
                        Err(over.error(target, false))
                    };
                    reply.send(answer).ok();
                }
                Work::Close(closing) => self.closing = self.closing.max(Some(closing)),
            }
        }
        for call in rest {
            let (target, sent) = (call.target.clone(), call.was_sent);
            call.answer(Err(over.error(target, sent)));
        }
        let end = match over {
            Over::Expired => End::Expired,
            Over::AuthFailed | Over::NotLetIn(_) => End::AuthFailed,
            Over::Closed => End::Closed,
        };
        self.registry.end(end, goes_on);
        self.lease.end();
        self.session = None;
    }

    /// Writes `closeSession` after all earlier requests.
    pub(crate) fn write_close(&mut self, out: &mut BytesMut) {
        if let Some(up) = &mut self.up {
            let xid = Xid(up.next_xid);
            put_request(out, xid, OpCode::CloseSession, &[]);
            self.close_xid = Some(xid);
            // Other clients can acquire this session's locks before the response arrives.
            self.lease.end();
        }
    }
}

impl Call {
    /// Creates a request that has no caller and is not retried on another connection.
    fn in_background(target: Target, op: OpCode, body: Bytes) -> Self {
        Self {
            target,
            op,
            body,
            wait_limit: None,
            send_by: None,
            was_sent: false,
            may_repeat: false,
            is_extension: false,
            interest: None,
            reply: None,
        }
    }

    /// Restarts the reconnect timeout after a connection loss. A call that was already sent keeps
    /// its deadline.
    pub(crate) fn wait_from(&mut self, now: Instant) {
        if !self.was_sent {
            self.send_by = self.wait_limit.map(|wait_limit| now + wait_limit);
        }
    }

    fn answer_refused(self, reason: Reason) {
        let (target, repeated) = (self.target.clone(), self.was_sent);
        self.answer(Err(Error::Refused {
            target,
            reason,
            repeated,
        }));
    }

    fn answer_over(self, over: Over) {
        let target = self.target.clone();
        self.answer(Err(over.error(target, true)));
    }

    fn answer_late(self) {
        let target = self.target.clone();
        let error = match self.wait_limit {
            Some(waited) if !self.was_sent => Error::TimedOut { target, waited },
            _ => Error::Disconnected {
                target,
                sent: self.was_sent,
            },
        };
        self.answer(Err(error));
    }
}

/// Returns the read timeout: two thirds of the session timeout, as in ZooKeeper's clients. The last
/// third is for connecting to another server.
fn silence_max(up: &ConnectionState) -> Duration {
    up.pace * 2 / 3
}

fn bad_request(target: &Target, error: &jute::Error) -> Error {
    Error::BadAnswer {
        target: target.clone(),
        what: error.to_string(),
    }
}

#[cfg(test)]
mod tests;
