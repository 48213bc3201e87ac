//! Checks the settings together and makes a [`Config`] of them. Errors name both settings.
//!
//! The order of the checks is ZooKeeper's where that is visible. Host names are resolved here.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::num::NonZeroU32;
use std::path::{Path, PathBuf};

use super::error::{ConfigError, ConfigWarning, Note, Place, quotable};
use super::member::{Member, Role};
use super::my_id::read_my_id;
use super::settings::Settings;
use super::value::At;
use super::{
    AdminConfig, AuthenticationConfig, Config, DEFAULT_CLIENT_PORT, DEFAULT_DATA_DIR,
    FourLetterWords, MonitoringConfig, Secret, ThrottlingConfig, TlsConfig,
};
use super::{exposure, half_done};
use crate::storage::DataDir;

const SUPER_DIGEST: &str = "DigestAuthenticationProvider.superDigest";

/// `file` is the `zoo.cfg`, if there was one: some defaults depend on it.
pub(super) fn check(
    mut set: Settings,
    file: Option<&Path>,
) -> Result<(Config, Vec<ConfigWarning>), ConfigError> {
    let data_dir = data_dir(&set, file)?;
    let server_id = server_id(&mut set, file, &data_dir)?;
    let mut tls = TlsConfig::new(&set)?;
    let client_address = match tls.secure_client_address {
        Some(secure) if !has_client_port(&set, server_id) => {
            tls.secure_clients_only = true;
            secure
        }
        secure => {
            let plain = client_address(&set, file, server_id)?;
            check_client_ports(&set, plain, secure)?;
            plain
        }
    };
    let request_bytes = at_least_a_frame(&set, "quorate.requestBytesMax")?;
    let outbox_bytes = at_least_a_frame(&set, "quorate.outboxBytesMax")?;
    let tick_ms = set.number("tickTime");
    let (session_timeout_min_ms, session_timeout_max_ms) = session_timeouts(&set, tick_ms)?;
    let authentication = AuthenticationConfig::new(&mut set, &tls)?;
    let requests_outstanding_max = set.number("globalOutstandingLimit");

    let config = Config {
        server_id,
        standalone_enabled: set.is("standaloneEnabled"),
        quorum_listen_on_all_ips: set.is("quorumListenOnAllIPs"),
        rejoin: set.is("quorate.rejoin"),
        reconfig_enabled: set.is("reconfigEnabled"),
        log_dir: set.path("dataLogDir").unwrap_or_else(|| data_dir.clone()),
        data_dir,
        data_dir_autocreate: set.is("datadir.autocreate"),
        db_autocreate: set.is("db.autocreate"),
        ignore_zookeeper_data: set.is("quorate.ignoreZookeeperData"),
        ignore_missing_zookeeper_log: set.is("quorate.ignoreMissingZookeeperLog"),
        zookeeper_session_passwords: set.is("quorate.zookeeperSessionPasswords"),
        client_address,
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
        answer_bytes_max: at_least_a_frame(&set, "quorate.answerBytesMax")?,
        recursive_delete_max: set.number("quorate.recursiveDeleteMax"),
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
        backup_dir: set.path("quorate.backupDir"),
        backup_interval_ms: set.number("quorate.backupIntervalMs"),
        backups_kept: set.limit("quorate.backupsKept").unwrap_or(NonZeroU32::MIN),
        four_letter_words: four_letter_words(&set),
        super_digest: set
            .set_text(SUPER_DIGEST)
            .map(|digest| Secret::new(digest.to_owned())),
        skip_acl: set.is("skipACL"),
        heartbeat_ms: set.number("quorate.heartbeatMs"),
        linearizable_reads: set.is("quorate.linearizableReads"),
        eager_acl_check: set.is("enableEagerACLCheck"),
        enforce_quota: set.is("enforceQuota"),
        read_only_mode_enabled: set.is("readonlymode.enabled"),
        ttl_nodes_enabled: set.is("extendedTypesEnabled"),
        container_check_interval_ms: set.number("znode.container.checkIntervalMs"),
        container_deletes_per_minute_max: set.number("znode.container.maxPerMinute"),
        container_never_used_ms: set.limit("znode.container.maxNeverUsedIntervalMs"),
        members: set.members.values().map(|at| at.value.clone()).collect(),
        members_file: set.members_file.clone(),
        etcd: super::EtcdConfig::new(&set, (client_address, tls.secure_client_address))?,
        tls,
        authentication,
        admin: AdminConfig::new(&set)?,
        monitoring: MonitoringConfig::new(&set)?,
        throttling: ThrottlingConfig::new(&set),
    };
    set.warnings.extend(half_done::warnings(&config, &set));
    set.warnings.extend(exposure::check(&config, &set)?);
    Ok((config, set.warnings))
}

