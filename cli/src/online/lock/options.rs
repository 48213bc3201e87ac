//! The command-line options that `quorate lock` and `quorate elect` share.

use std::env;
use std::ffi::OsString;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_client::OnExpiry;
use quorate_recipes::internal::LONG_LEASE_FROM;

use super::guard::Background;
use super::health::Check;
use crate::online::verb::*;

/// The exit code section of both commands' help.
pub(super) const EXIT_CODES: &str = "Exit codes:\n  \
    the command's exit code, or 128 + N if signal N killed it\n  \
    123  the lock or leadership was lost or revoked, or --check failed, so the command was stopped;\n       \
    or the command exited with 0, but the lock may have been lost before that,\n       \
    or its background processes were stopped without --stop-background\n  \
    124  still taken after --wait, or when the period of --every ended\n  \
    125  quorate failed before the command ran, as in an outage or with a wrong clock, or its caller holds the lock\n  \
    126  the command is not executable\n  \
    127  the command was not found";

pub(super) const PROMISES: &str = "Environment of the command:\n  \
    QUORATE_LOCK_TOKEN    fencing token, which increases with every holder; a store that\n                        \
    rejects lower tokens is safe from a former holder's late writes\n  \
    QUORATE_LOCK_PATH     PATH\n  \
    QUORATE_LOCK_SESSION  ID of the session that holds the lock\n  \
    QUORATE_LOCK_CHAIN    that ID and those of enclosing locks, for nested calls\n  \
    QUORATE_LEASE_MS      session timeout in milliseconds\n\n\
    If no server is reachable for two thirds of the session timeout, the command receives SIGTERM. After --grace, and \
    always before another client can acquire the lock, the command and all its descendants receive SIGKILL. The same \
    happens if quorate itself is paused or killed. SIGTERM, SIGINT, SIGHUP, SIGQUIT, SIGUSR1 and SIGUSR2 are \
    forwarded to the command; Ctrl-Z does not suspend it. Ctrl-C reaches both the command and the calling script.\n\n\
    On Linux, if quorate is killed, its lock-guard process stops the command and then closes the session, so the next \
    holder does not wait for the session timeout.\n\n\
    --check also runs before the command starts. If it probes the command itself, skip it until then: \
    --check '[ $QUORATE_ROLE = candidate ] || curl -fsS localhost:8080/health' --check-start-period 60s\n\n\
    quorate cannot stop containers, services or remote jobs that the command starts, a command that switches user \
    (run quorate under sudo, not the command), or anything while the whole machine is frozen. If quorate and its \
    lock-guard process are killed together, the command dies but its descendants may survive; if both are paused, the \
    command keeps running until they resume. A store that checks the fencing token is safe in these cases too. On \
    macOS, the command survives if both processes are killed, and descendants that outlive their parent are not \
    tracked.";

/// What both are told.
#[derive(Clone, Debug, clap::Args)]
#[group(skip)]
pub(crate) struct Options {
    /// Command to run, with its arguments. If omitted, acquire the lock or leadership, print the fencing token and
    /// hold until Ctrl-C
    #[arg(id = "COMMAND", trailing_var_arg = true)]
    pub(super) command: Vec<OsString>,
    /// Identity shown to other clients [default: host name and process ID]
    #[arg(long, value_name = "NAME")]
    id: Option<String>,
    /// Wait at most TIME for the servers and another holder, such as 30s; 0 tries once, and waits out --lock-delay [default: wait indefinitely]
    #[arg(long, value_name = "TIME", value_parser = crate::online::parse_time)]
    pub(super) wait: Option<Duration>,
    /// Maximum time between SIGTERM and SIGKILL; shortened if the session would expire first
    #[arg(long, value_name = "TIME", value_parser = crate::online::parse_time, default_value = "5s")]
    pub(super) grace: Duration,
    /// Keep the lock until even daemons have exited. The exit codes of the processes that outlive the command are ignored.
    /// Linux only
    #[arg(long, requires = "COMMAND")]
    wait_for_background: bool,
    /// Stop the processes that outlive the command. They have --grace to exit, and the exit code remains the command's
    #[arg(long, requires = "COMMAND", conflicts_with = "wait_for_background")]
    stop_background: bool,
    /// Wait this long if the previous holder did not release cleanly, so that its in-flight requests can finish
    #[arg(long, value_name = "TIME", value_parser = crate::online::parse_time, default_value = "0s")]
    pub(super) lock_delay: Duration,
    /// Session timeout, which bounds failover if this machine dies; the servers may negotiate another value
    /// [default: 10s, or 40s for a job whose period is a minute or more]
    #[arg(long, value_name = "TIME", value_parser = crate::online::parse_time)]
    session_timeout: Option<Duration>,
    /// Do not leave a server early when it stops responding; the command is then stopped
    #[arg(long)]
    stay_on_silent_server: bool,
    #[command(flatten)]
    pub(super) health: Check,
    /// Keep the session's ticket in FILE, for 'quorate sessions close' to use if all of quorate's processes are killed
    #[arg(long, value_name = "FILE")]
    pub(super) ticket_file: Option<PathBuf>,
    /// The length of `--every`, which also limits the first connection.
    #[arg(skip)]
    pub(super) period: Option<Duration>,
}

