//! What a test needs beyond Rust, a C compiler and base utilities.
//!
//! No test is skipped: [`require`] fails the test and names what to install. It also keeps such tests out of
//! `cargo test --workspace` and of the plain `end_to_end` run, by failing unless the test runs in a higher tier.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Mutex;

use crate::environment::{inheriting, isolated};
use crate::lock;
use crate::process::succeed;
use crate::server::DEBIAN_JARS;

/// Where `tests/compatibility/recipes/fetch-c-lock` puts ZooKeeper's lock recipe in C.
pub const C_LOCK: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../target/c-lock");

/// An Apache ZooKeeper server.
pub const ZOOKEEPER: Need = Need::Jars(&["zookeeper", "slf4j-simple"]);

/// The test binaries whose tests may all have prerequisites.
const HIGHER_TIER_BINARIES: [&str; 2] = ["compatibility", "fault_injection"];

/// A prerequisite of a test.
#[derive(Clone, Copy, Debug)]
pub enum Need {
    /// `java`, and the named Debian jars.
    Jars(&'static [&'static str]),
    /// `javac`.
    JavaCompiler,
    /// Python with a kazoo of this minor version.
    Kazoo(&'static str),
    /// Python with what kazoo needs for SASL.
    PureSasl,
    /// `tmux`: a terminal that a test types on.
    Tmux,
    /// etcd's server, and `etcdctl`.
    Etcd,
    /// `prometheus` and `promtool`.
    Prometheus,
    /// ZooKeeper's C client, and the source of its lock recipe in [`C_LOCK`].
    CLock,
    /// `strace`, and permission to trace.
    Strace,
    /// Permission to mount file systems and to create mount namespaces.
    Mounts,
}

/// Fails the test unless it runs in a higher tier and all `needs` are met.
#[track_caller]
pub fn require(needs: &[Need]) {
    for need in needs {
        require_higher_tier(&format!("{need:?}"));
        if let Err(reason) = need.check() {
            panic!("missing prerequisite: {reason}");
        }
    }
}

/// Fails a test that uses `what` although it runs without `--ignored`, even if `what` is installed.
#[track_caller]
pub fn require_higher_tier(what: &str) {
    let binary = std::env::current_exe().unwrap_or_default();
    let binary = binary.file_name().unwrap_or_default().to_string_lossy();
    let is_higher = HIGHER_TIER_BINARIES
        .iter()
        .any(|name| binary.starts_with(name));
    let runs_ignored = std::env::args_os().any(|it| it == "--ignored" || it == "--include-ignored");
    assert!(
        is_higher || runs_ignored,
        "this test needs {what}, but a test that runs by default may need only Rust and a C compiler: \
         mark the test #[ignore = \"CI tier: needs ...\"] and run it with --ignored"
    );
}

impl Need {
    fn check(self) -> Result<(), String> {
        match self {
            Self::Jars(jars) => {
                probe("java -version", "install default-jdk-headless")?;
                jars.iter().try_for_each(|jar| {
                    exists(
                        &format!("{DEBIAN_JARS}/{jar}.jar"),
                        "install zookeeper, libcurator-recipes-java and libcurator-discovery-java",
                    )
                })
            }
            Self::JavaCompiler => probe("javac -version", "install default-jdk-headless").map(drop),
            Self::Kazoo(version) => {
                let remedy = format!("pip install 'kazoo=={}.*'", version.trim_end_matches('.'));
                let line = "python3 -c print(__import__('kazoo').__version__)";
                match probe(line, &remedy)?.trim() {
                    found if found.starts_with(version) => Ok(()),
                    found => Err(format!("{remedy} (found kazoo {found})")),
                }
            }
            Self::PureSasl => {
                probe("python3 -c __import__('puresasl')", "pip install pure-sasl").map(drop)
            }
            Self::Tmux => probe("tmux -V", "install tmux").map(drop),
            Self::Etcd => probe("etcd --version", "install etcd-server")
                .and(probe("etcdctl version", "install etcd-client"))
                .map(drop),
            Self::Prometheus => probe("prometheus --version", "install prometheus")
                .and(probe("promtool --version", "install promtool"))
                .map(drop),
            Self::CLock => {
                let header = "/usr/include/zookeeper/zookeeper.h";
                exists(header, "install libzookeeper-mt-dev")?;
                let source = format!("{C_LOCK}/src/zoo_lock.c");
                exists(&source, "run tests/compatibility/recipes/fetch-c-lock")
            }
            Self::Strace => {
                let remedy = "install strace, and run as root";
                probe("strace -e trace=none true", remedy).map(drop)
            }
            Self::Mounts => {
                let remedy = "install util-linux and mount, and run as root";
                probe("unshare --mount mount --version", remedy).map(drop)
            }
        }
    }
}

fn exists(path: &str, remedy: &str) -> Result<(), String> {
    match Path::new(path).exists() {
        true => Ok(()),
        false => Err(format!("{remedy} ({path} is missing)")),
    }
}

/// Runs `line`, split at spaces, and returns its output. The result is cached: a JVM takes longer to start than
/// some tests take to run.
fn probe(line: &'static str, remedy: &str) -> Result<String, String> {
    static RESULTS: Mutex<BTreeMap<&str, Result<String, String>>> = Mutex::new(BTreeMap::new());
    let run = || {
        let mut words = line.split(' ');
        let mut command = match words.next().unwrap_or_default() {
            program @ ("python3" | "javac") => inheriting(program),
            program => isolated(program),
        };
        let done = succeed(command.args(words));
        done.map(|done| done.stdout).map_err(|it| it.to_string())
    };
    let result = lock(&RESULTS).entry(line).or_insert_with(run).clone();
    result.map_err(|error| format!("{remedy} (`{line}` failed: {error})"))
}

#[cfg(test)]
mod tests {
    use super::HIGHER_TIER_BINARIES;

    #[test]
    fn every_higher_tier_binary_is_a_test_target() {
        let manifest = include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/Cargo.toml"));
        for name in HIGHER_TIER_BINARIES {
            let target = format!("[[test]]\nname = \"{name}\"\n");
            assert!(manifest.contains(&target), "no test target is named {name}");
        }
    }
}
