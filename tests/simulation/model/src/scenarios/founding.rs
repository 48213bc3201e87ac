//! The scenarios of the founding model.

use super::{Scenario, ids};
use crate::bootstrap::origin::{Contents, Kind, Origin, Position, Source};
use crate::founding::{Bounds, Condition, DiskFault, Growth, Seed, Timing};
use crate::log::Set;
use crate::search::Invariant::{
    Durability, FoundingFinishes, LeaderCompleteness, OneBootstrap, OneHistory, OneRecord,
};
use crate::search::Revert;

const EMPTY: Seed = Seed::Empty;
const THREE: &[usize] = &[1, 2, 3];

/// A member of an etcd cluster of `voters`, with one revision per entry.
fn etcd(voters: usize, committed: Position, last: Position) -> Seed {
    let contents = |(term, index): Position| Contents {
        revision: index.cast_signed(),
        digest: term,
    };
    Seed::Source(Source {
        origin: Origin {
            kind: Kind::Etcd,
            id: 7,
            last,
            contents: contents(last),
        },
        committed: (committed, contents(committed)),
        voters,
    })
}

/// ZooKeeper's files record neither the ensemble's size nor which of the last transactions are committed.
fn zookeeper(zxid: u64) -> Seed {
    Seed::Source(Source {
        origin: Origin {
            kind: Kind::ZooKeeper,
            last: (1, zxid),
            ..Origin::default()
        },
        committed: ((1, 0), Contents::default()),
        voters: 1,
    })
}

fn backup(id: u64) -> Seed {
    Seed::Source(Source::complete(Kind::Backup, id, 1))
}

fn recovered(id: u64) -> Seed {
    Seed::Source(Source::complete(Kind::Directory, id, 1))
}

/// Three servers in etcd's state `new`. Any of them begins ballots, and responses can be outdated.
fn three(seeds: [Seed; 3]) -> Bounds {
    Bounds {
        seeds: seeds.to_vec(),
        markers: None,
        is_automatic: false,
        growth: None,
        proposers: ids(THREE),
        ballots: 2,
        has_outdated_responses: true,
        crashes: 1,
        disk_fault: DiskFault::Loss,
        disk_faults: 0,
        fragile: Set::default(),
        condition: Condition::None,
        timing: Timing::Any,
        twins: Set::default(),
    }
}

/// Five servers in etcd's state `new`, whose responses are current.
fn five(seeds: [Seed; 5], proposers: &[usize], twins: &[usize]) -> Bounds {
    Bounds {
        seeds: seeds.to_vec(),
        proposers: ids(proposers),
        twins: ids(twins),
        crashes: 0,
        ..three([EMPTY; 3]).current()
    }
}

impl Bounds {
    /// `db.autocreate=false`.
    fn explicit(self, markers: &[usize]) -> Self {
        Self {
            markers: Some(ids(markers)),
            ..self
        }
    }

    /// `db.autocreate=true`, without markers.
    fn automatic(self) -> Self {
        Self {
            is_automatic: true,
            ..self
        }
    }

    fn growing(self, growth: Growth) -> Self {
        Self {
            growth: Some(growth),
            ..self
        }
    }

    fn ballots(self, ballots: u8) -> Self {
        Self { ballots, ..self }
    }

    fn current(self) -> Self {
        Self {
            has_outdated_responses: false,
            ..self
        }
    }

    fn losing(self, among: &[usize]) -> Self {
        Self {
            disk_faults: 1,
            fragile: ids(among),
            ..self
        }
    }

    fn rolling_back(self, disk_faults: u8, among: &[usize]) -> Self {
        Self {
            disk_fault: DiskFault::Rollback,
            disk_faults,
            fragile: ids(among),
            condition: Condition::Witnessed,
            ..self
        }
    }

    fn only_if(self, condition: Condition) -> Self {
        Self { condition, ..self }
    }

    fn when(self, timing: Timing) -> Self {
        Self { timing, ..self }
    }

    fn proposers(self, servers: &[usize]) -> Self {
        Self {
            proposers: ids(servers),
            ..self
        }
    }

    fn called(self, name: &'static str) -> Scenario {
        Scenario::new(name, super::Bounds::Founding(self))
    }
}

