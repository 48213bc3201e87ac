//! `quorate lock` as cron runs it.

use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, SystemTime};

use chrono::{DateTime, Datelike as _, Utc};
use rustix::process::Signal;
use serde_json::Value;
use tempfile::TempDir;

use crate::environment::isolated;
use crate::lone::{Lone, signal};
use crate::run::{assert_names, said, until};

const FLAG: &str = "--wait-for-background";
/// A job whose period does not end during a test.
const JOB: &str = "lock /job --every 36500d --session-timeout 600s --grace 0s";

pub(crate) struct Host {
    pub(crate) server: Lone,
    _directory: TempDir,
}

impl Host {
    pub(crate) fn start() -> Self {
        let directory = TempDir::new().expect("a directory");
        let mut server = Lone::new(directory.path());
        server.start();
        let host = Self {
            server,
            _directory: directory,
        };
        until("the server is ready", || {
            host.command("ls /")
                .output()
                .is_ok_and(|it| it.status.success())
        });
        host
    }

    pub(crate) fn command(&self, words: &str) -> Command {
        let mut command = isolated(env!("CARGO_BIN_EXE_quorate"));
        command.env("QUORATE_SERVER", self.server.address());
        command.args(words.split(' '));
        command
    }

    pub(crate) fn record(&self) -> Value {
        serde_json::from_str(&run(&mut self.command("get /job"), 0)).expect("JSON")
    }

    /// Returns once the job's script has exited with 0. Its background process runs until standard input is closed.
    fn start_upload(&self) -> Child {
        let script = "exec 3<&0; (while kill -0 $$ 2>/dev/null; do sleep 0.02; done; echo ready; read _ <&3; echo uploaded) &";
        let mut command = self.command(&format!("{JOB} {FLAG} -- sh -c"));
        command
            .arg(script)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        let (mut child, mut line) = (command.spawn().expect("it starts"), String::new());
        let output = child.stdout.as_mut().expect("it is piped");
        BufReader::new(output).read_line(&mut line).expect("a line");
        assert_eq!(line, "ready\n");
        child
    }
}

#[track_caller]
pub(crate) fn run(command: &mut Command, code: i32) -> String {
    said(&command.output().expect("it starts"), code)
}

/// Waits for the exit without closing standard input.
pub(crate) fn exit_code(mut child: Child) -> Option<i32> {
    until("quorate exits", || {
        child.try_wait().is_ok_and(|it| it.is_some())
    });
    child.wait().expect("it has exited").code()
}

#[test]
fn background_processes_are_stopped_and_named_by_default() {
    let host = Host::start();
    let script = "sleep 60 & until grep -q sleep /proc/$!/comm; do :; done; echo $!";
    let output = run(host.command(&format!("{JOB} -- sh -c")).arg(script), 0);
    let (pid, message) = output.split_once('\n').expect("a process ID");
    assert_names(message, &["sleep", pid, FLAG]);
    assert!(!Path::new("/proc").join(pid).exists());
    assert_eq!(host.record()["state"], "done");
}

#[test]
fn awaited_background_processes_keep_the_lock_and_complete_the_period() {
    let host = Host::start();
    let holder = host.start_upload();
    run(&mut host.command(&format!("{JOB} --wait 0 -- true")), 124);
    assert_eq!(host.record()["state"], "running");
    assert_eq!(
        said(&holder.wait_with_output().expect("it exits"), 0),
        "uploaded\n"
    );
    assert_eq!(host.record()["state"], "done");
}

#[test]
fn interrupting_awaited_background_processes_does_not_complete_the_period() {
    let host = Host::start();
    for sent in [Signal::TERM, Signal::USR1] {
        let holder = host.start_upload();
        signal(&holder, sent);
        assert_eq!(exit_code(holder), Some(128 + sent.as_raw()));
        assert_ne!(host.record()["state"], "done");
    }
    let holder = host.start_upload();
    run(&mut host.command("revoke /job/lock"), 0);
    assert_eq!(exit_code(holder), Some(123));
    assert_ne!(host.record()["state"], "done");
}

#[test]
fn the_background_processes_of_a_killed_command_are_not_awaited() {
    let host = Host::start();
    let mut command = host.command(&format!("{JOB} {FLAG} -- sh -c"));
    command
        .arg("exec 3<&0; read _ <&3 & kill -9 $$")
        .stdin(Stdio::piped());
    assert_eq!(exit_code(command.spawn().expect("it starts")), Some(137));
}

#[test]
fn a_run_that_is_skipped_because_summer_time_has_started_warns() {
    const HOUR: Duration = Duration::from_secs(3600);
    let (host, now) = (Host::start(), SystemTime::now());
    // The period ends in half an hour, and summer time started two hours ago.
    let offset = DateTime::<Utc>::from(now + HOUR / 2).timestamp() % 86_400;
    let change = DateTime::<Utc>::from(now - 2 * HOUR);
    let (day, time) = (change.ordinal0(), change.format("%T"));
    let summer = format!("AAA0BBB,{day}/{time},{}", (day + 100) % 365);
    let job = format!("lock /job --every 1d --offset {offset}s -- echo executed");
    let run_in = |zone: &str| run(host.command(&job).env("TZ", zone), 0);
    assert_eq!(run_in(&summer), "executed\n");
    assert_eq!(run_in(&summer), "", "a second host is silent");

    let mut record = host.record();
    record["began"] = humantime::format_rfc3339(now - 23 * HOUR)
        .to_string()
        .into();
    run(host.command("set /job").arg(record.to_string()), 0);
    assert_eq!(
        run_in("AAA-1"),
        "",
        "a later invocation is silent without a clock change"
    );
    let warning = run_in(&summer);
    assert_names(
        &warning,
        &["--offset", record["period"].as_str().expect("a name")],
    );
    assert!(!warning.contains("executed"), "{warning}");
}
