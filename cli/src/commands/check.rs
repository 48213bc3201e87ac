//! `quorate check`: validates a server's configuration and data files, and reports what the server
//! would do at startup.
//!
//! The command is read-only, and locks servers out while it reads their files. Findings go to
//! standard output, and the exit code gives the overall result.

pub(super) mod access;
mod service;

use std::ffi::OsString;
use std::fmt;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use clap::{Args as _, FromArgMatches as _};
use quorate_server::config::{Config, Override};
use quorate_server::repair::offline::check::{
    At, LogSummary, Report, SaslAcls, Start, StateSummary, check, check_with_acls,
};
use quorate_server::repair::offline::configuration::Verdict;
use quorate_server::repair::offline::{Folders, configuration};
use quorate_server::storage::StorageError;
use serde::Serialize;
use tracing_subscriber::filter::LevelFilter;

use self::access::ServerUser;
use super::serve::{self, Serve};
use crate::shared::files::{self, Form, Place};
use crate::shared::users::User;
use crate::{Exit, Failure, jvm_flags, online, print};
use quorate_server::repair::offline::access::check_data_access;

/// A subcommand of `check`, which may also be the name of a directory.
const PERF: &str = "perf";
/// Every data directory contains at least one of these entries.
const DATA: [&str; 3] = ["identity", "myid", "version-2"];

/// Rewrites `check perf` to `check ./perf` if `perf` is a data directory or a configuration file.
pub(crate) fn with_folders(arguments: impl Iterator<Item = OsString>) -> Vec<OsString> {
    let mut arguments: Vec<OsString> = arguments.collect();
    let folder = Path::new(PERF);
    let is_a_servers = || folder.is_file() || DATA.iter().any(|name| folder.join(name).exists());
    if let [_, command, place, ..] = arguments.as_mut_slice()
        && command == "check"
        && place == PERF
        && is_a_servers()
    {
        *place = Path::new(".").join(PERF).into();
    }
    arguments
}

/// Validate a server's configuration and data files, or measure performance
#[derive(clap::Args)]
#[command(
    args_conflicts_with_subcommands = true,
    subcommand_negates_reqs = true,
    disable_help_subcommand = true,
    after_help = "Examples:\n  \
        quorate check /var/lib/quorate\n  \
        quorate check zoo.cfg --format json\n  \
        quorate check zoo.cfg -- --client-port 2182\n  \
        quorate check perf --dir /var/lib/quorate\n\n\
        Given a zoo.cfg, the command runs the same validation as server startup: keys, values, paths, server.N lines, \
        and TLS and password files. It does not detect ports that another process is using. It reads the same environment variables as 'quorate serve', including \
        SERVER_JVMFLAGS, and takes that command's flags after --. It warns of ZooKeeper settings that the server \
        would not read, such as those in KAFKA_OPTS, and fails if ACLs in the data name only SASL users that \
        cannot log in.\n\n\
        The server's user must be able to read those files, and to write to the data, log, audit, backup and archive \
        directories. Run the command as that user, or as root with --user.\n\n\
        It then verifies every checksum, loads every snapshot, and replays the log from each snapshot to the next. \
        Nothing is modified. An incomplete final write after a crash is not an error: that write was never \
        acknowledged, and the server discards it at startup. If the server is running, only its configuration is \
        checked.\n\n\
        Exit codes:\n  \
        0  no problems found; there may be warnings\n  \
        2  invalid arguments or configuration, or the configuration lacks the SASL users of the data\n  \
        3  the data files have problems, a directory is not writable, or DIR is a data directory that a server is using"
)]
pub(crate) struct Check {
    /// Data directory, or the zoo.cfg that names it
    #[arg(id = "DIR", required_unless_present = "serve_flags")]
    dir: Option<PathBuf>,
    /// Log directory, if separate from the data directory
    #[arg(long, value_name = "DIR")]
    log_dir: Option<PathBuf>,
    /// Check file permissions for this name or UID:GID; needs root [default: the caller; for root and
    /// /etc/quorate/zoo.cfg, the service's user]
    #[arg(long, value_name = "USER", value_parser = User::find)]
    user: Option<User>,
    #[command(flatten)]
    form: Form,
    /// Flags that the server will be started with (only with a zoo.cfg)
    #[arg(last = true, value_name = "SERVE_FLAGS")]
    serve_flags: Vec<OsString>,
    #[command(subcommand)]
    pub(crate) verb: Option<Verb>,
}

