//! Recovery from a single data directory, as operators do it.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use quorate_state::{Action, State};

use super::*;
use crate::raft::snapshot_io;
use crate::raft::types::PeerNode;
use crate::repair::bootstrap::{OnUndecodable, first_zxid};
use crate::repair::offline::Folders;
use crate::repair::offline::check::{Start, check};
use crate::repair::offline::maker::{BLANK, MEMBERSHIP, Maker, data, options, sound};
use crate::storage::log::inspect::{Batch, Item};
use crate::storage::memory::MemoryDisk;
use crate::system::clock::Clock;

const WALL_MS: i64 = 1_800_000_000_000;

#[derive(Debug)]
struct Still(i64);

impl Clock for Still {
    fn wall_ms(&self) -> i64 {
        self.0
    }

    fn monotonic_us(&self) -> u64 {
        0
    }
}

#[derive(Debug)]
struct Fixed(u8);

impl Randomness for Fixed {
    fn fill(&self, bytes: &mut [u8]) {
        bytes.fill(self.0);
    }
}

fn past_damage() -> Terms<'static> {
    Terms {
        past_damage: true,
        ..terms()
    }
}

fn terms() -> Terms<'static> {
    Terms {
        clock: &Still(WALL_MS),
        randomness: &Fixed(9),
        log: options(),
        server: None,
        member: None,
        past_damage: false,
    }
}

fn open(disk: &MemoryDisk) -> DataDir {
    DataDir::open_on(Arc::new(disk.clone()), data(), data()).unwrap()
}

fn renew_on(disk: &MemoryDisk, terms: &Terms<'_>) -> Result<Renewed, RenewError> {
    let mut folders = DataDir::open_on(Arc::new(disk.clone()), data(), data())?;
    renew(&mut folders, terms)
}

fn look(disk: &MemoryDisk) -> RecoveredData {
    RecoveredData::of(&open(disk)).unwrap()
}

/// The result of a start, which has to succeed.
fn start(disk: &MemoryDisk) -> (State, Membership) {
    let folders = open(disk);
    let report = check(&Folders::of(&folders).unwrap()).unwrap();
    assert!(report.is_sound(), "{report:#?}");
    assert_eq!(report.start, Start::Starts);
    let snapshots = folders.open_snapshots().unwrap();
    let loaded = snapshot_io::load_newest(&snapshots, None).unwrap();
    (loaded.state, loaded.membership.membership().clone())
}

/// Checks for the znodes of a sound server: a number of each kind.
fn has_all(state: &State, after: usize) {
    for (kind, count) in [("before", 20), ("between", 20), ("after", after)] {
        for number in 0..20 {
            let found = state.stat(&format!("/{kind}{number}")).is_some();
            assert_eq!(found, number < count, "/{kind}{number}");
        }
    }
    assert_eq!(state.session_count(), 1);
    assert_eq!(state.ephemeral_count(), 10);
}

fn is(path: &Path, extension: &str) -> bool {
    path.extension() == Some(extension.as_ref())
}

/// Begins a new ensemble of what this disk has, which are all znodes or so many of the last kind.
fn renewed_has_all(image: &BTreeMap<PathBuf, Vec<u8>>, terms: &Terms<'_>, after: usize) {
    let disk = MemoryDisk::from_image(image);
    renew_on(&disk, terms).unwrap();
    has_all(&start(&disk).0, after);
}

#[test]
fn all_that_a_server_had_begins_a_new_ensemble_of_it_alone() {
    let disk = sound().close();
    let old = disk.image();
    let recovered = look(&disk);
    let found = recovered.holdings();
    assert_eq!((found.server, found.cluster), (1, 7));
    assert_eq!((found.sessions, found.ephemerals), (1, 10));
    assert_eq!(found.end, End::Whole);
    assert_eq!(found.written_ms, Some(1000));
    assert_eq!(found.uncertain_entries, 0);
    let members: Vec<(u64, bool)> = found.members.iter().map(|m| (m.server, m.votes)).collect();
    assert_eq!(members, [(1, true), (2, true), (3, true)]);
    assert!(found.members[1].address.starts_with("10.0.0.2:2888:3888"));

    let renewed = renew_on(&disk, &terms()).unwrap();
    assert_eq!(renewed.first_zxid, first_zxid(WALL_MS));
    assert_eq!(renewed.identity.server, 1);
    assert_ne!(renewed.identity.cluster, 7);
    assert!(renewed.identity.incarnation > 5);
    let disk = disk.crash(|| false);
    assert_eq!(open(&disk).identity(), Some(renewed.identity));
    let (state, members) = start(&disk);
    has_all(&state, 20);
    assert_eq!(state.last_zxid(), renewed.first_zxid);
    assert_eq!(members.voter_ids().collect::<Vec<u64>>(), [1]);
    assert_eq!(members.nodes().count(), 1);
    let (text, stat) = state.configuration().unwrap();
    let text = String::from_utf8_lossy(text);
    let line = "server.1=10.0.0.1:2888:3888:participant;0.0.0.0:2181\n";
    assert!(text.contains(line), "{text}");
    assert!(!text.contains("server.2"), "{text}");
    assert_eq!(stat.mzxid, renewed.first_zxid);
    // The old files are complete.
    let now = disk.image();
    for (path, contents) in old {
        let aside = renewed.aside.data.join(path.file_name().unwrap());
        assert!(now[&aside] == contents, "{}", path.display());
    }
    let old = Folders::on(Arc::new(disk), &renewed.aside.data, &renewed.aside.log).unwrap();
    assert!(check(&old).unwrap().is_sound());
}

