//! Replaces long values outside a prefix with stubs: their first bytes, and the number of bytes omitted. With a digester, it
//! also replaces those within the prefix.
//!
//! Values affect other writes through comparisons, the quota and the limit on a transaction's response. A stub compares like
//! its value with any target that is no longer than the bytes kept. The two limits are checked against upper bounds.

use bytes::Bytes;

use super::txn::REPEATED_BYTES_MAX;
use super::versions::{VERSION_BYTES, Version};
use super::{Builder, Command, Keys, LEASE_BYTES, Op, Pair, Request, Secret, Store, Target};
use crate::State;
use crate::partial::digests::{Digester, KEPT_BYTES, digest_in_stub};

const STUB_BYTES: usize = KEPT_BYTES + size_of::<u32>();
/// A store that is fuller than this, in percent of its quota, is loaded whole. The margin makes recounts rare.
const FULL_PERCENT: u64 = 90;

#[derive(Debug)]
pub(crate) struct Prefix {
    keys: Keys,
    digester: Option<Digester>,
    /// An upper bound of the bytes that stubs omit.
    omitted: u64,
    /// The size of the largest version so far, before it became a stub.
    largest: u64,
}

/// What the operations of a request may do, whichever branches are taken.
#[derive(Default)]
struct Demands {
    omitted: u64,
    compares_long_value: bool,
    /// The most keys that each range returns.
    ranges: Vec<u64>,
}

impl Prefix {
    pub(crate) fn new(prefix: &Bytes, digester: Option<Digester>) -> Self {
        Self {
            keys: Keys::with_prefix(prefix.clone()),
            digester,
            omitted: 0,
            largest: 0,
        }
    }

    /// Returns the stub of a value, and the bytes that it omits, unless the value is kept.
    fn stub(&mut self, key: &[u8], value: &[u8]) -> Option<(Vec<u8>, u64)> {
        let bytes = (key.len() + value.len()) as u64 + VERSION_BYTES;
        self.largest = self.largest.max(bytes);
        if self.keys.contains(key) {
            return Some((self.digester.as_ref()?.stub(value)?, value.len() as u64));
        }
        let omitted = u32::try_from(value.len().checked_sub(STUB_BYTES)?).ok()?;
        (omitted > 0 && !key.is_empty()).then(|| {
            let stub = [&value[..KEPT_BYTES], &omitted.to_le_bytes()].concat();
            (stub, omitted.into())
        })
    }

    /// Reduces a version of a snapshot.
    pub(super) fn reduce_version(&mut self, version: &mut Version) {
        if let Some((stub, omitted)) = self.stub(version.key(), version.value()) {
            version.set_value(&stub);
            self.omitted += omitted;
        }
    }

    /// Reduces the values of a command. Returns false if its outcome may depend on omitted bytes.
    pub(crate) fn reduce(&mut self, store: Option<&Store>, command: &mut Command) -> bool {
        let Some(store) = store else {
            return true;
        };
        let (mut demands, mut put) = (Demands::default(), command.request.bytes_put());
        match &mut command.request {
            Request::Op(op) => self.reduce_op(op, &mut demands),
            Request::Grant { .. } => put = LEASE_BYTES,
            Request::Import(_) => {
                self.largest = self.largest.max(put);
                return self.omitted == 0 && self.digester.is_none();
            }
            _ => return true,
        }
        if self.omitted == 0 && demands.omitted == 0 {
            return true;
        }
        let size = |omitted: u64| store.bytes().saturating_add(omitted).saturating_add(put);
        if put > 0 && !store.is_full() && size(self.omitted) > command.quota_bytes {
            self.omitted = self.recount(store);
            if size(self.omitted) > command.quota_bytes / 100 * FULL_PERCENT {
                return false;
            }
        }
        let found = demands.ranges.iter().map(|keys| {
            let found = keys.saturating_mul(self.largest).min(size(self.omitted));
            found.saturating_add(put)
        });
        let response_fits =
            demands.ranges.len() < 2 || found.fold(0, u64::saturating_add) <= REPEATED_BYTES_MAX;
        self.omitted = self.omitted.saturating_add(demands.omitted);
        response_fits && !demands.compares_long_value
    }

    fn reduce_op(&mut self, op: &mut Op, demands: &mut Demands) {
        match op {
            Op::Put(put) => match &mut put.value {
                Some(value) => {
                    if let Some((stub, omitted)) = self.stub(&put.key, value) {
                        *value = stub.into();
                        demands.omitted += omitted;
                    }
                }
                // The new version copies the current value, which may be a stub.
                None if self.omitted > 0 => demands.omitted += self.largest,
                None => {}
            },
            Op::Range(range) => demands.ranges.push(match u64::try_from(range.limit) {
                _ if range.keys.end.is_empty() => 1,
                Ok(limit @ 1..) => limit,
                _ => u64::MAX,
            }),
            Op::Delete(_) => {}
            Op::Txn(txn) => {
                demands.compares_long_value |= txn.compare.iter().any(|compare| {
                    let Keys { key, end } = &compare.keys;
                    matches!(&compare.target, Target::Value(it) if it.len() > KEPT_BYTES)
                        && !(end.is_empty() && self.keys.contains(key) && self.digester.is_none())
                });
                for op in txn.success.iter_mut().chain(&mut txn.failure) {
                    self.reduce_op(op, demands);
                }
            }
        }
    }

    /// Counts the omitted bytes of the versions that compactions have left. A real value with the length of a stub only raises
    /// the bound.
    fn recount(&self, store: &Store) -> u64 {
        let omitted = |version: &Version| match self.keys.contains(version.key()) {
            true => Some(
                self.digester
                    .as_ref()
                    .and(digest_in_stub(version.value()))?
                    .0 as u64,
            ),
            false => {
                let count = version.value().get(KEPT_BYTES..)?.try_into().ok()?;
                Some(u32::from_le_bytes(count).into())
            }
        };
        let counts = store.versions.slots.iter().flatten().filter_map(omitted);
        counts.map(|count| count.min(self.largest)).sum()
    }

    pub(crate) fn excerpt_bytes(&self, store: &Store) -> u64 {
        let bytes = |pair: Pair| (pair.key.len() + pair.value.len()) as u64 + VERSION_BYTES;
        store.pairs(&self.keys).map(bytes).sum()
    }

    pub(crate) fn excerpt(&self, store: Option<&Store>) -> State {
        let Some(store) = store else {
            return State::new();
        };
        let mut pairs: Vec<Pair> = store.pairs(&self.keys).collect();
        pairs.sort_by_key(|pair| pair.mod_revision);
        let mut builder = Builder::new(Secret::drawn(|_| {}));
        for pair in &pairs {
            builder.copy_version(pair);
            if let Some(lease) = store.leases.get(&pair.lease) {
                builder
                    .add_lease(pair.lease, lease.ttl_s)
                    .expect("no lease has the ID 0");
            }
        }
        builder.copy_revision(store.revision());
        builder.finish()
    }
}
