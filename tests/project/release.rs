//! A release has a version of its own, and all that is handed out with it names that one.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::Command;

const VERSION: &str = env!("CARGO_PKG_VERSION");

fn read(path: &str) -> String {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    fs::read_to_string(root.join(path)).unwrap_or_else(|error| panic!("{path}: {error}"))
}

/// `1.2.3`, as numbers that compare.
fn numbers(version: &str) -> Vec<u64> {
    let numbers = version.split('.').map(|number| number.parse().unwrap());
    numbers.collect()
}

#[test]
fn what_comes_after_a_release_has_a_higher_version() {
    let changelog = read("CHANGELOG.md");
    let mut sections = changelog.split("\n## [").skip(1);
    let unreleased = sections.next().unwrap();
    assert!(unreleased.starts_with("Unreleased]"), "{unreleased}");
    let has_entries = unreleased.lines().any(|line| line.starts_with("- "));
    let (released, _) = sections.next().unwrap().split_once(']').unwrap();
    let (ours, released) = (numbers(VERSION), numbers(released));
    assert!(
        if has_entries {
            ours > released
        } else {
            ours >= released
        },
        "{released:?} is released, and this is {VERSION}: count up, see CONTRIBUTING.md"
    );
}

#[test]
fn whatever_names_the_version_names_this_one() {
    let mut named = 0;
    for (path, before) in [
        ("Cargo.toml", "version = \""),
        ("server/testing/Cargo.toml", "version = \""),
        ("packaging/helm/quorate/Chart.yaml", "ersion: "),
        ("packaging/compose.yaml", "quorate:"),
        ("docs/install.md", "quorate_"),
        ("docs/install.md", "quorate-"),
        ("docs/install.md", "quorate:"),
        ("docs/install.md", "quorate_server-"),
        ("docs/install.md", "quorate-server-"),
        ("docs/install.md", "quorate_locks-"),
        ("docs/install.md", "quorate-locks-"),
        ("sdk/python/pyproject.toml", "version = \""),
        ("docs/recipes/java.md", "<version>"),
        ("docs/coming-from-zookeeper.md", "-quorate-"),
    ] {
        let text = read(path);
        // Other crates' versions stand in lines of their own.
        let lines = text.lines().filter(|line| {
            path != "Cargo.toml" || line.contains("quorate-") || line.starts_with("version")
        });
        for rest in lines.flat_map(|line| line.split(before).skip(1)) {
            let is_part = |c: char| c.is_ascii_digit() || c == '.';
            let version = rest.split(|c| !is_part(c)).next().unwrap_or_default();
            if version.matches('.').count() == 2 {
                assert_eq!(version, VERSION, "{path}: {before}{rest}");
                named += 1;
            }
        }
    }
    assert!(named >= 15, "{named} places");
}

/// `--locked` refuses what does not fit, but nobody builds these each day.
#[test]
fn the_lock_files_of_other_workspaces_have_this_version() {
    for path in [
        "tests/fuzz/Cargo.lock",
        "tests/bench/clients/Cargo.lock",
        "examples/Cargo.lock",
    ] {
        let text = read(path);
        let (_, rest) = text.split_once("name = \"quorate-protocol\"\n").unwrap();
        let line = format!("version = \"{VERSION}\"\n");
        assert!(
            rest.starts_with(&line),
            "{path}: cargo update -w --manifest-path {}",
            path.replace(".lock", ".toml")
        );
    }
}