pub(super) fn scenarios() -> Vec<Scenario> {
    use Seed::{Elected, Provisional, SoleVoter};
    let empty = || three([EMPTY; 3]);
    let marked = || empty().explicit(THREE);
    // Server 1 has the uncommitted tail of a deposed leader.
    let takeover = || {
        three([
            etcd(3, (2, 5), (2, 9)),
            etcd(3, (3, 6), (3, 7)),
            etcd(3, (2, 5), (3, 6)),
        ])
    };
    let newer = || {
        three([
            etcd(3, (2, 5), (2, 5)),
            etcd(3, (2, 5), (2, 5)),
            etcd(3, (2, 8), (2, 8)),
        ])
    };
    let migration = || three([zookeeper(5), zookeeper(6), zookeeper(7)]);
    let (behind, ahead) = (etcd(5, (2, 5), (2, 5)), etcd(5, (2, 5), (2, 6)));
    let takeover_of_five = || five([behind, ahead, ahead, ahead, behind], &[1, 2], &[3, 4]);
    let five_alike = |proposers, twins| five([behind; 5], proposers, twins);
    let growth = |by| three([SoleVoter, EMPTY, EMPTY]).growing(by);
    let migrated_growth = || {
        let Seed::Source(source) = zookeeper(5) else {
            unreachable!("ZooKeeper's data are a source");
        };
        three([Seed::Migrated(source), EMPTY, EMPTY])
            .growing(Growth::Lines)
            .explicit(&[3])
            .losing(&[2, 3])
    };
    let regrowth = |by| growth(by).explicit(&[]).rolling_back(1, &[1]);
    let two_rollbacks = || {
        marked()
            .ballots(1)
            .current()
            .rolling_back(2, &[2, 3])
            .when(Timing::CopiedInstalled)
    };
    let provisional = || three([Provisional(1), Provisional(1), Provisional(2)]);
    let elected = || three([Elected(1), Provisional(1), Provisional(1)]);
    let forgotten_promise = || marked().proposers(&[1, 3]).rolling_back(1, &[2]);
    vec![
        empty().called("small/founding/empty"),
        empty()
            .explicit(&[1, 2])
            .called("small/founding/two-markers"),
        takeover().called("small/founding/etcd"),
        newer()
            .called("small/founding/newer-source")
            .except(&[FoundingFinishes]),
        migration().called("small/founding/zookeeper"),
        three([zookeeper(5), EMPTY, EMPTY]).called("small/founding/standalone-zookeeper"),
        three([backup(1), EMPTY, EMPTY]).called("small/founding/backup-on-one"),
        three([backup(1), backup(1), backup(2)])
            .called("small/founding/two-backups")
            .except(&[FoundingFinishes]),
        three([recovered(1), EMPTY, EMPTY]).called("small/founding/recovery"),
        empty().automatic().called("small/founding/autocreate"),
        empty()
            .automatic()
            .current()
            .losing(THREE)
            .called("small/founding/autocreate-lost-disk"),
        growth(Growth::Lines)
            .automatic()
            .called("small/founding/growth-autocreate"),
        growth(Growth::Lines)
            .called("small/founding/growth-state-new")
            .except(&[FoundingFinishes]),
        growth(Growth::Lines)
            .explicit(&[])
            .losing(&[2, 3])
            .called("small/founding/growth"),
        migrated_growth().called("small/founding/migrated-growth"),
        regrowth(Growth::Lines).called("small/founding/growth-rollback"),
        regrowth(Growth::Reconfig).called("small/founding/reconfig-rollback"),
        provisional().called("small/founding/provisional"),
        elected()
            .called("small/founding/provisional-elected")
            .except(&[FoundingFinishes]),
        empty().ballots(3).called("large/founding/three-ballots"),
        marked()
            .losing(THREE)
            .called("large/founding/markers-lost-disk"),
        empty()
            .losing(THREE)
            .current()
            .only_if(Condition::Named)
            .called("large/founding/state-new-named-disk"),
        empty()
            .losing(THREE)
            .current()
            .only_if(Condition::Witnessed)
            .when(Timing::Installed)
            .called("large/founding/state-new-witnessed-disk"),
        takeover()
            .losing(THREE)
            .called("large/founding/etcd-lost-disk"),
        migration()
            .losing(THREE)
            .current()
            .called("large/founding/zookeeper-lost-disk"),
        three([backup(1), backup(1), EMPTY])
            .explicit(&[])
            .losing(THREE)
            .called("large/founding/backup-on-two"),
        three([backup(1); 3])
            .losing(THREE)
            .current()
            .called("large/founding/backup-on-all"),
        three([recovered(1), EMPTY, EMPTY])
            .explicit(&[])
            .losing(THREE)
            .called("large/founding/recovery-lost-disk"),
        three([recovered(1), EMPTY, recovered(2)])
            .explicit(&[])
            .called("small/founding/two-recoveries")
            .except(&[FoundingFinishes]),
        takeover()
            .current()
            .rolling_back(1, THREE)
            .when(Timing::Installed)
            .called("large/founding/rollback"),
        marked()
            .current()
            .rolling_back(1, &[2])
            .called("large/founding/ledger-rollback"),
        forgotten_promise()
            .called("large/founding/ledger-rollback-outdated")
            .except(&[FoundingFinishes, OneRecord]),
        two_rollbacks().called("large/founding/two-rollbacks"),
        five([EMPTY; 5], &[1, 5], &[2, 3, 4]).called("large/founding/five-empty"),
        takeover_of_five().called("large/founding/five-etcd"),
        five_alike(&[1, 2], &[3, 4, 5])
            .losing(&[2])
            .called("large/founding/five-lost-disk"),
        five_alike(&[1], &[3, 4, 5])
            .ballots(1)
            .rolling_back(1, &[2])
            .when(Timing::Installed)
            .called("large/founding/five-rollback"),
        five(
            [backup(1), backup(1), EMPTY, EMPTY, EMPTY],
            &[1, 2],
            &[4, 5],
        )
        .explicit(&[])
        .losing(&[2, 3])
        .called("large/founding/five-backup"),
        five([SoleVoter, EMPTY, EMPTY, EMPTY, EMPTY], &[5], &[2, 3, 4])
            .growing(Growth::Lines)
            .ballots(1)
            .called("large/founding/five-growth")
            .except(&[FoundingFinishes]),
        five_alike(&[1, 2], &[])
            .called("revert/founding/learner-serves")
            .reverting(&[Revert::FounderIsQuorum, Revert::LearnerServes])
            .breaks(OneHistory),
        regrowth(Growth::Reconfig)
            .called("revert/founding/sole-voter-trusts-its-log")
            .reverting(&[Revert::SoleVoterTrustsItsLog])
            .breaks(LeaderCompleteness),
        takeover()
            .ballots(1)
            .called("revert/founding/restart-deadlock")
            .reverting(&[Revert::FounderIsQuorum, Revert::UnlistedWaitsForOperator])
            .breaks(FoundingFinishes),
        two_rollbacks()
            .called("revert/founding/always-set-aside")
            .reverting(&[Revert::RollbackAlwaysSetsAside])
            .breaks(FoundingFinishes),
        regrowth(Growth::Reconfig)
            .called("revert/founding/only-listed-peers-compared")
            .reverting(&[Revert::OnlyListedPeersCompared])
            .breaks(LeaderCompleteness),
        empty()
            .current()
            .called("revert/founding/volatile-promises")
            .reverting(&[Revert::VolatilePromises])
            .breaks(OneRecord),
        empty()
            .losing(THREE)
            .current()
            .only_if(Condition::Named)
            .called("revert/founding/no-founder-names")
            .reverting(&[Revert::NoFounderNames])
            .breaks(LeaderCompleteness),
        marked()
            .losing(&[2])
            .called("revert/founding/names-every-promise")
            .reverting(&[Revert::NamesEveryPromise])
            .breaks(OneRecord),
        migration()
            .losing(THREE)
            .current()
            .called("revert/founding/joiner-forgets")
            .reverting(&[Revert::JoinerForgets])
            .breaks(OneHistory),
        provisional()
            .called("revert/founding/undecided-peers-resume")
            .reverting(&[Revert::UndecidedPeersResume])
            .breaks(FoundingFinishes),
        migration()
            .losing(THREE)
            .current()
            .called("revert/founding/any-change-adds-seats")
            .reverting(&[Revert::AnyChangeAddsSeats])
            .breaks(FoundingFinishes),
        migrated_growth()
            .called("revert/founding/added-seat-needs-source")
            .reverting(&[Revert::AddedSeatNeedsSource])
            .breaks(FoundingFinishes),
        newer()
            .called("revert/founding/only-source-ids")
            .reverting(&[Revert::OnlySourceIds])
            .breaks(Durability),
        migration()
            .called("revert/founding/own-source-is-newest")
            .reverting(&[Revert::OwnSourceIsNewest])
            .breaks(OneHistory),
        empty()
            .current()
            .losing(THREE)
            .called("limit/state-new-second-ensemble")
            .breaks(OneHistory),
        empty()
            .current()
            .losing(THREE)
            .called("limit/state-new-unnamed-seat")
            .breaks(LeaderCompleteness),
        marked()
            .current()
            .rolling_back(1, &[2])
            .only_if(Condition::None)
            .called("limit/unwitnessed-rollback")
            .breaks(LeaderCompleteness),
        marked()
            .current()
            .rolling_back(1, &[2])
            .only_if(Condition::None)
            .called("limit/rolled-back-marker")
            .breaks(OneBootstrap),
        forgotten_promise()
            .called("limit/rolled-back-promise")
            .breaks(OneRecord),
        elected()
            .called("limit/provisional-elected")
            .breaks(FoundingFinishes),
        growth(Growth::Lines)
            .called("limit/growth-state-new")
            .breaks(FoundingFinishes),
    ]
}
