//! The client builder. Conflicting options are rejected here, before anything is sent.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_protocol::Zxid;
use quorate_protocol::frame::MAX_FRAME_BYTES_DEFAULT;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::chroot::Chroot;
use crate::client::{Client, Shared};
use crate::connect_string::{ConnectString, ConnectStringError, Host};
use crate::dial::hosts::Hosts;
use crate::dial::login::Login;
use crate::dial::{DialError, Dialer};
use crate::environment::{Clock, Connector, Process, Randomness};
use crate::error::Error;
use crate::metrics::Metrics;
use crate::operation::auth_bytes;
use crate::sasl::{LoginFault, SaslLogin};
use crate::session::core::{Core, Granted, Settings};
use crate::session::job_session::{self, JobSession};
use crate::session::lease::LeaseCell;
use crate::session::request_queue::{Limits, RequestQueue};
use crate::session::state::SessionState;
use crate::session::task::{OnExpiry, Task};
use crate::session::ticket::SessionTicket;
#[cfg(feature = "tls")]
use crate::tls::TlsOptions;

/// The default session timeout to request. The server may grant a different one (between 2 and 20 of its ticks).
const SESSION_TIMEOUT: Duration = Duration::from_secs(10);
/// The default response size limit, as a multiple of the request size limit.
const REPLY_FRAMES: usize = 8;
const REPLY_BYTES_MIN: usize = 1 << 20;
/// With a shorter timeout, one lost packet expires the session.
const SESSION_TIMEOUT_MIN: Duration = Duration::from_millis(100);
/// The longest timeout that the protocol can encode.
const SESSION_TIMEOUT_MAX: Duration = Duration::from_millis(i32::MAX as u64);
/// The default timeout for the first connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(15);
/// The smallest valid frame limit: enough for a name, an ACL and their headers.
const FRAME_BYTES_MIN: usize = 1024;

/// An error from creating or connecting a client.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ConnectError {
    /// The connect string is invalid.
    #[error(transparent)]
    ConnectString(#[from] ConnectStringError),
    /// An option is out of range or conflicts with another.
    #[error("{option}: {what}")]
    InvalidOption {
        /// The name of the option.
        option: &'static str,
        /// Why the value is invalid.
        what: String,
    },
    /// No server accepted the connection in time, or every server rejected it permanently.
    #[error("could not connect to any server within {} ms{}", waited.as_millis(), failures_text(.failures))]
    NoServer {
        /// How long the client tried.
        waited: Duration,
        /// The last failure of each host that was tried.
        failures: Vec<(Host, Arc<DialError>)>,
    },
    /// The session in the [`SessionTicket`] has expired.
    #[error("cannot resume the session in the ticket: it has expired; connect without a ticket")]
    TicketExpired,
    /// A server rejected the client's credentials.
    #[error("authentication failed: check the scheme and credentials")]
    AuthFailed,
    /// The servers granted a session, but the login failed or the servers require one.
    #[error(transparent)]
    NotLetIn(LoginFault),
    /// The chroot could not be created.
    #[error("cannot create the chroot: {0}")]
    Chroot(#[source] Error),
}

/// Checks that the server accepted the credentials and creates the chroot, before the client is handed to the caller.
async fn prepare(
    client: &Client,
    proves_something: bool,
    create_chroot: bool,
) -> Result<(), ConnectError> {
    let root = client.at_root();
    if proves_something {
        // Responses arrive in order, so this one follows the response to the credentials.
        match root.exists("/").await {
            Err(Error::AuthFailed { .. }) => return Err(ConnectError::AuthFailed),
            Err(Error::NotLetIn { fault, .. }) => return Err(ConnectError::NotLetIn(fault)),
            _ => {}
        }
    }
    let chroot = client.chroot().as_str();
    if create_chroot && !chroot.is_empty() {
        root.ensure_path(chroot)
            .await
            .map_err(|error| match error {
                Error::NotLetIn { fault, .. } => ConnectError::NotLetIn(fault),
                error => ConnectError::Chroot(error),
            })?;
    }
    Ok(())
}

fn failures_text(failures: &[(Host, Arc<DialError>)]) -> String {
    let mut text = String::new();
    for (host, error) in failures {
        let (host, error) = (host.to_string(), error.to_string());
        // Most errors begin with the address, and some with the host.
        match error.starts_with(&host) {
            true => text.push_str(&format!("; {error}")),
            false => text.push_str(&format!("; {host} at {error}")),
        }
    }
    text
}

/// A builder for configuring and connecting a [`Client`]. See [`Client::builder`].
#[derive(Clone, Debug)]
#[must_use = "no connection is made before `.connect()`"]
pub struct ClientBuilder {
    connect_string: Result<ConnectString, ConnectStringError>,
    session_timeout: Duration,
    /// The program has chosen the timeout, so it also applies to jobs.
    has_own_timeout: bool,
    is_job_session: bool,
    connect_timeout: Duration,
    end_on_refusal: bool,
    attempt_timeout: Option<Duration>,
    allow_read_only: bool,
    create_chroot: bool,
    on_expiry: OnExpiry,
    keep_lease: bool,
    leave_silent_server: bool,
    limits: Limits,
    frame_bytes_max: usize,
    reply_bytes_max: Option<usize>,
    identities: Vec<Identity>,
    sasl: Option<SaslLogin>,
    ticket: Option<SessionTicket>,
    metrics: Option<Arc<dyn Metrics>>,
    connector: Option<Arc<dyn Connector>>,
    clock: Clock,
    randomness: Randomness,
    process: Process,
    #[cfg(feature = "tls")]
    tls: Option<TlsOptions>,
}

/// Credentials. `Debug` does not show them.
#[derive(Clone)]
struct Identity {
    scheme: String,
    proof: Bytes,
}

impl std::fmt::Debug for Identity {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Identity")
            .field("scheme", &self.scheme)
            .finish_non_exhaustive()
    }
}

