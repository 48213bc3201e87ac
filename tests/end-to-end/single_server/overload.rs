//! Overload: the server enforces its limits and keeps serving the clients within them.

use std::collections::BTreeSet;
use std::fs::File;
use std::thread;
use std::time::{Duration, Instant};

use quorate_protocol::Request;
use quorate_tests::client::{
    Connection, EPHEMERAL, Message, Reply, SEQUENTIAL, add_watch, create, exists, get_children,
    get_data, set_data,
};
use quorate_tests::environment::isolated;
use quorate_tests::process::succeed;
use quorate_tests::this_test::until;
use rustix::process::{Pid, Resource, Rlimit, getrlimit, prlimit};

use crate::single_server::harness::{NO_NODE, NODE_EXISTS, Node, PATIENCE, SYSTEM_ERROR, words};

fn serves(client: &mut Connection, when: &str) {
    for request in [Request::Ping, exists("/", false), set_data("/", b"", -1)] {
        assert_eq!(client.ask(&request).code(), 0, "{when}");
    }
}

/// Starts a server with a 1 MB znode, which takes a while to send.
fn node_with_big(node: Node) -> (Node, Connection) {
    let (node, mut client) = node.connected();
    client.ask(&create("/big", &vec![7; 1_000_000], 0));
    (node, client)
}

/// Opens clients that each request the large znode `reads` times and never read the replies.
fn deaf(node: &Node, clients: usize, reads: usize) -> Vec<Connection> {
    let deaf = (0..clients).map(|_| {
        let mut client = node.connect();
        client
            .send_all(&vec![get_data("/big", false); reads])
            .unwrap();
        client
    });
    deaf.collect()
}

fn is_big(reply: &Reply) -> bool {
    reply.data().unwrap().len() == 1_000_000
}

/// Backpressure applies before the limit: the client is slowed down, and gets its replies once it
/// reads.
#[test]
fn client_that_does_not_read_uses_little_memory_and_gets_its_replies_later() {
    let node = Node::new().with("quorate.outboxBytesMax", "8388608");
    let (node, mut neighbour) = node_with_big(node);
    let before = node.resident_mib();
    let mut deaf = deaf(&node, 8, 200);
    for _ in 0..20 {
        serves(&mut neighbour, "while eight do not read");
    }
    node.has_grown_less(250, before, "eight unread times 200 MB asked for");
    assert!((0..200).all(|_| is_big(&deaf[0].reply())));
}

/// Each client stays far below its own limit.
#[test]
fn many_clients_that_do_not_read_use_little_memory_and_do_not_block_reads() {
    let (node, mut client) = node_with_big(Node::new());
    let before = node.resident_mib();
    let deaf = deaf(&node, 100, 10);
    // The client is queued among the others until they are disconnected.
    assert!((0..3).all(|_| is_big(&client.ask(&get_data("/big", false)))));
    node.has_grown_less(150, before, "100 clients with 10 MB unread each");
    drop(deaf);
    serves(&mut client, "afterwards");
}

/// The limit allows two such requests at a time.
#[test]
fn completed_large_request_releases_its_capacity() {
    let node = Node::new().with("quorate.requestBytesMax", "2097152");
    let node = node.started();
    let mut clients: Vec<Connection> = (0..5).map(|_| node.connect()).collect();
    for client in &mut clients {
        client.ask(&set_data("/", &vec![7; 1_000_000], -1));
    }
}

#[test]
fn a_client_that_does_not_read_its_events_is_disconnected_at_the_bound() {
    let node = Node::new().with("quorate.outboxBytesMax", "2097152");
    let (node, mut writer) = node.connected();
    let path = format!("/{}", "n".repeat(1_000));
    writer.ask(&create(&path, b"", 0));
    let mut deaf = node.connect();
    deaf.ask(&add_watch("/", true));
    let before = node.resident_mib();
    let writes = vec![set_data(&path, b"", -1); 200];
    // Enough events to fill the socket buffers and then exceed the limit: several MiB.
    for _ in 0..100 {
        writer.ask_all(&writes);
    }
    // Without reading, only a failed write shows that the server closed the connection.
    until(|| match deaf.send(&Request::Ping) {
        Ok(_) => Err(node.log()),
        Err(_) => Ok(()),
    });
    node.has_grown_less(150, before, "20,000 unread events of 1 KB");
    serves(&mut writer, "afterwards");
    // The session is not lost with the connection.
    assert!(node.resume(&deaf).is_some());
}

