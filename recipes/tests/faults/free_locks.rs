//! A free lock is granted, a refusal states its reason, and a crowd of waiters stays cheap.

use std::pin::pin;
use std::time::{Duration, Instant};

use quorate_client::Client;
use quorate_recipes::{Election, Error, MultiLock, Mutex, Semaphore};
use quorate_testing::{OpCode, TestServer, Which};

use crate::setup::{SOON, connect, connect_for, names, soon, start, until};

const HOUR: Duration = Duration::from_secs(3600);

/// Leaves `/lock` free, with a record of the lost holder `pod-7`.
async fn lose_holder(server: &TestServer, observer: &Client) {
    let lost = connect(server).await;
    let lock = Mutex::new(&lost, "/lock")
        .identity("pod-7")
        .lock_delay(HOUR);
    let _guard = lock.acquire().await.unwrap();
    server.expire(lost.session().unwrap()).await.unwrap();
    until("the expiry", async || {
        names(observer, "/lock").await.is_empty()
    })
    .await;
}

#[tokio::test]
async fn a_limit_for_holders_does_not_bound_reconnecting_or_the_attempt() {
    let server = TestServer::start().await.unwrap();
    let client = connect_for(&server, SOON).await;
    server.delay(Duration::from_millis(5));
    for limit in [Duration::ZERO, Duration::from_millis(1)] {
        let (lock, permits) = (
            Mutex::new(&client, "/lock"),
            Semaphore::new(&client, "/permits", 1),
        );
        for request in [lock.acquire(), permits.acquire()] {
            let (request, cut) = (
                request.wait_for_holder(limit),
                server.cut_before_next(Which::Any),
            );
            let guard = request.clone().await.unwrap();
            cut.happened().await.unwrap();
            let refused = soon("the refusal", request).await;
            assert!(
                matches!(
                    refused,
                    Err(Error::WouldBlock { .. } | Error::HeldByAnother { .. })
                ),
                "{refused:?}"
            );
            guard.release().await.unwrap();
        }
    }
}

#[tokio::test]
async fn a_refusal_reports_the_lock_delay() {
    let (server, client) = start().await;
    lose_holder(&server, &client).await;
    let request = Mutex::new(&client, "/lock").lock_delay(HOUR).acquire();
    let limited = request.clone().wait_for_holder(Duration::from_millis(1));
    for request in [request.try_now().report_lock_delay(), limited] {
        match soon("the refusal", request).await {
            Err(Error::LockDelay {
                lost_holder,
                remaining,
                ..
            }) => {
                assert_eq!(lost_holder, "pod-7");
                assert!(remaining > HOUR / 2, "{remaining:?}");
            }
            other => panic!("{other:?}"),
        }
    }
}

#[tokio::test]
async fn a_single_try_waits_out_the_whole_lock_delay() {
    const DELAY: Duration = Duration::from_millis(500);
    let (server, client) = start().await;
    lose_holder(&server, &client).await;
    let (lock, since) = (
        Mutex::new(&client, "/lock").lock_delay(DELAY),
        Instant::now(),
    );
    drop(
        lock.acquire()
            .wait_for_holder(Duration::ZERO)
            .await
            .unwrap(),
    );
    assert!(since.elapsed() >= DELAY);
}

#[tokio::test]
async fn a_contender_that_gave_up_before_the_last_release_causes_no_lock_delay() {
    let (_server, client) = start().await;
    let lock = Mutex::new(&client, "/lock");
    let guard = lock.acquire().await.unwrap();
    let failed_try = client.create("/lock/lock-", "").ephemeral().sequential();
    client
        .delete(&failed_try.await.unwrap().path)
        .await
        .unwrap();
    guard.release().await.unwrap();
    drop(lock.lock_delay(HOUR).acquire().try_now().await.unwrap());
}

#[tokio::test]
async fn a_crowd_keeps_its_order_with_few_znodes_and_starves_no_other_client() {
    let (server, client) = start().await;
    let other = connect(&server).await;
    let gate = Mutex::new(&other, "/lock").acquire().await.unwrap();
    let ask = |client| {
        tokio::spawn(
            Mutex::new(client, "/lock")
                .acquire()
                .run(async |lease| lease.token()),
        )
    };
    let crowd = Vec::from_iter((0..50).map(|_| ask(&client)));
    until("the crowd", async || {
        names(&client, "/lock").await.len() == 9
    })
    .await;
    let newcomer = ask(&other);
    until("the newcomer", async || {
        names(&client, "/lock").await.len() == 10
    })
    .await;
    let late = Mutex::new(&client, "/lock")
        .acquire()
        .wait_for_holder(Duration::from_millis(1));
    assert!(matches!(late.await, Err(Error::HeldByAnother { .. })));
    gate.release().await.unwrap();
    let mut tokens = Vec::new();
    for waiter in crowd {
        tokens.push(soon("a grant", waiter).await.unwrap().unwrap());
    }
    assert!(tokens.is_sorted_by(|one, next| one < next));
    assert!(newcomer.await.unwrap().unwrap() < tokens[8]);
}

#[tokio::test]
async fn a_nested_lock_named_after_a_hash_is_not_taken_for_a_kazoo_semaphore() {
    let (_server, client) = start().await;
    let hash = "9e107d9d372bb6826bd81d3542a419d6";
    let inner = Mutex::new(&client, &format!("/orders/{hash}")).delete_when_idle();
    let _inner = inner.acquire().await.unwrap();
    Mutex::new(&client, "/orders")
        .run(async |_| ())
        .await
        .unwrap();

    client.create("/kazoo", "").await.unwrap();
    client
        .create(&format!("/kazoo/{hash}"), "")
        .ephemeral()
        .await
        .unwrap();
    let refused = Mutex::new(&client, "/kazoo").acquire().await;
    assert!(matches!(refused, Err(Error::Foreign { .. })), "{refused:?}");
}

