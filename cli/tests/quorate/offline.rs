//! `quorate check` and `quorate log` on what three servers have left behind.

use std::fs;
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Output, Stdio};

use quorate_checker::History;
use quorate_checker::history::{LogCommand, Request};
use quorate_client::Client;
use rustix::process::Signal;
use tempfile::TempDir;

use crate::dev::free_ports;
use crate::environment::isolated;
use crate::lone::signal;
use crate::run::assert_names;

/// Three servers that have served and were stopped, and the folder of each.
struct Left {
    _folder: TempDir,
    servers: Vec<PathBuf>,
}

/// Runs an ensemble, has `work` done, and stops it.
fn leave_behind(while_it_runs: impl FnOnce(&[PathBuf])) -> Left {
    let folder = TempDir::new().expect("a temporary directory");
    let ensemble = folder.path().join("ensemble");
    let mut child = isolated(env!("CARGO_BIN_EXE_quorate"))
        .args(["dev", "--client-port", &free_ports().to_string(), "--dir"])
        .arg(&ensemble)
        .stdout(Stdio::piped())
        .spawn()
        .expect("the binary runs");
    let output = child.stdout.take().expect("it is piped");
    let mut lines = BufReader::new(output).lines().map_while(Result::ok);
    let mut connect = None;
    for line in lines.by_ref() {
        if let Some(string) = line.strip_prefix("connect string: ") {
            connect = Some(string.to_owned());
        }
        if line.starts_with("leader: server ") {
            break;
        }
    }
    let servers: Vec<PathBuf> = (1..=3)
        .map(|id| ensemble.join(format!("server{id}/data")))
        .collect();
    write(&connect.expect("it says where to connect"));
    while_it_runs(&servers);
    signal(&child, Signal::INT);
    for _ in lines {}
    assert!(child.wait().expect("it is our child").success());
    Left {
        _folder: folder,
        servers,
    }
}

fn write(connect: &str) {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    runtime.expect("a runtime").block_on(async {
        let client = Client::connect(connect).await.expect("it connects");
        client
            .create("/config", b"some data")
            .await
            .expect("it is created");
        for _ in 0..10 {
            let member = client
                .create("/config/member-", b"")
                .ephemeral()
                .sequential();
            member.await.expect("it is created");
        }
        client.set("/config", b"other").await.expect("it is set");
        client.close().await;
        // A majority has it by now; each is to have it.
        for server in connect.split(',') {
            let client = Client::connect(server).await.expect("it connects");
            client.sync("/config").await.expect("it catches up");
            client.close().await;
        }
    });
}

fn quorate(args: &[&str], folders: &[PathBuf]) -> Output {
    isolated(env!("CARGO_BIN_EXE_quorate"))
        .args(args)
        .args(folders)
        .output()
        .expect("the binary runs")
}

fn text(bytes: &[u8]) -> &str {
    std::str::from_utf8(bytes).expect("UTF-8")
}

/// Asserts the exit code, and returns standard output.
fn said(output: &Output, code: i32) -> &str {
    let (out, error) = (text(&output.stdout), text(&output.stderr));
    assert_eq!(output.status.code(), Some(code), "{out}\n{error}");
    out
}

fn segment(folder: &Path) -> PathBuf {
    let files = fs::read_dir(folder).expect("it is there");
    let mut segments: Vec<PathBuf> = files
        .map(|file| file.expect("an entry").path())
        .filter(|path| path.extension().is_some_and(|extension| extension == "log"))
        .collect();
    segments.sort();
    segments.swap_remove(0)
}

