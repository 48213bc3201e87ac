//! Tells the binary which commit it is made of, and of when that is.
//!
//! A packed crate says so itself, a working tree by git, and whoever builds an archive may by the variable
//! `QUORATE_COMMIT`. Where nobody knows, nothing is said. Builds of one commit are the same.

use std::path::Path;
use std::process::Command;

/// Digits that tell all commits of this project apart.
const DIGITS: usize = 10;
/// What the binary is made of, from here. A test compares it with what Cargo says.
const SOURCES: [&str; 18] = [
    "../Cargo.lock",
    "../Cargo.toml",
    "src",
    "allocator/src",
    "build.rs",
    "../certificates/src",
    "../client/src",
    "../console/assets",
    "../console/src",
    "../protocol/src",
    "../recipes/src",
    "../server/src",
    "../etcd/src",
    "../etcd-files/src",
    "../kerberos/src",
    "../state/src",
    "../testing/src",
    "../zookeeper-files/src",
];
/// Written by `cargo package`.
const PACKED: &str = ".cargo_vcs_info.json";
const VARIABLE: &str = "QUORATE_COMMIT";

fn main() {
    println!("cargo::rustc-check-cfg=cfg(tokio_unstable)");
    println!("cargo::rerun-if-env-changed={VARIABLE}");
    let told = std::env::var(VARIABLE).ok().filter(|told| !told.is_empty());
    let commit = told.or_else(packed).or_else(checked_out);
    let commit = commit.unwrap_or_default();
    let version = env!("CARGO_PKG_VERSION");
    let version = match &*commit {
        "" => version.to_owned(),
        commit => format!("{version} ({commit})"),
    };
    let slow_build = slow_build().unwrap_or_default();
    // After the words that scripts read, and on the same line.
    let version = match slow_build {
        "" => version,
        build => format!("{version} [{build} build]"),
    };
    println!("cargo::rustc-env=QUORATE_SLOW_BUILD={slow_build}");
    println!("cargo::rustc-env=QUORATE_LONG_VERSION={version}");
    println!("cargo::rustc-env={VARIABLE}={commit}");
    println!(
        "cargo::rustc-env=QUORATE_COMMIT_TIME={}",
        time().unwrap_or_default()
    );
}

/// Names the build if it is not fully optimized. Cargo reports only the built-in profile that a profile inherits from.
fn slow_build() -> Option<&'static str> {
    let variable = |name| std::env::var(name).unwrap_or_default();
    match (&*variable("OPT_LEVEL"), &*variable("PROFILE")) {
        ("0" | "1", "release") => Some("quick"),
        ("0" | "1", _) => Some("debug"),
        _ => None,
    }
}

fn packed() -> Option<String> {
    let text = std::fs::read_to_string(PACKED).ok()?;
    let (_, hash) = text.split_once("\"sha1\"")?;
    named(hash.split('"').nth(1)?, text.contains("\"dirty\": true"))
}

fn checked_out() -> Option<String> {
    is_ours()?;
    // Each commit and checkout adds a line to it. A file that is missing would have this run at every build.
    let moves = git(&["rev-parse", "--git-path", "logs/HEAD"])?;
    for path in SOURCES.into_iter().chain([&*moves]) {
        if Path::new(path).exists() {
            println!("cargo::rerun-if-changed={path}");
        }
    }
    let mut changes = vec!["status", "--porcelain", "--"];
    changes.extend(SOURCES);
    named(&git(&["rev-parse", "HEAD"])?, !git(&changes)?.is_empty())
}

fn named(hash: &str, is_changed: bool) -> Option<String> {
    let hash = hash.get(..DIGITS)?;
    Some(match is_changed {
        true => format!("{hash}-dirty"),
        false => hash.to_owned(),
    })
}

/// As ZooKeeper's servers say it of themselves.
fn time() -> Option<String> {
    is_ours()?;
    git(&[
        "log",
        "-1",
        "--format=%cd",
        "--date=format-local:%Y-%m-%d %H:%M UTC",
    ])
}

/// An archive that was unpacked in somebody else's repository has nothing to do with that.
fn is_ours() -> Option<()> {
    (git(&["rev-parse", "--show-prefix"])? == "cli/").then_some(())
}

fn git(arguments: &[&str]) -> Option<String> {
    let mut git = Command::new("git");
    // Git tells its hooks where things are, and means other folders than this one.
    for variable in ["GIT_DIR", "GIT_WORK_TREE", "GIT_INDEX_FILE", "GIT_PREFIX"] {
        git.env_remove(variable);
    }
    git.env("TZ", "UTC");
    let done = git
        .arg("--no-optional-locks")
        .args(arguments)
        .output()
        .ok()?;
    done.status.success().then_some(())?;
    Some(String::from_utf8(done.stdout).ok()?.trim().to_owned())
}
