//! `quorate tree`

use super::arguments::{Below, path_of};
use super::contents::{Content, Contents};
use super::denied::Denied;
use super::entry::Entry;
use super::lines::Lines;
use super::walk::{Walk, Znode};
use super::words;
use crate::online::verb::*;
use crate::shared::lines::readable;

/// Of each znode, unless all are wanted.
const CHILDREN_MAX: usize = 100;
/// Letters of the data.
const DATA_SHOWN: usize = 60;

/// Print a subtree as a tree diagram
#[derive(clap::Args)]
#[command(after_help = "Examples:\n  \
    quorate tree /app --depth 2\n  \
    quorate tree /app/config --data\n\n\
    -o json and -o csv print a flat list of znodes instead.")]
pub(crate) struct Tree {
    #[command(flatten)]
    below: Below,
    /// Also show the first line of each znode's data
    #[arg(long, short)]
    data: bool,
    #[arg(long, short, help = format!("Show all children instead of the first {CHILDREN_MAX} per znode"))]
    all: bool,
}

pub(crate) async fn run(cli: &Cli, given: &Tree) -> Result<Exit, Failure> {
    let top = path_of(&given.below.path)?;
    let depth = given.below.depth;
    let children_max = if given.all { usize::MAX } else { CHILDREN_MAX };
    let client = cli.client().await?;
    let walk = Walk::new(client, &top)
        .depth(depth)
        .children_max(children_max);
    let mut znodes = match given.data {
        true => Znodes::WithData(Contents::new(client, walk)),
        false => Znodes::Plain(walk),
    };
    match cli.output.format {
        Format::Table | Format::Raw => draw(cli, client, &top, depth, &mut znodes).await,
        _ => {
            let mut entries = Vec::new();
            let mut denied = Denied::default();
            while let Some((znode, data)) = znodes.next(client).await? {
                if znode.denied {
                    denied.add(&znode.path);
                }
                entries.push(Entry::of(&znode, data.as_deref()));
            }
            cli.output.rows(&entries)?;
            Ok(denied.tell(Exit::Graceful))
        }
    }
}

enum Znodes {
    Plain(Walk),
    WithData(Contents),
}

impl Znodes {
    async fn next(
        &mut self,
        client: &Client,
    ) -> Result<Option<(Znode, Option<quorate_client::Bytes>)>, Failure> {
        Ok(match self {
            Self::Plain(walk) => asked(client, walk.next()).await?.map(|znode| (znode, None)),
            Self::WithData(contents) => {
                let content = asked(client, contents.next()).await?;
                content.map(|Content { znode, data, .. }| (znode, Some(data)))
            }
        })
    }
}

async fn draw(
    cli: &Cli,
    client: &Client,
    top: &str,
    depth_max: Option<usize>,
    znodes: &mut Znodes,
) -> Result<Exit, Failure> {
    let (mut lines, mut drawing, mut denied) =
        (Lines::new(), Drawing::default(), Denied::default());
    let (mut count, mut bytes, mut is_whole) = (0, 0, true);
    while let Some((znode, data)) = znodes.next(client).await? {
        count += 1;
        bytes += znode.data_bytes();
        if znode.denied {
            denied.add(&znode.path);
        }
        let mut text = described(&znode, data.as_deref(), cli.output.color);
        if depth_max == Some(znode.depth) && znode.children() > 0 {
            is_whole = false;
            text.push_str(&format!(" ({} below)", words::count(znode.children())));
        }
        is_whole &= znode.left_out == 0;
        drawing.add(&znode, &text, &mut lines);
        lines.go_on()?;
    }
    drawing.leave(0, &mut lines);
    let total = match is_whole {
        true => None,
        false => client.count_descendants(top).await.ok(),
    };
    let summary = match total.and_then(|below| u64::try_from(below).ok()) {
        Some(below) if below + 1 > count => {
            format!("{} of {}", words::count(count), words::znodes(below + 1))
        }
        _ => format!("{}, {} of data", words::znodes(count), words::size(bytes)),
    };
    lines.add(format!("\n{summary}\n"));
    lines.print()?;
    Ok(denied.tell(Exit::Graceful))
}

/// Its name and what is to be known of it.
fn described(znode: &Znode, data: Option<&[u8]>, color: bool) -> String {
    let name = match znode.depth {
        0 => escaped(&znode.path),
        _ => escaped(znode.name()),
    };
    let mut text = match color && znode.children() > 0 {
        true => format!("\x1b[1m{name}\x1b[0m"),
        false => name.into_owned(),
    };
    if znode.denied {
        text.push_str(" (not permitted)");
    }
    if znode.is_ephemeral() {
        text.push_str(" (ephemeral)");
    }
    match data {
        Some(data) if !data.is_empty() => {
            text.push_str(" = ");
            text.push_str(&first_line(data));
        }
        _ => {}
    }
    text
}

fn first_line(data: &[u8]) -> String {
    let Some(text) = readable(data) else {
        return format!("({} of binary data)", words::size(data.len() as u64));
    };
    let line = text.trim_start().lines().next().unwrap_or_default();
    let mut shown: String = line.chars().take(DATA_SHOWN).collect();
    if shown.len() < text.trim().len() {
        shown.push_str(" ...");
    }
    escaped(&shown).into_owned()
}

/// The lines in front of the names.
#[derive(Default)]
struct Drawing {
    /// The last znode and those above it, from the top: whether each is its parent's last child, and how many
    /// children of it are left out.
    above: Vec<(bool, usize)>,
}

impl Drawing {
    fn add(&mut self, znode: &Znode, text: &str, lines: &mut Lines) {
        self.leave(znode.depth, lines);
        let before = self.before(znode.depth, znode.is_last);
        lines.add(format!("{before}{text}\n"));
        self.above.push((znode.is_last, znode.left_out));
    }

    /// Goes up until a znode at `depth` fits.
    fn leave(&mut self, depth: usize, lines: &mut Lines) {
        while self.above.len() > depth {
            if let Some(&(_, left_out @ 1..)) = self.above.last() {
                let before = self.before(self.above.len(), true);
                lines.add(format!(
                    "{before}... {} more\n",
                    words::count(left_out as u64)
                ));
            }
            self.above.pop();
        }
    }

    fn before(&self, depth: usize, is_last: bool) -> String {
        if depth == 0 {
            return String::new();
        }
        let mut before = String::new();
        for (is_last, _) in self.above.iter().take(depth).skip(1) {
            before.push_str(if *is_last { "    " } else { "│   " });
        }
        before.push_str(if is_last { "└── " } else { "├── " });
        before
    }
}
