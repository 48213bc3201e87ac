//! What is not answered without a majority, so that it means something when it is.

use std::thread;
use std::time::{Duration, Instant};

use quorate_protocol::Request;
use quorate_tests::client::{
    Connection, EPHEMERAL, Message, create, get_data, is_closed, is_silence, set_data, sync,
};
use quorate_tests::ensemble::{Ensemble, PATIENCE};
use quorate_tests::this_test::until;

use crate::ensemble::members::open;
use crate::ensemble::scene::{ensemble, ours, wait_for_role};

/// Far longer than an answer takes that waits for nobody.
const SILENCE: Duration = Duration::from_secs(2);

/// Fails unless there is an answer while all other servers stand still, or unless there is none. It must come
/// when they go on.
fn check_alone(mut ensemble: Ensemble, questions: &[(Request, bool)]) {
    // The server must not give the client up meanwhile.
    ensemble.set("syncLimit", "100");
    ensemble.start().unwrap();
    let id = ensemble.follower().unwrap();
    assert_eq!(open(&ensemble, id).ask(&create("/x", b"old", 0)).code(), 0);
    for (request, is_answered) in questions {
        let mut client = open(&ensemble, id);
        assert_eq!(client.ask(&set_data("/x", b"new", -1)).code(), 0);
        for other in ensemble.others(id) {
            ensemble.freeze(other).unwrap();
        }
        client.set_silence(SILENCE).unwrap();
        client.send(request).unwrap();
        let first = client.receive();
        for other in ensemble.others(id) {
            ensemble.thaw(other).unwrap();
        }
        client.set_silence(PATIENCE).unwrap();
        let (reply, was_answered) = match first {
            Err(error) if is_silence(&error) => (client.receive().unwrap(), false),
            first => (first.unwrap(), true),
        };
        assert_eq!(was_answered, *is_answered, "{request:?}");
        assert!(matches!(reply, Message::Reply(reply) if reply.code() == 0));
    }
}

#[test]
fn a_read_is_answered_by_one_server_alone_unless_reads_are_linearizable() {
    check_alone(ensemble(3), &[(get_data("/x", false), true)]);
    if let Some(ensemble) = ours(3) {
        let ensemble = ensemble.with("quorate.linearizableReads", "true");
        check_alone(ensemble, &[(get_data("/x", false), false)]);
    }
}

/// Apache ZooKeeper's followers answer pings by themselves.
#[test]
fn neither_a_ping_nor_a_sync_is_answered_without_a_majority() {
    let Some(ensemble) = ours(3) else { return };
    check_alone(ensemble, &[(Request::Ping, false), (sync("/x"), false)]);
}

/// A read on a follower is no business of the leader, but that the session lives is.
#[test]
fn a_session_that_only_reads_from_a_follower_does_not_expire() {
    const SHORT: Duration = Duration::from_secs(2);
    let mut ensemble = ensemble(3);
    ensemble.start().unwrap();
    let id = ensemble.follower().unwrap();
    let mut client = until(|| Connection::open(ensemble.address(id), 2_000));
    assert_eq!(client.session().timeout_ms, 2_000);
    let begun = Instant::now();
    while begun.elapsed() < 5 * SHORT {
        assert_eq!(client.ask(&get_data("/", false)).code(), 0);
        // Often enough to be alive, and no more: others need the processor.
        thread::sleep(SHORT / 10);
    }
    // Through the log, which knows whether the session has ended.
    assert_eq!(client.ask(&create("/alive", b"", EPHEMERAL)).code(), 0);
}

/// It hears from its leader all the time, and neither knows what the others have agreed on since.
#[test]
fn a_follower_whose_leader_has_lost_the_majority_stops_serving() {
    let Some(mut ensemble) = ours(5) else { return };
    let leader = ensemble.start().unwrap();
    let id = ensemble.follower().unwrap();
    let mut client = open(&ensemble, id);
    let mut others = ensemble.others(leader);
    others.retain(|other| *other != id);
    for other in &others {
        ensemble.freeze(*other).unwrap();
    }
    client.set_silence(PATIENCE).unwrap();
    // Reads are answered for a while, and then the connection ends.
    let ended = until(|| match client.call(&get_data("/", false)) {
        Ok(reply) => {
            assert_eq!(reply.code(), 0);
            Err("it serves on")
        }
        Err(error) => Ok(error),
    });
    assert!(is_closed(&ended), "{ended}");
    for id in [id, leader] {
        wait_for_role(&ensemble, id, None);
    }
    for other in others {
        ensemble.thaw(other).unwrap();
    }
    ensemble.wait_until_all_serve().unwrap();
}
