//! TLS configuration: this server's certificates and keys, its trusted CAs, and the files that hold
//! them.
//!
//! Each kind of port has its own [`Credentials`]. [`Credentials::reload`] rereads their files, and
//! keeps the current credentials if the new files are unusable. Every connection is fully verified:
//! TLS session resumption is disabled, because a session could outlive the certificates that
//! established it.

mod crl_file;
mod error;
mod expiry;
mod http;
mod in_force;
mod own;
mod peers;
mod ports;
pub mod probe;
mod revocation;
mod slot;
mod store;
#[cfg(test)]
mod tests;
mod watch;

use std::fmt;
use std::sync::Arc;

use parking_lot::Mutex;
pub(crate) use quorate_certificates::der;
pub(crate) use quorate_certificates::internal::uri_of;
pub use quorate_certificates::subject_of;
use quorate_certificates::{Certificate, Hosts, Purpose, Restrictions, Trust, Unsafe, Visitors};
use tokio_rustls::rustls::client::Resumption;
use tokio_rustls::rustls::crypto::{CryptoProvider, ring};
use tokio_rustls::rustls::pki_types::CertificateDer;
use tokio_rustls::rustls::server::{NoServerSessionStorage, WebPkiClientVerifier};
use tokio_rustls::rustls::sign::SingleCertAndKey;
use tokio_rustls::rustls::version::{TLS12, TLS13};
use tokio_rustls::rustls::{self, SupportedCipherSuite};

pub use self::error::Role;
pub(crate) use self::error::TlsError;
pub(crate) use self::http::HttpTls;
use self::in_force::InForce;
pub(crate) use self::own::Addresses;
pub(crate) use self::peers::PeerTls;
pub(crate) use self::ports::CredentialSet;
pub(crate) use self::ports::ServerTls;
use self::revocation::Revocations;
use self::slot::Stores;
pub use self::watch::follow;
use crate::config::{ClientAuth, HttpPort, TlsPort, TlsPortSettings};
use crate::system::clock::{Clock as _, SystemClock};
pub(crate) use crate::system::network::host_of;

/// The reloadable TLS configuration of one kind of port: certificate, trust store and verification
/// policy.
pub struct Credentials {
    pub(crate) settings: TlsPortSettings,
    /// Shared by every [`InForce`], so that a revocation applies even if the other files cannot be reloaded.
    restrictions: Arc<Restrictions>,
    revocations: Mutex<Revocations>,
    in_force: Mutex<InForce>,
    /// Supplies the addresses at which peers reach this server.
    addresses: Mutex<Addresses>,
    /// Why the last reload failed.
    reload_failure: Mutex<Option<String>>,
}

/// Omits keys and certificates.
impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credentials")
            .field("settings", &self.settings)
            .finish_non_exhaustive()
    }
}

impl Credentials {
    /// Reads the files, for a server that its peers reach at `addresses`, each a `host:port`. An expired or otherwise
    /// unacceptable certificate causes only a warning.
    pub fn load_at(settings: &TlsPortSettings, addresses: Vec<String>) -> Result<Self, TlsError> {
        let restrictions = Arc::new(Restrictions::new(
            settings.allowed_common_names.clone(),
            settings.allowed_hosts.clone(),
        ));
        let mut revocations = Revocations::default();
        // The check of this server's own certificate needs the lists, and the check of the lists needs the trust store.
        revocations.load(settings, &restrictions, &[])?;
        let in_force = InForce::new(settings, &restrictions, Stores::read(settings)?)?;
        revocations.load(settings, &restrictions, &in_force.trusted)?;
        in_force.warn(settings);
        let credentials = Self {
            settings: settings.clone(),
            restrictions,
            revocations: Mutex::new(revocations),
            in_force: Mutex::new(in_force),
            addresses: Mutex::new(Box::new(move || addresses.clone())),
            reload_failure: Mutex::default(),
        };
        if let Some(warning) = credentials.warning() {
            tracing::warn!("{warning}");
        }
        Ok(credentials)
    }

    /// Replaces the source of the addresses at which peers reach this server.
    pub(crate) fn follow_addresses(&self, addresses: Addresses) {
        *self.addresses.lock() = addresses;
    }

    /// Returns the current configuration for accepting connections.
    pub fn acceptor(&self) -> Arc<rustls::ServerConfig> {
        Arc::clone(&self.in_force.lock().acceptor)
    }

