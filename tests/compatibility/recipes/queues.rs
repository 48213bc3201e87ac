//! Queues.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use quorate_client::environment::Clock;
use quorate_recipes::{DelayQueue, PriorityQueue, Queue};
use quorate_tests::client_scene::{Scene, against_both};

use crate::recipes::directory_of;
use crate::recipes::persistent_node::{expire, renewing};

const LIMIT: Duration = Duration::from_secs(30);

async fn plain(scene: &Scene) {
    let (client, other) = (scene.client().await, renewing(scene).await);
    let queue = Queue::new(&client, "/queues/plain").identity("ours");
    let theirs = Queue::new(&other, "/queues/plain").identity("theirs");
    assert_eq!(queue.try_take().await.unwrap(), None);
    queue.put_all(["1", "2"]).await.unwrap();
    theirs.put("3").await.unwrap();
    queue.put_all(Vec::<Bytes>::new()).await.unwrap();
    // As ZooKeeper's DistributedQueue and Curator's SimpleDistributedQueue put theirs.
    let put = client.create("/queues/plain/qn-", b"4").sequential();
    put.await.unwrap();
    client.create("/queues/plain/stranger", b"x").await.unwrap();
    assert_eq!(queue.count().await.unwrap(), 4);
    let first = theirs.take().locked().await.unwrap();
    assert_eq!(first.data(), "1");
    let taken = queue.taken().await.unwrap();
    assert_eq!(taken[0].by, "theirs");
    assert!(first.path().ends_with(&taken[0].name));
    // Not to be deleted by those who know nothing of locks.
    assert!(client.delete(first.path()).await.is_err());
    for expected in ["2", "3", "4"] {
        assert_eq!(queue.take().await.unwrap(), expected);
    }
    assert_eq!(queue.try_take().await.unwrap(), None);
    // A taker that waits gets what is put back.
    let waiting = tokio::spawn(queue.take().wait_at_most(LIMIT).into_future());
    let short = queue.take().locked();
    let short = short.wait_at_most(Duration::from_millis(20));
    assert_refused!(short.await, TimedOut);
    drop(first);
    assert_eq!(waiting.await.unwrap().unwrap(), "1");
    // The owner's session ends.
    queue.put("5").await.unwrap();
    let lost = theirs.take().locked().await.unwrap();
    let waiting = tokio::spawn(queue.take().locked().wait_at_most(LIMIT).into_future());
    expire(scene, &other).await;
    let item = waiting.await.unwrap().unwrap();
    assert_eq!((item.data(), item.path()), (lost.data(), lost.path()));
    // The former owner, in its next session, has no power over it, and can go on.
    assert_refused!(lost.done().await, ItemLost);
    assert!(client.exists(item.path()).await.unwrap().is_some());
    item.done().await.unwrap();
    theirs.put("6").await.unwrap();
    assert_eq!(theirs.take().await.unwrap(), "6");
    other.close().await;
    let (left, _) = client.children("/queues/plain").await.unwrap();
    assert_eq!(left.len(), 2, "stranger and mark");

    let bounded = Queue::new(&client, "/queues/bounded").bound(2);
    bounded.put_all(["a", "b"]).await.unwrap();
    assert!(!bounded.try_put("c").await.unwrap());
    assert_refused!(bounded.put_all(["c", "d", "e"]).await, InvalidArgument);
    let putter = bounded.clone();
    let putting = tokio::spawn(async move { putter.put("c").await });
    for expected in ["a", "b", "c"] {
        assert_eq!(bounded.take().wait_at_most(LIMIT).await.unwrap(), expected);
    }
    putting.await.unwrap().unwrap();

    directory_of("barrier", &client, "/queues/other").await;
    let taken = Queue::new(&client, "/queues/other");
    assert_refused!(taken.put("x").await, OtherRecipe);
    assert_refused!(taken.try_take().await, OtherRecipe);
    // The directory goes, and comes back.
    client.delete_recursive("/queues/bounded").await.unwrap();
    assert_eq!(bounded.try_take().await.unwrap(), None);
    bounded.put("again").await.unwrap();
    assert_eq!(bounded.take().await.unwrap(), "again");
}

