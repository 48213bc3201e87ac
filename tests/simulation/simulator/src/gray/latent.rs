//! The matrix of latent faults: each does nothing in normal operation, and meets a failover, a restart or a catch-up.
//!
//! The leader's diagnosis, on which `quorate health` relies, has to name the fault first. Then the trigger fires, whatever the
//! diagnosis says. After a failover or a transfer, every server has to accept a write within the documented failover time,
//! because etcd's permanent connections survive all of these faults. So does each server after a restart, unless the
//! diagnosis has warned of that. Then one server is enough, or none if all have the fault.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use futures_util::future::{join_all, select_all};
use quorate_server::health::diagnosis::Diagnosis;
use tokio::time::{sleep, timeout};

use super::{Run, overwrite};
use crate::calm::next_leader;
use crate::ensemble::node;
use crate::network::NameService;

/// `snapCount` in a run with [`Trigger::Snapshot`].
pub(super) const SNAPSHOT_ENTRIES: usize = 100;
/// A lookup that goes to the second name server, after the first has not responded.
const SLOW_LOOKUP: Duration = Duration::from_secs(5);
const SLOW_SYNC_MS: u32 = 200;
const CONGESTED_ROUND_TRIP_MS: u32 = 400;
/// Shorter than the wait before a trigger.
const IDLE_LIMIT: Duration = Duration::from_secs(4);
/// Longer than any timeout of a connection, and shorter than `tickTime` × `syncLimit`.
const BLIP: Duration = Duration::from_secs(6);
const ELECTIONS: usize = 5;
/// The interval of the connection tests, two attempts, and the exchange of reports. Round trips are added.
const DIAGNOSED_WITHIN: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Latent {
    NameServerSlow,
    NameServerDown,
    OutboundBlocked,
    InboundBlocked,
    FullDisk,
    SlowDisk,
    CongestedLink,
    /// A firewall between proxies forgets idle connections.
    IdleForgotten,
}

