//! The task that owns a session and drives its connections, I/O and timers.
//!
//! The core makes all protocol decisions. The task exits when the session has ended permanently, or
//! when the last client handle is dropped.

use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use quorate_protocol::SessionId;
use rand::RngExt as _;
use rand::rngs::SmallRng;
use tokio::io::{AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};
use tracing::Instrument;
use tracing::field::{DisplayValue, display};

use super::core::{Attached, Broken, Core};
use super::job_session::{self, JobSession};
use super::keeper::Keepers;
use super::lease::LeaseCell;
use super::request_queue::{Closing, Over, RequestQueue};
use super::state::SessionState;
use super::ticket::SessionTicket;
use crate::connect_string::Host;
use crate::dial::hosts::Hosts;
use crate::dial::silence::Link;
use crate::dial::{DialError, Dialer, Dialled, Failed};
use crate::environment::{Clock, Process, Randomness};
use crate::metrics::Metrics;
use crate::sasl::LoginFault;

/// The buffer space reserved for each read.
const READ_BYTES: usize = 32 << 10;
/// The space reserved while traffic is light. Most sessions are idle, and each has a buffer.
const READ_BYTES_IDLE: usize = 1 << 10;
/// The initial and maximum backoff after all hosts have failed. It doubles each round, and is
/// randomly shortened by up to half so that clients do not all reconnect simultaneously.
const ROUND_PAUSE_MIN: Duration = Duration::from_millis(50);
const ROUND_PAUSE_MAX: Duration = Duration::from_secs(2);
/// Bounds on the timeout of one connection attempt. The minimum applies however many hosts there
/// are. The maximum applies however long the session timeout is, because a host may never respond.
const ATTEMPT_MIN: Duration = Duration::from_millis(250);
const ATTEMPT_MAX: Duration = Duration::from_secs(30);
/// A connection that lasted less than this is followed by a backoff, to avoid flooding a server
/// that accepts connections and then drops them.
const STEADY: Duration = Duration::from_secs(2);
/// The number of session timeouts after which the client leaves a read-only server to try one that
/// refuses to report whether it accepts writes.
const UNPROBED_TIMEOUTS: u32 = 6;
/// The minimum time allowed for closing a session, even if no caller waits for it.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);
/// The initial and maximum interval between probes for a writable server while connected to a
/// read-only one. These match ZooKeeper's clients.
const PROBE_PAUSE_MIN: Duration = Duration::from_millis(100);
const PROBE_PAUSE_MAX: Duration = Duration::from_secs(60);
/// A longer session waits no longer for a silent handshake than one with this timeout: two seconds at first.
const SILENT_HANDSHAKE_TIMEOUT_MAX: Duration = Duration::from_secs(32);

/// What a client does when its session expires.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum OnExpiry {
    /// Stay expired: every request fails, and the application decides how to recover.
    #[default]
    Stay,
    /// Start a new session after reporting [`SessionState::Expired`] and backing off. In-flight
    /// requests fail; persistent watches report a [`Gap`](crate::watch::Gap) and continue.
    NewSession,
}

/// The task's state that is shared with client handles.
#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) queue: Arc<RequestQueue>,
    pub(crate) states: watch::Receiver<SessionState>,
    pub(crate) lease: LeaseCell,
    pub(crate) job_session: JobSession,
    /// The number of [`Unfinished`](crate::Unfinished) guards that closing the session waits for.
    pub(crate) unfinished: watch::Sender<usize>,
    pub(crate) keepers: watch::Sender<Keepers>,
    pub(crate) runtime: tokio::runtime::Handle,
    pub(crate) ticket: parking_lot::Mutex<Option<SessionTicket>>,
    /// The negotiated session timeout, or the requested one before negotiation.
    pub(crate) timeout: parking_lot::Mutex<Duration>,
    /// The latest connection failure for each host.
    pub(crate) failures: watch::Sender<Vec<Failure>>,
    /// Why the session ended, if every server denied access.
    pub(crate) login_fault: parking_lot::Mutex<Option<LoginFault>>,
    pub(crate) last_zxid: Arc<std::sync::atomic::AtomicI64>,
    pub(crate) metrics: Option<Arc<dyn Metrics>>,
    pub(crate) clock: Clock,
    pub(crate) randomness: Randomness,
    pub(crate) process: Process,
}