/// The replies to one burst may exceed the limit, because they are sent as the client reads.
#[test]
fn a_burst_of_large_reads_is_answered_in_full_with_writes_in_between() {
    let node = Node::new().with("quorate.outboxBytesMax", "8388608");
    let (_node, mut client) = node_with_big(node);
    client.ask(&create("/small", b"", 0));
    let mut requests = vec![get_data("/big", false); 60];
    requests.push(set_data("/small", b"x", 0));
    requests.push(get_data("/small", false));
    requests.extend(vec![get_data("/big", false); 4]);
    requests.push(set_data("/big", &vec![8; 1_000_000], 0));
    requests.extend(vec![get_data("/big", false); 60]);
    let replies = client.ask_all(&requests);
    for (number, (request, reply)) in requests.iter().zip(replies).enumerate() {
        assert_eq!(reply.code(), 0, "{number}");
        // A read never shows a write that was sent after it.
        let version = i32::from(number == 61 || number > 66);
        if matches!(request, Request::GetData(_)) {
            assert_eq!(reply.stat().unwrap().version, version, "{number}");
        }
    }
}

#[test]
fn large_reads_between_writes_slow_a_client_down_and_do_not_disconnect_it() {
    for (is_linearizable, reads_per_write) in [("false", 1), ("false", 20), ("true", 20)] {
        let node = Node::new().with("quorate.outboxBytesMax", "2097152");
        let node = node.with("quorate.linearizableReads", is_linearizable);
        let (_node, mut client) = node.connected();
        client.ask(&create("/big", b"", 0));
        // The znode is still empty when the first reads arrive.
        let mut requests = vec![set_data("/big", &vec![7; 1_000_000], 0)];
        for _ in 0..40 / reads_per_write {
            requests.extend(vec![get_data("/big", false); reads_per_write]);
            requests.push(create("/big/child-", b"", SEQUENTIAL));
        }
        let mut children = 0;
        for (request, reply) in requests.iter().zip(client.ask_all(&requests)) {
            assert_eq!(reply.code(), 0);
            children += i32::from(matches!(request, Request::Create(_)));
            if matches!(request, Request::GetData(_)) {
                assert!(is_big(&reply));
                assert_eq!(reply.stat().unwrap().num_children, children);
            }
        }
    }
}

#[test]
fn a_client_that_reads_a_backlog_for_longer_than_its_timeout_keeps_its_session() {
    let (node, _) = node_with_big(Node::new());
    let mut slow = node.connect_for(4_000);
    slow.send_all(&vec![get_data("/big", false); 200]).unwrap();
    for _ in 0..160 {
        assert!(is_big(&slow.reply()));
        // The pace of a slow link.
        thread::sleep(Duration::from_millis(50));
    }
}

#[test]
fn a_client_that_stops_reading_behind_a_held_write_loses_its_session() {
    let (node, mut neighbour) = node_with_big(Node::new());
    let mut stalled = node.connect_for(2_000);
    assert_eq!(stalled.ask(&create("/mine", b"", EPHEMERAL)).code(), 0);
    let mut requests = vec![set_data("/mine", b"", -1)];
    requests.extend(vec![get_data("/big", false); 200]);
    requests.push(create("/held", b"", 0));
    stalled.send_all(&requests).unwrap();
    until(|| match neighbour.ask(&exists("/mine", false)).code() {
        NO_NODE => Ok(()),
        code => Err(format!("the session is open: {code}")),
    });
    assert_eq!(neighbour.ask(&exists("/held", false)).code(), NO_NODE);
}