impl ClientBuilder {
    pub(crate) fn new(connect_string: &str) -> Self {
        Self {
            connect_string: connect_string.parse(),
            session_timeout: SESSION_TIMEOUT,
            has_own_timeout: false,
            is_job_session: false,
            connect_timeout: CONNECT_TIMEOUT,
            end_on_refusal: false,
            attempt_timeout: None,
            allow_read_only: false,
            create_chroot: false,
            on_expiry: OnExpiry::default(),
            keep_lease: false,
            leave_silent_server: true,
            limits: Limits::default(),
            frame_bytes_max: MAX_FRAME_BYTES_DEFAULT,
            reply_bytes_max: None,
            identities: Vec::new(),
            sasl: None,
            ticket: None,
            metrics: None,
            connector: None,
            clock: Clock::system(),
            randomness: Randomness::system(),
            process: Process::system(),
            #[cfg(feature = "tls")]
            tls: None,
        }
    }

    /// Sets the requested session timeout: how long the session survives without a connection.
    /// Default: 10 seconds.
    ///
    /// The server may grant a different value; [`Client::session_timeout`] returns the negotiated
    /// one.
    ///
    /// Unless this is set, periodic jobs hold their locks in a second session of 40 seconds.
    pub fn session_timeout(mut self, timeout: Duration) -> Self {
        (self.session_timeout, self.has_own_timeout) = (timeout, true);
        self
    }

    /// Makes this a session for the locks of periodic jobs. Not a stable API.
    #[doc(hidden)]
    pub fn job_session(mut self) -> Self {
        self.is_job_session = true;
        self.session_timeout(job_session::TIMEOUT)
    }

    /// Sets how long [`ClientBuilder::connect`] keeps trying. Default: 15 seconds.
    pub fn connect_timeout(mut self, timeout: Duration) -> Self {
        self.connect_timeout = timeout;
        self
    }

    /// Makes [`ClientBuilder::connect`] fail as soon as every server has rejected the TLS handshake
    /// (see [`DialError::is_refusal`]). Intended for interactive tools.
    ///
    /// By default, the client keeps retrying after rejections that may be temporary: a service may
    /// start before the servers trust its certificate.
    pub fn end_on_refusal(mut self, end: bool) -> Self {
        self.end_on_refusal = end;
        self
    }

    /// Sets the timeout for one connection attempt to one host. Default: the session timeout
    /// divided by the number of hosts, capped at 30 seconds.
    pub fn attempt_timeout(mut self, timeout: Duration) -> Self {
        self.attempt_timeout = Some(timeout);
        self
    }

