//! A contender with a default name has two znodes, which come and go together whatever happens to one of them.

use std::time::Duration;

use quorate_client::Client;
use quorate_recipes::election::Compat;
use quorate_recipes::{Election, Error, Mutex, Naming, ReadWriteLock, StopReason, delete_holder};
use quorate_testing::OpCode;

use crate::setup::{SOON, connect, connect_for, names, soon, start, until};

const LATCH: &str = "/election/_c_0b9a3c55-7c4b-4e0e-8c8a-111111111111-latch-";

/// The paths of all children: for each mark, the companion and then its contender.
async fn znodes(client: &Client, path: &str) -> Vec<String> {
    client.sync(path).await.unwrap();
    let mut names = client.children(path).await.unwrap().0;
    names.sort_by_key(|name| (name.get(..36).map(str::to_owned), !name.contains("kazoo-")));
    names.iter().map(|name| format!("{path}/{name}")).collect()
}

async fn queued(client: &Client, path: &str, count: usize) {
    until("the queue", async || {
        names(client, path).await.len() == count
    })
    .await;
}

fn is_deleted<T>(result: &Result<T, Error>) -> bool {
    matches!(
        result,
        Err(Error::Lost {
            reason: StopReason::NodeDeleted,
            ..
        })
    )
}

#[tokio::test]
async fn only_default_names_have_a_companion() {
    let (_server, client) = start().await;
    let election = |path| Election::new(&client, path);
    let _held = (
        Mutex::new(&client, "/a").acquire().await.unwrap(),
        Mutex::new(&client, "/b")
            .naming(Naming::Curator)
            .acquire()
            .await
            .unwrap(),
        ReadWriteLock::new(&client, "/c").read().await.unwrap(),
        election("/d").campaign("").await.unwrap(),
        election("/e").rank(7).campaign("").await.unwrap(),
        election("/f")
            .compat(Compat::Native)
            .campaign("")
            .await
            .unwrap(),
    );
    for (path, expected) in [
        ("/a", &["kazoo-__lock__0000000001", "lock-0000000000"][..]),
        ("/b", &["lock-0000000000"]),
        ("/c", &["kazoo-__rlock__0000000001", "__READ__0000000000"]),
        (
            "/d",
            &[
                "kazoo-__lock__0000000001",
                "latch-0000000000-lock-0000000000",
            ],
        ),
        ("/e", &["rank-7-latch-0000000000"]),
        ("/f", &["latch-0000000000"]),
    ] {
        let found = znodes(&client, path).await;
        let unmarked = found.iter().map(|it| it.split_once('-').unwrap().1);
        assert_eq!(Vec::from_iter(unmarked), expected);
    }
}

#[tokio::test]
async fn a_holder_that_loses_either_znode_stops_and_deletes_the_other() {
    let (server, operator) = start().await;
    let client = connect(&server).await;
    for (deleted, is_noticed) in [(0, true), (1, true), (0, false), (1, false)] {
        let lock = ReadWriteLock::new(&client, "/lock");
        for request in [lock.write(), lock.read()] {
            let guard = soon("the grant", request).await.unwrap();
            operator
                .delete(&znodes(&operator, "/lock").await[deleted])
                .await
                .unwrap();
            if is_noticed {
                assert_eq!(
                    soon("the loss", guard.lost()).await,
                    StopReason::NodeDeleted
                );
            }
            let released = guard.release().await;
            assert!(is_deleted(&released), "{released:?}");
            queued(&operator, "/lock", 0).await;
        }
    }
}

