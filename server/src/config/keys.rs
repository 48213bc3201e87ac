//! The one declaration of each setting: its key, flag, variable, type, default and help.
//!
//! Parsing, spelling corrections, the flags of `quorate serve` and the tables of `docs/configuration.md` are all derived
//! from it. Sources: ZooKeeper's administrator's guide of 3.10, "Configuration Parameters", and its sample `zoo.cfg`s.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use super::error::Place;
use super::flags::Flag;
use super::kind::{BYTES_MAX, I32_MAX, I32_MIN, Kind, Kind::*, Value, idle};
use super::properties::Entry;
use super::{admin, authentication, etcd, monitoring, path, placement, throttling, tls, value};

/// The condition for [`Key::default_with`] that the server has a configuration file.
pub(super) const ZOO_CFG: &str = "zoo.cfg";

/// A setting, and its row in the manual.
pub(super) struct Key {
    /// Space-separated keys, without ZooKeeper's prefix for system properties. Several keys are separate settings
    /// that share a description. `superUser.N` and `kerberos.*` match every key with that prefix.
    pub(super) names: &'static str,
    pub(super) kind: Kind,
    /// The default as written in a file, or a description if `check` computes it.
    pub(super) default: &'static str,
    /// A condition, and the default that applies instead if it holds.
    pub(super) conditional_default: Option<(&'static str, &'static str)>,
    /// Markdown for the manual, and the source of the flag's help.
    pub(super) meaning: &'static str,
    pub(super) flag: Option<Flag>,
    /// The key grants access to data, so it takes effect only if written exactly. ZooKeeper ignores
    /// other spellings, and correcting them would grant access that ZooKeeper denied.
    pub(super) grants: bool,
}

const fn key(names: &'static str, kind: Kind, default: &'static str, meaning: &'static str) -> Key {
    Key {
        names,
        kind,
        default,
        conditional_default: None,
        meaning,
        flag: None,
        grants: false,
    }
}

const fn grant(
    names: &'static str,
    kind: Kind,
    default: &'static str,
    meaning: &'static str,
) -> Key {
    Key {
        grants: true,
        ..key(names, kind, default, meaning)
    }
}

/// Declares a ZooKeeper key that has no effect in Quorate; `why` is logged. Never use this for a
/// key if ignoring it could grant access or lose data.
const fn ignored(names: &'static str, why: &'static str) -> Key {
    key(names, Ignored, "", why)
}

