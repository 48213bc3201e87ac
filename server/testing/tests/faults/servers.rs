//! Faults of servers, and between them.

use std::io;
use std::time::Duration;

use quorate_protocol::ErrorCode;
use quorate_testing::{Ensemble, Error};
use tokio::net::TcpStream;

use crate::conversation::{Conversation, EPHEMERAL, PERSISTENT, create, get};
use crate::{open, resume, start, start_three};

#[tokio::test]
async fn a_server_keeps_its_data_and_its_sessions_over_a_stop_and_over_a_kill() {
    let server = start().await;
    let address = server.address();
    let mut client = open(&server).await;
    client.create("/a").await.expect("it is created");
    for kill in [false, true] {
        match kill {
            true => server.kill().await.expect("it runs"),
            false => server.stop().await.expect("it runs"),
        }
        assert!(!server.is_running());
        client.assert_cut().await;
        let refused = TcpStream::connect(address).await;
        let refused = refused.expect_err("nobody listens");
        assert_eq!(refused.kind(), io::ErrorKind::ConnectionRefused);
        server.start().await.expect("it starts again");
        assert_eq!(server.address(), address);
        client = resume(&client, &server).await;
        assert!(client.has("/a").await.expect("an answer"));
    }
}

#[tokio::test]
async fn what_is_up_is_not_started_and_what_is_down_not_stopped() {
    let server = start().await;
    let error = server.start().await.expect_err("it runs");
    assert!(matches!(error, Error::Running { server: 1 }), "{error}");
    server.kill().await.expect("it runs");
    for error in [
        server.kill().await.expect_err("it is down"),
        server.stop().await.expect_err("it is down"),
        server.wait_until_ready().await.expect_err("it is down"),
    ] {
        assert!(matches!(error, Error::NotRunning { server: 1 }), "{error}");
    }
}

#[tokio::test]
async fn another_server_leads_when_the_leader_is_killed_and_it_returns_as_one_of_them() {
    let ensemble = start_three().await;
    let first = ensemble.wait_for_leader().await.expect("a leader");
    let other = ensemble.server(first % 3 + 1).address();
    Conversation::make(other, "/a").await;
    ensemble.server(first).kill().await.expect("it runs");
    assert_ne!(ensemble.leader(), Some(first));
    Conversation::make(other, "/b").await;
    let second = ensemble.wait_for_leader().await.expect("a leader");
    assert_ne!(second, first);
    ensemble.server(first).start().await.expect("it starts");
    let first = ensemble.server(first).address();
    assert!(Conversation::look(first, "/a").await);
    assert!(Conversation::look(first, "/b").await);
}

#[tokio::test]
async fn without_a_majority_nobody_leads_and_a_server_starts_all_the_same() {
    let ensemble = Ensemble::builder().servers(3);
    let ensemble = ensemble.patience(Duration::from_secs(30)).start().await;
    let ensemble = ensemble.expect("it starts");
    for id in 1..=3 {
        ensemble.server(id).kill().await.expect("it runs");
    }
    ensemble.server(2).start().await.expect("it starts");
    assert_eq!(ensemble.leader(), None);
    ensemble.server(3).start().await.expect("it starts");
    ensemble.server(2).wait_until_ready().await.expect("it is");
    assert_ne!(ensemble.wait_for_leader().await.expect("a leader"), 1);
}

#[tokio::test]
async fn another_server_leads_when_the_leader_has_stopped() {
    let ensemble = start_three().await;
    let first = ensemble.wait_for_leader().await.expect("a leader");
    ensemble.server(first).stop().await.expect("it runs");
    let second = ensemble.wait_for_leader().await.expect("a leader");
    assert_ne!(second, first);
}

/// The minority is the leader, or a follower.
async fn minority_refuses(is_leader: bool) {
    let ensemble = start_three().await;
    let leader = ensemble.wait_for_leader().await.expect("a leader");
    let alone = if is_leader { leader } else { leader % 3 + 1 };
    let others: Vec<u64> = (1..=3).filter(|id| *id != alone).collect();
    let minority = ensemble.server(alone).address();
    let majority = ensemble.server(others[0]).address();
    let mut cut_off = Conversation::open_in_time(minority).await;

    ensemble.partition(&[alone], &others);
    // It may be cut off already, and say so.
    cut_off.send(&create("/minority", PERSISTENT)).await.ok();
    Conversation::make(majority, "/majority").await;
    let leader = ensemble.wait_for_leader().await.expect("a leader");
    assert!(others.contains(&leader));
    // It never says that it has done it, and turns its clients away.
    cut_off.assert_cut().await;
    let turned_away = Conversation::open(minority).await;
    turned_away.expect_err("it takes no client either");

    ensemble.heal();
    assert!(Conversation::look(minority, "/majority").await);
    Conversation::make(minority, "/healed").await;
    assert!(Conversation::look(majority, "/healed").await);
}

