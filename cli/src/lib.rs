//! Internal to Quorate: the commands of the `quorate` binary.
//!
//! This file is the one place that knows exit codes (`Exit`) and prints errors: one line on
//! standard error, `quorate: what is wrong: what to do`. A user's mistake never shows a backtrace.
//! Standard output is for what was asked for, help and version; log lines go to standard error.

/// A [`Failure`]: an exit code, and a line that says what is wrong and what to do.
macro_rules! failure {
    (($exit:expr): $($words:tt)+) => {
        crate::Failure::new($exit, format_args!($($words)+))
    };
    ($exit:ident: $($words:tt)+) => {
        crate::Failure::new(crate::Exit::$exit, format_args!($($words)+))
    };
}

/// Returns a [`failure!`].
macro_rules! bail {
    ($($failure:tt)+) => {
        return Err(failure!($($failure)+).into())
    };
}

/// A line of text: on standard error, on standard output, or written to `out`, in a function that fails when that does.
macro_rules! say {
    (err: $($words:tt)+) => {
        crate::print::error(format!($($words)+))
    };
    (std: $($words:tt)+) => {{
        // A failed write, such as to a closed pipe, does not fail the command.
        let _ = writeln!(std::io::stdout(), $($words)+);
    }};
    ($out:ident: $($words:tt)+) => {
        writeln!($out, $($words)+)?
    };
}

mod allocator;
mod commands;
#[cfg(feature = "fuzzing")]
#[doc(hidden)]
pub mod fuzzing;
mod help;
mod jvm_flags;
mod logging;
mod online;
mod platform;
mod print;
mod profile;
mod shared;
mod supervisor;

use std::fmt;
use std::path::Path;
use std::process::ExitCode;

use clap::error::ErrorKind;
use clap::{FromArgMatches, Subcommand};
use quorate_server::system::build;

use crate::commands::{
    admin, bootstrap, certs, check, completions, container, dev, etcd, export, log, manual,
    recover, serve, set_aside, snapshot, zkserver,
};
use crate::online::import;

/// How the process ends. Scripts and supervisors rely on these numbers: do not renumber.
///
/// 1 is left to what has no number of its own; a panic, which is a bug, aborts (SIGABRT).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Exit {
    /// Asked to stop, and everything acknowledged is on disk.
    Graceful,
    /// No other number fits.
    Other,
    /// Bad arguments or configuration. Starting again will not help.
    Usage,
    /// The data directory cannot be used: locked, unreadable, damaged.
    DataDirectory,
    /// The client address cannot be listened on: in use, or not of this machine.
    Bind,
    /// Storage failed while the server was running. Starting again may help.
    Storage,
    /// There is no such znode, lock, member or session.
    NotFound,
    /// It exists already, has another version, or has children.
    Conflict,
    /// No server answers, or the connection was lost.
    Unavailable,
    /// Not without other credentials.
    Denied,
    /// What was waited for did not happen in time.
    Late,
    /// As the command has ended that was run, or why it was not.
    Command(u8),
}

impl Exit {
    /// For the help of `serve`, in order of their numbers.
    const OF_A_SERVER: [(Self, &'static str); 6] = [
        (Self::Graceful, "clean shutdown"),
        (Self::Other, "any other failure"),
        (Self::Usage, "invalid arguments or configuration"),
        (Self::DataDirectory, "data directory unusable"),
        (Self::Bind, "cannot bind a listening address"),
        (Self::Storage, "storage failed while running"),
    ];

    fn code(self) -> u8 {
        match self {
            Self::Graceful => 0,
            Self::Other => 1,
            Self::Usage => 2,
            Self::DataDirectory => 3,
            Self::Bind => 4,
            Self::Storage => 5,
            Self::NotFound => 6,
            Self::Conflict => 7,
            Self::Unavailable => 8,
            Self::Denied => 9,
            Self::Late => 10,
            Self::Command(code) => code,
        }
    }
}

/// Of a command that has done all there was to do.
impl From<()> for Exit {
    fn from((): ()) -> Self {
        Self::Graceful
    }
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> Self {
        Self::from(exit.code())
    }
}

/// Why the process ends early: a number for scripts, a line for people.
#[derive(Debug)]
struct Failure {
    exit: Exit,
    message: String,
}

impl Failure {
    fn new(exit: Exit, message: impl fmt::Display) -> Self {
        Self {
            exit,
            message: message.to_string(),
        }
    }

    /// The reader closed standard output (a broken pipe), so the command exits with code 0.
    fn no_reader() -> Self {
        Self::new(Exit::Graceful, "")
    }
}

/// An error that ends the command.
trait OrFail<T> {
    fn or_fail(self, exit: Exit) -> Result<T, Failure>;
}

impl<T, E: fmt::Display> OrFail<T> for Result<T, E> {
    fn or_fail(self, exit: Exit) -> Result<T, Failure> {
        self.map_err(|error| Failure::new(exit, error))
    }
}

/// Makes a panic end the process in a build without `panic = "abort"`: a debug build, or one from packaged crates.
/// A server that has lost an invariant must not continue without the task that panicked.
fn abort_on_panic() {
    if cfg!(panic = "unwind") {
        let report = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            report(panic);
            std::process::abort();
        }));
    }
}

