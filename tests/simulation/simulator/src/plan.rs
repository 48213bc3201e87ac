//! The plan of a run, drawn from its seed as in swarm testing. Each fault class is on or off for the whole
//! run and has its own rate, because runs with every class enabled would rarely reach extreme states.

use quorate_checker::history::Fault;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use crate::network::Weather;

/// How the servers of a run are set up.
#[derive(Clone, Debug)]
pub struct Settings {
    pub servers: u64,
    pub tick_ms: u32,
    /// The number of entries between snapshots. Usually small, so that rare paths run often.
    pub snapshot_entries: u64,
    pub log_segment_bytes: u64,
    pub linearizable_reads: bool,
    pub heartbeat_ms: u32,
    /// The time that a sync takes.
    pub sync_ms: (u64, u64),
    /// Whether the servers have etcd's API, and clients of it.
    pub has_etcd: bool,
    /// Settings that bound what is in flight. Empty for the defaults.
    pub limits: Vec<(&'static str, u64)>,
}

quorate_checker::listed! {
    /// A class of faults.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
    pub enum FaultClass {
        /// A process is killed while its machine keeps running.
        Kill = "kill",
        /// A machine loses power, and with it all unsynced data.
        PowerCut = "power_cut",
        /// Several or all machines lose power simultaneously.
        PowerCutOfMany = "power_cut_of_many",
        /// A process is paused.
        Freeze = "pause",
        /// A server is stopped gracefully and restarted.
        Restart = "restart",
        /// Servers are partitioned, in one or both directions, in a random topology.
        Partition = "partition",
        /// Connections are reset.
        Reset = "reset",
        /// A network path has extra latency.
        Slow = "slow_network",
        /// Packets are lost, and therefore delayed.
        Loss = "loss",
        /// A disk hangs.
        DiskHangs = "disk_hangs",
        /// A disk is full.
        DiskFull = Fault::DISK_FULL,
        /// A sync fails; the server must stop.
        SyncFails = "sync_fails",
        /// A write fails.
        WriteFails = "write_fails",
        /// A bit on a disk flips while its server is down.
        BitFlip = "bit_flip",
        /// A disk is lost with all its data.
        DiskLost = "disk_lost",
        /// A wall clock jumps.
        ClockJump = "clock_jump",
        /// Clients are partitioned from a server that its peers can still reach.
        ClientsCutOff = "clients_cut_off",
    }
}

/// The parameters of a run.
#[derive(Clone, Debug)]
pub struct Plan {
    pub seed: u64,
    pub settings: Settings,
    pub weather: Weather,
    /// The enabled classes, each with its mean time between faults in milliseconds.
    pub faults: Vec<(FaultClass, u64)>,
    /// How long faults are injected, in milliseconds.
    pub faulty_ms: u64,
    /// The longest that a fault lasts, in milliseconds.
    pub fault_ms_max: u64,
    /// The number of simulated services that use the client crate and its recipes.
    pub services: u32,
}

/// The number of services in a run that has any: enough for a holder, a waiter and a second waiter queued
/// behind the first.
pub const SERVICES: u32 = 3;
/// One run in this many has services. They add to the run time, and misbehaving clients find more bugs.
const SERVICES_EVERY: u32 = 4;

impl Plan {
    /// Draws the plan for `seed`.
    pub fn draw(seed: u64) -> Self {
        let mut random = SmallRng::seed_from_u64(seed ^ 0x9e37_79b9_7f4a_7c15);
        // Mostly long ticks, which allow slow heartbeats; see below.
        let tick_ms = one_of(
            &mut random,
            &[500, 1000, 2000, 2000, 2000, 2000, 2000, 2000],
        );
        let settings = Settings {
            servers: if random.random_bool(0.25) { 5 } else { 3 },
            tick_ms: u32::try_from(tick_ms).unwrap_or(2000),
            snapshot_entries: one_of(&mut random, &[20, 50, 100, 200, 1_000_000]),
            log_segment_bytes: one_of(&mut random, &[16 << 10, 32 << 10, 128 << 10]),
            linearizable_reads: random.random_bool(0.1),
            // Mostly slow heartbeats: they dominate an ensemble's work per simulated second, so fewer of
            // them speed up the simulation. They scale with the tick, or with short ticks an election would
            // take longer than clients may be left without a quorum.
            heartbeat_ms: if random.random_bool(0.06) {
                50
            } else {
                u32::try_from(tick_ms / 10).unwrap_or(50)
            },
            sync_ms: one_of(&mut random, &[(0, 0), (0, 2), (1, 10)]),
            has_etcd: has_etcd(seed),
            limits: draw_limits(seed),
        };
        let weather = Weather {
            latency_ms: one_of(&mut random, &[(0, 0), (0, 1), (0, 3), (1, 20)]),
            loss: 0.0,
        };
        let mut faults = Vec::new();
        for class in FaultClass::ALL {
            let likelihood = match class {
                FaultClass::BitFlip | FaultClass::DiskLost => 0.12,
                FaultClass::PowerCutOfMany | FaultClass::WriteFails => 0.25,
                _ => 0.35,
            };
            if random.random_bool(likelihood) {
                let mean_ms = random.random_range(4_000..40_000);
                faults.push((class, mean_ms));
            }
        }
        // Fault-free runs are useful, but should be rare.
        if faults.is_empty() && !random.random_bool(0.05) {
            faults.push((FaultClass::Kill, 15_000));
            faults.push((FaultClass::Partition, 15_000));
        }
        Self {
            seed,
            settings,
            weather,
            faults,
            faulty_ms: random.random_range(90_000..270_000),
            fault_ms_max: one_of(&mut random, &[2_000, 8_000, 25_000]),
            services: match random.random_ratio(1, SERVICES_EVERY) {
                true => SERVICES,
                false => 0,
            },
        }
    }
}

/// In one run of five, draws each limit from its whole range, with small orders of magnitude as the most likely. It has a
/// generator of its own, so that the rest of a seed's plan does not depend on it.
fn draw_limits(seed: u64) -> Vec<(&'static str, u64)> {
    const COUNT_MAX: u64 = i32::MAX as u64;
    const BYTES_MAX: u64 = 1 << 40;
    /// The default of `jute.maxbuffer`, which these two must not be below.
    const FRAME_BYTES: u64 = 0xf_ffff;
    if !seed.is_multiple_of(5) {
        return Vec::new();
    }
    let mut random = SmallRng::seed_from_u64(seed);
    let ranges = [
        ("globalOutstandingLimit", 1, COUNT_MAX),
        ("quorate.requestsPerConnectionMax", 1, COUNT_MAX),
        ("quorate.bulkWritesMin", 1, COUNT_MAX),
        ("quorate.memoryBudgetBytes", 1, BYTES_MAX),
        ("quorate.requestBytesMax", FRAME_BYTES, BYTES_MAX),
        ("quorate.outboxBytesMax", FRAME_BYTES, BYTES_MAX),
    ];
    let draw = |(key, min, max): (&'static str, u64, u64)| {
        let bits = random.random_range(0..=max.ilog2() + 1);
        let bits = random.random_range(0..=bits);
        (key, max.min(min + random.random_range(0..1 << bits)))
    };
    ranges.map(draw).into()
}

/// Whether the run enables the etcd API. One run in four does.
pub(crate) fn has_etcd(seed: u64) -> bool {
    seed % 4 == 3
}

/// Picks a random element of `values`.
pub(crate) fn one_of<T: Copy>(random: &mut SmallRng, values: &[T]) -> T {
    values[random.random_range(0..values.len())]
}
