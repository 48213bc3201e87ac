//! Keeps this server's limits in step with the znode that stores them, and with the keys that they count.

use std::sync::Arc;
use std::time::Duration;

use quorate_protocol::{Id, Response, SessionId};
use quorate_state::kv::{Caller, Done, Keys, Op, Range};
use quorate_state::{Query, Reader};

use super::node::Node;
use crate::system::ticks::tick;
use crate::traffic::limits::{PATH, Rule};

const POLL: Duration = Duration::from_millis(125);
/// Keys that are counted under one lock.
const COUNTED_AT_ONCE: usize = 2_000;

impl Node {
    /// Returns the data and the version of the znode with the limits, or `None` if there is none.
    pub(crate) fn stored_limits(&self) -> Option<(Vec<u8>, i32)> {
        let (path, identities) = (PATH.to_owned(), [Id::superuser()]);
        let reader = Reader {
            identities: &identities,
            // Only `getEphemerals` uses it.
            session: SessionId::new(1)?,
            skip_acl: true,
        };
        self.replica.inspect(
            |state| match state.read(&Query::GetData { path }, &reader) {
                Ok(Response::Data { data, stat }) => {
                    Some((data.unwrap_or_default().to_vec(), stat.version))
                }
                _ => None,
            },
        )
    }

    /// Puts the stored limits into force, if they have changed.
    pub(crate) fn load_limits(&self) {
        let mut loaded = self.limits_zxid.lock();
        let stored = self.replica.inspect(|state| state.stat(PATH));
        let zxid = stored.map(|stat| stat.mzxid);
        if std::mem::replace(&mut *loaded, zxid) != zxid {
            let (data, _) = self.stored_limits().unwrap_or_default();
            self.traffic.limits.load(&data);
        }
        let enforces = self.config.enforce_quota || self.traffic.limits.enforces_quotas();
        self.replica.extensions().set_enforces_quotas(enforces);
    }

    /// Counts the keys or bytes under each limited prefix that is not up to date.
    pub(crate) async fn count_stored(&self) {
        for rule in self.traffic.limits.rules().iter() {
            if let Some(keys) = rule.stored_keys()
                && self.inspect_kv(|store| rule.follow(store)) == Ok(false)
                && let Some((amount, revision)) = self.count(rule, keys).await
            {
                rule.set_stored_amount(amount, revision);
            }
        }
    }

    /// Counts in slices at one revision. Returns `None` if a compaction or an import gets in the way.
    async fn count(&self, rule: &Rule, keys: Keys) -> Option<(u64, i64)> {
        let revision = self.inspect_kv(|store| store.revision()).ok()?;
        let (mut rest, mut amount) = (Some(keys), 0);
        while let Some(keys) = rest.take() {
            let slice = self.inspect_kv(|store| {
                let (keys, after) = store.split(&keys, COUNTED_AT_ONCE);
                rest = after;
                let range = Range {
                    keys,
                    revision,
                    ..Range::default()
                };
                store.read(&Caller::Server, &Op::Range(range))
            });
            if let Done::Range(found) = slice.ok()?.ok()?.done {
                let amounts = found.pairs.iter().map(|pair| rule.amount_of(pair));
                amount += amounts.sum::<u64>();
            }
            tokio::task::yield_now().await;
        }
        Some((amount, revision))
    }
}

/// Runs until it is dropped.
pub(crate) async fn follow(server: Arc<Node>) {
    let load = async {
        loop {
            server.load_limits();
            tick(POLL).await;
        }
    };
    // Separately, because counting a large prefix takes a while.
    let count = async {
        loop {
            server.count_stored().await;
            tick(POLL).await;
        }
    };
    tokio::join!(load, count);
}
