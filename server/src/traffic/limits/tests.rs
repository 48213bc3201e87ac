use quorate_state::WatchTable;

use super::policy::{ENTRIES_MAX, PolicyError};
use super::*;
use crate::traffic::{Client, Protocol, Traffic};

const SECOND_US: u64 = 1_000_000;

fn scope(text: &str) -> Scope {
    let (kind, name) = text.split_once(' ').unwrap();
    Scope::parse(kind, name).unwrap()
}

fn traffic(limits: &[(&str, Resource, bool, u64)]) -> Arc<Traffic> {
    let (traffic, mut policy) = (Traffic::new(1), Policy::default());
    for (text, resource, soft, value) in limits {
        policy
            .set(&scope(text), *resource, *soft, Some(*value))
            .unwrap();
    }
    assert_eq!(traffic.limits.replace(&policy), 0);
    traffic
}

fn connect(traffic: &Arc<Traffic>, address: &str) -> Client {
    traffic.connect(address.parse().unwrap(), Protocol::Etcd)
}

fn demand<'a>(paths: &[&'a str], write_bytes: u64) -> Demand<'a> {
    Demand {
        targets: paths.iter().map(|path| Target::Path(path)).collect(),
        write_bytes,
    }
}

/// Sends 1,000 requests at one moment, and returns how many pass without a delay.
fn burst(client: &Client, identities: &[Id], demand: &Demand<'_>, now_us: u64) -> usize {
    let passed = (0..1_000).filter(|_| client.admit(identities, demand, 0, now_us).is_ok());
    passed.count()
}

#[test]
fn the_stored_sample_of_format_1_is_read_and_written_unchanged() {
    let stored = include_bytes!("samples/format-1.json").trim_ascii();
    let (policy, limits) = (Policy::decode(stored).unwrap(), Limits::default());
    assert_eq!(limits.replace(&policy), 0);
    assert!(limits.enforces_quotas());
    assert_eq!(limits.rules()[0].scope, scope("address 10.1.2.3/16"));
    assert_eq!(policy.encode(), stored);
}

#[test]
fn an_entry_of_a_later_release_is_ignored_and_kept() {
    let stored =
        br#"{"limits":[{"scope":"user","name":"sasl:a","resource":"leases","soft":false,"value":0}]}"#;
    let mut policy = Policy::decode(stored).unwrap();
    policy
        .set(&scope("user sasl:b"), Resource::Watches, false, Some(1))
        .unwrap();
    assert_eq!(policy.limits.len(), 2);
    assert_eq!(Limits::default().replace(&policy), 1);
}

#[test]
fn spellings_of_one_scope_are_equal_and_invalid_ones_are_rejected() {
    for (one, other) in [
        ("path /a/", "path /a"),
        ("address ::ffff:10.0.0.1", "address 10.0.0.1/32"),
        ("address [::1]", "address 0::1"),
        ("address 1.2.3.4/0", "address 0.0.0.0/0"),
    ] {
        assert_eq!(scope(one), scope(other));
        assert_eq!(scope(&scope(one).to_string()), scope(one));
    }
    assert_eq!(scope("path /").name(), "/");
    for (kind, name) in [
        ("address", "host"),
        ("address", "10.0.0.1/33"),
        ("address", "10.0.0.1:2181"),
        ("path", "a"),
        ("path", "/a//b"),
        ("path", "/a/*"),
        ("path", "/a/*/"),
        ("prefix", "etcd:/a"),
        ("user", ""),
        ("user", "ann"),
        ("user", "digest:ann:hash"),
        ("group", "a"),
    ] {
        assert!(Scope::parse(kind, name).is_err(), "{kind} {name}");
    }
}

#[test]
fn the_number_of_limits_is_bounded_but_an_existing_one_can_still_change() {
    let mut policy = Policy::default();
    let mut set = |number: usize| {
        let scope = Scope::User(format!("sasl:{number}"));
        policy.set(&scope, Resource::Requests, false, Some(1))
    };
    (0..ENTRIES_MAX).try_for_each(&mut set).unwrap();
    assert_eq!(set(ENTRIES_MAX), Err(PolicyError::TooMany));
    assert_eq!(set(0), Ok(()));
}

#[test]
fn a_rate_allows_a_burst_of_one_second_and_then_its_value_per_second() {
    let traffic = traffic(&[("address 10.0.0.0/8", Resource::Requests, false, 10)]);
    let clients = ["10.0.0.1", "10.9.9.9", "11.0.0.1", "::1"].map(|it| connect(&traffic, it));
    let one = demand(&["/a"], 0);
    let passed = |now_us| clients.each_ref().map(|it| burst(it, &[], &one, now_us));
    assert_eq!(passed(SECOND_US), [11, 0, 1_000, 1_000]);
    assert_eq!(passed(2 * SECOND_US), [10, 0, 1_000, 1_000]);
    assert_eq!(passed(100 * SECOND_US), [11, 0, 1_000, 1_000]);
}

#[test]
fn a_request_waits_up_to_the_allowed_delay_and_is_rejected_beyond_it() {
    let traffic = traffic(&[("path /a", Resource::Requests, false, 2)]);
    let client = connect(&traffic, "10.0.0.1");
    let delays = [(); 6].map(|()| client.admit(&[], &demand(&["/a"], 0), SECOND_US, 0).ok());
    let expected = [0, 0, 0, SECOND_US / 2, SECOND_US].map(Some);
    assert_eq!((&delays[..5], delays[5]), (&expected[..], None));
}

