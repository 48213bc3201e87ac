//! Validates a `zoo.cfg`: reports the errors and warnings of a startup without starting a server.
//!
//! The check writes nothing and opens nothing that a server holds exclusively, so a server may be running.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener, ToSocketAddrs, UdpSocket};
use std::path::{Path, PathBuf};
use std::sync::mpsc;
use std::time::{Duration, Instant};

use serde::Serialize;

use super::Folders;
use crate::config::{Config, Override};
use crate::membership::MemberRules;
use crate::membership::bootstrap::contact::formation::FormationError;
use crate::membership::capacity::file::Stored;
use crate::membership::capacity::{Capacity, Limit};
use crate::membership::server_lines::known_addresses;
use crate::repair::backup::name::describe_unscheduled;
use crate::repair::bootstrap::RecoveredData;
use crate::repair::bootstrap::first_start::{check_data, check_folders, has_data};
use crate::security::tls::{HttpTls, ServerTls};
use crate::storage::DataDir;
use crate::storage::file::{Disk as _, RealDisk, is_on_one_disk};
use crate::system::memory::Meter;

/// The total time allowed for resolving all host names.
const NAMES_LIMIT: Duration = Duration::from_secs(5);

/// The result of a configuration check.
#[derive(Clone, Debug, Serialize)]
pub struct Verdict {
    pub file: PathBuf,
    /// Why a server would fail to start. As at startup, only the first error is reported.
    pub error: Option<String>,
    /// Warnings that a server would log, and problems that it would run into later.
    pub warnings: Vec<String>,
}

/// Checks a `zoo.cfg` and the files that it names, applying the overrides from flags and environment variables. Also
/// returns the settings, if they could be loaded.
pub fn check(file: &Path, overrides: &[Override]) -> (Verdict, Option<Config>) {
    let mut verdict = Verdict {
        file: file.to_owned(),
        error: None,
        warnings: Vec::new(),
    };
    let settings = match Config::load(Some(file), overrides) {
        Ok((settings, warnings)) => {
            verdict.warnings = warnings.iter().map(ToString::to_string).collect();
            settings
        }
        Err(error) => {
            verdict.error = Some(error.to_string());
            return (verdict, None);
        }
    };
    let config = &settings;
    let addresses = addresses_of_names(config);
    verdict.warnings.extend(unknown_names(config, &addresses));
    let ports = ports(config, &addresses);
    let mut errors = Vec::new();
    if let Err(error) = ServerTls::load(config, &known_addresses(config)) {
        errors.push(error.to_string());
    }
    errors.extend(HttpTls::load(config).err().map(|error| error.to_string()));
    let optional = config
        .admin
        .tls
        .as_ref()
        .filter(|_| !config.admin.is_tls_only);
    if let Some(Err(error)) = optional.map(HttpTls::of_port) {
        let warning = format!("admin.portUnification has no effect: {error}");
        verdict.warnings.push(warning);
    }
    if let Err(error) = check_folders(config) {
        errors.push(error.to_string());
    }
    errors.extend(blocked_directories(config));
    if !has_data(config) {
        verdict.warnings.extend(
            check_data(config, true)
                .err()
                .map(|error| error.to_string()),
        );
    }
    errors.extend(refused_lone_start(config).map(|error| error.to_string()));
    for (is_needed, what) in clashes(&ports).chain(ports.iter().filter_map(not_ours)) {
        match is_needed {
            true => errors.push(what),
            false => verdict.warnings.push(what),
        }
    }
    if let Some(folder) = config.backup_dir.as_ref().filter(|folder| !folder.is_dir()) {
        let folder = folder.display();
        verdict.warnings.push(format!(
            "quorate.backupDir: {folder} is not a directory, so scheduled backups would fail: create it"
        ));
    }
    verdict.warnings.extend(ports.iter().filter_map(privileged));
    verdict.warnings.extend(unscheduled_backups(config));
    verdict.warnings.extend(exceeded_capacity(config));
    if let Some(archive) = &config.archive_dir {
        verdict.warnings.extend(misplaced_archive(config, archive));
    }
    verdict.error = errors.into_iter().next();
    (verdict, Some(settings))
}

