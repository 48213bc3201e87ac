//! `quorate-sim gray`: many runs with gray failures.

use std::process::ExitCode;

use quorate_sim::gray::{self, Plan};
use quorate_sim::sweep::Sweep;

pub(crate) fn run(arguments: &Sweep) -> ExitCode {
    let play = |seed| gray::run_plan(Plan::draw(seed));
    let swept = arguments.sweep("gray", play, |writes: &mut usize, verdict| {
        *writes += verdict.seen;
    });
    println!(
        "gray: {} seeds ({}), {:.1} hours, {} writes acknowledged; {} seeds with {} violations, {} open; {:.0} s",
        swept.seeds,
        swept.range,
        swept.simulated.as_secs_f64() / 3600.0,
        swept.sum,
        swept.failed,
        swept.violations,
        swept.open,
        swept.seconds,
    );
    #[expect(clippy::cast_precision_loss, reason = "counts are far below 2^52")]
    let figures = [("gray", swept.seeds as f64, "seeds")];
    arguments.finish(&swept, "gray", &figures, swept.sum > 0)
}
