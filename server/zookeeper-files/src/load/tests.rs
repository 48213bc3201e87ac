use std::cell::Cell;
use std::fs;
use std::io::Write as _;

use bytes::BytesMut;
use quorate_protocol::{Acl, Perms, Stat, jute};
use quorate_state::{StoredZnode, ZnodeKind};
use serde::Serialize;
use tempfile::TempDir;

use super::*;
use crate::export;

type OneAcl = [(i32, &'static str, &'static str); 1];

const OPEN: OneAcl = [(31, "world", "anyone")];
const SESSION: i64 = 0x1000_0000_0000_0001;
/// The suffix of a transaction since 3.6: the digest version and the digest.
const DIGEST: &[u8] = b"\0\0\0\x02\x01\x02\x03\x04\x05\x06\x07\x08";

/// The data directory of one server.
struct Server(TempDir);

impl Server {
    fn new() -> Self {
        let dir = TempDir::new().unwrap();
        fs::create_dir(dir.path().join("version-2")).unwrap();
        Self(dir)
    }

    fn write(&self, name: &str, bytes: &[u8]) {
        fs::write(self.path(name), bytes).unwrap();
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join("version-2").join(name)
    }

    fn folders(&self) -> Folders {
        let folder = self.0.path().to_owned();
        Folders {
            data: folder.clone(),
            logs: folder,
        }
    }

    fn load(&self) -> Result<Option<Restored>, LoadError> {
        load(&self.folders(), &|_, _| {})
    }

    #[track_caller]
    fn restored(&self) -> Restored {
        let restored = self
            .load()
            .unwrap_or_else(|error| panic!("{error}"))
            .expect("there are data");
        assert_eq!(restored.state.audit(9), []);
        let summary = summarize(&self.folders()).unwrap();
        assert_eq!(summary.as_ref(), Some(&restored.summary));
        restored
    }

    #[track_caller]
    fn refusal(&self) -> String {
        match self.load() {
            Ok(found) => panic!("it was loaded: {found:?}"),
            Err(error) => error.to_string(),
        }
    }
}

fn encode(value: &(impl Serialize + ?Sized)) -> Vec<u8> {
    let mut out = BytesMut::new();
    jute::encode(value, &mut out).unwrap();
    out.to_vec()
}

/// Encodes a transaction as a log record.
fn txn(zxid: i64, kind: i32, body: &(impl Serialize + ?Sized)) -> Vec<u8> {
    raw_txn(zxid, kind, &encode(body))
}

fn raw_txn(zxid: i64, kind: i32, body: &[u8]) -> Vec<u8> {
    txn_of(SESSION, zxid, kind, body)
}

fn txn_of(session: i64, zxid: i64, kind: i32, body: &[u8]) -> Vec<u8> {
    let mut bytes = encode(&(session, 1, zxid, zxid * 1000, kind));
    bytes.extend(body);
    let checksum = i64::from(simd_adler32::adler32(&&*bytes));
    let mut record = encode(&(checksum, i32::try_from(bytes.len()).unwrap()));
    record.extend(bytes);
    record.push(b'B');
    record
}

fn create(zxid: i64, path: &str, cversion: i32) -> Vec<u8> {
    txn(zxid, 1, &(path, "data", OPEN.to_vec(), false, cversion))
}

fn log(txns: &[Vec<u8>]) -> Vec<u8> {
    let mut bytes = b"ZKLG\0\0\0\x02\0\0\0\0\0\0\0\0".to_vec();
    bytes.extend(txns.concat());
    bytes
}

fn stat(restored: &Restored, path: &str) -> Stat {
    let stat = restored.state.stat(path);
    stat.unwrap_or_else(|| panic!("there is no {path}"))
}

/// Writes the snapshot of a tree with these znodes, all of them created by `zxid`.
fn snapshot(server: &Server, zxid: i64, paths: &[&str]) -> Vec<u8> {
    let znodes: Vec<_> = paths.iter().map(|path| (*path, zxid)).collect();
    fuzzy_snapshot(server, zxid, &znodes)
}

