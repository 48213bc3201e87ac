//! Examples of the decisions. `tests/simulation/model` searches all their interleavings.

use super::super::origin::Contents;
use super::*;

const ENSEMBLE: u64 = 0xe;

fn empty(server: u64) -> Undecided {
    Undecided {
        ledger: Ledger {
            incarnation: 100 + server,
            ..Ledger::default()
        },
        has_permit: true,
        is_declared_new: true,
        ..Undecided::default()
    }
}

/// With `db.autocreate=true`, and without the marker.
fn automatic(server: u64) -> Undecided {
    Undecided {
        is_declared_new: false,
        ..empty(server)
    }
}

fn strict(server: u64) -> Undecided {
    Undecided {
        has_permit: false,
        ..automatic(server)
    }
}

/// A member of an etcd cluster of three, with one revision per entry.
fn etcd(server: u64, committed: u64, last: u64) -> Undecided {
    let contents = |index: u64| Contents {
        revision: index.cast_signed(),
        digest: index,
    };
    let origin = Origin {
        kind: Kind::Etcd,
        id: 7,
        last: (2, last),
        contents: contents(last),
    };
    let source = Source {
        origin,
        committed: ((2, committed), contents(committed)),
        voters: 3,
    };
    Undecided {
        source: Some(source),
        ..empty(server)
    }
}

fn prepared(server: u64, kind: Kind, id: u64) -> Undecided {
    Undecided {
        source: Some(Source::complete(kind, id, 1)),
        ..strict(server)
    }
}

fn decide(own: &Undecided, peers: &[(u64, Peer)]) -> Step {
    next_step(&Observation {
        server: own.ledger.incarnation % 100,
        voters: &BTreeSet::from([1, 2, 3]),
        own,
        peers: &peers.iter().cloned().collect(),
        diverged: None,
        is_held: false,
    })
}

fn step_of(servers: &[Undecided], index: usize) -> Step {
    let others = servers.iter().enumerate().filter(|(at, _)| *at != index);
    let peer =
        |(_, it): (_, &Undecided)| (it.ledger.incarnation % 100, Peer::Undecided(it.clone()));
    decide(&servers[index], &others.map(peer).collect::<Vec<_>>())
}

/// Runs servers that all reach each other, the most impatient first. Returns the chosen record, or why the first one waits.
fn run(servers: &mut [Undecided]) -> Result<Record, Obstacle> {
    loop {
        let steps = (0..servers.len()).map(|index| (index, step_of(servers, index)));
        let next = steps.min_by_key(|(_, step)| match step {
            Step::Promise { turns, .. } | Step::Create { turns, .. } => *turns,
            Step::Wait(_) => u32::MAX,
            _ => 0,
        });
        let (index, step) = next.unwrap();
        let ledger = &mut servers[index].ledger;
        match step {
            Step::Promise { ballot, .. } => ledger.promised = ballot,
            Step::Create {
                origin, founders, ..
            } => {
                let record = Record {
                    ensemble: ENSEMBLE,
                    origin,
                    voters: BTreeSet::from([1, 2, 3]),
                    founders,
                };
                ledger.accepted = Some((ledger.promised, record));
            }
            Step::Accept { ballot, record, .. } => {
                (ledger.promised, ledger.accepted) = (ballot, Some((ballot, record)));
            }
            Step::Install => return Ok(ledger.record().unwrap().clone()),
            Step::Wait(obstacle) => return Err(obstacle),
            step => panic!("{step:?} without a member"),
        }
    }
}

fn member(origin: Option<Origin>, is_settled: bool, holder: Option<u64>) -> [(u64, Peer); 1] {
    let member = Member {
        ensemble: ENSEMBLE,
        origin,
        has_inherited: false,
        is_elsewhere: false,
        is_settled,
        lists_requester: is_settled,
        seat: Some(Seat {
            is_voter: true,
            holder,
            ..Seat::default()
        }),
    };
    [(1, Peer::Member(member))]
}

