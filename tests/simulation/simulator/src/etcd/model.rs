//! What etcd answers, by its messages, with a whole copy of all keys for each revision.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use quorate_etcd::client::Code;
use quorate_etcd::wire::*;
use quorate_state::kv::Pair;

/// All that a store holds at one moment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Contents {
    pub(super) revision: i64,
    pub(super) compacted: i64,
    pub(super) keys: Keys,
    /// With the time to live that a keep-alive reports, which is 0 for a lease from before a restore or a recovery.
    pub(super) leases: BTreeMap<i64, i64>,
}

pub(super) type Keys = BTreeMap<Bytes, Pair>;

/// The same, with what was before.
pub(super) struct Store {
    pub(super) now: Contents,
    /// At the revision before; `None` if nobody has seen that.
    pub(super) earlier: Option<Arc<Store>>,
}

#[derive(Clone, Debug)]
pub(super) enum Ask {
    Op(Box<RequestOp>),
    Grant { id: i64, ttl: i64 },
    KeepAlive(i64),
    Revoke(i64),
    Compact(i64),
}

/// An answer, without what differs between servers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Told {
    Done { revision: i64, response: String },
    Refused(Code, String),
}

impl Told {
    pub(super) fn done(revision: i64, response: impl std::fmt::Debug) -> Self {
        let response = format!("{response:?}");
        Self::Done { revision, response }
    }
}

enum Stop {
    Refused(Code, &'static str),
    /// It takes a revision that nobody has seen.
    CannotTell,
}

const COMPACTED: Stop = Stop::Refused(
    Code::OutOfRange,
    "mvcc: required revision has been compacted",
);
const FUTURE: Stop = Stop::Refused(
    Code::OutOfRange,
    "mvcc: required revision is a future revision",
);
const NO_LEASE: Stop = Stop::Refused(Code::NotFound, "requested lease not found");
const NO_KEY: Stop = Stop::Refused(Code::InvalidArgument, "key not found");

impl Store {
    /// The answer, and what is there afterwards.
    pub(super) fn answer(&self, ask: &Ask) -> Option<(Told, Contents)> {
        let mut after = self.now.clone();
        match self.apply(ask, &mut after) {
            Ok(told) => Some((told, after)),
            Err(Stop::Refused(code, text)) => {
                let told = Told::Refused(code, format!("etcdserver: {text}"));
                Some((told, self.now.clone()))
            }
            Err(Stop::CannotTell) => None,
        }
    }

    pub(super) fn at(&self, revision: i64) -> Option<&Keys> {
        let mut stores = std::iter::successors(Some(self), |store| store.earlier.as_deref());
        let store = stores.find(|store| store.now.revision <= revision)?;
        (store.now.revision == revision).then_some(&store.now.keys)
    }

    fn apply(&self, ask: &Ask, after: &mut Contents) -> Result<Told, Stop> {
        let next = self.now.revision + 1;
        match *ask {
            Ask::Op(ref op) => {
                let response = self.run(op, after)?;
                return Ok(Told::done(after.revision, response));
            }
            Ask::Grant { id, ttl } => drop(after.leases.insert(id, ttl)),
            Ask::KeepAlive(id) => {
                // Its revision is that of any moment.
                return Ok(Told::done(0, after.leases.get(&id).unwrap_or(&0)));
            }
            Ask::Revoke(id) => {
                after.leases.remove(&id).ok_or(NO_LEASE)?;
                after.keys.retain(|_, pair| pair.lease != id);
                if after.keys != self.now.keys {
                    after.revision = next;
                }
            }
            Ask::Compact(revision) if revision <= after.compacted => return Err(COMPACTED),
            Ask::Compact(revision) if revision >= next => return Err(FUTURE),
            Ask::Compact(revision) => after.compacted = revision,
        }
        Ok(Told::done(after.revision, ()))
    }

    fn run(&self, op: &RequestOp, after: &mut Contents) -> Result<ResponseOp, Stop> {
        let mut response = ResponseOp::default();
        if let Some(range) = &op.request_range {
            response.response_range = Some(self.range(range, after)?);
        }
        if let Some(put) = &op.request_put {
            let previous = self.put(put, after)?;
            response.response_put = Some(PutResponse {
                header: header(after.revision),
                prev_kv: previous.filter(|_| put.prev_kv).as_ref().map(key_value),
            });
        }
        if let Some(delete) = &op.request_delete_range {
            let gone = within(&after.keys, &delete.key, &delete.range_end);
            let mut gone: Vec<KeyValue> = gone.map(key_value).collect();
            for kv in &gone {
                after.keys.remove(&kv.key);
                after.revision = self.now.revision + 1;
            }
            let deleted = count(&gone);
            gone.retain(|_| delete.prev_kv);
            response.response_delete_range = Some(DeleteRangeResponse {
                header: header(after.revision),
                deleted,
                prev_kvs: gone,
            });
        }
        if let Some(txn) = &op.request_txn {
            // Nested ones are compared with what was before all of it, too.
            let succeeded = txn.compare.iter().all(|compare| self.holds(compare));
            let ops = if succeeded {
                &txn.success
            } else {
                &txn.failure
            };
            let responses = ops.iter().map(|op| self.run(op, after));
            let responses = responses.collect::<Result<_, _>>()?;
            response.response_txn = Some(TxnResponse {
                header: header(after.revision),
                succeeded,
                responses,
            });
        }
        Ok(response)
    }