/// Writes a snapshot with znodes of any zxid; those without a parent are left out.
fn fuzzy_snapshot(server: &Server, last: i64, znodes: &[(&str, i64)]) -> Vec<u8> {
    let mut builder = StateBuilder::new();
    let acl = builder.number_acl(vec![Acl::world(Perms::ALL)]);
    for (path, zxid) in znodes {
        let zxid = *zxid;
        let znode = StoredZnode {
            data: Some(b"old"),
            acl,
            kind: ZnodeKind::Persistent,
            czxid: Zxid(zxid),
            mzxid: Zxid(zxid),
            ctime: 0,
            mtime: 0,
            version: 0,
            aversion: 0,
            children_created: 0,
            pzxid: Zxid(zxid),
        };
        let _ = builder.add(path, &znode);
    }
    let folder = TempDir::new().unwrap();
    let state = builder.finish(Zxid(last));
    let exported = export(&state.view(), folder.path(), &|_, _| {}).unwrap();
    let name = exported.file.file_name().unwrap().to_str().unwrap();
    let bytes = fs::read(&exported.file).unwrap();
    server.write(name, &bytes);
    bytes
}

fn seal(mut bytes: Vec<u8>) -> Vec<u8> {
    let checksum = i64::from(simd_adler32::adler32(&&*bytes));
    bytes.extend(encode(&(checksum, "/")));
    bytes
}

#[test]
fn directories_without_zookeeper_data_load_as_none() {
    let server = Server::new();
    assert!(server.load().unwrap().is_none());
    assert_eq!(summarize(&server.folders()).unwrap(), None);
    // The server crashed before writing to its files.
    server.write("snapshot.0", b"");
    server.write("log.1", b"");
    assert!(server.load().unwrap().is_none());
    server.write("snapshot.0", b"ZKSN\0\0");
    assert!(server.load().unwrap().is_none());
    assert_eq!(summarize(&server.folders()).unwrap(), None);
}

#[test]
fn every_transaction_type_is_replayed() {
    let server = Server::new();
    let acl = [(1, "digest", "u:x")].to_vec();
    let sub = |kind: i32, body: Vec<u8>| (kind, bytes::Bytes::from(body));
    let txns = [
        txn(1, -10, &30_000),
        create(2, "/a", 1),
        // The format before 3.3.3.
        txn(3, 1, &("/a/v0", None::<&str>, OPEN.to_vec(), false)),
        txn(4, 15, &("/e", "", OPEN.to_vec(), true, 2)),
        txn(5, 19, &("/c", "", OPEN.to_vec(), 3)),
        txn(6, 21, &("/t", "", OPEN.to_vec(), 4, 60_000_i64)),
        txn(7, 5, &("/a", "new data", 1)),
        txn(8, 7, &("/a", acl.clone(), 1)),
        txn(9, 2, &"/a/v0"),
        txn(
            10,
            14,
            &vec![
                sub(1, encode(&("/m", "", OPEN.to_vec(), false, 5))),
                sub(13, encode(&("/m", 0))),
                sub(5, encode(&("/m", "set", 1))),
                sub(2, encode("/c")),
            ],
        ),
        txn(11, 14, &vec![sub(-1, encode(&0)), sub(-1, encode(&-101))]),
        txn(12, -1, &-110),
        txn(13, 16, &("/zookeeper/config", "server.1=x", -1)),
        txn(14, 20, &"/gone"),
    ];
    server.write("log.1", &log(&txns));
    let restored = server.restored();
    assert_eq!(restored.transactions, 14);
    assert_eq!(restored.summary.last_zxid, Zxid(14));
    assert_eq!((restored.sessions, restored.torn.is_none()), (1, true));

    let a = Stat {
        czxid: Zxid(2),
        mzxid: Zxid(7),
        ctime: 2000,
        mtime: 7000,
        version: 1,
        cversion: 2,
        aversion: 1,
        ephemeral_owner: 0,
        data_length: 8,
        num_children: 0,
        pzxid: Zxid(9),
    };
    assert_eq!(stat(&restored, "/a"), a);
    assert_eq!(restored.state.node_acl("/a").unwrap()[0].id().id, "u:x");
    assert_eq!(stat(&restored, "/e").ephemeral_owner, SESSION);
    assert_eq!(restored.state.reapable(i64::MAX, 0, 9), ["/t"]);
    assert_eq!(stat(&restored, "/m").version, 1);
    assert!(restored.state.stat("/c").is_none());
    let config = stat(&restored, "/zookeeper/config");
    assert_eq!((config.version, config.aversion), (-1, -1));
    let root = stat(&restored, "/");
    assert_eq!(
        (root.cversion, root.num_children),
        (5, 5),
        "with /zookeeper"
    );
}

