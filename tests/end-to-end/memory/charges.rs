//! Compares what a server counts for each kind of object with the resident memory that many of them take.

use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};

use quorate_protocol::{AclEntry, Perms};
use quorate_tests::client::{EPHEMERAL, PERSISTENT, create, create_record, exists};
use quorate_tests::this_test::{say, until};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use super::*;

/// What one connection's streams, or its watches, are charged when the next one is refused.
const SHARE_BYTES: usize = 12 * MIB;
const CONTAINER: i32 = 4;
/// Not charged to any budget: these are the figures of `docs/guides/sizing.md`.
const ZOOKEEPER_WATCH_BYTES: usize = 200;
const INDEXED_CONTENDER_BYTES: usize = 700;
const CONNECTION_BYTES: usize = 4_000;
/// What deleting a key takes, and ending the session of an ephemeral znode beside its path.
const TOMBSTONE_BYTES: usize = 120;
const ENDING_BYTES: usize = 112;

fn scene() -> Scene {
    let budget = (4 * SHARE_BYTES).to_string();
    let ensemble = servers(1).with("quorate.memoryBudgetBytes", &budget);
    Scene::new(without_retention(
        ensemble.with("quorate.historyBytes", "0"),
    ))
}

/// The server's anonymous resident memory, without the stacks of its threads.
///
/// An idle thread of the blocking pool exits after ten seconds, which releases up to 700 KiB of stack in a debug build.
/// Whether that happens between two readings depends on the speed of the machine.
fn heap_bytes(scene: &Scene) -> usize {
    const GUARD_KIB_MAX: usize = 64;
    let path = format!("/proc/{}/smaps", scene.ensemble.pid(1).unwrap());
    let smaps = std::fs::read_to_string(path).unwrap();
    let (mut total_kib, mut size_kib, mut follows_guard) = (0, 0, false);
    for line in smaps.lines() {
        let (field, value) = line.split_once(' ').unwrap();
        let kib = || {
            value
                .trim_matches([' ', 'k', 'B'])
                .parse::<usize>()
                .unwrap()
        };
        match field {
            "Size:" => size_kib = kib(),
            "Anonymous:" if !follows_guard => total_kib += kib(),
            // The last field of a mapping. Each stack follows a small mapping that cannot be read.
            "VmFlags:" => follows_guard = size_kib <= GUARD_KIB_MAX && !value.contains("rd"),
            _ => {}
        }
    }
    total_kib << 10
}

/// `make` returns the bytes that are charged for its objects, apart from `quorate_stored_bytes`.
fn assert_charged(scene: &Scene, make: impl FnOnce() -> usize) {
    assert_charged_except(scene, 0, make);
}

/// `deletion_bytes` are the part of `quorate_stored_bytes` that only deleting the objects will take.
fn assert_charged_except(scene: &Scene, deletion_bytes: usize, make: impl FnOnce() -> usize) {
    let (stored, used) = (scene.metric("quorate_stored_bytes"), heap_bytes(scene));
    let charged = make() + scene.metric("quorate_stored_bytes") - stored - deletion_bytes;
    // Buffers are released a moment after their last use.
    let measured = until(|| match heap_bytes(scene).saturating_sub(used) {
        measured if measured <= charged * 5 / 4 => Ok(measured),
        measured => Err(format!(
            "{measured} bytes are used, but only {charged} are charged"
        )),
    });
    say(&format!(
        "{measured} bytes are used, and {charged} are charged"
    ));
    assert!(
        measured >= charged * 3 / 4,
        "{charged} bytes are charged, but only {measured} are used"
    );
}

/// The first objects fill the server's caches and buffers, and are not measured.
/// Deleting one object takes `deletion_bytes`.
fn assert_stored(
    scene: &Scene,
    count: usize,
    deletion_bytes: usize,
    mut make: impl FnMut(Range<usize>),
) {
    make(0..count / 4);
    assert_charged_except(scene, count * deletion_bytes, || {
        make(count / 4..count / 4 + count);
        0
    });
}

fn assert_znodes(count: usize, znode: impl Fn(usize) -> Create) {
    let scene = scene();
    let mut session = scene.session();
    session.ask(&create("/services", b"", PERSISTENT));
    let last = znode(count);
    let is_ephemeral = usize::from(last.flags == EPHEMERAL);
    let deletion_bytes = is_ephemeral * (ENDING_BYTES + last.path.len() * 5 / 4);
    assert_stored(&scene, count, deletion_bytes, |numbers| {
        create_all(&mut session, numbers, &znode);
    });
}

