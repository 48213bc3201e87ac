//! Probes of servers that start, lose their majority, have a full disk or a slow one, and stop: what they say is what
//! an orchestrator acts on.

use std::net::SocketAddr;
use std::thread;
use std::time::Duration;

use quorate_tests::client::{Connection, PERSISTENT, create, set_data};
use quorate_tests::disk::SmallDisk;
use quorate_tests::ensemble::Ensemble;
use quorate_tests::http::{self, Answer};
use quorate_tests::process::Signal;
use quorate_tests::this_test::until;

use crate::ensemble::scene::ours;

/// Quorate's servers, each of which answers administrators at its own address.
pub(crate) fn with_admin_ports(servers: u64) -> Option<Ensemble> {
    let mut ensemble = ours(servers)?.with("admin.enableServer", "true");
    for id in ensemble.ids() {
        let ip = ensemble.address(id).ip().to_string();
        ensemble.launch(id).flags = vec!["--admin-address".to_owned(), ip];
    }
    Some(ensemble)
}

/// What a server says when it is asked whether it is ready.
pub(crate) fn readiness(ensemble: &Ensemble, id: u64) -> Answer {
    http::get(admin_address(ensemble, id), "/readyz").unwrap()
}

pub(crate) fn admin_address(ensemble: &Ensemble, id: u64) -> SocketAddr {
    (ensemble.address(id).ip(), 8080).into()
}

/// Waits until a server says so, and is alive all the time.
fn wait_for(ensemble: &Ensemble, id: u64, is_ready: bool, reason: &str) {
    let address = admin_address(ensemble, id);
    until(|| {
        let alive = http::get(address, "/livez").map_err(|error| error.to_string())?;
        assert_eq!(alive.status, 200, "a restart would cure nothing: {alive:?}");
        let ready = http::get(address, "/readyz").map_err(|error| error.to_string())?;
        match (ready.status == 200) == is_ready && ready.body.contains(reason) {
            true => Ok(()),
            false => Err(format!("{ready:?}")),
        }
    });
}

#[test]
fn probes_are_right_while_an_ensemble_starts_loses_its_majority_and_stops() {
    let Some(mut ensemble) = with_admin_ports(3) else {
        return;
    };
    ensemble.spawn(1).unwrap();
    wait_for(&ensemble, 1, false, "the server is starting");
    let leader = ensemble.start().unwrap();
    for id in ensemble.ids() {
        wait_for(&ensemble, id, true, "ok");
    }
    let as_keeper = http::get(admin_address(&ensemble, leader), "/ready").unwrap();
    let expected = r#"{"status":"ok","details":{"role":"leader","hasLeader":true}}"#;
    assert_eq!((as_keeper.status, &*as_keeper.body), (200, expected));
    // An election is no reason to send clients elsewhere.
    let others = ensemble.others(leader);
    ensemble.kill(leader);
    for _ in 0..50 {
        for id in &others {
            let ready = readiness(&ensemble, *id);
            assert_eq!(ready.status, 200, "{ready:?}");
        }
        thread::sleep(Duration::from_millis(20));
    }
    ensemble.kill(others[0]);
    wait_for(&ensemble, others[1], false, "no contact with a leader");
    ensemble.start().unwrap();
    wait_for(&ensemble, others[1], true, "ok");

    ensemble.signal(others[1], Signal::TERM).unwrap();
    let address = admin_address(&ensemble, others[1]);
    until(|| match http::get(address, "/readyz") {
        Ok(ready) if ready.status == 200 => Err("it stops, and is ready"),
        _ => Ok(()),
    });
    assert_eq!(ensemble.wait_exit(others[1]).unwrap().code(), Some(0));
}

#[test]
#[ignore = "CI tier: needs root, to mount a tmpfs"]
fn a_server_with_a_full_disk_is_alive_and_not_ready() {
    let Some(ensemble) = with_admin_ports(1) else {
        return;
    };
    let disk = SmallDisk::mount(64);
    let mut ensemble = ensemble.with("quorate.logSegmentBytes", "1048576");
    ensemble.unset("preAllocSize");
    let data = disk.folder().join("data");
    ensemble.set_data_dir(1, &data).unwrap();
    ensemble.start().unwrap();
    wait_for(&ensemble, 1, true, "ok");
    let mut client = Connection::open(ensemble.address(1), 10_000).unwrap();
    client.ask(&create("/filler", b"", PERSISTENT));
    disk.fill().unwrap();
    let filler = set_data("/filler", &[b'x'; 500 << 10], -1);
    until(|| match client.ask(&filler).code() {
        0 => Err("there is room"),
        _ => Ok(()),
    });
    wait_for(&ensemble, 1, false, "[-]space failed");
    disk.free().unwrap();
    wait_for(&ensemble, 1, true, "ok");
}

#[test]
#[ignore = "CI tier: needs strace"]
fn a_server_whose_disk_takes_long_is_alive_and_not_ready() {
    let Some(mut ensemble) = with_admin_ports(1) else {
        return;
    };
    ensemble.start().unwrap();
    let mut client = Connection::open(ensemble.address(1), 60_000).unwrap();
    let slow = ensemble.spoil_syncs(1, "delay_enter=20000000").unwrap();
    client.send(&create("/x", b"", PERSISTENT)).unwrap();
    wait_for(&ensemble, 1, false, "[-]disk failed");
    drop(slow);
    wait_for(&ensemble, 1, true, "ok");
}