/// The close record may or may not include the ephemerals and a digest.
#[test]
fn close_session_is_replayed_in_every_format() {
    let paths = encode(&vec!["/e"]);
    for ends in [
        vec![],
        DIGEST.to_vec(),
        paths.clone(),
        [&paths, DIGEST].concat(),
        encode(&Vec::<&str>::new()),
    ] {
        let server = Server::new();
        let txns = [
            txn(1, -10, &30_000),
            txn(2, 1, &("/e", "", OPEN.to_vec(), true, 1)),
            raw_txn(3, -11, &ends),
            create(4, "/after", 2),
        ];
        server.write("log.1", &log(&txns));
        let restored = server.restored();
        assert!(restored.state.stat("/e").is_none(), "{ends:?}");
        assert_eq!((restored.sessions, restored.transactions), (0, 4));
    }
}

#[test]
fn a_truncated_log_loads_up_to_its_last_complete_record() {
    let txns = [create(1, "/a", 1), create(2, "/b", 2), create(3, "/c", 3)];
    let whole = log(&txns);
    let ends: Vec<usize> = (0..=txns.len()).map(|n| log(&txns[..n]).len()).collect();
    for cut in ends[1]..=whole.len() {
        for zeros in [0, 100] {
            let server = Server::new();
            let mut bytes = whole[..cut].to_vec();
            bytes.resize(cut + zeros, 0);
            server.write("log.1", &bytes);
            let restored = server.restored();
            let known = ends.iter().filter(|end| **end <= cut).count() - 1;
            assert_eq!(restored.transactions, known as u64, "cut at {cut}");
            // A cut within a record's leading zeros is indistinguishable from padding.
            let end = ends[known];
            let is_torn = whole[end..cut].iter().any(|byte| *byte != 0);
            let torn = restored.torn.map(|(_, offset)| offset);
            assert_eq!(torn, is_torn.then_some(end as u64), "cut at {cut}");
        }
    }
}

#[test]
fn damage_followed_by_valid_transactions_is_rejected() {
    let first = log(&[create(1, "/a", 1)]).len();
    let second = log(&[create(1, "/a", 1), create(2, "/b", 2)]).len();
    let whole = log(&[create(1, "/a", 1), create(2, "/b", 2), create(3, "/c", 3)]);
    for at in first..second {
        let server = Server::new();
        let mut bytes = whole.clone();
        bytes[at] ^= 0x40;
        server.write("log.1", &bytes);
        let error = server.refusal();
        for part in [
            "log.1 is damaged".to_owned(),
            format!("at byte {first},"),
            format!("at byte {second}:"),
            format!("truncate --size={first} "),
        ] {
            assert!(error.contains(&part), "{part}: {error}");
        }
        assert!(summarize(&server.folders()).is_err());
    }
}

