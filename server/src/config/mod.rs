//! The configuration of one server.
//!
//! [`FullConfig::load`] combines, in rising precedence: defaults, ZooKeeper's `zoo.cfg`, environment
//! variables, flags. The last two arrive as [`Override`]s in that order, with the same keys as in
//! the file, so each value is checked in one place. Units are part of the names. Unknown keys give
//! a [`ConfigWarning`], and a bad value is a [`ConfigError`] with its place. Nothing here opens a
//! socket or creates a file.
//!
//! Source of keys, defaults and checks: ZooKeeper's administrator's guide, "Configuration
//! Parameters". Differences are noted at the fields.

mod admin;
mod authentication;
mod check;
mod encoding;
mod error;
mod etcd;
mod exposure;
mod extra;
mod flags;
mod half_done;
pub mod jaas;
mod jaas_file;
mod java_format;
#[cfg_attr(not(feature = "kerberos"), path = "without_kerberos.rs")]
pub(crate) mod kerberos;
mod keys;
mod kind;
mod lookup;
mod member;
mod monitoring;
mod my_id;
mod path;
pub(crate) mod placement;
mod properties;
mod secret;
mod settings;
mod spelling;
#[cfg(test)]
mod tests;
mod throttling;
mod tls;
mod value;
mod words;

use std::net::SocketAddr;
use std::num::NonZeroU32;
use std::path::{Path, PathBuf};

pub use self::admin::{AdminConfig, DEFAULT_ADMIN_PORT};
pub use self::authentication::{AuditConfig, AuthenticationConfig, DigestAlgorithm};
pub use self::error::{ConfigError, ConfigWarning, Note, Place};
#[doc(hidden)]
pub use self::etcd::EtcdSocket;
pub(crate) use self::etcd::ListenAddress;
pub use self::etcd::{EtcdConfig, EtcdListener, EtcdOptions};
pub use self::extra::{ExtraConfig, FullConfig};
#[doc(hidden)]
pub use self::flags::Flag;
pub use self::member::{ClientAddress, Member, PeerAddress, Role};
pub use self::monitoring::MonitoringConfig;
pub use self::secret::Secret;
pub use self::throttling::{SessionRate, ThrottlingConfig};
pub(crate) use self::tls::TlsOptions;
pub use self::tls::{ClientAuth, Store, TlsConfig, TlsPort, TlsSettings};
pub use self::words::FourLetterWords;

use self::settings::Settings;

/// The data directory of a server without a `zoo.cfg`, relative to the working directory.
pub const DEFAULT_DATA_DIR: &str = "quorate-data";

/// ZooKeeper's conventional client port.
pub const DEFAULT_CLIENT_PORT: u16 = 2181;

/// ZooKeeper's `jute.maxbuffer`, 0xfffff.
pub const DEFAULT_FRAME_BYTES_MAX: u32 = 1_048_575;

