//! Writes command results to standard output in the requested format.
//!
//! People get tables, and programs get structured values. Znode contents cannot move the cursor or set a colour: see
//! [`escaped`].

mod list;
mod reader;
mod table;
mod value;

use std::borrow::Cow;
use std::io::{self, IsTerminal};

use serde::Serialize;
use serde_json::Value;

use self::list::List;
pub(crate) use self::reader::reader_gone;
pub(crate) use self::table::{Row, cell, columns};
pub(crate) use self::value::{DataValue, StatValue, time_text};
use super::contexts::unless_empty;
use crate::print;
use crate::{Exit, Failure, OrFail as _};
pub(crate) use quorate_console::text::{data_text, escaped};

/// Writes a message to standard error.
pub(crate) fn say(text: &str) {
    say!(err: "quorate: {}", escaped(text));
}

/// What each line of a shell may say, too.
#[derive(clap::Args)]
#[command(next_help_heading = "Output")]
#[group(skip)]
pub(super) struct Wanted {
    /// Output format; raw omits headings and leaves bytes unescaped [default: table]
    #[arg(long, short, value_name = "FORMAT", env = unless_empty("QUORATE_OUTPUT"), hide_env_values = true)]
    pub(super) output: Option<Format>,
    /// Do not prompt before irreversible operations
    #[arg(long, short)]
    pub(super) yes: bool,
}

