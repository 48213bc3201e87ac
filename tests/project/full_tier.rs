//! Checks which suites `.ci/full` repeats, in a temporary repository with mock suites.
#![expect(clippy::unwrap_used, reason = "a helper of a test fails the test")]

use std::fs;
use std::process::Command;

use tempfile::TempDir;

const MOCK_SUITES: &str = r#"#!/bin/sh
printf '%s ' "$1" >>../ran
[ "$1" != edits ] || echo edited >>source
[ "$1" != "${FAILING:-fails}" ]
"#;

const COMMIT: &str =
    "git add -A && git -c user.name=test -c user.email=test@localhost commit -qm test";

struct Repository(TempDir);

impl Repository {
    fn new() -> Self {
        let repository = Self(TempDir::new().unwrap());
        let root = repository.0.path().join("repository");
        fs::create_dir_all(root.join(".ci")).unwrap();
        for (path, text) in [
            (".ci/full", include_str!("../../.ci/full")),
            (".ci/lib.sh", include_str!("../../.ci/lib.sh")),
            (".ci/setup", "#!/bin/sh\n"),
            (".ci/suite", MOCK_SUITES),
            (".gitignore", "/target\n"),
            ("rust-toolchain.toml", ""),
            ("source", ""),
        ] {
            fs::write(root.join(path), text).unwrap();
        }
        repository.check(&format!("chmod +x .ci/* && git init -q && {COMMIT}"), 0, "");
        repository
    }

    /// Runs a shell command, and checks its exit code and the suites that it ran.
    #[track_caller]
    fn check(&self, command: &str, code: i32, suites: &str) {
        assert_eq!(self.run(command, code).trim_end(), suites);
    }

    /// Runs a shell command, checks its exit code, and returns the suites that it ran.
    #[track_caller]
    fn run(&self, command: &str, code: i32) -> String {
        let ran = self.0.path().join("ran");
        fs::write(&ran, "").unwrap();
        let output = Command::new("sh")
            .args(["-c", command])
            .current_dir(self.0.path().join("repository"))
            .env_clear()
            .env("PATH", std::env::var_os("PATH").unwrap())
            .env("HOME", self.0.path())
            .output()
            .unwrap();
        assert_eq!(output.status.code(), Some(code), "{output:?}");
        fs::read_to_string(ran).unwrap()
    }
}

mod ci_tier {
    use super::*;

    #[test]
    #[ignore = "CI tier: needs git and bash"]
    fn recorded_passes_are_resumed_in_another_clone_and_failures_are_repeated() {
        let repository = Repository::new();
        repository.check("echo uncommitted | tee source new", 0, "");
        repository.check(".ci/full --record a-b fails c", 1, "a-b fails c");
        let clone = format!("echo released >CHANGELOG.md && {COMMIT} && git clone -q . ../clone");
        repository.check(&clone, 0, "");
        repository.check("../clone/.ci/full --record a a-b fails c", 1, "a fails");
    }

    #[test]
    #[ignore = "CI tier: needs git and bash"]
    fn a_failure_in_any_list_fails_the_whole_tier_and_only_that_suite_is_repeated() {
        for failing in ["browser", "simulation", "fuzz-campaign"] {
            let repository = Repository::new();
            let ran = repository.run(&format!("FAILING={failing} .ci/full"), 1);
            assert!(ran.ends_with("performance-guard "), "{ran}");
            repository.check(".ci/full", 0, failing);
        }
    }

    #[test]
    #[ignore = "CI tier: needs git and bash"]
    fn a_failure_revokes_a_pass_in_the_other_progress_file() {
        for (passed, failed) in [("", "--record"), ("--record", "")] {
            let repository = Repository::new();
            repository.check(&format!(".ci/full {passed} a b"), 0, "a b");
            repository.check(&format!("FAILING=a .ci/full {failed} a"), 1, "a");
            repository.check(&format!("FAILING=a .ci/full {passed} a b"), 1, "a");
        }
    }

    #[test]
    #[ignore = "CI tier: needs git and bash"]
    fn both_spellings_of_a_suite_share_one_result() {
        let repository = Repository::new();
        repository.check(".ci/full a_b", 0, "a-b");
        repository.check(".ci/full a-b", 0, "");
    }

    #[test]
    #[ignore = "CI tier: needs git and bash"]
    fn several_names_in_one_argument_are_rejected() {
        let repository = Repository::new();
        repository.check(".ci/full a", 0, "a");
        repository.check(".ci/full 'a\nb'", 2, "");
    }

    #[test]
    #[ignore = "CI tier: needs git and bash"]
    fn any_change_of_the_sources_repeats_a_suite() {
        let repository = Repository::new();
        repository.check(
            ".ci/full a && git status --porcelain | cmp - /dev/null",
            0,
            "a",
        );
        for change in ["echo x >source", "touch new", "mv new old", "rm source"] {
            repository.check(".ci/full a", 0, "");
            repository.check(&format!("{change} && .ci/full a"), 0, "a");
        }
        repository.check("rm old && git checkout -q source && .ci/full a", 0, "");
    }

    #[test]
    #[ignore = "CI tier: needs git and bash"]
    fn a_document_repeats_a_suite_only_if_its_code_is_tested() {
        let repository = Repository::new();
        repository.check("mkdir -p docs/recipes && .ci/full a", 0, "a");
        for file in ["README.md", "docs/recipes/timing.md", "docs/recipes/a.png"] {
            repository.check(&format!("touch {file} && .ci/full a"), 0, "");
        }
        for file in ["docs/recipes/fencing.md", "docs/alerts.yml"] {
            repository.check(&format!("touch {file} && .ci/full a"), 0, "a");
        }
    }

    #[test]
    #[ignore = "CI tier: needs git and bash"]
    fn a_pass_does_not_count_if_the_sources_changed_meanwhile() {
        let repository = Repository::new();
        repository.check(".ci/full edits a", 1, "edits");
        repository.check("git checkout -q source && .ci/full edits a", 1, "edits");
    }
}
