//! A server that cannot start prints the reason in one line, exits with the matching code and
//! leaves its directories unchanged.

use std::collections::BTreeSet;
use std::fs;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Instant;

use quorate_tests::client::{create, get_data, set_data};
use quorate_tests::disk::damage;
use quorate_tests::ensemble::copy_folder;
use quorate_tests::prerequisites::{Need, require};
use quorate_tests::process::run;
use quorate_tests::this_test::{assert_begins, assert_has};

use crate::single_server::harness::{
    EXIT_BIND, EXIT_DATA_DIRECTORY, EXIT_STORAGE, EXIT_USAGE, Node, PATIENCE, contents, say, words,
};

const SECTOR: usize = 512;

/// Returns a stopped server with several log segments and snapshots, whose first segment is purged.
fn used_node() -> Node {
    used(Node::new().with_busy_storage(), is_log_cut).0
}

fn is_log_cut(node: &Node) -> bool {
    !node.data_dir().join(format!("{:016x}.log", 1)).exists()
}

/// Fills several small log segments, continues until `is_enough`, and stops the server cleanly.
/// Returns the node and how often `/kept` was set.
fn used(node: Node, is_enough: impl Fn(&Node) -> bool) -> (Node, i32) {
    let (mut node, mut client) = node.connected();
    client.ask(&create("/kept", b"first", 0));
    let writes: Vec<_> = (0..1_500)
        .map(|number| set_data("/kept", &vec![b'a'; 3_000 + number], -1))
        .collect();
    let deadline = Instant::now() + PATIENCE;
    let mut count = 0;
    // On a busy disk, one round of writes may produce too few snapshots.
    while count == 0 || !is_enough(&node) {
        assert!(Instant::now() < deadline, "the log is never cut");
        client.ask_all(&writes);
        count += 1_500;
    }
    node.stop(PATIENCE);
    (node, count)
}

/// Asserts that startup fails with `code` and one line containing all of `words`, and leaves the
/// data directory unchanged.
#[track_caller]
fn refuses(node: &mut Node, code: i32, words: &[&str]) -> String {
    let before = contents(&node.data_dir());
    let line = refusal(node.command(), code, words);
    let after = contents(&node.data_dir());
    let differs = |path: &&PathBuf| before.get(*path) != after.get(*path);
    let changed: Vec<&PathBuf> = before.keys().chain(after.keys()).filter(differs).collect();
    assert!(changed.is_empty(), "changed on disk: {changed:?}; {line}");
    line
}

/// Asserts that startup rejects the data directory.
#[track_caller]
fn refuses_data(node: &mut Node, words: &[&str]) {
    refuses(node, EXIT_DATA_DIRECTORY, words);
}

#[track_caller]
fn refusal(mut command: Command, code: i32, words: &[&str]) -> String {
    command.env("QUORATE_LOG_LEVEL", "off");
    let done = run(command, "", PATIENCE).unwrap();
    let line = done.stderr;
    assert_eq!((done.code, &*done.stdout), (Some(code), ""), "{line}");
    assert_eq!(line.lines().count(), 1, "one line is enough: {line}");
    assert_begins(&line, "quorate: ");
    words.iter().for_each(|word| assert_has(&line, word));
    line
}

fn files(node: &Node, suffix: &str) -> Vec<PathBuf> {
    let all = fs::read_dir(node.data_dir()).unwrap();
    let mut found: Vec<PathBuf> = all.map(|file| file.unwrap().path()).collect();
    found.retain(|path| name(path).ends_with(suffix));
    found.sort();
    found
}

/// Flips a bit.
fn flip(path: &Path, offset: usize) {
    let mut bytes = fs::read(path).unwrap();
    bytes[offset] ^= 0x10;
    fs::write(path, bytes).unwrap();
}

fn name(path: &Path) -> &str {
    path.file_name().unwrap().to_str().unwrap()
}

