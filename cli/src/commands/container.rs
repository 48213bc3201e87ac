//! `quorate container`: runs a server with the directories and environment variables of the
//! official ZooKeeper container image.
//!
//! In that image, a script generates `zoo.cfg` from `ZOO_SERVERS` and similar variables. Quorate's
//! image has no shell, so the binary reads them itself, and its errors name the variable. As in
//! ZooKeeper's image, a mounted `zoo.cfg` replaces the variables, and a `myid` in the data
//! directory overrides `ZOO_MY_ID`. The options of `quorate serve` take precedence over all of
//! these.

use std::env;
use std::fs::{self, DirEntry};
use std::io;
use std::path::{Path, PathBuf};

use quorate_server::config::{Config, ConfigError, ConfigWarning, FullConfig, Override, encoding};
use quorate_server::storage::DataDir;
use quorate_server::storage::file::replace;
use quorate_zookeeper_files::{Folders, log_is_elsewhere, subfolder};

use super::maintenance::{self, Outcome};
use super::serve::{self, Serve};
use crate::{Exit, Failure, jvm_flags, logging};

/// The image's directories, each as the overriding variable and the default path.
const CONF_DIR: (&str, &str) = ("ZOO_CONF_DIR", "/conf");
const DATA_DIR: (&str, &str) = ("ZOO_DATA_DIR", "/data");
const LOG_DIR: (&str, &str) = ("ZOO_DATA_LOG_DIR", "/datalog");

const MY_ID: &str = "ZOO_MY_ID";
/// Holds the server lines, or `@` followed by the path of a file that contains them. The file may
/// change while the server runs, as Kubernetes volumes do.
const SERVERS: &str = "ZOO_SERVERS";
const EXTRA: &str = "ZOO_CFG_EXTRA";

/// Variables that each map to one configuration key.
const KEYS: [(&str, &str); 9] = [
    ("ZOO_TICK_TIME", "tickTime"),
    ("ZOO_INIT_LIMIT", "initLimit"),
    ("ZOO_SYNC_LIMIT", "syncLimit"),
    ("ZOO_MAX_CLIENT_CNXNS", "maxClientCnxns"),
    ("ZOO_STANDALONE_ENABLED", "standaloneEnabled"),
    ("ZOO_ADMINSERVER_ENABLED", "admin.enableServer"),
    ("ZOO_AUTOPURGE_PURGEINTERVAL", "autopurge.purgeInterval"),
    ("ZOO_AUTOPURGE_SNAPRETAINCOUNT", "autopurge.snapRetainCount"),
    ("ZOO_4LW_COMMANDS_WHITELIST", "4lw.commands.whitelist"),
];

pub(crate) fn run(given: &Serve) -> Result<Exit, Failure> {
    let _flush = logging::start(&given.log)?;
    let mut loaded = load(given)?;
    let my_id = loaded.0.config.data_dir.join("myid");
    if own_id()?.is_some() && !my_id.exists() {
        write_my_id(&my_id, loaded.0.config.server_id).map_err(|error| {
            let path = my_id.display();
            let advice = "the directory must be owned by the user that runs this process";
            failure!(DataDirectory: "{path}: {error}: {advice}")
        })?;
    }
    warn_about_other_id(&my_id, loaded.0.config.server_id)?;
    if is_log_left_behind(&loaded.0.config, &mounts()) {
        tracing::warn!(
            "{} is not on a volume that you mounted: removing this container deletes the log and the most recent \
             writes; mount a volume there",
            loaded.0.config.log_dir.display()
        );
    }
    if let Some(file) = variable(maintenance::VARIABLE) {
        match maintenance::wait(Path::new(&file), &loaded.0)? {
            Outcome::NotListed => {}
            // The membership and the log's location may have changed.
            Outcome::Released => loaded = load(given)?,
            Outcome::Stopped => return Ok(Exit::Graceful),
        }
    }
    serve::run_with(given, loaded)
}

