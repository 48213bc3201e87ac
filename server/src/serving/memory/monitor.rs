//! The tasks that measure the process's memory and act on it. Peers use the measurements only until the capacity is enforced.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use quorate_state::State;
use tokio::sync::watch;
use tokio::time::{Instant, Sleep, sleep};

use super::backstop::{LowMemory, MemoryClaim, OVERFLOW_COST};
use super::in_memory;
use super::pressure::{AddressSpace, Headroom, Overfilling, Reading, SnapshotCost, signed};
use crate::health::vitals::MemoryReport;
use crate::replica::defragmentation::Defragmenter;
use crate::replica::{CONTENDER_BYTES, CONTENDERS_KEPT, Replica};
use crate::serving::node::Node;
use crate::system::memory::{LIMIT_INTERVAL, Meter, data_space_bytes};
use crate::system::ticks::tick;

/// The pause between measurements is the time in which this rate would use up the headroom.
const GROWTH_BYTES_PER_MS: i64 = 1 << 20;
const PAUSE_MS_MIN: i64 = 20;
const PAUSE_MS_MAX: i64 = 1_000;
/// How often a dropped lock index is tried again. An attempt holds the state's read lock while it visits ephemeral
/// znodes and leased keys, until it has found too many contenders.
const LOCK_INDEX_INTERVAL: Duration = Duration::from_secs(30);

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
    tokio::join!(
        monitor.measure(),
        monitor.keep_lock_index(),
        monitor.shorten_history(),
        monitor.defragment()
    );
}

fn pause(headroom: i64) -> Sleep {
    let pause_ms = (headroom / GROWTH_BYTES_PER_MS).clamp(PAUSE_MS_MIN, PAUSE_MS_MAX);
    let pause = Duration::from_millis(pause_ms.unsigned_abs());
    // A tick may come half a period late.
    match headroom > 2 * PAUSE_MS_MAX * GROWTH_BYTES_PER_MS {
        true => tick(pause),
        false => sleep(pause),
    }
}

