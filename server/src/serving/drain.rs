//! Drains a server before it stops, so that clients are not disrupted.
//!
//! A draining server transfers leadership, rejects new clients, and moves its clients to other
//! servers with their sessions, a few at a time and each between two requests. Clients are moved in
//! the same way from a leader with `leaderServes=no` and from a server whose disk is full (`room`).
//! A drained server resumes serving if no other server does.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use crate::raft::Role;
use crate::raft::candidacy::Abstention;
use crate::replica::outbox::{Disconnect, Inner, Outbox};
use crate::serving::node::Node;
use crate::serving::room::Writes;
use crate::system::log_limit::log_retry;

/// The interval between checks for remaining and idle clients. It is short because a busy client
/// pauses only briefly.
const TURN: Duration = Duration::from_millis(10);
/// The number of turns over which all clients are moved. Each move costs a log entry and a list of
/// watches on another server.
const TURNS: usize = 300;
/// The minimum quota of clients to move per turn.
const LEAVING_MIN: usize = 2;
/// A client that has been idle for this long is unlikely to have a request in flight. The threshold
/// shrinks over time, for clients that never pause this long.
const QUIET: Duration = Duration::from_millis(20);
/// After this time, even a client that never pauses is moved. It then cannot know the outcome of
/// its in-flight requests.
const QUIET_PATIENCE: Duration = Duration::from_secs(3);
/// How often to check whether this server has become the leader, with `leaderServes=no`.
const LEADER_LOOK: Duration = Duration::from_millis(500);
/// The interval between leadership transfer attempts, and between checks that other servers still
/// serve clients.
const OTHERS_INTERVAL: Duration = Duration::from_secs(2);

/// A server's drain state.
#[derive(Debug, Default)]
pub struct Drain {
    is_draining: watch::Sender<bool>,
    /// True if the drain continues even when no other server serves clients.
    is_forced: AtomicBool,
    /// The number of client connections that the replica does not track, namely those on the etcd
    /// port.
    awaited: Arc<AtomicUsize>,
}

/// A client connection that a drain waits for, until this is dropped.
#[derive(Debug)]
pub struct AwaitedConnection(Arc<AtomicUsize>);

impl Drop for AwaitedConnection {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Relaxed);
    }
}

impl Drain {
    /// Makes a drain wait for a client connection that has no ZooKeeper session.
    pub fn await_connection(&self) -> AwaitedConnection {
        self.awaited.fetch_add(1, Relaxed);
        AwaitedConnection(Arc::clone(&self.awaited))
    }

    pub fn is_draining(&self) -> bool {
        *self.is_draining.borrow()
    }

    /// Starts draining, even if no other server serves clients.
    pub fn force(&self) {
        self.set(true);
        self.is_forced.store(true, Relaxed);
    }

    /// Starts or cancels draining.
    pub fn set(&self, is_draining: bool) {
        self.is_forced.store(false, Relaxed);
        let changed = self
            .is_draining
            .send_if_modified(|before| std::mem::replace(before, is_draining) != is_draining);
        match (changed, is_draining) {
            (true, true) => {
                tracing::info!("draining: moving leadership and clients to other servers");
            }
            (true, false) => tracing::info!("no longer draining: serving clients"),
            _ => {}
        }
    }
}

/// What is left to do before a drained server can stop.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Left {
    pub leads: bool,
    pub connections: usize,
}

impl Left {
    pub(crate) fn is_nothing(self) -> bool {
        !self.leads && self.connections == 0
    }
}

impl Node {
    /// Returns the reason to move clients to other servers, if any. Clients stay if there is no
    /// other server.
    pub(crate) fn sends_clients_away(&self) -> Option<Disconnect> {
        let has_others = || self.membership.quorum_size() > 1;
        if self.drain.is_draining() {
            return has_others().then_some(Disconnect::Draining);
        }
        if self.writes() == Writes::Elsewhere {
            return Some(Disconnect::NoSpace);
        }
        let leads = !self.config.throttling.leader_serves && self.consensus.role() == Role::Leader;
        (leads && has_others()).then_some(Disconnect::LeaderServesNot)
    }

    /// Returns the remaining work of a drain. A standalone server keeps its clients, since they
    /// have nowhere to go.
    pub(crate) fn left_to_drain(&self) -> Left {
        if self.membership.quorum_size() < 2 {
            return Left {
                leads: false,
                connections: 0,
            };
        }
        let connections = self.replica.connections().into_values();
        let sessions = connections.filter(|outbox| is_to_go(&outbox.lock()));
        Left {
            leads: self.consensus.role() == Role::Leader,
            connections: sessions.count() + self.drain.awaited.load(Relaxed),
        }
    }

