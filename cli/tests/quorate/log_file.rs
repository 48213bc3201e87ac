//! `--log-file`: where no journal keeps the lines.

use std::fs;
use std::path::Path;

use rustix::process::Signal;
use tempfile::TempDir;

use crate::run::{text, until};
use crate::serve::Server;

#[test]
fn a_log_file_never_outgrows_its_bound_and_the_oldest_goes() {
    const BYTES_MAX: u64 = 2000;
    let folder = TempDir::new().expect("a temporary directory");
    let file = folder.path().join("quorate.log");
    let flags = [
        "--log-file",
        text(&file),
        "--log-file-bytes-max",
        &BYTES_MAX.to_string(),
        "--log-files-kept",
        "2",
        "--log-level",
        "trace",
    ];
    let server = Server::start(&folder.path().join("data"), &flags);
    let old = |age: u32| folder.path().join(format!("quorate.log.{age}"));
    until("there are two old files", || old(2).exists());
    assert_eq!(server.end().code(), Some(0));
    let oldest = fs::read(old(2)).expect("a log file");
    // An idle server logs nothing, but a start fills many files. With a new file, it handles signals before the first rotation.
    fs::remove_file(&file).ok();
    let server = Server::start(&folder.path().join("data"), &flags);
    until("the oldest is replaced", || {
        fs::read(old(2)).is_ok_and(|now| now != oldest)
    });
    assert_eq!(server.end().code(), Some(0));
    assert!(!old(3).exists());
    // The last line may have filled a file, and nothing has begun the next one.
    let files = [file, old(1), old(2)];
    for path in files.iter().filter(|path| path.exists()) {
        let lines = fs::read_to_string(path).expect("a log file");
        let longest = lines.lines().map(str::len).max().unwrap_or_default() as u64;
        assert!(lines.len() as u64 <= BYTES_MAX.max(longest + 1), "{lines}");
        assert!(lines.ends_with('\n'), "{lines}");
    }
}

fn has(file: &Path, text: &str) -> bool {
    fs::read_to_string(file).is_ok_and(|lines| lines.contains(text))
}

#[test]
fn a_log_file_that_was_moved_away_is_begun_anew_after_a_hangup() {
    let folder = TempDir::new().expect("a temporary directory");
    let file = folder.path().join("quorate.log");
    let server = Server::start(&folder.path().join("data"), &["--log-file", text(&file)]);
    until("it serves", || has(&file, "serving clients"));
    fs::rename(&file, folder.path().join("quorate.log-20261224")).expect("a rename");
    server.signal(Signal::HUP);
    until("there is a new file", || has(&file, "SIGHUP"));
    assert!(!has(&file, "serving clients"));
    assert_eq!(server.end().code(), Some(0));
}

#[test]
fn a_server_whose_log_file_has_no_room_serves_and_logs_to_standard_error() {
    let folder = TempDir::new().expect("a temporary directory");
    let data = folder.path().join("data");
    for (file, why) in [
        ("/dev/full", "No space left on device"),
        ("/no/such/folder/quorate.log", "No such file or directory"),
    ] {
        let mut server = Server::start(&data, &["--log-file", file]);
        let line = server.says(file);
        assert!(line.contains(why), "{line}");
        server.says("serving clients");
        assert_eq!(server.end().code(), Some(0));
    }
}
