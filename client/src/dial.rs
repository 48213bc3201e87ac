//! Establishes connections: from a host name to a completed ZooKeeper handshake.
//!
//! The caller's timeout bounds the whole attempt: name resolution, connecting, TLS and the response
//! to the ConnectRequest. Names are resolved on every attempt, so that a server that has moved is
//! found; see `names`. The peer is untrusted until its first frame parses: at most one small frame
//! is read, and the error describes anything unexpected. The session decides which host to try and
//! when, and handles the response.

mod error;
mod failover;
pub(crate) mod hosts;
#[cfg(feature = "kerberos")]
mod kerberos;
pub(crate) mod login;
mod names;
pub(crate) mod silence;
mod stream;
#[cfg(test)]
mod tests;

use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::BytesMut;
use parking_lot::Mutex;
use quorate_protocol::frame::{FrameCodec, LENGTH_BYTES, write_frame};
use quorate_protocol::handshake::{ConnectRequest, ConnectResponse};
use rand::{Rng, RngExt as _};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout_at};

pub(crate) use self::error::is_end;
pub use self::error::{DialError, Step, Stranger, TlsFault};
use self::login::Login;
use self::names::Names;
pub(crate) use self::stream::Stream;
use self::stream::Transport;
use crate::connect_string::Host;
use crate::environment::Connector;
use crate::sasl::LoginFault;
#[cfg(feature = "tls")]
use crate::tls::TlsOptions;

/// The size limit for a ConnectResponse, which has 37 bytes. The limit is generous, yet smaller
/// than any text misread as a length prefix.
const ANSWER_BYTES_MAX: usize = 1024;

/// The buffer size for a response to `isro`. The longest relevant prefix has 24 bytes.
const WORDS_BYTES_MAX: usize = 256;

/// The size limit for a response to a four-letter word: enough to list a few hundred thousand
/// connections or watches.
const ANSWER_TO_WORD_BYTES_MAX: u64 = 64 << 20;

/// How often a connected client resolves its host names.
const REFRESH_INTERVAL: Duration = Duration::from_secs(30);

/// Caps the timeout of an attempt, so that the deadline cannot overflow any clock.
const TIMEOUT_MAX: Duration = Duration::from_secs(24 * 60 * 60);

/// Connects to servers of one ensemble.
#[derive(Debug)]
pub(crate) struct Dialer {
    hosts: Vec<Host>,
    /// Selects the first address to try, and advances with each attempt. Resolvers often give all
    /// clients the same order, which would send them all to the same server.
    turn: AtomicUsize,
    /// The target of the newest attempt to open or resume a session.
    dialled: Mutex<Option<(Host, SocketAddr)>>,
    /// Counts the completed steps of all handshakes, so that a slow one is not taken for a silent one.
    steps: AtomicUsize,
    silence: Mutex<silence::Silence>,
    /// An address that has just answered a probe. The next attempt begins with it.
    preferred: Mutex<Option<SocketAddr>>,
    names: Names,
    /// A custom transport that replaces TCP.
    connector: Option<Arc<dyn Connector>>,
    login: Option<Login>,
    #[cfg(feature = "tls")]
    tls: Option<TlsOptions>,
}

/// Why connecting failed at every address of a host.
#[derive(Debug)]
pub(crate) struct Failed {
    /// The most informative error: from the first of the addresses that got furthest.
    pub(crate) error: DialError,
    /// Whether every address will keep failing until an operator intervenes: see
    /// [`DialError::is_lasting`].
    pub(crate) is_lasting: bool,
}

impl From<Failed> for DialError {
    fn from(failed: Failed) -> Self {
        failed.error
    }
}

/// An established connection and the server's handshake response.
#[derive(Debug)]
pub(crate) struct Dialled {
    pub(crate) stream: Stream,
    pub(crate) response: ConnectResponse,
    pub(crate) address: SocketAddr,
    /// The outcome of the login. `Ok` if none was attempted.
    pub(crate) login: Result<(), LoginFault>,
    /// Bytes that were read beyond the response.
    pub(crate) rest: BytesMut,
}

impl Dialer {
    /// Creates a dialer for plain TCP.
    pub(crate) fn new(hosts: Vec<Host>, rng: &mut impl Rng) -> Self {
        Self {
            hosts,
            turn: AtomicUsize::new(usize::from(rng.random::<u16>())),
            dialled: Mutex::default(),
            steps: AtomicUsize::new(0),
            silence: Mutex::default(),
            preferred: Mutex::default(),
            names: Names::default(),
            connector: None,
            login: None,
            #[cfg(feature = "tls")]
            tls: None,
        }
    }

