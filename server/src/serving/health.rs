//! Gathers the facts about a running server for its liveness and readiness checks.

use std::time::Duration;

use super::node::Node;
use super::room::Writes;
use crate::health::FULL;
use crate::health::stalls::{SLOW, STALLED};
use crate::health::{Check, Facts};
use crate::membership::bootstrap::contact::formation::TWO_ENSEMBLES;

/// Elections take a fifth of that. During one nobody should take a server out of service.
const LEADER_PATIENCE: Duration = Duration::from_secs(2);
/// Probes usually wait for a second.
const LIBRARY_PATIENCE: Duration = Duration::from_millis(500);

impl Check {
    /// Checks that no import keeps etcd clients out. Returns `None` for a server without an etcd port.
    #[cfg(feature = "http")]
    pub(crate) fn of_etcd(server: &Node) -> Option<Self> {
        let import = super::conditions::Condition::EtcdImport;
        server.config.etcd.address?;
        let is_importing = server.conditions().contains(&import);
        Some(Self {
            name: "etcd",
            problem: is_importing.then(|| import.to_string()),
        })
    }
}

impl Facts {
    /// Examines a running server. Takes less than a second, whatever state it is in.
    pub(crate) async fn gather(server: &Node) -> Self {
        let readiness = &server.readiness;
        let library_silent_for = readiness.library_silence(LIBRARY_PATIENCE).await;
        Self {
            writing_for: server.log.stats().writing_for,
            library_silent_for,
            has_space: server.log.has_space(),
            is_settled: readiness.is_settled(),
            has_leader: readiness.hears_leader(LEADER_PATIENCE),
            not_serving: cannot_write(server).or_else(|| {
                let stall = server.health.commit_stall()?;
                Some(format!(
                    "the leader has not committed a write for {stall:.0?}: run `quorate health`"
                ))
            }),
            is_draining: server.drain.is_draining(),
            awaits_listing: server.membership.awaits_listing(),
            awaits_vote: server.membership.awaits_vote() || server.awaits_promotion(),
        }
    }
}

impl Node {
    /// Why this server serves no clients; `None` while it does, if only those that agreed to read without a
    /// majority.
    pub(crate) fn not_serving(&self) -> Option<String> {
        let is_in_service = self.readiness.out_of_service().is_none();
        match is_in_service && self.is_read_only() {
            true => None,
            false => cannot_write(self),
        }
    }
}

/// Why no client of the ensemble is served. Reading without a majority does not count: whoever sends clients
/// here expects them to be able to write.
fn cannot_write(server: &Node) -> Option<String> {
    let readiness = &server.readiness;
    match readiness.out_of_service() {
        Some(why) => Some(why.to_string()),
        None if server.writes() == Writes::Elsewhere => Some(format!(
            "{FULL}: other servers are serving the clients; free some space; the server resumes automatically"
        )),
        None if readiness.may_serve() => readiness.is_slow().then(|| SLOW.to_owned()),
        None if !server.log.has_space() => {
            Some(format!("{FULL}: free some space; the server resumes automatically"))
        }
        None if readiness.is_stalled() => Some(STALLED.to_owned()),
        None if server.membership.is_blocked_by_other_ensemble() => Some(format!(
            "this server and others in its server.N lines have data of different ensembles, which its log names: {TWO_ENSEMBLES}"
        )),
        None if server.membership.others_could_be_an_ensemble() => Some(
            "the server.N lines list servers that have not joined yet: the server's log shows what it is waiting for"
                .to_owned(),
        ),
        None => Some("no quorum: the server cannot reach a majority of the ensemble".to_owned()),
    }
}