/// Why the last attempt to connect to a host failed.
#[derive(Clone, Debug)]
pub(crate) struct Failure {
    pub(crate) host: Host,
    pub(crate) error: Arc<DialError>,
    /// See [`Failed::is_lasting`].
    pub(crate) is_lasting: bool,
}

/// The task that owns a session. See the module documentation.
pub(crate) struct Task {
    pub(crate) core: Core,
    /// Dropped with the task, which signals to receivers that no more states follow.
    pub(crate) states: watch::Sender<SessionState>,
    pub(crate) dialer: Arc<Dialer>,
    pub(crate) hosts: Hosts<SmallRng>,
    /// The index of the host of the latest connection.
    pub(crate) host: usize,
    /// The hosts that have granted a session but denied access, since access last succeeded.
    pub(crate) not_let_in_by: Vec<usize>,
    pub(crate) shared: Arc<Shared>,
    pub(crate) on_expiry: OnExpiry,
    /// The timeout of one connection attempt, or `None` to derive it from the session timeout.
    pub(crate) attempt_timeout: Option<Duration>,
    /// The source of backoff jitter.
    pub(crate) random: SmallRng,
    /// The deadline after which a requested close is abandoned.
    pub(crate) close_by: Option<Instant>,
    pub(crate) leaves_silent_server: bool,
}

/// The reason why a connection ended.
enum Ended {
    Lost(String),
    Over(Over),
    NotLetIn(LoginFault),
    /// The application requested the close.
    Closed,
    /// A writable server may be available.
    Better,
}

impl From<Broken> for Ended {
    fn from(broken: Broken) -> Self {
        match broken {
            Broken::Over(over) => Self::Over(over),
            Broken::NotLetIn => Self::NotLetIn(LoginFault::Required),
            other => Self::Lost(other.to_string()),
        }
    }
}

impl Task {
    pub(crate) async fn run(mut self) {
        let mut pause = ROUND_PAUSE_MIN;
        loop {
            let mut is_steady = false;
            let ended = match self.connect(&mut pause).await {
                Ok((dialled, attached)) => {
                    self.on_attached(attached, dialled.address);
                    let since = Instant::now();
                    let span = tracing::info_span!("session", id = self.session());
                    let serving = self.serve(dialled, attached == Attached::ReadOnly);
                    let ended = serving.instrument(span).await;
                    is_steady = since.elapsed() >= STEADY;
                    ended
                }
                Err(ended) => ended,
            };
            if is_steady {
                pause = ROUND_PAUSE_MIN;
            }
            match ended {
                // Pending requests wait for another server.
                Ended::NotLetIn(_) if self.may_be_let_in_elsewhere() => {}
                // No server will accept the request to close the session.
                Ended::NotLetIn(fault) if self.core.closing.is_some() => {
                    self.core.refuse(fault);
                    return self.finish(Over::Closed);
                }
                // The application may still supply credentials.
                Ended::NotLetIn(LoginFault::Required) => self.core.refuse(LoginFault::Required),
                Ended::NotLetIn(fault) => return self.finish(Over::NotLetIn(fault)),
                _ => self.not_let_in_by.clear(),
            }
            self.core.lost(Instant::now());
            match ended {
                Ended::Lost(reason) => {
                    tracing::info!(session = self.session(), %reason, "connection lost");
                    self.publish(SessionState::Suspended);
                }
                Ended::NotLetIn(fault) => {
                    tracing::info!(session = self.session(), %fault, "the server denied access");
                    if self.states.borrow().is_connected() {
                        self.publish(SessionState::Suspended);
                    }
                }
                Ended::Better => self.publish(SessionState::Suspended),
                // A close was requested, so expiry completes it.
                Ended::Over(Over::Expired) if self.core.closing.is_some() => {
                    return self.finish(Over::Closed);
                }
                Ended::Over(Over::Expired) if self.on_expiry == OnExpiry::NewSession => {
                    tracing::warn!(
                        session = self.session(),
                        "session expired; starting a new session"
                    );
                    self.core.over(Over::Expired, true);
                    *self.shared.ticket.lock() = None;
                    self.publish(SessionState::Expired);
                    is_steady = false;
                }
                Ended::Over(over) => return self.finish(over),
                Ended::Closed => return self.finish(Over::Closed),
            }
            if self.core.closing == Some(Closing::Task) {
                return self.finish(Over::Closed);
            }
            if !is_steady {
                // An error that interrupts the backoff also ends the next attempt.
                self.back_off(&mut pause).await.ok();
            }
        }
    }

