//! A client with one session at a time that behaves like ZooKeeper's own libraries: it keeps the
//! session alive with pings, resumes it on another server when the connection is lost, restores its
//! watches, and learns of expiry only from a server.
//!
//! It can also do what libraries do not: open two connections for one session, send wrong
//! passwords, and disappear without closing. Every wait for a server has a timeout.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_checker::history::{
    CreateKind, Data, Moment, Operation, Outcome, Path, Request, SessionRecord, SessionStep,
    WatchList,
};
use quorate_protocol::{ErrorCode, Id, Password, Request as Wire, request};
use quorate_server::system::network::Network;
use tokio::io::AsyncWriteExt;
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};

use crate::dice::Dice;
use crate::disturbed::Disturbed;
use crate::link::{Heard, Hello, Link, Opening, Place, Session};
use crate::recorder::Recorder;
use crate::watches::Watches;
use crate::wire::to_wire;

/// How long a handshake may take.
const HANDSHAKE_MAX: Duration = Duration::from_secs(4);
/// How long to keep reading a connection after its session has moved.
const LATE: Duration = Duration::from_secs(1);
/// How often a client that is notified of faults checks whether to keep waiting for its server.
const LOOK: Duration = Duration::from_millis(50);

/// The servers' IDs and addresses, in a fixed order.
pub type Servers = Arc<[(u64, SocketAddr)]>;

/// Client settings that are independent of the requests.
#[derive(Clone, Debug)]
pub struct Manners {
    /// The requested timeout; the server may grant a different one.
    pub session_timeout: Duration,
    /// The longest wait for the response to a handshake.
    pub handshake_max: Duration,
    /// `user:password` pairs, authenticated on every connection.
    pub credentials: Vec<String>,
    /// Whether to ping even while sending other requests, not only when idle.
    pub always_pings: bool,
    /// Maximum number of paths per request when restoring watches.
    pub watches_at_once: usize,
    /// Whether to use the older form of requests that have two.
    pub is_old: bool,
    /// Information about faults at the servers. Without it, the client gives up on a silent server
    /// after two thirds of the session timeout, as ZooKeeper's libraries do.
    pub disturbed: Option<Disturbed>,
}

impl Default for Manners {
    fn default() -> Self {
        Self {
            session_timeout: Duration::from_secs(5),
            handshake_max: HANDSHAKE_MAX,
            credentials: Vec::new(),
            always_pings: true,
            watches_at_once: 64,
            is_old: false,
            disturbed: None,
        }
    }
}

/// The outcome of a connection attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Connected {
    Yes,
    /// The session has ended; the next attempt opens a new one.
    Expired,
    No,
}

/// The result of waiting on the connection.
#[expect(
    clippy::large_enum_variant,
    reason = "there is one at a time, and nobody keeps it"
)]
pub enum Pumped {
    /// A request, with its outcome.
    Answer(Operation),
    Event,
    /// The deadline passed and nothing was received.
    Due,
    /// The connection has ended.
    Ended,
}

pub struct Raw {
    client: u32,
    network: Arc<dyn Network>,
    servers: Servers,
    recorder: Recorder,
    manners: Manners,
    session: Option<Session>,
    /// The highest zxid in any response.
    seen: i64,
    watches: Watches,
    /// The zxid from which to restore watches, if the last restoration was not fully acknowledged.
    watched_since: Option<i64>,
    rearms: usize,
    pub(crate) link: Option<Box<Link>>,
    last_server: Option<u64>,
    pinged_at: Instant,
    /// Whether the current connection resumed the session.
    has_resumed: bool,
}

impl Raw {
    #[must_use]
    pub fn new(
        client: u32,
        network: Arc<dyn Network>,
        servers: Servers,
        recorder: Recorder,
        manners: Manners,
    ) -> Self {
        Self {
            client,
            network,
            servers,
            recorder,
            manners,
            session: None,
            seen: 0,
            watches: Watches::default(),
            watched_since: None,
            rearms: 0,
            link: None,
            last_server: None,
            pinged_at: Instant::now(),
            has_resumed: false,
        }
    }

