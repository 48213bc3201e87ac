//! The flags and variables of `quorate serve`, as the table in `keys` declares them.

use super::keys::{Key, TABLES};

/// A flag of `quorate serve` and its environment variable. For the `quorate` binary only: not a stable API.
#[derive(Clone, Copy)]
#[non_exhaustive]
pub struct Flag {
    /// The `zoo.cfg` key that the flag sets.
    pub key: &'static str,
    /// The name, without the leading dashes.
    pub long: &'static str,
    pub variable: &'static str,
    /// The placeholder for the value in the help. Empty for a switch, which takes no value.
    pub value_name: &'static str,
    /// The section of the help.
    pub heading: &'static str,
    /// Whether the flag can be repeated, with a list of server lines in each value.
    pub is_server_list: bool,
    /// For a secret, the variable that holds the value itself. The flag and `variable` then name a file.
    pub secret_variable: Option<&'static str>,
}

impl Flag {
    /// Returns every flag with its help text, in the order of the manual.
    pub fn all() -> impl Iterator<Item = (Self, String)> {
        flagged().map(|(row, flag)| (flag, help(row, &flag)))
    }
}

fn flagged() -> impl Iterator<Item = (&'static Key, Flag)> {
    let rows = TABLES.iter().copied().flatten();
    rows.filter_map(|row| Some((row, row.flag?)))
}

/// The manual's description and default, as plain text.
fn help(row: &Key, flag: &Flag) -> String {
    let mut text = row.meaning.trim_end_matches('.').to_owned();
    if let Some(variable) = flag.secret_variable {
        text += &format!(". Alternatively, set {variable} to the value itself");
    }
    if !row.default.is_empty() && !flag.value_name.is_empty() {
        text += &format!(" [default: {}]", row.default_text());
    }
    // Every second part is a code span. One that names a key with a flag shows that flag instead.
    let text = without_links(&text);
    let parts = text.split('`').enumerate().map(|(index, part)| {
        let named = flagged().find(|(_, other)| index % 2 == 1 && other.key == part);
        named.map_or_else(|| part.to_owned(), |(_, it)| format!("`--{}`", it.long))
    });
    parts.collect()
}

/// Replaces each Markdown link with its text.
fn without_links(markdown: &str) -> String {
    let mut parts = markdown.split("](");
    let mut text = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        if let Some(start) = text.rfind('[') {
            text.remove(start);
        }
        text += part.split_once(')').map_or(part, |(_, rest)| rest);
    }
    text
}
