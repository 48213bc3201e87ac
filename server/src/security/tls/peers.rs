//! TLS between servers.
//!
//! Both sides show a certificate, and each is checked against what this server knows of the other: its
//! certificate has to be for a host of its own `server.N` line. So who has the certificate of one server
//! cannot pass for another.

use std::io;
use std::sync::Arc;

use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName};

use super::{Credentials, is_for_host};
use crate::system::network::tls::PlainClients;
use crate::system::network::{Stream, host_of};

/// How this server encrypts what it says to others.
#[derive(Debug)]
pub struct PeerTls {
    pub credentials: Arc<Credentials>,
    /// Whether this server speaks TLS when it connects to others: `sslQuorum`.
    pub is_dialled: bool,
    /// Whether others may connect without: `portUnification`, for the time of a change.
    pub plain: PlainClients,
}

impl PeerTls {
    pub(crate) fn accept(&self, stream: Stream) -> Stream {
        stream.with_tls(self.credentials.acceptor(), self.plain)
    }

    /// Encrypts a connection that was made to `address`, a `host:port`.
    pub(crate) async fn connect(&self, stream: Stream, address: &str) -> io::Result<Stream> {
        if !self.is_dialled {
            return Ok(stream);
        }
        let host = host_of(address).to_owned();
        let name = ServerName::try_from(host)
            .map_err(|error| io::Error::new(io::ErrorKind::InvalidInput, error))?;
        stream.connect_tls(self.credentials.connector(), name).await
    }

    /// Whether `certificate` may be that of a server at one of `addresses`. Where none is known, that it is
    /// trusted has to do.
    pub(crate) fn admits(&self, certificate: &CertificateDer<'_>, addresses: &[String]) -> bool {
        !self.credentials.settings.client_hostname_verification
            || addresses.is_empty()
            || is_for_one_of(certificate, addresses)
    }
}

pub(super) fn is_for_one_of(certificate: &CertificateDer<'_>, addresses: &[String]) -> bool {
    let mut addresses = addresses.iter();
    addresses.any(|address| is_for_host(certificate, host_of(address)))
}
