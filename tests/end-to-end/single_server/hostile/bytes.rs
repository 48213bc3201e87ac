//! Bytes no client should send: each is answered or ends its own connection, and nobody else's.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use quorate_protocol::extension::{
    CheckStat, ExtendedRead, ExtendedWrite, FilteredList, GetChanges, GetChildrenAfter,
    GetChildrenPaginated, ListWithData, Subtree,
};
use quorate_protocol::multi::{MultiOp, ReadOp};
use quorate_protocol::request::{
    Check, CreateTtl, GetEphemerals, PathOnly, Reconfig, Sasl, SetWatches, SetWatches2, Watched,
    WatchesOfType,
};
use quorate_protocol::{AclEntry, OpCode, Request, Stat, Zxid};
use quorate_tests::client::{
    Connection, Message, add_watch, authenticate, check, connect_frame, create, create_record,
    create_ttl, delete, delete_record, exists, get_children, get_data, hello, request_frame,
    set_acl, set_data, set_record, sync,
};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::neighbour::Neighbour;
use super::spoil::{XID, frame};
use crate::single_server::harness::{NO_NODE, Node, UNIMPLEMENTED, seed};

/// An answer or the end of the connection has to come within this, on a busy machine.
const ANSWER: Duration = Duration::from_secs(10);

/// One request of every kind, none of which changes anything that matters.
pub(super) fn every_request() -> Vec<Request> {
    let path = || PathOnly {
        path: "/x".to_owned(),
    };
    let watched = || Watched {
        path: "/x".to_owned(),
        watch: false,
    };
    let of_type = || WatchesOfType {
        path: "/x".to_owned(),
        watcher_type: 3,
    };
    let mut requests = vec![
        create("/x", b"data", 0),
        Request::Create2(create_record("/x", b"data", 0)),
        Request::CreateContainer(create_record("/x", b"data", 4)),
        Request::CreateTtl(create_ttl("/x", b"data", 5)),
        delete("/x", -1),
        set_data("/x", b"data", -1),
        set_acl("/x", vec![AclEntry::open()]),
        // It stands inside a multi only, and is refused here.
        Request::Check(Check {
            path: "/x".to_owned(),
            version: -1,
        }),
        Request::Multi(vec![
            MultiOp::Create(create_record("/x/y", b"data", 0)),
            MultiOp::CreateTtl(CreateTtl {
                data: None,
                ..create_ttl("/x/z", b"", 5)
            }),
            MultiOp::SetData(set_record("/x", b"data", -1)),
            check("/x", -1),
            MultiOp::Delete(delete_record("/x/y", -1)),
            MultiOp::Delete(delete_record("/x/z", -1)),
        ]),
        Request::MultiRead(vec![
            ReadOp::GetData(watched()),
            ReadOp::GetChildren(watched()),
        ]),
        exists("/x", false),
        exists("/x", true),
        get_data("/x", false),
        get_data("/x", true),
        Request::GetChildren(watched()),
        get_children("/x", false),
        get_children("/x", true),
        Request::GetAcl(path()),
        Request::GetAllChildrenNumber(path()),
        Request::GetEphemerals(GetEphemerals {
            prefix: Some("/x".to_owned()),
        }),
        sync("/x"),
        Request::Ping,
        Request::PingWithQuestion,
        Request::WhoAmI,
        Request::Reconfig(Reconfig {
            joining: Some("server.9=h:1:2".to_owned()),
            leaving: None,
            new_members: None,
            config_version: -1,
        }),
        Request::CheckWatches(of_type()),
        Request::RemoveWatches(of_type()),
        Request::SetWatches(SetWatches {
            relative_zxid: Zxid(1),
            data: vec!["/x".to_owned()],
            exist: vec![],
            child: vec![],
        }),
        Request::SetWatches2(SetWatches2 {
            relative_zxid: Zxid(1),
            data: vec!["/x".to_owned()],
            exist: vec![],
            child: vec![],
            persistent: vec!["/x".to_owned()],
            persistent_recursive: vec![],
        }),
        add_watch("/x", true),
        authenticate("user:password"),
        Request::Sasl(Sasl {
            token: Some(Bytes::from_static(b"token")),
        }),
        Request::CloseSession,
    ];
    requests.extend(extensions());
    let is_there = |op| requests.iter().any(|request| request.op() == op);
    assert!(OpCode::every().all(is_there), "an operation is missing");
    requests
}

