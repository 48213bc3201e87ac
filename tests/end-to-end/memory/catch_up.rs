//! A server in a memory cgroup that catches up with a full leader.

use quorate_tests::client::exists;

use super::contained::{Contained, LIMIT_BYTES, batch_len, flood, store};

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