/// The time for connecting if `--wait` is shorter. It covers a silent server and an election.
pub(super) const CONNECT_MIN: Duration = Duration::from_secs(10);
const SESSION_TIMEOUT: Duration = Duration::from_secs(10);

impl Options {
    /// Rejects a command that cannot be run, before waiting for the lock.
    pub(super) fn check(&self) -> Result<(), Failure> {
        // With an empty variable, `lock /a -- $COMMAND` would hold the lock forever and run
        // nothing.
        let is_last = env::args_os().next_back().is_some_and(|last| last == "--");
        let refused = |code, message| Err(Failure::new(Exit::Command(code), message));
        match self.command.first() {
            None if is_last => refused(
                125,
                "no command after --: add one, or omit -- to hold without a command".to_owned(),
            ),
            _ if self.wait_for_background && !crate::platform::TRACKS_DESCENDANTS => refused(
                125,
                "--wait-for-background needs Linux: end the script with 'wait' instead".to_owned(),
            ),
            // A job records that as a failed attempt.
            Some(program) if self.period.is_none() && !exists(program) => {
                refused(127, format!("command not found: {}", program.display()))
            }
            _ => Ok(()),
        }
    }

    /// What happens to the processes that outlive the command.
    pub(super) fn background(&self, is_election: bool) -> Background {
        if self.stop_background {
            Background::Discard
        } else if self.wait_for_background {
            Background::AwaitAll
        } else if is_election {
            // The helpers of a service that has exited must not keep the leadership.
            Background::Stop
        } else {
            Background::AwaitWork
        }
    }

    /// Returns the identity that other clients see.
    pub(super) fn identity(&self) -> String {
        self.id.clone().unwrap_or_else(own_name)
    }

    /// Opens a dedicated session for this lock.
    pub(super) async fn connect(&self, cli: &Cli) -> Result<Client, Failure> {
        let patience = self.wait.into_iter().chain(self.period).min();
        let patience = patience.map(|it| it.max(CONNECT_MIN));
        let limits = patience.into_iter().chain(cli.options.given_timeout());
        let timeout = limits.min().unwrap_or(cli.options.timeout);
        let connected = cli.options.connect(|builder| {
            let builder = match (self.session_timeout, self.period) {
                (None, Some(period)) if period >= LONG_LEASE_FROM => builder.job_session(),
                (given, _) => builder.session_timeout(given.unwrap_or(SESSION_TIMEOUT)),
            };
            builder
                .connect_timeout(timeout)
                .on_expiry(OnExpiry::NewSession)
                .keep_lease(true)
                .leave_silent_server(!self.stay_on_silent_server)
        });
        connected
            .await
            .map_err(|failure| self.before_it_ran(failure))
    }

    /// Maps a failure to exit code 125 if there is a command, so that it is not mistaken for the
    /// command's exit code.
    pub(super) fn before_it_ran(&self, failure: Failure) -> Failure {
        match (failure.exit, self.command.is_empty()) {
            (Exit::Command(_), _) | (_, true) => failure,
            _ => Failure {
                exit: Exit::Command(125),
                ..failure
            },
        }
    }
}

/// Looks up a program as `exec` does, so that a misspelt command fails before waiting for the lock.
fn exists(program: &OsString) -> bool {
    let path = Path::new(program);
    if path.components().count() > 1 || program.as_encoded_bytes().contains(&b'/') {
        return path.exists();
    }
    let Some(folders) = env::var_os("PATH") else {
        return true;
    };
    env::split_paths(&folders).any(|folder| {
        let found = folder.join(path).metadata();
        found.is_ok_and(|found| found.is_file() && found.permissions().mode() & 0o111 != 0)
    })
}

fn own_name() -> String {
    let host = crate::platform::host_name();
    format!("{host}:{}", std::process::id())
}
