//! The faults of a run with gray failures, and what each demands of the ensemble.

use std::pin::pin;
use std::time::Duration;

use futures_util::future::join_all;
use quorate_workload::Raw;
use tokio::time::{Instant, sleep};

use super::{Cell, Run, overwrite, session_at};
use crate::calm::next_leader;
use crate::ensemble::node;
use crate::link::LinkFaults;
use crate::network::ways_between;

/// Larger than any packet.
const LARGE: usize = 10_000;
/// The time in which a connection that drops its packets is found broken, and then a second one.
const TWO_BROKEN_CONNECTIONS: Duration = Duration::from_secs(3);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fault {
    /// Nothing fails, so the leader stays unless it is the only slow server.
    None,
    LeaderKilled,
    LeaderLosesPower,
    /// All links of the leader drop large packets.
    LeaderDropsLargePackets,
    /// The link from one follower to the leader drops large packets.
    FollowerDropsLargePackets,
    /// The link between the leader and one follower is cut.
    LinkCut,
    FollowerDiskHangs,
    /// A follower catches up over a link with little bandwidth.
    ThinLink,
    /// A burst of writes leaves a follower on a thin link some seconds behind.
    Burst,
    /// A firewall between proxies forgets all connections between the servers.
    ConnectionsForgotten,
    /// All links damage some of their packets.
    Damage,
    /// A fault that does nothing until a failover or a restart.
    Latent(Cell),
}

impl Fault {
    pub const ALL: [Self; 11] = [
        Self::None,
        Self::LeaderKilled,
        Self::LeaderLosesPower,
        Self::LeaderDropsLargePackets,
        Self::FollowerDropsLargePackets,
        Self::LinkCut,
        Self::FollowerDiskHangs,
        Self::ThinLink,
        Self::Burst,
        Self::ConnectionsForgotten,
        Self::Damage,
    ];
}

