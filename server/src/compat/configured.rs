//! The released functions that take or return a view of the settings.

use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

#[cfg(feature = "tls")]
use super::config::TlsSettings;
use super::config::{Config, ExtraConfig, FullConfig};
#[cfg(feature = "http")]
use crate::admin::{handle::AdminHandle, port::AdminPort};
use crate::bootstrap::contact::discovery;
use crate::bootstrap::files::{BootstrapError, first_start};
use crate::clients::socket::{self, ClientSockets};
use crate::clients::startup_port::StartupPort;
use crate::config::{Member, Override, TlsPortSettings};
use crate::membership::MemberRules;
use crate::repair::offline::Folders;
use crate::repair::offline::access::{self, AccessError};
use crate::repair::offline::check::{self, Report, SaslAcls};
use crate::repair::offline::configuration::{self, Verdict};
use crate::security::audit::{AuditError, AuditLog};
use crate::security::authentication::Authentication;
use crate::security::tls::{Credentials, TlsError};
use crate::storage::StorageError;
use crate::system::clock::Clock;
use crate::system::network::{Listener, Network};

#[cfg(feature = "http")]
impl AdminPort {
    /// Opens the port, unless it is disabled, for a server that is about to start.
    pub fn open(config: &Config) -> Self {
        Self::open_with(config, |_| axum::Router::new())
    }

    /// Like [`AdminPort::open`], with further routes.
    pub fn open_with(config: &Config, pages: impl FnOnce(AdminHandle) -> axum::Router) -> Self {
        Self::new(&config.to_settings(), pages)
    }

    /// Like [`AdminPort::open_with`], and also applies `admin.allowedHosts` and `quorate.adminKeyOnly`.
    pub fn open_full(full: &FullConfig, pages: impl FnOnce(AdminHandle) -> axum::Router) -> Self {
        Self::new(&full.to_settings(), pages)
    }
}

/// Opens a client port at `address`. As in Java, 0.0.0.0 includes the IPv6 addresses.
///
/// # Errors
///
/// The address cannot be bound, for example because its port is in use.
pub fn listen(network: &dyn Network, config: &Config, address: SocketAddr) -> io::Result<Listener> {
    socket::bind(network, &config.to_settings(), address)
}

impl ClientSockets {
    /// Opens the configured client ports.
    ///
    /// # Errors
    ///
    /// The address that cannot be bound, and the operating system's reason.
    pub fn open(
        network: &dyn Network,
        config: &Config,
        credentials: Option<Arc<Credentials>>,
    ) -> Result<Self, (SocketAddr, io::Error)> {
        Self::new(network, &config.to_settings(), credentials)
    }
}

impl StartupPort {
    /// Starts to answer four-letter words on `sockets`.
    pub fn open(sockets: ClientSockets, config: &Config) -> Self {
        Self::new(sockets, &config.to_settings())
    }
}

impl MemberRules {
    /// Returns the rules that `config` sets.
    pub fn of(config: &Config) -> Self {
        Self::new(&config.to_settings())
    }
}

/// Asks the peers in a configuration for the members of their ensemble. The IDs in the configuration need not be right.
///
/// A peer that is founding an ensemble from its data reports the intended members. Before that, if the configuration's own server
/// is running and migrating etcd's data, the members are those of the most recent log among the peers.
///
/// Returns one result per peer: the members, or why that peer does not know them.
///
/// # Errors
///
/// [`TlsError`]: the certificates for peers cannot be loaded.
pub async fn discover_members(
    config: &Config,
) -> Result<Vec<Result<Vec<Member>, String>>, TlsError> {
    discover_members_with(config, &ExtraConfig::default()).await
}

/// Runs [`discover_members`] with the TLS settings of `extra` as well.
#[doc(hidden)]
pub async fn discover_members_with(
    config: &Config,
    extra: &ExtraConfig,
) -> Result<Vec<Result<Vec<Member>, String>>, TlsError> {
    discovery::discover(&extra.combined_with(config)).await
}

/// Returns true if the server's directories hold data of Quorate, ZooKeeper or etcd.
pub fn has_data(config: &Config) -> bool {
    first_start::has_data(&config.to_settings())
}

