//! Runs one search, and reports its result.

use std::fmt::{self, Debug};
use std::hash::Hash;

use stateright::{Checker, Expectation, HasDiscoveries, Model};

/// A search stops after this many transitions, and then does not count as exhaustive.
const TRANSITIONS: usize = 5_000_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Invariant {
    LeaderCompleteness,
    Durability,
    NamedQuorums,
    OneBootstrap,
    Convergence,
    OneHistory,
    FoundingFinishes,
    OneRecord,
    OnlyCommandsFence,
    QuietBackstops,
}

impl Invariant {
    pub(crate) const ALL: [Self; 10] = [
        Self::LeaderCompleteness,
        Self::Durability,
        Self::NamedQuorums,
        Self::OneBootstrap,
        Self::Convergence,
        Self::OneHistory,
        Self::FoundingFinishes,
        Self::OneRecord,
        Self::OnlyCommandsFence,
        Self::QuietBackstops,
    ];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::LeaderCompleteness => "1: a term has one leader, which has every committed entry",
            Self::Durability => "2: no committed entry is replaced or set aside without a command",
            Self::NamedQuorums => "3: only the named incarnation counts",
            Self::OneBootstrap => {
                "4: no more ensembles acknowledge writes than there were commands"
            }
            Self::Convergence => "5: the members converge to the desired ones",
            Self::OneHistory => {
                "6: one ensemble acknowledges writes, and it has what its source acknowledged"
            }
            Self::FoundingFinishes => "7: a connected majority finishes the founding",
            Self::OneRecord => "at most one founding record is installed",
            Self::OnlyCommandsFence => "only a command stops an ensemble",
            Self::QuietBackstops => "the backstops raise no false alarm",
        }
    }
}

/// A fix that a model can take out of the code around the rules. The rules themselves are never changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Revert {
    /// Votes and acknowledgements count from any directory with the server's id.
    CountById,
    /// A joining directory votes as soon as it has a membership. It still does not stand for election.
    JoiningVotes,
    /// A candidate takes the names from its applied entries only.
    AppliedNamesOnly,
    /// A leader counts the directory at an unnamed voter's address without asking whether it may vote.
    NoEligibilityProof,
    /// A directory that has joined a single voter votes only once its own log names it.
    NoEarlyVote,
    /// Such a directory votes for a candidate that lacks that voter's log.
    EarlyVoteForAnyLog,
    /// Such a directory begins in term 0.
    EarlyVoterKeepsTerm,
    /// Such a directory does not stand for election until its own log names it.
    EarlyVoterNeverStands,
    /// Desired seats keep the `Joining` or `Leaving` stage of the actual ones.
    DesiredKeepsStage,
    /// A server that went standalone by its configuration fences the old ensemble.
    ForkFences,
    /// Only a write that leaves a new znode counts as use.
    OnlyTracesAreUse,
    /// A server goes standalone even though bootstrap is explicit.
    LoneStartIgnoresBootstrap,
    /// Empty servers bootstrap without a marker even though bootstrap is explicit.
    NoMarkerNeeded,
    /// A founding record has its creator as the only voter, and the other servers join as learners.
    FounderIsQuorum,
    /// A learner serves clients without asking `may_acknowledge`.
    LearnerServes,
    /// A server that starts beside an ensemble which does not list it waits for `member add`, with its peer port closed.
    UnlistedWaitsForOperator,
    /// A sole voter ignores its members file and its peers' reports.
    SoleVoterTrustsItsLog,
    /// A rolled-back server sets its data aside even if the ensemble has no quorum without it.
    RollbackAlwaysSetsAside,
    /// A starting server compares its log only with the peers in its `server.N` lines, and not with those that its log names.
    OnlyListedPeersCompared,
    /// A restart forgets a promise.
    VolatilePromises,
    /// Neither the record nor the first snapshot names the founders' directories.
    NoFounderNames,
    /// A record names every directory that has promised, even without evidence of a first start.
    NamesEveryPromise,
    /// A server that has begun to join an ensemble takes a restart for its first start.
    JoinerForgets,
    /// Two undecided servers resume a provisional ensemble that they share.
    UndecidedPeersResume,
    /// An empty server takes no seat in an ensemble that began with a source, even if growth has added that seat.
    AddedSeatNeedsSource,
    /// After any membership change, every seat counts as one that growth has added.
    AnyChangeAddsSeats,
    /// A source does not report what it has committed, so only its cluster ID can conflict.
    OnlySourceIds,
    /// A server takes its peers' sources to be at the position of its own.
    OwnSourceIsNewest,
}

/// A model whose traces are readable.
pub(crate) trait Explained: Model {
    fn explain(&self, before: &Self::State, action: &Self::Action) -> String;
    fn summarize(&self, state: &Self::State) -> String;
}

/// The result of a search.
pub struct Report {
    states: usize,
    pub(crate) is_exhaustive: bool,
    /// Something that must be possible and was not reached, which would make a pass meaningless.
    pub(crate) missed_goal: Option<&'static str>,
    /// The first broken invariant, and a trace to it.
    pub(crate) violation: Option<(Invariant, Vec<String>)>,
}

/// Searches breadth-first on one thread, until an invariant breaks or no state is left.
pub(crate) fn search<M>(model: M) -> Report
where
    M: Explained + Send + Sync + 'static,
    M::State: Clone + Debug + Hash + PartialEq + Send + Sync,
    M::Action: Clone + Debug + PartialEq,
{
    let builder = model.checker().threads(1).target_state_count(TRANSITIONS);
    let checker = builder
        .finish_when(HasDiscoveries::AnyFailures)
        .spawn_bfs()
        .join();
    let (model, mut discoveries) = (checker.model(), checker.discoveries());
    let mut goals = model.properties();
    goals.retain(|it| it.expectation == Expectation::Sometimes);
    let missed_goal = goals
        .iter()
        .map(|it| it.name)
        .find(|name| !discoveries.contains_key(name));
    let violation = Invariant::ALL.into_iter().find_map(|invariant| {
        let mut steps = discoveries.remove(invariant.name())?.into_vec();
        // stateright may report a path that continues after the violation.
        let holds = model.property(invariant.name()).condition;
        let first = steps
            .iter()
            .position(|(state, _)| !holds(model, state))
            .unwrap_or(steps.len() - 1);
        steps.truncate(first + 1);
        steps[first].1 = None;
        let mut trace = vec![format!("start: {}", model.summarize(&steps[0].0))];
        trace.extend(steps.iter().map(|(state, action)| match action {
            Some(action) => model.explain(state, action),
            None => format!("result: {}", model.summarize(state)),
        }));
        Some((invariant, trace))
    });
    Report {
        states: checker.unique_state_count(),
        is_exhaustive: violation.is_none() && checker.state_count() < TRANSITIONS,
        missed_goal,
        violation,
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let states = self.states;
        if let Some(goal) = self.missed_goal.filter(|_| self.is_exhaustive) {
            return write!(f, "none of all {states} states is one in which {goal}");
        }
        match &self.violation {
            None if self.is_exhaustive => write!(f, "no violation in all {states} states"),
            None => write!(
                f,
                "no violation in the first {states} states; the search is not exhaustive"
            ),
            Some((invariant, trace)) => {
                write!(
                    f,
                    "violates \"{}\" within {states} states",
                    invariant.name()
                )?;
                trace.iter().try_for_each(|line| write!(f, "\n    {line}"))
            }
        }
    }
}
