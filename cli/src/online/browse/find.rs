//! `quorate find`

use std::time::Duration;

use quorate_server::system::clock::{Clock as _, SystemClock};
use regex::Regex;

use super::arguments::{Below, path_of};
use super::denied::Denied;
use super::entry::Entry;
use super::lines::Lines;
use super::pattern;
use super::walk::{Walk, Znode};
use super::words;
use crate::online::cluster::hexadecimal;
use crate::online::verb::*;

/// Find znodes by name, type, size or age
#[derive(clap::Args)]
#[command(after_help = "Examples:\n  \
    quorate find /app --name '*.json'\n  \
    quorate find /jobs --older 30d --empty -0 | xargs -0 -r -n1 quorate rm\n  \
    quorate find / --children-more 10000 --long\n\n\
    Prints the path of each znode that meets all conditions.\n\n\
    Exit codes:\n  \
    0  at least one match\n  \
    1  no matches\n  \
    9  some znodes could not be read\n\
    Other failures use the common exit codes.")]
pub(crate) struct Find {
    #[command(flatten)]
    below: Below,
    /// Terminate each path with NUL instead of a newline, for xargs -0
    #[arg(long, short = '0')]
    null: bool,
    /// Print a table with type, size and modification time
    #[arg(long, short)]
    long: bool,
    #[command(flatten)]
    wanted: Wanted,
}

#[derive(clap::Args)]
#[command(next_help_heading = "Conditions")]
#[group(skip)]
struct Wanted {
    /// Name matches this glob: * is any text, ? any character, [a-z] a character class
    #[arg(long, value_name = "GLOB")]
    name: Option<String>,
    /// Path contains a match for this regular expression
    #[arg(long, value_name = "REGEX")]
    path: Option<String>,
    /// Znode type: ephemeral or persistent
    #[arg(long, value_name = "TYPE", value_parser = ["persistent", "ephemeral", "container", "ttl"], hide_possible_values = true)]
    r#type: Option<String>,
    /// Ephemeral znode owned by this session, such as 0x1000a2b3c4d0001
    #[arg(long, value_name = "SESSION", value_parser = parse_session)]
    owner: Option<i64>,
    /// Data is larger than SIZE, such as 512, 10k or 1M
    #[arg(long, value_name = "SIZE", value_parser = words::parse_size)]
    larger: Option<u64>,
    /// Data is smaller than SIZE
    #[arg(long, value_name = "SIZE", value_parser = words::parse_size)]
    smaller: Option<u64>,
    /// Data was last modified more than TIME ago, such as 30d or 12h
    #[arg(long, value_name = "TIME", value_parser = crate::online::parse_time)]
    older: Option<Duration>,
    /// Data was modified within the last TIME
    #[arg(long, value_name = "TIME", value_parser = crate::online::parse_time)]
    newer: Option<Duration>,
    /// Znode has no data and no children
    #[arg(long)]
    empty: bool,
    /// Znode has more than N children
    #[arg(long, value_name = "N")]
    children_more: Option<u64>,
}

pub(crate) async fn run(cli: &Cli, given: &Find) -> Result<Exit, Failure> {
    let top = path_of(&given.below.path)?;
    let conditions = Conditions::new(&given.wanted)?;
    let is_listed = !given.null
        && match cli.output.format {
            Format::Table | Format::Raw => given.long,
            _ => true,
        };
    let client = cli.client().await?;
    let mut walk = Walk::new(client, &top).depth(given.below.depth);
    let (mut lines, mut denied, mut entries) = (Lines::new(), Denied::default(), Vec::new());
    let mut has_found = false;
    while let Some(znode) = asked(client, walk.next()).await? {
        if znode.denied {
            denied.add(&znode.path);
        }
        if conditions.are_met(&znode) {
            has_found = true;
            if is_listed {
                entries.push(Entry::of(&znode, None));
            } else if given.null {
                lines.add(format!("{}\0", znode.path));
            } else if cli.output.is_terminal {
                lines.add(format!("{}\n", escaped(&znode.path)));
            } else {
                lines.add(format!("{}\n", znode.path));
            }
        }
        lines.go_on()?;
    }
    match is_listed {
        true => cli.output.rows(&entries)?,
        false => lines.print()?,
    }
    Ok(denied.tell(match has_found {
        true => Exit::Graceful,
        false => Exit::Other,
    }))
}

/// The same, ready to be compared.
struct Conditions<'a> {
    wanted: &'a Wanted,
    name: Option<Regex>,
    path: Option<Regex>,
    is_ephemeral: Option<bool>,
    /// Milliseconds since 1970, as servers have them.
    before: Option<i64>,
    since: Option<i64>,
}

impl<'a> Conditions<'a> {
    fn new(wanted: &'a Wanted) -> Result<Self, Failure> {
        let is_ephemeral = match wanted.r#type.as_deref() {
            None => None,
            Some("ephemeral") => Some(true),
            Some("persistent") => Some(false),
            Some(kind) => {
                bail!(Usage: "--type {kind}: servers do not report this type to clients: use 'quorate export --format \
                    jsonl' to read it from the data files")
            }
        };
        let path = wanted.path.as_deref();
        Ok(Self {
            wanted,
            name: wanted.name.as_deref().map(pattern::glob).transpose()?,
            path: path
                .map(|text| pattern::regex("--path", text))
                .transpose()?,
            is_ephemeral,
            before: wanted.older.map(ms_ago),
            since: wanted.newer.map(ms_ago),
        })
    }

    fn are_met(&self, znode: &Znode) -> bool {
        let fits =
            |pattern: &Option<Regex>, text| pattern.as_ref().is_none_or(|p| p.is_match(text));
        fits(&self.name, znode.name())
            && fits(&self.path, &znode.path)
            && self.are_met_by_stat(znode)
    }

    /// Of a znode that may not be read nobody knows it.
    fn are_met_by_stat(&self, znode: &Znode) -> bool {
        let (wanted, stat, bytes) = (self.wanted, &znode.stat, znode.data_bytes());
        let meets = |is_met: Option<bool>| is_met.is_none_or(|is_met| is_met && !znode.denied);
        meets(self.is_ephemeral.map(|is| is == znode.is_ephemeral()))
            && meets(wanted.owner.map(|owner| owner == stat.ephemeral_owner))
            && meets(wanted.larger.map(|limit| bytes > limit))
            && meets(wanted.smaller.map(|limit| bytes < limit))
            && meets(self.before.map(|before| stat.mtime < before))
            && meets(self.since.map(|since| stat.mtime >= since))
            && meets(wanted.empty.then_some(bytes == 0 && stat.num_children == 0))
            && meets(wanted.children_more.map(|limit| znode.children() > limit))
    }
}

fn ms_ago(span: Duration) -> i64 {
    // Longer ago than 1970 is before every znode.
    let span_ms = i64::try_from(span.as_millis()).unwrap_or(i64::MAX);
    SystemClock::new().wall_ms().saturating_sub(span_ms).max(0)
}

fn parse_session(text: &str) -> Result<i64, String> {
    let number = match text.strip_prefix("0x") {
        Some(digits) => hexadecimal(digits),
        None => text.parse().ok(),
    };
    let number = number.filter(|number| *number != 0);
    number.ok_or_else(|| "expected a session ID, such as 0x1000a2b3c4d0001".to_owned())
}
