//! A figure: what a proof command found, on one line for people and on one of JSON for the record.
//!
//! Not pure, unlike the rest: a figure names the day and the commit it is from.

use std::fmt;
use std::fs::OpenOptions;
use std::io::{self, Write as _};
use std::path::Path;
use std::process::Command;

use serde::{Deserialize, Serialize};

/// One result of one command.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Figure {
    pub name: String,
    /// As in 2026-01-31.
    pub date: String,
    pub commit: String,
    /// The command that gives it again.
    pub command: String,
    pub count: f64,
    pub unit: String,
    /// Which seeds, as in `1..20000`; empty if nothing was random.
    #[serde(default)]
    pub seeds: String,
    pub violations: u64,
    /// How long it took.
    #[serde(default)]
    pub seconds: f64,
    #[serde(default)]
    pub note: String,
    /// Where the next run with a time limit [continues](crate::Progress).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub units_done: Option<usize>,
}

impl Figure {
    /// A figure of today and of this commit.
    #[must_use]
    pub fn new(name: &str, count: f64, unit: &str) -> Self {
        Self {
            name: name.to_owned(),
            date: said("date", &["-u", "+%F"]).unwrap_or_default(),
            commit: commit(),
            command: std::env::args().collect::<Vec<_>>().join(" "),
            count,
            unit: unit.to_owned(),
            ..Self::default()
        }
    }

    /// Appends it to a file, one line of JSON.
    ///
    /// # Errors
    ///
    /// Those of the file.
    pub fn record(&self, file: &Path) -> io::Result<()> {
        let mut line = serde_json::to_vec(self)?;
        line.push(b'\n');
        let mut file = OpenOptions::new().create(true).append(true).open(file)?;
        file.write_all(&line)
    }

    /// The figures in a file's text; empty lines are passed over.
    ///
    /// # Errors
    ///
    /// The first line that is no figure, by number.
    pub fn parse(text: &str) -> Result<Vec<Self>, ParseError> {
        let lines = text.lines().enumerate();
        lines
            .filter(|(_, line)| !line.trim().is_empty())
            .map(|(index, line)| {
                serde_json::from_str(line).map_err(|source| ParseError {
                    line: index + 1,
                    source,
                })
            })
            .collect()
    }
}

/// A record that cannot be read.
#[derive(Debug, thiserror::Error)]
#[error("line {line} is no figure ({source}): correct it or take it out")]
pub struct ParseError {
    line: usize,
    source: serde_json::Error,
}

impl fmt::Display for Figure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {} {}", self.name, Grouped(self.count), self.unit)?;
        if !self.seeds.is_empty() {
            write!(f, ", seeds {}", self.seeds)?;
        }
        write!(f, ", violations {}", self.violations)?;
        if self.seconds > 0.0 {
            write!(f, ", {:.1} s", self.seconds)?;
        }
        if !self.note.is_empty() {
            write!(f, " ({})", self.note)?;
        }
        Ok(())
    }
}

/// A count with its thousands apart, and no more digits behind the point than it needs.
pub(crate) struct Grouped(pub(crate) f64);

impl fmt::Display for Grouped {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = match self.0.fract() == 0.0 {
            true => format!("{:.0}", self.0),
            false => format!("{:.1}", self.0),
        };
        let (whole, fraction) = text.split_at(text.find('.').unwrap_or(text.len()));
        for (index, digit) in whole.char_indices() {
            if index > 0 && (whole.len() - index).is_multiple_of(3) {
                f.write_str(",")?;
            }
            write!(f, "{digit}")?;
        }
        f.write_str(fraction)
    }
}

/// The commit that is checked out; a `+` behind it says that there is more than that.
#[must_use]
pub fn commit() -> String {
    let Some(commit) = said("git", &["rev-parse", "--short", "HEAD"]) else {
        return "unknown".to_owned();
    };
    let changed = said("git", &["status", "--porcelain", "--untracked-files=no"]);
    match changed.is_none_or(|changed| changed.is_empty()) {
        true => commit,
        false => format!("{commit}+"),
    }
}

/// What a program prints that succeeds.
fn said(program: &str, arguments: &[&str]) -> Option<String> {
    let output = Command::new(program).args(arguments).output().ok()?;
    let text = String::from_utf8(output.stdout).ok()?;
    output.status.success().then(|| text.trim().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_figure_is_one_line_and_reads_back_from_its_record() {
        let figure = Figure {
            name: "sim-hours".to_owned(),
            count: 1_234_567.25,
            unit: "cluster-hours".to_owned(),
            seeds: "1..20000".to_owned(),
            seconds: 12.34,
            ..Figure::default()
        };
        assert_eq!(
            figure.to_string(),
            "sim-hours: 1,234,567.2 cluster-hours, seeds 1..20000, violations 0, 12.3 s"
        );
        let folder = std::env::temp_dir().join(format!("quorate-figure-{}", std::process::id()));
        std::fs::create_dir_all(&folder).unwrap();
        let file = folder.join("figures.jsonl");
        figure.record(&file).unwrap();
        figure.record(&file).unwrap();
        let text = std::fs::read_to_string(&file).unwrap();
        std::fs::remove_dir_all(&folder).unwrap();
        assert_eq!(Figure::parse(&text).unwrap(), [figure.clone(), figure]);
    }

    #[test]
    fn a_line_that_is_no_figure_is_named() {
        let error = Figure::parse("\n{}\n").unwrap_err();
        assert!(error.to_string().contains("line 2"), "{error}");
    }
}
