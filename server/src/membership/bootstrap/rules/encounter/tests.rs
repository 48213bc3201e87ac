//! Checks [`judge`] against its invariants, for every combination of the evidence.

use super::*;

const OURS: u64 = 0xa;
const THEIRS: u64 = 0xb;
const CONTACTS: [Contact; 4] = [
    Contact::AnswersFor(1),
    Contact::AnswersFor(2),
    Contact::Calls,
    Contact::Reports,
];
const FLAG: [bool; 2] = [false, true];

fn origin(kind: Kind) -> Origin {
    Origin {
        kind,
        ..Origin::default()
    }
}

fn migration(zxid: u64) -> Origin {
    Origin {
        last: (1, zxid),
        ..origin(Kind::ZooKeeper)
    }
}

/// Replaces each party with one for each of the values.
fn vary<T: Clone>(parties: &mut Vec<Party>, values: &[T], set: impl Fn(&mut Party, T)) {
    let variants = parties.iter().flat_map(|party| {
        values.iter().map(|value| {
            let mut party = party.clone();
            set(&mut party, value.clone());
            party
        })
    });
    *parties = variants.collect();
}

/// Variants of `party` with each origin, and with clients' writes and a quorum or without.
fn histories(party: Party, origins: &[Option<Origin>]) -> Vec<Party> {
    let mut all = vec![party];
    vary(&mut all, origins, |it, value| it.origin = value);
    vary(&mut all, &FLAG, |it, value| it.history.is_settled = value);
    vary(&mut all, &FLAG, |it, value| it.history.was_written = value);
    all
}

/// Server 1, at the addresses 1 and 2.
fn own_party(ensemble: u64) -> Party {
    Party {
        incarnation: Some(5),
        addresses: [1, 2].into(),
        ..Party::with_ids(ensemble, 1)
    }
}

fn lineages(ancestor: u64) -> Vec<Vec<(u64, Descent)>> {
    let descents = [Descent::Recovery, Descent::Copy, Descent::Fork];
    let lineages = descents.into_iter().map(|it| vec![(ancestor, it)]);
    lineages.chain([Vec::new()]).collect()
}

/// The servers that server 1 can meet. One that is elsewhere has the address 9.
fn others() -> Vec<Party> {
    let origins = [
        origin(Kind::Empty),
        origin(Kind::Backup),
        migration(5),
        migration(6),
    ];
    let mut all = histories(Party::default(), &origins.map(Some));
    vary(&mut all, &[0, OURS, THEIRS], |it, id| it.ensemble = id);
    let identities = [(1, Some(5)), (1, Some(6)), (1, None), (2, Some(5))];
    vary(&mut all, &identities, |it, value| {
        (it.server, it.incarnation) = value;
    });
    let places = [vec![], vec![2, 3], vec![8, 9]];
    vary(&mut all, &places, |it, at| {
        it.addresses = at.into_iter().collect();
    });
    all
}

