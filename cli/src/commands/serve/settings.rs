//! The arguments and variables of a server.
//!
//! Settings are strings here: each has a key of `zoo.cfg`, and the server's configuration parses
//! flags, variables and file alike. No secret is taken from an argument: other users of the
//! machine can read them.

use std::ffi::OsString;
use std::fmt::Write as _;
use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};

use clap::builder::BoolishValueParser;
use clap::parser::ValueSource;
use clap::{Arg, ArgMatches, Command, FromArgMatches, value_parser};
use quorate_server::config::{self, Override};

use crate::{Exit, Failure, jvm_flags, logging};

/// A flag, its environment variable, the key of `zoo.cfg` that both stand for, what its value is, and help.
type Setting = (
    &'static str,
    &'static str,
    &'static str,
    &'static str,
    &'static str,
);

/// By the headings of the help. Not here: what few set, and what belongs to an ensemble as a whole. `zoo.cfg` takes it all.
#[rustfmt::skip]
const SETTINGS: &[(&str, &[Setting])] = &[
    ("Storage", &[
        ("data-dir", "QUORATE_DATA_DIR", "dataDir", "DIR", "Directory for snapshots and myid [default: quorate-data]"),
        ("data-log-dir", "QUORATE_DATA_LOG_DIR", "dataLogDir", "DIR", "Directory for the write-ahead log [default: the data directory]"),
    ]),
    ("Ensemble", &[
        ("server-id", "QUORATE_SERVER_ID", "quorate.serverId", "N", "ID of this server [default: from the myid file]"),
    ]),
    ("Client port", &[
        ("client-address", "QUORATE_CLIENT_ADDRESS", "clientPortAddress", "HOST", "Address to listen on [default: 127.0.0.1; all addresses with a ZOO_CFG]"),
        // Kubernetes sets QUORATE_CLIENT_PORT to a URL wherever a service is called quorate-client.
        ("client-port", "QUORATE_CLIENT_PORT_NUMBER", "clientPort", "PORT", "Port for ZooKeeper clients; 0 picks a free port [default: 2181]"),
        ("connections-per-address-max", "QUORATE_CONNECTIONS_PER_ADDRESS_MAX", "maxClientCnxns", "N", "Maximum connections per IP address; 0 is unlimited [default: 60]"),
        ("connections-max", "QUORATE_CONNECTIONS_MAX", "maxCnxns", "N", "Maximum connections in total; 0 is unlimited [default: 0]"),
        ("four-letter-words", "QUORATE_FOUR_LETTER_WORDS", "4lw.commands.whitelist", "LIST", "Four-letter words to enable, such as srvr,mntr,ruok, or * for all [default: srvr]"),
    ]),
    ("etcd API", &[
        // Kubernetes sets QUORATE_ETCD_PORT in the same way.
        ("etcd-port", "QUORATE_ETCD_PORT_NUMBER", "etcdPort", "PORT", "Serve the etcd API on this port, usually 2379; 0 picks a free port [default: disabled]"),
        ("etcd-address", "QUORATE_ETCD_ADDRESS", "etcdPortAddress", "HOST", "Address to listen on for the etcd API [default: the client port's address]"),
        ("etcd-url", "QUORATE_ETCD_URL", "etcd.url", "URL", "URL advertised to etcd clients [default: built from the etcd listen address, else the server.N host, else localhost]"),
    ]),
    ("Admin port", &[
        ("admin-address", "QUORATE_ADMIN_ADDRESS", "admin.serverAddress", "HOST", "Address of the HTTP admin port, which serves the web console and health probes [default: 127.0.0.1]"),
        // Kubernetes sets QUORATE_ADMIN_PORT in the same way.
        ("admin-port", "QUORATE_ADMIN_PORT_NUMBER", "admin.serverPort", "PORT", "Admin port number; 0 picks a free port [default: 8080]"),
    ]),
    ("Timeouts", &[
        ("tick-ms", "QUORATE_TICK_MS", "tickTime", "MS", "Length of a tick, the unit of the default session timeouts [default: 2000; 3000 with a ZOO_CFG]"),
        ("session-timeout-min-ms", "QUORATE_SESSION_TIMEOUT_MIN_MS", "minSessionTimeout", "MS", "Minimum session timeout [default: 2 ticks]"),
        ("session-timeout-max-ms", "QUORATE_SESSION_TIMEOUT_MAX_MS", "maxSessionTimeout", "MS", "Maximum session timeout [default: 20 ticks]"),
    ]),
    ("Limits", &[
        ("frame-bytes-max", "QUORATE_FRAME_BYTES_MAX", "jute.maxbuffer", "BYTES", "Maximum request size [default: 1048575]"),
        ("requests-outstanding-max", "QUORATE_REQUESTS_OUTSTANDING_MAX", "globalOutstandingLimit", "N", "Maximum requests in flight [default: 16384]"),
        ("requests-per-connection-max", "QUORATE_REQUESTS_PER_CONNECTION_MAX", "quorate.requestsPerConnectionMax", "N", "Maximum requests in flight per connection [default: a quarter of the total]"),
        ("request-bytes-max", "QUORATE_REQUEST_BYTES_MAX", "quorate.requestBytesMax", "BYTES", "Maximum total size of requests in flight [default: 64 MiB]"),
        ("outbox-bytes-max", "QUORATE_OUTBOX_BYTES_MAX", "quorate.outboxBytesMax", "BYTES", "Disconnect a slow client once this many bytes are queued for it [default: 16 MiB]"),
    ]),
    ("Log and snapshots", &[
        ("log-segment-bytes", "QUORATE_LOG_SEGMENT_BYTES", "quorate.logSegmentBytes", "BYTES", "Size of a log segment [default: 64 MiB]"),
        ("snapshot-entries", "QUORATE_SNAPSHOT_ENTRIES", "snapCount", "N", "Log entries between snapshots [default: 1000000]"),
        ("snapshot-log-bytes", "QUORATE_SNAPSHOT_LOG_BYTES", "quorate.snapshotLogBytes", "BYTES", "Log bytes between snapshots; 0 is unlimited [default: 256 MiB]"),
        ("snapshots-kept", "QUORATE_SNAPSHOTS_KEPT", "autopurge.snapRetainCount", "N", "Snapshots to keep, at least 3 [default: 3]"),
    ]),
    ("Backups", &[
        ("backup-dir", "QUORATE_BACKUP_DIR", "quorate.backupDir", "DIR", "Write scheduled backups to this existing directory [default: disabled]"),
        ("backup-interval-ms", "QUORATE_BACKUP_INTERVAL_MS", "quorate.backupIntervalMs", "MS", "Interval between backups [default: one day]"),
        ("backups-kept", "QUORATE_BACKUPS_KEPT", "quorate.backupsKept", "N", "Number of this server's most recent backups to keep [default: 7]"),
    ]),
];

