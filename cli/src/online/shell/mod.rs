//! `quorate shell`: runs many commands in one session. Accepts both Quorate's commands and zkCli's.
//!
//! On a terminal, the shell offers history and completion. Piped input runs as a script, which stops at the first
//! failed command and exits with that command's code.

mod complete;
mod evaluate;
mod terminal;
mod watches;
pub(super) mod words;
mod zkcli;

use std::io::{self, IsTerminal};
use std::sync::Arc;

use self::evaluate::{Next, Session};
use super::Cli;
use super::ending::Told;
use super::signals::Signals;
use crate::print;
use crate::{Exit, Failure, OrFail as _};

/// Prints an asynchronous message, such as a watch event, between input lines.
type Printer = Arc<dyn Fn(&str) + Send + Sync>;

/// Start an interactive shell that also accepts zkCli commands
#[derive(clap::Args)]
#[command(after_help = "Examples:\n  \
    quorate shell\n  \
    quorate shell -s zk1:2181 < commands.txt\n  \
    quorate shell -c 'create -e /me' -c 'ls /'\n\n\
    All commands share one session, so ephemeral znodes and watches last until the shell exits. Type 'help' to list \
    the commands.")]
pub(crate) struct Shell {
    /// Run this line and exit; repeat to run several
    #[arg(long, short, value_name = "LINE")]
    command: Vec<String>,
    /// In a script, continue after a failed command and exit with the first failure's code
    #[arg(long)]
    keep_going: bool,
}

pub(super) async fn run(cli: &Cli, given: &Shell) -> Result<Exit, Failure> {
    let cli = cli.for_shell();
    cli.client().await?;
    let lines = (!given.command.is_empty()).then(|| given.command.clone());
    if lines.is_none() && io::stdin().is_terminal() {
        return terminal::run(&cli).await;
    }
    let mut script = Script::new(&cli, given.keep_going)?;
    let done = script.run_all(lines).await;
    script.shell.close().await;
    done.map(|()| script.first_failure.unwrap_or(Exit::Graceful))
}

/// Reads the next line of standard input, which may block indefinitely.
async fn next_line() -> Result<Option<String>, Failure> {
    let read = tokio::task::spawn_blocking(|| io::stdin().lines().next().transpose()).await;
    let line = read.map_err(io::Error::other).and_then(|line| line);
    let line = line.map_err(|error| failure!(Other: "standard input: {error}"))?;
    // Windows editors may start a file with a byte order mark.
    Ok(line.map(|line| line.trim_start_matches('\u{feff}').to_owned()))
}

/// A non-interactive shell, which runs lines from `--command` or standard input.
struct Script {
    cli: Cli,
    shell: Session,
    signals: Signals,
    keep_going: bool,
    line: usize,
    first_failure: Option<Exit>,
}

impl Script {
    fn new(cli: &Cli, keep_going: bool) -> Result<Self, Failure> {
        let printer: Printer = Arc::new(|text| print::error(text.to_owned()));
        let signals = Signals::ends().or_fail(Exit::Other)?;
        Ok(Self {
            cli: cli.clone(),
            shell: Session::new(cli, printer),
            signals,
            keep_going,
            line: 0,
            first_failure: None,
        })
    }

    /// Runs the given lines, or the lines of standard input if `given` is `None`.
    async fn run_all(&mut self, given: Option<Vec<String>>) -> Result<(), Failure> {
        let mut given = given.map(Vec::into_iter);
        loop {
            let line = match &mut given {
                Some(lines) => lines.next(),
                None => {
                    let line = self.cli.ending.run(&mut self.signals, next_line()).await;
                    line.map_err(Told::into_failure)??
                }
            };
            let Some(line) = line else { return Ok(()) };
            if self.run(&line).await?.is_break() {
                return Ok(());
            }
        }
    }

    async fn run(&mut self, line: &str) -> Result<std::ops::ControlFlow<()>, Failure> {
        self.line += 1;
        let evaluated = self.shell.evaluate(line);
        let evaluated = self.cli.ending.run(&mut self.signals, evaluated).await;
        let exit = match evaluated.map_err(Told::into_failure)? {
            Ok(Next::Quit) => return Ok(std::ops::ControlFlow::Break(())),
            Ok(Next::Line(Exit::Graceful)) => return Ok(std::ops::ControlFlow::Continue(())),
            Ok(Next::Line(exit)) => exit,
            // The reader of standard output has closed the pipe.
            Err(failure) if failure.message.is_empty() => return Err(failure),
            Err(mut failure) => {
                failure.message = format!("line {}: {}", self.line, failure.message);
                if !self.keep_going {
                    return Err(failure);
                }
                say!(err: "quorate: {}", failure.message);
                failure.exit
            }
        };
        self.first_failure.get_or_insert(exit);
        match self.keep_going {
            true => Ok(std::ops::ControlFlow::Continue(())),
            false => Ok(std::ops::ControlFlow::Break(())),
        }
    }
}

/// Returns true if `words`, which must not be empty, are a valid line.
#[cfg(feature = "fuzzing")]
pub(super) fn fuzzing(words: Vec<String>) -> bool {
    zkcli::understand(words).is_ok()
}