    /// Records that the current host denied access, and returns true if another host is left to
    /// try. Servers may be configured differently, so each is tried once.
    fn may_be_let_in_elsewhere(&mut self) -> bool {
        let is_known = self.not_let_in_by.contains(&self.host);
        if !is_known {
            self.not_let_in_by.push(self.host);
        }
        !is_known && self.not_let_in_by.len() < self.dialer.hosts().len()
    }

    /// Waits before the next attempt, and doubles `pause` up to its limit.
    async fn back_off(&mut self, pause: &mut Duration) -> Result<(), Ended> {
        let random = self.random.random_range(0.5..1.0);
        // Cap the backoff so that it cannot cause the session to expire.
        let max = self.core.timeout() / 6;
        let max = match self.core.is_urgent() {
            true => job_session::ROUND_PAUSE_MAX,
            false => max.clamp(ROUND_PAUSE_MIN, ROUND_PAUSE_MAX),
        };
        let span = (*pause).min(max);
        *pause = (span * 2).min(max);
        self.sleep_down(span.mul_f64(random)).await
    }

    fn finish(mut self, over: Over) {
        self.core.over(over, false);
        if over == Over::Expired {
            *self.shared.ticket.lock() = None;
        }
        self.publish(match over {
            Over::Expired => SessionState::Expired,
            Over::AuthFailed => SessionState::AuthFailed,
            Over::NotLetIn(fault) => {
                *self.shared.login_fault.lock() = Some(fault);
                SessionState::AuthFailed
            }
            Over::Closed => SessionState::Closed,
        });
    }

    fn publish(&self, state: SessionState) {
        self.publish_lease();
        *self.shared.timeout.lock() = self.core.timeout();
        if self.states.send_replace(state) != state
            && let Some(metrics) = &self.shared.metrics
        {
            metrics.on_state(state);
        }
    }

    fn publish_lease(&self) {
        let session = self.core.session().map(|session| session.id);
        let deadline = self.core.lease.deadline();
        self.shared.lease.set(session.zip(deadline));
    }

    /// Returns the session ID for log lines.
    fn session(&self) -> Option<DisplayValue<SessionId>> {
        self.core.session().map(|session| display(session.id))
    }

    fn on_attached(&mut self, attached: Attached, address: SocketAddr) {
        let what = match attached {
            Attached::New => "connected with a new session",
            Attached::Resumed => "reconnected with the same session",
            _ => "connected to a read-only server",
        };
        tracing::info!(session = self.session(), %address, "{what}");
        self.shared.failures.send_modify(Vec::clear);
        let session = self.core.session().cloned();
        let ticket = session.as_ref().map(|session| SessionTicket {
            id: session.id,
            password: session.password,
            last_zxid: self.core.last_zxid(),
        });
        *self.shared.ticket.lock() = ticket;
        let state = match (attached, session) {
            (Attached::New, Some(session)) => SessionState::Connected {
                session: session.id,
            },
            (Attached::Resumed, Some(session)) => SessionState::Reconnected {
                session: session.id,
            },
            _ => SessionState::ReadOnly,
        };
        self.publish(state);
    }

