//! Sockets for the client and peer ports.
//!
//! [`Network`] is the interface, and [`SystemNetwork`] implements it with TCP. A simulation has its
//! own streams ([`SimulatedStream`]). The types are enums rather than trait objects, so that the
//! abstraction adds no cost to TCP.

#[cfg_attr(not(feature = "tls"), path = "network/without_tls.rs")]
pub mod tls;
pub mod unix;

use std::borrow::Cow;
use std::fmt::{self, Debug};
use std::future::poll_fn;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::fd::AsFd;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::BytesMut;
use futures_util::future::BoxFuture;
use rustix::io::Errno;
use rustix::net::sockopt::set_ipv6_v6only;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpSocket, TcpStream, lookup_host};

use self::tls::{CertificateDer, ClientConfig, PlainClients, ServerConfig, ServerName, TlsSocket};

/// A peer connection is closed when sent bytes stay unacknowledged for this long, which means that
/// the peer or the link to it is down.
const UNACKNOWLEDGED_MAX: Duration = Duration::from_millis(1500);
/// Idle time after which a connection between servers is probed, and the interval of further
/// probes.
const KEEPALIVE: Duration = Duration::from_secs(2);
const KEEPALIVE_PROBES: u32 = 3;

/// The kernel send buffer for one client, sized for the bandwidth-delay product of a distant
/// client. By default the kernel uses up to 4 MB for each client that does not read.
const SEND_BUFFER_BYTES: usize = 256 << 10;

/// Opens sockets.
pub trait Network: Debug + Send + Sync + 'static {
    /// Opens a listening socket.
    fn listen(&self, address: SocketAddr, backlog: u32) -> io::Result<Listener>;

    /// Resolves `host:port`.
    fn resolve<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Vec<SocketAddr>>>;

    /// Connects. Cancel safe.
    fn connect(&self, address: SocketAddr) -> BoxFuture<'_, io::Result<Stream>>;
}

/// Listens on all addresses, including IPv6 if the machine has it.
///
/// # Errors
///
/// The operating system's, for instance if the port is in use, even for only one of IPv4 and IPv6.
pub(crate) fn listen_everywhere(
    network: &dyn Network,
    port: u16,
    backlog: u32,
) -> io::Result<Listener> {
    let all = |ip: IpAddr| network.listen(SocketAddr::new(ip, port), backlog);
    match all(Ipv6Addr::UNSPECIFIED.into()) {
        Err(error) if is_without_ipv6(&error) => all(Ipv4Addr::UNSPECIFIED.into()),
        listening => listening,
    }
}

/// Listens on a configured address. As in Java, 0.0.0.0 includes the IPv6 addresses.
pub(crate) fn listen_at(
    network: &dyn Network,
    address: SocketAddr,
    backlog: u32,
) -> io::Result<Listener> {
    match address.ip() == Ipv4Addr::UNSPECIFIED {
        true => listen_everywhere(network, address.port(), backlog),
        false => network.listen(address, backlog),
    }
}

/// Returns true if the error means that IPv6 is disabled in the kernel or on its interfaces.
fn is_without_ipv6(error: &io::Error) -> bool {
    matches!(
        Errno::from_io_error(error),
        Some(Errno::AFNOSUPPORT | Errno::PROTONOSUPPORT | Errno::ADDRNOTAVAIL)
    )
}

/// The operating system's TCP stack.
#[derive(Clone, Copy, Debug, Default)]
pub struct SystemNetwork;

impl Network for SystemNetwork {
    fn listen(&self, address: SocketAddr, backlog: u32) -> io::Result<Listener> {
        let socket = match address {
            SocketAddr::V4(_) => TcpSocket::new_v4()?,
            SocketAddr::V6(_) => TcpSocket::new_v6()?,
        };
        // A restart must not wait for the previous run's connections to time out.
        socket.set_reuseaddr(true)?;
        if address.ip() == Ipv6Addr::UNSPECIFIED {
            // One socket for IPv4 and IPv6, whatever the system's default is.
            set_ipv6_v6only(&socket, false)?;
        }
        socket.bind(address)?;
        socket.listen(backlog).map(Listener::Tcp)
    }

