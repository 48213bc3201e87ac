//! One server's disk gets slow: every sync takes longer than an election. Or it fails before
//! the server serves anybody.

use std::thread;
use std::time::Duration;

use quorate_tests::client::Connection;

use crate::ensemble::scene::{ensemble, faults, one_or_other, ours};
use crate::ensemble::words::wait_for;

/// What a server ends with whose disk has failed.
const EXIT_STORAGE: i32 = 5;
/// Each sync takes two seconds, far more than any timer of an ensemble, and the disk stays like that.
const DELAY: &str = "delay_enter=2000000";
const SLOW: Duration = Duration::from_millis(4_500);

#[test]
#[ignore = "CI tier: needs strace"]
fn a_slow_disk_of_one_server_holds_nobody_up() {
    faults(ensemble(3), 2, |scene, number| {
        let server = one_or_other(scene, number);
        scene.disturb(&[server]);
        let mut tracer = scene.ensemble.spoil_syncs(server, DELAY).unwrap();
        // The other two are a majority with good disks.
        scene.load();
        thread::sleep(SLOW);
        scene.load();
        assert!(tracer.exit_status().is_none(), "{}", tracer.log_tail());
    });
}

#[test]
#[ignore = "CI tier: needs strace"]
fn srvr_reports_slow_writes_once_a_quorum_of_the_disks_is_slow() {
    let Some(mut ensemble) = ours(3) else {
        return;
    };
    ensemble.start().unwrap();
    let srvr = wait_for(&ensemble, 1, "srvr", |said| said.contains("Mode: "));
    assert!(!srvr.contains("Writes: slow"), "{srvr}");
    let _tracers = [2, 3].map(|id| ensemble.spoil_syncs(id, "delay_enter=600000").unwrap());
    wait_for(&ensemble, 1, "srvr", |said| {
        // A new session is a write.
        drop(Connection::open(ensemble.address(1), 10_000));
        said.ends_with("\nWrites: slow\n")
    });
}

/// It stands for election all the while, and its vote has to be on disk: only that tells it that it cannot
/// go on. Apache ZooKeeper looks on for ever: while it does, it writes nothing.
#[test]
#[ignore = "CI tier: needs strace"]
fn a_server_whose_disk_fails_while_it_looks_for_the_others_ends() {
    let Some(mut ensemble) = ours(3) else {
        return;
    };
    ensemble.start().unwrap();
    for id in 1..=3 {
        ensemble.kill(id);
    }
    ensemble.spawn(1).unwrap();
    // It has read its disk, and says that it serves nobody.
    wait_for(&ensemble, 1, "srvr", |said| said.contains("no quorum"));
    let _tracer = ensemble.spoil_syncs(1, "error=EIO").unwrap();
    let status = ensemble.wait_exit(1).unwrap();
    assert_eq!(status.code(), Some(EXIT_STORAGE), "{}", ensemble.log(1));
}
