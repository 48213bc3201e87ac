//! Asks the servers of other ensembles that a running server meets who they are, and acts on what [`judge`] decides.

use std::collections::BTreeSet;
use std::sync::Arc;

use parking_lot::Mutex;
use quorate_protocol::Zxid;
use quorate_state::State;
use tokio::sync::{Notify, watch};
use tokio::time::sleep;

use super::etcd_history::{cluster_of, origin_query};
use super::exchange;
use super::formation::describe_server;
use crate::membership::Cluster;
use crate::membership::bootstrap::rules::encounter::{Contact, Verdict, judge};
use crate::peers::wire::StatusAsked;
use crate::raft::timings::RIVAL_INTERVAL;

/// Servers of other ensembles, and whether one of those replaces this server's.
#[derive(Debug, Default)]
pub(crate) struct Rivals {
    /// Those that have connected.
    connected: Mutex<BTreeSet<u64>>,
    new: Notify,
    superseded: watch::Sender<bool>,
}

impl Rivals {
    /// A server has connected with data of another ensemble.
    pub(crate) fn note(&self, server: u64) {
        self.connected.lock().insert(server);
        self.new.notify_one();
    }

    /// Makes the server restart.
    pub(crate) fn supersede(&self) {
        self.superseded.send_replace(true);
    }

    /// Resolves when this server has to restart because of another ensemble. Cancel safe.
    pub(crate) async fn superseded(&self) {
        let mut superseded = self.superseded.subscribe();
        // The sender is ours.
        superseded.wait_for(|superseded| *superseded).await.ok();
    }
}

impl Cluster {
    pub(crate) async fn watch_rivals(self: Arc<Self>) {
        loop {
            self.rivals.new.notified().await;
            let rivals = std::mem::take(&mut *self.rivals.connected.lock());
            for server in rivals.into_iter().filter(|id| self.peers.book().knows(*id)) {
                if let Some(reason) = self.reason_to_restart(server).await {
                    tracing::warn!("{reason}");
                    return self.rivals.supersede();
                }
            }
            sleep(RIVAL_INTERVAL).await;
        }
    }

    /// Judges the process at the address of `server`.
    async fn reason_to_restart(&self, server: u64) -> Option<String> {
        let continued = self.usage.continued;
        let migrated = |state: &State| {
            let inherited = state.last_create_before(Zxid(continued.since));
            inherited
                .map(|zxid| zxid.0)
                .or_else(|| cluster_of(state).map(origin_query))
        };
        let asked = StatusAsked {
            zookeeper_zxid: continued
                .is_of_zookeeper()
                .then(|| self.replica.inspect(migrated))
                .flatten(),
            ..self.status_request()
        };
        let response = exchange::ask(&self.peers, server, asked).await.ok()?;
        let other = describe_server(&response.status);
        Some(
            match judge(
                &self.party(),
                &response.party(),
                Contact::AnswersFor(server),
            ) {
                Verdict::Fenced => format!(
                    "no longer serving: this server's ensemble was replaced by `quorate recover` or a restore, and {other}"
                ),
                Verdict::ZooKeeperIsAhead => format!(
                    "ZooKeeper has written on top of this server's data, and {other}: restarting to join it"
                ),
                Verdict::GiveWay => format!(
                    "no client has written to this server's ensemble, and {other}: yielding to that ensemble"
                ),
                _ => return None,
            },
        )
    }
}