/// Permits an empty server to bootstrap one ensemble of the configured members. Returns the marker's path.
///
/// The server may already be running and waiting for the marker. An existing marker is replaced.
///
/// # Errors
///
/// [`BootstrapError`], in particular if the server [has data](has_data).
pub fn write_bootstrap_marker(config: &Config) -> Result<PathBuf, BootstrapError> {
    first_start::write_bootstrap_marker(&config.to_settings())
}

/// Runs [`check`](check::check), and compares the `sasl` ACLs in the data with the users that `config` lets log in.
///
/// # Errors
///
/// [`StorageError`]: the directories cannot be read at all.
pub fn check_against(
    folders: &Folders,
    config: &FullConfig,
) -> Result<(Report, SaslAcls), StorageError> {
    check::check_with_acls(folders, &config.to_settings())
}

/// Checks that this process's user can write wherever a server with this configuration does.
///
/// # Errors
///
/// The first path that cannot be used.
pub fn check_access(config: &FullConfig) -> Result<(), AccessError> {
    access::check(&config.to_settings())
}

/// Returns the TLS files without which a server does not start.
pub fn required_tls_files(config: &FullConfig) -> Vec<PathBuf> {
    let config = config.to_settings();
    let admin = config.admin.tls.iter().filter(|_| config.admin.is_tls_only);
    let metrics = config.metrics_https.iter().map(|it| &it.tls);
    let ports = config.tls.client.iter().chain(&config.tls.peers);
    let ports = ports.chain(admin).chain(metrics);
    ports.flat_map(TlsPortSettings::files).cloned().collect()
}

/// Runs [`check`](configuration::check) with the flags and variables of a server. Also returns the configuration, if it
/// could be loaded.
pub fn check_with(file: &Path, overrides: &[Override]) -> (Verdict, Option<FullConfig>) {
    let (verdict, settings) = configuration::examine(file, overrides);
    let full = settings.map(|settings| FullConfig::from_settings(&settings, Some(file)));
    (verdict, full)
}

impl AuditLog {
    /// Opens the audit log, if `config` enables it.
    ///
    /// # Errors
    ///
    /// [`AuditError`]: the file cannot be written.
    pub fn open(config: &Config, clock: &Arc<dyn Clock>) -> Result<Self, AuditError> {
        Self::new(&config.to_settings(), clock)
    }
}

impl Authentication {
    /// Sets up the schemes that `config` enables. `seed` must be unpredictable.
    pub fn new(config: &Config, seed: &[u8; 32]) -> Self {
        Self::of(&config.to_settings(), seed)
    }
}

#[cfg(feature = "tls")]
impl Credentials {
    /// Reads the key store and the trust store.
    ///
    /// A certificate that has expired, or that others would reject for another reason, causes only a warning. The server
    /// can still serve clients that do not verify it, and picks up a renewed certificate automatically.
    ///
    /// # Errors
    ///
    /// [`TlsError`], which names the key, the file and the remedy.
    pub fn load(settings: &TlsSettings) -> Result<Self, TlsError> {
        Self::load_at(&settings.to_settings(), Vec::new())
    }

    /// Returns the settings that these credentials were loaded with.
    pub fn settings(&self) -> &TlsSettings {
        self.settings_view
            .get_or_init(|| TlsSettings::from_settings(&self.settings))
    }
}

/// Sends `question` over TLS to a server on this machine, and returns what it sends before it closes the connection.
///
/// `server` are that server's settings. `client` names the files to connect with, which may be the same. The certificate in
/// the server's key store is also trusted, under any host name.
///
/// # Errors
///
/// The server is unreachable, or one side rejects the other's certificate.
#[cfg(feature = "tls")]
pub fn ask(
    server: &TlsSettings,
    client: &TlsSettings,
    address: SocketAddr,
    question: &str,
    timeout: std::time::Duration,
) -> io::Result<String> {
    let (server, client) = (server.to_settings(), client.to_settings());
    crate::security::tls::probe::ask(&server, &client, address, question, timeout)
}
