//! The scenarios: bounds, reverted fixes, and the result that each must have.

mod founding;

use crate::founding::Founding;
use crate::log::Set;
use crate::ownership::{self, Deployment};
use crate::raft::{self, Ensemble};
use crate::reconciler::Target;
use crate::search::{Invariant, Report, Revert, search};

#[derive(Clone)]
enum Bounds {
    Raft(raft::Bounds),
    Ownership(ownership::Bounds),
    Founding(crate::founding::Bounds),
}

/// One bounded search.
pub struct Scenario {
    pub name: &'static str,
    bounds: Bounds,
    reverts: &'static [Revert],
    /// The invariant that the search must find broken. Without one, all must hold in every state.
    breaks: Option<Invariant>,
    /// Invariants that cannot hold within these bounds. `README.md` gives the reasons.
    exempt: &'static [Invariant],
}

impl Scenario {
    fn new(name: &'static str, bounds: Bounds) -> Self {
        Self {
            name,
            bounds,
            reverts: &[],
            breaks: None,
            exempt: &[],
        }
    }

    /// Runs the search.
    ///
    /// # Errors
    ///
    /// The report, if an invariant breaks that must hold, the search for that is not exhaustive or is vacuous, or
    /// a fault is not found.
    pub fn run(&self) -> Result<Report, Report> {
        let mut invariants = self.breaks.map_or(Invariant::ALL.to_vec(), |it| vec![it]);
        invariants.retain(|it| !self.exempt.contains(it));
        let reverts = self.reverts;
        let report = match self.bounds.clone() {
            Bounds::Raft(bounds) => search(Ensemble::new(bounds, reverts, &invariants)),
            Bounds::Ownership(bounds) => search(Deployment {
                bounds,
                reverts,
                invariants,
            }),
            Bounds::Founding(bounds) => search(Founding::new(bounds, reverts, invariants)),
        };
        let is_expected = match self.breaks {
            Some(_) => report.violation.is_some(),
            None => report.is_exhaustive && report.missed_goal.is_none(),
        };
        if is_expected { Ok(report) } else { Err(report) }
    }

    fn reverting(self, reverts: &'static [Revert]) -> Self {
        Self { reverts, ..self }
    }

    fn except(self, exempt: &'static [Invariant]) -> Self {
        Self { exempt, ..self }
    }

    fn breaks(self, invariant: Invariant) -> Self {
        Self {
            breaks: Some(invariant),
            ..self
        }
    }
}

fn ids(servers: &[usize]) -> Set {
    servers.iter().copied().collect()
}

/// An ensemble whose participants are each of `changes` in turn. Any server can lag, and no disk is lost.
fn members(changes: &[&[usize]]) -> raft::Bounds {
    let target = |participants: &&[usize]| Target {
        participants: ids(participants),
        observers: Set::default(),
    };
    raft::Bounds {
        targets: changes.iter().map(target).collect(),
        starts_named: true,
        lost_disks: 0,
        fragile: Set::default(),
        lost_disks_return: true,
        prompt: Set::default(),
        terms: 1,
        keeps_sightings: false,
    }
}

impl raft::Bounds {
    fn losing(self, lost_disks: usize, among: &[usize]) -> Self {
        Self {
            lost_disks,
            fragile: ids(among),
            ..self
        }
    }

    fn for_good(self) -> Self {
        Self {
            lost_disks_return: false,
            ..self
        }
    }

    fn prompt(self, servers: &[usize]) -> Self {
        Self {
            prompt: ids(servers),
            ..self
        }
    }

    fn terms(self, terms: usize) -> Self {
        Self { terms, ..self }
    }

    /// Starts at the first election, when the log names no directory and `first_seen` matters.
    fn unnamed(self) -> Self {
        Self {
            starts_named: false,
            keeps_sightings: true,
            ..self
        }
    }

    fn then_observers(mut self, participants: &[usize], observers: &[usize]) -> Self {
        let (participants, observers) = (ids(participants), ids(observers));
        self.targets.push(Target {
            participants,
            observers,
        });
        self
    }

    fn called(self, name: &'static str) -> Scenario {
        Scenario::new(name, Bounds::Raft(self))
    }
}

impl ownership::Bounds {
    fn called(self, name: &'static str) -> Scenario {
        Scenario::new(name, Bounds::Ownership(self))
    }
}

/// All scenarios. Each one with a reverted fix has the bounds of one in which the unchanged rules hold, or narrower ones.
#[must_use]
pub fn scenarios() -> Vec<Scenario> {
    let mut scenarios = membership();
    scenarios.extend(founding::scenarios());
    scenarios
}