    /// Replaces the server list. An existing connection is kept.
    pub fn set_servers(&mut self, servers: Servers) {
        self.servers = servers;
    }

    #[must_use]
    pub fn is_connected(&self) -> bool {
        self.link.is_some()
    }

    /// Returns the server that the client is connected to.
    #[must_use]
    pub fn server(&self) -> Option<u64> {
        self.link.as_ref().map(|link| link.server())
    }

    /// Returns the session ID, if there is a session.
    #[must_use]
    pub fn session(&self) -> Option<i64> {
        self.session.map(|session| session.id.get())
    }

    /// Returns the granted timeout, or the requested one while there is no session.
    #[must_use]
    pub fn session_timeout(&self) -> Duration {
        match self.session {
            Some(session) => Duration::from_millis(session.timeout_ms.into()),
            None => self.manners.session_timeout,
        }
    }

    /// Returns the number of requests in flight.
    #[must_use]
    pub fn pending(&self) -> usize {
        self.link.as_ref().map_or(0, |link| link.pending())
    }

    pub(crate) fn watch(&self, index: usize) -> Option<(WatchList, &Path)> {
        self.watches.nth(index)
    }

    /// Picks a random server other than the last one used, if there is another.
    pub fn another_server(&self, dice: &mut Dice) -> u64 {
        let all = self.servers.iter().map(|(server, _)| *server);
        let others = all.filter(|server| Some(*server) != self.last_server);
        let first = self.servers.first().map_or(0, |(server, _)| *server);
        dice.pick(&others.collect::<Vec<_>>())
            .copied()
            .unwrap_or(first)
    }

    fn place(&self, server: u64) -> Option<Place> {
        let mut servers = self.servers.iter();
        let (server, address) = *servers.find(|(id, _)| *id == server)?;
        Some(Place {
            client: self.client,
            server,
            address,
        })
    }

    pub(crate) fn hello(&self) -> Hello {
        let password = |session: Session| Bytes::copy_from_slice(session.password.as_bytes());
        Hello {
            session: self.session.map(|session| (session.id, password(session))),
            is_lie: false,
            seen: self.seen,
            timeout_ms: i32::try_from(self.manners.session_timeout.as_millis()).unwrap_or(i32::MAX),
        }
    }

    /// Connects to a server, resuming the session if there is one. Drops any existing connection
    /// first.
    pub async fn connect(&mut self, server: u64) -> Connected {
        self.leave();
        let (connected, link) = self.open(server).await;
        if let Some(link) = link {
            self.take_up(link);
        }
        connected
    }

    /// Tries random servers until a connection succeeds, with no time limit.
    pub async fn find_server(&mut self, dice: &mut Dice) {
        while self.connect(self.another_server(dice)).await != Connected::Yes {
            sleep(dice.millis(50, 300)).await;
        }
    }

    async fn open(&mut self, server: u64) -> (Connected, Option<Box<Link>>) {
        let Some(place) = self.place(server) else {
            return (Connected::No, None);
        };
        let hello = self.hello();
        let patience = match &self.manners.disturbed {
            Some(disturbed) => disturbed.handshake(server, self.manners.handshake_max),
            None => (self.session_timeout() * 2 / 3).min(self.manners.handshake_max),
        };
        let opening = Link::open(&*self.network, place, &hello, patience, &self.recorder).await;
        let is_resuming = self.session.is_some();
        match opening {
            Opening::Granted(link, session) => {
                if is_resuming {
                    self.recorder.mark(match self.last_server == Some(server) {
                        true => "session resumed on the same server",
                        false => "session resumed elsewhere",
                    });
                }
                self.session = Some(session);
                self.last_server = Some(server);
                self.has_resumed = is_resuming;
                (Connected::Yes, Some(link))
            }
            Opening::Refused if is_resuming => {
                self.recorder.mark("session found expired");
                self.forget_session();
                (Connected::Expired, None)
            }
            Opening::Unanswered if is_resuming => {
                self.recorder.mark("resumption not answered");
                (Connected::No, None)
            }
            _ => (Connected::No, None),
        }
    }

