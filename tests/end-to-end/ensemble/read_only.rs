//! Reading without a majority, for clients that agree to it (compatibility reference, 5.9).

use quorate_protocol::handshake::ConnectRequest;
use quorate_protocol::{ErrorCode, Request};
use quorate_tests::client::{
    Connection, Message, Session, create, exists, get_data, hello, hello_again, set_data, sync,
};
use quorate_tests::this_test::{assert_has, until};

use crate::ensemble::members::open;
use crate::ensemble::scene::{ensemble, ours};
use crate::ensemble::words::wait_for;

const SESSION_MS: i32 = 40_000;

fn agreeing() -> ConnectRequest {
    ConnectRequest {
        read_only: Some(true),
        ..hello(SESSION_MS)
    }
}

/// Waits until the server has ended a connection.
fn wait_for_the_end(client: &mut Connection) {
    until(|| match client.receive() {
        Ok(Message::Closed) | Err(_) => Ok(()),
        _ => Err("the connection stays"),
    });
}

/// Apache ZooKeeper takes the setting from the command line of Java only.
#[test]
fn a_server_without_a_majority_serves_readers_that_agree() {
    let Some(ensemble) = ours(3) else { return };
    let mut ensemble = ensemble.with("readonlymode.enabled", "true");
    ensemble.start().unwrap();
    let id = ensemble.follower().unwrap();
    let address = ensemble.address(id);
    let mut global = open(&ensemble, id);
    assert_eq!(global.ask(&create("/x", b"old", 0)).code(), 0);
    assert_eq!(ensemble.word(id, "isro").unwrap(), "rw");
    for other in ensemble.others(id) {
        ensemble.kill(other);
    }
    wait_for(&ensemble, id, "isro", |said| said.contains("ro"));
    let srvr = ensemble.word(id, "srvr").unwrap();
    let second = srvr.lines().nth(1).unwrap_or_default();
    assert_eq!(second, "READ-ONLY mode; serving only read-only clients");
    assert_has(&srvr, "\nMode: read-only\n");
    wait_for_the_end(&mut global);

    // Who does not agree is turned away, and so is who has a session of the ensemble.
    assert!(Connection::open(address, SESSION_MS).is_err());
    let mut resumed = Connection::dial(address).unwrap();
    let with_session = ConnectRequest {
        read_only: Some(true),
        ..hello_again(&global.session(), 0)
    };
    assert!(resumed.handshake(&with_session).unwrap().is_none());

    let mut reader = Connection::dial(address).unwrap();
    let welcome = reader.handshake(&agreeing()).unwrap().unwrap();
    assert_eq!(welcome.read_only, Some(true));
    let local = reader.session();
    let reply = reader.ask(&get_data("/x", true));
    assert_eq!(reply.data(), Some(&b"old"[..]));
    assert_eq!(reader.ask(&exists("/y", true)).code(), -101);
    assert_eq!(reader.ask(&Request::Ping).code(), 0);
    let refused = ErrorCode::NotReadOnly.code();
    for request in [
        create("/y", b"", 0),
        create("/y", b"", 1),
        set_data("/x", b"new", -1),
        sync("/x"),
    ] {
        assert_eq!(reader.ask(&request).code(), refused, "{request:?}");
    }
    let mut leaving = Connection::dial(address).unwrap();
    leaving.handshake(&agreeing()).unwrap().unwrap();
    assert_eq!(leaving.ask(&Request::CloseSession).code(), 0);

    // With a majority, it is over with reading only.
    ensemble.start().unwrap();
    wait_for_the_end(&mut reader);
    wait_for(&ensemble, id, "isro", |said| said.contains("rw"));
    let resume = |session: &Session| until(|| Connection::resume(ensemble.address(id), session, 0));
    assert!(resume(&local).is_none(), "nobody knows it any more");
    let mut global = resume(&global.session()).expect("it lives on");
    assert_eq!(global.ask(&set_data("/x", b"new", -1)).code(), 0);
}

#[test]
fn without_the_setting_nobody_is_served_without_a_majority() {
    let mut ensemble = ensemble(3);
    ensemble.start().unwrap();
    let id = ensemble.follower().unwrap();
    for other in ensemble.others(id) {
        ensemble.kill(other);
    }
    wait_for(&ensemble, id, "srvr", |said| {
        said.contains("not currently serving")
    });
    let mut reader = Connection::dial(ensemble.address(id)).unwrap();
    assert!(!matches!(reader.handshake(&agreeing()), Ok(Some(_))));
}
