//! Numbers of sequential znodes: under one parent they never repeat and never go back.
//!
//! By the answers alone, where there is no log to compare each number with. Parents that may have been
//! deleted and created anew begin at 0 again, and are passed over.

use std::collections::{BTreeMap, BTreeSet};

use crate::history::{CreateKind, Outcome, Reply, Request};
use crate::judge::Judge;
use crate::promise::Promise;
use crate::tree::parent_of;

pub(crate) fn judge(judge: &Judge<'_>) {
    let mut volatile: BTreeSet<&str> = BTreeSet::new();
    // By parent: zxid, place in a multi, number, path.
    let mut numbers: BTreeMap<&str, Vec<(i64, usize, i64, &str)>> = BTreeMap::new();
    let operations = judge.history.operations.iter();
    for operation in operations.filter(|it| it.outcome != Outcome::NotSent) {
        for (place, (part, answer)) in operation.answers().enumerate() {
            let (path, kind) = match part {
                Request::Create { path, kind, .. } => (path, *kind),
                Request::Delete { path, .. } => {
                    volatile.insert(path);
                    continue;
                }
                _ => continue,
            };
            if let CreateKind::Container | CreateKind::Ttl { .. } = kind {
                volatile.insert(path);
            }
            let created = answer.and_then(Result::ok).and_then(Reply::created);
            let Some(created) = created.filter(|_| kind.is_sequential()) else {
                continue;
            };
            let number = created.strip_prefix(&**path);
            let number = number.and_then(|number| number.parse().ok());
            let Some((number, parent)) = number.zip(parent_of(created)) else {
                judge.violation(Promise::NumbersNeverRepeat, || {
                    format!("{created} is no number behind {path}")
                });
                continue;
            };
            let zxid = operation.outcome.zxid().unwrap_or_default();
            let of_parent = numbers.entry(parent).or_default();
            of_parent.push((zxid, place, number, created));
        }
    }
    numbers.retain(|parent, _| !volatile.contains(parent));
    for numbers in numbers.values_mut() {
        numbers.sort_unstable();
        for pair in numbers.windows(2) {
            let ((before_zxid, _, before, first), (zxid, _, number, second)) = (pair[0], pair[1]);
            if number <= before {
                judge.violation(Promise::NumbersNeverRepeat, || {
                    format!("{second} at {zxid:#x} after {first} at {before_zxid:#x}")
                });
            }
        }
    }
}
