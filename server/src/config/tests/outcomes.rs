//! Each key changes what it is there for.

use std::collections::HashSet;

use super::*;
use crate::config::keys;

/// What has settings of its own only where it is on.
pub(super) const ALL_ON: &str = "\
secureClientPort=2281
ssl.keyStore.location=/k
ssl.trustStore.location=/t
sslQuorum=true
ssl.quorum.keyStore.location=/k
ssl.quorum.trustStore.location=/t
audit.enable=true
etcdPort=2379
quorate.backupDir=/b
connection_throttle_tokens=100
connection_throttle_weight_enabled=true
metricsProvider.className=org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider
metricsProvider.httpPort=7000
metricsProvider.httpsPort=7443
metricsProvider.ssl.keyStore.location=/mk
metricsProvider.ssl.trustStore.location=/mt
metricsProvider.ssl.need.client.auth=false
";

/// A line, and what the outcome then says once more than without it.
pub(super) const OUTCOMES: &str = r#"
dataDir=/d => data_dir: "/d"
quorate.zookeeperPortEnabled=false => zookeeper_port_enabled: false
admin.allowedHosts=a.example, b => allowed_hosts: ["a.example", "b"]
dataLogDir=/l => log_dir: "/l"
datadir.autocreate=false => data_dir_autocreate: false
db.autocreate=false => db_autocreate: false
quorate.ignoreZookeeperData=true => ignore_zookeeper_data: true
quorate.ignoreMissingZookeeperLog=true => ignore_missing_zookeeper_log: true
quorate.zookeeperLogDir=/z => zookeeper_log_dir: Some("/z")
quorate.logSegmentBytes=2000000 => log_segment_bytes: 2000000
preAllocSize=2048 => log_segment_bytes: 2097152
snapCount=5000 => snapshot_entries: 5000
quorate.snapshotLogBytes=77 => snapshot_log_bytes: Some(77)
snapSizeLimitInKb=10 => snapshot_log_bytes: Some(10240)
quorate.snapshotIntervalMs=77 => snapshot_interval_ms: Some(77)
autopurge.snapRetainCount=9 => snapshots_kept: Some(9)
autopurge.purgeInterval=0 => snapshots_kept: None
quorate.backupDir=/c => backup_dir: Some("/c")
quorate.backupIntervalMs=5000 => backup_interval_ms: 5000
quorate.backupsKept=9 => backups_kept: 9
clientPort=2189 => client_address: 0.0.0.0:2189
clientPortAddress=127.0.0.2 => client_address: 127.0.0.2:2181
clientPortListenBacklog=77 => client_listen_backlog: Some(77)
nio.sessionlessCnxnTimeout=1234 => client_handshake_timeout_ms: 1234
maxClientCnxns=7 => connections_per_address_max: Some(7)
maxCnxns=500 => connections_max: Some(500)
etcdPort=2380 => address: Some(0.0.0.0:2380)
etcdPortAddress=127.0.0.2 => address: Some(127.0.0.2:2379)
etcd.url=https://zk1:2379/ => url: Some("https://zk1:2379")
etcd.tls=true => tls: true
etcd.quotaBytes=77 => quota_bytes: 77
etcd.quotaLikeEtcd=true => quota_like_etcd: true
quorate.capacityBytes=77 => capacity_bytes: Some(77)
quorate.memoryBudgetBytes=77 => memory_budget_bytes: Some(77)
quorate.adminKeyOnly=true => is_key_only: true
quorate.backupHistory=true => backup_history: true
quorate.historyHours=2 => history: 7200s
quorate.archiveDir=/a => archive_dir: Some("/a")
quorate.archiveIntervalMs=777 => archive_interval: 777ms
quorate.archiveHours=2 => archive_retention: 7200s
quorate.bulkWritesMin=77 => bulk_writes_min: 77
etcd.retentionMs=77 => retention: Some(77ms)
etcd.txnOpsMax=77 => txn_ops_max: 77
etcd.requestBytesMax=77 => request_bytes_max: 77
etcd.tokenTtlMs=7000 => token_ttl: 7s
etcd.name=a => name: Some("a")
etcd.reconfigEnabled=true => requires reconfigEnabled=true
etcd.listenUrls=http://127.0.0.2:7, http://localhost:8 => listeners: [EtcdListener { address: 127.0.0.2:7, tls: false }, EtcdListener { address: 127.0.0.1:8
etcd.peerListenUrls=http://127.0.0.2:7, unix://a:1 => peer_listeners: [Tcp(127.0.0.2:7), Unix("a:1")]
etcd.listenBeforeBootstrap=false => listens_before_bootstrap: false
etcd.newCluster=true => is_new_cluster: true
etcd.metricsUrls=https://127.0.0.1:7 => requires etcd.tls=true
etcd.gatewayEnabled=false => gateway_enabled: false
etcd.corsOrigins=https://a, * => cors_origins: ["https://a", "*"]
etcd.revisionsKept=77 => revisions_kept: Some(77)
etcd.progressIntervalMs=777 => progress_interval_ms: 777
leaderServes=no => leader_serves: false
4lw.commands.whitelist=ruok, mntr ,conf => Only({"conf", "mntr", "ruok", "srvr"})
connection_throttle_tokens=77 => tokens: 231
connection_throttle_fill_time=77 => fill_time_ms: 77
connection_throttle_fill_count=77 => fill_count: 231
connection_throttle_freeze_time=77 => freeze_time_ms: Some(77)
connection_throttle_drop_increase=0.5 => drop_increase: 500000
connection_throttle_drop_decrease=0.5 => drop_decrease: 500000
connection_throttle_decrease_ratio=0.5 => decrease_ratio: 500000
connection_throttle_weight_enabled=false => new_weight: 1, resumed_weight: 1
connection_throttle_global_session_weight=9 => new_weight: 9
connection_throttle_renew_session_weight=9 => resumed_weight: 9
connection_throttle_local_session_weight=9 => new_weight: 9, resumed_weight: 9
secureClientPort=2289 => secure_client_address: Some(0.0.0.0:2289)
secureClientPortAddress=127.0.0.2 => secure_client_address: Some(127.0.0.2:2281)
client.portUnification=true => client_port_unification: true
sslQuorum=false => peers: None
portUnification=true => quorum_port_unification: true
ssl.[quorum.]keyStore.location=/x => key_store: Store { path: "/x"
ssl.[quorum.]trustStore.location=/x => trust_store: Some(Store { path: "/x"
ssl.[quorum.]keyStore.password=x => path: "/k", password: Some(
ssl.[quorum.]trustStore.password=x => path: "/t", password: Some(
ssl.[quorum.]keyStore.passwordPath=/x => path: "/k", password: None, password_path: Some("/x")
ssl.[quorum.]trustStore.passwordPath=/x => path: "/t", password: None, password_path: Some("/x")
ssl.[quorum.]keyStore.type=BCFKS => NotSupported
ssl.[quorum.]trustStore.type=BCFKS => NotSupported
ssl.[quorum.]server.trustStore.location=/x => , trust_store: Some(Store { path: "/x"
ssl.[quorum.]server.trustStore.type=BCFKS => NotSupported
ssl.quorum.client.keyStore.location=/x => outgoing_key_store: Some(Store { path: "/x"
ssl.quorum.client.keyStore.type=BCFKS => NotSupported
com.sun.net.ssl.checkRevocation=true => ssl.crlFile
admin.ssl.trustStore.location=/x => cannot be enforced
admin.ssl.crlFile=/x => cannot be enforced
admin.ssl.allowedCommonNames=a => cannot be enforced
admin.ssl.allowedHostnames=a => cannot be enforced
client.certReload=false => reload_on_change: false
sslQuorumReloadCertFiles=false => reload_on_change: false
ssl.clientAuth=want => client_auth: Want
ssl.clientIdentity=uri => identifies_by_uri: true
ssl.quorum.clientAuth=none => peers without a certificate
ssl.[quorum.]hostnameVerification=false => hostname_verification: false
ssl.quorum.clientHostnameVerification=false => client_hostname_verification: false
ssl.clientHostnameVerification=true => NotSupported
ssl.[quorum.]enabledProtocols=TLSv1.3 => tls12: false
ssl.[quorum.]allowUnsafeCertificates=true => takes_unsafe_certificates: true
ssl.[quorum.]protocol=TLSv1.2 => tls13: false
ssl.[quorum.]ciphersuites=a,b => cipher_suites: Some(["a", "b"])
ssl.[quorum.]handshakeDetectionTimeoutMillis=77 => handshake_detection_ms: 77
ssl.[quorum.]crlFile=/x => crl_file: Some("/x")
ssl.[quorum.]allowedCommonNames=a, b => allowed_common_names: ["a", "b"]
ssl.[quorum.]allowedHostnames=a, b => allowed_hosts: ["a", "b"]
ssl.quorum.allowUnauthenticated=true => contradicts ssl.quorum.allowUnauthenticated
ssl.[quorum.]crl=true => NotSupported
ssl.[quorum.]ocsp=true => NotSupported
ssl.[quorum.]context.supplier.class=a.B => NotSupported
ssl.[quorum.]allowReverseDnsLookup=true => NoEffect
ssl.sslProvider=OPENSSL => NoEffect
fips-mode=true => NoEffect
admin.enableServer=false => AdminSettings { address: None
admin.serverAddress=0.0.0.0 => address: Some(0.0.0.0:8080)
admin.serverPort=9990 => address: Some(127.0.0.1:9990)
admin.commandURL=/zk/ => command_url: "/zk"
admin.idleTimeout=5 => idle_timeout_ms: 5
admin.snapshot.enabled=false => snapshot_enabled: false
admin.restore.enabled=false => restore_enabled: false
admin.rateLimiterIntervalInMS=0 => rate_limit_ms: 0
quorate.console=false => console_enabled: false
admin.forceHttps=true => is_tls_only: true
admin.portUnification=true => http: Some(Admin)
admin.needClientAuth=true => NoEffect
metricsProvider.className=org.apache.zookeeper.metrics.impl.NullMetricsProvider => MonitoringConfig { address: None
metricsProvider.httpHost=127.0.0.2 => address: Some(127.0.0.2:7000)
metricsProvider.httpPort=7001 => address: Some(0.0.0.0:7001)
metricsProvider.httpsPort=7001 => address: 0.0.0.0:7001
metricsProvider.ssl.keyStore.location=/x => key_store: Store { path: "/x"
metricsProvider.ssl.trustStore.location=/x => trust_store: Some(Store { path: "/x"
metricsProvider.ssl.keyStore.password=x => path: "/mk", password: Some(
metricsProvider.ssl.trustStore.password=x => path: "/mt", password: Some(
metricsProvider.ssl.keyStore.passwordPath=/x => path: "/mk", password: None, password_path: Some("/x")
metricsProvider.ssl.trustStore.passwordPath=/x => path: "/mt", password: None, password_path: Some("/x")
metricsProvider.ssl.keyStore.type=BCFKS => NotSupported
metricsProvider.ssl.trustStore.type=BCFKS => NotSupported
metricsProvider.ssl.crlFile=/x => crl_file: Some("/x")
metricsProvider.ssl.allowedCommonNames=a => cannot be enforced
metricsProvider.ssl.allowedHostnames=a => cannot be enforced
metricsProvider.ssl.need.client.auth=true => client_auth: Need
metricsProvider.ssl.want.client.auth=false => client_auth: None
metricsProvider.ssl.enabledProtocols=TLSv1.3 => tls12: false
metricsProvider.ssl.ciphersuites=a,b => cipher_suites: Some(["a", "b"])
metricsProvider.exportJvmInfo=false => export_process: false
metricsProvider.lockDirectories=7 => lock_directories: 7
tickTime=500 => tick_ms: 500
minSessionTimeout=700 => session_timeout_min_ms: 700
maxSessionTimeout=70000 => session_timeout_max_ms: 70000
quorate.server=7=a:1:2 => members: [Member { id: 7
quorate.serverId=9 => server_id: 9
dynamicConfigFile=/nowhere => Unreadable { path: "/nowhere"
initLimit=11 => init_limit_ticks: 11
syncLimit=6 => sync_limit_ticks: 6
quorate.heartbeatMs=70 => heartbeat_ms: 70
quorate.zone=east => zones: Own("east")
quorate.leaderPriority=7 => leader_priorities: Own(7)
reconfigEnabled=true => reconfig_enabled: true
readonlymode.enabled=true => read_only_mode_enabled: true
standaloneEnabled=false => standalone_enabled: false
quorumListenOnAllIPs=true => quorum_listen_on_all_ips: true
multiAddress.enabled=x => neither true nor false
peerType=x => expected participant or observer
electionAlg=2 => only algorithm 3
quorate.rejoin=true => rejoin: true
DigestAuthenticationProvider.superDigest=super:x= => super_digest: Some(
DigestAuthenticationProvider.enabled=false => digest_disabled: true
DigestAuthenticationProvider.digestAlg=SHA-256 => digest_algorithm: Sha256
java.security.auth.login.config=/nowhere => Unreadable { path: "/nowhere"
sasl.serverconfig=Mine => no client can authenticate with SASL
SASLAuthenticationProvider.superPassword=x => no client can authenticate with SASL
superUser=root => sasl_superusers: {"root"}
X509AuthenticationProvider.superUser=CN=root => x509_superuser: Some("CN=root")
ssl.authProvider=x => only the x509 provider
enforce.auth.enabled=true => set enforce.auth.schemes
enforce.auth.schemes=digest => add enforce.auth.enabled=true
sessionRequireClientSASLAuth=true => no client could authenticate with SASL
allowSaslFailedClients=true => sasl_failures_allowed: true
ensembleAuthName=a, b => ensemble_names: Some({"a", "b"})
audit.enable=false => audit: None
quorate.auditLog=/a => audit: Some(AuditConfig { file: Some("/a")
quorate.auditLogBytes=70000 => file_bytes_max: 70000
quorate.auditLogsKept=2 => files_kept: 2
quorate.zookeeperSessionPasswords=true => zookeeper_session_passwords: true
skipACL=yes => skip_acl: true
enforceQuota=TRUE => enforce_quota: true
quorate.linearizableReads=true => linearizable_reads: true
enableEagerACLCheck=true => eager_acl_check: true
extendedTypesEnabled=false => ttl_nodes_enabled: false
znode.container.checkIntervalMs=100 => container_check_interval_ms: 100
znode.container.maxPerMinute=20 => container_deletes_per_minute_max: Some(20)
znode.container.maxNeverUsedIntervalMs=30 => container_never_used_ms: Some(30)
jute.maxbuffer=0x3fffff => frame_bytes_max: 4194303
globalOutstandingLimit=40 => requests_outstanding_max: 40, requests_per_connection_max: 10
quorate.requestsPerConnectionMax=7 => requests_per_connection_max: 7
quorate.requestBytesMax=9000000 => request_bytes_outstanding_max: 9000000
quorate.outboxBytesMax=8000000 => outbox_bytes_max: 8000000
quorate.answerBytesMax=8000000 => answer_bytes_max: 8000000
quorate.recursiveDeleteMax=7 => recursive_delete_max: 7
quorate.historyBytes=0 => history_bytes: 0
quorate.extendedWrites=false => extended_writes: false
forceSync=no => UnsafeSync
quorum.auth.enableSasl=true => NotSupported
quorum.auth.learnerRequireSasl=true => NotSupported
quorum.auth.serverRequireSasl=true => NotSupported
"#;

/// The same for keys that need a keytab. The tests of authentication try them.
pub(super) const KERBEROS_OUTCOMES: [(&str, &str); 5] = [
    (
        "kerberos.removeHostFromPrincipal=true",
        "removes_host: true",
    ),
    (
        "kerberos.removeRealmFromPrincipal=true",
        "removes_realm: true",
    ),
    ("security.auth_to_local=RULE:[1:$1]", "RULE:[1:$1]"),
    ("java.security.krb5.conf=/nowhere", "/nowhere"),
    ("java.security.krb5.realm=OTHER", "z@OTHER"),
];

#[test]
fn every_key_reaches_its_field() {
    let outcome = |line: &str| format!("{:?}", Files::with(&format!("{ALL_ON}{line}\n")).load());
    let before = outcome("");
    let key_of = |line: &str| line.split('=').next().unwrap().to_owned();
    let mut tried = HashSet::from(KERBEROS_OUTCOMES.map(|(line, _)| key_of(line)));
    for (line, says) in OUTCOMES.trim().lines().map(case) {
        for line in [line.replace("[quorum.]", ""), line.replace(['[', ']'], "")] {
            let after = outcome(&line);
            let times = [&after, &before].map(|outcome| outcome.matches(says).count());
            assert!(times[0] > times[1], "{line}: {after}");
            tried.insert(key_of(&line));
        }
    }
    // The passwords of these stores apply only together with a location.
    for store in [
        "ssl.server.trustStore",
        "ssl.quorum.server.trustStore",
        "ssl.quorum.client.keyStore",
        "admin.ssl.trustStore",
    ] {
        for (name, says) in [
            ("password", "Some("),
            ("passwordPath", "None, password_path: Some("),
        ] {
            let lines = format!(
                "admin.forceHttps=true\nadmin.needClientAuth=true\n{store}.location=/x\n{store}.{name}=/p"
            );
            has(&outcome(&lines), &format!("\"/x\", password: {says}"));
            tried.insert(format!("{store}.{name}"));
        }
    }
    for key in keys::known() {
        assert!(tried.contains(key), "{key} has no outcome here");
    }
}
