//! A short life under cgroup v2, which also charges socket buffers and has `memory.high`.

use quorate_tests::client::{PERSISTENT, create, get_data};
use quorate_tests::this_test::{say, until};

use super::contained::{Contained, LIMIT_BYTES, flood};
use super::snapshots::delete_all;
use super::*;

#[test]
#[ignore = "release check: needs cgroup v2, which tests/support/on-cgroup-v2 provides"]
fn sockets_count_against_the_limit_and_memory_high_refuses_no_start() {
    let mut scene = Contained::start(&[LIMIT_BYTES], &[]);
    let mut session = scene.session(1);
    session.ask(&create("/large", &vec![1; 500_000], PERSISTENT));
    // They never read, so their responses stay in the server's socket buffers.
    let mut readers = Vec::new();
    until(|| {
        let mut reader = scene.session(1);
        reader
            .send_all(&vec![get_data("/large", false); 8])
            .unwrap();
        readers.push(reader);
        let bytes = scene.cgroups[0].charged_bytes("sock");
        (bytes > LIMIT_BYTES / 4).then_some(()).ok_or(bytes)
    });
    let count = flood(&mut session, "/data", 100_000);
    let [anon, sock] = ["anon", "sock"].map(|field| scene.cgroups[0].charged_bytes(field));
    say(&format!("full with {anon} bytes, and {sock} in sockets"));
    assert!(anon + sock < LIMIT_BYTES / 10 * 9);
    scene.take_locks(1);
    drop(readers);

    // Too close to the data for a server that took it for a hard limit.
    let used = scene.cgroups[0].charged_bytes("anon");
    scene.ensemble.kill(1);
    scene.cgroups[0].set_high(count * 100_000 + 8 * MIB);
    say(&format!(
        "restarting with {} of {used} bytes",
        count * 100_000 + 8 * MIB
    ));
    scene.restart(1);
    delete_all(&mut scene.session(1), "/data", 0..count);
    scene.until_metric(1, "quorate_memory_headroom_bytes", |bytes| bytes > 32 * MIB);
    scene.take_locks(1);
    scene.ensemble.check_running().unwrap();
}
