//! Tasks that act by the clock: the leader expires sessions and cleans up znodes, and every server
//! disconnects clients that it may not serve.
//!
//! Expiry and clean-up are only proposed here. Applying the entry decides, by the state at that
//! point.

use std::sync::Arc;
use std::time::Duration;

use quorate_state::internal::Action;
use tokio_util::sync::CancellationToken;

use crate::config::Settings;
use crate::consensus::Consensus;
use crate::metrics::Metrics;
use crate::raft::forwarding::OnRejection;
use crate::raft::leadership::Leadership;
use crate::replica::Replica;
use crate::replica::outbox::Disconnect;
use crate::replica::session_tracker::{Overdue, SessionHeartbeat, SessionTracker};
use crate::system::clock::Clock;
use crate::system::ticks;

/// Paths in one clean-up entry. `State::reapable` bounds their bytes.
const REAPED_PER_ENTRY: usize = 1000;

/// The heartbeat is told if the proposed expiry of its session is rejected.
impl OnRejection for SessionHeartbeat {
    fn on_rejection(&self) {
        self.cancel_expiry();
    }
}

/// Proposes the expiry of sessions that have timed out, until `stop`.
pub(crate) async fn expire_sessions(
    sessions: Arc<SessionTracker>,
    replica: Arc<Replica>,
    consensus: Arc<Consensus>,
    clock: Arc<dyn Clock>,
    metrics: Arc<Metrics>,
    tick: Duration,
    stop: CancellationToken,
) {
    let tick_ms = u64::try_from(tick.as_millis()).unwrap_or(u64::MAX);
    // The term in which this server leads, and the last one in which it has.
    let (mut led, mut last_led) = (None, None);
    let (mut looked_ms, mut unpaused_ms) = (clock.monotonic_ms(), replica.unpaused_ms());
    let mut due_ms = None;
    loop {
        let until_due = due_ms
            .take()
            .map(|due_ms: u64| due_ms.saturating_sub(clock.monotonic_ms()).max(1));
        let pause_ms = until_due.unwrap_or(u64::MAX).min(tick_ms.div_ceil(2));
        tokio::select! {
            () = tokio::time::sleep(Duration::from_millis(pause_ms)) => {}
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
            metrics.pauses.record(blind_ms * 1000);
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
        // What it has proposed in the same term may yet get into the log.
        if last_led != led {
            sessions.forget_proposals();
            last_led = led;
        }
        if !consensus.has_space() {
            continue;
        }
        if consensus.members().others_could_be_an_ensemble() {
            // Sessions cannot be active while nobody is served.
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
pub(crate) async fn reap(
    replica: Arc<Replica>,
    consensus: Arc<Consensus>,
    clock: Arc<dyn Clock>,
    config: Settings,
    stop: CancellationToken,
) {
    let interval = Duration::from_millis(config.container_check_interval_ms.into());
    let never_used_ms = config
        .container_never_used_ms
        .map_or(0, |ms| i64::from(u32::from(ms)));
    loop {
        tokio::select! {
            () = tokio::time::sleep(interval) => {}
            () = stop.cancelled() => return,
        }
        let Leadership::Mine { term } = consensus.leadership() else {
            continue;
        };
        if !consensus.has_space() {
            continue;
        }
        let max = per_pass(&config);
        let now_ms = clock.wall_ms();
        let due = replica.inspect(|state| state.reapable(now_ms, never_used_ms, max));
        for paths in due.chunks(REAPED_PER_ENTRY) {
            let action = Action::Reap {
                paths: paths.to_vec(),
                never_used_ms,
            };
            if consensus
                .propose_as_leader(term, action, None)
                .await
                .is_err()
            {
                return;
            }
        }
    }
}

/// Disconnects clients while this server has no contact to a majority, until `stop`, as its answers
/// may be too old. Clients go to another server, and keep their sessions if these still live.
pub(crate) async fn disconnect_when_isolated(
    replica: Arc<Replica>,
    consensus: Arc<Consensus>,
    tick: Duration,
    has_read_only_mode: bool,
    stop: CancellationToken,
) {
    let mut was_isolated = false;
    // Until then only read-only clients are connected.
    tokio::select! {
        () = consensus.settled() => {}
        () = stop.cancelled() => return,
    }
    loop {
        let (is_isolated, is_full) = (!consensus.may_serve(), !consensus.has_space());
        // `serving::stalls` and `serving::memory` log their own reasons.
        let is_logged = consensus.progress.is_stalled() || replica.is_out_of_memory();
        if is_isolated && !was_isolated && !is_logged {
            let why = match consensus.members().others_could_be_an_ensemble() {
                // It cannot follow the others, however well it hears them.
                _ if is_full => "the log disk is full",
                true => "the server.N lines list servers that have not joined yet",
                false => "no contact with a quorum for too long",
            };
            tracing::warn!("{why}; rejecting clients");
        } else if was_isolated && !is_isolated {
            tracing::info!("this server is in contact with a quorum again; serving clients");
        }
        was_isolated = is_isolated;
        if is_isolated {
            let why = match is_full {
                true => Disconnect::NoSpace,
                false => Disconnect::NoQuorum,
            };
            replica.cut_sessions(false, why);
        } else if has_read_only_mode {
            replica.cut_sessions(true, Disconnect::QuorumBack);
        }
        tokio::select! {
            () = ticks::tick(tick / 2) => {}
            () = stop.cancelled() => return,
        }
    }
}

/// Disconnects clients when this server goes out of service, until `stop`.
pub(crate) async fn disconnect_when_out_of_service(
    replica: Arc<Replica>,
    consensus: Arc<Consensus>,
    stop: CancellationToken,
) {
    let mut service = consensus.members().service();
    loop {
        let why = *service.borrow_and_update();
        if let Some(why) = why {
            tracing::error!(reason = %why, "rejecting clients");
            replica.cut_all(Disconnect::OutOfService(why));
        }
        tokio::select! {
            changed = service.changed() => if changed.is_err() {
                return;
            },
            () = stop.cancelled() => return,
        }
    }
}

/// Znodes to delete in one pass, within `znode.container.maxPerMinute`; at least one.
fn per_pass(config: &Settings) -> usize {
    let per_minute = u64::from(config.container_deletes_per_minute_max);
    let interval_ms = u64::from(config.container_check_interval_ms);
    let per_pass = (per_minute * interval_ms / 60_000).max(1);
    usize::try_from(per_pass).unwrap_or(usize::MAX)
}
