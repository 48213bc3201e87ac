//! `quorate grep`

use regex::bytes::{Regex, RegexBuilder};

use super::arguments::{Below, path_of};
use super::contents::{Content, Contents};
use super::denied::Denied;
use super::lines::Lines;
use super::pattern;
use super::walk::Walk;
use super::words;
use crate::online::verb::*;
use crate::shared::lines::readable;

/// Search znode data for lines that match a pattern
#[derive(clap::Args)]
#[command(after_help = "Examples:\n  \
    quorate grep -i timeout /app/config\n  \
    quorate grep -lF 10.0.0.7 | xargs -n1 quorate get\n\n\
    Exit codes:\n  \
    0  at least one match\n  \
    1  no matches\n  \
    9  some znodes could not be read\n\
    Other failures use the common exit codes.")]
pub(crate) struct Grep {
    /// Regular expression to match against each line
    #[arg(id = "PATTERN")]
    pattern: String,
    #[command(flatten)]
    below: Below,
    /// Ignore case
    #[arg(long, short)]
    ignore_case: bool,
    /// Treat PATTERN as literal text
    #[arg(long, short = 'F')]
    fixed_strings: bool,
    /// Print the lines that do not match
    #[arg(long, short = 'v')]
    invert_match: bool,
    /// Print only the paths of matching znodes
    #[arg(long, short = 'l', conflicts_with = "count")]
    files_with_matches: bool,
    /// Print the number of matching lines per znode
    #[arg(long, short)]
    count: bool,
    /// Treat binary data as text
    #[arg(long, short = 'a')]
    text: bool,
}

/// A matching line, or a matching znode with `--count` or `--files-with-matches`.
#[derive(Debug, Serialize)]
struct Found {
    path: String,
    /// The line number, starting at 1.
    #[serde(skip_serializing_if = "Option::is_none")]
    line: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    count: Option<u64>,
    #[serde(flatten)]
    data: Option<DataValue>,
    #[serde(skip)]
    shown: String,
}

columns!(Found: |it|
    "PATH" => it.path, "LINE" => it.line.or(it.count).map_or(String::new(), |number| number.to_string()), "TEXT" => it.shown);

pub(crate) async fn run(cli: &Cli, given: &Grep) -> Result<Exit, Failure> {
    let top = path_of(&given.below.path)?;
    let search = Search::new(given)?;
    let client = cli.client().await?;
    let walk = Walk::new(client, &top).depth(given.below.depth);
    let mut contents = Contents::new(client, walk);
    let is_listed = !matches!(cli.output.format, Format::Table | Format::Raw);
    let (mut lines, mut denied, mut all) = (Lines::new(), Denied::default(), Vec::new());
    let mut has_found = false;
    while let Some(content) = asked(client, contents.next()).await? {
        if content.znode.denied {
            denied.add(&content.znode.path);
            continue;
        }
        let found = search.found(&content);
        has_found |= !found.is_empty();
        match is_listed {
            true => all.extend(search.listed(&content, &found)),
            false => search.print(&content, &found, cli.output.is_terminal, &mut lines),
        }
        lines.go_on()?;
    }
    match is_listed {
        true => cli.output.rows(&all)?,
        false => lines.print()?,
    }
    Ok(denied.tell(match has_found {
        true => Exit::Graceful,
        false => Exit::Other,
    }))
}

struct Search<'a> {
    given: &'a Grep,
    regex: Regex,
}

impl<'a> Search<'a> {
    fn new(given: &'a Grep) -> Result<Self, Failure> {
        let pattern = match given.fixed_strings {
            true => regex::escape(&given.pattern),
            false => given.pattern.clone(),
        };
        let regex = RegexBuilder::new(&pattern)
            .case_insensitive(given.ignore_case)
            .build()
            .map_err(|error| pattern::unusable("pattern", &given.pattern, &error))?;
        Ok(Self { given, regex })
    }

    /// Returns the selected lines with their line numbers.
    fn found<'b>(&self, content: &'b Content) -> Vec<(u64, &'b [u8])> {
        let data = &content.data[..];
        // A trailing newline does not start another line.
        let data = data.strip_suffix(b"\n").unwrap_or(data);
        if content.data.is_empty() {
            return Vec::new();
        }
        let lines = data.split(|byte| *byte == b'\n');
        let lines = lines.map(|line| line.strip_suffix(b"\r").unwrap_or(line));
        let found = (1..)
            .zip(lines)
            .filter(|(_, line)| self.regex.is_match(line) != self.given.invert_match);
        match self.given.files_with_matches {
            true => found.take(1).collect(),
            false => found.collect(),
        }
    }

    fn print(
        &self,
        content: &Content,
        found: &[(u64, &[u8])],
        is_terminal: bool,
        lines: &mut Lines,
    ) {
        if found.is_empty() {
            return;
        }
        let path = match is_terminal {
            true => escaped(&content.znode.path),
            false => (&*content.znode.path).into(),
        };
        if self.given.files_with_matches {
            lines.add(format!("{path}\n"));
        } else if self.given.count {
            lines.add(format!("{path}: {}\n", found.len()));
        } else if !self.given.text && readable(&content.data).is_none() {
            let bytes = words::size(content.data.len() as u64);
            lines.add(format!("{path}: binary data matches ({bytes})\n"));
        } else {
            for (_, line) in found {
                lines.add(format!("{path}: "));
                match is_terminal {
                    true => lines.add(data_text(line)),
                    false => lines.add(line),
                }
                lines.add("\n");
            }
        }
    }

    fn listed(&self, content: &Content, found: &[(u64, &[u8])]) -> Vec<Found> {
        let path = content.znode.path.to_string();
        let without_lines = |count| Found {
            path: path.clone(),
            line: None,
            count,
            data: None,
            shown: String::new(),
        };
        if found.is_empty() {
            Vec::new()
        } else if self.given.files_with_matches {
            vec![without_lines(None)]
        } else if self.given.count {
            vec![without_lines(Some(found.len() as u64))]
        } else {
            let lines = found.iter().map(|(number, line)| Found {
                line: Some(*number),
                data: Some(DataValue::new(Some(line))),
                shown: data_text(line),
                ..without_lines(None)
            });
            lines.collect()
        }
    }
}
