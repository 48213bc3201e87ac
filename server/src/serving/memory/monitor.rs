//! The tasks that measure the process's memory, poll the peers for theirs, and act on both.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use quorate_state::State;
use tokio::sync::watch;
use tokio::time::{Instant, Sleep, sleep};

use super::backstop::{LowMemory, MemoryClaim, OVERFLOW_COST};
use super::pressure::{AddressSpace, Gaps, Headroom, Reading};
use super::quorum::Peers;
use super::{OUT_OF_MEMORY, in_memory};
use crate::health::exchange;
use crate::health::vitals::MemoryReport;
use crate::metrics::process;
use crate::replica::defragmentation::Defragmenter;
use crate::replica::outbox::Disconnect;
use crate::replica::{CONTENDER_BYTES, CONTENDERS_KEPT, Replica};
use crate::serving::node::Node;
use crate::system::tasks;
use crate::system::ticks::tick;

/// The pause between measurements is the time in which this rate would use up the headroom.
const GROWTH_BYTES_PER_MS: i64 = 1 << 20;
const MEASUREMENT_PAUSE_MS_MIN: i64 = 20;
const POLL_PAUSE_MS_MIN: i64 = 100;
const PAUSE_MS_MAX: i64 = 1_000;
/// How often the limit is read again. An operator can change it while the server runs.
const LIMIT_INTERVAL: Duration = Duration::from_secs(5);
/// How often each connection's allowance is renewed.
const ALLOWANCE_PERIOD_S: u64 = 60;
/// How often a dropped lock index is tried again. An attempt holds the state's read lock while it visits ephemeral
/// znodes and leased keys, until it has found too many contenders.
const LOCK_INDEX_INTERVAL: Duration = Duration::from_secs(30);
/// ZooKeeper lists up to this size are never refused for lack of memory.
const SMALL_LIST_BYTES: i64 = 4 << 20;
/// A list takes up to three times its size while it is built, and the next one may begin before it is measured.
const LIST_COST: i64 = 6;
/// Writes of this total size may always be in flight.
const IN_FLIGHT_BYTES_MIN: i64 = 2 << 20;
/// A leader holds the writes of all servers, each in several copies, and the log's cache and the history fill up beside them.
const IN_FLIGHT_COST: i64 = 32;
/// The log's cache may always have this size. It fills with the entries that a server stores without applying them.
const LOG_CACHE_BYTES_MIN: i64 = 1 << 20;
const LOG_CACHE_COST: i64 = 4;
/// A follower may always hold this much of its leader's entries until they are on the disk, and one more request.
const APPENDED_BYTES_MIN: i64 = 256 << 10;
const APPENDED_COST: i64 = 8;
/// Events and responses that cannot wait may always take this much.
const OVERFLOW_BYTES_MIN: u64 = 4 << 20;

struct Monitor<'a> {
    server: &'a Node,
    /// The last reading, with this server's own headroom.
    latest: watch::Sender<Option<(Reading, Headroom)>>,
}

/// Runs until it is dropped.
pub(super) async fn run(server: &Node) {
    let monitor = Monitor {
        server,
        latest: watch::Sender::new(None),
    };
    limit_transient_memory(server, i64::MAX);
    tokio::join!(
        monitor.measure(),
        monitor.poll_peers(),
        monitor.keep_lock_index(),
        monitor.shorten_history(),
        monitor.defragment()
    );
}

fn pause_for(headroom: i64, ms_min: i64) -> Duration {
    let pause_ms = (headroom / GROWTH_BYTES_PER_MS).clamp(ms_min, PAUSE_MS_MAX);
    Duration::from_millis(pause_ms.unsigned_abs())
}

fn pause(headroom: i64, ms_min: i64) -> Sleep {
    let pause = pause_for(headroom, ms_min);
    // A tick may come half a period late.
    match headroom > 2 * PAUSE_MS_MAX * GROWTH_BYTES_PER_MS {
        true => tick(pause),
        false => sleep(pause),
    }
}

