//! The admin commands `locks` and `lock_history`.

use futures_util::future::join_all;
use serde_json::{Value, json};

use super::answers::{Data, fields};
use super::commands::Query;
use crate::locks::{Contender, ETCD_PREFIX, HistoryQuery, Lock, Tenure};
use crate::serving::node::Node;

/// Locks in one response; `after` continues the list.
const LOCKS_MAX: usize = 200;
/// Locks whose watchers are requested from the peers at a time.
const CONCURRENT_MAX: usize = 16;
/// Holders or waiters of one lock.
const CONTENDERS_MAX: usize = 1_000;

/// `after=PATH`, or `path=PATH` for one lock. The locks of etcd's clients are listed only `with_keys`.
pub(super) async fn list(server: &Node, query: &Query, with_keys: bool) -> Data {
    let (after, only) = (query.text("after"), query.text("path"));
    let paths = server.locks().paths().into_iter().map(|(path, _)| path);
    let paths = paths.filter(|path| with_keys || !path.starts_with(ETCD_PREFIX));
    let mut paths = paths.filter(|path| **path > *after && (only.is_empty() || **path == *only));
    let page: Vec<_> = paths.by_ref().take(LOCKS_MAX).collect();
    let mut locks = Vec::new();
    for some in page.chunks(CONCURRENT_MAX) {
        let some = some.iter().filter_map(|path| server.locks().get(path));
        locks.extend(join_all(some.map(|lock| describe(server, lock))).await);
    }
    let next = paths.next().and(page.last());
    fields(json!({ "locks": locks, "next_after": next.map(|path| &**path) }))
}

async fn describe(server: &Node, lock: Lock) -> Value {
    let prefix = if lock.is_etcd() { "" } else { "0x" };
    let session = |id: i64| (id != 0).then(|| format!("{prefix}{id:x}"));
    let contenders = |all: &[Contender]| -> Vec<Value> {
        let one = |it: &Contender| {
            json!({
                "znode": it.path,
                "identity": it.identity,
                "session": session(it.session),
                "since_ms": (it.since_ms > 0).then_some(it.since_ms),
                "token": it.token,
            })
        };
        all.iter().take(CONTENDERS_MAX).map(one).collect()
    };
    let watchers = server.standbys(&lock).await.into_iter();
    json!({
        "path": lock.path,
        "kind": lock.kind,
        "has_conflict": lock.has_conflict(),
        "holders": contenders(&lock.holders),
        "waiting": contenders(&lock.waiting),
        "watchers": watchers.map(|id| id.to_string()).collect::<Vec<_>>(),
    })
}

/// `path=PATH`, `since_ms=MS` and `until_ms=MS`, each optional.
pub(super) async fn history(server: &Node, query: &Query, with_keys: bool) -> Result<Data, String> {
    let time = |name: &str| {
        let parsed = query.value(name).map(str::parse).transpose();
        parsed.map_err(|_| format!("{name} is not valid: expected milliseconds since 1970"))
    };
    let query = HistoryQuery::new(&query.text("path"), time("since_ms")?, time("until_ms")?);
    let mut history = server.query_lock_history(&query).await;
    history
        .tenures
        .retain(|it| with_keys || !it.lock.starts_with(ETCD_PREFIX));
    history.tenures.iter_mut().for_each(Tenure::redact);
    Ok(fields(serde_json::to_value(history).unwrap_or_default()))
}
