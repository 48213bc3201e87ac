//! The tasks that measure the process's memory, poll the peers for theirs, and act on both.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use quorate_state::State;
use tokio::sync::watch;
use tokio::time::{Instant, Sleep, sleep};

use super::backstop::{LowMemory, MemoryClaim, OVERFLOW_COST};
use super::pressure::{AddressSpace, Gaps, Headroom, Reading, SnapshotCost};
use super::quorum::Peers;
use super::stopped_peers::StoppedPeers;
use super::{OUT_OF_MEMORY, in_memory};
use crate::health::exchange;
use crate::health::vitals::MemoryReport;
use crate::replica::defragmentation::Defragmenter;
use crate::replica::outbox::Disconnect;
use crate::replica::{CONTENDER_BYTES, CONTENDERS_KEPT, Replica};
use crate::serving::node::Node;
use crate::system::memory::{LIMIT_INTERVAL, Meter, data_space_bytes};
use crate::system::tasks;
use crate::system::ticks::tick;

/// The pause between measurements is the time in which this rate would use up the headroom.
const GROWTH_BYTES_PER_MS: i64 = 1 << 20;
const MEASUREMENT_PAUSE_MS_MIN: i64 = 20;
const POLL_PAUSE_MS_MIN: i64 = 100;
const PAUSE_MS_MAX: i64 = 1_000;
/// Peers delay their writes for a snapshot only for as long as it would take at this rate, or for [`LIMIT_INTERVAL`] at least. A
/// hung disk or a stalled download must not hold up the ensemble.
const SNAPSHOT_BYTES_PER_MS_MIN: u64 = 8 << 10;
/// How often each connection's allowance is renewed.
const ALLOWANCE_PERIOD_S: u64 = 60;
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
    limit_transient_memory(server, i64::MAX);
    tokio::join!(
        monitor.measure(),
        monitor.poll_peers(),
        monitor.keep_lock_index(),
        monitor.shorten_history(),
        monitor.defragment(),
        monitor.help_stopped_peers()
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
    fn read(&self, meter: &Meter, snapshots: &mut SnapshotCost) -> Option<Reading> {
        // Before the process is measured, because this may wait for a long entry.
        let look = |state: &State| (state.footprint(), state.pays_for_view());
        let (footprint, has_view) = self.server.replica.inspect(look);
        let used = meter.used_bytes()?;
        Some(Reading {
            limit: meter.limit_bytes(),
            used,
            footprint,
            snapshot_bytes: snapshots.update(used, footprint.stored_bytes, has_view),
            left_by_snapshots: snapshots.left_bytes,
        })
    }

    async fn measure(&self) {
        let (mut meter, mut limit_read) = (Meter::read(), Instant::now());
        let (mut own, mut was_refused) = (Headroom::UNLIMITED, false);
        let (started, mut snapshot_began) = (Instant::now(), None);
        let (mut address_space, mut gaps) = (AddressSpace::default(), Gaps::default());
        let mut snapshots = SnapshotCost::default();
        loop {
            if limit_read.elapsed() >= LIMIT_INTERVAL {
                (meter, limit_read) = (Meter::read().or(meter), Instant::now());
            }
            let Some(reading) = meter.as_ref().and_then(|it| self.read(it, &mut snapshots)) else {
                // With a meter, the reason may be that no file descriptor was free.
                let retry = |_| pause_for(0, MEASUREMENT_PAUSE_MS_MIN);
                sleep(meter.as_ref().map_or(LIMIT_INTERVAL, retry)).await;
                if meter.is_none() {
                    self.latest.send_replace(None);
                }
                self.server.backstop.renew_transient(own);
                continue;
            };
            own = reading.headroom(own);
            if let Some((used, limit)) = data_space_bytes() {
                let room = address_space.data_headroom(used, limit, reading.footprint.stored_bytes);
                own.data = own.data.min(room);
                own.capacity = own.capacity.min(room);
                own.coordination = own.coordination.min(room + reading.reserve() / 2);
                own.clients = own.coordination;
            }
            // The old values that a snapshot keeps are in the capacity already.
            let gaps = gaps.update(reading);
            let gaps = gaps.saturating_sub(reading.snapshot_bytes.unwrap_or(0));
            own.capacity = own.capacity.saturating_add_unsigned(gaps);
            snapshot_began = reading
                .snapshot_bytes
                .and(snapshot_began.or(Some(Instant::now())));
            let expected_ms = reading.footprint.stored_bytes / SNAPSHOT_BYTES_PER_MS_MIN;
            let expected = Duration::from_millis(expected_ms).max(LIMIT_INTERVAL);
            let is_overdue = snapshot_began.is_some_and(|at: Instant| at.elapsed() > expected);
            let shared = self.act_on(reading, own, is_overdue);
            let (backstop, extensions) = (&self.server.backstop, self.server.replica.extensions());
            extensions.set_data_capacity(backstop.data_capacity());
            let period = started.elapsed().as_secs() / ALLOWANCE_PERIOD_S;
            backstop.period.store(period, Relaxed);
            let is_refused = shared.data < 0;
            if std::mem::replace(&mut was_refused, is_refused) != is_refused {
                log_change(reading, is_refused);
            }
            self.latest.send_replace(Some((reading, own)));
            pause(backstop.growth_headroom(), MEASUREMENT_PAUSE_MS_MIN).await;
        }
    }

    /// Returns the headroom that this server shares with a quorum. `is_overdue` is true if its snapshot takes too long.
    fn act_on(&self, reading: Reading, own: Headroom, is_overdue: bool) -> Headroom {
        let (server, replica) = (self.server, &self.server.replica);
        let peers = Peers {
            own: server.config.server_id.into(),
            voters: server.consensus.raft.view().other_voters(),
            reports: server.health.board.memory_reports(Instant::now()),
            is_quorum: |servers: &_| server.consensus.raft.view().is_quorum(servers),
        };
        let shared = peers.limit(own, reading.data_size(), reading.rationed());
        server.backstop.set(shared, reading.rationed());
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
        let mut report = MemoryReport::new(own, reading.data_size(), stops);
        report.changes.take_if(|_| is_overdue);
        *server.health.memory.lock() = report;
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
        let (server, health) = (self.server, &self.server.health);
        // A silent voter must not delay the polls of the others.
        let (mut polled, mut polls) = (BTreeSet::new(), FuturesUnordered::new());
        while !tasks::is_simulated() {
            let headroom = server.backstop.growth_headroom();
            let mut next = std::pin::pin!(pause(headroom, POLL_PAUSE_MS_MIN));
            loop {
                tokio::select! {
                    () = &mut next => break,
                    Some(voter) = polls.next() => polled.remove(&voter),
                };
            }
            if pause_for(headroom, POLL_PAUSE_MS_MIN) < exchange::INTERVAL {
                let voters = server.consensus.raft.view().other_voters().into_iter();
                polls.extend(
                    voters
                        .filter(|it| polled.insert(*it))
                        .map(|voter| async move {
                            health.probe(voter, &health.own_vitals()).await;
                            voter
                        }),
                );
            }
        }
    }

    async fn help_stopped_peers(&self) {
        let (mut latest, mut peers) = (self.latest.subscribe(), StoppedPeers::default());
        while latest.changed().await.is_ok() {
            let Some((reading, _)) = *latest.borrow_and_update() else {
                continue;
            };
            peers.check(self.server, reading.data_size()).await;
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

    /// Peers that have started recently have no change history, so they accept more data than would fit beside it.
    async fn shorten_history(&self) {
        let (mut latest, replica) = (self.latest.subscribe(), &self.server.replica);
        while latest.changed().await.is_ok() {
            let is_short = latest
                .borrow_and_update()
                .is_some_and(|(reading, own)| own.operations < reading.rationed());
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
    server
        .proposal_budget
        .set_affordable_bytes(share(32, 2 << 20));
    // The cache fills with the entries that a server stores without applying them.
    server.log.set_affordable_cache(share(4, 1 << 20));
    // A follower holds its leader's entries until they are on the disk, and one more request.
    replica
        .affordable
        .appended_bytes
        .store(share(8, 256 << 10), Relaxed);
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
