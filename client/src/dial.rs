//! Connecting: from a host name to a connection on which a ZooKeeper server has answered.
//!
//! An attempt as a whole is bounded by the caller's timeout: resolving, connecting, TLS and the
//! answer to the ConnectRequest. Names are resolved each time, so that a server that moved is
//! found; see `names`. The peer is not trusted until its first frame makes sense: at most one small frame is
//! read, and if that is something else, the error says what. The session decides which host to try
//! when, and handles the answer.

mod error;
mod failover;
pub(crate) mod hosts;
#[cfg(feature = "kerberos")]
mod kerberos;
pub(crate) mod login;
mod names;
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

/// A ConnectResponse has 37 bytes; more room than it will ever need, and less than any text would
/// announce that is taken for a length.
const ANSWER_BYTES_MAX: usize = 1024;

/// Room for an answer to `isro`; the longest that matters has 24.
const WORDS_BYTES_MAX: usize = 256;

/// Lists of connections and watches are long: these are a few hundred thousand.
const ANSWER_TO_WORD_BYTES_MAX: u64 = 64 << 20;

/// How often a connected client resolves its host names.
const REFRESH_INTERVAL: Duration = Duration::from_secs(30);

/// No attempt is worth more, and every clock can carry it.
const TIMEOUT_MAX: Duration = Duration::from_secs(24 * 60 * 60);

/// Connects to servers of one ensemble.
#[derive(Debug)]
pub(crate) struct Dialer {
    hosts: Vec<Host>,
    /// Which address of a name has the first turn: the next one at each attempt. The resolver
    /// often gives all clients the same order, which would bring them all to the same server.
    turn: AtomicUsize,
    /// The target of the newest attempt to open or resume a session.
    dialled: Mutex<Option<(Host, SocketAddr)>>,
    /// An address that has just answered a probe. The next attempt begins with it.
    preferred: Mutex<Option<SocketAddr>>,
    names: Names,
    /// Instead of TCP.
    connector: Option<Arc<dyn Connector>>,
    login: Option<Login>,
    #[cfg(feature = "tls")]
    tls: Option<TlsOptions>,
}

/// Why none of a host's addresses could be connected to.
#[derive(Debug)]
pub(crate) struct Failed {
    /// Of the address with which it got furthest, and of those the first: it says the most.
    pub(crate) error: DialError,
    /// Each of them will fail again until somebody changes something: see [`DialError::is_lasting`].
    pub(crate) is_lasting: bool,
}

impl From<Failed> for DialError {
    fn from(failed: Failed) -> Self {
        failed.error
    }
}

/// A connection, and what the server said on it.
#[derive(Debug)]
pub(crate) struct Dialled {
    pub(crate) stream: Stream,
    pub(crate) response: ConnectResponse,
    pub(crate) address: SocketAddr,
    /// Whether the server lets the client in, as far as it was asked.
    pub(crate) login: Result<(), LoginFault>,
    /// Bytes that were read beyond the response.
    pub(crate) rest: BytesMut,
}

impl Dialer {
    /// By TCP, without TLS.
    pub(crate) fn new(hosts: Vec<Host>, rng: &mut impl Rng) -> Self {
        Self {
            hosts,
            turn: AtomicUsize::new(usize::from(rng.random::<u16>())),
            dialled: Mutex::default(),
            preferred: Mutex::default(),
            names: Names::default(),
            connector: None,
            login: None,
            #[cfg(feature = "tls")]
            tls: None,
        }
    }

    /// By other connections than TCP's.
    #[must_use]
    pub(crate) fn with_connector(mut self, connector: Arc<dyn Connector>) -> Self {
        self.connector = Some(connector);
        self
    }

    /// With a login on every connection.
    #[must_use]
    pub(crate) fn with_login(mut self, login: Login) -> Self {
        self.login = Some(login);
        self
    }