#[derive(clap::Args)]
#[command(next_help_heading = "Output")]
#[group(skip)]
pub(super) struct Colored {
    /// When to use colour; auto uses it on a terminal unless NO_COLOR is set
    #[arg(long, value_name = "WHEN", value_parser = ["auto", "always", "never"], default_value = "auto")]
    pub(super) color: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Format {
    Table,
    Json,
    Yaml,
    Csv,
    Raw,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Output {
    pub(crate) format: Format,
    /// Whether to use colours and other terminal styling.
    pub(crate) color: bool,
    pub(crate) is_terminal: bool,
    /// Whether to end znode data with a newline, because the output of other commands follows it.
    pub(super) ends_lines: bool,
}

impl Output {
    pub(super) fn new(wanted: &Wanted, colored: &Colored) -> Self {
        let is_terminal = io::stdout().is_terminal();
        Self {
            format: wanted.output.unwrap_or(Format::Table),
            color: match colored.color.as_str() {
                "always" => true,
                "never" => false,
                _ => {
                    is_terminal && std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty())
                }
            },
            is_terminal,
            ends_lines: false,
        }
    }

    /// Prints a list as a table, CSV, a JSON or YAML value, or tab-separated lines.
    pub(crate) fn rows<T: Row>(&self, rows: &[T]) -> Result<(), Failure> {
        match self.format {
            Format::Table => print::text(&table::render(rows, self.color)),
            Format::Raw => print::out(|out| {
                for row in rows {
                    say!(out: "{}", row.cells().join("\t"));
                }
                Ok(())
            }),
            Format::Csv => print::text(&self.csv(T::COLUMNS, rows.iter().map(Row::cells))),
            Format::Json | Format::Yaml => self.value(&rows),
        }
    }

    /// Renders CSV, whose cells are [escaped on a terminal](Output::plain).
    fn csv(&self, columns: &[&str], rows: impl Iterator<Item = Vec<String>>) -> String {
        let plain = |cell: String| self.plain(&cell).into_owned();
        let rows = rows.map(|row| row.into_iter().map(plain).collect());
        table::csv_lines(columns, rows)
    }

    /// Renders the table that [`Output::rows`] prints in table format. The result is empty if there are no rows.
    pub(crate) fn table<T: Row>(&self, rows: &[T]) -> String {
        table::render(rows, self.color)
    }

    /// Prints names or paths, one per line: verbatim for programs, and escaped for people.
    pub(crate) fn lines(&self, heading: &str, lines: &[String]) -> Result<(), Failure> {
        let mut list = self.list(heading);
        list.add(lines)?;
        list.end()
    }

    /// Like `lines`, but accepts the lines in batches.
    pub(crate) fn list<'a>(&self, heading: &'a str) -> List<'a> {
        List::new(*self, heading)
    }

    /// Escapes `text` on a terminal, unless the format is raw. Scripts get it verbatim.
    pub(crate) fn plain<'a>(&self, text: &'a str) -> Cow<'a, str> {
        match self.is_terminal && self.format != Format::Raw {
            true => escaped(text),
            false => Cow::Borrowed(text),
        }
    }

    /// Prints a record, one line per property.
    pub(crate) fn record(&self, record: &impl Serialize) -> Result<(), Failure> {
        if let Format::Json | Format::Yaml = self.format {
            return self.value(record);
        }
        let mut properties = Vec::new();
        flatten(String::new(), to_value(record)?, &mut properties);
        match self.format {
            Format::Raw => print::out(|out| {
                for (name, value) in &properties {
                    say!(out: "{name}\t{value}");
                }
                Ok(())
            }),
            Format::Csv => {
                let rows = properties
                    .into_iter()
                    .map(|(name, value)| vec![name, value]);
                print::text(&self.csv(&["property", "value"], rows))
            }
            _ => {
                let width = properties.iter().map(|(name, _)| name.len()).max();
                let width = width.unwrap_or(0);
                print::out(|out| {
                    for (name, value) in &properties {
                        say!(out: "{name:width$}  {}", escaped(value));
                    }
                    Ok(())
                })
            }
        }
    }

    /// Prints and flushes one event of an unbounded stream. `text` is the human-readable form. Fails if the reader has
    /// closed the pipe, which ends the command.
    pub(crate) fn event(&self, event: &impl Serialize, text: &str) -> Result<(), Failure> {
        match self.format {
            Format::Json => {
                let line = to_value(event)?;
                print::on(|out| writeln!(out, "{line}"))
            }
            Format::Yaml => {
                let text = yaml(event)?;
                print::on(|out| write!(out, "---\n{text}"))
            }
            _ => print::on(|out| writeln!(out, "{text}")),
        }
    }

    /// Prints the result of an action, such as the path of a new znode: `value` in JSON and YAML, otherwise `text`.
    pub(crate) fn done(&self, value: &impl Serialize, text: &str) -> Result<(), Failure> {
        match self.format {
            Format::Json | Format::Yaml => self.value(value),
            _ => print::out(|out| writeln!(out, "{}", self.plain(text))),
        }
    }

    /// Prints a znode's data verbatim. On a terminal, unless the format is raw, it is escaped and ends with a newline.
    pub(crate) fn data(&self, data: &[u8]) -> Result<(), Failure> {
        match self.is_terminal && self.format != Format::Raw {
            true => print::out(|out| writeln!(out, "{}", data_text(data))),
            false => print::out(|out| {
                out.write_all(data)?;
                match self.ends_lines && self.format != Format::Raw && !data.ends_with(b"\n") {
                    true => writeln!(out),
                    false => Ok(()),
                }
            }),
        }
    }

    pub(crate) fn value(&self, value: &impl Serialize) -> Result<(), Failure> {
        let text = match self.format {
            Format::Yaml => yaml(value)?,
            // Serialized directly, to preserve the field order.
            _ => serde_json::to_string_pretty(value).or_fail(Exit::Other)? + "\n",
        };
        print::text(&text)
    }
}

fn to_value(value: &impl Serialize) -> Result<Value, Failure> {
    serde_json::to_value(value).or_fail(Exit::Other)
}

fn yaml(value: &impl Serialize) -> Result<String, Failure> {
    let text = serde_saphyr::to_string(value);
    text.or_fail(Exit::Other)
}

/// `{"a": {"b": 1}}` becomes `a.b`, `1`.
fn flatten(name: String, value: Value, into: &mut Vec<(String, String)>) {
    match value {
        Value::Object(fields) => {
            for (field, value) in fields {
                let name = match name.as_str() {
                    "" => field,
                    name => format!("{name}.{field}"),
                };
                flatten(name, value, into);
            }
        }
        Value::Array(values) => {
            let mut all = Vec::new();
            for value in values {
                flatten(String::new(), value, &mut all);
            }
            let all: Vec<_> = all.into_iter().map(|(_, value)| value).collect();
            into.push((name, all.join(", ")));
        }
        Value::Null => into.push((name, "-".to_owned())),
        Value::String(text) => into.push((name, text)),
        value => into.push((name, value.to_string())),
    }
}