/// Warns if the container implies a different ID than the one in use. `myid` wins, as in
/// ZooKeeper's image, but the volume may belong to another server.
fn warn_about_other_id(my_id: &Path, is: u8) -> Result<(), Failure> {
    let says = match variable(MY_ID) {
        Some(_) => MY_ID,
        None => "this container's host name",
    };
    if let Some(id) = own_id()?.filter(|id| *id != is) {
        tracing::warn!(
            "{says} identifies this as server {id}, but it is running as server {is} according to {} or the \
             configuration: if the volume belongs to another server, stop this container and mount the correct volume",
            my_id.display()
        );
    }
    Ok(())
}

/// Returns the configuration file, if one is given or mounted.
fn file(given: &Serve) -> Option<PathBuf> {
    let mounted = || Some(folder(CONF_DIR).join("zoo.cfg")).filter(|file| file.exists());
    given.zoo_cfg.clone().or_else(mounted)
}

/// Loads this container's configuration without writing any files.
pub(super) fn load(given: &Serve) -> Result<(FullConfig, Vec<ConfigWarning>), Failure> {
    let file = file(given);
    warn_about_unknown();
    let mut overrides = Vec::new();
    match &file {
        Some(file) => warn_about_unused(file),
        None => overrides = settings()?,
    }
    overrides.extend(serve::overrides(given)?);
    if file.is_none() {
        overrides.splice(0..0, addresses(&overrides));
    }
    let loaded = FullConfig::load(file.as_deref(), &overrides);
    let my_id = match &loaded {
        Ok((full, _)) => full.config.data_dir.join("myid"),
        Err(ConfigError::MyId { path, .. }) => path.clone(),
        Err(_) => return loaded.map_err(|error| refuse(&error)),
    };
    match own_id()? {
        Some(id) if !my_id.exists() => {
            // Insert first, so that any other source of the ID takes precedence.
            overrides.insert(
                0,
                setting("quorate.serverId", &id.to_string(), MY_ID.to_owned()),
            );
            FullConfig::load(file.as_deref(), &overrides).map_err(|error| refuse(&error))
        }
        _ => loaded.map_err(|error| refuse(&error)),
    }
}

fn refuse(error: &ConfigError) -> Failure {
    let hint = match error {
        ConfigError::MyId { path, .. } if !path.exists() => {
            "; or set ZOO_MY_ID, or give the container the host name from its server.N line"
        }
        _ => "",
    };
    failure!(Usage: "{error}{hint}")
}

/// Returns a variable's value unless it is empty. Compose files often leave variables empty.
fn variable(name: &str) -> Option<String> {
    let value = env::var(name).ok()?;
    let value = value.trim();
    (!value.is_empty()).then(|| value.to_owned())
}

fn folder((name, default): (&str, &str)) -> PathBuf {
    variable(name).map_or_else(|| default.into(), PathBuf::from)
}

fn setting(key: &'static str, value: &str, name: String) -> Override {
    Override {
        key,
        value: value.to_owned(),
        name,
    }
}

/// Converts the variables to settings, in the order of the `zoo.cfg` that ZooKeeper's image
/// generates.
fn settings() -> Result<Vec<Override>, Failure> {
    let data_dir = folder(DATA_DIR);
    let mut settings = vec![setting(
        "dataDir",
        &data_dir.to_string_lossy(),
        DATA_DIR.0.to_owned(),
    )];
    let log_dir = folder(LOG_DIR);
    let key = match variable(LOG_DIR.0) {
        Some(_) => Some("dataLogDir"),
        None => key_for_log_dir(&log_dir, &data_dir, is_mounted(&log_dir, &mounts())),
    };
    if let Some(key) = key {
        settings.push(setting(
            key,
            &log_dir.to_string_lossy(),
            LOG_DIR.0.to_owned(),
        ));
    }
    for (name, key) in KEYS {
        if let Some(value) = variable(name) {
            settings.push(setting(key, &value, name.to_owned()));
        }
    }
    let servers = variable(SERVERS).unwrap_or_default();
    if let Some(file) = servers.strip_prefix('@') {
        settings.push(setting("dynamicConfigFile", file, SERVERS.to_owned()));
    } else {
        for line in serve::server_lines(&servers) {
            settings.push(setting("quorate.server", line, SERVERS.to_owned()));
        }
    }
    for entry in variable(EXTRA).unwrap_or_default().split_whitespace() {
        let Some((key, value)) = entry.split_once('=') else {
            let entry = entry.escape_debug();
            bail!(Usage: "{EXTRA}: \"{entry}\" is not key=value: separate entries with spaces, and do not use spaces \
                within an entry");
        };
        settings.push(setting(
            key.to_owned().leak(),
            value,
            format!("{EXTRA}: {key}"),
        ));
    }
    Ok(settings)
}

