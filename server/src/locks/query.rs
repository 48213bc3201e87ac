//! Queries of the lock history, and the virtual znode through which any ZooKeeper client can send one.

use std::sync::Arc;

use quorate_protocol::{Acl, Id, Perms, Response, Stat};
use quorate_state::{OpError, Reader, State, permits};
use serde::{Deserialize, Serialize};

use super::history::{TENURES_LISTED_MAX, Tenure};
use super::tracker::Locks;

/// Followed by a time range and the path of a lock.
const ZNODE_PREFIX: &str = "/zookeeper/lock-history/";
/// The range without limits.
const ALL_TIMES: &str = "all";
/// Below the default frame limit of ZooKeeper's clients.
const DATA_BYTES_MAX: usize = 900 << 10;
/// The limit for the ids that a tenure keeps of its lock's ACL. Entries beyond it are dropped.
const READERS_BYTES_MAX: usize = 1 << 10;

/// The entries of an ACL that allow reading, if it does not let everyone read.
pub(super) type Readers = Option<Arc<[Acl]>>;

/// Selects the tenures of a path that overlap a time range.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct HistoryQuery {
    /// The path of a lock or a subtree; empty for all locks.
    pub path: String,
    /// The beginning of the range, in milliseconds since 1970.
    pub since_ms: Option<i64>,
    /// The end of the range, in milliseconds since 1970.
    pub until_ms: Option<i64>,
}

impl HistoryQuery {
    /// Creates a query. A limit that is `None` is open.
    pub fn new(path: &str, since_ms: Option<i64>, until_ms: Option<i64>) -> Self {
        let path = path.to_owned();
        Self {
            path,
            since_ms,
            until_ms,
        }
    }

    /// Returns the virtual znode that has one server's result for exactly the lock at `path`, as JSON.
    pub fn znode(&self) -> String {
        let [since, until] = [self.since_ms, self.until_ms]
            .map(|ms| ms.map(|ms| ms.max(0).to_string()).unwrap_or_default());
        format!(
            "{ZNODE_PREFIX}{since}-{until}{}",
            self.path.trim_end_matches('/')
        )
    }

    fn of_znode(znode: &str) -> Option<Self> {
        let rest = znode.strip_prefix(ZNODE_PREFIX)?;
        let (range, path) = rest.find('/').map_or((rest, "/"), |at| rest.split_at(at));
        let (since, until) = match range {
            ALL_TIMES => ("", ""),
            range => range.split_once('-')?,
        };
        let limit = |ms: &str| (!ms.is_empty()).then(|| ms.parse()).transpose().ok();
        Some(Self::new(path, limit(since)?, limit(until)?))
    }

    pub(super) fn covers(&self, lock: &str) -> bool {
        let rest = lock.strip_prefix(self.path.trim_end_matches('/'));
        rest.is_some_and(|rest| self.path.is_empty() || rest.is_empty() || rest.starts_with('/'))
    }

    pub(super) fn has_begun_by(&self, since_ms: i64) -> bool {
        self.until_ms.is_none_or(|until| since_ms <= until)
    }

    /// Returns true if `tenure` overlaps the time range. One whose end is unknown counts as ending when it began.
    pub(crate) fn overlaps(&self, tenure: &Tenure) -> bool {
        let end_ms = match tenure.cause {
            None => i64::MAX,
            Some(_) => tenure.until_ms.unwrap_or(tenure.since_ms),
        };
        self.has_begun_by(tenure.since_ms) && self.since_ms.is_none_or(|since| end_ms >= since)
    }
}

pub(super) fn readers_of(path: &str, state: &State) -> Readers {
    let acl = state
        .node_acl(path)
        .filter(|acl| !permits(acl, Perms::READ, &[]))?;
    let mut bytes = 0;
    let fits = |entry: &&Acl| {
        bytes += entry.id().scheme.len() + entry.id().id.len();
        bytes <= READERS_BYTES_MAX
    };
    let readers = acl
        .iter()
        .filter(|entry| entry.perms.intersects(Perms::READ));
    Some(readers.take_while(fits).cloned().collect())
}

impl Tenure {
    /// Returns true if the ACL of the lock lets a client with `identities` read this tenure.
    ///
    /// If the lock's znode has been deleted since, its last ACL that restricted reading applies as well.
    pub fn is_readable(&self, state: &State, identities: &[Id]) -> bool {
        if let Some((acl, stat)) = state.node_acl(&self.lock).zip(state.stat(&self.lock)) {
            if !permits(&acl, Perms::READ, identities) {
                return false;
            }
            if stat.czxid.0 <= self.created && !permits(&acl, Perms::READ, &[]) {
                return true;
            }
        }
        let mut readers = self.readers.iter().flat_map(|acl| acl.iter());
        !self.is_restricted
            || readers.any(|entry| entry.grants(Perms::READ, identities))
            || identities.iter().any(Id::is_superuser)
    }

    /// Removes the ACL, which may contain password hashes, before the tenure is shown.
    pub(crate) fn redact(&mut self) {
        self.readers = None;
    }
}

impl Locks {
    /// Returns true if a client with `identities` may read every known tenure of `lock`.
    pub(crate) fn is_history_readable(&self, lock: &str, state: &State, identities: &[Id]) -> bool {
        let tenures = self.history_of_lock(&HistoryQuery::new(lock, None, None));
        tenures.iter().all(|it| it.is_readable(state, identities))
    }

    /// Serves `getData` of a virtual znode. The cost is bounded by the history of one lock, because the state is locked.
    pub(crate) fn read_znode(
        &self,
        znode: &str,
        state: &State,
        reader: &Reader<'_>,
    ) -> Result<Response<'static>, OpError> {
        #[derive(Serialize)]
        struct Data {
            tenures: Vec<Tenure>,
            is_truncated: bool,
        }
        let query = HistoryQuery::of_znode(znode).ok_or(OpError::NoNode)?;
        let acl = state.node_acl(&query.path).filter(|_| !reader.skip_acl);
        if acl.is_some_and(|acl| !permits(&acl, Perms::READ, reader.identities)) {
            return Err(OpError::NoAuth);
        }
        let mut tenures = self.history_of_lock(&query);
        let is_truncated = tenures.len() >= TENURES_LISTED_MAX || self.is_suspended();
        tenures.retain(|it| reader.skip_acl || it.is_readable(state, reader.identities));
        tenures.iter_mut().for_each(Tenure::redact);
        let mut data = Data {
            tenures,
            is_truncated,
        };
        loop {
            let bytes = serde_json::to_vec(&data).unwrap_or_default();
            if bytes.len() <= DATA_BYTES_MAX {
                let stat = Stat {
                    data_length: i32::try_from(bytes.len()).unwrap_or(0),
                    ..Stat::default()
                };
                return Ok(Response::Data {
                    data: Some(bytes.into()),
                    stat,
                });
            }
            data.tenures.truncate(data.tenures.len() / 2);
            data.is_truncated = true;
        }
    }
}
