//! What is in the file, and what is not.

use std::fs;

use quorate_protocol::extension::ExtendedWrite;
use quorate_protocol::multi::MultiOp;
use quorate_protocol::{AclEntry, ErrorCode, Id, Password, Perms, SessionId, request};
use quorate_state::{Action, Command, Connection, Origin, Rules, State, Write};

use super::file::LogFile;
use super::*;
use crate::system::clock::SystemClock;

fn config(bytes_max: u64, kept: u32) -> AuditConfig {
    AuditConfig {
        file: None,
        file_bytes_max: bytes_max,
        files_kept: kept,
    }
}

fn start(path: &Path, config: &AuditConfig) -> AuditLog {
    let clock: Arc<dyn Clock> = Arc::new(SystemClock::new());
    AuditLog::start(path, config, &clock).unwrap()
}

fn numbered(zxid: i64) -> Record {
    Record {
        operation: "delete",
        zxid: Some(Zxid(zxid)),
        ..Record::default()
    }
}

/// The zxids of a file's records.
fn zxids(path: &Path) -> Vec<String> {
    let text = fs::read_to_string(path).unwrap_or_default();
    let zxid = |line: &str| {
        let record: serde_json::Value = serde_json::from_str(line).unwrap();
        record["zxid"].as_str().unwrap().to_owned()
    };
    text.lines().map(zxid).collect()
}

#[test]
fn a_record_is_one_line_with_zookeepers_fields_and_no_secret() {
    let record = Record {
        time_ms: 1_797_761_318_123,
        session: SessionId::new(0x1_0000_0000),
        identities: vec![
            Id::new("ip", "10.0.0.7"),
            Id::new("digest", "bob:HASH"),
            Id::superuser(),
        ],
        operation: "setAcl",
        znode: Some("/a\n\"b\"".to_owned()),
        acl: Some(record::acl(&[
            AclEntry::new(Perms::ALL, "digest", "eve:HASH"),
            AclEntry::new(Perms::READ, "digest", "ann:HASH").inherited(),
            AclEntry::new(Perms::READ, "world", "anyone"),
        ])),
        result: Outcome::Failure,
        error: Some(ErrorCode::NoAuth),
        zxid: Some(Zxid(0x2_0000_000a)),
        ..Record::default()
    };
    let mut line = Vec::new();
    record.write(&mut line);
    assert_eq!(
        String::from_utf8(line).unwrap(),
        "{\"time\":\"2026-12-20T10:08:38.123Z\",\"session\":\"0x100000000\",\"user\":\"10.0.0.7,bob\",\
         \"ip\":\"10.0.0.7\",\"operation\":\"setAcl\",\"znode\":\"/a\\n\\\"b\\\"\",\
         \"acl\":\"digest:eve:x:cdrwa,inherit:digest:ann:x:r,world:anyone:r\",\"result\":\"failure\",\"error\":\"NoAuth\",\
         \"zxid\":\"0x20000000a\"}\n"
    );
}

#[test]
fn a_long_file_makes_room_and_the_oldest_goes() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("new/folder/audit.log");
    for run in 0..5 {
        let log = start(&path, &config(1, 2));
        log.add(numbered(run));
        log.close();
    }
    let aside = |number| path.with_file_name(format!("audit.log.{number}"));
    assert_eq!(zxids(&path), ["0x4"]);
    assert_eq!(zxids(&aside(1)), ["0x3"]);
    assert_eq!(zxids(&aside(2)), ["0x2"]);
    assert!(!aside(3).exists());
}

fn failure(zxid: i64, bytes: usize) -> Record {
    Record {
        znode: Some("x".repeat(bytes)),
        result: Outcome::Failure,
        ..numbered(zxid)
    }
}

#[test]
fn failures_of_any_number_and_size_do_not_rotate_a_change_away() {
    for (count, bytes) in [(2_000, 1), (100, 3_000), (12, 100_000)] {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("audit.log");
        let log = start(&path, &config(10_000, 1));
        log.add(numbered(1));
        (0..count).for_each(|number| log.add(failure(2 + number, bytes)));
        log.close();
        assert_eq!(zxids(&path)[0], "0x1", "{count} of {bytes} bytes");
        let overflow = zxids(&path.with_extension("log.failures"));
        assert_eq!(overflow.last(), Some(&format!("{:#x}", count + 1)));
        assert!(fs::read_dir(dir.path()).unwrap().count() <= 3);
        // A restart does not record them again.
        let log = start(&path, &config(10_000, 1));
        assert!(log.has_written(Zxid(count + 1), 0));
    }
}

