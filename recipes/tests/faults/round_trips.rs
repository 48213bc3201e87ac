//! A free lock takes one round trip, and gives up nothing for that. A proxy counts the round trips, and nothing is timed.

use std::time::Duration;

use quorate_client::Client;
use quorate_recipes::{Acquire, Election, Error, Mutex, ReadWriteLock, Semaphore};
use quorate_testing::{OpCode, TestServer};

use crate::counted::Counted;
use crate::setup::{connect, names, soon, start, until};

#[tokio::test]
async fn a_free_lock_is_taken_in_one_round_trip_and_released_in_another() {
    let server = TestServer::start().await.unwrap();
    let (counted, observer) = (Counted::connect(&server).await, connect(&server).await);
    observer.create("/locks", "").await.unwrap();
    let requests: [fn(&Client, &str) -> Acquire; 6] = [
        |client, path| Mutex::new(client, path).acquire(),
        |client, path| Mutex::new(client, path).acquire().try_now(),
        |client, path| Mutex::new(client, path).delete_when_idle().acquire(),
        |client, path| ReadWriteLock::new(client, path).write(),
        |client, path| ReadWriteLock::new(client, path).read(),
        |client, path| ReadWriteLock::new(client, path).read().try_now(),
    ];
    for (number, request) in requests.into_iter().enumerate() {
        let (path, mut last) = (format!("/locks/{number}"), None);
        for lock in ["new", "used"] {
            let (guard, round_trips) = counted.measure(request(&counted.client, &path)).await;
            let guard = guard.unwrap();
            // A try reads first.
            let expected = 1 + usize::from(matches!(number, 1 | 5));
            assert_eq!(round_trips, expected, "request {number}, {lock} lock");
            assert!(last.replace(guard.token()) < Some(guard.token()));
            let holders = match number {
                0..3 => Vec::from_iter(Mutex::new(&observer, &path).holder().await.unwrap()),
                _ => ReadWriteLock::new(&observer, &path)
                    .holders()
                    .await
                    .unwrap(),
            };
            assert_eq!(Vec::from_iter(holders.iter().map(|it| it.token)), [last]);
            let (released, round_trips) = counted.measure(guard.release()).await;
            released.unwrap();
            assert_eq!(round_trips, 1, "release {number}, {lock} lock");
        }
    }
}

#[tokio::test]
async fn a_free_permit_is_taken_in_two_round_trips() {
    let (server, other) = start().await;
    let counted = Counted::connect(&server).await;
    let semaphore = |client| Semaphore::new(client, "/permits", 2);
    let mut last = semaphore(&other).run(async |it| it.token()).await.unwrap();
    let _held = semaphore(&other).acquire().await.unwrap();
    let used = semaphore(&counted.client);
    // A try reads first.
    for (request, expected) in [
        (used.acquire(), 2),
        (used.acquire(), 2),
        (used.acquire().try_now(), 3),
    ] {
        let (guard, count) = counted.count(request).await;
        assert_eq!(count.round_trips, expected, "{count:?}");
        let guard = guard.unwrap();
        assert!(std::mem::replace(&mut last, guard.token()) < guard.token());
        guard.release().await.unwrap();
    }
}

#[tokio::test]
async fn a_contender_at_the_front_gets_no_permit_beyond_the_stored_limit() {
    let (_server, client) = start().await;
    let semaphore = Semaphore::new(&client, "/permits", 2);
    let held = semaphore.acquire().await.unwrap();
    semaphore.set_limit(1).await.unwrap();
    let refused = semaphore
        .acquire()
        .wait_for_holder(Duration::from_millis(1))
        .await;
    assert!(
        matches!(refused, Err(Error::HeldByAnother { .. })),
        "{refused:?}"
    );
    drop(held);
}

#[tokio::test]
async fn a_refused_semaphore_adds_no_permit_and_leaves_no_child() {
    let (_server, client) = start().await;
    client.create("/config", "text").await.unwrap();
    let refused = Semaphore::new(&client, "/config", 1).acquire().await;
    assert!(matches!(refused, Err(Error::Foreign { .. })), "{refused:?}");
    assert_eq!(client.children("/config").await.unwrap().1.cversion, 0);

    let _held = Semaphore::new(&client, "/permits", 1)
        .acquire()
        .await
        .unwrap();
    let refused = Semaphore::new(&client, "/permits", 2).acquire().await;
    assert!(
        matches!(refused, Err(Error::LimitMismatch { .. })),
        "{refused:?}"
    );
    assert_eq!(
        client.children("/permits/leases").await.unwrap().1.cversion,
        1
    );
    until("the withdrawal", async || {
        names(&client, "/permits/locks").await.is_empty()
    })
    .await;
}

