use super::file::{NAME, Stored};
use super::*;
use crate::storage::file::RealDisk;

const MIB: u64 = 1 << 20;

fn voters() -> BTreeSet<u64> {
    BTreeSet::from([1, 2, 3])
}

fn memory(mib: u64) -> Capacity {
    (mib * MIB, Source::Memory).into()
}

fn report(server: u64, capacity: Capacity) -> Report {
    Report {
        members: BTreeMap::from([(server, capacity)]),
        ..Report::default()
    }
}

/// The table of server 1, to which the following servers have reported.
fn table(mibs: &[u64]) -> Table {
    let mut table = Table::new(1);
    table.set_own(memory(mibs[0]));
    for (server, mib) in (1..).zip(mibs).skip(1) {
        table.on_status(server, &report(server, memory(*mib)), true, false);
    }
    table
}

fn is_enforced_at(table: &mut Table, stored_mib: u64) -> bool {
    table.decide(&voters(), stored_mib * MIB, true);
    table.report.is_enforced
}

fn limit_mib(table: &Table) -> u64 {
    table.limit(&voters()).unwrap().capacity.bytes / MIB
}

#[test]
fn a_capacity_is_the_lower_of_memory_and_disk_unless_it_is_set() {
    let of = |setting, memory: u64, disk: u64| {
        let it = Capacity::of(setting, Some(memory * MIB), Some(disk * MIB), 64 * MIB);
        (it.bytes / MIB, it.source)
    };
    assert_eq!(of(None, 1_024, 8_192), (480, Source::Memory));
    assert_eq!(of(None, 1_024, 2_048), (448, Source::Disk));
    assert_eq!(of(None, 64, 2_048), (24, Source::Memory));
    assert_eq!(of(None, 1_024, 256), (32, Source::Disk));
    assert_eq!(of(Some(700 * MIB), 1_024, 256), (700, Source::Setting));
    assert_eq!(Capacity::of(None, None, None, MIB).bytes, u64::MAX);
}

#[test]
fn the_smallest_voter_sets_the_limit_but_an_observer_does_not() {
    let table = table(&[500, 100, 300, 20]);
    let limit = table.limit(&voters()).unwrap();
    assert_eq!((limit.server, limit.capacity), (2, memory(100)));
}

#[test]
fn without_enforcement_the_data_must_fit_a_quorum_of_running_voters() {
    let mut table = table(&[48, 48, 48, 48]);
    for (server, bytes) in [(2, 70), (3, 80), (4, 90)] {
        table.on_measurement(server, bytes);
    }
    let without = |down: &[u64]| table.quorum_bytes_max(&voters(), |it| !down.contains(&it));
    assert_eq!(
        [without(&[]), without(&[3]), without(&[2, 3])],
        [Some(80), Some(70), None]
    );
}

#[test]
fn enforcement_begins_below_half_of_the_capacity_and_then_stays() {
    let mut table = table(&[500, 100, 300]);
    let sizes = [120, 50, 49, 120];
    let found = sizes.map(|mib| is_enforced_at(&mut table, mib));
    assert_eq!(found, [false, false, true, true]);
}

#[test]
fn a_voter_that_has_never_reported_delays_enforcement_except_in_a_new_ensemble() {
    assert!(!is_enforced_at(&mut table(&[500, 500]), 20));
    assert!(is_enforced_at(&mut table(&[500]), 0));
}

#[test]
fn enforcement_waits_until_the_watches_of_every_server_fit() {
    let mut table = table(&[500; 3]);
    table.decide(&voters(), 0, false);
    assert!(!table.report.is_enforced);
    let mut peer = report(2, memory(500));
    for is_crowded in [true, false] {
        peer.is_crowded = is_crowded;
        table.on_status(2, &peer, true, false);
        assert_eq!(is_enforced_at(&mut table, 0), !is_crowded);
    }
}

#[test]
fn the_setting_is_enforced_at_any_size_once_every_voter_has_it() {
    let (mut table, set) = (table(&[100; 3]), (200 * MIB, Source::Setting).into());
    table.set_own(set);
    for (server, expected) in [(2, false), (3, true)] {
        table.on_status(server, &report(server, set), true, false);
        assert_eq!(is_enforced_at(&mut table, 150), expected);
    }
}

#[test]
fn a_new_server_learns_of_a_silent_voter_and_of_the_enforcement() {
    let mut peer = table(&[500, 500, 100]);
    assert!(is_enforced_at(&mut peer, 0));
    let mut new = Table::new(2);
    new.set_own(memory(500));
    new.on_status(1, &peer.report, true, false);
    assert!(is_enforced_at(&mut new, 90));
    assert_eq!(limit_mib(&new), 100);
    peer.on_status(3, &report(3, memory(200)), true, false);
    for (is_leader, expected) in [(false, 100), (true, 200)] {
        new.on_status(1, &peer.report, true, is_leader);
        assert_eq!(limit_mib(&new), expected);
    }
}

#[test]
fn a_lowered_capacity_counts_only_once_its_server_has_caught_up() {
    let mut table = table(&[500; 3]);
    for (is_settled, expected) in [(false, 500), (true, 50)] {
        table.on_status(2, &report(2, memory(50)), is_settled, false);
        assert_eq!(limit_mib(&table), expected);
    }
}

#[test]
fn only_a_learner_that_is_clearly_too_small_gets_no_vote() {
    let mut table = table(&[500, 500, 500, 100, 490]);
    let objects = |table: &Table, server, mib| table.objection(server, &voters(), mib * MIB);
    assert_eq!(objects(&table, 4, 200), None, "not enforced");
    assert!(is_enforced_at(&mut table, 0));
    let objection = objects(&table, 4, 200);
    assert!(matches!(objection, Some(Objection::TooSmall(_))));
    assert_eq!(objects(&table, 4, 105), None);
    assert_eq!(objects(&table, 5, 900), None, "as large as its peers");
    assert_eq!(objects(&table, 6, 200), Some(Objection::Unknown));
    assert_eq!(objects(&table, 6, 1), None);
}

#[test]
fn format_1_is_read_and_written_and_belongs_to_one_ensemble() {
    let sample = include_str!("samples/capacity-1.json");
    let directory = tempfile::tempdir().unwrap();
    let (path, file) = (directory.path(), directory.path().join(NAME));
    assert_eq!(Stored::read(&RealDisk, path).unwrap(), None);
    std::fs::write(&file, sample).unwrap();
    let stored = Stored::read(&RealDisk, path).unwrap().unwrap();
    assert_eq!(stored.report(0xac, 0), None);
    let after_rollback = stored.report(0xab, 600 * MIB).unwrap();
    assert!(!after_rollback.is_enforced);
    let report = stored.report(0xab, 470 * MIB).unwrap();
    assert!(report.is_enforced);
    assert_eq!(report.members[&2], (448 * MIB, Source::Disk).into());
    let again = Stored::new(0xab, &report, 100 * MIB);
    again.write(&RealDisk, path).unwrap();
    assert_eq!(std::fs::read_to_string(file).unwrap(), sample.trim());
}
