//! Generates the results table of `docs/trust.md` from recorded figures.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

use crate::figure::{Figure, Grouped};

/// A row of the results table, and the count that a full test campaign should reach.
#[derive(Clone, Copy, Debug)]
pub struct Aim {
    /// The name of the figure. A trailing `*` matches every figure with that prefix.
    pub name: &'static str,
    /// The label of the row; it names the unit that is counted.
    pub what: &'static str,
    /// The target count, or 0 if there is none. [`shortfalls`] reports it; the page does not.
    pub count: f64,
}

const fn at_least(name: &'static str, count: f64, what: &'static str) -> Aim {
    Aim { name, what, count }
}

/// The known figures, in the order of the page.
pub const AIMS: &[Aim] = &[
    at_least("sim-hours", 1_000.0, "Simulated cluster-hours under faults"),
    at_least(
        "sim-seeds",
        20_000.0,
        "Simulation runs, each with a different seed",
    ),
    at_least("sim-twice", 200.0, "Seeds run twice with identical traces"),
    at_least(
        "operators",
        10_000.0,
        "Simulation runs that combine faults with operator actions",
    ),
    at_least(
        "gray",
        0.0,
        "Simulation runs with slow disks and faulty links",
    ),
    at_least(
        "operations",
        10_000_000.0,
        "Operations checked for linearizability",
    ),
    at_least(
        "watch-deliveries",
        1_000_000.0,
        "Watch events checked against the log",
    ),
    at_least(
        "sessions",
        100_000.0,
        "Sessions checked for early or late expiry",
    ),
    at_least("digests", 0.0, "State digests compared between replicas"),
    at_least("grants", 0.0, "Lock grants checked"),
    at_least(
        "etcd-answers",
        0.0,
        "etcd responses checked against a reference model",
    ),
    at_least(
        "etcd-events",
        0.0,
        "etcd watch events checked against a reference model",
    ),
    at_least("canaries", 24.0, "Injected bugs (mutations) detected"),
    at_least("storage-canaries", 0.0, "Injected storage bugs detected"),
    at_least(
        "porcupine",
        102.0,
        "Porcupine test histories on which the checker gives the same verdict",
    ),
    at_least(
        "storage-crash-points",
        100_000.0,
        "Disk states after a simulated power loss",
    ),
    at_least(
        "storage-bit-flips",
        0.0,
        "Single-bit flips in a sample data directory",
    ),
    at_least(
        "fault-runs",
        100.0,
        "Fault-injection runs with real server processes",
    ),
    at_least("hostile-cases", 0.0, "Hostile client scenarios"),
    at_least("strain-idle", 10_000.0, "Idle sessions opened in one burst"),
    at_least(
        "strain-ephemerals-closed",
        100_000.0,
        "Ephemeral znodes deleted by closing one session",
    ),
    at_least(
        "strain-watches",
        1_000_000.0,
        "Watch events fired by one request",
    ),
    at_least(
        "strain-recursive-watches",
        0.0,
        "Recursive watch events fired by one request",
    ),
    at_least(
        "strain-overload",
        0.0,
        "Writes in flight on an overloaded server",
    ),
    at_least(
        "fuzz-client-*",
        100_000.0,
        "Minimum executions past the header per fuzz target, client port",
    ),
    at_least(
        "fuzz-*",
        100_000.0,
        "Minimum executions past the header per fuzz target, other inputs",
    ),
];

const INTRODUCTION: &str = "\
# Test evidence

This page reports how much testing stands behind the [guarantees](guarantees.md). Each row names the commits that it tested.
Where a row combines several runs, the command is that of the latest run, or of the fuzz target with the fewest executions.

`just trust` generates the table from [`figures.jsonl`](trust/figures.jsonl), which also has the date and details of each
result. The commands append to that file when given `--record FILE`.

| Check | Count | Violations | Seeds | Commit | Command |
| --- | ---: | ---: | --- | --- | --- |
";

