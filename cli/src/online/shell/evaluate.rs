//! Evaluates one line of shell input.

use clap::error::ErrorKind;
use clap::{Command, FromArgMatches, Subcommand};
use quorate_client::{Client, SessionState};

use super::super::cluster::perf::{self, Perf};
use super::super::contexts_command::{self, Contexts};
use super::super::output::escaped;
use super::super::{Cli, output, verbs, with_shared};
use super::Printer;
use super::watches::Watches;
use super::words::words;
use super::zkcli::{Builtin, Line, Reconfigure, understand};
use crate::print;
use crate::{Exit, Failure};

/// What to do after a line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Next {
    /// Continue with the next line. Holds the exit code of this one.
    Line(Exit),
    Quit,
}

pub(super) struct Session {
    /// `None` after `close`.
    cli: Option<Cli>,
    /// The options that the shell was started with, used to reconnect.
    first: Cli,
    printer: Printer,
    watches: Watches,
    history: Vec<String>,
}

/// The commands of the command line without what a shell has once for all.
#[derive(clap::Subcommand)]
enum Verb {
    #[command(flatten)]
    Shared(verbs::Verb),
    // On the command line, this is a subcommand of `check`.
    Perf(Perf),
    Contexts(Contexts),
}

pub(super) fn command() -> Command {
    let command = Command::new("quorate")
        .no_binary_name(true)
        .disable_help_subcommand(true)
        .subcommand_required(true);
    let command = Verb::augment_subcommands(command);
    command.mut_subcommands(with_shared::<output::Wanted>)
}

/// Returns true if the line may contain credentials and must be kept out of the history.
pub(super) fn holds_a_secret(line: &str) -> bool {
    let line = line.to_lowercase();
    line.contains("addauth") || line.contains("--auth") || line.contains("acl digest")
}

impl Session {
    pub(super) fn new(cli: &Cli, printer: Printer) -> Self {
        Self {
            cli: Some(cli.clone()),
            first: cli.clone(),
            watches: Watches::new(printer.clone()),
            printer,
            history: Vec::new(),
        }
    }

    pub(super) fn client(&self) -> Option<Client> {
        self.cli.as_ref()?.client_if_there().cloned()
    }

    pub(super) fn welcome(&self) -> Option<String> {
        let client = self.client()?;
        let session = client.session()?;
        Some(format!(
            "session {session}; 'help' lists the commands, Ctrl-D ends the shell"
        ))
    }

    pub(super) fn prompt(&self) -> String {
        let Some(cli) = &self.cli else {
            return "closed> ".to_owned();
        };
        let state = match self.client().map(|client| client.state()) {
            Some(SessionState::ReadOnly) => " (read-only)",
            Some(state) if state.is_connected() => "",
            _ => " (no connection)",
        };
        format!("{}{state}> ", escaped(&cli.options.server))
    }

    pub(super) async fn close(&mut self) {
        self.end_session().await;
    }

    async fn end_session(&mut self) {
        if let Some(cli) = self.cli.take() {
            self.watches = Watches::new(self.printer.clone());
            cli.close().await;
        }
    }

    pub(super) async fn evaluate(&mut self, line: &str) -> Result<Next, Failure> {
        let line = line.trim();
        if line.is_empty() || line.starts_with('#') {
            return Ok(Next::Line(Exit::Graceful));
        }
        let usage = |message: String| Failure::new(Exit::Usage, message);
        let mut line = line.to_owned();
        loop {
            if !holds_a_secret(&line) {
                self.history.push(line.clone());
            }
            let understood = understand(words(&line).map_err(usage)?).map_err(usage)?;
            return match understood {
                Line::Builtin(Builtin::Quit) => Ok(Next::Quit),
                Line::Builtin(Builtin::Redo { number }) => {
                    // Keep the `redo` line itself out of the history.
                    self.history.pop();
                    let earlier = number.checked_sub(1).and_then(|at| self.history.get(at));
                    line = earlier.cloned().ok_or_else(|| {
                        usage(format!("no command {number} in the history: see 'history'"))
                    })?;
                    continue;
                }
                Line::Builtin(builtin) => self.builtin(builtin).await.map(Next::Line),
                Line::Command(words) => self.command(&words).await.map(Next::Line),
                Line::Watched(words, path) => {
                    // Set the watch before the read, so that no change in between is missed.
                    let client = self.session()?.client().await?.clone();
                    let watched = self.watches.once(&client, &path).await;
                    let exit = self.command(&words).await?;
                    watched?;
                    Ok(Next::Line(exit))
                }
            };
        }
    }

    fn session(&self) -> Result<&Cli, Failure> {
        self.cli.as_ref().ok_or_else(
            || failure!(Unavailable: "the session is closed: run 'connect' to open a new one"),
        )
    }

    async fn command(&self, words: &[String]) -> Result<Exit, Failure> {
        let matches = match command().try_get_matches_from(words) {
            Ok(matches) => matches,
            Err(error) if error.kind() == ErrorKind::DisplayHelp => {
                return print::out(|out| write!(out, "{}", error.render()))
                    .map(|()| Exit::Graceful);
            }
            Err(error) => return Err(refusal(words, &error)),
        };
        let usage = |error| Failure::new(Exit::Usage, error);
        let verb = Verb::from_arg_matches(&matches).map_err(usage)?;
        let Some((_, matches)) = matches.subcommand() else {
            return Ok(Exit::Graceful);
        };
        let wanted = output::Wanted::from_arg_matches(matches).map_err(usage)?;
        let cli = self.session()?.with(&wanted);
        match verb {
            Verb::Shared(verb) => verb.run(&cli).await,
            Verb::Perf(given) => perf::run(&cli, &given).await,
            Verb::Contexts(given) => contexts_command::run(&cli.output, &given).map(Exit::from),
        }
    }

