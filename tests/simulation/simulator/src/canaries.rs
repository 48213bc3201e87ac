//! `quorate-sim canaries`: enables each mutation in turn and reports how quickly it is detected.
//!
//! A mutation counts as caught if a run violates a guarantee with it and the same run passes
//! without it. If a mutation shows only under certain faults, those faults are made more frequent;
//! the fault kinds, workload and checks are those of every run. An undetected mutation is a gap in
//! the checks, and fails the command.

use std::any::Any;
use std::panic;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::mpsc::{RecvTimeoutError, sync_channel};
use std::sync::{Mutex, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use quorate_canaries::{Canary, HAS_SITES, plant};
use quorate_checker::{Figure, Progress, Promise};
use quorate_sim::gray;
use quorate_sim::operators::Beginning::{
    EtcdBootstrap, FromZooKeeperAgain, Marker, One, Three, ThreeAlone,
};
use quorate_sim::operators::{self, Act, Beginning, Kin};
use quorate_sim::plan::{FaultClass, Plan, SERVICES};
use quorate_sim::run::run_plan;
use quorate_sim::sweep::{exit_code, record};

/// One run takes seconds. A run that takes longer than this is spinning without advancing virtual
/// time.
const STUCK: Duration = Duration::from_secs(240);
/// A mutation counts as missed after this many seeds or this much time, whichever comes first.
const SEEDS_MAX: u64 = 500;
const LOOK_MAX: Duration = Duration::from_secs(600);
/// The number of characters of a violation that are printed.
const SHOWN_CHARS: usize = 300;

/// Which mistakes.
#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// Their names, as in `QuorumOffByOne`; all, if none is given.
    names: Vec<String>,
    /// How many at a time.
    #[arg(long, default_value_t = 2)]
    threads: usize,
    /// Start no further mutation after this many seconds, and skip those that earlier runs with `--seconds` have recorded.
    #[arg(long)]
    seconds: Option<u64>,
    /// Append the figure there, as a JSON line.
    #[arg(long)]
    record: Option<PathBuf>,
}

