//! Runs every command of `docs/tutorial.md`, in order, against `quorate dev`, and those of the README's quick start.
//!
//! By default a command must succeed and print the lines shown below it. A `<!-- test: ... -->` comment
//! before a code block changes that:
//!
//! - `ensemble`: the command starts the ensemble, on free ports.
//! - `start`: the command keeps running, as in another terminal.
//! - `varies`: the command must print something, but not necessarily the text shown.
//! - `poll`: the command is repeated until it succeeds.
//! - `exit N`: the command must fail with exit code N.
//! - `interrupt`: presses Ctrl-C for the latest command that is still running. If a code block follows
//!   directly, that command must first print its lines.

use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::thread;
use std::time::{Duration, Instant};

use jiff::Timestamp;
use tempfile::TempDir;

use crate::dev::free_ports;
use crate::environment::isolated;
use crate::lone::Lone;
use crate::run::document;

/// The connect string and the leader's process id, as the page shows them.
const SHOWN_SERVERS: &str = "127.0.0.1:2181,127.0.0.1:2182,127.0.0.1:2183";
const SHOWN_LEADER: &str = "4102";
const TIMEOUT: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(50);

#[derive(Debug)]
struct Step {
    mode: &'static str,
    /// Empty for `interrupt`.
    command: &'static str,
    output: Vec<&'static str>,
}

fn steps() -> Vec<Step> {
    let mut steps: Vec<Step> = Vec::new();
    let (mut mode, mut in_block) = ("", false);
    for line in document("docs/tutorial.md").lines() {
        let step = |mode, command| Step {
            mode,
            command,
            output: Vec::new(),
        };
        if let Some(comment) = line.strip_prefix("<!-- test: ") {
            mode = comment.trim_end_matches(" -->");
            if mode == "interrupt" {
                steps.push(step(mode, ""));
                mode = "";
            }
        } else if let Some(language) = line.strip_prefix("```") {
            if in_block {
                mode = "";
            } else {
                assert_eq!(language, "console", "only console blocks are run");
            }
            in_block = !in_block;
        } else if in_block {
            match line.strip_prefix("$ ") {
                Some(command) => steps.push(step(mode, command)),
                None => steps.last_mut().expect("a command").output.push(line),
            }
        }
    }
    steps
}

/// A command that keeps running. It is killed when dropped.
struct Running {
    child: Child,
    lines: Receiver<String>,
}

impl Running {
    fn start(mut command: Command) -> Self {
        let mut child = command.stdout(Stdio::piped()).spawn().expect("it runs");
        let output = child.stdout.take().expect("it is piped");
        let (sender, lines) = channel();
        thread::spawn(move || {
            for line in BufReader::new(output).lines().map_while(Result::ok) {
                if sender.send(line).is_err() {
                    return;
                }
            }
        });
        Self { child, lines }
    }

    fn line(&self) -> String {
        self.lines.recv_timeout(TIMEOUT).expect("a line of output")
    }