/// A bitwise CRC-32C, independent of the server's implementation.
fn crc32c(bytes: &[u8]) -> u32 {
    !bytes.iter().fold(!0, |crc, byte| {
        (0..8).fold(crc ^ u32::from(*byte), |crc, _| match crc & 1 {
            0 => crc >> 1,
            _ => (crc >> 1) ^ 0x82f6_3b78,
        })
    })
}

/// Writes a format version into a header whose last four bytes are its checksum.
fn set_version(path: &Path, header_bytes: usize, version: u32) {
    let mut bytes = fs::read(path).unwrap();
    bytes[8..12].copy_from_slice(&version.to_le_bytes());
    let checksum = crc32c(&bytes[..header_bytes - 4]);
    bytes[header_bytes - 4..header_bytes].copy_from_slice(&checksum.to_le_bytes());
    fs::write(path, bytes).unwrap();
}

#[test]
fn a_port_in_use_is_refused_before_the_data_is_touched() {
    let mut node = Node::new();
    let other = TcpListener::bind(node.address()).unwrap();
    let address = node.address().to_string();
    refuses(&mut node, EXIT_BIND, &[&address, "in use", "port"]);
    assert!(!node.data_dir().exists(), "nothing was created");
    drop(other);
    node.start();
}

#[test]
fn data_directory_in_use_is_refused_without_disturbing_its_server() {
    let (node, mut client) = Node::new().connected();
    client.ask(&create("/a", b"1", 0));
    let mut second = Node::new();
    second.set_data_dir(&node.data_dir());
    let holder = format!("process {}", node.pid());
    let folder = node.data_dir().display().to_string();
    let words = [&*folder, "in use", &holder, "stop"];
    refusal(second.command(), EXIT_DATA_DIRECTORY, &words);
    assert_eq!(client.ask(&set_data("/a", b"2", 0)).code(), 0);
}

#[test]
fn a_data_directory_that_is_a_file_is_refused() {
    let mut node = Node::new();
    fs::write(node.data_dir(), b"precious").unwrap();
    let folder = node.data_dir().display().to_string();
    refuses_data(&mut node, &[&folder, "not a directory"]);
    assert_eq!(fs::read(node.data_dir()).unwrap(), b"precious");
}

#[test]
#[ignore = "CI tier: needs root, to mount a directory read-only"]
fn a_data_directory_that_cannot_be_written_is_refused() {
    require(&[Need::Mounts]);
    let mut node = used_node();
    // Root ignores permissions, so use a read-only mount.
    let folder = node.data_dir().display().to_string();
    let script = format!(
        "mount --bind '{folder}' '{folder}' && mount -o remount,bind,ro '{folder}' && exec \"$@\""
    );
    let program = words(["unshare", "--mount", "sh", "-c", &script, "sh"]);
    node.launch().wrapper = program;
    let words = [&*folder, "read-only"];
    refuses_data(&mut node, &words);
    node.launch().wrapper.clear();
    node.start();
}

/// Damages one server's data in each of several ways.
#[test]
fn unusable_data_is_refused_with_the_reason() {
    let mut node = used_node();
    let (data, whole) = (node.data_dir(), node.folder().join("whole"));
    copy_folder(&data, &whole).unwrap();
    let mut other = Node::new().started();
    other.stop(PATIENCE);
    let foreign = files(&other, ".log").remove(0);
    let (logs, snapshots) = (files(&node, ".log"), files(&node, ".snap"));
    let (identity, last) = (data.join("identity"), logs.last().unwrap());
    let remove = |files: &[PathBuf]| files.iter().for_each(|file| fs::remove_file(file).unwrap());
    let mut refused = |sentence: &str, words: &[&str]| {
        say(sentence);
        refuses_data(&mut node, words);
        copy_folder(&whole, &data).unwrap();
    };

    let sentence = "files of a newer format are refused";
    set_version(&identity, 64, 2);
    let words = ["identity", "version 2", "up to 1"];
    refused(sentence, &words);
    set_version(last, SECTOR, 9);
    let words = [name(last), "version 9", "up to 1"];
    refused(sentence, &words);

    let sentence = "a missing log segment is refused by name";
    for segment in &logs[..2] {
        fs::remove_file(segment).unwrap();
        refused(sentence, &[name(segment), "missing", "backup"]);
    }
    remove(&logs);
    refused(sentence, &["missing", "backup"]);

    fs::remove_file(&identity).unwrap();
    let sentence = "a missing identity beside a log is refused";
    refused(sentence, &["identity", "missing"]);
    fs::copy(&foreign, last).unwrap();
    let sentence = "files of another server are refused";
    refused(sentence, &[name(last), "belongs to", "check"]);
    fs::write(data.join("myid"), "2").unwrap();
    let sentence = "data of another server id is refused";
    let words = ["server 1", "server 2"];
    refused(sentence, &words);

    // Without the start of the log, the contents of the snapshots cannot be rebuilt.
    let sentence = "damage that nothing makes up for is refused";
    snapshots.iter().for_each(|file| damage(file).unwrap());
    refused(sentence, &[".snap", "damaged", "backup"]);
    remove(&snapshots);
    refused(sentence, &["snapshot", "missing"]);
    node.start();
}

