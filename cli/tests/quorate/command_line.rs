//! The binary as scripts see it: exit codes, streams, and messages of one line.

use std::collections::BTreeSet;
use std::fs;
use std::process::Output;

use tempfile::TempDir;

use crate::environment::isolated;
use crate::run::document;

/// The binary in an empty directory, with nothing of the tester's environment that it reads.
struct Quorate {
    dir: TempDir,
}

impl Quorate {
    fn new() -> Self {
        Self {
            dir: TempDir::new().expect("a temporary directory"),
        }
    }

    fn run(&self, args: &[&str], variables: &[(&str, &str)]) -> Output {
        let mut command = isolated(env!("CARGO_BIN_EXE_quorate"));
        command.current_dir(self.dir.path()).args(args);
        command.envs(variables.iter().copied());
        command.output().expect("the binary runs")
    }

    fn write(&self, name: &str, text: &str) {
        fs::write(self.dir.path().join(name), text).expect("a file in a temporary directory");
    }
}

fn run(args: &[&str]) -> Output {
    Quorate::new().run(args, &[])
}

fn text(bytes: &[u8]) -> &str {
    std::str::from_utf8(bytes).expect("UTF-8")
}

/// A usage error: exit code 2 and one line.
fn refusal(output: &Output) -> &str {
    let error = text(&output.stderr);
    assert_eq!(output.status.code(), Some(2), "{error}");
    assert_eq!(text(&output.stdout), "");
    assert!(error.starts_with("quorate: "), "{error}");
    assert!(
        error.ends_with('\n') && error.lines().count() == 1,
        "{error}"
    );
    error.trim_end()
}

#[test]
fn help_and_version_go_to_standard_output_and_succeed() {
    for args in [
        &["--help"][..],
        &["-h"],
        &["serve", "--help"],
        &["--version"],
    ] {
        let output = run(args);
        assert_eq!(output.status.code(), Some(0), "{args:?}");
        assert_eq!(text(&output.stderr), "", "{args:?}");
        assert!(!output.stdout.is_empty(), "{args:?}");
    }
}

/// Scripts take the second word.
#[test]
fn the_version_is_the_second_word_and_the_commit_stands_behind_it() {
    let version = run(&["--version"]);
    let version = text(&version.stdout);
    assert_eq!(version.lines().count(), 1, "{version}");
    let (version, build) = version.split_once(" [").unwrap_or((version, ""));
    if cfg!(debug_assertions) {
        assert!(build.contains("debug"), "{build}");
    }
    let words: Vec<&str> = version.split_whitespace().collect();
    assert_eq!(words[..2], ["quorate", env!("CARGO_PKG_VERSION")]);
    // An archive does not say of which commit it is.
    if let [_, _, commit] = words[..] {
        let digits = commit.trim_matches(['(', ')']).trim_end_matches("-dirty");
        assert_eq!(digits.len(), 10, "{version}");
        assert!(
            digits.bytes().all(|digit| digit.is_ascii_hexdigit()),
            "{version}"
        );
    }
}

#[test]
fn help_and_version_are_also_commands() {
    for (verbs, flags) in [
        (&["version"][..], &["--version"][..]),
        (&["help"], &["--help"]),
        (&["help", "help"], &["--help"]),
        (&["help", "lock"], &["lock", "--help"]),
        (&["help", "kv", "put"], &["kv", "put", "--help"]),
    ] {
        let output = run(verbs);
        assert_eq!(output.status.code(), Some(0), "{verbs:?}");
        assert_eq!(text(&output.stdout), text(&run(flags).stdout));
    }
    assert!(refusal(&run(&["help", "nonsense"])).contains("nonsense"));
}

#[test]
fn the_short_help_is_a_summary_that_names_every_flag() {
    for command in [&[][..], &["lock"], &["serve"], &["snapshot", "save"]] {
        let [summary, full] = ["-h", "--help"].map(|flag| run(&[command, &[flag]].concat()));
        assert_eq!(summary.status.code(), Some(0), "{command:?}");
        let (summary, full) = (text(&summary.stdout), text(&full.stdout));
        assert!(summary.lines().count() <= 45, "{summary}");
        assert!(summary.len() < full.len(), "{summary}");
        let flags = full
            .lines()
            .filter_map(|line| line.strip_prefix("      --"));
        for flag in flags.filter_map(|rest| rest.split(' ').next()) {
            assert!(summary.contains(&format!("--{flag}")), "{flag}: {summary}");
        }
    }
}

