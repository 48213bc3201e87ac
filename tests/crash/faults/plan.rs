//! The plan that a seed generates for one run: servers, disks, settings, enabled fault classes and
//! the start time of each fault.
//!
//! This is swarm testing (Groce et al., ISSTA 2012): most classes are off in most runs, because
//! their effects would otherwise average out. Times and kinds are fixed in advance. Which server is
//! hit depends on which one leads at run time.

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use quorate_checker::history::Fault;
use quorate_tests::loop_disk::FileSystem;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

/// The length of the phase in which faults begin.
const FAULTS_MS: std::ops::Range<u64> = 7_000..12_000;
/// The length of that phase in a short run.
const SHORT_FAULTS_MS: u64 = 4_000;
/// The gap between the starts of two faults. Most faults last longer.
const GAP_MS: std::ops::Range<u64> = 100..2_500;
/// Small enough to fill quickly; two or three segments and snapshots fit.
const DISK_MIB: u64 = 64;
/// The file descriptor limit: far more than a server with a few connections needs, and far fewer
/// than a test can open.
pub(crate) const DESCRIPTORS: u32 = 160;

quorate_checker::listed! {
    /// A class of faults, which is on or off in a run.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
    pub(crate) enum Class {
        Kills,
        KillLoops,
        PowerCuts,
        Pauses,
        Restarts,
        Partitions,
        Resets,
        Loss,
        Clients,
        FullDisks,
        FailingSyncs,
        SlowSyncs,
        Clocks,
        Descriptors,
        Holders,
    }
}

impl Class {
    /// The classes that fit into a run of a few seconds on any machine.
    const SHORT: [Self; 5] = [
        Self::Kills,
        Self::PowerCuts,
        Self::Pauses,
        Self::Partitions,
        Self::Resets,
    ];
}

/// The servers that a fault hits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Target {
    Leader,
    Follower,
    Minority,
    Majority,
    All,
}

/// Which links are cut.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Shape {
    /// A minority, or just the leader, is partitioned from the rest.
    Apart,
    /// The target receives nothing from its peers.
    Deaf,
    /// Peers receive nothing from the target.
    Mute,
    /// Two halves share one server.
    Bridge,
    /// Each server reaches only its two neighbours. With three servers, each link works in one
    /// direction only.
    Ring,
    /// Each direction of each link is cut at random.
    Random,
}

/// One fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Act {
    Kill,
    /// Kills the server again during startup, this many times.
    KillLoop(u32),
    PowerCut,
    Pause,
    /// Restarts all servers in turn, with SIGTERM.
    RollingRestart,
    Partition(Shape),
    /// Resets the connections of one link in both directions, in repeated short bursts.
    Resets,
    /// Connections are destroyed on one side.
    Destroyed,
    /// Drops this percentage of the packets between servers.
    Loss(u8),
    /// Clients cannot reach the targets, but peers can.
    ClientsCut,
    /// Drops this percentage of the packets from clients.
    ClientsLoss(u8),
    FullDisk,
    /// One sync fails, optionally followed by a power cut.
    FailingSync {
        cuts_power: bool,
    },
    /// Delays each sync by this many milliseconds.
    SlowSyncs(u64),
    /// Shifts the wall clock by this many milliseconds.
    ClockJump(i64),
    /// The wall clock gains or loses this many milliseconds per second.
    ClockDrift(i64),
    Descriptors,
    /// Pauses a process that holds or waits for a lock.
    PauseHolder,
}

impl Act {
    /// Returns the name used in reports and histories.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Kill => "kill",
            Self::KillLoop(_) => "kill_loop",
            Self::PowerCut => "power_cut",
            Self::Pause => "pause",
            Self::RollingRestart => "rolling_restart",
            Self::Partition(Shape::Apart) => "partition",
            Self::Partition(Shape::Deaf) => "deaf",
            Self::Partition(Shape::Mute) => "mute",
            Self::Partition(Shape::Bridge) => "bridge",
            Self::Partition(Shape::Ring) => "ring",
            Self::Partition(Shape::Random) => "random_links",
            Self::Resets => "resets",
            Self::Destroyed => "destroyed_connections",
            Self::Loss(_) => "loss",
            Self::ClientsCut => "clients_cut",
            Self::ClientsLoss(_) => "clients_loss",
            Self::FullDisk => Fault::DISK_FULL,
            Self::FailingSync { .. } => "failing_sync",
            Self::SlowSyncs(_) => "slow_syncs",
            Self::ClockJump(_) => "clock_jump",
            Self::ClockDrift(_) => "clock_drift",
            Self::Descriptors => "descriptors",
            Self::PauseHolder => "pause_holder",
        }
    }
}