/// Servers of either ensemble may be started again.
#[test]
fn data_that_were_renewed_twice_remember_both_ensembles_that_were_given_up() {
    let disk = sound().close();
    let continued = |disk: &MemoryDisk| open(disk).continued().ensembles;
    assert_eq!(continued(&disk), [0; 4]);
    let first = renew_on(&disk, &terms()).unwrap().identity.cluster;
    assert_eq!(continued(&disk), [7, 0, 0, 0]);
    let again = Terms {
        randomness: &Fixed(8),
        ..terms()
    };
    let renewed = renew_on(&disk, &again).unwrap();
    assert_eq!(continued(&disk), [first, 7, 0, 0]);
    assert_eq!(open(&disk).continued().since, renewed.first_zxid.0);
}

#[test]
fn what_nobody_knows_to_be_committed_is_taken_in_as_well() {
    let mut maker = sound();
    let (session, _) = maker.state.sessions().next().unwrap();
    let committed = maker.next;
    for number in 0..5 {
        maker.create(2, session, &format!("/late{number}"), 0);
    }
    let disk = maker.close();
    let found = look(&disk);
    assert_eq!(found.holdings().uncertain_entries, 5);
    assert_eq!(found.holdings().zxid, i64::try_from(committed).unwrap() + 4);
    renew_on(&disk, &terms()).unwrap();
    assert!(start(&disk).0.stat("/late4").is_some());
}

#[test]
fn a_second_time_nothing_is_lost_either_and_zxids_go_on_rising() {
    let disk = sound().close();
    let mut last = Zxid(0);
    let mut aside = Vec::new();
    for cluster in 1..4 {
        // The clock stands still or goes back.
        let terms = Terms {
            clock: &Still(WALL_MS / i64::from(cluster)),
            randomness: &Fixed(cluster),
            ..terms()
        };
        let renewed = renew_on(&disk, &terms).unwrap();
        assert!(renewed.first_zxid.0 >= last.0 + (1 << 28));
        assert!(!aside.contains(&renewed.aside.data));
        last = renewed.first_zxid;
        aside.push(renewed.aside.data);
        has_all(&start(&disk).0, 20);
    }
}

#[test]
fn a_copy_can_become_another_server() {
    let disk = sound().close();
    for (server, line) in [
        (2, "server.2=10.0.0.2:2888:3888:participant;0.0.0.0:2181\n"),
        (9, "server.9=there:1:2:participant\n"),
    ] {
        let copy = MemoryDisk::from_image(&disk.image());
        let member = Member::parse(9, "there:1:2:observer").unwrap();
        let terms = Terms {
            server: Some(server),
            member: Some(&member),
            ..terms()
        };
        let renewed = renew_on(&copy, &terms).unwrap();
        assert_eq!(renewed.identity.server, u64::from(server));
        let (state, members) = start(&copy);
        has_all(&state, 20);
        assert!(members.voter_ids().eq([u64::from(server)]));
        let (text, _) = state.configuration().unwrap();
        assert!(String::from_utf8_lossy(text).starts_with(line));
    }
}

