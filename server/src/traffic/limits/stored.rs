//! Limits on the keys and bytes that are stored under a prefix.
//!
//! The store does not count by prefix. Each server counts a limited prefix once, and then follows the store's events.

use std::net::IpAddr;
use std::sync::Arc;

use quorate_state::kv::{Keys, Op, Pair, Store};

use super::{LimitExceeded, Limits, Resource, Rule, Scope};
use crate::traffic::namespaces::Target;

#[derive(Debug, Default)]
pub(crate) struct Stored {
    /// The amount, and the revision at which it held. `None` before the first count.
    counted: Option<(u64, i64)>,
    /// The growth by this server's writes in flight.
    reserved: u64,
}

/// Counts a write's growth against the limits until it is dropped, which should be after the write is applied.
#[derive(Debug, Default)]
pub(crate) struct Reservation(Vec<(Arc<Rule>, u64)>);

impl Drop for Reservation {
    fn drop(&mut self) {
        for (rule, growth) in &self.0 {
            rule.stored.lock().reserved -= growth;
        }
    }
}

impl Limits {
    /// Reserves what a write may add. A write that adds nothing always passes.
    pub(crate) fn reserve(
        &self,
        store: &Store,
        op: &Op,
        client: IpAddr,
    ) -> Result<Reservation, LimitExceeded> {
        let mut reservation = Reservation::default();
        for rule in self.rules().iter().filter(|it| it.stored_keys().is_some()) {
            let growth = rule.growth(store, op);
            if growth == 0 {
                continue;
            }
            // If this fails, the last amount stands until the prefix has been recounted.
            rule.follow(store);
            let mut stored = rule.stored.lock();
            let amount = stored.counted.map_or(0, |(amount, _)| amount);
            if amount + stored.reserved + growth > rule.value {
                rule.on_exceeded(client)?;
            }
            stored.reserved += growth;
            reservation.0.push((Arc::clone(rule), growth));
        }
        Ok(reservation)
    }
}

impl Rule {
    /// Returns the keys whose number or size this rule limits.
    pub(crate) fn stored_keys(&self) -> Option<Keys> {
        match (&self.scope, self.resource) {
            (Scope::Prefix(prefix), Resource::Keys | Resource::Bytes) => {
                Some(Keys::with_prefix(prefix.clone().into()))
            }
            _ => None,
        }
    }

    pub(crate) fn stored_amount(&self) -> Option<u64> {
        self.stored.lock().counted.map(|(amount, _)| amount)
    }

    pub(crate) fn set_stored_amount(&self, amount: u64, revision: i64) {
        self.stored.lock().counted = Some((amount, revision));
    }

    pub(crate) fn amount_of(&self, pair: &Pair) -> u64 {
        self.amount_of_size(pair.key.len() + pair.value.len())
    }

    fn amount_of_size(&self, bytes: usize) -> u64 {
        match self.resource {
            Resource::Keys => 1,
            _ => bytes as u64,
        }
    }

    /// Brings the amount up to the store's revision. Returns false if the prefix has to be counted from scratch.
    pub(crate) fn follow(&self, store: &Store) -> bool {
        let mut stored = self.stored.lock();
        let Some((amount, revision)) = &mut stored.counted else {
            return false;
        };
        // After a compaction, events may no longer tell what they replaced.
        let is_intact =
            (store.compacted()..=store.revision()).contains(revision) && !store.is_importing();
        let Some(events) = store.events_from(*revision + 1).filter(|_| is_intact) else {
            return false;
        };
        for event in events.filter(|event| self.scope.contains(Target::Key(event.key()))) {
            if event.is_put() {
                *amount += self.amount_of(&event.pair());
            }
            let replaced = event.previous().map_or(0, |pair| self.amount_of(&pair));
            *amount = amount.saturating_sub(replaced);
        }
        *revision = store.revision();
        true
    }

    /// Returns the most that an operation adds, whichever branches it takes.
    fn growth(&self, store: &Store, op: &Op) -> u64 {
        match op {
            Op::Put(put) if self.scope.contains(Target::Key(&put.key)) => {
                let Some(value) = &put.value else {
                    return 0;
                };
                let old = store.pairs(&Keys::one(put.key.clone())).next();
                let old = old.map_or(0, |pair| self.amount_of(&pair));
                let new = self.amount_of_size(put.key.len() + value.len());
                new.saturating_sub(old)
            }
            Op::Txn(txn) => {
                let of = |ops: &[Op]| ops.iter().map(|op| self.growth(store, op)).sum::<u64>();
                of(&txn.success).max(of(&txn.failure))
            }
            Op::Put(_) | Op::Range(_) | Op::Delete(_) => 0,
        }
    }
}
