//! Unix sockets, which etcd's flags can name in place of a host and a port.
//!
//! A connection is a [`Stream::Tcp`]: reading, writing and TLS use the same system calls for both families, and the released
//! enums cannot take another variant. The other side always appears as 127.0.0.1:0.

use std::fs;
use std::io::{self, ErrorKind};
use std::net::{Ipv4Addr, SocketAddr};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::FileTypeExt as _;
use std::path::{Path, PathBuf};

use rustix::net::{AddressFamily, getsockname};
use tokio::net::{TcpStream, UnixListener, UnixStream};

use super::{Listener, Stream};

/// Begins the host of a peer on a Unix socket. The address `unix/NAME:PORT` is the file `NAME:PORT` in the working directory.
pub const PEER_PREFIX: &str = "unix/";

/// Returns the socket file of a peer's `host:port`, or `None` for a TCP address.
pub(crate) fn peer_socket(address: &str) -> Option<&Path> {
    let file = address.strip_prefix(PEER_PREFIX);
    // A reconfig must not direct a server to sockets elsewhere.
    file.filter(|file| !file.contains('/')).map(Path::new)
}

/// A listening socket of either family.
#[derive(Debug)]
#[non_exhaustive]
pub enum Acceptor {
    Network(Listener),
    /// The file is removed when this is dropped.
    Unix(UnixListener, PathBuf),
}

impl Acceptor {
    /// Listens at `path`. Replaces a socket that a killed process has left, but no other file.
    ///
    /// # Errors
    ///
    /// The operating system's, for instance if another process listens there.
    pub fn unix(path: &Path) -> io::Result<Self> {
        let is_socket = fs::symlink_metadata(path).is_ok_and(|it| it.file_type().is_socket());
        let is_refused = |error: io::Error| error.kind() == ErrorKind::ConnectionRefused;
        if is_socket && std::os::unix::net::UnixStream::connect(path).is_err_and(is_refused) {
            fs::remove_file(path)?;
        }
        Ok(Self::Unix(UnixListener::bind(path)?, path.to_owned()))
    }

    /// Accepts a connection, and returns the client's address. Cancel safe.
    ///
    /// # Errors
    ///
    /// As [`Listener::accept`].
    pub async fn accept(&self) -> io::Result<(Stream, SocketAddr)> {
        match self {
            Self::Network(listener) => listener.accept().await,
            Self::Unix(listener, _) => {
                let (stream, _) = listener.accept().await?;
                Ok((as_stream(stream)?, (Ipv4Addr::LOCALHOST, 0).into()))
            }
        }
    }
}

impl Drop for Acceptor {
    fn drop(&mut self) {
        if let Self::Unix(_, path) = self {
            // The next start replaces a file that remains.
            let _ = fs::remove_file(path);
        }
    }
}

pub(crate) async fn connect(path: &Path) -> io::Result<Stream> {
    as_stream(UnixStream::connect(path).await?)
}

fn as_stream(stream: UnixStream) -> io::Result<Stream> {
    let socket = OwnedFd::from(stream.into_std()?);
    TcpStream::from_std(socket.into()).map(Stream::Tcp)
}

/// Returns true for a connection from this module, which has no TCP options.
pub(super) fn is_unix(socket: impl AsFd) -> bool {
    getsockname(socket).is_ok_and(|address| address.address_family() == AddressFamily::UNIX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_an_abandoned_socket_is_replaced() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("socket");
        drop(std::os::unix::net::UnixListener::bind(&path).unwrap());
        let listening = Acceptor::unix(&path).unwrap();
        let error = Acceptor::unix(&path).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::AddrInUse);
        connect(&path)
            .await
            .unwrap()
            .prepare_for_peer(std::time::Duration::ZERO)
            .unwrap();
        drop(listening);
        assert!(!path.exists());

        fs::write(&path, "data").unwrap();
        Acceptor::unix(&path).unwrap_err();
        assert_eq!(fs::read_to_string(&path).unwrap(), "data");
    }

    #[test]
    fn a_peer_socket_is_in_the_working_directory() {
        assert_eq!(peer_socket("unix/a:1"), Some(Path::new("a:1")));
        assert_eq!(peer_socket("unix/../a:1"), None);
        assert_eq!(peer_socket("unix:1"), None);
    }
}
