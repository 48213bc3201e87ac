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
        action: Action::Kv(Command::of_server(request)),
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