/// Compares the data that the server last had with the capacity that it would have within this process's memory limit.
fn exceeded_capacity(config: &Config) -> Option<String> {
    let stored = Stored::read(&RealDisk, &config.data_dir)
        .ok()??
        .stored_bytes;
    let directories = [&config.data_dir, &config.log_dir].into_iter();
    let disk_size = directories
        .filter_map(|it| Some(RealDisk.room(it)?.size))
        .min();
    let memory_limit = Meter::read().map(|it| it.planning_limit_bytes());
    let (setting, segment) = (config.capacity_bytes, config.log_segment_bytes);
    let limit = Limit {
        server: config.server_id.into(),
        capacity: Capacity::of(setting, memory_limit, disk_size, segment),
    };
    (stored > limit.capacity.bytes).then(|| {
        format!(
            "the stored data takes about {} MiB, and this server's capacity would be {limit}, so it may reject writes or fail to \
             start: delete data, or {}",
            stored >> 20,
            limit.remedy()
        )
    })
}

fn unscheduled_backups(config: &Config) -> Option<String> {
    let backups = config.backup_dir.as_ref()?;
    let folders = Folders::beside_a_server(&config.data_dir, &config.log_dir).ok()?;
    describe_unscheduled(folders.identity()?, backups)
}

fn misplaced_archive(config: &Config, archive: &Path) -> Option<String> {
    let name = archive.display();
    if !archive.is_dir() {
        return Some(format!(
            "quorate.archiveDir: {name} is not a directory, so nothing would be archived: create it"
        ));
    }
    // The server creates its directories at startup.
    let shares_disk = |folder: &Path| {
        let folder = std::path::absolute(folder).unwrap_or_default();
        let existing = folder.ancestors().find(|path| path.exists());
        existing.is_some_and(|existing| is_on_one_disk(existing, archive))
    };
    let (key, _) = [
        ("dataDir", &config.data_dir),
        ("dataLogDir", &config.log_dir),
    ]
    .into_iter()
    .find(|(_, folder)| shares_disk(folder))?;
    Some(format!(
        "quorate.archiveDir: {name} is on the same disk as {key}, so it is lost with that disk, and is deleted when the \
         server needs the space: put it on another disk"
    ))
}

/// Reports directories that the server could not create because a file is in the way.
fn blocked_directories(config: &Config) -> impl Iterator<Item = String> {
    let audit = config.authentication.audit.as_ref();
    let audit = audit.and_then(|audit| audit.file.as_deref()?.parent());
    let directories = [
        Some(config.data_dir.as_path()),
        Some(&config.log_dir),
        audit,
    ];
    directories.into_iter().flatten().filter_map(|directory| {
        let existing = directory.ancestors().find(|path| path.exists())?;
        let (directory, file) = (directory.display(), existing.display());
        (!existing.is_dir())
            .then(|| format!("cannot create the directory {directory}, because {file} is a file: correct the path"))
    })
}

/// Returns the startup error of a server that lists only itself but has the data of a larger ensemble.
fn refused_lone_start(config: &Config) -> Option<FormationError> {
    let rules = MemberRules::new(config);
    if config.members.len() > 1 || !DataDir::is_used(&config.data_dir) {
        return None;
    }
    // The data check reports files that are in use or unreadable.
    let folders = Folders::lock(&config.data_dir, &config.log_dir).ok()?;
    if folders.is_joining().ok()? || folders.dir.check_server(config.server_id.into()).is_err() {
        return None;
    }
    let recovered = RecoveredData::read(&folders).ok()?;
    let members = recovered.members();
    let has_other_voters = members
        .voter_ids()
        .any(|id| id != u64::from(config.server_id));
    (has_other_voters && !rules.is_by_reconfig(members)).then(|| FormationError::NotListed {
        members: members.nodes().count(),
        data_dir: config.data_dir.display().to_string(),
    })
}

const ADMIN_PORT: &str = "admin.serverPort";

