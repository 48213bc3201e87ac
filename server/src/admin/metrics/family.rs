//! Metric families, and their `mntr` format.

use std::fmt::{self, Write as _};

use crate::admin::visitor::PathFilter;
use crate::system::summary::Summary;
use crate::system::times::Times;

/// A metric's name, help text and current samples.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Family {
    pub(crate) name: &'static str,
    pub(crate) help: &'static str,
    pub(crate) samples: Samples,
}

/// Except in [`Samples::ByKey`], the only label whose value may be a znode path or an etcd key.
pub(crate) const PATH_LABEL: &str = "directory";
/// This metric's single sample applies to the whole tree, and the path is only a hint.
pub(crate) const SEQUENCE_NUMBERS_LEFT: &str = "quorate_sequence_numbers_left";
/// This metric's labels name users, addresses and paths.
pub(crate) const LIMIT_EXCEEDED: &str = "quorate_limit_exceeded_total";

impl Family {
    /// Replaces the paths that a visitor may not read, and keeps their samples.
    pub(in crate::admin) fn hide_protected_paths(&mut self, filter: &mut PathFilter<'_>) {
        let labels: Vec<&mut Labels> = match &mut self.samples {
            Samples::Counters(all) | Samples::Gauges(all) => {
                all.iter_mut().map(|(labels, _)| labels).collect()
            }
            Samples::Histograms(all) => all.iter_mut().map(|(labels, _)| labels).collect(),
            Samples::ByKey(all) => {
                for (key, _) in all {
                    filter.hide_namespace(key);
                }
                return;
            }
            Samples::Counter(_) | Samples::Gauge(_) | Samples::Times(_) | Samples::Numbers(_) => {
                return;
            }
        };
        for labels in labels {
            match labels.as_mut_slice() {
                [("scope", kind), ("name", name), ..] => filter.hide_scope(kind, name),
                labels => {
                    for (_, path) in labels.iter_mut().filter(|(name, _)| *name == PATH_LABEL) {
                        filter.hide_lock(path);
                    }
                }
            }
        }
    }

    /// Removes the samples that describe a path.
    pub(crate) fn hide_paths(&mut self) {
        let has_no_path = |labels: &Labels| labels.iter().all(|(name, _)| *name != PATH_LABEL);
        match &mut self.samples {
            Samples::Gauges(all) if self.name == SEQUENCE_NUMBERS_LEFT => {
                let labels = all.iter_mut().flat_map(|(labels, _)| labels);
                labels.for_each(|(_, value)| value.clear());
            }
            Samples::Counters(all) if self.name == LIMIT_EXCEEDED => all.clear(),
            Samples::Counters(all) | Samples::Gauges(all) => {
                all.retain(|(labels, _)| has_no_path(labels));
            }
            Samples::ByKey(all) => all.clear(),
            Samples::Histograms(all) => all.retain(|(labels, _)| has_no_path(labels)),
            Samples::Counter(_) | Samples::Gauge(_) | Samples::Times(_) | Samples::Numbers(_) => {}
        }
    }
}

/// The values of a metric, by its kind.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Samples {
    /// Increases monotonically until the server restarts.
    Counter(u64),
    Gauge(Number),
    /// A ZooKeeper-style summary of durations, reported in milliseconds.
    Times(Box<Times>),
    /// A ZooKeeper-style summary of values other than durations.
    Numbers(Summary),
    /// One summary per key. `mntr` puts the key in the name, and Prometheus in the label `key`.
    ByKey(Vec<(String, Summary)>),
    /// Labelled counters. `mntr` has no labels, so it omits this variant and the following ones.
    Counters(Vec<(Labels, Number)>),
    Gauges(Vec<(Labels, Number)>),
    /// Durations in seconds.
    Histograms(Vec<(Labels, Histogram)>),
}

/// Label names and values.
pub(crate) type Labels = Vec<(&'static str, String)>;

/// A distribution of values over buckets.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Histogram {
    /// Each bucket's upper bound and count. The counts are not cumulative.
    pub(crate) buckets: Vec<(f64, u64)>,
    /// The number of values above the last bound.
    pub(crate) beyond: u64,
    pub(crate) sum: f64,
}

