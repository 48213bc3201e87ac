//! Which step of a start comes next.
//!
//! A start looks at the server's own data, asks the other servers about them, and runs the Raft library. Whenever the data have
//! to go, it looks again. What a step has found out is plain data, and [`Found::next`] decides: it waits for nothing, asks
//! nobody, and writes nothing.

use quorate_protocol::Zxid;

use crate::bootstrap::contact::formation::{Misfit, Plan};
use crate::bootstrap::rules::startup::LoneStart;

/// What a start does next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    /// Open the folders and the port for other servers, and look at the data. With `is_quiet`, nobody looks for this
    /// server any more.
    Open { is_quiet: bool },
    /// Wait until no server looks for this one: these data were made a new ensemble, and others may have them, too.
    Listen,
    /// Ask the others whether they know more than the data have.
    Compare,
    /// Find or found an ensemble, and initialise the directory for it.
    Agree,
    /// Run the Raft library.
    Run(Plan),
    /// Move the data aside.
    SetAside(Outdated),
    /// Move the data aside for ZooKeeper's, unless clients have written to both.
    GiveWay(WentOn),
    /// Make a new ensemble of the data, once nobody looks for this server.
    GoOnAlone,
    /// End: the data are of several servers, and the configuration does not permit running standalone with them.
    Refuse { members: usize },
}

/// Why the ensemble's data count, and this server's do not.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Outdated {
    /// The server has acknowledged more than its disk has.
    LacksEntries,
    /// They are from a time when the server was alone.
    OldCopy,
}

/// ZooKeeper has gone on from this server's data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct WentOn {
    pub(crate) last_zxid: Zxid,
    /// The last write that was given back, if it was from here.
    pub(crate) since: Option<Zxid>,
}

/// What a step has found out.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Found {
    Data(OwnData),
    ZookeeperWentOn(WentOn),
    /// What the others know of the data.
    Compared {
        lacks_entries: bool,
        /// The server had not caught up with its ensemble when it stopped.
        is_joining: bool,
    },
    /// The directory belongs to no ensemble, or to one that it has received nothing from.
    Undecided,
    /// The directory has the data of a voter.
    Founded,
    /// The directory was initialised for a learner.
    Joining {
        is_listed: bool,
    },
    /// The Raft library does not run with these data.
    Misfit {
        misfit: Misfit,
        /// What the configuration permits if it names this server alone.
        lone_start: LoneStart,
    },
    /// The data were moved aside.
    Cleared,
    /// The data are a new ensemble of this server alone.
    Renewed,
}

/// What can be said of a server's data without asking anybody.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct OwnData {
    /// They were made a new ensemble that had no leader yet, and servers of the old one may look for this one.
    pub(crate) is_looked_for: bool,
}

impl Found {
    pub(crate) fn next(self) -> Step {
        match self {
            Self::Undecided => Step::Agree,
            Self::Data(own) if own.is_looked_for => Step::Listen,
            Self::Data(_) | Self::Founded => Step::Compare,
            Self::ZookeeperWentOn(went_on) => Step::GiveWay(went_on),
            Self::Compared {
                lacks_entries: true,
                ..
            } => Step::SetAside(Outdated::LacksEntries),
            Self::Compared {
                is_joining: true, ..
            } => Step::Run(Plan::Join { is_listed: false }),
            Self::Compared { .. } => Step::Run(Plan::Resume),
            Self::Joining { is_listed } => Step::Run(Plan::Join { is_listed }),
            Self::Misfit { misfit, lone_start } => match misfit {
                Misfit::OldCopy => Step::SetAside(Outdated::OldCopy),
                Misfit::NotListed { .. } if lone_start == LoneStart::Fork => Step::GoOnAlone,
                Misfit::NotListed { members } => Step::Refuse { members },
            },
            Self::Cleared => Step::Open { is_quiet: false },
            Self::Renewed => Step::Open { is_quiet: true },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const JOIN: Plan = Plan::Join { is_listed: false };

    #[test]
    fn what_a_server_finds_decides_how_its_start_goes_on() {
        let own = OwnData::default();
        let renewed = OwnData {
            is_looked_for: true,
        };
        let went_on = WentOn {
            last_zxid: Zxid(7),
            since: None,
        };
        let compared = |lacks_entries, is_joining| Found::Compared {
            lacks_entries,
            is_joining,
        };
        let misfit = |misfit, lone_start| Found::Misfit { misfit, lone_start };
        let not_listed = Misfit::NotListed { members: 3 };
        for (found, next) in [
            (Found::Undecided, Step::Agree),
            (Found::Joining { is_listed: false }, Step::Run(JOIN)),
            (Found::Founded, Step::Compare),
            (Found::Data(own), Step::Compare),
            // Others may serve the same data, and two ensembles must not serve the same clients.
            (Found::Data(renewed), Step::Listen),
            (compared(false, false), Step::Run(Plan::Resume)),
            (compared(false, true), Step::Run(JOIN)),
            (compared(true, true), Step::SetAside(Outdated::LacksEntries)),
            (Found::ZookeeperWentOn(went_on), Step::GiveWay(went_on)),
            (
                misfit(Misfit::OldCopy, LoneStart::Fork),
                Step::SetAside(Outdated::OldCopy),
            ),
            (misfit(not_listed, LoneStart::Fork), Step::GoOnAlone),
            (
                misfit(not_listed, LoneStart::Refuse),
                Step::Refuse { members: 3 },
            ),
            (Found::Cleared, Step::Open { is_quiet: false }),
            // It has just listened.
            (Found::Renewed, Step::Open { is_quiet: true }),
        ] {
            assert_eq!(found.clone().next(), next, "{found:?}");
        }
    }
}
