//! The rate at which empty containers, such as idle locks, are deleted.

use quorate_protocol::Request;
use quorate_protocol::multi::MultiOp;
use quorate_tests::client::{Connection, PERSISTENT, create, create_record, delete_record, exists};
use quorate_tests::this_test::until;

use crate::single_server::harness::Node;

const CONTAINER: i32 = 4;
const BATCH: i32 = 1_000;

/// Starts a server, and leaves `count` containers below `/locks` that have had a child.
fn with_idle_containers(node: Node, count: i32) -> (Node, Connection) {
    let node = node.with("znode.container.checkIntervalMs", "1000");
    let (node, mut client) = node.connected();
    client.ask(&create("/locks", b"", PERSISTENT));
    let used_once = |number| {
        let (path, child) = (format!("/locks/{number}"), format!("/locks/{number}/a"));
        [
            MultiOp::CreateContainer(create_record(&path, b"", CONTAINER)),
            MultiOp::Create(create_record(&child, b"", PERSISTENT)),
            MultiOp::Delete(delete_record(&child, -1)),
        ]
    };
    for first in (0..count / BATCH).map(|batch| batch * BATCH) {
        let ops = (first..first + BATCH).flat_map(used_once);
        client.ask(&Request::Multi(ops.collect()));
    }
    // A child's creation and its deletion each count once.
    let stat = client.ask(&exists("/locks", false)).stat().unwrap();
    assert_eq!(stat.cversion + stat.num_children, 2 * count);
    (node, client)
}

/// Returns the number of containers, once it is below `limit`.
fn until_fewer(client: &mut Connection, limit: i32) -> i32 {
    until(|| {
        let stat = client.ask(&exists("/locks", false)).stat().unwrap();
        let left = stat.num_children;
        if left < limit { Ok(left) } else { Err(left) }
    })
}

#[test]
fn by_default_containers_are_deleted_as_fast_as_they_become_empty() {
    // At ZooKeeper's default rate, these would take three minutes.
    let (_node, mut client) = with_idle_containers(Node::new(), 30 * BATCH);
    assert_eq!(until_fewer(&mut client, 1), 0);
}

#[test]
fn a_configured_rate_applies() {
    let node = Node::new().with("znode.container.maxPerMinute", "60");
    let (_node, mut client) = with_idle_containers(node, BATCH);
    assert!(until_fewer(&mut client, BATCH) > BATCH / 2);
}
