//! A session, as the client sees it: its requests in flight, its watches, and the next thing to
//! send.
//!
//! No I/O and no clock: bytes and moments come in, bytes and deadlines come out. The task in
//! `task.rs` moves them. One request is answered for each that is sent, in the order of sending;
//! anything else ends the connection.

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
use super::lease::{Lease, LeaseInstant};
use super::request_queue::{Call, Closing, Over, Released, RequestQueue, Work};
use super::window::Window;
use crate::error::{Error, Reason, Target};
use crate::sasl::LoginFault;
use crate::watch::End;
use crate::watch::registry::{Interest, Registry, Sink, WatcherId};

/// Bytes put into one write. More is sent when these are gone.
const WRITE_BYTES: usize = 64 << 10;
/// Requests under way on one connection. A server has bounds of its own, and stops reading there.
const IN_FLIGHT_MAX: usize = 4096;
/// Timeouts for which a server may leave all pings without an answer, however much else it sends.
const UNANSWERED_TIMEOUTS: u32 = 3;

/// The settings of a new session.
#[derive(Clone, Debug)]
pub(crate) struct Settings {
    pub(crate) timeout: Duration,
    pub(crate) allow_read_only: bool,
    /// The largest frame that servers take.
    pub(crate) frame_bytes_max: usize,
    /// The largest that is taken from them.
    pub(crate) reply_bytes_max: usize,
}

/// A session that a server has granted.
#[derive(Clone, Debug)]
pub(crate) struct Granted {
    pub(crate) id: SessionId,
    pub(crate) password: Password,
    pub(crate) timeout: Duration,
}

/// Why a connection has to end.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Broken {
    #[error("no data received from the server for {} ms", .0.as_millis())]
    Silent(Duration),
    #[error("protocol violation by the server: {0}")]
    Protocol(String),
    #[error(transparent)]
    Frame(#[from] FrameError),
    /// It has looked at none of the requests that it has not answered.
    #[error("{}", LoginFault::Required)]
    NotLetIn,
    /// Not the connection only.
    #[error("the session has ended")]
    Over(Over),
}

/// The result of an attempt to attach.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Attached {
    New,
    Resumed,
    ReadOnly,
    /// The server knows no such session.
    Expired,
    /// The server does not do what it was asked for: nothing has changed.
    Refused(&'static str),
}

/// The state of the present connection.
#[derive(Debug)]
struct ConnectionState {
    /// As granted on this connection, also by a read-only server.
    timeout: Duration,
    last_heard: Instant,
    /// Those that are not answered yet.
    pings: VecDeque<Ping>,
    auths: VecDeque<Option<oneshot::Sender<Result<(), Error>>>>,
    set_watches: usize,
    last_ping: Instant,
    /// Whether this server's answers to pings prove that the leader knows of them.
    proves_pings: bool,
    /// Whether it has answered one. If that was a proof, it is Quorate.
    has_ponged: bool,
    /// The handshake has not extended the lease, so the first heartbeat is due immediately.
    has_resumed_unconfirmed: bool,
    next_xid: i32,
    /// Requests sent on this connection.
    requests: u64,
    /// The number of the last one for a lasting watch: mostly there is none to look for.
    last_lasting: u64,
    window: Window,
}

impl ConnectionState {
    fn is_zookeeper(&self) -> bool {
        self.has_ponged && !self.proves_pings
    }