    fn range(&self, range: &RangeRequest, after: &Contents) -> Result<RangeResponse, Stop> {
        let keys = match range.revision {
            0 => &after.keys,
            revision if revision > self.now.revision => return Err(FUTURE),
            revision if revision < self.now.compacted => return Err(COMPACTED),
            revision => self.at(revision).ok_or(Stop::CannotTell)?,
        };
        let found = within(keys, &range.key, &range.range_end);
        let mut kvs: Vec<KeyValue> = found.map(key_value).collect();
        let all = count(&kvs);
        kvs.retain(|kv| !range.count_only && kv.mod_revision >= range.min_mod_revision);
        if range.sort_order == 2 {
            kvs.reverse();
        }
        let more = range.limit > 0 && count(&kvs) > range.limit;
        if more {
            kvs.truncate(range.limit.try_into().expect("a small limit"));
        }
        if range.keys_only {
            kvs.iter_mut().for_each(|kv| kv.value.clear());
        }
        Ok(RangeResponse {
            header: header(after.revision),
            kvs,
            more,
            count: all,
        })
    }

    /// Returns what was there.
    fn put(&self, put: &PutRequest, after: &mut Contents) -> Result<Option<Pair>, Stop> {
        if put.lease != 0 && !after.leases.contains_key(&put.lease) {
            return Err(NO_LEASE);
        }
        after.revision = self.now.revision + 1;
        let old = after.keys.get(&put.key);
        let pair = Pair {
            key: put.key.clone(),
            value: put.value.clone(),
            create_revision: old.map_or(after.revision, |old| old.create_revision),
            mod_revision: after.revision,
            version: old.map_or(1, |old| old.version + 1),
            lease: match put.ignore_lease {
                true => old.ok_or(NO_KEY)?.lease,
                false => put.lease,
            },
        };
        Ok(after.keys.insert(put.key.clone(), pair))
    }

    fn holds(&self, compare: &Compare) -> bool {
        let found = self.now.keys.get(&compare.key);
        let pair = found.cloned().unwrap_or_default();
        let ordering = match compare.target {
            0 => pair.version.cmp(&compare.version),
            1 => pair.create_revision.cmp(&compare.create_revision),
            2 => pair.mod_revision.cmp(&compare.mod_revision),
            3 if found.is_none() => return false,
            3 => pair.value.cmp(&compare.value),
            _ => pair.lease.cmp(&compare.lease),
        };
        match compare.result {
            0 => ordering.is_eq(),
            1 => ordering.is_gt(),
            2 => ordering.is_lt(),
            _ => ordering.is_ne(),
        }
    }

    /// What a watch is told of one revision, by keys; `None` if nobody has seen that.
    pub(super) fn events(&self, watch: &WatchCreateRequest, revision: i64) -> Option<Vec<Event>> {
        let (before, after) = (self.at(revision - 1)?, self.at(revision)?);
        let mut both = before.clone();
        both.extend(after.clone());
        let keys = within(&both, &watch.key, &watch.range_end).map(|pair| &pair.key);
        let changed = keys.filter(|key| before.get(*key) != after.get(*key));
        let events = changed.map(|key| Event {
            kind: (!after.contains_key(key)).into(),
            kv: Some(after.get(key).map_or_else(
                || KeyValue {
                    key: key.clone(),
                    mod_revision: revision,
                    ..KeyValue::default()
                },
                key_value,
            )),
            prev_kv: before.get(key).filter(|_| watch.prev_kv).map(key_value),
        });
        Some(events.collect())
    }
}

pub(super) fn within<'a>(
    keys: &'a Keys,
    first: &'a [u8],
    end: &'a [u8],
) -> impl Iterator<Item = &'a Pair> {
    keys.values().filter(move |pair| match end {
        [] => pair.key == first,
        [0] => pair.key >= *first,
        _ => pair.key >= *first && pair.key < *end,
    })
}

pub(super) fn header(revision: i64) -> Option<ResponseHeader> {
    Some(ResponseHeader {
        revision,
        ..ResponseHeader::default()
    })
}

fn count(kvs: &[KeyValue]) -> i64 {
    kvs.len().try_into().expect("a few keys")
}

fn key_value(pair: &Pair) -> KeyValue {
    KeyValue {
        key: pair.key.clone(),
        create_revision: pair.create_revision,
        mod_revision: pair.mod_revision,
        version: pair.version,
        value: pair.value.clone(),
        lease: pair.lease,
    }
}