#[test]
fn failures_return_to_the_audit_log_with_its_next_file() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("audit.log");
    let (mut files, _) = Files::open(&path, 1_000, 1).unwrap();
    let mut write = |record: Record| {
        let (mut batch, is_failure) = (Batch::default(), record.result == Outcome::Failure);
        files.add(&mut batch, is_failure, |out| record.write(out));
        files.write(&mut batch).unwrap();
    };
    write(failure(1, 300));
    write(failure(2, 300));
    assert_eq!(zxids(&path), ["0x1"]);
    write(Record {
        result: Outcome::Success,
        ..failure(3, 600)
    });
    write(failure(4, 1));
    write(failure(5, 1));
    assert_eq!(zxids(&path), ["0x3", "0x4", "0x5"]);
    assert_eq!(zxids(&path.with_extension("log.failures")), ["0x2"]);
}

#[test]
fn failures_leave_queue_capacity_for_changes() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("audit.log");
    let log = start(&path, &config(1 << 20, 1));
    let shared = log.0.as_ref().unwrap();
    // As if the writer were this far behind.
    shared
        .queued_bytes
        .fetch_add(QUEUE_BYTES_FOR_FAILURES, Relaxed);
    log.add(failure(1, 1));
    log.add(numbered(2));
    log.close();
    let text = fs::read_to_string(&path).unwrap();
    assert!(
        text.contains("\"0x2\"") && !text.contains("\"0x1\""),
        "{text}"
    );
    assert!(text.contains("\"lost\":1"), "{text}");
}

#[test]
fn a_file_that_was_moved_is_begun_anew_and_a_torn_line_stays_alone() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("audit.log");
    fs::write(&path, "{\"torn").unwrap();
    let (mut file, last) = LogFile::open(&path, 1 << 20, 2).unwrap();
    assert_eq!(last, None);
    file.append(b"{\"zxid\":\"0x1\"}\n").unwrap();
    assert_eq!(
        fs::read_to_string(&path).unwrap(),
        "{\"torn\n{\"zxid\":\"0x1\"}\n"
    );
    fs::rename(&path, dir.path().join("moved")).unwrap();
    file.append(b"{\"zxid\":\"0x2\"}\n").unwrap();
    file.file.bytes_max = 1;
    file.append(b"").unwrap();
    assert_eq!(zxids(&path), ["0x2"]);
    assert_eq!(LogFile::open(&path, 1 << 20, 2).unwrap().1, Some(Zxid(2)));
}

#[test]
fn what_an_earlier_run_has_written_is_not_written_again() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("audit.log");
    let log = start(&path, &config(1 << 20, 2));
    assert!(log.has_written(Zxid(5), 0), "from before there was a log");
    assert!(!log.has_written(Zxid(5), i64::MAX));
    log.add(numbered(5));
    log.close();
    let log = start(&path, &config(1 << 20, 2));
    assert!(log.has_written(Zxid(5), 0));
    assert!(
        !log.has_written(Zxid(6), 0),
        "committed, and not applied before the stop"
    );
    assert!(!log.has_written(Zxid(1), i64::MAX), "of another ensemble");
    log.close();
    assert!(
        AuditLog::default().has_written(Zxid(6), i64::MAX),
        "there is no log"
    );
}

#[test]
fn records_that_found_no_room_are_counted_in_the_next_line() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("audit.log");
    let log = start(&path, &config(1 << 20, 2));
    log.add(Record {
        znode: Some("x".repeat(QUEUE_BYTES)),
        ..numbered(1)
    });
    log.add(numbered(2));
    log.close();
    let text = fs::read_to_string(&path).unwrap();
    assert!(
        text.contains("\"operation\":\"auditRecordsLost\"") && text.contains("\"lost\":1"),
        "{text}"
    );
    assert!(
        text.contains("\"0x2\"") && !text.contains("\"0x1\""),
        "{text}"
    );
}

#[test]
fn a_log_that_cannot_be_written_is_named() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("file/audit.log");
    fs::write(dir.path().join("file"), "").unwrap();
    let clock: Arc<dyn Clock> = Arc::new(SystemClock::new());
    assert!(AuditLog::start(&path, &config(1, 1), &clock).is_err());
}