/// An [`Act`] with its target and schedule.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Planned {
    /// The offset from the start of the fault phase.
    pub(crate) at: Duration,
    pub(crate) act: Act,
    pub(crate) target: Target,
    /// The duration. Some faults end earlier on their own.
    pub(crate) lasts: Duration,
}

/// Everything that a seed determines before the run.
#[derive(Clone, Debug)]
pub(crate) struct Plan {
    pub(crate) seed: u64,
    pub(crate) servers: u64,
    pub(crate) file_system: FileSystem,
    pub(crate) disk_mib: u64,
    pub(crate) settings: Vec<(&'static str, String)>,
    /// Whether the servers keep their entire log. If not, servers that fall too far behind are sent
    /// snapshots.
    pub(crate) keeps_log: bool,
    pub(crate) classes: BTreeSet<Class>,
    pub(crate) acts: Vec<Planned>,
    pub(crate) faults_last: Duration,
}

impl Plan {
    pub(crate) fn draw(seed: u64, is_short: bool) -> Self {
        let mut rng = StdRng::seed_from_u64(seed);
        let classes = match is_short {
            true => draw_classes(&mut rng, &Class::SHORT),
            false => draw_classes(&mut rng, &Class::ALL),
        };
        let faults_ms = match is_short {
            true => SHORT_FAULTS_MS,
            false => rng.random_range(FAULTS_MS),
        };
        let is_large = !is_short && rng.random_ratio(2, 5);
        let file_system = match rng.random_ratio(1, 3) {
            true => FileSystem::Xfs,
            false => FileSystem::Ext4,
        };
        let mut settings = draw_settings(&mut rng);
        // Without the log, the checker must search for the order of operations, which is slow.
        let keeps_log = rng.random_ratio(9, 10);
        if keeps_log {
            settings.push(("autopurge.purgeInterval", "0".to_owned()));
        }
        let mut acts = Vec::new();
        let mut at_ms = 0;
        let from: Vec<Class> = classes.iter().copied().collect();
        // The seed also determines the density of faults.
        let gap_max = rng.random_range(GAP_MS.start * 5..GAP_MS.end);
        while at_ms < faults_ms {
            let class = one(&mut rng, &from);
            let lasts_ms = draw_duration(&mut rng, class).min(faults_ms);
            let (target, act) = draw_act(&mut rng, class);
            acts.push(Planned {
                at: Duration::from_millis(at_ms),
                act,
                target,
                lasts: Duration::from_millis(lasts_ms),
            });
            at_ms += rng.random_range(GAP_MS.start..gap_max);
        }
        Self {
            seed,
            servers: if is_large { 5 } else { 3 },
            file_system,
            disk_mib: DISK_MIB,
            settings,
            keeps_log,
            classes,
            acts,
            faults_last: Duration::from_millis(faults_ms),
        }
    }

    pub(crate) fn has(&self, class: Class) -> bool {
        self.classes.contains(&class)
    }
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            seed,
            servers,
            settings,
            ..
        } = self;
        let (disk, classes, lasts) = (self.file_system, &self.classes, self.faults_last);
        writeln!(
            f,
            "seed {seed}: {servers} servers on {disk:?}, {settings:?}, {classes:?} for {lasts:?}"
        )?;
        for Planned {
            at,
            act,
            target,
            lasts,
        } in &self.acts
        {
            writeln!(f, "  at {at:?} for {lasts:?}: {act:?} of {target:?}")?;
        }
        Ok(())
    }
}

fn draw_classes(rng: &mut StdRng, all: &[Class]) -> BTreeSet<Class> {
    loop {
        let drawn = all.iter().filter(|_| rng.random_ratio(3, 10));
        let drawn: BTreeSet<Class> = drawn.copied().collect();
        // Combined faults find more than single ones, and most bugs need no more than three.
        if drawn.len() >= 2 {
            return drawn;
        }
    }
}

