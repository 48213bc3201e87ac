//! Sends clients to other servers when this server cannot serve them and its peers can, or may be able to.
//!
//! Without this, clients would wait until the quorum-loss timeout, and lose their sessions or leases first. There are three cases:
//!
//! - **A stall:** this follower's probe does not finish, and a peer's does. The cause may be a broken link to the leader, a link
//!   that drops large packets, or a disk that hangs. A leader that no quorum confirms counts as a follower.
//! - **Lag:** the same, but this server reaches the leader, and is receiving or applying entries. It sends away only the clients whose requests wait too
//!   long, and admits no new ones. The quorum-loss timeout limits how far it may fall behind.
//! - **A partition:** this server has no quorum, and the voters whose hosts it cannot reach could form one without it.
//!
//! None applies during an election, when a quorum of servers has exited or is paused, or when all servers are equally slow. No
//! peer does better then, so the clients stay.

use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use quorate_protocol::Zxid;
use tokio::time::{Instant, sleep};

use super::Health;
use super::progress::{Progress, ServingPeer, UnfinishedProbe};
use super::readiness::Lag;
use crate::replica::outbox::Disconnect;
use crate::system::ticks::{next_tick, tick};

/// Checks for progress in one probe interval.
const CHECKS_PER_PROBE: u32 = 4;
/// Checks without progress that make a stall. The measured delays add to them.
const STALL_CHECKS: u32 = 6;
/// Further checks for a server that is applying entries, because a burst of writes may have caused its lag.
const LAG_CHECKS: u32 = 4;
/// On a server that lags, a request may wait for this fraction of its session timeout. A lock holder sends one every third of
/// the timeout and stops at two thirds, so as much time again remains for it to move.
const SESSION_TIMEOUT_SHARE: u32 = 6;
/// Attempts to reach each host within `STALL_CHECKS`, so that a lost packet is not taken for a partition.
const CONNECT_ATTEMPTS: u32 = 3;

/// The reason, for the log and the health checks.
pub(crate) const STALLED: &str = "this server cannot reach the leader or keep up with its entries, and other servers can: \
    check its disk, its CPU and its link to the leader";
pub(crate) const SLOW: &str = "this server is catching up with the leader's entries, and admits no new clients until then: if \
    that lasts, check its disk, its CPU and the bandwidth of its link to the leader";

/// Runs until it is dropped.
pub(crate) async fn watch(health: &Health) {
    health.readiness.settled().await;
    let progress = &health.readiness.progress;
    let watcher = Watcher {
        health,
        progress,
        step: progress.interval / CHECKS_PER_PROBE,
    };
    tokio::join!(watcher.watch_probes(), watcher.watch_contact());
}

/// Notices whether entries arrive or are applied.
struct Intake {
    /// The last applied zxid, the entries that have been stored, and the bytes of those that are arriving.
    counts: (Zxid, u64, u64),
    changed_at: Option<Instant>,
}

impl Intake {
    fn new(health: &Health) -> Self {
        let stored = health.metrics.entries_from_leader.load(Relaxed);
        let arriving = health.peers.traffic.receiving_bytes.load(Relaxed);
        Self {
            counts: (health.replica.last_zxid(), stored, arriving),
            changed_at: None,
        }
    }

    fn update(&mut self, health: &Health) {
        let counts = Self::new(health).counts;
        if counts != self.counts {
            (self.counts, self.changed_at) = (counts, Some(Instant::now()));
        }
    }
}

struct Watcher<'a> {
    health: &'a Health,
    progress: &'a Progress,
    /// The time between two checks.
    step: Duration,
}

