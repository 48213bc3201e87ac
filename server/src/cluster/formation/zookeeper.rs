//! Decides which server goes on from ZooKeeper's data.
//!
//! As in ZooKeeper's own election the latest epoch wins, then the last zxid, then the highest id. Every
//! write that ZooKeeper has acknowledged is on a majority, so the best of a majority has them all. That
//! server begins alone, and the others join it as they would join any server with data; it serves nobody
//! before most of them have. For etcd's data, [`etcd_history`] chooses the server.

use std::time::Duration;

use quorate_state::State;

use super::verdict::Verdict;
use super::{Answers, NewServer};
use crate::cluster::etcd_history::{self, EtcdHistory};
use crate::consensus::timings::TAKEOVER_PATIENCE;
use crate::peers::wire::{ServerStatus, ZookeeperHistory};

impl NewServer<'_> {
    /// Judges what ZooKeeper has left on the servers, if anything. `waited` is how long there has been a
    /// majority without data of its own.
    pub(super) fn judge_zookeeper(&self, answers: &Answers, waited: Duration) -> Option<Verdict> {
        let voters = self.lines.voters();
        let others = self.new_ones(answers);
        let others: Vec<&ServerStatus> = others.filter(|it| voters.contains(&it.server)).collect();
        let theirs = others
            .iter()
            .filter_map(|status| Some((status.zookeeper?, status.server)));
        let own = self.zookeeper.map(|left| (left, self.server));
        let left: Vec<(ZookeeperHistory, u64)> = theirs.chain(own).collect();
        let (best, server) = left.iter().max()?;
        let wait = |reason: String| Some(Verdict::Wait(reason));
        // Those without data cannot tell what was acknowledged.
        let is_complete = others.len() + 1 == voters.len();
        if left
            .iter()
            .any(|(it, _)| EtcdHistory::from_wire(*it).is_some())
        {
            return Some(self.judge_etcd(&left, answers, is_complete));
        }
        if left.len() <= voters.len() / 2 && !is_complete {
            return wait(format!(
                "ZooKeeper data was found on {} of the {} servers; migration needs a majority with \
                 that data, or all servers running: {}",
                left.len(),
                voters.len(),
                self.reasons_to_wait(answers).join("; ")
            ));
        }
        if !is_complete && waited < TAKEOVER_PATIENCE {
            return wait("allowing the remaining servers a moment to start".to_owned());
        }
        if *server != self.server {
            return wait(format!(
                "server {server} has the latest ZooKeeper data ({} znodes, last zxid {:#x}) and \
                 will bootstrap the ensemble",
                best.znodes, best.last_zxid
            ));
        }
        let epochs = left.iter().map(|(left, _)| left.accepted_epoch);
        Some(Verdict::TakeOver {
            epoch: epochs.max().unwrap_or_default(),
        })
    }

    /// `is_complete`: all participants have responded.
    fn judge_etcd(
        &self,
        left: &[(ZookeeperHistory, u64)],
        answers: &Answers,
        is_complete: bool,
    ) -> Verdict {
        let missing = || self.reasons_to_wait(answers).join("; ");
        Verdict::Wait(match etcd_history::choose(left) {
            Err(reason) => format!("{reason}; {}", missing()),
            // Otherwise the remaining servers could bootstrap an empty ensemble.
            Ok(_) if left.len() <= self.lines.voters().len() / 2 && !is_complete => format!(
                "only a minority of the servers has etcd's data, so all must be running: {}",
                missing()
            ),
            Ok(server) if server == self.server => return Verdict::TakeOver { epoch: 0 },
            Ok(server) => {
                format!("server {server} has etcd's latest data and will bootstrap the ensemble")
            }
        })
    }

    /// What this server's status requests ask about the origin of an ensemble's data.
    pub(super) fn origin_query(&self) -> Option<i64> {
        let left = self.zookeeper?;
        let etcd = EtcdHistory::from_wire(left);
        Some(etcd.map_or(left.last_zxid, |etcd| {
            etcd_history::origin_query(etcd.cluster)
        }))
    }

    /// Whether ZooKeeper has gone on from a server's data, and left later ones here. Zxids never go back.
    pub(super) fn is_outdated_by_zookeeper(&self, status: &ServerStatus) -> bool {
        let last = status.history.map(|history| history.last_zxid);
        let left = self
            .zookeeper
            .filter(|it| EtcdHistory::from_wire(*it).is_none());
        let left = left.map(|left| left.last_zxid);
        last.is_some_and(|last| left.is_some_and(|left| last < left))
    }

    /// Why an ensemble that this server would join has not gone on from ZooKeeper's data, if so.
    pub(super) fn is_foreign_to_zookeeper(&self, status: &ServerStatus) -> Option<String> {
        let left = self.zookeeper?;
        if let Some(EtcdHistory { cluster, .. }) = EtcdHistory::from_wire(left) {
            return (status.has_older_znodes != Some(true)).then(|| {
                format!(
                    "this server has data of etcd cluster {cluster:x}, but the ensemble of server {} was not migrated from \
                     that cluster, or was restored since: to join that ensemble, move the directory member out of this \
                     server's data directory",
                    status.server
                )
            });
        }
        let has_znodes = left.znodes > State::new().node_count();
        let has_them =
            status.has_older_znodes == Some(true) && !self.is_outdated_by_zookeeper(status);
        (has_znodes && !has_them).then(|| {
            format!(
                "this server has ZooKeeper data ({} znodes, up to zxid {:#x}), but the ensemble of \
                 server {} was not migrated from that data: to join that ensemble, start this \
                 server with --ignore-zookeeper-data, which leaves ZooKeeper's files unchanged; \
                 only to discard that ensemble's data in favour of ZooKeeper's, stop its servers, \
                 move all but myid out of their dataDir, and start them after this server",
                left.znodes, left.last_zxid, status.server
            )
        })
    }
}