#[tokio::test]
async fn a_handle_that_had_to_wait_reads_the_record_only_once_it_is_first() {
    let (server, other) = start().await;
    let counted = Counted::connect(&server).await;
    let (lock, mut requests) = (Mutex::new(&counted.client, "/lock"), Vec::new());
    lock.run(async |_| ()).await.unwrap();
    for _ in 0..2 {
        let holder = Mutex::new(&other, "/lock").acquire().await.unwrap();
        #[expect(clippy::async_yields_async, reason = "the task outlives the count")]
        let (waiter, count) = counted
            .count(async {
                let watched = server.pass_next(OpCode::Exists);
                let waiter = tokio::spawn(lock.acquire().into_future());
                watched.happened().await.unwrap();
                waiter
            })
            .await;
        requests.push(count.requests);
        let token = holder.token();
        assert!(!waiter.is_finished());
        holder.release().await.unwrap();
        let guard = soon("the hand-over", waiter).await.unwrap().unwrap();
        assert!(guard.token() > token);
        guard.release().await.unwrap();
    }
    // The create, the listing, the record and the watch.
    assert_eq!(requests, [4, 3]);
    for expected in [2, 1] {
        let (guard, round_trips) = counted.measure(lock.acquire()).await;
        assert_eq!(round_trips, expected);
        guard.unwrap().release().await.unwrap();
    }
}

#[tokio::test]
async fn a_program_that_polls_a_taken_lock_only_reads() {
    let (server, holder) = start().await;
    let _guard = Mutex::new(&holder, "/lock").acquire().await.unwrap();
    let poller = connect(&server).await;
    let mut versions = Vec::new();
    for _ in 0..3 {
        let refused = Mutex::new(&poller, "/lock").acquire().try_now().await;
        assert!(matches!(refused, Err(Error::WouldBlock { .. })));
        versions.push(holder.children("/lock").await.unwrap().1.cversion);
    }
    assert_eq!(versions, [2; 3]);
}

#[tokio::test]
async fn a_holder_whose_record_never_arrives_is_shown_with_its_token() {
    let (server, client) = start().await;
    let _create = server.pass_next(OpCode::Multi);
    let lost = server.refuse_next(OpCode::Multi);
    let guard = Mutex::new(&client, "/lock")
        .identity("pod-7")
        .acquire()
        .await
        .unwrap();
    let observer = Mutex::new(&connect(&server).await, "/lock");
    let holder = observer.holder().await.unwrap().unwrap();
    assert_eq!(
        (&*holder.identity, holder.token),
        ("pod-7", Some(guard.token()))
    );
    lost.happened().await.unwrap();
    let stated = format!("\"token\":{}", guard.token());
    let is_recorded =
        async || String::from_utf8_lossy(&client.get("/lock").await.unwrap().0).contains(&stated);
    until("the record", is_recorded).await;
}

#[tokio::test]
async fn a_token_exceeds_that_of_a_holder_that_came_and_went_while_a_response_was_lost() {
    for is_reader in [false, true] {
        let (server, client) = start().await;
        let other = connect(&server).await;
        let lock = |client| ReadWriteLock::new(client, "/lock");
        let (first, last) = (lock(&client).write().await.unwrap(), lock(&other));
        let second = match is_reader {
            true => lock(&client).read(),
            false => lock(&client).write(),
        };
        let second = tokio::spawn(second.run(async |lease| lease.token()));
        until("the second", async || {
            names(&client, "/lock").await.len() == 2
        })
        .await;
        // So that the next transaction is the contender's create, and not the record of an earlier grant.
        drop(last.write().wait_for_holder(Duration::from_millis(1)).await);
        let lost = server.cut_after_commit(OpCode::Multi);
        let (last, between) = tokio::join!(last.write().into_future(), async {
            server.refuse_connections(true).await;
            lost.happened().await.unwrap();
            first.release().await.unwrap();
            let token = second.await.unwrap().unwrap();
            server.refuse_connections(false).await;
            token
        });
        assert!(last.unwrap().token() > between, "reader: {is_reader}");
    }
}

#[tokio::test]
async fn once_a_lock_has_had_a_delay_every_holder_is_recorded_before_it_works() {
    let server = TestServer::start().await.unwrap();
    let counted = Counted::connect(&server).await;
    let lock = Mutex::new(&counted.client, "/lock");
    let delayed = lock.clone().lock_delay(Duration::from_secs(1));
    delayed.run(async |_| ()).await.unwrap();
    let (guard, round_trips) = counted.measure(lock.acquire()).await;
    let (_, record) = counted.client.get("/lock").await.unwrap();
    assert_eq!(
        (round_trips, i64::from(guard.unwrap().token())),
        (2, record.mzxid.0)
    );
}

