//! Full servers recover by deletes alone, whatever they held before.

use quorate_tests::client::{PERSISTENT, create, create_record, delete_record, set_record};
use quorate_tests::this_test::{assert_has, until};

use super::capacity::store_mib;
use super::contained::{Contained, LIMIT_BYTES, REFUSED, commit, flood};
use super::snapshots::{delete_all, snapshots_of};
use super::*;

const VALUE_BYTES: usize = 90_000;

#[test]
#[ignore = "CI tier: needs a memory cgroup"]
fn after_deletes_a_server_restarts_within_a_lower_limit_and_keeps_its_history() {
    let mut scene = Contained::start(&[2 * LIMIT_BYTES], &[]);
    let (mut session, first) = (scene.session(1), snapshots_of(&scene.ensemble, 1).pop());
    let count = store_mib(&mut session, 176);
    let newest = || snapshots_of(&scene.ensemble, 1).pop();
    let until_newer = |before| until(|| (newest() > before).then_some(()).ok_or("no snapshot"));
    until_newer(first);
    let history = snapshots_of(&scene.ensemble, 1);
    // More extra snapshots than a server retains.
    let mut deleted = 0;
    for percent in [30, 55, 80, 100] {
        let (before, end) = (newest(), count * percent / 100);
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
