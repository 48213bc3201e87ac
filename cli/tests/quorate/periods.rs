//! The periods of `quorate lock --every`: their time zone, and how long an invocation waits.

use std::process::Stdio;

use jiff::{SignedDuration, Timestamp};

use crate::cron::{Host, exit_code, run};
use crate::run::{assert_names, said, until};

const PRINT_PERIOD: &str = "-- printenv QUORATE_PERIOD";

/// Returns a zone in which it is about noon of another day than in UTC, and that day.
fn distant_zone() -> (String, String) {
    let now = Timestamp::now();
    let hour = now.as_second() / 3600 % 24;
    let east = if hour > 12 { 36 - hour } else { -11 - hour };
    let day = (now + SignedDuration::from_hours(east)).strftime("%F");
    (format!("AAA{}", -east), day.to_string())
}

#[test]
fn a_new_job_counts_days_in_the_zone_of_cron_and_every_host_follows_it() {
    let (host, (zone, day)) = (Host::start(), distant_zone());
    let job = |words: &str| host.command(&format!("lock /job --every 1d {words}"));
    run(job("-- false").env("CRON_TZ", &zone).env("TZ", "UTC"), 1);
    assert_eq!(host.record()["zone"], zone);
    assert_eq!(run(job(PRINT_PERIOD).env("TZ", "UTC"), 0).trim(), day);
    for other in [&zone, "UTC", "Pacific/Kiritimati", "Pacific/Pago_Pago"] {
        assert_eq!(run(job(PRINT_PERIOD).env("TZ", other), 0), "", "{other}");
    }
}

#[test]
fn a_new_monthly_job_counts_calendar_months_without_a_warning() {
    let (host, (zone, day)) = (Host::start(), distant_zone());
    let mut job = host.command(&format!("lock /job --every 1month {PRINT_PERIOD}"));
    assert_eq!(run(job.env("TZ", zone), 0).trim(), &day[..7]);
    assert_eq!(run(&mut job, 0), "");
}

#[test]
fn a_host_without_tzdata_knows_the_named_zones() {
    let (host, empty) = (Host::start(), tempfile::tempdir().expect("a directory"));
    // One file makes this the host's database.
    std::fs::write(empty.path().join("Nowhere"), "TZif").expect("a file");
    let mut job = host.command("lock /job --every 1d -- true");
    run(job.env("TZ", "Asia/Tokyo").env("TZDIR", empty.path()), 0);
    assert_eq!(host.record()["zone"], "Asia/Tokyo");
}

#[test]
fn a_job_that_begins_with_an_offset_is_in_utc_unless_it_names_a_zone() {
    let (host, (zone, day)) = (Host::start(), distant_zone());
    for words in ["--offset 0s -- false", "-- false"] {
        let mut job = host.command(&format!("lock /job --every 1d {words}"));
        run(job.env("TZ", &zone), 1);
        let record = host.record();
        assert_eq!(record["zone"], "UTC");
        assert_ne!(record["period"], day);
    }
    let named = format!("lock /named --every 1d --offset 1h --zone {zone} {PRINT_PERIOD}");
    assert_eq!(run(&mut host.command(&named), 0).trim(), day);
    for words in ["1d --zone Mars/Olympus", "1h --zone UTC"] {
        let refused = run(
            &mut host.command(&format!("lock /job --every {words} -- true")),
            125,
        );
        assert_names(&refused, &["--zone"]);
    }
}

#[test]
fn a_waiter_ends_with_its_period_and_names_it() {
    let host = Host::start();
    let mut slow = host.command("lock /job --every 2s --session-timeout 600s -- cat");
    let mut slow = slow.stdin(Stdio::piped()).spawn().expect("it starts");
    until("the slow run has begun", || {
        let record = host.command("get /job").output().expect("it starts");
        String::from_utf8_lossy(&record.stdout).contains("running")
    });
    for wait in ["", "--wait 1h "] {
        let mut waiter = host.command(&format!("lock /job --every 2s {wait}-- echo executed"));
        let mut waiter = waiter
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .expect("it starts");
        until("the waiter ends", || {
            waiter.try_wait().is_ok_and(|it| it.is_some())
        });
        let output = said(&waiter.wait_with_output().expect("it has exited"), 124);
        let century = Timestamp::now().strftime("period %C");
        assert_names(&output, &["/job", &century.to_string()]);
        assert!(!output.contains("executed"), "{output}");
    }
    drop(slow.stdin.take());
    assert_eq!(exit_code(slow), Some(0));
}

#[test]
fn the_first_connection_waits_as_long_as_the_period_or_the_wait_unless_there_is_a_timeout() {
    let mut host = Host::start();
    host.server.stop();
    let start = |words: &str| {
        let mut command = host.command(&format!("lock {words} -- echo executed"));
        command.stdout(Stdio::piped()).stderr(Stdio::piped());
        command.spawn().expect("it starts")
    };
    let job = "/job --every 36500d";
    let waiting = [job, job, "/lock --wait 1h"].map(start);
    let short = start("/short --every 1s --wait 1h");
    // This outlasts the default timeout.
    assert_eq!(exit_code(start(&format!("{job} --timeout 12s"))), Some(125));
    assert_eq!(exit_code(short), Some(125));
    host.server.start();
    let output = waiting.map(|it| said(&it.wait_with_output().expect("it exits"), 0));
    assert_eq!(output[..2].concat(), "executed\n");
    assert_eq!(output[2], "executed\n");
}