    /// Allows connecting to a read-only server (one partitioned from the quorum) until a read-write
    /// server is found.
    pub fn allow_read_only(mut self, allow: bool) -> Self {
        self.allow_read_only = allow;
        self
    }

    /// Creates the chroot znode and its missing ancestors after connecting.
    pub fn create_chroot(mut self, create: bool) -> Self {
        self.create_chroot = create;
        self
    }

    /// Sets what the client does when its session expires. Default: [`OnExpiry::Stay`].
    pub fn on_expiry(mut self, policy: OnExpiry) -> Self {
        self.on_expiry = policy;
        self
    }

    /// Renews [`Client::lease_deadline`] every sixth of the session timeout, for the client's
    /// lifetime.
    ///
    /// This also works with Apache ZooKeeper, whose ping responses do not prove that the session is
    /// alive: there, the client sends a `sync` to check that the leader is reachable.
    pub fn keep_lease(mut self, keep: bool) -> Self {
        self.keep_lease = keep;
        self
    }

    /// Sets whether the client leaves a silent server early while a recipe holds or awaits a lock. Default: true.
    ///
    /// The client moves when a ping has waited a quarter of the session timeout, nothing has arrived meanwhile, and another
    /// listed server answers `srvr` while the current one does not. Otherwise it leaves after two thirds of the timeout, which is
    /// too late to keep a lock.
    pub fn leave_silent_server(mut self, leave: bool) -> Self {
        self.leave_silent_server = leave;
        self
    }

    /// Limits the requests in flight. At the limit, callers wait (backpressure).
    pub fn limits(mut self, limits: Limits) -> Self {
        self.limits = limits;
        self
    }

    /// Sets the maximum request size, which should match the servers' `jute.maxbuffer`. Default:
    /// 1,048,575 bytes.
    ///
    /// The client rejects larger requests locally, because a server would close the connection.
    pub fn frame_bytes_max(mut self, bytes: usize) -> Self {
        self.frame_bytes_max = bytes;
        self
    }

    /// Sets the maximum response size. Default: eight times the maximum request size, and at least
    /// 1 MiB.
    ///
    /// A larger response, such as a very long list of children, closes the connection.
    pub fn reply_bytes_max(mut self, bytes: usize) -> Self {
        self.reply_bytes_max = Some(bytes);
        self
    }

    /// Adds credentials to send on every connection, for example `("digest", b"user:password")`.
    /// Call it repeatedly to add several identities.
    pub fn authenticate(mut self, scheme: &str, proof: impl AsRef<[u8]>) -> Self {
        self.identities.push(Identity {
            scheme: scheme.to_owned(),
            proof: Bytes::copy_from_slice(proof.as_ref()),
        });
        self
    }

    /// Logs in with SASL on every connection, before any request is sent. If every server rejects
    /// the login, the session ends with a [`LoginFault`].
    ///
    /// ```no_run
    /// # use quorate_client::{Client, ConnectError, SaslLogin};
    /// # async fn example(password: String) -> Result<Client, ConnectError> {
    /// Client::builder("zk1:2181,zk2:2181").sasl(SaslLogin::digest_md5("alice", password)).connect().await
    /// # }
    /// ```
    #[doc(alias = "java.security.auth.login.config")]
    #[doc(alias = "sasl_options")]
    pub fn sasl(mut self, login: SaslLogin) -> Self {
        self.sasl = Some(login);
        self
    }

    /// Resumes the session in `ticket` instead of creating a new one.
    pub fn ticket(mut self, ticket: SessionTicket) -> Self {
        self.ticket = Some(ticket);
        self
    }

    /// Sets the receiver of the client's request and session metrics.
    pub fn metrics(mut self, metrics: Arc<dyn Metrics>) -> Self {
        self.metrics = Some(metrics);
        self
    }

    /// Replaces the default TCP transport, for example to connect through a proxy. TLS, if enabled,
    /// runs on top of the connector's streams.
    pub fn connector(mut self, connector: impl Connector) -> Self {
        self.connector = Some(Arc::new(connector));
        self
    }

