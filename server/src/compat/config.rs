//! The released configuration types, as views of [`Settings`].
//!
//! [`ExtraConfig`] privately keeps the whole `Settings` that it was made from. The conversion back starts from those, and
//! overwrites every field that a view has. So a caller's edits apply, and a setting without a public field survives.

use std::fmt;
use std::net::SocketAddr;
use std::num::NonZeroU32;
use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::config::{
    AdminSettings, AuthenticationConfig, ClientAuth, ConfigError, ConfigWarning, EtcdListener,
    EtcdSettings, EtcdSocket, FourLetterWords, Member, MonitoringConfig, Note, Override, Place,
    Secret, Settings, Store, ThrottlingConfig, TlsPort, TlsPortSettings, TlsSetup,
};

/// A copy of some or all fields of a `T`.
trait View<T> {
    fn of(whole: &T) -> Self;

    /// Overwrites the fields that this view has.
    fn write_to(&self, whole: &mut T);
}

impl<T: Clone> View<T> for T {
    fn of(whole: &T) -> Self {
        whole.clone()
    }

    fn write_to(&self, whole: &mut T) {
        whole.clone_from(self);
    }
}

/// Declares a struct whose fields are views of the fields with the same names in another struct.
macro_rules! view {
    (
        $(#[$attribute:meta])*
        pub struct $view:ident: $whole:ident {
            $($(#[$field_attribute:meta])* pub $field:ident: $kind:ty,)*
        }
    ) => {
        $(#[$attribute])*
        pub struct $view {
            $($(#[$field_attribute])* pub $field: $kind,)*
        }

        impl View<$whole> for $view {
            fn of(whole: &$whole) -> Self {
                Self { $($field: View::of(&whole.$field),)* }
            }

            fn write_to(&self, whole: &mut $whole) {
                $(View::write_to(&self.$field, &mut whole.$field);)*
            }
        }
    };
}

/// The complete configuration of a server, for [`Server::start_with`](crate::Server::start_with).
///
/// It also carries the loaded settings that have no public field. To set one of those, pass an [`Override`] to
/// [`FullConfig::load`].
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
        let (settings, warnings) = Settings::load(file, overrides)?;
        Ok((Self::from_settings(&settings, file), warnings))
    }

    pub(crate) fn from_settings(settings: &Settings, file: Option<&Path>) -> Self {
        Self {
            config: Config::from_settings(settings),
            extra: ExtraConfig::from_settings(settings),
            file: file.map(Path::to_owned),
        }
    }

    pub(crate) fn to_settings(&self) -> Settings {
        self.extra.combined_with(&self.config)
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

/// The settings that [`Config`] has no field for. Not all of them are public fields.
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
    /// The `etcd.*` settings that [`EtcdConfig`] has no field for.
    pub etcd: EtcdOptions,
    base: Base,
}

/// The settings that a view was made from.
#[derive(Clone)]
struct Base(Box<Settings>);

/// Omits the values, which the caller's edits may have outdated.
impl fmt::Debug for Base {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("..")
    }
}

/// Compares only the settings that no view has a field for, by overwriting all others with the same values.
impl PartialEq for Base {
    fn eq(&self, other: &Self) -> bool {
        // With the values of each side in turn, because a port's TLS settings exist only if a view enables TLS on it.
        [self, other].into_iter().all(|side| {
            let mut views = FullConfig::from_settings(&side.0, None);
            let [own, others] = [self, other].map(|base| {
                views.extra.base = base.clone();
                views.to_settings()
            });
            own == others
        })
    }
}

impl Eq for Base {}

impl ExtraConfig {
    pub(super) fn from_settings(settings: &Settings) -> Self {
        Self {
            memory_budget_bytes: settings.memory_budget_bytes,
            bulk_writes_min: settings.bulk_writes_min,
            zookeeper_port_enabled: settings.zookeeper_port_enabled,
            admin_allowed_hosts: settings.admin.allowed_hosts.clone(),
            history: settings.history,
            backup_history: settings.backup_history,
            archive_dir: settings.archive_dir.clone(),
            archive_interval: settings.archive_interval,
            archive_retention: settings.archive_retention,
            etcd: View::of(&settings.etcd),
            base: Base(Box::new(settings.clone())),
        }
    }

    pub(super) fn combined_with(&self, config: &Config) -> Settings {
        let mut settings = Settings {
            memory_budget_bytes: self.memory_budget_bytes,
            bulk_writes_min: self.bulk_writes_min,
            zookeeper_port_enabled: self.zookeeper_port_enabled,
            history: self.history,
            backup_history: self.backup_history,
            archive_dir: self.archive_dir.clone(),
            archive_interval: self.archive_interval,
            archive_retention: self.archive_retention,
            ..Settings::clone(&self.base.0)
        };
        settings
            .admin
            .allowed_hosts
            .clone_from(&self.admin_allowed_hosts);
        View::write_to(&self.etcd, &mut settings.etcd);
        View::write_to(config, &mut settings);
        settings
    }
}

impl Default for ExtraConfig {
    fn default() -> Self {
        Self::from_settings(&Settings::default())
    }
}

view! {
    /// The basic settings of a server, with their keys in `zoo.cfg`. `docs/configuration.md` has the details and defaults.
    ///
    /// This struct and the structs in it gain no fields. [`FullConfig`] has all settings.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct Config: Settings {
        /// This server's ID, 0 to 254. The first of these applies: `quorate.serverId`, the file `myid` in [`Config::data_dir`], a
        /// single `server.N` line, the ID in the data, 1.
        pub server_id: u8,
        /// The `server.N` lines, in ascending order. Empty on a server without an ensemble.
        pub members: Vec<Member>,
        /// The `dynamicConfigFile` that the members were read from.
        pub members_file: Option<PathBuf>,
        /// `standaloneEnabled`: a single server is standalone, and not an ensemble of one.
        pub standalone_enabled: bool,
        /// `quorumListenOnAllIPs`: listen for peers on all addresses, not only on those in this server's line.
        pub quorum_listen_on_all_ips: bool,
        /// `quorate.rejoin`. It has no effect, because a server that has lost its data always rejoins.
        pub rejoin: bool,
        /// `reconfigEnabled`: whether clients may change the members.
        pub reconfig_enabled: bool,

        /// `dataDir`: snapshots and `myid`. A relative path is relative to the working directory, as in ZooKeeper.
        pub data_dir: PathBuf,
        /// `dataLogDir`: the write-ahead log.
        pub log_dir: PathBuf,
        /// `datadir.autocreate`: whether the server may start in directories that no server has used.
        pub data_dir_autocreate: bool,
        /// `db.autocreate`: whether a server without data may bootstrap. If false, it can only join an ensemble, unless the file
        /// `initialize` beside `myid` permits one bootstrap.
        pub db_autocreate: bool,
        /// `quorate.ignoreZookeeperData`: start empty in a directory that has only Apache ZooKeeper's files.
        pub ignore_zookeeper_data: bool,
        /// `quorate.ignoreMissingZookeeperLog`: migrate from ZooKeeper's snapshots without its log.
        pub ignore_missing_zookeeper_log: bool,
        /// `quorate.zookeeperSessionPasswords`: give new sessions the passwords that ZooKeeper would give them.
        pub zookeeper_session_passwords: bool,

        /// `clientPortAddress` and `clientPort`. As in Java, 0.0.0.0 includes IPv6. With [`TlsConfig::secure_clients_only`], this
        /// is the TLS port.
        pub client_address: SocketAddr,
        /// `clientPortListenBacklog`. `None` uses the server's default.
        pub client_listen_backlog: Option<NonZeroU32>,
        /// `nio.sessionlessCnxnTimeout`: how long a connection may take to send its connect request.
        pub client_handshake_timeout_ms: u32,
        /// `maxClientCnxns`: connections from one IP address. `None` is unlimited.
        pub connections_per_address_max: Option<NonZeroU32>,
        /// `maxCnxns`: connections in total. `None` is unlimited.
        pub connections_max: Option<NonZeroU32>,
        /// `jute.maxbuffer`: the longest frame that a client may send.
        pub frame_bytes_max: u32,

        /// `globalOutstandingLimit`: requests in flight on this server. At this limit and the next two, the server stops reading.
        pub requests_outstanding_max: u32,
        /// `quorate.requestsPerConnectionMax`: requests in flight on one connection.
        pub requests_per_connection_max: u32,
        /// `quorate.requestBytesMax`: the size of all requests in flight, at least one frame.
        pub request_bytes_outstanding_max: u64,
        /// `quorate.outboxBytesMax`: unsent responses and events beyond which a connection is closed, at least one frame.
        pub outbox_bytes_max: u64,
        /// `quorate.answerBytesMax`: the size of a listing, at least one frame.
        pub answer_bytes_max: u64,
        /// `quorate.recursiveDeleteMax`, in znodes.
        pub recursive_delete_max: u32,
        /// `quorate.historyBytes`.
        pub history_bytes: u64,
        /// `quorate.extendedWrites`.
        pub extended_writes: bool,

        /// `tickTime`: ZooKeeper's unit of time.
        pub tick_ms: u32,
        /// `initLimit`: how long a server may take to reach its leader and catch up before it logs a warning.
        pub init_limit_ticks: u32,
        /// `syncLimit`: how long a server may lag.
        pub sync_limit_ticks: u32,
        /// `minSessionTimeout`.
        pub session_timeout_min_ms: u32,
        /// `maxSessionTimeout`. Never below [`Config::session_timeout_min_ms`].
        pub session_timeout_max_ms: u32,

        /// `quorate.logSegmentBytes`, or `preAllocSize` in KiB: the size of a log segment.
        pub log_segment_bytes: u64,
        /// `snapCount`: the log entries after which a snapshot is due.
        pub snapshot_entries: u64,
        /// `quorate.snapshotLogBytes`, or `snapSizeLimitInKb`: the log size after which a snapshot is due. `None` is unlimited.
        pub snapshot_log_bytes: Option<u64>,
        /// `quorate.snapshotIntervalMs`: the time after which a snapshot is due, if anything was written. `None` is unlimited.
        pub snapshot_interval_ms: Option<u64>,
        /// `autopurge.snapRetainCount`: snapshots to keep, with the log since the oldest. `None`, which
        /// `autopurge.purgeInterval=0` sets, keeps all.
        pub snapshots_kept: Option<NonZeroU32>,
        /// `quorate.backupDir`: an existing directory for scheduled backups.
        pub backup_dir: Option<PathBuf>,
        /// `quorate.backupIntervalMs`.
        pub backup_interval_ms: u64,
        /// `quorate.backupsKept`: how many of this server's scheduled backups to keep.
        pub backups_kept: NonZeroU32,

        /// `quorate.heartbeatMs`: the interval of the leader's heartbeats. It must be the same on all servers, and much shorter
        /// than `tickTime` × `syncLimit`, or an election disconnects clients.
        pub heartbeat_ms: u32,

        /// `4lw.commands.whitelist`. As in ZooKeeper, it always includes `srvr`, and `isro` in read-only mode.
        pub four_letter_words: FourLetterWords,
        /// `DigestAuthenticationProvider.superDigest`: the superuser, whom no ACL restricts.
        pub super_digest: Option<Secret>,
        /// `skipACL`: ACLs are stored but not enforced.
        pub skip_acl: bool,
        /// `quorate.linearizableReads`: every read waits until a quorum has confirmed that it is up to date.
        pub linearizable_reads: bool,
        /// `enableEagerACLCheck`. It has no effect, because ACLs are checked when a request is applied.
        pub eager_acl_check: bool,
        /// `enforceQuota`: reject requests that exceed a hard quota.
        pub enforce_quota: bool,
        /// `readonlymode.enabled`: serve reads without a quorum to clients that accept that.
        pub read_only_mode_enabled: bool,

        /// `extendedTypesEnabled`: TTL znodes.
        pub ttl_nodes_enabled: bool,
        /// `znode.container.checkIntervalMs`: how often empty container and TTL znodes are deleted.
        pub container_check_interval_ms: u32,
        /// `znode.container.maxPerMinute`.
        pub container_deletes_per_minute_max: u32,
        /// `znode.container.maxNeverUsedIntervalMs`: the age at which a container that never had a child is deleted.
        pub container_never_used_ms: Option<NonZeroU32>,

        /// TLS on the client and peer ports.
        pub tls: TlsConfig,
        /// Authentication and the audit log.
        pub authentication: AuthenticationConfig,
        /// The admin port.
        pub admin: AdminConfig,
        /// The metrics port.
        pub monitoring: MonitoringConfig,
        /// Limits on new sessions.
        pub throttling: ThrottlingConfig,
        /// The etcd API.
        pub etcd: EtcdConfig,
    }
}

view! {
    /// The settings of the admin port.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct AdminConfig: AdminSettings {
        /// `admin.serverAddress` and `admin.serverPort`. `None` with `admin.enableServer=false`.
        pub address: Option<SocketAddr>,
        /// `admin.commandURL`. It begins with a slash, and does not end in one.
        pub command_url: String,
        /// `admin.idleTimeout`: how long a connection may be idle.
        pub idle_timeout_ms: u32,
        /// `admin.snapshot.enabled`.
        pub snapshot_enabled: bool,
        /// `admin.restore.enabled`.
        pub restore_enabled: bool,
        /// `admin.rateLimiterIntervalInMS`: the minimum time between two snapshots.
        pub rate_limit_ms: u32,
        /// `quorate.console`.
        pub console_enabled: bool,
    }
}

view! {
    /// The basic settings of the etcd API. [`EtcdOptions`] has further ones.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct EtcdConfig: EtcdSettings {
        /// `etcdPortAddress` and `etcdPort`. `None` without the latter, except that it has port 0 if a Unix socket in
        /// `etcd.listenUrls` enables the API.
        pub address: Option<SocketAddr>,
        /// `etcd.tls`: use TLS, configured by the `ssl.*` keys.
        pub tls: bool,
        /// `etcd.url`: see [`Config::etcd_url`].
        pub url: Option<String>,
        /// `etcd.quotaBytes`.
        pub quota_bytes: u64,
        /// `etcd.revisionsKept`. `None` leaves compaction to clients.
        pub revisions_kept: Option<u64>,
        /// `etcd.progressIntervalMs`.
        pub progress_interval_ms: u32,
    }
}

view! {
    /// Settings of the etcd API that [`EtcdConfig`] has no field for.
    #[derive(Clone, Debug, PartialEq, Eq)]
    #[non_exhaustive]
    pub struct EtcdOptions: EtcdSettings {
        /// `etcd.name`.
        pub name: Option<String>,
        /// `etcd.reconfigEnabled`: whether etcd clients may change the members.
        pub reconfig_enabled: bool,
        /// `etcd.listenUrls`: further addresses for clients.
        pub listeners: Vec<EtcdListener>,
        /// `etcd.metricsUrls`: addresses for probes and scrapes only.
        pub metrics_listeners: Vec<EtcdListener>,
        /// `etcd.gatewayEnabled`: whether the JSON gateway is served.
        pub gateway_enabled: bool,
        /// `etcd.corsOrigins`.
        pub cors_origins: Vec<String>,
        /// `etcd.retentionMs`. `None` leaves compaction to clients.
        pub retention: Option<Duration>,
        /// `etcd.txnOpsMax`.
        pub txn_ops_max: usize,
        /// `etcd.requestBytesMax`.
        pub request_bytes_max: usize,
        /// `etcd.tokenTtlMs`.
        pub token_ttl: Duration,
        /// The Unix sockets in `etcd.listenUrls` and `etcd.metricsUrls`.
        #[doc(hidden)]
        pub sockets: Vec<EtcdSocket>,
        /// Whether a Unix socket enables the API in place of `etcdPort`, so that [`EtcdConfig::address`] is not bound.
        #[doc(hidden)]
        pub is_without_port: bool,
    }
}

view! {
    /// Which ports use TLS, and their settings.
    #[derive(Clone, Debug, Default, PartialEq, Eq)]
    pub struct TlsConfig: TlsSetup {
        /// `secureClientPort` and `secureClientPortAddress`: the client port that accepts only TLS.
        pub secure_client_address: Option<SocketAddr>,
        /// Whether `secureClientPort` is set without `clientPort`. [`Config::client_address`] is then the TLS port, and no port
        /// accepts plaintext clients.
        pub secure_clients_only: bool,
        /// `client.portUnification`: the client port accepts both TLS and plaintext.
        pub client_port_unification: bool,
        /// `sslQuorum`: this server connects to its peers with TLS, and requires it of them.
        pub quorum: bool,
        /// `portUnification`: the peer port accepts both TLS and plaintext.
        pub quorum_port_unification: bool,
        /// Set if any client port accepts TLS.
        pub client: Option<TlsSettings>,
        /// Set with `sslQuorum` or `portUnification`.
        pub peers: Option<TlsSettings>,
    }
}

view! {
    /// The settings of one kind of TLS port. Their keys begin with `ssl.` or `ssl.quorum.`.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct TlsSettings: TlsPortSettings {
        /// The kind of port that these settings are for.
        pub port: TlsPort,
        /// `keyStore`: this server's certificate and key.
        pub key_store: Store,
        /// `trustStore`: the trusted certificates. `None` only if clients present no certificate.
        pub trust_store: Option<Store>,
        /// Whether TLS 1.2 is enabled. Both versions are, unless `enabledProtocols` or `protocol` restricts them.
        pub tls12: bool,
        /// Whether TLS 1.3 is enabled.
        pub tls13: bool,
        /// `ciphersuites`, by their names in Java. `None` enables all safe suites.
        pub cipher_suites: Option<Vec<String>>,
        /// `clientAuth`.
        pub client_auth: ClientAuth,
        /// `hostnameVerification`: a peer's certificate must match the host in its `server.N` line.
        pub hostname_verification: bool,
        /// `clientHostnameVerification`: also verify the host of a peer that connects to this server.
        pub client_hostname_verification: bool,
        /// `allowUnsafeCertificates`: accept what ZooKeeper accepts, even a certificate that can be forged or that its CA was not
        /// allowed to issue.
        pub takes_unsafe_certificates: bool,
        /// `handshakeDetectionTimeoutMillis`: how long a connection may take to show whether it uses TLS.
        pub handshake_detection_ms: u32,
        /// `client.certReload` or `sslQuorumReloadCertFiles`: reload changed files automatically.
        pub reload_on_change: bool,
    }
}