#[test]
fn help_shows_examples_groups_variables_and_exit_codes() {
    let output = run(&["serve", "--help"]);
    let help = text(&output.stdout);
    for part in [
        "Usage: quorate serve [OPTIONS] [ZOO_CFG]",
        "Examples:",
        "Storage:",
        "Limits:",
        "QUORATE_TICK_MS",
        "Exit codes:",
        "5  storage",
    ] {
        assert!(help.contains(part), "{part} in {help}");
    }
}

#[test]
fn help_gives_the_url_of_the_console() {
    let output = run(&["--help"]);
    assert!(text(&output.stdout).contains("http://127.0.0.1:8080/console/"));
}

#[test]
fn backup_and_restore_point_to_snapshot_commands_that_exist() {
    for (verb, meant) in [("backup", "save"), ("restore", "restore")] {
        for args in [&[verb][..], &[verb, "--help"], &[verb, "zoo.cfg", "a.tar"]] {
            let output = run(args);
            let line = refusal(&output);
            assert!(
                line.contains(&format!("quorate snapshot {meant}")),
                "{line}"
            );
        }
        assert!(run(&["snapshot", meant, "--help"]).status.success());
    }
}

#[test]
fn help_does_not_show_the_environments_values() {
    let variables = [
        ("QUORATE_DATA_DIR", "hush"),
        ("QUORATE_SUPER_DIGEST", "hush"),
    ];
    let output = Quorate::new().run(&["serve", "--help"], &variables);
    assert!(!text(&output.stdout).contains("hush"));
}

#[test]
fn without_a_command_the_help_is_an_error() {
    let output = run(&[]);
    assert_eq!(output.status.code(), Some(2));
    assert_eq!(text(&output.stdout), "");
    assert!(text(&output.stderr).contains("Usage: quorate"));
}

#[test]
fn wrong_arguments_are_refused_in_one_line() {
    assert_eq!(
        refusal(&run(&["serve", "--tick-m", "1"])),
        "quorate: unexpected argument '--tick-m' found (tip: a similar argument exists: \
         '--tick-ms'): try 'quorate serve --help'"
    );
    for args in [
        &["server"][..],
        &["serve", "a", "b"],
        &["serve", "--tick-ms"],
        &["serve", "--log-format", "xml"],
    ] {
        refusal(&run(args));
    }
    let output = run(&["dev", "--server", "3"]);
    let line = refusal(&output);
    assert!(line.ends_with("try 'quorate dev --help'"), "{line}");
}

#[test]
fn an_empty_variable_counts_as_not_set() {
    let quorate = Quorate::new();
    let nobody = format!("127.0.0.1:{}", quorate_ports::reserve_port());
    quorate.write(
        "contexts.toml",
        &format!("current = \"a\"\n[a]\nserver = \"{nobody}\"\n"),
    );
    let mut variables = vec![("QUORATE_CONTEXTS", "contexts.toml")];
    let empty = [
        "SERVER",
        "CONTEXT",
        "AUTH",
        "CA",
        "CERT",
        "KEY",
        "SERVER_NAME",
        "TIMEOUT",
        "OUTPUT",
    ];
    let empty = empty.map(|name| format!("QUORATE_{name}"));
    variables.extend(empty.iter().map(|name| (name.as_str(), "")));
    let output = quorate.run(&["ls", "/", "--timeout", "100ms"], &variables);
    let error = text(&output.stderr);
    assert_eq!(output.status.code(), Some(8), "{error}");
    assert!(error.contains(&nobody), "{error}");
}

#[test]
fn the_secret_has_no_flag_of_its_own() {
    refusal(&run(&["serve", "--super-digest", "super:c2VjcmV0"]));
}

