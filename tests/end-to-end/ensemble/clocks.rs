//! One server's wall clock jumps. Sessions use a monotonic clock, so none expires early or late,
//! and no client loses its connection.

use std::io::Write;
use std::net::TcpStream;
use std::thread;
use std::time::{Duration, Instant};

use quorate_protocol::Request;
use quorate_tests::client::{Connection, EPHEMERAL, PERSISTENT, create, exists, set_data};
use quorate_tests::ensemble::PATIENCE;
use quorate_tests::environment::isolated;
use quorate_tests::process::succeed;
use quorate_tests::scene::Scene;
use quorate_tests::shim::{self, WallClock};
use quorate_tests::this_test::until;
use quorate_tests::transcript::now_ms;

use crate::ensemble::scene::{faults, ours};

const HOUR_MS: i64 = 3_600_000;
/// How long after a jump its effect may be observed.
const SOON_MS: i64 = 60_000;
/// The timeout of the session that expires.
const TIMEOUT_MS: i32 = 1_000;
const TIMEOUT: Duration = Duration::from_millis(1_000);
const SILENT: &str = "/silent";
/// A znode whose `mtime` shows the leader's time.
const CLOCK: &str = "/clock";

/// Returns the timestamp prefix of a log line written `ahead_ms` from now.
fn log_time(ahead_ms: i64) -> String {
    let time = format!("@{}", (now_ms().cast_signed() + ahead_ms) / 1_000);
    let date = succeed(isolated("date").args(["--utc", "--date", &time, "+%FT%T"]));
    date.unwrap().stdout.trim().to_owned()
}

/// Waits until the server logs the shifted time. Without that, the test would prove nothing.
fn sees_in_its_log(scene: &Scene, server: u64, ahead_ms: i64) {
    let times = log_time(ahead_ms)..log_time(ahead_ms + SOON_MS);
    until(|| {
        // An invalid frame makes the server log that it closed the connection.
        let mut nonsense = TcpStream::connect(scene.ensemble.address(server)).unwrap();
        nonsense.write_all(&[0x7f; 8]).unwrap();
        let log = scene.ensemble.log(server);
        let mut begins = log.lines().filter_map(|line| line.get(..19));
        let is_there = begins.any(|time| times.contains(&time.to_owned()));
        is_there
            .then_some(())
            .ok_or(format!("{times:?} is not in\n{log}"))
    });
}

/// Checks a write's timestamp. It comes from the leader, which may change on a busy machine.
fn sees_in_a_write(scene: &mut Scene, server: u64, ahead_ms: i64) {
    let address = scene.ensemble.address(server);
    let mut client = Connection::open(address, 20_000).unwrap();
    // The znode already exists on later calls.
    client.ask(&create(CLOCK, b"", PERSISTENT));
    until(|| {
        let expected_ms = if scene.leader() == server {
            ahead_ms
        } else {
            0
        };
        let reply = client.ask(&set_data(CLOCK, b"", -1));
        let off_ms = reply.stat().unwrap().mtime - now_ms().cast_signed() - expected_ms;
        match off_ms.abs() < SOON_MS {
            true => Ok(()),
            false => Err(format!(
                "the jump by {ahead_ms} ms did not happen: {off_ms}"
            )),
        }
    });
}

/// Checks that an abandoned session expires, and not early. The deadline is far shorter than a
/// jump.
fn expires_in_time(scene: &mut Scene, ahead_ms: i64) {
    let follower = scene.follower();
    let address = scene.ensemble.address(follower);
    let mut watcher = Connection::open(address, 20_000).unwrap();
    let mut silent = Connection::open(address, TIMEOUT_MS).unwrap();
    let begun = Instant::now();
    let made = silent.ask(&create(SILENT, b"", EPHEMERAL));
    assert_eq!(made.code(), 0);
    drop(silent);
    while watcher.ask(&exists(SILENT, false)).code() == 0 {
        assert!(begun.elapsed() < PATIENCE, "{ahead_ms}: it never expires");
        thread::sleep(Duration::from_millis(10));
    }
    let took = begun.elapsed();
    // Servers count in whole milliseconds.
    let early = TIMEOUT - Duration::from_millis(1);
    assert!(took >= early, "{ahead_ms}: expired after {took:?}");
    watcher.ask(&Request::CloseSession);
}

fn jump(choose: impl Fn(&mut Scene) -> u64) {
    let Some(mut ensemble) = ours(3) else { return };
    let library = shim::build(&ensemble.folder(1)).unwrap();
    // Shim every server, because the leader is not known yet.
    let clocks = [1, 2, 3].map(|id| {
        let clock = WallClock::new(&ensemble.folder(id).join("clock")).unwrap();
        ensemble.launch(id).variables = clock.variables(&library);
        clock
    });
    faults(ensemble, 1, |scene, _| {
        let server = choose(scene);
        let clock = &clocks[usize::try_from(server).unwrap() - 1];
        for ahead_ms in [HOUR_MS, -HOUR_MS, 0] {
            scene.load();
            clock.set_ahead_ms(ahead_ms).unwrap();
            sees_in_its_log(scene, server, ahead_ms);
            sees_in_a_write(scene, server, ahead_ms);
            scene.load();
            expires_in_time(scene, ahead_ms);
        }
    });
}

#[test]
fn leader_clock_jump_does_not_affect_session_expiry() {
    jump(Scene::leader);
}

#[test]
fn follower_clock_jump_does_not_affect_session_expiry() {
    jump(Scene::follower);
}
