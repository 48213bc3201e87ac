//! Commands that are told to end: soon, whether servers answer or not, and with what they have done.

use std::io::{BufRead, BufReader, Read, Write};
use std::process::{Child, Stdio};
use std::time::Duration;

use quorate_ports::reserve_port;
use rustix::process::Signal;
use tempfile::TempDir;

use super::lone::{Lone, signal, wait};
use super::run::{assert_names, quorate, said};
use crate::environment::isolated;

/// Far longer than the hang deadline, so that a command that waits for a timeout fails the test.
const LONG: &str = "1h";

fn start(server: &str, arguments: &[&str]) -> Child {
    let child = isolated(env!("CARGO_BIN_EXE_quorate"))
        .args(arguments)
        .env("QUORATE_SERVER", server)
        .env("QUORATE_TIMEOUT", LONG)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn();
    child.expect("the binary runs")
}

/// Waits until it says something, which is when it holds what it is to hold.
fn first_line(child: &mut Child) {
    let mut line = String::new();
    let out = child.stdout.as_mut().expect("a pipe");
    BufReader::new(out).read_line(&mut line).expect("a line");
    assert!(!line.is_empty(), "it has ended");
}

/// Its exit code and its last words.
fn end(mut child: Child) -> (Option<i32>, String) {
    // `wait` would close it, and for some that is the end that they wait for.
    let _open = child.stdin.take();
    super::run::until("the command exits", || {
        child.try_wait().expect("it is our child").is_some()
    });
    let status = child.wait().expect("it is our child");
    let mut words = String::new();
    let mut errors = child.stderr.take().expect("a pipe");
    errors.read_to_string(&mut words).expect("UTF-8");
    (status.code(), words)
}

#[test]
fn whoever_is_told_to_end_does_so_soon_also_where_no_server_answers() {
    let folder = TempDir::new().expect("a folder");
    let mut server = Lone::new(folder.path());
    server.start();
    let address = server.address();
    let mut create = start(&address, &["create", "/held", "--ephemeral"]);
    let mut lock = start(&address, &["lock", "/lock", "--session-timeout", LONG]);
    let mut shell = start(&address, &["shell"]);
    let mut lines = shell.stdin.take().expect("a pipe");
    writeln!(lines, "create -e /mine").expect("it reads");
    for child in [&mut create, &mut lock, &mut shell] {
        first_line(child);
    }
    server.freeze();
    for child in [&create, &lock, &shell] {
        signal(child, Signal::TERM);
    }
    let (code, words) = end(create);
    assert_eq!(code, Some(0), "{words}");
    assert_names(&words, &["ephemeral", "session"]);
    let (code, words) = end(lock);
    assert_eq!(code, Some(0), "{words}");
    assert_names(&words, &["/lock ", "session"]);
    assert_eq!(end(shell).0, Some(143));
    drop(lines);
    server.thaw();
}

#[test]
fn a_try_without_a_server_gives_up_before_a_long_connect_timeout() {
    let nobody = format!("127.0.0.1:{}", reserve_port());
    let lock = start(&nobody, &["lock", "/lock", "--wait", "0", "--", "true"]);
    let (code, words) = end(lock);
    assert_eq!(code, Some(125), "{words}");
    // Nor does one that waits hear signals only later.
    let mut lock = start(&nobody, &["lock", "/lock", "--", "true"]);
    let caught = || {
        let status = std::fs::read_to_string(format!("/proc/{}/status", lock.id()));
        let status = status.expect("it runs");
        let caught = status.lines().find_map(|line| line.strip_prefix("SigCgt:"));
        let caught = u64::from_str_radix(caught.expect("a line").trim(), 16);
        caught.expect("a mask") & (1 << (Signal::TERM.as_raw() - 1)) != 0
    };
    super::run::until("it catches SIGTERM", caught);
    signal(&lock, Signal::TERM);
    drop(lock.stdin.take());
    assert_eq!(end(lock).0, Some(143));
}