/// One test, because an ensemble takes its time to come and go.
#[test]
fn what_servers_leave_behind_can_be_checked_dumped_and_merged() {
    let left = leave_behind(|servers| {
        let refused = quorate(&["check"], &servers[..1]);
        said(&refused, 3);
        let error = text(&refused.stderr);
        assert_names(error, &[&servers[0].display().to_string(), "process "]);
        assert_eq!(error.lines().count(), 1, "{error}");
    });
    let all = &left.servers;
    let one = &all[..1];

    for server in all {
        let output = quorate(&["check"], std::slice::from_ref(server));
        let out = said(&output, 0);
        let json = quorate(&["check", "--format", "json"], std::slice::from_ref(server));
        let report: serde_json::Value = serde_json::from_str(said(&json, 0)).expect("JSON");
        assert_eq!(report["start"]["verdict"], "starts");
        assert!(out.contains("(0 ephemeral)"), "{out}");
    }
    let output = quorate(&["check", "--format", "json"], one);
    let report: serde_json::Value = serde_json::from_str(said(&output, 0)).expect("JSON");
    assert_eq!(report["start"]["verdict"], "starts");
    assert_eq!(report["problems"], serde_json::json!([]));
    // The number is too large for many tools.
    let id = report["identity"]["cluster"].as_u64().expect("a number");
    assert_eq!(report["identity"]["ensemble"], format!("{id:016x}"));

    let output = quorate(&["log", "dump"], one);
    let out = said(&output, 0);
    assert!(out.contains("create /config, 9 bytes"), "{out}");
    assert!(
        out.contains("create /config/member- ephemeral sequential, 0 bytes"),
        "{out}"
    );
    assert!(out.contains("close session 0x"), "{out}");
    assert!(!out.contains("some data"), "{out}");
    let first = out.lines().next().expect("a line").trim_start();
    assert!(first.starts_with("1  0x"), "{first}");
    let output = quorate(&["log", "dump", "--from", "2", "--to", "3"], one);
    assert_eq!(said(&output, 0).lines().count(), 2);
    let output = quorate(&["log", "dump", "--all"], one);
    let out = said(&output, 0);
    assert!(out.contains("vote "), "{out}");
    assert!(out.contains("committed "), "{out}");

    let output = quorate(&["log", "merge"], all);
    let out = said(&output, 0);
    assert!(out.contains("committed "), "{out}");
    let output = quorate(&["log", "merge", "--format", "json"], all);
    let history = History::read_from(said(&output, 0).as_bytes()).expect("a history's log");
    let log = history.log.expect("there is a log");
    let is_write = |command: &LogCommand| {
        matches!(
            command,
            LogCommand::Write {
                write: Request::Create { .. },
                ..
            }
        )
    };
    let writes = log.entries.iter().filter(|entry| is_write(&entry.command));
    assert_eq!(writes.count(), 11);

    let twice = [all[0].clone(), all[0].clone()];
    said(&quorate(&["log", "merge"], &twice), 2);

    // The bits of an entry.
    let path = segment(&all[0]);
    let mut bytes = fs::read(&path).expect("it is there");
    let at = bytes
        .windows(9)
        .position(|window| window == b"some data")
        .expect("it is in the log");
    bytes[at] ^= 1;
    fs::write(&path, bytes).expect("it can be written");
    let output = quorate(&["check"], one);
    let out = said(&output, 3);
    assert!(
        out.contains("PROBLEM: ") && out.contains(" at byte "),
        "{out}"
    );
    assert_names(out, &["set-aside", "quorate recover --dry-run"]);
    said(&quorate(&["log", "dump"], one), 3);
    said(&quorate(&["log", "merge"], all), 3);
    let output = quorate(&["log", "dump", "--all"], one);
    let out = said(&output, 3);
    assert!(out.contains("DAMAGED: ") && out.contains("vote "), "{out}");
    // The others do not need it.
    said(&quorate(&["log", "merge"], &all[1..]), 0);
}

#[test]
fn a_folder_that_is_not_there_is_named_in_one_line() {
    let output = isolated(env!("CARGO_BIN_EXE_quorate"))
        .args(["check", "/nowhere/at/all"])
        .output()
        .expect("the binary runs");
    said(&output, 3);
    let error = text(&output.stderr);
    assert!(
        error.starts_with("quorate: cannot read /nowhere/at/all"),
        "{error}"
    );
    assert_eq!(error.lines().count(), 1, "{error}");
}