#[test]
fn five_thousand_requests_in_one_burst_are_answered_in_order() {
    let (node, mut neighbour) = Node::new().connected();
    let mut client = node.connect();
    client.ask(&create("/burst", b"", 0));
    let requests: Vec<Request> = (0..5_000)
        .map(|number| match number % 5 {
            0 => get_data("/burst", false),
            1 => Request::Ping,
            2 => exists("/none", false),
            3 => create("/burst", b"", 0),
            _ => set_data("/burst", b"x", -1),
        })
        .collect();
    thread::scope(|scope| {
        scope.spawn(|| (0..10).for_each(|_| serves(&mut neighbour, "beside the burst")));
        let mut sets = 0;
        // The client checks that xids come in order.
        for (number, reply) in client.ask_all(&requests).iter().enumerate() {
            match (number % 5, reply.code()) {
                (0, 0) => assert_eq!(reply.stat().unwrap().version, sets, "{number}"),
                (2, NO_NODE) | (3, NODE_EXISTS) | (1, 0) => {}
                (4, 0) => sets += 1,
                (_, code) => panic!("{number}: {code}"),
            }
        }
        assert_eq!(sets, 1_000);
    });
}

#[test]
fn a_thousand_idle_connections_do_not_disturb_a_client() {
    let (node, mut client) = Node::new().connected();
    let before = node.resident_mib();
    let begun = Instant::now();
    let idle: Vec<Connection> = (0..1_000).map(|_| node.connect_for(60_000)).collect();
    let took = begun.elapsed();
    for _ in 0..50 {
        serves(&mut client, "beside a thousand");
    }
    let what = format!("1,000 idle sessions, opened in {took:.0?}");
    node.has_grown_less(64, before, &what);
    for mut connection in idle {
        connection.ask(&Request::Ping);
    }
}

#[test]
fn opening_and_closing_many_sessions_does_not_disturb_a_client() {
    let node = Node::new().started();
    let mut client = node.connect_for(2_000);
    client.ask(&create("/mine", b"", EPHEMERAL));
    let address = node.address();
    let churn = move || {
        for _ in 0..300 {
            let mut session = Connection::open(address, 5_000).unwrap();
            let ephemeral = create("/e-", b"", EPHEMERAL | SEQUENTIAL);
            session.send(&ephemeral).unwrap();
            session.send(&Request::CloseSession).unwrap();
            let answers = session.read_to_close().unwrap();
            assert_eq!(answers.len(), 2);
        }
    };
    thread::scope(|scope| {
        let threads = [scope.spawn(churn), scope.spawn(churn)];
        while threads.iter().any(|thread| !thread.is_finished()) {
            serves(&mut client, "beside the flood");
        }
    });
    let reply = client.ask(&get_children("/", false));
    let mut names = reply.children().unwrap().iter();
    assert!(!names.any(|name| name.starts_with("e-")));
}

/// Whether the server closes a connection without giving it a session.
fn turns_away(node: &Node) -> bool {
    Connection::open(node.address(), 5_000).is_err()
}

#[test]
fn connections_from_one_address_are_bounded() {
    are_bounded("maxClientCnxns", 5);
}

#[test]
fn connections_in_total_are_bounded() {
    are_bounded("maxCnxns", 7);
}

fn are_bounded(key: &str, most: usize) {
    let node = Node::new().with(key, &most.to_string()).started();
    // The connections of the startup probes are closed, but the server may not have noticed yet.
    let mut clients = open_all(&node, most);
    assert!(turns_away(&node));
    for client in &mut clients {
        serves(client, "at the bound");
    }
    clients.pop().unwrap().ask(&Request::CloseSession);
    open_all(&node, 1);
}

/// Opens `count` sessions, waiting for free connection slots where needed.
fn open_all(node: &Node, count: usize) -> Vec<Connection> {
    let open = |_| until(|| Connection::open(node.address(), 20_000));
    (0..count).map(open).collect()
}

/// Unauthenticated connections can use only the descriptors set aside for clients.
#[test]
fn unauthenticated_connections_cannot_exhaust_the_descriptors_of_the_log() {
    let mut node = Node::new().with_busy_storage();
    node.launch().wrapper = words(["sh", "-c", "ulimit -n 96; exec \"$@\"", "sh"]);
    node.start();
    let mut client = node.connect();
    client.ask(&create("/fd", b"", 0));
    // None of these connections sends anything.
    let strangers = [(); 150].map(|()| Connection::dial(node.address()).unwrap());
    assert!(turns_away(&node), "150 connections of 96 descriptors");
    write_much(&mut client);
    drop(strangers);
    open_all(&node, 1);
    write_much(&mut client);
}

