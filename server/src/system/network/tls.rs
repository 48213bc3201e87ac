//! TLS over a TCP connection, shared by the read and write halves.
//!
//! On the server side, the first reads drive the handshake. Connection handlers therefore need no
//! separate step for it, and the timeout for the client's first message covers it. A socket can
//! also detect from the first byte whether the client uses TLS at all.

use std::fmt;
use std::io::{self, BufRead as _, Read, Write};
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};

use parking_lot::Mutex;
use rustix::net::Shutdown;
use tokio::io::ReadBuf;
use tokio::net::TcpStream;
pub use tokio_rustls::rustls::ClientConfig;
pub(crate) use tokio_rustls::rustls::ServerConfig;
pub use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName};
use tokio_rustls::rustls::{
    self, AlertDescription, ClientConnection, Connection, ServerConnection,
};

/// The first byte of a TLS handshake. As the first byte of a frame's length it would announce 369 MB.
const HANDSHAKE: u8 = 0x16;

/// How a port treats clients that do not use TLS.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PlainClients {
    Served,
    Refused,
}

/// A TCP connection that may use TLS.
pub struct TlsSocket {
    tcp: TcpStream,
    state: Mutex<State>,
    is_framed: bool,
}

enum State {
    /// No byte has arrived yet.
    Undecided(Arc<ServerConfig>, PlainClients),
    Plain,
    Encrypted(Box<Session>),
}

struct Session {
    tls: Connection,
    /// Bytes of the last write that were encrypted but not yet fully handed to the kernel.
    unreported: usize,
    /// On a framed connection, the bytes of the current frame that are not encrypted yet.
    frame_left: usize,
}

impl fmt::Debug for TlsSocket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TlsSocket").finish_non_exhaustive()
    }
}

impl TlsSocket {
    /// Wraps the server side of an accepted connection.
    pub fn accepted(tcp: TcpStream, config: Arc<ServerConfig>, plain: PlainClients) -> Self {
        Self {
            tcp,
            state: Mutex::new(State::Undecided(config, plain)),
            is_framed: false,
        }
    }

    /// Ends a TLS record with each length-prefixed frame that is written, as ZooKeeper does.
    ///
    /// kazoo and the C client read one frame each time their socket is readable. A second frame in the same record would stay
    /// in their TLS library until more bytes arrive. Several records still share one system call.
    #[must_use]
    pub(super) fn framed(mut self) -> Self {
        self.is_framed = true;
        self
    }

    /// Wraps the client side of a connection. Resolves when the client's part of the handshake is
    /// complete.
    ///
    /// # Errors
    ///
    /// The connection was lost, or one side does not accept the other.
    pub async fn connect(
        tcp: TcpStream,
        config: Arc<ClientConfig>,
        name: ServerName<'static>,
    ) -> io::Result<Self> {
        let tls = ClientConnection::new(config, name).map_err(refused)?;
        let socket = Self {
            tcp,
            state: Mutex::new(State::Encrypted(Box::new(Session::new(tls.into())))),
            is_framed: false,
        };
        std::future::poll_fn(|context| match &mut *socket.state.lock() {
            State::Encrypted(session) => session.poll_handshake(&socket.tcp, context),
            _ => Poll::Ready(Ok(())),
        })
        .await?;
        Ok(socket)
    }

    /// The underlying TCP stream.
    pub fn tcp(&self) -> &TcpStream {
        &self.tcp
    }