/// An address that the server would listen on.
struct Port {
    key: String,
    address: SocketAddr,
    /// Whether startup fails without this port. The server retries binding the other ports.
    is_needed: bool,
}

fn ports(config: &Config, names: &BTreeMap<String, Vec<IpAddr>>) -> Vec<Port> {
    let port = |key: &str, address, is_needed| Port {
        key: key.to_owned(),
        address,
        is_needed,
    };
    let mut ports = Vec::new();
    if config.zookeeper_port_enabled && !config.tls.secure_clients_only {
        ports.push(port("clientPort", config.client_address, true));
    }
    let secure = config.tls.secure_client_address;
    let others = [
        (
            "secureClientPort",
            secure.filter(|_| config.zookeeper_port_enabled),
            true,
        ),
        ("etcdPort", config.etcd.address, true),
        (ADMIN_PORT, config.admin.address, false),
        ("metricsProvider.httpPort", config.monitoring.address, false),
        (
            "metricsProvider.httpsPort",
            config.metrics_https.as_ref().map(|it| it.address),
            false,
        ),
    ];
    for (key, address, is_needed) in others {
        ports.extend(address.map(|address| port(key, address, is_needed)));
    }
    for own in config.this_member().map_or(&[][..], |own| &own.addresses) {
        let known = names.get(&own.host).into_iter().flatten().next();
        let ip = known.copied().filter(|_| !config.quorum_listen_on_all_ips);
        let ip = ip.unwrap_or(IpAddr::V4(Ipv4Addr::UNSPECIFIED));
        let address = SocketAddr::new(ip, own.quorum_port);
        let key = format!("server.{}", config.server_id);
        ports.push(port(&key, address, config.is_ensemble()));
    }
    ports
}

/// Reports ports that two keys both use. The flag is true if the clash prevents startup.
fn clashes(ports: &[Port]) -> impl Iterator<Item = (bool, String)> {
    let pairs = ports
        .iter()
        .enumerate()
        .flat_map(|(at, one)| ports[at + 1..].iter().map(move |other| (one, other)));
    pairs.filter_map(|(one, other)| {
        let (a, b) = (one.address, other.address);
        let meet = a.ip() == b.ip() || a.ip().is_unspecified() || b.ip().is_unspecified();
        (a.port() == b.port() && a.port() != 0 && meet).then(|| {
            let what = format!(
                "{} and {} both use port {}: change one of them",
                one.key,
                other.key,
                a.port()
            );
            // The admin port is bound first, so it takes the address from the other port.
            let blocks = |it: &Port| it.is_needed || it.key == ADMIN_PORT;
            (blocks(one) && blocks(other), what)
        })
    })
}

/// Reports a privileged port that this user cannot bind. This is only a warning, because a service manager can grant
/// the capability. The probe uses UDP, which has the same restriction and leaves the TCP port free.
fn privileged(port: &Port) -> Option<String> {
    let error = UdpSocket::bind(port.address).err()?;
    (error.kind() == io::ErrorKind::PermissionDenied).then(|| {
        format!(
            "{}: this user cannot listen on port {}: choose a higher port, or give the server CAP_NET_BIND_SERVICE",
            port.key,
            port.address.port()
        )
    })
}

/// Reports an address that does not belong to this machine. The probe binds an ephemeral port, so it cannot block a
/// server.
fn not_ours(port: &Port) -> Option<(bool, String)> {
    // Peer addresses may be behind NAT.
    if port.key.starts_with("server.") {
        return None;
    }
    let ip = port.address.ip();
    let error = TcpListener::bind((ip, 0)).err()?;
    (error.kind() == io::ErrorKind::AddrNotAvailable).then(|| {
        let what = format!("{}: {ip} is not an address of this machine", port.key);
        (port.is_needed, what)
    })
}

