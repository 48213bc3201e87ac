//! In place of `tls` where the server is built without it: no connection is encrypted.

use std::borrow::Cow;
use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::task::{Context, Poll};

use tokio::io::ReadBuf;
use tokio::net::TcpStream;

pub type CertificateDer<'a> = Cow<'a, [u8]>;
pub type ServerName<'a> = Cow<'a, str>;
pub type ServerConfig = Infallible;
pub type ClientConfig = Infallible;

/// What a port does with clients that do not speak TLS.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PlainClients {
    Served,
    Refused,
}

/// There is none.
#[derive(Debug)]
pub struct TlsSocket(Infallible);

impl TlsSocket {
    pub fn accepted(_: TcpStream, config: Arc<ServerConfig>, _: PlainClients) -> Self {
        match *config {}
    }

    pub(super) fn framed(self) -> Self {
        self
    }

    pub async fn connect(
        _: TcpStream,
        config: Arc<ClientConfig>,
        _: ServerName<'static>,
    ) -> io::Result<Self> {
        match *config {}
    }

    pub fn tcp(&self) -> &TcpStream {
        match self.0 {}
    }

    pub fn peer_certificate(&self) -> Option<CertificateDer<'static>> {
        match self.0 {}
    }

    pub fn is_encrypted(&self) -> bool {
        match self.0 {}
    }

    pub fn poll_read(&self, _: &mut Context<'_>, _: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        match self.0 {}
    }

    pub fn poll_write(&self, _: &mut Context<'_>, _: &[u8]) -> Poll<io::Result<usize>> {
        match self.0 {}
    }

    pub fn try_write(&self, _: &[u8]) -> io::Result<usize> {
        match self.0 {}
    }

    pub fn poll_flush(&self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.0 {}
    }

    pub fn shutdown(&self) {
        match self.0 {}
    }
}

/// Whether the other side has refused us, or we it.
pub fn is_refusal(_: &io::Error) -> bool {
    false
}
