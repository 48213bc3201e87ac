//! Turns repeated measurements into a table of medians and of ratios between adjacent runs.
//!
//! On a machine whose speed varies from minute to minute, the median of the ratios of adjacent runs
//! is more reliable than the ratio of two medians. The table shows that median and the range.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use crate::load::Outcome;
use crate::run::RunConfig;
use crate::servers::System;
use crate::workload::Op;

/// The servers that the clients are connected to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum At {
    /// Spread evenly over all servers.
    All,
    Leader,
    Follower,
}

/// One row of the benchmark matrix.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Cell {
    pub(crate) name: &'static str,
    pub(crate) run: RunConfig,
    pub(crate) at: At,
}

impl Cell {
    pub(crate) fn title(&self) -> String {
        format!("{}, {}", self.name, self.shape())
    }

    pub(crate) fn shape(&self) -> String {
        let (clients, outstanding) = (self.run.clients, self.run.outstanding);
        let load = match self.run.op {
            Op::Lock => format!("{clients} contenders"),
            Op::Tell => format!("{clients} watchers"),
            Op::Visit => format!("{clients} clients"),
            _ => format!("{clients} x {outstanding}"),
        };
        match self.at {
            At::All => load,
            At::Leader => format!("{load}, at the leader"),
            At::Follower => format!("{load}, at a follower"),
        }
    }
}

type Value = fn(&Outcome) -> f64;
const RATE: Value = Outcome::ops_per_second;
const P50_MS: Value = |outcome| outcome.latency_us(0.5) / 1e3;
const P99_MS: Value = |outcome| outcome.latency_us(0.99) / 1e3;

/// The runs of one cell, in chronological order. The n-th runs of all systems were measured back to
/// back.
pub(crate) type Samples = BTreeMap<System, Vec<Outcome>>;

/// Formats the results of `systems` as a table with one row per cell.
pub(crate) fn compared(cells: &[(Cell, Samples)], systems: &[System]) -> String {
    let (mut heading, mut rows) = (Vec::new(), Vec::new());
    for (cell, samples) in cells {
        let row;
        (heading, row) = columns(cell, samples, systems).into_iter().unzip();
        rows.push(row);
    }
    markdown(&heading.join(" | "), &rows)
}

/// Returns a row as pairs of column name and text.
fn columns(cell: &Cell, samples: &Samples, systems: &[System]) -> Vec<(String, String)> {
    let of = |system, value, decimals| show(median_of(samples, system, value), decimals);
    let of_all = |value| {
        let shown = systems.iter().map(|system| of(*system, value, 1));
        shown.collect::<Vec<_>>().join(", ")
    };
    let names: Vec<String> = systems.iter().map(System::to_string).collect();
    let others = || systems.iter().filter(|system| **system != System::Quorate);
    let mut columns = vec![
        ("operation".to_owned(), cell.name.to_owned()),
        ("clients x outstanding".to_owned(), cell.shape()),
    ];
    let mut add = |name: String, text: String| columns.push((name, text));
    for system in systems {
        add(format!("{system} ops/s"), of(*system, RATE, 0));
    }
    for other in others() {
        let ratio = match ratio(samples, *other, RATE) {
            Some((median, min, max)) => format!("**{median:.2}** ({min:.2} to {max:.2})"),
            None => "-".to_owned(),
        };
        add(format!("Quorate / {other} (range)"), ratio);
    }
    for system in systems {
        let [p50, p99] = [P50_MS, P99_MS].map(|value| of(*system, value, 2));
        add(format!("p50, p99 ms {system}"), format!("{p50}, {p99}"));
    }
    let servers = of_all(|outcome| outcome.server_us_per_op().unwrap_or(f64::NAN));
    add(format!("server CPU us/op {}", names.join(", ")), servers);
    let generator = of_all(Outcome::own_us_per_op);
    add("generator CPU us/op".to_owned(), generator);
    columns
}

/// Formats a Markdown table in which all columns except the first are right-aligned. The names in
/// `heading` are separated by ` | `.
pub(crate) fn markdown(heading: &str, rows: &[Vec<String>]) -> String {
    let alignments = "|---:".repeat(heading.matches(" | ").count());
    let mut table = format!("| {heading} |\n|---{alignments}|\n");
    for row in rows {
        let _ = writeln!(table, "| {} |", row.join(" | "));
    }
    table
}

