//! Decides from paired measurements whether a build is slower than an earlier one.
//!
//! A regression must be both large and consistent: the median cost ratio exceeds the threshold, and a one-sided Wilcoxon
//! signed-rank test or a sign test rejects noise as the cause. The first is more sensitive, and the second tolerates more
//! disturbed runs.

use crate::table::median;

/// The highest probability with which noise alone may explain a regression.
pub(super) const SIGNIFICANCE: f64 = 0.01;
/// Stricter, so that the second test adds few false alarms.
pub(super) const SIGN_SIGNIFICANCE: f64 = 0.001;

/// In ascending order of severity.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Verdict {
    /// The median is within the threshold.
    Ok,
    /// The median is beyond the threshold, but noise could explain that.
    Inconclusive,
    Regression,
}

/// Judges `cost_ratios`, each the cost of the new build divided by that of the old build in one pair of runs.
/// A `threshold` of 0.1 tolerates a cost that is 10% higher. Ratios that are not numbers are ignored.
pub(super) fn judge(cost_ratios: &[f64], threshold: f64) -> Verdict {
    let mut ratios: Vec<f64> = cost_ratios.to_vec();
    ratios.retain(|ratio| !ratio.is_nan());
    match median(&mut ratios) {
        None => Verdict::Inconclusive,
        Some(median) if median <= 1.0 + threshold => Verdict::Ok,
        Some(_) if chance_of_signs(&ratios) <= SIGN_SIGNIFICANCE => Verdict::Regression,
        Some(_) if chance_of_noise(&ratios) > SIGNIFICANCE => Verdict::Inconclusive,
        Some(_) => Verdict::Regression,
    }
}

/// Returns the exact probability that two equal builds give ratios that rank at least this badly.
fn chance_of_noise(ratios: &[f64]) -> f64 {
    let differences = ratios.iter().map(|ratio| ratio.ln());
    let mut differences: Vec<f64> = differences
        .filter(|difference| *difference != 0.0)
        .collect();
    differences.sort_by(|a, b| a.abs().total_cmp(&b.abs()));
    let ranked = differences.iter().zip(1..);
    let better_ranks: usize = ranked
        .filter(|(difference, _)| **difference < 0.0)
        .map(|(_, rank)| rank)
        .sum();
    chance_of_sum(1..=differences.len(), better_ranks)
}

/// Returns the exact probability that two equal builds give at least this many worse pairs.
fn chance_of_signs(ratios: &[f64]) -> f64 {
    let not_worse = ratios.iter().filter(|ratio| **ratio <= 1.0).count();
    chance_of_sum(ratios.iter().map(|_| 1), not_worse)
}

/// Returns the probability that the ranks sum to at most `sum_max`, if a coin toss decides whether each one counts.
fn chance_of_sum(ranks: impl Iterator<Item = usize>, sum_max: usize) -> f64 {
    let mut chances = vec![0.0; sum_max + 1];
    chances[0] = 1.0;
    for rank in ranks {
        for sum in (0..=sum_max).rev() {
            let with_rank = sum.checked_sub(rank).map_or(0.0, |rest| chances[rest]);
            chances[sum] = f64::midpoint(chances[sum], with_rank);
        }
    }
    chances.iter().sum()
}

#[cfg(test)]
mod tests {
    use rand::rngs::SmallRng;
    use rand::{RngExt as _, SeedableRng as _};

    use super::*;

    #[test]
    fn a_consistent_slowdown_fails_only_beyond_the_threshold() {
        assert_eq!(judge(&[1.12; 18], 0.1), Verdict::Regression);
        assert_eq!(judge(&[1.08; 18], 0.1), Verdict::Ok);
        assert_eq!(judge(&[0.5; 18], 0.1), Verdict::Ok);
    }

    #[test]
    fn a_few_disturbed_runs_neither_cause_nor_hide_a_regression() {
        assert_eq!(
            judge(&[&[1.0; 14][..], &[9.0; 4]].concat(), 0.1),
            Verdict::Ok
        );
        assert_eq!(
            judge(&[&[1.3; 16][..], &[0.1; 2]].concat(), 0.1),
            Verdict::Regression
        );
    }

    #[test]
    fn scattered_or_too_few_pairs_are_inconclusive() {
        assert_eq!(
            judge(&[1.3, 0.6, 1.4].repeat(6), 0.1),
            Verdict::Inconclusive
        );
        assert_eq!(judge(&[2.0; 6], 0.1), Verdict::Inconclusive);
        assert_eq!(judge(&[f64::NAN; 18], 0.1), Verdict::Inconclusive);
    }

    #[test]
    fn a_build_that_completes_nothing_is_a_regression() {
        assert_eq!(judge(&[f64::INFINITY; 9], 0.1), Verdict::Regression);
    }

    #[test]
    fn the_probability_counts_the_assignments_of_signs() {
        // Of the 32 subsets of the ranks 1 to 5, five have a sum of at most 3: {}, {1}, {2}, {3} and {1, 2}.
        assert_eq!(
            chance_of_noise(&[1.1, 1.2, 1.0 / 1.3, 1.4, 1.5]),
            5.0 / 32.0
        );
    }

    #[test]
    fn noisy_runs_rarely_fail_an_equal_build_and_mostly_fail_a_slower_one() {
        let mut random = SmallRng::seed_from_u64(1);
        let mut failures = |cost: f64| {
            let mut run = || random.random_range(0.75..1.25);
            let mut trial = || judge(&[(); 18].map(|()| cost * run() / run()), 0.1);
            (0..1_000)
                .filter(|_| trial() == Verdict::Regression)
                .count()
        };
        assert!(failures(1.0) <= 15);
        assert!(failures(1.25) >= 900);
    }
}