impl Config {
    /// Like [`FullConfig::load`], without the settings of [`ExtraConfig`]. Setting one of those causes a warning.
    ///
    /// Prefer [`FullConfig::load`], which keeps all settings.
    pub fn load(
        file: Option<&Path>,
        overrides: &[Override],
    ) -> Result<(Self, Vec<ConfigWarning>), ConfigError> {
        let (full, mut warnings) = FullConfig::load(file, overrides)?;
        let settings = full.to_settings();
        // Dropping one of these would admit clients that the configuration keeps out.
        for (key, is_set) in [
            ("admin.forceHttps", settings.admin.is_tls_only),
            ("ssl.clientIdentity", settings.identifies_by_uri),
            (
                "ssl.quorum.server.trustStore.location",
                settings
                    .tls
                    .peers
                    .as_ref()
                    .is_some_and(|it| it.outgoing_trust_store.is_some()),
            ),
        ] {
            if is_set {
                let place = Place::Setting { name: key.into() };
                return Err(place.invalid("Config::load cannot keep this setting: use FullConfig::load and Server::start_with"));
            }
        }
        if full.extra != ExtraConfig::default() {
            let name = "Config::load".to_owned();
            warnings.push(ConfigWarning {
                place: Place::Setting { name },
                note: Note::NoEffect(
                    "the settings of ExtraConfig are ignored: use FullConfig::load and Server::start_with",
                ),
            });
        }
        Ok((full.config, warnings))
    }