    fn resolve<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Vec<SocketAddr>>> {
        Box::pin(async move {
            match address.starts_with(unix::PEER_PREFIX) {
                true => Ok(Vec::new()),
                false => Ok(lookup_host(address).await?.collect()),
            }
        })
    }

    fn connect(&self, address: SocketAddr) -> BoxFuture<'_, io::Result<Stream>> {
        Box::pin(async move { Ok(Stream::Tcp(TcpStream::connect(address).await?)) })
    }
}

/// A simulated listening socket.
pub trait SimulatedListener: Send + Sync + 'static {
    /// The local address.
    fn address(&self) -> SocketAddr;

    /// Like `TcpListener::poll_accept`.
    fn poll_accept(
        &self,
        context: &mut Context<'_>,
    ) -> Poll<io::Result<(SimulatedSocket, SocketAddr)>>;
}

/// A simulated connection, which its two halves share. As with TCP, dropping the last handle ends
/// both directions.
pub trait SimulatedStream: Send + Sync + 'static {
    /// Like `AsyncRead::poll_read`.
    fn poll_read(&self, context: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>>;
    /// Like `AsyncWrite::poll_write`.
    fn poll_write(&self, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>>;
    /// Writes as much as fits; [`io::ErrorKind::WouldBlock`] if nothing does.
    fn try_write(&self, bytes: &[u8]) -> io::Result<usize>;
    /// Shuts down the sending direction.
    fn shutdown(&self);
    /// Closes the connection when sent bytes stay unacknowledged for `patience`.
    fn give_up_after(&self, patience: Duration);
}

/// One end of a simulated connection.
pub type SimulatedSocket = Arc<dyn SimulatedStream>;

/// A listening socket.
pub enum Listener {
    Tcp(TcpListener),
    Simulated(Arc<dyn SimulatedListener>),
}

impl Listener {
    /// Accepts a connection, and returns the client's address. Cancel safe.
    ///
    /// # Errors
    ///
    /// The operating system's. The next call may succeed.
    pub async fn accept(&self) -> io::Result<(Stream, SocketAddr)> {
        match self {
            Self::Tcp(listener) => {
                let (stream, peer) = listener.accept().await?;
                // On a socket for both families an IPv4 client has an address like
                // ::ffff:192.0.2.1.
                let peer = SocketAddr::new(peer.ip().to_canonical(), peer.port());
                Ok((Stream::Tcp(stream), peer))
            }
            Self::Simulated(listener) => {
                let (stream, peer) = poll_fn(|context| listener.poll_accept(context)).await?;
                Ok((Stream::Simulated(stream), peer))
            }
        }
    }

    /// The local address, with the port that the system chose for port 0.
    ///
    /// # Errors
    ///
    /// The operating system's.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        match self {
            Self::Tcp(listener) => listener.local_addr(),
            Self::Simulated(listener) => Ok(listener.address()),
        }
    }
}

/// A connection.
pub enum Stream {
    Tcp(TcpStream),
    Tls(Arc<TlsSocket>),
    Simulated(SimulatedSocket),
}

impl Stream {
    /// Sets the socket options for a client connection: no Nagle delay, and a bounded send buffer.
    pub fn prepare_for_client(&self) -> io::Result<()> {
        let stream = match self {
            Self::Tcp(stream) => stream,
            Self::Tls(socket) => socket.tcp(),
            Self::Simulated(_) => return Ok(()),
        };
        let socket = stream.as_fd();
        rustix::net::sockopt::set_socket_send_buffer_size(socket, SEND_BUFFER_BYTES)?;
        match stream.set_nodelay(true) {
            Err(_) if unix::is_unix(socket) => Ok(()),
            result => result,
        }
    }

