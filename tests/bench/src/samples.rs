//! Writes each measurement as a line of JSON, from which `tests/bench/report` computes the published figures.

use std::fs::OpenOptions;
use std::io::Write as _;
use std::path::PathBuf;

use anyhow::{Context as _, Result};
use clap::Args;
use serde_json::json;

use crate::load::Outcome;
use crate::servers::System;

#[derive(Args, Debug)]
pub(crate) struct SampleFile {
    /// Also append every measurement to this file, as a line of JSON
    #[arg(long, value_name = "FILE")]
    samples: Option<PathBuf>,
}

impl SampleFile {
    /// Appends one line per figure. A value that is not finite becomes `null`, which stands for a failed run.
    pub(crate) fn add(
        &self,
        system: System,
        workload: &str,
        figures: &[(&str, f64)],
    ) -> Result<()> {
        let Some(path) = &self.samples else {
            return Ok(());
        };
        let context = || format!("writing samples to {}", path.display());
        let file = OpenOptions::new().create(true).append(true).open(path);
        let mut file = file.with_context(context)?;
        for (unit, value) in figures {
            let (system, figure) = (system.to_string(), format!("{workload}: {unit}"));
            let line = json!({"system": system, "figure": figure, "value": value});
            writeln!(file, "{line}").with_context(context)?;
        }
        Ok(())
    }

    pub(crate) fn add_run(&self, system: System, workload: &str, run: &Outcome) -> Result<()> {
        let figures = [
            ("ops/s", run.ops_per_second()),
            ("p50 ms", run.latency_us(0.5) / 1e3),
            ("p99 ms", run.latency_us(0.99) / 1e3),
            ("CPU us/op", run.server_us_per_op().unwrap_or(f64::NAN)),
        ];
        self.add(system, workload, &figures)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn samples_accumulate_and_a_failed_run_is_null() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("samples.jsonl");
        let file = SampleFile {
            samples: Some(path.clone()),
        };
        for value in [1.5, f64::NAN] {
            file.add(System::Etcd, "put", &[("ms", value)]).unwrap();
        }
        let text = std::fs::read_to_string(path).unwrap();
        let lines = text.lines().map(|it| serde_json::from_str(it).unwrap());
        let expected = [json!(1.5), json!(null)]
            .map(|value| json!({"system": "etcd", "figure": "put: ms", "value": value}));
        assert_eq!(lines.collect::<Vec<serde_json::Value>>(), expected);
    }
}