    /// Adopts a new connection: authenticates first, then restores the watches.
    fn take_up(&mut self, link: Box<Link>) {
        self.link = Some(link);
        self.pinged_at = Instant::now();
        self.rearms = 0;
        for credentials in self.manners.credentials.clone() {
            self.authenticate(&credentials);
        }
        if self.watches.is_empty() {
            self.watched_since = None;
            return;
        }
        let since = self.watched_since.unwrap_or(self.seen);
        let pieces = self
            .watches
            .to_set_again(since, self.manners.watches_at_once);
        self.recorder.mark("watches set again");
        if pieces.len() > 1 {
            self.recorder.mark("watches set again in pieces");
        }
        // If the connection is lost midway, the next restoration must start from the same zxid.
        self.watched_since = Some(since);
        self.rearms = pieces.len();
        for piece in pieces {
            self.send(piece);
        }
    }

    fn authenticate(&mut self, credentials: &str) {
        let wire = Wire::Auth(request::Auth {
            auth_type: 0,
            scheme: Some("digest".to_owned()),
            auth: Some(Bytes::copy_from_slice(credentials.as_bytes())),
        });
        let identity = Id::digest(credentials.as_bytes());
        if let Some(link) = &mut self.link {
            link.send(Request::Authenticate { identity }, &wire);
        }
    }

    /// Queues a request and returns its sequence number on the connection. Returns `None` if there
    /// is no connection or the request has no wire form.
    pub fn send(&mut self, request: Request) -> Option<u32> {
        let wire = to_wire(&request, self.manners.is_old)?;
        let link = self.link.as_mut()?;
        if request == Request::Ping {
            self.pinged_at = Instant::now();
        }
        Some(link.send(request, &wire))
    }

    /// Like [`Raw::send`], for a request that changes nothing and that the history cannot
    /// represent.
    pub fn send_other(&mut self, name: &str, wire: &Wire) -> Option<u32> {
        let name = name.to_owned();
        Some(self.link.as_mut()?.send(Request::Other { name }, wire))
    }

    /// Sends, receives and pings until a message arrives or `until` is reached. Cancel safe.
    pub async fn pump(&mut self, until: Instant) -> Pumped {
        loop {
            let patience = self.session_timeout() * 2 / 3;
            let ping_after = self.session_timeout() / 3;
            let Some(link) = &mut self.link else {
                return Pumped::Ended;
            };
            let mut ping_at = self.pinged_at + ping_after;
            if !self.manners.always_pings {
                ping_at = ping_at.max(link.said_at() + ping_after);
            }
            let now = Instant::now();
            if now >= ping_at {
                self.send(Request::Ping);
                continue;
            }
            let disturbed = self.manners.disturbed.as_ref();
            let give_up = link.silent_since().map(|since| match disturbed {
                Some(disturbed) => disturbed.give_up(link.server(), since),
                None => (since + patience, false),
            });
            if let Some((at, is_its_fault)) = give_up
                && now >= at
            {
                // This client may have been paused, so check for buffered input first.
                if let Ok(heard) = timeout(Duration::ZERO, link.next()).await {
                    return self.on_heard(heard);
                }
                self.recorder.mark("silent server given up");
                let what = format!("{} requests are never answered", link.pending());
                self.finish(match is_its_fault {
                    true => SessionStep::Broken { what },
                    false => SessionStep::Dropped,
                });
                return Pumped::Ended;
            }
            let mut wake_at = until.min(ping_at);
            if let Some((at, _)) = give_up {
                wake_at = wake_at.min(at);
                if disturbed.is_some() {
                    wake_at = wake_at.min(now + LOOK);
                }
            }
            tokio::select! {
                biased;
                heard = link.next() => return self.on_heard(heard),
                () = sleep_until(wake_at) => if Instant::now() >= until {
                    return Pumped::Due;
                },
            }
        }
    }

