//! Which Quorate this process is: its version, and the commit that the program is made of.
//!
//! The program says that, once: were it compiled into this library, all would be built again after each commit.

use std::sync::OnceLock;

pub const VERSION: &str = env!("CARGO_PKG_VERSION");

/// The release of etcd that the etcd API is tested against, and reports as its version.
pub const ETCD_VERSION: &str = "3.7.4";

/// What the sources of a program were.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Commit {
    /// The first digits of its hash, and `-dirty` if there were changes.
    pub name: &'static str,
    /// `2026-12-31 23:59 UTC`
    pub time: &'static str,
}

static COMMIT: OnceLock<Commit> = OnceLock::new();

/// To be called before a server starts; empty texts stand for what is not known. What was said first stays.
pub fn is_of(commit: Commit) {
    let _ = COMMIT.set(commit);
}

/// The commit, if it is known.
pub fn commit() -> Option<&'static str> {
    let name = COMMIT.get()?.name;
    (!name.is_empty()).then_some(name)
}

/// Behind the version of ZooKeeper that clients take a server for, in the form in which they read it: letters,
/// digits, dots and hyphens up to the comma, and then a time.
pub(crate) fn behind(zookeeper: &str) -> String {
    line(zookeeper, COMMIT.get())
}

fn line(zookeeper: &str, commit: Option<&Commit>) -> String {
    let Commit { name, time } = commit.copied().unwrap_or_default();
    let hyphen = if name.is_empty() { "" } else { "-" };
    // Parsers want one.
    let time = if time.is_empty() {
        "1970-01-01 00:00 UTC"
    } else {
        time
    };
    format!("{zookeeper}-quorate-{VERSION}{hyphen}{name}, built on {time}")
}

#[cfg(test)]
mod tests {
    use super::{Commit, VERSION, line};

    #[test]
    fn the_commit_stands_where_zookeeper_has_its_own() {
        let commit = Commit {
            name: "0123456789-dirty",
            time: "2026-12-22 06:09 UTC",
        };
        let expected =
            format!("3.9.5-quorate-{VERSION}-0123456789-dirty, built on 2026-12-22 06:09 UTC");
        assert_eq!(line("3.9.5", Some(&commit)), expected);
        // ZooKeeper's form also where nothing is known.
        let expected = format!("3.9.5-quorate-{VERSION}, built on 1970-01-01 00:00 UTC");
        assert_eq!(line("3.9.5", None), expected);
    }
}
