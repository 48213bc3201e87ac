//! Build information: the version and the source commit.
//!
//! The executable registers the commit once at startup. Compiling it into this library would force a full rebuild after
//! every commit.

use std::sync::OnceLock;

pub const VERSION: &str = env!("CARGO_PKG_VERSION");

/// The release of etcd that the etcd API is tested against, and reports as its version.
pub const ETCD_VERSION: &str = "3.7.4";

/// The commit that the executable was built from.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Commit {
    /// The abbreviated hash, followed by `-dirty` if there were uncommitted changes.
    pub name: &'static str,
    /// The time, in the form `2026-12-31 23:59 UTC`.
    pub time: &'static str,
}

static COMMIT: OnceLock<Commit> = OnceLock::new();

/// Registers the commit; call this before starting a server. Empty strings mean unknown. Only the first call has an
/// effect.
pub fn is_of(commit: Commit) {
    let _ = COMMIT.set(commit);
}

/// The commit, if it is known.
pub fn commit() -> Option<&'static str> {
    let name = COMMIT.get()?.name;
    (!name.is_empty()).then_some(name)
}

/// Appends the build information to the advertised ZooKeeper version, in the form that clients parse: letters, digits,
/// dots and hyphens up to the comma, and then a time.
pub(crate) fn behind(zookeeper: &str) -> String {
    line(zookeeper, COMMIT.get())
}

fn line(zookeeper: &str, commit: Option<&Commit>) -> String {
    let Commit { name, time } = commit.copied().unwrap_or_default();
    let hyphen = if name.is_empty() { "" } else { "-" };
    // Clients' parsers require a time.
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
    fn version_line_includes_the_commit_in_zookeeper_format() {
        let commit = Commit {
            name: "0123456789-dirty",
            time: "2026-12-22 06:09 UTC",
        };
        let expected =
            format!("3.9.5-quorate-{VERSION}-0123456789-dirty, built on 2026-12-22 06:09 UTC");
        assert_eq!(line("3.9.5", Some(&commit)), expected);
        // The format matches ZooKeeper's even if the commit is unknown.
        let expected = format!("3.9.5-quorate-{VERSION}, built on 1970-01-01 00:00 UTC");
        assert_eq!(line("3.9.5", None), expected);
    }
}