fn data_dir(set: &Settings, file: Option<&Path>) -> Result<PathBuf, ConfigError> {
    match (set.path("dataDir"), file) {
        (Some(data_dir), _) => Ok(data_dir),
        (None, None) => Ok(PathBuf::from(DEFAULT_DATA_DIR)),
        (None, Some(path)) => {
            let remedy = "set it to the directory for snapshots and myid";
            Err(missing(set, path, "dataDir", remedy))
        }
    }
}

/// The error for a missing `key`. Names a line that seems to set it, as that is easily overlooked.
fn missing(set: &Settings, path: &Path, key: &'static str, remedy: &'static str) -> ConfigError {
    match set.misread(key) {
        Some(place) => place.invalid(format!(
            "this line mentions {key} but does not set it, and no other line does: put {key}=... on its own \
             line, and remove any backslash at the end of the previous line"
        )),
        None => ConfigError::Missing {
            path: path.to_owned(),
            key,
            remedy,
        },
    }
}

/// This server's id. An ensemble needs a `myid`, a single server does not.
fn server_id(set: &mut Settings, file: Option<&Path>, data_dir: &Path) -> Result<u8, ConfigError> {
    check_members(set)?;
    let path = data_dir.join("myid");
    let my_id = match set.set_number("quorate.serverId") {
        Some(asked) => Some(asked),
        None => read_my_id(&path)?,
    };
    let participants = set
        .members
        .values()
        .filter(|at| at.value.role == Role::Participant)
        .count();
    let alone = set.members.len() <= 1 && (participants == 0 || set.is("standaloneEnabled"));
    let id = match (my_id, set.members.keys().next()) {
        (Some(id), _) => id,
        // Nobody says, but for what it has written: a restored backup, or a copy.
        (None, None) => DataDir::owner(data_dir).unwrap_or(1),
        (None, Some(lone)) if alone => *lone,
        (None, Some(_)) => {
            let mut reason = "is missing: an ensemble's servers each have a file of this name, \
                              which holds the N of their server.N line"
                .to_owned();
            // Notepad adds the extension, and Windows does not show it.
            if data_dir.join("myid.txt").exists() {
                reason.push_str("; found myid.txt: rename it to myid");
            }
            return Err(ConfigError::MyId { path, reason });
        }
    };
    let first = set
        .members
        .values()
        .next()
        .map(|at| (at.place.clone(), at.value.id));
    if let Some((place, listed)) = &first
        && !set.members.contains_key(&id)
    {
        if !alone {
            if let Some(asked) = set.last("quorate.serverId") {
                let reason = format!(
                    "there is no server.{id} line: correct the server id or the server.N lines"
                );
                return Err(asked.place.invalid(reason));
            }
            let reason = format!(
                "contains {id}, but there is no server.{id} line: correct myid or the server.N lines"
            );
            return Err(ConfigError::MyId { path, reason });
        }
        // ZooKeeper ignores a single line, whatever its number is.
        let note = format!("myid contains {id}, not {listed}: running standalone as server {id}");
        set.warn(place, Note::Disagreement(note));
    }
    if let (false, Some((place, _)), Some(note)) = (alone, &first, about_number(participants)) {
        set.warn(place, note);
    }
    if let (false, Some(path)) = (alone || set.members_overridden, file) {
        let mut limits = ["initLimit", "syncLimit"].into_iter();
        if let Some(key) = limits.find(|key| set.last(key).is_none()) {
            let remedy = "an ensemble requires it (in ticks); typical values are initLimit=10 and syncLimit=5";
            return Err(missing(set, path, key, remedy));
        }
    }
    warn_about_role(set, id);
    Ok(id)
}

