//! Peer admission: which servers this one talks to.
//!
//! Admission refuses servers of another ensemble, non-members, and servers that lack the data
//! directory that the ensemble has recorded for them. An incarnation numbers a server's data
//! directory; a newer one has a higher number. A lagging server must not refuse peers that could
//! bring it up to date, so it admits servers that it does not know.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use parking_lot::{Mutex, RwLock};
use tokio::sync::Notify;
use tokio::time::Instant;

use super::server_lines::ServerLines;
use crate::membership::bootstrap::contact::discovery::NO_SERVER;
use crate::membership::bootstrap::contact::etcd_history::origin_query;
use crate::membership::bootstrap::contact::evidence::addresses;
use crate::membership::bootstrap::contact::exchange::Exchange;
use crate::membership::bootstrap::contact::formation::TWO_ENSEMBLES;
use crate::membership::bootstrap::rules::encounter::{Contact, Party, Verdict, judge};
use crate::peers::wire::{History, ServerStatus, Standing, StatusAsked, ZookeeperHistory};
use crate::peers::{PeerIdentity, PeerPolicy, Refusal, RefusalCode, StatusExtension};
use crate::raft::types::Membership;
use crate::storage::Identity;
use crate::storage::data_dir::Continued;

/// The maximum number of servers whose last connection is remembered.
const CALLERS_MAX: usize = 64;

/// The consensus state that admission depends on. No method blocks.
pub(crate) trait EnsembleView: fmt::Debug + Send + Sync {
    fn standing(&self) -> Standing;

    /// The incarnation that the ensemble has agreed on for `server`.
    fn incarnation_of(&self, server: u64) -> Option<u64>;

    fn is_member(&self, server: u64) -> bool;

    /// The voters, as far as this server knows.
    fn voters(&self) -> Vec<u64>;

    /// The last entry that `server` has acknowledged to this server, the leader.
    fn acknowledged_by(&self, server: u64) -> Option<u64>;

    /// A summary of this server's data.
    fn history(&self) -> History;

    /// Whether this server has a znode that was created at or before `zxid`.
    fn has_znodes_before(&self, zxid: i64) -> bool;

    /// The ID of the etcd cluster that this ensemble's data was migrated from.
    fn etcd_origin(&self) -> Option<u64> {
        None
    }

    /// The `server.N` lines of the current members.
    fn member_lines(&self) -> Option<Vec<String>> {
        None
    }

    /// Whether this ensemble is in use, so that the older ensemble from which its data came must
    /// not serve.
    fn is_in_use(&self) -> bool;

    /// The `server.N` lines now in effect, if they may have changed since startup.
    fn lines(&self) -> Option<Vec<String>> {
        None
    }

    /// Whether this server is moving its clients to peers before it is stopped.
    fn is_draining(&self) -> bool;

    /// Whether the log's disk is full.
    fn is_full(&self) -> bool {
        false
    }

    /// Called when `server` appears to have the data of another ensemble.
    fn on_rival(&self, server: u64);

    /// Whether this server is up to date, so that it can rely on what it knows about `server`.
    fn is_current(&self, server: u64) -> bool;

    /// Records the incarnation of a server that the ensemble does not know yet. Returns `false` if
    /// a different one was recorded before.
    fn note_incarnation(&self, server: u64, incarnation: u64) -> bool;
}

/// The [`PeerPolicy`] of this server.
#[derive(Debug)]
pub(crate) struct PeerAdmission {
    server: u64,
    run: u32,
    /// The `server.N` lines of this server's configuration.
    lines: Vec<String>,
    /// The ensemble that the data belongs to; 0 without data.
    cluster: AtomicU64,
    /// Older ensembles that this data replaces.
    continued: RwLock<Vec<u64>>,
    zookeeper: Option<ZookeeperHistory>,
    exchange: Arc<Exchange>,
    identity: RwLock<Option<Identity>>,
    /// The standing to report until the view is set.
    standing: RwLock<Standing>,
    /// When each server last connected, by its ensemble and id.
    callers: Mutex<BTreeMap<(u64, u64), Instant>>,
    other_ensemble: Notify,
    view: OnceLock<Weak<dyn EnsembleView>>,
}

impl PeerAdmission {
    /// Creates the policy. `found` is the identity in the data directory.
    pub(crate) fn new(server: u64, run: u32, lines: &ServerLines, found: Option<Identity>) -> Self {
        let standing = match found {
            Some(_) => Standing::Unsettled,
            None => Standing::New,
        };
        Self {
            server,
            run,
            lines: lines.to_texts(),
            cluster: AtomicU64::new(found.map_or(0, |identity| identity.cluster)),
            continued: RwLock::default(),
            zookeeper: None,
            exchange: Arc::new(Exchange::new(
                server,
                found,
                addresses(lines, &Membership::default(), server),
            )),
            standing: RwLock::new(standing),
            identity: RwLock::new(None),
            callers: Mutex::default(),
            other_ensemble: Notify::new(),
            view: OnceLock::new(),
        }
    }

