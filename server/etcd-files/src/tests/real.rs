//! Loads what real etcd releases wrote, and compares it with what they served.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use quorate_state::kv::{Access, Builder, Caller, Done, Keys, Op, Range, Request, Secret};
use serde_json::{Value, json};

use super::*;
use crate::database::{Database, open_locked};
use crate::{is_data_dir, is_snapshot};

fn expected(sample: &TempDir) -> Value {
    serde_json::from_slice(&fs::read(sample.path().join("expected.json")).unwrap()).unwrap()
}

fn number(value: &Value) -> i64 {
    value.as_str().map_or(0, |text| text.parse().unwrap())
}

fn pairs(list: &Value) -> Vec<Pair> {
    let bytes = |value: &Value| BASE64_STANDARD.decode(value.as_str().unwrap_or(""));
    let pair = |pair: &Value| Pair {
        key: bytes(&pair["key"]).unwrap().into(),
        value: bytes(&pair["value"]).unwrap().into(),
        create_revision: number(&pair["create_revision"]),
        mod_revision: number(&pair["mod_revision"]),
        version: number(&pair["version"]),
        lease: number(&pair["lease"]),
    };
    list.as_array().unwrap().iter().map(pair).collect()
}

fn keys_at(store: &Store, revision: i64) -> Vec<Pair> {
    let range = Op::Range(Range {
        keys: Keys::with_prefix(Bytes::new()),
        revision,
        ..Range::default()
    });
    match store.read(&Caller::Server, &range).unwrap().done {
        Done::Range(found) => found.pairs,
        other => panic!("{other:?}"),
    }
}

#[track_caller]
fn assert_serves(state: &State, expected: &Value) {
    let store = store(state);
    let compacted = expected["compacted"].as_i64().unwrap();
    assert_eq!(store.revision(), number(&expected["header"]["revision"]));
    assert_eq!(store.compacted(), compacted);
    for (range, revision) in expected["ranges"]
        .as_array()
        .unwrap()
        .iter()
        .zip(compacted..)
    {
        assert_eq!(keys_at(store, revision), pairs(range), "at {revision}");
    }
    let events = store.events_from(compacted + 1).unwrap();
    let events: Vec<Pair> = events.map(|event| event.pair()).collect();
    assert_eq!(events, pairs(&expected["events"]));
    assert!(store.events_from(compacted - 1).is_none());

    let leases = store.leases().iter();
    let leases = leases.map(|(id, lease)| (id.to_string(), lease.ttl_s.to_string()));
    assert_eq!(Value::from_iter(leases), expected["leases"]);
    assert!(store.keys_of(99).eq(["last"]));
    assert!(!store.is_full());

    let auth = store.auth();
    let users = auth.users().map(|name| (name, json!(auth.roles_of(name))));
    assert_eq!(Value::from_iter(users), expected["users"]);
    assert_eq!(Value::from_iter(auth.roles().cloned()), expected["roles"]);
    assert!(auth.is_enabled() && auth.hash_of("certified").is_none());
    let hash = str::from_utf8(&auth.hash_of("alice").unwrap().0).unwrap();
    assert!(bcrypt::verify("alice-secret", hash).unwrap());
    let granted = auth.permissions_of("app").unwrap().iter();
    let granted = granted.map(|(keys, access)| (&keys.key[..], &keys.end[..], *access));
    assert!(granted.eq([
        (&b"a"[..], &b"b"[..], Access::Both),
        (b"b", b"c", Access::Write),
        (b"c", b"\0", Access::Read),
    ]));

    // A server must be able to store it.
    let mut stored = Vec::new();
    state.view().write(&mut stored).unwrap();
    assert_eq!(
        State::load(&mut &stored[..]).unwrap().digest(),
        state.digest()
    );
}