fn conflict(step: &Step) -> Option<Conflict> {
    match step {
        Step::Wait(Obstacle::Conflict { conflict, .. }) => Some(*conflict),
        _ => None,
    }
}

#[test]
fn a_majority_with_permits_founds_an_empty_ensemble_of_all_voters() {
    let record = run(&mut [empty(1), empty(3)]).unwrap();
    assert_eq!(record.origin.kind, Kind::Empty);
    assert_eq!(record.founders, [(1, 101), (3, 103)].into());
    let too_few = Err(Obstacle::Voters {
        present: 1,
        needed: 2,
    });
    assert_eq!(run(&mut [empty(1)]), too_few);
    assert_eq!(run(&mut [empty(1), strict(2), strict(3)]), too_few);
}

#[test]
fn an_automatic_bootstrap_needs_every_voter_until_its_record_is_accepted() {
    let waits = Err(Obstacle::AbsentVoters);
    assert_eq!(run(&mut [automatic(1), automatic(2)]), waits);
    assert_eq!(run(&mut [automatic(1), empty(2)]), waits, "one marker");
    assert_eq!(run(&mut [automatic(1), automatic(2), empty(4)]), waits);
    run(&mut [automatic(1), strict(2), automatic(3)]).unwrap();
    let mut all = [1, 2, 3].map(automatic);
    let record = run(&mut all).unwrap();
    assert_eq!(record.founders.len(), 3);
    assert_eq!(run(&mut [all[0].clone(), automatic(3)]), Ok(record));
}

#[test]
fn lower_ids_begin_first_and_absent_voters_delay_an_empty_ensemble() {
    let turns = |servers: &[Undecided], index| match step_of(servers, index) {
        Step::Promise { turns, .. } => turns,
        step => panic!("{step:?}"),
    };
    let all = [empty(1), empty(2), empty(3)];
    assert_eq!([0, 1, 2].map(|index| turns(&all, index)), [0, 1, 2]);
    assert_eq!(turns(&all[..2], 0), TURNS_FOR_ABSENT_DATA);
}

#[test]
fn a_takeover_begins_with_the_longest_log_of_a_majority_of_the_source() {
    let record = run(&mut [etcd(1, 5, 5), etcd(2, 6, 9)]).unwrap();
    assert_eq!(record.origin.last, (2, 9));
    let obstacle = run(&mut [etcd(1, 5, 5), empty(2), empty(3)]).unwrap_err();
    assert!(matches!(obstacle, Obstacle::Sources { present: 1, .. }));
}

#[test]
fn a_newer_source_is_passed_over_only_late_by_a_majority_that_has_all_its_commits() {
    let mut servers = [etcd(1, 5, 9), etcd(2, 5, 5), etcd(3, 4, 4)];
    let Step::Promise { ballot, turns } = step_of(&servers, 1) else {
        panic!("server 2 must not wait for ever");
    };
    assert!(turns >= TURNS_FOR_NEWER_SOURCE);
    assert_eq!(step_of(&servers, 2), Step::Wait(Obstacle::Turn { peer: 1 }));
    // The promise of the newer source does not make a quorum for an older one.
    (servers[0].ledger.promised, servers[1].ledger.promised) = (ballot, ballot);
    assert_eq!(step_of(&servers, 1), Step::Wait(Obstacle::Turn { peer: 3 }));
    servers[2].ledger.promised = ballot;
    let step = step_of(&servers, 1);
    assert!(matches!(step, Step::Create { origin, .. } if origin.last == (2, 5)));

    let has_more_commits = [etcd(1, 6, 9), etcd(2, 5, 5), etcd(3, 5, 5)];
    let step = step_of(&has_more_commits, 1);
    assert_eq!(step, Step::Wait(Obstacle::Turn { peer: 1 }));
}

#[test]
fn empty_voters_do_not_bootstrap_beside_an_observer_with_a_source() {
    let obstacle = run(&mut [empty(1), empty(2), empty(3), prepared(4, Kind::Backup, 9)]);
    assert_eq!(obstacle, Err(Obstacle::ObserverHasSource { peer: 4 }));
}

