//! Full servers recover by deletes alone, whatever they held before.

use std::ops::Range;

use quorate_tests::client::{PERSISTENT, create, create_record, delete_record, exists, set_record};
use quorate_tests::this_test::{assert_has, until};

use super::contained::{
    BATCH_BYTES, Contained, LIMIT_BYTES, REFUSED, batch_len, commit, flood, store,
};
use super::snapshots::{delete_all, snapshots_of};
use super::*;
use crate::ensemble::scene::wait_for_line;

const VALUE_BYTES: usize = 90_000;
const SMALL_LIMIT_BYTES: usize = LIMIT_BYTES * 3 / 8;

/// Returns the numbers of the znodes.
fn store_mib(session: &mut Connection, mib: usize) -> Range<usize> {
    let (batches, len) = (mib * MIB / BATCH_BYTES, batch_len(VALUE_BYTES));
    for batch in 0..batches {
        assert_eq!(store(session, "/data", batch * len, VALUE_BYTES), 0);
    }
    0..batches * len
}

/// Server 3 must serve the present data, and make a quorum with server 2.
fn check_recovered(scene: &mut Contained) {
    scene.take_locks(3);
    scene.ensemble.check_running().unwrap();
    scene.ensemble.kill(1);
    scene.take_locks(3);
    assert_ne!(scene.session(3).ask(&exists("/data0", false)).code(), 0);
    scene.ensemble.spawn(1).unwrap();
    scene.restart(3);
    scene.take_locks(3);
}

#[test]
#[ignore = "CI tier: needs a memory cgroup"]
fn a_server_that_has_stopped_applying_resumes_after_deletes_through_its_peers() {
    let mut scene = Contained::start(&[LIMIT_BYTES, LIMIT_BYTES, SMALL_LIMIT_BYTES], &[]);
    for restarts in [false, true] {
        let mut session = scene.session(1);
        let numbers = store_mib(&mut session, 100);
        until(|| match scene.ensemble.word(3, "srvr") {
            Ok(report) if report.contains("memory limit") => Ok(()),
            other => Err(format!("{other:?}")),
        });
        if restarts {
            scene.ensemble.kill(3);
        }
        delete_all(&mut session, "/data", numbers);
        if restarts {
            scene.ensemble.spawn(3).unwrap();
        }
        scene.take_locks(3);
    }
    check_recovered(&mut scene);
}

#[test]
#[ignore = "CI tier: needs a memory cgroup"]
fn a_server_that_received_too_large_a_snapshot_restarts_and_resumes_after_deletes() {
    let limits = [LIMIT_BYTES, LIMIT_BYTES, SMALL_LIMIT_BYTES];
    let mut scene = Contained::start(&limits, &[("snapCount", "1000")]);
    // Its peers have heard of its capacity by the time that it serves.
    scene.take_locks(3);
    assert!(scene.ensemble.stop(3).unwrap().success());
    scene.ensemble.wait_for_leader(&[1, 2]).unwrap();
    let mut session = scene.session(1);
    let numbers = store_mib(&mut session, 100);
    scene.outrun_log();
    scene.ensemble.spawn(3).unwrap();
    wait_for_line(&scene.ensemble, 3, &["leader's snapshot", "96 MiB"]);
    scene.ensemble.kill(3);
    scene.ensemble.spawn(3).unwrap();
    until(|| match scene.ensemble.word(3, "srvr") {
        Ok(report) if report.contains("memory limit") => Ok(()),
        other => Err(format!("{other:?}")),
    });
    delete_all(&mut session, "/data", numbers);
    check_recovered(&mut scene);
}

#[test]
#[ignore = "CI tier: needs a memory cgroup"]
fn a_silent_small_server_does_not_count_as_having_room() {
    let limits = [LIMIT_BYTES * 2, LIMIT_BYTES / 2, LIMIT_BYTES / 2];
    let mut scene = Contained::start(&limits, &[]);
    assert!(scene.ensemble.stop(3).unwrap().success());
    for (parent, has_heard_of_it) in [("/a", true), ("/b", false)] {
        if !has_heard_of_it {
            scene.ensemble.kill(1);
            scene.ensemble.spawn(1).unwrap();
        }
        scene.take_locks(1);
        // The headroom is shared with a quorum once the peer has reported.
        scene.until_metric(1, "quorate_memory_headroom_bytes", |bytes| {
            bytes < LIMIT_BYTES / 2
        });
        flood(&mut scene.session(1), parent, VALUE_BYTES);
        scene.take_locks(2);
    }
    scene.ensemble.check_running().unwrap();
}

