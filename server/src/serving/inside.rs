//! The queue of client connections from within this process.
//!
//! They are served like all others, whichever ports are open and whatever those require. The caller has authenticated them.

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpStream};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;

use quorate_protocol::Id;
use tokio::sync::{Mutex, mpsc};

use crate::system::network::Stream;

/// Connections that wait to be served.
const WAITING_MAX: usize = 64;

/// The peer of a session that the server opens for an operator's command. No client has this address, and no limit on
/// connections applies to it.
pub(crate) const OWN_ADDRESS: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::UNSPECIFIED), 0);

/// A connection, whom it is for, and who that is.
type Arrival = (Stream, SocketAddr, Vec<Id>);

/// The in-process connections that wait to be served.
#[derive(Debug)]
pub struct Inside {
    sender: mpsc::Sender<Arrival>,
    receiver: Mutex<mpsc::Receiver<Arrival>>,
}

impl Default for Inside {
    fn default() -> Self {
        let (sender, receiver) = mpsc::channel(WAITING_MAX);
        let receiver = Mutex::new(receiver);
        Self { sender, receiver }
    }
}

impl Inside {
    /// A connection that counts as one from `peer`, with these identities.
    ///
    /// # Errors
    ///
    /// There are no descriptors left, or too many wait.
    pub fn connect(
        &self,
        peer: SocketAddr,
        identities: Vec<Id>,
    ) -> io::Result<tokio::net::UnixStream> {
        let (client, server) = UnixStream::pair()?;
        client.set_nonblocking(true)?;
        server.set_nonblocking(true)?;
        // To read, write and end it takes the same calls as for TCP, so no request pays for a further kind of stream.
        let server = tokio::net::TcpStream::from_std(TcpStream::from(OwnedFd::from(server)))?;
        let sent = self
            .sender
            .try_send((Stream::Tcp(server), peer, identities));
        sent.map_err(|_| io::ErrorKind::ConnectionRefused)?;
        tokio::net::UnixStream::from_std(client)
    }

    /// Cancel safe.
    pub(crate) async fn accept(&self) -> Option<Arrival> {
        self.receiver.lock().await.recv().await
    }
}