/// All settings, grouped and ordered like the tables of `docs/configuration.md`.
#[rustfmt::skip]
pub(super) const TABLES: &[&[Key]] = &[
    // Files.
    &[
        key("dataDir", Path, "`quorate-data`; required in `zoo.cfg`",
            "Directory for snapshots and `myid`.")
            .flag("Storage", "data-dir", "DIR", "QUORATE_DATA_DIR"),
        key("dataLogDir", Path, "same as `dataDir`",
            "Directory for the write-ahead log.")
            .flag("Storage", "data-log-dir", "DIR", "QUORATE_DATA_LOG_DIR"),
        key("datadir.autocreate", Switch, "true",
            "With `false` (or the variable `ZOO_DATADIR_AUTOCREATE_DISABLE=1`), the server refuses to start in a \
             `dataDir` or `dataLogDir` that no server has used, which catches an unmounted volume. A `version-2` \
             subdirectory marks the directory as intended for use."),
        key("db.autocreate", Switch, "true",
            "With `true`, servers bootstrap a new ensemble once every voter is running and empty. With `false`, a server \
             without data can only join an existing ensemble. `quorate bootstrap` writes a one-time marker (the file `initialize` beside `myid`) that \
             permits one bootstrap. Recommended in production: see [deployment](guides/deploy.md)."),
        key("quorate.ignoreZookeeperData", Switch, "false",
            "Do not [migrate ZooKeeper's data](coming-from-zookeeper.md): keep the server's own data, or start empty. \
             ZooKeeper's files are kept, but it can no longer start on them.")
            .flag("Storage", "ignore-zookeeper-data", "", "QUORATE_IGNORE_ZOOKEEPER_DATA"),
        key("quorate.ignoreMissingZookeeperLog", Switch, "false",
            "Migrate from ZooKeeper's snapshots alone when its transaction log is not found. Writes after the \
             last snapshot are lost."),
        key("quorate.zookeeperLogDir", Path, "same as `dataLogDir`",
            "ZooKeeper's `dataLogDir`, from which a migration reads its transaction log."),
        key("quorate.logSegmentBytes", Of(value::segment_bytes), "67108864",
            "Size of a log segment in bytes, from 1 MiB to 4 GiB.")
            .flag("Log and snapshots", "log-segment-bytes", "BYTES", "QUORATE_LOG_SEGMENT_BYTES"),
        key("preAllocSize", Of(value::segment_kib), "",
            "Size of a log segment in KiB; ZooKeeper's equivalent of `quorate.logSegmentBytes`."),
        key("snapCount", AtLeast(0, I32_MAX, 2, "the minimum number of entries between snapshots"), "1000000",
            "Take a snapshot after at most this many log entries. The minimum is 2.")
            .flag("Log and snapshots", "snapshot-entries", "N", "QUORATE_SNAPSHOT_ENTRIES"),
        key("quorate.snapshotLogBytes", Number(-BYTES_MAX, BYTES_MAX), "268435456",
            "Take a snapshot after about this many bytes of log. 0 disables this trigger.")
            .flag("Log and snapshots", "snapshot-log-bytes", "BYTES", "QUORATE_SNAPSHOT_LOG_BYTES"),
        key("snapSizeLimitInKb", Of(value::kib), "", "ZooKeeper's equivalent of `quorate.snapshotLogBytes`, in KiB."),
        key("quorate.snapshotIntervalMs", Number(-BYTES_MAX, BYTES_MAX), "86400000",
            "Take a snapshot after at most this many milliseconds if anything was written. 0 disables this trigger."),
        key("autopurge.snapRetainCount", AtLeast(I32_MIN, I32_MAX, 3, "the minimum number of snapshots to keep"), "3",
            "Number of snapshots to keep, along with the log since the oldest of them. The minimum is 3. On a nearly \
             full disk, only the newest is kept.")
            .flag("Log and snapshots", "snapshots-kept", "N", "QUORATE_SNAPSHOTS_KEPT"),
        key("autopurge.purgeInterval", Of(value::interval), "1",
            "0 keeps all snapshots and logs. With any other value, old ones are deleted as soon as a newer \
             snapshot is on disk."),
        key("quorate.backupDir", Path, "",
            "Directory for [scheduled backups](guides/backup.md#scheduled-backups). Setting it enables them. The \
             directory must exist.")
            .flag("Backups", "backup-dir", "DIR", "QUORATE_BACKUP_DIR"),
        // A shorter interval would leave little time for other work.
        key("quorate.backupIntervalMs", Number(1000, BYTES_MAX), "86400000",
            "Milliseconds between scheduled backups. The minimum is 1000.")
            .flag("Backups", "backup-interval-ms", "MS", "QUORATE_BACKUP_INTERVAL_MS"),
        key("quorate.backupsKept", Number(1, I32_MAX), "7",
            "Number of this server's most recent backups to keep in `quorate.backupDir`.")
            .flag("Backups", "backups-kept", "N", "QUORATE_BACKUPS_KEPT"),
        key("quorate.backupHistory", Switch, "false",
            "Include the log in scheduled backups, so that they [contain past moments](guides/backup.md#what-a-backup-contains)."),
        key("quorate.historyHours", Number(0, I32_MAX), "0",
            "Keep snapshots and the log for this many hours, for [undo](guides/undo.md#retention). A nearly full disk \
             shortens the history, oldest first."),
        key("quorate.archiveDir", Path, "",
            "Directory for a [continuous archive](guides/undo.md#continuous-archive) of the log. Setting it enables the \
             archive. The directory must exist."),
        key("quorate.archiveIntervalMs", Number(100, BYTES_MAX), "60000",
            "Milliseconds between two copies to the archive. The minimum is 100."),
        key("quorate.archiveHours", Number(1, I32_MAX), "168",
            "Keep the archive for this many hours. A nearly full disk shortens it, oldest first."),
    ],
    // Client port.
    &[
        // Kubernetes sets QUORATE_CLIENT_PORT to a URL wherever a service is called quorate-client, hence `_NUMBER` in
        // the variables for ports.
        key("clientPort", Of(value::client_port), "2181; required in `zoo.cfg`",
            "Port for ZooKeeper clients. As a flag or variable, 0 selects any free port.")
            .flag("Client port", "client-port", "PORT", "QUORATE_CLIENT_PORT_NUMBER"),
        key("clientPortAddress", Host, "127.0.0.1",
            "Address to listen on. 0.0.0.0 means all addresses, including IPv6. A host name is resolved once, \
             preferring IPv4.")
            .flag("Client port", "client-address", "HOST", "QUORATE_CLIENT_ADDRESS")
            .default_with(ZOO_CFG, "0.0.0.0"),
        key("quorate.zookeeperPortEnabled", Switch, "true",
            "`false` closes `clientPort` and `secureClientPort`, so that the server [serves only the etcd \
             API](security.md#protecting-both-client-ports). Requires `etcdPort`."),
        key("clientPortListenBacklog", Number(I32_MIN, I32_MAX), "-1",
            "Length of the TCP accept queue. -1 means 1024."),
        key("nio.sessionlessCnxnTimeout", Number(1, I32_MAX), "10000",
            "Milliseconds that a new connection has to request a session."),
        key("maxClientCnxns", Number(I32_MIN, I32_MAX), "60",
            "Maximum connections from one IP address; 0 means unlimited. The Kubernetes API server opens one \
             etcd connection per resource type.")
            .flag("Client port", "connections-per-address-max", "N", "QUORATE_CONNECTIONS_PER_ADDRESS_MAX")
            .default_with("etcdPort", "20000"),
        key("maxCnxns", Number(I32_MIN, I32_MAX), "0",
            "Maximum connections in total; with 0, only the open-file limit applies.")
            .flag("Client port", "connections-max", "N", "QUORATE_CONNECTIONS_MAX"),
        key("leaderServes", Of(throttling::leader_serves), "yes",
            "With `no`, the leader of a multi-server ensemble serves no clients; they connect to its peers."),
        key("4lw.commands.whitelist", Text, "srvr",
            "Comma-separated [four-letter words](reference/admin.md#four-letter-words) to enable, or `*` for \
             all. `srvr`, `isro` and `peer` are always enabled.")
            .flag("Client port", "four-letter-words", "LIST", "QUORATE_FOUR_LETTER_WORDS"),
    ],
    // Connection throttling.
    &[
        key("connection_throttle_tokens", Number(0, I32_MAX), "0",
            "Capacity of the token bucket, which is the largest burst. 0 disables throttling."),
        key("connection_throttle_fill_time", Number(1, I32_MAX), "1", "Milliseconds between refills of the bucket."),
        key("connection_throttle_fill_count", Number(1, I32_MAX), "1", "Tokens added per refill."),
        key("connection_throttle_freeze_time", Number(-1, I32_MAX), "-1",
            "Milliseconds between adjustments of the probability that a client is rejected at random. -1 \
             disables random rejection."),
        key("connection_throttle_drop_increase", Of(throttling::millionths), "0.02",
            "Amount added to the rejection probability per adjustment while the bucket is empty."),
        key("connection_throttle_drop_decrease", Of(throttling::millionths), "0.002",
            "Amount subtracted from the rejection probability per adjustment while few tokens are in use."),
        key("connection_throttle_decrease_ratio", Of(throttling::millionths), "0",
            "Threshold for lowering the rejection probability, as a fraction of the bucket's capacity."),
        key("connection_throttle_weight_enabled", Switch, "false",
            "With `true`, each session takes as many tokens as its weight."),
        key("connection_throttle_global_session_weight", Number(1, I32_MAX), "3", "Weight of a new session."),
        key("connection_throttle_renew_session_weight", Number(1, I32_MAX), "2", "Weight of a resumed session."),
        key("connection_throttle_local_session_weight", Number(1, I32_MAX), "1",
            "Lower bound for the weights of new and resumed sessions. Quorate has no local sessions."),
    ],
    // TLS.
    &[
        key("secureClientPort", Of(value::client_port), "",
            "TLS-only port for clients. If `clientPort` is not set, this is the only client port."),
        key("secureClientPortAddress", Host, "0.0.0.0",
            "Address of the TLS port, in the same form as `clientPortAddress`."),
        key("client.portUnification", Switch, "false",
            "With `true`, the client port accepts both TLS and plaintext connections."),
        key("sslQuorum", Switch, "false",
            "With `true`, this server uses TLS to connect to its peers and requires TLS from them."),
        key("portUnification", Switch, "false",
            "With `true`, the peer port accepts both TLS and plaintext connections. Use it while switching \
             between the two."),
        key("ssl.keyStore.location ssl.quorum.keyStore.location", File, "required with TLS",
            "File with this server's certificate and private key: PEM, PKCS12 or JKS. If a PEM file has no key, \
             the key is read from the `.key` file beside it (`tls.key` for `tls.crt`)."),
        key("ssl.trustStore.location ssl.quorum.trustStore.location", File, "required with TLS",
            "File with the trusted CA certificates. The client port needs none if `ssl.clientAuth` is `none`."),
        key("ssl.keyStore.password ssl.trustStore.password ssl.quorum.keyStore.password \
             ssl.quorum.trustStore.password", Password, "",
            "Password of the store. It is used literally, including any quotes and special characters."),
        key("ssl.keyStore.passwordPath ssl.trustStore.passwordPath ssl.quorum.keyStore.passwordPath \
             ssl.quorum.trustStore.passwordPath", File, "",
            "File that contains the password. It takes precedence over the `password` key."),
        key("ssl.keyStore.type ssl.trustStore.type ssl.quorum.keyStore.type ssl.quorum.trustStore.type",
            Of(tls::store_type), "",
            "Ignored, because the format is detected from the file's contents. `BCFKS` is rejected."),
        key("ssl.server.trustStore.location ssl.quorum.server.trustStore.location", File, "",
            "Trust store that [verifies incoming connections](security.md#separate-stores-for-each-direction), in place of \
             `ssl.trustStore` or `ssl.quorum.trustStore`."),
        key("ssl.quorum.client.keyStore.location", File, "",
            "Key store with which this server connects to its peers, in place of `ssl.quorum.keyStore`."),
        key("ssl.server.trustStore.password ssl.quorum.server.trustStore.password ssl.quorum.client.keyStore.password",
            Password, "", "Password of the store."),
        key("ssl.server.trustStore.passwordPath ssl.quorum.server.trustStore.passwordPath \
             ssl.quorum.client.keyStore.passwordPath", File, "", "File that contains the password."),
        key("ssl.server.trustStore.type ssl.quorum.server.trustStore.type ssl.quorum.client.keyStore.type",
            Of(tls::store_type), "", "Ignored, like `ssl.keyStore.type`."),
        key("client.certReload sslQuorumReloadCertFiles", Switch, "true",
            "Reload certificates and keys automatically when their files change. With `false`, changes take \
             effect on SIGHUP or a restart."),
        key("ssl.clientAuth", Of(tls::client_auth), "need",
            "Client certificates: `need` requires a trusted one, `want` makes it optional, and `none` does not \
             request one."),
        key("ssl.clientIdentity", Of(tls::client_identity), "subject",
            "What identifies a client certificate: its `subject`, or its [`uri` name](security.md#uri-identities-spiffe), as in SPIFFE."),
        key("ssl.quorum.clientAuth", Of(tls::peer_auth), "need",
            "Only `need` is supported: peers authenticate each other by certificate."),
        key("ssl.hostnameVerification ssl.quorum.hostnameVerification", Switch, "true",
            "Trust a server only if its certificate is valid for the host name in its `server.N` line."),
        key("ssl.quorum.clientHostnameVerification", Switch, "true",
            "Also verify the host names of peers that connect to this server."),
        key("ssl.clientHostnameVerification",
            Off("verifying client host names is",
                "remove the line, and control access with x509 or ip ACLs"), "false",
            "`true` is rejected: the server does not look up clients in DNS."),
        key("ssl.enabledProtocols ssl.quorum.enabledProtocols", Of(tls::enabled_protocols), "TLSv1.3,TLSv1.2",
            "TLS versions to enable. Versions before 1.2 are never enabled."),
        key("ssl.allowUnsafeCertificates ssl.quorum.allowUnsafeCertificates", Switch, "false",
            "With `true`, trust [unsafe certificates](security.md#certificate-validation) that ZooKeeper \
             accepts, such as those signed with SHA-1."),
        key("ssl.protocol ssl.quorum.protocol", Of(tls::protocol), "TLSv1.3",
            "`TLSv1.2` disables TLS 1.3, as in Java."),
        key("ssl.ciphersuites ssl.quorum.ciphersuites", Text, "all secure suites",
            "Comma-separated cipher suites by their Java names, in order of preference."),
        key("ssl.handshakeDetectionTimeoutMillis ssl.quorum.handshakeDetectionTimeoutMillis",
            Number(1, I32_MAX), "5000",
            "Milliseconds to wait for a connection's first bytes, which show whether it uses TLS."),
        key("ssl.crlFile ssl.quorum.crlFile", File, "",
            "File with [certificate revocation lists](security.md#revocation-lists-and-allowed-names), in PEM or DER."),
        key("ssl.allowedCommonNames ssl.quorum.allowedCommonNames", Text, "",
            "Comma-separated names. A certificate must have one of them as its common name."),
        key("ssl.allowedHostnames ssl.quorum.allowedHostnames", Text, "",
            "Comma-separated host names or IP addresses. A certificate must have one of them in its subjectAltNames."),
        key("ssl.quorum.allowUnauthenticated", Switch, "false",
            "With `true`, peer connections are encrypted but certificates are not verified, so any host that reaches \
             the peer port can read and change all data."),
        key("ssl.crl ssl.ocsp ssl.quorum.crl ssl.quorum.ocsp",
            Off("online checking of certificate revocation is",
                "remove the line, and set ssl.crlFile or ssl.quorum.crlFile, or use short-lived certificates"), "false",
            "`true` is rejected: the server does not download revocation lists or query OCSP responders."),
        key("com.sun.net.ssl.checkRevocation", Text, "false",
            "The JVM's default for `ssl.crl` and `ssl.quorum.crl`. With `true`, a client or peer port that verifies \
             certificates needs its `crlFile`, or `crl=false`."),
        key("ssl.context.supplier.class",
            Refused(JAVA_CLASS, "set ssl.keyStore.location and ssl.trustStore.location instead"), "",
            "Rejected: Quorate cannot load a Java class that supplies the TLS context."),
        key("ssl.quorum.context.supplier.class",
            Refused(JAVA_CLASS,
                "set ssl.quorum.keyStore.location and ssl.quorum.trustStore.location instead"), "",
            "Rejected: Quorate cannot load a Java class that supplies the TLS context."),
    ],
    // etcd API.
    &[
        key("etcdPort", Number(0, 65_535), "",
            "Enables the [etcd API](etcd.md) on this port, usually 2379. 0 selects any free port.")
            .flag("etcd API", "etcd-port", "PORT", "QUORATE_ETCD_PORT_NUMBER"),
        key("etcdPortAddress", Host, "same as `clientPortAddress`",
            "Address of the etcd port.")
            .flag("etcd API", "etcd-address", "HOST", "QUORATE_ETCD_ADDRESS"),
        key("etcd.url", Of(etcd::url),
            "built from `etcdPortAddress`, else the host in this server's `server.N` line, else `localhost`",
            "Client URL that this server advertises in the etcd member list.")
            .flag("etcd API", "etcd-url", "URL", "QUORATE_ETCD_URL"),
        key("etcd.tls", Switch, "false",
            "With `true`, the etcd port accepts only TLS, configured by the `ssl.*` keys."),
        key("etcd.quotaBytes", Number(1, BYTES_MAX), "2147483648",
            "Limit on the total size of all versions of all keys. Exceeding it raises the NOSPACE alarm."),
        key("etcd.quotaLikeEtcd", Switch, "false",
            "With `true`, the [quota](etcd.md#compaction-and-the-space-quota) counts a version as no more than it takes in etcd's \
             database, rather than in memory. `quorate etcd` sets it."),
        key("etcd.revisionsKept", Number(0, BYTES_MAX), "0",
            "Automatic compaction: the leader keeps this many recent revisions. 0 leaves compaction to clients."),
        key("etcd.progressIntervalMs", Number(100, I32_MAX), "600000",
            "Milliseconds between progress notifications on an idle watch that requested them."),
        key("etcd.retentionMs", Number(0, BYTES_MAX), "0",
            "Automatic compaction: the leader keeps the revisions of this many milliseconds. 0 leaves compaction to clients."),
        key("etcd.txnOpsMax", Number(1, 32_768), "128",
            "Maximum operations in a transaction."),
        key("etcd.requestBytesMax", Number(1, etcd::REQUEST_BYTES_LIMIT), "1572864", "Maximum size of a request, up to 64 MiB."),
        key("etcd.tokenTtlMs", Number(1000, BYTES_MAX), "300000",
            "Milliseconds after its last use at which an authentication token expires."),
        key("etcd.name", Text, "`server.N`", "Name of this server in the etcd member list."),
        grant("etcd.reconfigEnabled", Switch, "false",
            "With `true`, etcd clients can [add and remove members](etcd.md#members). Requires `reconfigEnabled=true`."),
        key("etcd.listenUrls", Of(etcd::listen_urls), "",
            "Further addresses for etcd clients, as comma-separated URLs such as `https://10.0.0.1:2379` or `unix:///run/etcd.sock`. \
             A Unix socket enables the API even without `etcdPort`."),
        key("etcd.metricsUrls", Of(etcd::listen_urls), "",
            "URLs that serve only the health probes, `/metrics` and `/version` of the etcd port."),
        key("etcd.peerListenUrls", Of(etcd::listen_urls), "",
            "URLs to listen on for peers, in place of the address in this server's `server.N` line. `sslQuorum` decides on TLS, \
             and `quorumListenOnAllIPs` takes precedence."),
        key("etcd.listenBeforeBootstrap", Switch, "true",
            "With `false`, an empty server whose lines name only itself [skips the 5 s wait](guides/from-etcd.md#startup-and-readiness), \
             and listens for former peers while it serves."),
        key("etcd.newCluster", Switch, "false",
            "Set by `quorate etcd` in the cluster state `new`: as in etcd, a majority of empty members bootstraps without \
             the rest. Other servers use [`quorate bootstrap`](guides/deploy.md#bootstrap-the-ensemble) for that."),
        key("etcd.gatewayEnabled", Switch, "true", "`false` disables the JSON gateway of the etcd port."),
        key("etcd.corsOrigins", Text, "",
            "Comma-separated origins whose web pages may use the JSON gateway, or `*` for any."),
    ],
    // Admin port.
    &[
        key("admin.enableServer", Switch, "true", "Enables the HTTP admin port, which also serves health probes."),
        key("admin.serverAddress", Host, "127.0.0.1",
            "Address of the admin port, which serves the web console and health probes. 0.0.0.0 means all addresses, \
             including IPv6.")
            .flag("Admin port", "admin-address", "HOST", "QUORATE_ADMIN_ADDRESS"),
        key("admin.serverPort", Number(0, 65_535), "8080",
            "Port number of the admin port. 0 selects any free port.")
            .flag("Admin port", "admin-port", "PORT", "QUORATE_ADMIN_PORT_NUMBER"),
        key("admin.allowedHosts", Text, "",
            "Comma-separated DNS names under which the admin port is used, or `*` for any. Other public names are \
             [rejected](security.md#dns-rebinding) if this key is set or the port is on loopback."),
        key("admin.commandURL", Of(admin::command_url), "/commands", "URL path prefix of the admin commands."),
        key("admin.idleTimeout", Number(1, I32_MAX), "30000",
            "Milliseconds after which a connection that neither sends nor reads is closed."),
        key("admin.snapshot.enabled admin.restore.enabled", Switch, "true",
            "`false` disables the `snapshot` or `restore` command."),
        key("admin.rateLimiterIntervalInMS", Number(0, I32_MAX), "300000",
            "Minimum milliseconds between two `snapshot` commands."),
        key("quorate.console", Switch, "true",
            "Serves the [web console](console.md) at `/console/`, unless `admin.commandURL` uses that path."),
        key("quorate.adminKeyOnly", Switch, "false",
            "Serves only requests that have the key in the `admin-access` file, as local `quorate` commands do. This also \
             closes the probes, metrics and console on the admin port."),
        key("admin.forceHttps", Switch, "false",
            "With `true`, the admin port [accepts only TLS](security.md#tls-on-the-admin-and-metrics-ports), configured by \
             the `ssl.quorum.*` keys, or by the `ssl.*` keys if only those name a key store. Probes from loopback may use \
             plaintext."),
        key("admin.portUnification", Switch, "false",
            "With `true`, the admin port accepts both TLS and plaintext, unless `admin.forceHttps` is set."),
        key("admin.needClientAuth", Switch, "false",
            "With `true`, TLS clients of the admin port need a trusted certificate, except for the health probes."),
        key("admin.ssl.trustStore.location", File, "",
            "CA certificates for `admin.needClientAuth`. If set, the `admin.ssl.*` keys replace the trust store, revocation \
             lists and allowed names that the admin port otherwise shares with another port."),
        key("admin.ssl.trustStore.password", Password, "", "Password of the store."),
        key("admin.ssl.trustStore.passwordPath admin.ssl.crlFile", File, "", "Files of the admin port, as for the `ssl.*` keys."),
        key("admin.ssl.allowedCommonNames admin.ssl.allowedHostnames", Text, "",
            "Like the `ssl.` keys of the same names, for clients of the admin port."),
    ],
    // Metrics.
    &[
        key("metricsProvider.className", Of(monitoring::provider), "",
            "`org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider` opens the metrics port for \
             [Prometheus](monitoring/README.md). ZooKeeper's two other providers open no port."),
        key("metricsProvider.httpHost", Host, "0.0.0.0", "Address of the metrics port."),
        key("metricsProvider.httpPort", Number(0, 65_535), "7000", "Port number of the metrics port."),
        key("metricsProvider.httpsPort", Number(0, 65_535), "",
            "Port number for [metrics over TLS](security.md#tls-on-the-admin-and-metrics-ports). The plaintext port then \
             opens only if `metricsProvider.httpPort` is set."),
        key("metricsProvider.ssl.keyStore.location metricsProvider.ssl.trustStore.location metricsProvider.ssl.crlFile \
             metricsProvider.ssl.keyStore.passwordPath metricsProvider.ssl.trustStore.passwordPath", File, "",
            "Files of the TLS metrics port, as for the `ssl.*` keys."),
        key("metricsProvider.ssl.keyStore.password metricsProvider.ssl.trustStore.password", Password, "",
            "Password of the store."),
        key("metricsProvider.ssl.keyStore.type metricsProvider.ssl.trustStore.type", Of(tls::store_type), "",
            "Ignored, like `ssl.keyStore.type`."),
        key("metricsProvider.ssl.need.client.auth", Switch, "true", "Scrapers need a trusted certificate."),
        key("metricsProvider.ssl.want.client.auth", Switch, "true",
            "If no certificate is needed but a trust store is set, verify the certificate of a scraper that has one."),
        key("metricsProvider.ssl.allowedCommonNames metricsProvider.ssl.allowedHostnames", Text, "",
            "Like the `ssl.` keys of the same names, for scrapers."),
        key("metricsProvider.ssl.enabledProtocols", Of(tls::enabled_protocols), "TLSv1.3,TLSv1.2", "TLS versions to enable."),
        key("metricsProvider.ssl.ciphersuites", Text, "all secure suites", "Comma-separated cipher suites by their Java names."),
        key("metricsProvider.exportJvmInfo", Switch, "true",
            "Export process metrics: `process_*`, and the `jvm_*` metrics that apply to Quorate."),
        // Each directory adds about a dozen series to a monitoring system.
        key("metricsProvider.lockDirectories", Number(0, I32_MAX), "100",
            "Maximum number of [lock and election directories](monitoring/README.md#locks-and-elections) with \
             their own metrics. 0 disables these metrics."),
    ],
    // Time.
    &[
        // The value in ZooKeeper's sample file, and ZooKeeper's default for a file that omits the key.
        key("tickTime", Number(1, TICK_MS_MAX), "2000",
            "Length of a tick, ZooKeeper's unit of time, in milliseconds.")
            .flag("Timeouts", "tick-ms", "MS", "QUORATE_TICK_MS")
            .default_with(ZOO_CFG, "3000"),
        key("minSessionTimeout", Of(value::session_timeout), "2 ticks",
            "Shortest session timeout that a client is granted, in milliseconds.")
            .flag("Timeouts", "session-timeout-min-ms", "MS", "QUORATE_SESSION_TIMEOUT_MIN_MS"),
        key("maxSessionTimeout", Of(value::session_timeout), "20 ticks",
            "Longest session timeout that a client is granted, in milliseconds. It applies to new sessions and to \
             increases; resuming a session never lowers its timeout.")
            .flag("Timeouts", "session-timeout-max-ms", "MS", "QUORATE_SESSION_TIMEOUT_MAX_MS"),
    ],
    // Ensemble.
    &[
        key("server.N", Member, "none (standalone)",
            "One line per server: `host:port:port[:role][;[host:]clientPort][;[host:]secureClientPort]`, with `;;` before a \
             TLS port alone. The first port is the peer \
             port; the second (ZooKeeper's election port) is unused. The role is `participant` or `observer`."),
        key("quorate.server", Member, "",
            "`N=host:port:port`, equivalent to a `server.N` line. These entries replace all `server.N` lines in \
             the file. Repeat the flag for each server; in the variable, separate entries with spaces.")
            .flag("Ensemble", "server", "N=HOST:PORT:PORT[:ROLE][;CLIENT_PORT]", "QUORATE_SERVERS"),
        key("quorate.serverId", Of(value::server_id), "the contents of `myid` in `dataDir`",
            "This server's id, from 0 to 254. Required in a multi-server ensemble.")
            .flag("Ensemble", "server-id", "N", "QUORATE_SERVER_ID"),
        key("dynamicConfigFile", Path, "",
            "File that holds the `server.N` lines; the main file must then have none. Changes take effect within \
             seconds, without a restart."),
        key("initLimit", Number(1, I32_MAX), "10",
            "Ticks after which a server that is still joining reports this in its log; it keeps trying. Required \
             in a file that lists several servers."),
        key("syncLimit", Number(1, I32_MAX), "5",
            "Ticks without contact with a quorum after which a server [stops \
             serving](concepts/ensembles.md#behaviour-without-a-quorum). Required in a file that lists several \
             servers."),
        // With a slower heartbeat, a server would seem lost between two heartbeats. With a faster
        // one, busy machines would trigger elections.
        key("quorate.heartbeatMs", Number(20, 200), "50",
            "Interval between leader heartbeats, from 20 to 200 ms. Use the same value on all servers. See \
             [leader election](concepts/ensembles.md#leader-election)."),
        key("quorate.zone", Of(placement::check_zone), "",
            "This server's failure domain, such as `eu-west-1a`, or a list by server ID, such as `1:east,2:west`. \
             `quorate health` reports whether the ensemble [survives the loss](guides/regions.md#zones) of each zone."),
        key("quorate.leaderPriority", Of(placement::check_leader_priority), "1",
            "From 0 to 100, or a list by server ID, such as `1:2,3:0`. Leadership moves to the healthy voter with the \
             [highest priority](guides/regions.md#leader-priority). A server with 0 leads only until it can hand over."),
        grant("reconfigEnabled", Switch, "false",
            "With `true`, clients change the membership with \
             [`reconfig`](guides/membership.md#dynamic-reconfiguration) instead of the `server.N` lines. Each \
             server records the current members in `<file>.members` beside its configuration file."),
        key("readonlymode.enabled", Switch, "false",
            "With `true`, a server without a quorum serves clients that accept a read-only session."),
        key("standaloneEnabled", Switch, "true",
            "With `false`, a server with a single `server.N` line runs as an ensemble of one instead of standalone."),
        key("quorumListenOnAllIPs", Switch, "false",
            "Listen for peers on all addresses, not only on the address in this server's `server.N` line."),
        key("multiAddress.enabled", Switch, "false",
            "Allow several addresses in a `server.N` line, separated by <code>&#124;</code>."),
        key("peerType", Of(value::role), "",
            "`participant` or `observer`. The role in the `server.N` line takes precedence; a mismatch logs a \
             warning."),
        key("electionAlg", Only("3", "only algorithm 3 is supported: remove the line"), "3", "Only 3 is supported."),
        key("quorate.rejoin", Switch, "",
            "Ignored: a server that has lost its data rejoins automatically.")
            .flag("Ensemble", "rejoin", "", "QUORATE_REJOIN"),
    ],
    // Authentication, authorization and features.
    &[
        grant("DigestAuthenticationProvider.superDigest", Of(value::super_digest), "",
            "Superuser credentials as `user:base64(sha1(user:password))`. The superuser bypasses all ACLs. The \
             flag takes the path of a file that contains the value.")
            .flag("Authentication", "super-digest-file", "FILE", "QUORATE_SUPER_DIGEST_FILE")
            .secret("QUORATE_SUPER_DIGEST"),
        key("DigestAuthenticationProvider.enabled", Switch, "true", "`false` disables the `digest` scheme."),
        key("DigestAuthenticationProvider.digestAlg", Of(authentication::digest_algorithm), "SHA1",
            "Hash of the `digest` scheme: `SHA1`, `SHA-256`, `SHA-384`, `SHA-512` or `SHA-512/256`. Use the same \
             value on all servers. Existing ACLs keep the hashes that they were created with."),
        key("java.security.auth.login.config", Of(path::java_path), "",
            "JAAS file that defines the [SASL users](security.md#users-and-passwords-sasl), or the keytab for \
             [Kerberos](security.md#kerberos)."),
        key("sasl.serverconfig", Text, "Server", "Section of the JAAS file to use."),
        grant("kerberos.removeHostFromPrincipal kerberos.removeRealmFromPrincipal", Of(value::exact_switch), "false",
            "With `true`, the SASL user of a Kerberos principal omits the `/host` or the `@REALM`."),
        grant("security.auth_to_local", Text, "DEFAULT",
            "[Rules](security.md#kerberos-user-names) that map Kerberos principals to user names. A principal that \
             no rule matches is rejected."),
        key("java.security.krb5.conf", Of(path::java_path), "`KRB5_CONFIG`, else `/etc/krb5.conf`",
            "Kerberos configuration file. The server reads `default_realm` and `clockskew` from it."),
        grant("java.security.krb5.realm", Text, "", "Overrides `default_realm` in `krb5.conf`."),
        grant("SASLAuthenticationProvider.superPassword", Text, "",
            "Overrides the password of the user `super` in the JAAS file."),
        grant("superUser superUser.N", Text, "", "SASL users that bypass all ACLs."),
        grant("X509AuthenticationProvider.superUser", Text, "",
            "The `x509` identity, usually the subject, of a client certificate that bypasses all ACLs."),
        key("ssl.authProvider", Only("x509", "only the x509 provider is supported: remove the line"), "x509",
            "Only `x509` is supported."),
        key("authProvider.N", Of(authentication::provider), "",
            "Enables a built-in provider by its ZooKeeper class name: `SASLAuthenticationProvider`, \
             `X509AuthenticationProvider` or `EnsembleAuthenticationProvider`. Other classes have no effect, and are refused as `authProvider.x509` if clients present certificates."),
        key("enforce.auth.enabled", Switch, "false",
            "With `true`, clients [must authenticate](security.md#requiring-authentication) with a scheme in \
             `enforce.auth.schemes`."),
        key("enforce.auth.schemes", Text, "", "Comma-separated schemes that satisfy `enforce.auth.enabled`."),
        key("sessionRequireClientSASLAuth", Switch, "false", "With `true`, clients must authenticate with SASL."),
        grant("allowSaslFailedClients", Switch, "false",
            "With `true`, a client that fails SASL authentication stays connected, unauthenticated."),
        key("ensembleAuthName", Text, "",
            "Comma-separated names of this ensemble. A client that requests another name with the `ensemble` \
             scheme is disconnected."),
        key("audit.enable", Switch, "false", "`true` enables the [audit log](security.md#audit-log)."),
        key("quorate.auditLog", Of(Entry::path), "`audit/audit.log` in `dataDir`", "Path of the audit log."),
        // The minimum leaves space for several records.
        key("quorate.auditLogBytes", Number(64 << 10, BYTES_MAX), "10485760",
            "Size at which the audit log is rotated."),
        key("quorate.auditLogsKept", Number(1, 1000), "10", "Number of rotated audit logs to keep."),
        key("quorate.zookeeperSessionPasswords", Switch, "false",
            "With `true`, sessions opened from then on survive a [rollback to \
             ZooKeeper](coming-from-zookeeper.md#roll-back-to-zookeeper). As in ZooKeeper, anyone who knows a \
             session's id can then take it over. Enable it only when every server runs a release that has this \
             key."),
        grant("skipACL", Of(value::yes_or_no), "no", "With `yes`, ACLs are stored but not enforced."),
        key("enforceQuota", Switch, "false", "With `true`, requests that exceed a hard quota are rejected."),
        key("quorate.linearizableReads", Switch, "false",
            "With `true`, every read waits until a quorum confirms that the server is up to date."),
        key("quorate.extendedWrites", Switch, "true",
            "`false` on any server disables [extended writes](extensions.md#extended-writes) for the whole \
             ensemble."),
        key("extendedTypesEnabled", Switch, "true", "`false` disables TTL znodes."),
        key("znode.container.checkIntervalMs", Number(1, I32_MAX), "60000",
            "Milliseconds between checks for empty containers and expired TTL znodes."),
        key("znode.container.maxPerMinute", Number(0, I32_MAX), "0",
            "Maximum number of containers and TTL znodes deleted per minute. 0 means no limit; ZooKeeper's default is 10000."),
        key("znode.container.maxNeverUsedIntervalMs", Number(I32_MIN, I32_MAX), "0",
            "Milliseconds after which a container that never had a child is deleted. 0 means never."),
    ],
    // Limits.
    &[
        key("jute.maxbuffer", Of(value::frame_bytes), "1048575",
            "Maximum size of a request, in bytes.")
            .flag("Limits", "frame-bytes-max", "BYTES", "QUORATE_FRAME_BYTES_MAX"),
        key("globalOutstandingLimit", Number(1, I32_MAX), "16384",
            "Maximum requests in flight on this server.")
            .flag("Limits", "requests-outstanding-max", "N", "QUORATE_REQUESTS_OUTSTANDING_MAX"),
        key("quorate.requestsPerConnectionMax", Number(1, I32_MAX), "a quarter of `globalOutstandingLimit`",
            "Maximum requests in flight on one connection.")
            .flag("Limits", "requests-per-connection-max", "N", "QUORATE_REQUESTS_PER_CONNECTION_MAX"),
        key("quorate.bulkWritesMin", Number(1, I32_MAX), "32",
            "Minimum number of small writes that [bulk writers](guides/limits.md#fair-writes) may have in flight together while other clients write."),
        key("quorate.capacityBytes", Number(0, BYTES_MAX), "0",
            "This server's [capacity](guides/sizing.md#capacity) for stored data. 0 derives it from the memory limit and the disk."),
        key("quorate.memoryBudgetBytes", Number(0, BYTES_MAX), "0",
            "[Memory budget](guides/limits.md#memory-budget) for the requests and unsent responses of all clients. 0 means half of the memory limit."),
        key("quorate.requestBytesMax", Number(1, BYTES_MAX), "67108864",
            "Maximum total size of the requests in flight on this server. \
             The default is at least four times `jute.maxbuffer`.")
            .flag("Limits", "request-bytes-max", "BYTES", "QUORATE_REQUEST_BYTES_MAX"),
        key("quorate.outboxBytesMax", Number(1, BYTES_MAX), "16777216",
            "Maximum size of unread responses and events per connection. A client that exceeds it is disconnected. \
             The default is at least four times `jute.maxbuffer`.")
            .flag("Limits", "outbox-bytes-max", "BYTES", "QUORATE_OUTBOX_BYTES_MAX"),
        key("quorate.answerBytesMax", Number(1, BYTES_MAX), "67108864",
            "Maximum size of a list response; a larger one fails with error -1. Java clients lose their \
             connection on a response above their own `jute.maxbuffer`; set this key to that value so that they \
             get the error instead. The default is at least four times `jute.maxbuffer`."),
        key("quorate.recursiveDeleteMax", Number(1, I32_MAX), "10000",
            "Maximum number of znodes in one [recursive delete](extensions.md#recursive-delete)."),
        key("quorate.historyBytes", Number(0, BYTES_MAX), "16777216",
            "Memory for the [change history](extensions.md#changes-since-a-zxid). Each change takes about 120 \
             bytes plus its path."),
    ],
    // Rejected.
    &[
        key("forceSync", Of(value::force_sync), "yes",
            "`no` is rejected; remove the line. Quorate never acknowledges a write before it is on disk, and \
             concurrent writes share one fsync."),
        key("quorum.auth.enableSasl quorum.auth.learnerRequireSasl quorum.auth.serverRequireSasl",
            Off("SASL between servers is",
                "set sslQuorum=true to authenticate peers by certificate"), "false",
            "`true` is rejected; set `sslQuorum=true` instead. Peers authenticate each other by certificate."),
    ],
    // Ignored.
    &[
        ignored("localSessionsEnabled localSessionsUpgradingEnabled",
            "every session is replicated and can move to another server"),
        ignored("emulate353TTLNodes", "it applies only to upgrades from ZooKeeper 3.5.3"),
        ignored("requireClientAuthScheme",
            "ZooKeeper has no such key; to require SASL, set sessionRequireClientSASLAuth=true"),
        ignored("jaasLoginRenew kerberos.* java.security.krb5.kdc requireKerberosConfig",
            "the server verifies tickets with its keytab, and never contacts a KDC"),
        ignored("quorum.auth.* quorum.cnxn.threads.size",
            "SASL between servers is not supported; use sslQuorum=true"),
        ignored("ssl.client.keyStore.*", "only clients use this store; for connections to peers, set ssl.quorum.client.keyStore.location"),
        ignored("letAnySaslUserDoX", "a sasl entry in an ACL matches only the user that it names; add an entry for each user"),
        ignored("multiRead.*", "requests and responses are limited by jute.maxbuffer and quorate.outboxBytesMax"),
        ignored("version", "the server assigns configuration versions itself"),
        ignored("audit.impl.class",
            "Java audit classes are not supported; the audit log is a file with one JSON object per line"),
        ignored("digest.enabled serializeLastProcessedZxid.enabled snapshot.compression.method",
            "it applies only to ZooKeeper's snapshot format"),
        ignored("snapshot.trust.empty", "Quorate distinguishes a missing snapshot from an empty directory without it"),
        ignored("IPAuthenticationProvider.usexforwardedfor",
            "the ip scheme always uses the connection's source address, never a header"),
        ignored("admin.httpVersion", "the admin port always uses HTTP/1.1"),
        ignored("connectToLearnerMasterLimit", "there is no time limit for catching up"),
        ignored("observerMasterPort", "observers always replicate from the leader"),
        ignored("syncEnabled", "observers always write a log, like voting servers"),
        ignored("oraclePath", "quorum oracles are not supported: only a majority of the servers decides"),
        ignored("cnxTimeout quorumCnxnTimeoutMs electionPortBindRetry fastleader.*",
            "it tunes ZooKeeper's leader election; use quorate.heartbeatMs to control how soon an election starts"),
        ignored("tcpKeepAlive", "keepalive is always enabled on peer connections"),
        ignored("commitLogCount leader.* learner.* follower.* observer.* multiAddress.* \
                 forward_learner_requests_to_commit_processor_disabled",
            "it tunes ZooKeeper's replication protocol; Quorate uses Raft"),
        ignored("request_throttle_max_requests request_throttle_stall_time request_throttle_drop_stale \
                 request_throttle_latency_check request_throttle_connection_check throttled_op_wait_time \
                 largeRequestMaxBytes largeRequestThreshold request_throttler.*",
            "requests in flight are limited by globalOutstandingLimit and quorate.requestBytesMax"),
        ignored("txnLogSizeLimitInKb fsync.warningthresholdms flushDelay maxWriteQueuePollTime maxBatchSize \
                 maxResponseCacheSize maxGetChildrenResponseCacheSize watchManagerName watcherCleanThreadsNum \
                 watcherCleanThreshold watcherCleanIntervalInSeconds maxInProcessingDeadWatchers bitHashCacheSize \
                 nio.numSelectorThreads nio.numWorkerThreads nio.directBufferBytes nio.shutdownTimeout \
                 clientTcpKeepAlive serverCnxnFactory jute.maxbuffer.extrasize intBufferStartingSizeBytes \
                 pathStats.slotCapacity warningThresholdMs jvm.pause.monitor jvm.pause.warn-threshold.ms \
                 jvm.pause.info-threshold.ms DigestAuthenticationProvider.superUser commitProcessor.* netty.* \
                 messageTracker.*",
            "it tunes a part of the Java server that Quorate does not have"),
        ignored("metricsProvider.*", "it tunes the Java metrics provider's work queue, which Quorate does not have"),
        key("enableEagerACLCheck", Idle, "",
            "ACLs are always checked when a write is applied, after all earlier writes"),
        key("ssl.allowReverseDnsLookup ssl.quorum.allowReverseDnsLookup", Idle, "",
            "host names come from the server.N lines, because reverse DNS can be forged"),
        key("ssl.sslProvider", Of(|_| idle(ONE_LIBRARY)), "", ONE_LIBRARY),
        key("fips-mode", Idle, "", "Quorate's cryptography library is not FIPS-validated"),
        key("group.N", Of(value::group), "", value::NO_GROUPS),
        key("weight.N", Of(value::weight), "", value::NO_GROUPS),
    ],
];