/// A session of server 1, whose commands are applied one after the other.
struct Client {
    log: AuditLog,
    state: State,
    sequence: u64,
}

impl Client {
    fn apply(&mut self, server: u64, action: Action) {
        let zxid = Zxid(i64::try_from(self.sequence).unwrap() + 1);
        let command = Command {
            // Later than this test.
            time_ms: 4_000_000_000_000,
            origin: Origin {
                connection: Connection { server, number: 1 },
                sequence: self.sequence,
            },
            rules: Rules::default(),
            action,
        };
        self.sequence += 1;
        let draft = self.log.draft(1, zxid, &command);
        let applied = self.state.apply(zxid, command);
        if let Some(draft) = draft {
            self.log.add_applied(draft, zxid, &applied);
        }
    }

    fn session(&self) -> SessionId {
        self.state.sessions().next().unwrap().0
    }

    fn write(&mut self, write: Write) {
        let action = Action::Write {
            session: self.session(),
            identities: vec![Id::new("ip", "::1"), Id::new("sasl", "bob")].into(),
            write,
            advances_enabled: false,
        };
        self.apply(1, action);
    }
}

fn create(path: &str, flags: i32) -> request::Create {
    request::Create {
        path: path.to_owned(),
        data: Some("data of /a".into()),
        acl: vec![AclEntry::open()],
        flags,
    }
}

fn delete(path: &str) -> request::Delete {
    request::Delete {
        path: path.to_owned(),
        version: -1,
    }
}

#[test]
fn each_change_is_recorded_with_what_became_of_it() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("audit.log");
    let mut client = Client {
        log: start(&path, &config(1 << 20, 2)),
        state: State::new(),
        sequence: 0,
    };
    let open = Action::OpenSession {
        timeout_ms: 1000,
        password: Password::new([1; Password::BYTES]),
    };
    client.apply(1, open);
    client.write(Write::Create(create("/a", 0)));
    client.write(Write::Create2(create("/a/s-", 3)));
    client.write(Write::Delete(delete("/missing")));
    client.write(Write::Multi(vec![
        MultiOp::Check(request::Check {
            path: "/a".to_owned(),
            version: -1,
        }),
        MultiOp::Create(create("/b", 4)),
        MultiOp::Delete(delete("/b")),
    ]));
    client.write(Write::Multi(vec![
        MultiOp::Create(create("/c", 0)),
        MultiOp::Delete(delete("/missing")),
    ]));
    // All of these succeed, but the first two change nothing.
    let try_remove = |path: &str| ExtendedWrite::TryRemove(delete(path));
    client.write(Write::Extended(try_remove("/missing/child")));
    client.write(Write::Multi(vec![MultiOp::Extended(try_remove(
        "/missing",
    ))]));
    client.write(Write::Create(create("/d", 0)));
    client.write(Write::Extended(try_remove("/d")));
    let session = client.session();
    client.apply(1, Action::CloseSession { session });
    client.log.close();
    let text = fs::read_to_string(&path).unwrap();
    assert!(!text.contains("data of"), "{text}");
    let lines: Vec<String> = text
        .lines()
        .map(|line| {
            let record: serde_json::Value = serde_json::from_str(line).unwrap();
            let field = |name: &str| record[name].as_str().unwrap_or("-").to_owned();
            [
                "user",
                "operation",
                "znode",
                "znode_type",
                "result",
                "error",
            ]
            .map(field)
            .join(" ")
        })
        .collect();
    assert_eq!(
        lines,
        [
            "::1,bob create /a persistent success -",
            "::1,bob create /a/s-0000000000 ephemeral_sequential success -",
            "::1,bob delete /missing - failure NoNode",
            "::1,bob create /b container success -",
            "::1,bob delete /b - success -",
            "::1,bob multiOperation - - failure NoNode",
            "::1,bob create /d persistent success -",
            "::1,bob tryRemove /d - success -",
            "- ephemeralZNodeDeletionOnSessionCloseOrExpire /a/s-0000000000 - success -",
        ]
    );
}

#[test]
fn what_clients_of_other_servers_change_is_in_their_logs() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("audit.log");
    let log = start(&path, &config(1 << 20, 2));
    let mut client = Client {
        log: log.clone(),
        state: State::new(),
        sequence: 0,
    };
    let session = SessionId::new(1).unwrap();
    client.apply(2, Action::CloseSession { session });
    log.close();
    assert_eq!(fs::read_to_string(&path).unwrap(), "");
}