/// Those that are missing there could change without a trace in `quorate --version`.
#[test]
fn the_commit_of_the_binary_is_that_of_all_its_crates() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("..")
        .canonicalize()
        .unwrap();
    let mut tree = Command::new(env!("CARGO"));
    tree.current_dir(&root)
        .args(["tree", "--offline", "--locked", "-p", "quorate-cli"]);
    let tree = tree
        .args(["-e", "normal", "--prefix", "none"])
        .output()
        .unwrap();
    let tree = String::from_utf8(tree.stdout).unwrap();
    let inside = format!("({}/", root.display());
    let folders = tree
        .lines()
        .filter_map(|line| line.split(&inside).nth(1)?.split(')').next());
    let folders: BTreeSet<&str> = folders.collect();
    assert!(folders.len() > 6, "{tree}");
    let script = read("cli/build.rs");
    for folder in folders {
        let is_named = script.contains(&format!("\"{folder}\","));
        assert!(is_named, "{folder} is missing in cli/build.rs");
    }
}

mod ci_tier {
    use quorate_tests::environment::{inheriting, isolated};
    use quorate_tests::process::succeed;
    use tempfile::TempDir;

    use super::{fs, read};

    /// A repository with the real build script, and a binary that prints its commit.
    struct Repository(TempDir);

    impl Repository {
        fn new() -> Self {
            let repository = Self(TempDir::new().unwrap());
            let package = "[package]\nname = 'cli'\nedition = '2024'";
            let main = r#"fn main() { print!(env!("QUORATE_COMMIT")) }"#;
            repository.write("Cargo.toml", "[workspace]\nmembers = ['cli']");
            repository.write("cli/Cargo.toml", package);
            repository.write("cli/build.rs", &read("cli/build.rs"));
            repository.write("cli/src/main.rs", main);
            repository.write("server/Cargo.toml", "");
            repository.write("server/src/lib.rs", "");
            repository.write("server/src/README.md", "");
            repository.write(".gitignore", "target");
            repository.cargo("generate-lockfile");
            repository.git("init");
            repository
        }

        fn write(&self, path: &str, text: &str) {
            let path = self.0.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }

        fn git(&self, words: &str) -> String {
            let mut git = isolated("git");
            git.current_dir(&self.0).args(words.split(' '));
            succeed(&mut git).unwrap().stdout
        }

        fn cargo(&self, words: &str) -> String {
            let mut cargo = inheriting(env!("CARGO"));
            cargo.current_dir(&self.0).args(words.split(' '));
            cargo.env("CARGO_TARGET_DIR", "target");
            succeed(cargo.env_remove("QUORATE_COMMIT")).unwrap().stdout
        }

        fn commit(&self) -> String {
            self.git("add --all");
            self.git("-c user.name=test -c user.email=test@example.org commit -m test");
            self.git("rev-parse HEAD")[..10].to_owned()
        }
    }

    #[test]
    #[ignore = "CI tier: needs git"]
    fn a_commit_of_documents_rebuilds_nothing() {
        let repository = Repository::new();
        let first = repository.commit();
        assert_eq!(repository.cargo("run"), first);
        for page in ["README.md", "server/src/README.md", "cli/src/NEW.md"] {
            repository.write(page, "changed");
        }
        repository.commit();
        let built = repository.cargo("build --message-format=json");
        assert_eq!(built.matches(r#""fresh":true"#).count(), 2, "{built}");
    }

    #[test]
    #[ignore = "CI tier: needs git"]
    fn the_binary_names_a_commit_with_its_sources() {
        let repository = Repository::new();
        let first = repository.commit();
        repository.write("server/src/README.md", "changed");
        assert_eq!(repository.cargo("run"), first);

        repository.write("server/src/lib.rs", "mod new;");
        repository.write("server/src/new.rs", "");
        assert_eq!(repository.cargo("run"), format!("{first}-dirty"));
        let second = repository.commit();
        assert_eq!(repository.cargo("run"), second);

        repository.write("server/Cargo.toml", "# changed");
        let third = repository.commit();
        assert_eq!(repository.cargo("run"), third);
        repository.git("rm server/src/new.rs");
        assert_eq!(repository.cargo("run"), format!("{third}-dirty"));
        repository.git(&format!("checkout --force {first}"));
        assert_eq!(repository.cargo("run"), first);
    }
}
