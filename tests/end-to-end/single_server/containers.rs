//! The rate at which empty containers, such as idle locks, are deleted.

use std::thread;

use quorate_protocol::Request;
use quorate_protocol::multi::MultiOp;
use quorate_tests::client::{Connection, PERSISTENT, create, create_record, delete_record, exists};
use quorate_tests::this_test::until;

use crate::single_server::harness::Node;

const CONTAINER: i32 = 4;
const BATCH: i32 = 1_000;

/// Leaves a container that has had a child.
fn use_once(path: &str) -> [MultiOp; 3] {
    let child = format!("{path}/a");
    [
        MultiOp::CreateContainer(create_record(path, b"", CONTAINER)),
        MultiOp::Create(create_record(&child, b"", PERSISTENT)),
        MultiOp::Delete(delete_record(&child, -1)),
    ]
}

/// Starts a server, and leaves the idle container `/busy`, and then `count` more below `/locks`.
fn with_idle_containers(node: Node, count: i32) -> (Node, Connection) {
    let node = node.with("znode.container.checkIntervalMs", "4000");
    let (node, mut client) = node.connected();
    client.ask(&Request::Multi(use_once("/busy").into()));
    client.ask(&create("/locks", b"", PERSISTENT));
    for first in (0..count / BATCH).map(|batch| batch * BATCH) {
        let ops = (first..first + BATCH).flat_map(|number| use_once(&format!("/locks/{number}")));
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
fn by_default_one_check_deletes_all_empty_containers_although_one_keeps_returning() {
    // At ZooKeeper's default rate, or with one entry per check, these would take minutes.
    let (node, mut client) = with_idle_containers(Node::new(), 30 * BATCH);
    let mut busy = node.connect();
    thread::scope(|scope| {
        let waiting = scope.spawn(|| until_fewer(&mut client, 1));
        while !waiting.is_finished() {
            busy.ask(&Request::Multi(use_once("/busy").into()));
        }
        assert_eq!(waiting.join().unwrap(), 0);
    });
}

#[test]
fn a_configured_rate_applies() {
    let node = Node::new().with("znode.container.maxPerMinute", "60");
    let (_node, mut client) = with_idle_containers(node, BATCH);
    assert!(until_fewer(&mut client, BATCH) > BATCH / 2);
}
