//! What differs between two znodes, as people and programs want to see it.

use std::fmt::Write;

use super::super::words;
use super::side::Item;
use super::unified;
use crate::online::verb::*;
use crate::shared::lines::readable;

/// See the module.
pub(super) enum Change {
    Added(Item),
    Removed(Item),
    Changed(Item, Item),
}

/// For programs.
#[derive(Debug, Serialize)]
pub(super) struct Entry {
    change: &'static str,
    path: String,
    /// Any of data, acl and kind.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    fields: Vec<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    diff: Option<String>,
}

columns!(Entry: |it| "CHANGE" => it.change, "PATH" => it.path, "FIELDS" => it.fields.join(" "));

impl Change {
    pub(super) fn between(old: Option<Item>, new: Option<Item>) -> Option<Self> {
        match (old, new) {
            (None, None) => None,
            (None, Some(new)) => Some(Self::Added(new)),
            (Some(old), None) => Some(Self::Removed(old)),
            (Some(old), Some(new)) => {
                let differs = !fields(&old, &new).is_empty();
                differs.then_some(Self::Changed(old, new))
            }
        }
    }

    fn word(&self) -> (&'static str, &str) {
        match self {
            Self::Added(item) => ("added", &item.path),
            Self::Removed(item) => ("removed", &item.path),
            Self::Changed(item, _) => ("changed", &item.path),
        }
    }

    pub(super) fn entry(&self, names_only: bool) -> Entry {
        let (change, path) = self.word();
        let (fields, diff) = match self {
            Self::Changed(old, new) if !names_only => (
                fields(old, new),
                Some(details(old, new)).filter(|diff| !diff.is_empty()),
            ),
            _ => (Vec::new(), None),
        };
        Entry {
            change,
            path: path.to_owned(),
            fields,
            diff,
        }
    }

    /// Lines, with the end of the last.
    pub(super) fn text(&self, names_only: bool, output: &Output) -> String {
        let (change, path) = self.word();
        let path = match output.is_terminal {
            true => escaped(path).into_owned(),
            false => path.to_owned(),
        };
        let mut text = format!("{change} {path}\n");
        if let Self::Changed(old, new) = self
            && !names_only
        {
            let details = details(old, new);
            let details = match output.is_terminal {
                true => data_text(details.as_bytes()),
                false => details,
            };
            for line in details.split_inclusive('\n') {
                text.push_str(&colored(line, output.color));
            }
        }
        text
    }
}

fn colored(line: &str, color: bool) -> String {
    let code = match line.chars().next() {
        Some('-') => "31",
        Some('+') => "32",
        Some('@') => "36",
        _ => return line.to_owned(),
    };
    match color {
        true => format!("\x1b[{code}m{}\x1b[0m\n", line.trim_end_matches('\n')),
        false => line.to_owned(),
    }
}

fn fields(old: &Item, new: &Item) -> Vec<&'static str> {
    let is_known = !old.denied && !new.denied;
    let differences = [
        ("data", is_known && old.data != new.data),
        ("acl", is_known && !is_same_acl(&old.acl, &new.acl)),
        ("kind", !old.kind.fits(new.kind)),
    ];
    let differ = differences.into_iter().filter(|(_, differs)| *differs);
    differ.map(|(name, _)| name).collect()
}

/// Servers hide the proof in `digest:user:proof:perms` from whoever may not change the ACL.
fn is_same_acl(old: &[String], new: &[String]) -> bool {
    let is_hidden = |entry: &str| {
        let mut parts = entry.rsplit(':');
        entry.starts_with("digest:") && parts.nth(1) == Some("x")
    };
    let without_proof = |entry: &str| {
        let mut parts: Vec<String> = entry.split(':').map(str::to_owned).collect();
        if parts.len() == 4 {
            parts.remove(2);
        }
        parts
    };
    let fits = |(old, new): (&String, &String)| {
        old == new || (is_hidden(old) || is_hidden(new)) && without_proof(old) == without_proof(new)
    };
    old.len() == new.len() && old.iter().zip(new).all(fits)
}

/// How they differ, in the form of `diff -u`.
fn details(old: &Item, new: &Item) -> String {
    let mut text = String::new();
    for field in fields(old, new) {
        match field {
            "data" => text.push_str(&data_details(old, new)),
            "acl" => lists(&mut text, "acl", &old.acl, &new.acl),
            _ => lists(&mut text, "kind", &[old.kind.text()], &[new.kind.text()]),
        }
    }
    text
}

fn lists(text: &mut String, name: &str, old: &[String], new: &[String]) {
    for (sign, entries, others) in [('-', old, new), ('+', new, old)] {
        for entry in entries.iter().filter(|entry| !others.contains(entry)) {
            let _ = writeln!(text, "{sign}{name}: {entry}");
        }
    }
}

fn data_details(old: &Item, new: &Item) -> String {
    let (Some(before), Some(after)) = (readable(&old.data), readable(&new.data)) else {
        let sizes = [&old.data, &new.data].map(|data| words::size(data.len() as u64));
        return format!(
            "-data: {}\n+data: {} (binary data differs)\n",
            sizes[0], sizes[1]
        );
    };
    let hunks = unified::hunks(before, after);
    format!("--- {}\n+++ {}\n{hunks}", old.path, new.path)
}
