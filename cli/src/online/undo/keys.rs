//! Restores a key prefix through the etcd API. A restored key has its old value, and a new revision and version.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_etcd::wire::{KeyValue, RangeRequest, RangeResponse};
use quorate_server::locks::keys::queue_of;
use quorate_server::locks::{ETCD_PREFIX, KUBERNETES_LEASES};
use quorate_server::repair::history::Excerpt;
use quorate_state::kv::{Keys, Pair};

use super::Undo;
use super::capacity::Store;
use super::key_writes::{self, RANGE, Write};
use super::report::{ADDED, Action, CHANGED, Progress, Step, block};
use super::values::{Loader, Value};
use crate::online::connection::ETCD_SCHEME;
use crate::online::etcd::Etcd;
use crate::online::verb::*;

pub(super) struct Prefix {
    etcd: Etcd,
    keys: Keys,
    /// Sorted by key.
    olds: Vec<Old>,
    overwrite: bool,
    delete: bool,
    /// Without credentials, a client that can read can also write.
    has_credentials: bool,
    /// The identity of the live ensemble.
    pub(super) ensemble: Option<u64>,
    writes: Vec<Write>,
}

/// A key as it was.
struct Old {
    key: Bytes,
    value: Value,
    lease: i64,
}

/// A live key that differs from the moment.
struct Current {
    mod_revision: i64,
    lease: i64,
    /// The size of its key and value.
    bytes: usize,
}

impl Current {
    fn of(pair: &KeyValue) -> Self {
        Self {
            mod_revision: pair.mod_revision,
            lease: pair.lease,
            bytes: pair.key.len() + pair.value.len(),
        }
    }
}

pub(super) fn name(key: &[u8]) -> String {
    let text = str::from_utf8(key).map_or_else(|_| key.escape_ascii().to_string(), str::to_owned);
    format!("{ETCD_PREFIX}{text}")
}

/// Returns true for a key whose revision decides who holds a lock or leads.
fn is_lock(key: &[u8], lease: i64) -> bool {
    key.starts_with(KUBERNETES_LEASES.as_bytes()) || queue_of(key, lease).is_some()
}

impl Prefix {
    pub(super) async fn open(
        cli: &Cli,
        given: &Undo,
        past: &Excerpt,
        prefix: &str,
    ) -> Result<Self, Failure> {
        let keys = Keys::with_prefix(prefix.to_owned().into());
        let old = |pair: Pair| Old {
            key: Bytes::copy_from_slice(&pair.key),
            value: Value::of(&pair.value, past.has_digests),
            lease: pair.lease,
        };
        let stores = past.state.kv().into_iter();
        let olds: Vec<_> = stores
            .flat_map(|store| store.pairs(&keys))
            .map(old)
            .collect();
        if olds.is_empty() {
            bail!(NotFound: "no key began with {} at that moment: omit the moment to list when they were deleted", escaped(prefix));
        }
        let etcd = Etcd::connect(&cli.options, given.endpoint.as_deref()).await?;
        let etcd = etcd.unthrottled();
        let request = RangeRequest {
            key: keys.key.clone(),
            range_end: keys.end.clone(),
            count_only: true,
            ..RangeRequest::default()
        };
        let response: RangeResponse = match etcd.call(RANGE, &request).await {
            Err(failure) if failure.exit == Exit::Denied => {
                bail!(Denied: "{}. Nothing was written, because the whole prefix must be readable: name a narrower prefix, or pass \
                    --auth etcd:root:PASSWORD", failure.message)
            }
            response => response?,
        };
        let options = &cli.options;
        Ok(Self {
            etcd,
            keys,
            olds,
            overwrite: given.overwrite,
            delete: given.delete,
            has_credentials: options.tls.is_some()
                || options.auth.iter().any(|it| it.0 == ETCD_SCHEME),
            ensemble: response.header.map(|header| header.cluster_id),
            writes: Vec::new(),
        })
    }