fn check_members(set: &Settings) -> Result<(), ConfigError> {
    let mut members = set.members.values();
    if let Some(several) = members.find(|at| at.value.addresses.len() > 1)
        && !set.is("multiAddress.enabled")
    {
        return Err(several
            .place
            .invalid("multiple addresses require multiAddress.enabled=true"));
    }
    let votes = |at: &At<Member>| at.value.role == Role::Participant;
    match set.members.values().next() {
        Some(first) if !set.members.values().any(votes) => Err(first.place.invalid(
            "all servers are observers, so no leader can be elected: make at least one a participant",
        )),
        _ => Ok(()),
    }
}

/// An even number of voters needs the same majority as the next odd one.
fn about_number(voters: usize) -> Option<Note> {
    let survived = voters.saturating_sub(1) / 2;
    let more = if voters == 1 { 3 } else { voters + 1 };
    let servers = if voters == 1 { "server" } else { "servers" };
    (voters.is_multiple_of(2) || voters == 1).then(|| {
        Note::Advice(format!(
            "with {voters} voting {servers} the ensemble tolerates the loss of {survived}; with {more} it would \
             tolerate {}",
            (more - 1) / 2
        ))
    })
}

/// Warns where the server's own line has another role than `peerType`.
fn warn_about_role(set: &mut Settings, id: u8) {
    if let (Some(peer), Some(member)) = (set.last("peerType"), set.members.get(&id))
        && peer.value.text().and_then(Role::parse) != Some(member.value.role)
    {
        let place = &member.place;
        let note =
            format!("contradicts the role in the server.N line, which takes precedence ({place})");
        set.warn(&peer.place.clone(), Note::Disagreement(note));
    }
}

/// Flags and environment come before the file, and `clientPort` before the server line. If the last
/// two differ, this is an error, as in ZooKeeper.
fn client_address(
    set: &Settings,
    file: Option<&Path>,
    server_id: u8,
) -> Result<SocketAddr, ConfigError> {
    let member = set.members.get(&server_id);
    let listed = member.and_then(|at| at.value.client.as_ref());
    let port: Option<u16> = set.set_number("clientPort");
    let place = set.place("clientPort");
    if let (Some(port), Some(member), Some(listed)) = (port, member, listed)
        && matches!(place, Place::Line { .. })
        && port != listed.port
    {
        return Err(place.invalid(format!(
            "port {port} conflicts with port {} at {}: remove one of them",
            listed.port, member.place
        )));
    }
    let port = match (port, listed, file) {
        (Some(port), _, _) => port,
        (None, Some(listed), _) => listed.port,
        (None, None, None) => DEFAULT_CLIENT_PORT,
        // It is never opened.
        (None, None, _) if !set.is(exposure::ZOOKEEPER_PORT_ENABLED) => DEFAULT_CLIENT_PORT,
        (None, None, Some(path)) => {
            let remedy = match set.last("clientPortAddress") {
                Some(_) => {
                    "clientPortAddress needs it; add clientPort=2181, or remove clientPortAddress if clients \
                            use only secureClientPort"
                }
                None => "clients need a port to connect to; add clientPort=2181",
            };
            return Err(missing(set, path, "clientPort", remedy));
        }
    };
    let host = match (set.last("clientPortAddress"), member, listed) {
        (Some(host), _, _) => host.value.text().map(|name| (name, &host.place)),
        (None, Some(member), Some(listed)) => {
            listed.host.as_deref().map(|host| (host, &member.place))
        }
        _ => None,
    };
    let address = match host {
        Some((host, place)) => resolve(host, place)?,
        None if listed.is_some() => IpAddr::V4(Ipv4Addr::UNSPECIFIED),
        None => resolve(
            &set.text("clientPortAddress"),
            &set.place("clientPortAddress"),
        )?,
    };
    Ok(SocketAddr::new(address, port))
}