/// Runs the command in the process's arguments. Public only for `main.rs`; it is not a stable API.
#[doc(hidden)]
pub fn main() -> ExitCode {
    abort_on_panic();
    let exit = run().unwrap_or_else(|failure| {
        if !failure.message.is_empty() {
            print::error(format!("quorate: {}", failure.message));
        }
        failure.exit
    });
    online::die_if_interrupted(exit);
    exit.into()
}

fn run() -> Result<Exit, Failure> {
    allocator::configure();
    build::is_of(build::Commit {
        name: env!("QUORATE_COMMIT"),
        time: env!("QUORATE_COMMIT_TIME"),
    });
    let verb = std::env::args_os().nth(1);
    if verb.is_some_and(|verb| {
        ["serve", "container", "etcd", "undo"]
            .iter()
            .any(|it| verb == *it)
    }) {
        allocator::begin_small();
    }
    let mut words = std::env::args_os();
    let name = words.next().unwrap_or_default();
    if Path::new(&name).ends_with(zkserver::SCRIPT) {
        return zkserver::answer(words.collect());
    }
    if Path::new(&name).ends_with(etcd::PROGRAM) {
        allocator::begin_small();
        return etcd::run(words.collect());
    }
    if let Some(part) = online::part_of_a_lock(&name) {
        return part(words.collect());
    }
    if name == dev::cleanup::PROGRAM {
        return dev::cleanup::run(words.next());
    }
    let arguments = online::flags_behind_the_verb(std::env::args_os().collect());
    let arguments = help::verbs_as_flags(arguments);
    let verb = arguments.get(1).and_then(|verb| verb.to_str());
    let verb = verb.unwrap_or_default().to_owned();
    let parsed = command().try_get_matches_from(check::with_folders(arguments.iter().cloned()));
    let matches = match parsed {
        Ok(matches) => matches,
        Err(error) => {
            if error.kind() == ErrorKind::DisplayHelp
                && let Some(summary) = help::summary(command(), &arguments)
            {
                return Ok(print::text(&summary)?.into());
            }
            return answer_or_refuse(&verb, &error);
        }
    };
    let verb = Verb::from_arg_matches(&matches).or_fail(Exit::Usage)?;
    // Where the servers are, of those who ask some.
    let (_, matches) = matches.subcommand().expect("a command is required");
    Ok(match verb {
        Verb::Serve(given) => serve::run(&given)?,
        Verb::Bootstrap(given) => bootstrap::run(&given)?.into(),
        Verb::Dev(given) => dev::run(&given)?,
        Verb::Drain(given) => admin::drain(&given)?.into(),
        Verb::Undrain(given) => admin::undrain(&given)?.into(),
        Verb::MoveLeader(given) => admin::move_leader(&given)?.into(),
        Verb::AdminKey(given) => admin::key(&given)?.into(),
        Verb::Check(given) => match (&given.verb, matches.subcommand()) {
            (Some(check::Verb::Perf(perf)), Some((_, matches))) => online::run_perf(perf, matches)?,
            _ => check::run(&given)?,
        },
        Verb::Certs(given) => certs::run(&given)?.into(),
        Verb::Log(given) => log::run(&given)?,
        Verb::Recover(given) => recover::run(&given)?.into(),
        Verb::SetAside(given) => set_aside::run(&given)?.into(),
        Verb::Export(given) => export::run(&given)?.into(),
        Verb::Import(given) => import::run(&given, matches)?.into(),
        Verb::Snapshot(given) => snapshot::run(given)?,
        Verb::Container(given) => container::run(&given)?,
        Verb::Etcd(given) => etcd::run(given.flags)?,
        Verb::Zkserver(given) => zkserver::answer(given.words)?,
        Verb::Manual(given) => manual::run(&given)?.into(),
        Verb::Completions(given) => completions::run(&given)?.into(),
        Verb::Online(verb) => online::run(verb, matches)?,
        Verb::Shell(given) => online::run_shell(&given, matches)?,
        Verb::Contexts(given) => online::run_contexts(&given, matches)?.into(),
    })
}

