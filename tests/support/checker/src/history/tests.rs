//! A history written and read is the same one.

use super::*;

fn read_back(history: &History) -> History {
    let mut lines = Vec::new();
    history.write_to(&mut lines).unwrap();
    History::read_from(&lines[..]).unwrap()
}

/// What no random history has, beside one that has the rest.
fn full() -> History {
    let mut history = crate::tests::random::history_of(7, 100);
    history.header.seed = Some(1);
    history.header.promises = Promises::ZOOKEEPER;
    history.mark("snapshot_installed");
    history.operations.push(Operation {
        client: 1,
        connection: 2,
        server: 3,
        session: -4,
        sequence: 5,
        invoked: u64::MAX,
        returned: Some(7),
        arrival: 8,
        request: Request::Create {
            path: "/ü".into(),
            data: Data::from(vec![0xff, 0x00]),
            kind: CreateKind::TtlSequential { ms: 9 },
            acl: None,
            with_stat: true,
        },
        outcome: Outcome::Done {
            zxid: 10,
            reply: Reply::Results(vec![PartResult::Failed(-101)]),
        },
    });
    history.sessions[0].step = SessionStep::Refused {
        wrong_password: true,
    };
    history.grants.push(Grant {
        lock: "/lock".to_owned(),
        client: 1,
        session: 2,
        token: 3,
        from: 4,
        to: None,
    });
    history
}

#[test]
fn a_history_written_and_read_is_the_same() {
    let history = full();
    assert_eq!(read_back(&history), history);
}

#[test]
fn a_log_without_entries_is_not_a_missing_log() {
    let history = History {
        log: Some(Log::default()),
        ..History::default()
    };
    assert_eq!(read_back(&history), history);
}

#[test]
fn a_line_that_is_no_record_is_named() {
    let error = History::read_from(&b"\"log\"\n{\"what\":1}\n"[..]).unwrap_err();
    assert!(error.to_string().contains("line 2"), "{error}");
}