fn znode(number: usize, data_bytes: usize, flags: i32) -> Create {
    create_record(
        &format!("/services/node-{number}"),
        &vec![1; data_bytes],
        flags,
    )
}

/// Opens streams on one connection until the budget refuses one.
fn assert_streams<A: Message>(scene: &Scene, path: &'static str, request: &impl Message) {
    let mut streams = Vec::new();
    assert_charged(scene, || {
        streams.extend(std::iter::from_fn(|| scene.stream::<A>(path, request).ok()));
        SHARE_BYTES
    });
}

#[test]
fn small_znodes() {
    assert_znodes(60_000, |n| znode(n, 10, PERSISTENT));
}

#[test]
fn large_znodes() {
    assert_znodes(5_000, |n| znode(n, 4_200 + n % 4_000, PERSISTENT));
}

#[test]
fn ephemeral_znodes() {
    assert_znodes(60_000, |n| znode(n, 10, EPHEMERAL));
}

#[test]
fn containers() {
    assert_znodes(40_000, |n| znode(n, 0, CONTAINER));
}

#[test]
fn znodes_with_acls_of_their_own() {
    assert_znodes(20_000, |n| Create {
        acl: vec![
            AclEntry::open(),
            AclEntry::new(Perms::READ, "digest", &format!("user{n}:{n:028}")),
        ],
        ..znode(n, 10, PERSISTENT)
    });
}

#[test]
fn lock_contenders() {
    const COUNT: usize = 8_000;
    let (scene, path) = (scene(), |n| format!("/services/_c_{n:036}-lock-{n:010}"));
    let mut session = scene.session();
    session.ask(&create("/services", b"", PERSISTENT));
    let contender = |n| create_record(&path(n), b"10.0.0.1", EPHEMERAL);
    create_all(&mut session, COUNT..COUNT + COUNT / 4, contender);
    let deletion_bytes = COUNT * (ENDING_BYTES + path(0).len() * 5 / 4);
    assert_charged_except(&scene, deletion_bytes, || {
        create_all(&mut session, 0..COUNT, contender);
        COUNT * INDEXED_CONTENDER_BYTES
    });
}

#[test]
fn zookeeper_watches() {
    const COUNT: usize = 50_000;
    let scene = scene();
    let mut session = scene.session();
    let watches: Vec<Request> = (0..COUNT)
        .map(|n| exists(&format!("/services/node-{n}"), true))
        .collect();
    assert_charged(&scene, || {
        for batch in watches.chunks(100) {
            session.ask_all(batch);
        }
        COUNT * ZOOKEEPER_WATCH_BYTES
    });
}

#[test]
fn sessions() {
    const COUNT: usize = 2_000;
    let maximum = getrlimit(Resource::Nofile).maximum;
    let current = Some(maximum.map_or(8_192, |most| most.min(1 << 20)));
    setrlimit(Resource::Nofile, Rlimit { current, maximum }).unwrap();
    let scene = scene();
    let mut sessions: Vec<Connection> = (0..COUNT / 2).map(|_| scene.session()).collect();
    assert_charged(&scene, || {
        sessions.extend((0..COUNT).map(|_| scene.session()));
        COUNT * CONNECTION_BYTES
    });
}

#[test]
fn small_keys() {
    let scene = scene();
    assert_stored(&scene, 50_000, TOMBSTONE_BYTES, |numbers| {
        scene.put_all(numbers, |n| put(n, 24, 13));
    });
}

#[test]
fn large_keys() {
    let scene = scene();
    // With large requests, readings vary by about 2 MB. The data must be large enough to make that negligible.
    assert_stored(&scene, 24_000, TOMBSTONE_BYTES, |numbers| {
        scene.put_all(numbers, |n| put(n, 24, 1_000 + n % 3_000));
    });
}

#[test]
fn keys_of_one_lease() {
    let scene = scene();
    scene.grant(7).unwrap();
    let leased = |n| PutRequest {
        lease: 7,
        ..put(n, 24, 13)
    };
    assert_stored(&scene, 30_000, TOMBSTONE_BYTES, |numbers| {
        scene.put_all(numbers, leased);
    });
}