    /// Tries the hosts in turn until one accepts the session. Meanwhile, requests fail as they
    /// reach their wait limits.
    async fn connect(&mut self, pause: &mut Duration) -> Result<(Dialled, Attached), Ended> {
        loop {
            // A connect string always has at least one host.
            let index = self.hosts.next().unwrap_or(0);
            let Some(host) = self.dialer.hosts().get(index).cloned() else {
                return Err(Ended::Closed);
            };
            let asked = self.shared.clock.lease_now();
            let request = self.core.connect_request();
            let dialer = Arc::clone(&self.dialer);
            let limit = self.attempt_timeout();
            let timeout = self.core.timeout().min(SILENT_HANDSHAKE_TIMEOUT_MAX);
            let replacement = self.replacement(Link::Handshake, Some((Instant::now(), timeout)));
            let attempt = Box::pin(async {
                tokio::select! {
                    biased;
                    dialled = dialer.dial(&host, &request, limit) => Ok(dialled),
                    other = replacement => Err(other),
                }
            });
            let dialled = match self.meanwhile(attempt).await? {
                Ok(dialled) => dialled,
                Err(other) => {
                    tracing::info!(%host, "no response to the handshake; trying a server that responds");
                    self.hosts.leave(index);
                    self.hosts.prefer(other);
                    continue;
                }
            };
            match dialled {
                Ok(dialled) => {
                    let response = &dialled.response;
                    match self.core.attached(Instant::now(), asked, response) {
                        Attached::Expired => return Err(Ended::Over(Over::Expired)),
                        Attached::Refused(what) => {
                            let address = dialled.address;
                            let failed = Failed {
                                error: DialError::NoSession { address, what },
                                is_lasting: false,
                            };
                            self.on_failure(host, failed);
                        }
                        attached => {
                            // If this connection is lost, try the other hosts first.
                            self.hosts.leave(index);
                            self.host = index;
                            return match dialled.login {
                                Ok(()) => Ok((dialled, attached)),
                                Err(fault) => Err(Ended::NotLetIn(fault)),
                            };
                        }
                    }
                }
                Err(failed) => self.on_failure(host, failed),
            }
            if self.hosts.round_is_over() {
                self.back_off(pause).await?;
            }
        }
    }

    /// Resolves with a host that should replace the current one, given when its `silence` began and the session timeout.
    fn replacement(
        &self,
        link: Link,
        silence: Option<(Instant, Duration)>,
    ) -> impl Future<Output = usize> + use<> {
        let silence = silence.filter(|_| self.leaves_silent_server);
        let (dialer, queue) = (Arc::clone(&self.dialer), Arc::clone(&self.shared.queue));
        // A program that connects in order to take a lock cannot be waiting for it yet.
        let is_first = self.core.session().is_none() && queue.is_lease_kept();
        async move {
            let Some((since, timeout)) = silence else {
                return std::future::pending().await;
            };
            let is_needed = || is_first || queue.locks.any();
            dialer.replacement(link, since, timeout, is_needed).await
        }
    }

    /// Returns the new silence. If there is none, every heartbeat has been answered.
    fn on_silence_changed(&self) -> Option<(Instant, Duration)> {
        let silence = self.core.silence();
        if silence.is_none() {
            self.dialer.on_confirmed();
        }
        silence
    }

    fn attempt_timeout(&self) -> Duration {
        let hosts = u32::try_from(self.dialer.hosts().len()).unwrap_or(u32::MAX);
        let share = self.core.timeout() / hosts.max(1);
        let max = match self.core.is_urgent() {
            true => job_session::ATTEMPT_MAX,
            false => ATTEMPT_MAX,
        };
        self.attempt_timeout
            .unwrap_or(share.min(max))
            .max(ATTEMPT_MIN)
    }