    fn take_xid(&mut self) -> Xid {
        let xid = Xid(self.next_xid);
        // Negative numbers mean other things.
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
    /// The same on the lease clock.
    sent: LeaseInstant,
    /// How many requests were sent before it.
    behind: u64,
}

/// A request that was sent.
#[derive(Debug)]
struct InFlight {
    xid: Xid,
    /// Counts those sent on this connection, from 1.
    number: u64,
    call: Call,
    at: Instant,
    /// The same on the lease clock.
    sent: LeaseInstant,
}

/// See the module.
#[derive(Debug)]
pub(crate) struct Core {
    settings: Settings,
    queue: Arc<RequestQueue>,
    codec: FrameCodec,
    inbox: VecDeque<Work>,
    waiting: VecDeque<Call>,
    in_flight: VecDeque<InFlight>,
    session: Option<Granted>,
    /// Shared with callers: it must not be behind the answers that they have.
    last_zxid: Arc<AtomicI64>,
    pub(crate) registry: Registry,
    identities: Vec<(String, Bytes)>,
    up: Option<ConnectionState>,
    pub(crate) lease: Lease,
    /// The number of closeSession, once that was sent on this connection.
    close_xid: Option<Xid>,
    /// A caller has asked to end the session, or the task.
    pub(crate) closing: Option<Closing>,
    /// Watches that are not needed any more, and cannot be removed as long as another watch of the
    /// same path is under way.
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

    pub(crate) fn session(&self) -> Option<&Granted> {
        self.session.as_ref()
    }

    pub(crate) fn last_zxid(&self) -> Zxid {
        Zxid(self.last_zxid.load(Relaxed))
    }

    /// The same for others, who see it before any answer that it came with.
    pub(crate) fn shared_last_zxid(&self) -> Arc<AtomicI64> {
        Arc::clone(&self.last_zxid)
    }

    /// The granted timeout, or the one asked for.
    pub(crate) fn timeout(&self) -> Duration {
        let granted = self.session.as_ref().map(|session| session.timeout);
        granted.unwrap_or(self.settings.timeout)
    }

    /// The first request on a connection.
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

    /// The server's answer: connected, unless the session is gone.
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
                // Only a majority ends sessions.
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
        // No other server knows a session of a read-only server.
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

    /// Writes the requests that come before all else on a new connection: credentials, then
    /// watches.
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
        // Before any message of the server on this connection.
        self.registry.note_gap(last_zxid);
        let bytes_max = self.settings.frame_bytes_max / 2;
        for request in self.registry.requests(last_zxid, bytes_max) {
            // The older request is known to older servers as well.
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
        // Whether answers to pings prove anything is known from the first on.
        up.pings.push_back(Ping {
            at: up.last_ping,
            sent: now,
            behind: 0,
        });
        write_ping(out).map_err(|error| bad_request(&target, &error))
    }

