//! `quorate lock` as cron runs it.

use std::borrow::BorrowMut;
use std::process::{Child, Command};
use std::time::{Duration, SystemTime};

use jiff::Timestamp;
use jiff::tz::Offset;
use serde_json::Value;
use tempfile::TempDir;

use crate::environment::isolated;
use crate::lone::Lone;
use crate::run::{assert_names, said, until};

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
}

#[track_caller]
pub(crate) fn run(command: &mut Command, code: i32) -> String {
    said(&command.output().expect("it starts"), code)
}

/// Waits for the exit without closing standard input.
pub(crate) fn exit_code(mut child: impl BorrowMut<Child>) -> Option<i32> {
    let child: &mut Child = child.borrow_mut();
    until("quorate exits", || {
        child.try_wait().is_ok_and(|it| it.is_some())
    });
    child.try_wait().expect("it has exited")?.code()
}

#[test]
fn a_run_that_is_skipped_because_summer_time_has_started_warns() {
    const HOUR: Duration = Duration::from_secs(3600);
    let (host, now) = (Host::start(), SystemTime::now());
    // The period ends in half an hour, and summer time started two hours ago.
    let timestamp = |time: SystemTime| Timestamp::try_from(time).expect("a valid time");
    let offset = timestamp(now + HOUR / 2).as_second() % 86_400;
    let change = Offset::UTC.to_datetime(timestamp(now - 2 * HOUR));
    let (day, time) = (change.day_of_year() - 1, change.strftime("%T"));
    let summer = format!("AAA0BBB,{day}/{time},{}", (day + 100) % 365);
    let job = format!("lock /job --every 1d --offset {offset}s -- echo executed");
    let run_in = |zone: &str| run(host.command(&job).env("TZ", zone), 0);
    assert_eq!(run_in(&summer), "executed\n");
    assert_eq!(run_in(&summer), "", "a second host is silent");

    let (record, history) = (host.record(), run(&mut host.command("get /job/periods"), 0));
    let mut history: Value = serde_json::from_str(&history).expect("JSON");
    history["entries"][0]["beganMs"] = timestamp(now - 23 * HOUR).as_millisecond().into();
    run(host.command("set /job/periods").arg(history.to_string()), 0);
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