    /// Sets the options of a connection between servers.
    /// The limit leaves time for a retransmission at this `round_trip`.
    pub(crate) fn prepare_for_peer(&self, round_trip: Duration) -> io::Result<()> {
        use rustix::net::sockopt;

        let unacknowledged_max = UNACKNOWLEDGED_MAX.max(3 * round_trip);
        let stream = match self {
            Self::Tcp(stream) => stream,
            Self::Tls(socket) => socket.tcp(),
            Self::Simulated(stream) => {
                stream.give_up_after(unacknowledged_max);
                return Ok(());
            }
        };
        if unix::is_unix(stream) {
            return Ok(());
        }
        stream.set_nodelay(true)?;
        let socket = stream.as_fd();
        sockopt::set_socket_keepalive(socket, true)?;
        sockopt::set_tcp_keepidle(socket, KEEPALIVE)?;
        sockopt::set_tcp_keepintvl(socket, KEEPALIVE)?;
        sockopt::set_tcp_keepcnt(socket, KEEPALIVE_PROBES)?;
        super::platform::limit_unacknowledged(socket, unacknowledged_max)
    }

    /// Enables TLS on an accepted connection; `plain` decides whether it is mandatory. Simulated
    /// connections are unchanged.
    #[must_use]
    pub fn with_tls(self, config: Arc<ServerConfig>, plain: PlainClients) -> Self {
        match self {
            Self::Tcp(stream) => Self::Tls(Arc::new(TlsSocket::accepted(stream, config, plain))),
            other => other,
        }
    }

    /// Like [`Stream::with_tls`], for ZooKeeper's clients, which need a TLS record for each frame.
    #[must_use]
    pub(crate) fn with_framed_tls(self, config: Arc<ServerConfig>, plain: PlainClients) -> Self {
        match self {
            Self::Tcp(tcp) => Self::Tls(Arc::new(TlsSocket::accepted(tcp, config, plain).framed())),
            other => other,
        }
    }

    /// Performs the TLS handshake on an outgoing connection, and verifies that the server is
    /// `name`.
    ///
    /// # Errors
    ///
    /// As [`TlsSocket::connect`].
    pub async fn connect_tls(
        self,
        config: Arc<ClientConfig>,
        name: ServerName<'static>,
    ) -> io::Result<Self> {
        match self {
            Self::Tcp(stream) => {
                let socket = TlsSocket::connect(stream, config, name).await?;
                Ok(Self::Tls(Arc::new(socket)))
            }
            other => Ok(other),
        }
    }

    /// Splits the connection into its read and write halves.
    pub fn into_split(self) -> (ReadHalf, WriteHalf) {
        match self {
            Self::Tcp(stream) => {
                let (reader, writer) = stream.into_split();
                (ReadHalf::Tcp(reader), WriteHalf::Tcp(writer))
            }
            Self::Tls(socket) => (ReadHalf::Tls(Arc::clone(&socket)), WriteHalf::Tls(socket)),
            Self::Simulated(stream) => (
                ReadHalf::Simulated(Arc::clone(&stream)),
                WriteHalf::Simulated(stream),
            ),
        }
    }
}

/// The receiving side of a connection.
pub enum ReadHalf {
    Tcp(OwnedReadHalf),
    Tls(Arc<TlsSocket>),
    Simulated(SimulatedSocket),
}

/// The sending side of a connection. Dropping it ends that direction.
pub enum WriteHalf {
    Tcp(OwnedWriteHalf),
    Tls(Arc<TlsSocket>),
    Simulated(SimulatedSocket),
}

impl WriteHalf {
    /// Lets the receiver stop reading while it syncs a file. The kernel's limit for unacknowledged bytes also ends a
    /// connection whose receive window stays closed, so the sender has to use a timeout of its own instead.
    pub(crate) fn allow_pauses(&self) -> io::Result<()> {
        self.give_up_after(Duration::from_secs(3600))
    }

    /// Sets how long bytes may stay unacknowledged before the kernel ends the connection.
    pub(crate) fn give_up_after(&self, limit: Duration) -> io::Result<()> {
        let stream = match self {
            Self::Tcp(writer) => writer.as_ref(),
            Self::Tls(socket) => socket.tcp(),
            Self::Simulated(stream) => {
                stream.give_up_after(limit);
                return Ok(());
            }
        };
        match unix::is_unix(stream) {
            true => Ok(()),
            false => super::platform::limit_unacknowledged(stream.as_fd(), limit),
        }
    }