/// One day, so that the default maximum session timeout of 20 ticks fits the protocol's 31 bits.
const TICK_MS_MAX: i64 = 86_400_000;
const JAVA_CLASS: &str = "a Java class that supplies the TLS context is";
const ONE_LIBRARY: &str = "the TLS library is not configurable";

impl Key {
    /// Adds a flag of `quorate serve` and its variable. `value_name` is empty for a switch.
    const fn flag(
        mut self,
        heading: &'static str,
        long: &'static str,
        value_name: &'static str,
        variable: &'static str,
    ) -> Self {
        self.flag = Some(Flag {
            key: self.names,
            long,
            variable,
            value_name,
            heading,
            is_server_list: matches!(self.kind, Member),
            secret_variable: None,
        });
        self
    }

    /// Makes the flag name a file, because other users can read arguments. `variable` holds the value itself.
    const fn secret(mut self, variable: &'static str) -> Self {
        let flag = self.flag.as_mut().expect("the row has a flag");
        flag.secret_variable = Some(variable);
        self
    }

    /// Uses another default if `condition`, a key or [`ZOO_CFG`], is present.
    const fn default_with(mut self, condition: &'static str, default: &'static str) -> Self {
        self.conditional_default = Some((condition, default));
        self
    }

    pub(super) fn keys(&self) -> impl Iterator<Item = &'static str> {
        self.names.split(' ')
    }

    /// The default in Markdown, for the manual and the help.
    pub(super) fn default_text(&self) -> String {
        const MIB: u64 = 1 << 20;
        let shown = |default: &str| match default.parse::<u64>() {
            Ok(86_400_000) => "a day".to_owned(),
            Ok(bytes) if bytes >= MIB && bytes % MIB == 0 => format!("{} MiB", bytes / MIB),
            Err(_) if !default.is_empty() && !default.contains(['`', ' ']) => {
                format!("`{default}`")
            }
            _ => default.to_owned(),
        };
        match self.conditional_default {
            Some((condition, other)) => format!(
                "{}, or {} with `{condition}`",
                shown(self.default),
                shown(other)
            ),
            None => shown(self.default),
        }
    }
}