impl Monitor<'_> {
    fn read(&self, limit: Option<u64>) -> Option<Reading> {
        Some(Reading {
            limit: limit?,
            // Before the process is measured, because this may wait for a long entry.
            footprint: self.server.replica.inspect(State::footprint),
            used: process::used_bytes(limit?)?,
        })
    }

    async fn measure(&self) {
        let read_limit = || (!tasks::is_simulated()).then(process::resident_limit_bytes);
        let (mut limit, mut limit_read) = (read_limit().flatten(), Instant::now());
        let (mut own, mut was_refused) = (Headroom::UNLIMITED, false);
        let started = Instant::now();
        let (mut address_space, mut gaps) = (AddressSpace::default(), Gaps::default());
        loop {
            if limit_read.elapsed() >= LIMIT_INTERVAL {
                (limit, limit_read) = (read_limit().flatten().or(limit), Instant::now());
            }
            let Some(reading) = self.read(limit) else {
                // With a limit, the reason may be that no file descriptor was free.
                sleep(limit.map_or(LIMIT_INTERVAL, |_| pause_for(0, MEASUREMENT_PAUSE_MS_MIN)))
                    .await;
                if limit.is_none() {
                    self.latest.send_replace(None);
                }
                self.server.backstop.renew_transient(own);
                continue;
            };
            own = reading.headroom(own);
            if let Some((used, limit)) = process::data_space_bytes() {
                let room = address_space.data_headroom(used, limit, reading.footprint.stored_bytes);
                own.data = own.data.min(room);
                own.coordination = own.coordination.min(room + reading.reserve() / 2);
                own.clients = own.coordination;
            }
            own.capacity = own.data.saturating_add_unsigned(gaps.update(reading));
            let shared = self.act_on(reading, own);
            let (backstop, extensions) = (&self.server.backstop, self.server.replica.extensions());
            extensions.set_data_capacity(backstop.data_capacity());
            let period = started.elapsed().as_secs() / ALLOWANCE_PERIOD_S;
            backstop.period.store(period, Relaxed);
            let is_refused = shared.data < 0;
            if std::mem::replace(&mut was_refused, is_refused) != is_refused {
                log_change(reading, is_refused);
            }
            self.latest.send_replace(Some((reading, own)));
            pause(shared.data, MEASUREMENT_PAUSE_MS_MIN).await;
        }
    }

    /// Returns the headroom that this server shares with a quorum.
    fn act_on(&self, reading: Reading, own: Headroom) -> Headroom {
        let (server, replica) = (self.server, &self.server.replica);
        let peers = Peers {
            own: server.config.server_id.into(),
            voters: server.consensus.raft.view().other_voters(),
            reports: server.health.board.memory_reports(Instant::now()),
            is_quorum: |servers: &_| server.consensus.raft.view().is_quorum(servers),
        };
        let shared = peers.limit(own, reading.data_size());
        server.backstop.set(shared);
        server.connections.set_out_of_memory(own.applying < 0);
        limit_transient_memory(server, own.operations);
        let applicable = if peers.may_stop(false) {
            own.applying
        } else {
            i64::MAX
        };
        replica.affordable.applied_bytes.store(applicable, Relaxed);
        let had_stopped = replica.is_out_of_memory();
        let stops = replica.awaits_snapshot() || own.applying < 0 && peers.may_stop(had_stopped);
        *server.health.memory.lock() = MemoryReport::new(own, reading.data_size(), stops);
        if stops != had_stopped && !replica.awaits_snapshot() {
            replica.set_out_of_memory(stops);
            let (used_mib, limit_mib) = (reading.used >> 20, reading.limit >> 20);
            if stops {
                tracing::error!(used_mib, limit_mib, "{OUT_OF_MEMORY}");
                replica.cut_sessions(false, Disconnect::NoQuorum);
            } else {
                tracing::info!(used_mib, limit_mib, "applying the log again");
            }
        }
        shared
    }

    /// Near the limit, the regular status exchange is too slow to follow the peers' memory.
    async fn poll_peers(&self) {
        while !tasks::is_simulated() {
            let headroom = self.server.backstop.data_headroom().unwrap_or(i64::MAX);
            pause(headroom, POLL_PAUSE_MS_MIN).await;
            if pause_for(headroom, POLL_PAUSE_MS_MIN) < exchange::INTERVAL {
                self.server.health.probe_voters().await;
            }
        }
    }

    /// Lets the lock index use the memory that is measured to be free, once the server serves, and drops it when that is gone.
    async fn keep_lock_index(&self) {
        let (locks, replica) = (self.server.locks(), &self.server.replica);
        let contenders_max = in_memory(self.server.memory_budget.limit / 10 / CONTENDER_BYTES);
        let (mut latest, mut failed_at) = (self.latest.subscribe(), None::<Instant>);
        self.server.readiness.settled().await;
        loop {
            let room = latest
                .borrow_and_update()
                .map_or(i64::MAX, |(_, own)| own.lock_index);
            let fitting = in_memory(room.max(0).unsigned_abs() / CONTENDER_BYTES);
            if !locks.is_suspended() {
                let capacity = locks.contender_count().saturating_add(fitting);
                locks.set_capacity(capacity.min(contenders_max).max(CONTENDERS_KEPT));
                if room < 0 && locks.contender_count() > CONTENDERS_KEPT {
                    replica.in_pause(Replica::drop_lock_index).await.ok();
                }
            } else if failed_at.is_none_or(|at| at.elapsed() >= LOCK_INDEX_INTERVAL) {
                // Half of this is indexed. The margin to the maximum keeps the index from being dropped again immediately.
                let capacity = fitting.min(contenders_max / 50 * 97).max(CONTENDERS_KEPT);
                let resume = move |replica: &Replica| {
                    replica.inspect(|state| {
                        replica.locks().set_capacity(capacity);
                        replica.locks().resume(state);
                    });
                };
                replica.in_pause(resume).await.ok();
                match (locks.is_suspended(), failed_at) {
                    (true, None) => tracing::warn!(
                        "too many lock contenders to index in the available memory: locks keep working, but this server \
                         does not list them or record their history until they fit again; add memory"
                    ),
                    (false, Some(_)) => tracing::info!("locks are indexed again"),
                    _ => {}
                }
                failed_at = locks.is_suspended().then(Instant::now);
            }
            // The sender is ours.
            latest.changed().await.ok();
        }
    }

    /// Peers that have started recently have no change history, so they accept more data than would fit beside it.
    async fn shorten_history(&self) {
        let (mut latest, replica) = (self.latest.subscribe(), &self.server.replica);
        while latest.changed().await.is_ok() {
            let is_short = latest
                .borrow_and_update()
                .is_some_and(|(_, own)| own.operations < own.rationed);
            if is_short && replica.has_long_history() {
                replica.in_pause(Replica::shorten_history).await.ok();
            }
        }
    }

    async fn defragment(&self) {
        let (mut latest, mut defragmenter) = (self.latest.subscribe(), Defragmenter::default());
        while latest.changed().await.is_ok() {
            let Some((reading, own)) = *latest.borrow_and_update() else {
                continue;
            };
            let memory = (reading.used, reading.limit);
            let is_urgent = own.data < reading.reserve() / 8;
            defragmenter
                .run_if_due(&self.server.replica, memory, is_urgent)
                .await;
        }
    }
}