    /// Sends as much as possible without waiting.
    ///
    /// # Errors
    ///
    /// [`io::ErrorKind::WouldBlock`] if nothing can be sent; otherwise the connection has ended.
    pub fn try_write(&self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            Self::Tcp(writer) => writer.try_write(bytes),
            Self::Tls(socket) => socket.try_write(bytes),
            Self::Simulated(stream) => stream.try_write(bytes),
        }
    }
}

/// Shuts down the sending direction, like TCP's write half.
impl Drop for WriteHalf {
    fn drop(&mut self) {
        match self {
            Self::Tcp(_) => {}
            Self::Tls(socket) => socket.shutdown(),
            Self::Simulated(stream) => stream.shutdown(),
        }
    }
}

impl AsyncRead for ReadHalf {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Tcp(reader) => Pin::new(reader).poll_read(context, into),
            Self::Tls(socket) => socket.poll_read(context, into),
            Self::Simulated(stream) => stream.poll_read(context, into),
        }
    }
}

impl AsyncWrite for WriteHalf {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Self::Tcp(writer) => Pin::new(writer).poll_write(context, bytes),
            Self::Tls(socket) => socket.poll_write(context, bytes),
            Self::Simulated(stream) => stream.poll_write(context, bytes),
        }
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Self::Tcp(writer) => Pin::new(writer).poll_write_vectored(context, slices),
            Self::Tls(socket) => socket.poll_write(context, &leading_bytes(slices)),
            Self::Simulated(stream) => stream.poll_write(context, &leading_bytes(slices)),
        }
    }

    fn is_write_vectored(&self) -> bool {
        matches!(self, Self::Tcp(_))
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Tcp(writer) => Pin::new(writer).poll_flush(context),
            Self::Tls(socket) => socket.poll_flush(context),
            Self::Simulated(_) => Poll::Ready(Ok(())),
        }
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Tcp(writer) => Pin::new(writer).poll_shutdown(context),
            Self::Tls(socket) => {
                socket.shutdown();
                Poll::Ready(Ok(()))
            }
            Self::Simulated(stream) => {
                stream.shutdown();
                Poll::Ready(Ok(()))
            }
        }
    }
}

/// The first slice if it fills a TLS record, or else a copy of the first slices, so that small ones share a record.
fn leading_bytes<'a>(slices: &'a [io::IoSlice<'_>]) -> Cow<'a, [u8]> {
    const RECORD_BYTES: usize = 16 << 10;
    if let Some(first) = slices.first().filter(|first| first.len() >= RECORD_BYTES) {
        return Cow::Borrowed(first);
    }
    let mut bytes = Vec::new();
    for slice in slices {
        bytes.extend_from_slice(&slice[..slice.len().min(RECORD_BYTES - bytes.len())]);
    }
    Cow::Owned(bytes)
}

impl ReadHalf {
    /// Appends received bytes to `into`. On plain TCP, `room` bytes are reserved only once data is
    /// available, and an empty buffer is freed while waiting, because most connections of a large
    /// server are idle.
    ///
    /// Cancel safe.
    ///
    /// # Errors
    ///
    /// The connection has ended.
    pub async fn receive(&mut self, into: &mut BytesMut, room: usize) -> io::Result<usize> {
        poll_fn(|context| {
            if let Self::Tcp(reader) = self
                && reader.as_ref().poll_read_ready(context)?.is_pending()
            {
                if into.is_empty() {
                    *into = BytesMut::new();
                }
                return Poll::Pending;
            }
            into.reserve(room);
            pin!(self.read_buf(into)).poll(context)
        })
        .await
    }

    /// The certificate that the client or peer presented. The TLS handshake is complete once any
    /// data has been read.
    pub fn peer_certificate(&self) -> Option<CertificateDer<'static>> {
        match self {
            Self::Tls(socket) => socket.peer_certificate(),
            _ => None,
        }
    }

    /// Returns true if the connection is encrypted. An accepted connection reports false until its
    /// first byte arrives.
    pub fn is_encrypted(&self) -> bool {
        matches!(self, Self::Tls(socket) if socket.is_encrypted())
    }
}

