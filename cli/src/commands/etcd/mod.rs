//! `quorate etcd`: a server that is configured by etcd's flags, variables or configuration file.
//!
//! [`flags`] reads them, [`settings`] translates them into the keys of `zoo.cfg`, and [`members`] works out the `server.N`
//! lines. The server itself is that of `quorate serve`.

mod flags;
mod force;
mod log;
mod members;
mod memory;
mod renumber;
mod settings;
mod tls;

use std::ffi::OsString;
use std::io::Write as _;

use clap::Args as _;
use quorate_server::build;
use quorate_server::config::FullConfig;

use self::flags::Flags;
use super::container::make_data_dir;
use super::serve;
use crate::{Exit, Failure, OrFail as _, logging};

/// The binary behaves as `quorate etcd` when it is called by this name.
pub(crate) const PROGRAM: &str = "etcd";

/// Run a server configured like etcd (its flags, ETCD_* variables or --config-file)
#[derive(clap::Args)]
#[command(after_help = "Examples:\n  \
    quorate etcd --data-dir /var/lib/etcd\n  \
    quorate etcd --config-file /etc/etcd/etcd.yaml --set quorate.backupDir=/backups\n\n\
    The server takes etcd's place: if the data directory has the data of a stopped etcd member, the first start migrates it. \
    The same happens when the binary is called etcd, for example through a symbolic link.\n\n\
    A flag that has no effect is logged. An unknown flag, or one that Quorate cannot honour, is an error. --check only \
    validates the flags and estimates the memory for etcd's data, so it can run while etcd does. --set KEY=VALUE \
    sets any key of zoo.cfg, and can be repeated. The ZooKeeper port is closed unless you set \
    quorate.zookeeperPortEnabled=true. Unless you set admin.enableServer, the admin port serves only local commands, such as \
    'quorate limits --admin DATA_DIR'.\n\n\
    The exit codes are those of 'quorate serve'.")]
pub(crate) struct Etcd {
    /// etcd's flags
    #[arg(id = "FLAGS", trailing_var_arg = true, allow_hyphen_values = true)]
    pub(crate) flags: Vec<OsString>,
}

pub(crate) fn run(arguments: Vec<OsString>) -> Result<Exit, Failure> {
    let first = arguments.first().and_then(|it| it.to_str());
    if let Some(proxy @ ("gateway" | "grpc-proxy")) = first {
        bail!(Usage: "`etcd {proxy}` is not supported: connect clients to the members directly, or run etcd's own {proxy} in front of them");
    }
    let flags = Flags::read(arguments, std::env::vars_os())?;
    if flags.is_on("version")? {
        say!(std: "etcd Version: {}\nQuorate Version: {}", quorate_etcd::VERSION, build::VERSION);
        return Ok(Exit::Graceful);
    }
    if flags.is_on("help")? {
        let command = crate::help::flow(Etcd::augment_args(clap::Command::new("quorate etcd")));
        say!(std: "{}", command.clone().render_help());
        return Ok(Exit::Graceful);
    }
    let given = log::serve_options(&flags)?;
    let mut translated = settings::translate(&flags)?;
    if flags.is_on("check")? {
        flags.is_on(force::FLAG)?;
        for note in flags.notes.iter().chain(&translated.notes) {
            say!(std: "WARNING: {note}");
        }
        say!(std: "{}", memory::describe(&translated.data_dir));
        say!(std: "the flags are valid");
        return Ok(Exit::Graceful);
    }
    let _flush = logging::start(&given.log)?;
    for note in flags.notes.iter().chain(&translated.notes) {
        tracing::warn!("{note}");
    }
    let data_dir = &translated.data_dir;
    make_data_dir(data_dir).map_err(
        |error| failure!(DataDirectory: "cannot create {}: {error}: check --data-dir", data_dir.display()),
    )?;
    translated.link_keys()?;
    let mut overrides = translated.overrides;
    overrides.extend(serve::overrides(&given)?);
    let (data_dir, peer) = (&translated.data_dir, &translated.peer);
    let is_forced = force::apply(&flags, data_dir)?;
    let membership = members::find(&flags, data_dir, peer, &overrides, is_forced)?;
    let renumber = renumber::watch(&membership, &overrides, data_dir)?;
    // What the operator has set takes precedence.
    overrides.splice(0..0, membership.overrides());
    let (mut full, warnings) = FullConfig::load(None, &overrides).or_fail(Exit::Usage)?;
    full.file = Some(membership.save(data_dir)?);
    let ended = serve::run_with(&given, (full, warnings));
    // The ensemble may have refused this server for a wrong ID before the next check was due.
    if let (Err(_), Some(renumber)) = (&ended, renumber) {
        renumber.check();
    }
    ended
}
