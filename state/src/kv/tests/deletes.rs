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