#[tokio::test]
async fn a_waiter_that_has_lost_its_companion_queues_again() {
    let (server, client) = start().await;
    let first = Mutex::new(&client, "/lock").naming(Naming::Curator);
    let first = first.acquire().await.unwrap();
    let waiter = Mutex::new(&connect(&server).await, "/lock");
    let waiter = tokio::spawn(waiter.acquire().into_future());
    queued(&client, "/lock", 2).await;
    let all = znodes(&client, "/lock").await;
    let companion = all.iter().find(|it| it.contains("kazoo-")).unwrap();
    client.delete(companion).await.unwrap();
    first.release().await.unwrap();
    let guard = soon("the grant", waiter).await.unwrap().unwrap();
    assert_eq!(znodes(&client, "/lock").await.len(), 2);
    guard.release().await.unwrap();
}

#[tokio::test]
async fn half_a_pair_that_is_found_after_a_lost_response_is_replaced() {
    for deleted in [0, 1] {
        let (server, operator) = start().await;
        let client = connect_for(&server, SOON).await;
        let lost = server.cut_after_commit(OpCode::Multi);
        let request = Mutex::new(&client, "/lock").acquire().into_future();
        let (guard, ()) = tokio::join!(request, async {
            server.refuse_connections(true).await;
            lost.happened().await.unwrap();
            operator
                .delete(&znodes(&operator, "/lock").await[deleted])
                .await
                .unwrap();
            server.refuse_connections(false).await;
        });
        assert_eq!(znodes(&operator, "/lock").await.len(), 2);
        guard.unwrap().release().await.unwrap();
    }
}

#[tokio::test]
async fn breaking_a_lock_deletes_both_znodes_of_its_holder_only() {
    let (_server, client) = start().await;
    let lock = ReadWriteLock::new(&client, "/lock");
    let (broken, other) = (lock.read().await.unwrap(), lock.read().await.unwrap());
    for _ in 0..2 {
        delete_holder(&client, broken.lease().node(), "")
            .await
            .unwrap();
        assert_eq!(znodes(&client, "/lock").await.len(), 2);
    }
    other.release().await.unwrap();
}

#[tokio::test]
async fn the_first_lock_delay_does_not_take_a_released_companion_for_a_lost_holder() {
    let (_server, client) = start().await;
    let lock = Mutex::new(&client, "/lock");
    let first = lock.acquire().await.unwrap();
    let delayed = lock.lock_delay(Duration::from_secs(3600));
    let delayed = tokio::spawn(delayed.acquire().into_future());
    queued(&client, "/lock", 2).await;
    first.release().await.unwrap();
    drop(soon("the grant", delayed).await.unwrap().unwrap());
}

#[tokio::test]
async fn a_candidate_with_an_outdated_key_queues_again_behind_a_latch() {
    let (_server, client) = start().await;
    let election = Election::new(&client, "/election");
    election.campaign("").await.unwrap().resign().await.unwrap();
    let latch = client.create(LATCH, "latch").ephemeral().sequential();
    let latch = latch.await.unwrap().path;
    let candidate = election.clone();
    let campaign = tokio::spawn(async move { candidate.campaign("").await });
    let key = format!("-latch-{}-lock-", &latch[LATCH.len()..]);
    until("the key", async || {
        names(&client, "/election")
            .await
            .iter()
            .any(|it| it.contains(&key))
    })
    .await;
    assert_eq!(znodes(&client, "/election").await.len(), 3);
    assert_eq!(election.leader().await.unwrap().unwrap().identity, "latch");
    client.delete(&latch).await.unwrap();
    drop(soon("the term", campaign).await.unwrap().unwrap());
}

#[tokio::test]
async fn a_transfer_does_not_write_to_a_candidate_that_a_latch_watches() {
    let (_server, client) = start().await;
    let leader = Election::new(&client, "/election")
        .campaign("")
        .await
        .unwrap();
    let second = Election::new(&client, "/election").identity("second");
    let _second = tokio::spawn(async move { second.campaign("").await });
    queued(&client, "/election", 2).await;
    client
        .create(LATCH, "latch")
        .ephemeral()
        .sequential()
        .await
        .unwrap();
    let refused = leader.transfer_to("second").await;
    assert!(
        matches!(refused, Err(Error::NoSuccessor { .. })),
        "{refused:?}"
    );
}