/// Returns the median, minimum and maximum ratio of Quorate to another system in adjacent runs.
fn ratio(samples: &Samples, to: System, value: Value) -> Option<(f64, f64, f64)> {
    let (own, others) = (samples.get(&System::Quorate)?, samples.get(&to)?);
    let pairs = own.iter().zip(others);
    let ratios = pairs.map(|(own, other)| value(own) / value(other));
    let mut ratios: Vec<f64> = ratios.collect();
    let median = median(&mut ratios)?;
    Some((median, *ratios.first()?, *ratios.last()?))
}

fn median_of(samples: &Samples, system: System, value: Value) -> Option<f64> {
    median(&mut samples.get(&system)?.iter().map(value).collect::<Vec<_>>())
}

/// Sorts the values and returns the median: for an even count, the mean of the middle two.
pub(crate) fn median(values: &mut [f64]) -> Option<f64> {
    values.sort_by(f64::total_cmp);
    let upper = *values.get(values.len() / 2)?;
    let lower = *values.get((values.len() - 1) / 2)?;
    Some(f64::midpoint(upper, lower))
}

/// Returns the nearest-rank percentile of sorted values, or 0 if there are none.
pub(crate) fn percentile<T: Copy + Default>(sorted: &[T], percent: usize) -> T {
    let rank = (sorted.len() * percent).div_ceil(100).max(1);
    sorted.get(rank - 1).copied().unwrap_or_default()
}

/// Formats an error for a table cell.
pub(crate) fn failure(error: &anyhow::Error) -> String {
    let why = format!("{error:#}").replace(['\n', '|'], " ");
    format!("failed: {}", why.chars().take(100).collect::<String>())
}

pub(crate) fn show(value: Option<f64>, decimals: usize) -> String {
    match value {
        Some(value) if !value.is_nan() => format!("{value:.decimals$}"),
        _ => "-".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, Instant};

    use super::*;
    use crate::compare::cells;
    use crate::load::{Stop, Tally};

    /// Returns a one-second run with `ops` operations that each took `ms` milliseconds.
    fn sample(ops: u64, ms: u64) -> Outcome {
        let mut tally = Tally::new(Duration::ZERO, Stop::Count(ops));
        let begun = Instant::now();
        for _ in 0..ops {
            tally.begin(begun);
            tally.record(begun, begun + Duration::from_millis(ms));
        }
        let mut outcome = tally.outcome;
        outcome.elapsed = Duration::from_secs(1);
        outcome
    }

    #[test]
    fn the_median_is_the_middle_or_the_mean_of_the_middle_two() {
        assert_eq!(median(&mut [3.0, 1.0, 2.0]), Some(2.0));
        assert_eq!(median(&mut [4.0, 1.0, 2.0, 3.0]), Some(2.5));
        assert_eq!(median(&mut []), None);
    }

    #[test]
    fn percentiles_are_values_that_were_measured() {
        let sorted: Vec<u32> = (1..=200).collect();
        let percentiles = [50, 99, 100].map(|percent| percentile(&sorted, percent));
        assert_eq!(percentiles, [100, 198, 200]);
        assert_eq!(percentile(&[7], 50), 7);
    }

    #[test]
    fn ratios_compare_adjacent_runs() {
        // The machine was half as fast in the second repetition. The ratio of medians (250 / 100)
        // would be wrong; the median ratio of adjacent runs is 2.
        let samples = |rates: [u64; 3]| rates.map(|rate| sample(rate, 1)).into();
        let samples = Samples::from([
            (System::Quorate, samples([400, 200, 250])),
            (System::Zookeeper, samples([200, 100, 100])),
        ]);
        let ratio = ratio(&samples, System::Zookeeper, RATE);
        assert_eq!(ratio, Some((2.0, 2.0, 2.5)));
    }

    #[test]
    fn a_server_that_was_not_measured_leaves_its_columns_empty() {
        let samples = Samples::from([(System::Zookeeper, vec![sample(1_000, 2)])]);
        let measured = [(cells(1)[0].clone(), samples)];
        let table = compared(&measured, &[System::Zookeeper, System::Quorate]);
        let expected = "| create, 1 KiB | 1 x 1 | 1000 | - | - | 2.00, 2.00 | -, - | -, - |";
        let row = table.lines().nth(2).unwrap();
        assert!(row.starts_with(expected), "{row}");
        assert_eq!(table.lines().count(), 3);
    }
}