/// Folders may have any name but this.
#[derive(clap::Subcommand)]
pub(crate) enum Verb {
    Perf(online::Perf),
}

pub(crate) fn run(given: &Check) -> Result<Exit, Failure> {
    // DIR may itself follow `--`.
    let (dir, serve_flags) = match (&given.dir, given.serve_flags.as_slice()) {
        (None, [dir, flags @ ..]) => (dir.into(), flags),
        (dir, flags) => (dir.clone().unwrap_or_default(), flags),
    };
    let mut place = Place {
        dir,
        log_dir: given.log_dir.clone(),
    };
    let is_configuration = place.dir.is_file();
    let user = ServerUser::enter(given.user.as_ref(), &mut place)?;
    if is_configuration {
        return check_configuration(&place, &overrides(serve_flags)?, &user, &given.form);
    }
    if !serve_flags.is_empty() {
        bail!(Usage: "flags after -- require a zoo.cfg, but {} is not a file", place.dir.display());
    }
    let places = place.find()?;
    let denied = check_data_access(&places.data, &places.log).err();
    let denied = denied.map(|error| access::explain(&error));
    // Without --user, the directory may be a read-only copy that no server will run in.
    if let Some(denied) = denied.as_ref().filter(|_| given.user.is_some()) {
        bail!(DataDirectory: "{denied}");
    }
    let mut report = check(&places.lock()?).map_err(files::unusable)?;
    report
        .notes
        .extend(denied.or_else(|| user.warning(&places.data)));
    print::out(|out| {
        if given.form.is_json() {
            files::print_json(out, &report)
        } else {
            print(&report, &[], out)
        }
    })?;
    Ok(exit_of(&report))
}

/// Returns the settings that `quorate serve` would take from these flags and the environment.
fn overrides(flags: &[OsString]) -> Result<Vec<Override>, Failure> {
    let command = Serve::augment_args(clap::Command::new("serve")).no_binary_name(true);
    let given = command
        .try_get_matches_from(flags)
        .and_then(|it| Serve::from_arg_matches(&it));
    let given =
        given.map_err(|error| Failure::new(Exit::Usage, crate::one_line("serve", &error)))?;
    if let Some(extra) = &given.zoo_cfg {
        bail!(Usage: "{} is not a flag: pass zoo.cfg before --, and only flags after it", extra.display());
    }
    serve::overrides(&given)
}

fn exit_of(report: &Report) -> Exit {
    match report.is_sound() {
        true => Exit::Graceful,
        false => Exit::DataDirectory,
    }
}

/// The findings for a `zoo.cfg` and the files that it names.
#[derive(Serialize)]
struct Findings {
    configuration: Verdict,
    /// The user whose file permissions were checked.
    user: String,
    /// Why the data files were not checked.
    #[serde(skip_serializing_if = "Option::is_none")]
    unchecked: Option<String>,
    #[serde(flatten)]
    files: Option<Report>,
}

fn check_configuration(
    place: &Place,
    overrides: &[Override],
    user: &ServerUser,
    form: &Form,
) -> Result<Exit, Failure> {
    let (mut configuration, mut config) = judge(&place.dir, overrides);
    configuration
        .warnings
        .extend(jvm_flags::unread(&place.dir, overrides));
    let mut exit = Exit::Usage;
    if let Some(error) = configuration.error.as_mut().filter(|_| user.is_switched) {
        error.push_str(&format!(" (checked as user {})", access::user_name()));
    }
    if let Some(config) = config.as_mut().filter(|_| configuration.error.is_none()) {
        if let Some(log_dir) = &place.log_dir {
            config.log_dir.clone_from(log_dir);
        }
        configuration
            .warnings
            .extend(user.warning(&config.data_dir));
        if let Some(error) = user.error(&place.dir, config) {
            (configuration.error, exit) = (Some(error), Exit::DataDirectory);
        } else {
            configuration.warnings.extend(user.hidden_paths(&place.dir));
        }
    }
    let config = config.filter(|_| configuration.error.is_none());
    let files = config.as_ref().map(check_files);
    let (files, unchecked) = match files.transpose()? {
        None => (None, None),
        Some(Ok((report, acls))) => {
            configuration.error = acls.error;
            configuration.warnings.extend(acls.warning);
            (Some(report), None)
        }
        Some(Err(why)) => (None, Some(why)),
    };
    let error = configuration.error.clone();
    let findings = Findings {
        configuration,
        user: access::user_name(),
        unchecked,
        files,
    };
    print::out(|out| match form.is_json() {
        true => files::print_json(out, &findings),
        false => print_findings(&findings, out),
    })?;
    match (error, &findings.files) {
        (_, Some(report)) if !report.is_sound() => Ok(exit_of(report)),
        (Some(error), _) => Err(Failure::new(exit, error)),
        (None, _) => Ok(Exit::Graceful),
    }
}

