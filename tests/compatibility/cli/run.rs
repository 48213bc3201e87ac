//! Helpers that run the `quorate` binary against a server and capture its output.

use std::ffi::OsStr;
use std::io::{BufRead, BufReader, Lines, Read};
use std::process::{Child, ChildStdout, Command, Stdio};
use std::time::Duration;

use quorate_client::blocking::Client;
use quorate_tests::environment::isolated;
use quorate_tests::process::{Finished, Signal, run, send_signal};
use quorate_tests::server::quorate_binary;
use quorate_tests::subjects::Server;
use quorate_tests::this_test::until;
use serde_json::Value;

/// Far longer than any command should take.
pub(crate) const LIMIT: Duration = Duration::from_secs(60);

/// Command arguments, split from a line as a shell would, with single quotes. The tuple form
/// appends one more argument verbatim.
pub(crate) struct Words(Vec<String>);

impl From<&str> for Words {
    fn from(line: &str) -> Self {
        let parts = line.split('\'').enumerate();
        let words = parts.flat_map(|(number, part)| match number % 2 {
            0 => part.split_whitespace().collect(),
            _ => vec![part],
        });
        Self(words.map(str::to_owned).collect())
    }
}

impl From<String> for Words {
    fn from(line: String) -> Self {
        line.as_str().into()
    }
}

impl From<(&str, &str)> for Words {
    fn from((line, last): (&str, &str)) -> Self {
        let mut words = Self::from(line);
        words.0.push(last.to_owned());
        words
    }
}

/// Builds a `quorate` command that is isolated from this machine's settings.
pub(crate) fn command(server: &Server, arguments: impl Into<Words>) -> Command {
    command_at(&server.address().to_string(), arguments)
}

/// Builds a `quorate` command for the given connect string.
pub(crate) fn command_at(servers: &str, arguments: impl Into<Words>) -> Command {
    let mut command = program(quorate_binary().unwrap(), servers);
    command.args(arguments.into().0);
    command
}

/// Builds a command for a program that itself runs `quorate`.
pub(crate) fn program(program: impl AsRef<OsStr>, servers: &str) -> Command {
    let mut command = isolated(program);
    command.env("QUORATE_SERVER", servers);
    command
}

pub(crate) fn quorate(server: &Server, arguments: impl Into<Words>) -> Finished {
    quorate_fed(server, arguments, "")
}

/// Runs `quorate` with `input` on standard input.
pub(crate) fn quorate_fed(server: &Server, arguments: impl Into<Words>, input: &str) -> Finished {
    run(command(server, arguments), input, LIMIT).unwrap()
}

/// Returns a command's standard output, asserting exit code 0 and an empty standard error.
#[track_caller]
pub(crate) fn said(server: &Server, arguments: impl Into<Words>) -> String {
    let done = quorate(server, arguments);
    assert_eq!((done.code, &*done.stderr), (Some(0), ""));
    done.stdout
}

/// Runs a command with `-o json` and parses its output.
#[track_caller]
pub(crate) fn json(server: &Server, line: &str) -> Value {
    let text = said(server, format!("{line} -o json"));
    serde_json::from_str(&text).unwrap_or_else(|error| panic!("{line}: {error}: {text}"))
}

/// Returns a command's standard error, asserting exit code `code` and an empty standard output.
#[track_caller]
pub(crate) fn refused(server: &Server, arguments: impl Into<Words>, code: i32) -> String {
    let done = quorate(server, arguments);
    let said = (done.code, &*done.stdout);
    assert_eq!(said, (Some(code), ""), "{}", done.stderr);
    done.stderr
}

/// Creates the znodes (`/path` or `/path=data`) and their parents, and returns the client.
pub(crate) fn plant(server: &Server, znodes: &str) -> Client {
    let client = Client::connect(&server.address().to_string()).unwrap();
    for znode in znodes.split(", ") {
        let (path, data) = znode.split_once('=').unwrap_or((znode, ""));
        let parent = &path[..path.rfind('/').unwrap().max(1)];
        let session = client.client().clone();
        let parents = client.wait(|_| async move { session.ensure_path(parent).await });
        parents.unwrap();
        client.create(path, data).unwrap();
    }
    client
}

/// A `quorate` process that runs in the background and is killed on drop.
pub(crate) struct Running {
    pub(crate) child: Child,
    lines: Lines<BufReader<ChildStdout>>,
}

impl Running {
    pub(crate) fn start(server: &Server, arguments: impl Into<Words>) -> Self {
        Self::of(command(server, arguments).stdin(Stdio::null()))
    }

    pub(crate) fn of(command: &mut Command) -> Self {
        let command = command.stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().unwrap();
        let lines = BufReader::new(child.stdout.take().unwrap()).lines();
        Self { child, lines }
    }

    /// Waits for the next line of output from the process or its child command.
    pub(crate) fn line(&mut self) -> String {
        let line = self.lines.next();
        line.unwrap_or_else(|| Ok("the end".to_owned())).unwrap()
    }

    pub(crate) fn signal(&self, signal: Signal) {
        send_signal(self.child.id(), signal).unwrap();
    }

    /// Waits for the process to exit, and returns its exit code and standard error.
    pub(crate) fn end(mut self) -> (Option<i32>, String) {
        let status = until(|| self.child.try_wait().unwrap().ok_or("it does not end"));
        let mut said = String::new();
        let mut stderr = self.child.stderr.take().unwrap();
        stderr.read_to_string(&mut said).unwrap();
        (status.code(), said)
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