const SUPER_DIGEST: &str = "DigestAuthenticationProvider.superDigest";
const SUPER_DIGEST_VARIABLE: &str = "QUORATE_SUPER_DIGEST";

/// Run a server
#[derive(clap::Args)]
#[command(after_help = after_help())]
pub(crate) struct Serve {
    /// ZooKeeper configuration file; flags and environment variables override it
    #[arg(id = "ZOO_CFG")]
    pub(in super::super) zoo_cfg: Option<PathBuf>,
    // Between `quorate dev` and its servers.
    #[arg(long, hide = true)]
    pub(super) stop_with_stdin: bool,
    #[command(flatten)]
    settings: Settings,
    /// File with the digest of the superuser, who bypasses all ACLs: user:base64(sha1(user:password)). Alternatively,
    /// set QUORATE_SUPER_DIGEST to the digest itself
    #[arg(
        long,
        value_name = "FILE",
        env = "QUORATE_SUPER_DIGEST_FILE",
        hide_env_values = true,
        help_heading = "Authentication"
    )]
    super_digest_file: Option<PathBuf>,
    /// Ensemble member, as in a server.N line; repeat for each server. QUORATE_SERVERS takes a space-separated list
    #[arg(
        long,
        value_name = "N=HOST:PORT:PORT[:ROLE][;CLIENT_PORT]",
        env = "QUORATE_SERVERS",
        hide_env_values = true,
        help_heading = "Ensemble"
    )]
    server: Vec<String>,
    /// File with the token that authorises `quorate bootstrap` through the admin port [default: disabled]
    #[arg(
        long,
        value_name = "FILE",
        env = "QUORATE_BOOTSTRAP_TOKEN_FILE",
        hide_env_values = true,
        help_heading = "Ensemble"
    )]
    pub(super) bootstrap_token_file: Option<PathBuf>,
    /// Has no effect: a server that lost its data rejoins automatically
    #[arg(long, env = "QUORATE_REJOIN", hide_env_values = true, value_parser = BoolishValueParser::new(), help_heading = "Ensemble")]
    rejoin: bool,
    /// Start with an empty tree even if the data directory contains Apache ZooKeeper data
    #[arg(long, env = "QUORATE_IGNORE_ZOOKEEPER_DATA", hide_env_values = true, value_parser = BoolishValueParser::new(), help_heading = "Storage")]
    ignore_zookeeper_data: bool,
    /// Worker threads, not counting the log's threads [default: half the CPUs; at least two for a standalone server]
    #[arg(long, value_name = "N", env = "QUORATE_THREADS", hide_env_values = true, value_parser = value_parser!(u16).range(1..=1024), help_heading = "Limits")]
    pub(super) threads: Option<u16>,
    #[command(flatten)]
    pub(in super::super) log: logging::Options,
    /// Set by `quorate etcd`: the process reports readiness and exits as etcd's does.
    #[arg(skip)]
    pub(in super::super) is_etcd: bool,
}

