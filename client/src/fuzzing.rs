//! Entry points for fuzzing: a session between callers and a server that may send anything.
//!
//! Drives the session core synchronously, as the session task would: bytes and times go in, and
//! responses to the callers come out. Not part of the public API.

use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use quorate_protocol::handshake::{ConnectRequest, ConnectResponse};
use quorate_protocol::{OpCode, Zxid};
use tokio::sync::oneshot;
use tokio::sync::oneshot::error::TryRecvError;
use tokio::time::Instant;

use crate::error::{Error, Target};
use crate::session::core::{Attached, Broken, Core, Settings};
use crate::session::lease::LeaseInstant;
use crate::session::request_queue::{Answer, Call, Closing, Limits, Over, RequestQueue, Work};
use crate::watch::registry::{Interest, Kind, Sink, WatcherId};
use crate::watch::{End, Event};

type Reply = oneshot::Receiver<Result<Answer, Error>>;
type Told = oneshot::Receiver<Result<Event, End>>;

/// A session, its callers and its clocks.
#[derive(Debug)]
pub struct Bench {
    core: Core,
    queue: Arc<RequestQueue>,
    start: (Instant, LeaseInstant),
    elapsed: Duration,
    is_up: bool,
    is_over: bool,
    input: BytesMut,
    out: BytesMut,
    replies: Vec<Reply>,
    watchers: Vec<(WatcherId, Told)>,
    proofs: Vec<oneshot::Receiver<Result<(), Error>>>,
    seen: Zxid,
}

/// The request that a caller makes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestKind {
    /// A read, which is retried after a reconnect.
    Read,
    /// A write, which is not retried.
    Write,
    /// A read that leaves a watch.
    Watch,
    /// A watch on a znode that may not exist.
    WatchExists,
    /// A request that proves whether the leader can be reached.
    Sync,
}

impl Bench {
    /// Creates a client that has sent nothing yet and has capacity for only a few requests.
    #[must_use]
    pub fn new() -> Self {
        let queue = Arc::new(RequestQueue::new(Limits {
            requests: 4,
            bytes: 1 << 11,
        }));
        let settings = Settings {
            timeout: Duration::from_secs(3),
            is_job_session: false,
            allow_read_only: true,
            frame_bytes_max: 1 << 10,
            reply_bytes_max: 1 << 20,
        };
        Self {
            core: Core::new(settings, Arc::clone(&queue), None, Zxid::ZERO, Vec::new()),
            queue,
            start: (Instant::now(), LeaseInstant::now()),
            elapsed: Duration::ZERO,
            is_up: false,
            is_over: false,
            input: BytesMut::new(),
            out: BytesMut::new(),
            replies: Vec::new(),
            watchers: Vec::new(),
            proofs: Vec::new(),
            seen: Zxid::ZERO,
        }
    }

    fn now(&self) -> Instant {
        self.start.0 + self.elapsed
    }

    fn lease_now(&self) -> LeaseInstant {
        self.start.1.after(self.elapsed)
    }

    /// The first request on a connection.
    #[must_use]
    pub fn connect_request(&self) -> ConnectRequest {
        self.core.connect_request()
    }

    /// Delivers the connect response, unless one was already delivered.
    ///
    /// # Panics
    ///
    /// If a session invariant is violated.
    pub fn connected(&mut self, response: &ConnectResponse) {
        if self.is_up || self.is_over {
            return;
        }
        let before = self.core.session().map(|session| session.id);
        let asked = self.lease_now();
        match self.core.attached(self.now(), asked, response) {
            Attached::Expired => {
                assert!(before.is_some(), "no session expires that never was");
                self.core.over(Over::Expired, true);
            }
            Attached::Refused(_) => {
                assert_eq!(self.core.session().map(|session| session.id), before);
            }
            Attached::New | Attached::Resumed | Attached::ReadOnly => {
                self.is_up = true;
                self.input.clear();
                if self.core.write_preamble(asked, &mut self.out).is_err() {
                    self.lose();
                }
            }
        }
        self.send();
    }

    /// A caller makes a request.
    pub fn ask(&mut self, kind: RequestKind, path: &str, body: &[u8]) {
        let (reply, answer) = oneshot::channel();
        let number = self.watchers.len() as u64;
        let (target, op) = match kind {
            RequestKind::Read => (Target::read("get", path), OpCode::GetData),
            RequestKind::Write => (Target::write("set", path), OpCode::SetData),
            RequestKind::Watch => (Target::read("children", path), OpCode::GetChildren2),
            RequestKind::WatchExists => (Target::read("exists", path), OpCode::Exists),
            RequestKind::Sync => (Target::read("sync", path), OpCode::Sync),
        };
        let kind = match kind {
            RequestKind::Watch => Some(Kind::Children),
            RequestKind::WatchExists => Some(Kind::Data),
            RequestKind::Read | RequestKind::Write | RequestKind::Sync => None,
        };
        let interest = kind.map(|kind| {
            let watcher = WatcherId {
                kind,
                path: path.into(),
                number,
            };
            let (sink, told) = oneshot::channel();
            self.watchers.push((watcher.clone(), told));
            Interest {
                watcher,
                sink: Sink::Once(sink),
                is_cancelled: false,
            }
        });
        let wait_limit = (!body.len().is_multiple_of(5)).then_some(Duration::from_secs(2));
        self.queue.join(Call {
            may_repeat: !target.is_write(),
            target,
            op,
            body: Bytes::copy_from_slice(body),
            wait_limit,
            send_by: wait_limit.map(|wait_limit| self.now() + wait_limit),
            was_sent: false,
            is_extension: op.is_extension(),
            interest,
            reply: Some(reply),
        });
        self.replies.push(answer);
        self.send();
    }