/// The rows by key name.
static ROWS: LazyLock<BTreeMap<&str, &Key>> = LazyLock::new(|| {
    let rows = TABLES.iter().copied().flatten();
    rows.flat_map(|row| row.keys().map(move |name| (name, row)))
        .collect()
});

/// The rows that cover all keys with a prefix, such as `server.`, in the order of the tables.
static FAMILIES: LazyLock<Vec<(&str, &Key)>> = LazyLock::new(|| {
    let prefix = |name: &'static str| name.strip_suffix(['N', '*']).filter(|it| it.ends_with('.'));
    let rows = TABLES.iter().copied().flatten();
    rows.flat_map(|row| row.keys().filter_map(prefix).map(move |it| (it, row)))
        .collect()
});

/// Returns the row of `key`, which must not have ZooKeeper's prefix for system properties.
pub(super) fn find(key: &str) -> Option<&'static Key> {
    ROWS.get(key).copied().or_else(|| {
        let family = FAMILIES.iter().find(|(prefix, _)| key.starts_with(prefix));
        family.map(|(_, row)| *row)
    })
}

/// Returns true if a key has no row, or only matches a prefix whose keys are all ignored, such as `metricsProvider.*`.
pub(super) fn is_unknown(key: &str) -> bool {
    !ROWS.contains_key(key) && find(key).is_none_or(|row| matches!(row.kind, Ignored))
}

/// Returns the keys that are not declared as ignored, except for families such as `server.N`.
pub(super) fn known() -> impl Iterator<Item = &'static str> {
    let rows = TABLES.iter().copied().flatten();
    let rows = rows.filter(|row| !matches!(row.kind, Ignored));
    rows.flat_map(Key::keys).filter(|key| !key.ends_with(".N"))
}

/// The value of a key that is not set, or `false` if it has no default. `is_present` evaluates a default's condition.
pub(super) fn default(key: &str, is_present: impl Fn(&str) -> bool) -> Value {
    let row = find(key).expect("a key that is asked for is in the table");
    let default = match row.conditional_default {
        Some((condition, default)) if is_present(condition) => default,
        _ => row.default,
    };
    if default.is_empty() {
        return Value::Is(false);
    }
    let entry = Entry {
        place: Place::Default { key: row.names },
        line: 0,
        key: key.to_owned(),
        value: default.to_owned(),
        lost_backslash: false,
    };
    let (value, _) = row.check(&entry).expect("a default can be read");
    value
}