#[test]
fn a_subtree_counts_only_the_operations_inside_it() {
    let traffic = traffic(&[("path /a", Resource::Requests, false, 100)]);
    let client = connect(&traffic, "10.0.0.1");
    assert_eq!(burst(&client, &[], &demand(&["/ab", "/"], 0), 0), 1_000);
    assert_eq!(
        burst(&client, &[], &demand(&["/a", "/a/b", "/b"], 0), 0),
        51
    );
}

#[test]
fn a_byte_rate_spares_reads_and_admits_a_write_of_up_to_ten_seconds_worth() {
    let traffic = traffic(&[("path /", Resource::WriteBytes, false, 1_000)]);
    let client = connect(&traffic, "10.0.0.1");
    assert_eq!(burst(&client, &[], &demand(&["/a"], 10_001), 0), 0);
    let large = demand(&["/a"], 10_000);
    let passed = [0, 8, 9].map(|second| burst(&client, &[], &large, second * SECOND_US));
    assert_eq!(passed, [1, 0, 1]);
    assert_eq!(
        burst(&client, &[], &demand(&["/a"], 0), 9 * SECOND_US),
        1_000
    );
}

#[test]
fn zero_rejects_one_user_of_one_scheme_and_never_the_superuser() {
    let traffic = traffic(&[("user sasl:ann", Resource::Requests, false, 0)]);
    let client = connect(&traffic, "10.0.0.1");
    for (identities, expected) in [
        (vec![Id::digest(b"ann:secret")], 1_000),
        (vec![Id::new("sasl", "ann")], 0),
        (vec![Id::new("sasl", "anne")], 1_000),
        (vec![Id::new("sasl", "ann"), Id::superuser()], 1_000),
    ] {
        assert_eq!(burst(&client, &identities, &Demand::default(), 0), expected);
    }
}

#[test]
fn a_soft_limit_counts_the_excess_and_forgets_it() {
    let traffic = traffic(&[("path /", Resource::Requests, true, 10)]);
    let (client, one) = (connect(&traffic, "10.0.0.1"), demand(&["/a"], 0));
    assert_eq!(burst(&client, &[], &one, 0), 1_000);
    client.admit(&[], &one, 0, SECOND_US).unwrap();
    assert_eq!(traffic.limits.rules()[0].exceeded.load(Relaxed), 989);
}

#[test]
fn a_session_beyond_the_limit_is_served_once_another_has_closed() {
    let traffic = traffic(&[("address 10.0.0.1", Resource::Sessions, false, 1)]);
    let [first, second, holder] = ["10.0.0.1"; 3].map(|it| connect(&traffic, it));
    first.open_session(Arc::default(), false, 0).unwrap();
    assert!(second.open_session(Arc::default(), false, 0).is_err());
    holder.open_session(Arc::default(), true, 0).unwrap();
    // Authenticating does not cost a connection its place.
    let user = [Id::new("sasl", "ann")].into();
    first.open_session(user, false, 0).unwrap();
    drop(first);
    assert!(second.admit(&[], &Demand::default(), 0, 0).is_err());
    drop(holder);
    assert!(second.admit(&[], &Demand::default(), 0, 0).is_ok());
}

#[test]
fn watches_are_counted_over_a_users_connections_on_both_ports() {
    let traffic = traffic(&[("user sasl:ann", Resource::Watches, false, 2)]);
    let (ann, mut table): (Arc<[Id]>, _) = ([Id::new("sasl", "ann")].into(), WatchTable::new());
    let etcd = connect(&traffic, "10.0.0.1");
    let zookeeper = traffic.connect("10.0.0.2".parse().unwrap(), Protocol::ZooKeeper(7));
    for client in [&etcd, &zookeeper] {
        client.open_session(Arc::clone(&ann), false, 0).unwrap();
        client.admit_watches(1, &ann, &table, 0).unwrap();
    }
    etcd.account().etcd_watches.store(1, Relaxed);
    table.add(7, "/a", quorate_state::WatchKind::Data);
    assert!(etcd.admit_watches(1, &ann, &table, 0).is_err());
    table.remove_connection(7);
    assert!(etcd.admit_watches(2, &ann, &table, 0).is_err());
    assert!(etcd.admit_watches(1, &ann, &table, 0).is_ok());
}

#[test]
fn only_a_bounded_number_of_releases_bypass_the_limits_each_second() {
    let client = connect(&traffic(&[]), "10.0.0.1");
    let admitted = [0, 1, 2, SECOND_US].map(|now_us| client.admit_release(2, now_us));
    assert_eq!(admitted, [true, true, false, true]);
}

#[test]
fn invalid_stored_limits_leave_the_previous_ones_in_force_and_are_reported() {
    let traffic = traffic(&[("path /a", Resource::Requests, false, 0)]);
    let client = connect(&traffic, "10.0.0.1");
    for (stored, is_invalid) in [(&b"{\"limits\": ["[..], true), (b"{}", false)] {
        traffic.limits.load(stored);
        assert_eq!(traffic.limits.is_stored_invalid(), is_invalid);
        assert_eq!(
            client.admit(&[], &demand(&["/a"], 0), 0, 0).is_err(),
            is_invalid
        );
    }
}