/// Validates a configuration as at startup, and adds any logged warnings to the verdict.
fn judge(file: &Path, overrides: &[Override]) -> (Verdict, Option<Config>) {
    let lines = Arc::new(Lines::default());
    let log = tracing_subscriber::fmt()
        .with_max_level(LevelFilter::WARN)
        .with_writer(Arc::clone(&lines))
        .with_ansi(false)
        .with_level(false)
        .with_target(false)
        .without_time()
        .finish();
    let (mut verdict, config) =
        tracing::subscriber::with_default(log, || configuration::check(file, overrides));
    let lines = lines.0.lock().unwrap_or_else(PoisonError::into_inner);
    let lines = String::from_utf8_lossy(&lines);
    for line in lines.lines().map(|line| line.trim().to_owned()) {
        // Ports that share a file log the same warning.
        if !verdict.warnings.contains(&line) {
            verdict.warnings.push(line);
        }
    }
    (verdict, config)
}

/// A buffer that captures log lines for this command's report.
#[derive(Default)]
struct Lines(Mutex<Vec<u8>>);

impl Write for &Lines {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let mut lines = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        lines.write(line)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Checks the data files that a configuration names. The inner `Err` gives the reason for skipping
/// them, which is not a failure.
fn check_files(config: &Config) -> Result<Result<(Report, SaslAcls), String>, Failure> {
    let data_dir = &config.data_dir;
    if !data_dir.exists() {
        let what = format!(
            "{} does not exist yet: the server creates it at startup",
            data_dir.display()
        );
        return Ok(Err(what));
    }
    match Folders::lock(data_dir, &config.log_dir) {
        Err(StorageError::Locked { path, holder }) => {
            Ok(Err(format!("{} is in use by {holder}", path.display())))
        }
        folders => {
            let report = folders.and_then(|folders| check_with_acls(&folders, config));
            report.map(Ok).map_err(files::unusable)
        }
    }
}

fn print_findings(findings: &Findings, out: &mut dyn Write) -> io::Result<()> {
    let configuration = &findings.configuration;
    for warning in &configuration.warnings {
        say!(out: "WARNING: {warning}");
    }
    // The caller reports a configuration error on standard error.
    if configuration.error.is_none() {
        say!(out: "{}: the configuration is valid", configuration.file.display());
        say!(out: "file permissions were checked for user {}", findings.user);
    }
    if let Some(why) = &findings.unchecked {
        say!(out: "the data files were not checked: {why}");
    }
    match &findings.files {
        Some(report) => print(report, &configuration.warnings, out),
        None => Ok(()),
    }
}

/// Prints the report as text. `warnings` are the configuration warnings.
fn print(report: &Report, warnings: &[String], out: &mut dyn Write) -> io::Result<()> {
    match &report.identity {
        Some(owner) => {
            say!(out: "server {} of ensemble {:016x}, data incarnation {:016x}", owner.server,
            owner.cluster, owner.incarnation);
        }
        None => say!(out: "{} has not been initialised by a server yet", report.data_dir.display()),
    }
    if let Some(log) = &report.log {
        print_log(log, out)?;
    }
    for segment in &report.segments {
        let entries = match (segment.first, segment.last) {
            (Some(first), Some(last)) => format!(", entries {first} to {last}"),
            _ => String::new(),
        };
        say!(out: "  {}: {} bytes, {} batches{entries}", segment.path.display(), segment.bytes, segment.batches);
    }
    if report.identity.is_some() {
        say!(out: "snapshots: {}", report.snapshots.len());
    }
    for snapshot in &report.snapshots {
        write!(
            out,
            "  {}: {} bytes",
            snapshot.path.display(),
            snapshot.bytes
        )?;
        if let Some(last) = snapshot.last {
            write!(out, ", up to entry {}", Position(last))?;
        }
        match &snapshot.state {
            Some(state) => say!(out: ", {}", State(state)),
            None => say!(out: ", unreadable"),
        }
    }
    if let Some(state) = &report.state {
        say!(out: "committed: {}", State(state));
    }
    for note in &report.notes {
        say!(out: "note: {note}");
    }
    print_problems(report, out)?;
    let forbids = |warning: &String| warning.contains("db.autocreate=false forbids");
    match report.start {
        Start::New if warnings.iter().any(forbids) => {
            writeln!(
                out,
                "a server would not create an empty tree: it can only join an ensemble, until you run `quorate bootstrap`"
            )
        }
        _ => print_start(report, out),
    }
}

/// Prints each problem on its own line.
pub(crate) fn print_problems(report: &Report, out: &mut dyn Write) -> io::Result<()> {
    for problem in &report.problems {
        let path = problem.path.display();
        match problem.offset {
            Some(offset) => say!(out: "PROBLEM: {path} at byte {offset}: {}", problem.what),
            None => say!(out: "PROBLEM: {path}: {}", problem.what),
        }
    }
    Ok(())
}

fn print_log(log: &LogSummary, out: &mut dyn Write) -> io::Result<()> {
    write!(out, "log: {} entries", log.entries)?;
    for (what, at) in [
        ("purged up to", log.purged),
        ("committed up to", log.committed),
        ("last", log.last),
    ] {
        if let Some(at) = at {
            write!(out, ", {what} {}", Position(at))?;
        }
    }
    if let Some(vote) = log.vote {
        let elected = if vote.elected { ", elected" } else { "" };
        write!(
            out,
            ", vote for server {} in term {}{elected}",
            vote.server, vote.term
        )?;
    }
    writeln!(out, "{}", if log.sealed { ", sealed" } else { "" })
}

fn print_start(report: &Report, out: &mut dyn Write) -> io::Result<()> {
    match &report.start {
        Start::New => say!(out: "a server would start with an empty tree"),
        Start::TakesOver {
            last_zxid,
            znodes,
            sessions,
        } => {
            say!(out: "a server would take over ZooKeeper's data: {znodes} znodes, {sessions} sessions, last zxid \
                {last_zxid:#x}");
        }
        Start::Starts => say!(out: "a server would start with all of this data"),
        Start::CutsOff {
            path,
            offset,
            bytes,
        } => {
            say!(out: "a server would start, and truncate {bytes} bytes at byte {offset} of {}: an incomplete write \
                that was never acknowledged", path.display());
        }
        Start::Refuses { why } => {
            say!(out: "a server would refuse to start: {why}");
            // If the files are intact, the reason for the refusal already says what to do.
            if report.problems.is_empty() {
                return Ok(());
            }
            say!(out: "repair: if the rest of the ensemble is healthy, empty {} with `quorate set-aside` and \
                start the server, which then copies the data from its peers. For a standalone server, restore a \
                backup, or run `quorate recover --dry-run` to see what can be recovered", report.data_dir.display());
        }
    }
    if !report.problems.is_empty() && !matches!(report.start, Start::Refuses { .. }) {
        say!(out: "repair: the server does not need the damaged files to start; move them elsewhere once newer \
            snapshots exist");
    }
    Ok(())
}

/// An entry's index and term.
struct Position(At);

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} (term {})", self.0.index, self.0.term)
    }
}

struct State<'a>(&'a StateSummary);

impl fmt::Display for State<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let state = self.0;
        write!(
            f,
            "zxid {:#x}, digest {:#018x}, {} znodes ({} ephemeral), {} sessions, {} bytes",
            state.zxid,
            state.digest,
            state.znodes,
            state.ephemerals,
            state.sessions,
            state.data_bytes
        )?;
        match state.keys.zip(state.revision) {
            Some((keys, revision)) => {
                write!(f, "; {keys} etcd keys at revision {revision}")
            }
            None => Ok(()),
        }
    }
}