/// The settings of a server, with their keys in `zoo.cfg`. `docs/configuration.md` has their meanings and defaults.
///
/// This struct and the structs in it gain no fields; newer settings are in [`ExtraConfig`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Config {
    /// This server's number, 0 to 254: `quorate.serverId`; else the file `myid` in [`Config::data_dir`]; else a lone
    /// `server.N` line; else its data; else 1. ZooKeeper's limit: 255 is taken by TTL nodes' owner ids.
    pub server_id: u8,
    /// The `server.N` lines, in ascending order. Empty on a server without an ensemble.
    pub members: Vec<Member>,
    /// The `dynamicConfigFile` that has them, if one does.
    pub members_file: Option<PathBuf>,
    /// `standaloneEnabled`: a single server is standalone and not an ensemble of one.
    pub standalone_enabled: bool,
    /// `quorumListenOnAllIPs`: listen for the other servers not only on the address in this server's own line.
    pub quorum_listen_on_all_ips: bool,
    /// `quorate.rejoin`. It has no effect, as a server without its data is always taken in again, and exists for older
    /// scripts.
    pub rejoin: bool,
    /// `reconfigEnabled`: whether clients may change the members.
    pub reconfig_enabled: bool,

    /// `dataDir`: snapshots and `myid`. A relative path is relative to the working directory, as in ZooKeeper.
    pub data_dir: PathBuf,
    /// `dataLogDir`: the write-ahead log.
    pub log_dir: PathBuf,
    /// `datadir.autocreate`: whether a start may begin in folders that no server has used.
    pub data_dir_autocreate: bool,
    /// `db.autocreate`: whether a server without data may begin a tree. Else it takes the file `initialize` beside
    /// `myid`, which permits it once; without it, the server can only join others.
    pub db_autocreate: bool,
    /// `quorate.ignoreZookeeperData`: start without data where only Apache ZooKeeper's files are.
    pub ignore_zookeeper_data: bool,
    /// `quorate.ignoreMissingZookeeperLog`: go on from ZooKeeper's snapshots alone.
    pub ignore_missing_zookeeper_log: bool,
    /// `quorate.zookeeperSessionPasswords`: give new sessions the passwords that ZooKeeper would give them.
    pub zookeeper_session_passwords: bool,

    /// `clientPortAddress` and `clientPort`. 0.0.0.0 means, as in Java, all addresses including IPv6. Where only
    /// `secureClientPort` is set, this is its address: see [`TlsConfig::secure_clients_only`].
    pub client_address: SocketAddr,
    /// `clientPortListenBacklog`. None uses the server's own value.
    pub client_listen_backlog: Option<NonZeroU32>,
    /// `nio.sessionlessCnxnTimeout`: how long a connection may take to send its connect request.
    pub client_handshake_timeout_ms: u32,
    /// `maxClientCnxns`: connections from one IP address. None is no bound.
    pub connections_per_address_max: Option<NonZeroU32>,
    /// `maxCnxns`: connections in total. None is no bound.
    pub connections_max: Option<NonZeroU32>,
    /// `jute.maxbuffer`: the longest frame that a client may send. ZooKeeper takes it as a system property only.
    pub frame_bytes_max: u32,

    // Limits on requests and replies under way. At a limit the server stops reading from the connection; for the outbox
    // it closes it.
    /// `globalOutstandingLimit`: requests under way on this server. ZooKeeper's default bounds its throughput by the
    /// disk round trips of a thousand requests.
    pub requests_outstanding_max: u32,
    /// `quorate.requestsPerConnectionMax`: the same on one connection, so that one client cannot use it up alone.
    pub requests_per_connection_max: u32,
    /// `quorate.requestBytesMax`: size of all requests under way, at least one frame.
    pub request_bytes_outstanding_max: u64,
    /// `quorate.outboxBytesMax`: replies and events that may wait to be sent on one connection, at least one frame.
    pub outbox_bytes_max: u64,
    /// `quorate.answerBytesMax`: of a list, at least one frame.
    pub answer_bytes_max: u64,
    /// `quorate.recursiveDeleteMax`: znodes.
    pub recursive_delete_max: u32,
    /// `quorate.historyBytes`.
    pub history_bytes: u64,
    /// `quorate.extendedWrites`.
    pub extended_writes: bool,

    /// `tickTime`: ZooKeeper's unit of time.
    pub tick_ms: u32,
    /// `initLimit`: how long a server may take to connect to its leader and catch up. A slower one logs that.
    pub init_limit_ticks: u32,
    /// `syncLimit`: how long a server may be behind.
    pub sync_limit_ticks: u32,
    /// `minSessionTimeout`.
    pub session_timeout_min_ms: u32,
    /// `maxSessionTimeout`. Never below [`Config::session_timeout_min_ms`].
    pub session_timeout_max_ms: u32,

    /// `quorate.logSegmentBytes`, or `preAllocSize` in KiB: the size of a log segment.
    pub log_segment_bytes: u64,
    /// `snapCount`: a snapshot is due after so many log entries. Reading one back costs about a microsecond, and
    /// writing a snapshot much more: hence a higher default than ZooKeeper's.
    pub snapshot_entries: u64,
    /// `quorate.snapshotLogBytes`, or `snapSizeLimitInKb`: the same in bytes of log. None is no bound.
    pub snapshot_log_bytes: Option<u64>,
    /// `quorate.snapshotIntervalMs`: the same in time, if anything was written. None is no bound.
    pub snapshot_interval_ms: Option<u64>,
    /// `autopurge.snapRetainCount`: snapshots to keep, with the log since the oldest of them. None keeps all, as
    /// ZooKeeper does by default, and is set by `autopurge.purgeInterval=0`.
    pub snapshots_kept: Option<NonZeroU32>,
    /// `quorate.backupDir`: the server makes backups of itself in this folder, which has to exist.
    pub backup_dir: Option<PathBuf>,
    /// `quorate.backupIntervalMs`: how often.
    pub backup_interval_ms: u64,
    /// `quorate.backupsKept`: its own newest backups to keep there.
    pub backups_kept: NonZeroU32,

    /// `quorate.heartbeatMs`: the interval of the leader's heartbeats. Others stand for election after nine to twelve
    /// intervals without one. It has to be the same on all servers, and small beside `tickTime` × `syncLimit`, or an
    /// election costs clients their connections.
    pub heartbeat_ms: u32,

    /// `4lw.commands.whitelist`, and always `srvr` (and `isro` in read-only mode), as in ZooKeeper.
    pub four_letter_words: FourLetterWords,
    /// `DigestAuthenticationProvider.superDigest`: the superuser, whom no ACL restricts. From the file or the
    /// environment, never from argv.
    pub super_digest: Option<Secret>,
    /// `skipACL`: ACLs are kept but not enforced.
    pub skip_acl: bool,
    /// `quorate.linearizableReads`: every read waits until a majority has confirmed that it misses nothing. Otherwise a
    /// server answers from what it has applied, as in ZooKeeper.
    pub linearizable_reads: bool,
    /// `enableEagerACLCheck`. It has no effect, as ACLs are checked when a request is applied.
    pub eager_acl_check: bool,
    /// `enforceQuota`: hard quota limits refuse requests.
    pub enforce_quota: bool,
    /// `readonlymode.enabled`: serve reads without a quorum to clients that accept that.
    pub read_only_mode_enabled: bool,

    /// `extendedTypesEnabled`: TTL nodes.
    pub ttl_nodes_enabled: bool,
    /// `znode.container.checkIntervalMs`: how often empty container and TTL nodes are deleted.
    pub container_check_interval_ms: u32,
    /// `znode.container.maxPerMinute`: how many of them.
    pub container_deletes_per_minute_max: u32,
    /// `znode.container.maxNeverUsedIntervalMs`: a container that never had a child is deleted after so long.
    pub container_never_used_ms: Option<NonZeroU32>,

    pub tls: TlsConfig,
    pub authentication: AuthenticationConfig,
    pub admin: AdminConfig,
    pub monitoring: MonitoringConfig,
    pub throttling: ThrottlingConfig,
    pub etcd: EtcdConfig,
}