    /// Sets the ensemble that the data belongs to, before the server can identify itself.
    pub(crate) fn set_cluster(&self, cluster: u64) {
        self.cluster.store(cluster, Relaxed);
    }

    /// Sets the older ensembles that the data came from.
    pub(crate) fn set_continued(&self, continued: Continued) {
        *self.continued.write() = continued.fenced().collect();
    }

    /// Adds the summary of the ZooKeeper or etcd data that this server found.
    #[must_use]
    pub(crate) fn with_zookeeper(self, zookeeper: Option<ZookeeperHistory>) -> Self {
        Self { zookeeper, ..self }
    }

    pub(crate) fn exchange(&self) -> &Arc<Exchange> {
        &self.exchange
    }

    /// Sets whether the status reports data, until the view is set.
    pub(crate) fn set_has_data(&self, has_data: bool) {
        *self.standing.write() = match has_data {
            true => Standing::Unsettled,
            false => Standing::New,
        };
    }

    /// Sets the identity that this server presents to peers from now on.
    pub(crate) fn set_identity(&self, identity: Identity) {
        *self.identity.write() = Some(identity);
    }

    /// Makes the consensus state available for admission decisions.
    pub(crate) fn set_view(&self, view: Weak<dyn EnsembleView>) {
        if self.view.set(view).is_err() {
            tracing::error!("peer admission was given two views; report this bug");
        }
    }

    /// Returns the last server with data that has connected within `span`.
    pub(crate) fn connected_within(&self, span: Duration) -> Option<u64> {
        let empty = Party {
            is_undecided: true,
            ..Party::default()
        };
        let objects = |it: &Party| judge(&empty, it, Contact::Calls) == Verdict::Wait;
        Some(self.callers(span).into_iter().rfind(objects)?.server)
    }

    /// The servers that have connected within `span`. The latest comes last.
    pub(crate) fn callers(&self, span: Duration) -> Vec<Party> {
        let mut calls: Vec<_> = self.callers.lock().clone().into_iter().collect();
        calls.retain(|(_, at)| at.elapsed() < span);
        calls.sort_by_key(|(_, at)| *at);
        let party = |((ensemble, server), _)| Party::with_ids(ensemble, server);
        calls.into_iter().map(party).collect()
    }

    fn note_caller(&self, server: u64, cluster: u64) {
        let mut callers = self.callers.lock();
        callers.insert((cluster, server), Instant::now());
        if callers.len() > CALLERS_MAX
            && let Some((&oldest, _)) = callers.iter().min_by_key(|(_, at)| **at)
        {
            callers.remove(&oldest);
        }
    }

    /// Resolves when a server with the data of another ensemble has connected. Cancel safe.
    pub(crate) async fn contacted_by_other_ensemble(&self) {
        self.other_ensemble.notified().await;
    }

    fn note_connection(&self, server: u64, cluster: u64) {
        if cluster == 0 || server == self.server {
            return;
        }
        self.note_caller(server, cluster);
        if cluster != self.data_cluster()
            && let Some(view) = self.view()
        {
            view.on_rival(server);
        }
    }

    /// The standing of this server, as far as `requester` may rely on it.
    fn standing_for(&self, requester: u64) -> Standing {
        match self.view() {
            // This server may have missed a change that concerns the requester.
            Some(view) if view.standing() == Standing::Settled && !view.is_current(requester) => {
                Standing::Unsettled
            }
            Some(view) => view.standing(),
            None => *self.standing.read(),
        }
    }

    fn data_cluster(&self) -> u64 {
        self.own_identity()
            .map_or_else(|| self.cluster.load(Relaxed), |me| me.cluster)
    }

    fn view(&self) -> Option<Arc<dyn EnsembleView>> {
        self.view.get().and_then(Weak::upgrade)
    }
}

impl PeerPolicy for PeerAdmission {
    fn own_identity(&self) -> Option<PeerIdentity> {
        self.identity.read().map(|identity| PeerIdentity {
            cluster: identity.cluster,
            server: identity.server,
            incarnation: identity.incarnation,
            run: self.run,
        })
    }

