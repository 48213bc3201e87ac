//! Every key of `zoo.cfg`, once: its names, what it takes, its default and its meaning.
//!
//! All that is done about a key comes from here: how its line is checked, which key a misspelt one was meant to be,
//! and the tables of `docs/configuration.md`, which a test writes. Sources: ZooKeeper's administrator's guide of 3.9,
//! "Configuration Parameters", and its sample `zoo.cfg`s.

use super::error::Place;
use super::kind::{BYTES_MAX, I32_MAX, I32_MIN, Kind, Kind::*, Value, idle};
use super::properties::Entry;
use super::{admin, authentication, etcd, monitoring, path, throttling, tls, value};

/// A row of the manual.
pub(super) struct Key {
    /// With spaces between: keys, without ZooKeeper's prefix for system properties, and the flag and the variable of
    /// `quorate serve`. Several keys are settings of their own that are alike. `superUser.N` and `kerberos.*` are all
    /// that begin so.
    pub(super) names: &'static str,
    pub(super) kind: Kind,
    /// As in a file; or in words, where `check` works it out.
    pub(super) default: &'static str,
    pub(super) meaning: &'static str,
    /// It gives people more access to the data, and so counts only as it is written: ZooKeeper has ignored what was
    /// not, and kept them out.
    pub(super) grants: bool,
}