    /// Connects through `connector` instead of TCP.
    #[must_use]
    pub(crate) fn with_connector(mut self, connector: Arc<dyn Connector>) -> Self {
        self.connector = Some(connector);
        self
    }

    /// Logs in on every connection.
    #[must_use]
    pub(crate) fn with_login(mut self, login: Login) -> Self {
        self.login = Some(login);
        self
    }

    /// Enables TLS on every connection.
    #[cfg(feature = "tls")]
    #[must_use]
    pub(crate) fn with_tls(mut self, tls: TlsOptions) -> Self {
        self.tls = Some(tls);
        self
    }

    pub(crate) fn hosts(&self) -> &[Host] {
        &self.hosts
    }

    /// Keeps the addresses of all hosts current, for reconnecting while DNS is down. Never returns.
    pub(crate) async fn refresh_names(self: Arc<Self>) {
        loop {
            tokio::time::sleep(REFRESH_INTERVAL).await;
            self.names.refresh(&self.hosts, self.connector.as_ref());
        }
    }

    /// Makes one connection attempt: resolves `host`, then tries its addresses sequentially with
    /// TCP, TLS, the handshake and the login. `limit` bounds the whole attempt. Each address gets
    /// an equal share of the remaining time, so that an unresponsive one cannot starve the others.
    ///
    /// Any response is returned, including one for an expired session. The exception is a
    /// remembered address, where only a resumed session proves that the server belongs to the right
    /// ensemble.
    ///
    /// Cancel safe: the connection is closed when the future is dropped.
    pub(crate) async fn dial(
        &self,
        host: &Host,
        request: &ConnectRequest,
        limit: Duration,
    ) -> Result<Dialled, Failed> {
        let mut frame = BytesMut::new();
        let written = write_frame(&mut frame, |out| request.encode(out));
        written.map_err(|error| Failed {
            error: DialError::Request(error),
            is_lasting: false,
        })?;
        let frame = &frame;
        *self.dialled.lock() = None;
        self.names.refresh(&self.hosts, self.connector.as_ref());
        let is_resuming = request.session_id.is_some();
        self.each_address(host, limit, is_resuming, |address, is_remembered, progress| async move {
            *self.dialled.lock() = Some((host.clone(), address));
            self.steps.fetch_add(1, Ordering::Relaxed);
            let opened = self.open(host, address, &progress).await;
            let mut stream = match opened {
                // Diagnose only for a new session. Later, a stopping server is the likelier cause.
                #[cfg(feature = "tls")]
                Err(error) if request.session_id.is_none() => {
                    return Err(self.explained(host, error).await);
                }
                opened => opened?,
            };
            let login = match &self.login {
                Some(login) => {
                    progress.enter(Step::Login);
                    Some(login.prepare(host).await?)
                }
                None => None,
            };
            progress.enter(Step::Answer);
            self.steps.fetch_add(1, Ordering::Relaxed);
            let exchanged = exchange(&mut stream, frame, address).await;
            self.steps.fetch_add(1, Ordering::Relaxed);
            let (response, mut rest) =
                exchanged.map_err(|broken| self.why(host, address, broken))?;
            if is_remembered && (response.session_id != request.session_id || response.timeout_ms <= 0) {
                let reason = format!(
                    "lookups get no answer, and the server at its last address, {address}, does not know the session"
                );
                let (host, source) = (host.clone(), io::Error::other(reason));
                return Err(DialError::Resolve { host, source });
            }
            let login = match login {
                Some(login) if response.session_id.is_some() && response.timeout_ms > 0 => {
                    progress.enter(Step::Login);
                    let done = login.log_in(&mut stream, &mut rest, address).await;
                    done.map_err(|broken| match self.why(host, address, broken) {
                        DialError::Closed { .. } => DialError::LoginCut { address },
                        other => other,
                    })?
                }
                _ => Ok(()),
            };
            Ok(Dialled {
                stream,
                response,
                address,
                login,
                rest,
            })
        })
        .await
    }

    /// Sends the four-letter word `isro`, and returns true if the server at `host` accepts writes.
    ///
    /// Returns false for a server that is not serving. Apache ZooKeeper answers `isro` only if
    /// read-only mode is enabled or `4lw.commands.whitelist` lists it. Otherwise the result is
    /// [`DialError::ProbeRefused`], which shows that a server is there but not its mode.
    pub(crate) async fn is_read_write(
        &self,
        host: &Host,
        limit: Duration,
    ) -> Result<bool, DialError> {
        let asked = self.each_address(host, limit, false, |address, _, progress| async move {
            let mut stream = self.open(host, address, &progress).await?;
            progress.enter(Step::Answer);
            let answer = probe(&mut stream, address).await;
            answer.map_err(|broken| self.why(host, address, broken))
        });
        Ok(asked.await?)
    }