#[test]
fn gaps_between_logs_are_detected() {
    let epoch = |epoch: i64, counter: i64| (epoch << 32) | counter;
    for (first, next, is_whole) in [
        (2, 3, true),
        (2, 4, false),
        (2, epoch(1, 1), true),
        (2, epoch(5, 1), true),
        (2, epoch(1, 2), false),
    ] {
        let server = Server::new();
        snapshot(&server, 1, &["/s"]);
        server.write(&format!("log.{first:x}"), &log(&[create(first, "/a", 1)]));
        server.write(&format!("log.{next:x}"), &log(&[create(next, "/b", 2)]));
        if is_whole {
            assert_eq!(server.restored().summary.last_zxid, Zxid(next));
        } else {
            let error = server.load().unwrap_err();
            assert!(
                matches!(error, LoadError::Gap { next: found, .. } if found == Zxid(next)),
                "{error}"
            );
        }
    }
}

/// `quorate check` can run while ZooKeeper is still writing.
#[test]
fn a_growing_log_is_read_to_its_listed_size_without_error() {
    let server = Server::new();
    let one = txn(1, -10, &4000);
    server.write("log.1", &log(&[one.clone(), txn(2, -10, &4000)]));
    let listed = DataFile {
        bytes: log(&[one]).len() as u64,
        ..Files::find(&server.folders()).unwrap().logs.remove(0)
    };
    let progress = Progress::new(0, &|_, _| {});
    let mut log = Log::open(&listed, &progress).unwrap().unwrap();
    assert!(log.next().unwrap().is_some());
    assert!(log.next().unwrap().is_none());
    assert!(log.is_growing);
}

#[test]
fn logs_without_a_snapshot_must_start_at_the_first_transaction() {
    let server = Server::new();
    server.write("log.5", &log(&[create(5, "/a", 1)]));
    let error = server.refusal();
    assert!(error.contains("snapshot.trust.empty"), "{error}");

    let server = Server::new();
    let first = (1 << 32) + 1;
    server.write(&format!("log.{first:x}"), &log(&[create(first, "/a", 1)]));
    server.write("currentEpoch", b"3");
    let summary = server.restored().summary;
    assert_eq!((summary.current_epoch, summary.accepted_epoch), (3, 3));
}

#[test]
fn an_incomplete_snapshot_is_skipped_only_if_the_logs_cover_it() {
    let server = Server::new();
    snapshot(&server, 1, &["/s"]);
    let newest = snapshot(&server, 3, &["/s", "/a", "/b"]);
    let txns = [create(2, "/a", 1), create(3, "/b", 2), create(4, "/c", 3)];
    server.write("log.2", &log(&txns));
    assert_eq!(server.restored().transactions, 1);

    server.write("snapshot.3", &newest[..newest.len() / 2]);
    let restored = server.restored();
    assert_eq!(restored.transactions, 3);
    assert_eq!(restored.passed_over[0].file, server.path("snapshot.3"));

    server.write("log.2", &log(&txns[..1]));
    let error = server.load().unwrap_err();
    assert!(
        matches!(error, LoadError::SnapshotLost { last: Zxid(2), .. }),
        "{error}"
    );

    // The snapshot came from a leader of epoch 5 and holds transactions that are in no log.
    let epoch = 5 << 32;
    let later = log(&[create(epoch + 1, "/c", 3)]);
    server.write(&format!("log.{:x}", epoch + 1), &later);
    fs::rename(
        server.path("snapshot.3"),
        server.path(&format!("snapshot.{epoch:x}")),
    )
    .unwrap();
    let error = server.load().unwrap_err();
    assert!(
        matches!(error, LoadError::SnapshotLost { last: Zxid(2), .. }),
        "{error}"
    );
    fs::rename(
        server.path(&format!("snapshot.{epoch:x}")),
        server.path("snapshot.3"),
    )
    .unwrap();
    fs::remove_file(server.path(&format!("log.{:x}", epoch + 1))).unwrap();

    fs::remove_file(server.path("snapshot.1")).unwrap();
    let error = server.refusal();
    assert!(error.contains("there is no older snapshot"), "{error}");
}