/// Returns wildcard listen addresses as defaults for `settings`. Neither probes nor clients can
/// reach a loopback address inside a container.
fn addresses(settings: &[Override]) -> Vec<Override> {
    let all = |key| setting(key, "0.0.0.0", Override::IMAGE_ADDRESS.to_owned());
    let has = |key: &str| {
        let mut keys = settings.iter().map(|setting| setting.key);
        keys.any(|name| name.strip_prefix("zookeeper.").unwrap_or(name) == key)
    };
    let of = |key: &'static str| settings.iter().filter(move |it| it.key == key);
    let files = of("dynamicConfigFile").map(|it| listed(format!("@{}", it.value)));
    let files: Vec<String> = files.collect();
    let lines = files.iter().flat_map(|file| serve::server_lines(file));
    let lines = of("quorate.server").map(|it| &*it.value).chain(lines);
    let ports = lines
        .map(|line| [1, 2].map(|at| line.split(';').nth(at).filter(|it| !it.trim().is_empty())));
    let ports: Vec<[Option<&str>; 2]> = ports.collect();
    let clients: Vec<&str> = ports.iter().filter_map(|[plain, _]| *plain).collect();
    // An address would open the plaintext port of a server that has only a TLS port.
    let has_tls_only_line = ports.iter().any(|it| matches!(it, [None, Some(_)]));
    let is_for_tls = !has("clientPort")
        && (has_tls_only_line || (has("secureClientPort") && clients.is_empty()));
    let mut addresses = vec![all("admin.serverAddress")];
    // `clientPortAddress` would override the address in a server line.
    if !is_for_tls && !clients.iter().any(|client| client.contains(':')) {
        addresses.push(all("clientPortAddress"));
    }
    addresses
}

/// Returns the setting that names the image's log directory, if any.
///
/// Users often mount only /data, and a log in /datalog would then be deleted with the container. So a new log goes there only if it
/// is a mounted volume. ZooKeeper's image always has its log there, which a migration reads in either case.
fn key_for_log_dir(log_dir: &Path, data_dir: &Path, is_mounted: bool) -> Option<&'static str> {
    if DataDir::has_log(log_dir) {
        return Some("dataLogDir");
    }
    if has_zookeepers_log(data_dir) && !has_zookeepers_log(log_dir) {
        return None;
    }
    if is_mounted && !DataDir::has_log(data_dir) {
        return Some("dataLogDir");
    }
    let folders = Folders {
        data: data_dir.to_owned(),
        logs: log_dir.to_owned(),
    };
    // Startup then refuses to migrate, and names this directory.
    let is_missing = || log_is_elsewhere(&folders, true).unwrap_or_default();
    let has_both = DataDir::has_log(data_dir) && has_zookeepers_log(data_dir);
    (!has_both && (subfolder(log_dir).exists() || is_missing()))
        .then_some("quorate.zookeeperLogDir")
}

/// Returns this process's mount table.
fn mounts() -> String {
    fs::read_to_string("/proc/self/mountinfo").unwrap_or_default()
}

fn has_zookeepers_log(folder: &Path) -> bool {
    let is_log = |entry: io::Result<DirEntry>| {
        entry.is_ok_and(|entry| entry.file_name().to_string_lossy().starts_with("log."))
    };
    fs::read_dir(subfolder(folder)).is_ok_and(|mut entries| entries.any(is_log))
}