#[test]
fn a_bad_setting_is_named_as_it_was_given() {
    crate::run::assert_names(
        refusal(&run(&["serve", "--tick-ms", "0"])),
        &["quorate: --tick-ms: ", "\"0\"", "86400000"],
    );
    let quorate = Quorate::new();
    let variables = [("QUORATE_TICK_MS", "-1")];
    crate::run::assert_names(
        refusal(&quorate.run(&["serve"], &variables)),
        &["quorate: QUORATE_TICK_MS: ", "\"-1\"", "86400000"],
    );
    // The flag counts, so the variable does no harm.
    let output = quorate.run(
        &["serve", "--tick-ms", "5", "--session-timeout-max-ms", "-5"],
        &variables,
    );
    assert!(refusal(&output).starts_with("quorate: --session-timeout-max-ms: \"-5\""));
}

#[test]
fn a_bad_file_is_refused_with_its_line() {
    let quorate = Quorate::new();
    quorate.write("zoo.cfg", "dataDir=d\nclientPort=2181\ntickTime=x\n");
    crate::run::assert_names(
        refusal(&quorate.run(&["serve", "zoo.cfg"], &[])),
        &["quorate: zoo.cfg:3: tickTime: ", "\"x\"", "86400000"],
    );
    let missing = quorate.run(&["serve", "none.cfg"], &[]);
    crate::run::assert_names(refusal(&missing), &["quorate: none.cfg: ", "os error 2"]);
    crate::run::assert_names(refusal(&quorate.run(&["serve", "."], &[])), &["./zoo.cfg"]);
}

#[test]
fn a_log_level_nobody_knows_is_refused() {
    assert!(refusal(&run(&["serve", "--log-level", "foo=bar=baz"])).contains("log level"));
    let output = Quorate::new().run(&["serve"], &[("RUST_LOG", "foo=bar=baz")]);
    assert!(refusal(&output).contains("log level"));
}

#[test]
fn the_super_digest_comes_from_a_file_or_the_environment_and_shows_in_no_message() {
    let quorate = Quorate::new();
    quorate.write("digest", "c2VjcmV0\n");
    let bad_file = quorate.run(&["serve", "--super-digest-file", "digest"], &[]);
    let line = refusal(&bad_file);
    assert!(
        line.starts_with("quorate: --super-digest-file: expected user:base64"),
        "{line}"
    );
    assert!(!line.contains("c2VjcmV0"));

    let bad_variable = quorate.run(&["serve"], &[("QUORATE_SUPER_DIGEST", "c2VjcmV0")]);
    let line = refusal(&bad_variable);
    assert!(
        line.starts_with("quorate: QUORATE_SUPER_DIGEST: expected"),
        "{line}"
    );
    assert!(!line.contains("c2VjcmV0"));

    let missing = quorate.run(&["serve"], &[("QUORATE_SUPER_DIGEST_FILE", "none")]);
    let line = refusal(&missing);
    assert!(
        line.starts_with("quorate: QUORATE_SUPER_DIGEST_FILE: none: "),
        "{line}"
    );
}

/// A setting nobody can find is none, and one that is only documented is worse.
#[test]
fn the_manual_has_every_flag_beside_its_variable_and_no_other() {
    let page = document("docs/configuration.md");
    let output = run(&["serve", "--help"]);
    let help = text(&output.stdout);
    let settings = |text: &str| -> BTreeSet<String> {
        let words = text.split(|c: char| !(c.is_ascii_alphanumeric() || c == '-' || c == '_'));
        words
            .filter(|word| word.starts_with("--") || word.starts_with("QUORATE_"))
            .filter(|word| !matches!(*word, "--" | "--help"))
            .map(str::to_owned)
            .collect()
    };
    let documented = page.split('`').skip(1).step_by(2).collect::<Vec<_>>();
    assert_eq!(settings(&documented.join(" ")), settings(help));

    // A flag, what it is for, and then `[env: VARIABLE]`.
    let mut flag = "";
    let mut pairs = 0;
    let words: Vec<&str> = help.split_whitespace().collect();
    for pair in words.windows(2) {
        if pair[0].starts_with("--") {
            flag = pair[0];
        }
        if pair[0] == "[env:" {
            let variable = format!("`{}`", pair[1].trim_end_matches(']'));
            let row = page
                .lines()
                .find(|line| line.contains(&format!("`{flag}`")));
            assert!(
                row.is_some_and(|row| row.contains(&variable)),
                "{flag}, {variable}"
            );
            pairs += 1;
        }
    }
    assert!(pairs > 20, "{pairs} settings in {help}");
}
