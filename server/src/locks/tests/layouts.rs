//! Who holds and who waits, for the znodes and keys that each library creates.

use quorate_protocol::{Stat, Zxid};
use quorate_state::kv::Pair;

use crate::locks::{Contender, Kind, Lock, Record, Revocation, keys, lock_of};

const OURS: &str = "_c_00112233445566778899aabbccddeeff-";
const CURATOR: &str = "_c_0b9a3c55-7c4b-4e0e-8c8a-111111111111-";
const KAZOO: &str = "74105804f8e74bd6bca99cbc7a1aa720";

/// Each znode is a path, its data and its session, in the order of creation. Both kinds of semaphore are at `/sem`.
fn lock(record: &str, znodes: &[(String, &[u8], i64)]) -> Lock {
    let exists = |path: &str| ["/sem/leases", "/sem-__lock__"].contains(&path);
    let found = (1..).zip(znodes).map(|(zxid, (path, data, session))| {
        let stat = Stat {
            czxid: Zxid(zxid),
            ephemeral_owner: *session,
            ..Stat::default()
        };
        Contender::of_znode(path, (data, &stat), exists).unwrap_or_else(|| panic!("{path}"))
    });
    let (locks, contenders): (Vec<&str>, _) = found.unzip();
    assert!(locks.iter().all(|lock| *lock == locks[0]), "{locks:?}");
    Lock::new(
        locks[0],
        Record::parse(record.as_bytes(), &Stat::default()),
        contenders,
    )
}

/// A queue in `/a`, in which the Nth name belongs to session N.
fn queue(record: &str, names: &[[&str; 2]]) -> Lock {
    let znode = |(session, [mark, name]): (i64, &[&str; 2])| {
        (format!("/a/{mark}{name}{session:010}"), &b"id"[..], session)
    };
    lock(record, &(1..).zip(names).map(znode).collect::<Vec<_>>())
}

fn sessions(lock: &Lock) -> [Vec<i64>; 2] {
    [&lock.holders, &lock.waiting].map(|all| all.iter().map(|it| it.session).collect())
}

#[test]
fn a_contender_holds_unless_its_own_library_sees_an_earlier_one() {
    let (read, write) = ([CURATOR, "__READ__"], [CURATOR, "__WRIT__"]);
    let (curator, kazoo, go) = ([CURATOR, "lock-"], [KAZOO, "__lock__"], [OURS, "lock-"]);
    for (names, holders, has_conflict) in [
        (&[curator, curator, go][..], &[1][..], false),
        (&[read, read, write, read], &[1, 2], false),
        (&[kazoo, go, kazoo], &[1], false),
        (&[go, kazoo, kazoo], &[1, 2], true),
        (&[kazoo, curator], &[1, 2], true),
        (&[[OURS, "__lock__"], kazoo], &[1], false),
        (
            &[["", "x-72566192268746882-"], ["", "x-0101ce9140e1a007-"]],
            &[1],
            false,
        ),
    ] {
        let lock = queue("", names);
        assert_eq!(
            (&sessions(&lock)[0][..], lock.has_conflict()),
            (holders, has_conflict),
            "{names:?}"
        );
    }
}

#[test]
fn a_default_name_makes_every_plain_contender_wait() {
    let (kazoo, latch) = ([KAZOO, "__lock__"], [CURATOR, "latch-"]);
    for (ours, companion, theirs, has_conflict) in [
        ("lock-", "__lock__0000000002", kazoo, false),
        ("lock-", "none", kazoo, true),
        ("__READ__", "__rlock__0000000002", kazoo, false),
        ("latch-0000000000-lock-", "__lock__0000000001", kazoo, false),
        ("latch-0000000000-lock-", "__lock__0000000002", latch, false),
        ("lock-", "__lock__0000000002", latch, true),
    ] {
        let companion = format!("/a/{OURS}kazoo-{companion}");
        assert_eq!(lock_of(&companion, |_| true), None);
        let paths = [
            format!("/a/{OURS}{ours}0000000001"),
            format!("/a/{}0000000003", theirs.concat()),
        ];
        let contenders = paths.iter().map(|path| {
            let read = (&b"id"[..], &Stat::default());
            Contender::of_znode(path, read, |it| it == companion)
                .unwrap()
                .1
        });
        let lock = Lock::new("/a", None, contenders.collect());
        assert_eq!(lock.has_conflict(), has_conflict, "{paths:?}");
    }
}

