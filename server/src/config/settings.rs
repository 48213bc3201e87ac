//! The validated settings of a server.
//!
//! `keys.rs` has the meaning and the default of each key, and [`Config::new`] maps the keys to fields.

use std::net::SocketAddr;
use std::num::NonZeroU32;
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::error::{ConfigError, ConfigWarning};
use super::kerberos::KerberosConfig;
use super::placement::Placements;
use super::raw::RawSettings;
use super::{
    AdminSettings, AuthenticationConfig, DEFAULT_DATA_DIR, EtcdSettings, FourLetterWords, Member,
    MetricsHttps, MonitoringConfig, Override, Secret, ThrottlingConfig, TlsPortSettings, TlsSetup,
    admission, check, exposure, half_done,
};

/// A server's settings and the file that they came from, for [`Server::start_with`](crate::Server::start_with).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FullConfig {
    pub config: Config,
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
        let (config, warnings) = Config::load(file, overrides)?;
        let file = file.map(Path::to_owned);
        Ok((Self { config, file }, warnings))
    }
}

/// All settings of one server. A limit that is `None` does not apply. A credential must be a [`Secret`], which `Debug` hides.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Config {
    pub server_id: u8,
    /// The `server.N` lines, in ascending order.
    pub members: Vec<Member>,
    /// The `dynamicConfigFile` that the members were read from.
    pub members_file: Option<PathBuf>,
    pub standalone_enabled: bool,
    pub quorum_listen_on_all_ips: bool,
    /// Has no effect. Older scripts set it.
    pub rejoin: bool,
    pub reconfig_enabled: bool,
    pub(crate) placements: Placements,

    pub data_dir: PathBuf,
    pub log_dir: PathBuf,
    pub data_dir_autocreate: bool,
    pub db_autocreate: bool,
    pub ignore_zookeeper_data: bool,
    pub ignore_missing_zookeeper_log: bool,
    pub zookeeper_log_dir: Option<PathBuf>,
    pub zookeeper_session_passwords: bool,

    /// 0.0.0.0 includes IPv6, as in Java. With `TlsSetup::secure_clients_only`, this is the TLS port.
    pub client_address: SocketAddr,
    pub zookeeper_port_enabled: bool,
    pub client_listen_backlog: Option<NonZeroU32>,
    pub client_handshake_timeout_ms: u32,
    pub connections_per_address_max: Option<NonZeroU32>,
    pub connections_max: Option<NonZeroU32>,
    pub frame_bytes_max: u32,

    pub requests_outstanding_max: u32,
    pub requests_per_connection_max: u32,
    /// At least one frame, like the next two.
    pub request_bytes_outstanding_max: u64,
    pub outbox_bytes_max: u64,
    pub answer_bytes_max: u64,
    pub recursive_delete_max: u32,
    /// `None` derives the capacity from the memory limit and the disk.
    pub capacity_bytes: Option<u64>,
    /// `None` derives the budget from the memory limit of the process.
    pub memory_budget_bytes: Option<u64>,
    pub bulk_writes_min: u32,
    pub history_bytes: u64,
    pub extended_writes: bool,

    pub tick_ms: u32,
    pub init_limit_ticks: u32,
    pub sync_limit_ticks: u32,
    pub session_timeout_min_ms: u32,
    /// Never below the minimum.
    pub session_timeout_max_ms: u32,
    pub heartbeat_ms: u32,

    pub log_segment_bytes: u64,
    pub snapshot_entries: u64,
    pub snapshot_log_bytes: Option<u64>,
    pub snapshot_interval_ms: Option<u64>,
    /// `None` keeps all snapshots.
    pub snapshots_kept: Option<NonZeroU32>,
    /// How far back the snapshots and the log reach, at least.
    pub history: Duration,
    pub backup_dir: Option<PathBuf>,
    pub backup_interval_ms: u64,
    pub backups_kept: NonZeroU32,
    pub backup_history: bool,
    pub archive_dir: Option<PathBuf>,
    pub archive_interval: Duration,
    pub archive_retention: Duration,

    pub four_letter_words: FourLetterWords,
    pub super_digest: Option<Secret>,
    pub skip_acl: bool,
    pub linearizable_reads: bool,
    /// Has no effect, because ACLs are checked when a request is applied.
    pub eager_acl_check: bool,
    pub enforce_quota: bool,
    pub read_only_mode_enabled: bool,

    pub ttl_nodes_enabled: bool,
    pub container_check_interval_ms: u32,
    pub container_deletes_per_minute_max: Option<NonZeroU32>,
    pub container_never_used_ms: Option<NonZeroU32>,

    pub tls: TlsSetup,
    pub authentication: AuthenticationConfig,
    /// Whether a client certificate's URI name is its identity, in place of its subject.
    pub identifies_by_uri: bool,
    /// Set if the JAAS file has a `Krb5LoginModule` for the server.
    pub(crate) kerberos: Option<KerberosConfig>,
    pub admin: AdminSettings,
    pub monitoring: MonitoringConfig,
    pub metrics_https: Option<MetricsHttps>,
    pub throttling: ThrottlingConfig,
    pub etcd: EtcdSettings,
}

