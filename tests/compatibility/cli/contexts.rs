//! Named contexts, in a file as people save it.

use std::fs;

use quorate_tests::process::{Finished, run};
use quorate_tests::this_test::assert_has;
use tempfile::TempDir;

use crate::cli::run::{LIMIT, command_at};

/// What `quorate` says with this file of contexts, and these variables.
fn with(folder: &TempDir, line: &str, variables: &[(&str, &str)]) -> Finished {
    let mut command = command_at("", line);
    command
        .env("QUORATE_CONTEXTS", folder.path().join("contexts.toml"))
        .env_remove("QUORATE_SERVER")
        .envs(variables.iter().copied());
    run(command, "", LIMIT).unwrap()
}

fn contexts(contents: &str) -> TempDir {
    let folder = TempDir::new().unwrap();
    fs::write(folder.path().join("contexts.toml"), contents).unwrap();
    folder
}

#[test]
fn contexts_are_read_as_editors_save_them_and_changed_in_one_line() {
    let folder = TempDir::new().unwrap();
    let path = folder.path().join("contexts.toml");
    let text = "# mine\r\n[dev]\r\nserver = \"127.0.0.1:1\"\r\n\r\n[\"köln\"]\r\nserver = \"zk1:2181/app\"\r\n";
    let with_mark = format!("\u{feff}{text}");
    let utf_16 = with_mark.encode_utf16().flat_map(u16::to_le_bytes);
    for bytes in [
        text.into(),
        utf_16.collect(),
        with_mark.clone().into_bytes(),
    ] {
        fs::write(&path, bytes).unwrap();
        let done = with(&folder, "contexts --use köln -o raw", &[]);
        let expected = "dev\t127.0.0.1:1\t-\t-\nköln\tzk1:2181/app\t-\tyes\n";
        assert_eq!((&*done.stdout, &*done.stderr), (expected, ""));
        let expected = format!("current = \"köln\"\r\n{text}");
        assert_eq!(fs::read_to_string(&path).unwrap(), expected);
        let done = with(&folder, "contexts --use dev", &[]);
        assert_eq!(done.code, Some(0));
        let expected = format!("current = \"dev\"\r\n{text}");
        assert_eq!(fs::read_to_string(&path).unwrap(), expected);
    }
}

#[test]
fn a_context_that_is_not_there_is_refused_with_those_that_are() {
    let folder = contexts("[dev]\nserver = \"127.0.0.1:1\"\n");
    let done = with(&folder, "get / --context prod", &[]);
    assert_eq!((done.code, &*done.stdout), (Some(2), ""));
    let reason = "no context named prod: the file defines dev\n";
    assert!(done.stderr.ends_with(reason), "{}", done.stderr);
}

#[test]
fn what_is_said_more_directly_decides_which_servers_are_meant() {
    let text = "current = \"a\"\n[a]\nserver = \"127.0.0.1:1\"\n[b]\nserver = \"127.0.0.1:2\"\n";
    let folder = contexts(text);
    let (server, context) = (("QUORATE_SERVER", "127.0.0.1:3"), ("QUORATE_CONTEXT", "b"));
    for (flags, variables, port) in [
        ("", &[][..], 1),
        ("", &[context], 2),
        ("", &[server, context], 3),
        ("--context b", &[server], 2),
        ("--server 127.0.0.1:4", &[server, context], 4),
    ] {
        let get = format!("get / --timeout 100ms {flags}");
        let done = with(&folder, &get, variables);
        assert_eq!(done.code, Some(8), "nobody is there: {}", done.stderr);
        assert_has(&done.stderr, &format!("running at 127.0.0.1:{port},"));
    }
}

#[test]
fn a_context_without_a_server_is_refused_unless_a_flag_names_one() {
    let folder = contexts("current = \"prod\"\n[prod]\n[dev]\nserver = \"127.0.0.1:1\"\n");
    for line in ["get /", "get / --context prod", "contexts --use prod"] {
        let done = with(&folder, &format!("{line} --timeout 100ms"), &[]);
        assert_eq!(done.code, Some(2), "{line}: {}", done.stderr);
        assert_has(&done.stderr, "contexts.toml");
    }
    let get = "get / --timeout 100ms --context prod --server 127.0.0.1:1";
    assert_eq!(with(&folder, get, &[]).code, Some(8));
    assert_eq!(with(&folder, "contexts --use dev", &[]).code, Some(0));
}
