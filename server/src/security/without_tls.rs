//! In place of `tls` where the server is built without it, as inside tests: nobody has credentials, and a
//! configuration that asks for them is refused.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::io;
use std::sync::Arc;

use tokio_util::sync::{CancellationToken, DropGuard};

use crate::config::{Config, TlsPortSettings};
use crate::system::network::Stream;
pub(crate) use crate::system::network::host_of;
use crate::system::network::tls::{CertificateDer, ServerConfig};

/// Why a server does not start.
#[derive(Debug, thiserror::Error)]
#[error(
    "this server was built without TLS: rebuild it with the `tls` feature, or remove the TLS settings"
)]
pub struct TlsError;

/// There are none.
#[derive(Debug)]
pub struct Credentials(Infallible);

impl Credentials {
    pub fn acceptor(&self) -> Arc<ServerConfig> {
        match self.0 {}
    }

    pub(crate) fn follow_addresses(&self, _: Box<dyn Fn() -> Vec<String> + Send + Sync>) {
        match self.0 {}
    }
}

/// There is none.
#[derive(Debug)]
pub struct PeerTls {
    pub credentials: Credentials,
}

impl PeerTls {
    pub(crate) fn accept(&self, _: Stream) -> Stream {
        match self.credentials.0 {}
    }

    pub(crate) async fn connect(&self, _: Stream, _: &str) -> io::Result<Stream> {
        match self.credentials.0 {}
    }

    pub(crate) fn admits(&self, _: &CertificateDer<'_>, _: &[String]) -> bool {
        match self.credentials.0 {}
    }
}

/// Nothing, for each kind of port.
#[derive(Clone, Debug, Default)]
pub struct ServerTls {
    pub clients: Option<Arc<Credentials>>,
    pub peers: Option<Arc<PeerTls>>,
}

impl ServerTls {
    pub(crate) fn load(config: &Config, _: &[String]) -> Result<Self, TlsError> {
        let is_asked_for = config.tls.client.is_some() || config.tls.peers.is_some();
        if is_asked_for {
            Err(TlsError)
        } else {
            Ok(Self::default())
        }
    }

    /// Nothing has changed.
    pub fn reload(&self) -> Result<bool, TlsError> {
        Ok(false)
    }

    pub fn expires_at(&self) -> Option<i64> {
        None
    }

    pub(crate) fn with(&self, _: &HttpTls) -> CredentialSet {
        CredentialSet
    }
}

#[derive(Clone, Debug, Default)]
pub struct HttpTls {
    #[cfg_attr(not(feature = "http"), expect(dead_code))]
    pub(crate) admin: Option<Arc<Credentials>>,
    pub(crate) metrics: Option<Arc<Credentials>>,
}

impl HttpTls {
    pub(crate) fn load(config: &Config) -> Result<Self, TlsError> {
        let metrics = config.metrics_https.as_ref();
        Ok(Self {
            admin: super::admin_credentials(&config.admin)?,
            metrics: metrics.map(|it| Self::of_port(&it.tls)).transpose()?,
        })
    }

    pub(crate) fn of_port(_: &TlsPortSettings) -> Result<Arc<Credentials>, TlsError> {
        Err(TlsError)
    }
}

pub(crate) struct CredentialSet;

impl CredentialSet {
    pub(crate) fn reload(&self) -> Result<bool, TlsError> {
        Ok(false)
    }

    pub(crate) fn expires_at(&self) -> Option<i64> {
        None
    }

    pub(crate) fn renewal_due_at(&self) -> Option<i64> {
        None
    }

    pub(crate) fn reload_failures(&self) -> BTreeSet<String> {
        BTreeSet::new()
    }

    pub(crate) fn omissions(&self) -> BTreeSet<String> {
        BTreeSet::new()
    }

    pub(crate) fn follow(&self) -> DropGuard {
        CancellationToken::new().drop_guard()
    }
}

pub(crate) fn uri_of(_: &[u8]) -> Option<String> {
    None
}

/// Nobody has shown a certificate.
pub fn subject_of(_: &[u8]) -> Option<String> {
    None
}
