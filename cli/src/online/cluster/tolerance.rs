//! Computes which failures an ensemble survives, from its working voters, their zones and the links between them.
//! `quorate health` and the console both report it in these words.

use std::collections::{BTreeMap, BTreeSet};

use quorate_server::health::diagnosis::Diagnosis;
use serde::Serialize;

/// With more working voters than this, trying every combination of failures would take too long.
const COMBINED_MAX: usize = 16;

/// The voters of an ensemble.
#[derive(Debug, Default)]
pub(super) struct Voters {
    pub(super) count: usize,
    /// Those that could take over now.
    pub(super) working: BTreeSet<u64>,
    pub(super) zones: BTreeMap<u64, String>,
    /// Pairs that cannot communicate, in either order.
    pub(super) broken_links: BTreeSet<(u64, u64)>,
}

#[derive(Debug, PartialEq, Eq, Serialize)]
pub(super) struct Zone {
    pub(super) name: String,
    pub(super) voters: Vec<u64>,
    /// Whether the voters outside the zone can elect a leader.
    pub(super) loss_is_survivable: bool,
}

/// How many voters are up, and what further failures would do.
#[derive(Clone, Copy, Debug)]
pub(super) struct Margin {
    pub(super) voters: usize,
    pub(super) up: usize,
    /// `None` if the state of some servers is unknown.
    pub(super) may_fail: Option<usize>,
}

impl Margin {
    fn majority(self) -> usize {
        self.voters / 2 + 1
    }

    pub(super) fn summary(self, serves: bool) -> String {
        let of = match self.voters {
            1 if self.up == 1 => "standalone server".to_owned(),
            voters => format!("{} of {voters} voting servers are up", self.up),
        };
        match self.may_fail {
            _ if !serves => format!("{of}, reads and writes are not served"),
            None => format!("{of}, fault tolerance is unknown"),
            Some(0) => format!("{of}, none may fail"),
            Some(left) => format!("{of}, {left} more may fail"),
        }
    }

    /// Explains why an ensemble that should tolerate a failure does not.
    pub(super) fn problem(self) -> Option<String> {
        const RISK: &str = "one more failure may lose the quorum";
        let (voters, up, majority) = (self.voters, self.up, self.majority());
        match self.may_fail? {
            0 if up > majority => Some(format!(
                "{RISK}, because of broken links between the voters"
            )),
            0 if voters > 2 => Some(format!(
                "{}: of {voters} voting servers {up} are up, and {majority} are required",
                if up < majority {
                    "too few voters are working"
                } else {
                    RISK
                }
            )),
            _ => None,
        }
    }

    /// What to do about the voters that are not up.
    pub(super) fn advice(self) -> Option<&'static str> {
        match self.may_fail? {
            _ if self.up >= self.voters || self.voters == 1 => None,
            _ if self.up < self.majority() => Some(
                "start the stopped servers, and check the network between them; do not clear a data directory or run \
                 `quorate recover` while they can still return",
            ),
            0 => Some(
                "start or repair each voter that is not up, beginning with its log; until then, do not stop or restart another",
            ),
            _ => Some("start or repair each voter that is not up, beginning with its log"),
        }
    }
}

/// Assesses `voters`, each with whether it responds, for the console.
pub(in crate::online) fn assess(
    diagnosis: &Diagnosis,
    voters: &[(u64, bool)],
    serves: bool,
) -> quorate_console::Tolerance {
    let voters = Voters::of(diagnosis, voters.iter().copied());
    let margin = Margin {
        voters: voters.count,
        up: voters.working.len(),
        may_fail: Some(voters.may_fail()),
    };
    quorate_console::Tolerance {
        summary: margin.summary(serves),
        problem: margin.problem(),
        advice: margin.advice(),
    }
}

impl Voters {
    /// `all` has each voter's ID, and whether it is running. An impaired one does not count as working.
    pub(super) fn of(diagnosis: &Diagnosis, all: impl Iterator<Item = (u64, bool)>) -> Self {
        let mut voters = Self::default();
        for (id, is_running) in all {
            let member = diagnosis.members.get(&id);
            voters.count += 1;
            if is_running && !member.is_some_and(|it| it.is_impaired) {
                voters.working.insert(id);
            }
            if let Some(member) = member {
                let zone = member.zone.clone();
                voters.zones.extend(zone.map(|zone| (id, zone)));
                let broken = member.broken_links.iter().map(|peer| (id, *peer));
                voters.broken_links.extend(broken);
            }
        }
        voters
    }

    fn majority(&self) -> usize {
        self.count / 2 + 1
    }