    fn on_failure(&self, host: Host, Failed { error, is_lasting }: Failed) {
        // Log at info level only once per outage, because there are many retries.
        let is_first = self.shared.failures.borrow().is_empty();
        match is_first {
            true => tracing::info!(%host, %error, "cannot connect, retrying"),
            false => tracing::debug!(%host, %error, "connection attempt failed"),
        }
        self.shared.failures.send_modify(|failures| {
            failures.retain(|failure| failure.host != host);
            failures.push(Failure {
                host,
                error: Arc::new(error),
                is_lasting,
            });
        });
        if let Some(metrics) = &self.shared.metrics {
            metrics.on_connect_failure();
        }
    }

    async fn sleep_down(&mut self, span: Duration) -> Result<(), Ended> {
        let until = Instant::now() + span;
        self.meanwhile(sleep_until(until)).await
    }

    /// Awaits `something` while disconnected, continuing to accept and time out requests.
    async fn meanwhile<T>(&mut self, something: impl Future<Output = T>) -> Result<T, Ended> {
        let mut something = std::pin::pin!(something);
        let queue = Arc::clone(&self.shared.queue);
        // Nothing is written: there is no connection.
        let mut nothing = BytesMut::new();
        loop {
            self.core.accept(&mut nothing);
            let now = Instant::now();
            self.core.fail_late(now);
            // Stop if the close needs no server, or if none was reached before its deadline.
            if self.core.closing == Some(Closing::Task)
                || (self.core.closing.is_some() && self.core.session().is_none())
                || self.is_given_up(now)
            {
                return Err(Ended::Closed);
            }
            let tick = self.next_tick(now);
            tokio::select! {
                done = &mut something => return Ok(done),
                () = queue.wait() => {}
                () = sleep_until(tick) => {}
            }
        }
    }

    /// Returns the deadline of a requested close. The first call after the request sets it.
    fn close_by(&mut self, now: Instant) -> Option<Instant> {
        self.core.closing?;
        let limit = self.core.timeout().max(CLOSE_TIMEOUT);
        Some(*self.close_by.get_or_insert(now + limit))
    }

    /// Returns true if the close has missed its deadline, so that the session is left to expire.
    fn is_given_up(&mut self, now: Instant) -> bool {
        self.close_by(now).is_some_and(|close_by| now >= close_by)
    }

    /// Returns the next time at which the task must wake up.
    fn next_tick(&mut self, now: Instant) -> Instant {
        let tick = self.core.next_tick(now);
        self.close_by(now)
            .map_or(tick, |close_by| tick.min(close_by))
    }