    /// Finds out why the connection was closed during the TLS handshake. Plaintext servers and
    /// stopping servers both do that, but only the former answer a plaintext four-letter word.
    #[cfg(feature = "tls")]
    async fn explained(&self, host: &Host, error: DialError) -> DialError {
        let DialError::Tls {
            host: to,
            address,
            fault: TlsFault::Closed,
        } = error
        else {
            return error;
        };
        let without_tls = Self {
            hosts: Vec::new(),
            turn: AtomicUsize::new(0),
            dialled: Mutex::default(),
            steps: AtomicUsize::new(0),
            silence: Mutex::default(),
            preferred: Mutex::default(),
            names: Names::default(),
            connector: self.connector.clone(),
            login: None,
            tls: None,
        };
        let opened = without_tls.open(host, address, &Progress::default()).await;
        let answer = match opened {
            Ok(mut stream) => probe(&mut stream, address).await,
            Err(error) => Err(Broken::Known(error)),
        };
        let fault = match answer {
            Ok(_) | Err(Broken::Known(DialError::ProbeRefused { .. })) => TlsFault::NotTls,
            Err(_) => TlsFault::Closed,
        };
        DialError::Tls {
            host: to,
            address,
            fault,
        }
    }

    /// Sends four-letter words to one address of `host`, each on its own connection.
    pub(crate) async fn ask_words(
        &self,
        host: &Host,
        words: &[&str],
        limit: Duration,
    ) -> Result<(SocketAddr, Vec<String>), DialError> {
        let asked = self.each_address(host, limit, false, |address, _, progress| async move {
            let mut answers = Vec::with_capacity(words.len());
            for word in words {
                let mut stream = self.open(host, address, &progress).await?;
                progress.enter(Step::Answer);
                let answer = answer_to(&mut stream, word).await;
                answers.push(answer.map_err(|broken| self.why(host, address, broken))?);
            }
            Ok((address, answers))
        });
        Ok(asked.await?)
    }

    /// Resolves the name, and tries `attempt` at its addresses. Its second argument is true for a remembered address.
    async fn each_address<T, F: Future<Output = Result<T, DialError>>>(
        &self,
        host: &Host,
        limit: Duration,
        may_remember: bool,
        attempt: impl Fn(SocketAddr, bool, Progress) -> F,
    ) -> Result<T, Failed> {
        let passing = |error| Failed {
            error,
            is_lasting: false,
        };
        let deadline = Instant::now() + limit.min(TIMEOUT_MAX);
        let late = |step| DialError::Late {
            host: host.clone(),
            step,
            patience: limit,
        };
        let resolving = self
            .names
            .resolve(host, self.connector.as_ref(), may_remember);
        let resolved = timeout_at(deadline, resolving).await;
        let resolved = resolved.map_err(|_| passing(late(Step::Resolve)))?;
        let resolved = resolved.map_err(|source| {
            let host = host.clone();
            passing(DialError::Resolve { host, source })
        })?;
        let (mut addresses, is_remembered) = (resolved.addresses, resolved.is_remembered);
        self.take_turns(&mut addresses);
        let attempt = |address, progress| attempt(address, is_remembered, progress);
        let tried = try_each(addresses, deadline, late, attempt).await;
        tried.map_err(|failed| {
            failed.unwrap_or_else(|| {
                passing(DialError::Resolve {
                    host: host.clone(),
                    source: io::Error::new(io::ErrorKind::NotFound, "the name has no address"),
                })
            })
        })
    }

    /// Rotates `addresses` so that the preferred one, or else the next in round-robin order, is
    /// first.
    fn take_turns(&self, addresses: &mut [SocketAddr]) {
        let turn = self.turn.fetch_add(1, Ordering::Relaxed);
        let preferred = self.preferred.lock().take();
        let preferred = addresses.iter().position(|it| Some(*it) == preferred);
        let first = preferred.unwrap_or(turn % addresses.len().max(1));
        addresses.rotate_left(first);
    }

    async fn open(
        &self,
        host: &Host,
        address: SocketAddr,
        progress: &Progress,
    ) -> Result<Stream, DialError> {
        if let Some(connector) = &self.connector {
            let connected = connector.connect(host, address).await;
            let connection = connected.map_err(|source| DialError::Connect { address, source })?;
            return self.secure(host, address, connection, progress).await;
        }
        let connected = TcpStream::connect(address).await;
        let tcp = connected.map_err(|source| DialError::Connect { address, source })?;
        if is_connected_to_itself(&tcp) {
            return Err(DialError::Connect {
                address,
                source: io::ErrorKind::ConnectionRefused.into(),
            });
        }
        // Disable Nagle's algorithm, because requests are small and latency-sensitive. TCP
        // keepalive is not needed: session pings detect a dead peer sooner, and also test the
        // server process.
        tcp.set_nodelay(true)
            .map_err(|source| DialError::Connect { address, source })?;
        self.secure(host, address, tcp, progress).await
    }

