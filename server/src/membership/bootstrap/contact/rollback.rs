//! Detects that the only voter of an ensemble runs on an old copy of its disk, from before the ensemble grew.
//!
//! Such a server is a quorum by itself, and does not know the members that call it. So a server whose connection is refused
//! sends its committed membership, and [`Startup::role`] judges it, at startup and while the server runs.
//!
//! The copy may even predate the founding. The server then migrates or restores the same source again, and is recognized by the
//! origin instead of the ensemble id.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use futures_util::future::join_all;
use parking_lot::Mutex;
use quorate_protocol::Zxid;
use tokio::sync::Notify;
use tokio::time::sleep;

use super::exchange::{self, ReportedMembership, Request};
use super::formation::{ask_status, is_ahead};
use super::wait_log::WaitLog;
use crate::membership::bootstrap::rules::origin::Origin;
use crate::membership::bootstrap::rules::startup::{Role, Startup};
use crate::membership::server_lines::ServerLines;
use crate::membership::{Cluster, Inputs, seats};
use crate::peers::wire::StatusAsked;
use crate::raft::timings::FORMATION_PAUSE;
use crate::raft::types::StoredMembership;

/// The lines of a report must fit into a request that is sent without a handshake.
const REPORTED_LINES_BYTES_MAX: usize = 3000;
/// So must its addresses, which take five bytes each.
const REPORTED_ADDRESSES_MAX: usize = 100;

#[derive(Debug, Default)]
pub(crate) struct Rollback {
    /// Members that have refused a connection since the last reports were sent.
    refusing: Mutex<BTreeSet<u64>>,
    refused: Notify,
    is_detected: AtomicBool,
}

impl Rollback {
    pub(crate) fn on_refused(&self, server: u64) {
        self.refusing.lock().insert(server);
        self.refused.notify_one();
    }

    pub(crate) fn is_detected(&self) -> bool {
        self.is_detected.load(Relaxed)
    }
}

fn startup(server: u64, membership: &StoredMembership) -> Startup {
    Startup {
        is_sole_voter: membership.voter_ids().eq([server]),
        membership_index: membership.log_id().map_or(0, |id| id.index),
        ..Startup::default()
    }
}

/// Decides how a server starts whose log ends at `last`. Never returns [`Role::Unconfirmed`], but waits until that is resolved.
pub(crate) async fn role_at_startup(
    parts: &Inputs<'_>,
    membership: &StoredMembership,
    last: Zxid,
) -> Role {
    let (server, rules) = (parts.adapter.server, parts.member_rules);
    let is_listed_alone = rules.lines.servers().all(|id| id == server);
    let mut facts = Startup {
        is_listed_alone,
        is_reconfigured: rules.is_by_reconfig(membership.membership()),
        ..startup(server, membership)
    };
    // A server of the first release may have stopped before its first write.
    facts.is_sole_voter |= is_listed_alone && membership.voter_ids().next().is_none();
    if !facts.is_sole_voter {
        return facts.role();
    }
    let mut log = WaitLog::new();
    loop {
        let record = parts.member_record;
        let recorded = record.and_then(|it| it.membership(parts.cluster, parts.continued));
        ask_known_peers(parts, recorded.as_ref(), last).await;
        facts.recorded_index = recorded.map(|it| it.index);
        facts.reported_index = parts.exchange.reported(parts.cluster).map(|it| it.index);
        let (Role::Unconfirmed, Some(record)) = (facts.role(), record) else {
            return facts.role();
        };
        log.warns("record", format_args!(
            "not serving clients: this server's data has it as the only voter, but {} records a later membership, so the \
             data may be an old copy: start the other members; only if they are permanently lost, delete that file",
            record.path().display()
        ));
        sleep(FORMATION_PAUSE).await;
    }
}