    /// Sets the clock used by the client and its recipes, for tests with paused time.
    pub fn clock(mut self, clock: Clock) -> Self {
        self.clock = clock;
        self
    }

    /// Seeds all randomness in the client and its recipes, for reproducible tests.
    ///
    /// Each client must have a different seed. See [`environment`](crate::environment) for the
    /// other requirements of a deterministic run.
    pub fn seed(mut self, seed: u64) -> Self {
        self.randomness = Randomness::seeded(seed);
        self
    }

    /// Sets the [`Process`] that owns the tasks of the client and its recipes, for tests that
    /// simulate a process pause.
    pub fn process(mut self, process: Process) -> Self {
        self.process = process;
        self
    }

    /// Enables TLS on every connection.
    #[cfg(feature = "tls")]
    pub fn tls(mut self, options: TlsOptions) -> Self {
        self.tls = Some(options);
        self
    }

    /// Connects and waits until a server has created or resumed the session.
    ///
    /// Fails without waiting for the timeout if every server fails for a permanent reason: an
    /// untrusted server certificate, a required client certificate that was not configured, or TLS
    /// enabled on only one side.
    ///
    /// Cancel safe: dropping the future closes the session, if one was created.
    ///
    /// # Errors
    ///
    /// [`ConnectError`].
    pub async fn connect(self) -> Result<Client, ConnectError> {
        let (timeout, create_chroot) = (self.connect_timeout, self.create_chroot);
        let proves_something = !self.identities.is_empty();
        let began = Instant::now();
        let end_on_refusal = self.end_on_refusal;
        let hosts = self.connect_string.as_ref().map(|it| it.hosts().to_vec());
        let hosts = hosts.unwrap_or_default();
        let client = self.start()?;
        tokio::select! {
            connected = client.wait_until_connected(timeout) => connected?,
            () = client.wait_until_refused(&hosts, end_on_refusal) => {
                return Err(client.no_server(began.elapsed()));
            }
        }
        // A server may grant a session and then stop responding.
        let prepared = prepare(&client, proves_something, create_chroot);
        let rest = timeout.saturating_sub(began.elapsed());
        match tokio::time::timeout(rest, prepared).await {
            Ok(prepared) => prepared.map(|()| client),
            Err(_) => Err(client.no_server(timeout)),
        }
    }

    /// Starts connecting in the background and returns immediately. Requests wait for the
    /// connection. [`ClientBuilder::create_chroot`] has no effect.
    ///
    /// # Errors
    ///
    /// [`ConnectError`] if the connect string or an option is invalid.
    ///
    /// # Panics
    ///
    /// Panics if called outside a Tokio runtime.
    pub fn start(self) -> Result<Client, ConnectError> {
        self.check()?;
        let job_settings = (!self.has_own_timeout).then(|| Self {
            on_expiry: OnExpiry::NewSession,
            allow_read_only: false,
            keep_lease: true,
            ticket: None,
            metrics: None,
            ..self.clone().job_session()
        });
        let connect_string = self.connect_string?;
        let hosts = connect_string.hosts().to_vec();
        let chroot: Chroot = connect_string.chroot().clone();
        let mut random = self.randomness.generator();
        let order = Hosts::new(hosts.len(), self.randomness.generator());
        let mut dialer = Dialer::new(hosts, &mut random);
        if let Some(connector) = self.connector {
            dialer = dialer.with_connector(connector);
        }
        if let Some(sasl) = self.sasl {
            dialer = dialer.with_login(Login::new(sasl, self.randomness.clone()));
        }
        #[cfg(feature = "tls")]
        if let Some(tls) = self.tls {
            dialer = dialer.with_tls(tls);
        }
        let queue = Arc::new(RequestQueue::new(self.limits));
        if self.keep_lease {
            queue.keep_lease();
        }
        let settings = Settings {
            timeout: self.session_timeout,
            is_job_session: self.is_job_session,
            allow_read_only: self.allow_read_only,
            frame_bytes_max: self.frame_bytes_max,
            reply_bytes_max: self.reply_bytes_max.unwrap_or_else(|| {
                let replies = self.frame_bytes_max.saturating_mul(REPLY_FRAMES);
                replies.max(REPLY_BYTES_MIN)
            }),
        };
        let last_zxid = self
            .ticket
            .as_ref()
            .map_or(Zxid::ZERO, |ticket| ticket.last_zxid);
        let resume = self.ticket.as_ref().map(|ticket| Granted {
            id: ticket.id,
            password: ticket.password,
            timeout: self.session_timeout,
        });
        let identities = self.identities.into_iter();
        let identities = identities.map(|identity| (identity.scheme, identity.proof));
        let core = Core::new(
            settings,
            Arc::clone(&queue),
            resume,
            last_zxid,
            identities.collect(),
        );
        let (states, seen_states) = watch::channel(SessionState::Connecting);
        let shared = Arc::new(Shared {
            queue,
            states: seen_states,
            lease: LeaseCell::default(),
            job_session: JobSession::new(job_settings),
            unfinished: watch::Sender::new(0),
            keepers: watch::Sender::default(),
            runtime: tokio::runtime::Handle::current(),
            ticket: Mutex::new(self.ticket),
            timeout: Mutex::new(self.session_timeout),
            failures: watch::Sender::default(),
            login_fault: Mutex::default(),
            last_zxid: core.shared_last_zxid(),
            metrics: self.metrics,
            clock: self.clock,
            randomness: self.randomness,
            process: self.process,
        });
        let task = Task {
            core,
            states,
            dialer: Arc::new(dialer),
            hosts: order,
            host: 0,
            not_let_in_by: Vec::new(),
            shared: Arc::clone(&shared),
            on_expiry: self.on_expiry,
            attempt_timeout: self.attempt_timeout,
            random,
            close_by: None,
            leaves_silent_server: self.leave_silent_server,
        };
        spawn(&shared.process, task, self.session_timeout);
        Ok(Client::new(shared, chroot, self.frame_bytes_max))
    }

