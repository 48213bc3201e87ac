//! A server that is told to stop exits with 0, waits for no client and has lost nothing.

use std::os::unix::process::ExitStatusExt;
use std::time::Instant;

use quorate_tests::client::{EPHEMERAL, Message, create, get_data};
use quorate_tests::process::Signal;

use crate::single_server::harness::{ID, Node, PATIENCE};

#[test]
fn sigterm_under_load_exits_with_0_and_loses_nothing() {
    stop_under_load(Signal::TERM);
}

#[test]
fn ctrl_c_under_load_exits_with_0_and_loses_nothing() {
    stop_under_load(Signal::INT);
}

fn stop_under_load(signal: Signal) {
    Node::new().with_busy_storage().play(|scene| {
        for writes in [1, 700, 2_000] {
            scene.writes(writes);
            scene.disturb(&[ID]);
            scene.ensemble.signal(ID, signal).unwrap();
            let status = scene.ensemble.wait_exit_within(ID, PATIENCE).unwrap();
            assert_eq!(status.code(), Some(0), "{status}");
            scene.recover();
        }
    });
}

#[test]
fn stopping_while_starting_exits_with_0() {
    let (mut node, mut client) = Node::new().connected();
    let creates = (0..2_000).map(|number| create(&format!("/n{number}"), &[7; 500], 0));
    client.ask_all(&creates.collect::<Vec<_>>());
    node.kill();
    // Once the log is being read, a signal is heard; before that it ends any program at once.
    for _ in 0..5 {
        node.spawn();
        let deadline = Instant::now() + PATIENCE;
        let status = loop {
            if node.has_ended() {
                break node.wait_exit(PATIENCE);
            }
            assert!(Instant::now() < deadline);
            node.signal(Signal::TERM);
        };
        let is_told = status.success() || status.signal() == Some(15);
        assert!(is_told, "{status}");
    }
    node.start();
    let reply = node.connect().ask(&get_data("/n1999", false));
    assert_eq!(reply.code(), 0);
}

#[test]
fn a_client_that_does_not_read_does_not_hold_up_the_end() {
    let (mut node, mut client) = Node::new().connected();
    client.ask(&create("/big", &[7; 900_000], 0));
    // These sessions outlast the hang deadline, so their expiry cannot unblock the server.
    let mut deaf = node.connect_for(60_000);
    deaf.send_all(&vec![get_data("/big", false); 40]).unwrap();
    // The server is about to be stuck in sending once another client's later request is answered.
    client.ask(&get_data("/big", false));
    let mut silent = node.connect_for(60_000);
    silent.send_raw(&[0, 0]).unwrap();
    node.stop(PATIENCE);
}

#[test]
fn clients_see_the_connection_end_and_resume_their_sessions_after_a_restart() {
    let (mut node, mut client) = Node::new().connected();
    client.ask(&create("/mine", b"", EPHEMERAL));
    node.signal(Signal::TERM);
    assert!(matches!(client.receive().unwrap(), Message::Closed));
    assert_eq!(node.wait_exit(PATIENCE).code(), Some(0));
    node.start();
    let mut again = node.resume(&client).expect("the session is alive");
    let stat = again.ask(&get_data("/mine", false)).stat().unwrap();
    assert_eq!(stat.ephemeral_owner, client.session().id.get());
}
