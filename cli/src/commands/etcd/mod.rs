//! `quorate etcd`: a server that is configured by etcd's flags, variables or configuration file.
//!
//! [`flags`] reads them, [`settings`] translates them into the keys of `zoo.cfg`, and [`members`] works out the `server.N`
//! lines. The server itself is that of `quorate serve`.

mod admin_port;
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
use std::path::Path;

use clap::Args as _;
use quorate_server::Server;
use quorate_server::config::{ConfigWarning, FullConfig, Override};
use quorate_server::repair::offline::Folders;
use quorate_server::storage::StorageError;
use quorate_server::system::build;
use tempfile::TempDir;

use self::flags::Flags;
use self::members::Membership;
use self::settings::Translation;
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
    A flag that has no effect is logged. An unknown flag, or one that Quorate cannot honour, is an error. --check runs \
    the checks of a start, changes nothing, and estimates the memory for etcd's data, so it can run while etcd does. It \
    also verifies a stopped etcd's database and log. --set KEY=VALUE \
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
    serve_or_check(&flags)
}

/// `--check` takes the same steps as a start, and ends where that would contact a peer or change the data.
fn serve_or_check(flags: &Flags) -> Result<Exit, Failure> {
    let (given, is_check) = (log::serve_options(flags)?, flags.is_on("check")?);
    // A check keeps its links to certificates out of the data directory.
    let scratch = is_check.then(tempfile::tempdir).transpose();
    let scratch = scratch.map_err(
        |error| failure!(Other: "cannot create a temporary directory: {error}: set TMPDIR"),
    )?;
    let mut translated = settings::translate(flags, scratch.as_ref().map(TempDir::path))?;
    translated.overrides.extend(serve::overrides(&given)?);
    translated
        .notes
        .extend(admin_port::restrict(&mut translated.overrides));
    let _flush = match is_check {
        true => logging::filter(&given.log).map(|_| None)?,
        false => Some(logging::start(&given.log)?),
    };
    for note in flags.notes.iter().chain(&translated.notes) {
        match is_check {
            true => say!(std: "WARNING: {note}"),
            false => tracing::warn!("{note}"),
        }
    }
    if !is_check {
        refuse_locked(&translated.data_dir)?;
    }
    make_data_dir(&translated.key_dir).map_err(
        |error| failure!(DataDirectory: "cannot create {}: {error}: check --data-dir", translated.key_dir.display()),
    )?;
    translated.link_keys()?;
    let (data_dir, overrides) = (&translated.data_dir, &translated.overrides);
    let is_forced = force::apply(flags, data_dir, is_check)?;
    let assumed = members::assume(flags, data_dir, &translated.peer, is_forced)?;
    let (full, warnings) = load(&assumed.membership, &translated)?;
    let _warnings = is_check.then(print_logged_warnings);
    Server::check(&full.config).map_err(serve::refuse_to_start)?;
    if is_check {
        quorate_server::repair::offline::access::check(&full.config).map_err(|error| {
            Failure::new(Exit::DataDirectory, super::check::access::explain(&error))
        })?;
        let is_verified = quorate_server::repair::bootstrap::etcd::verify_etcd_data(
            data_dir,
            &full.config.log_dir,
        );
        if !is_verified.or_fail(Exit::DataDirectory)? {
            say!(std: "etcd is running, so its data files were not checked: check again once it has stopped");
        }
        for warning in warnings
            .iter()
            .filter(|it| !assumed.is_about_placeholder(it))
        {
            say!(std: "WARNING: {warning}");
        }
        say!(std: "{}", memory::describe(data_dir));
        say!(std: "file permissions were checked for user {}", super::check::access::user_name());
        say!(std: "the flags are valid");
        return Ok(Exit::Graceful);
    }
    let membership = assumed.confirm(flags, data_dir, overrides)?;
    let renumber = renumber::watch(&membership, overrides, data_dir)?;
    let (mut full, warnings) = load(&membership, &translated)?;
    full.file = Some(membership.save(data_dir)?);
    let ended = serve::run_with(&given, (full, warnings));
    // The ensemble may have refused this server for a wrong ID before the next check was due.
    if let (Err(_), Some(renumber)) = (&ended, renumber) {
        renumber.check();
    }
    ended
}

/// Prints the warnings that a start would log, such as those about TLS files, while the guard lives.
fn print_logged_warnings() -> tracing::subscriber::DefaultGuard {
    let fields =
        tracing_subscriber::fmt::format::debug_fn(|out, field, value| match field.name() {
            "message" => write!(out, "WARNING: {value:?}"),
            name => write!(out, " {name}={value:?}"),
        });
    let log = tracing_subscriber::fmt()
        .with_max_level(tracing::Level::WARN)
        .with_ansi(false)
        .with_level(false)
        .with_target(false)
        .without_time();
    tracing::subscriber::set_default(log.fmt_fields(fields).finish())
}

/// A running server reloads the links to its certificates and its saved members, so a second start must not change them.
/// The server reports any other fault of the directory.
fn refuse_locked(data_dir: &Path) -> Result<(), Failure> {
    match Folders::lock(data_dir, data_dir) {
        Err(error @ StorageError::Locked { .. }) => Err(Failure::new(Exit::DataDirectory, error)),
        _ => Ok(()),
    }
}

fn load(
    membership: &Membership,
    translated: &Translation,
) -> Result<(FullConfig, Vec<ConfigWarning>), Failure> {
    let mut overrides = membership.overrides();
    overrides.push(Override {
        key: "etcd.listenBeforeBootstrap",
        value: (!membership.is_new_and_local(&translated.peer)).to_string(),
        name: "quorate etcd".to_owned(),
    });
    // What the operator has set takes precedence.
    overrides.extend(translated.overrides.iter().map(|it| Override {
        key: it.key,
        value: it.value.clone(),
        name: it.name.clone(),
    }));
    FullConfig::load(None, &overrides).or_fail(Exit::Usage)
}

/// Returns true if `text` is a URL that etcd's flags accept.
#[cfg(feature = "fuzzing")]
pub(crate) fn fuzzing(text: &str) -> bool {
    let url = settings::Url::parse(text);
    url.map(|url| (url.peer_address(), url.to_string())).is_ok()
}
