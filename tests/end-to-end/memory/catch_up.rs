//! Servers in memory cgroups that catch up with a leader whose data barely fits, or does not.

use quorate_tests::client::{exists, set_data};

use super::MIB;
use super::contained::{BATCH_BYTES, Contained, LIMIT_BYTES, batch_len, flood, store};
use crate::ensemble::scene::wait_for_line;

#[test]
#[ignore = "CI tier: needs a memory cgroup"]
fn a_follower_installs_the_snapshot_of_a_full_leader_within_the_same_limit() {
    let mut scene = Contained::start(&[LIMIT_BYTES / 2; 3], &[("snapCount", "1000")]);
    let mut session = scene.session(1);
    for batch in 0..50 {
        assert_eq!(
            store(&mut session, "/old", batch * batch_len(9_000), 9_000),
            0
        );
    }
    scene.take_locks(3);
    assert!(scene.ensemble.stop(3).unwrap().success());
    scene.ensemble.wait_for_leader(&[1, 2]).unwrap();
    let count = flood(&mut scene.session(1), "/new", 9_000);
    scene.outrun_log();
    scene.ensemble.spawn(3).unwrap();
    scene.take_locks(3);
    let last = exists(&format!("/new{}", count - 1), false);
    assert_eq!(scene.session(3).ask(&last).code(), 0);
    scene.ensemble.check_running().unwrap();
}

#[test]
#[ignore = "CI tier: needs a memory cgroup"]
fn a_server_with_a_backlog_beyond_its_limit_leads_until_a_peer_has_caught_up() {
    let limits = [2 * LIMIT_BYTES, 2 * LIMIT_BYTES, LIMIT_BYTES * 3 / 8];
    let mut scene = Contained::start(&limits, &[("snapSizeLimitInKb", "0")]);
    assert!(scene.ensemble.stop(3).unwrap().success());
    scene.ensemble.wait_for_leader(&[1, 2]).unwrap();
    let mut session = scene.session(1);
    for batch in 0..350 {
        let first = batch * batch_len(90_000);
        assert_eq!(store(&mut session, "/data", first, 90_000), 0);
    }
    scene.ensemble.spawn(3).unwrap();
    wait_for_line(&scene.ensemble, 3, &["stopped applying"]);

    // Only the small server then has the last writes of the leader.
    scene.ensemble.kill(2);
    scene.take_locks(1);
    scene.ensemble.kill(1);
    scene.ensemble.spawn(2).unwrap();
    scene.take_locks(2);
    scene.cgroups[2].set_limit(2 * LIMIT_BYTES);
    scene.take_locks(3);
    scene.ensemble.check_running().unwrap();
}

/// Fills the peers of a server with `limit` until that stops applying, and then sends it batches of all sizes.
fn with_stopped_server(limit: usize) -> Contained {
    let mut scene = Contained::start(&[2 * LIMIT_BYTES, 2 * LIMIT_BYTES, limit], &[]);
    let mut session = scene.session(1);
    for batch in 0..limit / BATCH_BYTES * 9 / 8 {
        let first = batch * batch_len(90_000);
        assert_eq!(store(&mut session, "/data", first, 90_000), 0);
    }
    wait_for_line(&scene.ensemble, 3, &["stopped applying"]);
    let value = vec![1; 200_000];
    let sizes = [10, 200_000, 10, 9_000, 500, 60_000, 2_100].iter().cycle();
    for round in 0..100 {
        let writes = sizes.clone().skip(round).take(20 + round % 41);
        let writes = Vec::from_iter(writes.map(|size| set_data("/data0", &value[..*size], -1)));
        assert!(
            session
                .ask_all(&writes)
                .iter()
                .all(|reply| reply.code() == 0)
        );
    }
    scene.ensemble.check_running().unwrap();
    scene
}

#[test]
#[ignore = "CI tier: needs a memory cgroup"]
fn a_server_that_has_stopped_applying_stores_batches_of_all_sizes_within_its_limit() {
    with_stopped_server(LIMIT_BYTES * 3 / 8);
}

#[test]
#[ignore = "CI tier: needs a memory cgroup"]
fn a_server_that_has_stopped_applying_sends_its_log_to_a_peer_within_its_limit() {
    let mut scene = with_stopped_server(200 * MIB);
    scene.ensemble.kill(2);
    scene.take_locks(1);
    let mut session = scene.session(1);
    for size in (1..200).map(|n| n * 997) {
        let write = set_data("/data0", &vec![1; size], -1);
        assert_eq!(session.ask(&write).code(), 0);
    }
    scene.ensemble.kill(1);
    scene.ensemble.spawn(2).unwrap();
    scene.take_locks(2);
    scene.ensemble.check_running().unwrap();
}