#[tokio::test]
async fn a_lock_delay_applies_after_a_holder_that_was_lost_before_it_could_write_the_record() {
    let (server, client) = start().await;
    let lock = |path| Mutex::new(&client, path);
    for (path, is_lost) in [("/released", false), ("/lost", true)] {
        lock(path).run(async |_| ()).await.unwrap();
        if is_lost {
            let lost = connect(&server).await;
            let prefix = format!("{path}/lock-");
            lost.create(&prefix, "pod-7")
                .ephemeral()
                .sequential()
                .protected()
                .await
                .unwrap();
            server.expire(lost.session().unwrap()).await.unwrap();
        }
        let delayed = lock(path).lock_delay(Duration::from_secs(600));
        let tried = delayed.acquire().try_now().await;
        assert_eq!(
            matches!(tried, Err(Error::WouldBlock { .. })),
            is_lost,
            "{tried:?}"
        );
    }
}

#[tokio::test]
async fn a_lock_on_the_path_of_something_else_fails_and_leaves_no_child() {
    let (_server, client) = start().await;
    client.create("/config", "text").await.unwrap();
    let election = Election::new(&client, "/election");
    election
        .run_once(async |_| Ok::<_, Error>(()))
        .await
        .unwrap();
    for path in ["/config", "/election"] {
        let before = client.get(path).await.unwrap().0;
        let refused = Mutex::new(&client, path).acquire().await;
        assert!(matches!(
            refused,
            Err(Error::Foreign { .. } | Error::OtherRecipe { .. })
        ));
        let (data, stat) = client.get(path).await.unwrap();
        assert_eq!((data, stat.num_children), (before, 0));
    }
}

#[tokio::test]
async fn a_token_exceeds_that_which_another_library_took_from_its_own_znode() {
    let (server, client) = start().await;
    let lock = Mutex::new(&connect(&server).await, "/lock");
    lock.run(async |_| ()).await.unwrap();
    let other = client.create("/lock/lock-", "").ephemeral().sequential();
    let other = other.await.unwrap().path;
    let lost = server.cut_after_commit(OpCode::Multi);
    let (guard, between) = tokio::join!(lock.acquire().into_future(), async {
        server.refuse_connections(true).await;
        lost.happened().await.unwrap();
        let token = client.set(&other, "").await.unwrap().mzxid;
        client.delete(&other).await.unwrap();
        server.refuse_connections(false).await;
        token
    });
    assert!(i64::from(guard.unwrap().token()) > between.0);
}

#[tokio::test]
async fn a_release_is_recorded_although_the_grant_was_not() {
    let (server, client) = start().await;
    let _create = server.pass_next(OpCode::Multi);
    let lost = server.refuse_next(OpCode::Multi);
    let guard = Mutex::new(&client, "/lock").acquire().await.unwrap();
    let token = guard.token();
    guard.release().await.unwrap();
    lost.happened().await.unwrap();
    let record = client.get("/lock").await.unwrap().0;
    let record: serde_json::Value = serde_json::from_slice(&record).unwrap();
    assert_eq!(record["released"], true, "{record}");
    assert_eq!(record["token"], token.get(), "{record}");
}

#[tokio::test]
async fn a_reader_that_still_holds_is_not_taken_for_a_lost_holder() {
    let (_server, client) = start().await;
    let lock = ReadWriteLock::new(&client, "/lock");
    let _first = lock.read().await.unwrap();
    let delayed = lock.lock_delay(Duration::from_secs(600));
    drop(delayed.read().try_now().await.unwrap());
}

#[tokio::test]
async fn a_read_write_lock_on_a_mutexs_path_does_not_fail_the_mutex() {
    let (_server, client) = start().await;
    let lock = Mutex::new(&client, "/lock");
    lock.run(async |_| ()).await.unwrap();
    let mistaken = client.create("/lock/__WRIT__", "pod-7").ephemeral();
    let mistaken = mistaken.sequential().protected().await.unwrap().path;
    let tried = Mutex::new(&client, "/lock").acquire().try_now().await;
    assert!(matches!(tried, Err(Error::WouldBlock { .. })), "{tried:?}");
    client.delete(&mistaken).await.unwrap();
    lock.run(async |_| ()).await.unwrap();
}