impl Monitor<'_> {
    fn read(&self, meter: &Meter, snapshots: &mut SnapshotCost) -> Option<Reading> {
        // Before the process is measured, because this may wait for a long entry.
        let look = |state: &State| (state.footprint(), state.pays_for_view());
        let (footprint, has_view) = self.server.replica.inspect(look);
        let (used, limit) = meter.measure()?;
        Some(Reading {
            limit,
            used,
            footprint,
            snapshot_bytes: snapshots.update(used, footprint.stored_bytes, has_view),
            left_by_snapshots: snapshots.left_bytes,
        })
    }

    async fn measure(&self) {
        let (mut meter, mut limit_read) = (Meter::read(), Instant::now());
        let (mut own, mut was_refused) = (Headroom::UNLIMITED, false);
        let (mut address_space, mut overfilling) =
            (AddressSpace::default(), Overfilling::default());
        let (mut snapshots, server) = (SnapshotCost::default(), self.server);
        loop {
            if limit_read.elapsed() >= LIMIT_INTERVAL {
                (meter, limit_read) = (Meter::read().or(meter), Instant::now());
            }
            let Some(reading) = meter.as_ref().and_then(|it| self.read(it, &mut snapshots)) else {
                limit_transient_memory(server, own.operations);
                server
                    .replica
                    .extensions()
                    .set_free_bytes(server.free_bytes());
                // With a meter, the reason may be that no file descriptor was free.
                meter
                    .as_ref()
                    .map_or_else(|| tick(Duration::from_secs(1)), |_| pause(0))
                    .await;
                if meter.is_none() {
                    self.latest.send_replace(None);
                }
                server.backstop.renew_transient(own);
                continue;
            };
            own = reading.headroom(own);
            if let Some((used, limit)) = data_space_bytes() {
                let room = address_space.data_headroom(used, limit, reading.footprint.stored_bytes);
                own.data = own.data.min(room);
                own.coordination = own.coordination.min(room + reading.reserve() / 2);
                own.clients = own.clients.min(own.coordination);
            }
            let limit = meter
                .as_ref()
                .map_or(reading.limit, Meter::planning_limit_bytes);
            server.backstop.set_limit(limit);
            // Before the peers count, so that their own reports do not come back to them.
            let data_size = signed(reading.footprint.total_bytes());
            let data_max = data_size + own.data;
            *server.health.memory.lock() = Some(MemoryReport {
                data_max,
                data_size,
            });
            if let Some(room) = self.client_room(limit) {
                let rationed = reading.rationed();
                // Restored watches may exceed the share, and must not use up the allowances for the watches of locks.
                own.watches = own.watches.min(room.max(-rationed / 2) + rationed);
                // Sessions go further, so that watches keep no client out, and as far as the memory really allows: after a
                // failover, the clients of three servers are on two.
                let growth = (signed(server.capacity.capacity_bytes()) - data_size).max(0);
                let spare = own.data - growth / 4 * 5;
                own.clients = own.clients.min(spare.max(room + 2 * rationed));
            }
            own.data = own.data.min(self.quorum_bytes_max() - data_size);
            *server.replica.affordable.failure.lock() = overfilling.check(reading, own, limit);
            self.act_on(reading, own);
            let is_refused = own.data < 0;
            if std::mem::replace(&mut was_refused, is_refused) != is_refused {
                log_change(reading, is_refused);
            }
            self.latest.send_replace(Some((reading, own)));
            pause(
                own.data
                    .min(reading.unpaced_bytes())
                    .min(own.watches - reading.rationed()),
            )
            .await;
        }
    }

    fn quorum_bytes_max(&self) -> i64 {
        let (view, now) = (self.server.consensus.raft.view(), Instant::now());
        let is_running = |peer| self.server.health.board.is_reporting(peer, now);
        let table = self.server.membership.capacities.borrow();
        let bytes =
            (!table.report.is_enforced).then(|| table.quorum_bytes_max(&view.voters(), is_running));
        signed(bytes.flatten().unwrap_or(u64::MAX))
    }

    /// Returns what is left of the clients' share, which leaves room for the data to grow to the enforced capacity. Otherwise writes
    /// through its peers could kill a server that is full of sessions and watches.
    fn client_room(&self, planning_limit: u64) -> Option<i64> {
        let (server, capacity) = (self.server, self.server.capacity.capacity_bytes());
        // A larger capacity is not enforced, or was set to leave everything to the measurements.
        (capacity < planning_limit).then(|| {
            signed(server.backstop.client_bytes_max(capacity)) - signed(server.client_bytes())
        })
    }

    fn act_on(&self, reading: Reading, own: Headroom) {
        let (server, affordable) = (self.server, &self.server.replica.affordable);
        server.backstop.set(own, reading.rationed());
        server.connections.set_out_of_memory(own.last < 0);
        limit_transient_memory(server, own.operations);
        let (paces, leads) = (reading.paces_writes(), server.consensus.raft.leads());
        affordable.appending.is_on.store(paces, Relaxed);
        affordable.applying.is_on.store(paces && !leads, Relaxed);
        let abandons = reading.abandons_snapshot(own);
        affordable.abandons_snapshot.store(abandons, Relaxed);
        server
            .replica
            .extensions()
            .set_free_bytes(server.free_bytes());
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
                .map_or(i64::MAX, |(reading, own)| own.data - reading.rationed());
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

    /// The change history must not keep the data from growing to its capacity.
    async fn shorten_history(&self) {
        let (mut latest, replica) = (self.latest.subscribe(), &self.server.replica);
        while latest.changed().await.is_ok() {
            let is_short = latest
                .borrow_and_update()
                .is_some_and(|(reading, own)| own.data < reading.rationed());
            if is_short && replica.has_long_history() {
                replica.in_pause(Replica::shorten_history).await.ok();
            }
        }
    }

    async fn defragment(&self) {
        let (mut latest, mut defragmenter) = (self.latest.subscribe(), Defragmenter::default());
        while latest.changed().await.is_ok() {
            self.server.replica.merge_patches().await;
            let Some((reading, own)) = *latest.borrow_and_update() else {
                continue;
            };
            defragmenter.left_by_snapshots = reading.left_by_snapshots;
            let memory = (reading.used, reading.limit);
            let is_urgent = own.data < reading.reserve() / 8;
            defragmenter
                .run_if_due(&self.server.replica, memory, is_urgent)
                .await;
        }
    }
}

/// Fits what is never refused for growth into `room_bytes`. Each use gets the room divided by what one of its bytes costs, but at
/// least a minimum.
fn limit_transient_memory(server: &Node, room_bytes: i64) {
    let share = |cost: i64, min: i64| in_memory(min.max(room_bytes / cost).unsigned_abs());
    let replica = &server.replica;
    // A ZooKeeper list takes up to three times its size while it is built, and the next one may begin before it is measured.
    replica
        .extensions()
        .set_affordable_answer(share(6, 4 << 20));
    // A leader holds the writes of all servers, each in several copies, and the log's cache and the history fill up beside them.
    // Twice the window, because small writes have their own, and overwrites none.
    let window = in_memory(server.capacity.window_bytes().saturating_mul(2));
    server
        .proposal_budget
        .set_affordable_bytes(share(32, 2 << 20).min(window));
    // The cache fills with the entries that a lagging server has not applied.
    server.log.set_affordable_cache(share(4, 1 << 20));
    replica.affordable.set_spare_bytes(room_bytes);
    // Events and responses that cannot wait.
    let overflow = share(OVERFLOW_COST, 0).min(in_memory(server.memory_budget.overflow));
    replica.set_overflow_bytes_max(overflow.max(4 << 20));
}

fn log_change(reading: Reading, is_refused: bool) {
    let (used_mib, limit_mib) = (reading.used >> 20, reading.limit >> 20);
    let kept_for_deletes_mib = reading.footprint.deletion_bytes >> 20;
    match is_refused.then_some(LowMemory(MemoryClaim::Data(0))) {
        Some(shortage) => tracing::error!(used_mib, kept_for_deletes_mib, limit_mib, "{shortage}"),
        None => tracing::info!(used_mib, limit_mib, "memory is available again"),
    }
}
