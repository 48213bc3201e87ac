//! Long queues, whose listing a handle reuses, and bounded queues with many producers.

use std::time::{Duration, SystemTime};

use quorate_recipes::{DelayQueue, PriorityQueue, Queue};
use tokio::task::JoinSet;

use crate::counted::Counted;
use crate::every_request::polled;
use crate::setup::{connect, soon, start};

fn numbers(count: usize) -> Vec<String> {
    Vec::from_iter((0..count).map(|number| number.to_string()))
}

#[tokio::test]
async fn the_cost_of_a_take_does_not_grow_with_the_queue() {
    let (server, producer) = start().await;
    let counted = Counted::connect(&server).await;
    let (plain, ranked) = (
        Queue::new(&counted.client, "/plain"),
        PriorityQueue::new(&counted.client, "/ranked"),
    );
    Queue::new(&producer, "/plain")
        .put_all(numbers(1000))
        .await
        .unwrap();
    PriorityQueue::new(&producer, "/ranked")
        .put_all(1, numbers(1000))
        .await
        .unwrap();
    for take in [plain.take(), ranked.take()] {
        assert_eq!(take.clone().await.unwrap(), "0");
        for expected in &numbers(20)[1..] {
            let (item, count) = counted.count(take.clone()).await;
            assert_eq!(item.unwrap(), expected);
            assert!(
                count.bytes_received < 2000 && count.requests <= 12,
                "{count:?}"
            );
        }
    }
}

#[tokio::test]
async fn a_reused_listing_keeps_the_order_while_others_take_and_put_back() {
    let (server, client) = start().await;
    let (queue, other) = (
        Queue::new(&client, "/queue"),
        Queue::new(&connect(&server).await, "/queue"),
    );
    other.put_all(numbers(100)).await.unwrap();
    let first = other.take().locked().await.unwrap();
    assert_eq!(queue.take().await.unwrap(), "1");
    for _ in 2..20 {
        other.take().await.unwrap();
    }
    assert_eq!(queue.take().await.unwrap(), "20");
    first.put_back().await.unwrap();
    other.put("100").await.unwrap();
    assert_eq!(queue.take().await.unwrap(), "0");
    for expected in &numbers(101)[21..] {
        assert_eq!(queue.try_take().await.unwrap().unwrap(), expected);
    }
    assert_eq!(queue.try_take().await.unwrap(), None);
}

#[tokio::test]
async fn a_listing_is_not_reused_for_a_queue_that_was_deleted_and_filled_again() {
    let (_server, client) = start().await;
    let queue = Queue::new(&client, "/queue");
    for _ in 0..2 {
        queue.put_all(numbers(100)).await.unwrap();
        for expected in numbers(3) {
            assert_eq!(queue.take().await.unwrap(), expected);
        }
        client.delete_recursive("/queue").await.unwrap();
    }
}

#[tokio::test]
async fn a_new_item_overtakes_listed_ones_and_none_is_taken_early() {
    let (_server, client) = start().await;
    let ranked = PriorityQueue::new(&client, "/ranked");
    ranked.put_all(500, numbers(100)).await.unwrap();
    for expected in numbers(3) {
        assert_eq!(ranked.take().await.unwrap(), expected);
        ranked.put(1, "urgent").await.unwrap();
        assert_eq!(ranked.take().await.unwrap(), "urgent");
    }
    let (timed, now) = (DelayQueue::new(&client, "/timed"), SystemTime::now());
    for item in numbers(70) {
        timed
            .put_at(now + Duration::from_secs(3600), item)
            .await
            .unwrap();
    }
    for _ in 0..2 {
        assert_eq!(timed.try_take().await.unwrap(), None);
    }
    timed.put_at(now, "due").await.unwrap();
    assert_eq!(timed.try_take().await.unwrap().unwrap(), "due");
}

#[tokio::test]
async fn a_put_outlasts_any_number_of_conflicts() {
    let (_server, client) = start().await;
    let queue = Queue::new(&client, "/queue").bound(1000);
    queue.put("first").await.unwrap();
    let mut put = Box::pin(queue.put("second"));
    // As another producer would. In the same session, each of these writes comes between the put's read and its transaction.
    let (record, _) = client.get("/queue").await.unwrap();
    for _ in 0..100 {
        assert!(polled(&mut put, 1).await.is_none());
        client.set("/queue", &record).await.unwrap();
        tokio::time::sleep(Duration::from_millis(30)).await;
    }
    soon("the put", put).await.unwrap();
    assert_eq!(queue.count().await.unwrap(), 2);
}

#[tokio::test]
async fn concurrent_producers_fill_a_queue_exactly_to_its_bound() {
    let (_server, client) = start().await;
    let mut producers = JoinSet::new();
    for _ in 0..20 {
        let queue = Queue::new(&client, "/queue").bound(30);
        producers.spawn(async move { while queue.try_put("item").await.unwrap() {} });
    }
    soon("the producers", producers.join_all()).await;
    assert_eq!(Queue::new(&client, "/queue").count().await.unwrap(), 30);
}
