//! The leader's tasks that expire sessions, and clean up containers and TTL znodes.
//!
//! These tasks only propose expiry and clean-up. The decision is made when the entry is applied,
//! based on the state at that point.

use std::sync::Arc;
use std::time::Duration;

use quorate_state::Action;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use super::node::Node;
use crate::config::Config;
use crate::raft::forwarding::OnRejection;
use crate::raft::leadership::Leadership;
use crate::replica::session_tracker::{Overdue, SessionHeartbeat};

/// Paths in one clean-up entry. `State::reapable` ends their list after 1 MiB.
const REAPED_PER_ENTRY: usize = 1000;

/// Notifies the heartbeat if the proposed expiry of its session is rejected.
impl OnRejection for SessionHeartbeat {
    fn on_rejection(&self) {
        self.cancel_expiry();
    }
}

/// Proposes the expiry of sessions that have timed out, until `stop`.
pub(crate) async fn expire_sessions(server: Arc<Node>, stop: CancellationToken) {
    let Node {
        sessions,
        replica,
        consensus,
        clock,
        ..
    } = &*server;
    let tick_ms = u64::from(server.config.tick_ms);
    // The term that this server currently leads, and the last term that it led.
    let (mut led, mut last_led) = (None, None);
    let (mut looked_ms, mut unpaused_ms) = (clock.monotonic_ms(), replica.unpaused_ms());
    let mut due_ms = None;
    loop {
        let until_due = due_ms
            .take()
            .map(|due_ms: u64| due_ms.saturating_sub(clock.monotonic_ms()).max(1));
        let pause_ms = until_due.unwrap_or(u64::MAX).min(tick_ms.div_ceil(2));
        tokio::select! {
            () = sleep(Duration::from_millis(pause_ms)) => {}
            () = stop.cancelled() => return,
        }
        let now_ms = clock.monotonic_ms();
        let blind_ms = now_ms.saturating_sub(looked_ms).saturating_sub(pause_ms);
        looked_ms = now_ms;
        let before_ms = std::mem::replace(&mut unpaused_ms, replica.unpaused_ms());
        if unpaused_ms.saturating_sub(before_ms + pause_ms) > tick_ms {
            sessions.grant_grace(now_ms);
        }
        if blind_ms > tick_ms {
            tracing::warn!(
                blind_ms,
                "this server was paused; the pause does not count towards session timeouts"
            );
            server.metrics.pauses.record(blind_ms * 1000);
        }
        let Leadership::Mine { term } = consensus.leadership() else {
            led = None;
            continue;
        };
        if led != Some(term) {
            // This server does not know which sessions were active while it did not lead.
            sessions.grant_grace(now_ms);
            led = Some(term);
        }
        // Proposals from the same term may still reach the log, so forget them only in a new term.
        if last_led != led {
            sessions.forget_proposals();
            last_led = led;
        }
        if !server.log.has_space() {
            continue;
        }
        if server.membership.others_could_be_an_ensemble() {
            // Clients cannot keep their sessions alive while no clients are served.
            sessions.grant_grace(now_ms);
            continue;
        }
        // Nothing is applied during this call, so every write applied by now has touched its
        // session.
        let overdue: Vec<(Overdue, Option<u64>)> = replica.inspect(|state| {
            let next = |overdue: &Overdue| Some(state.session(overdue.session)?.next_sequence());
            let overdue = sessions.overdue(now_ms).into_iter();
            overdue.map(|overdue| (overdue, next(&overdue))).collect()
        });
        due_ms = sessions.next_due_ms();
        for (overdue, next_sequence) in overdue {
            tracing::debug!(session = %overdue.session, "a session has timed out: proposing its expiry");
            let action = Action::ExpireSession {
                session: overdue.session,
                attached_at: overdue.attached_at,
                next_sequence,
            };
            let heartbeat = sessions
                .heartbeat(overdue.session)
                .map(|heartbeat| heartbeat as _);
            if consensus
                .propose_as_leader(term, action, heartbeat)
                .await
                .is_err()
            {
                return;
            }
        }
    }
}

/// Proposes the clean-up of empty containers and TTL znodes, until `stop`.
pub(crate) async fn reap(server: Arc<Node>, stop: CancellationToken) {
    let interval = Duration::from_millis(server.config.container_check_interval_ms.into());
    let passes = async {
        loop {
            sleep(interval).await;
            reap_due(&server).await;
        }
    };
    stop.run_until_cancelled(passes).await;
}

/// Deletes what is due, one entry at a time. Each is followed by a pause as long as it took, which leaves room for other writes.
async fn reap_due(server: &Node) {
    let never_used_ms = server.config.container_never_used_ms;
    let never_used_ms = never_used_ms.map_or(0, |ms| i64::from(ms.get()));
    let (mut left, mut previous) = (per_pass(&server.config), Vec::new());
    while left > 0 && server.log.has_space() {
        let Leadership::Mine { .. } = server.consensus.leadership() else {
            return;
        };
        let (begun, now_ms) = (Instant::now(), server.clock.wall_ms());
        let max = left.min(REAPED_PER_ENTRY);
        let paths = server
            .replica
            .inspect(|state| state.reapable(now_ms, never_used_ms, max));
        // If the clock has gone back, the last entry may have deleted nothing.
        if paths.is_empty() || paths == previous {
            return;
        }
        // Otherwise, a pass would never end while locks are in use, and would delete each as soon as it is idle.
        let is_last = paths.len() < max && paths.iter().map(String::len).sum::<usize>() < 1 << 20;
        left -= paths.len();
        previous.clone_from(&paths);
        let action = Action::Reap {
            paths,
            never_used_ms,
        };
        if !server.consensus.apply_as_leader(action).await || is_last {
            return;
        }
        sleep(begun.elapsed()).await;
    }
}

/// Znodes to delete in one pass, within `znode.container.maxPerMinute`; at least one.
fn per_pass(config: &Config) -> usize {
    let Some(per_minute) = config.container_deletes_per_minute_max else {
        return usize::MAX;
    };
    let interval_ms = u64::from(config.container_check_interval_ms);
    let per_pass = (u64::from(per_minute.get()) * interval_ms / 60_000).max(1);
    usize::try_from(per_pass).unwrap_or(usize::MAX)
}