/// Renders the page: a row for each recorded figure, followed by the text of `below`.
#[must_use]
pub fn page(figures: &[Figure], below: &str) -> String {
    let mut page = String::from(INTRODUCTION);
    let mut figures = current(figures);
    for aim in AIMS {
        let group = aim.take_from(&mut figures);
        if let Some(figure) = least(&group) {
            page.push_str(&row(&aim.label(group.len()), &figure));
        }
    }
    // A figure without a label still gets a row, so that its violations are never hidden.
    for figure in &figures {
        page.push_str(&row(&format!("{} ({})", figure.name, figure.unit), figure));
    }
    let _ = write!(page, "\n{}\n", below.trim());
    page
}

/// Renders a paragraph with the seeds that are marked `open` in the text of `tests/failed-seeds.txt`.
#[must_use]
pub fn open_seeds(failed_seeds: &str) -> String {
    let open: Vec<String> = failed_seeds
        .lines()
        .filter_map(|line| {
            let words: Vec<&str> = line.split('#').next()?.split_whitespace().collect();
            match words[..] {
                [command, seed, "open"] => Some(format!("`{command} {seed}`")),
                _ => None,
            }
        })
        .collect();
    let list = match open.is_empty() {
        true => "none".to_owned(),
        false => open.join(", "),
    };
    format!(
        "[Open seeds](../tests/failed-seeds.txt), which miss a time bound but recover with no session or lock lost: {list}.\n"
    )
}

/// Returns a message for each figure that is below its target count or has violations.
#[must_use]
pub fn shortfalls(figures: &[Figure]) -> Vec<String> {
    let mut figures = current(figures);
    let violated = figures.iter().filter(|figure| figure.violations > 0);
    let mut messages: Vec<String> = violated
        .map(|figure| format!("{}: {} violations", figure.name, figure.violations))
        .collect();
    for aim in AIMS {
        let count = least(&aim.take_from(&mut figures)).map_or(0.0, |figure| figure.count);
        if count < aim.count {
            let (count, target) = (Grouped(count), Grouped(aim.count));
            messages.push(format!("{}: {count} recorded, target {target}", aim.name));
        }
    }
    messages
}

/// Returns one combined figure per name, in the order in which the names were first recorded.
#[must_use]
pub fn current(figures: &[Figure]) -> Vec<Figure> {
    let mut names: Vec<&str> = Vec::new();
    for figure in figures {
        if !names.contains(&figure.name.as_str()) {
            names.push(&figure.name);
        }
    }
    let of = |name| figures.iter().filter(move |figure| figure.name == name);
    names.into_iter().filter_map(|name| sum(of(name))).collect()
}

/// Sums runs over seed ranges; for other figures, returns the newest run. Of runs with the same
/// seeds only the newest counts. A run whose seeds are covered by another contributes only its
/// violations.
fn sum<'f>(runs: impl Iterator<Item = &'f Figure> + Clone) -> Option<Figure> {
    let newest = runs.clone().last()?;
    if !newest.seeds.contains("..") {
        return Some(newest.clone());
    }
    let runs: BTreeMap<&str, &Figure> = runs.map(|run| (&*run.seeds, run)).collect();
    let is_in_another = |run: &Figure| {
        let others = runs.values().filter(|other| other.seeds != run.seeds);
        others
            .into_iter()
            .any(|other| covers(&other.seeds, &run.seeds))
    };
    let counted = runs.values().filter(|run| !is_in_another(run));
    let seeds: Vec<&str> = counted.clone().map(|run| &*run.seeds).collect();
    Some(Figure {
        count: counted.clone().map(|run| run.count).sum(),
        seconds: counted.clone().map(|run| run.seconds).sum(),
        date: list(counted.clone().map(|run| &*run.date)),
        commit: list(counted.map(|run| &*run.commit)),
        violations: runs.values().map(|run| run.violations).sum(),
        seeds: joined(&seeds),
        ..newest.clone()
    })
}

