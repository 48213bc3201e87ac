//! A connection to a server, with or without TLS.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};

use anyhow::{Context as _, Result, ensure};
use clap::Args;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_rustls::rustls::crypto::ring;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use tokio_rustls::rustls::{ClientConfig, RootCertStore};
use tokio_util::either::Either;

/// What the clients of this process show and believe; they speak TLS once it is set.
static CONNECTOR: OnceLock<TlsConnector> = OnceLock::new();

/// The files of a client that speaks TLS.
#[derive(Args, Clone, Debug)]
pub(crate) struct TlsArgs {
    /// Speak TLS, and believe servers whose certificate one of these has signed (PEM)
    #[arg(long, value_name = "FILE", requires = "tls_own")]
    tls_trusted: Option<PathBuf>,
    /// The client's certificate and key (PEM)
    #[arg(long, value_name = "FILE", requires = "tls_trusted")]
    tls_own: Option<PathBuf>,
}

impl TlsArgs {
    /// Has all connections of this process encrypted from now on, if that is wanted.
    pub(crate) fn apply(&self) -> Result<()> {
        let (Some(trusted), Some(own)) = (&self.tls_trusted, &self.tls_own) else {
            return Ok(());
        };
        let mut roots = RootCertStore::empty();
        let all = CertificateDer::pem_file_iter(trusted);
        for certificate in all.with_context(|| trusted.display().to_string())? {
            roots.add(certificate?)?;
        }
        ensure!(!roots.is_empty(), "{}: no certificate", trusted.display());
        let chain: Result<Vec<_>, _> = CertificateDer::pem_file_iter(own)?.collect();
        #[expect(
            deprecated,
            reason = "ring lacks post-quantum key exchange, but builds for every target without CMake"
        )]
        let config = ClientConfig::builder_with_provider(Arc::new(ring::default_provider()))
            .with_safe_default_protocol_versions()?
            .with_root_certificates(roots)
            .with_client_auth_cert(chain?, PrivateKeyDer::from_pem_file(own)?)?;
        CONNECTOR.get_or_init(|| TlsConnector::from(Arc::new(config)));
        Ok(())
    }
}

pub(crate) type Stream = Either<TcpStream, Box<TlsStream<TcpStream>>>;

pub(crate) async fn connect(server: SocketAddr) -> Result<Stream> {
    let stream = TcpStream::connect(server).await?;
    stream.set_nodelay(true)?;
    let Some(connector) = CONNECTOR.get() else {
        return Ok(Either::Left(stream));
    };
    let name = ServerName::from(server.ip());
    let encrypted = connector.connect(name, stream).await?;
    Ok(Either::Right(Box::new(encrypted)))
}
