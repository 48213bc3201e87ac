//! Hosts of a released version and of this one run the same job of `quorate lock --every`, in a zone far from UTC.

use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use quorate_tests::environment::isolated;
use quorate_tests::process::run;
use quorate_tests::server::quorate_binary;
use serde_json::Value;

use super::released;
use crate::ensemble::scene::ensemble;

#[test]
#[ignore = "CI tier: needs a released binary"]
fn released_hosts_and_new_ones_run_a_period_once_whichever_has_started_the_job() {
    let (old, new) = (released(), quorate_binary().unwrap());
    let mut ensemble = ensemble(1);
    ensemble.start().unwrap();
    let quorate = |program: &Path, zone: &str, words: &str| {
        let mut command = isolated(program);
        command.env("QUORATE_SERVER", ensemble.connect_string());
        command.env("TZ", zone).args(words.split(' '));
        run(command, "", Duration::from_secs(60)).unwrap()
    };
    // The test must not span the start of an hour, at which some zone begins a new day.
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
    let seconds_left = 3600 - now.as_secs() % 3600;
    if seconds_left < 60 {
        std::thread::sleep(Duration::from_secs(seconds_left));
    }
    // Yesterday and tomorrow.
    for (zone, every) in [("AAA24", "1d"), ("AAA-24", "1d"), ("AAA24", "1month")] {
        let attempt = |program: &Path, job: &str, command: &str| {
            let words = format!("lock /{job}{zone}{every} --every {every} -- {command}");
            let done = quorate(program, zone, &words);
            (done.code, done.stdout.trim().to_owned())
        };
        let has_zone = |job: &str| {
            let record = quorate(&new, zone, &format!("get /{job}{zone}{every}")).stdout;
            serde_json::from_str::<Value>(&record).unwrap()["zone"] == zone
        };
        let (ran, skipped) = ((Some(0), "ran".to_owned()), (Some(0), String::new()));
        for (job, first, second) in [("old", &old, &new), ("new", &new, &old)] {
            assert_eq!(attempt(first, job, "echo ran"), ran, "{job} {zone} {every}");
            for host in [second, first] {
                assert_eq!(
                    attempt(host, job, "echo ran"),
                    skipped,
                    "{job} {zone} {every}"
                );
            }
            assert!(has_zone(job), "{job} {zone} {every}");
        }
        for (job, first, second) in [("by-new", &old, &new), ("by-old", &new, &old)] {
            assert_eq!(attempt(first, job, "false").0, Some(1));
            let retried = attempt(second, job, "printenv QUORATE_ATTEMPT");
            assert_eq!(retried, (Some(0), "2".to_owned()), "{job} {zone} {every}");
            for host in [first, second] {
                assert_eq!(
                    attempt(host, job, "echo ran"),
                    skipped,
                    "{job} {zone} {every}"
                );
            }
        }
    }
    // An earlier period must not make an old host repeat the current one.
    for (program, words, expected) in [
        (&new, "", "ran"),
        (&new, "--period 2020-01-01 ", "ran"),
        (&old, "", ""),
    ] {
        let done = quorate(
            program,
            "UTC",
            &format!("lock /backfill --every 1d {words}-- echo ran"),
        );
        assert_eq!((done.code, done.stdout.trim()), (Some(0), expected));
    }
}
