//! `quorate set-aside`, and the commands that restore without a shell.

use std::fs::{self, File};
use std::io::Write as _;
use std::process::Stdio;

use tempfile::TempDir;

use crate::environment::isolated;
use crate::lone::{Lone, wait};
use crate::run::{assert_names, quorate, said, text};
use crate::serve::Server;

#[test]
fn a_stopped_server_is_emptied_restored_from_standard_input_and_its_old_data_kept() {
    let directory = TempDir::new().expect("a directory");
    let mut server = Lone::of(
        env!("CARGO_BIN_EXE_quorate").into(),
        directory.path(),
        "admin.serverPort=0\n",
    );
    let (data, backup) = (server.data(), server.data().join("saved.tar"));
    let set_aside = |flags: &[&str]| quorate(&[&["set-aside", text(&data)], flags].concat());
    let run = |server: &Lone, words: [&str; 2]| {
        quorate(&[words[0], words[1], "--server", &server.address()])
    };
    server.start();
    wait(async { server.client().await.close().await });
    said(&run(&server, ["create", "/saved"]), 0);
    said(
        &quorate(&["snapshot", "save", text(&data), text(&backup)]),
        0,
    );
    said(&run(&server, ["create", "/later"]), 0);
    said(&set_aside(&[]), 3);
    server.stop();

    let printed = said(&set_aside(&[]), 0);
    let aside = printed.split_whitespace().last().expect("a path");
    assert_names(
        &said(&quorate(&["export", aside, "--format", "jsonl"]), 0),
        &["/later"],
    );
    assert!(!said(&set_aside(&[]), 0).contains("set-aside-"));
    assert_names(
        &said(&quorate(&["snapshot", "list", text(&data)]), 0),
        &[text(&backup)],
    );
    let mut restore = isolated(env!("CARGO_BIN_EXE_quorate"));
    restore.args(["snapshot", "restore", "-", text(&data)]);
    said(
        &restore
            .stdin(File::open(&backup).expect("a file"))
            .output()
            .expect("it runs"),
        0,
    );

    server.start();
    wait(async { server.client().await.close().await });
    assert_names(&said(&set_aside(&["--purge"]), 0), &[aside]);
    assert!(fs::exists(aside).expect("a directory"));
    said(&set_aside(&["--purge", "--yes"]), 0);
    assert!(!fs::exists(aside).expect("a directory"));
    said(&run(&server, ["get", "/saved"]), 0);
    said(&run(&server, ["get", "/later"]), 6);
}

#[test]
fn an_interrupted_run_keeps_servers_out_until_it_is_repeated() {
    let directory = TempDir::new().expect("a directory");
    let data = directory.path();
    let mut server = Server::start(data, &[]);
    server.says("serving clients");
    server.end();
    // A directory in the way of one file stops the moves half-way.
    let mark = "`quorate set-aside` did not finish: run it again, to complete set-aside-1\n";
    fs::write(data.join("unusable"), mark).expect("a file");
    fs::write(data.join("version-2"), "").expect("a file");
    fs::create_dir_all(data.join("set-aside-1/version-2")).expect("a directory");
    said(&quorate(&["set-aside", text(data)]), 3);
    assert_names(&Server::refused(data), &["set-aside"]);
    said(&quorate(&["set-aside", text(data), "--purge", "--yes"]), 3);
    fs::remove_dir(data.join("set-aside-1/version-2")).expect("it is empty");
    let other = TempDir::new().expect("a directory");
    let with_other_log = ["set-aside", text(data), "--log-dir", text(other.path())];
    assert_names(&said(&quorate(&with_other_log), 3), &["--log-dir"]);
    said(&quorate(&["set-aside", text(data)]), 0);
    said(&quorate(&["check", text(&data.join("set-aside-1"))]), 0);
    Server::start(data, &[]).says("serving clients");
}

#[test]
fn only_a_servers_data_is_moved_or_purged_and_never_without_its_log() {
    let directory = TempDir::new().expect("a directory");
    let (data, log) = (directory.path().join("data"), directory.path().join("log"));
    fs::create_dir_all(data.join("member")).expect("a directory");
    let set_aside = |flags: &[&str]| quorate(&[&["set-aside", text(&data)], flags].concat());
    said(&set_aside(&[]), 3);
    fs::remove_dir(data.join("member")).expect("it has not moved");

    let settings = format!("admin.serverPort=0\ndataLogDir={}\n", log.display());
    let mut server = Lone::of(
        env!("CARGO_BIN_EXE_quorate").into(),
        directory.path(),
        &settings,
    );
    server.start();
    wait(async { server.client().await.close().await });
    server.stop();
    let others = [
        "backups",
        "proxy",
        "set-aside-photos",
        "set-aside-20261220T100838Z.keep",
    ]
    .map(|name| data.join(name));
    for other in &others {
        fs::create_dir(other).expect("a directory");
    }
    assert_names(&said(&set_aside(&[]), 3), &["--log-dir"]);
    let unmounted = TempDir::new().expect("a directory");
    said(&set_aside(&["--log-dir", text(unmounted.path())]), 3);
    said(&quorate(&["set-aside", text(&log)]), 3);
    said(
        &quorate(&["set-aside", text(&log), "--log-dir", text(&data)]),
        3,
    );
    said(&set_aside(&["--log-dir", text(&log)]), 0);
    said(
        &set_aside(&["--log-dir", text(&log), "--purge", "--yes"]),
        0,
    );
    assert!(others.iter().all(|other| other.exists()));
    // Any file that a later version adds to the data has to be moved too.
    let left = [&data, &log].map(|it| fs::read_dir(it).expect("a directory"));
    let left = left
        .into_iter()
        .flatten()
        .map(|it| it.expect("an entry").path());
    let left = Vec::from_iter(left.filter(|it| !others.contains(it) && !it.ends_with("lock")));
    assert!(left.is_empty(), "{left:?}");
}

#[test]
fn a_restore_that_is_reading_standard_input_keeps_a_second_one_and_a_server_out() {
    let directory = TempDir::new().expect("a directory");
    let data = directory.path();
    let restore = || {
        let mut restore = isolated(env!("CARGO_BIN_EXE_quorate"));
        restore.args(["snapshot", "restore", "-", text(data)]);
        restore
    };
    let mut first = restore().stdin(Stdio::piped()).spawn().expect("it runs");
    // More than a pipe holds, so the command has begun to read.
    let input = first.stdin.as_mut().expect("a pipe");
    input.write_all(&vec![0; 4 << 20]).expect("it reads");
    said(
        &restore().stdin(Stdio::null()).output().expect("it runs"),
        3,
    );
    assert!(data.join("standard-input.tmp").exists());
    first.kill().expect("it is running");
    first.wait().expect("it exits");
    assert_names(&Server::refused(data), &["snapshot restore"]);
    let empty = restore().stdin(Stdio::null()).output().expect("it runs");
    assert_names(&said(&empty, 3), &["standard input"]);
}
