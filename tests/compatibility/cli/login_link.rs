//! `serve` and `dev` print a link that logs in to the console, but only to a terminal.

use std::fs::{self, File};
use std::path::Path;
use std::process::{Child, Command, Stdio};

use quorate_tests::environment::isolated;
use quorate_tests::http;
use quorate_tests::server::quorate_binary;
use quorate_tests::this_test::until;
use tempfile::TempDir;

const SERVE: &str = "serve --client-port 0 --admin-port 0 --log-segment-bytes 1048576";
const DEV: &str = "dev --servers 1 --client-port 0 --dir ensemble";

/// A command whose output goes to a file.
struct Running {
    child: Child,
    directory: TempDir,
}

impl Running {
    fn start(mut command: Command) -> Self {
        let directory = TempDir::new().unwrap();
        let output = File::create(directory.path().join("output")).unwrap();
        command
            .current_dir(directory.path())
            .stdin(Stdio::piped())
            .stdout(output.try_clone().unwrap())
            .stderr(output);
        let child = command.spawn().unwrap();
        Self { child, directory }
    }

    fn read(&self, file: impl AsRef<Path>) -> String {
        fs::read_to_string(self.directory.path().join(file)).unwrap_or_default()
    }

    /// Waits for a whole line with `text`, and returns what follows the text.
    fn line_after(&self, text: &str) -> String {
        until(|| {
            let output = self.read("output");
            let rest = output.split_once(text).and_then(|it| it.1.split_once('\n'));
            rest.map(|it| it.0.trim().to_owned()).ok_or(output.clone())
        })
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.child.kill().unwrap();
        self.child.wait().unwrap();
    }
}

#[test]
fn a_terminal_gets_a_link_that_logs_in() {
    let quorate = quorate_binary().unwrap().display().to_string();
    // A server survives the hangup of its terminal, so these flags end it.
    for words in [
        format!("{SERVE} --stop-with-stdin"),
        format!("{DEV} --exit-with-parent"),
    ] {
        let mut script = isolated("script");
        let line = format!("exec '{quorate}' {words}");
        script
            .args(["-qefc", &line, "/dev/null"])
            .env("SHELL", "/bin/sh");
        let running = Running::start(script);
        let link = running.line_after("console: http://");
        let (address, path) = link.split_at(link.find('/').unwrap());
        let address = address.parse().unwrap();
        assert_eq!(http::get(address, "/console/tree").unwrap().status, 403);
        let head = http::get(address, path).unwrap().head;
        let cookie = head.split("set-cookie: ").nth(1).unwrap().split(';').next();
        let cookie = format!("Cookie: {}\r\n", cookie.unwrap());
        until(|| {
            let page = http::ask(address, "/console/tree", &cookie, None).unwrap();
            (page.status == 200).then_some(()).ok_or(page.body)
        });
    }
}

#[test]
fn a_log_never_gets_the_key() {
    for (words, ready, data) in [
        (SERVE, "serving clients", "quorate-data"),
        (DEV, "leader: server", "ensemble/server1/data"),
    ] {
        let mut command = isolated(quorate_binary().unwrap());
        command.args(words.split(' '));
        let running = Running::start(command);
        running.line_after(ready);
        let key = until(|| {
            let access = running.read(Path::new(data).join("admin-access"));
            let key = access.split_whitespace().nth(1).map(str::to_owned);
            key.ok_or("no key yet")
        });
        for log in ["output", "ensemble/server1/server.log"] {
            assert!(!running.read(log).contains(&key), "{words}: {log}");
        }
    }
}