    /// Takes in what the queue has.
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
                            // Its length was checked when it was made.
                            write_auth(out, &scheme, &proof).ok();
                        }
                        // Said first of all on the next connection.
                        None => drop(reply.send(Ok(()))),
                    }
                    self.remember(scheme, proof);
                }
                Work::Close(closing) => self.closing = self.closing.max(Some(closing)),
            }
        }
        self.inbox = inbox;
    }

    /// Keeps credentials for later connections, each once.
    fn remember(&mut self, scheme: String, proof: Bytes) {
        let identity = (scheme, proof);
        if !self.identities.contains(&identity) {
            self.identities.push(identity);
        }
    }

    /// Puts requests into `out`, as many as make one write.
    pub(crate) fn write(&mut self, now: Instant, sent: LeaseInstant, out: &mut BytesMut) {
        let Some(up) = &mut self.up else { return };
        // Nothing is answered behind the end of the session.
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
            self.lease.sent(sent);
        }
        self.queue.release(released);
        for path in unwanted {
            self.unwatch_stale(&path);
        }
    }

    /// The number that the next answer has to carry.
    #[cfg(feature = "fuzzing")]
    pub(crate) fn due_xid(&self) -> Option<i32> {
        self.in_flight.front().map(|flight| flight.xid.0)
    }

    /// Whether there is nothing to wait for any more.
    pub(crate) fn is_idle(&self) -> bool {
        self.waiting.is_empty() && self.in_flight.is_empty()
    }

    /// Reads what has come.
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

    /// The latest time for the next call of [`Core::tick`].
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

    /// If a ping is unanswered, returns since when nothing has arrived, and how long a lock holder should tolerate that.
    ///
    /// A ping is sent at most a sixth of the timeout after the last confirmation, and work is stopped at two thirds. Waiting a
    /// quarter leaves another quarter for the move. A new connection gets twice as long, so that failed moves back off.
    pub(crate) fn silence(&self) -> Option<(Instant, Duration)> {
        let up = self.up.as_ref()?;
        let since = up.pings.front()?.at.max(up.last_heard);
        Some((since, up.timeout / if up.has_ponged { 4 } else { 2 }))
    }

    /// Returns true if only writes confirm the lease, because a deposed ZooKeeper leader still answers a `sync`.
    fn confirms_by_writes(&self) -> bool {
        self.up.as_ref().is_some_and(ConnectionState::is_zookeeper) && self.queue.locks.any()
    }

    /// A third of the timeout, as ZooKeeper's clients: one may get lost. A sixth while a lease depends on it, and a twelfth
    /// if its confirmations need a write.
    fn ping_interval(&self, up: &ConnectionState) -> Duration {
        if up.has_resumed_unconfirmed && up.is_zookeeper() {
            return Duration::ZERO;
        }
        up.timeout / self.pings_per_timeout()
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
            // It has no field that could be too long.
            write_ping(out).ok();
            self.lease.sent(sent);
            if self.queue.is_lease_kept() {
                self.heartbeat(now, sent, out);
            }
        }
        Ok(())
    }

    /// A `sync` or an empty transaction, to prove what a ping does not. It bypasses the queue, so that load cannot delay it.
    fn heartbeat(&mut self, now: Instant, sent: LeaseInstant, out: &mut BytesMut) {
        let path = "/".to_owned();
        let request = match self.confirms_by_writes() {
            // A transaction needs a quorum even if its check fails.
            true => Request::Multi(vec![MultiOp::Check(Check { path, version: -1 })]),
            false => Request::Sync(PathOnly { path }),
        };
        // Nothing is answered behind the end of the session.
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

    /// The connection is gone. Requests that may be repeated will be; the outcome of the others is
    /// unknown.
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
                // Its time counts from the first loss on: the request itself may be what servers do
                // not survive, or do not answer.
                if !call.was_sent {
                    call.send_by = Some(now + wait_limit);
                }
                call.was_sent = true;
                // The server may have had the watch, and later writes with it.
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

    /// No server lets the client in: what waits fails, and the session goes on.
    pub(crate) fn refuse(&mut self, fault: LoginFault) {
        let mut released = Released::default();
        for call in self.waiting.drain(..) {
            released.add(&call);
            let (target, sent) = (call.target.clone(), call.was_sent);
            call.answer(Err(Over::NotLetIn(fault).error(target, sent)));
        }
        self.queue.release(released);
    }

    /// The session is over: everything under way fails. With `goes_on` there will be another one.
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

    /// Ends the session, after all earlier requests.
    pub(crate) fn write_close(&mut self, out: &mut BytesMut) {
        if let Some(up) = &mut self.up {
            let xid = Xid(up.next_xid);
            put_request(out, xid, OpCode::CloseSession, &[]);
            self.close_xid = Some(xid);
            // Others have its locks before the answer is here.
            self.lease.end();
        }
    }
}

impl Call {
    /// A request without a caller, and without a meaning on another connection.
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

    /// The connection was lost now. Of a call that was sent already the time goes on.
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

/// Two thirds of the timeout, as ZooKeeper's clients: what is left is for another server.
fn silence_max(up: &ConnectionState) -> Duration {
    up.timeout * 2 / 3
}

fn bad_request(target: &Target, error: &jute::Error) -> Error {
    Error::BadAnswer {
        target: target.clone(),
        what: error.to_string(),
    }
}

#[cfg(test)]
mod tests;