fn extensions() -> impl Iterator<Item = Request> {
    let (path, version, limit, watch, kind) = (|| "/x".to_owned(), -1, 10, false, 0);
    let writes = [
        ExtendedWrite::CheckNotExists(Check {
            path: path(),
            version,
        }),
        ExtendedWrite::CreateIfNotExists(create_record("/x", b"data", 0)),
        ExtendedWrite::RemoveRecursive(Subtree {
            path: path(),
            limit,
        }),
        ExtendedWrite::CheckStat(CheckStat {
            path: path(),
            version,
            stat: Stat::default(),
        }),
        ExtendedWrite::TryRemove(delete_record("/x", version)),
    ];
    let reads = [
        ExtendedRead::FilteredList(FilteredList {
            path: path(),
            watch,
            kind,
        }),
        ExtendedRead::FilteredListWithStatsAndData(ListWithData {
            path: path(),
            watch,
            kind,
            with_stats: true,
            with_data: true,
        }),
        ExtendedRead::ListRecursive(Subtree {
            path: path(),
            limit,
        }),
        ExtendedRead::GetChildrenPaginated(GetChildrenPaginated {
            path: path(),
            limit,
            from: (Zxid(1), 0),
            watch,
        }),
        ExtendedRead::GetChildrenAfter(GetChildrenAfter {
            path: path(),
            after: "a".to_owned(),
            limit,
            watch,
        }),
        ExtendedRead::GetChanges(GetChanges {
            path: path(),
            since: Zxid(1),
            recursive: true,
            with_data: true,
        }),
    ];
    writes
        .map(Request::ExtendedWrite)
        .into_iter()
        .chain(reads.map(Request::ExtendedRead))
}

/// Header and body of a request, to be spoilt.
fn body_of(request: &Request) -> Vec<u8> {
    request_frame(XID, request)[4..].to_vec()
}

/// Whatever comes back, it comes, or the connection ends.
fn provoke_anything(node: &Node, bytes: &[u8]) {
    let mut client = Connection::dial(node.address()).unwrap();
    client.set_silence(ANSWER).unwrap();
    let mut all = connect_frame(&hello(5_000));
    all.extend_from_slice(bytes);
    all.extend_from_slice(&request_frame(78, &Request::CloseSession));
    let _ = client.send_raw(&all);
    while client.next_frame().unwrap().is_some() {}
}

/// A second connect request is a request like any other, and a strange one.
#[test]
fn a_second_connect_request_opens_no_second_session() {
    let (node, mut neighbour) = Neighbour::beside(Node::new());
    let sessions = || {
        let mntr = node.word("mntr");
        let mut lines = mntr.lines();
        let count = lines.find_map(|line| line.strip_prefix("zk_global_sessions\t"));
        count.unwrap().parse::<u32>().unwrap()
    };
    let before = sessions();
    let mut client = node.connect();
    client.set_silence(ANSWER).unwrap();
    client.send_raw(&connect_frame(&hello(5_000))).unwrap();
    // Its first eight bytes read as xid 0 and operation 0: a refusal, or the end.
    client.expect_reply(0, OpCode::Check);
    match client.receive().unwrap() {
        Message::Reply(reply) => assert_eq!(reply.code(), UNIMPLEMENTED),
        Message::Closed => {}
        Message::Event(event) => panic!("{event:?}"),
    }
    assert!(sessions() <= before + 1);
    neighbour.goes_on("a second connect request");
}

