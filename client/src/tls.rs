//! TLS with rustls, configured from PEM files or bytes.
//!
//! Invalid input is reported when the options are built, with the file and the reason. The files are then re-read for
//! each connection: renewed files take effect, and invalid ones only log a warning. Private keys, and the contents of
//! files that may hold one, are never shown. TLS session resumption is disabled, because a resumed session could
//! outlive the certificates that it was negotiated with.

mod error;
mod pem;
#[cfg(test)]
mod tests;

use std::fmt;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use parking_lot::Mutex;
use quorate_certificates::{Certificate, Hosts, Identity, Purpose, Trust, Unsafe, Unusable};
use tokio::task::spawn_blocking;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_rustls::rustls;
use tokio_rustls::rustls::ClientConfig;
use tokio_rustls::rustls::client::Resumption;
use tokio_rustls::rustls::crypto::ring;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use tokio_rustls::rustls::sign::SingleCertAndKey;

pub use self::error::{PemFault, TlsOptionsError};
use self::pem::{ClientContents, Contents, read};
pub use self::pem::{PemRole, PemSource, PemText};
use crate::connect_string::Host;
use crate::dial::TlsFault;
use crate::environment::Connection;

/// TLS settings: the trusted CAs and an optional client certificate.
///
/// ```no_run
/// use quorate_client::TlsOptions;
///
/// let tls = TlsOptions::from_files("/etc/app/ca.pem")
///     .client_files("/etc/app/client.pem", "/etc/app/client.key")
///     .build()?;
/// # Ok::<(), quorate_client::TlsOptionsError>(())
/// ```
///
/// The operating system's CAs are not trusted automatically, because any certificate they issue
/// could then be accepted as a server of the ensemble.
///
/// Files are re-read for each new connection, and valid changes take effect from that connection
/// on. If the files are invalid (for example, a certificate without its key in the middle of a
/// rotation), the client keeps the previous ones and logs a warning.
///
/// Clones share the loaded certificates.
#[derive(Clone)]
pub struct TlsOptions {
    shared: Arc<Shared>,
}

struct Shared {
    recipe: Recipe,
    state: Mutex<State>,
}

/// The sources and settings from which the TLS configuration is built.
#[derive(Debug)]
struct Recipe {
    trust: Vec<PemSource>,
    client: Option<ClientSources>,
    /// Overrides the host name in certificate verification.
    server_name: Option<ServerName<'static>>,
    any_host_name: bool,
    not_safe: Unsafe,
}

#[derive(Debug)]
struct ClientSources {
    certificate: PemSource,
    key: PemSource,
}

/// The active configuration.
struct State {
    config: Arc<ClientConfig>,
    /// The contents that `config` was made from.
    contents: Contents,
    /// When a better client certificate in `contents` becomes valid, in seconds since the Unix epoch.
    better_from: Option<i64>,
    /// The last reload error, kept so that it is logged once and not on every attempt.
    trouble: Option<String>,
}

/// A builder for [`TlsOptions`]. No file is read before [`Self::build`].
#[derive(Debug)]
#[must_use = "call `build` to get the TLS options"]
pub struct TlsOptionsBuilder {
    trust: Vec<PemSource>,
    client: Option<ClientSources>,
    server_name: Option<String>,
    any_host_name: bool,
    not_safe: Unsafe,
}

impl TlsOptions {
    /// Starts a builder that trusts the CA certificates in a PEM file.
    pub fn from_files(trusted: impl Into<PathBuf>) -> TlsOptionsBuilder {
        TlsOptionsBuilder::empty().trust_file(trusted)
    }

    /// Like [`Self::from_files`], but takes the PEM text instead of a path.
    pub fn from_pem(trusted: impl Into<Vec<u8>>) -> TlsOptionsBuilder {
        TlsOptionsBuilder::empty().trust_pem(trusted)
    }

    /// Returns the rustls configuration and the server name override, for use with another
    /// protocol. Used by the CLI; not part of the public API.
    #[doc(hidden)]
    pub fn for_rustls(&self) -> (Arc<ClientConfig>, Option<ServerName<'static>>) {
        (
            self.shared.in_force(),
            self.shared.recipe.server_name.clone(),
        )
    }

    /// Performs the TLS handshake with the server at `host`, over a new connection.
    pub(crate) async fn connect<T: Connection>(
        &self,
        host: &Host,
        transport: T,
    ) -> Result<TlsStream<T>, TlsFault> {
        let name = match &self.shared.recipe.server_name {
            Some(name) => name.clone(),
            None => server_name_of(host)?,
        };
        let config = self.current().await;
        let connected = TlsConnector::from(config).connect(name, transport).await;
        connected.map_err(|source| {
            self.fault(&source).unwrap_or_else(|| {
                if crate::dial::is_end(&source) {
                    TlsFault::Closed
                } else {
                    TlsFault::Failed { source }
                }
            })
        })
    }