    async fn builtin(&mut self, builtin: Builtin) -> Result<Exit, Failure> {
        match builtin {
            Builtin::Connect { server } => {
                let next = match &server {
                    None => self.first.again(),
                    Some(server) => self.first.at(server)?,
                };
                // Connect first, so that the old session survives a failure.
                next.client().await?;
                self.end_session().await;
                self.cli = Some(next);
            }
            Builtin::Close => {
                self.session()?;
                self.end_session().await;
            }
            Builtin::AddAuth { scheme, proof } => {
                let client = self.session()?.client().await?;
                client.authenticate(&scheme, proof).await?;
            }
            Builtin::AddWatch { path, recursive } => {
                let client = self.session()?.client().await?.clone();
                self.watches.always(&client, &path, recursive).await?;
            }
            Builtin::RemoveWatches { path } => {
                if !self.watches.remove(&path) {
                    bail!(NotFound: "this shell has no watch on {path}");
                }
            }
            Builtin::PrintWatches(set) => {
                let is = match self.watches.are_printed(set) {
                    true => "on",
                    false => "off",
                };
                print::out(|out| writeln!(out, "printwatches is {is}"))?;
            }
            Builtin::WhoAmI => {
                let identities = self.session()?.client().await?.who_am_i().await?;
                print::out(|out| {
                    for (scheme, id) in &identities {
                        say!(out: "{scheme}: {}", escaped(id));
                    }
                    Ok(())
                })?;
            }
            Builtin::CountDescendants { path } => {
                let client = self.session()?.client().await?;
                let count = client.count_descendants(&path).await?;
                print::out(|out| writeln!(out, "{count}"))?;
            }
            Builtin::Ephemerals { below } => {
                let paths = self.session()?.client().await?.ephemerals(&below).await?;
                let lines = paths.iter().map(|path| format!("{}\n", escaped(path)));
                print::text(&lines.collect::<String>())?;
            }
            Builtin::Reconfigure(change) => self.reconfigure(change).await?,
            Builtin::History => {
                let lines = self.history.iter().enumerate();
                print::out(|out| {
                    for (number, line) in lines {
                        say!(out: "{:4}  {}", number + 1, escaped(line));
                    }
                    Ok(())
                })?;
            }
            Builtin::Version => {
                print::out(|out| writeln!(out, "quorate {}", env!("CARGO_PKG_VERSION")))?;
            }
            Builtin::Help { command } => self.help(command.as_deref())?,
            // `evaluate` handles these.
            Builtin::Quit | Builtin::Redo { .. } => {}
        }
        Ok(Exit::Graceful)
    }

    async fn reconfigure(&self, change: Reconfigure) -> Result<(), Failure> {
        let client = self.session()?.client().await?;
        let mut request = client.reconfigure();
        for server in &change.joining {
            request = request.join(server);
        }
        for id in &change.leaving {
            let id = id
                .parse()
                .map_err(|_| failure!(Usage: "reconfig -remove: {id} is not a valid server ID"))?;
            request = request.leave(id);
        }
        if !change.members.is_empty() {
            request = request.replace_all(&change.members);
        }
        if let Some(version) = change.version {
            request = request.if_version(version);
        }
        let (members, _) = request.await?;
        print::out(|out| writeln!(out, "{}", output::data_text(&members)))
    }

    fn help(&self, name: Option<&str>) -> Result<(), Failure> {
        let mut all = command();
        match name {
            Some(name) => {
                let words = understand(vec![name.to_owned()]);
                let known = match words {
                    Ok(Line::Command(words) | Line::Watched(words, _)) => words[0].clone(),
                    _ => name.to_owned(),
                };
                let Some(command) = all.find_subcommand_mut(&known) else {
                    bail!(NotFound: "no help for {name}: see 'help'");
                };
                let text = command.render_help();
                print::out(|out| write!(out, "{text}"))
            }
            None => print::out(|out| {
                for command in all
                    .get_subcommands()
                    .filter(|command| !command.is_hide_set())
                {
                    let about = command.get_about().map(ToString::to_string);
                    say!(out: "  {:12} {}", command.get_name(), about.unwrap_or_default());
                }
                writeln!(
                    out,
                    "\n\
                     Session commands: addWatch, addauth, close, connect, getAllChildrenNumber, getEphemerals, \
                     history,\n\
                     printwatches, quit, reconfig, redo, removewatches, version, whoami. zkCli's commands and options \
                     also\n\
                     work: create -e -s /a data, ls -R /, get -w /a. Run 'help COMMAND' for details."
                )
            }),
        }
    }
}

/// Converts a clap error into a one-line usage failure: its first paragraph and its tip.
fn refusal(words: &[String], error: &clap::Error) -> Failure {
    let name = words.first().map_or("", String::as_str);
    let text = crate::one_line_of(error);
    let help = match command().find_subcommand(name) {
        Some(_) => format!("help {name}"),
        None => "help".to_owned(),
    };
    failure!(Usage: "{text}: try '{help}'")
}
