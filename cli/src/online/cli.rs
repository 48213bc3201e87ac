//! The context of a client command: its session, output and confirmation prompts.

use std::io::{self, BufRead, IsTerminal, Write};
use std::sync::Arc;

use clap::{ArgMatches, FromArgMatches};
use quorate_client::{Client, ClientBuilder, OnExpiry};
use tokio::sync::OnceCell;

use super::connection::Options;
use super::contexts::Context;
use super::ending::Ending;
use super::output::{Colored, Output, Wanted};
use crate::{Exit, Failure, OrFail as _};

/// What all commands are told that are clients of servers.
#[derive(clap::Args)]
#[group(skip)]
pub(super) struct Shared {
    #[command(flatten)]
    context: Context,
    #[command(flatten)]
    wanted: Wanted,
    #[command(flatten)]
    colored: Colored,
}

/// The context of a client command. Cheap to clone; clones share the session.
#[derive(Clone)]
pub(crate) struct Cli {
    pub(crate) options: Arc<Options>,
    pub(crate) output: Output,
    /// Whether prompts are confirmed automatically (`--yes`).
    pub(crate) yes: bool,
    /// Whether the session outlives the command, so that ephemeral znodes last until the shell
    /// exits.
    pub(crate) in_shell: bool,
    client: Arc<OnceCell<Client>>,
    pub(crate) ending: Arc<Ending>,
}

/// Returns the output format that `matches` select, without reading any context.
pub(super) fn output(matches: &ArgMatches) -> Result<Output, Failure> {
    let shared = Shared::from_arg_matches(matches).or_fail(Exit::Usage)?;
    Ok(Output::new(&shared.wanted, &shared.colored))
}

impl Cli {
    /// `matches` must come from a command that includes [`Shared`].
    pub(crate) fn new(matches: &ArgMatches) -> Result<Self, Failure> {
        let shared = Shared::from_arg_matches(matches).or_fail(Exit::Usage)?;
        Ok(Self {
            options: Arc::new(Options::read(matches)?),
            output: Output::new(&shared.wanted, &shared.colored),
            yes: shared.wanted.yes,
            in_shell: false,
            client: Arc::default(),
            ending: Arc::default(),
        })
    }

    /// Returns the client, connecting on first use.
    pub(crate) async fn client(&self) -> Result<&Client, Failure> {
        let adjust = |builder: ClientBuilder| match self.in_shell {
            // An interactive shell must keep working after the machine has been suspended.
            true => builder.on_expiry(OnExpiry::NewSession),
            false => builder,
        };
        self.client
            .get_or_try_init(|| self.options.connect(adjust))
            .await
    }

    pub(super) fn client_if_there(&self) -> Option<&Client> {
        self.client.get()
    }

    /// Returns the context for a shell, whose commands share a new session.
    pub(super) fn for_shell(&self) -> Self {
        Self {
            in_shell: true,
            output: Output {
                ends_lines: true,
                ..self.output
            },
            client: Arc::default(),
            ..self.clone()
        }
    }

    /// Returns a context for the same servers with a new session.
    pub(super) fn again(&self) -> Self {
        Self {
            client: Arc::default(),
            ..self.clone()
        }
    }

    /// Returns a context for other servers, with a new session.
    pub(super) fn at(&self, server: &str) -> Result<Self, Failure> {
        Ok(Self {
            options: Arc::new(self.options.of_others(server)?),
            ..self.again()
        })
    }

    /// Returns a context with the options of one shell command applied.
    pub(super) fn with(&self, wanted: &Wanted) -> Self {
        Self {
            output: Output {
                format: wanted.output.unwrap_or(self.output.format),
                ..self.output
            },
            yes: self.yes || wanted.yes,
            ..self.clone()
        }
    }

    /// Closes the session, if there is one, so that it does not linger until its timeout.
    pub(super) async fn close(&self) {
        if let Some(client) = self.client.get() {
            self.ending.close(client.clone()).await;
        }
    }

    /// Prompts before an irreversible action. `question` is a full sentence, such as "Delete 14
    /// znodes below /app?". Fails if the user declines, or if there is no terminal and `--yes` was
    /// not given.
    pub(crate) fn confirm(&self, question: &str) -> Result<(), Failure> {
        if self.yes {
            return Ok(());
        }
        if !io::stdin().is_terminal() {
            bail!(Usage: "{question} Cannot prompt without a terminal: pass --yes to confirm");
        }
        let mut answer = String::new();
        let _ = write!(io::stderr(), "{question} [y/N] ");
        let _ = io::stdin().lock().read_line(&mut answer);
        match answer.trim().to_ascii_lowercase().as_str() {
            "y" | "yes" => Ok(()),
            _ => Err(failure!(Other: "cancelled; nothing was changed")),
        }
    }
}