    #[cfg(feature = "tls")]
    async fn secure<T: Transport>(
        &self,
        host: &Host,
        address: SocketAddr,
        transport: T,
        progress: &Progress,
    ) -> Result<Stream, DialError> {
        let Some(tls) = &self.tls else {
            return Ok(transport.plain());
        };
        progress.enter(Step::Tls);
        match tls.connect(host, transport).await {
            Ok(stream) => Ok(T::secured(stream)),
            Err(fault) => Err(DialError::Tls {
                host: host.clone(),
                address,
                fault,
            }),
        }
    }

    #[cfg(not(feature = "tls"))]
    #[expect(clippy::unused_async, reason = "it waits where there is TLS")]
    async fn secure<T: Transport>(
        &self,
        _: &Host,
        _: SocketAddr,
        transport: T,
        _: &Progress,
    ) -> Result<Stream, DialError> {
        Ok(transport.plain())
    }

    /// Classifies the failure of an open connection. With TLS 1.3, a server's rejection of the
    /// client certificate shows only at this point.
    fn why(&self, host: &Host, address: SocketAddr, broken: Broken) -> DialError {
        let (source, bytes) = match broken {
            Broken::Known(error) => return error,
            Broken::Io { source, bytes } => (source, bytes),
        };
        #[cfg(feature = "tls")]
        if let Some(fault) = self.tls.as_ref().and_then(|tls| tls.fault(&source)) {
            return DialError::Tls {
                host: host.clone(),
                address,
                fault,
            };
        }
        #[cfg(not(feature = "tls"))]
        let _ = host;
        if is_end(&source) {
            DialError::Closed { address, bytes }
        } else {
            DialError::Broken { address, source }
        }
    }
}

/// The step that an attempt has reached, which stays readable after a timeout. It is shared instead
/// of borrowed, because the compiler cannot prove `Send` for a future with a higher-ranked borrow.
#[derive(Clone)]
struct Progress(Arc<Mutex<Step>>);

impl Default for Progress {
    fn default() -> Self {
        Self(Arc::new(Mutex::new(Step::Connect)))
    }
}

impl Progress {
    fn enter(&self, step: Step) {
        *self.0.lock() = step;
    }

    fn reached(&self) -> Step {
        *self.0.lock()
    }
}

/// Tries `attempt` at each address sequentially. Fails with `None` if there are no addresses.
async fn try_each<T, F: Future<Output = Result<T, DialError>>>(
    addresses: Vec<SocketAddr>,
    deadline: Instant,
    late: impl Fn(Step) -> DialError,
    attempt: impl Fn(SocketAddr, Progress) -> F,
) -> Result<T, Option<Failed>> {
    let mut furthest: Option<(Step, DialError)> = None;
    let mut is_lasting = true;
    let mut waiting = u32::try_from(addresses.len()).unwrap_or(u32::MAX);
    for address in addresses {
        let now = Instant::now();
        let share = deadline.saturating_duration_since(now) / waiting.max(1);
        waiting = waiting.saturating_sub(1);
        let progress = Progress::default();
        let outcome = timeout_at(now + share, attempt(address, progress.clone())).await;
        let reached = progress.reached();
        let error = match outcome {
            Ok(Ok(done)) => return Ok(done),
            Ok(Err(error)) => error,
            Err(_) => late(reached),
        };
        tracing::debug!(%address, %error, "connection attempt failed");
        is_lasting &= error.is_lasting();
        if furthest.as_ref().is_none_or(|(step, _)| reached > *step) {
            furthest = Some((reached, error));
        }
    }
    Err(furthest.map(|(_, error)| Failed { error, is_lasting }))
}

/// Detects a TCP self-connection. If nothing listens on a local port, the kernel may pick that port
/// as the source port. The socket then connects to itself and keeps the server from binding.
fn is_connected_to_itself(tcp: &TcpStream) -> bool {
    match (tcp.local_addr(), tcp.peer_addr()) {
        (Ok(local), Ok(peer)) => local == peer,
        _ => false,
    }
}

