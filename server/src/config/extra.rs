//! The settings that [`Config`] has no field for.
//!
//! `Config` and the structs in it are released with public fields only, so a new field would break programs that
//! construct or destructure them. Every new setting is a field of [`ExtraConfig`] instead.

use std::path::{Path, PathBuf};
use std::time::Duration;

use super::error::{ConfigError, ConfigWarning};
use super::kerberos::KerberosConfig;
use super::placement::Placements;
use super::settings::Settings;
use super::{Config, EtcdOptions, Override, TlsOptions, TlsPort, check, exposure, value};

/// The settings that were added after [`Config`] was frozen. Later versions add fields.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ExtraConfig {
    /// `quorate.memoryBudgetBytes`. `None` derives the budget from the memory limit of the process.
    pub memory_budget_bytes: Option<u64>,
    /// `quorate.bulkWritesMin`: the smallest window for bulk writers while an interactive writer is active.
    pub bulk_writes_min: u32,
    /// `quorate.zookeeperPortEnabled`, default true: whether the ports for ZooKeeper clients are opened.
    pub zookeeper_port_enabled: bool,
    /// `admin.allowedHosts`: further names for the `Host` header on the admin port, or `*`. Empty if it is not set.
    pub admin_allowed_hosts: Vec<String>,
    /// `quorate.adminKeyOnly`: whether every request to the admin port needs the key in the `admin-access` file.
    pub admin_key_only: bool,
    /// `quorate.historyHours`: how far back the snapshots and the log reach, at least.
    pub history: Duration,
    /// `quorate.backupHistory`: whether scheduled backups include the log.
    pub backup_history: bool,
    /// `quorate.archiveDir`: where committed entries and snapshots are copied continuously.
    pub archive_dir: Option<PathBuf>,
    /// `quorate.archiveIntervalMs`.
    pub archive_interval: Duration,
    /// `quorate.archiveHours`: how far back the archive reaches, at least.
    pub archive_retention: Duration,
    /// The `etcd.*` settings that [`EtcdConfig`](super::EtcdConfig) has no field for.
    pub etcd: EtcdOptions,
    /// The `ssl.*` settings that [`TlsSettings`](super::TlsSettings) has no field for.
    pub(crate) client_tls: TlsOptions,
    /// The corresponding `ssl.quorum.*` settings.
    pub(crate) peer_tls: TlsOptions,
    /// `quorate.zone` and `quorate.leaderPriority`.
    pub(crate) placements: Placements,
    /// Set by [`FullConfig::load`] if the JAAS file has a `Krb5LoginModule` for the server.
    pub(crate) kerberos: Option<KerberosConfig>,
}

impl ExtraConfig {
    /// Must succeed if nothing is set. A default that depends on another setting is an `Option` field.
    fn new(set: &Settings) -> Result<Self, ConfigError> {
        let hours = |key| Duration::from_secs(set.number::<u64>(key) * 3600);
        Ok(Self {
            memory_budget_bytes: set.bound("quorate.memoryBudgetBytes"),
            bulk_writes_min: set.number("quorate.bulkWritesMin"),
            zookeeper_port_enabled: set.is(exposure::ZOOKEEPER_PORT_ENABLED),
            admin_allowed_hosts: allowed_hosts(set)?,
            admin_key_only: set.is("quorate.adminKeyOnly"),
            history: hours("quorate.historyHours"),
            backup_history: set.is("quorate.backupHistory"),
            archive_dir: set.path("quorate.archiveDir"),
            archive_interval: Duration::from_millis(set.number("quorate.archiveIntervalMs")),
            archive_retention: hours("quorate.archiveHours"),
            etcd: EtcdOptions::new(set)?,
            client_tls: TlsOptions::new(set, TlsPort::Client)?,
            peer_tls: TlsOptions::new(set, TlsPort::Peer)?,
            placements: Placements::new(set),
            kerberos: None,
        })
    }
}

/// Rejects entries that could never match a `Host` header, such as a URL or a wildcard pattern.
fn allowed_hosts(set: &Settings) -> Result<Vec<String>, ConfigError> {
    const KEY: &str = "admin.allowedHosts";
    let names: Vec<String> = value::list(set.set_text(KEY).unwrap_or_default()).collect();
    let is_invalid = |name: &&String| *name != "*" && name.contains(['*', '/', ' ', '\t']);
    match names.iter().find(is_invalid) {
        Some(name) => Err(set.place(KEY).invalid(format!(
            "{name:?} is not a host name: list whole names separated by commas, or * for any name"
        ))),
        None => Ok(names),
    }
}

impl Default for ExtraConfig {
    fn default() -> Self {
        Self::new(&Settings::default()).expect("the defaults are valid")
    }
}

/// The complete configuration of a server, for [`Server::start_with`](crate::Server::start_with).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct FullConfig {
    pub config: Config,
    pub extra: ExtraConfig,
    /// The `zoo.cfg` that was loaded. With `reconfigEnabled=true`, the server records its members in `<file>.members`.
    pub file: Option<PathBuf>,
}

impl FullConfig {
    /// Loads and checks the configuration. `file` is a `zoo.cfg`. Of two `overrides` with one key, the later one
    /// applies. The warnings are for the log, one line each, in the order of the file.
    ///
    /// # Errors
    ///
    /// [`ConfigError`]: a file cannot be read, or a value is invalid.
    pub fn load(
        file: Option<&Path>,
        overrides: &[Override],
    ) -> Result<(Self, Vec<ConfigWarning>), ConfigError> {
        let mut settings = Settings::default();
        if let Some(path) = file {
            settings.read_file(path)?;
        }
        for setting in overrides {
            settings.set_override(setting)?;
        }
        settings.read_dynamic_file()?;
        let mut extra = ExtraConfig::new(&settings)?;
        extra.kerberos = KerberosConfig::new(&mut settings)?;
        let (config, warnings) = check::check(settings, file)?;
        let file = file.map(Path::to_owned);
        Ok((
            Self {
                config,
                extra,
                file,
            },
            warnings,
        ))
    }
}

/// Uses the default of every extra setting.
impl From<Config> for FullConfig {
    fn from(config: Config) -> Self {
        Self {
            config,
            extra: ExtraConfig::default(),
            file: None,
        }
    }
}
