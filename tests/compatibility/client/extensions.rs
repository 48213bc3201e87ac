//! What the client does with Quorate's extensions, and without them.

use std::collections::BTreeSet;

use quorate_client::watch::{Item, WatchStream};
use quorate_client::{Client, Error, EventType, Reason};
use quorate_protocol::{AclEntry, Perms};
use quorate_tests::client_scene::{Scene, against_both, against_both_alone};
use quorate_tests::server::Product;
use quorate_tests::subjects::Settings;

use crate::client::until_lost;

pub(crate) fn is_ours(scene: &Scene) -> bool {
    scene.server.product() == Product::Quorate
}

fn child(parent: &str, number: usize) -> String {
    format!("{parent}/c{number:05}")
}

/// A hundred in each write.
async fn plant(client: &Client, parent: &str, numbers: std::ops::Range<usize>) {
    client.ensure_path(parent).await.unwrap();
    let paths: Vec<_> = numbers.map(|number| child(parent, number)).collect();
    let write = |some: &[String]| {
        some.iter()
            .fold(client.transaction(), |all, path| all.create(path, b""))
            .send()
    };
    for sent in paths.chunks(100).map(write).collect::<Vec<_>>() {
        sent.await.unwrap();
    }
}

async fn next_path(stream: &mut WatchStream) -> String {
    match stream.next().await.unwrap() {
        Item::Event(event) => event.path,
        gap => panic!("{gap:?}"),
    }
}

#[test]
fn pages_name_each_child_that_stays_once_and_in_order_while_others_come_and_go() {
    against_both(|scene| async move {
        let client = scene.client().await;
        plant(&client, "/p", 0..2_500).await;
        let mut pages = client.children_in_pages("/p");
        let mut all = pages.next().await.unwrap().unwrap();
        assert_eq!(all.len(), if is_ours(&scene) { 1_000 } else { 2_500 });
        // The one after which the next page begins, too.
        client.delete(&child("/p", 999)).await.unwrap();
        client.create("/p/a", b"").await.unwrap();
        while let Some(names) = pages.next().await.unwrap() {
            all.extend(names);
        }
        assert!(
            all.iter()
                .map(|name| format!("/p/{name}"))
                .eq((0..2_500).map(|it| child("/p", it)))
        );
    });
}

#[test]
fn a_tree_that_is_too_large_for_one_transaction_is_deleted_in_several() {
    against_both_alone(
        &Settings::default().with("quorate.recursiveDeleteMax", "50"),
        |scene| async move {
            let client = scene.client().await;
            plant(&client, "/t", 0..600).await;
            plant(&client, &format!("{}/deep/er", child("/t", 7)), 0..120).await;
            let at_once = client
                .transaction()
                .delete_recursive("/t")
                .await
                .unwrap_err();
            assert!(
                at_once.is(if is_ours(&scene) {
                    Reason::NotEmpty
                } else {
                    Reason::Unimplemented
                }),
                "{at_once}"
            );
            client.delete_recursive("/t").await.unwrap();
            assert_eq!(client.exists("/t").await.unwrap(), None);
        },
    );
}

#[test]
fn conditions_tell_a_znode_from_one_made_anew_and_cost_no_connection_where_they_are_unknown() {
    against_both(|scene| async move {
        let client = scene.client().await;
        client.create("/a", b"").await.unwrap();
        let old = client.exists("/a").await.unwrap().unwrap();
        let anew = client
            .transaction()
            .check_stat("/a", old)
            .check_absent("/b");
        let anew = anew
            .delete_recursive("/a")
            .create("/a", b"1")
            .if_missing()
            .create("/a", b"2")
            .if_missing();
        if is_ours(&scene) {
            anew.clone().await.unwrap();
            assert_eq!(client.get("/a").await.unwrap().0, "1");
            assert!(anew.await.unwrap_err().is(Reason::BadVersion));
        } else {
            assert!(anew.await.unwrap_err().is(Reason::Unimplemented));
            client.get("/a").fail_fast().await.unwrap();
        }
    });
}

#[test]
fn changes_come_in_their_order_with_the_data_that_are_still_there() {
    against_both(|scene| async move {
        let client = scene.client().await;
        client.ensure_path("/app/a").await.unwrap();
        let since = client.last_zxid();
        client.set("/app/a", b"1").await.unwrap();
        client.create("/apple", b"").await.unwrap();
        client.create("/app/b", b"").await.unwrap();
        let twice = client.transaction().set("/app/a", b"0").set("/app/a", b"2");
        twice.await.unwrap();
        client.delete("/app/b").await.unwrap();
        let history = client.changes("/app", since).recursive().with_data().await;
        if !is_ours(&scene) {
            return assert!(history.unwrap_err().is(Reason::Unimplemented));
        }
        let history = history.unwrap();
        let told = history
            .changes
            .iter()
            .map(|(it, node)| (it.kind, &*it.path, node.as_ref().map(|it| &it.data[..])));
        assert_eq!(
            told.collect::<Vec<_>>(),
            [
                (EventType::NodeDataChanged, "/app/a", None),
                (EventType::NodeCreated, "/app/b", None),
                (EventType::NodeDataChanged, "/app/a", None),
                (EventType::NodeDataChanged, "/app/a", Some(&b"2"[..])),
                (EventType::NodeDeleted, "/app/b", None),
            ]
        );
        assert_eq!(
            client.changes("/app", history.up_to).await.unwrap().changes,
            []
        );
    });
}