#[tokio::test]
async fn a_limited_wait_on_a_hung_server_times_out_and_leaves_no_znode() {
    let server = TestServer::start().await.unwrap();
    let client = connect_for(&server, SOON).await;
    let (lock, limit) = (Mutex::new(&client, "/lock"), Duration::from_millis(5));
    server.hang(true);
    let late = lock.acquire().wait_at_most(limit).await;
    assert!(
        matches!(late, Err(Error::TimedOut { waited }) if waited == limit),
        "{late:?}"
    );
    server.hang(false);
    soon("the lock", lock.run(async |_| ())).await.unwrap();
}

#[tokio::test]
async fn a_limited_wait_gets_a_lock_that_was_released_while_its_client_was_disconnected() {
    let server = TestServer::start().await.unwrap();
    let holder = connect_for(&server, SOON).await;
    let client = connect_for(&server, SOON).await;
    let guard = Mutex::new(&holder, "/lock").acquire().await.unwrap();
    let limit = Duration::from_secs(2);
    let request = Mutex::new(&client, "/lock").acquire();
    let mut request = pin!(request.wait_for_holder(limit).into_future());
    let queued = async {
        until("the waiter", async || {
            names(&holder, "/lock").await.len() == 2
        })
        .await;
        client.sync("/").await.unwrap();
    };
    tokio::select! {
        biased;
        () = queued => {}
        early = &mut request => panic!("{early:?}"),
    }
    server.refuse_connections(true).await;
    let _cut = server.cut_before_next(OpCode::SetData);
    client.set("/absent", "").await.unwrap_err();
    guard.release().await.unwrap();
    let early = tokio::time::timeout(limit, &mut request).await;
    assert!(early.is_err(), "{early:?}");
    server.refuse_connections(false).await;
    let _guard = soon("the grant", request).await.unwrap();
}

#[tokio::test]
async fn a_grant_that_was_broken_while_its_response_was_lost_does_not_count() {
    let (server, operator) = start().await;
    let client = connect_for(&server, SOON).await;
    operator.create("/lock", "").await.unwrap();
    let plain = operator.create("/lock/plain-lock-", "");
    plain.ephemeral().sequential().await.unwrap();
    let plain = names(&operator, "/lock").await.remove(0);
    let waiter = tokio::spawn(Mutex::new(&client, "/lock").acquire().into_future());
    until("the waiter", async || {
        names(&operator, "/lock").await.len() == 2
    })
    .await;
    server.refuse_connections(true).await;
    let lost = server.cut_after_commit(OpCode::Multi);
    operator.delete(&format!("/lock/{plain}")).await.unwrap();
    lost.happened().await.unwrap();
    let broken = names(&operator, "/lock").await.remove(0);
    operator.delete(&format!("/lock/{broken}")).await.unwrap();
    server.refuse_connections(false).await;
    let _guard = soon("the grant", waiter).await.unwrap().unwrap();
    assert_eq!(names(&operator, "/lock").await.len(), 1);
}

/// Requests `/b`, both `/a` and `/b`, and the leadership of `/e`.
async fn request_each_kind(client: &Client, limit: Duration) -> [Result<(), Error>; 3] {
    let [a, b] = ["/a", "/b"].map(|path| Mutex::new(client, path));
    let election = Election::new(client, "/e");
    let (one, both, led) = tokio::join!(
        b.acquire().wait_for_holder(limit).run(async |_| ()),
        MultiLock::new([a, b])
            .acquire()
            .wait_for_holder(limit)
            .run(async |_| ()),
        election.campaign_for_holder(limit, ""),
    );
    [one, both, led.map(drop)]
}

#[tokio::test]
async fn the_wait_limit_reports_a_taken_lock_as_taken() {
    let server = TestServer::start().await.unwrap();
    let client = connect_for(&server, SOON).await;
    let _guard = Mutex::new(&client, "/b").acquire().await.unwrap();
    let _leadership = Election::new(&client, "/e").campaign("").await.unwrap();
    for tried in request_each_kind(&client, Duration::ZERO).await {
        assert!(matches!(tried, Err(Error::WouldBlock { .. })), "{tried:?}");
    }
    let limit = Duration::from_millis(20);
    for late in request_each_kind(&client, limit).await {
        assert!(
            matches!(late, Err(Error::HeldByAnother { waited, .. }) if waited == limit),
            "{late:?}"
        );
    }
    assert!(names(&client, "/a").await.is_empty());
}

#[tokio::test]
async fn the_wait_limit_reports_an_outage_after_the_limit_or_the_session_timeout() {
    let server = TestServer::start().await.unwrap();
    let client = connect_for(&server, Duration::from_secs(1)).await;
    let timeout = client.session_timeout();
    server.hang(true);
    let check = async |limit: Duration| {
        for late in request_each_kind(&client, limit).await {
            // The requests begin a moment apart.
            let least = limit.max(timeout).mul_f64(0.9);
            assert!(
                matches!(late, Err(Error::Unavailable { waited, .. }) if waited >= least),
                "{limit:?}: {late:?}"
            );
        }
    };
    let all = async {
        tokio::join!(
            check(Duration::ZERO),
            check(timeout / 5),
            check(timeout * 3)
        )
    };
    soon("the errors", all).await;
}