const fn key(names: &'static str, kind: Kind, default: &'static str, meaning: &'static str) -> Key {
    let grants = false;
    Key {
        names,
        kind,
        default,
        meaning,
        grants,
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

/// A key of ZooKeeper's that changes nothing here: what would let somebody in or lose data if it was ignored is none.
/// The log says why.
const fn ignored(names: &'static str, why: &'static str) -> Key {
    key(names, Ignored, "", why)
}

/// The tables of the page, in its order.
#[rustfmt::skip]
pub(super) const TABLES: &[&[Key]] = &[
    // Files.
    &[
        key("dataDir --data-dir QUORATE_DATA_DIR", Path, "`quorate-data`; required in a file",
            "snapshots and `myid`"),
        key("dataLogDir --data-log-dir QUORATE_DATA_LOG_DIR", Path, "as `dataDir`", "write-ahead log"),
        key("datadir.autocreate", Switch, "true",
            "`false`, or the variable `ZOO_DATADIR_AUTOCREATE_DISABLE=1`, refuses a start in a `dataDir` or \
             `dataLogDir` that no server has used, as where a volume is not mounted; a folder `version-2` in it \
             permits it"),
        key("db.autocreate", Switch, "true",
            "with `false` a server without data begins no tree, but gets that of its ensemble; a file `initialize` \
             beside `myid` permits it once"),
        key("quorate.ignoreZookeeperData --ignore-zookeeper-data QUORATE_IGNORE_ZOOKEEPER_DATA", Switch, "false",
            "start with an empty tree where [ZooKeeper has left data](coming-from-zookeeper.md), which stay as they \
             are"),
        key("quorate.ignoreMissingZookeeperLog", Switch, "false",
            "go on from ZooKeeper's snapshots alone where its log must be in another folder: what it wrote after \
             them is lost"),
        key("quorate.logSegmentBytes --log-segment-bytes QUORATE_LOG_SEGMENT_BYTES",
            Of(value::segment_bytes), "67108864",
            "size of a log segment, 1 MiB to 4 GiB"),
        key("preAllocSize", Of(value::segment_kib), "", "the same in KiB"),
        key("snapCount --snapshot-entries QUORATE_SNAPSHOT_ENTRIES",
            AtLeast(0, I32_MAX, 2, "the lowest number of entries between snapshots"), "1000000",
            "log entries after which a snapshot is taken, at least 2"),
        key("quorate.snapshotLogBytes --snapshot-log-bytes QUORATE_SNAPSHOT_LOG_BYTES",
            Number(-BYTES_MAX, BYTES_MAX), "268435456",
            "the same in bytes of log; 0 is no bound"),
        key("snapSizeLimitInKb", Of(value::kib), "", "the same in KiB"),
        key("quorate.snapshotIntervalMs", Number(-BYTES_MAX, BYTES_MAX), "86400000",
            "the same in time, if anything was written; 0 is no bound"),
        key("autopurge.snapRetainCount --snapshots-kept QUORATE_SNAPSHOTS_KEPT",
            AtLeast(I32_MIN, I32_MAX, 3, "the lowest number of snapshots to keep"), "3",
            "snapshots kept, with the log since the oldest of them; 3 is the minimum"),
        key("autopurge.purgeInterval", Of(value::interval), "1",
            "0 keeps all snapshots and logs; with any other number old ones go as soon as a newer snapshot is on \
             disk"),
        key("quorate.backupDir --backup-dir QUORATE_BACKUP_DIR", Path, "",
            "the server [makes backups](operations.md#on-a-schedule) of itself in this folder, which has to exist"),
        // More often, there would hardly be time for anything else.
        key("quorate.backupIntervalMs --backup-interval-ms QUORATE_BACKUP_INTERVAL_MS",
            Number(1000, BYTES_MAX), "86400000",
            "how often, at least 1000"),
        key("quorate.backupsKept --backups-kept QUORATE_BACKUPS_KEPT", Number(1, I32_MAX), "7",
            "its own newest backups that are kept there"),
    ],
    // Client port.
    &[
        key("clientPort --client-port QUORATE_CLIENT_PORT_NUMBER", Of(value::client_port), "2181; required in a file",
            "as a flag or variable, 0 takes any free port"),
        key("clientPortAddress --client-address QUORATE_CLIENT_ADDRESS", Host, "127.0.0.1; with a file 0.0.0.0",
            "0.0.0.0 is all addresses, of IPv6 too; a name is resolved once, to an IPv4 address if it has one"),
        key("clientPortListenBacklog", Number(I32_MIN, I32_MAX), "-1",
            "connections that wait to be accepted; -1 is 1024"),
        key("nio.sessionlessCnxnTimeout", Number(1, I32_MAX), "10000",
            "milliseconds that a connection may take to ask for a session"),
        key("maxClientCnxns --connections-per-address-max QUORATE_CONNECTIONS_PER_ADDRESS_MAX",
            Number(I32_MIN, I32_MAX), "60, or 2000 with `etcdPort`",
            "connections from one IP address; 0 is no bound. Kubernetes' API server opens one for each kind of object"),
        key("maxCnxns --connections-max QUORATE_CONNECTIONS_MAX", Number(I32_MIN, I32_MAX), "0",
            "connections in total; 0 is no bound"),
        key("leaderServes", Of(throttling::leader_serves), "yes",
            "`no` has the leader of several servers serve no clients: they go to the others"),
        key("4lw.commands.whitelist --four-letter-words QUORATE_FOUR_LETTER_WORDS", Text, "srvr",
            "[four-letter words](operations.md#four-letter-words) to answer, separated by commas; `*` is all; \
             `srvr`, `isro` and `peer` always are"),
    ],
    // How fast clients open and resume sessions.
    &[
        key("connection_throttle_tokens", Number(0, I32_MAX), "0", "so many at once; 0 is no bound"),
        key("connection_throttle_fill_time", Number(1, I32_MAX), "1", "milliseconds in which there are more"),
        key("connection_throttle_fill_count", Number(1, I32_MAX), "1", "how many more"),
        key("connection_throttle_freeze_time", Number(-1, I32_MAX), "-1",
            "milliseconds after which the share changes that is turned away by chance; -1 is never"),
        key("connection_throttle_drop_increase", Of(throttling::millionths), "0.02",
            "by how much, while no tokens are left"),
        key("connection_throttle_drop_decrease", Of(throttling::millionths), "0.002",
            "by how much, while few are used"),
        key("connection_throttle_decrease_ratio", Of(throttling::millionths), "0", "how few, as a share of all"),
        key("connection_throttle_weight_enabled", Switch, "false", "`true` has sessions take tokens by their weight"),
        key("connection_throttle_global_session_weight", Number(1, I32_MAX), "3", "that of a new session"),
        key("connection_throttle_renew_session_weight", Number(1, I32_MAX), "2", "that of one that goes on"),
        key("connection_throttle_local_session_weight", Number(1, I32_MAX), "1", "the least that the others may be"),
    ],
    // TLS.
    &[
        key("secureClientPort", Of(value::client_port), "",
            "a port where clients connect with TLS only. Without a `clientPort` it is the only one"),
        key("secureClientPortAddress", Host, "0.0.0.0", "its address, as `clientPortAddress`"),
        key("client.portUnification", Switch, "false",
            "`true` has the client port take clients with TLS and without"),
        key("sslQuorum", Switch, "false", "`true` has this server speak TLS to the others, and demand it"),
        key("portUnification", Switch, "false",
            "`true` has it take others with TLS and without: for the change from one to the other"),
        key("ssl.keyStore.location ssl.quorum.keyStore.location", File, "required with TLS",
            "the file of this server's certificate and key: PEM, PKCS12 or JKS. A PEM file without a key has it \
             beside: `tls.key` for `tls.crt`"),
        key("ssl.trustStore.location ssl.quorum.trustStore.location", File, "required with TLS",
            "the file of the certificates that others are believed by; there is no need for one where \
             `ssl.clientAuth` is `none`"),
        key("ssl.keyStore.password ssl.trustStore.password ssl.quorum.keyStore.password \
             ssl.quorum.trustStore.password", Password, "",
            "the password of the file, with all its quotes and signs"),
        key("ssl.keyStore.passwordPath ssl.trustStore.passwordPath ssl.quorum.keyStore.passwordPath \
             ssl.quorum.trustStore.passwordPath", File, "",
            "a file that holds the password; it counts more"),
        key("ssl.keyStore.type ssl.trustStore.type ssl.quorum.keyStore.type ssl.quorum.trustStore.type",
            Of(tls::store_type), "",
            "without effect: a file says itself what it is. `BCFKS` is refused"),
        key("client.certReload sslQuorumReloadCertFiles", Switch, "true",
            "`false` has changed files wait for a SIGHUP or a restart"),
        key("ssl.clientAuth", Of(tls::client_auth), "need",
            "clients show a certificate that is believed: `need`; may show one: `want`; are asked for none: `none`"),
        key("ssl.quorum.clientAuth", Of(tls::peer_auth), "need",
            "there is no other: servers know each other by certificates"),
        key("ssl.hostnameVerification ssl.quorum.hostnameVerification", Switch, "true",
            "a server is believed only with a certificate for the name in its `server.N` line"),
        key("ssl.quorum.clientHostnameVerification", Switch, "true", "the same for servers that connect to this one"),
        key("ssl.clientHostnameVerification",
            Off("looking for clients' host names in their certificates is",
                "remove the line; ACLs of the schemes x509 and ip say who may do what"), "false",
            "`true` is refused: clients are not looked for in the DNS"),
        key("ssl.enabledProtocols ssl.quorum.enabledProtocols", Of(tls::enabled_protocols), "TLSv1.3,TLSv1.2",
            "the versions that are spoken; older ones never are"),
        key("ssl.allowUnsafeCertificates ssl.quorum.allowUnsafeCertificates", Switch, "false",
            "`true` believes certificates that ZooKeeper believes although [that is not \
             safe](security.md#who-is-believed), such as those signed by SHA-1"),
        key("ssl.protocol ssl.quorum.protocol", Of(tls::protocol), "TLSv1.3", "`TLSv1.2` turns 1.3 off, as in Java"),
        key("ssl.ciphersuites ssl.quorum.ciphersuites", Text, "all that are safe",
            "names as in Java, separated by commas, the best first"),
        key("ssl.handshakeDetectionTimeoutMillis ssl.quorum.handshakeDetectionTimeoutMillis",
            Number(1, I32_MAX), "5000",
            "milliseconds in which a connection has to show whether it speaks TLS"),
        key("ssl.crl ssl.ocsp ssl.quorum.crl ssl.quorum.ocsp",
            Off("asking whether certificates are revoked is",
                "remove the line, and give certificates that live for days: they are renewed without a restart"), "false",
            "`true` is refused: nobody is asked whether certificates are revoked"),
        key("ssl.context.supplier.class",
            Refused(JAVA_CLASS, "name files by ssl.keyStore.location and ssl.trustStore.location instead"), "",
            "refused: it names a Java class that says whom to trust"),
        key("ssl.quorum.context.supplier.class",
            Refused(JAVA_CLASS,
                "name files by ssl.quorum.keyStore.location and ssl.quorum.trustStore.location instead"), "",
            "the same"),
    ],
    // etcd's clients.
    &[
        key("etcdPort --etcd-port QUORATE_ETCD_PORT_NUMBER", Number(0, 65_535), "",
            "opens [etcd's API](etcd.md) at this port, usually 2379; 0 takes any free one"),
        key("etcdPortAddress --etcd-address QUORATE_ETCD_ADDRESS", Host, "as `clientPortAddress`", "its address"),
        key("etcd.url --etcd-url QUORATE_ETCD_URL", Of(etcd::url),
            "of that address, or else of the host in this server's line, or else of `localhost`",
            "where clients that ask for the members are told to find this server"),
        key("etcd.tls", Switch, "false", "`true` has this port speak TLS only, with the files and rules of `ssl.*`"),
        key("etcd.quotaBytes", Number(1, BYTES_MAX), "2147483648",
            "all versions of all keys together; beyond it the alarm NOSPACE is raised"),
        key("etcd.revisionsKept", Number(0, BYTES_MAX), "0",
            "the leader compacts what is older than so many revisions; 0 leaves that to clients"),
        key("etcd.progressIntervalMs", Number(100, I32_MAX), "600000",
            "how often a quiet watch that has asked for it is told the revision"),
    ],
    // Administrators and probes.
    &[
        key("admin.enableServer", Switch, "true", "the HTTP port for administrators and probes"),
        key("admin.serverAddress --admin-address QUORATE_ADMIN_ADDRESS", Host, "127.0.0.1",
            "0.0.0.0 is all addresses, of IPv6 too"),
        key("admin.serverPort --admin-port QUORATE_ADMIN_PORT_NUMBER", Number(0, 65_535), "8080",
            "0 takes any free port"),
        key("admin.commandURL", Of(admin::command_url), "/commands", "below which path commands are"),
        key("admin.idleTimeout", Number(1, I32_MAX), "30000",
            "milliseconds that a connection may say nothing, or take nothing"),
        key("admin.snapshot.enabled admin.restore.enabled", Switch, "true", "`false` turns the command off"),
        key("admin.rateLimiterIntervalInMS", Number(0, I32_MAX), "300000", "one snapshot in so many milliseconds"),
        key("quorate.console", Switch, "true", "[the console](console.md), at `/console/`, unless that is `admin.commandURL`"),
        key("admin.forceHttps",
            Off("TLS on the admin port is", "remove the line, and leave admin.serverAddress on loopback"), "false",
            "`true` is refused: there is no TLS on this port yet"),
    ],
    // Metrics.
    &[
        key("metricsProvider.className", Of(monitoring::provider), "",
            "`org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider` opens a port for \
             [Prometheus](monitoring/README.md); ZooKeeper's two other providers open none"),
        key("metricsProvider.httpHost", Host, "0.0.0.0", "its address"),
        key("metricsProvider.httpPort", Number(0, 65_535), "7000", "its port"),
        key("metricsProvider.httpsPort",
            Refused("TLS on the port for metrics is",
                "remove the line, and see that metricsProvider.httpHost is an address that only Prometheus reaches"), "",
            "refused: there is no TLS on this port"),
        key("metricsProvider.exportJvmInfo", Switch, "true",
            "metrics of the process: `process_*`, and those of `jvm_*` that mean something here"),
        // Each is a dozen series in a monitoring system.
        key("metricsProvider.lockDirectories", Number(0, I32_MAX), "100",
            "how many directories of [locks and elections](monitoring/README.md#locks-and-elections) have metrics of \
             their own; 0 is none"),
    ],
    // Time.
    &[
        key("tickTime --tick-ms QUORATE_TICK_MS", Number(1, TICK_MS_MAX), "2000; with a file 3000",
            "milliseconds; ZooKeeper's unit of time"),
        key("minSessionTimeout --session-timeout-min-ms QUORATE_SESSION_TIMEOUT_MIN_MS",
            Of(value::session_timeout), "2 ticks",
            "milliseconds; the shortest session timeout that a client is granted"),
        key("maxSessionTimeout --session-timeout-max-ms QUORATE_SESSION_TIMEOUT_MAX_MS",
            Of(value::session_timeout), "20 ticks",
            "milliseconds; the longest"),
    ],
    // Ensemble.
    &[
        key("server.N", Member, "none: one server alone",
            "one line for each server, `host:port:port[:role][;[clientHost:]clientPort]`: the first port is for the \
             other servers, nothing listens on the second; the role is `participant` or `observer`"),
        key("quorate.server --server QUORATE_SERVERS", Member, "",
            "`N=host:port:port`, the same as a `server.N` line; these replace all lines of the file. The flag is \
             given once for each, the variable has spaces between them"),
        key("quorate.serverId --server-id QUORATE_SERVER_ID",
            Of(value::server_id), "what the file `myid` in `dataDir` says",
            "which of the servers this one is, 0 to 254; required with several servers"),
        key("dynamicConfigFile", Path, "",
            "a file that holds the `server.N` lines; the main file must have none then. Its changes count within \
             seconds, without a restart"),
        key("initLimit", Number(1, I32_MAX), "10",
            "ticks; a server that takes longer to join says so in its log, and goes on; required in a file with several \
             servers"),
        key("syncLimit", Number(1, I32_MAX), "5",
            "ticks; a server that has not heard from a majority for so long [stops \
             serving](operations.md#without-a-majority); required like `initLimit`"),
        // With a slower heartbeat a server would seem lost between two of them; with a faster one busy machines would
        // hold elections.
        key("quorate.heartbeatMs", Number(20, 200), "50",
            "how often the leader is heard, 20 to 200 ms, the same on all servers; see \
             [elections](operations.md#without-a-majority)"),
        grant("reconfigEnabled", Switch, "false",
            "`true` has clients change the members, by [`reconfig`](operations.md#members-by-reconfig), instead of \
             the `server.N` lines"),
        key("readonlymode.enabled", Switch, "false",
            "a server without a majority serves clients that agree to read only"),
        key("standaloneEnabled", Switch, "true",
            "`false` has a server with one `server.N` line count as an ensemble of one"),
        key("quorumListenOnAllIPs", Switch, "false",
            "listen for other servers on all addresses, not on that of the own line only"),
        key("multiAddress.enabled", Switch, "false",
            "allow several addresses in a `server.N` line, separated by <code>&#124;</code>"),
        key("peerType", Of(value::role), "",
            "`participant` or `observer`; the `server.N` line counts, and a contradiction is a warning"),
        key("electionAlg", Only("3", "there is only algorithm 3: remove the line"), "3", "there is no other"),
        key("quorate.rejoin --rejoin QUORATE_REJOIN", Switch, "",
            "without effect: a server that has lost its data is taken in again by itself"),
    ],
    // Who may do what.
    &[
        grant("DigestAuthenticationProvider.superDigest QUORATE_SUPER_DIGEST --super-digest-file \
               QUORATE_SUPER_DIGEST_FILE", Of(value::super_digest), "",
            "`user:base64(sha1(user:password))`: who passes every ACL. The flag names a file that holds it"),
        key("DigestAuthenticationProvider.enabled", Switch, "true", "`false` turns the scheme `digest` off"),
        key("DigestAuthenticationProvider.digestAlg", Of(authentication::digest_algorithm), "SHA1",
            "or `SHA-256`, `SHA-384`, `SHA-512`, `SHA-512/256`, the same on all servers: ACLs keep the hashes that \
             they were made with"),
        key("java.security.auth.login.config", Of(path::java_path), "",
            "the file with [users of SASL](security.md#users-and-passwords-sasl)"),
        key("sasl.serverconfig", Text, "Server", "the section of that file that counts"),
        grant("SASLAuthenticationProvider.superPassword", Text, "",
            "the password of that file's user `super`, instead of the one there"),
        grant("superUser superUser.N", Text, "", "SASL users who pass every ACL"),
        grant("X509AuthenticationProvider.superUser", Text, "",
            "the subject of a certificate whose owner passes every ACL"),
        key("ssl.authProvider", Only("x509", "certificates are judged by x509 alone: remove the line"), "x509",
            "there is no other"),
        key("authProvider.N", Of(authentication::provider), "",
            "ZooKeeper's classes turn on what is here: `SASLAuthenticationProvider`, `X509AuthenticationProvider`, \
             `EnsembleAuthenticationProvider`; others have no effect"),
        key("enforce.auth.enabled", Switch, "false",
            "`true` [lets only those in](security.md#requiring-it) who have an identity of one of the schemes \
             below"),
        key("enforce.auth.schemes", Text, "", "these schemes, separated by commas"),
        key("sessionRequireClientSASLAuth", Switch, "false", "`true` is the same with `sasl`"),
        grant("allowSaslFailedClients", Switch, "false",
            "`true` has clients stay that fail to log in by SASL, as nobody"),
        key("ensembleAuthName", Text, "",
            "names of this ensemble, separated by commas: a client that asks for another by the scheme `ensemble` is \
             sent away"),
        key("audit.enable", Switch, "false", "`true` keeps an [audit log](security.md#audit)"),
        key("quorate.auditLog", Of(Entry::path), "`audit/audit.log` in `dataDir`", "its file"),
        // At least, there is room for some records.
        key("quorate.auditLogBytes", Number(64 << 10, BYTES_MAX), "10485760",
            "a longer file is set aside, and a new one begins"),
        key("quorate.auditLogsKept", Number(1, 1000), "10", "how many of those are kept"),
        key("quorate.zookeeperSessionPasswords", Switch, "false",
            "sessions that are opened from now on survive [a return to \
             ZooKeeper](coming-from-zookeeper.md#the-way-back): as there, whoever knows a session's id can take it \
             over. Only where no server is older than this key"),
        grant("skipACL", Of(value::yes_or_no), "no", "`yes` keeps ACLs and does not enforce them"),
        key("enforceQuota", Switch, "false", "`true` has hard quotas refuse requests"),
        key("quorate.linearizableReads", Switch, "false",
            "`true` has every read wait until a majority confirms that it misses nothing"),
        key("quorate.extendedWrites", Switch, "true",
            "`false` on any server has none offer [the writes that earlier releases do not know](extensions.md#upgrading), \
             and this one leave a snapshot when it stops"),
        key("extendedTypesEnabled", Switch, "true", "`false` turns znodes with a TTL off"),
        key("znode.container.checkIntervalMs", Number(1, I32_MAX), "60000",
            "how often empty containers and znodes past their TTL are looked for"),
        key("znode.container.maxPerMinute", Number(1, I32_MAX), "10000", "how many of them are deleted in a minute"),
        key("znode.container.maxNeverUsedIntervalMs", Number(I32_MIN, I32_MAX), "0",
            "milliseconds after which a container that never had a child is deleted; 0 is never"),
    ],
    // Bounds.
    &[
        key("jute.maxbuffer --frame-bytes-max QUORATE_FRAME_BYTES_MAX", Of(value::frame_bytes), "1048575",
            "bytes of the longest request"),
        key("globalOutstandingLimit --requests-outstanding-max QUORATE_REQUESTS_OUTSTANDING_MAX",
            Number(1, I32_MAX), "16384",
            "requests under way on this server"),
        key("quorate.requestsPerConnectionMax --requests-per-connection-max QUORATE_REQUESTS_PER_CONNECTION_MAX",
            Number(1, I32_MAX), "a quarter of `globalOutstandingLimit`",
            "the same on one connection"),
        key("quorate.requestBytesMax --request-bytes-max QUORATE_REQUEST_BYTES_MAX",
            Number(1, BYTES_MAX), "64 MiB, or 4 × `jute.maxbuffer` if more",
            "bytes of all requests under way"),
        key("quorate.outboxBytesMax --outbox-bytes-max QUORATE_OUTBOX_BYTES_MAX",
            Number(1, BYTES_MAX), "16 MiB, or 4 × `jute.maxbuffer` if more",
            "a client that lets more answers and events pile up is disconnected"),
        key("quorate.answerBytesMax", Number(1, BYTES_MAX), "64 MiB, or 4 × `jute.maxbuffer` if more",
            "a longer list is refused with the error -1. Java's clients lose their connection over more than their own \
             `jute.maxbuffer`: name that here, and they get the error"),
        key("quorate.recursiveDeleteMax", Number(1, I32_MAX), "10000",
            "znodes that one [recursive delete](extensions.md#recursive-delete) takes"),
        key("quorate.historyBytes", Number(0, BYTES_MAX), "16777216",
            "memory for [the last changes](extensions.md#changes-since-a-zxid), at about 120 bytes and its path for each"),
    ],
    // Refused.
    &[
        key("forceSync", Of(value::force_sync), "yes",
            "`no` is refused, remove the line: nothing is acknowledged before it is on disk, and writes that wait \
             together share one sync"),
        key("quorum.auth.enableSasl quorum.auth.learnerRequireSasl quorum.auth.serverRequireSasl",
            Off("SASL between servers is",
                "have them know each other by certificate, with sslQuorum=true"), "false",
            "`true` is refused, set `sslQuorum=true` instead: servers know each other by certificate"),
    ],
    // Without effect.
    &[
        ignored("localSessionsEnabled localSessionsUpgradingEnabled",
            "every session is replicated and survives a change of servers"),
        ignored("emulate353TTLNodes", "it is a guard for upgrades from ZooKeeper 3.5.3"),
        ignored("requireClientAuthScheme",
            "ZooKeeper has no such key; sessionRequireClientSASLAuth=true is what requires SASL"),
        ignored("jaasLoginRenew kerberos.*",
            "Kerberos is not supported: clients log in with a password or a certificate"),
        ignored("quorum.auth.* quorum.cnxn.threads.size",
            "it is about SASL between servers, for which there is sslQuorum=true"),
        ignored("version", "it is the server that numbers configurations"),
        ignored("audit.impl.class", "it names a Java class; the audit log is a file with a JSON object on each line"),
        ignored("digest.enabled serializeLastProcessedZxid.enabled snapshot.compression.method",
            "it concerns ZooKeeper's snapshot format"),
        ignored("snapshot.trust.empty", "a missing snapshot is told from an empty directory here"),
        ignored("IPAuthenticationProvider.usexforwardedfor",
            "an address is the one that a connection comes from, never one that a header claims"),
        ignored("admin.httpVersion", "the admin port speaks HTTP/1.1"),
        ignored("connectToLearnerMasterLimit", "a server may take as long as it needs to catch up"),
        ignored("observerMasterPort", "observers follow the leader"),
        ignored("syncEnabled", "observers write a log like the others"),
        ignored("oraclePath", "only a majority of the servers decides"),
        ignored("cnxTimeout quorumCnxnTimeoutMs electionPortBindRetry fastleader.*",
            "it tunes ZooKeeper's elections; here quorate.heartbeatMs says how soon one begins"),
        ignored("tcpKeepAlive", "connections between servers are always kept alive"),
        ignored("commitLogCount leader.* learner.* follower.* observer.* multiAddress.* \
                 forward_learner_requests_to_commit_processor_disabled",
            "it tunes how ZooKeeper's servers follow each other, which is done differently here"),
        ignored("request_throttle_max_requests request_throttle_stall_time request_throttle_drop_stale \
                 request_throttle_latency_check request_throttle_connection_check throttled_op_wait_time \
                 largeRequestMaxBytes largeRequestThreshold request_throttler.*",
            "requests under way are bounded by globalOutstandingLimit and quorate.requestBytesMax"),
        ignored("txnLogSizeLimitInKb fsync.warningthresholdms flushDelay maxWriteQueuePollTime maxBatchSize \
                 maxResponseCacheSize maxGetChildrenResponseCacheSize watchManagerName watcherCleanThreadsNum \
                 watcherCleanThreshold watcherCleanIntervalInSeconds maxInProcessingDeadWatchers bitHashCacheSize \
                 nio.numSelectorThreads nio.numWorkerThreads nio.directBufferBytes nio.shutdownTimeout \
                 clientTcpKeepAlive serverCnxnFactory jute.maxbuffer.extrasize intBufferStartingSizeBytes \
                 pathStats.slotCapacity warningThresholdMs jvm.pause.monitor jvm.pause.warn-threshold.ms \
                 jvm.pause.info-threshold.ms DigestAuthenticationProvider.superUser commitProcessor.* netty.* \
                 messageTracker.*",
            "it tunes a part of the Java server that has no counterpart here"),
        ignored("metricsProvider.*", "it tunes how the Java provider works off its queue; there is none here"),
        key("enableEagerACLCheck", Idle, "",
            "ACLs are checked where a write is applied, after all that was written before it"),
        key("ssl.allowReverseDnsLookup ssl.quorum.allowReverseDnsLookup", Idle, "",
            "names come from the server lines: what reverse DNS says, others may have written"),
        key("ssl.sslProvider", Of(|_| idle(ONE_LIBRARY)), "", ONE_LIBRARY),
        key("fips-mode", Idle, "", "the library that encrypts here has no FIPS validation"),
        key("admin.portUnification admin.needClientAuth", Idle, "", "the admin port speaks plain HTTP only"),
        key("group.N", Of(value::group), "", value::NO_GROUPS),
        key("weight.N", Of(value::weight), "", value::NO_GROUPS),
    ],
];

/// Twenty days, the default for the longest session, fit the protocol's 31 bits.
const TICK_MS_MAX: i64 = 86_400_000;
const JAVA_CLASS: &str = "a Java class that says whom to trust is";
const ONE_LIBRARY: &str = "there is one TLS library here";

impl Key {
    /// The keys of a file among the names.
    pub(super) fn keys(&self) -> impl Iterator<Item = &'static str> {
        let names = self.names.split(' ');
        names.filter(|name| !name.starts_with("--") && !name.starts_with("QUORATE_"))
    }
}

/// The row of a key, which is without ZooKeeper's prefix.
pub(super) fn find(key: &str) -> Option<&'static Key> {
    let is_of_family = |name: &str| {
        let family = name.strip_suffix(".N").or(name.strip_suffix(".*"));
        family.is_some_and(|family| {
            key.strip_prefix(family)
                .is_some_and(|id| id.starts_with('.'))
        })
    };
    let mut rows = TABLES.iter().copied().flatten();
    let row = rows.clone().find(|row| row.keys().any(|name| name == key));
    row.or_else(|| rows.find(|row| row.keys().any(is_of_family)))
}

/// The keys that have a meaning here, without those that go on with a name.
pub(super) fn known() -> impl Iterator<Item = &'static str> {
    let rows = TABLES.iter().copied().flatten();
    let rows = rows.filter(|row| !matches!(row.kind, Ignored));
    rows.flat_map(Key::keys).filter(|key| !key.ends_with(".N"))
}

/// What is so without a line: nothing is on.
pub(super) fn default(key: &str) -> Value {
    let row = find(key).expect("a key that is asked for is in the table");
    if row.default.is_empty() {
        return Value::Is(false);
    }
    let entry = Entry {
        place: Place::Default { key: row.names },
        line: 0,
        key: key.to_owned(),
        value: row.default.to_owned(),
        lost_backslash: false,
    };
    let (value, _) = row.check(&entry).expect("a default can be read");
    value
}