/// The lines of a tree with so many znodes below `/many`.
fn tree(znodes: usize) -> String {
    let mut lines = "{\"quorate_tree\":1,\"path\":\"/many\",\"zxid\":\"0x1\"}\n".to_owned();
    for number in 0..=znodes {
        let path = match number {
            0 => "/many".to_owned(),
            number => format!("/many/{number:06}"),
        };
        lines += &format!(
            "{{\"path\":\"{path}\",\"text\":\"\",\"acl\":[\"world:anyone:cdrwa\"],\"version\":0,\"cversion\":0,\
             \"aversion\":0,\"children_created\":0,\"ctime\":0,\"mtime\":0,\"czxid\":\"0x1\",\"mzxid\":\"0x1\",\
             \"pzxid\":\"0x1\"}}\n"
        );
    }
    lines
}

#[test]
fn an_import_goes_where_the_other_verbs_go_and_says_how_far_it_came() {
    let folder = TempDir::new().expect("a folder");
    let mut server = Lone::new(folder.path());
    server.start();
    let mut import = start(&server.address(), &["import", "-"]);
    // More will come, as far as it knows.
    let mut lines = import.stdin.take().expect("a pipe");
    lines.write_all(tree(1000).as_bytes()).expect("it reads");
    wait(async {
        let client = server.client().await;
        while client
            .exists("/many/001000")
            .await
            .expect("a server")
            .is_none()
        {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        client.close().await;
    });
    // SIGINT is ignored by what a script has started in its background.
    signal(&import, Signal::TERM);
    let (code, words) = end(import);
    assert_eq!(code, Some(143), "{words}");
    assert!(words.starts_with("quorate: interrupted: "), "{words}");
    assert_names(&words, &["created", "overwritten"]);

    // As many others are as it likes, a copy says it, too, if it is not done before.
    let address = server.address();
    for attempt in 0.. {
        let target = format!("/copy-{attempt}");
        let copy = start(&address, &["cp", "/many", &target]);
        wait(async {
            let client = server.client().await;
            let begun = format!("{target}/000100");
            while client.exists(&begun).await.expect("a server").is_none() {}
            client.close().await;
        });
        signal(&copy, Signal::TERM);
        match end(copy) {
            (Some(0), _) if attempt < 20 => {}
            (code, words) => {
                assert_eq!(code, Some(143), "{words}");
                assert_names(&words, &["--missing"]);
                break;
            }
        }
    }
    drop(lines);
}

#[test]
fn an_export_that_nobody_reads_to_its_end_has_done_enough() {
    let folder = TempDir::new().expect("a folder");
    let mut server = Lone::new(folder.path());
    server.start();
    let file = folder.path().join("tree.jsonl");
    // More than a pipe holds.
    std::fs::write(&file, tree(2000)).expect("a file");
    let file = file.to_str().expect("UTF-8");
    let address = server.address();
    said(&quorate(&["import", file, "--server", &address]), 0);
    let config = server.config();
    let config = config.to_str().expect("UTF-8");
    let arguments = ["export", config, "--format", "jsonl", "--path", "/many"];
    let mut export = start(&address, &arguments);
    first_line(&mut export);
    drop(export.stdout.take());
    assert_eq!(end(export), (Some(0), String::new()));
}

#[test]
fn an_import_without_a_place_is_refused() {
    let folder = TempDir::new().expect("a folder");
    let file = folder.path().join("tree.jsonl");
    std::fs::write(&file, tree(1)).expect("a file");
    let file = file.to_str().expect("UTF-8");
    let refused = said(&quorate(&["import", file]), 2);
    assert!(refused.contains("--server"), "{refused}");
    let refused = said(&quorate(&["import", file, "/srv/copy", "--overwrite"]), 2);
    assert_names(&refused, &["--overwrite", "directory"]);
}