    /// Performs I/O until the connection ends.
    async fn serve(&mut self, dialled: Dialled, read_only: bool) -> Ended {
        let holds_back = dialled.stream.holds_back();
        let mut is_held_back = false;
        let (mut reader, mut writer) = tokio::io::split(dialled.stream);
        let mut input = dialled.rest;
        let mut out = BytesMut::new();
        let queue = Arc::clone(&self.shared.queue);
        let clock = self.shared.clock;
        if let Err(error) = self.core.write_preamble(clock.lease_now(), &mut out) {
            return Ended::Lost(error.to_string());
        }
        if let Err(broken) = self.core.read(Instant::now(), &mut input) {
            return broken.into();
        }
        // Boxed, like the connect future, to keep the task of a connected session small.
        let mut better: Pin<Box<dyn Future<Output = ()> + Send>> = match read_only {
            true => Box::pin(wait_for_better(
                Arc::clone(&self.dialer),
                self.attempt_timeout(),
                self.core.timeout() * UNPROBED_TIMEOUTS,
            )),
            false => Box::pin(Arc::clone(&self.dialer).refresh_names()),
        };
        let mut room = READ_BYTES_IDLE;
        let mut close_sent = false;
        let mut tick = self.core.next_tick(Instant::now());
        let mut timer = std::pin::pin!(sleep_until(tick));
        let mut silence = None;
        let mut replacement = std::pin::pin!(self.replacement(Link::Silent, silence));
        loop {
            if silence != self.core.silence() {
                silence = self.on_silence_changed();
                replacement.set(self.replacement(Link::Silent, silence));
            }
            self.core.accept(&mut out);
            let now = Instant::now();
            self.core.write(now, clock.lease_now(), &mut out);
            match self.core.closing {
                Some(Closing::Task) if self.core.is_idle() && out.is_empty() && !is_held_back => {
                    return Ended::Closed;
                }
                Some(Closing::Session) if !close_sent && self.core.is_idle() => {
                    self.core.write_close(&mut out);
                    self.publish_lease();
                    close_sent = true;
                }
                _ => {}
            }
            let next = self.next_tick(now);
            if next != tick {
                tick = next;
                timer.as_mut().reset(tick);
            }
            input.reserve(room);
            let is_writing = is_held_back || !out.is_empty();
            tokio::select! {
                // Write first, because pending output is bounded and input is not. Check timers
                // last, so that unread input is not mistaken for silence.
                biased;
                written = write_some(&mut writer, &mut out), if is_writing => match written {
                    // A stream that buffers needs one flush after a write.
                    Ok(is_more) => is_held_back = holds_back && is_more,
                    Err(error) => return Ended::Lost(error.to_string()),
                },
                read = reader.read_buf(&mut input) => match read {
                    Ok(0) => return Ended::Lost("closed by the server".to_owned()),
                    Ok(length) => {
                        room = match length {
                            READ_BYTES_IDLE.. => READ_BYTES,
                            _ => READ_BYTES_IDLE,
                        };
                        let now = Instant::now();
                        let mut read = self.core.read(now, &mut input);
                        if read.is_ok() && now >= tick {
                            // Continuous input must not delay pings.
                            read = self.core.tick(now, clock.lease_now(), &mut out);
                        }
                        self.publish_lease();
                        if let Err(broken) = read {
                            return broken.into();
                        }
                        if self.is_given_up(now) {
                            return Ended::Closed;
                        }
                    }
                    Err(error) => return Ended::Lost(error.to_string()),
                },
                () = queue.wait() => {}
                () = &mut timer => {
                    let now = Instant::now();
                    if self.is_given_up(now) {
                        return Ended::Closed;
                    }
                    if let Err(broken) = self.core.tick(now, clock.lease_now(), &mut out) {
                        return broken.into();
                    }
                }
                () = &mut better => return Ended::Better,
                other = &mut replacement => {
                    self.hosts.prefer(other);
                    return Ended::Lost("the server is silent, and another one responds".to_owned());
                }
            }
        }
    }
}

/// Writes part of `out`, or flushes earlier writes if `out` is empty. Returns true for a write and
/// false for a flush. Cancel safe.
async fn write_some(
    writer: &mut (impl AsyncWrite + Unpin),
    out: &mut BytesMut,
) -> std::io::Result<bool> {
    if out.is_empty() {
        writer.flush().await?;
        return Ok(false);
    }
    writer.write_buf(out).await?;
    Ok(true)
}

impl Drop for Task {
    /// Fails all pending requests, so that no caller waits forever, even if the runtime shuts down.
    fn drop(&mut self) {
        self.core.over(Over::Closed, false);
        self.publish_lease();
        self.states.send_if_modified(|state| {
            let is_news = !state.is_over();
            if is_news {
                *state = SessionState::Closed;
            }
            is_news
        });
    }
}

/// Resolves when another host accepts writes, or might. A server that refuses the probe can only be
/// tested by connecting, which is tried after `unprobed`.
async fn wait_for_better(dialer: Arc<Dialer>, limit: Duration, unprobed: Duration) {
    let since = Instant::now();
    let mut pause = PROBE_PAUSE_MIN;
    loop {
        for host in dialer.hosts() {
            tokio::time::sleep(pause).await;
            pause = (pause * 2).min(PROBE_PAUSE_MAX);
            match dialer.is_read_write(host, limit).await {
                Ok(true) => return,
                Err(DialError::ProbeRefused { .. }) if since.elapsed() >= unprobed => {
                    return;
                }
                _ => {}
            }
        }
    }
}