/// Resolves the host names in `server.N` lines. A name that does not resolve in time has no addresses.
fn addresses_of_names(config: &Config) -> BTreeMap<String, Vec<IpAddr>> {
    let addresses = config.members.iter().flat_map(|member| &member.addresses);
    let mut names: BTreeMap<String, Vec<IpAddr>> = addresses
        .map(|address| (address.host.clone(), Vec::new()))
        .collect();
    let (found, answers) = mpsc::channel();
    for name in names.keys().cloned() {
        let found = found.clone();
        // A lookup has no timeout of its own, so it runs on a detached thread.
        std::thread::spawn(move || {
            let addresses = (name.as_str(), 0).to_socket_addrs();
            let addresses = addresses.map(|all| all.map(|address| address.ip()).collect());
            let _ = found.send((name, addresses.unwrap_or_default()));
        });
    }
    drop(found);
    let until = Instant::now() + NAMES_LIMIT;
    while let Ok((name, addresses)) =
        answers.recv_timeout(until.saturating_duration_since(Instant::now()))
    {
        names.insert(name, addresses);
    }
    names
}

fn unknown_names(config: &Config, names: &BTreeMap<String, Vec<IpAddr>>) -> Vec<String> {
    let members = config.members.iter();
    let hosts = members.flat_map(|member| {
        let hosts = member.addresses.iter().map(|address| &address.host);
        hosts.map(|host| (member.id, host))
    });
    let unknown = hosts.filter(|(_, host)| names.get(*host).is_none_or(Vec::is_empty));
    let unknown = unknown.map(|(id, host)| {
        format!(
            "server.{id}: \"{}\" cannot be resolved from this machine",
            host.escape_debug()
        )
    });
    unknown.collect()
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::{Verdict, check};

    /// Checks a minimal valid configuration with `lines` appended.
    fn verdict(lines: &str) -> Verdict {
        let folder = tempfile::tempdir().unwrap();
        let data = folder.path().join("data");
        fs::create_dir(&data).unwrap();
        fs::write(data.join("myid"), "1").unwrap();
        let file = folder.path().join("zoo.cfg");
        let text = format!("dataDir={}\nclientPort=24100\n{lines}", data.display());
        fs::write(&file, text).unwrap();
        check(&file, &[]).0
    }

    const THREE: &str =
        "initLimit=5\nsyncLimit=2\nserver.2=127.0.0.1:24101:1\nserver.3=127.0.0.1:24102:1\n";

    #[test]
    fn problems_that_prevent_startup_are_errors() {
        assert_eq!(verdict("").error, None);
        for (lines, words) in [
            ("tickTime=soon\n", "is not a whole number"),
            ("dataLogDir=/dev/null/log\n", "/dev/null is a file"),
            (THREE, "there is no server.1 line"),
            (
                &format!("{THREE}server.1=127.0.0.1:24100:1\n"),
                "clientPort and server.1 both use port 24100",
            ),
            (
                "admin.serverPort=24100\n",
                "clientPort and admin.serverPort both use port 24100",
            ),
            (
                "clientPortAddress=192.0.2.1\n",
                "192.0.2.1 is not an address of this machine",
            ),
            (
                "secureClientPort=24103\nssl.keyStore.location=/nowhere.pem\nssl.trustStore.location=/nowhere.pem\n",
                "/nowhere.pem: cannot be read",
            ),
        ] {
            let error = verdict(lines).error.unwrap_or_default();
            assert!(error.contains(words), "{lines}{error}");
        }
    }

    #[test]
    fn problems_that_allow_startup_are_warnings() {
        let folder = "quorate.backupDir=/nowhere/at/all\n";
        let nobody = format!("{THREE}server.1=127.0.0.1:24104:1\nserver.4=nobody.invalid:1:1\n");
        for (lines, words) in [
            ("clientport=1\n", "clientport"),
            (
                "metricsProvider.className=org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider\n\
                 metricsProvider.httpPort=24100\n",
                "clientPort and metricsProvider.httpPort both use port 24100",
            ),
            (folder, "scheduled backups would fail"),
            (&nobody, "server.4: \"nobody.invalid\" cannot be resolved"),
        ] {
            let Verdict {
                error, warnings, ..
            } = verdict(lines);
            assert_eq!(error, None, "{lines}");
            assert!(
                warnings.iter().any(|warning| warning.contains(words)),
                "{lines}{warnings:?}"
            );
        }
    }
}
