//! The memory of scattered deletes is reused for values of other sizes.

use quorate_tests::this_test::until;

use super::contained::{
    CAPACITY_BYTES, Contained, LIMIT_BYTES, REFUSED, UNLIMITED, batch_len, flood, store,
};
use super::snapshots::delete_all;
use super::*;

/// The headroom that deletes must restore: half of the limit, less the reserve. A server that uses no more than half of its
/// limit does not defragment until writes need the memory.
const RESTORED_BYTES: usize = LIMIT_BYTES / 2 - LIMIT_BYTES / 5;
/// More than fits beside the gaps that a server may keep.
const REFILLED_BYTES: usize = 100 * MIB;

/// Fills server 1 until it refuses a write beyond [`REFILLED_BYTES`]. Returns how many znodes were created.
fn refill(session: &mut Connection, parent: &str, value_bytes: usize) -> usize {
    let mut count = flood(session, parent, value_bytes);
    assert!(count * value_bytes > LIMIT_BYTES / 4, "{parent}: {count}");
    // Writes can outrun the defragmentation.
    until(|| {
        loop {
            match store(session, parent, count, value_bytes) {
                0 => count += batch_len(value_bytes),
                REFUSED if count * value_bytes > REFILLED_BYTES => return Ok(count),
                code => return Err(format!("{parent}: error {code} after {count} znodes")),
            }
        }
    })
}

/// Keeps one znode in eight, which leaves every page with a survivor.
fn delete_scattered(session: &mut Connection, parent: &str, count: usize) {
    delete_all(session, parent, (0..count).filter(|n| n % 8 != 0));
}

fn until_headroom_is_restored(scene: &Contained) {
    scene.until_metric(1, "quorate_memory_headroom_bytes", |bytes| {
        bytes >= RESTORED_BYTES
    });
}

#[test]
#[ignore = "CI tier: needs a memory cgroup"]
fn scattered_deletes_make_room_for_values_of_other_sizes_also_after_a_restart() {
    let mut scene = Contained::start(&[LIMIT_BYTES], &[UNLIMITED]);
    let mut session = scene.session(1);
    for (parent, value_bytes) in [("/a", 2_000), ("/b", 7_000), ("/c", 60_000)] {
        let count = refill(&mut session, parent, value_bytes);
        scene.take_locks(1);
        delete_scattered(&mut session, parent, count);
        if parent == "/b" {
            scene.restart(1);
            session = scene.session(1);
        }
        until_headroom_is_restored(&scene);
    }
    refill(&mut session, "/d", 20_000);
}

#[test]
#[ignore = "CI tier: needs a memory cgroup"]
fn gaps_just_below_half_of_the_limit_are_reclaimed_when_writes_need_them() {
    // A snapshot's buffers would take the server beyond half of its limit.
    let scene = Contained::start(&[LIMIT_BYTES], &[UNLIMITED, ("snapSizeLimitInKb", "0")]);
    let (mut session, pid) = (scene.session(1), scene.ensemble.pid(1).unwrap());
    let mut count = 0;
    while memory_of(pid, "RssAnon") < LIMIT_BYTES / 2 - MIB {
        assert_eq!(store(&mut session, "/small", count, 7_000), 0);
        count += batch_len(7_000);
    }
    delete_scattered(&mut session, "/small", count);
    until_headroom_is_restored(&scene);
    refill(&mut session, "/large", 60_000);
}

#[test]
#[ignore = "CI tier: needs a memory cgroup"]
fn no_write_is_refused_below_the_capacity_while_the_sizes_of_values_change() {
    let scene = Contained::start(&[LIMIT_BYTES], &[]);
    let mut session = scene.session(1);
    for value_bytes in [2_000, 7_000, 60_000, 82_000, 20_000] {
        let parent = format!("/{value_bytes}-");
        let count = flood(&mut session, &parent, value_bytes);
        let stored = scene.metric(1, "quorate_stored_bytes");
        assert!(stored >= CAPACITY_BYTES, "{value_bytes}: {stored}");
        delete_scattered(&mut session, &parent, count);
    }
}