    fn interrupt(mut self) {
        let kill = format!("kill -INT {}", self.child.id());
        let sent = isolated("sh").args(["-c", &kill]).status();
        assert!(sent.expect("there is a shell").success());
        let status = poll("the exit", || self.child.try_wait().expect("our child"));
        assert_eq!(status.code(), Some(0));
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn poll<T>(what: &str, mut check: impl FnMut() -> Option<T>) -> T {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        if let Some(found) = check() {
            return found;
        }
        assert!(Instant::now() < deadline, "timed out waiting for {what}");
        thread::sleep(POLL);
    }
}

/// The reader's shell.
struct Shell {
    directory: TempDir,
    exported: Vec<(String, String)>,
}

impl Shell {
    fn command(&self, line: &str) -> Command {
        // With `exec`, signals reach the binary rather than the shell. Tests that run in the background inherit an
        // ignored SIGINT, which a terminal does not have.
        let script = match line.strip_prefix("quorate ") {
            Some(arguments) => format!("exec env --default-signal \"$0\" {arguments}"),
            None => line.to_owned(),
        };
        let mut command = isolated("sh");
        command.args(["-c", &script, env!("CARGO_BIN_EXE_quorate")]);
        command
            .envs(self.exported.iter().cloned())
            .current_dir(self.directory.path())
            .stdin(Stdio::null());
        command
    }
}

/// Reads the startup output of `quorate dev`. Returns the connect string and the leader's process id.
fn await_ensemble(dev: &Running) -> (String, String) {
    let mut lines = Vec::new();
    let leader = loop {
        let line = dev.line();
        if let Some(id) = line.strip_prefix("leader: server ") {
            break format!("server {id}: ");
        }
        lines.push(line);
    };
    let after = |prefix: &str| {
        let found = lines.iter().find_map(|line| line.strip_prefix(prefix));
        found.expect("a startup line").to_owned()
    };
    let server = after(&leader);
    let (_, process) = server.split_once("process ").expect("a process id");
    let (pid, _) = process.split_once(',').expect("a log file");
    (after("connect string: "), pid.to_owned())
}

#[test]
fn every_tutorial_command_works_as_shown() {
    let mut shell = Shell {
        directory: TempDir::new().expect("a temporary directory"),
        exported: Vec::new(),
    };
    let mut running: Vec<Running> = Vec::new();
    let mut steps = steps().into_iter();

    let first = steps.next().expect("the page has commands");
    assert_eq!(first.mode, "ensemble");
    let line = format!("{} --client-port {}", first.command, free_ports());
    let dev = Running::start(shell.command(&line));
    let (servers, leader) = await_ensemble(&dev);
    running.push(dev);

    for step in steps {
        let line = step.command.replace(SHOWN_LEADER, &leader);
        let line = line.replace(SHOWN_SERVERS, &servers);
        if let Some(variable) = line.strip_prefix("export ") {
            let (name, value) = variable.split_once('=').expect("NAME=VALUE");
            shell.exported.push((name.to_owned(), value.to_owned()));
            continue;
        }
        let run = || shell.command(&line).output().expect("there is a shell");
        match step.mode {
            "start" | "start, varies" => {
                let started = Running::start(shell.command(&line));
                for shown in &step.output {
                    let printed = started.line();
                    assert!(step.mode != "start" || printed == *shown, "{printed}");
                }
                running.push(started);
            }
            "interrupt" => {
                let latest = running.pop().expect("a running command");
                for shown in &step.output {
                    assert_eq!(latest.line(), *shown);
                }
                latest.interrupt();
            }
            "poll" => poll(&line, || run().status.success().then_some(())),
            mode => {
                let code: i32 = match mode {
                    "" | "varies" => 0,
                    _ => mode.trim_start_matches("exit ").parse().expect("a mode"),
                };
                let done = run();
                assert_eq!(done.status.code(), Some(code), "{line}: {done:?}");
                let printed = String::from_utf8_lossy(&done.stdout);
                let printed: Vec<&str> = printed.lines().collect();
                if mode == "varies" {
                    assert!(!printed.is_empty(), "{line}");
                } else {
                    assert_eq!(printed, step.output, "{line}");
                }
            }
        }
    }
    assert!(running.is_empty(), "the page leaves a command running");
}

#[test]
fn the_quick_start_works_as_shown() {
    let directory = TempDir::new().expect("a temporary directory");
    let mut server = Lone::new(directory.path());
    server.start();
    // In this zone it is about noon, so the day does not end between two commands.
    let zone = format!("AAA{}", Timestamp::now().as_second() / 3600 % 24 - 12);
    let exported = [("QUORATE_SERVER", server.address()), ("TZ", zone)];
    let shell = Shell {
        directory,
        exported: exported.map(|(name, it)| (name.to_owned(), it)).into(),
    };
    let (_, block) = document("README.md").split_once("```console\n").unwrap();
    let (block, _) = block.split_once("```").unwrap();
    let steps = Vec::from_iter(block.split("$ quorate ").skip(1));
    assert!(steps.len() >= 3, "{block}");
    let without_dates = |text: &str| text.replace(|it: char| it.is_ascii_digit(), "0");
    for step in steps {
        let (line, shown) = step.split_once('\n').unwrap();
        let done = shell.command(&format!("quorate {line}")).output().unwrap();
        assert!(done.status.success(), "{line}: {done:?}");
        let printed = String::from_utf8_lossy(&done.stdout);
        assert_eq!(without_dates(&printed), without_dates(shown), "{line}");
    }
}
