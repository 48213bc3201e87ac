//! Subtrees kept in memory.

use std::collections::BTreeMap;

use quorate_client::tree::{Change, Tree};
use quorate_client::watch::Item;
use quorate_client::{AclEntry, Client, Error, EventType, Perms};
use quorate_tests::client_scene::against_both;

use crate::client::until_lost;

/// The tree as the changes leave it, worked out by somebody who only sees the changes.
fn follow(seen: &mut BTreeMap<String, Vec<u8>>, change: Change) {
    match change {
        Change::Put { path, new, old } => {
            let before = seen.insert(path.clone(), new.data.to_vec());
            assert_eq!(before, old.map(|old| old.data.to_vec()), "{path}");
        }
        Change::Removed { path, .. } => assert!(seen.remove(&path).is_some(), "{path}"),
        Change::Resynced(changes) => {
            for change in changes {
                follow(seen, change);
            }
        }
        other => panic!("{other:?}"),
    }
}

/// What a tree has now.
fn kept(tree: &Tree) -> BTreeMap<String, Vec<u8>> {
    let nodes = tree.nodes().iter();
    nodes
        .map(|(path, node)| (path.clone(), node.data.to_vec()))
        .collect()
}

async fn until(tree: &mut Tree, seen: &mut BTreeMap<String, Vec<u8>>, last: (&str, &[u8])) {
    while seen.get(last.0).map(Vec::as_slice) != Some(last.1) {
        let change = tree.next().await.expect("the session lives").unwrap();
        follow(seen, change);
    }
    assert_eq!(*seen, kept(tree));
}

async fn churn(client: &Client, rounds: u32) {
    for round in 0..rounds {
        let name = format!("/t/{}", round % 7);
        if round % 3 == 2 {
            drop(client.delete_recursive(&name).await);
        } else {
            drop(client.create(&name, b"").await);
            drop(client.create(&format!("{name}/below"), b"").await);
            client.set(&name, round.to_be_bytes()).await.unwrap();
        }
    }
}

#[test]
fn a_tree_ends_up_as_the_servers_have_it() {
    against_both(|scene| async move {
        let (client, writer) = (scene.client().await, scene.client().await);
        let mut tree = client.tree("/t").await.unwrap();
        assert!(tree.nodes().is_empty());
        let mut seen = BTreeMap::new();
        writer.create("/t", b"root").await.unwrap();
        churn(&writer, 60).await;
        // Of changes that are seen together, those further down the alphabet come last.
        writer.create("/t/z", b"end").await.unwrap();
        until(&mut tree, &mut seen, ("/t/z", b"end")).await;
        let mut all = writer.list_recursive("/t").await.unwrap();
        all.sort();
        let kept: Vec<_> = tree.nodes().keys().cloned().collect();
        assert_eq!(kept, all);
    });
}

#[test]
fn a_tree_catches_up_after_a_lost_connection() {
    against_both(|scene| async move {
        let (client, proxy) = scene.client_behind_proxy().await;
        let writer = scene.client().await;
        writer.create("/t", b"root").await.unwrap();
        churn(&writer, 20).await;
        let mut tree = client.tree("/t").await.unwrap();
        let mut seen = kept(&tree);
        proxy.hold();
        until_lost(client.states()).await;
        churn(&writer, 20).await;
        writer.set("/t", b"meanwhile").await.unwrap();
        proxy.release();
        until(&mut tree, &mut seen, ("/t", b"meanwhile")).await;
        writer.set("/t", b"afterwards").await.unwrap();
        until(&mut tree, &mut seen, ("/t", b"afterwards")).await;
    });
}

#[test]
fn a_tree_is_bounded() {
    against_both(|scene| async move {
        let client = scene.client().await;
        for path in ["/t", "/t/1", "/t/2"] {
            client.create(path, b"").await.unwrap();
        }
        let error = client.tree("/t").limit(2).await.unwrap_err();
        assert!(matches!(error, Error::InvalidArgument { .. }), "{error}");
        let mut tree = client.tree("/t").limit(3).await.unwrap();
        client.create("/t/3", b"").await.unwrap();
        let error = loop {
            if let Err(error) = tree.next().await.expect("the session lives") {
                break error;
            }
        };
        assert!(matches!(error, Error::InvalidArgument { .. }), "{error}");
    });
}

/// Servers of Apache ZooKeeper before 3.9 keep one kind of watch for each path and connection.
#[test]
fn a_tree_misses_nothing_when_the_same_client_watches_its_root_in_another_way() {
    against_both(|scene| async move {
        let (client, writer) = (scene.client().await, scene.client().await);
        writer.create("/t", b"root").await.unwrap();
        let mut tree = client.tree("/t").await.unwrap();
        let mut seen = kept(&tree);
        let (_, data) = client.get("/t").watch().await.unwrap();
        let (_, children) = client.children("/t").watch().await.unwrap();
        writer.create("/t/1", b"first").await.unwrap();
        until(&mut tree, &mut seen, ("/t/1", b"first")).await;
        let event = children.changed().await.unwrap();
        assert_eq!(event.kind, EventType::NodeChildrenChanged);
        assert_eq!(event.path, "/t");
        writer.set("/t", b"changed").await.unwrap();
        until(&mut tree, &mut seen, ("/t", b"changed")).await;
        let event = data.changed().await.unwrap();
        assert_eq!(event.kind, EventType::NodeDataChanged);

        let mut stream = client.watch("/t").await.unwrap();
        writer.create("/t/2", b"second").await.unwrap();
        until(&mut tree, &mut seen, ("/t/2", b"second")).await;
        let Item::Event(event) = stream.next().await.unwrap() else {
            panic!("nothing was missed");
        };
        assert_eq!(event.kind, EventType::NodeChildrenChanged);
        assert_eq!(event.path, "/t");

        // Whoever waits for one event gets it, also when the others are gone.
        let (_, data) = client.get("/t").watch().await.unwrap();
        drop((tree, stream));
        client.exists("/t").await.unwrap();
        writer.set("/t", b"last").await.unwrap();
        let event = data.changed().await.unwrap();
        assert_eq!(event.kind, EventType::NodeDataChanged);
    });
}

#[test]
fn a_tree_is_without_the_znodes_that_may_not_be_read() {
    against_both(|scene| async move {
        let client = scene.client().await;
        client.ensure_path("/t/open").await.unwrap();
        let closed = vec![AclEntry::new(Perms::ADMIN, "world", "anyone")];
        client.create("/t/closed", b"").acl(closed).await.unwrap();
        let tree = client.tree("/t").await.unwrap();
        assert_eq!(Vec::from_iter(tree.nodes().keys()), ["/t", "/t/open"]);
    });
}
