//! The configuration of one server.
//!
//! [`FullConfig::load`] combines, in increasing precedence: defaults, ZooKeeper's `zoo.cfg`,
//! environment variables and flags. The last two arrive as [`Override`]s in that order, with the
//! same keys as in the file, so each value is validated in one place. Names include their units. An
//! unknown key produces a [`ConfigWarning`], and an invalid value a [`ConfigError`] with its
//! location. This module opens no sockets and creates no files.
//!
//! Source of keys, defaults and checks: ZooKeeper's administrator's guide, "Configuration
//! Parameters". Differences are noted at the fields.

mod admin;
mod admission;
mod authentication;
mod check;
pub mod encoding;
mod error;
mod etcd;
mod exposure;
mod flags;
mod half_done;
mod https;
pub mod jaas;
mod jaas_file;
mod java_format;
#[cfg_attr(not(feature = "kerberos"), path = "without_kerberos.rs")]
pub(crate) mod kerberos;
mod keys;
mod kind;
pub mod lookup;
mod member;
mod monitoring;
mod my_id;
mod near_miss;
mod path;
pub(crate) mod placement;
mod properties;
mod raw;
mod secret;
mod settings;
mod spelling;
#[cfg(test)]
mod tests;
mod throttling;
mod tls;
mod value;
mod words;

pub(crate) use self::admin::AdminSettings;
pub use self::admin::DEFAULT_ADMIN_PORT;
pub(crate) use self::authentication::{AuditConfig, AuthenticationConfig, DigestAlgorithm};
pub use self::error::{ConfigError, ConfigWarning, Note, Place};
pub use self::etcd::EtcdSettings;
pub(crate) use self::etcd::ListenAddress;
pub use self::flags::Flag;
pub(crate) use self::https::MetricsHttps;
pub(crate) use self::member::{ClientAddress, PeerAddress};
pub use self::member::{Member, Role};
pub(crate) use self::monitoring::MonitoringConfig;
pub use self::secret::Secret;
pub use self::settings::{Config, FullConfig};
pub(crate) use self::throttling::{SessionRate, ThrottlingConfig};
#[cfg(feature = "tls")]
pub(crate) use self::tls::HttpPort;
pub(crate) use self::tls::TlsPort;
pub use self::tls::TlsPortSettings;
pub(crate) use self::tls::TlsSetup;
pub use self::tls::{ClientAuth, Store};
pub use self::words::FourLetterWords;

/// The data directory of a server without a `zoo.cfg`, relative to the working directory.
pub(crate) const DEFAULT_DATA_DIR: &str = "quorate-data";

/// ZooKeeper's conventional client port.
pub(crate) const DEFAULT_CLIENT_PORT: u16 = 2181;

/// A setting from a flag or an environment variable.
pub struct Override {
    /// The key as in `zoo.cfg`.
    pub key: &'static str,
    /// The value, parsed as in the file.
    pub value: String,
    /// The name for messages: `--tick-ms`, `QUORATE_TICK_MS`.
    pub name: String,
}

impl Override {
    /// The name of a listen address that the container image supplies, and that the operator has therefore not set.
    pub const IMAGE_ADDRESS: &str = "the image's address";
}

/// Omits the value, which may be a secret.
impl std::fmt::Debug for Override {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Override")
            .field("key", &self.key)
            .field("name", &self.name)
            .finish_non_exhaustive()
    }
}
