//! What `quorate log --format json` prints is what the checker of histories reads: both have words of
//! their own for a log entry, and these are the same.

use std::sync::Arc;

use quorate_checker::History;
use quorate_checker::history::{Log, LogEntry};
use quorate_protocol::multi::MultiOp;
use quorate_protocol::{AclEntry, Id, Password, Perms, SessionId, Zxid, request};
use quorate_server::repair::offline::contents::Contents;
use quorate_state::{Action, Command, Configuration, Connection, Origin, Rules, Write};

#[expect(dead_code, reason = "the program reads entries from files")]
#[path = "../../src/commands/log/json.rs"]
mod json;

const ZXID: Zxid = Zxid(0x0012_3456_789a);
const TERM: u64 = 7;

fn creates() -> Vec<request::Create> {
    let create = |flags, data: Option<&'static [u8]>, acl| request::Create {
        path: format!("/with/{flags}"),
        data: data.map(Into::into),
        acl,
        flags,
    };
    let read_only = || vec![AclEntry::new(Perms::READ, "world", "anyone")];
    let mut creates: Vec<_> = (0..=7)
        .map(|flags| create(flags, Some(b"text"), vec![AclEntry::open()]))
        .collect();
    creates.push(create(0, None, read_only()));
    creates.push(create(1, Some(b"\xff\x00"), Vec::new()));
    creates
}

fn with_ttl(flags: i32) -> request::CreateTtl {
    request::CreateTtl {
        path: "/ttl".to_owned(),
        data: None,
        acl: vec![AclEntry::open()],
        flags,
        ttl_ms: 5_000,
    }
}

fn writes() -> Vec<Write> {
    let path = || "/a".to_owned();
    let delete = request::Delete {
        path: path(),
        version: -1,
    };
    let set = request::SetData {
        path: path(),
        data: Some(b"new".as_slice().into()),
        version: 3,
    };
    let check = request::Check {
        path: path(),
        version: 4,
    };
    let set_acl = request::SetAcl {
        path: path(),
        acl: vec![AclEntry::open()],
        version: 5,
    };
    let mut writes = vec![
        Write::Delete(delete.clone()),
        Write::SetData(set.clone()),
        Write::SetAcl(set_acl),
        Write::Multi(vec![
            MultiOp::Delete(delete),
            MultiOp::SetData(set),
            MultiOp::Check(check),
        ]),
    ];
    for flags in 4..=6 {
        writes.push(Write::CreateTtl(with_ttl(flags)));
        writes.push(Write::Multi(vec![MultiOp::CreateTtl(with_ttl(flags))]));
    }
    for create in creates() {
        writes.extend([
            Write::Create(create.clone()),
            Write::Create2(create.clone()),
            Write::CreateContainer(create.clone()),
            Write::Multi(vec![MultiOp::Create(create.clone())]),
            Write::Multi(vec![MultiOp::Create2(create.clone())]),
            Write::Multi(vec![MultiOp::CreateContainer(create)]),
        ]);
    }
    writes
}

fn actions() -> Vec<Action> {
    let session = SessionId::new(0x0100_0000_0000_0042).expect("it is not 0");
    let expire = |next_sequence| Action::ExpireSession {
        session,
        attached_at: Zxid(9),
        next_sequence,
    };
    let mut actions = vec![
        Action::OpenSession {
            timeout_ms: 4_000,
            password: Password::new([7; 16]),
        },
        Action::AttachSession {
            session,
            password: [7; 16].to_vec().into(),
            timeout_ms: 5_000,
        },
        Action::CloseSession { session },
        expire(None),
        expire(Some(12)),
        Action::Reap {
            paths: vec!["/due".to_owned()],
            never_used_ms: 60_000,
        },
        Action::Admit {
            server: 2,
            incarnation: 3,
        },
    ];
    let identities: Arc<[Id]> = Arc::new([Id {
        scheme: "ip".to_owned(),
        id: "127.0.0.1".to_owned(),
    }]);
    actions.extend(writes().into_iter().map(|write| Action::Write {
        session,
        identities: Arc::clone(&identities),
        write,
        advances_enabled: false,
    }));
    actions
}

#[test]
fn log_entries_are_printed_as_the_checker_writes_and_reads_them() {
    let configuration = Configuration {
        members: "server.1=a:1:2:participant\n".to_owned(),
        changed_ms: 8,
        servers: [1].into(),
    };
    let mut entries = vec![
        LogEntry::blank(ZXID, TERM),
        LogEntry::of_configuration(ZXID, TERM, &configuration),
    ];
    let mut contents = vec![
        Contents::Blank,
        Contents::Membership {
            servers: vec![1],
            voters: vec![vec![1]],
            configuration: Some(configuration),
        },
    ];
    for action in actions() {
        let command = Command {
            time_ms: 1_700_000_000_000,
            origin: Origin {
                connection: Connection {
                    server: 3,
                    number: 11,
                },
                sequence: 5,
            },
            rules: Rules {
                enforce_quota: true,
                ..Rules::default()
            },
            action,
        };
        entries.push(LogEntry::of_command(ZXID, TERM, command.clone()));
        contents.push(Contents::Command(Box::new(command)));
    }
    let mut printed = Vec::new();
    json::begin(&mut printed).expect("a vector takes all");
    for contents in &contents {
        json::contents_of(ZXID, TERM, contents, &mut printed).expect("a vector takes all");
    }
    let history = History {
        log: Some(Log { entries }),
        ..History::default()
    };
    let mut written = Vec::new();
    history.write_to(&mut written).expect("a vector takes all");
    let lines = |bytes: Vec<u8>| String::from_utf8(bytes).expect("JSON is text");
    let (printed, written) = (lines(printed), lines(written));
    // A history begins with a header of its own.
    let log: Vec<&str> = written.lines().skip(1).collect();
    assert_eq!(printed.lines().collect::<Vec<_>>(), log);
    let read = History::read_from(printed.as_bytes()).expect("the checker reads it");
    assert_eq!(read.log, history.log);
}