/// Asks the listed and the recorded peers, and notes it as a report if one of them is ahead with other voters.
async fn ask_known_peers(parts: &Inputs<'_>, recorded: Option<&ReportedMembership>, last: Zxid) {
    let (server, cluster) = (parts.adapter.server, parts.cluster);
    let lines = recorded.map(|it| it.lines.clone()).unwrap_or_default();
    let mut addresses = ServerLines::parse(&lines).unwrap_or_default().addresses();
    addresses.extend(parts.member_rules.lines.addresses());
    addresses.remove(&server);
    let asked = StatusAsked {
        server,
        cluster,
        ..StatusAsked::default()
    };
    let all = addresses.into_iter();
    let all = all.flat_map(|(id, addresses)| addresses.into_iter().map(move |at| (id, at)));
    let ask = async |(id, address)| ask_status(&parts.peers.at(id, address), id, asked).await;
    let mut statuses = join_all(all.map(ask)).await.into_iter().flatten();
    if statuses.any(|status| is_ahead(&status, cluster, last, |id| id == server)) {
        let membership = ReportedMembership::new(u64::MAX, lines);
        parts.exchange.note_reported(cluster, membership);
    }
}

impl Cluster {
    /// Sends the committed membership to members that refuse this server.
    pub(crate) async fn report_membership(self: Arc<Self>) {
        loop {
            self.rollback.refused.notified().await;
            let refusing = std::mem::take(&mut *self.rollback.refusing.lock());
            let send = async |server| {
                let request = Request {
                    membership: Some(self.membership_for(server)?),
                    origin: self.origin_to_defend(),
                    addresses: Some(self.addresses())
                        .filter(|it| it.len() <= REPORTED_ADDRESSES_MAX)
                        .unwrap_or_default(),
                    ..Request::default()
                };
                let sent = exchange::send(&self.peers, server, self.status_request(), &request);
                sent.await.ok().map(drop)
            };
            join_all(refusing.into_iter().map(send)).await;
            sleep(FORMATION_PAUSE).await;
        }
    }

    /// The origin that no other ensemble at a member's address may have.
    fn origin_to_defend(&self) -> Option<Origin> {
        let now = self.raft.view();
        // Restoring the same backup again is how an operator replaces an ensemble that has lost its quorum.
        let is_defended = |it: &Origin| !it.kind.is_by_command() || now.leads();
        let origin = self.exchange.party().origin.filter(is_defended);
        origin.filter(|_| now.voters().len() > 1)
    }

    fn membership_for(&self, recipient: u64) -> Option<ReportedMembership> {
        let now = self.raft.view();
        let voters = now.voters();
        // A server that is joining passes through old memberships, which are committed too.
        if now.set_at() != now.committed || voters.iter().all(|id| *id == recipient) {
            return None;
        }
        let mut nodes: Vec<_> = seats::all_nodes(now.members()).into_iter().collect();
        nodes.retain(|(id, node)| *id != recipient && !node.line.is_empty());
        nodes.sort_by_key(|(id, _)| !voters.contains(id));
        let lines = nodes.iter();
        let lines = lines.map(|(id, node)| format!("server.{id}={}", node.line));
        let mut bytes = 0;
        let lines = lines.take_while(|line| {
            bytes += line.len() + 3;
            bytes <= REPORTED_LINES_BYTES_MAX
        });
        Some(ReportedMembership::new(
            now.set_at()?.index,
            lines.collect(),
        ))
    }

    /// Stops serving, and makes the server restart, once a peer's report shows that it was rolled back.
    pub(crate) async fn watch_for_rollback(self: Arc<Self>) {
        let mut reports = self.exchange.reports();
        loop {
            let facts = Startup {
                reported_index: self.exchange.reported(self.id).map(|it| it.index),
                ..startup(self.server, &self.raft.view().membership)
            };
            if facts.role() == Role::RolledBack && !self.roster.is_joining() {
                self.rollback.is_detected.store(true, Relaxed);
                tracing::warn!(
                    "no longer serving: a peer has a later membership of this ensemble, so this server's data is an old copy"
                );
                return self.rivals.supersede();
            }
            if reports.changed().await.is_err() {
                return;
            }
        }
    }

    /// After a rollback was detected: the real members, and the last zxid that the old copy had at startup.
    pub(crate) fn rolled_back(&self) -> Option<(ReportedMembership, Zxid)> {
        let reported = self.exchange.reported(self.id);
        let reported = reported.filter(|_| self.rollback.is_detected())?;
        Some((reported, self.started_at))
    }
}
