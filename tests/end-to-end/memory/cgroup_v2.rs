//! A short life under cgroup v2, which also charges socket buffers and has `memory.high`.

use quorate_tests::client::{PERSISTENT, create, get_data};
use quorate_tests::this_test::{say, until};

use super::contained::{Contained, LIMIT_BYTES, UNLIMITED, flood};
use super::snapshots::delete_all;
use super::*;

#[test]
#[ignore = "release check: needs cgroup v2, which tests/support/on-cgroup-v2 provides"]
fn sockets_count_against_the_limit_and_memory_high_refuses_no_start() {
    let mut scene = Contained::start(&[LIMIT_BYTES], &[UNLIMITED]);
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

    // The kernel all but stops a process beyond `memory.high`, so the limit is raised once the server has reached it.
    // A server that took it for a hard limit would exit 6 MiB below it.
    scene.ensemble.kill(1);
    let high = anon / 2;
    scene.cgroups[0].set_high(high);
    scene.ensemble.spawn(1).unwrap();
    until(|| {
        scene.ensemble.check_running().unwrap();
        let bytes = scene.cgroups[0].charged_bytes("anon");
        (bytes > high - 5 * MIB).then_some(()).ok_or(bytes)
    });
    scene.cgroups[0].set_high(LIMIT_BYTES);
    scene.ensemble.wait_until_all_serve().unwrap();
    delete_all(&mut scene.session(1), "/data", 0..count);
    scene.until_metric(1, "quorate_memory_headroom_bytes", |bytes| bytes > 32 * MIB);
    scene.take_locks(1);
    scene.ensemble.check_running().unwrap();
}