/// Checks all encounters with `check`, which returns each invariant and whether it holds. Returns the verdicts that occurred.
fn for_all<const N: usize>(
    (owns, others): (&[Party], &[Party]),
    contacts: &[Contact],
    check: impl Fn(&Party, &Party, Contact, Verdict) -> [(&'static str, bool); N],
) -> Vec<Verdict> {
    let mut seen = Vec::new();
    for own in owns {
        for other in others {
            for &contact in contacts {
                let verdict = judge(own, other, contact);
                for (invariant, holds) in check(own, other, contact, verdict) {
                    assert!(
                        holds,
                        "{invariant}: {verdict:?} for {contact:?}\n{own:?}\n{other:?}"
                    );
                }
                if !seen.contains(&verdict) {
                    seen.push(verdict);
                }
            }
        }
    }
    seen
}

#[test]
fn every_encounter_of_a_member_keeps_the_invariants() {
    use Verdict::{Fenced, GiveWay, Peer, Replaced, Rival, SameOrigin, Stranger, Twin};
    let origins = [origin(Kind::Empty), origin(Kind::Backup), migration(5)];
    let mut owns = histories(own_party(OURS), &origins.map(Some));
    vary(&mut owns, &lineages(THEIRS), |it, value| {
        it.ancestors = value;
    });
    let contents = [(false, false), (true, false), (true, true)];
    vary(&mut owns, &contents, |it, value| {
        (it.history.is_empty, it.history.is_blank) = value;
        it.history.last_zxid = Some(0);
    });
    let mut others = others();
    vary(&mut others, &lineages(OURS), |it, value| {
        it.ancestors = value;
    });
    let facts: [fn(&mut Party); 5] = [
        |_| {},
        |it| it.is_undecided = true,
        |it| it.history.has_inherited = true,
        |it| it.history.lists_other = true,
        |it| it.history.zookeeper_zxid = Some(1),
    ];
    vary(&mut others, &facts, |it, set| set(it));
    let contacts = [
        Contact::AnswersFor(1),
        Contact::AnswersFor(2),
        Contact::Reports,
    ];
    let seen = for_all(
        (&owns, &others),
        &contacts,
        |own, other, contact, verdict| {
            let is_foreign = other.ensemble != OURS;
            let is_elsewhere = other.addresses.contains(&9);
            let claims = |descent| is_foreign && other.ancestors == [(OURS, descent)];
            let replaces = claims(Descent::Recovery) || claims(Descent::Copy) && !is_elsewhere;
            let is_harmless = matches!(verdict, Peer | Stranger | Replaced);
            let is_copy = !is_foreign && other.server == 1 && other.incarnation != Some(6);
            let is_twin = is_copy && contact == Contact::AnswersFor(1);
            let is_migrated = own.origin == Some(migration(5));
            // A backup may be restored elsewhere any number of times, but a source is migrated once.
            let has_same_source = is_foreign
                && contact == Contact::Reports
                && own.origin == other.origin
                && (is_migrated || own.origin == Some(origin(Kind::Backup)) && !is_elsewhere);
            // A server that may have missed writes gives way only to an ensemble that has it as a member.
            let is_remigrated = is_migrated && other.origin == Some(migration(6));
            let may_lack_writes =
                other.history.lists_other && (own.history.is_blank || is_remigrated);
            let is_lossless =
                !own.history.was_written && (own.history.is_settled || may_lack_writes);
            let is_left_behind = is_foreign
                && !is_elsewhere
                && !replaces
                && is_remigrated
                && other.history.lists_other
                && !own.history.is_settled
                && !own.history.was_written;
            [
                (
                    "one ensemble for each command",
                    replaces == (verdict == Fenced),
                ),
                (
                    "a stranger changes nothing",
                    is_harmless || replaces || has_same_source || !(is_foreign && is_elsewhere),
                ),
                (
                    "only a copy at this address is a twin",
                    is_twin == (verdict == Twin),
                ),
                ("no write is given up", is_lossless || verdict != GiveWay),
                (
                    "one ensemble for each source",
                    !has_same_source || !is_harmless && verdict != Rival,
                ),
                (
                    "only one source makes one origin",
                    has_same_source || verdict != SameOrigin,
                ),
                (
                    "a migration that was called off ends",
                    !is_left_behind || verdict == GiveWay,
                ),
            ]
        },
    );
    assert_eq!(seen.len(), 9, "all but Wait and Alias: {seen:?}");

    for_all(
        (&owns[..1], &others),
        &[Contact::Calls],
        |_, other, _, verdict| {
            let is_member = other.ensemble == OURS && other.server != 1;
            [(
                "only another member is admitted",
                is_member == (verdict == Peer),
            )]
        },
    );
}

#[test]
fn every_encounter_of_an_undecided_server_keeps_the_invariants() {
    use Verdict::{Alias, Peer, Replaced, Stranger, Twin, Wait};
    let mut owns = vec![own_party(0), own_party(OURS)];
    let sources = [None, Some(origin(Kind::Backup)), Some(migration(6))];
    vary(&mut owns, &sources, |it, source| {
        (it.is_undecided, it.origin) = (true, source);
        it.committed = source.unwrap_or_default().last;
        it.history.zookeeper_zxid = (source == Some(migration(6))).then_some(6);
    });
    vary(&mut owns, &[1, 3], |it, last| {
        it.voters = (1..=last).collect();
    });
    let mut others = others();
    let signs = [(false, false), (false, true), (true, true)];
    vary(&mut others, &signs, |it, value| {
        (it.has_called, it.has_quorum) = value;
    });
    vary(&mut others, &[1, 2], |it, first| {
        it.voters = (first..=3).collect();
    });
    vary(&mut others, &[None, Some(5), Some(7)], |it, last| {
        it.history.last_zxid = last;
    });
    let seen = for_all(
        (&owns, &others),
        &CONTACTS,
        |own, other, contact, verdict| {
            let is_call = matches!(contact, Contact::Calls | Contact::Reports);
            let is_ours = own.ensemble == OURS && other.ensemble == OURS;
            let is_elsewhere = !is_ours && other.addresses.contains(&9);
            let is_commanded = own.origin == Some(origin(Kind::Backup));
            let is_single_migration = own.origin.is_some() && own.voters.len() == 1;
            let must_wait = other.ensemble != 0 && !is_commanded && !is_single_migration;
            let runs_without_us = other.has_quorum && other.voters == own.voters;
            let is_absent = is_elsewhere && !other.has_called && runs_without_us;
            let is_twin = !is_elsewhere && other.server == 1 && contact == Contact::AnswersFor(1);
            // Either the source continues from its exported data, or it has a migration that no client has used.
            let is_superseded = own.origin == Some(migration(6))
                && (other.history.last_zxid == Some(5)
                    || other.origin == Some(migration(5)) && !other.history.was_written);
            [
                (
                    "no founding while a member calls",
                    !is_call || must_wait == (verdict == Wait),
                ),
                (
                    "only a silent quorum of the same ids is absent",
                    is_call || is_absent == (verdict == Stranger),
                ),
                (
                    "only a caller from elsewhere is joined",
                    is_call
                        || !is_elsewhere
                        || verdict != Peer && other.has_called == (verdict == Alias),
                ),
                (
                    "only a server in this place is a twin",
                    is_twin == (verdict == Twin),
                ),
                (
                    "no write is passed over",
                    is_call || verdict != Replaced || is_superseded && !other.history.is_settled,
                ),
            ]
        },
    );
    assert_eq!(seen.len(), 6, "{seen:?}");
}

#[test]
fn a_server_without_a_quorum_or_writes_gives_way_to_a_later_migration_that_lists_it() {
    let migrated = |ensemble, zxid| Party {
        ensemble,
        origin: Some(migration(zxid)),
        ..Party::default()
    };
    for case in 0..16 {
        let [is_later, lists_other, is_settled, was_written] =
            [1, 2, 4, 8].map(|bit| case & bit > 0);
        let (mut own, mut other) = (migrated(OURS, 5), migrated(THEIRS, 5 + u64::from(is_later)));
        (own.history.is_settled, own.history.was_written) = (is_settled, was_written);
        other.history.lists_other = lists_other;
        let gives_way = judge(&own, &other, Contact::AnswersFor(2)) == Verdict::GiveWay;
        assert_eq!(
            gives_way,
            is_later && lists_other && !is_settled && !was_written
        );
    }
}

#[test]
fn of_two_unused_ensembles_in_one_place_exactly_one_gives_way() {
    let party = |ensemble, znodes| Party {
        ensemble,
        history: History {
            is_settled: true,
            has_inherited: true,
            znodes,
            ..History::default()
        },
        ..Party::default()
    };
    for (kept, other) in [(party(9, 500), party(1, 5)), (party(1, 5), party(9, 5))] {
        assert_eq!(
            judge(&other, &kept, Contact::AnswersFor(2)),
            Verdict::GiveWay
        );
        assert_eq!(judge(&kept, &other, Contact::AnswersFor(2)), Verdict::Rival);
    }
}

#[test]
fn a_repeated_migration_is_recognized_after_all_addresses_have_changed() {
    for (kind, expected) in [
        (Kind::ZooKeeper, Verdict::SameOrigin),
        (Kind::Etcd, Verdict::SameOrigin),
        (Kind::Backup, Verdict::Stranger),
    ] {
        let party = |ensemble: u64, address: u32| Party {
            ensemble,
            origin: Some(origin(kind)),
            addresses: [address].into(),
            ..Party::default()
        };
        let verdict = judge(&party(OURS, 1), &party(THEIRS, 9), Contact::Reports);
        assert_eq!(verdict, expected);
    }
}
