//! The shell on a terminal: a prompt, a history, completion.

use std::env;
use std::fs;
use std::io::{self, Write};
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::sync::Arc;
use std::thread;

use parking_lot::Mutex;
use quorate_client::Client;
use rustix::process::Signal;
use rustix::termios::{OptionalActions, tcgetattr, tcsetattr};
use rustyline::error::ReadlineError;
use rustyline::history::DefaultHistory;
use rustyline::{CompletionType, Config, Editor, ExternalPrinter};
use tokio::runtime::Handle;
use tokio::sync::{mpsc, watch};

use super::super::contexts::expanded;
use super::super::ending::Told;
use super::super::signals::{Signals, ended_by};
use super::complete::Completion;
use super::evaluate::{self, Next, Session};
use super::{Cli, Printer};
use crate::print;
use crate::{Exit, Failure, OrFail as _};

const LINES_KEPT: usize = 1000;

/// What the thread that reads lines is asked, and answers.
struct Reader {
    prompts: mpsc::UnboundedSender<String>,
    lines: mpsc::UnboundedReceiver<Result<String, ReadlineError>>,
}

pub(super) async fn run(cli: &Cli) -> Result<Exit, Failure> {
    let client = watch::Sender::new(Some(cli.client().await?.clone()));
    // What edits lines changes how the terminal is, and has no time to change it back when a signal ends this.
    let terminal = tcgetattr(io::stdin()).ok();
    let mut signals = Signals::ends().or_fail(Exit::Other)?;
    let (mut reader, printer) = Reader::start(client.subscribe())?;
    let mut shell = Session::new(cli, printer);
    if let Some(welcome) = shell.welcome() {
        let _ = writeln!(io::stderr(), "{welcome}");
    }
    let mut exit = Exit::Graceful;
    loop {
        let mut line = pin!(reader.line(shell.prompt()));
        let line = loop {
            match cli.ending.run(&mut signals, &mut line).await {
                // Ctrl-C is a key where lines are edited.
                Err(told) if told.signal == Signal::INT => {}
                line => break line,
            }
        };
        let line = match line {
            Ok(Ok(line)) => line,
            // As other shells: the line is dropped, and the next one begins.
            Ok(Err(ReadlineError::Interrupted)) => continue,
            Ok(Err(_)) => break,
            Err(Told { signal, .. }) => {
                if let Some(before) = &terminal {
                    let _ = tcsetattr(io::stdin(), OptionalActions::Now, before);
                }
                exit = ended_by(signal);
                break;
            }
        };
        let evaluated = match cli.ending.run(&mut signals, shell.evaluate(&line)).await {
            Ok(evaluated) => evaluated,
            Err(Told { signal, done }) => {
                if done.is_none() {
                    let _ = writeln!(io::stderr(), "stopped");
                }
                if signal != Signal::INT {
                    exit = ended_by(signal);
                    break;
                }
                done.unwrap_or(Ok(Next::Line(Exit::Graceful)))
            }
        };
        match evaluated {
            Ok(Next::Quit) => break,
            Ok(Next::Line(_)) => {}
            Err(failure) if failure.message.is_empty() => {}
            Err(failure) => print::error(failure.message),
        }
        client.send_replace(shell.client());
    }
    shell.close().await;
    Ok(exit)
}

impl Reader {
    /// Lines are read on a thread of their own: what edits them waits for keys, and cannot wait for anything
    /// else.
    fn start(client: watch::Receiver<Option<Client>>) -> Result<(Self, Printer), Failure> {
        let (prompts, mut asked) = mpsc::unbounded_channel::<String>();
        let (answers, lines) = mpsc::unbounded_channel();
        let (is_open, opened) = std::sync::mpsc::channel();
        let runtime = Handle::current();
        let read = move || {
            let history = history_file();
            let mut editor = match editor(runtime, client, history.as_deref()) {
                Ok(editor) => editor,
                Err(error) => return drop(is_open.send(Err(error))),
            };
            let _ = is_open.send(editor.create_external_printer());
            while let Some(prompt) = asked.blocking_recv() {
                let line = editor.readline(&prompt);
                if let Ok(line) = &line
                    && !line.trim().is_empty()
                    && !evaluate::holds_a_secret(line)
                {
                    let _ = editor.add_history_entry(line.as_str());
                    if let Some(path) = &history {
                        let _ = editor.append_history(path);
                    }
                }
                if answers.send(line).is_err() {
                    return;
                }
            }
        };
        let failed = |error: &dyn std::fmt::Display| failure!(Other: "cannot read from the terminal: {error}");
        let spawned = thread::Builder::new().name("lines".to_owned()).spawn(read);
        spawned.map_err(|error| failed(&error))?;
        let printer = opened.recv().map_err(|error| failed(&error))?;
        let printer = Mutex::new(printer.map_err(|error| failed(&error))?);
        let print = move |text: &str| {
            // Nobody is there to be told that nothing can be told.
            let _ = printer.lock().print(format!("{text}\n"));
        };
        Ok((Self { prompts, lines }, Arc::new(print)))
    }

    async fn line(&mut self, prompt: String) -> Result<String, ReadlineError> {
        let _ = self.prompts.send(prompt);
        self.lines.recv().await.unwrap_or(Err(ReadlineError::Eof))
    }
}

fn editor(
    runtime: Handle,
    client: watch::Receiver<Option<Client>>,
    history: Option<&Path>,
) -> rustyline::Result<Editor<Completion, DefaultHistory>> {
    let config = Config::builder()
        .completion_type(CompletionType::List)
        .history_ignore_space(true)
        .max_history_size(LINES_KEPT)?
        .build();
    let mut editor = Editor::with_config(config)?;
    editor.set_helper(Some(Completion {
        runtime,
        client,
        command: evaluate::command(),
    }));
    if let Some(path) = history {
        let _ = editor.load_history(path);
    }
    Ok(editor)
}

/// Readable by its owner only: lines hold what is in znodes. `None` if there is no place for it.
fn history_file() -> Option<PathBuf> {
    let set = |name: &str| env::var_os(name).filter(|value| !value.is_empty());
    let folder = match set("XDG_STATE_HOME") {
        Some(folder) => PathBuf::from(folder),
        None => {
            set("HOME")?;
            expanded(Path::new("~/.local/state"))
        }
    };
    let path = folder.join("quorate/history");
    fs::create_dir_all(path.parent()?).ok()?;
    let file = fs::OpenOptions::new()
        .create(true)
        .append(true)
        .mode(0o600)
        .open(&path)
        .ok()?;
    file.set_permissions(fs::Permissions::from_mode(0o600))
        .ok()?;
    Some(path)
}
