//! The operations that ZooKeeper does not have, on the wire, and at their bounds. The simulation judges their answers.

use quorate_protocol::extension::{
    ExtendedRead, ExtendedWrite, FilteredList, GetChildrenPaginated, Paginated, Subtree,
};
use quorate_protocol::handshake::ConnectRequest;
use quorate_protocol::multi::{MultiOp, MultiResult, ReadOp};
use quorate_protocol::request::{PathOnly, Watched};
use quorate_protocol::{AclEntry, ErrorCode, EventType, Id, Perms, Request, Response, Zxid};
use quorate_tests::client::{
    Connection, SILENCE, add_watch, authenticate, create, create_record, create_ttl, delete,
    delete_record, exists, get_children, get_data, hello, set_acl, sync,
};
use quorate_tests::this_test::{assert_has, until};

use crate::single_server::harness::{
    BAD_ARGUMENTS, NO_NODE, Node, PATIENCE, SYSTEM_ERROR, UNIMPLEMENTED,
};

const NO_AUTH: i32 = -102;
const NOT_EMPTY: i32 = -111;

fn remove_all(path: &str) -> Request {
    let (path, limit) = (path.to_owned(), -1);
    Request::ExtendedWrite(ExtendedWrite::RemoveRecursive(Subtree { path, limit }))
}

#[track_caller]
fn done(client: &mut Connection, requests: &[Request]) {
    for request in requests {
        assert_eq!(client.ask(request).code(), 0);
    }
}

/// A thousand of them have one czxid.
fn plant(client: &mut Connection, parent: &str, children: usize) {
    let child = |number| MultiOp::Create(create_record(&format!("{parent}/c{number:06}"), b"", 0));
    let creates: Vec<_> = (0..children).rev().map(child).collect();
    let multis: Vec<_> = creates
        .chunks(1000)
        .map(|some| Request::Multi(some.to_vec()))
        .collect();
    done(client, &[create(parent, b"", 0)]);
    done(client, &multis);
}

fn children_of(client: &mut Connection, path: &str) -> i32 {
    client
        .ask(&exists(path, false))
        .stat()
        .unwrap()
        .num_children
}

#[test]
fn flags_are_read_where_no_znode_stands_and_are_listed_nowhere() {
    let (node, mut client) = Node::new().with("extendedTypesEnabled", "true").connected();
    let flags = get_data("/keeper/feature_flags", false);
    assert_eq!(client.ask(&flags).data(), Some(&[0xf7, 0xfe][..]));
    assert_has(&node.word("ftfl"), "remove_recursive\t0\n");
    assert_eq!(node.word("apiv").trim(), "2");
    assert_has(&node.word("lgif"), "last_committed_log_idx\t");
    assert_eq!(
        client.ask(&get_children("/", false)).children().unwrap(),
        ["zookeeper"]
    );
    assert_eq!(client.ask(&exists("/keeper", false)).code(), NO_NODE);
    done(
        &mut client,
        &[
            create("/keeper", b"", 0),
            create("/keeper/feature_flags", b"mine", 0),
        ],
    );
    assert_eq!(client.ask(&flags).data(), Some(&b"mine"[..]));
}

#[test]
fn remove_recursive_is_advertised_when_recursive_deletes_have_no_limit() {
    let node = Node::new()
        .with("quorate.recursiveDeleteMax", "2147483647")
        .started();
    assert_has(&node.word("ftfl"), "remove_recursive\t1\n");
}

#[test]
fn without_extended_writes_none_is_offered_or_taken_and_the_connection_stays() {
    let (node, mut client) = Node::new()
        .with("quorate.extendedWrites", "false")
        .connected();
    assert_has(&node.word("ftfl"), "multi_read\t1\ncheck_not_exists\t0\n");
    let inside = Request::Multi(vec![MultiOp::Extended(ExtendedWrite::TryRemove(
        delete_record("/a", -1),
    ))]);
    for write in [
        remove_all("/a"),
        inside,
        set_acl("/", vec![AclEntry::open().inherited()]),
    ] {
        assert_eq!(client.ask(&write).code(), UNIMPLEMENTED);
    }
    done(&mut client, &[create("/a", b"", 0)]);
}

#[test]
fn keepers_other_handshakes_are_closed_with_a_line_that_says_why() {
    let node = Node::new().started();
    for protocol_version in [11, 12] {
        let hello = ConnectRequest {
            protocol_version,
            ..hello(10_000)
        };
        let welcome = Connection::dial(node.address()).unwrap().handshake(&hello);
        assert!(!matches!(welcome, Ok(Some(_))), "{welcome:?}");
    }
    until(|| {
        node.log()
            .contains("use_xid_64")
            .then_some(())
            .ok_or("no line")
    });
}

