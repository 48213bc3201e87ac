//! The commands that act as clients of running Quorate or Apache ZooKeeper servers.
//!
//! Each command consists of its arguments and a function that takes them and a [`Cli`]. The
//! function prints its results through [`Cli::output`] and returns the exit status. The shell runs
//! the same functions on one shared session.

mod browse;
mod cli;
mod cluster;
mod connection;
pub(crate) mod console;
mod contexts;
mod contexts_command;
mod counters;
mod ending;
mod ensemble;
mod etcd;
mod failure;
#[cfg(feature = "fuzzing")]
pub(crate) mod fuzzing;
pub(crate) mod import;
mod lock;
mod output;
mod shell;
mod signals;
mod suggest;
mod temporary_acl;
mod throttle;
mod ticket;
mod undo;
mod verb;
mod verbs;
mod writes;
mod znode;

use std::ffi::OsString;

use clap::{Arg, ArgMatches, Args, Command};

use self::browse::{below, is_system, relative};
use self::cli::{Cli, Shared};
use self::cluster::perf;
pub(crate) use self::cluster::perf::Perf;
pub(crate) use self::connection::{AdminLogin, AdminTls};
pub(crate) use self::contexts_command::Contexts;
pub(crate) use self::lock::part_of_a_lock;
pub(crate) use self::shell::Shell;
pub(crate) use self::signals::die_if_interrupted;
pub(crate) use self::verbs::Verb;
use crate::{Exit, Failure};

/// Moves shared flags from before the subcommand to after it, so that `--server zk1:2181 ls /`
/// works as in other tools.
pub(crate) fn flags_behind_the_verb(mut arguments: Vec<OsString>) -> Vec<OsString> {
    let shared = Shared::augment_args(Command::new(""));
    let mut verb = 1;
    while let Some(word) = arguments.get(verb).and_then(|word| word.to_str()) {
        let name = word.split('=').next().unwrap_or_default();
        let is_named = |argument: &&Arg| {
            argument
                .get_long()
                .is_some_and(|long| name == format!("--{long}"))
                || argument
                    .get_short()
                    .is_some_and(|short| name == format!("-{short}"))
        };
        let Some(argument) = shared.get_arguments().find(is_named) else {
            break;
        };
        let has_value = argument.get_action().takes_values() && !word.contains('=');
        verb += 1 + usize::from(has_value);
    }
    if verb > 1 && verb < arguments.len() {
        arguments[1..=verb].rotate_right(1);
    }
    arguments
}

/// Adds the connection arguments to a command. This is deferred until the command is used;
/// otherwise a starting server would build the arguments of forty other commands.
pub(crate) fn with_connection(command: Command) -> Command {
    command.defer(|command| with_shared::<Shared>(crate::help::flow(command)))
}

/// Adds the shared arguments `T` to a command. They can also follow one of its subcommands, as in
/// `quorate acl get /a -o json`.
fn with_shared<T: Args>(command: Command) -> Command {
    let has_verbs = command.has_subcommands();
    let shared = T::augment_args(Command::new(""));
    let shared = shared.get_arguments().cloned();
    // Reset the display order, so that the help lists them in this command's order.
    command.args(shared.map(|argument| argument.display_order(None).global(has_verbs)))
}

/// Runs a client command. `matches` are that command's arguments.
pub(crate) fn run(verb: Verb, matches: &ArgMatches) -> Result<Exit, Failure> {
    with_session(matches, async |cli| verb.run(cli).await)
}

pub(crate) fn run_shell(given: &Shell, matches: &ArgMatches) -> Result<Exit, Failure> {
    with_session(matches, async |cli| shell::run(cli, given).await)
}

pub(crate) fn run_contexts(given: &Contexts, matches: &ArgMatches) -> Result<(), Failure> {
    // An unusable current context must not prevent the choice of another.
    contexts_command::run(&cli::output(matches)?, given)
}

pub(crate) fn run_perf(given: &Perf, matches: &ArgMatches) -> Result<Exit, Failure> {
    with_session(matches, async |cli| perf::run(cli, given).await)
}

/// Runs a client command on a new runtime, and then closes its session.
fn with_session<T, E: From<Failure>>(
    matches: &ArgMatches,
    work: impl AsyncFnOnce(&Cli) -> Result<T, E>,
) -> Result<T, E> {
    // The session runs on a worker thread, so that it stays alive while a prompt blocks this one.
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(1)
        .enable_all()
        .build()
        .map_err(|error| failure!(Other: "cannot start worker threads: {error}"))?;
    let done = runtime.block_on(async {
        let cli = Cli::new(matches)?;
        let done = work(&cli).await;
        cli.close().await;
        done
    });
    // Do not wait for a task that is still reading standard input.
    runtime.shutdown_background();
    done
}

/// Returns true if arguments, the environment or a context specify servers. The default address
/// does not count.
fn names_servers(matches: &ArgMatches) -> Result<bool, Failure> {
    let is_given = |name| matches.value_source(name).is_some();
    Ok(is_given("server") || is_given("context") || contexts::current()?.server.is_some())
}

/// Parses a duration such as `30s`. The result is capped at a century, so that it cannot overflow a
/// clock.
fn parse_time(text: &str) -> Result<std::time::Duration, humantime::DurationError> {
    const CENTURY: std::time::Duration = std::time::Duration::from_secs(100 * 366 * 24 * 60 * 60);
    humantime::parse_duration(text).map(|time| time.min(CENTURY))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shared_flags_may_precede_the_subcommand() {
        #[rustfmt::skip]
        let cases = [
            ("quorate ls /", "quorate ls /"),
            ("quorate --server a:1 -o json ls / -l", "quorate ls --server a:1 -o json / -l"),
            ("quorate --server=a:1 -y rm /a", "quorate rm --server=a:1 -y /a"),
            ("quorate --help", "quorate --help"),
            ("quorate --server a:1", "quorate --server a:1"),
        ];
        for (given, expected) in cases {
            let words =
                |text: &str| -> Vec<OsString> { text.split(' ').map(OsString::from).collect() };
            assert_eq!(
                flags_behind_the_verb(words(given)),
                words(expected),
                "{given}"
            );
        }
    }
}