    /// Extracts the TLS fault from a connection's I/O error, if there is one.
    pub(crate) fn fault(&self, error: &io::Error) -> Option<TlsFault> {
        let inner = error.get_ref()?.downcast_ref::<rustls::Error>()?;
        Some(error::fault(inner, self.shared.recipe.client.is_some()))
    }

    /// The configuration for the next connection.
    async fn current(&self) -> Arc<ClientConfig> {
        if !self.shared.recipe.has_files() {
            return self.shared.in_force();
        }
        let shared = Arc::clone(&self.shared);
        match spawn_blocking(move || shared.reload()).await {
            Ok(config) => config,
            // The runtime is shutting down, which also ends this connection.
            Err(_) => self.shared.in_force(),
        }
    }
}

impl TlsOptionsBuilder {
    /// Private, because the result trusts no CA yet.
    fn empty() -> Self {
        Self {
            trust: Vec::new(),
            client: None,
            server_name: None,
            any_host_name: false,
            not_safe: Unsafe::Refused {
                setting: "dangerously_accept_unsafe_certificates()",
            },
        }
    }

    /// Also trusts the CA certificates in a PEM file.
    pub fn trust_file(mut self, path: impl Into<PathBuf>) -> Self {
        self.trust.push(PemSource::File(path.into()));
        self
    }

    /// Also trusts the CA certificates in a PEM text.
    pub fn trust_pem(mut self, text: impl Into<Vec<u8>>) -> Self {
        self.trust.push(PemSource::text(text));
        self
    }

    /// Sets the client certificate and private key, for mutual TLS (`x509` authentication).
    ///
    /// Put intermediate CA certificates in the certificate file, in any order; the key may be in
    /// that file too. If the files hold several certificates and keys, as during a rotation, the
    /// client presents the valid certificate that expires last. Encrypted keys are rejected.
    pub fn client_files(
        mut self,
        certificate: impl Into<PathBuf>,
        key: impl Into<PathBuf>,
    ) -> Self {
        self.client = Some(ClientSources {
            certificate: PemSource::File(certificate.into()),
            key: PemSource::File(key.into()),
        });
        self
    }

    /// Like [`Self::client_files`], but takes the PEM texts instead of paths.
    pub fn client_pem(mut self, certificate: impl Into<Vec<u8>>, key: impl Into<Vec<u8>>) -> Self {
        self.client = Some(ClientSources {
            certificate: PemSource::text(certificate),
            key: PemSource::text(key),
        });
        self
    }

    /// Verifies server certificates against `name` instead of the host name in the connect string.
    pub fn server_name(mut self, name: impl Into<String>) -> Self {
        self.server_name = Some(name.into());
        self
    }

    /// Disables host name verification, like ZooKeeper's `ssl.hostnameVerification=false`. The
    /// certificate must still be signed by a trusted CA.
    ///
    /// **Dangerous**: anyone with a certificate from that CA can impersonate the servers. Prefer
    /// [`Self::server_name`], or certificates with the right names.
    pub fn dangerously_accept_any_host_name(mut self) -> Self {
        self.any_host_name = true;
        self
    }

    /// Accepts weak server certificates that Java clients accept, such as those signed with SHA-1.
    /// This is the client's equivalent of `ssl.allowUnsafeCertificates=true`.
    ///
    /// **Dangerous**: such certificates can be forged. Prefer to reissue them.
    pub fn dangerously_accept_unsafe_certificates(mut self) -> Self {
        self.not_safe = Unsafe::Believed;
        self
    }

    /// Loads and validates the certificates and keys.
    ///
    /// # Errors
    ///
    /// [`TlsOptionsError`]: which file or text is wrong, and why.
    pub fn build(self) -> Result<TlsOptions, TlsOptionsError> {
        let server_name = match self.server_name {
            None => None,
            Some(name) => Some(
                ServerName::try_from(name.clone())
                    .map_err(|_| TlsOptionsError::BadServerName { name })?,
            ),
        };
        let recipe = Recipe {
            trust: self.trust,
            client: self.client,
            server_name,
            any_host_name: self.any_host_name,
            not_safe: self.not_safe,
        };
        let state = recipe.state(recipe.read()?)?;
        Ok(TlsOptions {
            shared: Arc::new(Shared {
                recipe,
                state: Mutex::new(state),
            }),
        })
    }
}

impl Shared {
    fn in_force(&self) -> Arc<ClientConfig> {
        Arc::clone(&self.state.lock().config)
    }

