//! Fencing tokens: what locks hand out so that a store can refuse who comes late.
//!
//! Two clients may both believe that they hold a lock; nothing here forbids that. What must hold is
//! what tokens are for: each grant has its own, and of guarded writes that were let through, none
//! follows one with a later token.

use std::collections::BTreeMap;

use crate::history::{Grant, GuardedWrite};
use crate::judge::Judge;
use crate::promise::Promise;

pub(crate) fn judge(judge: &Judge<'_>) {
    let mut granted: BTreeMap<(&str, i64), u32> = BTreeMap::new();
    let mut last_of: BTreeMap<(&str, u32), i64> = BTreeMap::new();
    let mut grants: Vec<&Grant> = judge.history.grants.iter().collect();
    grants.sort_by_key(|grant| grant.from);
    for grant in grants {
        let (lock, client, token) = (&*grant.lock, grant.client, grant.token);
        if let Some(other) = granted.insert((lock, token), client) {
            judge.violation(Promise::TokensIncrease, || {
                format!("{lock}: client {other} and then client {client} got the token {token:#x}")
            });
        }
        let last = last_of.insert((lock, client), token);
        if let Some(last) = last.filter(|last| *last > token) {
            judge.violation(Promise::TokensIncrease, || {
                format!("{lock}: client {client} got {token:#x} after {last:#x}")
            });
        }
    }
    let guarded = judge.history.guarded.iter().filter(|write| write.done);
    let mut guarded: Vec<&GuardedWrite> = guarded.collect();
    guarded.sort_by_key(|write| write.zxid);
    let mut highest: BTreeMap<&str, i64> = BTreeMap::new();
    for write in guarded {
        let (lock, token, zxid) = (&write.lock, write.token, write.zxid);
        let highest = highest.entry(lock).or_insert(token);
        if token < *highest {
            judge.violation(Promise::OldTokensAreRefused, || {
                format!(
                    "{lock}: a write with token {token:#x} was done at {zxid:#x}, after one with \
                     {highest:#x}"
                )
            });
        }
        *highest = token.max(*highest);
    }
}