/// Whether anything names a port for clients without TLS.
fn has_client_port(set: &Settings, server_id: u8) -> bool {
    let member = set.members.get(&server_id);
    set.last("clientPort clientPortAddress").is_some()
        || member.is_some_and(|at| at.value.client.is_some())
}

/// With and without TLS, clients need a port each, unless one is for both.
fn check_client_ports(
    set: &Settings,
    plain: SocketAddr,
    secure: Option<SocketAddr>,
) -> Result<(), ConfigError> {
    match secure.map(|secure| secure.port()) {
        Some(port) if port == plain.port() && port != 0 => {
            Err(set.place("clientPort").invalid(format!(
                "port {port} is also the secureClientPort: choose another port, or remove secureClientPort and \
                 set client.portUnification=true to serve TLS and plaintext on one port"
            )))
        }
        _ => Ok(()),
    }
}

/// Adds the words that ZooKeeper always needs: `zkServer.sh status` sends `srvr`, and Java clients
/// in read-only mode send `isro` to other servers.
fn four_letter_words(set: &Settings) -> FourLetterWords {
    let listed = set.text("4lw.commands.whitelist");
    let needed = match set.is("readonlymode.enabled") {
        true => "srvr,isro",
        false => "srvr",
    };
    FourLetterWords::parse(&format!("{listed},{needed}"))
}

impl Settings {
    /// The address of a port. Its host is resolved.
    pub(super) fn address(
        &self,
        host: &'static str,
        port: &str,
    ) -> Result<SocketAddr, ConfigError> {
        let ip = resolve(&self.text(host), &self.place(host))?;
        Ok(SocketAddr::new(ip, self.number(port)))
    }
}

/// The first IPv4 address of a name, or else its first address. Java prefers IPv4 in any order, and
/// clients that connect to `localhost` find the server there.
pub(super) fn resolve(host: &str, place: &Place) -> Result<IpAddr, ConfigError> {
    if let Ok(address) = host.parse() {
        return Ok(address);
    }
    let fail = |why: String| {
        let host = quotable(host);
        place.invalid(format!(
            "\"{host}\" cannot be resolved ({why}): use an IP address of this machine"
        ))
    };
    match super::lookup::addresses((host, 0)) {
        Ok(addresses) => {
            let addresses: Vec<IpAddr> = addresses.map(|address| address.ip()).collect();
            preferred(&addresses).ok_or_else(|| fail("no address".to_owned()))
        }
        Err(error) => Err(fail(error.to_string())),
    }
}

pub(super) fn preferred(addresses: &[IpAddr]) -> Option<IpAddr> {
    let first_v4 = addresses.iter().find(|address| address.is_ipv4());
    first_v4.or(addresses.first()).copied()
}

/// The default grows with the frame size. A configured value has to be at least as large.
fn at_least_a_frame(set: &Settings, key: &'static str) -> Result<u64, ConfigError> {
    let frame_bytes: u32 = set.number("jute.maxbuffer");
    match set.set_number(key) {
        None => Ok(set.number::<u64>(key).max(u64::from(frame_bytes) * 4)),
        Some(bytes) if bytes >= u64::from(frame_bytes) => Ok(bytes),
        Some(bytes) => Err(ConfigError::BelowFrame {
            place: set.place(key),
            bytes,
            frame_bytes,
            frame_place: set.place("jute.maxbuffer"),
        }),
    }
}

/// The lowest and the highest timeout.
fn session_timeouts(set: &Settings, tick_ms: u32) -> Result<(u32, u32), ConfigError> {
    // -1 is the default, and no u32.
    let timeout = |key, ticks| match set.set_number(key) {
        Some(ms) => (ms, set.place(key)),
        None => (tick_ms * ticks, Place::Default { key }),
    };
    let (min_ms, min_place) = timeout("minSessionTimeout", 2);
    let (max_ms, max_place) = timeout("maxSessionTimeout", 20);
    if min_ms > max_ms {
        return Err(ConfigError::SessionTimeouts {
            min_ms,
            min_place,
            max_ms,
            max_place,
        });
    }
    Ok((min_ms, max_ms))
}
