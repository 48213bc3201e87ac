//! Whether enough happened: a run in which nothing happened breaks no promise, and proves nothing.
//!
//! [`Thresholds`] are asked of one run, or of a whole set of runs added up. A mark is a rare state
//! that a test wants to have reached at least once (a snapshot was installed, an expiry came too
//! late); a set of runs that never reached one is not complete.

use crate::tally::Tally;

/// The least that a run must hold.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Thresholds {
    /// Of everything that is counted; a mark is a state that has to have been reached.
    pub least: Tally,
    /// Of requests: how many were done or refused, from 0 to 1.
    pub answered: f64,
    /// Of requests sent while a fault was on: how many were done.
    pub done_during_faults: f64,
}

impl Thresholds {
    /// All that the run lacks; nothing if it counts.
    #[must_use]
    pub fn shortfalls(&self, tally: &Tally) -> Vec<String> {
        let least = &self.least;
        let counts = least.counts().into_iter().zip(tally.counts());
        let counts = counts.map(|((what, wanted), (_, got))| (what.replace('_', " "), wanted, got));
        let named = [
            ("faults of class", &least.faults, &tally.faults),
            ("reached", &least.marks, &tally.marks),
        ];
        let named = named.into_iter().flat_map(|(what, wanted, got)| {
            wanted.iter().map(move |(name, wanted)| {
                let got = got.get(name).copied().unwrap_or_default();
                (format!("{what} {name}"), *wanted, got)
            })
        });
        let counts = counts.chain(named);
        let counts = counts.map(|(what, wanted, got)| (what, wanted as f64, got as f64));
        let shares = [
            (
                "share of operations answered".to_owned(),
                self.answered,
                share(tally.done + tally.refused, tally.operations),
            ),
            (
                "share of operations done during faults".to_owned(),
                self.done_during_faults,
                share(tally.done_during_faults, tally.during_faults),
            ),
        ];
        counts
            .chain(shares)
            .filter(|(_, wanted, got)| got < wanted)
            .map(|(what, wanted, got)| format!("{what}: {got}, at least {wanted} wanted"))
            .collect()
    }
}

fn share(part: u64, whole: u64) -> f64 {
    part as f64 / whole.max(1) as f64
}

#[cfg(test)]
mod tests {
    use super::*;

    fn wanted() -> Thresholds {
        Thresholds {
            least: Tally {
                operations: 100,
                reads_checked: 1,
                linearized: 1,
                events_checked: 1,
                sessions_resumed: 1,
                sessions_expired: 1,
                leader_changes: 1,
                trees_compared: 1,
                grants: 1,
                faults: [("kill".to_owned(), 2)].into(),
                marks: [("snapshot_installed".to_owned(), 1)].into(),
                ..Tally::default()
            },
            answered: 0.5,
            done_during_faults: 0.1,
        }
    }

    #[test]
    fn a_run_in_which_nothing_happened_falls_short_of_everything() {
        let shortfalls = wanted().shortfalls(&Tally::default());
        assert_eq!(shortfalls.len(), 13, "{shortfalls:?}");
    }

    #[test]
    fn a_run_that_has_it_all_counts_and_each_lack_is_named() {
        let mut tally = Tally {
            done: 40,
            refused: 10,
            during_faults: 10,
            done_during_faults: 1,
            ..wanted().least
        };
        assert_eq!(wanted().shortfalls(&tally), [""; 0]);
        tally.marks.clear();
        let shortfalls = wanted().shortfalls(&tally);
        assert_eq!(shortfalls.len(), 1);
        assert!(shortfalls[0].contains("snapshot_installed"));
        tally.refused = 9;
        assert_eq!(wanted().shortfalls(&tally).len(), 2);
    }

    #[test]
    fn tallies_add_up() {
        let mut one = Tally {
            operations: 3,
            ..Tally::default()
        };
        one.marks.insert("here".to_owned(), 1);
        let mut sum = Tally::default();
        sum.add(&one);
        sum.add(&one);
        assert_eq!(sum.operations, 6);
        assert_eq!(sum.marks["here"], 2);
    }
}