/// The fault profile of the runs that search for a mutation.
#[derive(Clone, Copy, Debug)]
enum Weather {
    /// The plan that the seed generates, unchanged.
    Drawn,
    /// Leaders are repeatedly partitioned from their peers.
    Partitions,
    /// Power cuts of one server and of many.
    PowerCuts,
    /// Power cuts and process kills, so that data read back after a kill is also at risk.
    KillsAndPowerCuts,
    /// Power cuts and frequent elections.
    ElectionsAndPowerCuts,
    /// Frequent snapshots, and restarts from them.
    Snapshots,
    /// Frequent snapshots and power cuts.
    SnapshotsAndPowerCuts,
    /// Frequent snapshots, and servers that lag far enough to be sent one.
    SnapshotsAndPartitions,
    /// Failed syncs and power cuts.
    FailingSyncs,
    /// One server responds slowly.
    Slow,
    /// One server is distant, and every read needs a read index, so that the requests for it overlap.
    SlowLinearizableReads,
    /// Clients are disconnected and move to other servers.
    CutOffClients,
    /// There are no faults at all.
    Calm,
    /// Services hold locks, and are partitioned from all servers or paused.
    Services,
    /// Like `Services`, with partitions between servers too.
    ServicesAndPartitions,
    /// etcd clients and lagging servers.
    Etcd,
    /// The runs of `quorate-sim gray`, unchanged.
    Gray,
    /// Operators perform these actions on an ensemble with this initial state.
    Operators(Beginning, &'static [Act]),
    /// Like `Operators`, in a short run with at most one action, optionally next to another
    /// ensemble.
    Brief(Beginning, &'static [Act], Option<Kin>),
}

/// A run that may expose a mutation.
#[derive(Clone)]
enum Run {
    Faults(Plan),
    Gray(gray::Plan),
    Operators(operators::Plan),
}

impl Run {
    fn draw(seed: u64, weather: Weather) -> Self {
        if let Weather::Operators(beginning, acts) = weather {
            let mut plan = operators::Plan::draw(seed);
            plan.begin_with(beginning);
            plan.kinds = acts.to_vec();
            plan.neighbours = None;
            return Self::Operators(plan);
        }
        if let Weather::Brief(beginning, acts, neighbours) = weather {
            let mut plan = operators::Plan::draw(seed);
            plan.begin_with(beginning);
            (plan.kinds, plan.acts) = (acts.to_vec(), acts.len().min(1));
            (plan.neighbours, plan.ballast) = (neighbours, 0);
            (plan.habits.has_etcd, plan.habits.autocreate) = (false, true);
            return Self::Operators(plan);
        }
        if let Weather::Gray = weather {
            return Self::Gray(gray::Plan::draw(seed));
        }
        let mut plan = Plan::draw(seed);
        weather.roughen(&mut plan);
        Self::Faults(plan)
    }

    fn violations(self) -> Vec<String> {
        match self {
            Self::Faults(plan) => run_plan(plan, false).violations,
            Self::Gray(plan) => gray::run_plan(plan).violations,
            Self::Operators(plan) => operators::run_plan(plan).violations,
        }
    }
}

impl Weather {
    fn roughen(self, plan: &mut Plan) {
        use FaultClass as F;
        // The faults, each with its mean interval, and the number of entries between snapshots.
        let (often, never, drawn) = (20, 1_000_000, plan.settings.snapshot_entries);
        let (faults, snapshot_entries): (&[(F, u64)], u64) = match self {
            Self::Drawn
            | Self::Services
            | Self::Calm
            | Self::Gray
            | Self::Brief(..)
            | Self::Operators(..) => (&[], drawn),
            Self::Partitions | Self::ServicesAndPartitions => {
                (&[(F::Partition, 8_000), (F::Kill, 20_000)], drawn)
            }
            Self::PowerCuts => (&[(F::PowerCut, 10_000), (F::PowerCutOfMany, 12_000)], never),
            Self::KillsAndPowerCuts => (&[(F::Kill, 5_000), (F::PowerCutOfMany, 8_000)], never),
            Self::ElectionsAndPowerCuts => (
                &[
                    (F::Partition, 8_000),
                    (F::PowerCut, 6_000),
                    (F::PowerCutOfMany, 10_000),
                ],
                never,
            ),
            Self::Snapshots => (&[(F::Kill, 8_000), (F::Restart, 10_000)], often),
            Self::SnapshotsAndPowerCuts => {
                (&[(F::PowerCut, 6_000), (F::PowerCutOfMany, 10_000)], often)
            }
            Self::SnapshotsAndPartitions => (&[(F::Partition, 8_000), (F::Slow, 10_000)], often),
            Self::FailingSyncs => (&[(F::SyncFails, 4_000), (F::PowerCutOfMany, 8_000)], drawn),
            Self::Slow | Self::Etcd => (&[(F::Slow, 5_000), (F::Partition, 20_000)], drawn),
            Self::SlowLinearizableReads => (&[(F::Slow, 3_000)], drawn),
            Self::CutOffClients => (&[(F::ClientsCutOff, 4_000), (F::Slow, 10_000)], drawn),
        };
        plan.settings.snapshot_entries = snapshot_entries;
        let is_drawn = |class: &F| !faults.iter().any(|(planned, _)| planned == class);
        plan.faults.retain(|(class, _)| is_drawn(class));
        plan.faults.extend(faults);
        plan.settings.has_etcd = matches!(self, Self::Etcd);
        match self {
            Self::Calm => plan.faults.clear(),
            Self::SlowLinearizableReads => {
                plan.settings.linearizable_reads = true;
                // The same workload in less time.
                plan.faulty_ms /= 6;
            }
            Self::Services | Self::ServicesAndPartitions => plan.services = SERVICES,
            _ => {}
        }
    }
}

/// Shorthand for `Weather::Operators`.
const fn life(beginning: Beginning, acts: &'static [Act]) -> Weather {
    Weather::Operators(beginning, acts)
}

/// The mutations that a simulation can expose, each with its fault profile. The other storage
/// mutations are covered by the crash-point proofs.
const PLANTED: &[(Canary, Weather)] = {
    use Canary as C;
    use Weather as W;
    &[
        (C::AckBeforeSync, W::PowerCuts),
        (C::SegmentNameNotSynced, W::PowerCuts),
        (C::SnapshotNameNotSynced, W::SnapshotsAndPowerCuts),
        (C::SnapshotNotSynced, W::SnapshotsAndPowerCuts),
        (C::SyncRetried, W::FailingSyncs),
        (C::VoteRolledBack, W::ElectionsAndPowerCuts),
        (C::LastBatchNotRewritten, W::KillsAndPowerCuts),
        (C::SnapshotClaimsMore, W::Snapshots),
        (C::FuzzySnapshot, W::Snapshots),
        (C::VoteForShorterLog, W::Partitions),
        (C::QuorumOffByOne, W::Partitions),
        (C::ReusedReadIndex, W::SlowLinearizableReads),
        (C::ReadIndexWithoutQuorum, W::Partitions),
        (C::ConflictNotTruncated, W::Partitions),
        (C::ExpiryByOldLeader, W::Slow),
        (C::NoPardonAfterElection, W::Partitions),
        (C::FollowerReadsDoNotTouch, W::Calm),
        (C::SilentNewSession, W::CutOffClients),
        (C::WrongPasswordClosesSession, W::Drawn),
        (C::EphemeralAfterClose, W::Slow),
        (C::EphemeralLeftBehind, W::Drawn),
        (C::EphemeralsNotInSnapshot, W::Snapshots),
        (C::MovedSessionMayWrite, W::CutOffClients),
        (C::SequenceFromChildCount, W::Drawn),
        (C::ChildVersionNotInSnapshot, W::Snapshots),
        (C::MultiAppliedInPart, W::Drawn),
        (C::VersionNotChecked, W::Drawn),
        (C::ServerDependentApply, W::Drawn),
        (C::EventAfterData, W::Drawn),
        (C::WatchesLostOnInstall, W::SnapshotsAndPartitions),
        (C::WatchFiredTwice, W::Drawn),
        (C::SetWatchesIgnoresPast, W::CutOffClients),
        (C::SetWatchesForgetsTail, W::CutOffClients),
        (C::EventWithoutAcl, W::Drawn),
        (C::RetriedWriteDoneTwice, W::Partitions),
        (C::HolderGoesOn, W::Services),
        (C::CreationAlwaysGrants, W::Services),
        (C::PingNotCounted, W::ServicesAndPartitions),
        (C::ExpiryTooEarly, W::Services),
        (C::ProgressBeforeEvents, W::Etcd),
        (C::EventLostBeforeLive, W::Etcd),
        (C::StartAtCompactedRefused, W::Etcd),
        (C::CompactedReadAnswered, W::Etcd),
        (C::OldRevisionInHeader, W::Etcd),
        (C::RangeWithoutReadIndex, W::Etcd),
        (C::LeaseEndsEarly, W::Etcd),
        (C::NoElectionPause, W::Gray),
        (C::LateVotesIgnored, W::Gray),
        (C::ResignsOnAnySlowDisk, W::Gray),
        (C::LostEntriesIgnored, W::Gray),
        (C::PeerChecksumIgnored, W::Gray),
        (C::StallIgnored, W::Gray),
        (C::SlowDeliveryIsOverdue, W::Gray),
        (C::LogSearchBisects, W::Gray),
        (C::EmptyDiskVotes, life(Three, &[Act::WipeWhileBehind])),
        (C::AddressesOfTheLog, life(Three, &[Act::TestCopy])),
        (C::AloneWhateverTheLines, life(One, &[Act::GrowWhileDown])),
        (C::AloneWithoutListening, life(Three, &[Act::WrongFile])),
        (
            C::SameEnsembleAgain,
            life(Three, &[Act::BeginAgain, Act::LoseMajority]),
        ),
        (C::SameZxidsAgain, life(Three, &[Act::BeginAgain])),
        (C::FoundedWithoutAsking, life(Three, &[Act::LoseMajority])),
        (C::TwinAdmitted, life(Three, &[Act::Twin])),
        (C::OlderDataGoOn, life(Three, &[Act::PutBack])),
        (C::LinesOfMinority, life(Three, &[Act::WrongFile])),
        (C::SilentOutOfService, life(Three, &[Act::LoseMajority])),
        // Once the members' incarnations are recorded, their check also rejects the other ensemble's servers.
        (
            C::OtherEnsembleAdmitted,
            W::Brief(Marker, &[], Some(Kin::Unrelated)),
        ),
        (C::UsedDataGiveWay, life(ThreeAlone, &[Act::RollingRestart])),
        (C::GivenUpGoOn, life(Three, &[Act::Shrink])),
        (C::EmptyDiskVotes, life(Three, &Act::MEMBERSHIP)),
        (C::VotesCountById, life(Three, &Act::MEMBERSHIP)),
        (C::MajorityBootstraps, life(One, &[Act::GrowWhileDown])),
        (C::DeletesAreNoUse, life(Three, &Act::MEMBERSHIP)),
        (C::StageKeptOnResume, life(Three, &Act::MEMBERSHIP)),
        (
            C::FoundsWhileCalled,
            W::Brief(EtcdBootstrap, &[Act::OriginalLines], None),
        ),
        (
            C::CopyElsewhereFences,
            W::Brief(Three, &[Act::Strangers], None),
        ),
        (C::StrangerIsTwin, W::Brief(Three, &[Act::Strangers], None)),
        (
            C::CopyElsewhereFences,
            W::Brief(Three, &[Act::RollingRestart], Some(Kin::Restored)),
        ),
        (
            C::StrangerHoldsUpBootstrap,
            W::Brief(Marker, &[], Some(Kin::Unrelated)),
        ),
        (
            C::JoinerNeverVotesEarly,
            W::Brief(One, &[Act::GrowWithoutThird], None),
        ),
        (
            C::FirstMigrationKept,
            W::Brief(FromZooKeeperAgain, &[], None),
        ),
    ]
};

/// Mutations whose effect a second guard prevents, each with that guard. They are tried on a few seeds, and are reported
/// as masked, not as detected, unless one of those seeds shows them.
const MASKED: [(Canary, &str); 3] = [
    (
        Canary::AloneWhateverTheLines,
        "an automatic bootstrap needs every voter",
    ),
    (
        Canary::AloneWithoutListening,
        "a member that lists only itself does not start",
    ),
    (
        Canary::DeletesAreNoUse,
        "a member that lists only itself does not start",
    ),
];
const MASKED_SEEDS: u64 = 20;

fn masking_guard(canary: Canary) -> Option<&'static str> {
    let found = MASKED.iter().find(|(masked, _)| *masked == canary);
    found.map(|(_, guard)| *guard)
}

pub(crate) fn run(arguments: &Arguments) -> ExitCode {
    if !HAS_SITES {
        eprintln!("no mistake can be planted in this build: `just sim canaries` makes one");
        return ExitCode::FAILURE;
    }
    let mut chosen = Vec::new();
    for (canary, _) in PLANTED {
        let is_named =
            arguments.names.is_empty() || arguments.names.contains(&format!("{canary:?}"));
        if is_named && !chosen.contains(canary) {
            chosen.push(*canary);
        }
    }
    if chosen.is_empty() || chosen.len() < arguments.names.len() {
        let all: Vec<String> = PLANTED.iter().map(|(it, _)| format!("{it:?}")).collect();
        eprintln!("unknown names; there are {}", all.join(", "));
        return ExitCode::FAILURE;
    }
    let command = format!("quorate-sim canaries {}", arguments.names.join(" "));
    let (command, file) = (command.trim_end(), arguments.record.as_deref());
    let progress = match Progress::resume(command, arguments.seconds, file) {
        Ok(progress) => progress,
        Err(error) => {
            eprintln!("{error}");
            return ExitCode::FAILURE;
        }
    };
    // Mutations can make servers panic. Only the detection matters, so suppress the messages.
    panic::set_hook(Box::new(|_| {}));
    let begun = Instant::now();
    let next = AtomicUsize::new(progress.units_done());
    // The outcome of each mutation, and the seconds that it took.
    let tried = Mutex::new(Vec::new());
    thread::scope(|scope| {
        for _ in 0..arguments.threads.max(1) {
            scope.spawn(|| {
                while progress.has_time()
                    && let Some(canary) = chosen.get(next.fetch_add(1, Relaxed))
                {
                    let begun = Instant::now();
                    let outcome = try_mutation(*canary);
                    let mut tried = tried.lock().unwrap_or_else(PoisonError::into_inner);
                    tried.push((outcome, begun.elapsed().as_secs_f64()));
                }
            });
        }
    });
    let tried = tried.into_inner().unwrap_or_else(PoisonError::into_inner);
    let slowest = tried
        .iter()
        .map(|(_, seconds)| *seconds)
        .fold(0.0, f64::max);
    let count = |outcome| tried.iter().filter(|(it, _)| *it == outcome).count();
    let [caught, masked, missed] = [Outcome::Caught, Outcome::Masked, Outcome::Missed].map(count);
    let planted = tried.len();
    println!(
        "canaries: {planted} planted, {caught} caught, {masked} masked, slowest {slowest:.0} s"
    );
    #[expect(clippy::cast_precision_loss, reason = "there are a few dozens")]
    let figure = Figure {
        command: command.to_owned(),
        violations: missed as u64,
        seconds: begun.elapsed().as_secs_f64(),
        note: format!("of {planted} planted, {masked} masked; the slowest took {slowest:.0} s"),
        ..Figure::new("canaries", caught as f64, "planted mistakes caught")
    };
    let figure = progress.total(figure, planted, chosen.len());
    if arguments.seconds.is_some() {
        println!("{figure}");
    }
    exit_code(record([figure], file) && missed == 0)
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Outcome {
    Caught,
    Masked,
    Missed,
}

/// Runs each search for a mutation, all of which must succeed.
fn try_mutation(canary: Canary) -> Outcome {
    let mut outcome = Outcome::Caught;
    for (_, weather) in PLANTED.iter().filter(|(it, _)| *it == canary) {
        let begun = Instant::now();
        let found = look_for(canary, *weather);
        let seconds = begun.elapsed().as_secs_f64();
        match (found, masking_guard(canary)) {
            (Some((seed, what)), _) => {
                println!("{canary:?}: caught after {seconds:.0} s, by seed {seed}: {what}");
            }
            (None, Some(guard)) => {
                println!("{canary:?}: masked: {guard}");
                outcome = Outcome::Masked;
            }
            (None, None) => {
                println!("{canary:?}: MISSED in {seconds:.0} s");
                outcome = Outcome::Missed;
            }
        }
    }
    outcome
}

/// Runs seeds until one exposes the mutation, and returns that seed and its violation.
fn look_for(canary: Canary, weather: Weather) -> Option<(u64, String)> {
    let begun = Instant::now();
    let seeds = masking_guard(canary).map_or(SEEDS_MAX, |_| MASKED_SEEDS);
    for seed in (1..=seeds).take_while(|_| begun.elapsed() < LOOK_MAX) {
        let run = Run::draw(seed, weather);
        let Some(what) = first_violation(run.clone(), Some(canary)) else {
            continue;
        };
        // A seed that also fails without the mutation proves nothing.
        match first_violation(run, None) {
            Some(otherwise) => {
                eprintln!("seed {seed} fails without {canary:?} as well: {otherwise}");
            }
            None => return Some((seed, what)),
        }
    }
    None
}

/// Executes the run on its own thread, on which the mutation is enabled.
fn first_violation(run: Run, canary: Option<Canary>) -> Option<String> {
    let (done, outcome) = sync_channel(1);
    let running = thread::Builder::new().spawn(move || {
        plant(canary);
        let violations = panic::catch_unwind(|| run.violations());
        // The receiver may have timed out.
        done.send(violations).ok();
    });
    if let Err(error) = running {
        eprintln!("a run was not begun: {error}");
        return None;
    }
    let first = match outcome.recv_timeout(STUCK) {
        Ok(Ok(violations)) => violations
            .into_iter()
            .filter(|what| is_telling(what))
            .min_by_key(|what| vagueness(what))?,
        Ok(Err(panicked)) => format!("a panic: {}", message(&*panicked)),
        // The stuck thread is abandoned, and ends with the process.
        Err(RecvTimeoutError::Timeout) => "the run does not end".to_owned(),
        Err(RecvTimeoutError::Disconnected) => "the run ended without a verdict".to_owned(),
    };
    Some(first.chars().take(SHOWN_CHARS).collect())
}

/// Returns whether a violation is evidence of a mutation. A lost connection is not: a run with
/// heavy faults loses one occasionally, and any mutation changes the course of a seed's run.
fn is_telling(what: &str) -> bool {
    !what.starts_with(Promise::SurvivorsKeepTheirClients.name())
}

/// Ranks violations so that the most specific one is shown. A lack of progress is the least
/// specific.
fn vagueness(what: &str) -> u8 {
    let names_promise = Promise::ALL
        .iter()
        .any(|promise| what.starts_with(promise.name()));
    let says_it_all = [
        "is one thing",
        "differ after",
        "does not start",
        "works under",
        "etcd's API",
    ];
    match says_it_all.iter().any(|it| what.contains(it)) {
        _ if names_promise => 1,
        true => 0,
        false => 2,
    }
}

fn message(panicked: &(dyn Any + Send)) -> &str {
    let text = panicked.downcast_ref::<&str>().copied();
    text.or_else(|| panicked.downcast_ref::<String>().map(String::as_str))
        .unwrap_or("without a word")
}
