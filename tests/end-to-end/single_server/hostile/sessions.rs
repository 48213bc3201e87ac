//! Sessions that others reach for: wrong passwords, takeovers, packets that come too late.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;

use bytes::Bytes;
use quorate_protocol::handshake::{ConnectRequest, ConnectResponse};
use quorate_protocol::{OpCode, Request, SessionId};
use quorate_tests::client::{
    Connection, EPHEMERAL, Message, Session, create, exists, get_data, hello, request_frame,
    set_data,
};

use super::neighbour::Neighbour;
use crate::single_server::harness::{NO_NODE, Node};

/// What is said to somebody who asks for a session with this password, before the connection ends.
fn resume_with(node: &Node, id: i64, password: Option<Bytes>) -> ConnectResponse {
    let mut stranger = Connection::dial(node.address()).unwrap();
    let request = ConnectRequest {
        session_id: SessionId::new(id),
        password,
        ..hello(5_000)
    };
    let answer = stranger.handshake(&request).unwrap().expect("an answer");
    assert!(stranger.read_to_close().unwrap().is_empty());
    answer
}

/// A session with an ephemeral of its own.
fn owner(node: &Node, path: &str) -> Connection {
    let mut client = node.connect_for(10_000);
    let made = client.ask(&create(path, b"", EPHEMERAL));
    assert_eq!(made.code(), 0);
    client
}

#[test]
fn whoever_does_not_know_the_password_is_refused_and_the_session_does_not_notice() {
    let node = Node::new().started();
    let mut victim = owner(&node, "/mine");
    let Session { id, password, .. } = victim.session();
    let right = password.as_bytes().to_vec();
    let mut wrong: Vec<Option<Vec<u8>>> = vec![
        None,
        Some(Vec::new()),
        Some(vec![0; 16]),
        Some(vec![0xff; 16]),
        Some(right[..15].to_vec()),
        Some([&right[..], &[0]].concat()),
        Some([&right[..], &right[..]].concat()),
        Some(vec![7; 2_000]),
    ];
    for bit in (0..128).step_by(11) {
        let mut flipped = right.clone();
        flipped[bit / 8] ^= 1 << (bit % 8);
        wrong.push(Some(flipped));
    }
    let id = id.get();
    let others = [id + 1, id - 1, -id, !id, 1, i64::MAX, i64::MIN];
    let wrong = wrong.into_iter().map(|password| (id, password));
    // The right password of another session.
    let others = others.map(|id| (id, Some(right.clone())));
    for (id, password) in wrong.chain(others) {
        let answer = resume_with(&node, id, password.clone().map(Bytes::from));
        let refusal = ConnectResponse::expired(Some(false));
        let sentence = "a wrong password is refused";
        assert_eq!(answer, refusal, "{sentence}: {id:#x} {password:?}");
        let written = victim.ask(&set_data("/mine", b"", -1));
        assert_eq!(written.code(), 0, "and leaves the live connection alone");
    }
    let mine = victim.ask(&exists("/mine", false));
    assert_eq!(mine.stat().unwrap().ephemeral_owner, id);
}

/// From the moment a session has moved on, nothing that its old connection sends counts,
/// however early it was sent.
#[test]
fn a_session_that_moves_from_connection_to_connection_leaves_the_late_packets_of_each_behind() {
    const ROUNDS: usize = 40;
    const WRITES: usize = 100;
    let (node, mut neighbour) = Neighbour::beside(Node::new());
    let mut current = owner(&node, "/mine");
    let session = current.session();
    current.ask(&create("/counter", b"", 0));
    let mut version = 0;
    let mut before: Vec<Connection> = Vec::new();
    for round in 0..ROUNDS {
        // These are under way while the session moves; some first part of them counts.
        current
            .send_all(&vec![set_data("/counter", b"old", -1); WRITES])
            .unwrap();
        let mut next = node.resume(&current).expect("the session lives");
        let moved = next.ask(&get_data("/counter", false));
        let done = moved.stat().unwrap().version - version;
        assert!((0..=100).contains(&done), "round {round}: {done}");
        version += done;
        // These come too late, from each connection it ever had.
        let late = request_frame(9_999, &set_data("/counter", b"late", -1));
        for old in before.iter_mut().chain([&mut current]) {
            // Most are closed already.
            let _ = old.send_raw(&late);
            let _ = old.send_raw(&request_frame(9_999, &Request::CloseSession));
        }
        current.expect_reply(9_999, OpCode::SetData);
        current.expect_reply(9_999, OpCode::CloseSession);
        let answers = current.read_to_close().unwrap();
        let is_done = |answer: &&Message| matches!(answer, Message::Reply(it) if it.code() == 0);
        let told = answers.iter().filter(is_done).count();
        let done = usize::try_from(done).unwrap();
        assert!(told <= done, "round {round}: {told} told, {done} done");
        let set = next.ask(&set_data("/counter", b"new", version));
        assert_eq!(set.code(), 0, "round {round}: nobody else has written");
        version += 1;
        before.push(std::mem::replace(&mut current, next));
        neighbour.goes_on("a takeover");
    }
    let mine = current.ask(&exists("/mine", false));
    assert_eq!(mine.stat().unwrap().ephemeral_owner, session.id.get());
    let closed = current.ask(&Request::CloseSession);
    assert_eq!(closed.code(), 0);
    let gone = neighbour.client.ask(&exists("/mine", false));
    assert_eq!(gone.code(), NO_NODE);
    let read = neighbour.client.ask(&get_data("/counter", false));
    assert_eq!(read.stat().unwrap().version, version);
}

#[test]
fn many_who_fight_for_one_session_end_with_one_of_them_having_it() {
    const WINS: usize = 50;
    let (node, mut neighbour) = Neighbour::beside(Node::new());
    let first = owner(&node, "/mine");
    let session = first.session();
    let address = node.address();
    let won = AtomicUsize::new(0);
    let fight = || {
        while won.load(Ordering::Relaxed) < WINS {
            // Somebody else may take it before the answer has come.
            match Connection::resume(address, &session, 0) {
                Ok(Some(mut connection)) => {
                    won.fetch_add(1, Ordering::Relaxed);
                    let _ = connection.call(&Request::Ping);
                }
                Ok(None) => panic!("the session is said to have ended"),
                Err(_) => {}
            }
        }
    };
    thread::scope(|scope| {
        let fighters: Vec<_> = (0..8).map(|_| scope.spawn(fight)).collect();
        while fighters.iter().any(|fighter| !fighter.is_finished()) {
            neighbour.goes_on("a fight for a session");
        }
    });
    let mut last = Connection::resume(address, &session, 0).unwrap().unwrap();
    let mine = last.ask(&exists("/mine", false));
    assert_eq!(mine.stat().unwrap().ephemeral_owner, session.id.get());
}