#[test]
fn data_as_large_as_a_frame_may_be_is_taken_and_one_byte_more_is_not() {
    let (usual, large) = (1_048_575, 8_000_000);
    // A frame is larger than a segment of the log.
    let busy = || Node::new().with_busy_storage();
    for (node, frame_bytes_max) in [
        (Node::new(), usual),
        (busy(), usual),
        (busy().with("jute.maxbuffer", "8000000"), large),
    ] {
        let (mut node, mut neighbour) = Neighbour::beside(node);
        let frame_bytes = request_frame(1, &create("/big", b"", 0)).len() - 4;
        let fits = frame_bytes_max - frame_bytes;
        let mut client = node.connect();
        let created = client.ask(&create("/big", &vec![1; fits], 0));
        assert_eq!(created.code(), 0);
        let read = client.ask(&get_data("/big", false));
        assert_eq!(read.data().unwrap().len(), fits);
        let _ = client.send(&create("/bog", &vec![1; fits + 1], 0));
        assert!(client.read_to_close().unwrap().is_empty());
        neighbour.goes_on("oversize data");
        let reply = neighbour.client.ask(&exists("/bog", false));
        assert_eq!(reply.code(), NO_NODE);
        node.kill();
        node.start();
        let read = node.connect().ask(&get_data("/big", false));
        assert_eq!(read.data().unwrap().len(), fits);
    }
}

#[test]
fn a_client_that_sends_byte_by_byte_is_served() {
    let node = Node::new().started();
    let mut client = Connection::dial(node.address()).unwrap();
    let mut bytes = connect_frame(&hello(5_000));
    bytes.extend_from_slice(&request_frame(1, &create("/slowly", b"data", 0)));
    bytes.extend_from_slice(&request_frame(2, &get_data("/slowly", false)));
    client.expect_reply(1, OpCode::Create);
    client.expect_reply(2, OpCode::GetData);
    for byte in bytes {
        client.send_raw(&[byte]).unwrap();
    }
    client.read_welcome().unwrap().expect("a session");
    client.reply();
    let read = client.reply();
    assert_eq!(read.data(), Some(&b"data"[..]));
}

#[test]
fn random_bytes_on_an_open_session_hurt_nobody() {
    let seed = seed();
    let mut rng = StdRng::seed_from_u64(seed);
    let (node, mut neighbour) = Neighbour::beside(Node::new());
    let valid: Vec<Vec<u8>> = every_request().iter().map(body_of).collect();
    for round in 0..400 {
        let mut bytes = BytesMut::new();
        for _ in 0..rng.random_range(1..5) {
            let mut body = valid[rng.random_range(0..valid.len())].clone();
            for _ in 0..rng.random_range(0..6) {
                let at = rng.random_range(0..body.len());
                body[at] = rng.random();
            }
            bytes.extend_from_slice(&frame(&body));
        }
        provoke_anything(&node, &bytes);
        if round % 40 == 0 {
            neighbour.goes_on(&format!("round {round}"));
        }
    }
    neighbour.goes_on("all of it");
}

#[test]
fn four_letter_words_in_any_shape_leave_the_server_alone() {
    let (node, mut neighbour) = Neighbour::beside(Node::new());
    for word in [
        "ruok", "srvr", "stat", "mntr", "conf", "cons", "dump", "wchs", "wchc", "wchp", "envi",
        "isro", "dirs", "gtmk", "crst", "srst", "hash",
    ] {
        for asked in [word.to_owned(), format!("{word}\n"), word.repeat(3)] {
            assert!(!node.word(&asked).is_empty(), "{asked:?}");
        }
        neighbour.goes_on(word);
    }
    assert_eq!(node.word("ruok"), "imok");
    // One letter after the other.
    let mut slow = TcpStream::connect(node.address()).unwrap();
    slow.set_nodelay(true).unwrap();
    slow.set_read_timeout(Some(ANSWER)).unwrap();
    for letter in b"ruok" {
        slow.write_all(&[*letter]).unwrap();
    }
    let mut answer = String::new();
    slow.read_to_string(&mut answer).unwrap();
    assert_eq!(answer, "imok");
    // A word on an open session is the length of a frame, and much too long.
    let mut client = node.connect();
    client.send_raw(b"ruok").unwrap();
    assert!(client.read_to_close().unwrap().is_empty());
    neighbour.goes_on("words");
}