    /// Re-reads the files and updates the active configuration. Blocks on file I/O and on concurrent reloads, so it
    /// must not run on a runtime worker thread.
    fn reload(&self) -> Arc<ClientConfig> {
        // Read under the lock, so that an older read cannot overwrite a newer one.
        let mut state = self.state.lock();
        let has_better = state.better_from.is_some_and(|from| from <= now());
        let renewed = self.recipe.read().and_then(|contents| {
            if contents == state.contents && !has_better {
                return Ok(None);
            }
            self.recipe.state(contents).map(Some)
        });
        match renewed {
            Ok(None) => state.trouble = None,
            Ok(Some(next)) => {
                tracing::info!(options = ?self.recipe, "reloaded the TLS files");
                *state = next;
            }
            Err(error) => {
                let trouble = error.to_string();
                if state.trouble.as_ref() != Some(&trouble) {
                    tracing::warn!(
                        error = %trouble,
                        "cannot load the changed TLS files; keeping the previous certificates"
                    );
                    state.trouble = Some(trouble);
                }
            }
        }
        Arc::clone(&state.config)
    }
}

impl Recipe {
    fn has_files(&self) -> bool {
        let client = self
            .client
            .iter()
            .flat_map(|client| [&client.certificate, &client.key]);
        self.trust.iter().chain(client).any(PemSource::is_file)
    }

    fn read(&self) -> Result<Contents, TlsOptionsError> {
        let trust = self
            .trust
            .iter()
            .map(|source| read(PemRole::Trusted, source))
            .collect::<Result<_, _>>()?;
        let client = match &self.client {
            None => None,
            Some(client) => Some(ClientContents {
                certificate: read(PemRole::Certificate, &client.certificate)?,
                key: read(PemRole::Key, &client.key)?,
            }),
        };
        Ok(Contents { trust, client })
    }

    fn state(&self, contents: Contents) -> Result<State, TlsOptionsError> {
        let mut trusted = Vec::new();
        for (source, text) in self.trust.iter().zip(&contents.trust) {
            trusted.extend(certificates(PemRole::Trusted, source, text)?);
        }
        let trust = Arc::new(Trust::new(trusted, self.not_safe));
        let hosts = Hosts::new(trust, !self.any_host_name);
        // Use an explicit crypto provider, regardless of the process-wide default.
        #[expect(
            deprecated,
            reason = "ring lacks post-quantum key exchange, but builds for every target without CMake"
        )]
        let builder = ClientConfig::builder_with_provider(Arc::new(ring::default_provider()))
            .with_safe_default_protocol_versions()
            .expect("the provider has the default protocol versions")
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(hosts));
        let mut better_from = None;
        let mut config = match (&self.client, &contents.client) {
            (Some(sources), Some(texts)) => {
                let identity = sources.identity(texts)?;
                better_from = identity.better_from;
                builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(identity.shown)))
            }
            _ => builder.with_no_client_auth(),
        };
        config.resumption = Resumption::disabled();
        Ok(State {
            config: Arc::new(config),
            contents,
            better_from,
            trouble: None,
        })
    }
}

impl ClientSources {
    fn identity(&self, texts: &ClientContents) -> Result<Identity, TlsOptionsError> {
        let all = certificates(PemRole::Certificate, &self.certificate, &texts.certificate)?;
        let keys: Vec<PrivateKeyDer<'static>> = pem::keys(&self.key, &texts.key)?;
        Identity::choose(&keys, &all, Purpose::Client, now()).map_err(|unusable| match unusable {
            Unusable::KeyMismatch => TlsOptionsError::KeyMismatch {
                certificate: self.certificate.clone(),
                key: self.key.clone(),
            },
            // The certificates were validated above, so the key must be at fault.
            Unusable::UnsupportedKey | Unusable::BadCertificate => {
                TlsOptionsError::UnsupportedKey {
                    file: self.key.clone(),
                }
            }
        })
    }
}

/// Returns all certificates in a PEM text, after checking that each one parses.
fn certificates(
    role: PemRole,
    source: &PemSource,
    text: &[u8],
) -> Result<Vec<CertificateDer<'static>>, TlsOptionsError> {
    let all = pem::certificates(role, source, text)?;
    for certificate in &all {
        Certificate::parse(certificate).map_err(|reason| TlsOptionsError::BadCertificate {
            role,
            file: source.clone(),
            reason: Box::new(reason),
        })?;
    }
    Ok(all)
}

/// Returns the seconds since the Unix epoch, on the TLS library's clock.
fn now() -> i64 {
    i64::try_from(UnixTime::now().as_secs()).unwrap_or(i64::MAX)
}

fn server_name_of(host: &Host) -> Result<ServerName<'static>, TlsFault> {
    // The zone of an address (fe80::1%eth0) is local to this machine, so certificates do not include it.
    let name = host.name().split('%').next().unwrap_or_default();
    ServerName::try_from(name.to_owned()).map_err(|_| TlsFault::BadServerName {
        name: name.to_owned(),
    })
}

/// Shows the sources of certificates and keys, never their contents.
impl fmt::Debug for TlsOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let recipe = &self.shared.recipe;
        f.debug_struct("TlsOptions")
            .field("trust", &recipe.trust)
            .field("client", &recipe.client)
            .field("server_name", &recipe.server_name)
            .field("any_host_name", &recipe.any_host_name)
            .finish_non_exhaustive()
    }
}