/// Returns the figure with the lowest count, carrying the violations and commits of all `figures`.
fn least(figures: &[Figure]) -> Option<Figure> {
    let mut least = figures
        .iter()
        .min_by(|a, b| a.count.total_cmp(&b.count))?
        .clone();
    if figures.len() > 1 {
        least.seeds.clear();
    }
    least.violations = figures.iter().map(|figure| figure.violations).sum();
    least.commit = list(figures.iter().map(|figure| &*figure.commit));
    Some(least)
}

/// Lists each date or commit once, so that a recent run does not hide the age of the others.
fn list<'f>(lists: impl Iterator<Item = &'f str>) -> String {
    let items: BTreeSet<&str> = lists.flat_map(|it| it.split(", ")).collect();
    Vec::from_iter(items).join(", ")
}

/// One row of the table.
fn row(label: &str, figure: &Figure) -> String {
    let cells = [
        label.to_owned(),
        Grouped(figure.count).to_string(),
        figure.violations.to_string(),
        figure.seeds.clone(),
        figure.commit.clone(),
        format!("`{}`", figure.command),
    ];
    let cells = cells.map(|cell| cell.replace('|', "\\|"));
    format!("| {} |\n", cells.join(" | "))
}

/// Parses ranges such as `1..20, 31..40` into their bounds.
fn bounds(ranges: &str) -> Option<Vec<(u64, u64)>> {
    let bounds = ranges.split(", ").map(|range| {
        let (first, last) = range.split_once("..")?;
        Some((first.parse().ok()?, last.parse().ok()?))
    });
    bounds.collect()
}

/// Returns true if every range in `others` lies within one of `ranges`.
fn covers(ranges: &str, others: &str) -> bool {
    let (Some(ranges), Some(others)) = (bounds(ranges), bounds(others)) else {
        return false;
    };
    let is_in = |(first, last)| {
        ranges
            .iter()
            .any(|range| range.0 <= first && last <= range.1)
    };
    others.into_iter().all(is_in)
}

/// Formats seed ranges, merging adjacent ones.
fn joined(ranges: &[&str]) -> String {
    let ranges = ranges.join(", ");
    let Some(mut bounds) = bounds(&ranges) else {
        return ranges;
    };
    bounds.sort_unstable();
    let runs = bounds.chunk_by(|before, next| before.1.saturating_add(1) == next.0);
    let words = runs.map(|run| format!("{}..{}", run[0].0, run[run.len() - 1].1));
    words.collect::<Vec<_>>().join(", ")
}

impl Aim {
    fn is_of(&self, name: &str) -> bool {
        match self.name.strip_suffix('*') {
            Some(beginning) => name.starts_with(beginning),
            None => name == self.name,
        }
    }

    /// Removes and returns the figures that belong to this row.
    fn take_from(&self, figures: &mut Vec<Figure>) -> Vec<Figure> {
        figures
            .extract_if(.., |figure| self.is_of(&figure.name))
            .collect()
    }

    /// Returns the label of the row, with the number of figures if it combines several.
    fn label(&self, figures: usize) -> String {
        match figures {
            0 | 1 => self.what.to_owned(),
            _ => format!("{} ({figures} targets)", self.what),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn figure(name: &str, count: f64, seeds: &str) -> Figure {
        Figure {
            name: name.to_owned(),
            count,
            seeds: seeds.to_owned(),
            unit: "things".to_owned(),
            ..Figure::default()
        }
    }

    fn line<'p>(page: &'p str, with: &str) -> &'p str {
        page.lines().find(|line| line.contains(with)).unwrap()
    }

