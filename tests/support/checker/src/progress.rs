//! Divides a fixed sequence of work among runs with a time limit.
//!
//! Each such run records the totals so far and how many units of work are done, and the next run continues there.

use std::path::Path;
use std::time::{Duration, Instant};
use std::{fs, io};

use crate::figure::Figure;

/// Where a run starts and when it stops. The default is a whole run without a time limit.
#[derive(Clone, Debug, Default)]
pub struct Progress {
    earlier: Figure,
    limit: Option<(Instant, Duration)>,
}

impl Progress {
    /// With a time limit, continues after the last limited run of `command` in `record`. Without one, starts from the beginning.
    ///
    /// # Errors
    ///
    /// The record exists but cannot be read or parsed.
    pub fn resume(command: &str, seconds: Option<u64>, record: Option<&Path>) -> io::Result<Self> {
        let limit = seconds.map(|seconds| (Instant::now(), Duration::from_secs(seconds)));
        let mut figures = Vec::new();
        if let Some(path) = record.filter(|path| limit.is_some() && path.exists()) {
            figures = fs::read_to_string(path)
                .and_then(|text| Figure::parse(&text).map_err(io::Error::other))
                .map_err(|error| {
                    io::Error::new(
                        error.kind(),
                        format!("cannot resume from {}: {error}", path.display()),
                    )
                })?;
        }
        let earlier = figures
            .into_iter()
            .rfind(|it| it.command == command && it.units_done.is_some());
        Ok(Self {
            earlier: earlier.unwrap_or_default(),
            limit,
        })
    }

    /// The number of units that earlier runs have done, which this run skips.
    #[must_use]
    pub fn units_done(&self) -> usize {
        self.earlier.units_done.unwrap_or(0)
    }

    /// Whether another unit may start.
    #[must_use]
    pub fn has_time(&self) -> bool {
        self.limit
            .is_none_or(|(begun, limit)| begun.elapsed() < limit)
    }

    /// Adds the earlier runs to the figure of this one, which has done `units` out of `all`.
    #[must_use]
    pub fn total(&self, figure: Figure, units: usize, all: usize) -> Figure {
        if self.limit.is_none() {
            return figure;
        }
        let done = self.units_done() + units;
        Figure {
            count: self.earlier.count + figure.count,
            violations: self.earlier.violations + figure.violations,
            seconds: self.earlier.seconds + figure.seconds,
            note: format!("{done} of {all} cases tried; last run: {}", figure.note),
            units_done: Some(done),
            ..figure
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limited_runs_of_one_command_add_up_and_an_unlimited_run_starts_over() {
        let file = std::env::temp_dir().join(format!("quorate-progress-{}", std::process::id()));
        fs::write(&file, "").unwrap();
        let run = |command: &str, seconds| {
            let progress = Progress::resume(command, seconds, Some(&file)).unwrap();
            let figure = Figure {
                command: command.to_owned(),
                count: 2.0,
                violations: 1,
                ..Figure::default()
            };
            let total = progress.total(figure, 3, 10);
            total.record(&file).unwrap();
            (progress.units_done(), total.count, total.violations)
        };
        assert_eq!(run("flips", Some(9)), (0, 2.0, 1));
        assert_eq!(run("mutations", Some(9)), (0, 2.0, 1));
        assert_eq!(run("flips", None), (0, 2.0, 1));
        assert_eq!(run("flips", Some(9)), (3, 4.0, 2));
        assert_eq!(run("flips", Some(9)), (6, 6.0, 3));
        fs::write(&file, "{").unwrap();
        assert!(Progress::resume("flips", Some(9), Some(&file)).is_err());
        fs::remove_file(&file).unwrap();
        assert!(
            !Progress::resume("flips", Some(0), Some(&file))
                .unwrap()
                .has_time()
        );
        assert!(
            Progress::resume("flips", Some(u64::MAX), None)
                .unwrap()
                .has_time()
        );
    }
}
