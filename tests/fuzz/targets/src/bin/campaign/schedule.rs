//! Decides which target runs next, so that the time budget goes where coverage still grows.

/// What one target has done in this campaign.
#[derive(Clone, Debug, Default)]
pub(crate) struct Tally {
    pub(crate) runs: u64,
    /// The runs that got past the header.
    pub(crate) counted: u64,
    pub(crate) seconds: f64,
    pub(crate) slices: u32,
    /// Slices since the last one that covered a new edge.
    pub(crate) stale_slices: u32,
    pub(crate) new_edges: u64,
    pub(crate) has_finding: bool,
    pub(crate) is_running: bool,
}

impl Tally {
    pub(crate) fn add_slice(&mut self, new_edges: u64) {
        self.slices += 1;
        self.new_edges += new_edges;
        self.stale_slices = match new_edges {
            0 => self.stale_slices + 1,
            _ => 0,
        };
    }
}

/// Returns the index of the target to run next. Every target gets one slice. After that, the target that most recently
/// covered a new edge comes first. Once the budget `is_spent`, only targets below the `minimum` of counted runs continue.
pub(crate) fn next(tallies: &[Tally], is_spent: bool, minimum: u64) -> Option<usize> {
    let candidates = tallies.iter().enumerate().filter(|(_, tally)| {
        // A target that counts nothing would never reach the minimum.
        let is_due = tally.slices == 0 || (1..minimum).contains(&tally.counted);
        !tally.is_running && !tally.has_finding && (!is_spent || is_due)
    });
    let first = candidates.min_by_key(|(_, it)| (it.slices > 0, it.stale_slices, it.slices));
    first.map(|(index, _)| index)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs `slices` slices over three targets. The first covers new edges in its first `growing` slices.
    fn slices_per_target(slices: u32, growing: u32) -> [u32; 3] {
        let mut tallies = [(); 3].map(|()| Tally::default());
        for _ in 0..slices {
            let index = next(&tallies, false, 0).unwrap();
            let is_growing = index == 0 && tallies[0].slices < growing;
            tallies[index].add_slice(is_growing.into());
        }
        tallies.map(|tally| tally.slices)
    }

    #[test]
    fn a_target_keeps_the_time_while_its_coverage_grows() {
        assert_eq!(slices_per_target(12, 100), [10, 1, 1]);
        assert_eq!(slices_per_target(12, 3), [6, 3, 3]);
        assert_eq!(slices_per_target(12, 0), [4, 4, 4]);
    }

    #[test]
    fn a_spent_budget_runs_only_targets_that_have_not_run() {
        let mut tallies = [(); 2].map(|()| Tally::default());
        tallies[0].add_slice(5);
        assert_eq!(next(&tallies, true, 0), Some(1));
        tallies[1].add_slice(5);
        assert_eq!(next(&tallies, true, 0), None);
    }

    #[test]
    fn a_spent_budget_runs_a_target_up_to_the_minimum_unless_it_counts_nothing() {
        for (counted, expected) in [(0, None), (99, Some(0)), (100, None)] {
            let tally = Tally {
                counted,
                slices: 1,
                ..Tally::default()
            };
            assert_eq!(next(&[tally], true, 100), expected);
        }
    }

    #[test]
    fn a_running_or_failed_target_is_not_started() {
        let mut tallies = [(); 2].map(|()| Tally::default());
        (tallies[0].is_running, tallies[1].has_finding) = (true, true);
        assert_eq!(next(&tallies, false, 0), None);
    }
}