#[test]
fn flipped_bit_in_the_log_is_refused_with_file_and_offset() {
    // Without snapshots no segment is purged, so the first is full.
    let node = Node::new().with("quorate.logSegmentBytes", "1048576");
    let (mut node, _) = used(node, |_| true);
    let segments = files(&node, ".log");
    assert!(segments.len() > 2, "{segments:?}");
    // A batch that does not fit goes to the next segment, so this one ends in unused zeros.
    let contents = fs::read(&segments[0]).unwrap();
    let end = contents.iter().rposition(|byte| *byte != 0).unwrap();
    let segment = name(&segments[0]);
    let words = [segment, "damaged", "byte ", "backup"];
    for place in [SECTOR * 2 + 3, end / 2, end] {
        flip(&segments[0], place);
        refuses_data(&mut node, &words);
        flip(&segments[0], place);
    }
    node.start();
    let kept = node.connect().ask(&get_data("/kept", false));
    assert_eq!(kept.stat().unwrap().version, 1_500);
}

#[test]
fn damaged_newest_snapshot_falls_back_to_an_older_one_and_the_log() {
    let (mut node, writes) = used(Node::new().with_busy_storage(), is_log_cut);
    let snapshots = files(&node, ".snap");
    assert!(snapshots.len() > 1, "{snapshots:?}");
    let newest = snapshots.last().unwrap();
    damage(newest).unwrap();
    node.start();
    let reply = node.connect().ask(&get_data("/kept", false));
    assert_eq!(reply.stat().unwrap().version, writes);
    assert_eq!(reply.data().unwrap().len(), 3_000 + 1_499);
    node.stop(PATIENCE);
    let log = node.log();
    assert_has(&log, name(newest));
    assert_has(&log, "damaged");
}

#[test]
fn a_missing_zoo_cfg_is_refused() {
    let node = Node::new();
    let command = node.command_with(&node.folder().join("absent.cfg"));
    refusal(command, EXIT_USAGE, &["absent.cfg"]);
    assert!(!node.data_dir().exists());
}

#[test]
fn a_bad_value_in_zoo_cfg_is_refused_with_its_line() {
    for (key, value) in [
        ("tickTime", "soon"),
        ("tickTime", "0"),
        ("maxClientCnxns", "-3x"),
        ("minSessionTimeout", "70000"),
        ("snapCount", "99999999999999999999"),
        ("secureClientPort", "2281"),
    ] {
        let mut node = Node::new().with(key, value);
        let line = refuses(&mut node, EXIT_USAGE, &["zoo.cfg", key]);
        let place = line.split("zoo.cfg:").nth(1);
        let has_number = place.is_some_and(|it| it.starts_with(|it: char| it.is_ascii_digit()));
        assert!(has_number, "{line}");
        assert!(!node.data_dir().exists());
    }
}

#[test]
fn exit_codes_differ() {
    let codes = [EXIT_USAGE, EXIT_DATA_DIRECTORY, EXIT_BIND, EXIT_STORAGE];
    assert_eq!(BTreeSet::from(codes).len(), codes.len());
}