fn membership() -> Vec<Scenario> {
    use Invariant::{
        Convergence, Durability, LeaderCompleteness, NamedQuorums, OneBootstrap, OnlyCommandsFence,
        QuietBackstops,
    };
    const THREE: &[usize] = &[1, 2, 3];
    const FIVE: &[usize] = &[1, 2, 3, 4, 5];

    let replace = || members(&[THREE]).losing(1, &[2]).terms(2);
    let grow = || members(&[THREE, FIVE]).losing(1, &[2]).prompt(&[1, 4, 5]);
    let shrink = || members(&[THREE, &[2]]).losing(1, &[3]).terms(2).unnamed();
    let single = || members(&[&[1], THREE]).losing(1, THREE).for_good().terms(2);
    let regrow = || {
        members(&[THREE, &[2], &[2, 3]])
            .losing(1, &[3])
            .for_good()
            .terms(2)
            .unnamed()
    };
    let observer = || members(&[THREE, &[1, 2]]).then_observers(&[1, 2], &[3]);
    let explicit = ownership::Bounds {
        is_bootstrap_explicit: true,
        ensembles: 3,
        writes: 2,
        lost_disks: 2,
        commands: 2,
    };
    let automatic = ownership::Bounds {
        is_bootstrap_explicit: false,
        ensembles: 2,
        commands: 1,
        ..explicit
    };
    let unprotected = &[Revert::CountById, Revert::JoiningVotes];
    vec![
        replace().called("small/replace"),
        grow().called("small/grow"),
        observer().called("small/observer"),
        single().called("large/grow-from-one"),
        regrow().called("large/regrow-unnamed"),
        members(&[THREE]).losing(2, THREE).called("small/two-disks"),
        members(&[THREE, &[1, 2], THREE])
            .losing(1, &[3])
            .called("small/remove-and-add"),
        explicit.called("small/explicit-bootstrap"),
        automatic.called("small/automatic-bootstrap"),
        shrink().called("large/shrink-unnamed"),
        members(&[THREE, FIVE, &[1, 4, 5]])
            .losing(2, &[2, 4])
            .for_good()
            .prompt(&[1, 2, 4, 5])
            .called("large/two-changes-two-disks"),
        members(&[FIVE])
            .losing(2, &[4, 5])
            .prompt(&[1, 2])
            .called("large/five-two-disks"),
        members(&[THREE, &[1, 2, 4]])
            .losing(1, &[2])
            .for_good()
            .prompt(&[4])
            .terms(2)
            .called("large/swap"),
        members(&[THREE])
            .losing(1, &[2])
            .terms(3)
            .called("large/three-terms"),
        members(&[THREE])
            .losing(1, &[2])
            .terms(2)
            .unnamed()
            .called("large/replace-unnamed"),
        ownership::Bounds {
            ensembles: 3,
            lost_disks: 1,
            ..automatic
        }
        .called("large/three-ensembles"),
        grow()
            .for_good()
            .called("revert/by-id-and-joining-votes")
            .reverting(unprotected)
            .breaks(LeaderCompleteness),
        grow()
            .for_good()
            .called("revert/by-id-and-joining-votes-backstop")
            .reverting(unprotected)
            .breaks(QuietBackstops),
        replace()
            .called("revert/by-id")
            .reverting(&[Revert::CountById])
            .breaks(Durability),
        replace()
            .called("revert/by-id-quorum")
            .reverting(&[Revert::CountById])
            .breaks(NamedQuorums),
        shrink()
            .called("revert/joining-votes")
            .reverting(&[Revert::JoiningVotes])
            .breaks(LeaderCompleteness),
        replace()
            .called("revert/applied-names")
            .reverting(&[Revert::AppliedNamesOnly])
            .breaks(Durability),
        // An early voter rejects the old leader by its term, but a directory that may not bootstrap has no early vote.
        shrink()
            .called("revert/no-eligibility-proof")
            .reverting(&[Revert::NoEligibilityProof, Revert::NoEarlyVote])
            .breaks(Durability),
        members(&[&[1], THREE])
            .losing(1, &[3])
            .terms(2)
            .called("limit/early-voter-returns")
            .breaks(LeaderCompleteness),
        single()
            .called("revert/no-early-vote")
            .reverting(&[Revert::NoEarlyVote])
            .breaks(Convergence),
        single()
            .called("revert/early-voter-never-stands")
            .reverting(&[Revert::EarlyVoterNeverStands])
            .breaks(Convergence),
        shrink()
            .called("revert/early-vote-for-any-log")
            .reverting(&[Revert::EarlyVoteForAnyLog])
            .breaks(LeaderCompleteness),
        shrink()
            .called("revert/early-voter-keeps-term")
            .reverting(&[Revert::EarlyVoterKeepsTerm])
            .breaks(Durability),
        observer()
            .called("revert/desired-keeps-stage")
            .reverting(&[Revert::DesiredKeepsStage])
            .breaks(Convergence),
        automatic
            .called("revert/fork-fences")
            .reverting(&[Revert::ForkFences])
            .breaks(OnlyCommandsFence),
        automatic
            .called("revert/only-traces-are-use")
            .reverting(&[Revert::OnlyTracesAreUse])
            .breaks(Durability),
        explicit
            .called("revert/lone-start")
            .reverting(&[Revert::LoneStartIgnoresBootstrap])
            .breaks(OneBootstrap),
        explicit
            .called("revert/no-marker")
            .reverting(&[Revert::NoMarkerNeeded])
            .breaks(OneBootstrap),
        // The reconciler's repair step corrects the stage of a voter.
        members(&[THREE, FIVE])
            .prompt(FIVE)
            .called("masked/desired-keeps-stage")
            .reverting(&[Revert::DesiredKeepsStage]),
        // Every candidate's log names the lost directory, so the new one's vote does not count.
        grow()
            .called("masked/joining-votes")
            .reverting(&[Revert::JoiningVotes]),
        // So the violation in `revert/no-eligibility-proof` is due to the missing proof.
        shrink()
            .called("masked/no-early-vote")
            .reverting(&[Revert::NoEarlyVote]),
    ]
}