    /// Returns the current configuration for connecting to peers with mutual TLS.
    pub fn connector(&self) -> Arc<rustls::ClientConfig> {
        Arc::clone(&self.in_force.lock().connector)
    }

    /// Rereads the files. Returns true if they have changed, in which case new connections use
    /// them.
    ///
    /// # Errors
    ///
    /// `TlsError`; the previous credentials stay in use.
    pub fn reload(&self) -> Result<bool, TlsError> {
        // Load the revocation lists first, so that a new CA is never trusted without its list.
        let mut revoked = self.reload_revocations();
        let stores = self.reload_stores();
        if matches!(stores, Ok(true)) {
            revoked = self.reload_revocations();
        }
        let outcome = revoked.and_then(|revoked| Ok(revoked | stores?));
        let outcome = outcome.map_err(|error| error.with_keys_of(&self.settings));
        *self.reload_failure.lock() = outcome.as_ref().err().map(ToString::to_string);
        outcome
    }

    /// Why the files on disk are not the ones in use, if the last reload failed.
    pub(crate) fn reload_failure(&self) -> Option<String> {
        self.reload_failure.lock().clone()
    }

    /// Returns a warning if the revocation list or the trust store may be incomplete.
    pub(crate) fn omission(&self) -> Option<String> {
        let of_lists = self.revocations.lock().warning.clone();
        of_lists.or_else(|| self.in_force.lock().omission.clone())
    }

    fn reload_revocations(&self) -> Result<bool, TlsError> {
        let mut revocations = self.revocations.lock();
        let trusted = Arc::clone(&self.in_force.lock().trusted);
        revocations.load(&self.settings, &self.restrictions, &trusted)
    }

    fn reload_stores(&self) -> Result<bool, TlsError> {
        let files = Stores::read(&self.settings)?;
        {
            let in_force = self.in_force.lock();
            let has_better = in_force.better_from.is_some_and(|from| from <= now());
            if !has_better && in_force.stores == files {
                return Ok(false);
            }
        }
        let next = InForce::new(&self.settings, &self.restrictions, files)?;
        let addresses = self.addresses.lock()();
        let mut in_force = self.in_force.lock();
        let fault = |it: &InForce| it.fault(&self.settings, &addresses);
        if let (Some(fault), None) = (fault(&next), fault(&in_force)) {
            return Err(fault);
        }
        if let (Some(distrust), None) = (
            next.distrust(&self.settings),
            in_force.distrust(&self.settings),
        ) {
            return Err(distrust);
        }
        next.warn(&self.settings);
        *in_force = next;
        Ok(true)
    }

    /// Returns the earliest expiry time of this server's certificates in Unix seconds, for a
    /// metric.
    pub fn expires_at(&self) -> Option<i64> {
        self.in_force
            .lock()
            .lives
            .iter()
            .filter_map(|(_, it)| it.expires_at())
            .min()
    }

    /// Returns the earliest renewal deadline of this server's certificates in Unix seconds, for a
    /// metric.
    pub(crate) fn renewal_due_at(&self) -> Option<i64> {
        self.in_force
            .lock()
            .lives
            .iter()
            .filter_map(|(_, it)| it.renewal_due_at())
            .min()
    }

    /// Returns a current or imminent problem with this server's certificate.
    fn warning(&self) -> Option<TlsError> {
        let addresses = self.addresses.lock()();
        let in_force = self.in_force.lock();
        let fault = in_force.fault(&self.settings, &addresses);
        let mut lives = in_force.lives.iter();
        fault.or_else(|| {
            lives.find_map(|(slot, it)| Some(slot.error(&self.settings, it.warning(now())?)))
        })
    }
}

/// Returns true if `certificate` is valid for `host`, a name or an address. Used for connecting
/// peers, whose host is known from their `server.N` line.
pub fn is_for_host(certificate: &CertificateDer<'_>, host: &str) -> bool {
    Certificate::parse(certificate).is_ok_and(|certificate| certificate.is_for_host(host))
}

/// Returns the current time in Unix seconds.
fn now() -> i64 {
    SystemClock::new().wall_ms() / 1000
}