/// Returns true if the user mounted a volume at `path`. Anonymous volumes, which are created
/// because the image declares them, do not count: they have a random name and are abandoned with
/// the container.
fn is_mounted(path: &Path, mounts: &str) -> bool {
    const DIGITS: usize = 64;
    let is_random =
        |name: &str| name.len() == DIGITS && name.bytes().all(|byte| byte.is_ascii_hexdigit());
    mounts.lines().any(|line| {
        let mut fields = line.split(' ').skip(3);
        let (source, place) = (fields.next().unwrap_or_default(), fields.next());
        let source = source.strip_suffix("/_data").unwrap_or(source);
        let is_there = place.is_some_and(|place| Path::new(place) == path);
        is_there && !source.rsplit('/').next().is_some_and(is_random)
    })
}

/// Returns true if the snapshots would outlive the container but the log would not.
fn is_log_left_behind(config: &Config, mounts: &str) -> bool {
    let is_apart = config.log_dir != config.data_dir;
    is_apart && is_mounted(&config.data_dir, mounts) && !is_mounted(&config.log_dir, mounts)
}

/// Warns about unknown `ZOO_*` variables, which may be meant for a different image.
fn warn_about_unknown() {
    let folders = [CONF_DIR, DATA_DIR, LOG_DIR].map(|(name, _)| name);
    let known = KEYS.map(|(name, _)| name);
    for (name, _) in env::vars_os() {
        let name = name.to_string_lossy();
        let is_known = [
            &folders[..],
            &known,
            &[
                MY_ID,
                SERVERS,
                EXTRA,
                "ZOO_LOG_DIR",
                jvm_flags::NO_NEW_FOLDERS,
            ],
        ]
        .concat()
        .contains(&&*name);
        // Kubernetes sets these variables if a service is named `zoo`.
        let is_of_a_service = name.contains("_SERVICE_") || name.starts_with("ZOO_PORT");
        if name.starts_with("ZOO_") && !is_known && !is_of_a_service {
            tracing::warn!("{name}: unknown variable, ignored: use {EXTRA} to set any zoo.cfg key");
        }
    }
}

fn warn_about_unused(file: &Path) {
    let names = KEYS.iter().map(|(name, _)| *name);
    let unused: Vec<&str> = names
        .chain([SERVERS, EXTRA])
        .filter(|name| variable(name).is_some())
        .collect();
    if !unused.is_empty() {
        let file = file.display();
        tracing::warn!("{file} takes precedence; ignoring {}", unused.join(", "));
    }
}

/// Returns this server's ID, from `ZOO_MY_ID` or from the server line with this host's name. The
/// pods of a StatefulSet differ only in their host names.
fn own_id() -> Result<Option<u8>, Failure> {
    if let Some(id) = variable(MY_ID) {
        return match id.parse::<u8>() {
            Ok(id) if id < u8::MAX => Ok(Some(id)),
            _ => {
                let id = id.escape_debug();
                Err(
                    failure!(Usage: "{MY_ID}: \"{id}\" is not a valid server ID: expected a number from 0 to 254"),
                )
            }
        };
    }
    let servers = listed(variable(SERVERS).unwrap_or_default());
    let own = &crate::platform::host_name();
    let mut ours = serve::server_lines(&servers)
        .filter_map(|line| line.strip_prefix("server.").unwrap_or(line).split_once('='))
        .filter(|(_, address)| is_host(address.split(':').next().unwrap_or_default(), own))
        .filter_map(|(id, _)| id.parse::<u8>().ok());
    Ok(ours.next().filter(|_| ours.next().is_none()))
}

/// Returns the server lines in `ZOO_SERVERS` or in the file that it names. Loading the
/// configuration reports an unreadable file.
fn listed(servers: String) -> String {
    match servers.strip_prefix('@') {
        Some(file) => encoding::decode(&fs::read(file).unwrap_or_default()).unwrap_or_default(),
        None => servers,
    }
}