macro_rules! opaque {
    ($($name:ident),*) => {$(
        impl fmt::Debug for $name {
            fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
                match self {
                    Self::Tcp(socket) => socket.fmt(formatter),
                    Self::Tls(_) => formatter.write_str("Tls"),
                    Self::Simulated(_) => formatter.write_str("Simulated"),
                }
            }
        }
    )*};
}

opaque!(Stream, ReadHalf, WriteHalf);

impl Debug for Listener {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Tcp(listener) => listener.fmt(formatter),
            Self::Simulated(_) => formatter.write_str("Simulated"),
        }
    }
}

/// The host part of a `host:port`.
pub(crate) fn host_of(address: &str) -> &str {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    let host = host.strip_prefix(unix::PEER_PREFIX).unwrap_or(host);
    host.trim_matches(['[', ']'])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn host_of_strips_the_port_and_brackets() {
        assert_eq!(host_of("zk1:2888"), "zk1");
        assert_eq!(host_of("[::1]:2888"), "::1");
        assert_eq!(host_of("192.0.2.1:2888"), "192.0.2.1");
    }

    #[test]
    fn small_slices_are_gathered_up_to_one_record() {
        let large = vec![7; 100_000];
        let slices = [&[][..], &[1, 2], &large, &[3]].map(io::IoSlice::new);
        assert_eq!(*leading_bytes(&slices[..2]), [1, 2]);
        assert_eq!(
            *leading_bytes(&slices),
            [&[1, 2], &large[..(16 << 10) - 2]].concat()
        );
        assert_eq!(*leading_bytes(&slices[2..]), large);
        assert!(leading_bytes(&[]).is_empty());
    }

    /// TCP on a machine whose kernel has no IPv6.
    #[derive(Debug)]
    struct WithoutIpv6;

    impl Network for WithoutIpv6 {
        fn listen(&self, address: SocketAddr, backlog: u32) -> io::Result<Listener> {
            match address {
                SocketAddr::V4(_) => SystemNetwork.listen(address, backlog),
                SocketAddr::V6(_) => Err(Errno::AFNOSUPPORT.into()),
            }
        }

        fn resolve<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Vec<SocketAddr>>> {
            SystemNetwork.resolve(address)
        }

        fn connect(&self, address: SocketAddr) -> BoxFuture<'_, io::Result<Stream>> {
            SystemNetwork.connect(address)
        }
    }

    /// The client's address as the listener sees it when it connects to `ip`; `None` if the machine
    /// has no such address.
    async fn seen(listener: &Listener, ip: IpAddr) -> Option<IpAddr> {
        let port = listener.local_addr().unwrap().port();
        let _client = TcpStream::connect((ip, port)).await.ok()?;
        Some(listener.accept().await.unwrap().1.ip())
    }

    #[tokio::test]
    async fn ipv4_and_ipv6_clients_have_canonical_addresses() {
        let listener = listen_everywhere(&SystemNetwork, 0, 8).unwrap();
        let (v4, v6) = (Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into());
        assert_eq!(seen(&listener, v4).await, Some(v4));
        let has_ipv6 = std::net::TcpListener::bind((v6, 0)).is_ok();
        assert_eq!(seen(&listener, v6).await, has_ipv6.then_some(v6));
    }

    #[tokio::test]
    async fn a_machine_without_ipv6_serves_ipv4() {
        let listener = listen_everywhere(&WithoutIpv6, 0, 8).unwrap();
        assert!(listener.local_addr().unwrap().is_ipv4());
        let v4 = Ipv4Addr::LOCALHOST.into();
        assert_eq!(seen(&listener, v4).await, Some(v4));
    }

    #[tokio::test]
    async fn listen_everywhere_fails_if_the_ipv4_port_is_in_use() {
        let taken = std::net::TcpListener::bind((Ipv4Addr::UNSPECIFIED, 0)).unwrap();
        let port = taken.local_addr().unwrap().port();
        let error = listen_everywhere(&SystemNetwork, port, 8).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::AddrInUse);
    }
}