    /// Returns true if one of the survivors reaches a majority.
    fn can_elect(&self, survivors: &[u64]) -> bool {
        let is_linked = |one, other| {
            !self.broken_links.contains(&(one, other)) && !self.broken_links.contains(&(other, one))
        };
        survivors.iter().any(|&leader| {
            let reached = survivors.iter().filter(|&&it| is_linked(leader, it));
            reached.count() >= self.majority()
        })
    }

    /// How many more voters may fail, whichever they are.
    pub(super) fn may_fail(&self) -> usize {
        let spare = self.working.len().saturating_sub(self.majority());
        if self.broken_links.is_empty() {
            return spare;
        }
        if self.working.len() > COMBINED_MAX {
            // Each broken link costs one voter at most.
            return spare.saturating_sub(self.broken_links.len());
        }
        let is_fatal = |failed: &u32| {
            let survivors = self.working.iter().enumerate();
            let survivors = survivors.filter(|(bit, _)| failed & (1 << bit) == 0);
            !self.can_elect(&Vec::from_iter(survivors.map(|(_, id)| *id)))
        };
        let fatal = (0..1_u32 << self.working.len()).filter(is_fatal);
        let fewest = fatal.map(u32::count_ones).min().unwrap_or(0);
        (fewest as usize).saturating_sub(1)
    }

    /// The working voters without a zone. Each counts as lost with every zone, because it may be in any.
    pub(super) fn without_zone(&self) -> Vec<u64> {
        let working = self.working.iter().copied();
        working.filter(|id| !self.zones.contains_key(id)).collect()
    }

    pub(super) fn zones(&self) -> Vec<Zone> {
        let zone = |name: &String| {
            let voters = self.zones.iter().filter(|(_, zone)| *zone == name);
            let is_elsewhere = |id: &u64| self.zones.get(id).is_some_and(|zone| zone != name);
            let survivors: Vec<u64> = self.working.iter().copied().filter(is_elsewhere).collect();
            Zone {
                name: name.clone(),
                voters: voters.map(|(id, _)| *id).collect(),
                loss_is_survivable: self.can_elect(&survivors),
            }
        };
        let names: BTreeSet<&String> = self.zones.values().collect();
        names.into_iter().map(zone).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// One letter per voter, from server 1 on: its zone, in upper case if it is down, or `?` for none.
    fn voters(layout: &str, broken_links: &[(u64, u64)]) -> Voters {
        let all = || (1..).zip(layout.chars());
        let zones = all().filter(|(_, zone)| *zone != '?');
        Voters {
            count: layout.len(),
            working: all()
                .filter(|(_, it)| !it.is_uppercase())
                .map(|(id, _)| id)
                .collect(),
            zones: zones
                .map(|(id, it)| (id, it.to_lowercase().collect()))
                .collect(),
            broken_links: broken_links.iter().copied().collect(),
        }
    }

    #[test]
    fn a_failure_is_tolerated_only_if_some_survivor_reaches_a_majority() {
        type Case = (&'static str, &'static [(u64, u64)], usize);
        let cases: [Case; 9] = [
            ("a", &[], 0),
            ("aaa", &[], 1),
            ("aaA", &[], 0),
            ("AAA", &[(1, 2)], 0),
            ("aaa", &[(3, 2)], 0),
            ("aaaaa", &[(1, 2)], 2),
            ("aaaaa", &[(1, 2), (1, 3)], 1),
            ("aaaaA", &[(4, 5)], 1),
            ("aaaaaaaaaaaaaaaaaaaaa", &[(1, 2)], 9),
        ];
        for (layout, broken, expected) in cases {
            assert_eq!(
                voters(layout, broken).may_fail(),
                expected,
                "{layout} {broken:?}"
            );
        }
    }

    #[test]
    fn a_zone_may_be_lost_if_the_working_voters_known_to_be_elsewhere_can_elect() {
        type Case = (&'static str, &'static [(u64, u64)], &'static str);
        let cases: [Case; 7] = [
            ("abc", &[], "abc"),
            ("aab", &[], "b"),
            ("aabbc", &[], "abc"),
            ("Aabbc", &[], "ac"),
            ("abc", &[(2, 3)], "bc"),
            ("ab?", &[], ""),
            ("???", &[], ""),
        ];
        for (layout, broken, expected) in cases {
            let zones = voters(layout, broken).zones().into_iter();
            let survivable: String = zones
                .filter(|it| it.loss_is_survivable)
                .map(|it| it.name)
                .collect();
            assert_eq!(survivable, expected, "{layout} {broken:?}");
        }
    }
}
