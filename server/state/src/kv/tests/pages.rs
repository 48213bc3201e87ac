//! Pages of a list: their counts, and what they cost.

use super::*;

fn key(number: usize) -> Bytes {
    format!("k{number:04}").into()
}

fn put_key(state: &mut State, number: usize) {
    let put = Put {
        key: key(number),
        value: Some(Bytes::new()),
        lease: Some(0),
        wants_previous: false,
    };
    run(state, Request::Op(Op::Put(put))).unwrap();
}

fn page(from: usize, revision: i64, limit: i64) -> Op {
    Op::Range(Range {
        keys: Keys {
            key: key(from),
            end: "l".into(),
        },
        revision,
        limit,
        ..Range::default()
    })
}

fn found(state: &State, op: &Op) -> Found {
    match store(state).read(&Caller::Server, op).unwrap().done {
        Done::Range(found) => found,
        other => panic!("{other:?}"),
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]
    #[test]
    fn a_page_counts_what_the_whole_range_returns_at_every_revision(
        changes in prop::collection::vec((0..400_usize, 0..8_usize, 0..40_u8), 1..60),
        from in 0..200_usize,
    ) {
        let mut state = with_keys(300);
        for (number, width, kind) in changes {
            let request = match kind {
                0 => Request::Compact { revision: store(&state).revision() - 3 },
                1..=3 => Request::Sweep,
                4..=15 => Request::Op(delete(Keys { key: key(number), end: key(number + width) })),
                _ => {
                    put_key(&mut state, number);
                    continue;
                }
            };
            run(&mut state, request).ok();
        }
        for state in [&reloaded(&state), &state] {
            for revision in store(state).compacted().max(290)..=store(state).revision() {
                let all = found(state, &page(from, revision, 0));
                let first = found(state, &page(from, revision, 5));
                prop_assert_eq!(usize::try_from(first.count), Ok(all.pairs.len()));
                prop_assert_eq!(first.more, all.pairs.len() > 5);
                prop_assert!(first.pairs.iter().eq(all.pairs.iter().take(5)));
            }
        }
    }
}

#[test]
fn a_page_does_not_visit_the_rest_of_its_list_even_if_all_of_it_was_updated() {
    let mut state = with_keys(3_200);
    let revision = store(&state).revision();
    (0..3_200).for_each(|number| put_key(&mut state, number));
    let first = page(0, revision, 10);
    assert_eq!(found(&state, &first).count, 3_200);
    let cost = store(&state).cost(&Caller::Server, &first).unwrap();
    assert!(cost.steps < 100, "{cost:?}");
}

#[test]
fn counts_beside_a_write_cost_as_much_as_visiting_their_keys() {
    let state = with_keys(2_000);
    let cost = |writes: Vec<Op>| {
        let count = page(0, store(&state).revision(), 1);
        let mut ops = writes;
        ops.extend(vec![txn(vec![count; 32], vec![]); 32]);
        store(&state).cost(&Caller::Server, &txn(ops, vec![])).err()
    };
    assert_eq!(cost(vec![]), None);
    for write in [delete(keys("k", "l")), put("k0000a", "", 0)] {
        assert_eq!(cost(vec![write]), Some(Error::AnswerTooLarge));
    }
}