#[test]
fn our_contender_holds_only_once_the_record_names_it() {
    let names = [[OURS, "rank-1.2-latch-"], [OURS, "latch-"]];
    let vacant = queue(r#"{"recipe":"election","node":"gone"}"#, &names);
    assert_eq!(sessions(&vacant), [vec![], vec![1, 2]]);
    let record =
        format!(r#"{{"recipe":"election","node":"{OURS}rank-1.2-latch-0000000001","token":7}}"#);
    let led = queue(&record, &names);
    assert_eq!((led.kind, led.holders[0].token), (Kind::Election, Some(7)));
    assert_eq!(led.revocation(&led.holders[0]), Revocation::Obeys);
}

#[test]
fn only_a_curator_holder_without_data_is_asked_to_release() {
    for name in ["lock-", "__WRIT__"] {
        for (data, expected) in [
            (&b""[..], Revocation::IfRevocable),
            (b"10.0.0.5", Revocation::Never),
        ] {
            let held = lock("", &[(format!("/a/{CURATOR}{name}0000000001"), data, 1)]);
            assert_eq!(held.revocation(&held.holders[0]), expected, "{name}");
        }
    }
}

#[test]
fn a_queue_keeps_its_order_when_its_numbers_wrap() {
    let znode = |number, session| (format!("/a/{CURATOR}lock-{number}"), &b""[..], session);
    let znodes = [
        znode("-999999999", 3),
        znode("-2147483648", 2),
        znode("2147483647", 1),
    ];
    assert_eq!(sessions(&lock("", &znodes)), [vec![1], vec![2, 3]]);
}

#[test]
fn a_semaphores_waiter_is_not_a_holder() {
    let znode = |path: String, session| (format!("{path}{session:010}"), &b"id"[..], session);
    let lease = |mark: &str, session| znode(format!("/sem/leases/{mark}lease-"), session);
    let gate = |mark: &str, session| znode(format!("/sem/locks/{mark}lock-"), session);
    let of = |mark: &str| {
        [
            lease(mark, 1),
            lease(mark, 2),
            gate(mark, 3),
            lease(mark, 3),
            gate(mark, 4),
        ]
    };
    let kazoo = [
        (format!("/sem/{:032x}", 1), &b"id"[..], 1),
        (format!("/sem/{:032x}", 2), b"id", 2),
        znode(format!("/sem-__lock__/{KAZOO}__lock__"), 3),
        znode(format!("/sem-__lock__/{KAZOO}__lock__"), 4),
    ];
    for lock in [
        lock("", &of(CURATOR)),
        lock(
            r#"{"recipe":"semaphore","limit":2}"#,
            &of(&format!("{OURS}ahead-")),
        ),
        lock("2", &kazoo),
    ] {
        assert_eq!(
            (lock.kind, sessions(&lock)),
            (Kind::Semaphore, [vec![1, 2], vec![3, 4]]),
            "{lock:?}"
        );
    }
}

#[test]
fn the_leaders_of_well_known_systems_are_found_and_named() {
    let hbase = b"\xff\x00\x00\x00\x02idPBUF\n\x0b\n\x06hbase1\x10\x80\x7d\x10\x00";
    let hdfs = b"\n\x02ns\x12\x03nn1\x1a\x05host1 \xd4>(\xd3>";
    for (path, data, identity) in [
        (
            "/controller",
            &br#"{"version":2,"brokerid":3,"timestamp":"1"}"#[..],
            "broker 3",
        ),
        ("/hbase/master", hbase, "hbase1"),
        (
            "/hadoop-ha/ns/ActiveStandbyElectorLock",
            hdfs,
            "ns nn1 host1",
        ),
        (
            "/cluster/CONTROLLER/LEADER",
            b"{\n  \"id\" : \"helix-1\"\n}",
            "helix-1",
        ),
        (
            "/loadbalance/leader",
            br#"{"serviceUrl":"http://p1:8080"}"#,
            "http://p1:8080",
        ),
        (
            "/overseer_elect/election/-7205-10.0.0.1:8983_solr-n_0000000001",
            b"",
            "10.0.0.1:8983_solr",
        ),
        (
            "/ledgers/underreplication/auditorelection/V_0000000001",
            b"bookieId: \"b1:3181\"\n",
            "b1:3181",
        ),
    ] {
        let lock = lock("", &[(path.to_owned(), data, 1)]);
        assert_eq!(
            (lock.kind, &*lock.holders[0].identity),
            (Kind::Election, identity),
            "{path}"
        );
        assert_eq!(
            lock.revocation(&lock.holders[0]),
            Revocation::Never,
            "{path}"
        );
    }
    for other in [
        "/brokers/ids/1",
        "/a/block-0000000007",
        "/a/qn-0000000007",
        "/a/webmaster",
        "/é0000000007",
        "/",
    ] {
        assert_eq!(lock_of(other, |_| true), None, "{other}");
    }
}

#[test]
fn etcd_locks_are_queues_single_keys_and_kubernetes_leases() {
    let lease_object = b"k8s\0\n\x00\x12\x0e\n\x00\x12\x0a\n\x04pod7\x10\x0f\x28\x03";
    for (key, value, lease, expected) in [
        (
            "/jobs/1f",
            &b""[..],
            0x1f,
            Some(("etcd:/jobs", Kind::Lock, "")),
        ),
        (
            "/e/1f",
            b"node",
            0x1f,
            Some(("etcd:/e", Kind::Election, "node")),
        ),
        (
            "/service/pg/leader",
            b"pg1",
            7,
            Some(("etcd:/service/pg/leader", Kind::Election, "pg1")),
        ),
        (
            "/registry/leases/ns/a",
            lease_object,
            0,
            Some(("etcd:/registry/leases/ns/a", Kind::Election, "pod7")),
        ),
        ("/registry/leases/kube-node-lease/a", lease_object, 0, None),
        ("/registry/leases/ns/a", &lease_object[..15], 0, None),
        ("/service/pg/leader", b"pg1", 0, None),
        ("/members/1f", b"", 7, None),
        // Node's etcd3 writes the lease in decimal.
        (
            "election/a/7587869753155676689",
            b"node-a",
            7_587_869_753_155_676_689,
            Some(("etcd:election/a", Kind::Election, "node-a")),
        ),
        ("election/a/26", b"node-a", 27, None),
        ("user.rpc/27", b"10.0.0.1:8080", 27, None),
    ] {
        let pair = Pair {
            key: key.into(),
            value: value.to_vec().into(),
            lease,
            ..Pair::default()
        };
        let found = keys::contender_of(&pair, 0);
        assert!(found.is_none() || keys::may_contend(&pair.key), "{key}");
        let found = found
            .as_ref()
            .map(|(lock, it)| (&**lock, it.style.kind, &*it.identity));
        assert_eq!(found, expected, "{key}");
    }
}