    /// The remote side's certificate; `None` before the handshake is complete.
    pub fn peer_certificate(&self) -> Option<CertificateDer<'static>> {
        match &*self.state.lock() {
            State::Encrypted(session) => session.tls.peer_certificates()?.first().cloned(),
            _ => None,
        }
    }

    /// Returns true if the remote side is known to use TLS.
    pub fn is_encrypted(&self) -> bool {
        matches!(&*self.state.lock(), State::Encrypted(_))
    }

    /// Like `AsyncRead::poll_read`.
    pub fn poll_read(
        &self,
        context: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let mut state = self.state.lock();
        loop {
            match &mut *state {
                State::Undecided(config, plain) => {
                    let (config, plain) = (Arc::clone(config), *plain);
                    let Some(first) = ready!(self.poll_first(context))? else {
                        return Poll::Ready(Ok(()));
                    };
                    *state = match (first, plain) {
                        (HANDSHAKE, _) => {
                            let tls = ServerConnection::new(config).map_err(refused)?;
                            State::Encrypted(Box::new(Session::new(tls.into())))
                        }
                        (_, PlainClients::Served) => State::Plain,
                        (_, PlainClients::Refused) => {
                            return Poll::Ready(Err(refused("the remote side is not using TLS")));
                        }
                    };
                }
                State::Plain => {
                    ready!(self.tcp.poll_read_ready(context))?;
                    match self.tcp.try_read(into.initialize_unfilled()) {
                        Ok(bytes) => {
                            into.advance(bytes);
                            return Poll::Ready(Ok(()));
                        }
                        Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                        Err(error) => return Poll::Ready(Err(error)),
                    }
                }
                State::Encrypted(session) => return session.poll_read(&self.tcp, context, into),
            }
        }
    }

    /// Peeks at the first byte. Returns `None` if the client has closed the connection.
    fn poll_first(&self, context: &mut Context<'_>) -> Poll<io::Result<Option<u8>>> {
        let mut first = [0];
        let mut into = ReadBuf::new(&mut first);
        let bytes = ready!(self.tcp.poll_peek(context, &mut into))?;
        Poll::Ready(Ok((bytes > 0).then_some(first[0])))
    }

    /// Like `AsyncWrite::poll_write`, except that after [`Poll::Pending`] the caller must pass the
    /// same bytes again, optionally followed by more. Those bytes are already encrypted, but count
    /// as written only once the kernel has accepted them, so that a slow reader is detected just as
    /// without TLS.
    pub fn poll_write(&self, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        match &mut *self.state.lock() {
            State::Undecided(..) => Poll::Ready(Err(io::ErrorKind::NotConnected.into())),
            State::Plain => loop {
                ready!(self.tcp.poll_write_ready(context))?;
                match self.tcp.try_write(bytes) {
                    Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                    written => return Poll::Ready(written),
                }
            },
            State::Encrypted(session) => {
                session.poll_write(&self.tcp, context, bytes, self.is_framed)
            }
        }
    }

    /// Writes as much as fits; [`io::ErrorKind::WouldBlock`] if nothing does. In that case the
    /// caller must pass the same bytes again, as with [`Self::poll_write`].
    pub fn try_write(&self, bytes: &[u8]) -> io::Result<usize> {
        // On `WouldBlock`, the caller waits with `poll_write`, which registers a real waker.
        let mut context = Context::from_waker(Waker::noop());
        match self.poll_write(&mut context, bytes) {
            Poll::Ready(written) => written,
            Poll::Pending => Err(io::ErrorKind::WouldBlock.into()),
        }
    }

    /// Flushes encrypted output. Data is pending only after a blocked write that was not retried.
    pub fn poll_flush(&self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut *self.state.lock() {
            State::Encrypted(session) => session.poll_flush(&self.tcp, context),
            _ => Poll::Ready(Ok(())),
        }
    }

    /// Shuts down the sending direction.
    pub fn shutdown(&self) {
        if let State::Encrypted(session) = &mut *self.state.lock() {
            session.tls.send_close_notify();
            session.try_flush(&self.tcp);
        }
        // The remote side may have closed the connection already.
        let _ = rustix::net::shutdown(&self.tcp, Shutdown::Write);
    }
}

impl Session {
    fn new(tls: Connection) -> Self {
        Self {
            tls,
            unreported: 0,
            frame_left: 0,
        }
    }

    fn poll_handshake(
        &mut self,
        tcp: &TcpStream,
        context: &mut Context<'_>,
    ) -> Poll<io::Result<()>> {
        loop {
            ready!(self.poll_flush(tcp, context))?;
            if !self.tls.is_handshaking() {
                return Poll::Ready(Ok(()));
            }
            if ready!(self.poll_receive(tcp, context))? == 0 {
                return Poll::Ready(Err(io::ErrorKind::UnexpectedEof.into()));
            }
        }
    }

    fn poll_read(
        &mut self,
        tcp: &TcpStream,
        context: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        loop {
            if self.take_plaintext(into)? {
                return Poll::Ready(Ok(()));
            }
            // Only the handshake must flush before more can arrive. Records that TLS generates
            // later go out with the next write, whose waker must not be replaced here.
            match self.tls.is_handshaking() {
                true => ready!(self.poll_flush(tcp, context))?,
                false => self.try_flush(tcp),
            }
            if ready!(self.poll_receive(tcp, context))? == 0 {
                return Poll::Ready(Ok(()));
            }
        }
    }