impl Watcher<'_> {
    /// Sleeps in steps, so that a pause of this process does not count.
    async fn wait(&self, mut left: Duration) {
        while !left.is_zero() {
            let step = (next_tick(self.step) - Instant::now()).min(left);
            sleep(step).await;
            left -= step;
        }
    }

    /// Sleeps before the first check, so that a loop around it cannot spin.
    async fn until(&self, mut is_reached: impl FnMut() -> bool) {
        loop {
            tick(self.step).await;
            if is_reached() {
                return;
            }
        }
    }

    fn send_clients_away(&self, reason: &str) {
        let replica = &self.health.replica;
        tracing::warn!("sending clients to other servers: {reason}");
        replica.cut_sessions(false, Disconnect::NoQuorum);
    }

    async fn watch_probes(&self) {
        let progress = self.progress;
        loop {
            tick(self.step).await;
            let Some(probe) = progress.unfinished_probe() else {
                continue;
            };
            let mut intake = Intake::new(self.health);
            let has_finished = || {
                intake.update(self.health);
                progress.unfinished_probe() != Some(probe)
            };
            let allowance = tokio::select! {
                biased;
                () = self.until(has_finished) => continue,
                allowance = self.peer_stays_ahead() => allowance,
            };
            if progress.unfinished_probe() == Some(probe) {
                let mut recovery = pin!(self.stall_ends(probe));
                tokio::select! {
                    biased;
                    () = self.lag_until_stalled(intake, allowance) => {
                        self.health.readiness.set_lag(Lag::Stalled);
                        self.send_clients_away(STALLED);
                        recovery.await;
                    }
                    () = &mut recovery => {}
                }
                self.health.readiness.set_lag(Lag::None);
            }
        }
    }

    /// Keeps the clients that can still be answered. Resolves when entries no longer arrive and none are applied, or
    /// when no leader confirms this server: the sessions of clients that only read would then expire.
    async fn lag_until_stalled(&self, mut intake: Intake, allowance: Duration) {
        let (health, limit) = (self.health, allowance + self.step * LAG_CHECKS);
        while intake.changed_at.is_some_and(|at| at.elapsed() < limit)
            && health.readiness.reads.failing_for() < limit
        {
            if !health.readiness.is_slow() {
                tracing::warn!("{SLOW}");
                health.readiness.set_lag(Lag::Slow(limit));
            }
            let limit = |session_timeout| limit.max(session_timeout / SESSION_TIMEOUT_SHARE);
            health.replica.cut_overdue(limit, Disconnect::NoQuorum);
            tick(self.step).await;
            intake.update(health);
        }
    }

    /// How much longer than `peer` a healthy follower may take for a probe.
    fn allowance(&self, peer: &ServingPeer) -> Duration {
        self.step * STALL_CHECKS + 2 * self.health.log.sync_time() + peer.took
    }

    /// Resolves when peers have been serving for longer than this server would need to do the same. Returns that allowance.
    async fn peer_stays_ahead(&self) -> Duration {
        let progress = self.progress;
        loop {
            tick(self.step).await;
            if let Some(peer) = progress.first_serving_peer().await {
                let applied = self.health.replica.last_zxid();
                let allowance = self.allowance(&peer);
                let time_to_follow = progress.time_to_follow(peer.term);
                self.wait(allowance).await;
                // More time to follow a new leader does not help if one disk write has taken the whole allowance.
                if self.health.log.stats().writing_for <= Some(allowance) {
                    self.wait(time_to_follow).await;
                }
                if self.health.replica.last_zxid() != applied {
                    self.wait(self.step * LAG_CHECKS).await;
                }
                let again = progress.first_serving_peer().await;
                if again.is_some_and(|again| again.term == peer.term) {
                    return allowance;
                }
            }
            sleep(progress.interval).await;
        }
    }

    /// Resolves when a later probe has finished promptly and the disk responds. Clients that returned sooner would be sent
    /// away again. If no peer does better, a probe of any duration suffices. It still has to finish: that its peers fail too
    /// does not show that this server has recovered.
    async fn stall_ends(&self, stalled: UnfinishedProbe) {
        let progress = self.progress;
        loop {
            let (awaited, finished) = (progress.unfinished_probe(), progress.finished_probes());
            let peer = progress.first_serving_peer().await;
            for _ in 0..CHECKS_PER_PROBE {
                tick(self.step).await;
                let unfinished = progress.unfinished_probe();
                let has_recovered = match &peer {
                    Some(peer) => {
                        unfinished != Some(stalled)
                            && progress.probe_time() < self.allowance(peer) + peer.took
                            && self.health.log.stats().writing_for < Some(progress.interval)
                    }
                    // An undelivered write also stops counting when the leader is lost, which is no recovery.
                    None => {
                        unfinished.is_none()
                            || unfinished != awaited && progress.finished_probes() > finished
                    }
                };
                if has_recovered {
                    return;
                }
            }
        }
    }

    async fn watch_contact(&self) {
        let readiness = &self.health.readiness;
        loop {
            let contact = readiness.last_contact();
            let is_renewed = || readiness.last_contact() != contact;
            tokio::select! {
                biased;
                () = self.until(is_renewed) => continue,
                () = self.quorum_is_out_of_reach() => {}
            }
            if !is_renewed() {
                readiness.set_partitioned(contact);
                self.send_clients_away(
                    "this server cannot reach the hosts of a quorum, which may be serving without it: check the network",
                );
                self.until(is_renewed).await;
            }
        }
    }

    /// Resolves when the voters whose hosts do not respond form a quorum. A host responds even if its server has exited or is
    /// paused. If the first attempt fails, a request on the open lane is tried too, because a firewall may block only new connections.
    async fn quorum_is_out_of_reach(&self) {
        let (raft, peers) = (&self.health.raft, &self.health.peers);
        loop {
            let voters = raft.view().other_voters().into_iter();
            let longest = voters
                .map(|voter| peers.traffic_with(voter).round_trip())
                .max();
            let window = self.step * STALL_CHECKS + longest.unwrap_or_default();
            self.wait(window).await;
            let mut silent: BTreeSet<u64> = raft.view().other_voters();
            let reach = |(voter, attempt): (u64, u32)| async move {
                self.wait(self.step * STALL_CHECKS * attempt / CONNECT_ATTEMPTS)
                    .await;
                // Progress reports are no proof: they keep arriving for a while if only the outbound direction is cut.
                let responds = async {
                    attempt == 1 && self.health.probe(voter, &self.health.own_vitals()).await
                };
                tokio::select! {
                    biased;
                    true = peers.is_host_reachable(voter) => Some(voter),
                    true = responds => Some(voter),
                    else => None,
                }
            };
            let mut attempts: FuturesUnordered<_> = silent
                .iter()
                .flat_map(|voter| (0..CONNECT_ATTEMPTS).map(move |attempt| (*voter, attempt)))
                .map(reach)
                .collect();
            let mut over = pin!(self.wait(window));
            while raft.view().is_quorum(&silent) {
                tokio::select! {
                    biased;
                    Some(reached) = attempts.next() => silent.retain(|voter| Some(*voter) != reached),
                    () = &mut over => return,
                }
            }
        }
    }
}