fn assert_has_members(member: &StoppedMember, expected: &Value) {
    let mut listed = expected["members"].as_array().unwrap().clone();
    listed.sort_by_key(|it| it["ID"].as_str().unwrap().parse::<u64>().unwrap());
    assert_eq!(member.members().len(), listed.len());
    for (ours, theirs) in member.members().iter().zip(listed) {
        assert_eq!(ours.id.to_string(), theirs["ID"]);
        assert_eq!(ours.name, theirs["name"].as_str().unwrap_or(""));
        assert_eq!(json!(ours.peer_urls), theirs["peerURLs"]);
        assert_eq!(ours.is_learner, theirs["isLearner"] == true);
    }
    let header = &expected["header"];
    assert_eq!(member.cluster_id().to_string(), header["cluster_id"]);
    assert_eq!(member.member_id().to_string(), header["member_id"]);
    assert!(member.warnings().is_empty());
}

#[test]
fn a_killed_member_loads_what_etcd_serves_after_a_restart() {
    for version in VERSIONS {
        let sample = sample(version);
        let (dir, expected) = (sample.path().join("killed"), expected(&sample));
        assert!(is_data_dir(&dir) && !is_data_dir(sample.path()));
        let saved = load_snapshot(&sample.path().join("snapshot.db")).unwrap();
        for database in [dir.join(DB), sample.path().join("early.db")] {
            fs::rename(database, dir.join(DB)).unwrap();
            let without_wal = load_snapshot(&dir.join(DB)).unwrap();
            let member = StoppedMember::open(&dir).unwrap();
            let state = member.load().unwrap();
            assert!(store(&without_wal).revision() < store(&state).revision());
            assert_has_members(&member, &expected);
            assert_serves(&state, &expected);
            let revision = |state| store(state).auth().revision();
            assert_eq!(revision(&state), revision(&saved));
            assert_ne!(store(&state).secret(), store(&saved).secret());
        }
    }
}

#[test]
fn a_snapshot_and_a_directory_restored_from_it_load_what_etcd_served() {
    for version in VERSIONS {
        let sample = sample(version);
        let (file, expected) = (sample.path().join("snapshot.db"), expected(&sample));
        assert!(is_snapshot(&file) && !is_snapshot(&sample.path().join("expected.json")));
        let state = load_snapshot(&file).unwrap();
        assert_serves(&state, &expected);
        assert_serves(&import(&export(&state)).unwrap(), &expected);

        let restored = StoppedMember::open(&sample.path().join("restored")).unwrap();
        assert_serves(&restored.load().unwrap(), &expected);
        assert_eq!(restored.last_entry(), (1, 1));
        let members = restored.members().iter();
        let members = members.map(|member| (member.id, member.name.as_str()));
        assert!(members.eq([(restored.member_id(), "default")]));
    }
}

#[test]
fn a_bumped_revision_is_kept_and_its_marker_is_not_a_key() {
    let sample = sample("3.7");
    let before = load_snapshot(&sample.path().join("snapshot.db")).unwrap();
    let bumped = load(&sample.path().join("bumped")).unwrap();
    let revision = store(&before).revision() + 1000;
    for state in [&import(&export(&bumped)).unwrap(), &bumped] {
        let after = store(state);
        assert_eq!((after.revision(), after.compacted()), (revision, revision));
        assert_eq!(keys_at(after, revision), keys_at(store(&before), 0));
        assert_eq!(history(state).len() as u64, after.key_count());
    }
}

#[test]
fn etcd_and_a_stopped_member_exclude_each_other() {
    let sample = sample("3.4");
    let dir = sample.path().join("killed");
    let (member, etcd) = (StoppedMember::open(&dir), File::open(dir.join(DB)).unwrap());
    assert!(etcd.try_lock().is_err());
    drop(member.unwrap());
    etcd.try_lock().unwrap();
    assert!(matches!(load(&dir), Err(Error::InUse { .. })));
    assert!(matches!(
        open_locked(&dir.join(DB)),
        Err(Error::InUse { .. })
    ));
}

fn pair(key: &str, value_bytes: usize, mod_revision: i64, version: i64) -> Pair {
    Pair {
        key: key.to_owned().into(),
        value: vec![7; value_bytes].into(),
        create_revision: if version > 0 { mod_revision } else { 0 },
        mod_revision,
        version,
        lease: 0,
    }
}

