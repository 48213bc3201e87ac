//! `quorate du`

use std::cmp::Reverse;

use super::arguments::path_of;
use super::denied::Denied;
use super::walk::{Walk, Znode};
use super::words;
use crate::online::verb::*;

const DEPTH_DEFAULT: usize = 1;
const TOP_DEFAULT: usize = 20;
/// What a znode takes in a snapshot beside its path and its data: their lengths, the ACL's number and the stat.
const BYTES_OF_EACH: u64 = 76;

/// Show the largest subtrees
#[derive(clap::Args)]
#[command(after_help = "Examples:\n  \
    quorate du\n  \
    quorate du /app --depth 3 --top 5\n\n\
    SIZE estimates the space a subtree takes in a snapshot and in memory: data, paths, and 76 bytes per znode. The \
    first row is the total for PATH.")]
pub(crate) struct Du {
    /// Znode whose subtrees to measure [default: /]
    #[arg(id = "PATH", default_value = "/", hide_default_value = true)]
    path: String,
    #[arg(long, value_name = "N", help = format!("Include subtrees up to N levels below PATH; nested subtrees overlap \
        [default: {DEPTH_DEFAULT}]"))]
    depth: Option<usize>,
    #[arg(long, short = 'n', value_name = "N", help = format!("Show the N largest subtrees [default: {TOP_DEFAULT}]"))]
    top: Option<usize>,
}

/// A subtree.
#[derive(Clone, Debug, Serialize)]
struct Subtree {
    path: String,
    /// In a snapshot.
    bytes: u64,
    data_bytes: u64,
    znodes: u64,
    #[serde(skip)]
    is_for_people: bool,
}

columns!(Subtree: |it|
    "SIZE" => it.number(it.bytes, words::size),
    "DATA" => it.number(it.data_bytes, words::size),
    "ZNODES" => it.number(it.znodes, words::count),
    "PATH" => it.path);

impl Subtree {
    fn number(&self, number: u64, for_people: fn(u64) -> String) -> String {
        match self.is_for_people {
            true => for_people(number),
            false => number.to_string(),
        }
    }
}

pub(crate) async fn run(cli: &Cli, given: &Du) -> Result<Exit, Failure> {
    let top = path_of(&given.path)?;
    let client = cli.client().await?;
    let mut walk = Walk::new(client, &top);
    let mut denied = Denied::default();
    let mut sums = Sums {
        depth_max: given.depth.unwrap_or(DEPTH_DEFAULT),
        largest: given.top.unwrap_or(TOP_DEFAULT).max(1),
        open: Vec::new(),
        done: Vec::new(),
        left_out: 0,
    };
    while let Some(znode) = asked(client, walk.next()).await? {
        if znode.denied {
            denied.add(&znode.path);
        }
        sums.add(&znode);
    }
    let (mut rows, left_out) = sums.end();
    for row in &mut rows {
        row.is_for_people = cli.output.format == Format::Table;
    }
    cli.output.rows(&rows)?;
    if left_out > 0 && cli.output.format == Format::Table {
        cli.output.done(
            &(),
            &format!(
                "... {} smaller subtrees: use --top to show more",
                words::count(left_out)
            ),
        )?;
    }
    Ok(denied.tell(Exit::Graceful))
}

/// Adds up subtrees as their znodes come, and keeps the largest.
struct Sums {
    depth_max: usize,
    largest: usize,
    /// From the top to the last znode, as far as they are shown.
    open: Vec<Subtree>,
    done: Vec<Subtree>,
    left_out: u64,
}

impl Sums {
    fn add(&mut self, znode: &Znode) {
        while self.open.len() > znode.depth {
            self.close();
        }
        let bytes = znode.path.len() as u64 + znode.data_bytes() + BYTES_OF_EACH;
        if znode.depth <= self.depth_max {
            self.open.push(Subtree {
                path: znode.path.to_string(),
                bytes,
                data_bytes: znode.data_bytes(),
                znodes: 1,
                is_for_people: false,
            });
        } else if let Some(last) = self.open.last_mut() {
            last.bytes += bytes;
            last.data_bytes += znode.data_bytes();
            last.znodes += 1;
        }
    }

    fn close(&mut self) {
        let Some(subtree) = self.open.pop() else {
            return;
        };
        if let Some(parent) = self.open.last_mut() {
            parent.bytes += subtree.bytes;
            parent.data_bytes += subtree.data_bytes;
            parent.znodes += subtree.znodes;
        }
        self.done.push(subtree);
        // Seldom, so that it costs next to nothing for each.
        if self.done.len() >= self.largest.saturating_mul(2).max(1024) {
            self.keep_largest();
        }
    }

    fn keep_largest(&mut self) {
        self.done
            .sort_by(|a, b| (Reverse(a.bytes), &a.path).cmp(&(Reverse(b.bytes), &b.path)));
        self.left_out += self.done.len().saturating_sub(self.largest) as u64;
        self.done.truncate(self.largest);
    }

    fn end(mut self) -> (Vec<Subtree>, u64) {
        while !self.open.is_empty() {
            self.close();
        }
        self.keep_largest();
        (self.done, self.left_out)
    }
}