/// Decodes a small file in any encoding that the configuration may have.
///
/// # Errors
///
/// Why it cannot be decoded, and what to do.
pub fn text(bytes: &[u8]) -> Result<String, &'static str> {
    encoding::decode(bytes).map_err(|garbled| garbled.reason)
}

/// A setting from a flag or an environment variable.
pub struct Override {
    /// The key as in `zoo.cfg`.
    pub key: &'static str,
    /// The value, parsed as in the file.
    pub value: String,
    /// The name for messages: `--tick-ms`, `QUORATE_TICK_MS`.
    pub name: String,
}

/// Without the value, which may be a secret.
impl std::fmt::Debug for Override {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Override")
            .field("key", &self.key)
            .field("name", &self.name)
            .finish_non_exhaustive()
    }
}

impl Config {
    /// As [`FullConfig::load`], without the settings of [`ExtraConfig`]. Setting one of those causes a warning.
    pub fn load(
        file: Option<&Path>,
        overrides: &[Override],
    ) -> Result<(Self, Vec<ConfigWarning>), ConfigError> {
        let (full, mut warnings) = FullConfig::load(file, overrides)?;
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

    /// The `server.N` lines in a `dynamicConfigFile`, as they are now.
    ///
    /// # Errors
    ///
    /// [`ConfigError`]: it cannot be read, or holds something else.
    pub fn members_in(file: &Path) -> Result<Vec<Member>, ConfigError> {
        let mut settings = Settings::default();
        settings.read_members(file)?;
        Ok(settings.members.into_values().map(|at| at.value).collect())
    }

    /// Whether this server belongs to an ensemble, or is ready to be joined by others.
    pub fn is_ensemble(&self) -> bool {
        self.members.len() > 1 || (self.members.len() == 1 && !self.standalone_enabled)
    }

    /// This server among [`Config::members`].
    pub fn this_member(&self) -> Option<&Member> {
        self.members
            .iter()
            .find(|member| member.id == self.server_id)
    }
}