#[test]
fn a_takeover_is_refused_if_its_sources_disagree() {
    let mut other = etcd(2, 5, 5);
    let source = other.source.as_mut().unwrap();
    source.origin.contents.digest += 1;
    source.committed.1.digest += 1;
    let refused = |conflict| Err(Obstacle::Conflict { peer: 2, conflict });
    assert_eq!(
        run(&mut [etcd(1, 5, 5), other]),
        refused(Conflict::Diverged)
    );
    let backup = prepared(2, Kind::Backup, 7);
    assert_eq!(
        run(&mut [etcd(1, 5, 5), backup]),
        refused(Conflict::Foreign)
    );
}

#[test]
fn a_backup_needs_a_majority_that_has_restored_it_or_all_voters() {
    let restored = |server| prepared(server, Kind::Backup, 9);
    run(&mut [restored(1), restored(2)]).unwrap();
    run(&mut [restored(1), strict(2), strict(3)]).unwrap();
    let obstacle = run(&mut [restored(1), empty(2)]);
    assert_eq!(obstacle, Err(Obstacle::AllVoters { holders: 1 }));
    // No other server can hold the result of this recovery.
    run(&mut [prepared(1, Kind::Directory, 9), strict(2)]).unwrap();
}

#[test]
fn only_a_command_founds_an_ensemble_beside_a_former_member() {
    let former = || Undecided {
        is_former_member: true,
        ..strict(3)
    };
    let refused = Err(Obstacle::FormerMember { server: 3 });
    assert_eq!(run(&mut [empty(1), empty(2), former()]), refused);
    assert_eq!(run(&mut [etcd(1, 5, 5), etcd(2, 5, 5), former()]), refused);
    run(&mut [prepared(1, Kind::Directory, 9), former()]).unwrap();
}

#[test]
fn another_majority_finishes_a_founding_with_the_same_record() {
    let mut first = [etcd(1, 5, 5), etcd(2, 5, 5)];
    let record = run(&mut first).unwrap();
    let [_, survivor] = first;
    assert_eq!(run(&mut [survivor, etcd(3, 5, 8)]), Ok(record));
}

#[test]
fn a_replaced_disk_does_not_count_for_a_record_that_names_its_predecessor() {
    let mut first = [empty(1), empty(2)];
    run(&mut first).unwrap();
    let mut replaced = empty(2);
    replaced.ledger.incarnation += 100;
    let obstacle = run(&mut [replaced, first[0].clone()]);
    assert_eq!(obstacle, Err(Obstacle::NotFounder { peer: 1 }));
}

#[test]
fn a_directory_without_evidence_of_a_first_start_is_named_only_if_the_majority_needs_it() {
    let founders = |servers: &mut [Undecided]| run(servers).unwrap().founders;
    let proven = founders(&mut [empty(1), strict(2), empty(3)]);
    assert_eq!(proven, [(1, 101), (3, 103)].into());
    let needed = founders(&mut [prepared(1, Kind::Backup, 9), strict(2), strict(3)]);
    assert_eq!(needed, [(1, 101), (2, 102), (3, 103)].into());
}

#[test]
fn a_late_voter_takes_its_seat_without_a_quorum_only_with_evidence_of_a_first_start() {
    let origin = Some(Origin::default());
    let (adopt, join) = (Step::Adopt { from: 1 }, Step::Join { via: 1 });
    let wait = Step::Wait(Obstacle::NoQuorum { member: 1 });
    assert_eq!(decide(&empty(3), &member(origin, false, None)), adopt);
    assert_eq!(decide(&strict(3), &member(origin, false, Some(103))), adopt);
    assert_eq!(decide(&strict(3), &member(origin, false, None)), wait);
    assert_eq!(decide(&empty(3), &member(origin, false, Some(3))), wait);
    assert_eq!(decide(&empty(3), &member(origin, true, Some(3))), join);
    let migrated = etcd(1, 5, 5).source.map(|it| it.origin);
    assert_eq!(
        decide(&etcd(3, 5, 5), &member(migrated, false, None)),
        adopt
    );
    assert_eq!(decide(&empty(3), &member(migrated, false, None)), wait);
}