/// Fits what is never refused for growth into `room_bytes`: ZooKeeper lists, writes in flight, the log's cache, and output that cannot wait.
fn limit_transient_memory(server: &Node, room_bytes: i64) {
    let share = |cost: i64, min: i64| min.max(room_bytes / cost).unsigned_abs();
    let extensions = server.replica.extensions();
    extensions.set_affordable_answer(in_memory(share(LIST_COST, SMALL_LIST_BYTES)));
    let in_flight = in_memory(share(IN_FLIGHT_COST, IN_FLIGHT_BYTES_MIN));
    server.proposal_budget.set_affordable_bytes(in_flight);
    server
        .log
        .set_affordable_cache(in_memory(share(LOG_CACHE_COST, LOG_CACHE_BYTES_MIN)));
    let appended = in_memory(share(APPENDED_COST, APPENDED_BYTES_MIN));
    server
        .replica
        .affordable
        .appended_bytes
        .store(appended, Relaxed);
    let overflow = share(OVERFLOW_COST, 0).min(server.memory_budget.overflow);
    let overflow = in_memory(overflow.max(OVERFLOW_BYTES_MIN));
    server.replica.set_overflow_bytes_max(overflow);
}

fn log_change(reading: Reading, is_refused: bool) {
    let (used_mib, limit_mib) = (reading.used >> 20, reading.limit >> 20);
    let kept_for_deletes_mib = reading.footprint.deletion_bytes >> 20;
    match is_refused.then_some(LowMemory(MemoryClaim::Data(0))) {
        Some(shortage) => tracing::error!(used_mib, kept_for_deletes_mib, limit_mib, "{shortage}"),
        None => tracing::info!(used_mib, limit_mib, "memory is available again"),
    }
}