#[derive(Subcommand)]
enum Verb {
    Serve(serve::Serve),
    Bootstrap(bootstrap::Bootstrap),
    Dev(dev::Dev),
    Drain(admin::Drain),
    Undrain(admin::Undrain),
    MoveLeader(admin::MoveLeader),
    AdminKey(admin::AdminKey),
    Check(check::Check),
    #[command(subcommand)]
    Certs(certs::Certs),
    #[command(subcommand)]
    Log(log::Log),
    Recover(recover::Recover),
    SetAside(set_aside::SetAside),
    Export(export::Export),
    Import(import::Import),
    #[command(subcommand)]
    Snapshot(snapshot::Snapshot),
    /// Run a server configured like ZooKeeper's container image (ZOO_* variables)
    Container(serve::Serve),
    Etcd(etcd::Etcd),
    Zkserver(zkserver::Zkserver),
    Manual(manual::Manual),
    Completions(completions::Completions),
    #[command(flatten)]
    Online(online::Verb),
    Shell(online::Shell),
    Contexts(online::Contexts),
}

fn command() -> clap::Command {
    let command = clap::Command::new("quorate")
        .version(env!("CARGO_PKG_VERSION"))
        .long_version(env!("QUORATE_LONG_VERSION"))
        .about("A replicated coordination service for ZooKeeper and etcd clients")
        .arg_required_else_help(true)
        .subcommand_required(true)
        .disable_help_subcommand(true)
        .after_help(
            "Examples:\n  \
             quorate serve                       run one server on 127.0.0.1:2181, data in ./quorate-data\n  \
             quorate dev                         run three local servers until Ctrl-C\n  \
             quorate ls / -s zk1:2181,zk2:2181   list znodes on a remote Quorate or ZooKeeper ensemble\n  \
             quorate lock /locks/job -- ./job    run ./job on one machine at a time\n\n\
             Each server has a web console on its admin port, by default http://127.0.0.1:8080/console/\n\n\
             Run 'quorate COMMAND --help' for a command's arguments, examples and exit codes, or use -h for a summary.",
        );
    let command =
        Verb::augment_subcommands(command).mut_subcommands(|command| match command.get_name() {
            "check" => command.mut_subcommands(online::with_connection),
            "import" | "shell" | "contexts" => online::with_connection(command),
            name if online::Verb::has_subcommand(name) => online::with_connection(command),
            _ => command,
        });
    help::group(command)
}

/// Help and version come out of clap as errors, too.
fn answer_or_refuse(verb: &str, error: &clap::Error) -> Result<Exit, Failure> {
    let exit = match error.kind() {
        ErrorKind::DisplayHelp | ErrorKind::DisplayVersion => Exit::Graceful,
        ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand => Exit::Usage,
        // A caller would mistake exit code 2 for the exit code of the wrapped command.
        _ if matches!(verb, "lock" | "elect") => {
            return Err(Failure::new(Exit::Command(125), one_line(verb, error)));
        }
        _ => return Err(Failure::new(Exit::Usage, one_line(verb, error))),
    };
    // A reader that has gone away (`quorate --help | head -1`) has seen enough.
    let _ = error.print();
    Ok(exit)
}

/// What clap says, and where to read more.
fn one_line(verb: &str, error: &clap::Error) -> String {
    if let Some(meant) = help::meant_by(verb) {
        return format!(
            "'{verb}' is not a command: use 'quorate {meant}'; see 'quorate {meant} --help'"
        );
    }
    let help = match command().find_subcommand(verb) {
        Some(command) => format!("quorate {} --help", command.get_name()),
        None => "quorate --help".to_owned(),
    };
    format!("{}: try '{help}'", one_line_of(error))
}

/// clap's paragraphs, without the usage, in one line.
fn one_line_of(error: &clap::Error) -> String {
    let text = error.render().to_string();
    let paragraphs: Vec<String> = text
        .split("\n\n")
        .map(|paragraph| paragraph.split_whitespace().collect::<Vec<_>>().join(" "))
        .collect();
    let what = paragraphs.first().map_or("", String::as_str);
    let what = what.strip_prefix("error: ").unwrap_or(what);
    let tip = paragraphs.iter().find(|text| text.starts_with("tip: "));
    let tip = tip.map_or_else(String::new, |tip| format!(" ({tip})"));
    format!("{what}{tip}")
}

#[cfg(test)]
mod tests {
    use std::os::unix::process::ExitStatusExt;
    use std::process::Command;

    #[test]
    fn a_panic_on_any_thread_ends_the_process() {
        const CHILD: &str = "PANIC_IN_THIS_PROCESS";
        if std::env::var_os(CHILD).is_some() {
            super::abort_on_panic();
            let _ = std::thread::spawn(|| panic!("an invariant is lost")).join();
            return;
        }
        // A core dump would land in the working directory.
        let directory = tempfile::tempdir().unwrap();
        let mut child = Command::new(std::env::current_exe().unwrap());
        child.arg("a_panic_on_any_thread_ends_the_process");
        let ended = child.env(CHILD, "1").current_dir(&directory).output();
        let abort = rustix::process::Signal::ABORT.as_raw();
        assert_eq!(ended.unwrap().status.signal(), Some(abort));
    }
}
