//! Client sockets: opening, accepting and closing them.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::config::Config;
use crate::security::tls::Credentials;
use crate::system::excess::log_failed_accept;
use crate::system::network::tls::PlainClients;
use crate::system::network::{Listener, Network, ReadHalf, Stream, WriteHalf, listen_at};

/// The default listen backlog. ZooKeeper's 50 slows down a reconnect storm of thousands of clients.
const BACKLOG_DEFAULT: u32 = 1024;

/// How long accepting pauses when the process has run out of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// Time and byte limits for draining a connection that is being closed. Closing a socket with
/// unread input sends a reset, which can discard responses that the client has not read yet.
const LINGER: Duration = Duration::from_secs(1);
const LINGER_BYTES: usize = 4 * 1024 * 1024;
const LINGER_READ_BYTES: usize = 64 * 1024;

/// Opens a client port. As in Java, 0.0.0.0 includes the IPv6 addresses.
pub fn bind(network: &dyn Network, config: &Config, address: SocketAddr) -> io::Result<Listener> {
    let backlog = config.client_listen_backlog;
    let backlog = backlog.map_or(BACKLOG_DEFAULT, Into::into);
    listen_at(network, address, backlog)
}

/// The client listeners: plaintext, TLS, or both.
#[derive(Debug)]
pub(crate) struct ClientSockets {
    plain: Option<Listener>,
    secure: Option<Listener>,
    credentials: Option<Arc<Credentials>>,
    /// Clients may speak TLS on the plain port as well.
    is_unified: bool,
}

impl ClientSockets {
    /// Opens the configured ports. The error names the address that could not be bound.
    pub(crate) fn new(
        network: &dyn Network,
        config: &Config,
        credentials: Option<Arc<Credentials>>,
    ) -> Result<Self, (SocketAddr, io::Error)> {
        let open = |address: SocketAddr| {
            let listener = bind(network, config, address);
            listener.map_err(|error| (address, error))
        };
        let has_plain = !config.tls.secure_clients_only;
        Ok(Self {
            plain: has_plain.then(|| open(config.client_address)).transpose()?,
            secure: config.tls.secure_client_address.map(open).transpose()?,
            credentials,
            is_unified: config.tls.client_port_unification,
        })
    }

    /// No sockets, for a server whose ZooKeeper port is off.
    pub(crate) fn none() -> Self {
        Self {
            plain: None,
            secure: None,
            credentials: None,
            is_unified: false,
        }
    }

    /// One socket without TLS.
    #[cfg(test)]
    pub(super) fn plain(listener: Listener) -> Self {
        Self {
            plain: Some(listener),
            ..Self::none()
        }
    }

    /// Returns the address of the plaintext port, or of the TLS port if there is no plaintext port.
    ///
    /// # Errors
    ///
    /// Fails if no port is open, or if the operating system cannot report the address.
    pub(crate) fn address(&self) -> io::Result<SocketAddr> {
        match self.plain.as_ref().or(self.secure.as_ref()) {
            Some(listener) => listener.local_addr(),
            None => Err(io::ErrorKind::NotConnected.into()),
        }
    }

    /// Returns the address of the dedicated TLS port, if there is one.
    pub(crate) fn secure_address(&self) -> Option<SocketAddr> {
        self.secure.as_ref()?.local_addr().ok()
    }

    /// Replaces the plaintext listener.
    pub(super) fn move_plain(&mut self, to: Listener) {
        self.plain = Some(to);
    }

    /// Waits for the next connection. Cancel safe.
    pub(super) async fn accept(&self) -> NewConnection {
        loop {
            let accepted = tokio::select! {
                accepted = accept_on(self.plain.as_ref()) => {
                    accepted.map(|(stream, peer)| (self.maybe_tls(stream), peer))
                }
                accepted = accept_on(self.secure.as_ref()) => {
                    accepted.map(|(stream, peer)| (self.tls(stream, PlainClients::Refused), peer))
                }
            };
            match accepted {
                Ok((stream, peer)) => return NewConnection::new(stream, peer),
                Err(error) => {
                    log_failed_accept("client", &error);
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                }
            }
        }
    }

    fn maybe_tls(&self, stream: Stream) -> Stream {
        match self.is_unified {
            true => self.tls(stream, PlainClients::Served),
            false => stream,
        }
    }

    fn tls(&self, stream: Stream, plain: PlainClients) -> Stream {
        match &self.credentials {
            Some(credentials) => stream.with_framed_tls(credentials.acceptor(), plain),
            None => stream,
        }
    }
}

async fn accept_on(listener: Option<&Listener>) -> io::Result<(Stream, SocketAddr)> {
    match listener {
        Some(listener) => listener.accept().await,
        None => std::future::pending().await,
    }
}

/// An accepted connection, with the bytes read from it so far.
pub(super) struct NewConnection {
    pub(super) reader: ReadHalf,
    pub(super) writer: WriteHalf,
    pub(super) peer: SocketAddr,
    pub(super) input: BytesMut,
}

impl NewConnection {
    pub(super) fn new(socket: Stream, peer: SocketAddr) -> Self {
        if let Err(error) = socket.prepare_for_client() {
            tracing::debug!(%peer, %error, "cannot set all socket options on a client connection");
        }
        let (reader, writer) = socket.into_split();
        Self {
            reader,
            writer,
            peer,
            input: BytesMut::new(),
        }
    }
}

/// Shuts down the sending side and briefly drains input, so that the client receives everything
/// that was sent.
pub(super) async fn linger(reader: &mut ReadHalf, writer: &mut WriteHalf) {
    if writer.shutdown().await.is_err() {
        return;
    }
    let drain = async {
        let mut drained = 0;
        let mut scratch = BytesMut::with_capacity(LINGER_READ_BYTES);
        while drained < LINGER_BYTES {
            scratch.clear();
            match reader.read_buf(&mut scratch).await {
                Ok(bytes) if bytes > 0 => drained += bytes,
                _ => return,
            }
        }
    };
    // Close the socket whether the client has closed its side or a limit was reached.
    let _ = tokio::time::timeout(LINGER, drain).await;
}
