//! A bit of everything that a client can write.

use std::net::SocketAddr;

use quorate_protocol::multi::MultiOp;
use quorate_protocol::request::Create;
use quorate_protocol::{AclEntry, Perms, Request, digest_id};
use quorate_tests::client::{
    Connection, EPHEMERAL, PERSISTENT, SEQUENTIAL, check, create, create_record, create_ttl,
    delete, delete_record, set_acl, set_data, set_record,
};

use super::apache::SESSION_MS;

/// Modes that version 3.5 has added.
const CONTAINER: i32 = 4;
const WITH_TTL: i32 = 5;
const SEQUENTIAL_WITH_TTL: i32 = 6;

/// Writes below `top`, and returns the connections, whose sessions are open.
pub(crate) fn some_of_everything(
    address: SocketAddr,
    top: &str,
    release: (u32, u32),
) -> Vec<Connection> {
    let mut sessions: Vec<Connection> = [SESSION_MS - 2000, SESSION_MS - 1000, SESSION_MS]
        .into_iter()
        .map(|timeout_ms| Connection::open(address, timeout_ms).unwrap())
        .collect();
    let [first, second, third] = &mut sessions[..] else {
        unreachable!("there are three");
    };
    let at = |path: &str| format!("{top}{path}");

    all(
        first,
        &[
            create(top, b"top", PERSISTENT),
            create(&at("/a"), b"data", PERSISTENT),
            create(&at("/empty"), b"", PERSISTENT),
            Request::Create(Create {
                data: None,
                ..create_record(&at("/null"), b"", PERSISTENT)
            }),
            create(&at("/\u{e9}\u{4e2d}"), "\u{e9}".as_bytes(), PERSISTENT),
            create(&at("/numbers"), b"", PERSISTENT),
        ],
    );
    all(first, &vec![create(&at("/numbers/n-"), b"", SEQUENTIAL); 5]);
    all(
        first,
        &[
            delete(&at("/numbers/n-0000000001"), 0),
            delete(&at("/numbers/n-0000000004"), -1),
            set_data(&at("/a"), b"1", 0),
            set_data(&at("/a"), b"22", -1),
            set_data(&at("/null"), b"", -1),
            set_some_acl(&at("/a")),
            set_some_acl(&at("/a")),
            set_some_acl(&at("/empty")),
        ],
    );
    // Refused requests are in the log, too.
    for refused in [
        create(&at("/a"), b"", PERSISTENT),
        delete(&at("/nowhere"), -1),
        set_data(&at("/a"), b"", 77),
        Request::Multi(vec![
            MultiOp::Create(create_record(&at("/undone"), b"", PERSISTENT)),
            check(&at("/a"), 77),
        ]),
    ] {
        let _ = first.ask(&refused);
    }
    all(
        second,
        &[
            create(&at("/lock"), b"", PERSISTENT),
            create(&at("/lock/"), b"", EPHEMERAL | SEQUENTIAL),
            create(&at("/mine"), b"second", EPHEMERAL),
            Request::Multi(vec![
                MultiOp::Create(create_record(&at("/multi"), b"", PERSISTENT)),
                MultiOp::Create(create_record(&at("/multi/e"), b"", EPHEMERAL)),
                MultiOp::Create(create_record(&at("/multi/gone"), b"", PERSISTENT)),
                MultiOp::SetData(set_record(&at("/multi"), b"set", 0)),
                MultiOp::Delete(delete_record(&at("/multi/gone"), 0)),
                check(&at("/multi"), 1),
            ]),
        ],
    );
    all(third, &[create(&at("/lock/"), b"", EPHEMERAL | SEQUENTIAL)]);
    quota(first, top, release);
    if release >= (3, 5) {
        all(
            first,
            &[
                Request::CreateContainer(create_record(&at("/container"), b"c", CONTAINER)),
                create(&at("/container/child"), b"", PERSISTENT),
                Request::CreateContainer(create_record(&at("/unused"), b"", CONTAINER)),
                Request::CreateTtl(create_ttl(&at("/ttl"), b"t", WITH_TTL)),
                Request::CreateTtl(create_ttl(&at("/ttl-"), b"t", SEQUENTIAL_WITH_TTL)),
                Request::Create2(create_record(&at("/two"), b"2", PERSISTENT)),
            ],
        );
    }

    // Sessions that end take their ephemerals along.
    let mut ends = Connection::open(address, SESSION_MS).unwrap();
    all(
        &mut ends,
        &[
            create(&at("/gone"), b"", EPHEMERAL),
            create(&at("/lock/"), b"", EPHEMERAL | SEQUENTIAL),
            Request::CloseSession,
        ],
    );
    sessions
}

/// Sends requests that must all be done.
fn all(connection: &mut Connection, requests: &[Request]) {
    for (request, reply) in requests.iter().zip(connection.ask_all(requests)) {
        assert!(reply.result.is_ok(), "{request:?}: {reply:?}");
    }
}

/// Soft limits, and hard ones where there are any, as `zkCli.sh` sets them.
fn quota(connection: &mut Connection, top: &str, release: (u32, u32)) {
    let limited = format!("/zookeeper/quota{top}");
    let limits: &[u8] = match release >= (3, 7) {
        true => b"count=-1,bytes=1000000=;byteHardLimit=-1;countHardLimit=1000",
        false => b"count=1000,bytes=-1",
    };
    all(
        connection,
        &[
            create(&limited, b"", PERSISTENT),
            create(&format!("{limited}/zookeeper_limits"), limits, PERSISTENT),
            create(
                &format!("{limited}/zookeeper_stats"),
                b"count=0,bytes=0",
                PERSISTENT,
            ),
            create(&format!("{top}/counted"), b"12345", PERSISTENT),
            set_data(&format!("{top}/counted"), b"123", -1),
        ],
    );
}

/// Everybody may do everything, so that everybody sees the other entry whole.
fn set_some_acl(path: &str) -> Request {
    let user = AclEntry::new(Perms::READ, "digest", &digest_id(b"user:secret"));
    set_acl(path, vec![user, AclEntry::open()])
}