    fn admit(&self, other: PeerIdentity) -> Result<(), Refusal> {
        let server = other.server;
        self.note_connection(server, other.cluster);
        let refuse = |code, reason: String| Err(Refusal::new(code, reason));
        let (Some(me), Some(view)) = (self.own_identity(), self.view()) else {
            return refuse(
                RefusalCode::Starting,
                "the server is still starting".to_owned(),
            );
        };
        let [own, caller] = [me, other].map(|it| Party::with_ids(it.cluster, it.server));
        let verdict = judge(&own, &caller, Contact::Calls);
        if verdict == Verdict::Stranger {
            let reason = format!(
                "server {server} has data of ensemble {:016x}, and server {} of {:016x}: {TWO_ENSEMBLES}",
                other.cluster, me.server, me.cluster
            );
            return refuse(RefusalCode::Cluster, reason);
        }
        if verdict == Verdict::Twin {
            let reason = format!(
                "there are two servers with the id {server}: stop the one that is a copy or was \
                 started by mistake, or give it a unique id"
            );
            return refuse(RefusalCode::ReusedId, reason);
        }
        let current = view.is_current(server);
        match view.incarnation_of(server) {
            Some(known) if other.incarnation < known => {
                let reason = format!(
                    "another process has replaced server {server}, or the server rejoined without \
                     this data: stop any other process running as server {server}, and keep this \
                     data until its peers serve clients; then empty it with \
                     `quorate set-aside`, and start it so that it fetches their data"
                );
                return refuse(RefusalCode::ReusedId, reason);
            }
            Some(known) if other.incarnation != known && current => {
                let reason = format!(
                    "server {server} does not have the data directory that the ensemble has \
                     recorded for it: restore that data, or empty it with `quorate set-aside`"
                );
                return refuse(RefusalCode::ReusedId, reason);
            }
            // The incarnation matches, or is newer and this server has not caught up yet.
            Some(_) => {}
            None if !view.note_incarnation(server, other.incarnation) => {
                let reason = format!(
                    "there are two servers with the id {server}, or that server has lost its data \
                     since it first connected: give each server a unique id"
                );
                return refuse(RefusalCode::ReusedId, reason);
            }
            None => {}
        }
        if current && !view.is_member(server) {
            let reason = format!("server {server} is not a member of the ensemble: add it first");
            return refuse(RefusalCode::Stranger, reason);
        }
        Ok(())
    }

    fn on_contact(&self, server: u64, cluster: u64) {
        if cluster != 0 && cluster != self.data_cluster() {
            self.other_ensemble.notify_one();
        }
        // A server without data may have the wrong ID and peers, because its member list was lost with the data.
        if cluster == 0 || self.data_cluster() == 0 {
            self.note_caller(server, cluster);
        }
    }

    fn status_extension(&self) -> Option<StatusExtension> {
        Some(StatusExtension(Arc::clone(&self.exchange) as _))
    }

    fn on_refused(&self, server: u64, refusal: &Refusal) {
        use RefusalCode::{Cluster, Starting, Stranger, Version, WrongServer};
        if matches!(refusal.code, Starting | Stranger | Cluster)
            && let Some(cluster) = self.exchange.cluster()
        {
            cluster.rollback.on_refused(server);
        }
        // That server may know whether this ensemble was replaced. A successor may have numbered
        // its servers differently, and an old release checks the version before the ensemble.
        if matches!(refusal.code, Cluster | WrongServer | Version)
            && let Some(view) = self.view()
        {
            view.on_rival(server);
        }
    }

    fn status(&self, asked: StatusAsked) -> ServerStatus {
        self.note_connection(asked.server, asked.cluster);
        let standing = self.standing_for(asked.server);
        let has_data = matches!(standing, Standing::Unsettled | Standing::Settled);
        let view = self.view();
        let settled = view.as_ref().filter(|_| standing == Standing::Settled);
        ServerStatus {
            cluster: self.data_cluster(),
            server: self.server,
            run: self.run,
            standing,
            known: settled.and_then(|view| view.incarnation_of(asked.server)),
            member: settled.is_some_and(|view| view.is_member(asked.server)),
            acknowledged: settled.and_then(|view| view.acknowledged_by(asked.server)),
            lines: match asked.server {
                // This server is bootstrapping an ensemble of these servers.
                NO_SERVER if self.exchange.is_undecided() && has_data => Some(self.lines.clone()),
                NO_SERVER => settled.and_then(|view| view.member_lines()),
                _ => {
                    let current = view.as_ref().and_then(|view| view.lines());
                    current.or_else(|| Some(self.lines.clone()))
                }
            },
            voters: view.as_ref().map_or_else(Vec::new, |view| view.voters()),
            continued: match &view {
                Some(view) if !self.continued.read().is_empty() && view.is_in_use() => {
                    self.continued.read().clone()
                }
                _ => Vec::new(),
            },
            // Reported even after the migration, because a peer may have missed it.
            zookeeper: self.zookeeper,
            has_older_znodes: settled
                .zip(asked.zookeeper_zxid)
                .map(|(view, zxid)| match zxid {
                    0.. => view.has_znodes_before(zxid),
                    query => view.etcd_origin().map(origin_query) == Some(query),
                }),
            draining: view.as_ref().is_some_and(|view| view.is_draining()),
            full: view.as_ref().is_some_and(|view| view.is_full()),
            history: view.filter(|_| has_data).map(|view| view.history()),
            founding: None,
            // The peer port fills this in.
            time_ms: None,
        }
    }
}

#[cfg(test)]
mod tests;