#[test]
fn a_store_with_several_levels_of_pages_survives_a_round_trip() {
    let mut builder = Builder::new(Secret(Bytes::new()));
    for revision in 2..2000 {
        let size = [0, 2000, 4096, 70_000][usize::from(revision % 97 == 0) + revision % 3];
        let revision = i64::try_from(revision).unwrap();
        let pair = pair(&format!("k{revision}"), size, revision, 1);
        builder.add_version(&pair).unwrap();
        builder.add_lease(revision - 1000, revision).ok();
    }
    builder.apply(Request::Alarm { is_full: true }).unwrap();
    let state = builder.finish();
    let again = import(&export(&state)).unwrap();
    assert!(history(&again) == history(&state));
    assert_eq!(store(&again).leases(), store(&state).leases());
    assert!(store(&again).is_full());
}

#[test]
fn revisions_without_a_key_survive_a_round_trip() {
    // Empty; skipped by an import; a compacted deletion at the end; a compaction past it.
    for (versions, compacted, revision) in [
        (vec![], 0, 1),
        (vec![pair("a", 1, 5, 1), pair("b", 1, 9, 1)], 0, 12),
        (vec![pair("a", 1, 2, 1), pair("a", 0, 3, 0)], 3, 3),
        (vec![pair("a", 1, 2, 1), pair("a", 0, 3, 0)], 8, 8),
    ] {
        let mut builder = Builder::new(Secret(Bytes::new()));
        for version in &versions {
            builder.add_version(version).unwrap();
        }
        builder.set_revisions(compacted, revision).unwrap();
        let state = builder.finish();
        let again = import(&export(&state)).unwrap();
        let counters = (store(&again).compacted(), store(&again).revision());
        assert_eq!(counters, (compacted, revision));
        assert_eq!(history(&again), history(&state));
    }
}

#[test]
fn an_export_omits_compacted_versions_that_are_not_swept_yet() {
    let sample = sample("3.7");
    let path = sample.path().join("snapshot.db");
    let database = Database::open(&path, open_locked(&path).unwrap()).unwrap();
    let mut builder = database.load().unwrap().store;
    let revision = builder.store().revision() - 1;
    builder.apply(Request::Compact { revision }).unwrap();
    assert!(builder.store().needs_sweep());
    let unswept: Vec<Pair> = builder.store().view().versions().collect();
    assert_eq!(unswept, history(&builder.finish()));
}

#[test]
fn a_key_whose_lease_is_missing_is_kept() {
    let mut builder = Builder::new(Secret(Bytes::new()));
    let mut orphan = pair("a", 1, 2, 1);
    orphan.lease = 5;
    builder.add_version(&orphan).unwrap();
    let state = builder.finish();
    assert!(store(&state).keys_of(5).eq(["a"]));
    assert!(store(&state).leases()[&5].ttl_s > 1_000_000_000);
}

#[test]
fn a_census_counts_a_database_that_etcd_has_locked() {
    for version in VERSIONS {
        let sample = sample(version);
        let dir = sample.path().join("killed");
        let (state, db) = (load(&dir).unwrap(), dir.join(DB));
        fs::write(&db, export(&state)).unwrap();
        let lock = File::open(&db).unwrap();
        lock.lock().unwrap();
        let (census, versions) = (crate::Census::take(&dir).unwrap(), history(&state));
        let bytes = versions.iter().map(|it| it.key.len() + it.value.len());
        assert_eq!(census.versions, versions.len() as u64);
        assert_eq!(census.data_bytes, bytes.sum::<usize>() as u64);
        let leased = store(&state)
            .leases()
            .keys()
            .flat_map(|id| store(&state).keys_of(*id));
        let key_bytes: usize = leased.map(|key| key.len()).sum();
        assert!(key_bytes > 0);
        assert_eq!(census.leased_key_bytes, key_bytes as u64);
        assert_eq!(census.leases, store(&state).leases().len() as u64);
        fs::write(&db, b"not a database").unwrap();
        assert!(crate::Census::take(&dir).is_err());
    }
}

#[test]
fn a_snapshot_can_be_shared_between_threads_and_across_a_panic() {
    fn assert_traits<T: Send + Sync + std::panic::UnwindSafe + std::panic::RefUnwindSafe>() {}
    assert_traits::<Snapshot>();
}
