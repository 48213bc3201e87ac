//! A port that is reserved for as long as the ensemble lives, also while no server listens on it.
//!
//! A socket that is bound and never listens keeps the port from everybody who asks the system for a
//! free one, while a server that names it, with `SO_REUSEADDR` as ours do, may listen on it. So a
//! server finds its port again after a restart, its peers are refused while it is down, and ensembles
//! of many processes do not meet.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};

use tokio::net::{TcpListener, TcpSocket};

/// Connections waiting to be accepted: more than one test opens at once.
const BACKLOG: u32 = 1024;

/// A reserved loopback port.
#[derive(Debug)]
pub struct Port {
    address: SocketAddr,
    _holds: TcpSocket,
}

impl Port {
    /// Reserves a free port.
    ///
    /// # Errors
    ///
    /// The operating system's.
    pub fn reserve() -> io::Result<Self> {
        Self::reserve_number(0)
    }

    /// Reserves a given port, or a free one for 0.
    ///
    /// # Errors
    ///
    /// The operating system's, for example if a socket is listening there.
    pub fn reserve_number(number: u16) -> io::Result<Self> {
        // On macOS and the BSDs, `SO_REUSEADDR` lets two sockets share a port only if their addresses differ.
        let held = match cfg!(target_os = "linux") {
            true => Ipv4Addr::LOCALHOST,
            false => Ipv4Addr::UNSPECIFIED,
        };
        let socket = bind(SocketAddr::from((held, number)))?;
        Ok(Self {
            address: (Ipv4Addr::LOCALHOST, socket.local_addr()?.port()).into(),
            _holds: socket,
        })
    }

    /// Returns the address at which a server may listen.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Begins to listen. Needs the runtime that is to accept.
    pub(crate) fn listen(&self) -> io::Result<TcpListener> {
        bind(self.address)?.listen(BACKLOG)
    }
}

fn bind(address: SocketAddr) -> io::Result<TcpSocket> {
    let socket = TcpSocket::new_v4()?;
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    Ok(socket)
}