/// Sends the handshake frame and reads the response.
async fn exchange(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    frame: &[u8],
    address: SocketAddr,
) -> Result<(ConnectResponse, BytesMut), Broken> {
    // The peer may have sent a reason before closing, so read even if the write fails.
    let written = send(stream, frame).await;
    let codec = FrameCodec::new(ANSWER_BYTES_MAX);
    let mut input = BytesMut::with_capacity(ANSWER_BYTES_MAX);
    let stranger = |what| Broken::Known(DialError::NotZooKeeper { address, what });
    loop {
        match codec.next_frame(&mut input) {
            Ok(Some(body)) => {
                let response = ConnectResponse::decode(&body)
                    .map_err(|source| stranger(Stranger::OtherFrame { source }))?;
                return Ok((response, input));
            }
            Ok(None) => {}
            Err(_) => return Err(stranger(Stranger::of(&input))),
        }
        if read_some(stream, &mut input).await? == 0 {
            if !input.is_empty() && input.len() < LENGTH_BYTES {
                return Err(stranger(Stranger::of(&input)));
            }
            written?;
            return Err(closed(address, &input));
        }
    }
}

async fn read_some(
    stream: &mut (impl AsyncRead + Unpin),
    input: &mut BytesMut,
) -> Result<usize, Broken> {
    stream.read_buf(input).await.map_err(|source| Broken::Io {
        source,
        bytes: input.len(),
    })
}

fn closed(address: SocketAddr, input: &BytesMut) -> Broken {
    let bytes = input.len();
    Broken::Known(DialError::Closed { address, bytes })
}

/// Sends `isro` and returns as soon as the response can be classified.
async fn probe(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    address: SocketAddr,
) -> Result<bool, Broken> {
    let written = send(stream, b"isro").await;
    let mut input = BytesMut::with_capacity(WORDS_BYTES_MAX);
    loop {
        if read_some(stream, &mut input).await? == 0 {
            written?;
            return Err(closed(address, &input));
        }
        match ProbeAnswer::of(&input) {
            ProbeAnswer::ReadWrite => return Ok(true),
            ProbeAnswer::NotReadWrite => return Ok(false),
            ProbeAnswer::Refused => {
                return Err(Broken::Known(DialError::ProbeRefused { address }));
            }
            ProbeAnswer::Incomplete => {}
            ProbeAnswer::Other => {
                let what = Stranger::of(&input);
                return Err(Broken::Known(DialError::NotZooKeeper { address, what }));
            }
        }
    }
}

/// Sends a four-letter word and reads to the end of the stream. Data received before an error
/// counts as the response, because servers close immediately after responding.
async fn answer_to(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    word: &str,
) -> Result<String, Broken> {
    let written = send(stream, word.as_bytes()).await;
    let mut answer = Vec::new();
    let mut limited = (&mut *stream).take(ANSWER_TO_WORD_BYTES_MAX);
    let read = limited.read_to_end(&mut answer).await;
    if answer.is_empty() {
        written?;
        read?;
    }
    Ok(String::from_utf8_lossy(&answer).into_owned())
}

async fn send(stream: &mut (impl AsyncRead + AsyncWrite + Unpin), bytes: &[u8]) -> io::Result<()> {
    stream.write_all(bytes).await?;
    // TLS may buffer the data.
    stream.flush().await
}

/// Why no response arrived. An I/O error may still turn out to be a TLS failure.
enum Broken {
    Known(DialError),
    Io {
        source: io::Error,
        /// The number of response bytes received before the error.
        bytes: usize,
    },
}

impl From<io::Error> for Broken {
    fn from(source: io::Error) -> Self {
        Self::Io { source, bytes: 0 }
    }
}

/// The classification of a possibly partial response to `isro`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ProbeAnswer {
    ReadWrite,
    NotReadWrite,
    Refused,
    /// The input is a proper prefix of a known response.
    Incomplete,
    Other,
}

impl ProbeAnswer {
    /// The prefixes of all of ZooKeeper's responses: read-write; read-only without a quorum; not
    /// serving (in two forms); and the word is not allowed.
    const ALL: [(&[u8], Self); 5] = [
        (b"rw", Self::ReadWrite),
        (b"ro", Self::NotReadWrite),
        (b"null", Self::NotReadWrite),
        (b"This ZooKeeper instance", Self::NotReadWrite),
        (b"isro is not executed", Self::Refused),
    ];

    fn of(input: &[u8]) -> Self {
        Self::ALL
            .into_iter()
            .find_map(|(answer, meaning)| {
                if input.starts_with(answer) {
                    Some(meaning)
                } else if answer.starts_with(input) {
                    Some(Self::Incomplete)
                } else {
                    None
                }
            })
            .unwrap_or(Self::Other)
    }
}
