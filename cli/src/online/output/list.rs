//! Names or paths that are printed while more are read: one document in the end, however many they are.

use super::{Format, Output, yaml};
use crate::{Exit, Failure, OrFail as _, print};

/// See the module.
pub(crate) struct List<'a> {
    output: Output,
    heading: &'a str,
    has_begun: bool,
}

impl<'a> List<'a> {
    pub(super) fn new(output: Output, heading: &'a str) -> Self {
        Self {
            output,
            heading,
            has_begun: false,
        }
    }

    pub(crate) fn add(&mut self, lines: &[String]) -> Result<(), Failure> {
        if lines.is_empty() {
            return Ok(());
        }
        let has_begun = std::mem::replace(&mut self.has_begun, true);
        match self.output.format {
            Format::Json => {
                let array = serde_json::to_string_pretty(lines).or_fail(Exit::Other)?;
                let before = if has_begun { ',' } else { '[' };
                print::text(&format!("{before}{}", &array[1..array.len() - "\n]".len()]))
            }
            Format::Yaml => print::text(&yaml(&lines)?),
            Format::Csv => {
                let text = self.csv(lines);
                let heading = if has_begun { self.csv(&[]).len() } else { 0 };
                print::text(&text[heading..])
            }
            _ => print::out(|out| {
                for line in lines {
                    say!(out: "{}", self.output.plain(line));
                }
                Ok(())
            }),
        }
    }

    pub(crate) fn end(self) -> Result<(), Failure> {
        match (self.output.format, self.has_begun) {
            (Format::Json, true) => print::text("\n]\n"),
            (Format::Json | Format::Yaml, false) => self.output.value(&[""; 0]),
            (Format::Csv, false) => print::text(&self.csv(&[])),
            _ => Ok(()),
        }
    }

    fn csv(&self, lines: &[String]) -> String {
        self.output
            .csv(&[self.heading], lines.iter().map(|line| vec![line.clone()]))
    }
}