fn grant_all(scene: &Scene, numbers: Range<usize>, id_of: fn(usize) -> i64) {
    scene.runtime.block_on(async {
        for first in numbers.clone().step_by(100) {
            let mut calls = tokio::task::JoinSet::new();
            for number in first..numbers.end.min(first + 100) {
                let (client, id) = (scene.client.clone(), id_of(number));
                let request = LeaseGrantRequest {
                    ttl: LEASE_SECONDS,
                    id,
                };
                calls.spawn(
                    async move { client.call::<LeaseResponse>(GRANT, &request).await.unwrap() },
                );
            }
            calls.join_all().await;
        }
    });
}

/// Pseudorandom, like the IDs that a server picks.
fn lease_of(number: usize) -> i64 {
    (BuildHasherDefault::<DefaultHasher>::new().hash_one(number) >> 1).cast_signed()
}

#[test]
fn leases() {
    let scene = scene();
    assert_stored(&scene, 40_000, 0, |numbers| {
        grant_all(&scene, numbers, lease_of);
    });
}

/// Ascending IDs, which etcd assigns, leave the nodes of a B-tree half empty.
#[test]
fn leases_with_ascending_ids() {
    let scene = scene();
    assert_stored(&scene, 40_000, 0, |numbers| {
        grant_all(&scene, numbers, |n| i64::try_from(n + 1).unwrap());
    });
}

#[test]
fn keys_with_leases_of_their_own() {
    let scene = scene();
    assert_stored(&scene, 12_000, TOMBSTONE_BYTES, |numbers| {
        grant_all(&scene, numbers.clone(), lease_of);
        scene.put_all(numbers, |n| PutRequest {
            lease: lease_of(n),
            ..put(n, 24, 13)
        });
    });
}

#[test]
fn etcd_watches() {
    let scene = scene();
    let mut streams = Vec::new();
    assert_charged(&scene, || {
        scene.runtime.block_on(async {
            loop {
                let numbers = streams.len() * 2_000..(streams.len() + 1) * 2_000;
                let watches: Vec<WatchRequest> =
                    numbers.map(|n| watch(put(n, 24, 0).key)).collect();
                let mut stream = scene
                    .client
                    .converse::<WatchResponse>(WATCH, &watches)
                    .await
                    .unwrap();
                let mut is_refused = false;
                for _ in &watches {
                    is_refused |= stream.next().await.unwrap().canceled;
                }
                streams.push(stream);
                if is_refused {
                    return SHARE_BYTES;
                }
            }
        })
    });
}

#[test]
fn watch_streams() {
    assert_streams::<WatchResponse>(&scene(), WATCH, &watch("a"));
}

#[test]
fn keep_alive_streams() {
    assert_streams::<LeaseResponse>(&scene(), KEEP_ALIVE, &LeaseId { id: 7 });
}

#[test]
fn observe_streams() {
    let scene = scene();
    scene.gateway.put("election/1", "leader");
    let request = LeaderRequest {
        name: "election".into(),
    };
    assert_streams::<LeaderResponse>(&scene, "/v3electionpb.Election/Observe", &request);
}

#[test]
fn calls_that_wait_for_a_lock() {
    const BATCH: usize = 50;
    let scene = scene();
    let (holder, waiter) = (7, 8);
    for lease in [holder, waiter] {
        scene.grant(lease).unwrap();
    }
    let mut calls = Vec::new();
    assert_charged(&scene, || {
        while !calls.iter().any(tokio::task::JoinHandle::is_finished) {
            let numbers = calls.len()..calls.len() + BATCH;
            scene.put_all(numbers.clone(), |n| PutRequest {
                key: format!("lock{n}/{holder}").into(),
                lease: holder,
                ..PutRequest::default()
            });
            for n in numbers {
                let request = LockRequest {
                    name: format!("lock{n}").into(),
                    lease: waiter,
                };
                let client = scene.client.clone();
                let lock = async move {
                    client
                        .call::<LockResponse>("/v3lockpb.Lock/Lock", &request)
                        .await
                };
                calls.push(scene.runtime.spawn(lock));
            }
            until(|| {
                let keys = scene.metric("etcd_debugging_mvcc_keys_total");
                let is_refused = calls.iter().any(tokio::task::JoinHandle::is_finished);
                (keys == 2 * calls.len() || is_refused)
                    .then_some(())
                    .ok_or(keys)
            });
        }
        SHARE_BYTES
    });
}