    /// With TLS on every connection.
    #[cfg(feature = "tls")]
    #[must_use]
    pub(crate) fn with_tls(mut self, tls: TlsOptions) -> Self {
        self.tls = Some(tls);
        self
    }

    pub(crate) fn hosts(&self) -> &[Host] {
        &self.hosts
    }

    /// Keeps the addresses of all hosts current, for a reconnection without a name server. Never resolves.
    pub(crate) async fn refresh_names(self: Arc<Self>) {
        loop {
            tokio::time::sleep(REFRESH_INTERVAL).await;
            self.names.refresh(&self.hosts, self.connector.as_ref());
        }
    }

    /// One attempt at one host: resolves, connects, speaks TLS, sends the request, reads the
    /// response and logs in, at all its addresses in turn. `limit` bounds the whole attempt; each address
    /// gets an equal share of what is left, so that one that swallows everything hides no other.
    ///
    /// A response is handed back whatever it grants: an expired session is no error here. The exception is a
    /// remembered address, where only the resumption of the session shows that the server is of the right ensemble.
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
            let opened = self.open(host, address, &progress).await;
            let mut stream = match opened {
                // Later on it is more likely that a server stops.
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
            let exchanged = exchange(&mut stream, frame, address).await;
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

    /// Asks the four-letter word `isro`: does a server that takes writes answer at this host?
    ///
    /// A server that is not serving takes none. Apache ZooKeeper answers the word only where
    /// read-only mode is enabled or `4lw.commands.whitelist` lists it; elsewhere it is
    /// [`DialError::ProbeRefused`], which proves a server but not what it does.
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

    /// Servers without TLS close the connection when TLS begins, and so do servers that stop. The first answer words.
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

    /// Asks four-letter words of one address of the host; each answer ends with its connection.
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

    /// Lets another address begin than at the last attempt.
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
        // Requests are small and wait for their answers. There is no TCP keepalive: the session's
        // pings show a dead peer earlier, and a living one is seen through to its server process.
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

    /// A connection that ended after it was open. With TLS 1.3 a server refuses a client's
    /// certificate only then.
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

/// The step that an attempt at an address is at: known also when it is cut off. Shared and not
/// lent, because a future that borrows from its caller for any lifetime is not known to be `Send`.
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

/// Tries `attempt` at one address after the other. Fails with `None` without addresses.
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

/// TCP may choose, for a connection to this machine, the very port that it goes to, when nobody
/// listens there. The two ends are then one, and would keep the server from coming back.
fn is_connected_to_itself(tcp: &TcpStream) -> bool {
    match (tcp.local_addr(), tcp.peer_addr()) {
        (Ok(local), Ok(peer)) => local == peer,
        _ => false,
    }
}

/// Sends the first frame and reads the first one back.
async fn exchange(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    frame: &[u8],
    address: SocketAddr,
) -> Result<(ConnectResponse, BytesMut), Broken> {
    // A peer that closes may have said why before; so a failed write alone ends nothing.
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

/// Sends `isro` and makes sense of the answer, as soon as there is any to be made.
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

/// Sends a word, and reads to the end. What a server has sent before its connection broke counts, as servers
/// close at once after an answer.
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
    // TLS may hold back what it was given.
    stream.flush().await
}

/// Why there is no answer: TLS has to tell what is behind an I/O error.
enum Broken {
    Known(DialError),
    Io {
        source: io::Error,
        /// The length of the answer until then.
        bytes: usize,
    },
}

impl From<io::Error> for Broken {
    fn from(source: io::Error) -> Self {
        Self::Io { source, bytes: 0 }
    }
}

/// The beginning of an answer to `isro`, classified.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ProbeAnswer {
    ReadWrite,
    NotReadWrite,
    Refused,
    /// The beginning of one of the answers.
    Incomplete,
    Other,
}

impl ProbeAnswer {
    /// The beginnings of all answers that ZooKeeper has: it serves and takes writes; it has no
    /// quorum and serves reads; it serves nothing (said in two ways); the word is not allowed.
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