impl Run {
    /// Injects a fault, checks the outcome and removes the fault.
    pub(super) async fn inject(&mut self, fault: Fault, leader: u64) -> Result<(), String> {
        let follower = leader % self.plan.servers + 1;
        let (network, limit) = (self.ensemble.network.clone(), self.plan.recovery_limit());
        let link = ways_between(node(leader), [node(follower)]);
        let small_packets = LinkFaults {
            segment_bytes_max: Some(1_500),
            ..LinkFaults::default()
        };
        match fault {
            Fault::None => {
                let may_give_way = self.plan.sync.server == Some(leader);
                let writing = async {
                    for _ in 0..3 {
                        self.bounds
                            .within(limit, "a write", self.writes.write_at(follower, 100))
                            .await?;
                    }
                    Ok::<(), String>(())
                };
                tokio::select! {
                    biased;
                    written = writing => written?,
                    next = next_leader(&self.ensemble, Some(leader), Duration::MAX), if !may_give_way => {
                        return Err(format!("server {next:?} has replaced the leader"));
                    }
                }
            }
            Fault::LeaderKilled | Fault::LeaderLosesPower => {
                let mut raw = self.session(follower).await?;
                match fault {
                    Fault::LeaderKilled => self.ensemble.kill(leader),
                    _ => self.ensemble.cut_power(leader),
                }
                let takeover = async {
                    next_leader(&self.ensemble, Some(leader), Duration::MAX).await;
                    sleep(self.plan.takeover_limit()).await;
                };
                let writing = async {
                    // A long election exceeds the time for which a server keeps its clients without a quorum.
                    let (begun, mut waiting) = (Instant::now(), pin!(overwrite(&mut raw, 1)));
                    tokio::select! {
                        biased;
                        _ = &mut waiting => {}
                        () = takeover => {
                            let missed = "a write waits too long for the new leader";
                            self.bounds.finish_late(begun, missed, waiting).await?;
                        }
                    }
                    self.writes.write_at(follower, 100).await;
                    Ok::<(), String>(())
                };
                self.bounds.within(limit, "a write", writing).await??;
                self.ensemble.start(leader);
            }
            Fault::LeaderDropsLargePackets => {
                let mut raw = self.session(leader).await?;
                network.set_faults(&self.ways_of(leader), small_packets);
                let writing = async {
                    next_leader(&self.ensemble, Some(leader), Duration::MAX).await;
                    self.writes.write_at(follower, LARGE).await;
                };
                let blocked = async {
                    self.writes.burst(&mut raw, 1, LARGE).await;
                    std::future::pending::<()>().await;
                };
                tokio::select! {
                    biased;
                    written = self.bounds.within(TWO_BROKEN_CONNECTIONS + limit, "a large write", writing) => written?,
                    () = blocked => {}
                }
                network.set_faults(&self.ways_of(leader), LinkFaults::default());
            }
            Fault::FollowerDropsLargePackets => {
                let mut raw = self.session(follower).await?;
                network.set_faults(&link[1..], small_packets);
                let limit = TWO_BROKEN_CONNECTIONS + 2 * self.plan.stall_limit();
                self.bounds
                    .within(
                        limit,
                        "moving a client",
                        self.writes.burst(&mut raw, 1, LARGE),
                    )
                    .await?;
                network.set_faults(&link, LinkFaults::default());
            }
            Fault::LinkCut => {
                let mut raw = self.session(follower).await?;
                network.block(&link);
                let moved = self.writes.burst(&mut raw, 1, 100);
                self.bounds
                    .within(self.plan.stall_limit(), "moving a client", moved)
                    .await?;
                network.unblock(|_| true);
            }
            Fault::FollowerDiskHangs => {
                let mut raw = self.session(follower).await?;
                self.ensemble
                    .disk(follower)
                    .hang_until(Instant::now() + 100 * limit);
                // More requests than a leader sends without a response. Sending them takes half a second.
                let moved = self.writes.burst(&mut raw, 100, 100);
                let limit = Duration::from_millis(500) + self.plan.stall_limit();
                self.bounds
                    .within(limit, "serving or moving a client", moved)
                    .await?;
                self.ensemble.disk(follower).hang_until(Instant::now());
            }
            Fault::Latent(cell) => self.play_cell(cell, leader).await?,
            Fault::ThinLink => self.catch_up_on_a_thin_link(leader, follower).await?,
            Fault::Burst => self.lag_after_a_burst(leader, follower).await?,
            Fault::ConnectionsForgotten => {
                for id in self.ensemble.ids() {
                    network.forget_connections(&self.ways_of(id));
                }
                let written = self.writes.write_at(follower, 100);
                self.bounds.within(limit, "a write", written).await?;
            }
            Fault::Damage => {
                let ids = self.ensemble.ids();
                let sessions = join_all(ids.iter().map(|id| session_at(&network, *id)));
                let mut sessions = self.bounds.within(limit, "a session", sessions).await?;
                self.bounds
                    .sessions_in_use
                    .get_mut()
                    .extend(sessions.iter().filter_map(Raw::session));
                let ways: Vec<_> = ids.iter().flat_map(|id| self.ways_of(*id)).collect();
                let damage = LinkFaults {
                    damage: 0.05,
                    ..LinkFaults::default()
                };
                network.set_faults(&ways, damage);
                let bursts = sessions
                    .iter_mut()
                    .map(|raw| self.writes.burst(raw, 40, 1_000));
                let repair = async {
                    sleep(Duration::from_secs(3)).await;
                    network.set_faults(&ways, LinkFaults::default());
                };
                let both = async { tokio::join!(join_all(bursts), repair) };
                self.bounds
                    .within(3 * limit, "serving or moving the clients", both)
                    .await?;
            }
        }
        Ok(())
    }