    /// A caller authenticates.
    pub fn authenticate(&mut self, proof: &[u8]) {
        let (reply, answer) = oneshot::channel();
        self.queue.add(Work::Authenticate {
            scheme: "digest".to_owned(),
            proof: Bytes::copy_from_slice(proof),
            reply,
        });
        self.proofs.push(answer);
        self.send();
    }

    /// A caller abandons its request.
    pub fn abandon(&mut self, nth: usize) {
        if !self.replies.is_empty() {
            self.replies.swap_remove(nth % self.replies.len());
        }
        self.send();
    }

    /// A caller drops a watch.
    pub fn unwatch(&mut self, nth: usize) {
        if !self.watchers.is_empty() {
            let (watcher, _) = self.watchers.swap_remove(nth % self.watchers.len());
            self.queue.add(Work::Unwatch(watcher));
        }
        self.send();
    }

    /// A caller closes the session.
    pub fn close(&mut self) {
        self.queue.add(Work::Close(Closing::Session));
        self.send();
    }

    /// Bytes come from the server.
    ///
    /// # Panics
    ///
    /// If a session invariant is violated.
    pub fn receive(&mut self, bytes: &[u8]) {
        if !self.is_up {
            return;
        }
        self.input.extend_from_slice(bytes);
        let read = self.core.read(self.now(), &mut self.input);
        assert!(self.core.last_zxid() >= self.seen, "zxids never go back");
        self.seen = self.core.last_zxid();
        match read {
            Ok(()) => {}
            Err(Broken::Over(over)) => {
                let goes_on = over == Over::Expired;
                self.core.over(over, goes_on);
                self.is_up = false;
                self.is_over = !goes_on;
            }
            Err(_) => self.lose(),
        }
        self.send();
    }

    /// The xid expected in the response to the oldest in-flight request.
    #[must_use]
    pub fn due_xid(&self) -> Option<i32> {
        self.core.due_xid()
    }

    /// The connection breaks.
    pub fn lose(&mut self) {
        if self.is_up {
            self.is_up = false;
            self.core.lost(self.now());
        }
    }

    /// Time passes, and timers fire.
    ///
    /// # Panics
    ///
    /// If a session invariant is violated.
    pub fn wait(&mut self, span: Duration) {
        self.elapsed += span;
        let (now, sent) = (self.now(), self.lease_now());
        match self.core.tick(now, sent, &mut self.out) {
            Ok(()) => {
                if self.is_up {
                    assert!(
                        self.core.next_tick(now) > now,
                        "it is not done again and again"
                    );
                }
            }
            Err(Broken::Over(_)) => unreachable!("time ends no session"),
            Err(_) => self.lose(),
        }
        if let Some(deadline) = self.core.lease.deadline() {
            let timeout = self.core.timeout();
            assert!(
                deadline <= sent.after(timeout),
                "no lease outlives its session"
            );
        }
        self.send();
    }

    fn send(&mut self) {
        if !self.is_over {
            self.core.accept(&mut self.out);
            let (now, sent) = (self.now(), self.lease_now());
            self.core.write(now, sent, &mut self.out);
            if self.core.closing.is_some() && self.core.is_idle() {
                self.core.write_close(&mut self.out);
            }
        }
        // The output must consist of complete frames only.
        let mut rest = &self.out[..];
        while let Some((length, after)) = rest.split_first_chunk::<4>() {
            let length =
                usize::try_from(i32::from_be_bytes(*length)).expect("lengths are positive");
            rest = after.get(length..).expect("frames are whole");
        }
        assert!(rest.is_empty());
        self.out.clear();
    }

    /// Shuts the client down, which completes every pending request.
    ///
    /// # Panics
    ///
    /// If a request is left pending, or queue capacity is still reserved for departed callers.
    pub fn finish(mut self) {
        self.core.over(Over::Closed, false);
        self.send();
        // Every request must have a result: none may be left pending or dropped.
        for mut reply in self.replies {
            reply.try_recv().expect("callers are told").ok();
        }
        // These channels may be closed without a result, but must not be pending. An authentication
        // during a lost connection is repeated on the next one, and a watch that was never
        // registered has no events.
        for mut proof in self.proofs {
            assert_ne!(proof.try_recv().err(), Some(TryRecvError::Empty));
        }
        for (_, mut told) in self.watchers {
            assert_ne!(told.try_recv().err(), Some(TryRecvError::Empty));
        }
        assert!(self.queue.is_empty(), "all room is given back");
    }
}

impl Default for Bench {
    fn default() -> Self {
        Self::new()
    }
}
