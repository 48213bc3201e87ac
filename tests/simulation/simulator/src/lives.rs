//! `quorate-sim operators`: simulates ensemble lifetimes in which operators act during faults. Runs
//! a sweep of many seeds, or replays one seed in detail.

use std::collections::BTreeMap;
use std::process::ExitCode;

use quorate_sim::etcd::Counts;
use quorate_sim::operators::{self, Act, Beginning, Kin, Met, Moment, Plan, Seen};
use quorate_sim::sweep::{Sweep, exit_code};
use quorate_sim::verdict::Verdict;

/// A sweep of at least this many seeds must cover every kind of act.
const SEEDS_FOR_ALL: u64 = 500;

/// Which lives. `RUST_LOG=quorate_server=info` shows what the servers say.
#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    #[command(flatten)]
    sweep: Sweep,
    /// Live this one again, and print what was done.
    #[arg(long, conflicts_with_all = ["seeds", "fresh"])]
    seed: Option<u64>,
    /// Only acts of this kind, as in `RollingRestart`; several, if it is given several times.
    #[arg(long = "act", value_parser = |text: &str| parse(text, &Act::ALL))]
    acts: Vec<Act>,
    /// Only ensembles that begin like this, as in `Three` or `FromZooKeeper`.
    #[arg(long, value_parser = |text: &str| parse(text, &Beginning::ALL))]
    beginning: Option<Beginning>,
    /// Another ensemble at the members' addresses in every life: `Unrelated`, `Restored` or `Recovered`.
    #[arg(long, value_parser = |text: &str| parse(text, &Kin::ALL))]
    neighbours: Option<Kin>,
    /// Short lives that concentrate on the founding: an entry point, and one act.
    #[arg(long)]
    founding: bool,
}

/// Returns the element of `all` whose `Debug` name is `text`.
fn parse<T: Copy + std::fmt::Debug>(text: &str, all: &[T]) -> Result<T, String> {
    let found = all.iter().find(|it| format!("{it:?}") == text);
    found.copied().ok_or_else(|| format!("there are {all:?}"))
}

impl Arguments {
    fn live(&self, seed: u64) -> Verdict<Seen> {
        let mut plan = Plan::draw(seed);
        if self.founding {
            plan.focus_on_founding();
        }
        if let Some(beginning) = self.beginning {
            plan.begin_with(beginning);
        }
        if !self.acts.is_empty() {
            plan.kinds.clone_from(&self.acts);
        }
        plan.neighbours = self.neighbours.or(plan.neighbours);
        operators::run_plan(plan)
    }
}

/// Totals over all runs of a sweep.
#[derive(Default)]
struct Sum {
    beginnings: BTreeMap<Beginning, u64>,
    acts: BTreeMap<Act, u64>,
    fired: BTreeMap<Moment, u64>,
    strangers: Met,
    acknowledged: u64,
    applied: u64,
    etcd: Counts,
}

pub(crate) fn run(arguments: &Arguments) -> ExitCode {
    if let Some(seed) = arguments.seed {
        return tell(&arguments.live(seed));
    }
    let live = |seed| arguments.live(seed);
    let swept = arguments
        .sweep
        .sweep("operators", live, |sum: &mut Sum, verdict| {
            *sum.beginnings.entry(verdict.seen.beginning).or_default() += 1;
            for (act, count) in &verdict.seen.acts {
                *sum.acts.entry(*act).or_default() += count;
            }
            for (moment, count) in &verdict.seen.fired {
                *sum.fired.entry(*moment).or_default() += count;
            }
            sum.strangers.answers += verdict.seen.strangers.answers;
            sum.strangers.calls += verdict.seen.strangers.calls;
            sum.acknowledged += verdict.seen.acknowledged;
            sum.applied += verdict.seen.applied;
            sum.etcd += verdict.seen.etcd;
        });
    let sum = &swept.sum;
    let acts = sum
        .acts
        .iter()
        .map(|(act, count)| format!("{act:?} {count}"));
    println!(
        "operators: {} lives ({}), {:.1} hours, {} acts ({}), {} writes acknowledged, {} entries \
         applied; {} lives with {} violations; {:.0} s",
        swept.seeds,
        swept.range,
        swept.simulated.as_secs_f64() / 3600.0,
        sum.acts.values().sum::<u64>(),
        acts.collect::<Vec<_>>().join(", "),
        sum.acknowledged,
        sum.applied,
        swept.failed,
        swept.violations,
        swept.seconds,
    );
    println!("beginnings: {:?}", sum.beginnings);
    println!("faults on protocol events: {:?}", sum.fired);
    println!("strangers at members' addresses: {:?}", sum.strangers);
    println!("{}", sum.etcd);
    let is_long = swept.seeds >= SEEDS_FOR_ALL;
    let is_drawn =
        arguments.acts.is_empty() && arguments.beginning.is_none() && !arguments.founding;
    let mut missing = Act::ALL.to_vec();
    missing.retain(|act| is_long && is_drawn && !sum.acts.contains_key(act));
    if !missing.is_empty() {
        println!("too little to prove anything: nobody did {missing:?}");
    }
    let mut unreached = Moment::ALL.to_vec();
    unreached.retain(|moment| is_long && is_drawn && !sum.fired.contains_key(moment));
    if !unreached.is_empty() {
        println!("too little to prove anything: no fault fired at {unreached:?}");
    }
    let mut untried = Beginning::ALL.to_vec();
    untried.retain(|beginning| is_long && is_drawn && !sum.beginnings.contains_key(beginning));
    if !untried.is_empty() {
        println!("too little to prove anything: no life began with {untried:?}");
    }
    #[expect(clippy::cast_precision_loss, reason = "counts of what was done")]
    let figures = [("operators", swept.seeds as f64, "lives")];
    let sweep = &arguments.sweep;
    let is_enough = missing.is_empty() && unreached.is_empty() && untried.is_empty();
    sweep.finish(&swept, "operators", &figures, is_enough)
}

/// Prints one run, act by act.
fn tell(verdict: &Verdict<Seen>) -> ExitCode {
    for line in &verdict.seen.story {
        println!("{line}");
    }
    for what in &verdict.violations {
        println!("violation: {what}");
    }
    println!(
        "seed {}: trace {:016x}, {} writes acknowledged, {} entries applied, {:.0} s simulated in {:.2} s, \
         {} violations",
        verdict.seed,
        verdict.hash,
        verdict.seen.acknowledged,
        verdict.seen.applied,
        verdict.simulated.as_secs_f64(),
        verdict.took.as_secs_f64(),
        verdict.violations.len()
    );
    exit_code(verdict.violations.is_empty())
}