    /// The follower's client only pings, so it has to stay connected.
    async fn lag_after_a_burst(&mut self, leader: u64, follower: u64) -> Result<(), String> {
        const COUNT: usize = 24;
        const BYTES: usize = 50_000;
        const BYTES_PER_SECOND: u32 = 400_000;
        let (network, limit) = (self.ensemble.network.clone(), self.plan.recovery_limit());
        let mut idle = self.session(follower).await?;
        let mut writer = self.session(leader).await?;
        let way = [(node(leader), node(follower))];
        let thin = LinkFaults {
            bytes_per_second: Some(BYTES_PER_SECOND),
            is_fair: true,
            ..LinkFaults::default()
        };
        network.set_faults(&way, thin);
        let caught_up = async {
            self.writes.burst(&mut writer, COUNT, BYTES).await;
            self.writes.write_at(follower, 100).await;
        };
        let limit = Duration::from_secs((COUNT * BYTES) as u64) / BYTES_PER_SECOND + 2 * limit;
        let listening = async {
            while idle.is_connected() {
                idle.listen(Instant::now() + limit).await;
            }
        };
        tokio::select! {
            biased;
            done = self.bounds.within(limit, "catching up", caught_up) => done?,
            () = listening => return Err("a follower that lags has disconnected an idle client".to_owned()),
        }
        network.set_faults(&way, LinkFaults::default());
        Ok(())
    }

    async fn catch_up_on_a_thin_link(&mut self, leader: u64, follower: u64) -> Result<(), String> {
        const COUNT: usize = 50;
        const BYTES: usize = 50_000;
        const BYTES_PER_SECOND: u32 = 400_000;
        /// Heartbeats and the like.
        const OVERHEAD_PER_SECOND: u64 = 4_000;
        /// What each peer sends to test its link with large packets.
        const LINK_TESTS_PER_SECOND: u64 = 2_000;
        let (network, limit) = (self.ensemble.network.clone(), self.plan.recovery_limit());
        self.ensemble.kill(follower);
        // After an earlier fault, a slow disk can have entries that are written but not acknowledged. The leader resends them.
        let resent = self.unacknowledged_bytes(leader, follower);
        let mut raw = self.session(leader).await?;
        let written = self.writes.burst(&mut raw, COUNT, BYTES);
        // The simulated window of a connection holds a tenth of them.
        self.bounds
            .within(2 * limit, "a burst of writes", written)
            .await?;
        self.bounds.sessions_in_use.get_mut().clear();
        let mut ways = self.ways_of(follower);
        ways.retain(|(_, to)| *to == node(follower));
        let thin = LinkFaults {
            bytes_per_second: Some(BYTES_PER_SECOND),
            ..LinkFaults::default()
        };
        network.set_faults(&ways, thin);
        self.ensemble.start(follower);
        let (begun, data) = (Instant::now(), (COUNT * BYTES) as u64);
        let limit = 2 * Duration::from_secs(data) / BYTES_PER_SECOND + 3 * limit;
        self.bounds
            .within(limit, "catching up", self.writes.write_at(follower, 100))
            .await?;
        let sent = network.sent_bytes(&ways) as u64;
        network.set_faults(&ways, LinkFaults::default());
        let overhead = OVERHEAD_PER_SECOND + LINK_TESTS_PER_SECOND * (self.plan.servers - 1);
        match sent <= data * 6 / 5 + resent + begun.elapsed().as_secs() * overhead {
            true => Ok(()),
            false => Err(format!(
                "{sent} bytes were sent for {data} bytes of new data and {resent} unacknowledged bytes"
            )),
        }
    }

    /// The size of the leader's entries that the follower has not acknowledged.
    fn unacknowledged_bytes(&self, leader: u64, follower: u64) -> u64 {
        let entries = self.ensemble.server(leader).and_then(|server| {
            let node = server.node();
            let next = node.consensus.acknowledged_by(follower)? + 1;
            node.log.find(next, u64::MAX, usize::MAX).read().ok()
        });
        let sizes = entries.iter().flatten().map(|entry| entry.payload.len());
        sizes.sum::<usize>() as u64
    }
}
