//! `quorate txn`

use std::path::PathBuf;

use clap::Parser;
use quorate_client::operation::Created;
use quorate_client::{AclEntry, Done, Transaction};
use quorate_server::config::encoding;

use super::super::shell::words::words;
use super::super::suggest::hint;
use super::acl;
use super::create::Kind;
use super::data::{self, Data};
use crate::one_line_of;
use crate::online::verb::*;

const MISSING: &str = "txn: no operations: give them as quoted arguments, with --file, or one per line through a pipe";

/// Apply several operations atomically
#[derive(clap::Args)]
#[command(after_help = "Operations:\n  \
        create PATH [DATA] [--sequential] [--container] [--ttl TIME] [--acl ENTRY,..]\n  \
        set PATH DATA [--if-version N]\n  \
        delete PATH [--if-version N]\n  \
        check PATH [N]              require that PATH exists, and has version N if given\n\n\
        Quote values that contain spaces. DATA may be replaced by --file FILE. Lines that begin with # are ignored. \
        The command prints the paths of created znodes.\n\n\
        Examples:\n  \
        quorate txn 'check /app/epoch 7' 'set /app/leader me' 'delete /app/old'\n  \
        quorate txn < changes.txt")]
pub(crate) struct Txn {
    /// One quoted argument per operation [default: one per line from standard input]
    #[arg(id = "OPERATION")]
    operations: Vec<String>,
    /// Read the operations from this file, one per line
    #[arg(long, value_name = "FILE", conflicts_with = "OPERATION")]
    file: Option<PathBuf>,
}

/// A line.
#[derive(clap::Parser)]
#[command(
    no_binary_name = true,
    disable_help_subcommand = true,
    disable_help_flag = true
)]
enum Operation {
    Create {
        #[arg(id = "PATH")]
        path: String,
        #[command(flatten)]
        data: Data,
        #[command(flatten)]
        kind: Kind,
    },
    Set {
        #[arg(id = "PATH")]
        path: String,
        #[command(flatten)]
        data: Data,
        #[arg(long, value_name = "N", allow_negative_numbers = true)]
        if_version: Option<i32>,
    },
    #[command(visible_alias = "rm")]
    Delete {
        #[arg(id = "PATH")]
        path: String,
        #[arg(long, value_name = "N", allow_negative_numbers = true)]
        if_version: Option<i32>,
    },
    Check {
        #[arg(id = "PATH")]
        path: String,
        #[arg(value_name = "if-version", allow_negative_numbers = true)]
        if_version: Option<i32>,
    },
}

#[derive(Serialize)]
struct Value {
    operation: &'static str,
    path: String,
    #[serde(flatten)]
    stat: Option<StatValue>,
}

pub(crate) async fn run(cli: &Cli, given: &Txn) -> Result<(), Failure> {
    let lines = lines(cli, given)?;
    // Parse every operation before opening a session.
    let mut parsed = Vec::with_capacity(lines.len());
    for (place, line) in &lines {
        let operation = parse(cli, line);
        parsed.push(operation.map_err(|failure| at(place, line, &failure))?);
    }
    if parsed.is_empty() {
        return Err(Failure::new(Exit::Usage, MISSING));
    }
    let client = cli.client().await?;
    let transaction = parsed
        .iter()
        .fold(client.transaction(), |all, operation| operation.add_to(all));
    let committed = match transaction.await {
        Ok(committed) => committed,
        Err(error) => return Err(refusal(client, &lines, error).await),
    };
    let made = committed.results().iter().zip(&parsed);
    match cli.output.format {
        Format::Json | Format::Yaml => {
            let values: Vec<_> = made
                .map(|(done, operation)| value(done, operation))
                .collect();
            cli.output.value(&values)?;
        }
        _ => {
            let paths = made.filter_map(|(done, _)| match done {
                Done::Created(Created { path, .. }) => Some(path.clone()),
                _ => None,
            });
            cli.output.lines("path", &paths.collect::<Vec<_>>())?;
        }
    }
    Ok(())
}

/// Unlike a configuration file, valid UTF-8 may contain NUL and U+FFFD here, as part of a znode's data.
fn decode(bytes: &[u8]) -> Result<String, encoding::EncodingError> {
    if let Ok(text) = str::from_utf8(bytes) {
        return Ok(text.trim_start_matches('\u{feff}').to_owned());
    }
    let text = encoding::decode(bytes)?;
    (1..)
        .zip(text.lines())
        .filter(|(_, line)| !line.trim_start().starts_with('#'))
        .try_for_each(|(number, line)| encoding::check(line, number))?;
    Ok(text)
}