async fn crowd(scene: &Scene) {
    let mut tasks = Vec::new();
    for taker in 0..4 {
        let queue = Queue::new(&scene.client().await, "/queues/crowd");
        tasks.push(tokio::spawn(async move {
            let mut seen = Vec::new();
            loop {
                let item = if taker % 2 == 0 {
                    queue.take().await.unwrap()
                } else {
                    let item = queue.take().locked().await.unwrap();
                    let data = item.data().clone();
                    item.done().await.unwrap();
                    data
                };
                if item.is_empty() {
                    return seen;
                }
                seen.push(item);
            }
        }));
    }
    let mut putters = Vec::new();
    for putter in 0..2 {
        let queue = Queue::new(&scene.client().await, "/queues/crowd");
        putters.push(tokio::spawn(async move {
            for number in 0..15 {
                queue.put(format!("{putter}-{number}")).await.unwrap();
            }
        }));
    }
    for putter in putters {
        putter.await.unwrap();
    }
    // One for each taker: no more will come.
    let queue = Queue::new(&scene.client().await, "/queues/crowd");
    queue.put_all([""; 4]).await.unwrap();
    let mut seen = Vec::new();
    for task in tasks {
        seen.extend(task.await.unwrap());
    }
    assert_eq!(seen.len(), 30);
    let different: BTreeSet<_> = seen.into_iter().collect();
    assert_eq!(different.len(), 30, "each once");
}

async fn by_priority(scene: &Scene) {
    let client = scene.client().await;
    let queue = PriorityQueue::new(&client, "/queues/priority");
    queue.put_all(100, ["c", "d"]).await.unwrap();
    queue.put(999, "e").await.unwrap();
    queue.put(0, "a").await.unwrap();
    // As kazoo's Queue puts its own.
    let put = client.create("/queues/priority/entry-050-", b"b");
    put.sequential().await.unwrap();
    assert_refused!(queue.put(1_000, "x").await, InvalidArgument);
    let a = queue.take().locked().await.unwrap();
    assert_eq!(queue.take().await.unwrap(), "b");
    a.put_back().await.unwrap();
    for expected in ["a", "c", "d", "e"] {
        assert_eq!(queue.take().await.unwrap(), expected);
    }
    let wrong = Queue::new(&client, "/queues/priority");
    assert_refused!(wrong.try_take().await, OtherRecipe);
}

async fn by_time(scene: &Scene) {
    let client = scene.client().await;
    let now_ms = Arc::new(AtomicU64::new(1_000_000));
    let clock = Arc::clone(&now_ms);
    let clock = move || UNIX_EPOCH + Duration::from_millis(clock.load(Ordering::SeqCst));
    let queue = DelayQueue::new(&client, "/queues/delay").clock(clock);
    for (seconds, item) in [(100, "late"), (10, "soon")] {
        let delay = Duration::from_secs(seconds);
        queue.put_in(delay, item).await.unwrap();
    }
    queue.put_at(UNIX_EPOCH, "first").await.unwrap();
    queue.put_at(UNIX_EPOCH, "second").await.unwrap();
    assert_eq!(queue.take().await.unwrap(), "first");
    assert_eq!(queue.try_take().await.unwrap().unwrap(), "second");
    assert_eq!(queue.try_take().await.unwrap(), None);
    now_ms.fetch_add(9_999, Ordering::SeqCst);
    // A millisecond too early.
    assert_eq!(queue.try_take().await.unwrap(), None);
    now_ms.fetch_add(1, Ordering::SeqCst);
    assert_eq!(queue.try_take().await.unwrap().unwrap(), "soon");
    assert_eq!(queue.count().await.unwrap(), 1);
    // Without a clock of its own it has that of its client.
    let builder = scene.builder().clock(Clock::tokio(UNIX_EPOCH));
    let queue = DelayQueue::new(&builder.connect().await.unwrap(), "/queues/delay-client");
    let delay = Duration::from_secs(600);
    queue.put_at(UNIX_EPOCH + delay, "late").await.unwrap();
    assert_eq!(queue.try_take().await.unwrap(), None);
    // By the machine's clock: it waits for as long as it takes, and one that is earlier comes first.
    let real = DelayQueue::new(&client, "/queues/delay-real");
    let began = SystemTime::now();
    let never = began + Duration::from_secs(600);
    real.put_at(never, "never").await.unwrap();
    let taking = tokio::spawn(real.take().wait_at_most(LIMIT).into_future());
    let due = began + Duration::from_millis(300);
    real.put_at(due, "due").await.unwrap();
    assert_eq!(taking.await.unwrap().unwrap(), "due");
    // A millisecond is the unit.
    assert!(SystemTime::now() + Duration::from_millis(1) > due);
}

#[test]
fn what_is_put_into_a_queue_is_taken_once_and_in_order() {
    against_both(|scene| async move {
        plain(&scene).await;
        crowd(&scene).await;
        by_priority(&scene).await;
        by_time(&scene).await;
    });
}