/// What is given of [`SETTINGS`], and by what.
struct Settings(ArgMatches);

impl clap::Args for Settings {
    fn augment_args(command: Command) -> Command {
        let arg = |heading, (flag, variable, _, value, help): Setting| {
            Arg::new(flag)
                .long(flag)
                .env(variable)
                // The environment of whoever asks for help is none of the help's business.
                .hide_env_values(true)
                .value_name(value)
                .help_heading(heading)
                .help(help)
                // -1 is a value of ZooKeeper's for "default".
                .allow_negative_numbers(true)
        };
        command.args(SETTINGS.iter().flat_map(|(heading, settings)| {
            settings.iter().map(move |setting| arg(*heading, *setting))
        }))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl FromArgMatches for Settings {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        Ok(Self(matches.clone()))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        self.0 = matches.clone();
        Ok(())
    }
}

impl Settings {
    /// What the user knows a value by.
    fn name(&self, flag: &str, variable: &str) -> String {
        match self.0.value_source(flag) {
            Some(ValueSource::EnvVariable) => variable.to_owned(),
            _ => format!("--{}", flag.replace('_', "-")),
        }
    }
}

fn after_help() -> String {
    let mut text = "Examples:\n  \
         quorate serve --data-dir /var/lib/quorate\n  \
         QUORATE_TICK_MS=500 quorate serve zoo.cfg --client-port 2182\n\n\
         Exit codes:\n"
        .to_owned();
    for (exit, meaning) in Exit::OF_A_SERVER {
        // Writing to a string does not fail.
        let _ = writeln!(text, "  {}  {meaning}", exit.code());
    }
    text.truncate(text.trim_end().len());
    text
}

/// What the command line and the environment say. clap has let flags win already.
pub(in super::super) fn overrides(given: &Serve) -> Result<Vec<Override>, Failure> {
    let mut overrides = jvm_flags::overrides();
    let settings = &given.settings;
    let mut set = |key, value, flag, variable| {
        overrides.push(Override {
            key,
            value,
            name: settings.name(flag, variable),
        });
    };
    for (flag, variable, key, ..) in SETTINGS.iter().flat_map(|(_, settings)| *settings) {
        if let Some(value) = settings.0.get_one::<String>(flag) {
            set(key, value.clone(), flag, variable);
        }
    }
    for server in given
        .server
        .iter()
        .flat_map(|servers| server_lines(servers))
    {
        set(
            "quorate.server",
            server.to_owned(),
            "server",
            "QUORATE_SERVERS",
        );
    }
    if given.rejoin {
        set(
            "quorate.rejoin",
            true.to_string(),
            "rejoin",
            "QUORATE_REJOIN",
        );
    }
    if given.ignore_zookeeper_data {
        let (flag, variable) = ("ignore_zookeeper_data", "QUORATE_IGNORE_ZOOKEEPER_DATA");
        set(
            "quorate.ignoreZookeeperData",
            true.to_string(),
            flag,
            variable,
        );
    }
    overrides.extend(super_digest(
        given,
        std::env::var_os(SUPER_DIGEST_VARIABLE),
    )?);
    Ok(overrides)
}

/// Server lines in one value, with spaces between them, or commas as other images have them.
pub(in super::super) fn server_lines(text: &str) -> impl Iterator<Item = &str> {
    let lines = text.split(|c: char| c.is_whitespace() || c == ',');
    lines.filter(|line| !line.is_empty())
}

/// A file, named by flag or variable, counts more than the variable with the digest itself.
fn super_digest(given: &Serve, variable: Option<OsString>) -> Result<Option<Override>, Failure> {
    let (value, name) = match (&given.super_digest_file, variable) {
        (Some(path), _) => {
            let settings = &given.settings;
            let name = settings.name("super_digest_file", "QUORATE_SUPER_DIGEST_FILE");
            let value = first_line(path).map_err(|error| {
                let path = path.display();
                failure!(Usage: "{name}: {path}: {error}: check the path and its permissions")
            })?;
            (value, name)
        }
        // A digest is ASCII: what is lost in other bytes was no digest, and is refused as such.
        (None, Some(value)) => (
            value.to_string_lossy().into_owned(),
            SUPER_DIGEST_VARIABLE.to_owned(),
        ),
        (None, None) => return Ok(None),
    };
    Ok(Some(Override {
        key: SUPER_DIGEST,
        value,
        name,
    }))
}

fn first_line(path: &Path) -> std::io::Result<String> {
    /// A user's name and 28 letters; a longer file is another one.
    const BYTES_MAX: u64 = 4096;
    let mut bytes = Vec::new();
    File::open(path)?.take(BYTES_MAX).read_to_end(&mut bytes)?;
    let text = config::text(&bytes).map_err(std::io::Error::other)?;
    Ok(text.lines().next().unwrap_or_default().to_owned())
}
