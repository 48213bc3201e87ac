//! Embeds the source commit and its time in the binary.
//!
//! The commit comes from the `QUORATE_COMMIT` variable (for builds from an archive), a packaged
//! crate's metadata, or git, in that order. If none is available, it is omitted. Fresh builds of
//! one commit are identical.
//!
//! Each run of this script recompiles the CLI, so it runs only when a source file changes. After a commit that changes
//! none, the binary still names the earlier commit, which has the same sources.

use std::path::Path;
use std::process::Command;

/// The length of the abbreviated hash, enough to be unique in this project.
const DIGITS: usize = 10;
/// The directories of the binary's crates. A test compares them with Cargo's dependency tree.
const CRATES: [&str; 14] = [
    "cli",
    "cli/allocator",
    "client",
    "protocol",
    "protocol/certificates",
    "protocol/kerberos",
    "recipes",
    "server",
    "server/console",
    "server/etcd",
    "server/etcd-files",
    "server/state",
    "server/testing",
    "server/zookeeper-files",
];
/// The sources within each crate.
const CRATE_SOURCES: [&str; 4] = ["Cargo.toml", "build.rs", "src", "assets"];
const WORKSPACE_SOURCES: [&str; 4] = [
    ".cargo/config.toml",
    "Cargo.lock",
    "Cargo.toml",
    "rust-toolchain.toml",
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
    let is_debug = std::env::var("OPT_LEVEL").is_ok_and(|it| it == "0" || it == "1");
    // The build kind follows the fields that scripts parse, on the same line.
    let version = match is_debug {
        true => format!("{version} [debug build]"),
        false => version,
    };
    println!("cargo::rustc-env=QUORATE_IS_DEBUG={is_debug}");
    println!("cargo::rustc-env=QUORATE_LONG_VERSION={version}");
    println!("cargo::rustc-env={VARIABLE}={commit}");
    println!(
        "cargo::rustc-env=QUORATE_COMMIT_TIME={}",
        time().unwrap_or_default()
    );
}

fn packed() -> Option<String> {
    let text = std::fs::read_to_string(PACKED).ok()?;
    let (_, hash) = text.split_once("\"sha1\"")?;
    named(hash.split('"').nth(1)?, text.contains("\"dirty\": true"))
}

fn checked_out() -> Option<String> {
    is_ours()?;
    // Cargo would also watch the documents in a directory. A new module has no effect until a watched file declares it.
    let files = git_on_sources("ls-files -z --cached --others --exclude-standard")?;
    files.split_terminator('\0').for_each(watch);
    let is_changed = !git_on_sources("status --porcelain --untracked-files=all")?.is_empty();
    if is_changed {
        // Committing the changes touches no source file, but adds a line to the reflog.
        watch(&git(&["rev-parse", "--git-path", "logs/HEAD"])?);
    }
    named(&git(&["rev-parse", "HEAD"])?, is_changed)
}

fn watch(path: &str) {
    // A missing file would make every build run this script.
    if Path::new(path).exists() {
        println!("cargo::rerun-if-changed={path}");
    }
}

fn git_on_sources(command: &str) -> Option<String> {
    let mut sources = Vec::from(WORKSPACE_SOURCES.map(|path| format!(":/{path}")));
    for directory in CRATES {
        sources.extend(CRATE_SOURCES.map(|path| format!(":/{directory}/{path}")));
    }
    let mut arguments: Vec<&str> = command.split(' ').collect();
    arguments.extend(["--", ":(top,exclude)*.md"]);
    arguments.extend(sources.iter().map(String::as_str));
    git(&arguments)
}

fn named(hash: &str, is_changed: bool) -> Option<String> {
    let hash = hash.get(..DIGITS)?;
    Some(match is_changed {
        true => format!("{hash}-dirty"),
        false => hash.to_owned(),
    })
}

/// Returns the commit time, in the format in which ZooKeeper reports its build time.
fn time() -> Option<String> {
    is_ours()?;
    git(&[
        "log",
        "-1",
        "--format=%cd",
        "--date=format-local:%Y-%m-%d %H:%M UTC",
    ])
}

/// Returns `None` unless this is Quorate's own repository. A source archive may have been unpacked
/// inside an unrelated one.
fn is_ours() -> Option<()> {
    (git(&["rev-parse", "--show-prefix"])? == "cli/").then_some(())
}

fn git(arguments: &[&str]) -> Option<String> {
    let mut git = Command::new("git");
    // Git sets these variables for its hooks, and they do not apply to this directory.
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