    fn check(&self) -> Result<(), ConnectError> {
        let invalid = |option, what: String| Err(ConnectError::InvalidOption { option, what });
        let timeout = self.session_timeout;
        if !(SESSION_TIMEOUT_MIN..=SESSION_TIMEOUT_MAX).contains(&timeout) {
            let (min, max) = (
                SESSION_TIMEOUT_MIN.as_millis(),
                SESSION_TIMEOUT_MAX.as_millis(),
            );
            return invalid(
                "session_timeout",
                format!(
                    "{} ms is not between {min} and {max} ms",
                    timeout.as_millis()
                ),
            );
        }
        if self.connect_timeout.is_zero() {
            return invalid("connect_timeout", "must be greater than zero".to_owned());
        }
        if let Some(attempt) = self.attempt_timeout {
            if attempt.is_zero() {
                return invalid("attempt_timeout", "must be greater than zero".to_owned());
            }
            if attempt >= timeout {
                return invalid(
                    "attempt_timeout",
                    format!(
                        "{} ms must be less than the session timeout of {} ms, or the session \
                         could expire before another server is tried",
                        attempt.as_millis(),
                        timeout.as_millis()
                    ),
                );
            }
        }
        if self.limits.requests == 0 || self.limits.bytes == 0 {
            return invalid(
                "limits",
                "requests and bytes must both be greater than zero".to_owned(),
            );
        }
        if self.frame_bytes_max < FRAME_BYTES_MIN {
            return invalid(
                "frame_bytes_max",
                format!("must be at least {FRAME_BYTES_MIN} bytes"),
            );
        }
        if let Some(identity) = self.identities.iter().find(|i| i.scheme.is_empty()) {
            return invalid("authenticate", format!("{identity:?} has an empty scheme"));
        }
        for identity in &self.identities {
            let length = auth_bytes(&identity.scheme, &identity.proof);
            if length > self.frame_bytes_max {
                let limit = self.frame_bytes_max;
                let what = format!(
                    "{identity:?} is {length} bytes, over the request size limit of {limit}"
                );
                return invalid("authenticate", what);
            }
        }
        Ok(())
    }
}

/// Spawns the session task. The task is large, so it is kept out of `connect`, whose body is compiled by each crate
/// that awaits it.
#[inline(never)]
fn spawn(process: &Process, task: Task, timeout: Duration) {
    process.spawn_session(task.run(), timeout);
}
