//! The outcomes of `quorate lock --every`: earlier periods, missing commands, signals and outages.

use std::io::{BufRead as _, BufReader};
use std::process::{Child, Stdio};

use jiff::{SignedDuration, Timestamp};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;

use crate::cron::{Host, exit_code, run};
use crate::run::assert_names;

/// Returns the options of a daily job whose day began twelve hours ago, and the names of that day and the five before it.
fn daily() -> (String, [String; 6]) {
    let start = Timestamp::now() - SignedDuration::from_hours(12);
    let days = [0, 1, 2, 3, 4, 5].map(|it| {
        (start - SignedDuration::from_hours(24 * it))
            .strftime("%F")
            .to_string()
    });
    (
        format!(
            "lock /job --every 1d --offset {}s",
            start.as_second() % 86_400
        ),
        days,
    )
}

impl Host {
    /// Stores the record of a run by release 0.6.
    fn record_old_run(&self, period: &str) {
        let record = json!({
            "recipe": "periodic-job", "period": period, "state": "done", "attempt": 1, "identity": "old", "token": 1,
            "began": "2026-01-01T00:00:00.000Z",
        });
        run(self.command("create /job").arg(record.to_string()), 0);
    }

    /// Starts a job that runs `prologue`, and then waits for the end of its input.
    fn start_job(&self, words: &str, prologue: &str) -> Child {
        let mut command = self.command(&format!("{words} -- sh -c"));
        command.arg(format!(
            "{prologue}; echo $QUORATE_LEASE_MS; read _; exit 0"
        ));
        let command = command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        let (mut child, mut line) = (command.spawn().expect("it starts"), String::new());
        BufReader::new(child.stdout.as_mut().expect("it is piped"))
            .read_line(&mut line)
            .expect("a line");
        assert_eq!(line, "40000\n");
        child
    }
}

/// Returns the periods that the command has printed.
fn periods(output: &str) -> Vec<&str> {
    output
        .lines()
        .filter_map(|it| it.strip_prefix("ran "))
        .collect()
}

#[test]
fn missed_days_are_reported_and_run_by_name_or_by_catching_up() {
    let (host, (job, days)) = (Host::start(), daily());
    host.record_old_run(&days[4]);
    let invoke = |words: &str, failing: &str, code| {
        let mut command = host.command(&format!("{job} {words}-- sh -c"));
        run(
            command.arg(format!(
                "echo ran $QUORATE_PERIOD; [ $QUORATE_PERIOD != '{failing}' ] || exit 4"
            )),
            code,
        )
    };
    let today = invoke("", "", 0);
    assert_eq!(periods(&today), [&days[0]]);
    assert_names(&today, &[&days[3], &days[1]]);
    let second = format!("--period {} ", days[2]);
    assert_eq!(periods(&invoke(&second, "", 0)), [&days[2]]);
    assert!(periods(&invoke(&second, "", 0)).is_empty());
    assert_eq!(
        periods(&invoke("--catch-up ", &days[3], 4)),
        [&days[3], &days[1]]
    );
    assert_eq!(periods(&invoke("--catch-up ", "", 0)), [&days[3]]);
    assert_eq!(invoke("--catch-up ", "", 0), "");
    assert_eq!(host.record()["period"], days[0]);

    let unknown = format!("--period {} ", days[5]);
    assert_names(&invoke(&unknown, "", 125), &[&days[5], "--force"]);
    for expected in [&days[5..], &[]] {
        assert_eq!(
            periods(&invoke(&format!("{unknown}--force "), "", 0)),
            expected
        );
    }
    invoke("--period 20991231 --force ", "", 125);
    assert_names(
        &invoke("--period yesterday ", "", 125),
        &["yesterday", &days[0]],
    );
}

#[test]
fn a_job_that_the_last_release_counted_in_average_months_keeps_them() {
    const MONTH_SECONDS: i64 = 2_630_016;
    let (host, start) = (
        Host::start(),
        Timestamp::now().as_second() - MONTH_SECONDS / 2,
    );
    host.record_old_run(&Timestamp::from_second(start).expect("a time").to_string());
    let job = format!(
        "lock /job --every 1month --offset {}s -- echo ran it",
        start % MONTH_SECONDS
    );
    for _ in 0..2 {
        let output = run(&mut host.command(&job), 0);
        assert!(periods(&output).is_empty(), "{output}");
        assert_names(&output, &["--zone"]);
    }
}

#[test]
fn a_missing_command_is_a_failed_attempt() {
    let (host, (job, _)) = (Host::start(), daily());
    run(&mut host.command(&format!("{job} -- no-such-command")), 127);
    let record = host.record();
    assert_eq!(
        (&record["state"], &record["attempt"]),
        (&json!("failed"), &json!(1))
    );
}

#[test]
fn a_command_that_ignores_a_shutdown_completes_its_period_and_one_that_obeys_does_not() {
    let (host, (job, _)) = (Host::start(), daily());
    for (trap, code, state) in [("'exit 0'", 123, "stopped"), ("''", 0, "done")] {
        let mut child = host.start_job(&job, &format!("trap {trap} TERM; trap 'exit 0' USR1"));
        let pid = Pid::from_child(&child);
        kill_process(pid, Signal::TERM).expect("it runs");
        if trap == "''" {
            // Signals are forwarded in order, once the first has been taken.
            crate::run::until("the signal is delivered", || !is_pending(pid));
            kill_process(pid, Signal::USR1).expect("it runs");
        }
        assert_eq!(exit_code(&mut child), Some(code));
        assert_eq!(host.record()["state"], state);
    }
}

fn is_pending(process: Pid) -> bool {
    let status = std::fs::read_to_string(format!("/proc/{}/status", process.as_raw_nonzero()))
        .expect("it runs");
    !status.contains("ShdPnd:\t0000000000000000")
}

#[test]
fn a_command_that_finishes_during_an_outage_is_recorded_when_the_server_returns() {
    let (mut host, (job, _)) = (Host::start(), daily());
    let mut child = host.start_job(&job, "true");
    host.server.stop();
    drop(child.stdin.take());
    // It reports that it is waiting.
    let mut errors = BufReader::new(child.stderr.take().expect("it is piped")).lines();
    assert_names(&errors.next().expect("a line").expect("UTF-8"), &["/job"]);
    host.server.start();
    assert_eq!(exit_code(child), Some(0));
    assert_eq!(
        run(&mut host.command(&format!("{job} -- echo again")), 0),
        ""
    );
}