#[test]
fn a_snapshot_ahead_of_the_logs_is_rejected() {
    let server = Server::new();
    let bytes = snapshot(&server, 3, &["/a"]);
    fs::remove_file(server.path("snapshot.3")).unwrap();
    server.write("snapshot.2", &bytes);
    let error = server.load().unwrap_err();
    assert!(
        matches!(
            error,
            LoadError::LogsTooShort {
                newest: Zxid(3),
                last: Zxid(2),
                ..
            }
        ),
        "{error}"
    );
    server.write("log.3", &log(&[create(3, "/a", 1)]));
    assert_eq!(server.restored().transactions, 1);
}

#[test]
fn snapshots_of_every_version_and_compression_are_read() {
    let server = Server::new();
    let plain = snapshot(&server, 9, &["/a", "/a/b"]);
    let with = |bytes: &[u8], more: Vec<u8>| seal([bytes, &more].concat());
    let digest_1 = with(&plain, encode(&(9_i64, 1, "1f2e3d")));
    let digest_2 = with(&plain, encode(&(9_i64, 2, 77_i64)));
    let last_zxid = with(&plain, encode(&9_i64));
    let both = with(&digest_2, encode(&9_i64));
    let digest_bytes = digest_2.len();

    let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    gzip.write_all(&both).unwrap();
    let mut snappy = b"\x82SNAPPY\0\0\0\0\x01\0\0\0\x01".to_vec();
    for block in both.chunks(100) {
        let block = snap::raw::Encoder::new().compress_vec(block).unwrap();
        snappy.extend(u32::try_from(block.len()).unwrap().to_be_bytes());
        snappy.extend(block);
    }
    for (name, bytes) in [
        ("snapshot.9", plain.clone()),
        ("snapshot.9", digest_1),
        ("snapshot.9", digest_2),
        ("snapshot.9", last_zxid),
        ("snapshot.9", both),
        ("snapshot.9.gz", gzip.finish().unwrap()),
        ("snapshot.9.snappy", snappy),
    ] {
        let server = Server::new();
        server.write(name, &bytes);
        let restored = server.restored();
        assert_eq!(stat(&restored, "/a/b").czxid, Zxid(9), "{name}");
        assert_eq!(restored.summary.last_zxid, Zxid(9));

        for at in (0..bytes.len()).step_by(7) {
            let mut damaged = bytes.clone();
            damaged[at] ^= 1;
            server.write(name, &damaged);
            // A flipped bit in a compressed stream may leave the contents unchanged.
            if let Ok(loaded) = server.load() {
                let digest = loaded.expect("there are data").state.digest();
                let is_same = name != "snapshot.9" && digest == restored.state.digest();
                assert!(is_same, "{name}, {at}");
            }
            // A snapshot of an older version ends here, so truncation is undetectable.
            if [plain.len(), digest_bytes].contains(&at) {
                continue;
            }
            server.write(name, &bytes[..at]);
            assert!(
                server.load().map_or(true, |found| found.is_none()),
                "{name}, {at}"
            );
        }
    }

    let server = Server::new();
    server.write("snapshot.9", &with(&plain, vec![0; 40]));
    assert!(server.load().is_err());
    let later = [b"ZKSN\0\0\0\x03".as_slice(), &plain[8..]].concat();
    server.write("snapshot.9", &later);
    assert!(server.refusal().contains("format version 3"));
}

#[test]
fn unknown_records_and_format_versions_are_rejected() {
    for (record, part) in [
        (txn(1, 99, &1), "type 99 at byte 16"),
        (txn(1, 2, &("/a", 1)), "4 trailing bytes"),
        (txn(1, 2, &1), "cannot decode"),
        (txn(1, 2, "/zookeeper"), "a system znode"),
        (txn(1, 2, "/"), "its path is not valid"),
    ] {
        let server = Server::new();
        server.write("log.1", &log(&[record]));
        let error = server.refusal();
        assert!(error.contains(part), "{part}: {error}");
    }
    let server = Server::new();
    server.write("log.1", b"ZKLG\0\0\0\x03\0\0\0\0\0\0\0\0");
    assert!(server.refusal().contains("format version 3"));
}