fn not_safe(settings: &TlsPortSettings) -> Unsafe {
    match (settings.takes_unsafe_certificates, settings.port) {
        (true, _) => Unsafe::Believed,
        (false, TlsPort::Client) => Unsafe::Refused {
            setting: "ssl.allowUnsafeCertificates=true",
        },
        (false, TlsPort::Peer) => Unsafe::Refused {
            setting: "ssl.quorum.allowUnsafeCertificates=true",
        },
    }
}

/// Returns the rustls crypto provider, restricted to the configured cipher suites.
fn provider(settings: &TlsPortSettings) -> Result<CryptoProvider, TlsError> {
    #[expect(
        deprecated,
        reason = "ring lacks post-quantum key exchange, but builds for every target without CMake"
    )]
    let mut provider = ring::default_provider();
    // Java's names for TLS 1.3 suites start with `TLS_` instead of `TLS13_`.
    let name = |suite: &SupportedCipherSuite| {
        let name = format!("{:?}", suite.suite());
        name.replacen("TLS13_", "TLS_", 1)
    };
    if let Some(wanted) = &settings.cipher_suites {
        let all = std::mem::take(&mut provider.cipher_suites);
        let supported: Vec<String> = all.iter().map(name).collect();
        let speaks = |suite: &SupportedCipherSuite| match suite.version().version {
            rustls::ProtocolVersion::TLSv1_3 => settings.tls13,
            _ => settings.tls12,
        };
        // Keep the configured order, which is the order of preference.
        let wanted = wanted.iter().filter_map(|wanted| {
            let mut all = all.iter().filter(|suite| speaks(suite));
            all.find(|suite| name(suite) == *wanted).copied()
        });
        provider.cipher_suites = wanted.collect();
        if provider.cipher_suites.is_empty() {
            return Err(TlsError::CipherSuites {
                port: settings.port,
                supported: supported.join(","),
            });
        }
    }
    Ok(provider)
}

fn versions(
    settings: &TlsPortSettings,
    provider: &CryptoProvider,
) -> Vec<&'static rustls::SupportedProtocolVersion> {
    let wanted = [(&TLS13, settings.tls13), (&TLS12, settings.tls12)];
    let has_suite = |version: &rustls::SupportedProtocolVersion| {
        let mut suites = provider.cipher_suites.iter();
        suites.any(|suite| suite.version().version == version.version)
    };
    wanted
        .into_iter()
        .filter(|(version, is_wanted)| *is_wanted && has_suite(version))
        .map(|(version, _)| version)
        .collect()
}

fn acceptor(
    settings: &TlsPortSettings,
    trust: &Arc<Trust>,
    shown: &Arc<SingleCertAndKey>,
    provider: &Arc<CryptoProvider>,
) -> Result<rustls::ServerConfig, TlsError> {
    let visitors = |is_mandatory| {
        let visitors = Visitors::new(
            Arc::clone(trust),
            is_mandatory,
            match settings.is_for_peers() {
                true => Purpose::Server,
                false => Purpose::Client,
            },
        );
        Arc::new(visitors.accepting_clients(settings.separates_directions()))
    };
    let verifier = match settings.client_auth {
        // The admin port rejects requests without a certificate itself, because a kubelet's probes have none.
        ClientAuth::Need => visitors(settings.http != Some(HttpPort::Admin)),
        ClientAuth::Want => visitors(false),
        ClientAuth::None => WebPkiClientVerifier::no_client_auth(),
    };
    let mut config = rustls::ServerConfig::builder_with_provider(Arc::clone(provider))
        .with_protocol_versions(&versions(settings, provider))
        .map_err(|source| refused(settings, source))?
        .with_client_cert_verifier(verifier)
        .with_cert_resolver(Arc::clone(shown) as _);
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Ok(config)
}

fn connector(
    settings: &TlsPortSettings,
    hosts: Hosts,
    shown: &Arc<SingleCertAndKey>,
    provider: &Arc<CryptoProvider>,
) -> Result<rustls::ClientConfig, TlsError> {
    let mut config = rustls::ClientConfig::builder_with_provider(Arc::clone(provider))
        .with_protocol_versions(&versions(settings, provider))
        .map_err(|source| refused(settings, source))?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(hosts))
        .with_client_cert_resolver(Arc::clone(shown) as _);
    config.resumption = Resumption::disabled();
    Ok(config)
}

fn refused(settings: &TlsPortSettings, source: rustls::Error) -> TlsError {
    TlsError::Refused {
        port: settings.port,
        source,
    }
}
