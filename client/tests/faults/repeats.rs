//! Requests that the client sends again by itself.

use std::time::Duration;

use quorate_client::watch::Item;
use quorate_client::{Client, EventType, OnExpiry};
use quorate_testing::{OpCode, TestServer};

use crate::within;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_guaranteed_delete_ends_with_its_session() {
    within(async {
        let server = TestServer::start().await.unwrap();
        let builder = Client::builder(&server.connect_string()).on_expiry(OnExpiry::NewSession);
        let client = builder.connect().await.unwrap();
        client.create("/leader", b"").await.unwrap();
        let session = client.session().unwrap();
        server.refuse_connections(true).await;
        let cut = server.cut_before_next(OpCode::Delete);
        let delete = client.delete("/leader").guaranteed().fail_fast().send();
        cut.happened().await.unwrap();
        server.expire(session).await.unwrap();
        server.refuse_connections(false).await;
        let error = delete.await.unwrap_err();
        assert!(error.needs_new_session(), "{error}");
        let left = client.exists("/leader").wait_for_reconnect(Duration::MAX);
        assert!(left.await.unwrap().is_some());
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_watch_whose_answer_was_lost_tells_of_what_came_after_it() {
    within(async {
        let ensemble = quorate_testing::Ensemble::start(3).await.unwrap();
        let server = ensemble.server(1);
        let client = Client::connect(&server.connect_string()).await.unwrap();
        let other = Client::connect(&ensemble.server(2).connect_string())
            .await
            .unwrap();
        client.create("/a", b"").await.unwrap();
        server.refuse_connections(true).await;
        let cut = server.cut_after_commit(OpCode::AddWatch);
        let watch = client.watch("/a").wait_for_reconnect(Duration::MAX).send();
        cut.happened().await.unwrap();
        other.set("/a", b"1").await.unwrap();
        server.refuse_connections(false).await;
        let told = watch.await.unwrap().next().await;
        assert!(
            matches!(&told, Ok(Item::Event(event)) if event.kind == EventType::NodeDataChanged),
            "{told:?}"
        );
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_protected_create_finds_its_znode_among_more_than_an_answer_holds() {
    within(async {
        let server = TestServer::start().await.unwrap();
        let builder = Client::builder(&server.connect_string()).reply_bytes_max(2_000);
        let client = builder.connect().await.unwrap();
        let create = || client.create("/n-", b"").sequential().protected();
        for _ in 0..100 {
            create().await.unwrap();
        }
        let cut = server.cut_after_commit(quorate_testing::Which::Write);
        let created = create().await.unwrap();
        cut.happened().await.unwrap();
        assert!(created.path.ends_with("n-0000000100"), "{created:?}");
    })
    .await;
}
