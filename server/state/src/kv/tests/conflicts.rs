//! Which transactions write a key twice.

use super::*;

fn key(number: usize) -> Bytes {
    format!("k{number:05}").into()
}

fn put_key(number: usize) -> Op {
    Op::Put(Put {
        key: key(number),
        ..Put::default()
    })
}

fn delete_keys(from: usize, to: usize) -> Op {
    delete(Keys {
        key: key(from),
        end: key(to),
    })
}

proptest! {
    #[test]
    fn a_delete_conflicts_with_the_puts_of_other_operations_only(
        putters in prop::collection::vec(prop::option::of(0..3_usize), 8),
        deleter in 0..3_usize,
        (from, to) in (0..9_usize, 0..9_usize),
    ) {
        let ops = (0..3).map(|op| {
            let puts = (0..8).filter(|number| putters[*number] == Some(op)).map(put_key);
            let deletes = (op == deleter).then(|| delete_keys(from, to));
            txn(puts.collect(), deletes.into_iter().collect())
        });
        let conflicts = (from..to).any(|number| putters[number].is_some_and(|op| op != deleter));
        let expected = conflicts.then_some(Error::DuplicateKey);
        prop_assert_eq!(txn(ops.collect(), vec![]).validate().err(), expected);
    }
}

#[test]
fn one_conflict_is_found_among_thousands_of_overlapping_puts_and_deletes() {
    const COUNT: usize = 16_000;
    let puts = (0..COUNT).map(put_key).collect();
    let either = txn(puts, vec![delete_keys(0, COUNT + 1); COUNT]);
    let beside = |other| txn(vec![either.clone(), other], vec![]).validate_with(TXN_OPS_LIMIT);
    assert_eq!(beside(put_key(COUNT + 1)), Ok(()));
    assert_eq!(beside(put_key(COUNT)), Err(Error::DuplicateKey));
}