#[test]
fn logs_must_be_in_the_configured_log_directory() {
    let server = Server::new();
    snapshot(&server, 1, &["/s"]);
    let logs = server.0.path().join("logs");
    fs::create_dir_all(logs.join("version-2")).unwrap();
    fs::write(logs.join("version-2/log.2"), log(&[create(2, "/a", 1)])).unwrap();
    let folders = Folders {
        data: server.0.path().to_owned(),
        logs,
    };
    let load = || load(&folders, &|_, _| {});
    assert_eq!(load().unwrap().unwrap().transactions, 1);
    server.write("log.2", &log(&[]));
    assert!(matches!(load(), Err(LoadError::Misplaced { file }) if file == server.path("log.2")));
}

#[test]
fn progress_ends_at_the_last_byte() {
    let server = Server::new();
    snapshot(&server, 1, &["/s"]);
    server.write("log.2", &log(&[create(2, "/a", 1)]));
    let told = Cell::new((0, 0));
    load(&server.folders(), &|done, total| told.set((done, total))).unwrap();
    let bytes = |name| fs::metadata(server.path(name)).unwrap().len();
    let total = bytes("snapshot.1") + bytes("log.2");
    assert_eq!(told.get(), (total, total));
}

#[test]
fn an_export_loads_as_the_same_state() {
    let server = Server::new();
    let txns = [
        txn(1, -10, &30_000),
        create(2, "/a", 1),
        txn(3, 1, &("/a/null", None::<&str>, OPEN.to_vec(), false, 1)),
        txn(4, 15, &("/e", "", OPEN.to_vec(), true, 2)),
        txn(5, 19, &("/c", "", [(1, "sasl", "x")].to_vec(), 3)),
        txn(6, 21, &("/t", "", OPEN.to_vec(), 4, 60_000_i64)),
        create(7, "/zookeeper/quota/a", 1),
        txn(
            8,
            1,
            &(
                "/zookeeper/quota/a/zookeeper_limits",
                "count=9,bytes=9",
                OPEN.to_vec(),
                false,
                1,
            ),
        ),
    ];
    server.write("log.1", &log(&txns));
    let state = server.restored().state;
    let folder = TempDir::new().unwrap();
    let exported = export(&state.view(), folder.path(), &|_, _| {}).unwrap();
    assert_eq!((exported.sessions, exported.lost_sessions), (1, 0));
    assert_eq!(exported.ttl_znodes, 1);

    let copy = Server(folder);
    let loaded = copy.restored();
    assert_eq!(loaded.state.digest(), state.digest());
    assert_eq!(loaded.summary.last_zxid, Zxid(8));
    let again = export(&state.view(), copy.0.path(), &|_, _| {});
    assert!(again.unwrap_err().to_string().contains("is not empty"));
}

/// Replays arbitrary transactions on a few paths, sessions and znode kinds after an arbitrary
/// snapshot. Every znode must have a parent, every ephemeral a session, and no sequence number may
/// repeat.
mod any_log {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    const PATHS: [&str; 10] = [
        "/a",
        "/a/b",
        "/a/b/c",
        "/a/d",
        "/e",
        "/e/f",
        "/zookeeper/x",
        "/zookeeper/quota/a",
        "/zookeeper/quota/a/zookeeper_limits",
        "/zookeeper/quota/a/zookeeper_stats",
    ];

    #[derive(Clone, Copy, Debug)]
    struct Step {
        kind: usize,
        path: &'static str,
        session: i64,
        number: i32,
    }