    fn on_heard(&mut self, heard: Result<Heard, SessionStep>) -> Pumped {
        match heard {
            Ok(Heard::Answer(answer)) => {
                self.on_answer(&answer);
                Pumped::Answer(answer)
            }
            Ok(Heard::Event(kind, path)) => {
                if self.has_resumed {
                    self.recorder.mark("event on a resumed connection");
                }
                self.watches.on_event(kind, &path);
                Pumped::Event
            }
            Err(step) => {
                self.finish(step);
                Pumped::Ended
            }
        }
    }

    fn on_answer(&mut self, answer: &Operation) {
        self.seen = self.seen.max(answer.outcome.zxid().unwrap_or(0));
        self.watches.on_answer(&answer.request, &answer.outcome);
        if let Request::SetWatches { .. } = answer.request {
            self.rearms = self.rearms.saturating_sub(1);
            if self.rearms == 0 {
                self.watched_since = None;
            }
        }
        if answer.outcome.error() == Some(ErrorCode::SessionExpired) {
            // The next handshake will also report the expiry.
            self.recorder.mark("session found expired by a request");
            self.leave();
        }
    }

    /// Sends a request and waits up to `within` for its response. Other incoming messages are
    /// processed but not returned. Returns `None` if there is no response or no connection.
    pub async fn call(&mut self, request: Request, within: Duration) -> Option<Outcome> {
        let sequence = self.send(request)?;
        self.answer_to(sequence, within).await
    }

    /// Waits for the response to a request, as [`Raw::call`] does.
    pub async fn answer_to(&mut self, sequence: u32, within: Duration) -> Option<Outcome> {
        let until = Instant::now() + within;
        loop {
            match self.pump(until).await {
                Pumped::Answer(answer) if answer.sequence == sequence => {
                    return Some(answer.outcome);
                }
                Pumped::Answer(_) | Pumped::Event if Instant::now() < until => {}
                _ => return None,
            }
        }
    }

    /// Creates a znode with no data and the open ACL, and waits as [`Raw::call`] does.
    pub async fn create(
        &mut self,
        path: &str,
        kind: CreateKind,
        within: Duration,
    ) -> Option<Outcome> {
        let create = Request::Create {
            path: path.into(),
            data: Data::default(),
            kind,
            acl: None,
            with_stat: false,
        };
        self.call(create, within).await
    }

    /// Processes incoming messages until `until`, or until the connection ends.
    pub async fn listen(&mut self, until: Instant) {
        while Instant::now() < until {
            if let Pumped::Due | Pumped::Ended = self.pump(until).await {
                return;
            }
        }
    }

    fn finish(&mut self, step: SessionStep) {
        if let Some(link) = self.link.take() {
            link.finish(step);
        }
    }

    /// Drops the connection and keeps the session.
    pub fn leave(&mut self) {
        self.finish(SessionStep::Dropped);
    }

    /// Drops the connection, and leaves the session to expire.
    pub fn abandon(&mut self) {
        self.leave();
        if self.session.is_some() {
            self.recorder.mark("session abandoned");
            let server = self.last_server.unwrap_or(0);
            self.record(0, server, self.recorder.now(), SessionStep::Abandoned);
            self.forget_session();
        }
    }

    /// Records a session step that does not belong to a [`Link`].
    fn record(&self, connection: u32, server: u64, from: Moment, step: SessionStep) {
        self.recorder.session(SessionRecord {
            client: self.client,
            connection,
            server,
            session: self.session().unwrap_or(0),
            from,
            at: self.recorder.now(),
            step,
        });
    }

