//! Recognises misspelt keys.
//!
//! ZooKeeper treats `datadir` as an unknown key. It can only mean `dataDir`, so Quorate applies it
//! with a warning. Keys that widen access to the data must be spelt correctly: ZooKeeper ignored
//! the misspelt line, so applying it would grant access that was denied before.

use std::sync::LazyLock;

use super::keys::{self, find};
use super::kind::Kind;

/// Every known key with its [`letters`].
static KNOWN: LazyLock<Vec<(&str, String)>> =
    LazyLock::new(|| keys::known().map(|key| (key, letters(key))).collect());

/// Prefixes of keys that end in the number of a server or group.
const MEMBERSHIP: [&str; 3] = ["server.", "group.", "weight."];

/// The correct key for a misspelt one.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum KeyCorrection {
    /// Certain, as only the case of letters or quotes around the key differ.
    Certain(String),
    /// Likely, but the line is not applied: see the module documentation.
    Likely(&'static str),
}

/// The key without ZooKeeper's prefix for system properties.
pub(super) fn plain(key: &str) -> &str {
    key.strip_prefix("zookeeper.").unwrap_or(key)
}

/// Whether the key is a `server.N`, `group.N` or `weight.N` key.
pub(super) fn is_membership(key: &str) -> bool {
    MEMBERSHIP.iter().any(|prefix| key.starts_with(prefix))
}

/// Whether the key, exactly as written, is known and not ignored.
pub(super) fn is_known(key: &str) -> bool {
    find(plain(key)).is_some_and(|row| !matches!(row.kind, Kind::Ignored))
}

/// Returns the correction for a misspelt key, or `None` if the key is correct or resembles no known
/// key.
pub(super) fn meant(written: &str) -> Option<KeyCorrection> {
    if is_known(written) {
        return None;
    }
    let bare = written.trim_matches(['"', '\'']);
    let key = match bare.split_at_checked("zookeeper.".len()) {
        Some((prefix, key)) if prefix.eq_ignore_ascii_case("zookeeper.") => key,
        _ => bare,
    };
    for family in MEMBERSHIP {
        if let Some((prefix, id)) = key.split_at_checked(family.len())
            && prefix.eq_ignore_ascii_case(family)
        {
            return Some(KeyCorrection::Certain(format!("{family}{id}")));
        }
    }
    if let Some(&(known, _)) = KNOWN.iter().find(|(it, _)| it.eq_ignore_ascii_case(key)) {
        return Some(match find(known).is_some_and(|row| row.grants) {
            true => KeyCorrection::Likely(known),
            false => KeyCorrection::Certain(known.to_owned()),
        });
    }
    near(key).next().map(KeyCorrection::Likely)
}

/// Returns the known keys that are at most one edit from `written`, with or without ZooKeeper's prefix. Letter case and
/// separators do not count.
pub(super) fn near(written: &str) -> impl Iterator<Item = &'static str> + use<> {
    let written = letters(written.trim_matches(['"', '\'']));
    let alike = KNOWN.iter().filter(move |(_, known)| {
        let prefix = written.strip_suffix(known.as_str());
        is_alike(written.strip_prefix("zookeeper").unwrap_or(&written), known)
            || prefix.is_some_and(|prefix| is_alike(prefix, "zookeeper"))
    });
    alike.map(|(known, _)| *known)
}

/// The server that a misspelt line seems to name: `sever.2`, `server2`.
pub(super) fn misspelt_server(key: &str) -> Option<u8> {
    let word = key.trim_end_matches(|c: char| c.is_ascii_digit());
    let id = key[word.len()..].parse().ok()?;
    is_alike(&letters(word), "server").then_some(id)
}

/// Whether the two differ by at most one mistake. Two swapped letters count as one.
fn is_alike(written: &str, known: &str) -> bool {
    // The edit distance takes quadratic time, so two necessary conditions come first. One mistake changes the length
    // by at most one character, and leaves at most two characters between the common prefix and the common suffix.
    let differing_bytes = || {
        let (written, known) = (written.bytes(), known.bytes());
        let length = known.len();
        let is_same = |(a, b): &(u8, u8)| a == b;
        let prefix = written.clone().zip(known.clone()).take_while(is_same);
        let suffix = written.rev().zip(known.rev()).take_while(is_same);
        length.saturating_sub(prefix.count() + suffix.count())
    };
    let character_bytes_max = || {
        if known.is_ascii() {
            1
        } else {
            char::MAX.len_utf8()
        }
    };
    written.len().abs_diff(known.len()) <= char::MAX.len_utf8()
        && differing_bytes() <= 2 * character_bytes_max()
        && strsim::osa_distance(written, known) <= 1
}

/// Whether `text` seems to set `key`, in any spelling.
pub(super) fn mentions(text: &str, key: &str) -> bool {
    let (text, key) = (flat(text), flat(key));
    text.match_indices(&key).any(|(at, _)| {
        let next = text[at + key.len()..].chars().next();
        next.is_some_and(|c| c.is_whitespace() || matches!(c, '=' | ':' | ';' | ',' | '"'))
    })
}

/// Lowercases a key and removes separators, so that `data_dir`, `data-dir` and `data.dir` equal
/// `dataDir`.
fn letters(key: &str) -> String {
    flat(key).replace('.', "")
}

fn flat(text: &str) -> String {
    text.to_lowercase().replace(['_', '-'], "")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn is_alike_agrees_with_the_edit_distance() {
        let mut words = vec![String::new()];
        for index in 0.. {
            let word = words[index].clone();
            if word.chars().count() == 4 {
                break;
            }
            words.extend(['a', 'b', '\u{10348}'].map(|letter| format!("{word}{letter}")));
        }
        for written in &words {
            for known in &words {
                let expected = strsim::osa_distance(written, known) <= 1;
                assert_eq!(is_alike(written, known), expected, "{written}, {known}");
            }
        }
    }
}
