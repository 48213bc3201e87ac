//! Logs of followers and deposed leaders, written record by record.

use bytes::Bytes;
use prost::Message;
use serde_json::json;

use super::*;
use crate::bolt::Writer;
use crate::database::{
    ALARMS, AUTH, CLUSTER, KEYS, LEASES, MEMBERS, META, REMOVED_MEMBERS, ROLES, USERS,
};
use crate::proto::*;

/// A data directory.
struct Files {
    dir: TempDir,
    segments: Vec<Vec<u8>>,
    crc: u32,
}

impl Files {
    /// Its database is empty.
    fn new(version: &str) -> Self {
        let mut files = Self {
            dir: tempfile::tempdir().unwrap(),
            segments: Vec::new(),
            crc: 0,
        };
        for name in ["member/snap", "member/wal"] {
            fs::create_dir_all(files.dir.path().join(name)).unwrap();
        }
        files.database("db", 0, version).cut();
        files
    }

    fn database(&mut self, name: &str, index: u64, version: &str) -> &mut Self {
        let names = [
            ALARMS,
            AUTH,
            ROLES,
            USERS,
            KEYS,
            LEASES,
            MEMBERS,
            REMOVED_MEMBERS,
        ];
        let mut buckets = Vec::from(names.map(|name| (name, Vec::new())));
        let meta: Vec<(Vec<u8>, Vec<u8>)> = vec![
            ("consistent_index".into(), index.to_be_bytes().into()),
            ("storageVersion".into(), version.into()),
        ];
        // etcd sets the storage version from the cluster's.
        let cluster = (!version.is_empty()).then(|| ("clusterVersion".into(), version.into()));
        buckets.extend([(CLUSTER, Vec::from_iter(cluster)), (META, meta)]);
        buckets.sort_by_key(|(name, _)| *name);
        let (mut writer, mut page, mut file) = (Writer::new(buckets), Vec::new(), Vec::new());
        while writer.next_page(&mut page) {
            file.append(&mut page);
        }
        fs::write(self.dir.path().join("member/snap").join(name), file).unwrap();
        self
    }

    fn record(&mut self, kind: i64, message: &impl Message) -> &mut Self {
        let data = Bytes::from(message.encode_to_vec());
        self.crc = crc32c::crc32c_append(self.crc, &data);
        let crc = self.crc;
        let record = Record { kind, crc, data }.encode_to_vec();
        let padding = record.len().next_multiple_of(8) - record.len();
        let top = if padding > 0 { 0x80 | padding } else { 0 };
        let segment = self.segments.last_mut().unwrap();
        segment.extend(((top as u64) << 56 | record.len() as u64).to_le_bytes());
        segment.extend(record.into_iter().chain(vec![0; padding]));
        self
    }

    fn cut(&mut self) -> &mut Self {
        self.segments.push(Vec::new());
        let metadata = Metadata {
            member_id: 1,
            cluster_id: 2,
        };
        self.record(Record::CRC, &Empty {})
            .record(Record::METADATA, &metadata)
    }

    fn entry(&mut self, (term, index): (u64, u64), kind: i32, data: &impl Message) -> &mut Self {
        let entry = Entry {
            kind,
            term,
            index,
            data: data.encode_to_vec().into(),
        };
        self.record(Record::ENTRY, &entry)
    }

    fn request(&mut self, id: (u64, u64), request: Request) -> &mut Self {
        let request = RaftRequest {
            header: None,
            request: Some(request),
        };
        self.entry(id, Entry::NORMAL, &request)
    }

    fn put(&mut self, id: (u64, u64), key: &'static str) -> &mut Self {
        self.request(id, Request::Put(put(key)))
    }

    fn alarm(&mut self, id: (u64, u64), action: i32, kind: i32) -> &mut Self {
        let change = AlarmRequest {
            action,
            member_id: 0xabc,
            alarm: kind,
        };
        self.request(id, Request::Alarm(change))
    }

    fn change(&mut self, index: u64, kind: i32, member_id: u64, url: &str) -> &mut Self {
        let context = json!({ "id": member_id, "peerURLs": [url], "isPromote": url == "promote",
            "isLearner": kind == ConfChange::ADD_LEARNER });
        let change = ConfChange {
            kind,
            member_id,
            context: context.to_string().into(),
        };
        self.entry((1, index), Entry::CONF_CHANGE, &change)
    }