    /// Compares the moment with one revision of the live keys, and keeps the writes that follow for [`Prefix::apply`].
    pub(super) async fn compare(&mut self) -> Result<Vec<Step>, Failure> {
        // Only the keys that differ are kept, without their values.
        let (mut live, mut is_equal) = (BTreeMap::new(), vec![false; self.olds.len()]);
        let take = async |_, page: RangeResponse| {
            for now in page.kvs {
                // A key that its client has put again is equal, although it has another lease.
                let equals = |old: &Old| {
                    old.value.equals(&now.value) && (now.lease == 0) == (old.lease == 0)
                };
                match self.olds.binary_search_by(|old| old.key.cmp(&now.key)) {
                    Ok(index) if equals(&self.olds[index]) => is_equal[index] = true,
                    _ => drop(live.insert(Bytes::copy_from_slice(&now.key), Current::of(&now))),
                }
            }
            Ok(())
        };
        self.etcd.list((self.keys.clone(), 0), take).await?;
        let olds = self.olds.iter().zip(is_equal);
        let differing = olds
            .filter(|(_, is_equal)| !is_equal)
            .map(|(old, _)| (old, live.remove(&old.key)));
        let differing: Vec<_> = differing.collect();
        let mut decided = Vec::new();
        for (old, now) in differing {
            let write = Write {
                key: old.key.clone(),
                value: Some(old.value.clone()),
                lease: old.lease,
                mod_revision: now.as_ref().map_or(0, |now| now.mod_revision),
                live_bytes: now.as_ref().map_or(0, |now| now.bytes),
            };
            let verdict = self.verdict(old, now.as_ref());
            decided.push((verdict, write));
        }
        for (key, now) in live {
            let verdict = match self.delete {
                _ if now.lease != 0 || is_lock(&key, 0) => {
                    (Action::Keep, "added since, and leased")
                }
                true => (Action::Delete, ""),
                false => (Action::Keep, ADDED),
            };
            let write = Write {
                key,
                value: None,
                lease: 0,
                mod_revision: now.mod_revision,
                live_bytes: now.bytes,
            };
            decided.push((verdict, write));
        }
        let writes = decided.iter().filter(|((action, _), _)| action.writes());
        let writes: Vec<&Write> = writes.map(|(_, write)| write).collect();
        let store = Store::read(&self.etcd).await?;
        let impossible =
            key_writes::check(&self.etcd, &store, &writes, self.has_credentials).await?;
        let mut steps = Vec::new();
        self.writes.clear();
        for ((action, detail), write) in decided {
            let (action, detail) = match impossible.get(&write.key) {
                Some(why) => (Action::Conflict, &**why),
                None => (action, detail),
            };
            steps.push(Step::new(action, &name(&write.key), detail));
            self.writes.extend(action.writes().then_some(write));
        }
        // What shrinks goes first, because the other puts may need its share of a prefix's limit. Deletes do only if they must.
        self.writes
            .sort_by_key(|it| it.value.is_none() || it.growth() >= 0);
        if store.shortage(&self.writes).is_some() {
            self.writes.sort_by_key(|it| it.value.is_some());
        }
        if let Some(why) = store.shortage(&self.writes) {
            block(&mut steps, &why);
            self.writes.retain(|it| it.value.is_none());
        }
        Ok(steps)
    }

    fn verdict(&self, old: &Old, now: Option<&Current>) -> (Action, &'static str) {
        match now {
            _ if is_lock(&old.key, old.lease) => (
                Action::Skip,
                "part of a lock or an election: only its client can put it again",
            ),
            Some(now) if now.lease != 0 && now.lease != old.lease => {
                (Action::Conflict, "it has another lease now")
            }
            // Any leased key can be a lock that its client has released, while it keeps the lease alive.
            _ if old.lease != now.map_or(0, |now| now.lease) => (
                Action::Skip,
                "it belonged to a lease: only its client can put it again",
            ),
            None => (Action::Create, ""),
            Some(_) if self.overwrite => (Action::Overwrite, ""),
            Some(_) => (Action::Conflict, CHANGED),
        }
    }

    pub(super) async fn apply(
        &mut self,
        loader: &Loader<'_>,
        progress: &mut Progress,
    ) -> Result<(), Failure> {
        // The confirmation may have taken long.
        let store = Store::read(&self.etcd).await?;
        if let Some(why) = store.shortage(&self.writes) {
            bail!(Conflict: "{why}");
        }
        key_writes::apply(&self.etcd, store, (&mut self.writes, loader), progress).await
    }
}