/// Returns true if `name`, short or fully qualified, can refer to the host `own`.
fn is_host(name: &str, own: &str) -> bool {
    let first = |name: &str| name.split('.').next().unwrap_or_default().to_lowercase();
    let is_short = !name.contains('.') || !own.contains('.');
    !own.is_empty() && (name.eq_ignore_ascii_case(own) || is_short && first(name) == first(own))
}

/// Creates the data directory if it is missing, accessible only to its owner.
pub(super) fn make_data_dir(path: &Path) -> io::Result<()> {
    quorate_server::system::ownership::create_directories(path, 0o700)
}

/// Writes `myid` atomically.
fn write_my_id(path: &Path, id: u8) -> io::Result<()> {
    if let Some(folder) = path.parent() {
        make_data_dir(folder)?;
    }
    replace(path, format!("{id}\n").as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    const RANDOM: &str = "3ec1d0e96bc2cbf1f6ed1c5ae4ae4a0dbb7d39f52cc7bb3e1a25e92f11c3e8d4";

    #[test]
    fn a_server_line_with_only_a_tls_port_opens_no_plaintext_port() {
        for (line, is_opened) in [("1=a:1:2;;2281", false), ("1=a:1:2;2181;2281", true)] {
            let added = addresses(&[setting("quorate.server", line, String::new())]);
            let has_address = added.iter().any(|it| it.key == "clientPortAddress");
            assert_eq!(has_address, is_opened, "{line}");
        }
    }

    #[test]
    fn anonymous_volumes_do_not_count_as_mounted() {
        let volumes = "/var/lib/docker/volumes";
        for (source, place, expected) in [
            (format!("{volumes}/zoo1log/_data"), "/datalog", true),
            ("/srv/zookeeper/log".to_owned(), "/datalog", true),
            ("/".to_owned(), "/datalog", true),
            // A nested container, whose volumes are inside an anonymous volume of the outer one.
            (
                format!("{volumes}/{RANDOM}/_data/volumes/log/_data"),
                "/datalog",
                true,
            ),
            (format!("{volumes}/{RANDOM}/_data"), "/datalog", false),
            (format!("/containers/x/volumes/{RANDOM}"), "/datalog", false),
            (format!("{volumes}/zoo1/_data"), "/data", false),
        ] {
            let mounts = format!("1 2 0:3 / / rw - x x x\n4 1 8:1 {source} {place} rw - x x x\n");
            let found = is_mounted(Path::new("/datalog"), &mounts);
            assert_eq!(found, expected, "{mounts}");
        }
    }

    /// A volume that is mounted later, or mounted again, must not hide an existing log.
    #[test]
    fn an_existing_log_is_used_where_it_is() {
        let (data, log) = ("data", "log");
        let own = "0000000000000001.log";
        let (both, theirs) = (Some("dataLogDir"), Some("quorate.zookeeperLogDir"));
        // The setting without a mounted volume, and with one.
        for (files, expected) in [
            (&[][..], [None, both]),
            (&[(own, data)][..], [None, None]),
            (&[(own, log)], [both, both]),
            (&[(own, data), ("version-2/log.1", log)], [theirs, theirs]),
            (&[(own, log), ("version-2/log.1", data)], [both, both]),
            (&[("version-2/log.1", data)], [None, None]),
            (&[("version-2/log.1", log)], [theirs, both]),
            // ZooKeeper's image keeps its log in the log directory.
            (&[("version-2/snapshot.0", data)], [theirs, both]),
        ] {
            let folder = tempfile::tempdir().expect("a folder");
            let path = |name: &str| folder.path().join(name);
            for (name, place) in files {
                let file = path(place).join(name);
                fs::create_dir_all(file.parent().expect("a folder")).expect("it is made");
                fs::write(file, "x").expect("a file");
            }
            let found = [false, true]
                .map(|is_mounted| key_for_log_dir(&path("log"), &path("data"), is_mounted));
            assert_eq!(found, expected, "{files:?}");
        }
    }
}