impl Config {
    /// Reads and validates a `zoo.cfg`, if there is one, and then `overrides` in their order.
    pub(crate) fn load(
        file: Option<&Path>,
        overrides: &[Override],
    ) -> Result<(Self, Vec<ConfigWarning>), ConfigError> {
        let mut set = RawSettings::default();
        if let Some(path) = file {
            set.read_file(path)?;
        }
        for setting in overrides {
            set.set_override(setting)?;
        }
        set.read_dynamic_file()?;
        super::near_miss::refuse(&set)?;
        let kerberos = KerberosConfig::new(&mut set)?;
        let data_dir = check::data_dir(&set, file)?;
        let server_id = check::server_id(&mut set, file, &data_dir)?;
        check::adopt_secure_address(&mut set, server_id)?;
        let settings = Self::new(&mut set, file, data_dir, server_id, kerberos)?;
        set.warnings.extend(half_done::warnings(&settings, &set));
        set.warnings.extend(admission::warnings(&settings, &set));
        set.warnings.extend(exposure::check(&settings, &set)?);
        Ok((settings, set.warnings))
    }

    /// Must succeed without I/O if nothing is set. `file` is the `zoo.cfg`, on which some defaults depend.
    fn new(
        set: &mut RawSettings,
        file: Option<&Path>,
        data_dir: PathBuf,
        server_id: u8,
        kerberos: Option<KerberosConfig>,
    ) -> Result<Self, ConfigError> {
        let mut tls = TlsSetup::new(set)?;
        let client_address = check::client_address(set, file, server_id, &mut tls)?;
        let request_bytes = check::at_least_a_frame(set, "quorate.requestBytesMax")?;
        let outbox_bytes = check::at_least_a_frame(set, "quorate.outboxBytesMax")?;
        let tick_ms = set.number("tickTime");
        let (session_timeout_min_ms, session_timeout_max_ms) =
            check::session_timeouts(set, tick_ms)?;
        let authentication = AuthenticationConfig::new(set, &tls)?;
        let requests_outstanding_max = set.number("globalOutstandingLimit");
        let hours = |key: &str| Duration::from_secs(set.number::<u64>(key) * 3600);
        Ok(Self {
            server_id,
            standalone_enabled: set.is("standaloneEnabled"),
            quorum_listen_on_all_ips: set.is("quorumListenOnAllIPs"),
            rejoin: set.is("quorate.rejoin"),
            reconfig_enabled: set.is("reconfigEnabled"),
            placements: Placements::new(set),
            log_dir: set.path("dataLogDir").unwrap_or_else(|| data_dir.clone()),
            data_dir,
            data_dir_autocreate: set.is("datadir.autocreate"),
            db_autocreate: set.is("db.autocreate"),
            ignore_zookeeper_data: set.is("quorate.ignoreZookeeperData"),
            ignore_missing_zookeeper_log: set.is("quorate.ignoreMissingZookeeperLog"),
            zookeeper_log_dir: set.path("quorate.zookeeperLogDir"),
            zookeeper_session_passwords: set.is("quorate.zookeeperSessionPasswords"),
            client_address,
            zookeeper_port_enabled: set.is(exposure::ZOOKEEPER_PORT_ENABLED),
            client_listen_backlog: set.limit("clientPortListenBacklog"),
            client_handshake_timeout_ms: set.number("nio.sessionlessCnxnTimeout"),
            connections_per_address_max: set.limit("maxClientCnxns"),
            connections_max: set.limit("maxCnxns"),
            frame_bytes_max: set.number("jute.maxbuffer"),
            requests_outstanding_max,
            requests_per_connection_max: set
                .set_number("quorate.requestsPerConnectionMax")
                .unwrap_or((requests_outstanding_max / 4).max(1)),
            request_bytes_outstanding_max: request_bytes,
            outbox_bytes_max: outbox_bytes,
            answer_bytes_max: check::at_least_a_frame(set, "quorate.answerBytesMax")?,
            recursive_delete_max: set.number("quorate.recursiveDeleteMax"),
            capacity_bytes: set.bound("quorate.capacityBytes"),
            memory_budget_bytes: set.bound("quorate.memoryBudgetBytes"),
            bulk_writes_min: set.number("quorate.bulkWritesMin"),
            history_bytes: set.number("quorate.historyBytes"),
            extended_writes: set.is("quorate.extendedWrites"),
            tick_ms,
            init_limit_ticks: set.number("initLimit"),
            sync_limit_ticks: set.number("syncLimit"),
            session_timeout_min_ms,
            session_timeout_max_ms,
            log_segment_bytes: set.number("quorate.logSegmentBytes preAllocSize"),
            snapshot_entries: set.number("snapCount"),
            snapshot_log_bytes: set.bound("quorate.snapshotLogBytes snapSizeLimitInKb"),
            snapshot_interval_ms: set.bound("quorate.snapshotIntervalMs"),
            snapshots_kept: set
                .bound("autopurge.purgeInterval")
                .and_then(|_| set.limit("autopurge.snapRetainCount")),
            history: hours("quorate.historyHours"),
            backup_dir: set.path("quorate.backupDir"),
            backup_interval_ms: set.number("quorate.backupIntervalMs"),
            backups_kept: set.limit("quorate.backupsKept").unwrap_or(NonZeroU32::MIN),
            backup_history: set.is("quorate.backupHistory"),
            archive_dir: set.path("quorate.archiveDir"),
            archive_interval: Duration::from_millis(set.number("quorate.archiveIntervalMs")),
            archive_retention: hours("quorate.archiveHours"),
            four_letter_words: check::four_letter_words(set),
            super_digest: set
                .set_text("DigestAuthenticationProvider.superDigest")
                .map(|digest| Secret::new(digest.to_owned())),
            skip_acl: set.is("skipACL"),
            heartbeat_ms: set.number("quorate.heartbeatMs"),
            linearizable_reads: set.is("quorate.linearizableReads"),
            eager_acl_check: set.is("enableEagerACLCheck"),
            enforce_quota: set.is("enforceQuota"),
            read_only_mode_enabled: set.is("readonlymode.enabled"),
            ttl_nodes_enabled: set.is("extendedTypesEnabled"),
            container_check_interval_ms: set.number("znode.container.checkIntervalMs"),
            container_deletes_per_minute_max: set.limit("znode.container.maxPerMinute"),
            container_never_used_ms: set.limit("znode.container.maxNeverUsedIntervalMs"),
            members: set.members.values().map(|at| at.value.clone()).collect(),
            members_file: set.members_file.clone(),
            etcd: EtcdSettings::new(set, (client_address, tls.secure_client_address))?,
            tls,
            authentication,
            identifies_by_uri: set.text("ssl.clientIdentity") == "uri",
            kerberos,
            admin: AdminSettings::new(set)?,
            monitoring: MonitoringConfig::new(set)?,
            metrics_https: MetricsHttps::new(set)?,
            throttling: ThrottlingConfig::new(set),
        })
    }