/// The limit is lowered at run time below the number of open files, so every open fails.
#[test]
fn server_survives_and_recovers_from_descriptor_exhaustion() {
    let node = Node::new().with("quorate.logSegmentBytes", "1048576");
    let (node, mut client) = node.connected();
    client.ask(&create("/fd", b"", 0));
    let server = Pid::from_raw(node.pid().cast_signed()).unwrap();
    let low = Rlimit {
        current: Some(5),
        ..getrlimit(Resource::Nofile)
    };
    let before = prlimit(Some(server), Resource::Nofile, low).unwrap();
    // Writes succeed while the log has space and are then rejected; the server keeps running.
    let begun = Instant::now();
    let refused = loop {
        assert!(begun.elapsed() < PATIENCE, "there is room all the time");
        match client.ask(&set_data("/fd", &[b'a'; 20_000], -1)).code() {
            0 => {}
            code => break code,
        }
    };
    assert_eq!(refused, SYSTEM_ERROR);
    assert_eq!(client.ask(&get_data("/fd", false)).code(), 0);
    assert_eq!(client.ask(&Request::Ping).code(), 0);
    prlimit(Some(server), Resource::Nofile, before).unwrap();
    until(|| match client.ask(&set_data("/fd", b"again", -1)).code() {
        0 => Ok(()),
        _ => Err(node.log()),
    });
    write_much(&mut client);
    open_all(&node, 1);
}

/// Enough for several snapshots and segments, each of which takes a descriptor.
fn write_much(client: &mut Connection) {
    let replies = client.ask_all(&vec![set_data("/fd", &[b'a'; 4_000], -1); 900]);
    assert!(replies.iter().all(|reply| reply.code() == 0));
}

/// The consumer of the log output never reads, and the server must keep serving.
#[test]
fn blocked_log_output_does_not_stall_the_server() {
    let mut node = Node::new();
    let pipe = node.folder().join("log-pipe");
    succeed(isolated("mkfifo").arg(&pipe)).unwrap();
    // Open both ends, so that neither side blocks on open, and never read.
    let mut both_ends = File::options();
    let unread = both_ends.read(true).write(true).open(&pipe).unwrap();
    let script = format!("exec \"$@\" 2>'{}'", pipe.display());
    node.launch().wrapper = words(["sh", "-c", &script, "sh"]);
    node.launch().variables = vec![("QUORATE_LOG_LEVEL".to_owned(), "debug".to_owned())];
    node.start();
    let mut client = node.connect();
    // Each connection produces several log lines, and a pipe holds 64 KiB.
    for _ in 0..20 {
        for _ in 0..75 {
            drop(node.connect());
        }
        serves(&mut client, "with an unread log");
    }
    node.stop(PATIENCE);
    drop(unread);
}

/// ZOOKEEPER-4306: the ephemerals that closing a session deletes are not subject to a size limit.
#[test]
fn closing_a_session_with_many_ephemerals_does_not_disturb_other_clients() {
    const EPHEMERALS: usize = 20_000;
    let (node, mut neighbour) = Node::new().connected();
    let mut owner = node.connect();
    let folder = format!("/{}", "long-name".repeat(20));
    owner.ask(&create(&folder, b"", 0));
    let path = format!("{folder}/{}-", "ephemeral".repeat(20));
    let creates = vec![create(&path, b"", EPHEMERAL | SEQUENTIAL); 1_000];
    for _ in 0..EPHEMERALS / creates.len() {
        owner.ask_all(&creates);
    }
    let mut watcher = node.connect();
    watcher.ask(&add_watch(&folder, true));
    owner.send(&Request::CloseSession).unwrap();
    for _ in 0..10 {
        serves(&mut neighbour, "while the session ends");
    }
    let answers = owner.read_to_close().unwrap();
    assert!(matches!(&answers[..], [Message::Reply(reply)] if reply.code() == 0));
    let zxids = (0..EPHEMERALS).map(|_| watcher.next_event().unwrap().zxid);
    let zxids: BTreeSet<i64> = zxids.collect();
    assert_eq!(zxids.len(), 1, "all at one zxid");
    let left = neighbour.ask(&exists(&folder, false));
    assert_eq!(left.stat().unwrap().num_children, 0);
}