/// The servers that have the fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Scope {
    Leader,
    Follower,
    All,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Trigger {
    LeaderKilled,
    LeaderPaused,
    LeaderStopped,
    Transfer,
    RollingRestart,
    /// A follower restarts after the leader has purged the entries that it lacks.
    Snapshot,
    /// No packet passes between the servers for a few seconds.
    Blip,
    /// One leader after another is paused until it is replaced.
    Elections,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Cell {
    pub latent: Latent,
    pub scope: Scope,
    pub trigger: Trigger,
}

impl Cell {
    /// Any N consecutive numbers cover the matrix.
    pub const COUNT: u64 = 8 * 3 * 8;

    /// The first 8 numbers cover each latent fault, each scope and each trigger.
    pub fn numbered(number: u64) -> Self {
        use {Latent::*, Trigger::*};
        let latents = [
            NameServerSlow,
            NameServerDown,
            OutboundBlocked,
            InboundBlocked,
            FullDisk,
            SlowDisk,
            CongestedLink,
            IdleForgotten,
        ];
        let triggers = [
            LeaderKilled,
            LeaderPaused,
            Blip,
            Elections,
            RollingRestart,
            Snapshot,
            LeaderStopped,
            Transfer,
        ];
        let number = usize::try_from(number % Self::COUNT).unwrap_or(0);
        Self {
            latent: latents[number % 8],
            scope: [Scope::Leader, Scope::Follower, Scope::All][number % 3],
            trigger: triggers[(number + number / 8) % 8],
        }
    }
}

/// A cell whose fault has begun.
struct Setting {
    cell: Cell,
    affected: Vec<u64>,
    /// The failover time without the fault.
    unaffected_limit: Duration,
    /// The diagnosis has found no fault, so `quorate health` succeeds.
    is_promised: bool,
}

fn has_fault(diagnosis: &Diagnosis) -> bool {
    diagnosis.findings.iter().any(|it| it.is_fault)
}

impl Run {
    pub(super) async fn play_cell(&mut self, cell: Cell, leader: u64) -> Result<(), String> {
        let (ids, network) = (self.ensemble.ids(), self.ensemble.network.clone());
        let follower = leader % self.plan.servers + 1;
        let affected = match cell.scope {
            Scope::Leader => vec![leader],
            Scope::Follower => vec![follower],
            Scope::All => ids.clone(),
        };
        // The servers have opened all lanes by then.
        sleep(DIAGNOSED_WITHIN + 10 * self.plan.round_trip.time()).await;
        let unaffected_limit = self.plan.recovery_limit();
        for id in &affected {
            self.begin_latent(cell.latent, *id);
        }
        // To the servers, a sudden distance looks like a partition at first.
        sleep(DIAGNOSED_WITHIN + 20 * self.plan.round_trip.time()).await;
        if cell.latent == Latent::SlowDisk {
            let limit = self.plan.recovery_limit();
            self.bounds
                .within(2 * limit, "a write", self.writes.write_at(follower, 100))
                .await?;
            sleep(DIAGNOSED_WITHIN + 2 * self.plan.sync.time()).await;
        }
        let (leader, diagnosis) = self.diagnose().await?;
        let is_named = |id| diagnosis.findings.iter().any(|it| it.servers.contains(id));
        // Congestion shows only against faster links, and a full disk only once the log needs another segment.
        // No connection is ever idle.
        let has_to_be_named = !matches!(
            cell.latent,
            Latent::CongestedLink | Latent::FullDisk | Latent::IdleForgotten
        );
        if has_to_be_named && !affected.iter().any(is_named) {
            return Err(format!("the fault is not named: {diagnosis:?}"));
        }
        let setting = Setting {
            cell,
            affected,
            unaffected_limit,
            is_promised: !has_fault(&diagnosis),
        };
        let follower = Some(follower).filter(|id| *id != leader);
        let follower = follower.unwrap_or(leader % self.plan.servers + 1);
        self.trigger(&setting, leader, follower).await?;
        network.unblock(|_| true);
        if let Some((id, exit)) = self.ensemble.bury().pop() {
            return Err(format!("server {id} has exited: {exit:?}"));
        }
        for id in ids {
            network.forget_idle(&self.ways_of(id), None);
            network.set_name_service(node(id), None);
            self.ensemble.disk(id).memory().set_capacity(None);
            self.ensemble.thaw(id);
            self.ensemble.start(id);
        }
        Ok(())
    }

    fn begin_latent(&mut self, latent: Latent, id: u64) {
        let (network, mut ways) = (self.ensemble.network.clone(), self.ways_of(id));
        match latent {
            Latent::NameServerSlow => {
                network.set_name_service(node(id), Some(NameService::Slow(SLOW_LOOKUP)));
            }
            Latent::NameServerDown => {
                network.set_name_service(node(id), Some(NameService::Down(Duration::ZERO)));
            }
            Latent::OutboundBlocked | Latent::InboundBlocked => {
                ways.retain(|(from, _)| (*from == node(id)) == (latent == Latent::OutboundBlocked));
                network.block_new(&ways);
            }
            Latent::FullDisk => {
                let disk = self.ensemble.disk(id).memory();
                disk.set_capacity(Some(disk.used()));
            }
            Latent::SlowDisk => {
                self.plan.sync.ms = self.plan.sync.ms.max(SLOW_SYNC_MS);
                self.ensemble.disk(id).set_sync_ms(self.plan.sync.ms.into());
            }
            Latent::IdleForgotten => network.forget_idle(&ways, Some(IDLE_LIMIT)),
            Latent::CongestedLink => {
                self.plan.round_trip.ms = self.plan.round_trip.ms.max(CONGESTED_ROUND_TRIP_MS);
                network.slow_down(&ways, Some(self.plan.round_trip.time() / 2));
            }
        }
    }

    /// Returns the leader and its diagnosis.
    async fn diagnose(&self) -> Result<(u64, Diagnosis), String> {
        let leader = next_leader(&self.ensemble, None, self.plan.recovery_limit()).await;
        let server = leader.and_then(|id| Some((id, self.ensemble.server(id)?)));
        let (leader, server) = server.ok_or("no leader")?;
        Ok((leader, server.node().health.diagnosis()))
    }

    /// Waits for a write at each server except `failed`.
    async fn write_without(&self, setting: &Setting, failed: Option<u64>) -> Result<(), String> {
        let mut ids = self.ensemble.running();
        ids.retain(|id| Some(*id) != failed);
        if setting.cell.latent == Latent::FullDisk && !setting.is_promised {
            // A server with a full disk sends its clients away, and no write succeeds without a quorum that has space.
            ids.retain(|id| !setting.affected.contains(id));
            if ids.len() as u64 <= self.plan.servers / 2 {
                return Ok(());
            }
        }
        // A slow server that has failed must not stretch the election.
        let limit = match failed.is_some_and(|id| setting.affected == [id]) {
            true => setting.unaffected_limit,
            false => self.plan.recovery_limit(),
        };
        let write = async |id| {
            let what = format!("a write at server {id}");
            self.bounds
                .within(limit, &what, self.writes.write_at(id, 100))
                .await
        };
        join_all(ids.into_iter().map(write))
            .await
            .into_iter()
            .collect()
    }

    /// Restarts servers in turn although the diagnosis has warned of that. The ensemble has to write afterwards, unless the
    /// fault is on all servers.
    async fn restart_unadvised(&mut self, setting: &Setting, ids: Vec<u64>) -> Result<(), String> {
        let limit = 3 * self.plan.recovery_limit();
        for id in ids {
            self.stop(id).await?;
            self.ensemble.start(id);
            timeout(limit, self.writes.write_at(id, 100)).await.ok();
        }
        if setting.cell.scope == Scope::All {
            return Ok(());
        }
        let ids = self.ensemble.running().into_iter();
        let writes = select_all(ids.map(|id| Box::pin(self.writes.write_at(id, 100))));
        self.bounds.within(limit, "a write", writes).await.map(drop)
    }

    async fn stop(&mut self, id: u64) -> Result<(), String> {
        self.ensemble.stop(id);
        let limit = 3 * self.plan.recovery_limit();
        let exited = async {
            while self.ensemble.bury().is_empty() {
                sleep(Duration::from_millis(10)).await;
            }
        };
        self.bounds.within(limit, "a graceful stop", exited).await
    }

    /// Starts a server, and waits until it accepts a write.
    async fn restart(&mut self, id: u64) -> Result<(), String> {
        self.ensemble.start(id);
        let limit = 4 * SLOW_LOOKUP + 3 * self.plan.recovery_limit();
        self.bounds
            .within(limit, "a restart", self.writes.write_at(id, 100))
            .await
    }

    async fn trigger(
        &mut self,
        setting: &Setting,
        leader: u64,
        follower: u64,
    ) -> Result<(), String> {
        match setting.cell.trigger {
            Trigger::LeaderKilled => self.ensemble.kill(leader),
            Trigger::LeaderPaused => self.ensemble.freeze(leader),
            Trigger::LeaderStopped => self.stop(leader).await?,
            Trigger::Transfer => {
                let server = self
                    .ensemble
                    .server(leader)
                    .ok_or("the leader has exited")?;
                let transfer = server.node().leadership.hand_over(Some(follower));
                let transferred = self
                    .bounds
                    .within(self.plan.recovery_limit(), "a transfer", transfer)
                    .await?;
                transferred.map_err(|error| error.to_string())?;
                return self.write_without(setting, None).await;
            }
            Trigger::RollingRestart if !setting.is_promised => {
                return self.restart_unadvised(setting, self.ensemble.ids()).await;
            }
            Trigger::RollingRestart => {
                for id in self.ensemble.ids() {
                    self.stop(id).await?;
                    self.write_without(setting, Some(id)).await?;
                    self.restart(id).await?;
                    sleep(DIAGNOSED_WITHIN).await;
                }
                return self.write_without(setting, None).await;
            }
            Trigger::Blip => {
                for id in self.ensemble.ids() {
                    self.ensemble.network.block(&self.ways_of(id));
                }
                sleep(BLIP).await;
                self.ensemble.network.unblock(|_| true);
                // That has also removed the firewall.
                for id in &setting.affected {
                    self.begin_latent(setting.cell.latent, *id);
                }
                return self.write_without(setting, None).await;
            }
            Trigger::Elections => return self.replace_leaders(setting).await,
            Trigger::Snapshot => return self.catch_up_by_snapshot(setting, leader, follower).await,
        }
        self.write_without(setting, Some(leader)).await
    }

    async fn replace_leaders(&mut self, setting: &Setting) -> Result<(), String> {
        // Servers with full disks may be unable to elect a leader.
        let count = match setting.cell.latent {
            Latent::FullDisk => 1,
            _ => ELECTIONS,
        };
        for _ in 0..count {
            let (leader, _) = self.diagnose().await?;
            self.ensemble.freeze(leader);
            self.write_without(setting, Some(leader)).await?;
            self.ensemble.thaw(leader);
            self.write_without(setting, None).await?;
        }
        Ok(())
    }

    async fn catch_up_by_snapshot(
        &mut self,
        setting: &Setting,
        leader: u64,
        follower: u64,
    ) -> Result<(), String> {
        // A full disk takes no snapshot, and no writes that would make one necessary.
        if setting.cell.latent == Latent::FullDisk {
            return self.restart_unadvised(setting, vec![follower]).await;
        }
        self.ensemble.kill(follower);
        self.write_without(setting, Some(follower)).await?;
        let limit = self.plan.recovery_limit();
        let mut raw = self.session(leader).await?;
        // The log is purged up to the oldest of three snapshots.
        for _ in 0..5 {
            overwrite(&mut raw, SNAPSHOT_ENTRIES + 1).await;
            sleep(Duration::from_millis(100) + 6 * self.plan.sync.time()).await;
        }
        self.bounds.sessions_in_use.get_mut().clear();
        if !setting.is_promised {
            self.ensemble.start(follower);
            sleep(limit).await;
            return self.write_without(setting, Some(follower)).await;
        }
        let sent = |run: &Self| -> u64 {
            let servers = run.ensemble.running().into_iter();
            let servers = servers.filter_map(|id| run.ensemble.server(id));
            servers
                .map(|it| it.node().metrics.snapshots_sent.load(Relaxed))
                .sum()
        };
        let before = sent(self);
        self.restart(follower).await?;
        match sent(self) - before {
            1 => Ok(()),
            count => Err(format!("{count} snapshots were sent")),
        }
    }
}
