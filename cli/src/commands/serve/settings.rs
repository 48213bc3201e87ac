//! The command-line arguments and environment variables of a server.
//!
//! The server's configuration declares every flag that has a `zoo.cfg` key, and parses flags,
//! variables and the file alike, so their values are strings here. Secrets are never taken from
//! arguments, which other users of the machine can read.

use std::fmt::Write as _;
use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};

use clap::builder::BoolishValueParser;
use clap::parser::ValueSource;
use clap::{Arg, ArgAction, ArgMatches, Command, FromArgMatches, value_parser};
use quorate_server::config::{Flag, Override, encoding};

use crate::{Exit, Failure, jvm_flags, logging};

/// The order of the sections in the help. Any other heading follows these.
#[rustfmt::skip]
const HEADINGS: [&str; 9] = [
    "Storage", "Ensemble", "Client port", "etcd API", "Admin port", "Timeouts", "Limits", "Log and snapshots", "Backups",
];

/// Run a server
#[derive(clap::Args)]
#[command(after_help = after_help())]
pub(crate) struct Serve {
    /// ZooKeeper configuration file; flags and environment variables override it
    #[arg(id = "ZOO_CFG")]
    pub(in super::super) zoo_cfg: Option<PathBuf>,
    // Internal: `quorate dev` passes this to the servers that it starts.
    #[arg(long, hide = true)]
    pub(super) stop_with_stdin: bool,
    #[command(flatten)]
    settings: Settings,
    /// File with the token that authorises `quorate bootstrap` through the admin port [default: disabled]
    #[arg(
        long,
        value_name = "FILE",
        env = "QUORATE_BOOTSTRAP_TOKEN_FILE",
        hide_env_values = true,
        help_heading = "Ensemble"
    )]
    pub(super) bootstrap_token_file: Option<PathBuf>,
    /// Worker threads, not counting the log's threads [default: half the CPUs; at least two for a standalone server]
    #[arg(long, value_name = "N", env = "QUORATE_THREADS", hide_env_values = true, value_parser = value_parser!(u16).range(1..=1024), help_heading = "Limits")]
    pub(super) threads: Option<u16>,
    #[command(flatten)]
    pub(in super::super) log: logging::Options,
    /// Set by `quorate etcd`: the process reports readiness and exits as etcd's does.
    #[arg(skip)]
    pub(in super::super) is_etcd: bool,
}

/// The values of the flags that have a `zoo.cfg` key.
struct Settings(ArgMatches);

/// Returns the flags that have a `zoo.cfg` key, with their help texts, grouped by heading.
fn flags() -> Vec<(Flag, String)> {
    let mut flags: Vec<_> = Flag::all().collect();
    flags.sort_by_key(|(flag, _)| {
        let position = HEADINGS.iter().position(|it| *it == flag.heading);
        position.unwrap_or(HEADINGS.len())
    });
    flags
}

fn argument((flag, help): (Flag, String)) -> Arg {
    let argument = Arg::new(flag.long)
        .long(flag.long)
        .env(flag.variable)
        // A variable's value may be confidential.
        .hide_env_values(true)
        .help_heading(flag.heading)
        .help(help);
    if flag.value_name.is_empty() {
        return argument
            .action(ArgAction::SetTrue)
            .value_parser(BoolishValueParser::new());
    }
    let argument = argument.value_name(flag.value_name);
    if flag.secret_variable.is_some() {
        argument.value_parser(value_parser!(PathBuf))
    } else if flag.is_server_list {
        argument.action(ArgAction::Append)
    } else {
        // ZooKeeper uses -1 for "default".
        argument.allow_negative_numbers(true)
    }
}

impl clap::Args for Settings {
    fn augment_args(command: Command) -> Command {
        command.args(flags().into_iter().map(argument))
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
    /// Returns the overrides that `flag` or its variables make.
    fn overrides(&self, flag: &Flag) -> Result<Vec<Override>, Failure> {
        let Flag { key, long, .. } = *flag;
        let mut name = match self.0.value_source(long) {
            Some(ValueSource::EnvVariable) => flag.variable.to_owned(),
            _ => format!("--{long}"),
        };
        let mut values = Vec::new();
        if flag.value_name.is_empty() {
            values.extend(self.0.get_flag(long).then(|| true.to_string()));
        } else if let Some(variable) = flag.secret_variable {
            // A file, named by flag or variable, takes precedence over the variable with the secret itself.
            if let Some(path) = self.0.get_one::<PathBuf>(long) {
                values.push(first_line(path).map_err(|error| {
                    let path = path.display();
                    failure!(Usage: "{name}: {path}: {error}: check the path and its permissions")
                })?);
            } else if let Some(value) = std::env::var_os(variable) {
                // A digest is ASCII, so a value that this conversion changes is rejected anyway.
                values.push(value.to_string_lossy().into_owned());
                name = variable.to_owned();
            }
        } else if flag.is_server_list {
            let lists = self.0.get_many::<String>(long).into_iter().flatten();
            values.extend(lists.flat_map(|list| server_lines(list)).map(str::to_owned));
        } else {
            values.extend(self.0.get_one::<String>(long).cloned());
        }
        let set = |value| Override {
            key,
            value,
            name: name.clone(),
        };
        Ok(values.into_iter().map(set).collect())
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

/// Returns the overrides from the command line and the environment. clap has already given flags
/// precedence over variables.
pub(in super::super) fn overrides(given: &Serve) -> Result<Vec<Override>, Failure> {
    let mut overrides = jvm_flags::overrides();
    for (flag, _) in flags() {
        overrides.extend(given.settings.overrides(&flag)?);
    }
    Ok(overrides)
}

/// Splits a list of server lines at whitespace, or at commas as used by other container images.
pub(in super::super) fn server_lines(text: &str) -> impl Iterator<Item = &str> {
    let lines = text.split(|c: char| c.is_whitespace() || c == ',');
    lines.filter(|line| !line.is_empty())
}

fn first_line(path: &Path) -> std::io::Result<String> {
    /// Ample for a user name and a 28-character digest. A longer file is the wrong file.
    const BYTES_MAX: u64 = 4096;
    let mut bytes = Vec::new();
    File::open(path)?.take(BYTES_MAX).read_to_end(&mut bytes)?;
    let text = encoding::decode(&bytes).map_err(std::io::Error::other)?;
    let line = text.lines().next().unwrap_or_default();
    encoding::check(line, 1).map_err(std::io::Error::other)?;
    Ok(line.to_owned())
}
