//! Requests that need version 4 of the command format, and notes.

use super::*;

fn deletes(count: usize) -> Request {
    Request::Op(txn(vec![delete(keys("a", "")); count], Vec::new()))
}

fn command(request: Request) -> crate::Command {
    crate::Command {
        time_ms: 0,
        origin: Origin::default(),
        rules: Rules::default(),
        action: Action::of_kv(Command::of_server(request)),
    }
}

#[test]
fn only_requests_that_earlier_releases_would_refuse_have_version_4() {
    let version = |request| command(request).encode(0).unwrap()[0];
    assert_eq!(version(deletes(128)), 2);
    assert_eq!(version(Note::EtcdCluster.set("1")), 2);
    assert_eq!(version(import(1, Step::Finish { revision: 7 })), 2);
    assert_eq!(version(deletes(129)), 4);
    assert_eq!(version(import(1, Step::compaction(7))), 4);
}

#[test]
fn the_stored_sample_of_version_4_is_read_and_written_alike() {
    let stored = include_bytes!("../../../tests/formats/command-4.bin");
    let sample = command(import(1, Step::compaction(7)));
    assert_eq!(crate::Command::decode(stored).unwrap(), sample);
    assert_eq!(sample.encode(0).unwrap(), &stored[..]);
}

#[test]
fn replicas_apply_a_transaction_up_to_the_highest_limit() {
    let mut state = open();
    run(&mut state, deletes(TXN_OPS_LIMIT)).unwrap();
    let too_large = deletes(TXN_OPS_LIMIT + 1);
    assert_eq!(run(&mut state, too_large), Err(Error::TooManyOps));
}

#[test]
fn an_import_compacts_its_history_and_continues() {
    let mut state = open();
    run(&mut state, import(1, Step::Begin { revision: 10 })).unwrap();
    let event = |revision| {
        let pair = Pair {
            key: "a".into(),
            value: vec![0; 300_000].into(),
            create_revision: 11,
            mod_revision: revision,
            version: revision - 10,
            lease: 0,
        };
        import(1, Step::Events(vec![pair]))
    };
    // Together, the values are three times the quota.
    for revision in 11..=20 {
        run(&mut state, event(revision)).unwrap();
        run(&mut state, import(1, Step::compaction(revision))).unwrap();
        run(&mut state, Request::Sweep).unwrap();
    }
    let superseded = run(&mut state, import(2, Step::compaction(20)));
    assert_eq!(superseded, Err(Error::ImportReplaced));
    assert_eq!(store(&state).flaw(), None);
    run(&mut state, import(1, Step::Finish { revision: 20 })).unwrap();
    assert_eq!(all_at(&state, 19), Err(Error::Compacted));
    assert_eq!(all_at(&state, 20).unwrap()[0].version, 10);
}

/// Begins an import and copies the revisions 11 to 13.
fn begin_import() -> [Request; 2] {
    let event = |mod_revision| Pair {
        key: "a".into(),
        create_revision: 11,
        mod_revision,
        version: mod_revision - 10,
        ..Pair::default()
    };
    let events = Step::Events([11, 12, 13].map(event).into());
    [import(1, Step::Begin { revision: 10 }), import(1, events)]
}

#[test]
fn finishing_an_import_with_an_unusual_revision_has_the_released_result() {
    for (id, revision, outcome, compacted) in [
        (1, -1, Ok(Done::Nothing), 11),
        (1, -12, Ok(Done::Nothing), 12),
        (1, -99, Ok(Done::Nothing), 13),
        (1, i64::MIN, Ok(Done::Nothing), 13),
        (1, 0, Err(Error::ImportOutOfOrder), 11),
        (1, i64::MAX, Err(Error::ImportOutOfOrder), 11),
        (2, -12, Err(Error::ImportReplaced), 11),
    ] {
        let (mut state, mut builder) = (open(), Builder::new(Secret("secret".into())));
        for request in begin_import() {
            builder.apply(request.clone()).unwrap();
            run(&mut state, request).unwrap();
        }
        let (request, before) = (import(id, Step::Finish { revision }), state.last_zxid());
        assert_eq!(builder.apply(request.clone()), outcome, "{revision}");
        let done = run(&mut state, request).map(|answer| answer.done);
        assert_eq!(done, outcome, "{revision}");
        for store in [store(&state), builder.store()] {
            assert_eq!((store.compacted(), store.is_importing()), (compacted, true));
        }
        assert_eq!(store(&state).written_at() > before, outcome.is_ok());
    }
}

#[test]
fn compacting_an_import_needs_an_open_store_the_root_role_and_an_import() {
    let compaction = || import(1, Step::compaction(12));
    assert_eq!(run(&mut State::new(), compaction()), Err(Error::NotOpen));
    assert_eq!(run(&mut sample(), compaction()), Err(Error::NoUser));
    assert_eq!(run(&mut open(), compaction()), Err(Error::ImportReplaced));
}

#[test]
fn notes_are_separate_from_each_other_and_from_client_urls() {
    let mut state = open();
    for note in [Note::Name(1), Note::Name(2), Note::AwaitsVote(1)] {
        run(&mut state, note.set(note.to_string())).unwrap();
    }
    run(&mut state, Note::Name(2).set("")).unwrap();
    let state = reloaded(&state);
    let name = Note::Name(1).to_string();
    assert_eq!(store(&state).note(Note::Name(1)), Some(&*name));
    assert_eq!(store(&state).note(Note::Name(2)), None);
    assert_eq!(store(&state).url_of(1), None);
}
