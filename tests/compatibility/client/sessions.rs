//! Sessions: their beginning, their states, their end.

use std::sync::Arc;
use std::time::Duration;

use quorate_client::{Client, ConnectError, Error, OnExpiry, SessionState, SessionTicket};
use quorate_tests::client_scene::{against_both, against_both_alone};
use quorate_tests::server::Product;
use quorate_tests::subjects::Settings;
use quorate_tests::this_test::assert_has;

#[test]
fn closing_a_client_ends_its_session_and_ephemerals() {
    against_both(|scene| async move {
        let (one, other) = (scene.client().await, scene.client().await);
        one.create("/e", b"").ephemeral().await.unwrap();
        other.sync("/").await.unwrap();
        assert!(other.exists("/e").await.unwrap().is_some());
        let clone = one.clone();
        one.close().await;
        assert_eq!(clone.state(), SessionState::Closed);
        let late = clone.get("/").await;
        assert!(matches!(late, Err(Error::Closed { sent: false, .. })));
        other.sync("/").await.unwrap();
        assert!(other.exists("/e").await.unwrap().is_none());
    });
}

#[test]
fn dropping_the_last_clone_ends_the_session() {
    against_both(|scene| async move {
        let (one, other) = (scene.client().await, scene.client().await);
        one.create("/e", b"").ephemeral().await.unwrap();
        other.sync("/").await.unwrap();
        let (stat, watcher) = other.exists("/e").watch().await.unwrap();
        assert!(stat.is_some());
        drop(one);
        watcher.await.unwrap();
    });
}

#[test]
fn a_session_goes_on_with_its_ticket() {
    against_both(|scene| async move {
        let one = scene.client().await;
        one.create("/e", b"").ephemeral().await.unwrap();
        let session = one.session();
        let ticket = one.detach().await.unwrap();
        let ticket: SessionTicket = ticket.export().parse().unwrap();
        let again = scene.builder().ticket(ticket.clone());
        let again = again.connect().await.unwrap();
        assert_eq!(again.session(), session);
        assert!(matches!(again.state(), SessionState::Reconnected { .. }));
        assert_eq!(again.ephemerals("/").await.unwrap(), ["/e"]);
        again.close().await;
        let late = scene.builder().ticket(ticket).connect().await;
        assert!(matches!(late, Err(ConnectError::TicketExpired)), "{late:?}");
    });
}

#[test]
fn a_client_survives_the_restart_of_its_server() {
    against_both_alone(&Settings::default(), |mut scene| async move {
        // A JVM may need long to start again.
        let builder = scene.builder().session_timeout(Duration::from_secs(40));
        let client = builder.connect().await.unwrap();
        let mut states = client.states();
        client.create("/kept", b"1").await.unwrap();
        client.create("/e", b"").ephemeral().await.unwrap();
        let session = client.session();
        let server = Arc::get_mut(&mut scene.server).expect("it is nobody else's");
        server.restart().unwrap();
        // Reads wait for the connection.
        assert_eq!(&client.get("/kept").await.unwrap().0[..], b"1");
        assert_eq!(client.session(), session);
        assert_eq!(client.ephemerals("/").await.unwrap(), ["/e"]);
        while !matches!(states.current(), SessionState::Reconnected { .. }) {
            states.next().await.unwrap();
        }
        let failed = client.get("/kept").fail_fast().await;
        assert!(failed.is_ok(), "{failed:?}");
    });
}

#[test]
fn an_idle_session_stays_alive_and_its_lease_moves_on() {
    let settings = Settings::default().with("tickTime", "500");
    against_both_alone(&settings, |scene| async move {
        // A JVM that has just begun may need a second for an answer.
        let timeout = Duration::from_secs(4);
        // From Quorate the answers to pings are proof enough.
        let builder = scene
            .builder()
            .session_timeout(timeout)
            .keep_lease(scene.server.product() == Product::ApacheZookeeper);
        let client = builder.connect().await.unwrap();
        client.create("/e", b"").ephemeral().await.unwrap();
        let first = client.lease_deadline().unwrap();
        assert!(first.remaining() <= timeout);
        let mut last = first;
        let mut moves = 0;
        while moves < 4 {
            tokio::time::sleep(Duration::from_millis(50)).await;
            let now = client.lease_deadline().unwrap();
            assert!(now >= last);
            assert!(!now.remaining().is_zero(), "it ran out after {moves} moves");
            moves += u32::from(now > last);
            last = now;
        }
        assert_eq!(client.ephemerals("/").await.unwrap(), ["/e"]);
    });
}

/// Unlike `states`, it misses none that lasts a moment only.
#[derive(Debug, Default)]
struct Expiry(tokio::sync::Notify);

impl quorate_client::metrics::Metrics for Expiry {
    fn on_state(&self, state: SessionState) {
        if state == SessionState::Expired {
            self.0.notify_one();
        }
    }
}

#[test]
fn an_expired_session_is_seen_and_the_policy_decides() {
    let settings = Settings::default().with("tickTime", "100");
    against_both_alone(&settings, |scene| async move {
        for policy in [OnExpiry::Stay, OnExpiry::NewSession] {
            let builder = scene.builder().session_timeout(Duration::from_secs(2));
            let expiry = Arc::new(Expiry::default());
            let builder = builder.metrics(Arc::<Expiry>::clone(&expiry));
            let client = builder.on_expiry(policy).connect().await.unwrap();
            let mut states = client.states();
            let session = client.session();
            let other = scene.builder().ticket(client.ticket().unwrap());
            let watching = client.exists("/never").watch().await.unwrap().1;
            // Somebody else ends it.
            other.connect().await.unwrap().close().await;
            expiry.0.notified().await;
            assert!(watching.await.is_err());
            match policy {
                OnExpiry::Stay => {
                    while states.next().await.unwrap() != SessionState::Expired {}
                    let error = client.get("/").await.unwrap_err();
                    assert!(error.needs_new_session(), "{error}");
                    assert_eq!(states.next().await, None);
                }
                OnExpiry::NewSession => {
                    client.get("/").await.unwrap();
                    assert_ne!(client.session(), session);
                }
            }
        }
    });
}

#[test]
fn options_that_contradict_each_other_make_no_client() {
    let builder = || Client::builder("localhost:1");
    let errors = [
        builder().session_timeout(Duration::from_millis(1)).start(),
        builder().session_timeout(Duration::MAX).start(),
        builder().connect_timeout(Duration::ZERO).start(),
        builder()
            .session_timeout(Duration::from_secs(2))
            .attempt_timeout(Duration::from_secs(3))
            .start(),
        builder().frame_bytes_max(10).start(),
        Client::builder("").start(),
        Client::builder("a,,b/c/").start(),
    ];
    for error in errors {
        let error = error.unwrap_err().to_string();
        assert!(error.len() > 20, "{error}");
    }
}

#[tokio::test]
async fn nobody_there_is_said_within_the_limit() {
    let port = quorate_ports::reserve_port();
    let limit = Duration::from_millis(400);
    let client = Client::builder(&format!("127.0.0.1:{port}")).connect_timeout(limit);
    let error = client.connect().await.unwrap_err();
    assert!(matches!(&error, ConnectError::NoServer { failures, .. } if failures.len() == 1));
    assert_has(&error.to_string(), &port.to_string());
}
