//! Sessions as clients see them: expiry, resumption, and the order of replies and events.

use std::thread;
use std::time::{Duration, Instant};

use quorate_protocol::handshake::ConnectRequest;
use quorate_protocol::multi::MultiOp;
use quorate_protocol::{EventType, Request, Response, Zxid};
use quorate_tests::client::{
    Connection, EPHEMERAL, Event, Message, Reply, add_watch, create, exists, get_children,
    get_data, hello, set_data, set_record, sync,
};
use quorate_tests::process::Signal;
use quorate_tests::this_test::{assert_has, until};

use crate::single_server::harness::{NO_NODE, Node};

/// Returns the next reply and the events that precede it.
fn next_reply(client: &mut Connection) -> (Vec<Event>, Reply) {
    let mut events = Vec::new();
    loop {
        match client.receive().unwrap() {
            Message::Event(event) => events.push(event),
            Message::Reply(reply) => return (events, reply),
            Message::Closed => panic!("closed after {events:?}"),
        }
    }
}

/// Compatibility 3.4: frames form one stream, in which no reply shows a change before its event.
#[test]
fn events_come_before_any_reply_that_shows_their_change() {
    let (node, mut writer) = Node::new().connected();
    let mut reader = node.connect();
    writer.ask(&create("/w", b"", 0));
    reader.ask(&get_data("/w", true));
    let mut known_version = 0;
    thread::scope(|scope| {
        scope.spawn(|| {
            for _ in 0..500 {
                writer.ask(&set_data("/w", b"", -1));
            }
        });
        while known_version < 500 {
            // The watch is set while known_version is current; the event must come first.
            let reads = [get_data("/w", false), get_data("/w", true)];
            reader.send_all(&reads).unwrap();
            let mut armed = true;
            for _ in 0..2 {
                let (events, reply) = next_reply(&mut reader);
                for event in events {
                    assert!(armed, "one event for one watch");
                    assert_eq!(event.kind, EventType::NodeDataChanged);
                    armed = false;
                }
                let version = reply.stat().unwrap().version;
                assert!(version >= known_version, "a read goes back");
                let is_known = version == known_version || !armed;
                assert!(is_known, "{version} was shown before its event");
                known_version = version;
            }
        }
    });
}

/// There are so many events that the server delivers them in batches. None may be late, duplicated
/// or out of order.
#[test]
fn each_of_many_events_comes_before_any_reply_that_shows_its_change() {
    const PATHS: usize = 300;
    const WATCHERS: usize = 60;
    let (node, mut writer) = Node::new().connected();
    writer.ask(&create("/m", b"", 0));
    let paths: Vec<String> = (0..PATHS).map(|number| format!("/m/{number}")).collect();
    let creates = paths.iter().map(|path| create(path, b"", 0));
    writer.ask_all(&creates.collect::<Vec<_>>());
    let mut watchers: Vec<Connection> = (0..WATCHERS).map(|_| node.connect()).collect();
    for (number, watcher) in watchers.iter_mut().enumerate() {
        if number % 2 == 0 {
            watcher.ask(&add_watch("/m", true));
            continue;
        }
        let reads: Vec<Request> = paths.iter().map(|path| get_data(path, true)).collect();
        watcher.ask_all(&reads);
    }
    let sets = paths
        .iter()
        .map(|path| MultiOp::SetData(set_record(path, b"new", -1)));
    let written = writer.send(&Request::Multi(sets.collect())).unwrap();
    thread::scope(|scope| {
        for watcher in &mut watchers {
            scope.spawn(|| {
                let mut seen = Vec::new();
                let mut shown = false;
                // The reply that shows the new data must follow all events.
                while !shown {
                    watcher.send(&get_data("/m/0", false)).unwrap();
                    let (events, reply) = next_reply(watcher);
                    seen.extend(events);
                    shown = reply.data() == Some(b"new");
                    let due = if shown { PATHS } else { 0 };
                    assert_eq!(seen.len(), due, "at {}", reply.zxid);
                }
                assert!(seen.iter().map(|event| &event.path).eq(&paths));
                // No event is delivered twice.
                watcher.ask_all(&[Request::Ping]);
            });
        }
    });
    let reply = writer.reply();
    assert_eq!((reply.xid, reply.code()), (written, 0));
}

