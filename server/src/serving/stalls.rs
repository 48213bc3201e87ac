//! Sends clients to other servers when this follower makes no progress although a peer does.
//!
//! The cause may be a broken link to the leader, a link that drops large packets, or a disk that hangs. Without this, clients
//! would wait until the quorum-loss timeout, and lose their sessions or leases first. During an election, without a quorum,
//! or when all servers are equally slow, no peer does better, so the clients stay.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;

use super::admission::Service;
use super::services::Services;
use crate::consensus::Consensus;
use crate::consensus::progress::Probe;
use crate::replica::outbox::Disconnect;

/// Checks for progress in one probe interval.
const CHECKS_PER_PROBE: u32 = 4;
/// Checks without progress, after a peer has shown progress, that make a stall. The measured delays add to them.
const STALL_CHECKS: u32 = 6;

/// The reason, for the log and the health checks.
pub(crate) const STALLED: &str = "this server cannot reach the leader or apply its entries, and other servers can: check \
    its disk and its link to the leader";

/// Runs until it is dropped.
pub(crate) async fn watch(server: Arc<Services>) {
    let consensus = &server.consensus;
    consensus.settled().await;
    let step = consensus.probe_interval() / CHECKS_PER_PROBE;
    loop {
        sleep(step).await;
        let Some(probe) = consensus.unfinished_probe() else {
            continue;
        };
        tokio::select! {
            biased;
            () = progress(consensus, probe, step) => {}
            () = compare_with_peers(&server, step) => {}
        }
        consensus.set_stalled(false);
    }
}

/// Resolves when `probe` makes progress. A stall ends only when the probe has finished and the disk responds, because
/// clients that returned sooner would be sent away again.
async fn progress(consensus: &Consensus, probe: Probe, step: Duration) {
    loop {
        sleep(step).await;
        let now = consensus.unfinished_probe();
        let has_progressed = match consensus.is_stalled() {
            true => {
                now.is_none_or(|now| now.begun != probe.begun)
                    && consensus.members().writing_for() < Some(consensus.probe_interval())
            }
            false => now != Some(probe),
        };
        if has_progressed {
            return;
        }
    }
}

async fn compare_with_peers(server: &Services, step: Duration) {
    let consensus = &server.consensus;
    loop {
        sleep(step).await;
        let mut peer = consensus.first_serving_peer().await;
        if let Some(took) = peer.filter(|_| !consensus.is_stalled()) {
            // After an election, this server may be two syncs and a few round trips behind the peer.
            let mut left = step * STALL_CHECKS + 2 * server.log.sync_time() + took;
            // In steps, so that a pause of this process does not count.
            while !left.is_zero() {
                sleep(step.min(left)).await;
                left = left.saturating_sub(step);
            }
            peer = consensus.first_serving_peer().await;
        }
        let was_stalled = consensus.set_stalled(peer.is_some());
        if peer.is_some() && !was_stalled {
            tracing::warn!("sending clients to other servers: {STALLED}");
            server.replica.cut_sessions(false, Disconnect::NoQuorum);
        }
        sleep(consensus.probe_interval()).await;
    }
}

/// Responds to [`CAN_SERVE`](crate::consensus::progress::CAN_SERVE).
pub(super) async fn can_serve(server: &Services) -> bool {
    server.admission() == Ok(Service::Full) && server.consensus.probe().await
}