#[test]
fn what_follows_damage_is_left_out_only_if_that_is_wanted() {
    let disk = sound().close();
    let mut image = disk.image();
    // The last batch with entries that others follow.
    let mut last = None;
    let folders = Folders::on(Arc::new(disk), data(), data()).unwrap();
    let visit = |batch: &Batch| {
        let has_znode = |item: &Item| match item {
            Item::Entry(entry) => entry.payload.windows(8).any(|bytes| bytes == b"/after15"),
            _ => false,
        };
        if batch.items.iter().any(has_znode) {
            last = Some((batch.path.clone(), batch.offset));
        }
    };
    folders.scan(visit).unwrap();
    let (path, offset) = last.unwrap();
    image.get_mut(&path).unwrap()[usize::try_from(offset).unwrap() + 100] ^= 1;
    let disk = MemoryDisk::from_image(&image);
    let found = look(&disk);
    let End::Damaged {
        why,
        entries_left_out,
    } = &found.holdings().end
    else {
        panic!("{:?}", found.holdings());
    };
    assert!(why.contains(path.to_str().unwrap()), "{why}");
    assert_eq!(*entries_left_out, 4);

    let refused = renew_on(&disk, &terms()).unwrap_err();
    assert!(matches!(refused, RenewError::Storage(_)), "{refused}");
    assert!(disk.image() == image);
    renew_on(&disk, &past_damage()).unwrap();
    has_all(&start(&disk).0, 15);
}

#[test]
fn recovery_stops_before_an_undecodable_entry_or_skips_it_only_on_request() {
    for (policy, later) in [(OnUndecodable::Stop, 1), (OnUndecodable::Skip, 0)] {
        let mut maker = sound();
        let session = maker.state.sessions().next().unwrap().0;
        let zxid = maker.state.last_zxid().0 + 1;
        maker.add_undecodable(1);
        maker.create(1, session, "/later", 0);
        maker.commit(maker.next - 1);
        let disk = maker.close();
        let refused = renew_on(&disk, &past_damage()).unwrap_err();
        assert!(matches!(refused, RenewError::Unreadable(_)), "{refused}");

        let mut data_dir = open(&disk);
        let (recovered, left_out) = RecoveredData::of_with(&data_dir, Some(policy)).unwrap();
        assert_eq!(left_out.undecodable, [zxid]);
        assert_eq!(
            (left_out.later_entries, left_out.later_writes),
            (later, later)
        );
        recovered.renew(&mut data_dir, &terms()).unwrap();
        drop(data_dir);
        let (state, _) = start(&disk);
        has_all(&state, 20);
        assert_eq!(state.stat("/later").is_some(), later == 0);
    }
}

#[test]
fn a_write_that_never_finished_is_told_and_left_out() {
    let disk = sound().crash();
    let mut image = disk.image();
    let folders = Folders::on(Arc::new(disk), data(), data()).unwrap();
    let mut end = None;
    folders
        .scan(|batch| end = Some((batch.path.clone(), batch.offset + batch.length)))
        .unwrap();
    let (path, end) = end.unwrap();
    let from = usize::try_from(end).unwrap() + 512;
    image.get_mut(&path).unwrap()[from..from + 512].fill(9);
    let disk = MemoryDisk::from_image(&image);
    let offset = end + 512;
    assert_eq!(look(&disk).holdings().end, End::CutOff { path, offset });
    renew_on(&disk, &terms()).unwrap();
    has_all(&start(&disk).0, 20);
}

#[test]
fn a_snapshot_alone_is_enough_and_so_is_a_log_that_was_never_cut() {
    let disk = sound().close();
    let mut image = disk.image();
    image.retain(|path, _| !is(path, "log"));
    let without_log = MemoryDisk::from_image(&image);
    let found = look(&without_log);
    assert!(matches!(found.holdings().end, End::Damaged { .. }));
    assert!(renew_on(&without_log, &terms()).is_err());
    renewed_has_all(&image, &past_damage(), 0);

    // Even the files' owner may be unknown.
    let snapshot = image.into_iter().rfind(|(path, _)| is(path, "snap"));
    let alone = BTreeMap::from([snapshot.unwrap()]);
    let found = look(&MemoryDisk::from_image(&alone));
    assert_eq!((found.holdings().server, found.holdings().cluster), (1, 7));
    renewed_has_all(&alone, &past_damage(), 0);

    let mut image = disk.image();
    image.remove(&data().join("identity"));
    let found = look(&MemoryDisk::from_image(&image));
    assert_eq!((found.holdings().server, found.holdings().cluster), (1, 7));
    renewed_has_all(&image, &terms(), 20);

    let mut image = disk.image();
    image.retain(|path, _| !is(path, "snap"));
    renewed_has_all(&image, &terms(), 20);
}