#[tokio::test]
async fn a_follower_that_is_cut_off_refuses_until_the_ways_are_open_again() {
    minority_refuses(false).await;
}

#[tokio::test]
async fn a_leader_that_is_cut_off_refuses_until_the_ways_are_open_again() {
    minority_refuses(true).await;
}

#[tokio::test]
async fn a_session_that_is_expired_is_gone_on_all_servers_with_its_ephemerals() {
    let ensemble = start_three().await;
    let mut client = open(ensemble.server(1)).await;
    let made = client.call(&create("/e", EPHEMERAL)).await;
    assert_eq!(made.expect("an answer"), 0);
    client.create("/p").await.expect("it is created");
    let mut watcher = open(ensemble.server(2)).await;
    assert!(watcher.has("/e").await.expect("an answer"));

    ensemble.expire(client.session.id).await.expect("it ends");
    // No sync: it has ended on all of them.
    for id in 1..=3 {
        let mut other = open(ensemble.server(id)).await;
        for (path, expected) in [("/e", ErrorCode::NoNode.code()), ("/p", 0)] {
            let code = other.call(&get(path, false)).await.expect("an answer");
            assert_eq!(code, expected, "{path}");
        }
    }
    client.assert_cut().await;
    let error = client.resume(ensemble.server(3).address()).await;
    let error = error.expect_err("it has expired").to_string();
    assert_eq!(error, "the session has expired");
    assert!(watcher.has("/p").await.expect("others go on"));

    ensemble.expire(client.session.id).await.expect("once more");
    let error = ensemble.expire(0).await.expect_err("that is none");
    assert!(matches!(error, Error::NoSession), "{error}");
}

#[tokio::test]
async fn a_session_can_be_expired_while_its_server_is_down() {
    let ensemble = start_three().await;
    let leader = ensemble.wait_for_leader().await.expect("a leader");
    let mut client = open(ensemble.server(leader)).await;
    let made = client.call(&create("/e", EPHEMERAL)).await;
    assert_eq!(made.expect("an answer"), 0);
    ensemble.server(leader).kill().await.expect("it runs");
    ensemble.expire(client.session.id).await.expect("it ends");
    let mut other = open(ensemble.server(leader % 3 + 1)).await;
    assert!(!other.has("/e").await.expect("an answer"));
}

#[tokio::test]
async fn a_leader_that_stands_still_is_replaced_and_follows_when_it_goes_on() {
    let ensemble = start_three().await;
    let first = ensemble.wait_for_leader().await.expect("a leader");
    let other = ensemble.server(first % 3 + 1).address();
    ensemble.server(first).freeze().await.expect("it runs");
    assert_ne!(ensemble.leader(), Some(first));
    assert_ne!(ensemble.wait_for_leader().await.expect("another"), first);
    Conversation::make(other, "/a").await;
    // It accepts, and says nothing.
    let address = ensemble.server(first).address();
    TcpStream::connect(address).await.expect("its sockets stay");
    ensemble.server(first).thaw();
    assert!(Conversation::look(address, "/a").await);

    ensemble.server(first).freeze().await.expect("it runs");
    ensemble.server(first).kill().await.expect("also like this");
    ensemble.server(first).start().await.expect("it starts");
    ensemble.server(first).freeze().await.expect("it runs");
    // And the end of all of them.
    drop(ensemble);
}

/// The limit applies to a whole process, so the test runs again in one of its own.
#[cfg(target_os = "linux")]
#[tokio::test]
async fn the_heap_of_the_host_program_does_not_make_a_server_refuse_writes() {
    const IS_LIMITED: &str = "QUORATE_TEST_IS_LIMITED";
    if std::env::var_os(IS_LIMITED).is_none() {
        let output = std::process::Command::new("sh")
            .args(["-c", r#"ulimit -d 1048576 && exec "$0" "$1""#])
            .arg(std::env::current_exe().expect("a path"))
            .arg("the_heap_of_the_host_program")
            .env(IS_LIMITED, "1")
            .output()
            .expect("a shell");
        let text = String::from_utf8_lossy(&output.stdout);
        return assert!(text.contains("1 passed"), "{output:?}");
    }
    let heap = std::hint::black_box(vec![1_u8; 700 << 20]);
    let server = start().await;
    let mut client = open(&server).await;
    for number in 0..20 {
        let path = format!("/{number}");
        client.create(&path).await.expect("it is created");
    }
    drop(heap);
}