/// Compatibility 5.6: the server replies, closes the connection and ignores later pipelined
/// requests.
#[test]
fn close_session_replies_disconnects_and_ignores_later_requests() {
    let (node, mut witness) = Node::new().connected();
    let mut client = node.connect();
    client.ask(&create("/mine", b"", EPHEMERAL));
    client.ask(&exists("/mine", true));
    witness.ask(&exists("/mine", true));
    let requests = [
        set_data("/mine", b"x", -1),
        Request::CloseSession,
        create("/after", b"", 0),
        Request::Ping,
    ];
    client.send_all(&requests).unwrap();
    let seen = client.read_to_close().unwrap();
    let shown = seen.iter().map(|message| match message {
        Message::Event(event) => format!("{:?}", event.kind),
        Message::Reply(reply) => match &reply.result {
            Ok(Response::Empty) => "closed".to_owned(),
            Ok(_) => "answer".to_owned(),
            Err(code) => code.to_string(),
        },
        Message::Closed => "end".to_owned(),
    });
    let shown: Vec<String> = shown.collect();
    assert_eq!(shown, ["NodeDataChanged", "answer", "closed"]);
    let changed = witness.next_event().unwrap();
    assert_eq!(changed.kind, EventType::NodeDataChanged);
    assert_eq!(witness.ask(&exists("/mine", false)).code(), NO_NODE);
    assert_eq!(witness.ask(&exists("/after", false)).code(), NO_NODE);
    assert!(node.resume(&client).is_none());
}

#[test]
fn close_racing_with_a_resume_leaves_no_ephemerals() {
    let (node, mut witness) = Node::new().connected();
    for round in 0..30 {
        let mut client = node.connect();
        let path = format!("/r{round}");
        let requests = [create(&path, b"", EPHEMERAL), Request::CloseSession];
        client.send_all(&requests).unwrap();
        // A resume that races with the close either wins or finds no session.
        if let Some(mut resumed) = node.resume(&client) {
            let reply = resumed.call(&Request::CloseSession);
            assert!(reply.is_ok_and(|reply| reply.code() == 0) || resumed.waiting() > 0);
        }
        witness.ask(&sync("/"));
        let left = witness.ask(&exists(&path, false));
        assert_eq!(left.code(), NO_NODE, "{round}");
    }
}

/// A server that was paused cannot tell which clients were silent in the meantime.
#[test]
fn paused_server_does_not_expire_sessions_that_kept_pinging() {
    let node = Node::new().started();
    let mut witness = node.connect_for(60_000);
    let mut clients: Vec<Connection> = Vec::new();
    for number in 0..40 {
        let mut client = node.connect_for(1_600);
        client.ask(&create(&format!("/paused{number}"), b"", EPHEMERAL));
        clients.push(client);
        // The pings are concurrent, because 40 sequential round trips can outlast a session on a busy machine.
        for client in &mut clients {
            client.send(&Request::Ping).unwrap();
        }
        for client in &mut clients {
            client.reply();
        }
    }
    for _ in 0..3 {
        node.signal(Signal::STOP);
        let begun = Instant::now();
        while begun.elapsed() < Duration::from_millis(3_000) {
            for client in &mut clients {
                client.send(&Request::Ping).unwrap();
            }
            thread::sleep(Duration::from_millis(100));
        }
        node.signal(Signal::CONT);
        for client in &mut clients {
            while client.waiting() > 0 {
                client.reply();
            }
        }
    }
    let mut alive = || {
        let reply = witness.ask(&get_children("/", false));
        let names = reply.children().unwrap().iter();
        names.filter(|name| name.starts_with("paused")).count()
    };
    assert_eq!(alive(), 40);
    // Sessions that really are silent still expire.
    drop(clients);
    until(|| match alive() {
        0 => Ok(()),
        left => Err(format!("{left} sessions are immortal")),
    });
}

#[test]
fn clients_with_a_later_zxid_are_logged_once_with_a_remedy() {
    let mut node = Node::new().started();
    for _ in 0..5 {
        let ahead = ConnectRequest {
            last_zxid_seen: Zxid(1 << 60),
            ..hello(10_000)
        };
        let mut client = Connection::dial(node.address()).unwrap();
        assert_eq!(client.handshake(&ahead).unwrap(), None);
    }
    // Stopping the server flushes its log output.
    node.stop(crate::single_server::harness::PATIENCE);
    let log = node.log();
    let told = log.matches("later zxid");
    assert_eq!(told.count(), 1, "{log}");
    assert_has(&log, "connect string");
}
