//! What `quorate lock` and `quorate elect` have in common on the command line.

use std::env;
use std::ffi::OsString;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::time::Duration;

use quorate_client::OnExpiry;

use crate::online::verb::*;

/// Exit codes, and what holds for both.
pub(super) const EXIT_CODES: &str = "\
Exit codes:
  that of the command, or 128 + N if signal N has ended it
  123  it was lost or asked for, and the command was stopped for that
  124  not obtained within --wait
  125  quorate itself failed before the command ran
  126  the command cannot be executed
  127  there is no such command";

pub(super) const PROMISES: &str = "\
The command has in its environment
  QUORATE_LOCK_TOKEN  a number that grows with every holder: a store that refuses lower
                      ones is safe from what a former holder has sent and arrives late
  QUORATE_LOCK_PATH   PATH
  QUORATE_LEASE_MS    how long the session lives without a word from this machine

If servers cannot be reached for two thirds of the session's timeout, it gets SIGTERM; --grace later, and in any
case before another can hold the lock, SIGKILL, together with all that it has started. So it is if quorate is
stopped or killed. SIGTERM, SIGINT, SIGHUP, SIGQUIT, SIGUSR1 and SIGUSR2 are passed on to it; Ctrl-Z does not stop
it. The lock is given back when nothing of it is left: what it leaves running gets SIGTERM after --grace.

What quorate cannot end: containers, services and jobs on other machines that the command starts; a command that
becomes another user (run quorate by sudo, not the command); anything while the whole machine is frozen. If quorate
and its process 'lock-guard' are killed at once, the command dies with them, but what it has started may not; if both
are stopped, it goes on until they do. A store that looks at the token is safe from these, too. On macOS, the command
does not die with the two, and what leaves its process group is not found.";

/// What both are told.
#[derive(Clone, Debug, clap::Args)]
#[group(skip)]
pub(crate) struct Options {
    /// What to run, and its arguments; without it, the token is printed and it is held until Ctrl-C
    #[arg(id = "COMMAND", trailing_var_arg = true)]
    pub(super) command: Vec<OsString>,
    /// The name that others see [default: host name and process id]
    #[arg(long, value_name = "NAME")]
    id: Option<String>,
    /// Give up after so long, such as 30s; 0 tries once [default: wait for ever]
    #[arg(long, value_name = "TIME", value_parser = crate::online::parse_time)]
    pub(super) wait: Option<Duration>,
    /// From SIGTERM to SIGKILL at most; the end of the session may cut it short
    #[arg(long, value_name = "TIME", value_parser = crate::online::parse_time, default_value = "5s")]
    pub(super) grace: Duration,
    /// If the last holder was lost, wait so long: what it has sent may still arrive
    #[arg(long, value_name = "TIME", value_parser = crate::online::parse_time, default_value = "0s")]
    pub(super) lock_delay: Duration,
    /// How soon others can have it if this machine dies; servers may grant another
    #[arg(long, value_name = "TIME", value_parser = crate::online::parse_time, default_value = "10s")]
    session_timeout: Duration,
}

/// What a server that is there, but far away or busy, may take to open a session.
const ONE_TRY: Duration = Duration::from_secs(1);

impl Options {
    /// Refuses a command that cannot be run before anybody waits for the lock.
    pub(super) fn check(&self) -> Result<(), Failure> {
        // `lock /a -- $COMMAND` with an empty variable would hold the lock, and run nothing, for ever.
        let is_last = env::args_os().next_back().is_some_and(|last| last == "--");
        let refused = |code, message| Err(Failure::new(Exit::Command(code), message));
        match self.command.first() {
            None if is_last => refused(
                125,
                "there is no command behind --: leave -- out to hold it without one".to_owned(),
            ),
            Some(program) if !exists(program) => {
                refused(127, format!("there is no command {}", program.display()))
            }
            _ => Ok(()),
        }
    }

    /// The name that others see.
    pub(super) fn identity(&self) -> String {
        self.id.clone().unwrap_or_else(own_name)
    }

    /// A session for this lock alone.
    pub(super) async fn connect(&self, cli: &Cli) -> Result<Client, Failure> {
        // Time to wait is over where no server answers, too; each of them is tried at least once.
        let patience = self.wait.map_or(Duration::MAX, |wait| wait.max(ONE_TRY));
        let connected = cli.options.connect(|builder| {
            builder
                .connect_timeout(cli.options.timeout.min(patience))
                .session_timeout(self.session_timeout)
                .on_expiry(OnExpiry::NewSession)
                .keep_lease(true)
        });
        connected
            .await
            .map_err(|failure| self.before_it_ran(failure))
    }

    /// A failure's number must not be taken for the command's.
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

/// Looked for as `exec` does it, so that nobody waits for a lock with a misspelt command.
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
    let host = std::fs::read_to_string("/proc/sys/kernel/hostname").ok();
    let host = host.or_else(|| env::var("HOSTNAME").ok());
    let host = host.as_deref().map_or("localhost", str::trim);
    format!("{host}:{}", std::process::id())
}
