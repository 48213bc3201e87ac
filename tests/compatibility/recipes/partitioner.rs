//! Partitions, divided among members.

use std::time::Duration;

use quorate_client::Client;
use quorate_recipes::{Partition, Partitioner, PartitionerState, Partitions};
use quorate_tests::client_scene::{Scene, against_both};

use crate::recipes::persistent_node::{expire, renewing};

const PARTITIONS: usize = 7;

/// What is given until one has so many in all.
async fn fill(partitions: &mut Partitions, guards: &mut Vec<Partition>, count: usize) {
    while guards.len() < count {
        guards.extend(partitions.next().await.unwrap().acquired);
    }
}

fn partitioner(client: &Client, identity: &str) -> Partitioner {
    let names = (0..PARTITIONS).map(|number| format!("p{number}"));
    Partitioner::new(client, "/parts", names)
        .identity(identity)
        .hold_off(Duration::from_millis(100))
}

async fn nothing_moves_before_it_is_let_go(scene: Scene) {
    let (one, two) = (renewing(&scene).await, scene.client().await);
    let mut a = partitioner(&one, "a").join().await.unwrap();
    let mut guards = Vec::new();
    fill(&mut a, &mut guards, PARTITIONS).await;
    a.settled().await.unwrap();
    assert_refused!(partitioner(&two, "a").join().await, Taken);
    let mut b = partitioner(&two, "b").join().await.unwrap();
    let told = a.next().await.unwrap();
    assert!(told.acquired.is_empty() && told.lost.is_empty());
    assert_eq!(told.revoked.len(), 3);
    assert_eq!(a.state(), PartitionerState::Release);
    // One is let go: that one can be had, and no other.
    let mut names = guards.iter().map(Partition::name);
    let at = names.position(|name| name == told.revoked[1]);
    let first = guards.swap_remove(at.unwrap());
    let (name, token) = (first.name().to_owned(), first.token());
    first.release().await;
    let got = b.next().await.unwrap().acquired;
    assert_eq!(got.len(), 1);
    assert_eq!(got[0].name(), name);
    assert!(got[0].token() > token);
    assert_eq!(b.state(), PartitionerState::Allocating);
    assert_eq!(b.held(), [name]);
    guards.retain(|guard| !guard.is_revoked());
    assert_eq!(guards.len(), 4);
    let mut more = Vec::new();
    fill(&mut b, &mut more, 2).await;
    a.settled().await.unwrap();
    b.settled().await.unwrap();

    // A session that expires for good loses everything.
    expire(&scene, &two).await;
    let mut lost = Vec::new();
    while let Some(told) = b.next().await {
        lost.extend(told.lost);
    }
    assert_eq!(lost.len(), 3);
    assert_eq!(b.state(), PartitionerState::Failed);
    assert!(more.iter().chain(&got).all(Partition::is_lost));
    fill(&mut a, &mut guards, PARTITIONS).await;
    for lost in more.iter().chain(&got) {
        let mut now = guards.iter().filter(|guard| guard.name() == lost.name());
        assert!(now.next().unwrap().token() > lost.token());
    }

    // A client that begins another session begins again.
    expire(&scene, &one).await;
    let (mut lost, mut again) = (Vec::new(), Vec::new());
    while again.len() < PARTITIONS {
        let told = a.next().await.unwrap();
        lost.extend(told.lost);
        again.extend(told.acquired);
    }
    assert_eq!(lost.len(), PARTITIONS);
    assert!(guards.iter().all(Partition::is_lost));
    // What is dropped now frees nothing that is held anew.
    drop(guards);
    a.settled().await.unwrap();
    assert_eq!(a.held().len(), PARTITIONS);
    assert!(!again.iter().any(Partition::is_revoked));

    let odd = Partitioner::new(&one, "/parts", ["a/b"]);
    assert_refused!(odd.join().await, InvalidArgument);
}

async fn what_is_foreign_is_left_alone(scene: Scene) {
    let client = scene.client().await;
    client.ensure_path("/parts/owners/stranger").await.unwrap();
    client.create("/parts/owners/p3", "?").await.unwrap();
    let all_to_one = partitioner(&client, "a").assign_with(|view| {
        let names = view
            .partitions
            .iter()
            .cloned()
            .chain(["unknown".to_owned()]);
        names.map(|name| (name, view.members[0].clone())).collect()
    });
    let mut a = all_to_one.join().await.unwrap();
    let mut guards = Vec::new();
    fill(&mut a, &mut guards, PARTITIONS - 1).await;
    assert!(guards.iter().all(|guard| guard.name() != "p3"));
    assert_eq!(a.state(), PartitionerState::Allocating);
    client.delete("/parts/owners/p3").await.unwrap();
    guards.extend(a.next().await.unwrap().acquired);
    assert_eq!(guards.last().unwrap().name(), "p3");

    // Somebody deletes what is ours: it is lost, and taken again.
    client.delete("/parts/owners/p3").await.unwrap();
    let mut told = a.next().await.unwrap();
    assert_eq!(told.lost, ["p3"]);
    while told.acquired.is_empty() {
        told = a.next().await.unwrap();
    }
    assert!(told.acquired[0].token() > guards.last().unwrap().token());
    // What was not taken from `next`, and guards that are gone, hold nothing up.
    drop((guards, told));
    a.leave().await;
    let (left, _) = client.children("/parts/owners").await.unwrap();
    assert_eq!(left, ["stranger"]);
}

#[test]
fn no_partition_moves_before_its_owner_has_let_go_of_it() {
    against_both(nothing_moves_before_it_is_let_go);
}

#[test]
fn znodes_of_others_among_the_partitions_are_left_alone() {
    against_both(what_is_foreign_is_left_alone);
}