    /// Reads the `server.N` lines of a `dynamicConfigFile`.
    pub fn members_in(file: &Path) -> Result<Vec<Member>, ConfigError> {
        let mut set = RawSettings::default();
        set.read_members(file)?;
        Ok(set.members.into_values().map(|at| at.value).collect())
    }

    /// Returns true if this server belongs to an ensemble, or if other servers can join it.
    pub fn is_ensemble(&self) -> bool {
        self.members.len() > 1 || (self.members.len() == 1 && !self.standalone_enabled)
    }

    /// Returns the TLS files without which a server does not start.
    pub fn required_tls_files(&self) -> Vec<PathBuf> {
        let admin = self.admin.tls.iter().filter(|_| self.admin.is_tls_only);
        let metrics = self.metrics_https.iter().map(|it| &it.tls);
        let ports = self.tls.client.iter().chain(&self.tls.peers);
        let ports = ports.chain(admin).chain(metrics);
        ports.flat_map(TlsPortSettings::files).cloned().collect()
    }

    /// Returns this server's own `server.N` line.
    pub(crate) fn this_member(&self) -> Option<&Member> {
        self.members
            .iter()
            .find(|member| member.id == self.server_id)
    }
}

/// The settings of server 1 if nothing is set. No file is read.
impl Default for Config {
    fn default() -> Self {
        let mut set = RawSettings::default();
        Self::new(&mut set, None, DEFAULT_DATA_DIR.into(), 1, None).expect("the defaults are valid")
    }
}