#[test]
#[ignore = "CI tier: needs a memory cgroup"]
fn after_deletes_a_server_restarts_within_a_lower_limit_and_keeps_its_history() {
    let mut scene = Contained::start(&[LIMIT_BYTES], &[]);
    let (mut session, first) = (scene.session(1), snapshots_of(&scene.ensemble, 1).pop());
    let numbers = store_mib(&mut session, 120);
    let newest = || snapshots_of(&scene.ensemble, 1).pop();
    let until_newer = |before| until(|| (newest() > before).then_some(()).ok_or("no snapshot"));
    until_newer(first);
    let history = snapshots_of(&scene.ensemble, 1);
    // More extra snapshots than a server retains.
    let mut deleted = 0;
    for percent in [30, 55, 80, 100] {
        let (before, end) = (newest(), numbers.end * percent / 100);
        delete_all(&mut session, "/data", deleted..end);
        deleted = end;
        until_newer(before);
    }
    scene.ensemble.kill(1);
    assert!(snapshots_of(&scene.ensemble, 1).starts_with(&history));
    scene.cgroups[0].set_limit(LIMIT_BYTES / 4);
    scene.restart(1);
    scene.take_locks(1);
}

#[test]
#[ignore = "CI tier: needs a memory cgroup"]
fn a_full_server_accepts_the_writes_that_precede_deletes_and_compactions() {
    let scene = Contained::start(&[LIMIT_BYTES / 2], &[]);
    let (mut session, client) = (scene.session(1), scene.etcd(1));
    let write = |key: &str, value: &[u8], lease| {
        let mut request = put(0, 8, 0);
        (request.key, request.value) = (key.to_owned().into(), value.to_vec().into());
        request.lease = lease;
        let put = client.call::<Acknowledgement>(PUT, &request);
        scene.runtime.block_on(put).map(drop)
    };
    let lease = LeaseGrantRequest {
        ttl: LEASE_SECONDS,
        id: 7,
    };
    let granted = client.call::<LeaseResponse>(GRANT, &lease);
    scene.runtime.block_on(granted).unwrap();
    write("/registry/a", b"{}", 0).unwrap();
    session.ask(&create("/count", b"1", PERSISTENT));
    flood(&mut session, "/data", VALUE_BYTES);
    // Events use up this connection's share of the reserve.
    for bytes in [8_000, 100] {
        let event = |n| write(&format!("/registry/events/{n}"), &vec![1; bytes], lease.id);
        let refusal = (bytes * 10_000..).find_map(|n| event(n).err()).unwrap();
        assert_has(refusal.message(), "memory limit");
    }

    write("/registry/a", br#"{"metadata":{}}"#, 0).unwrap_err();
    let in_json = br#"{"metadata":{"deletionTimestamp":"2027-01-01T00:00:00Z"}}"#;
    let in_protobuf = b"k8s\0\x12\x06\x0a\x04\x4a\x02\x08\x01";
    for deleted in [&in_json[..], in_protobuf] {
        write("/registry/a", deleted, 0).unwrap();
    }
    write("compact_rev_key", b"12345", 0).unwrap();
    let ops = vec![
        MultiOp::Delete(delete_record("/data0", -1)),
        MultiOp::SetData(set_record("/count", b"1000", -1)),
    ];
    assert_eq!(commit(&mut session, ops).unwrap(), 0);

    // Deleting one znode three times makes no room for a second copy of it.
    let delete = || MultiOp::Delete(delete_record("/data1", -1));
    let create = |path, bytes| MultiOp::Create(create_record(path, &vec![1; bytes], PERSISTENT));
    let ops = vec![
        delete(),
        create("/data1", 0),
        delete(),
        create("/data1", 0),
        delete(),
        create("/data1", VALUE_BYTES),
        create("/copy", VALUE_BYTES),
    ];
    assert_eq!(commit(&mut session, ops).unwrap(), REFUSED);
}