    /// Closes the session. If the close is not acknowledged, abandons the session.
    pub async fn close(&mut self, within: Duration) {
        let outcome = self.call(Request::CloseSession, within).await;
        if outcome.is_some_and(|outcome| outcome.is_done()) {
            self.recorder.mark("session closed");
            self.link = None;
            self.forget_session();
        } else {
            self.abandon();
        }
    }

    fn forget_session(&mut self) {
        self.leave();
        self.session = None;
        self.seen = 0;
        self.watches = Watches::default();
        self.watched_since = None;
    }

    /// Resumes the session on `server` while the old connection is still open, then sends `late` on
    /// the old connection and reads from it briefly.
    pub async fn duplicate(&mut self, server: u64, late: Vec<Request>) -> Connected {
        let Some(mut old) = self.link.take() else {
            return self.connect(server).await;
        };
        let (connected, link) = self.open(server).await;
        match (connected, link) {
            (Connected::Yes, Some(link)) => {
                self.recorder.mark("second connection for a session");
                self.take_up(link);
                self.say_late(old, late).await;
            }
            (Connected::No, _) => {
                // The server may close the old connection later, or never.
                self.last_server = Some(old.server());
                self.link = Some(old);
            }
            _ => {
                old.push(LATE).await;
                old.finish(SessionStep::Dropped);
            }
        }
        connected
    }

    async fn say_late(&mut self, mut old: Box<Link>, late: Vec<Request>) {
        for request in late {
            if let Some(wire) = to_wire(&request, self.manners.is_old) {
                old.send(request, &wire);
            }
        }
        let until = Instant::now() + LATE;
        loop {
            match timeout_at(until, old.next()).await {
                Ok(Ok(Heard::Answer(answer))) => {
                    self.recorder.mark("answer on an old connection");
                    self.seen = self.seen.max(answer.outcome.zxid().unwrap_or(0));
                }
                Ok(Ok(Heard::Event(..))) => {}
                Ok(Err(step @ SessionStep::Broken { .. })) => return old.finish(step),
                // The old connection is expected to end.
                _ => return old.finish(SessionStep::Dropped),
            }
        }
    }

    /// Tries to resume the session with a wrong password, on a separate connection.
    pub async fn lie(&mut self, server: u64, dice: &mut Dice) {
        let (Some(session), Some(place)) = (self.session, self.place(server)) else {
            return;
        };
        let mut password = session.password.as_bytes().to_vec();
        match dice.below(3) {
            0 => password.clear(),
            1 => password.truncate(8),
            _ => password[dice.index(Password::BYTES)] ^= 1,
        }
        let hello = Hello {
            session: Some((session.id, password.into())),
            is_lie: true,
            ..self.hello()
        };
        let opening = Link::open(&*self.network, place, &hello, LATE, &self.recorder).await;
        if let Opening::Refused = opening {
            self.recorder.mark("wrong password refused");
        }
    }

    /// Sends part or all of a handshake for the session, then disconnects.
    pub async fn break_off_handshake(&mut self, server: u64, dice: &mut Dice) {
        let Some(place) = self.place(server) else {
            return;
        };
        let frame = self.hello().frame();
        let is_whole = dice.permille(300);
        let bytes = match is_whole {
            true => frame.len(),
            false => dice.index(frame.len()),
        };
        let connect = timeout(LATE, self.network.connect(place.address));
        let Ok(Ok(stream)) = connect.await else {
            return;
        };
        self.recorder.mark("handshake broken off");
        let (_reader, mut writer) = stream.into_split();
        let from = self.recorder.now();
        let connection = self.recorder.connection();
        let sent = timeout(LATE, writer.write_all(&frame[..bytes])).await;
        drop(writer);
        if is_whole && sent.is_ok() {
            let resuming = self.session.is_some();
            self.record(
                connection,
                server,
                from,
                SessionStep::Unanswered { resuming },
            );
        }
    }
}