#[test]
fn folders_of_nobody_and_logs_without_their_beginning_are_refused_as_they_are() {
    let disk = MemoryDisk::new();
    let refused = renew_on(&disk, &terms()).unwrap_err();
    assert!(matches!(refused, RenewError::Nobodys { .. }), "{refused}");
    assert!(disk.image().is_empty());

    // The log is cut, and the snapshots are gone.
    let maker = sound();
    maker.log.purge(maker.log.id_at(30).unwrap()).unwrap();
    let mut image = maker.close().image();
    image.retain(|path, _| !is(path, "snap"));
    let disk = MemoryDisk::from_image(&image);
    let refused = renew_on(&disk, &terms()).unwrap_err();
    let is_missing = matches!(refused, RenewError::Storage(StorageError::Missing { .. }));
    assert!(is_missing, "{refused}");
    assert!(disk.image() == image);
}

#[test]
fn an_observer_votes_when_it_is_all_there_is_and_no_old_data_is_expected_back() {
    let mut maker = Maker::new(3);
    let observer = PeerNode::of(&Member::parse(3, "10.0.0.3:1:2:observer;3").unwrap());
    let voter = PeerNode::of(&Member::parse(1, "10.0.0.1:1:2:participant").unwrap());
    let members = Membership::new(
        vec![BTreeSet::from([1])],
        BTreeMap::from([(1, voter), (3, observer)]),
    );
    let members = rmp_serde::to_vec_named(&members.unwrap()).unwrap();
    maker.add(1, MEMBERSHIP, members.into());
    for server in [1, 3] {
        let incarnation = 5;
        let admit = Action::Admit {
            server,
            incarnation,
        };
        maker.command(1, admit);
    }
    assert_eq!(maker.state.incarnation_of(3), Some(5));
    let disk = maker.close();
    assert!(!look(&disk).holdings().members[1].votes);
    renew_on(&disk, &terms()).unwrap();
    let (state, members) = start(&disk);
    assert!(members.voter_ids().eq([3]));
    assert!(members.nodes().all(|(_, node)| !node.observer));
    let known = [1, 3].map(|server| state.incarnation_of(server));
    assert_eq!(known, [None, None]);
    let (text, _) = state.configuration().unwrap();
    assert!(text.starts_with(b"server.3=10.0.0.3:1:2:participant;"));
}

#[test]
fn entries_that_a_leader_has_overruled_do_not_come_back() {
    // A snapshot from the leader is in place, and the entries that it overrules are still there.
    let mut leader = sound();
    leader.add(3, BLANK, Bytes::new());
    leader.snapshot();
    let (last, digest) = (leader.next - 1, leader.state.digest());
    let snapshot = format!("snapshot-{last:020}.snap");
    let snapshot = leader.disk.image().remove(&data().join(snapshot)).unwrap();
    let mut follower = Maker::new(1);
    let session = follower.open_session();
    while follower.next <= last + 3 {
        let path = format!("/overruled{}", follower.next);
        follower.create(2, session, &path, 0);
    }
    let disk = follower.close();
    disk.plant(&data().join(format!("snapshot-{last:020}.snap")), &snapshot);
    let found = look(&disk);
    assert_eq!(found.holdings().zxid, i64::try_from(last).unwrap());
    assert_eq!(found.state.digest(), digest);
    renew_on(&disk, &terms()).unwrap();
    has_all(&start(&disk).0, 20);
}

#[test]
fn a_power_cut_at_any_step_leaves_the_old_ensemble_or_the_new_one_whole() {
    let image = sound().close().image();
    let on = |disk: &MemoryDisk| -> u64 {
        let before = disk.changes();
        let _ = renew_on(disk, &terms());
        disk.changes() - before
    };
    let changes = on(&MemoryDisk::from_image(&image));
    let mut found = BTreeMap::new();
    for at in 1..=changes {
        for seed in 0..4 {
            let disk = MemoryDisk::from_image(&image);
            disk.cut_power_at(at, seed);
            let cut = renew_on(&disk, &terms());
            assert!(cut.is_err(), "cut at {at}, seed {seed}");
            let disk = disk.power_on();
            let identity = open(&disk).identity().expect("it is somebody's");
            *found.entry(identity.cluster == 7).or_insert(0) += 1;
            // Either of the two, and the recovery can be repeated.
            has_all(&look(&disk).state, 20);
            if seed == 0 {
                renew_on(&disk, &terms()).unwrap();
                has_all(&start(&disk).0, 20);
            }
        }
    }
    assert!(found[&true] > 0 && found[&false] > 0, "{found:?}");
}

#[test]
fn a_full_disk_changes_nothing() {
    let disk = sound().close();
    let before = disk.image();
    disk.set_capacity(Some(disk.used() + 1000));
    let refused = renew_on(&disk, &terms());
    assert!(matches!(&refused, Err(RenewError::Storage(error)) if error.is_no_space()));
    assert!(disk.image() == before);
}