    fn commit(&mut self, term: u64, commit: u64) -> &mut Self {
        self.record(Record::HARD_STATE, &HardState { term, commit })
    }

    fn snapshot(&mut self, term: u64, index: u64) -> &mut Self {
        self.record(Record::SNAPSHOT, &WalSnapshot { index, term })
    }

    fn open(&self) -> Result<StoppedMember, Error> {
        for (number, segment) in self.segments.iter().enumerate() {
            let name = format!("member/wal/{number:016x}-{:016x}.wal", 0);
            let path = self.dir.path().join(name);
            match segment.is_empty() {
                true => fs::remove_file(path).unwrap(),
                // The zeros stand for the space that etcd preallocates.
                false => fs::write(path, [segment, &[0; 8][..]].concat()).unwrap(),
            }
        }
        StoppedMember::open(self.dir.path())
    }

    /// The keys of all versions, concatenated.
    fn keys(&self) -> Result<String, Error> {
        let versions = history(&self.open()?.load()?).into_iter();
        Ok(versions.map(|pair| char::from(pair.key[0])).collect())
    }
}

fn put(key: &'static str) -> PutRequest {
    PutRequest {
        key: key.into(),
        ..PutRequest::default()
    }
}

fn put_op(key: &'static str) -> RequestOp {
    RequestOp {
        request_put: Some(put(key)),
        ..RequestOp::default()
    }
}

fn txn(success: Vec<RequestOp>) -> TxnRequest {
    TxnRequest {
        success,
        ..TxnRequest::default()
    }
}

/// Returns a log of three entries that enable authentication.
fn with_authentication(version: &str) -> Files {
    let mut files = Files::new(version);
    let root = AddUser {
        name: "root".into(),
        options: Some(UserAddOptions { no_password: true }),
        ..AddUser::default()
    };
    let grant = GrantRoleRequest {
        user: "root".into(),
        role: "root".into(),
    };
    files.request((1, 1), Request::AddUser(root));
    files.request((1, 2), Request::GrantRole(grant));
    files.request((1, 3), Request::EnableAuth(Empty {}));
    files
}

#[test]
fn uncommitted_entries_are_applied_unless_a_later_leader_overwrote_them() {
    let mut files = Files::new("3.7.0");
    files.put((1, 1), "a").commit(1, 1);
    files.put((1, 2), "b").put((1, 3), "c").put((1, 4), "d");
    assert_eq!(files.keys().unwrap(), "abcd");
    files.cut().put((2, 3), "e").commit(2, 2);
    assert_eq!(files.keys().unwrap(), "abe");
    assert_eq!(files.open().unwrap().last_entry(), (2, 3));
}

#[test]
fn a_missing_wal_file_or_entry_is_refused() {
    let mut files = Files::new("3.7.0");
    files.put((1, 1), "a").cut().put((1, 2), "b");
    files.cut().put((1, 3), "c");
    assert_eq!(files.keys().unwrap(), "abc");
    let second = std::mem::take(&mut files.segments[1]);
    assert!(matches!(files.keys(), Err(Error::Damaged { .. })));
    (files.segments[0], files.segments[1]) = (Vec::new(), second);
    assert!(matches!(files.keys(), Err(Error::Gap { .. })));
    let load = |files: &mut Files, index| load(files.database("db", index, "3.7.0").dir.path());
    assert_eq!(history(&load(&mut files, 1).unwrap()).len(), 2);
    assert!(matches!(load(&mut files, 4), Err(Error::Gap { .. })));

    let mut files = Files::new("3.7.0");
    files.put((1, 1), "a").put((1, 3), "c");
    assert!(matches!(files.keys(), Err(Error::Damaged { .. })));
}

