//! Zones and leader priorities, and what `health`, `status` and the metrics report about disks and links.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread;

use quorate_tests::client::{Connection, PERSISTENT, create, set_data};
use quorate_tests::ensemble::{Ensemble, PATIENCE};
use quorate_tests::environment::isolated;
use quorate_tests::http;
use quorate_tests::process::run;
use quorate_tests::server::quorate_binary;
use quorate_tests::this_test::until;
use serde_json::{Value, json};

use crate::ensemble::health::{admin_address, with_admin_ports};

/// Waits until the JSON output of `quorate VERB` is as expected.
fn until_reported(ensemble: &Ensemble, verb: &str, is_expected: impl Fn(&Value) -> bool) -> Value {
    until_reported_by(&ensemble.connect_string(), verb, is_expected)
}

/// Like [`until_reported`], with only `servers` on the command line.
fn until_reported_by(servers: &str, verb: &str, is_expected: impl Fn(&Value) -> bool) -> Value {
    until(|| {
        let mut command = isolated(quorate_binary().unwrap());
        command.args([verb, "-o", "json", "--server", servers]);
        let output = run(command, "", PATIENCE).unwrap().stdout;
        let report = serde_json::from_str(&output).ok();
        report.filter(&is_expected).ok_or(output)
    })
}

fn until_leader(ensemble: &Ensemble, id: u64) {
    until(|| match ensemble.role(id) {
        Some(role) if role == "leader" => Ok(()),
        role => Err(format!("server {id} is {role:?}")),
    });
}

fn until_done(ensemble: &Ensemble, id: u64, verb: &str, more: &[&str]) {
    until(|| {
        let done = ensemble.quorate(id, verb, more).unwrap();
        done.success.then_some(()).ok_or(done.stderr)
    });
}

/// Stops the writer also if the test fails.
struct Stop<'a>(&'a AtomicBool);

impl Drop for Stop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Relaxed);
    }
}

#[test]
fn leadership_returns_to_the_preferred_server_without_a_failed_write() {
    let Some(ensemble) = with_admin_ports(3) else {
        return;
    };
    let mut ensemble = ensemble
        .with("quorate.leaderPriority", "1:0,3:2")
        .with("syncLimit", "300");
    ensemble.start().unwrap();
    until_leader(&ensemble, 3);
    let mut client = until(|| Connection::open(ensemble.address(1), 60_000));
    assert_eq!(client.ask(&create("/n", b"", PERSISTENT)).code(), 0);
    let is_stopped = AtomicBool::new(false);
    thread::scope(|scope| {
        let _stop = Stop(&is_stopped);
        scope.spawn(|| {
            // The versions show a write that is lost or repeated.
            for version in (0..).take_while(|_| !is_stopped.load(Relaxed)) {
                assert_eq!(client.ask(&set_data("/n", b"", version)).code(), 0);
            }
        });
        until_done(&ensemble, 3, "drain", &[]);
        until_leader(&ensemble, 2);
        // The tie-breaker hands over at once, and has to pass over the drained server.
        until_done(&ensemble, 2, "move-leader", &["--to", "1"]);
        until_leader(&ensemble, 2);
        let preferred = |line: &&str| line.contains("quorate.leaderPriority");
        until(|| match ensemble.log(1).lines().rfind(preferred) {
            Some(last) if last.contains("to=2") => Ok(()),
            last => Err(format!("the last transfer is {last:?}")),
        });

        until_done(&ensemble, 3, "undrain", &[]);
        until_leader(&ensemble, 3);
        ensemble.kill(3);
        until_leader(&ensemble, 2);
        ensemble.spawn(3).unwrap();
        until_leader(&ensemble, 3);
    });
}

#[test]
fn health_reports_which_zones_may_be_lost_and_status_shows_the_delays() {
    let Some(ensemble) = with_admin_ports(3) else {
        return;
    };
    let mut ensemble = ensemble.with("quorate.zone", "1:east,2:east,3:west");
    ensemble.start().unwrap();
    let zones = |west| {
        json!([
            { "name": "east", "voters": [1, 2], "loss_is_survivable": false },
            { "name": "west", "voters": [3], "loss_is_survivable": west },
        ])
    };
    until_reported(&ensemble, "health", |it| {
        it["healthy"] == true && it["zones"] == zones(true)
    });
    until_reported(&ensemble, "status", |rows| {
        let (row, round_trips) = (&rows[2], &rows[2]["round_trips_ms"]);
        let figures = [&row["sync_ms"], &round_trips["1"], &round_trips["2"]];
        row["zone"] == "west" && figures.into_iter().all(Value::is_number)
    });
    let metrics = http::get(admin_address(&ensemble, 3), "/metrics").unwrap();
    let sample = "quorate_peer_round_trip_seconds{server=\"1\"";
    assert!(metrics.body.contains(sample), "{metrics:?}");

    ensemble.kill(1);
    until_reported(&ensemble, "health", |it| {
        it["may_fail"] == 0 && it["zones"] == zones(false)
    });
}

#[test]
fn status_reports_an_unknown_lag_for_a_member_that_the_leader_has_never_reached() {
    let Some(mut ensemble) = with_admin_ports(3) else {
        return;
    };
    // Without its client port, only the leader can report on a member.
    let lines = ensemble.member_lines(&ensemble.ids()).into_iter();
    let lines = Vec::from_iter(lines.map(|it| it.split(';').next().unwrap().to_owned()));
    for id in ensemble.ids() {
        ensemble.set_lines(id, Some([lines.clone(), ensemble.port_lines(id)].concat()));
    }
    ensemble.start().unwrap();
    for id in ensemble.ids() {
        ensemble.kill(id);
    }
    for id in [1, 2] {
        ensemble.spawn(id).unwrap();
    }
    let leader = ensemble.wait_for_leader(&[1, 2]).unwrap();
    let leader = ensemble.address(leader).to_string();
    let rows = until_reported_by(&leader, "status", |rows| {
        rows[0]["lag"].is_number() && rows[2]["role"] == "down"
    });
    assert_eq!([&rows[2]["zxid"], &rows[2]["lag"]], [&Value::Null; 2]);
}

#[test]
#[ignore = "CI tier: needs strace"]
fn health_does_not_count_a_voter_whose_disk_has_stalled() {
    let Some(mut ensemble) = with_admin_ports(3) else {
        return;
    };
    ensemble.start().unwrap();
    let id = ensemble.follower().unwrap();
    let stall = ensemble.spoil_syncs(id, "delay_enter=600000000").unwrap();
    let leader = ensemble.leader().unwrap();
    let _session = until(|| Connection::open(ensemble.address(leader), 60_000));
    let health = until_reported(&ensemble, "health", |it| {
        let mut findings = it["findings"].as_array().into_iter().flatten();
        findings.any(|it| {
            it["culprit"] == "disk" && it["servers"] == json!([id]) && it["is_fault"] == true
        })
    });
    assert_eq!(health["healthy"], false, "{health}");
    assert!(health["voters_up"].as_u64() < Some(3), "{health}");
    drop(stall);
    until_reported(&ensemble, "health", |it| it["healthy"] == true);
}