#[test]
fn a_recursive_delete_takes_ten_thousand_znodes_or_none() {
    let (_node, mut client) = Node::new().connected();
    for (top, znodes, code) in [
        ("/a", 9_999, 0),
        ("/b", 10_000, 0),
        ("/c", 10_001, NOT_EMPTY),
    ] {
        plant(&mut client, top, znodes - 1);
        assert_eq!(client.ask(&remove_all(top)).code(), code, "{znodes}");
    }
    assert_eq!(children_of(&mut client, "/c"), 10_000);
    assert_eq!(
        client.ask(&get_children("/", false)).children().unwrap(),
        ["c", "zookeeper"]
    );
    for system in ["/", "/zookeeper", "/zookeeper/quota"] {
        assert_eq!(client.ask(&remove_all(system)).code(), BAD_ARGUMENTS);
    }
}

#[test]
fn a_multi_read_that_would_look_at_millions_of_children_to_name_none_is_refused() {
    let (_node, mut client) = Node::new().connected();
    // An unoptimized server needs several seconds of CPU time to reach the limit.
    client.set_silence(SILENCE * 2).unwrap();
    plant(&mut client, "/p", 10_000);
    let ephemerals = ReadOp::Extended(ExtendedRead::FilteredList(FilteredList {
        path: "/p".to_owned(),
        watch: false,
        kind: 2,
    }));
    let mut ask = |parts| {
        client
            .ask(&Request::MultiRead(vec![ephemerals.clone(); parts]))
            .code()
    };
    assert_eq!([ask(10), ask(30_000)], [0, SYSTEM_ERROR]);
}

#[test]
fn a_recursive_delete_is_as_single_ones_to_rights_quotas_watches_sessions_and_restarts() {
    let (mut node, mut client) = Node::new().with("extendedTypesEnabled", "true").connected();
    let mut owner = node.connect();
    let stats = "/zookeeper/quota/q/zookeeper_stats";
    let paths = [
        "/q",
        "/q/t",
        "/q/t/closed",
        "/zookeeper/quota/q",
        "/zookeeper/quota/q/zookeeper_limits",
        stats,
    ];
    done(&mut client, &paths.map(|path| create(path, b"", 0)));
    let readable = vec![AclEntry::new(Perms::READ | Perms::ADMIN, "world", "anyone")];
    done(
        &mut owner,
        &[
            create("/q/t/held", b"data", 1),
            Request::CreateTtl(create_ttl("/q/t/ttl", b"", 5)),
            set_acl("/q/t/closed", readable),
            get_data("/q/t/held", true),
            add_watch("/q", false),
        ],
    );
    assert_eq!(client.ask(&remove_all("/q/t")).code(), NO_AUTH);
    assert_eq!(children_of(&mut client, "/q/t"), 3);

    done(
        &mut client,
        &[set_acl("/q/t/closed", vec![AclEntry::open()])],
    );
    let zxid = client.ask(&remove_all("/q/t")).zxid;
    done(&mut owner, &[sync("/")]);
    let told: Vec<_> = owner
        .events
        .iter()
        .map(|it| (it.kind, &*it.path, it.zxid))
        .collect();
    assert_eq!(
        told,
        [
            (EventType::NodeDeleted, "/q/t/held", zxid),
            (EventType::NodeChildrenChanged, "/q", zxid)
        ]
    );
    let counted = client.ask(&get_data(stats, false));
    assert_has(
        str::from_utf8(counted.data().unwrap()).unwrap(),
        "count=1,bytes=0",
    );

    // The former owner's end does not take the znode that stands there now.
    done(
        &mut client,
        &["/q/t", "/q/t/held"].map(|path| create(path, b"", 0)),
    );
    done(&mut owner, &[Request::CloseSession]);
    node.kill();
    node.start();
    assert_eq!(
        node.connect()
            .ask(&get_children("/q/t", false))
            .children()
            .unwrap(),
        ["held"]
    );
}

