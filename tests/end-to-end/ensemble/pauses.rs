//! SIGSTOP and SIGCONT: servers that stand still for longer than an election, and than the
//! sessions of some of their clients, and then go on as if no time had passed.

use std::thread;
use std::time::Duration;

use quorate_tests::scene::RESTLESS;

use crate::ensemble::scene::{ensemble, faults, one_or_other};

/// It is the fault itself that has to last.
const PAUSE: Duration = RESTLESS.saturating_add(Duration::from_millis(500));

#[test]
fn a_server_that_stands_still_holds_nobody_up_and_does_no_harm_when_it_goes_on() {
    faults(ensemble(3), 2, |scene, number| {
        let server = one_or_other(scene, number);
        scene.disturb(&[server]);
        scene.ensemble.freeze(server).unwrap();
        // The rest has a leader, if not the same, and serves.
        scene.load();
        thread::sleep(PAUSE);
        scene.load();
    });
}

/// Nobody is served meanwhile. For those who led and followed no time has passed.
#[test]
fn all_servers_stand_still_and_go_on() {
    faults(ensemble(3), 1, |scene, _| {
        let all = scene.ensemble.ids();
        scene.disturb(&all);
        for server in all {
            scene.ensemble.freeze(server).unwrap();
        }
        thread::sleep(PAUSE);
    });
}