    #[test]
    fn runs_of_different_seeds_add_up_and_reruns_replace_earlier_runs() {
        let figures = [
            figure("sim-hours", 400.0, "1..10"),
            figure("sim-hours", 500.0, "1..10"),
            figure("sim-hours", 600.0, "11..20"),
            figure("sim-hours", 100.0, "31..40"),
        ];
        let page = page(&figures, "");
        let line = line(&page, AIMS[0].what);
        assert!(line.contains("| 1,200 |"), "{line}");
        assert!(line.contains("| 1..20, 31..40 |"), "{line}");
    }

    #[test]
    fn rerun_seeds_add_violations_but_no_count() {
        let mut again = figure("sim-hours", 50.0, "3..4");
        again.violations = 1;
        let figures = [figure("sim-hours", 400.0, "1..10, 21..30"), again];
        let current = current(&figures);
        assert_eq!(current.len(), 1);
        assert_eq!((current[0].count, current[0].violations), (400.0, 1));
        assert_eq!(current[0].seeds, "1..10, 21..30");
        assert_eq!(super::current(&current), current);
    }

    #[test]
    fn a_row_names_the_commits_of_the_runs_that_it_counts() {
        let at = |mark: &str, name, seeds| Figure {
            date: mark.to_owned(),
            commit: mark.to_uppercase(),
            ..figure(name, 1.0, seeds)
        };
        let figures = [
            at("aaa", "sim-hours", "1..10"),
            at("bbb", "sim-hours", "11..20"),
            at("ccc", "sim-hours", "1..10"),
            at("ddd", "fuzz-log", ""),
            at("eee", "fuzz-command", ""),
        ];
        let page = page(&figures, "");
        assert!(line(&page, AIMS[0].what).contains("| BBB, CCC |"), "{page}");
        assert!(line(&page, "2 targets").contains("| DDD, EEE |"), "{page}");
        assert_eq!(current(&figures)[0].date, "bbb, ccc");
    }

    #[test]
    fn only_seeds_that_are_marked_open_are_listed() {
        let text = open_seeds("# 1 open\ngray 2\n\ngray 3 open\nfaults 4\nrun 5  open # slow\n");
        let listed: Vec<&str> = text.split('`').skip(1).step_by(2).collect();
        assert_eq!(listed, ["gray 3", "run 5"]);
    }

    #[test]
    fn shortfalls_name_missing_low_and_violated_figures() {
        let mut violated = figure("sim-seeds", 30_000.0, "1..30000");
        violated.violations = 1;
        let low = figure("strain-watches", 10_000.0, "");
        let enough = figure("fault-runs", 100.0, "");
        let messages = shortfalls(&[violated, low, enough]);
        let is_named = |name| messages.iter().any(|message| message.starts_with(name));
        assert!(is_named("sim-seeds:"), "{messages:?}");
        assert!(is_named("strain-watches:"), "{messages:?}");
        assert!(is_named("sim-hours:"), "{messages:?}");
        assert!(!is_named("fault-runs:"), "{messages:?}");
    }

    #[test]
    fn a_combined_row_has_the_lowest_count_and_all_violations() {
        let mut violated = figure("fuzz-log", 9.0, "");
        violated.violations = 2;
        let page = page(&[violated, figure("fuzz-command", 7.0, "")], "");
        assert!(line(&page, "(2 targets)").contains("| 7 | 2 |"), "{page}");
    }

    #[test]
    fn each_recorded_figure_has_one_row_and_the_text_below_is_kept() {
        let figures = [
            figure("fuzz-client-frames", 1.0, ""),
            figure("fuzz-log", 2.0, ""),
            figure("unheard-of", 3.0, ""),
        ];
        let page = page(&figures, "\n## Track record\n\nNone.\n");
        let rows = page.lines().filter(|line| line.starts_with('|')).skip(2);
        let counts: Vec<&str> = rows.filter_map(|row| row.split(" | ").nth(1)).collect();
        assert_eq!(counts, ["1", "2", "3"], "{page}");
        assert!(page.contains("unheard-of"), "{page}");
        assert!(page.ends_with("\n\n## Track record\n\nNone.\n"), "{page}");
    }
}