#[test]
fn a_list_that_is_too_large_is_refused_and_comes_whole_in_pages() {
    let (node, mut client) = Node::new()
        .with("quorate.answerBytesMax", "1048576")
        .connected();
    plant(&mut client, "/p", 100_000);
    let (path, kind) = ("/p".to_owned(), 0);
    let filtered = ExtendedRead::FilteredList(FilteredList {
        path,
        watch: true,
        kind,
    });
    for list in [get_children("/p", true), Request::ExtendedRead(filtered)] {
        assert_eq!(client.ask(&list).code(), SYSTEM_ERROR);
    }
    until(|| {
        node.log()
            .contains("quorate.answerBytesMax")
            .then_some(())
            .ok_or("no line")
    });

    let (mut all, mut from) = (Vec::new(), (Zxid(0), 0));
    while from != Paginated::END {
        let page = GetChildrenPaginated {
            path: "/p".to_owned(),
            limit: 7_777,
            from,
            watch: true,
        };
        let reply = client.ask(&Request::ExtendedRead(ExtendedRead::GetChildrenPaginated(
            page,
        )));
        let Ok(Response::Paginated(page)) = reply.result else {
            panic!("{reply:?}")
        };
        if all.is_empty() {
            // Neither a refusal nor a page before the last has left a watch.
            done(&mut client, &[create("/p/late", b"", 0), sync("/")]);
            assert_eq!(client.events, []);
        }
        all.extend(page.names);
        from = page.next;
    }
    assert_eq!(
        (&*all[0], &*all[1000], &*all[100_000]),
        ("c099000", "c098000", "late")
    );
    all.sort();
    all.dedup();
    assert_eq!(all.len(), 100_001);
    done(&mut client, &[delete("/p/late", -1), sync("/")]);
    assert_eq!(client.events.len(), 1);
}

#[test]
fn parts_of_a_multi_read_fail_and_watch_each_for_itself() {
    let (_node, mut client) = Node::new().connected();
    let watched = |path: &str| Watched {
        path: path.to_owned(),
        watch: true,
    };
    let reads = vec![
        ReadOp::Exists(watched("/a")),
        ReadOp::GetData(watched("/b")),
        ReadOp::GetChildren2(watched("/")),
    ];
    let reply = client.ask(&Request::MultiRead(reads));
    let Ok(Response::Multi(results)) = &reply.result else {
        panic!("{reply:?}")
    };
    let missing = MultiResult::Error(Some(ErrorCode::NoNode));
    assert_eq!(results[..2], [missing.clone(), missing]);
    done(
        &mut client,
        &[create("/b", b"", 0), create("/a", b"", 0), sync("/")],
    );
    let told: Vec<_> = client.events.iter().map(|it| &*it.path).collect();
    assert_eq!(told, ["/", "/a"]);
}

#[test]
fn an_inherited_entry_guards_all_that_is_made_below_also_after_a_snapshot() {
    let (mut node, mut ann) = Node::new().with("snapCount", "2").connected();
    let inherited = AclEntry::new(Perms::ALL, "auth", "").inherited();
    done(
        &mut ann,
        &[
            authenticate("ann:secret"),
            create("/app", b"", 0),
            create("/app/old", b"", 0),
        ],
    );
    done(
        &mut ann,
        &[set_acl("/app", vec![inherited]), create("/app/new", b"", 0)],
    );
    node.stop(PATIENCE);
    node.start();
    let (mut ann, mut stranger) = (node.connect(), node.connect());
    done(
        &mut ann,
        &[authenticate("ann:secret"), create("/app/new/deep", b"", 0)],
    );
    let codes = ["/app/old", "/app/new", "/app/new/deep"]
        .map(|path| stranger.ask(&get_data(path, false)).code());
    assert_eq!(codes, [0, NO_AUTH, NO_AUTH]);
    let reply = ann.ask(&Request::GetAcl(PathOnly {
        path: "/app/new/deep".to_owned(),
    }));
    let Ok(Response::Acl { acl, .. }) = reply.result else {
        panic!("{reply:?}")
    };
    assert_eq!(
        acl,
        [AclEntry::new(Perms::ALL, "digest", &Id::digest(b"ann:secret").id).inherited()]
    );
}

/// ClickHouse fails with `std::bad_cast` at ZooKeeper's form.
#[test]
fn a_client_that_begins_with_the_flags_is_told_of_a_failed_part_as_keeper_does_and_no_other_is() {
    let node = Node::new().started();
    let flags = get_data("/keeper/feature_flags", false);
    for (first, expected) in [
        (
            &flags,
            MultiResult::Refused(quorate_protocol::OpCode::GetData, ErrorCode::NoNode),
        ),
        (
            &exists("/", false),
            MultiResult::Error(Some(ErrorCode::NoNode)),
        ),
    ] {
        let mut client = node.connect();
        done(&mut client, &[first.clone(), flags.clone()]);
        let read = ReadOp::GetData(Watched {
            path: "/a".to_owned(),
            watch: false,
        });
        assert_eq!(
            client.ask(&Request::MultiRead(vec![read])).result,
            Ok(Response::Multi(vec![expected]))
        );
    }
}
