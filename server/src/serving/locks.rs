//! The history of locks and elections, combined from all servers.
//!
//! Every server derives the history from the log. Each has gaps where it caught up from a snapshot, and details that
//! only it has seen, such as the administrator who ended a session.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use quorate_protocol::SessionId;
use serde::{Deserialize, Serialize};

use super::node::Node;
use crate::health::messages::Message;
use crate::health::reports;
use crate::locks::{self, HistoryQuery, Lock, Locks, TENURES_LISTED_MAX, Tenure};
use crate::system::tasks;

const TIMEOUT: Duration = Duration::from_secs(1);

/// The result of [`Node::query_lock_history`].
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct LockHistory {
    /// Current and past tenures, ordered by their end, or their beginning if they last; the newest first.
    pub tenures: Vec<Tenure>,
    /// Older tenures may have been left out.
    pub is_truncated: bool,
    /// Servers that did not respond, so that details may be missing.
    pub missing_servers: Vec<u64>,
}

impl Node {
    /// Returns the index of all locks and elections.
    pub fn locks(&self) -> &Arc<Locks> {
        self.replica.locks()
    }

    /// Returns the sessions that watch a lock without a queue. Its standbys are among them.
    pub async fn standbys(&self, lock: &Lock) -> BTreeSet<SessionId> {
        if !lock.is_single() || lock.is_etcd() {
            return BTreeSet::new();
        }
        let reports = reports::collect(&self.health, &[], Some(&lock.path)).await;
        let watchers = reports.into_values().flatten().flat_map(|it| it.watchers);
        watchers
            .filter(|(session, _)| lock.holders.iter().all(|it| it.session != *session))
            .filter_map(|(session, _)| SessionId::new(session))
            .collect()
    }

    /// Returns the holders that `query` selects, also without a quorum. ACLs are not checked; see [`Tenure::is_readable`].
    pub async fn query_lock_history(&self, query: &HistoryQuery) -> LockHistory {
        let peers = self
            .health
            .broadcast::<LockHistory>(Message::LockHistory(query.clone()), TIMEOUT);
        let (mut history, peers) = tokio::join!(own_history(self, query.clone()), peers);
        let mut has_gaps = history.is_truncated;
        for (server, theirs) in peers {
            has_gaps |= theirs.as_ref().is_some_and(|it| it.is_truncated);
            match theirs {
                Some(theirs) => history.tenures.extend(theirs.tenures),
                None => history.missing_servers.push(server),
            }
        }
        history.tenures = locks::merged(history.tenures);
        history.is_truncated = history.tenures.len() >= TENURES_LISTED_MAX || has_gaps;
        // A server that lags may have taken a tenure for current.
        history.tenures.retain(|it| query.overlaps(it));
        history
    }
}

pub(super) async fn own_history(server: &Node, query: HistoryQuery) -> LockHistory {
    let locks = Arc::clone(server.locks());
    let tenures = tasks::blocking(move || locks.history(&query)).await;
    LockHistory {
        tenures: tenures.unwrap_or_default(),
        is_truncated: server.locks().is_suspended(),
        ..LockHistory::default()
    }
}