#[test]
fn a_snapshot_from_the_leader_replaces_the_database_and_a_conflicting_log() {
    for index in [2, 9] {
        let mut files = Files::new("3.7.0");
        files.put((1, 1), "a").put((1, 2), "b").put((1, 3), "c");
        // It does not count before the hard state is written.
        assert_eq!(files.snapshot(2, index).keys().unwrap(), "abc");
        files.commit(2, index);
        assert!(matches!(files.keys(), Err(Error::Gap { .. })));
        files.database(&format!("{index:016x}.snap.db"), index, "3.7.0");
        assert_eq!(files.keys().unwrap(), "");
        assert_eq!(files.open().unwrap().last_entry(), (2, index));
        assert_eq!(files.put((2, index + 1), "d").keys().unwrap(), "d");
    }
}

#[test]
fn alarms_reject_writes_and_an_active_corrupt_alarm_refuses_the_member() {
    let mut files = Files::new("3.7.0");
    files.alarm((1, 1), AlarmRequest::ACTIVATE, AlarmMember::CORRUPT);
    let error = files.put((1, 2), "a").keys().unwrap_err();
    assert!(matches!(error, Error::CorruptAlarm { member: 0xabc, .. }));
    files.alarm((1, 3), AlarmRequest::DEACTIVATE, AlarmMember::CORRUPT);
    files.put((1, 4), "b");
    files.alarm((1, 5), AlarmRequest::ACTIVATE, AlarmMember::NO_SPACE);
    assert_eq!(files.put((1, 6), "c").keys().unwrap(), "b");
    assert!(store(&files.open().unwrap().load().unwrap()).is_full());
}

#[test]
fn an_entry_whose_outcome_depends_on_the_release_is_refused() {
    let future = RequestOp {
        request_range: Some(RangeRequest {
            key: "a".into(),
            revision: 100,
            ..RangeRequest::default()
        }),
        ..RequestOp::default()
    };
    let request = Request::Txn(txn(vec![future, put_op("a")]));
    let keys = |version| Files::new(version).request((1, 1), request.clone()).keys();
    assert_eq!(keys("3.7.0").unwrap(), "");
    assert!(matches!(
        keys(""),
        Err(Error::Unreplayable { index: 1, .. })
    ));
    assert!(matches!(keys("3.8.0"), Err(Error::TooNew { .. })));

    // Without peers, the member that rejected it is the only one that clients have seen.
    let mut standalone = Files::new("");
    standalone.change(1, ConfChange::ADD, 1, "one");
    assert_eq!(standalone.request((1, 2), request).keys().unwrap(), "");

    let nested = (0..60).fold(txn(vec![]), |inner, _| {
        txn(vec![RequestOp {
            request_txn: Some(inner),
            ..RequestOp::default()
        }])
    });
    let keys = Files::new("").request((1, 1), Request::Txn(nested)).keys();
    assert!(matches!(keys, Err(Error::Unreplayable { .. })));
}

#[test]
fn a_transaction_that_puts_and_deletes_one_key_is_replayed_in_order() {
    // etcd's check for duplicate keys overlooks a range without an end.
    let delete = RequestOp {
        request_delete_range: Some(DeleteRangeRequest {
            key: "a".into(),
            range_end: "\0".into(),
            prev_kv: false,
        }),
        ..RequestOp::default()
    };
    let request = Request::Txn(txn(vec![put_op("b"), delete, put_op("c")]));
    let mut files = Files::new("3.7.0");
    let state = files
        .request((1, 1), request)
        .open()
        .unwrap()
        .load()
        .unwrap();
    let versions = history(&import(&export(&state)).unwrap()).into_iter();
    let versions = versions.map(|it| (it.key[0], it.mod_revision, it.version));
    assert!(versions.eq([(b'b', 2, 1), (b'b', 2, 0), (b'c', 2, 1)]));
}

#[test]
fn a_write_with_a_token_older_than_the_last_change_of_users_is_not_applied() {
    let mut files = with_authentication("3.7.0");
    for (index, auth_revision, key) in [(4, 2, "a"), (5, 3, "b")] {
        let user = "root".into();
        let request = RaftRequest {
            header: Some(Header {
                user,
                auth_revision,
            }),
            request: Some(Request::Put(put(key))),
        };
        files.entry((1, index), Entry::NORMAL, &request);
    }
    assert_eq!(files.put((1, 6), "c").keys().unwrap(), "b");
}