/// A metric value, formatted as Java formats it.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Number {
    Whole(i64),
    Real(f64),
}

impl From<u64> for Number {
    fn from(number: u64) -> Self {
        Self::Whole(i64::try_from(number).unwrap_or(i64::MAX))
    }
}

impl From<usize> for Number {
    fn from(number: usize) -> Self {
        Self::from(number as u64)
    }
}

impl fmt::Display for Number {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Whole(number) => number.fmt(f),
            Self::Real(number) => {
                // Up to four decimals and at least one, as Java prints a rounded double.
                let text = format!("{number:.4}");
                let trimmed = text.trim_end_matches('0');
                f.write_str(trimmed)?;
                if trimmed.ends_with('.') {
                    f.write_char('0')?;
                }
                Ok(())
            }
        }
    }
}

/// Returns a metric's `mntr` lines as names, without the `zk_` prefix, and values.
pub(crate) fn lines_of_mntr(family: &Family) -> Vec<(String, Number)> {
    let name = family.name;
    match &family.samples {
        Samples::Counter(number) => vec![(name.to_owned(), (*number).into())],
        Samples::Gauge(number) => vec![(name.to_owned(), *number)],
        Samples::Numbers(summary) => lines_of_summary(name, summary, 1),
        Samples::ByKey(all) => {
            // Exporters turn these names into Prometheus names, and some fail on other characters.
            let is_plain = |key: &str| {
                key.bytes()
                    .all(|byte| byte.is_ascii_alphanumeric() || b"_-.".contains(&byte))
            };
            let plain = all.iter().filter(|(key, _)| is_plain(key));
            let lines = plain
                .flat_map(|(key, summary)| lines_of_summary(&format!("{key}_{name}"), summary, 1));
            lines.collect()
        }
        Samples::Times(times) => {
            let mut lines = lines_of_summary(name, &times.summary, 1000);
            for (prefix, share) in [("p50", 0.5), ("p95", 0.95), ("p99", 0.99), ("p999", 0.999)] {
                let quantile_us = times.quantile_us(&times.buckets, share).unwrap_or(0.0);
                #[expect(clippy::cast_possible_truncation, reason = "a minute at most")]
                let quantile_ms = (quantile_us / 1000.0).round() as i64;
                lines.push((format!("{prefix}_{name}"), Number::Whole(quantile_ms)));
            }
            lines
        }
        Samples::Counters(_) | Samples::Gauges(_) | Samples::Histograms(_) => Vec::new(),
    }
}

fn lines_of_summary(name: &str, summary: &Summary, unit: u64) -> Vec<(String, Number)> {
    vec![
        (
            format!("avg_{name}"),
            Number::Real(summary.mean() / unit as f64),
        ),
        (format!("min_{name}"), (summary.min() / unit).into()),
        (format!("max_{name}"), (summary.max() / unit).into()),
        (format!("cnt_{name}"), summary.count.into()),
        (format!("sum_{name}"), (summary.sum / unit).into()),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn real_numbers_have_one_to_four_decimals() {
        for (number, expected) in [(0.0, "0.0"), (1.25, "1.25"), (2.0 / 3.0, "0.6667")] {
            assert_eq!(Number::Real(number).to_string(), expected);
        }
    }

    #[test]
    fn times_are_in_milliseconds_and_have_quantiles() {
        let mut times = Times::default();
        for ms in 1..=100 {
            times.record(ms * 1000);
        }
        let family = Family {
            name: "readlatency",
            help: "",
            samples: Samples::Times(Box::new(times)),
        };
        let lines: Vec<String> = lines_of_mntr(&family)
            .into_iter()
            .map(|(name, value)| format!("{name}={value}"))
            .collect();
        let expected = [
            "avg_readlatency=50.5",
            "min_readlatency=1",
            "max_readlatency=100",
            "cnt_readlatency=100",
            "sum_readlatency=5050",
            "p50_readlatency=50",
            "p95_readlatency=95",
            "p99_readlatency=99",
            "p999_readlatency=100",
        ];
        assert_eq!(lines, expected);
    }
}