/// A server listens for clients where a `reconfig` has put it. A copy must not do so in place of the original.
#[test]
fn where_clients_find_it_is_for_the_file_to_say_again_whatever_a_reconfig_said_before() {
    let mut maker = Maker::new(1);
    let mut node = PeerNode::of(&Member::parse(1, "10.0.0.1:1:2;2181").unwrap());
    node.changed_ms = 1000;
    let members = Membership::new(vec![BTreeSet::from([1])], BTreeMap::from([(1, node)]));
    let members = rmp_serde::to_vec_named(&members.unwrap()).unwrap();
    maker.add(1, MEMBERSHIP, members.into());
    let changed = |state: &State| state.configuration().unwrap().1.mtime;
    assert_eq!(changed(&maker.state), 1000);
    let disk = maker.close();
    renew_on(&disk, &terms()).unwrap();
    let (state, members) = start(&disk);
    assert_eq!(changed(&state), 0);
    assert!(members.nodes().all(|(_, node)| node.changed_ms == 0));
}

/// The zxid with which ZooKeeper goes on.
fn given_back(disk: &MemoryDisk) -> Zxid {
    look(disk).last_change()
}

#[test]
fn a_recovery_outranks_the_old_ensemble_whose_zxids_are_ahead_of_the_clock() {
    let mut maker = sound();
    maker.add(1_000, BLANK, Bytes::new());
    let mut recovered = look(&maker.close());
    let wall_ms = terms().clock.wall_ms();
    assert_eq!(recovered.first_above_exports(wall_ms), Zxid::ZERO);
    recovered.last_change = Zxid(1 << 53);
    recovered.raise_zxid(recovered.last_change);
    let first = recovered.first_above_exports(wall_ms);
    assert!(first > recovered.into_zookeeper_state().last_zxid());
}

#[test]
fn zookeeper_prefers_a_later_term_to_a_longer_log() {
    // Each entry is a term, and whether it is a write.
    let exported = |entries: &[(u64, bool)]| {
        let mut maker = sound();
        let session = maker.open_session();
        for (index, &(term, is_write)) in entries.iter().enumerate() {
            match is_write {
                true => maker.create(term, session, &format!("/new{index}"), 0),
                false => maker.add(term, BLANK, Bytes::new()),
            }
        }
        look(&maker.close()).into_zookeeper_state().last_zxid()
    };
    let ascending = [
        exported(&[(1, true)]),
        exported(&[(1, true); 5]),
        exported(&[(2, false), (2, true)]),
        exported(&[(2, false), (2, true), (2, true)]),
        // A new leader's empty entry commits an earlier write, which the log before lacks.
        exported(&[(1, true), (3, false), (4, false)]),
        exported(&[(1, true), (3, false), (3, true)]),
    ];
    let stopped_last = exported(&[(1, true), (2, false), (3, false)]);
    assert_eq!(stopped_last, ascending[0]);
    assert!(ascending.is_sorted_by(|a, b| a < b), "{ascending:?}");
}

#[test]
fn zookeeper_goes_on_above_all_that_clients_have_seen_also_where_no_znode_tells_of_it() {
    // A takeover that nobody has used: ZooKeeper's clients had seen more than its znodes name.
    let disk = sound().close();
    let renewed = renew_on(&disk, &terms()).unwrap();
    assert_eq!(given_back(&disk), renewed.first_zxid);

    let mut maker = sound();
    let session = maker.open_session();
    let last = |maker: &Maker| (given_back(&maker.disk), maker.state.last_zxid());
    let (given, opened) = last(&maker);
    assert_eq!(given, opened, "a session was opened");
    maker.create(1, session, "/before0", 0);
    let (given, refused) = last(&maker);
    assert_eq!(given, refused, "a request was refused");
    maker.add(1, MEMBERSHIP, crate::repair::offline::maker::members());
    let (given, reconfigured) = last(&maker);
    assert_eq!(given, reconfigured, "a reconfig");

    // Not every server has those.
    maker.add(2, BLANK, Bytes::new());
    assert_eq!(last(&maker), (reconfigured, Zxid(reconfigured.0 + 1)));
    // A follower that was given a snapshot has nothing else.
    maker.snapshot();
    maker.log.purge(maker.log.state().last.unwrap()).unwrap();
    let last = maker.state.last_zxid();
    // Waits until the disk has all that.
    assert_eq!(given_back(&maker.close()), last);
}
