//! Deletes of more keys than one batch holds.

use super::*;

#[test]
fn a_long_range_is_deleted_in_key_order_at_one_revision() {
    // Many short keys, and a few that each fill a batch.
    for (count, width, wants_previous) in [(1_000, 4, false), (513, 4, true), (5, 65_000, false)] {
        let mut state = open();
        run(&mut state, Request::Grant { id: 7, ttl_s: 60 }).unwrap();
        let inside: Vec<Bytes> = (0..count).map(|n| format!("b{n:0width$}").into()).collect();
        for key in inside.iter().cloned().chain(["a".into(), "c".into()]) {
            let put = Put {
                key,
                value: Some(Bytes::new()),
                lease: Some(7),
                wants_previous: false,
            };
            run(&mut state, Request::Op(Op::Put(put))).unwrap();
        }
        let (keys, revision) = (keys("b", "c"), store(&state).revision() + 1);
        let delete = Delete {
            keys,
            wants_previous,
        };
        let answer = run(&mut state, Request::Op(Op::Delete(delete))).unwrap();
        let Done::Delete { deleted, previous } = answer.done else {
            panic!("{answer:?}");
        };
        assert_eq!((answer.revision, deleted), (revision, count));
        let expected = inside.iter().filter(|_| wants_previous);
        assert!(previous.iter().map(|pair| &pair.key).eq(expected));
        let events = store(&state).events_from(revision).unwrap();
        assert!(events.map(Event::key).eq(inside.iter().map(|key| &key[..])));
        assert!(store(&state).keys_of(7).eq(["a", "c"]));
        assert_eq!(store(&state).flaw(), None);
    }
}

#[test]
fn a_tombstone_shares_a_long_key_only_while_the_deleted_version_is_kept() {
    const KEY: &str = "a key that is longer than its reference count";
    let addresses = |state: &State| -> Vec<*const u8> {
        let history = store(state).view().history();
        let versions = (0..history.len()).filter_map(|index| history.get(index));
        versions.map(|version| version.key.as_ptr()).collect()
    };
    let mut state = open();
    run(&mut state, Request::Op(put(KEY, "value", 0))).unwrap();
    run(&mut state, Request::Op(delete(keys(KEY, "")))).unwrap();
    for state in [&state, &reloaded(&state)] {
        assert!(matches!(addresses(state)[..], [put, deletion] if put == deletion));
    }
    let shared = addresses(&state);
    run(&mut state, Request::Compact { revision: 3 }).unwrap();
    run(&mut state, Request::Sweep).unwrap();
    assert!(matches!(addresses(&state)[..], [deletion] if deletion != shared[0]));
    assert_eq!(store(&state).flaw(), None);
}

#[test]
fn a_write_that_no_client_awaits_has_the_same_effect_and_lists_no_keys() {
    let [mut awaited, mut unawaited] = [open(), open()];
    for state in [&mut awaited, &mut unawaited] {
        run(state, Request::Op(put("a", "1", 0))).unwrap();
    }
    let delete = Op::Delete(Delete {
        keys: keys("a", "z"),
        wants_previous: true,
    });
    let request = Request::Op(Op::Txn(Txn {
        success: vec![get(keys("a", "z"), 0), delete],
        ..Txn::default()
    }));
    let command = crate::Command {
        time_ms: 0,
        origin: Origin::default(),
        rules: Rules::default(),
        action: Action::Kv(Command::of_server(request)),
    };
    let listed = |reply: Reply| match reply {
        Reply::Kv(Ok(Answer {
            done: Done::Txn { answers, .. },
            ..
        })) => match (&answers[0].done, &answers[1].done) {
            (Done::Range(found), Done::Delete { previous, .. }) => {
                (found.pairs.len(), previous.len())
            }
            other => panic!("{other:?}"),
        },
        other => panic!("{other:?}"),
    };
    assert_eq!(
        listed(awaited.apply(Zxid(3), command.clone()).reply),
        (1, 1)
    );
    assert_eq!(
        listed(unawaited.apply_unawaited(Zxid(3), command).reply),
        (0, 0)
    );
    assert_eq!(stored(&unawaited), stored(&awaited));
}

#[test]
fn the_estimate_of_a_delete_grows_with_its_keys() {
    let mut state = open();
    run(&mut state, Request::Grant { id: 7, ttl_s: 60 }).unwrap();
    for number in 0..300 {
        let put = Put {
            key: format!("b{number:03}").into(),
            value: Some(Bytes::new()),
            lease: Some(7),
            wants_previous: false,
        };
        run(&mut state, Request::Op(Op::Put(put))).unwrap();
    }
    let is_short = |request| {
        let command = crate::Command {
            time_ms: 0,
            origin: Origin::default(),
            rules: Rules::default(),
            action: Action::Kv(Command::of_server(request)),
        };
        state.steps_to_apply(&command, 200).is_some()
    };
    let nested = Op::Txn(Txn {
        failure: vec![delete(keys("b", "c"))],
        ..Txn::default()
    });
    assert!(is_short(Request::Op(delete(keys("b0", "b1")))));
    assert!(is_short(Request::Renew { id: 7 }));
    assert!(is_short(Request::Revoke { id: 8 }));
    assert!(!is_short(Request::Op(delete(keys("b", "c")))));
    assert!(!is_short(Request::Op(nested)));
    assert!(!is_short(Request::Revoke { id: 7 }));
}