    /// Waits until the drain is complete or `timeout` elapses. Returns the remaining work.
    pub(crate) async fn drained(&self, timeout: Duration) -> Left {
        let deadline = Instant::now() + timeout;
        loop {
            let left = self.left_to_drain();
            if left.is_nothing() || Instant::now() >= deadline {
                return left;
            }
            sleep(TURN).await;
        }
    }
}

/// Moves leadership and clients to other servers whenever that is required, until `stop` is
/// cancelled.
pub(crate) async fn run(server: Arc<Node>, stop: CancellationToken) {
    let mut since: Option<Moving> = None;
    let mut draining = server.drain.is_draining.subscribe();
    let mut others = server.others.subscribe();
    loop {
        let pause = match since {
            Some(_) => TURN,
            None => LEADER_LOOK,
        };
        let looks = since.is_some() || !server.config.throttling.leader_serves;
        tokio::select! {
            () = sleep(pause), if looks => {}
            _ = draining.changed() => {
                let is_draining = *draining.borrow_and_update();
                server.leadership.candidacy.abstain(Abstention::Draining, is_draining);
            }
            _ = others.changed() => {}
            () = stop.cancelled() => return,
        }
        let is_draining = server.drain.is_draining();
        let Some(reason) = server.sends_clients_away() else {
            since = None;
            continue;
        };
        let moving = since.get_or_insert_with(Moving::begin);
        if is_draining && moving.are_others_due() && server.left_to_drain().connections == 0 {
            let is_forced = server.drain.is_forced.load(Relaxed);
            if !is_forced && server.health.is_last_to_serve().await {
                tracing::warn!("drain cancelled: all other servers are drained or unreachable");
                server.drain.set(false);
                continue;
            }
        }
        if is_draining && moving.is_leader_due() && server.consensus.role() == Role::Leader {
            tokio::select! {
                result = server.leadership.transfer_to(None) => if let Err(why) = result {
                    log_retry!(warn, %why, "this server is draining but is still the leader");
                },
                () = stop.cancelled() => return,
            }
        }
        moving.turn(&server, reason);
    }
}

/// The progress of moving clients to other servers.
struct Moving {
    begun: Instant,
    per_turn: usize,
    asked_for_leader: Option<Instant>,
    looked_for_others: Instant,
}

impl Moving {
    fn begin() -> Self {
        Self {
            begun: Instant::now(),
            per_turn: 0,
            asked_for_leader: None,
            looked_for_others: Instant::now(),
        }
    }

    fn are_others_due(&mut self) -> bool {
        let is_due = self.looked_for_others.elapsed() >= OTHERS_INTERVAL;
        if is_due {
            self.looked_for_others = Instant::now();
        }
        is_due
    }

    fn is_leader_due(&mut self) -> bool {
        let is_due = self
            .asked_for_leader
            .is_none_or(|at| at.elapsed() >= OTHERS_INTERVAL);
        if is_due {
            self.asked_for_leader = Some(Instant::now());
        }
        is_due
    }

    /// Disconnects the next few clients.
    fn turn(&mut self, server: &Node, reason: Disconnect) {
        let connections = server.replica.connections();
        self.per_turn = self
            .per_turn
            .max(connections.len().div_ceil(TURNS))
            .max(LEAVING_MIN);
        let now_us = server.clock.monotonic_us();
        let left = QUIET_PATIENCE.saturating_sub(self.begun.elapsed());
        let quiet = QUIET.mul_f64(left.as_secs_f64() / QUIET_PATIENCE.as_secs_f64());
        let mut left = self.per_turn;
        for outbox in connections.into_values() {
            if left == 0 {
                return;
            }
            left -= usize::from(leaves(&outbox, reason, now_us, quiet));
        }
    }
}

/// Returns true if the connection has a session that can resume on another server.
fn is_to_go(inner: &Inner) -> bool {
    inner.session().is_some() && !inner.is_read_only()
}

/// Disconnects a client with a resumable session if it has been idle for `quiet`, or
/// unconditionally if `quiet` is zero. Returns true if it did so.
fn leaves(outbox: &Outbox, reason: Disconnect, now_us: u64, quiet: Duration) -> bool {
    let mut inner = outbox.lock();
    if !is_to_go(&inner) {
        return false;
    }
    let silence = Duration::from_micros(now_us.saturating_sub(inner.stats().last_response_us));
    let pauses = inner.pending.count() == 0 && silence >= quiet;
    if !pauses && !quiet.is_zero() {
        return false;
    }
    inner.leave(reason);
    outbox.signal(&mut inner);
    true
}