#[test]
fn a_voter_that_growth_has_added_takes_its_seat_whatever_the_ensemble_began_with() {
    let migrated = etcd(1, 5, 5).source.map(|it| it.origin);
    let [(peer, Peer::Member(mut grown))] = member(migrated, false, None) else {
        unreachable!()
    };
    grown.seat.as_mut().unwrap().is_added = true;
    let step = |own: &Undecided| decide(own, &[(peer, Peer::Member(grown))]);
    let joining = |ensemble| Undecided {
        joining: Some(ensemble),
        is_former_member: true,
        ..strict(3)
    };
    assert_eq!(step(&empty(3)), Step::Adopt { from: 1 });
    assert_eq!(step(&joining(ENSEMBLE)), Step::Resume);
    for own in [strict(3), joining(ENSEMBLE + 1)] {
        assert_eq!(step(&own), Step::Wait(Obstacle::NoQuorum { member: 1 }));
    }
}

#[test]
fn a_late_server_keeps_a_source_that_the_ensemble_lacks() {
    let migrated = etcd(1, 5, 5).source.map(|it| it.origin);
    let running = member(migrated, true, None);
    let of = |own: &Undecided, peers: &[(u64, Peer)]| conflict(&decide(own, peers));
    assert_eq!(of(&etcd(3, 6, 6), &running), Some(Conflict::Newer));
    assert_eq!(of(&etcd(3, 5, 6), &running), None);
    let restored = prepared(3, Kind::Backup, 9);
    assert_eq!(of(&restored, &running), Some(Conflict::Foreign));
    let same = restored.source.map(|it| it.origin);
    assert_eq!(of(&restored, &member(same, true, None)), None);
    let again = of(&restored, &member(same, true, Some(3)));
    assert_eq!(again, Some(Conflict::RestoredAgain));
}

#[test]
fn an_empty_server_does_not_choose_between_two_ensembles() {
    let [one] = member(None, true, Some(3));
    let (_, Peer::Member(mut other)) = one.clone() else {
        unreachable!()
    };
    other.ensemble += 1;
    let step = decide(&empty(3), &[one.clone(), (2, Peer::Member(other))]);
    assert_eq!(step, Step::Wait(Obstacle::SeveralEnsembles));
    for is_elsewhere in [false, true] {
        (other.is_elsewhere, other.lists_requester) = (is_elsewhere, is_elsewhere);
        let step = decide(&empty(3), &[one.clone(), (2, Peer::Member(other))]);
        assert_eq!(step, Step::Join { via: 1 });
    }
}

#[test]
fn an_observer_neither_founds_an_ensemble_nor_counts_for_a_majority() {
    assert_eq!(run(&mut [empty(4), empty(1)]), Err(Obstacle::Observer));
}

#[test]
fn provisional_ensembles_of_an_earlier_release_resume_if_running_and_are_replaced_otherwise() {
    let left = |server, ensemble| Undecided {
        provisional: Some(ensemble),
        ..empty(server)
    };
    let running = member(None, false, None);
    assert_eq!(decide(&left(2, ENSEMBLE), &running), Step::Resume);
    for other in [5, 6] {
        let record = run(&mut [left(1, 5), left(2, other)]).unwrap();
        assert_eq!(record.ensemble, ENSEMBLE);
    }
}

#[test]
fn a_growing_ensemble_acknowledges_writes_once_the_rest_is_a_minority() {
    let five = BTreeSet::from([1, 2, 3, 4, 5]);
    assert!(!may_acknowledge(&five, |server| server <= 2));
    assert!(may_acknowledge(&five, |server| server <= 3));
}