/// Returns the operations, each with its position for error messages. Skips blank lines and comments.
fn lines(cli: &Cli, given: &Txn) -> Result<Vec<(String, String)>, Failure> {
    let (what, lines): (_, Vec<String>) = if given.operations.is_empty() {
        let file = Data {
            data: None,
            file: given.file.clone(),
        };
        let bytes = data::given_or_piped(cli, &file, MISSING)?;
        let text = decode(&bytes).map_err(|error| failure!(Usage: "txn: {error}"))?;
        ("line", text.lines().map(str::to_owned).collect())
    } else {
        ("operation", given.operations.clone())
    };
    let lines = lines.into_iter().enumerate();
    let lines =
        lines.map(|(index, line)| (format!("{what} {}", index + 1), line.trim().to_owned()));
    Ok(lines
        .filter(|(_, line)| !line.is_empty() && !line.starts_with('#'))
        .collect())
}

/// An operation, with its data and ACL as they are sent.
struct Change {
    operation: Operation,
    data: Vec<u8>,
    acl: Vec<AclEntry>,
}

fn parse(cli: &Cli, line: &str) -> Result<Change, Failure> {
    let words = words(line).or_fail(Exit::Usage)?;
    let operation = Operation::try_parse_from(words)
        .map_err(|error| Failure::new(Exit::Usage, one_line_of(&error)))?;
    let given = match &operation {
        Operation::Create { data, .. } | Operation::Set { data, .. } => {
            if data::is_standard_input(data) {
                bail!(Usage: "an operation cannot read standard input: use --file");
            }
            data::given(cli, data)?
        }
        _ => None,
    };
    if matches!(operation, Operation::Set { .. }) && given.is_none() {
        bail!(Usage: "no data: use '' for empty data");
    }
    let acl = match &operation {
        Operation::Create { kind, .. } => acl::entries(&kind.acl)?,
        _ => Vec::new(),
    };
    Ok(Change {
        operation,
        data: given.unwrap_or_default(),
        acl,
    })
}

impl Change {
    /// Returns the operation's name and path.
    fn target(&self) -> (&'static str, &str) {
        match &self.operation {
            Operation::Create { path, .. } => ("create", path),
            Operation::Set { path, .. } => ("set", path),
            Operation::Delete { path, .. } => ("delete", path),
            Operation::Check { path, .. } => ("check", path),
        }
    }

    fn add_to(&self, all: Transaction) -> Transaction {
        let (all, version) = match &self.operation {
            Operation::Create { path, kind, .. } => {
                return self.add_create(all.create(path, &self.data), kind);
            }
            Operation::Set {
                path, if_version, ..
            } => (all.set(path, &self.data), if_version),
            Operation::Delete { path, if_version } => (all.delete(path), if_version),
            Operation::Check { path, if_version } => (all.check(path), if_version),
        };
        match version {
            Some(version) => all.if_version(*version),
            None => all,
        }
    }

    /// Applies the options to the create that was added last.
    fn add_create(&self, mut all: Transaction, kind: &Kind) -> Transaction {
        if kind.sequential {
            all = all.sequential();
        }
        if kind.container {
            all = all.container();
        }
        if let Some(ttl) = kind.ttl {
            all = all.ttl(ttl);
        }
        match self.acl.is_empty() {
            true => all,
            false => all.acl(self.acl.clone()),
        }
    }
}

fn value(done: &Done, change: &Change) -> Value {
    let (operation, path) = change.target();
    let (path, stat) = match done {
        Done::Created(created) => (created.path.as_str(), Some(created.stat)),
        Done::Set(stat) => (path, Some(*stat)),
        _ => (path, None),
    };
    // Servers before 3.8.4 do not return the stat of a znode created in a transaction.
    let stat = stat.filter(|stat| stat.czxid.0 != 0);
    Value {
        operation,
        path: path.to_owned(),
        stat: stat.as_ref().map(StatValue::from),
    }
}

fn at(place: &str, line: &str, why: &Failure) -> Failure {
    failure!((why.exit): "txn: {place}, {}: {}: nothing was changed", escaped(line), why.message)
}

/// Builds a failure that names the operation that aborted the transaction.
async fn refusal(client: &Client, lines: &[(String, String)], error: Error) -> Failure {
    let failed = error.target().index().and_then(|index| lines.get(index));
    let (Some((place, line)), Some(reason)) = (failed, error.reason()) else {
        return error.into();
    };
    let mut why = match reason {
        Reason::NoNode if error.target().operation() == "create" => {
            "its parent does not exist: create that first".to_owned()
        }
        reason => reason.to_string(),
    };
    if let Some(hint) = hint(client, &error).await {
        why = format!("{why}: {hint}");
    }
    at(place, line, &Failure::new(Failure::from(error).exit, why))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn data_may_contain_any_character_but_no_invalid_utf_8() {
        let line = "set /a x\0\u{fffd}\n";
        let marked = format!("\u{feff}{line}");
        assert_eq!(decode(marked.as_bytes()).unwrap(), line);
        assert_eq!(decode(b"# \xe9\nset /a \xe9\n").unwrap_err().line, 2);
    }
}