#[test]
fn an_unauthorized_change_during_a_space_alarm_is_refused_if_etcd_may_have_applied_it() {
    let delete = Request::Delete(DeleteRangeRequest {
        key: "a".into(),
        ..DeleteRangeRequest::default()
    });
    let keys = |version, request: &Request| {
        let mut files = with_authentication(version);
        files.alarm((1, 4), AlarmRequest::ACTIVATE, AlarmMember::NO_SPACE);
        files.request((1, 5), request.clone()).keys()
    };
    for request in [delete, Request::DisableAuth(Empty {})] {
        assert_eq!(keys("3.6.0", &request).unwrap(), "");
        let keys = keys("", &request);
        assert!(matches!(keys, Err(Error::Unreplayable { index: 5, .. })));
    }
    for request in [Request::Put(put("a")), Request::Authenticate(Empty {})] {
        assert_eq!(keys("", &request).unwrap(), "");
    }
}

#[test]
fn a_wal_that_is_truncated_between_records_is_refused_unless_etcd_repaired_it() {
    let mut files = Files::new("3.7.0");
    let first_end = files.put((1, 1), "a").segments[0].len();
    assert_eq!(files.put((1, 2), "b").keys().unwrap(), "ab");
    let (dir, path) = (files.dir.path(), files.dir.path().join(FIRST_WAL));
    fs::write(&path, &files.segments[0][..first_end]).unwrap();
    assert!(matches!(load(dir), Err(Error::Damaged { .. })));
    fs::write(path.with_extension("wal.broken"), &files.segments[0]).unwrap();
    assert_eq!(history(&load(dir).unwrap()).len(), 1);
}

#[test]
fn membership_changes_that_etcd_rejects_have_no_effect() {
    let mut files = Files::new("");
    let changes = [
        (ConfChange::ADD, 1, "one"),
        (ConfChange::ADD, 1, "same ID"),
        (ConfChange::ADD, 2, "one"),
        (ConfChange::ADD, 3, "three"),
        (ConfChange::REMOVE, 3, ""),
        (ConfChange::ADD, 3, "removed"),
        (ConfChange::ADD_LEARNER, 4, "four"),
        (ConfChange::ADD_LEARNER, 5, "second learner"),
        (ConfChange::ADD, 4, "promote"),
        (ConfChange::ADD, 6, "promote"),
        (ConfChange::UPDATE, 4, "one"),
        (ConfChange::UPDATE, 1, "moved"),
    ];
    for ((kind, id, url), index) in changes.into_iter().zip(1..) {
        files.change(index, kind, id, url);
    }
    let v2_key = V2Request {
        method: "PUT".into(),
        path: "/1/key".into(),
        value: "value".into(),
    };
    let member = files.entry((1, 13), Entry::NORMAL, &v2_key).open().unwrap();
    let members = member.members().iter();
    let members = members.map(|it| (it.id, it.peer_urls[0].as_str(), it.is_learner));
    assert!(members.eq([(1, "moved", false), (4, "four", false)]));
    assert_eq!(member.warnings().len(), 1);
}

#[test]
fn a_storage_version_that_an_older_etcd_has_inherited_is_ignored() {
    for (cluster, member, minor) in [
        (Some("3.4.0"), None, None),
        (Some("3.5.0"), Some("{}"), None),
        (Some("3.6.0"), Some("{}"), Some(6)),
        // Restored by etcd 3.4 or by a later release, and never started.
        (None, None, None),
        (None, Some("{}"), Some(6)),
    ] {
        let record = |name: &str, value: Option<&str>| {
            Vec::from_iter(value.map(|value| (Vec::from(name), Vec::from(value))))
        };
        let buckets = vec![
            (CLUSTER, record("clusterVersion", cluster)),
            (MEMBERS, record("1", member)),
            (META, record("storageVersion", Some("3.6.0"))),
        ];
        let (mut writer, mut page, mut bytes) = (Writer::new(buckets), Vec::new(), Vec::new());
        while writer.next_page(&mut page) {
            bytes.append(&mut page);
        }
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(&file, bytes).unwrap();
        let database = crate::database::Database::open(file.path(), file.reopen().unwrap());
        assert_eq!(database.unwrap().minor, minor, "{cluster:?} {member:?}");
    }
}