    /// Reads the `server.N` lines of a `dynamicConfigFile`.
    ///
    /// # Errors
    ///
    /// [`ConfigError`]: the file cannot be read, or has other lines.
    pub fn members_in(file: &Path) -> Result<Vec<Member>, ConfigError> {
        Settings::members_in(file)
    }

    /// Returns true if this server belongs to an ensemble, or if other servers can join it.
    pub fn is_ensemble(&self) -> bool {
        self.members.len() > 1 || (self.members.len() == 1 && !self.standalone_enabled)
    }

    /// Returns this server's entry in [`Config::members`].
    pub fn this_member(&self) -> Option<&Member> {
        self.members
            .iter()
            .find(|member| member.id == self.server_id)
    }

    /// Returns the URL that this server advertises to etcd clients if it listens on `port`.
    pub fn etcd_url(&self, port: u16) -> String {
        self.to_settings().etcd_url(port)
    }

    pub(super) fn from_settings(settings: &Settings) -> Self {
        View::of(settings)
    }

    /// Uses the default of every other setting.
    pub(super) fn to_settings(&self) -> Settings {
        let mut settings = Settings::default();
        View::write_to(self, &mut settings);
        settings
    }
}

impl TlsConfig {
    /// Returns true if [`Config::client_address`] accepts clients without TLS.
    pub fn is_plain_port_open(&self) -> bool {
        !self.secure_clients_only
    }

    /// Returns true if clients can authenticate with a certificate.
    pub fn certificates_are_asked_for(&self) -> bool {
        let client = self.client.as_ref();
        client.is_some_and(|client| client.client_auth != ClientAuth::None)
    }
}

impl TlsSettings {
    pub(super) fn from_settings(settings: &TlsPortSettings) -> Self {
        View::of(settings)
    }

    /// Uses the default of every other setting.
    pub(super) fn to_settings(&self) -> TlsPortSettings {
        let mut settings = TlsPortSettings::with_defaults(self.port, self.key_store.clone());
        View::write_to(self, &mut settings);
        settings
    }
}

impl View<Option<TlsPortSettings>> for Option<TlsSettings> {
    fn of(whole: &Option<TlsPortSettings>) -> Self {
        whole.as_ref().map(TlsSettings::from_settings)
    }

    fn write_to(&self, whole: &mut Option<TlsPortSettings>) {
        match (self, whole) {
            (Some(view), Some(settings)) => View::write_to(view, settings),
            (view, whole) => *whole = view.as_ref().map(TlsSettings::to_settings),
        }
    }
}
