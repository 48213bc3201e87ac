//! Watches: once, for good, for a whole subtree.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_client::watch::Item;
use quorate_client::{AclEntry, EventType, Perms};
use quorate_tests::client_scene::{against_both, against_both_alone};
use quorate_tests::server::Product;
use quorate_tests::subjects::Settings;

use crate::client::until_lost;

#[test]
fn a_one_shot_watch_tells_of_the_first_change_only() {
    against_both(|scene| async move {
        let (client, other) = (scene.client().await, scene.client().await);
        client.create("/a", b"").await.unwrap();
        let ((_, _), data) = client.get("/a").watch().await.unwrap();
        let (_, children) = client.children("/a").watch().await.unwrap();
        let (stat, exists) = client.exists("/b").watch().await.unwrap();
        assert_eq!(stat, None);
        let shared = client.get("/a").watch().await.unwrap().1;
        other.set("/a", b"1").await.unwrap();
        other.set("/a", b"2").await.unwrap();
        other.create("/a/c", b"").await.unwrap();
        other.create("/b", b"").await.unwrap();
        for (watcher, kind, path) in [
            (data, EventType::NodeDataChanged, "/a"),
            (shared, EventType::NodeDataChanged, "/a"),
            (children, EventType::NodeChildrenChanged, "/a"),
            (exists, EventType::NodeCreated, "/b"),
        ] {
            let event = watcher.await.unwrap();
            assert_eq!((event.kind, event.path.as_str()), (kind, path));
        }
        let error = client.get("/none").watch().await.unwrap_err();
        assert!(error.is(quorate_client::Reason::NoNode), "{error}");
    });
}

#[test]
fn a_stream_tells_of_every_change_until_it_is_dropped() {
    against_both(|scene| async move {
        let (client, other) = (scene.client().await, scene.client().await);
        client.ensure_path("/app/config").await.unwrap();
        let client = client.with_chroot("/app").unwrap();
        let other = other.with_chroot("/app").unwrap();
        let mut all = client.watch("/").recursive().await.unwrap();
        let mut one = client.watch("/config").await.unwrap();
        other.set("/config", b"1").await.unwrap();
        other.set("/config", b"2").await.unwrap();
        other.create("/config/x", b"").await.unwrap();
        other.delete("/config/x").await.unwrap();
        let mut seen = Vec::new();
        for _ in 0..4 {
            match all.next().await.unwrap() {
                Item::Event(event) => seen.push((event.kind, event.path)),
                other => panic!("{other:?}"),
            }
        }
        let expected = [
            (EventType::NodeDataChanged, "/config".to_owned()),
            (EventType::NodeDataChanged, "/config".to_owned()),
            (EventType::NodeCreated, "/config/x".to_owned()),
            (EventType::NodeDeleted, "/config/x".to_owned()),
        ];
        assert_eq!(seen, expected);
        for kind in [
            EventType::NodeDataChanged,
            EventType::NodeDataChanged,
            EventType::NodeChildrenChanged,
            EventType::NodeChildrenChanged,
        ] {
            assert!(matches!(one.next().await.unwrap(), Item::Event(event) if event.kind == kind));
        }
    });
}

#[test]
fn a_dropped_watch_is_taken_away_from_the_server() {
    against_both_alone(&Settings::default(), |scene| async move {
        let client = scene.client().await;
        client.create("/a", b"").await.unwrap();
        let watches = || {
            let text = scene.server.four_letter_word("wchs").unwrap();
            let (_, total) = text.split_once("Total watches:").unwrap();
            total.trim().parse::<u32>().unwrap()
        };
        let first = client.get("/a").watch().await.unwrap().1;
        let second = client.get("/a").watch().await.unwrap().1;
        assert_eq!(watches(), 1);
        drop(first);
        client.sync("/").await.unwrap();
        assert_eq!(watches(), 1);
        drop(second);
        // What was sent before it is done before it.
        client.sync("/").await.unwrap();
        client.sync("/").await.unwrap();
        assert_eq!(watches(), 0);
    });
}

#[test]
fn watches_live_on_over_a_lost_connection_and_streams_catch_up_or_say_that_they_cannot() {
    against_both(|scene| async move {
        let (client, proxy) = scene.client_behind_proxy().await;
        let other = scene.client().await;
        client.create("/a", b"").await.unwrap();
        let (_, changed) = client.get("/a").watch().await.unwrap();
        let (_, later) = client.exists("/later").watch().await.unwrap();
        let mut stream = client.watch("/").recursive().await.unwrap();
        proxy.hold();
        until_lost(client.states()).await;
        other.set("/a", b"missed").await.unwrap();
        proxy.release();
        assert_eq!(changed.await.unwrap().kind, EventType::NodeDataChanged);
        match (stream.next().await.unwrap(), scene.server.product()) {
            (Item::Event(event), Product::Quorate) => assert_eq!(event.path, "/a"),
            (Item::Gap(_), product) if product != Product::Quorate => {}
            other => panic!("{other:?}"),
        }
        other.create("/later", b"").await.unwrap();
        assert_eq!(later.await.unwrap().kind, EventType::NodeCreated);
        loop {
            // What the one-shot watch was told of what was missed is seen by all.
            match stream.next().await.unwrap() {
                Item::Event(event) if event.path == "/later" => break,
                Item::Event(event) => assert_eq!(event.path, "/a"),
                other => panic!("{other:?}"),
            }
        }
    });
}

#[test]
fn children_are_followed_from_before_their_parent_is_there_to_after_it_has_gone() {
    against_both(|scene| async move {
        let (client, writer) = (scene.client().await, scene.client().await);
        let mut children = client.follow_children("/workers").await.unwrap();
        assert!(children.names().is_empty());
        let mut seen = BTreeSet::new();
        let paths = ["/workers", "/workers/a", "/workers/b", "/workers/a/below"];
        for path in paths {
            writer.create(path, b"").await.unwrap();
        }
        writer.delete_recursive("/workers/a").await.unwrap();
        writer.create("/workers/c", b"").await.unwrap();
        while !seen.contains("c") {
            let change = children.next().await.unwrap().unwrap();
            assert!(change.came.iter().all(|name| seen.insert(name.clone())));
            assert!(change.went.iter().all(|name| seen.remove(name)));
            assert_eq!(*children.names(), seen);
        }
        assert!(seen.iter().eq(["b", "c"]), "{seen:?}");
        writer.delete_recursive("/workers").await.unwrap();
        while !seen.is_empty() {
            let change = children.next().await.unwrap().unwrap();
            assert!(change.went.iter().all(|name| seen.remove(name)));
        }
        client.close().await;
        assert!(children.next().await.is_none());
    });
}

#[test]
fn a_watch_of_children_tells_of_one_that_may_not_be_read_beside_a_recursive_watch() {
    against_both(|scene| async move {
        if !crate::client::extensions::is_ours(&scene) {
            return;
        }
        let client = scene.client().await;
        client.create("/p", b"").await.unwrap();
        let _all = client.watch("/p").recursive().await.unwrap();
        let (_, children) = client.children("/p").watch().await.unwrap();
        let closed = vec![AclEntry::new(Perms::ADMIN, "world", "anyone")];
        client.create("/p/c", b"").acl(closed).await.unwrap();
        let told = tokio::time::timeout(Duration::from_secs(30), children).await;
        assert_eq!(told.unwrap().unwrap().kind, EventType::NodeChildrenChanged);
    });
}