    /// Copies decrypted bytes. Returns true if that completes the read, with data or at the end of
    /// the stream.
    fn take_plaintext(&mut self, into: &mut ReadBuf<'_>) -> io::Result<bool> {
        let before = into.filled().len();
        let mut reader = self.tls.reader();
        while into.remaining() > 0 {
            let bytes = match reader.fill_buf() {
                Ok([]) => return Ok(true),
                Ok(chunk) => {
                    let bytes = chunk.len().min(into.remaining());
                    into.put_slice(&chunk[..bytes]);
                    bytes
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
                // Many clients close without `close_notify`. Frame lengths still reveal truncation.
                Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(true),
                Err(error) => return Err(error),
            };
            reader.consume(bytes);
        }
        Ok(into.filled().len() > before)
    }

    /// Reads from the socket and decrypts. Returns the number of bytes read, or 0 at the end of the
    /// stream.
    fn poll_receive(
        &mut self,
        tcp: &TcpStream,
        context: &mut Context<'_>,
    ) -> Poll<io::Result<usize>> {
        loop {
            ready!(tcp.poll_read_ready(context))?;
            match self.tls.read_tls(&mut Socket(tcp)) {
                Ok(bytes) => {
                    if let Err(error) = self.tls.process_new_packets() {
                        // Send the alert, so that the remote side learns the reason.
                        self.try_flush(tcp);
                        return Poll::Ready(Err(disagreement(error)));
                    }
                    return Poll::Ready(Ok(bytes));
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                Err(error) => return Poll::Ready(Err(error)),
            }
        }
    }

    fn poll_write(
        &mut self,
        tcp: &TcpStream,
        context: &mut Context<'_>,
        bytes: &[u8],
        is_framed: bool,
    ) -> Poll<io::Result<usize>> {
        if self.unreported == 0 {
            ready!(self.poll_flush(tcp, context))?;
            self.unreported = match is_framed {
                true => self.encrypt_frames(bytes)?,
                false => self.tls.writer().write(bytes)?,
            };
        }
        ready!(self.poll_flush(tcp, context))?;
        Poll::Ready(Ok(std::mem::take(&mut self.unreported)))
    }

    /// Encrypts each frame separately, until the library's buffer is full. Returns the number of bytes taken.
    fn encrypt_frames(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let mut rest = bytes;
        while !rest.is_empty() {
            if self.frame_left == 0 {
                // The response to a four-letter word has no length, and counts as one long frame.
                self.frame_left = rest.first_chunk().map_or(rest.len(), |length: &[u8; 4]| {
                    (u32::from_be_bytes(*length) as usize).saturating_add(length.len())
                });
            }
            let offered = self.frame_left.min(rest.len());
            let taken = self.tls.writer().write(&rest[..offered])?;
            self.frame_left -= taken;
            rest = &rest[taken..];
            if taken < offered {
                break;
            }
        }
        Ok(bytes.len() - rest.len())
    }

    fn poll_flush(&mut self, tcp: &TcpStream, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        while self.tls.wants_write() {
            match self.tls.write_tls(&mut Socket(tcp)) {
                Ok(_) => {}
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    ready!(tcp.poll_write_ready(context))?;
                }
                Err(error) => return Poll::Ready(Err(error)),
            }
        }
        Poll::Ready(Ok(()))
    }

    /// Sends as much as possible without waiting.
    fn try_flush(&mut self, tcp: &TcpStream) {
        while self.tls.wants_write() {
            if self.tls.write_tls(&mut Socket(tcp)).is_err() {
                return;
            }
        }
    }
}

/// Adapts the TCP stream to the non-blocking `Read` and `Write` calls of rustls.
struct Socket<'a>(&'a TcpStream);

impl Read for Socket<'_> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        self.0.try_read(into)
    }
}

impl Write for Socket<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.try_write(bytes)
    }

    fn write_vectored(&mut self, slices: &[io::IoSlice<'_>]) -> io::Result<usize> {
        self.0.try_write_vectored(slices)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// An error for a TLS rejection by either side: see [`is_refusal`].
fn refused(reason: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, reason)
}

#[derive(Debug, thiserror::Error)]
#[error("the remote side rejected this server's certificate ({0:?}): see its log for the reason")]
struct CertificateRejected(AlertDescription);

/// Returns true if the remote side has rejected this side's certificate, or the lack of one.
pub fn is_certificate_rejected(error: &io::Error) -> bool {
    let cause = error.get_ref();
    cause
        .and_then(|it| it.downcast_ref::<CertificateRejected>())
        .is_some()
}

/// Like [`refused`], for an error from rustls.
fn disagreement(error: rustls::Error) -> io::Error {
    match error {
        // Java sends no certificate if the server does not list the CA that issued it.
        rustls::Error::NoCertificatesPresented => refused(
            "the remote side presented no certificate: it has none, or none issued by a CA in the trust store",
        ),
        rustls::Error::AlertReceived(alert) if is_about_certificate(alert) => {
            refused(CertificateRejected(alert))
        }
        error => match quorate_certificates::take(&error) {
            Some(refusal) => refused(refusal),
            None => refused(error),
        },
    }
}

fn is_about_certificate(alert: AlertDescription) -> bool {
    use AlertDescription as Alert;

    matches!(
        alert,
        Alert::BadCertificate
            | Alert::CertificateRequired
            | Alert::UnsupportedCertificate
            | Alert::CertificateRevoked
            | Alert::CertificateExpired
            | Alert::CertificateUnknown
            | Alert::UnknownCA
    )
}

/// Returns true if a connection failed because of a TLS rejection rather than a network failure.
pub fn is_refusal(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::InvalidData
}

#[cfg(test)]
mod tests;