    fn step() -> impl Strategy<Value = Step> {
        let number = prop_oneof![4 => -1..9, 1 => any::<i32>()];
        let path = prop::sample::select(&PATHS[..]);
        (0..10_usize, path, 1..4_i64, number).prop_map(|(kind, path, session, number)| Step {
            kind,
            path,
            session,
            number,
        })
    }

    fn encoded(zxid: i64, step: Step) -> Vec<u8> {
        let Step { path, number, .. } = step;
        let acl = OPEN.to_vec();
        let (kind, body) = match step.kind {
            0 | 1 => (1, encode(&(path, "data", acl, false, number))),
            2 => (15, encode(&(path, "", acl, true, number))),
            3 => (19, encode(&(path, None::<&str>, acl, number))),
            4 => (21, encode(&(path, "t", acl, number, 1 + i64::from(number)))),
            5 => (2, encode(path)),
            6 => (5, encode(&(path, "count=1,bytes=2", number))),
            7 => (7, encode(&(path, [(1, "ip", "::1")].to_vec(), number))),
            8 => (-10, encode(&number)),
            _ => (-11, encode(&vec![path])),
        };
        txn_of(step.session, zxid, kind, &body)
    }

    proptest! {
        #[test]
        fn makes_a_sound_state(
            stored in vec((prop::sample::select(&PATHS[..]), 1..30_i64), 0..12),
            steps in vec(step(), 30),
        ) {
            let server = Server::new();
            fuzzy_snapshot(&server, 1, &stored);
            let txns: Vec<Vec<u8>> = (2..).zip(&steps).map(|(zxid, step)| encoded(zxid, *step)).collect();
            server.write("log.2", &log(&txns));
            let restored = server.restored();
            prop_assert_eq!(restored.transactions, 30);
        }
    }
}

#[test]
fn a_missing_log_may_be_elsewhere_unless_zookeeper_left_its_log_directory_empty() {
    // Each case has the file names, the state of `dataLogDir` (same as `dataDir`, used by
    // ZooKeeper, or new), and the expected results for a used tree and for an empty one.
    let (same, used, new) = ("the same", "used", "new");
    for (names, logs, expected) in [
        (&[][..], same, [false, false]),
        (&[], used, [false, false]),
        // Version 3.4 writes no initial snapshot.
        (&[], new, [true, true]),
        (&["snapshot.0"], same, [true, true]),
        (&["snapshot.0"], used, [true, false]),
        (&["snapshot.0"], new, [true, true]),
        (&["snapshot.0", "snapshot.1f"], same, [true, true]),
        (&["snapshot.0", "snapshot.1f"], used, [true, false]),
        (&["snapshot.0", "snapshot.1f"], new, [true, true]),
        (&["snapshot.1f"], same, [true, true]),
        (&["snapshot.1f"], new, [true, true]),
        (
            &["snapshot.0", "snapshot.1f", "log.1"],
            same,
            [false, false],
        ),
    ] {
        let server = Server::new();
        for name in names {
            server.write(name, b"x");
        }
        let mut folders = server.folders();
        if logs != same {
            folders.logs = server.0.path().join("log");
        }
        if logs == used {
            fs::create_dir_all(folders.logs.join("version-2")).unwrap();
        }
        let found = [true, false].map(|is_used| log_is_elsewhere(&folders, is_used).unwrap());
        assert_eq!(found, expected, "{names:?}, {logs}");
    }
}

#[test]
fn an_empty_epoch_file_is_reported_and_does_not_prevent_loading() {
    for name in ["currentEpoch", "acceptedEpoch"] {
        let server = Server::new();
        let epoch = 5 << 32;
        snapshot(&server, epoch + 1, &["/a"]);
        assert!(server.restored().epochs_lost.is_none());
        server.write(name, b"");
        let restored = server.load().unwrap().expect("there are data");
        assert_eq!(restored.summary.current_epoch, 5);
        let lost = restored.epochs_lost.expect("it is told").to_string();
        assert!(lost.contains(name), "{lost}");
    }
}