#[test]
fn a_slow_reader_and_one_that_is_cut_off_again_and_again_get_each_event_once() {
    against_both(|scene| async move {
        if !is_ours(&scene) {
            return;
        }
        let ((client, proxy), writer) = (scene.client_behind_proxy().await, scene.client().await);
        writer.create("/p", b"").await.unwrap();
        client.sync("/").await.unwrap();
        // Smaller than one write.
        let mut stream = client.watch("/p").recursive().buffer(30).await.unwrap();
        let mut children = client.follow_children("/p").await.unwrap();
        let mut next = 0;
        for round in 0..6 {
            if round % 2 == 1 {
                proxy.hold();
                until_lost(client.states()).await;
            }
            plant(&writer, "/p", round * 300..(round + 1) * 300).await;
            proxy.release();
            for _ in 0..if round == 5 { 550 } else { 250 } {
                assert_eq!(next_path(&mut stream).await, child("/p", next));
                next += 1;
            }
        }
        writer.set("/p", b"the end").await.unwrap();
        assert_eq!(next_path(&mut stream).await, "/p");
        let all: BTreeSet<_> = writer.children("/p").await.unwrap().0.into_iter().collect();
        while *children.names() != all {
            children.next().await.unwrap().unwrap();
        }
    });
}

#[test]
fn what_a_one_shot_watch_has_missed_is_not_told_again_to_a_stream_that_has_caught_up() {
    against_both(|scene| async move {
        if !is_ours(&scene) {
            return;
        }
        let ((client, proxy), writer) = (scene.client_behind_proxy().await, scene.client().await);
        client.ensure_path("/a/x").await.unwrap();
        let mut stream = client.watch("/a").recursive().await.unwrap();
        let (_, once) = client.get("/a/x").watch().await.unwrap();
        proxy.hold();
        until_lost(client.states()).await;
        writer.delete("/a/x").await.unwrap();
        proxy.release();
        once.await.unwrap();
        writer.create("/a/y", b"").await.unwrap();
        assert_eq!(next_path(&mut stream).await, "/a/x");
        assert_eq!(next_path(&mut stream).await, "/a/y");
        // Those two have come from the history. The stale event would follow them.
        writer.create("/a/z", b"").await.unwrap();
        assert_eq!(next_path(&mut stream).await, "/a/z");
    });
}

#[test]
fn many_children_are_read_anew_after_a_time_in_which_they_were_not_to_be_heard_of() {
    against_both(|scene| async move {
        let client = scene.client().await;
        plant(&client, "/p", 0..1_100).await;
        let mut children = client.follow_children("/p").await.unwrap();
        client.create("/p/heard", b"").await.unwrap();
        let only = |perms| vec![AclEntry::new(perms, "world", "anyone")];
        client
            .set_acl("/p", only(Perms::CREATE.union(Perms::ADMIN)))
            .await
            .unwrap();
        client.create("/p/unheard", b"").await.unwrap();
        client.set_acl("/p", only(Perms::ALL)).await.unwrap();
        assert_eq!(
            children.next().await.unwrap().unwrap().came,
            ["heard", "unheard"]
        );
    });
}

#[test]
fn long_paths_are_deleted_in_steps_and_a_write_with_megabytes_of_them_is_a_gap_that_costs_no_connection()
 {
    against_both_alone(
        &Settings::default().with("quorate.historyBytes", "100000000"),
        |scene| async move {
            if !is_ours(&scene) {
                return;
            }
            let (client, owner) = (scene.client().await, scene.client().await);
            let long = format!("/t/{}", "n".repeat(100_000));
            client.ensure_path(&long).await.unwrap();
            for number in 0..90 {
                owner
                    .create(&child(&long, number), b"")
                    .ephemeral()
                    .await
                    .unwrap();
            }
            assert!(
                client
                    .transaction()
                    .delete_recursive("/t")
                    .await
                    .unwrap_err()
                    .is(Reason::NotEmpty)
            );
            let since = owner.last_zxid();
            owner.close().await;
            client.sync("/").await.unwrap();
            let changes = client.changes("/t", since).recursive().await;
            assert!(matches!(changes, Err(Error::Refused { .. })));
            let mut stream = client.watch("/t").recursive().since(since).await.unwrap();
            assert!(matches!(stream.next().await.unwrap(), Item::Gap(_)));
            client.ensure_path(&child(&long, 0)).await.unwrap();
            client.delete_recursive("/t").await.unwrap();
            assert_eq!(client.exists("/t").await.unwrap(), None);
        },
    );
}

#[test]
fn a_history_that_is_cut_while_it_is_read_ends_in_a_gap_and_skips_nothing_before() {
    against_both_alone(
        &Settings::default().with("quorate.historyBytes", "1600000"),
        |scene| async move {
            if !is_ours(&scene) {
                return;
            }
            let client = scene.client().await;
            client.create("/p", b"").await.unwrap();
            let since = client.last_zxid();
            plant(&client, "/p", 0..11_000).await;
            let first = client.changes("/p", since).await.unwrap();
            assert_eq!((first.changes.len(), first.more), (10_000, true));
            plant(&client, "/other", 0..14_000).await;
            assert!(
                client
                    .changes("/p", first.up_to)
                    .await
                    .unwrap_err()
                    .is(Reason::TooOld)
            );
            let mut stream = client
                .watch("/p")
                .recursive()
                .since(first.up_to)
                .await
                .unwrap();
            assert!(
                matches!(stream.next().await.unwrap(), Item::Gap(gap) if gap.since == first.up_to)
            );
            client.set("/p", b"").await.unwrap();
            assert_eq!(next_path(&mut stream).await, "/p");
        },
    );
}