/// Draws limits small enough to make snapshots, new segments and snapshot catch-up common.
fn draw_settings(rng: &mut StdRng) -> Vec<(&'static str, String)> {
    let mut settings = vec![("quorate.logSegmentBytes", (1 << 20).to_string())];
    if rng.random_ratio(3, 4) {
        let entries: u32 = one(rng, &[50, 200, 1_000]);
        settings.push(("snapCount", entries.to_string()));
    }
    if rng.random_ratio(1, 8) {
        settings.push(("quorate.linearizableReads", "true".to_owned()));
    }
    settings
}

fn draw_duration(rng: &mut StdRng, class: Class) -> u64 {
    match class {
        // How long the server stays down.
        Class::Kills | Class::PowerCuts => rng.random_range(10..3_000),
        // Both shorter and longer than an election and the short session timeouts.
        Class::Pauses | Class::Holders => one(rng, &[150, 400, 1_000, 4_000]),
        Class::Restarts | Class::KillLoops => rng.random_range(3_000..6_000),
        Class::Resets => rng.random_range(200..1_500),
        _ => rng.random_range(500..4_500),
    }
}

fn draw_act(rng: &mut StdRng, class: Class) -> (Target, Act) {
    match class {
        Class::Kills => (any_of(rng), Act::Kill),
        Class::KillLoops => (Target::Follower, Act::KillLoop(rng.random_range(2..8))),
        Class::PowerCuts => (any_of(rng), Act::PowerCut),
        Class::Pauses => (any_of(rng), Act::Pause),
        Class::Restarts => (Target::All, Act::RollingRestart),
        Class::Partitions => match rng.random_range(0..7) {
            0 => (Target::Minority, Act::Partition(Shape::Apart)),
            1 => (Target::Leader, Act::Partition(Shape::Apart)),
            2 => (one_of(rng), Act::Partition(Shape::Deaf)),
            3 => (one_of(rng), Act::Partition(Shape::Mute)),
            4 => (Target::All, Act::Partition(Shape::Bridge)),
            5 => (Target::All, Act::Partition(Shape::Ring)),
            _ => (Target::All, Act::Partition(Shape::Random)),
        },
        Class::Resets => match rng.random() {
            true => (Target::All, Act::Resets),
            false => (Target::All, Act::Destroyed),
        },
        Class::Loss => (Target::All, Act::Loss(rng.random_range(1..=30))),
        Class::Clients => match rng.random() {
            true => (any_of(rng), Act::ClientsCut),
            false => (Target::All, Act::ClientsLoss(rng.random_range(1..=30))),
        },
        Class::FullDisks => (any_of(rng), Act::FullDisk),
        Class::FailingSyncs => {
            let (target, cuts_power) = (one_of(rng), rng.random());
            (target, Act::FailingSync { cuts_power })
        }
        Class::SlowSyncs => (any_of(rng), Act::SlowSyncs(one(rng, &[20, 200, 2_000]))),
        Class::Clocks => match rng.random_ratio(2, 3) {
            true => (any_of(rng), Act::ClockJump(one(rng, &JUMPS_MS))),
            false => (
                any_of(rng),
                Act::ClockDrift(one(rng, &[-900, -100, 200, 9_000])),
            ),
        },
        Class::Descriptors => (any_of(rng), Act::Descriptors),
        Class::Holders => (Target::All, Act::PauseHolder),
    }
}

fn one<T: Copy>(rng: &mut StdRng, of: &[T]) -> T {
    *of.choose(rng).expect("there are some")
}

/// Clock jumps in both directions: less than a session timeout, an hour, a day and a year.
const JUMPS_MS: [i64; 8] = [
    -365 * 86_400_000,
    -86_400_000,
    -3_600_000,
    -1_500,
    1_500,
    3_600_000,
    86_400_000,
    365 * 86_400_000,
];

fn one_of(rng: &mut StdRng) -> Target {
    match rng.random() {
        true => Target::Leader,
        false => Target::Follower,
    }
}

fn any_of(rng: &mut StdRng) -> Target {
    match rng.random_range(0..10) {
        0..4 => Target::Leader,
        4..6 => Target::Follower,
        6..7 => Target::Minority,
        7..8 => Target::Majority,
        _ => Target::All,
    }
}
